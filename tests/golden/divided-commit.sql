-- Ends while a large transaction is published, and its blocks are divided among the nodes. Needs --transaction-memory 4MiB.
create table staged (id bigint primary key, n int, pad text);
insert into staged select i * 1000, i, 'short' from generate_series(1, 1200) i;
\connect postgres change
begin;
update staged set n = -n, pad = repeat('s', case when n % 10 = 0 then 20000 else 7000 end);
delete from staged where n % 100 = -7;
\background commit;
\connect postgres
\until select n < 0 from staged where id = 1000;
