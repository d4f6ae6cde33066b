-- Partitioned tables, exclusion constraints, foreign keys of every kind, extended statistics. Read after schema.sql.

create sequence shop.sale_id as int;
create table shop.sale (
    id bigint not null default nextval('shop.sale_id'),
    region text not null,
    day date not null,
    amount numeric(10, 2) default 1,
    maker_id int,
    note text collate "C",
    constraint sale_amount check (amount > 0),
    constraint sale_pk primary key (region, day, id),
    constraint sale_maker foreign key (maker_id) references shop.maker on delete set null
) partition by list (region);
comment on table shop.sale is 'by region, then by day';
create table shop.sale_north partition of shop.sale for values in ('north', 'it''s');
create table shop.sale_south partition of shop.sale (amount default 5, constraint south_small check (amount < 1000))
    for values in ('south') partition by range (day);
create table shop.sale_south_old partition of shop.sale_south for values from (minvalue) to ('2024-01-01');
create table shop.sale_south_2024 partition of shop.sale_south for values from ('2024-01-01') to ('2025-01-01');
create table shop.sale_rest partition of shop.sale default;
create index sale_by_maker on shop.sale (maker_id) include (amount);
create index sale_south_only on shop.sale_south_2024 (note) where note is not null;
-- Columns in another order, and an index that is there already.
create table public.loaded (note text collate "C", maker_id int, id bigint not null, day date not null, region text not null,
    amount numeric(10, 2) default 1, constraint sale_amount check (amount > 0));
create index loaded_by_maker on public.loaded (maker_id) include (amount);
alter table shop.sale attach partition public.loaded for values in ('east');

create table shop.reading (sensor int not null, at timestamptz not null, value double precision) partition by hash (sensor, at);
create table shop.reading_0 partition of shop.reading for values with (modulus 2, remainder 0);
create table shop.reading_1 partition of shop.reading for values with (modulus 2, remainder 1);
create table shop.ranged (a int, b text) partition by range (a, lower(b));
create table shop.ranged_1 partition of shop.ranged for values from (1, minvalue) to (10, 'm');
create table shop.ranged_2 partition of shop.ranged for values from (10, 'm') to (maxvalue, maxvalue);
create unique index ranged_no on shop.ranged_1 (a);

create table shop.sale_line (
    region text, day date, sale bigint, number int,
    primary key (region, day, sale, number),
    constraint line_sale foreign key (region, day, sale) references shop.sale on update cascade on delete cascade
);

create table shop.booking (
    room int not null,
    during tstzrange not null,
    who text,
    is_open boolean default true,
    constraint booking_free exclude using gist (during with &&) where (is_open) deferrable initially deferred,
    constraint booking_apart exclude using btree (room with =, who with =)
);

create table shop.chain (
    id int primary key,
    code int default 1,
    next int references shop.chain (id) on update cascade on delete set default,
    pair_a int, pair_b int,
    constraint chain_code unique (id, code),
    constraint chain_pair foreign key (pair_a, pair_b) references shop.chain (id, code) match full on delete set null (pair_a, pair_b)
);
insert into shop.chain values (1, 1, 1, null, null), (2, 2, 1, 1, 1);
create table shop.loose (id int, chain int);
insert into shop.loose values (1, 2), (2, 77);
alter table shop.loose add constraint loose_chain foreign key (chain) references shop.chain not valid;

create statistics shop.item_together (ndistinct, dependencies) on code, price from shop.item;
create statistics public.sale_mcv (mcv) on region, maker_id from shop.sale_north;
alter statistics shop.item_together set statistics 50;
comment on statistics shop.item_together is 'prices follow codes';

-- What calls what: a function in a default, a check, an index, a domain, a view; a type in a function's arguments.
create function shop.is_short(t text) returns boolean language sql immutable as 'select length(t) < 10';
create function shop.place_text(place shop.address, mood shop.mood default 'sad') returns text language sql immutable
  as $$select (place).town || ' ' || mood$$;
create domain shop.short_text as text check (shop.is_short(value));
create table shop.used (
    a shop.short_text default shop.twice('x', 2),
    b shop.address[],
    m shop.mood[] default '{sad,"it''s"}',
    constraint used_short check (shop.is_short(a))
);
create index used_short_index on shop.used (shop.is_short(a)) where shop.is_short(a);
create view shop.using_all as select shop.place_text(b[1], m[1]) as first, shop.twice(cardinality(m)) as n from shop.used;
create function shop.of_table(i shop.maker) returns shop.maker language sql as 'select i';
create function shop.makers() returns setof shop.maker language sql stable as 'select * from shop.maker';

insert into shop.sale (region, day, amount, maker_id, note) values
    ('north', '2024-01-02', 3, 100, 'n'), ('south', '2023-01-01', 4, 110, null), ('south', '2024-06-01', 5, null, 's'),
    ('east', '2024-01-01', 6, 100, 'e'), ('west', '2024-01-01', 7, null, 'w');
insert into shop.sale_line select region, day, id, 1 from shop.sale where region in ('north', 'east');
insert into shop.reading select i, '2024-01-01 00:00+00', i / 2.0 from generate_series(1, 20) i;
insert into shop.ranged values (1, 'a'), (10, 'a'), (10, 'z'), (11, 'a');
insert into shop.booking values (1, '[2024-01-01 00:00+00,2024-01-02 00:00+00)', 'a', true), (1, '[2024-01-02 00:00+00,2024-01-03 00:00+00)', 'b', true),
    (2, '[2024-01-01 00:00+00,2024-01-02 00:00+00)', 'c', false);
insert into shop.used values ('ab', array[row('High St', 1, 'Town')::shop.address], default);
