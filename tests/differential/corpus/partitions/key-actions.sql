-- A foreign key's action is a statement on the table that declares the key.
create table owner (id int primary key);
insert into owner select generate_series(1, 9);
create table pet (id int, owner int default 9 references owner on delete set null on update set default) partition by range (id);
create table young partition of pet for values from (0) to (10);
create table old (owner int default 8, id int);
alter table pet attach partition old default;
insert into pet values (1, 1), (11, 1), (2, 2), (12, 2);
create table seen (what text);
create function see() returns trigger language plpgsql as $$begin insert into seen select concat_ws(' ', tg_table_name, count(*), sum(id)) from changed; return null; end$$;
create trigger see after update on pet referencing old table as changed execute function see();
create trigger see after update on young referencing old table as changed execute function see();
delete from owner where id = 1;
delete from owner where id = 3;
update owner set id = 20 where id = 2;
update owner set id = 90 where id = 9;
select * from seen;
select * from pet;
-- Of two keys over the same columns the older acts first.
create table strict_first (owner int references owner references owner on delete cascade);
create table cascade_first (owner int references owner on delete cascade references owner);
insert into strict_first values (4);
insert into cascade_first values (5);
delete from owner where id = 4;
delete from owner where id = 5;
-- SET NULL respects a domain.
create domain required as int not null;
create table lease (owner required references owner on delete set null);
insert into lease values (6);
delete from owner where id = 6;
-- A key that is NOT VALID lets old violations stay, unless one transaction writes the row twice.
create table shelf (id int primary key) partition by list (id);
create table shelf1 partition of shelf for values in (1);
create table shelf2 partition of shelf for values in (2);
insert into shelf values (1), (2);
create table book (shelf int, n int);
insert into book values (1, 0), (7, 0);
alter table book add foreign key (shelf) references shelf not valid;
alter table shelf detach partition shelf2;
do $$begin alter table shelf detach partition shelf1; raise 'detached'; exception when foreign_key_violation then end$$;
update book set n = 1;
update book set n = 2; update book set n = 3;
select * from book;
