-- CREATE TABLE AS in routines, names in SQL-standard bodies, and rare PL/pgSQL syntax.
create table t (id int, label text collate "POSIX");
insert into t values (1, 'a'), (2, 'b');

-- Variables and transition tables.
do $$#variable_conflict use_variable
declare id int := 2; begin create table by_variable as select * from t where t.id = id; end$$;
select id, collation for (label) from by_variable;
do $$declare id int := 2; begin create table ambiguous as select * from t where t.id = id; end$$;
do $$#variable_conflict use_column
declare id int := 2; begin create table by_column as select * from t where t.id = id; end$$;
select count(*) from by_column;
create table logged (id int);
create function copy_new() returns trigger language plpgsql as $$
begin
    create temp table copied as select * from n;
    raise notice '%', (select array_agg(id order by id) from copied);
    drop table copied;
    return null;
end$$;
create trigger copy_new after insert on logged referencing new table n execute function copy_new();
insert into logged values (1), (2);
create table n as select 99 as id;
insert into logged values (3);

-- The new table hides a table that the query reads.
do $$declare x int := 2; begin create temp table t as with t as (select * from t) select * from t where id = x; end$$;
select * from t;
drop table pg_temp.t;
create temp table t as with d as (update t set id = id + 10 returning *) select * from d;
select * from t order by 1;
drop table pg_temp.t;
do $$declare x int := 10; begin create temp table t as with d as (update t set id = id - x returning *) select * from d; end$$;
select * from t order by 1;
drop table pg_temp.t;
select * from t order by 1;

-- A SQL-standard body keeps its meaning under another search path and beside temporary objects.
create table counters (a int, b int[]);
insert into counters values (1);
create sequence numbers;
create domain small as int;
create function step(int) returns int language sql return $1 + 1;
create function bump() returns text begin atomic with d as (update counters set a = step(a) - 1 + 2 * 1 where (a, 1) <= (100, 1) and a = any (array[a]) and a in (a, 0) returning a)
    select upper(a::small::text || '/x' || nextval('numbers') || '/' || currval('numbers'::regclass)) || json_array(select - count(*) from counters) from d; end;
create procedure merge_one() begin atomic merge into counters using (select 50 as x) s on counters.a = x when not matched then insert values (x); end;
create procedure set_element() begin atomic update counters set b[step(0)] = a; end;
select bump();
create temp table counters as select 99 as a, '{}'::int[] as b;
create temp sequence numbers start 70;
create domain pg_temp.small as int check (false);
create domain pg_temp.text as pg_catalog.text check (false);
select bump();
call merge_one();
call set_element();
select * from counters;
drop table pg_temp.counters;
drop sequence pg_temp.numbers;
drop domain pg_temp.small, pg_temp.text;
select * from counters order by 1;
delete from counters where a = 50;
create schema table_as_other;
create function table_as_other.step(int) returns int language sql return 1000;
create function table_as_other.upper(text) returns text language sql return 'captured';
create function table_as_other.times(int, int) returns int language sql return 1000;
create operator table_as_other.* (leftarg = int, rightarg = int, function = table_as_other.times);
create function bump_elsewhere() returns text set search_path = table_as_other, pg_catalog return bump();
select bump_elsewhere();
set client_min_messages = warning;
drop schema table_as_other cascade;
reset client_min_messages;

-- PL/pgSQL syntax.
do $$declare r record; begin for r in select 1 as case, 2 as "(" loop raise notice '%', r; end loop; end$$;
do $$declare "end" int; "begin" int := 2; begin "end" := 1; raise notice '% %', "end", "begin"; end$$;
do $$begin perform; raise notice '%', found; end$$;
do $$begin raise notice E'\x25 \045 \45 \u0025 \\x25 \x25\x25', 1, 2, 3, 4; end$$;
create extension hstore;
do $$declare h hstore; begin h['a'] := '1'; h['b'] := 2; h['a'] := null; raise notice '%', h; end$$;
do $$declare h hstore; begin h[null] := '1'; end$$;
drop extension hstore;
