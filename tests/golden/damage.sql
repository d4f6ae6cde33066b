-- Damage that the first release does without an error, for the tests of `quorate check`.

-- An index inherits the entries of a large one that was rolled back.
create table items (id int primary key, v int, padding text);
insert into items select i, i, repeat('x', 100000) from generate_series(1, 100) i;
begin;
create index by_v on items (v) include (padding);
rollback;
update items set v = -5 where id = 5;
delete from items where id = 6;
create index by_v on items (v);

create table pairs (a int, b int, primary key (a, b));
create table halves (a int, b int);
insert into halves values (1, null);
alter table halves add foreign key (a, b) references pairs match full;

-- Two sessions each commit one half of a contradiction.
create table parent (id int primary key, x int);
create table child (id int primary key, parent int references parent);
insert into parent values (1, 0), (2, 0);
create schema tenant;
create table base (id int);
create role departed;
create table logged (id int);
create function log() returns trigger language plpgsql as 'begin return new; end';
begin;
alter table parent alter x type bigint;
delete from parent where id = 1;
create table tenant.notes as select 'kept' as note;
create view shown as select id from base;
grant select on logged to departed;
create trigger log before insert on logged for each row execute function log();
\connect postgres second
insert into child values (1, 1);
drop schema tenant;
drop table base;
drop role departed;
drop function log;
\connect postgres
commit;
