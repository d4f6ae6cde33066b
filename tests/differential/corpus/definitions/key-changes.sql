-- Constraints when a row's key or a column's type changes, and sequences across DDL.
create table owner (id int primary key);
create table pet (id int primary key, owner int references owner initially deferred, tag int unique initially deferred);
begin;
insert into pet values (1, 9, null);
update pet set id = 2;
commit;
begin;
insert into pet values (1, null, 5), (2, null, 5);
update pet set id = id + 10;
commit;
begin;
insert into pet values (1, 9, null);
alter table pet alter id type bigint;
commit;
insert into owner values (9);
insert into pet values (1, 9, null);
alter table owner alter id type text;
alter table owner alter id type int using id + 1;
alter table owner alter id type bigint;
create table leash (owner smallint references owner on update cascade);
insert into owner values (3);
insert into leash values (3);
update owner set id = 100000 where id = 3;
create table node (id int primary key, up int references node on delete restrict);
insert into node values (1, null), (2, 1);
delete from node;
-- Keys between different types.
create domain whole as int;
create table target (f float8 unique, t timestamp unique, c char(4) unique, w whole unique, n numeric unique, x text unique, r real unique);
insert into target values (1, '2020-01-01', 'a', 1, 1, 'a', 1.5);
create table source (f int references target (f), t date references target (t), c varchar references target (c), w bigint references target (w), n whole references target (n), x char(3) references target (x), r float8 references target (r));
--! let value = (f) values (1) // (f) values (2) // (t) values ('2020-01-01') // (t) values ('2020-01-02') // (c) values ('a') // (w) values (1) // (w) values (5000000000) // (n) values (1) // (x) values ('a') // (r) values (1.5) // (r) values (1.50000000001)
insert into source @value@;
--! let column = f // t // c // w // n // x // r
update target set @column@ = null;
alter table node add inner_node node[];
create sequence ticket maxvalue 3;
do $$ begin perform nextval('ticket'); end $$;
alter sequence ticket increment 10 no maxvalue;
create table drawn (n bigint default nextval('ticket'), s serial);
insert into drawn default values;
alter sequence ticket owned by drawn.n;
insert into drawn default values;
select * from drawn order by n;
alter table drawn drop s;
select to_regclass('drawn_s_seq');
create schema yard create view seen as select * from bone create table bone (id int primary key, next int references bone);
select * from yard.seen;
