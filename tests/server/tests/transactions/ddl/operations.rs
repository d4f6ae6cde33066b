//! The schema that the DDL race test uses, and one sample transaction for each kind of DDL and each
//! kind of write.

pub const SETUP: &str = "
    create schema s; create schema spare; create role visitor; create role crew;
    create type mood as enum ('calm'); create domain amount as int; create sequence ids;
    create function twice(int) returns int immutable language sql as 'select 2 * $1';
    create table t (id int primary key, a int, b text); create index t_b on t (b);
    create table child (id int primary key, t int references t);
    create table log (id int, n amount);
    create table p (id int primary key, a int) partition by range (id);
    create table p1 partition of p for values from (0) to (10);
    create table pd partition of p default;
    create table loose (id int primary key, a int);
    create view v as select id, a from loose;
    create materialized view m as select id from loose;
    create function audit() returns trigger language plpgsql
        as 'begin insert into log values (new.id); return new; end';
    insert into t values (1, 1, 'one'), (2, 2, 'two'), (3, 3, 'three');
    insert into child values (3, 3); insert into p values (1, 1); insert into loose values (21, 1)";

pub const TEARDOWN: &str =
    "drop schema if exists s, spare, renamed cascade; drop role if exists visitor, crew";

pub const WRITES: &[&str] = &[
    "insert into t (id, a, b) values (4, 1, null)",
    "update t set a = -5 where id = 2",
    "delete from t where id = 1",
    "insert into t (id, a) values (2, 7) on conflict (id) do update set a = 7",
    "merge into t using (values (5)) x (k) on id = k when not matched then insert (id, a) values (k, 5)",
    "insert into child values (1, 1)",
    "insert into log select id, -1 from t where id = 1 for update",
    "insert into log select count(*) from t",
    "insert into p values (2, 1), (15, 2), (25, 2)",
    "insert into p1 values (3, 1)",
    "insert into v values (99, 99)",
    "do 'begin update t set a = a + 10; end'",
];

pub const DDL: &[&str] = &[
    "alter table t add c int default 3",
    "alter table t add d int; update t set d = a; alter table t drop a",
    "alter table t drop a",
    "alter table t rename a to z",
    "alter table t alter a type bigint; delete from t where id = 1",
    "alter table t alter b set not null",
    "alter table t add check (a > 0)",
    "create unique index t_a on t (a)",
    "drop index t_b",
    "reindex table t",
    "alter table t rename to old; create table t as select * from old; drop table old cascade",
    "insert into log select id from t; truncate t cascade",
    "truncate t cascade; insert into t (id) select count(*) from log",
    "lock table t; insert into log select sum(a) from t",
    "drop table t cascade",
    "create trigger audit after insert on t for each row execute function audit();
     insert into log select id from t",
    "alter table loose add foreign key (a) references t",
    "create policy own on t to visitor using (twice(a) > 0)",
    "create statistics pair on a, b from t",
    "comment on table t is 'noted'",
    "grant select on t to visitor",
    "alter table t set schema spare",
    "create view w as select twice(a), 'calm'::mood::text as mood from t",
    "create or replace view v as select id, a from p; insert into p select * from loose",
    "refresh materialized view m",
    "alter table p detach partition p1; insert into log select id from p1",
    "alter table p attach partition loose for values from (20) to (30)",
    "create table p2 partition of p for values from (10) to (20)",
    "alter table p add d int; update p set d = a",
    "create index p_a on p (a)",
    "create table heir (own int) inherits (t)",
    "create index t_brin on t using brin (a, b)",
    "create table spare.fresh (x mood[], n amount, i int default nextval('ids') check (twice(i) > 0));
     insert into spare.fresh values ('{calm}', -1, 1)",
    "create type spare.fresh as (x mood)",
    "create function spare.total(mood) returns bigint return (select sum(id) from t)",
    "alter domain amount add check (value > 0)",
    "alter type mood rename to temper",
    "drop type mood",
    "drop function twice, audit",
    "drop sequence ids",
    "drop schema spare",
    "alter schema spare rename to renamed",
    "drop role visitor",
    "grant crew to visitor",
    "grant visitor to crew",
];
