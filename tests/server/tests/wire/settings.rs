//! Tests the settings and system information functions that the differential tests cannot cover,
//! because a comparison with PostgreSQL does not show their effects.

use std::time::Duration;

use tests::wire::{PROTOCOL_3_0, Wire, errors, frontend, values};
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
