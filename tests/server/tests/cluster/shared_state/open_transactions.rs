//! Privilege changes apply to transactions that are already open.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};
use tokio_postgres::Client;

use super::past_privileges::{GRANT_LAYERS, LAYERS, TIGHTENED};
use super::{log_in, run, value, wait_for};

const SETUP: &str = "
    drop schema if exists hr cascade; create schema hr; grant usage, create on schema hr to public;
    create table hr.pay (id int primary key, amount int); insert into hr.pay values (1, 10), (2, 20);
    create table hr.own (a int); alter table hr.own owner to visitor;
    create sequence hr.ids; create view hr.v as select * from hr.pay;
    create function hr.total() returns bigint security definer language sql
        as 'select sum(amount) from hr.pay';
    grant all on hr.pay, hr.ids to staff; grant select on hr.v to visitor; grant staff to visitor;
    alter role visitor createrole";

/// The ways to open a transaction and take its snapshot. The last two also make an uncommitted
/// catalog change.
const TRANSACTION_STARTS: [&str; 6] = [
    "begin; select 1",
    "begin isolation level serializable; select 1",
    "set quorate.concurrency = locking; begin; select 1",
    "set quorate.concurrency = locking; begin isolation level repeatable read; select 1",
    "begin; create temp table scratch (a int)",
    "set quorate.concurrency = locking; begin; create temp table scratch (a int)",
];

async fn admin_and_visitor(server: &Server) -> (Client, Client) {
    let admin = connect(server).await;
    run(&admin, "create role staff; create role visitor login").await;
    run(&admin, SETUP).await;
    (admin, log_in(server, "visitor", "postgres").await.expect("may log in"))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_privilege_loss_applies_to_an_open_transaction() {
    let server = Server::start(Options::default());
    let (admin, visitor) = admin_and_visitor(&server).await;
    let revoke = "revoke all on hr.pay from staff";
    for (statement, change) in [
        ("select * from hr.pay", revoke),
        ("update hr.pay set amount = 0", revoke),
        ("truncate hr.pay", revoke),
        ("select * from hr.pay", "revoke staff from visitor"),
        ("set role staff", "revoke staff from visitor"),
        ("select * from hr.pay", "revoke usage on schema hr from public"),
        (
            "select amount from hr.pay",
            "revoke all on hr.pay from staff; grant select (id) on hr.pay to staff",
        ),
        ("select nextval('hr.ids')", "revoke all on hr.ids from staff"),
        ("select hr.total()", "revoke execute on function hr.total from public"),
        ("create table hr.more (a int)", "revoke create on schema hr from public"),
        ("drop table hr.own", "alter table hr.own owner to admin"),
        ("create role another", "alter role visitor nocreaterole"),
        ("insert into hr.pay values (3, 30)", "alter table hr.pay enable row level security"),
    ] {
        for begin in TRANSACTION_STARTS {
            run(&admin, SETUP).await;
            run(&visitor, &format!("{begin}; savepoint before")).await;
            run(&admin, change).await;
            for _ in 0..2 {
                let state = failure(&visitor, statement).await;
                assert_eq!(state, "42501", "{begin}: {statement} after {change}");
                run(&visitor, "rollback to before").await;
            }
            run(&visitor, "rollback").await;
            run(&visitor, "reset all").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_transaction_sees_new_policies_but_old_definitions() {
    let server = Server::start(Options::default());
    let (admin, visitor) = admin_and_visitor(&server).await;
    run(&visitor, "begin; select 1").await;
    run(&admin, "grant select on hr.pay to visitor; alter table hr.pay add later int").await;
    assert_eq!(rows(&visitor, "select * from hr.pay order by id").await, ["1|10", "2|20"]);
    run(
        &admin,
        "alter table hr.pay enable row level security; create policy p on hr.pay using (id = 2)",
    )
    .await;
    assert_eq!(rows(&visitor, "select * from hr.pay").await, ["2|20"]);
    run(&admin, "alter policy p on hr.pay using (later = 1)").await;
    assert_eq!(failure(&visitor, "select * from hr.pay").await, "40001");

    run(&visitor, "rollback; begin; select 1").await;
    run(&admin, "drop view hr.v").await;
    assert_eq!(value(&visitor, "select count(*) from hr.v").await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn open_transaction_sees_its_own_and_concurrent_privilege_changes() {
    let server = Server::start(Options::default());
    let (admin, _) = admin_and_visitor(&server).await;
    let other = connect(&server).await;
    let holds = "select has_table_privilege('helper', 'hr.pay', 'select'),
        has_table_privilege('helper', 'hr.own', 'select'), has_table_privilege('visitor', 'hr.v', 'select')";
    run(&admin, "begin; create role helper in role staff; grant select on hr.own to helper").await;
    run(&other, "revoke select on hr.v from visitor").await;
    assert_eq!(value(&admin, holds).await, "t|t|f");
    run(&admin, "commit").await;
    assert_eq!(value(&other, holds).await, "t|t|f");

    // The open transaction of `admin` and the session `other` both change the role `visitor`.
    // The open transaction must never undo the other's change. Under READ COMMITTED it builds on an
    // earlier change, and its next statement fails after a later one. Otherwise its COMMIT fails.
    for begin in ["begin", "set quorate.concurrency = locking; begin"] {
        for is_own_change_first in [true, false] {
            run(&other, "grant select on hr.v to visitor").await;
            run(&admin, &format!("{begin}; create table hr.more (a int)")).await;
            let mut changes = [
                (&other, "revoke select on hr.v from visitor"),
                (&admin, "alter role visitor nocreaterole"),
                (&other, "revoke staff from visitor"),
            ];
            if !is_own_change_first {
                changes.reverse();
            }
            for (session, change) in changes {
                run(session, change).await;
            }
            let role = "select rolcreaterole, pg_has_role('visitor', 'staff', 'member')
                from pg_roles where rolname = 'visitor'";
            let committed = if !begin.contains("locking") {
                assert_eq!(value(&admin, role).await, "f|f");
                assert_eq!(failure(&admin, "commit").await, "40001");
                "t|f"
            } else if is_own_change_first {
                assert_eq!(failure(&admin, role).await, "40001");
                run(&admin, "rollback").await;
                "t|f"
            } else {
                assert_eq!(value(&admin, role).await, "f|f");
                run(&admin, "commit").await;
                "f|f"
            };
            assert_eq!(value(&other, role).await, committed);
            run(&other, "grant staff to visitor").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_transaction_cannot_use_a_new_grant_on_an_outdated_definition() {
    let server = Server::start(Options::default());
    let (admin, visitor) = admin_and_visitor(&server).await;
    for (query, change) in TIGHTENED {
        run(&admin, LAYERS).await;
        run(&visitor, "begin; select 1").await;
        run(&admin, &format!("{change}; {GRANT_LAYERS}")).await;
        assert_eq!(failure(&visitor, query).await, "40001", "{query} after {change}");
        run(&visitor, "rollback").await;
        assert_eq!(rows(&visitor, query).await, ["open"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revoke_applies_to_a_running_do_block() {
    let server = Server::start(Options::default());
    let (admin, visitor) = admin_and_visitor(&server).await;
    run(&visitor, "set statement_timeout = '60s'").await;
    let reads = "do $$ begin
        perform from hr.pay; perform nextval('hr.ids');
        loop perform from hr.pay; perform pg_sleep(0.01); end loop;
    end $$";
    let revokes = async {
        wait_for(&admin, "select is_called from hr.ids", "t").await;
        run(&admin, "revoke staff from visitor").await;
    };
    assert_eq!(tokio::join!(failure(&visitor, reads), revokes).0, "42501");
}

pub(super) async fn assert_superuser_demoted_on_another_node_cannot_create_superusers(
    servers: &[Server],
) {
    let admin = connect(&servers[0]).await;
    run(&admin, "create role chief login").await;
    for server in servers {
        run(&admin, "alter role chief superuser").await;
        let chief = log_in(server, "chief", "postgres").await.expect("may log in");
        run(&chief, "begin; select 1").await;
        run(&admin, "alter role chief nosuperuser").await;
        assert_eq!(failure(&chief, "create role heir superuser").await, "42501");
    }
}
