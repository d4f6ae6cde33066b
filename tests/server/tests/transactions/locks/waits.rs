//! Lock waits and their results, on one node and across three.

use tests::connect::connect;
use tests::script::Protocol;
use tests::waits::deviations;
use tests::{Options, Server, forming};

use super::{in_processes, locking, run, stable_cluster, value};

const READ_COMMITTED: &str = include_str!("read_committed.txt");
const TABLE_LOCKS: &str = include_str!("table_locks.txt");
const MIXED_MODES: &str = include_str!("mixed_modes.txt");

async fn check(servers: &[Server], cases: &'static str, protocol: Protocol) {
    let found = deviations(servers, cases, protocol).await;
    assert!(found.is_empty(), "{found:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn read_committed_matches_postgresql() {
    check(&[Server::start(locking(Options::default()))], READ_COMMITTED, Protocol::Simple).await;
}

/// The cases cover READ COMMITTED, and locking transactions that run beside optimistic ones.
#[tokio::test(flavor = "multi_thread")]
async fn locking_mode_isolates_transactions_across_nodes() {
    let servers = stable_cluster(locking(in_processes()));
    check(&servers, READ_COMMITTED, Protocol::Extended).await;
    check(&servers, MIXED_MODES, Protocol::Simple).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn optimistic_and_locking_transactions_can_write_the_same_rows() {
    check(&[Server::start(locking(Options::default()))], MIXED_MODES, Protocol::Extended).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn table_locks_make_ddl_and_writers_wait_for_each_other() {
    check(&[Server::start(locking(Options::default()))], TABLE_LOCKS, Protocol::Simple).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn table_locks_make_ddl_and_writers_wait_for_each_other_across_nodes() {
    check(&stable_cluster(locking(Options::default())), TABLE_LOCKS, Protocol::Extended).await;
}

/// Checks: K4
#[tokio::test(flavor = "multi_thread")]
async fn unique_check_gets_its_turn_on_a_row_that_always_has_a_writer() {
    const UPDATE: &str = "update hot set n = n + 1; select pg_sleep(0.01)";
    let server = Server::start(locking(Options::default()));
    let (client, mut writers) = (connect(&server).await, Vec::new());
    run(&client, "create table hot (id int primary key, code int unique, n int)").await;
    run(&client, "insert into hot values (1, 1, 0); set statement_timeout = '30s'").await;
    for _ in 0..4 {
        let writer = connect(&server).await;
        let updates = async move { while writer.batch_execute(UPDATE).await.is_ok() {} };
        writers.push(tokio::spawn(updates));
    }
    while value(&client, "select n > 4 from hot").await != "t" {}
    for row in ["(1, 2, 0)", "(2, 1, 0)"] {
        run(&client, &format!("insert into hot values {row} on conflict do nothing")).await;
        let result = client.batch_execute(&format!("insert into hot values {row}")).await;
        let error = result.expect_err("the key exists");
        assert_eq!(error.code().map(tokio_postgres::error::SqlState::code), Some("23505"));
    }
    for writer in writers {
        assert!(!writer.is_finished());
        writer.abort();
    }
}

#[tokio::test]
async fn locking_mode_changes_the_default_isolation_level() {
    let server = Server::start(Options::default());
    let first = connect(&server).await;
    assert_eq!(value(&first, "show transaction_isolation").await, "repeatable read");
    run(&first, "alter database postgres set quorate.concurrency = locking").await;
    let second = connect(&server).await;
    assert_eq!(value(&second, "show transaction_isolation").await, "read committed");
    run(&second, "set default_transaction_isolation = serializable").await;
    assert_eq!(value(&second, "show transaction_isolation").await, "serializable");
}

/// A transaction locks a counter. Another session increments the counter, the lock holder reads it,
/// and the other session decrements it again. The lock holder must abort, although the counter's
/// final value is unchanged.
///
/// Checks: I1
#[tokio::test(flavor = "multi_thread")]
async fn lock_holder_aborts_if_it_read_a_delta_that_was_later_reversed() {
    const CASE: &str = "
# the holder writes what it read while the counter was raised
1 create table room (id int primary key, guests bigint with (merge = delta))
1 insert into room values (1, 0)
2 set quorate.concurrency = optimistic
1 begin
1 select guests from room for update => [0]
2 update room set guests = guests + 1
1 select guests from room => [1]
2 update room set guests = guests - 1
1 update room set guests = 2
1 commit => 40001
";
    for options in [Options::default(), in_processes()] {
        check(&[Server::start(locking(options))], CASE, Protocol::Simple).await;
    }
}

/// A gateway node stores no rows, so it must validate locked rows without local row versions.
///
/// Checks: I1
#[tokio::test(flavor = "multi_thread")]
async fn gateway_node_isolates_locking_and_optimistic_transactions() {
    let options = locking(forming::stall_tolerant(Options::default()));
    let first = Server::start(options.clone());
    let gateways = forming::join(&first, vec![options.with(&["--role", "gateway"])]);
    check(&gateways, MIXED_MODES, Protocol::Simple).await;
}
