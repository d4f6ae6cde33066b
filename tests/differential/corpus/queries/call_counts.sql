-- A volatile call in a subquery runs as often as the subquery does.
--! text-only
create table item (id int primary key, shop int, batch bigint);
insert into item select g, g % 3 from generate_series(1, 9) g;
create sequence calls;
create function tick(n int) returns int language sql as $$ select nextval('calls'); select n $$;
create function ticks() returns bigint language sql as $$ select nextval('calls') - 1; $$;
create function counted() returns bigint language plpgsql as $$ declare n bigint := ticks(); begin perform setval('calls', 1, false); return n; end $$;
select count(distinct b.v) from item cross join (select gen_random_uuid() v) b;
select count(distinct b.v) from item, (values (random())) b (v);
select count(distinct b.v) from item left join (select nextval('calls') v) b on true;
select counted();
update item set batch = b.v from (select nextval('calls') v) b;
select count(distinct batch), counted() from item;
merge into item using (select nextval('calls') v) b on true when matched then update set batch = b.v;
select counted();
select count(*) from item where id >= any (select tick(5));
select counted();
-- A condition with a volatile subquery stays above the grouping.
select shop, count(*) from (select shop from item group by shop, id % 2) g where (select tick(shop)) >= 0 group by shop order by shop;
select counted();
select * from (select shop, count(*) from item group by shop) g where exists (select where tick(shop) = 1);
select counted();
-- A volatile group key is computed once for each row.
select tick(shop), count(*) from item group by 1 order by 1;
select counted();
-- A materialized query computes only the rows that are read.
with w as materialized (select 100 / (50 - g) v from generate_series(1, 60) g) select * from w limit 2;
-- SET and DEFAULT follow the order of the columns, row by row.
create table pair (v bigint default nextval('calls'), w bigint default nextval('calls'));
insert into pair values (default, default), (default, default) returning *;
update pair set w = nextval('calls'), v = nextval('calls') where v = 1 returning *;
