-- Advisory locks in a cluster, with a row for each holder and waiter. The sessions stay open.
\connect postgres first
select pg_advisory_lock_shared(8), pg_advisory_lock_shared(8), pg_advisory_lock(8, 1);
\connect postgres second
select pg_advisory_lock_shared(8);
begin;
select pg_advisory_xact_lock_shared(8, 2);
\connect postgres waiter
\background select pg_advisory_lock(8);
\connect postgres
\until select count(*) = 1 from pg_locks where locktype = 'advisory' and not granted;
