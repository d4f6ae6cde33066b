-- SQL statements inside PL/pgSQL.
create table item (id int primary key, price int check (price >= 0));
create sequence ticket;
do $$ declare got int; price int := 5; begin
  with one as (select 1 as n) insert into item select n, price from one returning id into got;
  with two as (select got + 1 as n) merge into item using two on n = id when not matched then insert values (n, 7);
  create table unrelated ();
  raise notice '% %', got, found;
end $$;
do $$ declare got int; begin delete from item returning id into got; end $$;
do $$ declare got int; begin delete from item into got; end $$;
select * from item order by id;
--! let mode = error // use_column // use_variable
do $$
#variable_conflict @mode@
declare price int := 100; begin raise notice '%', (select sum(price) from item); end $$;
do $$ begin case nextval('ticket') when 5 then null; when 1 then raise notice 'once'; end case; end $$;
create procedure split(total int, inout half int, out rest int) language plpgsql as $$ begin half := total / half; rest := total - half; end $$;
--! let arguments = 7, a, b // rest => a, half => b, total => 10 // 7, 2, b
do $$ declare a int := 2; b int := 5; begin call split(@arguments@); raise notice '% %', a, b; end $$;
drop procedure split(int, int, int);
create procedure finish() language plpgsql as $$ begin commit; end $$;
do $$ begin call finish(); exception when invalid_transaction_termination then raise notice 'refused'; end $$;
do $$ declare least_price int := 6; label varchar(4) := 'it''s'; n int; begin
  create temp table dear as select id, label from item where price >= least_price;
  get diagnostics n = row_count;
  execute 'create table cheap as select * from item where price < $1; analyze cheap;' using least_price;
  execute '';
  do 'begin insert into cheap values (9, 9); end';
  create function answer() returns int begin atomic select case when true then 42 end; end;
  show standard_conforming_strings into label;
  raise notice E'% \x41\\ % %', n, label, answer();
end $$;
select * from dear;
select * from cheap order by id;
--! let options = errcode = 'nonsense' // errcode = 'duplicate_cursor' // message = 'again' // hint = 'a', hint = 'b'
do $$ begin raise 'first' using @options@; end $$;
create function callee() returns text language plpgsql as $$ declare s text; begin get diagnostics s = pg_context; return s; end $$;
create function caller() returns text language plpgsql as $$ begin return callee(); end $$;
select caller();
set plpgsql.extra_errors = 'all';
do $$ declare a int; begin select id into a from item; end $$;
do $$ declare a int; begin select 1, 2 into a; end $$;
reset plpgsql.extra_errors;
set plpgsql.check_asserts = off;
do $$ begin assert false; end $$;
reset plpgsql.check_asserts;
-- Roles and search paths.
create role statements_guest;
create schema "Vault";
create table "Vault".secret as select 11 as n;
set search_path = "Vault", public;
create function public.reveal() returns int language sql security definer set search_path from current as 'select n from secret';
reset search_path;
create function peek() returns int language sql security definer set search_path = "Vault" as 'select n from secret';
create function escape() returns void language plpgsql security definer as $$ begin reset role; end $$;
select proconfig from pg_proc where proname in ('reveal', 'peek') order by proname;
do $$ begin set local role statements_guest; raise notice '% % %', current_user, reveal(), peek(); end $$;
do $$ begin
  begin set role statements_guest; perform from item; exception when insufficient_privilege then raise notice 'denied'; end;
  perform set_config('search_path', '"Vault"', true);
  raise notice '% %', current_user = session_user, (select n from secret);
end $$;
select escape();
drop role statements_guest;
-- A function's SET clause does not outlive the call, but a plain SET in its body does.
create function tune(local bool) returns text language sql set work_mem = '1MB' as $$ select set_config('work_mem', '2MB', $1) $$;
select tune(true);
show work_mem;
select tune(false);
show work_mem;
reset work_mem;
drop function reveal(), peek(), escape(), tune(bool);
drop schema "Vault" cascade;
