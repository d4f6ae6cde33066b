-- Row-level security through views, functions, triggers, keys and COPY.

create role sec_p1;
create role sec_p2;
grant usage on schema diff_paths to public;
grant create on schema diff_paths to sec_p1;
create table docs (id int primary key, who name, v int);
insert into docs values (1, 'sec_p1', 10), (2, 'sec_p1', 20), (3, 'sec_p2', 30), (4, 'admin', 40);
grant all on docs to sec_p1, sec_p2;
alter table docs enable row level security;
create policy own on docs using (who = current_user);

-- A view has its owner's rights, unless it is its reader's.
create view of_admin as select * from docs;
create view of_reader with (security_invoker) as select * from docs;
set role sec_p1;
create view of_p1 as select * from docs;
grant all on of_p1 to sec_p2;
reset role;
grant all on of_admin, of_reader to sec_p1, sec_p2;
set role sec_p2;
select id from of_admin order by 1;
select id from of_reader order by 1;
select id from of_p1 order by 1;
insert into of_reader values (5, 'sec_p2', 1);
insert into of_reader values (6, 'sec_p1', 1);
insert into of_admin values (6, 'sec_p1', 1);
insert into of_p1 values (7, 'sec_p2', 1);
insert into of_p1 values (7, 'sec_p1', 1);
update of_reader set v = v + 1 returning id;
update of_p1 set v = v + 1 where id < 3 returning id;
delete from of_reader where id in (1, 5) returning id;
delete from of_admin where id = 6 returning id;
reset role;

-- Functions run as who calls them, or as their definer.
create function mine() returns bigint language sql as 'select count(*) from docs';
create function theirs() returns bigint language sql security definer as 'select count(*) from docs';
create function mine2() returns bigint language plpgsql as 'begin return (select count(*) from docs); end';
create function theirs2() returns bigint language plpgsql security definer as 'begin return (select count(*) from docs); end';
select mine(), theirs(), mine2(), theirs2();
set role sec_p1;
select mine(), theirs(), mine2(), theirs2();
set role sec_p2;
select mine(), theirs(), mine2(), theirs2();
reset role;

-- A function of the user's own is not shown rows that the policy hides.
create function leak(int) returns bool language plpgsql cost 0.0001 as 'begin raise notice ''saw %'', $1; return true; end';
set role sec_p2;
select id from docs where leak(v) order by id;
select id from docs where leak(v) and id > 0 order by id;
select id from docs where 1 / (v - 10) < 5 order by id;
select d.id from docs d join docs e on leak(d.v) and d.id = e.id order by 1;
select id from (select * from docs offset 0) s where leak(v) order by id;
delete from docs where leak(v) and id = 99;
update docs set v = v where leak(v);
reset role;
create view barrier with (security_barrier) as select * from docs where id > 2;
create view plain as select * from docs where id > 2;
grant select on barrier, plain to sec_p1;
set role sec_p1;
select id from barrier where leak(v) order by id;
reset role;

-- Keys are looked up whatever policies say.
create table refs (doc int references docs on delete cascade, n int);
grant all on refs to sec_p1;
set role sec_p1;
insert into refs values (3, 1);
insert into refs values (77, 1);
delete from docs where id = 1;
reset role;
alter table refs enable row level security;
create policy none on refs using (false) with check (true);
set role sec_p1;
insert into refs values (2, 2);
insert into refs values (2, 2) returning n;
select count(*) from refs;
delete from docs where id = 2;
reset role;
select * from refs order by 1;

-- Triggers see the row before it is checked.
create function to_me() returns trigger language plpgsql as 'begin new.who := current_user; return new; end';
create trigger t before insert on docs for each row execute function to_me();
set role sec_p1;
insert into docs values (50, 'sec_p2', 1) returning who;
reset role;
drop trigger t on docs;

-- COPY.
set role sec_p2;
copy docs to stdout;
copy (select id from docs) to stdout;
copy docs (id) from stdin;
8
\.
reset role;

-- Policies that look into other tables.
create table teams (team int, member name);
insert into teams values (1, 'sec_p1'), (2, 'sec_p2'), (2, 'sec_p1');
create table tasks (id int, team int);
insert into tasks select g, g % 3 from generate_series(1, 9) g;
grant all on tasks to sec_p1, sec_p2;
alter table tasks enable row level security;
create policy team on tasks using (team in (select team from teams where member = current_user));
set role sec_p2;
select * from tasks;
reset role;
grant select on teams to sec_p1, sec_p2;
set role sec_p2;
select * from tasks order by 1;
insert into tasks values (100, 2);
insert into tasks values (100, 1);
update tasks set team = 1;
update tasks set id = id + 1 where id < 10 returning *;
select t.id, u.id from tasks t join tasks u on t.id = u.id order by 1;
reset role;
alter table teams enable row level security;
create policy me on teams using (member = current_user);
set role sec_p1;
select * from tasks order by 1;
reset role;
create policy loop on teams for select using (exists (select from tasks where tasks.team = teams.team));
set role sec_p1;
select * from tasks order by 1;
select * from teams order by 1;
reset role;
create table self (id int, up int);
insert into self values (1, null), (2, 1);
grant all on self to sec_p1;
alter table self enable row level security;
create policy p on self using (exists (select from self s where s.id = self.up));
set role sec_p1;
select * from self;
reset role;

-- Prepared statements follow the role.
prepare q as select id from docs order by id;
execute q;
set role sec_p2;
execute q;
set row_security = off;
execute q;
reset row_security;
reset role;
execute q;
create policy setting on docs for select using (id = current_setting('my.id', true)::int);
set role sec_p2;
execute q;
set my.id = '4';
execute q;
reset role;

-- Materialized views have what their owner sees.
set role sec_p1;
create materialized view mat as select id from docs;
reset role;
insert into docs values (60, 'sec_p1', 1), (61, 'sec_p2', 1);
refresh materialized view mat;
select * from mat order by 1;

-- Statistics.
analyze docs;
set role sec_p2;
select count(*) from pg_stats where schemaname = 'diff_paths' and tablename = 'docs';
reset role;
select count(*) > 0 from pg_stats where schemaname = 'diff_paths' and tablename = 'docs';

-- The right to write without the right to read.
create table wo (a int, b int);
insert into wo values (1, 1), (2, 2);
grant update, delete, insert on wo to sec_p1;
set role sec_p1;
update wo set a = 5;
update wo set a = a + 1;
update wo set a = 1 where b = 2;
insert into wo values (3, 3) returning a;
insert into wo values (3, 3) returning 1;
delete from wo where a = 1;
delete from wo;
select 1 from wo for update;
reset role;
grant select on wo to sec_p2;
set role sec_p2;
select a from wo for update;
reset role;
drop owned by sec_p1, sec_p2 cascade;
drop role sec_p1, sec_p2;
