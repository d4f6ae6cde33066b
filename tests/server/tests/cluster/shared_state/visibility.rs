//! The system view rows and schema objects that an unprivileged role can access.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

use super::{isolated, log_in, run, value};

#[tokio::test(flavor = "multi_thread")]
async fn system_views_hide_other_roles_and_databases() {
    let server = Server::start(isolated());
    let admin = connect(&server).await;
    run(&admin, "create database other").await;
    run(&admin, "create role visitor login noinherit; create table t (id serial); insert into t default values").await;
    let job = value(&admin, "create index async on t (id)").await;
    run(&admin, &format!("select sys.wait_for_job({job})")).await;
    run(&admin, "begin; update t set id = 2").await;
    run(&connect(&server).await, "update t set id = 3").await;
    assert_eq!(failure(&admin, "commit").await, "40001");

    let elsewhere = log_in(&server, "visitor", "other").await.expect("may log in");
    let views = [
        "sys.jobs",
        "sys.conflicts",
        "sys.transactions",
        "pg_stat_activity where usename = 'admin' and query not like '<%'",
        "pg_stat_ssl where pid <> pg_backend_pid()",
    ];
    assert_eq!(failure(&elsewhere, &format!("select sys.wait_for_job({job})")).await, "42704");
    run(&admin, "grant pg_monitor to visitor").await;
    for (role, sees) in [("visitor", "f"), ("pg_monitor", "t")] {
        run(&elsewhere, &format!("set role {role}")).await;
        for view in views {
            assert_eq!(
                value(&elsewhere, &format!("select count(*) > 0 from {view}")).await,
                sees,
                "{view}"
            );
        }
    }

    let visitor = log_in(&server, "visitor", "postgres").await.expect("may log in");
    assert_eq!(value(&visitor, "select count(*), count(key) from sys.conflicts").await, "1|0");
    assert_eq!(value(&visitor, "select last_value from pg_sequences").await, "");
    assert_eq!(failure(&visitor, "create temp table copy (like t)").await, "42501");
    run(&admin, "grant select on t to visitor; grant usage on t_id_seq to visitor").await;
    assert_eq!(value(&visitor, "select last_value is not null from pg_sequences").await, "t");
    run(&visitor, "create temp table copy (like t)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schema_usage_privilege_is_checked_only_when_a_statement_names_the_object() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    run(
        &client,
        "create role visitor; create schema hr; create table hr.pay (a int);
         create function hr.one() returns int immutable language sql as 'select 1';
         create procedure hr.act() language sql as 'select 1';
         create view shown as select a, hr.one() from hr.pay;
         create view invoked with (security_invoker) as select a from hr.pay;
         create table t (a int default hr.one() check (a >= hr.one()), b int) partition by list (a);
         create table hr.part partition of t default; create index on t ((a + hr.one()));
         alter table t enable row level security; create policy p on t using (a in (select a from hr.pay));
         create function defaulted(a int default hr.one()) returns int language sql as 'select a';
         create table mine (a int, b int); alter table mine owner to visitor;
         create view hr.joined as select mine.a from mine, hr.pay;
         grant all on hr.pay, shown, invoked, t to visitor; set role visitor",
    )
    .await;
    let named = [
        "select * from hr.pay",
        "with w as (delete from hr.pay returning a) select * from w",
        "update shown set a = hr.one()",
        "select * from hr.one()",
        "call hr.act()",
        "do 'begin perform from hr.pay; end'",
        "do 'begin lock hr.pay; end'",
        "truncate hr.pay",
        "create temp view v as select * from hr.pay",
        "create temp table a as select * from hr.pay",
        "create temp table b (like hr.pay)",
        "create temp table c (a int default hr.one())",
    ];
    for sql in named.iter().chain(&["copy hr.pay from stdin", "copy hr.pay to stdout"]) {
        assert_eq!(failure(&client, sql).await, "42501", "{sql}");
    }
    run(
        &client,
        "insert into shown (a) values (1); insert into t default values; update t set b = 1",
    )
    .await;
    assert_eq!(
        rows(&client, "select *, defaulted() from shown, invoked, t").await,
        ["1|1|1|1|1|1"]
    );
    run(&client, "alter table mine drop column b").await;
    run(&client, "reset role; grant usage on schema hr to visitor; set role visitor").await;
    for sql in named {
        run(&client, sql).await;
    }
}
