-- What a copy of partitions.sql must answer; read after check.sql.
\pset null '(null)'
\set VERBOSITY sqlstate
set timezone = 'UTC';
select tableoid::regclass, region, day, amount, maker_id, note from shop.sale order by region, day;
select tableoid::regclass::text, count(*), sum(value) from shop.reading group by 1 order by 1;
select tableoid::regclass, * from shop.ranged order by a, b;
select relid, parentrelid, isleaf, level from pg_partition_tree('shop.sale') order by relid::text;
select c.oid::regclass, pg_get_expr(c.relpartbound, c.oid), pg_get_partkeydef(c.oid) from pg_class c
  where c.relkind in ('r', 'p') and c.relnamespace = 'shop'::regnamespace and (c.relispartition or c.relkind = 'p') order by c.oid::regclass::text;
-- Rows go where their keys say, and move when these change.
insert into shop.sale (region, day, id) values ('south', '2024-07-07', 1), ('it''s', '2024-07-07', 2), ('nowhere', '2024-07-07', 3)
  returning region, amount;
insert into shop.sale_south (region, day, id) values ('south', '2020-01-01', 4) returning amount;
select tableoid::regclass::text, id from shop.sale where id between 1 and 4 and amount in (1, 5) order by id, 1;
update shop.sale set region = 'south' where region = 'nowhere';
select tableoid::regclass, id, amount from shop.sale where id = 3 order by amount;
insert into shop.sale (region, day, id) values ('south', '2025-07-07', 5);
insert into shop.sale (region, day, id, amount) values ('south', '2024-07-07', 6, 2000);
insert into shop.sale (region, day, id, amount) values ('north', '2024-07-07', 6, 0);
insert into shop.sale (region, day, id, maker_id) values ('north', '2024-07-07', 6, 12345);
insert into shop.sale_north (region, day, id) values ('south', '2024-07-07', 6);
insert into shop.ranged values (0, 'a');
delete from shop.sale where region = 'north';
select * from shop.sale_line order by region, day;
update shop.sale set day = day + 1 where region = 'east';
select region, day from shop.sale_line;
-- Exclusion: bookings of one time, but not in one transaction's end.
insert into shop.booking values (9, '[2024-01-01 10:00+00,2024-01-01 12:00+00)', 'd');
insert into shop.booking values (9, '[2024-01-01 10:00+00,2024-01-01 12:00+00)', 'd', false) returning room, who;
insert into shop.booking values (9, null, 'd');
begin;
insert into shop.booking values (10, '[2024-01-01 10:00+00,2024-01-01 12:00+00)', 'e');
delete from shop.booking where room = 1;
commit;
select room, who, is_open from shop.booking order by room, who;
-- Foreign keys act as they were made.
insert into shop.chain values (4, 4, 1, 1, null);
delete from shop.chain where id = 1;
insert into shop.chain (id) values (10);
update shop.chain set next = 10 where id = 2;
update shop.chain set id = 11 where id = 10;
select * from shop.chain order by id;
insert into shop.loose values (3, 78);
select * from shop.loose order by id;
alter table shop.loose validate constraint loose_chain;
insert into shop.used (a) values ('much too long a text');
insert into shop.used default values returning *;
select * from shop.using_all order by 1;
select (shop.of_table(m)).name from shop.makers() m order by 1;
select stxname, stxkeys::text, stxkind, stxstattarget, pg_get_statisticsobjdef(oid), obj_description(oid, 'pg_statistic_ext')
  from pg_statistic_ext order by 1;
