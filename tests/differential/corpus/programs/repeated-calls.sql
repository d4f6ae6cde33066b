-- Expressions and plans that are reused between iterations and calls follow types, settings and definitions.
create function shapes() returns text language plpgsql as $$
declare r record; seen text := '';
begin
  for i in 1..4 loop
    if i % 2 = 0 then select 1 as a, 20 as b into r; else select 300 as b, 4 as a into r; end if;
    seen := seen || r.a || ':' || r.b || ' ';
  end loop;
  return seen;
end $$;
select shapes(), shapes();
create function scopes(n int) returns text language plpgsql as $$
<<outer_block>>
declare seen text := ''; m alias for n;
begin
  while m > 0 loop
    declare n text := 'inner';
    begin seen := seen || n || m || found; end;
    perform 1 where m % 2 = 0;
    m := m - 1;
    case m when 1 then seen := seen || '!'; else null; end case;
  end loop;
  return outer_block.seen || n;
end $$;
select scopes(n) from generate_series(0, 3) n order by n;
create function zones() returns text language plpgsql as $$
declare seen text := ''; zone text;
begin
  foreach zone in array array['UTC', 'Asia/Tokyo', 'UTC'] loop
    zone := set_config('timezone', zone, true);
    seen := seen || timestamptz '2020-01-01 00:00Z' || ' ';
  end loop;
  return seen;
end $$;
select zones(), zones();
create function failures() returns int language plpgsql as $$
declare total int := 0;
begin
  for i in -2..2 loop
    begin total := total + 100 / i + i; exception when division_by_zero then total := total + 1000; end;
  end loop;
  return total;
end $$;
select failures();
create function twice(anyelement) returns text language plpgsql as $$ begin return $1 + $1; end $$;
select twice(n), twice(n * 1.5), twice(n * interval '1 day') from generate_series(1, 2) n order by n;
create schema east;
create schema west;
create table east.place as select 'east' as name;
create table west.place as select 'west' as name;
create function place() returns text language plpgsql as $$ begin return (select name from place); end $$;
select set_config('search_path', side || ', public', true), place() from unnest(array['east', 'west', 'east']) side;
create function version_of() returns int language plpgsql as 'begin return 0; end';
create function redefine(n int) returns int language plpgsql as $$
begin
  execute format('create or replace function version_of() returns int language plpgsql as %L', 'begin return ' || n || '; end');
  return version_of();
end $$;
select redefine(n) from generate_series(1, 3) n order by n;
-- A stable function sees what its cursor sees.
create table seen (n int);
create function count_stable() returns bigint language sql stable as 'select count(*) from seen';
create function count_nested() returns bigint language plpgsql stable as 'begin return count_stable(); end';
create function count_volatile() returns bigint language sql volatile as 'select count(*) from seen';
begin;
insert into seen values (1);
declare counts cursor for select count_stable(), count_nested(), count_volatile();
insert into seen values (2);
fetch all from counts;
rollback;
-- Defaults make calls ambiguous within one schema only.
create function pick(a int, b int = 2) returns text language sql as $$ select 'two' $$;
create function pick(a int, b int = 2, c int = 3) returns text language sql as $$ select 'three' $$;
--! let given = 1 // 1, 2 // 1, 2, 3 // 1::smallint // a => 1 // 1, c => 3
select pick(@given@);
create function east.pick(a int, b int = 2, c int = 3, d int = 4) returns text language sql as $$ select 'east' $$;
set search_path = east, public;
select pick(1), pick(1, 2, 3);
reset search_path;
create function spread(variadic int[]) returns text language sql as $$ select 'variadic' $$;
create function spread(int, int = 0) returns text language sql as $$ select 'plain' $$;
select spread(1), spread(1, 2), spread(1, 2, 3);
-- Backslashes in bodies follow standard_conforming_strings.
set escape_string_warning = off;
set standard_conforming_strings = off;
create function legacy() returns text language plpgsql as $$ begin return 'it\'s\041'; end $$;
create function legacy_sql() returns text language sql as $$ select 'a\\b\'' $$;
create function legacy_dynamic() returns text language plpgsql as $$
declare result text; begin execute $q$ select 'x\041' $q$ into result; return result; end $$;
select legacy(), legacy_sql(), legacy_dynamic();
do $$ begin raise notice 'it\'s'; end $$;
reset standard_conforming_strings;
select legacy_dynamic();
drop function spread(int[]), spread(int, int), legacy(), legacy_sql(), legacy_dynamic();
drop schema east cascade;
drop schema west cascade;
