-- A statement keeps its own view of the tables while its triggers and functions write.
create table stock (id int primary key, n int unique);
create table trail (id int primary key generated always as identity, what text);
insert into stock values (1, 10), (2, 20), (3, 30);
create function note() returns trigger language plpgsql as $$ begin
  insert into trail (what) values (concat_ws(' ', tg_when, tg_level, tg_op, new)); return new; end $$;
create trigger note before update on stock for each row execute function note();
update stock set n = n + 1 from (values (1), (1)) v(k) where id = k;
update stock s set n = (select sum(n) from stock o where o.id <> s.id);
insert into stock values (1, 0), (2, 0), (1, 0) on conflict (id) do update set n = stock.n + 100;
select *, (select count(*) from trail) from stock order by id;
drop trigger note on stock;
create function meddle() returns trigger language plpgsql as $$ begin
  if pg_trigger_depth() = 1 then execute tg_argv[0]; end if; return coalesce(new, old); end $$;
create trigger meddle before update or delete on stock for each row execute function meddle('update stock set n = -n where id = 3');
update stock set n = n + 1000;
delete from stock where id = 3;
delete from stock where id = 1;
create or replace trigger meddle before update on stock for each row execute function meddle('do $$ begin delete from stock; raise ''undo''; exception when others then end $$');
update stock set n = n + 1000;
create or replace trigger meddle before insert on stock for each row execute function meddle('create index on stock (n, id)');
insert into stock values (7, 7);
drop trigger meddle on stock;
select * from stock order by n;
-- Row triggers fire in row order, and statement triggers once.
truncate trail;
create trigger note after insert or update on stock for each row execute function note();
insert into stock values (8, 8), (2, 2), (9, 9) on conflict (id) do update set n = excluded.n;
create table part (stock int references stock on delete cascade);
insert into part values (8), (9);
create trigger note before delete on part execute function note();
delete from stock where id > 7;
select what from trail order by id;
-- Partitions.
create table visit (k int primary key, n int) partition by list (k);
create table visit_1 partition of visit for values in (1);
create table visit_2 partition of visit default;
insert into visit values (1, 1), (2, 2);
create function tell() returns trigger language plpgsql as $$ begin
  raise notice '% %', (select array_agg(n) from was), (select array_agg(n) from now); return null; end $$;
create trigger tell after update on visit referencing old table was new table now execute function tell();
insert into visit values (2, 5), (3, 3) on conflict (k) do update set n = excluded.n;
create trigger tell after update on visit_1 referencing old table was for each row execute function tell();
create function shift() returns trigger language plpgsql as $$ begin new.k := 1; return new; end $$;
create trigger shift before insert on visit for each row execute function note();
create or replace trigger shift before insert on visit for each row execute function shift();
create or replace trigger shift before insert on visit_1 for each row execute function note();
insert into visit values (4, 4);
do $$ begin alter trigger shift on visit_1 rename to moved; exception when others then raise notice '%', sqlerrm; end $$;
alter trigger shift on visit rename to moved;
select tgrelid::regclass::text, tgfoid::regproc::text from pg_trigger where tgname = 'moved' order by 1;
-- DISABLE TRIGGER ALL suspends foreign keys.
alter table part disable trigger all;
insert into part values (404);
alter table part enable trigger all;
insert into part values (405);
-- A row that a trigger has written counts as modified, even if its values are the same.
create or replace trigger meddle before update or delete on stock for each row execute function meddle('update stock set n = n where id = 3');
update stock set n = n + 1 where id = 3;
update stock set n = n + 1000 where id = 2;
delete from stock where id = 3;
delete from stock;
insert into stock values (3, 0) on conflict (id) do update set n = -3;
merge into stock using (values (3)) v(k) on id = k when matched then delete;
drop trigger meddle on stock;
create function touch(k int) returns int language sql as 'update stock set n = n where id = k returning n';
update stock set n = touch(id) where id = 2;
-- The arguments of EXECUTE are not part of its statement.
create function keep(k int) returns int language plpgsql as 'begin perform touch(k); return k; end';
prepare raise_stock (int) as update stock set n = n + 5000 where id = $1 returning id;
execute raise_stock (keep(2));
create function add_stock(k int) returns int language sql as 'insert into stock values (k, k) returning id';
prepare count_stock (int) as select count(*) from stock where id = $1;
execute count_stock (add_stock(77));
deallocate count_stock;
create function bump(k int) returns int language sql as 'update stock set n = n + 100 where id = k returning id';
create function discard(k int) returns int language sql as 'delete from stock where id = k returning id';
execute raise_stock (bump(77));
prepare copy_stock (int) as insert into stock select id + 1, n from stock where id + 0 = $1 returning *;
execute copy_stock (bump(77));
execute copy_stock (discard(78));
prepare put_stock (int) as insert into stock values ($1, 0) on conflict (id) do update set n = stock.n + 1 returning *;
execute put_stock (add_stock(79));
prepare take_stock (int) as with taken as (delete from stock where id = $1 returning *) select * from taken;
execute take_stock (bump(79));
prepare read_stock (int) as select * from stock where id + 0 = $1;
execute read_stock (bump(77));
deallocate all;
-- The action of a foreign key may change a row that a trigger has written.
insert into part values (2);
create trigger meddle before delete on stock for each row execute function meddle('update part set stock = stock where stock = 2');
delete from stock where id = 2;
select count(*) from part where stock = 2;
