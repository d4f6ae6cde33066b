-- How many rows INTO, FOR, RETURN QUERY and cursors compute, and what their targets hold afterwards.
--! text-only
create table job (id int primary key, note text);
insert into job select g, 'job ' || g from generate_series(1, 200) g;
create sequence calls;
create function tick(n int) returns int language sql as $$ select nextval('calls'); select n $$;
create function counted() returns bigint language plpgsql as $$ declare n bigint := nextval('calls') - 1; begin perform setval('calls', 1, false); return n; end $$;
do $$ declare n int; begin select id into n from job where tick(id) > 0; raise notice '% after % calls', n, counted(); end $$;
do $$ declare n int; begin select id into strict n from job where tick(id) > 0; exception when too_many_rows then raise notice '% calls', counted(); end $$;
do $$ declare n int; m int; begin execute 'select tick(id) from job' into n; get diagnostics m = row_count; raise notice '% of %, % calls', n, m, counted(); end $$;
do $$ declare r record; begin for r in select tick(id) from job loop exit; end loop; raise notice '% calls', counted(); end $$;
do $$ declare r record; begin for r in select tick(id) id from job loop exit when r.id = 11; end loop; raise notice '% calls', counted(); end $$;
do $$ declare r record; begin for r in select 1 / (150 - id) from job loop exit; end loop; raise notice 'no error'; end $$;
do $$ declare c cursor for select tick(id) from job; n int; begin open c; raise notice '% calls', counted(); fetch c into n; raise notice '% calls', counted(); end $$;
-- A loop reads its own snapshot, whatever its body writes.
do $$ declare r record; n int := 0; begin for r in select * from job loop insert into job values (r.id + 1000); update job set note = null where id = r.id + 1; n := n + length(r.note); end loop; raise notice '%', n; end $$;
-- A loop over no rows sets its targets to NULL.
do $$ declare a int := 1; b text := 'x'; begin for a, b in select * from job where false loop end loop; raise notice '% % %', a, b, found; end $$;
do $$ declare r record; begin for r in select * from job where false loop end loop; raise notice '%', r.note; end $$;
do $$ declare r job := row(1, 'x'); begin for r in execute 'select * from job where false' loop end loop; raise notice '%', r.id; end $$;
-- A loop continues after COMMIT, also one over a cursor.
create procedure batches() language plpgsql as $$ declare c cursor for select id from job where id <= 70 order by id; n int := 0; begin for r in c loop n := n + r.id; commit; end loop; raise notice '%', n; end $$;
call batches();
-- Prepared statements work inside functions.
prepare one_job (int) as select id from job where id = $1;
do $$ declare n int; c refcursor; begin execute 'execute one_job(7)' into n; raise notice '%', n; open c for execute 'execute one_job(8)'; fetch c into n; raise notice '%', n; end $$;
do $$ begin execute 'prepare inner_one as select 42'; end $$;
execute inner_one;
do $$ begin execute 'execute missing'; end $$;
deallocate all;
-- Numbered parameters and the fields of records.
create function zero(anyelement) returns anyelement language plpgsql as $$ begin $0 := $1; return $0; end $$;
select zero(5), zero('a'::text);
create function renamed(job) returns job language plpgsql as $$ begin $1.note := 'new'; return $1; end $$;
select renamed(row(1, 'old'));
do $$ declare r record; j text; begin select 1 a, 'x' b into r; execute 'select to_json($1)' into j using r; raise notice '%', j; end $$;
create function origin() returns trigger language plpgsql as $$ begin raise notice '%', new.tableoid::regclass; return null; end $$;
create trigger origin after insert on job for each row execute function origin();
insert into job values (-1);
-- A cast function that is not strict is called for NULL.
create type level as enum ('unknown', 'known');
create function to_level(int) returns level language sql as $$ select case when $1 is null then 'unknown' else 'known' end::level $$;
create cast (int as level) with function to_level(int) as assignment;
do $$ declare l level; n int; begin l := n; raise notice '%', l; end $$;
drop cast (int as level);
-- The functions in a cursor's query follow later DDL of the transaction, and its rollback.
create table seen (n int);
create function see(n int) returns int language plpgsql as $$ begin insert into seen values (n); return n; end $$;
begin;
do $$ declare c refcursor := 'opened'; begin open c for select see(1) from generate_series(1, 9); end $$;
declare declared cursor for select see(2) from generate_series(1, 9);
truncate seen;
fetch opened;
savepoint before_index;
create unique index on seen (n);
fetch declared;
rollback to before_index;
fetch 2 opened;
select n, count(*) from seen group by n order by n;
alter table seen add check (n = 1);
fetch declared;
rollback;
create function depth(n int) returns int language plpgsql as $$ declare c refcursor; below int; begin if n = 0 then return 0; end if; open c for select depth(n - 1); fetch c into below; close c; return below + 1; end $$;
select depth(80);
