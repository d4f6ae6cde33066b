-- A failed ALTER TABLE changes nothing, also on a table that is large enough for background jobs.
create table parent (id int primary key);
create table wide (a int, b int, note text, constraint positive check (a > 0));
insert into wide select i, i % 7 from generate_series(1, 1200) i;
alter table wide add c int default 1 unique;
alter table wide add d int default 1 check (d > 1);
alter table wide add e int default 1 references parent;
alter table wide drop constraint positive, add constraint small check (a < 10);
alter table wide drop note, add unique (b);
alter table wide add constraint first unique (a), add constraint second unique (b);
alter table wide add constraint third unique (b), add constraint fourth check (a > 0);
select * from wide where a = 1;
select conname from pg_constraint where conrelid = 'wide'::regclass order by 1;
select count(*) from pg_index where indrelid = 'wide'::regclass;
alter table wide add f int unique, add constraint fifth unique (a);
select conname, convalidated from pg_constraint where conrelid = 'wide'::regclass order by 1;
