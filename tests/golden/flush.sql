-- Compressed pages are too small to fill a memtable. Replacing these rows makes storage write an SSTable once the retention of 20 s has passed.
\connect bulk
delete from wide;
insert into wide select i, repeat('w', 8000) from generate_series(1, 300) i;
select pg_sleep(35);
