-- Equal keys of one CREATE TABLE are merged, and the given name wins.
create table a (id int primary key unique);
create table b (id int primary key, constraint named unique (id));
create table c (x int, y int, unique (x, y), unique (x, y), unique (y, x), unique nulls not distinct (x, y));
create table d (x int unique, y int, unique (x) deferrable, unique (x) include (y));
select conrelid::regclass::text, conname, contype from pg_constraint where connamespace = current_schema::regnamespace order by 1, 2;
alter table b drop constraint named, add primary key (id);
-- A foreign key takes a key that is not deferrable.
create table parent (x int, unique (x) deferrable, unique (x));
create table child (x int references parent (x));
-- A table and a type cannot share a name.
create type mood as enum ('calm');
create table mood (x int);
create type a as enum ('x');
alter table c rename to mood;
alter type mood rename to a;
-- Boolean options of a view have any spelling.
create view checked with (security_barrier = 'TRUE', check_option = 'LOCAL') as select * from a where id > 0;
insert into checked values (-1);
-- The first row and the first constraint are reported.
create table account (id int primary key);
create table transfer (id int, source int constraint by_source references account, target int constraint by_target references account);
insert into account values (1);
insert into transfer select g, 1, 100 + g from generate_series(1, 50) g;
insert into transfer values (1, 7, 8), (2, 9, 1);
insert into transfer values (1, 1, 8), (2, 9, 1);
-- A superuser can mark a constraint as not valid, so that VALIDATE checks it again.
update pg_constraint set convalidated = false where conname = 'by_source' and connamespace = current_schema::regnamespace;
select convalidated from pg_constraint where conname = 'by_source' and connamespace = current_schema::regnamespace;
alter table transfer validate constraint by_source;
select convalidated from pg_constraint where conname = 'by_source' and connamespace = current_schema::regnamespace;
