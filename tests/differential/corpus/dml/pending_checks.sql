-- A pending foreign key check covers every row that it should, whatever happens to the rows before it runs.
create table team (id int primary key);
create table seat (id int primary key, team int references team deferrable, place int);
insert into team values (1), (2);
create function vacate() returns trigger language plpgsql as $$
begin delete from seat where place = new.place; return new; end $$;
create trigger vacate before insert on seat for each row execute function vacate();
-- One of two rows without a parent is deleted, then both are.
insert into seat values (1, 99, 1), (2, 99, 2), (3, 1, 2);
insert into seat values (1, 99, 1), (2, 99, 2), (3, 1, 1);
insert into seat values (1, 99, 1), (2, 99, 2), (3, 1, 1), (4, 1, 2);
select * from seat order by id;
create index on seat (team);
insert into seat values (5, 99, 5), (6, 99, 6), (7, 1, 5);
drop trigger vacate on seat;
-- A trigger changes the primary key of a row that waits for its check.
create function renumber() returns trigger language plpgsql as $$
begin update seat set id = id + 100 where id = new.id - 1; return new; end $$;
create trigger renumber before insert on seat for each row execute function renumber();
insert into seat values (10, 99, 0), (11, 1, 0);
insert into seat values (10, 2, 0), (11, 1, 0);
drop trigger renumber on seat;
select * from seat order by id;
-- A deferred check follows a new child, and the children of a deleted parent.
begin;
set constraints all deferred;
insert into seat values (20, 99, 0);
update seat set id = 21 where id = 20;
commit;
begin;
set constraints all deferred;
delete from team where id = 1;
delete from seat where id in (3, 4);
update seat set id = 12 where id = 11;
commit;
begin;
set constraints all deferred;
delete from team where id = 1;
update seat set id = 12 where id = 11;
update seat set team = 2;
commit;
select * from seat order by id;
