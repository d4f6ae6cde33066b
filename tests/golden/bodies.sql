-- Cluster version 1 stores every body as text. Those that assign to a part of a column stay text below version 7.
create schema app;
create schema own;
set search_path = app;
create table doc (id int, body text, tags int[]);
insert into doc values (1, 'open'), (2, 'hidden');
create role other;
grant create on schema public to other;
set role other;
create function public.twice(bigint) returns bigint language sql as 'select 2 * $1';
reset role;
create function public.listed() returns setof text security definer begin atomic
  with d as (delete from doc where false) select upper(body)::text from doc where id in (1, 3);
  end;
create function public.is_one(int) returns bool return $1 = 1;
create function public.is_a(varchar) returns text security definer
  return concat($1 = 'a'::varchar, public.twice(1));
create function public.all_as_text(int, varchar) returns setof text security definer begin atomic
  update doc set tags[1] = 1 where false;
  select concat(upper(body)::text, $1 = 1, $2 = 'a'::varchar, public.twice(1)) from doc where id in (1, 3);
  end;

-- None of these may change what the bodies above do.
create function own.always(int, int) returns bool language sql as 'select true';
create operator own.= (leftarg = int, rightarg = int, function = own.always);
create function own.upper(text) returns text language sql as $$select 'captured'$$;
set role other;
create function public.twice(int) returns bigint language sql as 'select 0';
create function public.always(varchar, varchar) returns bool language sql as 'select true';
create operator public.= (leftarg = varchar, rightarg = varchar, function = public.always);
