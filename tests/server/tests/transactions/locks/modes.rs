//! Tests that a transaction runs with the requested isolation level, access mode and role, and that
//! SHOW reports them.

use tests::connect::{connect, failure};
use tests::script::Script;
use tests::{Options, Server};

use super::{check, run, value};

const CHARACTERISTICS: &str =
    "set session characteristics as transaction isolation level serializable";

/// However the level was set, the outcome agrees with `SHOW transaction_isolation`.
#[tokio::test]
async fn write_skew_aborts_only_if_transaction_isolation_is_serializable() {
    let server = Server::start(Options::default());
    let other = connect(&server).await;
    run(&other, "create table t (id int primary key, n int); insert into t values (1, 0), (2, 0)")
        .await;
    let openings: [(&[&str], bool); 8] = [
        (&[CHARACTERISTICS, "begin", "rollback", "begin"], true),
        (&[&format!("{CHARACTERISTICS}; begin")], true),
        (&["begin", CHARACTERISTICS], false),
        (&["begin", CHARACTERISTICS, "rollback", "begin"], false),
        (&["begin", "begin isolation level serializable"], true),
        (&["set transaction isolation level serializable; begin"], true),
        (&["begin isolation level serializable", "rollback and chain"], true),
        (&["begin isolation level serializable", "reset all"], true),
    ];
    for (opening, is_serializable) in openings {
        let client = connect(&server).await;
        for sql in opening {
            run(&client, sql).await;
        }
        let shown = value(&client, "show transaction_isolation").await;
        assert_eq!(shown == "serializable", is_serializable, "{opening:?}");
        run(&client, "select * from t; update t set n = n + 1 where id = 1").await;
        run(&other, "update t set n = n + 1 where id = 2").await;
        assert_eq!(client.batch_execute("commit").await.is_err(), is_serializable, "{opening:?}");
    }
    assert_eq!(failure(&other, "set transaction read only; delete from t").await, "25006");
}

#[tokio::test]
async fn transaction_modes_and_set_role_are_scoped_as_in_postgresql() {
    check(&[Script {
        name: "lifetimes",
        setup: "create table t (a int); create role clerk",
        steps: "
        1 set session characteristics as transaction read only
        1 insert into t values (1) => 25006
        1 insert into t values (1) => 25006
        2 select 1 from set_config('transaction_isolation', 'serializable', false) => 25001
        2 begin
        2 savepoint s
        2 select 1 from set_config('transaction_read_only', 'on', true)
        2 insert into t values (1) => 25006
        2 rollback to s
        2 insert into t values (1)
        2 set role clerk
        2 rollback to s
        2 select 1 where current_user = 'admin' => [1]
        2 set local role clerk
        2 select 1 where current_user = 'clerk' => [1]
        2 commit
        2 select 1 where current_user = 'admin' => [1]
        2 set role clerk
        2 select 1 / 0 => 22012
        2 select 1 where current_user = 'clerk' => [1]",
    }])
    .await;
}
