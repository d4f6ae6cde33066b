-- Polymorphic parameters, defaults and the rules for signatures.
create type point2 as (x int, y int);
create function twice(v anyelement, out one anyelement, out two anyarray) language plpgsql as $$ begin one := v; two := array[v, v]; end $$;
create function members(list anyarray) returns table (list anyelement, n int) language sql as $$ select $1[i], i from generate_subscripts($1, 1) i $$;
create function same(anyelement) returns anyelement language plpgsql as $$ declare result alias for $0; begin result := $1; return result; end $$;
--! let value = 1 // 'a'::text // row(1, 2)::point2
select twice(@value@)::text, same(@value@)::text, members(array[@value@])::text;
select t::text, m::text, s::text from twice(@value@) t, members(array[@value@]) m, same(@value@) s;
create function clamp(anycompatible, anycompatiblerange) returns anycompatible language sql as 'select least(greatest($1, lower($2)), upper($2))';
select clamp(1, numrange(1.5, 2)), clamp(9::smallint, int4range(1, 3));
select clamp(1.5, int4range(1, 3));
select clamp(1, '[1,3)');
create function listed(variadic anycompatiblearray) returns anycompatiblearray language sql as 'select $1';
select listed(1, 2.5), listed(variadic array[1]);
create function greet(n int = 1.4, m int = 2) returns text language sql as 'select (n + m)::text';
select greet();
create function greet(name text) returns text language sql as 'select name';
select greet('you'), greet(5), greet(m => 1);
do $$ begin perform greet(n => 1, n => 2); end $$;
create or replace function greet(n int, m int = 2) returns text language sql as 'select null';
--! let signature = (int) returns anyelement // (anyelement) returns anyrange // (anyelement, out anycompatible, out int) // (a int, inout a int) // () returns trigger
create function invalid @signature@ language sql as 'select null';
do $$ begin create procedure invalid() immutable language sql as ''; end $$;
create function loose() returns record language sql as 'select 1, 2.55';
select * from loose() as (a bigint, b numeric(2,1));
select * from loose() as (a int);
create table tag (name text);
create function add_tag(text) returns void language sql as 'insert into tag values ($1) on conflict (name) do nothing';
select add_tag('a');
create unique index on tag (name);
select add_tag('a');
