//! Tests the settings and system information functions that the differential tests cannot cover,
//! because a comparison with PostgreSQL does not show their effects.

use std::time::Duration;

use tests::recycling::{self, recycle};
use tests::wire::{Message, PROTOCOL_3_0, Wire, errors, frontend, values};
use tests::{Options, Server};

fn servers(arguments: &[&str]) -> impl Iterator<Item = Server> {
    ["thread", "process"].into_iter().map(move |isolation| {
        Server::start(Options::default().with(&["--qp-isolation", isolation]).with(arguments))
    })
}

#[test]
fn statements_are_logged_without_passwords() {
    for server in servers(&[]) {
        let mut wire = Wire::open(&server);
        wire.start_up(PROTOCOL_3_0, &[("user", "admin"), ("options", "-c log_statement=ddl")]);
        wire.run("set log_min_error_statement = error");
        wire.run("select 'not_wanted'");
        wire.run("create role logged_role password 'hunter2'");
        assert_eq!(errors(&wire.query("alter role logged_role pasword 'hunter2'")), "42601");
        wire.run("set log_min_duration_statement = 0");
        wire.run("select 'timed_query'");
        let log = server.log();
        for wanted in ["create role logged_role", "error 42601", "timed_query"] {
            assert!(log.contains(wanted), "{wanted}: {log}");
        }
        assert!(!log.contains("hunter2") && !log.contains("not_wanted"), "{log}");
    }
}

#[test]
fn keepalive_settings_reach_the_socket() {
    for server in servers(&[]) {
        let mut wire = Wire::start(&server);
        wire.run("set tcp_keepalives_idle = '1h'");
        let client = wire.stream.local_addr().expect("connected").port();
        let ports = format!(":{:04X} 0100007F:{client:04X} ", server.sql_address().port());
        tests::wait::poll(Duration::from_secs(20), || {
            let sockets = std::fs::read_to_string("/proc/net/tcp").expect("Linux");
            let timer =
                sockets.lines().find(|line| line.contains(&ports))?.split_whitespace().nth(5)?;
            u64::from_str_radix(timer.strip_prefix("02:")?, 16)
                .ok()
                .filter(|centiseconds| *centiseconds > 300_000)
        })
        .expect("a keepalive timer of about an hour");
    }
}

#[test]
fn spilling_obeys_temp_file_limit_and_work_mem() {
    let server = Server::start(Options::default().with(&["--query-memory", "1MiB"]));
    let mut wire = Wire::start(&server);
    let sort =
        "select repeat('x', 1000) || n from generate_series(1, 4000) n order by 1 offset 3999";
    wire.run("set temp_file_limit = '10MB'");
    for _ in 0..4 {
        wire.run(sort);
    }
    wire.run("set temp_file_limit = '100kB'");
    assert_eq!(errors(&wire.query(sort)), "53400");
    wire.run("set work_mem = '64MB'");
    wire.run(sort);
}

#[test]
fn database_reports_its_own_locale_size_and_transaction_counts() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    wire.run("create database plain template template0 locale 'C'");
    wire.run("create table t as select 1 as n; commit; begin; rollback");
    let sql = "select concat_ws(' ', datcollate, datctype, pg_database_size(datname) > 0, xact_commit > 0, xact_rollback)
        from pg_database join pg_stat_database using (datname) where not datistemplate order by datname";
    assert_eq!(values(&wire.run(sql)), ["C C f f 0", "C.UTF-8 C.UTF-8 t t 1"]);
}

#[test]
fn partly_received_copy_data_counts_against_the_memory_of_the_node() {
    for server in servers(&["--max-memory", "400MiB"]) {
        let mut other = Wire::start(&server);
        other.run("create table t (s text)");
        let message = frontend::copy_data(&vec![b'x'; 60 << 20]);
        let mut senders: Vec<_> = (0..12).map(|_| Wire::start(&server)).collect();
        for wire in &mut senders {
            wire.send(&frontend::query("copy t from stdin"));
            wire.until('G');
        }
        let sent = senders.iter_mut().map(|wire| wire.try_send(&message[..message.len() - 1]));
        assert!(sent.flatten().count() >= 4, "messages within the budget are received");
        let last = senders.last_mut().expect("a sender");
        assert!(last.has_answer(Duration::from_secs(20)), "the last sender is refused");
        assert_eq!(errors(&last.until('E')), "53200");
        assert_eq!(values(&other.run("select 1")), ["1"]);
    }
}

#[tokio::test]
async fn unnamed_statement_reevaluates_the_now_literal_on_each_parse() {
    let server = tests::Server::start(tests::Options::default());
    let client = tests::connect::connect(&server).await;
    for _ in 0..3 {
        let found = client.query_typed("select 'now'::timestamptz = now()", &[]).await;
        assert!(found.expect("runs")[0].get::<_, bool>(0));
    }
}

#[test]
fn literals_that_were_converted_again_keep_their_new_values_through_recycles() {
    for server in recycling::servers(&[]) {
        let mut wire = Wire::start(&server);
        wire.run("create table t (id int); insert into t values (1)");
        wire.run("prepare p as select date '01/02/2024' from t");
        // A session that has moved first needs an execution to know what the statement uses.
        let changed = "set datestyle = dmy; execute p; alter table t add n int; execute p";
        assert_eq!(values(&wire.run(changed)), ["2024-01-02", "2024-02-01"]);
        wire.run("set datestyle = mdy");
        recycle(&server);
        assert_eq!(values(&wire.run("execute p")), ["2024-02-01"]);
    }
}

const BEGIN_READ_COMMITTED: &str = "begin isolation level read committed";

fn isolation_notices(messages: &[Message]) -> usize {
    let notices = messages.iter().filter(|message| message.kind == 'N').map(Message::fields);
    let is_complete = |fields: &std::collections::HashMap<char, String>| {
        fields[&'M'].contains("one snapshot") && fields[&'H'].contains("concurrency = locking")
    };
    notices.filter(is_complete).count()
}

#[test]
fn explicit_read_committed_in_optimistic_mode_gets_one_notice() {
    let server = Server::start(Options::default());
    for request in [
        BEGIN_READ_COMMITTED,
        "start transaction isolation level read uncommitted",
        "begin; set transaction isolation level read committed",
        "begin; set transaction_isolation = 'READ COMMITTED'",
        "set session characteristics as transaction isolation level read committed",
        "set default_transaction_isolation = 'read committed'",
        "select set_config('default_transaction_isolation', 'read uncommitted', false)",
    ] {
        let mut wire = Wire::start(&server);
        assert_eq!(isolation_notices(&wire.run(request)), 1, "{request}");
        for next in ["rollback", "reset all", "discard all", request] {
            assert_eq!(isolation_notices(&wire.run(next)), 0, "{next} after {request}");
        }
        let mut locking = Wire::start(&server);
        locking.run("set quorate.concurrency = locking");
        assert_eq!(isolation_notices(&locking.run(request)), 0, "{request}");
    }
    let extended = [frontend::extended(BEGIN_READ_COMMITTED, &[]), frontend::sync()];
    assert_eq!(isolation_notices(&Wire::start(&server).exchange(&extended)), 1);

    let level = r"-c default_transaction_isolation=read\ committed";
    for (mode, expected) in [("optimistic", 1), ("locking", 0)] {
        let options = format!("{level} -c quorate.concurrency={mode}");
        let mut wire = Wire::open(&server);
        let greeting = wire.start_up(PROTOCOL_3_0, &[("user", "admin"), ("options", &options)]);
        assert_eq!(isolation_notices(&greeting), expected, "{mode}");
        assert_eq!(isolation_notices(&wire.run(BEGIN_READ_COMMITTED)), 0, "{mode}");
    }

    Wire::start(&server)
        .run("alter role admin set default_transaction_isolation = 'read committed'");
    let mut wire = Wire::open(&server);
    let mut replies = wire.start_up(PROTOCOL_3_0, &[("user", "admin")]);
    replies.extend(wire.run("begin; commit and chain; commit; begin isolation level serializable"));
    assert_eq!(isolation_notices(&replies), 0);
}

#[test]
fn isolation_notice_stays_single_through_a_retry_and_recycles() {
    for server in recycling::servers(&[]) {
        let (mut wire, mut other) = (Wire::start(&server), Wire::start(&server));
        other.run("create table t (id int primary key, n int); insert into t values (1, 0)");
        other.run("select pg_advisory_lock(1)");
        wire.send(&frontend::query(
            "update t set n = n + 1 where (select pg_advisory_xact_lock(1)) is not null
             returning n, set_config('default_transaction_isolation', 'read committed', true)",
        ));
        let waiting = "select count(*) from pg_locks where not granted";
        let is_waiting = || (values(&other.run(waiting)) == ["1"]).then_some(());
        tests::wait::poll(Duration::from_secs(20), is_waiting).expect("the update waits");
        other.run("update t set n = 10");
        other.run("select pg_advisory_unlock(1)");
        assert_eq!(isolation_notices(&wire.until_ready()), 1);
        assert_eq!(values(&other.run("select n from t")), ["11"]);
        recycle(&server);
        assert_eq!(isolation_notices(&wire.run(BEGIN_READ_COMMITTED)), 0);
    }
}
