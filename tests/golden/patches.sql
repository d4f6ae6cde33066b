-- Ends while a large transaction is published and its patches are not resolved. Needs --transaction-memory 4MiB.
create table patched (id int primary key, n int, tag text, pad text);
create index on patched (n);
insert into patched select i, 0, 'tag', repeat(i || ' ', 1500) from generate_series(1, 4000) i;
-- A checkpoint stores the rows in compressed pages.
select pg_sleep(25);
\connect postgres change
begin;
update patched set n = id % 7, tag = repeat('t', id % 9), pad = case when id % 11 = 0 then 'short' else pad end;
delete from patched where id % 100 = 1;
insert into patched select i, 7, 'new', 'row' from generate_series(4001, 9000) i;
\background commit;
\connect postgres
\until select n = 2 from patched where id = 2;
