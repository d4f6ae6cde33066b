//! Reads of the past and stale reads follow present privileges.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

use super::{cluster, log_in, run, value};

const SETUP: &str = "
    drop schema if exists hr cascade; create schema hr; grant usage on schema hr to public;
    create table hr.pay as select 'secret' as s, 1 as id; create view hr.v as select s from hr.pay;
    create function hr.invoked() returns text language sql as 'select s from hr.pay';
    create function hr.defined() returns text security definer language sql as 'select s from hr.pay';
    grant select on hr.pay, hr.v to staff; grant staff to visitor";

#[tokio::test(flavor = "multi_thread")]
async fn every_way_of_losing_access_also_closes_the_past() {
    let server = Server::start(Options::default());
    let admin = connect(&server).await;
    run(&admin, "create role staff; create role visitor login").await;
    let visitor = log_in(&server, "visitor", "postgres").await.expect("may log in");
    let (table, revoke) = ("select s from hr.pay", "revoke select on hr.pay from staff");
    for (query, change) in [
        (table, "revoke usage on schema hr from public"),
        (table, "revoke staff from visitor"),
        (table, "revoke select on hr.pay from staff; grant select (id) on hr.pay to staff"),
        (table, "revoke select on hr.pay from staff; drop table hr.pay cascade"),
        (
            table,
            "alter table hr.pay enable row level security; create policy p on hr.pay using (id = 2)",
        ),
        ("select hr.invoked()", revoke),
        ("explain analyze select s from hr.pay", revoke),
        ("select hr.defined()", "revoke execute on function hr.defined from public"),
        ("select s from hr.v", "create or replace view hr.v as select 'masked' as s"),
    ] {
        run(&admin, SETUP).await;
        let begin = format!(
            "begin as of system time '{}'",
            value(&admin, "select clock_timestamp()").await
        );
        run(&admin, "alter table hr.pay add column later int").await;
        run(&visitor, &format!("{begin}; {query}")).await;
        run(&admin, change).await;
        assert_eq!(failure(&visitor, query).await, "42501", "in an open transaction: {change}");
        run(&visitor, &format!("rollback; {begin}")).await;
        assert_eq!(failure(&visitor, query).await, "42501", "{change}");
        run(&visitor, "rollback").await;
        assert_eq!(value(&admin, &format!("{begin}; {table}; commit")).await, "secret");
    }

    run(&admin, SETUP).await;
    run(
        &admin,
        "grant select on hr.pay to visitor; alter role visitor bypassrls;
         alter table hr.pay enable row level security; create policy p on hr.pay to staff using (true)",
    )
    .await;
    let past = format!("as of system time '{}'", value(&admin, "select clock_timestamp()").await);
    run(&admin, "alter role visitor nobypassrls").await;
    assert_eq!(rows(&visitor, &format!("{table} {past}")).await, ["secret"]);
    run(&admin, "revoke staff from visitor").await;
    assert!(rows(&visitor, &format!("{table} {past}")).await.is_empty());
    assert_eq!(
        failure(&visitor, &format!("begin {past}; select 1; set role staff")).await,
        "42501"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_read_on_another_node_sees_an_acknowledged_revoke() {
    let servers = cluster();
    let admin = connect(&servers[0]).await;
    run(&admin, "create table t (a int); create role visitor login").await;
    for server in &servers[1..] {
        let visitor = log_in(server, "visitor", "postgres").await.expect("may log in");
        run(&visitor, "set quorate.max_staleness = '1min'").await;
        for _ in 0..10 {
            run(&admin, "grant select on t to visitor").await;
            run(&visitor, "select * from t").await;
            run(&admin, "revoke select on t from visitor").await;
            assert_eq!(failure(&visitor, "select * from t").await, "42501");
        }
    }
}
