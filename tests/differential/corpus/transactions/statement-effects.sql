-- What a write does besides changing rows. With --force-restart, each of these runs twice.
create table job (id serial primary key, n int not null default 0, note text);
insert into job (n) select g from generate_series(1, 4) g returning id;
select currval('job_id_seq'), lastval();

-- Session-level advisory locks are counted.
update job set n = n + 1 where id = 1 and pg_try_advisory_lock(9301);
select pg_advisory_unlock(9301);
select pg_advisory_unlock(9301);
--! text-only
select id from job where id < 3 and pg_try_advisory_lock_shared(9302) order by id for update;
--! text-only
select count(*) filter (where pg_advisory_unlock_shared(9302)) from generate_series(1, 2);
select count(*) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid();

-- Settings, and the seed of random().
set app.visits = '0';
update job set note = set_config('app.visits', (current_setting('app.visits')::int + 1)::text, false) where id = 2 returning note;
show app.visits;
create table draw (round int, value float8);
select setseed(0.5);
insert into draw values (1, random());
select setseed(0.5);
do $$ declare value float8 := random(); begin insert into draw values (2, value); end $$;
select count(*), count(distinct value) from draw;

-- Notices, sequences, DDL and cursors in triggers.
create table log (id serial primary key, job int);
create function logged() returns trigger language plpgsql as $$
declare
    rows cursor for select id from job order by id;
    first int;
begin
    raise notice 'job % had %', old.id, old.n;
    insert into log (job) values (old.id);
    execute format('create table copy_%s as select %s as n', currval('log_id_seq'), new.n);
    open rows;
    fetch rows into first;
    close rows;
    new.n := new.n + first;
    return new;
end $$;
create trigger logged before update on job for each row execute function logged();
update job set n = n * 10 where id = 3 returning n;
do $$ begin update job set n = n * 10 where id = 4; end $$;
select * from log order by id;
select * from copy_1 union all select * from copy_2 order by 1;
select currval('log_id_seq'), lastval();

-- An exception handler undoes LISTEN, as ROLLBACK TO does.
do $$
begin
    listen statement_effects_kept;
    begin
        listen statement_effects_undone;
        raise 'undo';
    exception when others then null;
    end;
end $$;
select pg_listening_channels();
unlisten *;

-- EXPLAIN ANALYZE runs its statement.
begin read only;
explain (analyze, costs off, timing off, summary off) delete from job where false;
rollback;
drop function logged cascade;

-- A row's old and new values.
with old as (select id, n from job where id = 2 for update), new as (update job set n = 77 where id = 2 returning id, n)
select old.n, new.n from old join new using (id);

-- A correlated locking subquery skips the rows that the loop has changed.
create table seat (id int primary key, car int, taken int);
insert into seat select g, g % 3, 0 from generate_series(1, 9) g;
do $$
declare found_seat record;
begin
    for found_seat in
        select (select id from seat free where car = seat.car and taken = 0 order by id limit 1 for update) from seat order by seat.id
    loop
        update seat set taken = taken + 1 where id = found_seat.id;
    end loop;
end $$;
select * from seat order by id;
