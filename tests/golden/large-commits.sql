-- Ends while one large transaction is published and another is not. Needs --transaction-memory 4MiB.
create table published (id int primary key, pad text);
create table unpublished (id int primary key, pad text);
\connect postgres unpublished
begin;
insert into unpublished select i, repeat('u', 30000) from generate_series(1, 1200) i;
\connect postgres published
begin;
insert into published select i, repeat('p', 30000) from generate_series(1, 300) i;
\background commit;
\connect postgres unpublished
\background commit;
\connect postgres
\until select exists (select from published where id = 1);
