-- Reads and then changes what objects.sql and objects-late.sql have made.
select type, stored(samples) from samples order by 1;
select * from shapes;
select * from shop.customers order by name;
select count(*), md5(string_agg(o::text, ',' order by id)) from shop.orders o;
select tableoid::regclass, * from shop.events order by n;
select * from shop.totals order by 1;
select * from shop.unfilled;
select * from shop.cheap order by 1;
select enum_range(null::mood), total(i), add(1), 2 <+> 3, 'happy'::mood::int from generate_series(1, 3) i;

select extname from pg_extension order by 1;
select rolcanlogin, rolconnlimit, rolvaliduntil, rolconfig from pg_roles where rolname = 'clerk';
select left(rolpassword, 13) from pg_authid where rolname = 'clerk';
select relname, relkind, relpersistence, relacl, reloptions from pg_class
    where relnamespace = 'shop'::regnamespace and relkind not in ('i', 'I') order by 1;
select indexdef from pg_indexes where schemaname = 'shop' order by indexname;
select conname, pg_get_constraintdef(oid) from pg_constraint
    where connamespace = 'shop'::regnamespace and contype not in ('n', 't') order by 1, 2;
select pg_get_statisticsobjdef(oid) from pg_statistic_ext;
select n_distinct from pg_stats where tablename = 'orders' and attname = 'customer';
select obj_description('shop.customers'::regclass), col_description('shop.customers'::regclass, 2);

set enable_seqscan = off;
select note from shop.orders where customer = 3 and amount < 9 order by amount;
select id from shop.orders where lower(note) = 'changed cats';
select count(*) from shop.orders where amount > 35;
select count(*) from shop.orders where tags @> '{t3}';
select count(*) from shop.orders where details @> '{"n": 3}';
select id from shop.orders where to_tsvector('english', note) @@ 'cat';
select id from shop.orders where note like '%ber 17%';
select id from shop.orders order by embedding <-> '[20,6]' limit 1;
select id from shop.orders order by embedding <=> '[13,6]' limit 1;
reset enable_seqscan;

set role clerk;
update shop.customers set name = 'Ann' returning id;
delete from shop.orders;
reset role;

insert into shop.customers (email) values ('ANN@example.com');
insert into shop.customers (email, rank) values ('dee@example.com', 0);
insert into shop.customers (email) values ('dee@example.com') returning id > 3, doubled = id * 2, feeling, rank;
insert into shop.orders (customer, amount) values (-1, 1);
insert into shop.orders (customer, amount) values (1, 31);
insert into shop.orders (customer, amount, position) values (1, 1, 1);
insert into shop.cheap (customer, amount) values (1, 5);
insert into shop.cheap (customer, amount) values (1, 2) returning id > 40;
insert into shop.summary values (1);
insert into shop.bookings values (1, '[4,6)');
delete from shop.bookings where room = 1;
insert into shop.bookings values (1, '[4,6)');
insert into shop.events values ('2020-12-28', 'a', 2);
delete from shop.events where n = 1;
update shop.events set day = '2022-01-01' where n = 2;
update shop.customers set visits = visits + 1 where id = 1;
delete from shop.customers where id = 2;
select nextval('shop.invoices');
select * from shop.audit order by 1;
refresh materialized view shop.totals;
select * from shop.totals order by 1;

drop type mood;
create index by_position on shop.orders (position, id);
alter table shop.orders alter position type bigint;
reindex table shop.orders;
alter table shop.events detach partition shop.events_other;
create table shop.later as select id, visits from shop.customers where id < 4;
select *, has_table_privilege('clerk', 'shop.later', 'select') from shop.later order by 1;

\connect other
insert into notes default values returning id > 1;
select * from notes where id = 1;
