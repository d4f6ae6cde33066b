-- A row that leaves the referenced partition is deleted for that key, even if its values stay.
create table p (id int, k int) partition by list (k);
create table p1 partition of p for values in (1);
create table p2 partition of p for values in (2);
alter table p1 add unique (id);
insert into p values (1, 1), (2, 1), (3, 1), (4, 1);
create table strict_child (id int references p1 (id));
create table cascading_child (id int references p1 (id) on delete cascade on update set null);
insert into strict_child values (1);
insert into cascading_child values (2), (3), (4);
update p set k = 2 where id = 1;
update p set k = 2 where id = 2;
update p set k = 2, id = 9 where id = 3;
select * from p;
select * from cascading_child;
-- Children follow the row as it is stored, with generated columns and what triggers have set.
create table q (id int, k int, g int generated always as (id * 2) stored, unique (g, k)) partition by list (k);
create table q1 partition of q for values in (1);
create table q2 (g int generated always as (id * 2) stored, k int, id int);
alter table q attach partition q2 for values in (2);
create table follower (g int, k int, foreign key (g, k) references q (g, k) on update cascade);
insert into q values (1, 1), (2, 1), (3, 1), (4, 1);
insert into follower select g, k from q;
update q set k = 2, id = 5 where id = 1;
create function unchanged() returns trigger language plpgsql as $$ begin return new; end $$;
create trigger unchanged before update on q for each row execute function unchanged();
update q set k = 2 where id = 2;
create function renumber() returns trigger language plpgsql as $$ begin new.id = new.id + 100; return new; end $$;
create trigger renumber before insert on q2 for each row execute function renumber();
update q set k = 2 where id = 3;
select * from q;
select * from follower;
-- A row that a trigger keeps in its partition is in no transition table.
create function keep() returns trigger language plpgsql as $$ begin return null; end $$;
create trigger keep before delete on q1 for each row execute function keep();
create function report() returns trigger language plpgsql as $$ begin raise notice '% old rows', (select count(*) from old_rows); return null; end $$;
create trigger report after update on q referencing old table old_rows for each statement execute function report();
update q set k = 2 where id = 4;
select * from follower;
