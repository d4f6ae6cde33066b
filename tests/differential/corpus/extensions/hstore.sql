-- The hstore extension.
select 'a=>1'::hstore;
select count(*) from pg_type where typname = 'hstore';
create extension hstore;
select typname, typnamespace::regnamespace, typcategory, oid::int8 >= 10000 from pg_type where typname like '%hstore' and typname not like '%ghstore' order by 1;
--! let wrong = a // a=> // a=b // =>1 // "a=>1 // a=>1 b=>2
select '@wrong@'::hstore;
create table item (id int primary key, h hstore unique);
insert into item values (1, 'bb=>2, a=>1, c=>NULL, a=>9'), (2, ''), (3, '"k \"q\""=>"NULL", t=>t, n=>-1.5e3, z=>007,'), (4, null);
select h, h -> 'a', h -> array['bb', null, 'x'], h ? 'c', defined(h, 'c'), h ?& '{a,c}', h ?| '{t,x}', h @> 'a=>1', h <@ 'a=>1' from item order by id;
select h || 'a=>5, d=>6', h - 'a'::text, h - '{a,t}'::text[], h - 'a=>1, bb=>3'::hstore, slice(h, '{c,a}'), akeys(h), avals(h), %% h, %# h from item order by id;
select h::json, h::jsonb, hstore_to_json_loose(h), hstore_to_jsonb_loose(h), to_jsonb(item), hstore(item) from item order by id;
select id, e.*, skeys(slice(h, '{a}')) from item, each(h) e order by 1, 2;
select hstore('a', null), hstore(null, 'a'), hstore('{a,b}'::text[], null::text[]), hstore('{{a,1},{b,2}}'::text[]), hstore(row(1, true));
select hstore(s) from (select 1 as one, null as two) s;
select hstore('{a,1,b}'::text[]);
select hstore('{a,NULL}'::text[], '{1,2}'::text[]);
insert into item values (5, 'c=>NULL, a=>1, bb=>2');
create type pair as (a int, bb varchar(3), d date);
select populate_record(null::pair, h)::text, (row(7, 'x', '2020-01-02')::pair #= h)::text from item order by id;
select p.* from item, populate_record(null::pair, h) p order by id;
update item set h['new'] = id::text;
select h['new'], h['a'], h from item order by id;
create index on item using gin (h);
create index on item using gist (h);
insert into item select g, hstore('key' || g, 'v') from generate_series(10, 400) g;
analyze item;
--! let condition = ? 'c' // @> 'c=>NULL' // @> 'a=>1, bb=>2' // @> 'a=>2' // ?| '{t,key77,NULL}' // ?& '{a,new}' // @> ''
select count(*), min(id) from item where h @condition@;
drop extension hstore;
drop extension hstore cascade;
select * from item where id = 1;
