select pg_try_advisory_lock_shared(8), pg_try_advisory_lock(8, 1), pg_try_advisory_lock(8, 2);
\connect postgres other
select pg_try_advisory_lock(8), pg_try_advisory_lock_shared(8), pg_try_advisory_lock_shared(8, 1);
select pg_advisory_unlock_all();
\connect postgres
select pg_try_advisory_lock(8);
select pg_advisory_unlock_all();
