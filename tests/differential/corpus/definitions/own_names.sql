-- Functions and types that PostgreSQL 16 lacks do not hide a user's.
create function uuidv7() returns uuid language sql as $$ select '00000000-0000-0000-0000-000000000007'::uuid $$;
create function similarity(text, text) returns int language sql as $$ select 7 $$;
create function digest(text, text) returns text language sql as $$ select 'own' $$;
create function gen_random_bytes(bigint) returns text language sql as $$ select 'own' $$;
select uuidv7(), similarity('a', 'b'), digest('a', 'b'), gen_random_bytes(4);
create table event (id uuid default uuidv7());
insert into event default values returning id;
create view scores as select similarity('a', 'b');
select pg_get_viewdef('scores'), pg_get_expr(adbin, adrelid) from pg_attrdef where adrelid = 'event'::regclass;
select 'uuidv7'::regproc::oid = (select oid from pg_proc where proname = 'uuidv7' and pronamespace = current_schema::regnamespace);
drop function uuidv7();
create type vector as (x int, y int);
create domain citext as int;
create table shape (v vector, c citext);
insert into shape values (row(1, 2), 3) returning (v).y, c + 1, pg_typeof(v), pg_typeof(c);
do $$ declare v vector := row(3, 4); begin raise notice '%', v.x; end $$;
select 'vector'::regtype, to_regtype('citext[]');
-- A function of PostgreSQL 16 hides a user's, also where an argument needs a cast.
create function md5(text) returns text language sql as $$ select 'own' $$;
select md5('a'), md5('a'::varchar), md5('a'::text);
-- A call can be a cast to a domain, but not to a temporary one.
create domain small as int check (value < 10);
create domain pg_temp.small as int check (value < 0);
select small(5);
drop domain pg_temp.small;
-- A schema before pg_catalog takes precedence for operators too.
create function minus(int, int) returns int language sql as $$ select int4mi($1, $2) $$;
create operator + (leftarg = int, rightarg = int, function = minus);
select 5 + 2;
select set_config('search_path', current_schema || ', pg_catalog', false) is not null;
select 5 + 2;
