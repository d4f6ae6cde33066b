\connect open_work
\until select count(*) = 0 from sys.jobs where finished_at is null;
select indisvalid from pg_index where indexrelid = 'resumed'::regclass;
select id from indexed where held(v) = 1100;
select convalidated from pg_constraint where conname = 'resumed';
insert into checked values (0, 0);
select pg_typeof(min(v)), count(*), sum(v - id) from rewritten;
select * from superseded order by 1;
select to_regclass('loaded'), to_regclass('scratch');
\until select pg_try_advisory_lock(1) and pg_try_advisory_lock(2, 3);
insert into locked values (2);
create temporary table scratch (one int);
select count(*) from scratch;
-- An outcome is forgotten after a day, but never wrong.
select expected, coalesce(pg_xact_status(id), expected) from outcomes order by 1;
