-- Every kind of object, and every data type that accepts input. See README.md for the syntax of this file.
create extension citext;
create extension vector;
create extension pgcrypto;
create extension pg_trgm;
create extension btree_gist;

create role staff;
create role clerk login password 'golden' connection limit 5 valid until '2999-01-01' in role staff;
alter role clerk set statement_timeout = '1h';
create schema shop authorization staff;
alter default privileges in schema shop grant select on tables to staff;

create type mood as enum ('sad', 'happy');
alter type mood add value 'calm' before 'happy';
create domain positive as int not null default 1 check (value > 0);
create type address as (street text, number int);
create type floatrange as range (subtype = float8);

create function twice(n int) returns int immutable return n * 2;
create function weight(mood) returns int immutable language sql as 'select length($1::text)';
create function add(a int, b int default 10) returns int immutable strict language plpgsql
    security definer set search_path = public as $$ begin return a + b; end $$;
create aggregate total(int) (sfunc = add, stype = int, initcond = '0', finalfunc = twice);
create operator <+> (leftarg = int, rightarg = int, function = add);
create cast (mood as int) with function weight(mood) as assignment;

create sequence shop.invoices start 1000 increment -5 minvalue 0 maxvalue 1000 cycle;
select setval('shop.invoices', 500);

create table shop.customers (
    id int generated always as identity primary key,
    email citext not null unique,
    name text collate "en-x-icu",
    login name default 'admin',
    feeling mood default 'calm',
    obsolete text,
    visits bigint not null default 0,
    doubled int generated always as (twice(id)) stored,
    shouted text generated always as (upper(name)) virtual);
alter table shop.customers alter visits set (merge = delta);
insert into shop.customers (email, name, login) values
    ('Ann@example.com', 'Änn', 'clerk'), ('bob@example.com', 'bob', 'admin'), ('cy@example.com', 'Cy', 'admin');
alter table shop.customers drop obsolete;
alter table shop.customers add rank positive default 3;
alter table shop.customers enable row level security;
create policy own on shop.customers to staff using (login = current_user) with check (rank < 9);
grant update (name) on shop.customers to clerk with grant option;
comment on table shop.customers is 'people';
comment on column shop.customers.email is 'case-insensitive';

create table shop.orders (
    id serial primary key,
    customer int not null references shop.customers on delete cascade,
    amount int check (amount > 0),
    position int unique deferrable initially deferred,
    note text, tags text[], details jsonb, embedding vector(2)) with (fillfactor = 80);
insert into shop.orders (customer, amount, position, note, tags, details, embedding)
    select 1 + i % 3, i, i, 'Order number ' || i, array['t' || i % 4, 'all'], jsonb_build_object('n', i % 5),
        array[i, i % 7]::vector from generate_series(1, 40) i;
alter table shop.orders alter amount type numeric(8, 2);
alter table shop.orders add constraint small check (amount < 30) not valid;
create index by_customer on shop.orders (customer desc nulls last, amount) include (note);
create unique index by_note on shop.orders (lower(note)) nulls not distinct;
create index large on shop.orders (amount) where amount > 35;
create index by_hash on shop.orders using hash (note);
create index by_tags on shop.orders using gin (tags);
create index by_details on shop.orders using gin (details jsonb_path_ops);
create index by_words on shop.orders using gin (to_tsvector('english', note));
create index by_trigrams on shop.orders using gin (note gin_trgm_ops);
create index by_distance on shop.orders using ivfflat (embedding) with (lists = 3);
create index by_angle on shop.orders using hnsw (embedding vector_cosine_ops);
create statistics shop.order_statistics on customer, amount from shop.orders;
analyze shop.orders;

create table shop.bookings (room int, during int4range, exclude using gist (room with =, during with &&));
insert into shop.bookings values (1, '[1,5)'), (1, '[5,9)'), (2, '[1,9)');

create table shop.events (day date, kind text, n int, primary key (day, kind, n)) partition by range (day);
create table shop.events_2020 partition of shop.events for values from ('2020-01-01') to ('2021-01-01')
    partition by list (kind);
create table shop.events_a partition of shop.events_2020 for values in ('a', 'b') partition by hash (n);
create table shop.events_even partition of shop.events_a for values with (modulus 2, remainder 0);
create table shop.events_odd partition of shop.events_a for values with (modulus 2, remainder 1);
create table shop.events_other partition of shop.events default;
create index on shop.events (n);
insert into shop.events select date '2020-12-26' + i, 'a', i from generate_series(1, 7) i;
create table shop.remarks (day date, kind text, n int, foreign key (day, kind, n) references shop.events match full);
insert into shop.remarks values ('2020-12-27', 'a', 1), (null, null, null);

create unlogged table shop.audit (what text);
insert into shop.audit values ('truncated');
truncate shop.audit;
create procedure shop.log(what text) begin atomic insert into shop.audit values (what); end;
create function shop.audited() returns trigger language plpgsql as $$
    begin call shop.log(tg_name || ' ' || tg_op); return new; end $$;
create trigger each_row before insert on shop.orders for each row when (new.amount > 1) execute function shop.audited();
create trigger each_statement after delete on shop.bookings referencing old table as gone execute function shop.audited();
create constraint trigger at_commit after insert on shop.bookings deferrable initially deferred
    for each row execute function shop.audited();
create view shop.cheap as select id, customer, amount, note from shop.orders where amount < 3 with check option;
create view shop.summary as select count(*) as orders from shop.orders;
create trigger instead_of instead of insert on shop.summary for each row execute function shop.audited();
create materialized view shop.totals as select customer, sum(amount) from shop.orders group by 1;
create unique index on shop.totals (customer);
create materialized view shop.unfilled as select 1 as one with no data;

-- One table for each type: as a value, in an array and, if it has an order, in an ascending and a descending key.
create schema typed;
create table samples (type text primary key, literal text, is_key bool);
insert into samples values
    ('bigint', '-9223372036854775808', true),
    ('smallint', '-32768', true),
    ('integer', '2147483647', true),
    ('oid', '4294967295', true),
    ('real', '-1.5e-10', true),
    ('double precision', 'NaN', true),
    ('money', '12.34', true),
    ('numeric', '-123456789012345678901234567890.00100', true),
    ('name', 'näme', true),
    ('text', 'grüße 世界', true),
    ('char(5)', 'ab', true),
    ('varchar(9)', 'ab ', true),
    ('citext', 'MiXed', true),
    ('"char"', 'x', true),
    ('boolean', 't', true),
    ('date', '0044-03-15 BC', true),
    ('time', '23:59:59.999999', true),
    ('timestamp', 'infinity', true),
    ('timestamptz', '2020-02-29 12:00:00.5+02', true),
    ('timetz', '01:02:03-04:30', true),
    ('interval', '1 year -2 days 03:04:05.6', true),
    ('bytea', '\x00ff00', true),
    ('macaddr', '08:00:2b:01:02:03', true),
    ('macaddr8', '08:00:2b:01:02:03:04:05', true),
    ('uuid', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', true),
    ('pg_lsn', '16/B374D848', true),
    ('tsvector', 'cat:1A fat:2', true),
    ('tsquery', 'fat & !rat:*', true),
    ('jsonb', '{"a": [1.50, null, "x"], "b": {}}', true),
    ('xid8', '12345678901', true),
    ('vector(3)', '[1,-2.5,3]', true),
    ('bit(3)', '101', true),
    ('varbit', '101010101', true),
    ('cidr', '10.1.0.0/16', true),
    ('inet', '2001:db8::1/64', true),
    ('int4range', '[1,5)', true),
    ('int8range', '(,9]', true),
    ('numrange', '(1.5,2.50]', true),
    ('tsrange', 'empty', true),
    ('tstzrange', '[2020-01-01 00:00+00,)', true),
    ('daterange', '[2020-01-01,2020-02-01]', true),
    ('int4multirange', '{[1,2),[5,7)}', true),
    ('int8multirange', '{}', true),
    ('nummultirange', '{(1.5,2]}', true),
    ('tsmultirange', '{[2020-01-01,2021-01-01)}', true),
    ('tstzmultirange', '{(,)}', true),
    ('datemultirange', '{[2020-01-01,2020-01-05)}', true),
    ('mood', 'calm', true),
    ('positive', '7', true),
    ('address', '(Main,5)', true),
    ('floatrange', '[0.5,1.5)', true),
    ('floatmultirange', '{[0.5,1.5)}', true),
    ('int[]', '[0:1][1:2]={{1,NULL},{3,4}}', true),
    ('regproc', 'now', false),
    ('regprocedure', 'abs(integer)', false),
    ('regoper', '||/', false),
    ('regoperator', '+(integer,integer)', false),
    ('regclass', 'pg_class', false),
    ('regtype', 'mood', false),
    ('regconfig', 'english', false),
    ('regdictionary', 'simple', false),
    ('regnamespace', 'shop', false),
    ('regrole', 'clerk', false),
    ('regcollation', '"C"', false),
    ('xid', '7', false),
    ('cid', '8', false),
    ('json', '{"b": 1,  "b": 2}', false),
    ('xml', '<a>b</a>', false),
    ('refcursor', 'portal', false),
    ('jsonpath', '$.a[*] ? (@ > 1)', false);
create table shapes (a point, b lseg, c path, d box, e polygon, f line, g circle, h aclitem, i pg_snapshot, j txid_snapshot, k tid);
insert into shapes default values;
do $$ declare s record; begin
    for s in select * from samples loop
        execute format('create table typed.%I (v %s %s, a %2$s[])', s.type || ' sample', s.type,
            case when s.is_key then 'primary key' end);
        if s.is_key then execute format('create index on typed.%I (v desc)', s.type || ' sample'); end if;
        execute format('insert into typed.%I values (%L, array[%2$L::%3$s])', s.type || ' sample', s.literal, s.type);
    end loop; end $$;
create function stored(s samples) returns text language plpgsql as $$ declare found text; begin
    execute format('select v::text || '' '' || a::text from typed.%I where %s', s.type || ' sample',
        case when s.is_key then format('v = %L::%s', s.literal, s.type) else 'true' end) into found;
    return found; end $$;

create database other owner staff;
alter database other set timezone = 'Asia/Tokyo';
\connect other
create table notes (id bigserial primary key, at timestamptz);
insert into notes (at) values ('2020-01-01 00:00+00');
\connect postgres
