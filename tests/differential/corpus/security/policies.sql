-- Row-level security: who sees and writes which rows, by every way to a table.

create role sec_ann;
create role sec_bob;
create role sec_staff;
create role sec_auditor bypassrls;
grant sec_staff to sec_ann;
grant usage on schema diff_policies to public;

create table docs (id int primary key, owner name, title text, level int not null default 0, check (level < 100));
insert into docs values (1, 'sec_ann', 'a1', 1), (2, 'sec_ann', 'a2', 5), (3, 'sec_bob', 'b1', 1), (4, 'sec_bob', 'b2', 9), (5, 'admin', 'x', 3);
grant all on docs to sec_ann, sec_bob, sec_staff, sec_auditor;

-- Enabled without a policy: nothing is allowed.
alter table docs enable row level security;
select relrowsecurity, relforcerowsecurity from pg_class where oid = 'docs'::regclass;
select count(*) from docs;
set role sec_ann;
select count(*) from docs;
insert into docs values (10, 'sec_ann', 'n', 1);
update docs set title = 'z';
delete from docs;
select row_security_active('docs');
reset role;
select row_security_active('docs'), row_security_active('docs'::regclass::oid);
set role sec_auditor;
select count(*), row_security_active('docs') from docs;
reset role;

create policy own on docs using (owner = current_user);
set role sec_ann;
select * from docs order by id;
insert into docs values (10, 'sec_ann', 'new', 1) returning id, title;
insert into docs values (11, 'sec_bob', 'not mine', 1);
update docs set title = title || '!' returning id, title;
update docs set owner = 'sec_bob' where id = 10;
delete from docs where id = 3;
delete from docs where id = 10 returning *;
select count(*) from docs d join docs e on d.level = e.level;
select id, (select count(*) from docs e where e.level <= d.level) from docs d order by id;
with c as (select * from docs) select max(id) from c;
with c as materialized (select * from docs) select max(id) from c;
select exists (select 1 from docs where id = 3), 3 in (select id from docs), 1 in (select id from docs);
select id from docs where id in (1, 3, 4) order by 1;
select count(*) from docs where id = 3;
select id from docs union all select id + 100 from docs order by 1;
select d.id, e.id from generate_series(1, 5) d(id) left join docs e using (id) order by 1;
reset role;
set role sec_bob;
select * from docs order by id;
reset role;
select * from docs order by id;

-- Restrictive policies narrow what permissive ones allow.
create policy small on docs as restrictive for all to sec_staff using (level < 5);
create policy seen on docs for select to public using (level = 3);
set role sec_ann;
select * from docs order by id;
update docs set title = 'up' returning id;
update docs set level = 8 where id = 1;
update docs set level = 4 where id = 1;
insert into docs values (12, 'sec_ann', 'high', 8);
insert into docs values (12, 'sec_ann', 'ok', 2);
delete from docs where id = 12;
reset role;
set role sec_bob;
select * from docs order by id;
update docs set level = 10 where id = 4;
reset role;

select polname, polcmd, polpermissive, polroles::regrole[], pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid) from pg_policy where polrelid = 'docs'::regclass order by 1;
select * from pg_policies where tablename = 'docs' order by policyname;
select relrowsecurity, relforcerowsecurity from pg_class where oid = 'docs'::regclass;
select rowsecurity from pg_tables where tablename = 'docs';
drop policy small on docs;
drop policy seen on docs;

-- Errors say nothing of rows.
set role sec_ann;
insert into docs values (3, 'sec_ann', 'taken', 1);
insert into docs values (30, 'sec_ann', 'bad', 100);
insert into docs values (30, 'sec_ann', 'bad', null);
insert into docs values (30, 'sec_bob', 'both', 100);
update docs set level = 200;
reset role;

-- ON CONFLICT: the row that is there must be updatable, or it is an error.
set role sec_ann;
insert into docs values (1, 'sec_ann', 'conflict', 1) on conflict (id) do update set title = excluded.title returning *;
insert into docs values (3, 'sec_ann', 'conflict', 1) on conflict (id) do update set title = excluded.title;
insert into docs values (3, 'sec_ann', 'conflict', 1) on conflict (id) do update set title = excluded.title where false;
insert into docs values (3, 'sec_ann', 'conflict', 1) on conflict (id) do nothing;
insert into docs values (3, 'sec_bob', 'conflict', 1) on conflict (id) do nothing;
insert into docs values (1, 'sec_ann', 'conflict', 1) on conflict (id) do update set owner = 'sec_bob';
insert into docs values (1, 'sec_bob', 'conflict', 1) on conflict (id) do update set title = 'never';
reset role;

-- MERGE.
set role sec_ann;
merge into docs using (values (1, 'm1'), (3, 'm3'), (20, 'm20')) v(id, t) on docs.id = v.id when matched then update set title = t when not matched and v.id > 10 then insert values (v.id, 'sec_ann', t, 0);
merge into docs using (values (21)) v(id) on docs.id = v.id when not matched then insert values (v.id, 'sec_bob', 't', 0);
merge into docs using (values (1)) v(id) on docs.id = v.id when matched then update set owner = 'sec_bob';
merge into docs using (values (20)) v(id) on docs.id = v.id when matched then delete;
select id, title from docs order by id;
reset role;

-- Commands of their own.
create table acts (id int primary key, v text);
insert into acts select g, 'v' || g from generate_series(1, 8) g;
grant all on acts to sec_ann;
alter table acts enable row level security;
create policy s on acts for select using (id <= 6);
create policy i on acts for insert with check (id % 2 = 0);
create policy u on acts for update using (id <= 3 or id = 7) with check (id <> 2);
create policy d on acts for delete using (id >= 3);
set role sec_ann;
select id from acts order by id;
select id from acts order by id for update;
select id from acts order by id for share;
insert into acts values (100, 'even');
insert into acts values (101, 'odd');
insert into acts values (102, 'even') returning id;
update acts set v = 'u' where id > 0;
update acts set v = 'all';
update acts set v = 'u' where id = 1 returning id;
update acts set id = 2 where id = 3;
update acts set id = 200 where id = 3;
delete from acts where id = 7;
delete from acts where id = 2;
delete from acts where id = 5 returning id;
merge into acts using (values (4), (6)) v(id) on acts.id = v.id when matched then update set v = 'm';
merge into acts using (values (1)) v(id) on acts.id = v.id when matched then delete;
insert into acts values (4, 'x') on conflict (id) do update set v = 'x';
reset role;
select * from acts order by id;

-- The owner is exempt unless forced.
create table own (id int, who name);
insert into own values (1, 'sec_bob'), (2, 'sec_ann');
alter table own owner to sec_bob;
grant create on schema diff_policies to sec_bob;
set role sec_bob;
alter table own enable row level security;
create policy p on own using (who = current_user);
select count(*) from own;
alter table own force row level security;
select count(*) from own;
set row_security = off;
select count(*) from own;
insert into own values (1, 'x');
reset row_security;
alter table own add check (id < 2);
alter table own no force row level security;
select count(*) from own;
alter table own disable row level security;
reset role;
select relrowsecurity, relforcerowsecurity from pg_class where oid = 'own'::regclass;

set role sec_ann;
set row_security = off;
select count(*) from docs;
update docs set title = 'x';
delete from docs where false;
insert into docs values (1);
reset row_security;
reset role;
set row_security = off;
select count(*) from docs;
reset row_security;
drop owned by sec_ann, sec_bob, sec_staff, sec_auditor cascade;
drop role sec_ann, sec_bob, sec_staff, sec_auditor;
