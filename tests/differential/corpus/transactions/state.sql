-- A function has the modes, constraint timing and settings of its transaction.
create table team (id int primary key);
create table member (id int unique deferrable, team int references team deferrable);
create sequence counter;
begin;
set constraints all deferred;
insert into member values (1, 1), (1, 1);
insert into team values (1);
delete from member;
commit;
--! let guard = set local transaction_read_only = on // set transaction read only // perform set_config('transaction_read_only', 'on', true)
do $$ begin @guard@; delete from team; end $$;
do $$ begin @guard@; perform nextval('counter'); end $$;
do $$ begin @guard@; create table refused (); end $$;
do $$ begin @guard@; set transaction read write; end $$;
do $$ begin @guard@; commit; delete from member; end $$;
do $$ begin @guard@; commit and chain; delete from member; end $$;
do $$ begin begin @guard@; delete from team; exception when read_only_sql_transaction then raise notice 'refused'; end; delete from member; end $$;
do $$ begin begin @guard@; exception when others then null; end; raise notice '%', current_setting('transaction_read_only'); delete from member; end $$;
begin;
set local transaction_read_only = on;
delete from team;
rollback;
create function guarded() returns int language plpgsql as $$ begin set local transaction_read_only = on; return 2; end $$;
begin;
insert into team select guarded();
insert into team values (3);
rollback;
do $$ begin begin set constraints all deferred; raise exception 'undo'; exception when others then null; end; insert into member values (5, 5); raise notice 'not reached'; end $$;
do $$ begin set constraints all deferred; commit; insert into member values (5, 5); raise notice 'not reached'; end $$;
do $$ begin set constraints all deferred; insert into member values (5, 5); set constraints all immediate; exception when foreign_key_violation then raise notice 'caught'; end $$;
create function defer() returns trigger language plpgsql as $$ begin set constraints all deferred; return new; end $$;
create trigger defer before insert on member for each row execute function defer();
begin;
insert into member values (6, 6);
insert into team values (6);
commit;

-- A procedure's transactions.
--! let end = commit // rollback // commit and chain
do $$ declare t timestamptz := now(); s timestamptz := statement_timestamp(); begin perform pg_sleep(0.002); @end@; raise notice '% %', now() > t, statement_timestamp() = s; end $$;
do $$ begin commit; set transaction isolation level serializable; insert into team select max(id) + 1 from team; @end@; raise notice '%', current_setting('transaction_isolation') = 'serializable'; end $$;
do $$ begin for i in 20..21 loop commit; set local work_mem = '1MB'; set transaction isolation level serializable; set transaction read write; insert into team values (i); end loop; end $$;
do $$ begin set transaction isolation level serializable; end $$;
do $$ begin commit; perform from team; set transaction isolation level serializable; end $$;
do $$ begin commit; insert into team values (30); set transaction isolation level serializable; end $$;
do $$ begin set default_transaction_read_only = on; commit; delete from team; end $$;
do $$ begin commit; set transaction read write; insert into team values (31); end $$;
do $$ begin reset default_transaction_read_only; commit; end $$;
select id from team order by id;

-- Settings that change while a statement runs.
create table zones (id int primary key, zone text, at timestamptz default '2020-01-01 20:00+00');
insert into zones values (1, 'Asia/Tokyo'), (2, 'UTC'), (3, 'Asia/Tokyo'), (4, 'America/Lima');
select set_config('timezone', zone, true), at::text, at::date from zones;
create function move_to(zone text) returns text language plpgsql as $$ begin execute format('set local timezone = %L', zone); return zone; end $$;
select move_to(zone), at::text from zones;
create function in_tokyo(at timestamptz) returns text language plpgsql set timezone = 'Asia/Tokyo' as $$ begin return at::text; end $$;
select in_tokyo(at), at::text from zones;
select set_config('search_path', 'pg_catalog', true), current_schema(), to_regclass('zones');
begin;
declare c cursor for select at::text from zones;
set local timezone = 'Asia/Tokyo';
fetch c;
set local timezone = 'America/Lima';
fetch c;
rollback;
create table ticket as select i % 4 + 1 as zone, (i % 4 + 1)::text as tenant from generate_series(1, 3000) i;
analyze zones, ticket;
set app.tenant = '1';
do $$ declare r record; begin
  for r in select id, (select count(*) from ticket where zone = z.id and tenant = current_setting('app.tenant')) from zones z loop
    raise notice '%', r;
    perform set_config('app.tenant', (r.id + 1)::text, true);
  end loop;
end $$;
begin;
declare c cursor for select id, (select count(*) from ticket where zone = z.id and tenant = current_setting('app.tenant')) from zones z;
fetch c;
set local app.tenant = '2';
fetch c;
rollback;
prepare listed as select 1;
do $$ begin raise notice '%', (select count(*) from pg_prepared_statements where name = 'listed'); end $$;
do $$ begin perform pg_sleep(0.002); create table stamped as select statement_timestamp() as t; assert (table stamped) = statement_timestamp(); end $$;
