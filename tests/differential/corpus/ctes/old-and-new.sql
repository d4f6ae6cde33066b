-- The ways to return old and new values whose result does not depend on PostgreSQL's plan.
create table stock (id int primary key, n int);
create table history (id int, before int, after int);
insert into stock select i, i from generate_series(1, 600) i;

with old as (select id, n from stock where id <= 500 for update),
  new as (update stock set n = stock.n + 1 from old where stock.id = old.id returning stock.id, old.n before, stock.n after)
select count(*), sum(before), sum(after) from new;
with old as (select id, n from stock where id <= 500 for update),
  new as (update stock set n = n + 1 where id in (select id from old) returning id, n)
select count(*), sum(old.n), sum(new.n) from new join old using (id);
with old as (select id, n from stock where id <= 3 for update)
update stock set n = 0 from old where stock.id = old.id returning stock.id, old.n, stock.n;
update stock set n = 7 from (select id, n from stock where id <= 3 for update) old where stock.id = old.id returning stock.id, old.n, stock.n;
with old as (select id, n from stock where id <= 3), new as (update stock set n = n * 2 where id <= 3 returning id, n)
select id, old.n, new.n from new join old using (id) order by 1;
with old as (select id, n from stock where id between 4 and 6 for update),
  new as (update stock set n = -old.n from old where stock.id = old.id returning stock.*)
insert into history select id, old.n, new.n from old join new using (id) returning *;

-- Without a join, the order of the reads is given.
--! let both = with old as (select id, n from stock where id <= 3 for update), new as (update stock set n = n + 1 where id <= 3 returning id, n)
@both@ select (select sum(n) from old), (select sum(n) from new);
@both@ select (select sum(n) from new), (select sum(n) from old);
@both@ select * from old union all select * from new;
@both@ select * from new union all select * from old;
@both@ select * from old order by 1;
with old as (select id, n from stock where id = 1 for update)
update stock set n = 9 where id = 1 returning n, (select n from old);
select * from stock where id <= 7 order by 1;
