//! The editor runs a statement at most once, only where its page expects, and states the outcome.

use std::io::Write;
use std::net::TcpStream;

use serde_json::{Value, json};
use tests::{Options, Server};

use super::Browser;

const ROWS: &str = "SELECT coalesce(string_agg(a::text, ' ' ORDER BY a), 'none') FROM t";

/// A node with the table `t`, and two sign-ins.
fn start() -> (Server, Browser, Browser) {
    let server = Server::start(Options::default());
    let [one, other] = [(); 2].map(|()| Browser::at(server.http_address()).sign_in("admin", ""));
    one.value("CREATE TABLE t (a int PRIMARY KEY)");
    (server, one, other)
}

/// The fates of a report's results, with that of its error after a `!`.
fn fates(report: &Value) -> String {
    let results = report["results"].as_array().expect("a report").iter();
    let mut words: Vec<String> =
        results.map(|result| result["fate"].as_str().unwrap_or("-").to_owned()).collect();
    words.extend(report["unfinished_fate"].as_str().map(|fate| format!("!{fate}")));
    words.join(" ")
}

/// Sends a run that ends in a long sleep, and waits until it is active. Returns its socket.
fn start_sleep(one: &Browser, other: &Browser, sql: &str) -> TcpStream {
    let body = json!({ "run": one.next_run(), "database": "postgres", "sql": sql }).to_string();
    let mut stream = TcpStream::connect(one.address).expect("the node listens");
    stream.write_all(one.request("POST", "/console/api/sql", &body).as_bytes()).expect("sent");
    other.wait_for(&format!("SELECT count(*) {SLEEPER}"), "1");
    stream
}

const SLEEPER: &str = "FROM pg_stat_activity
    WHERE state = 'active' AND query LIKE '%pg_sleep(600)%' AND pid <> pg_backend_pid()";

fn settle(page: &Browser) -> Value {
    page.follow("settle", page.next_run()).json()["ok"].take()
}

fn terminate(other: &Browser, pid: &str) {
    other.value(&format!("SELECT pg_terminate_backend({pid})"));
    other.wait_for(&format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid}"), "0");
}

#[test]
fn console_editor_runs_each_number_at_most_once() {
    let (_server, one, other) = start();
    let request = |number: u64, key: u64, sql: &str| {
        let run = json!({ "number": number, "key": key });
        one.follow("sql", json!({ "run": run, "database": "postgres", "sql": sql }))
    };
    let first = request(2, 7, "INSERT INTO t VALUES (1)").json();
    assert_eq!(fates(&first["ok"]), "committed");
    assert_eq!(request(2, 7, "INSERT INTO t VALUES (1)").json(), first, "a repeated request");
    for (number, key) in [(2, 8), (1, 0), (4, 7)] {
        assert_eq!(request(number, key, "INSERT INTO t VALUES (2)").status, 409, "{number}");
    }
    assert_eq!(one.post("settle", json!({ "number": 0, "key": 0 })).json(), first, "a reload");

    // A request that arrives after its page has given it up.
    one.value("BEGIN");
    let settled = settle(&one);
    assert_eq!(settled["transaction"]["status"], "open");
    assert_eq!(request(4, 0, "INSERT INTO t VALUES (3)").json()["ok"]["has_run"], false);
    assert!(one.submit_in("template1", "SELECT 1", "run").error().contains("end it first"));
    one.value("COMMIT");

    // A browser that disconnects cancels its statement, and can then ask for the outcome.
    let stream = start_sleep(&one, &other, "INSERT INTO t VALUES (4); SELECT pg_sleep(600)");
    assert_eq!(request(8, 0, "SELECT 1").error(), "a statement is already running");
    drop(stream);
    let cancelled = settle(&one);
    assert_eq!(cancelled["error"]["code"], "57014");
    assert_eq!(cancelled["unfinished_fate"], "rolled_back");
    assert_eq!(one.value(ROWS), "1");
}

#[test]
fn console_editor_runs_nothing_outside_a_lost_transaction_or_session() {
    let (_server, one, other) = start();
    let assert_is_lost = |message: &str| {
        for sql in ["INSERT INTO t VALUES (2)", "INSERT INTO t VALUES (3)", "COMMIT"] {
            let refused = one.submit(sql, "run");
            assert!(refused.error().contains(message), "{refused:?}");
            assert_eq!(refused.json()["ok"]["transaction"]["status"], "lost");
        }
        assert!(one.outcome("rollback;")["transaction"].is_null());
    };
    let pid = one.value("BEGIN; INSERT INTO t VALUES (1); SELECT pg_backend_pid()");
    terminate(&other, &pid);
    assert_is_lost("was rolled back");

    for (before, sql, fate, message) in [
        ("BEGIN; INSERT INTO t VALUES (1)", "SELECT pg_sleep(600)", "rolled_back", "was rolled"),
        ("SELECT 1", "BEGIN; SELECT pg_sleep(600)", "rolled_back", "was rolled back"),
        ("BEGIN", "SELECT pg_sleep(600); COMMIT", "unknown", "may have committed"),
    ] {
        one.value(before);
        let _stream = start_sleep(&one, &other, sql);
        other.value(&format!("SELECT pg_terminate_backend(pid) {SLEEPER}"));
        assert_eq!(settle(&one)["unfinished_fate"], fate, "{sql}");
        assert_is_lost(message);
    }
    assert_eq!(one.value(ROWS), "none");

    // In a new session, `t` would be another table.
    let pid =
        one.value("INSERT INTO t VALUES (9); CREATE TEMP TABLE t (); SELECT pg_backend_pid()");
    terminate(&other, &pid);
    assert_eq!(one.outcome("DELETE FROM t")["has_run"], false);
    assert_eq!(one.value(ROWS), "9");
}

#[test]
fn console_editor_states_the_fate_of_each_write() {
    let (_server, one, other) = start();
    // `+N` stands for the INSERT of N. Each script continues the previous one's transaction.
    for (script, expected, rows) in [
        ("+1; +1", "rolled_back !rolled_back", "none"),
        ("+1; COMMIT; +2; +1", "committed committed rolled_back !rolled_back", "1"),
        ("+2; ROLLBACK; +3", "rolled_back rolled_back committed", "1 3"),
        ("+4; BEGIN; SAVEPOINT a; +5", "open - - open", "1 3"),
        ("+6; +1", "failed !failed", "1 3"),
        (
            "ROLLBACK TO a; +7; ROLLBACK TO a; +8; COMMIT",
            "- rolled_back - committed committed",
            "1 3 4 8",
        ),
        ("BEGIN; DELETE FROM t; SELECT 1 / 0", "- failed !failed", "1 3 4 8"),
        ("COMMIT AND CHAIN; DELETE FROM t", "rolled_back open", "1 3 4 8"),
        (
            "SAVEPOINT a; +1; SAVEPOINT \"A\"; +2; SAVEPOINT a; RELEASE a; ROLLBACK TO \"A\"; END",
            "- committed - rolled_back - - - committed",
            "1",
        ),
        ("DO $$ BEGIN +2; COMMIT; +2; END $$", "!partial", "1 2"),
        ("+3; DO $$ BEGIN COMMIT; END $$", "rolled_back !rolled_back", "1 2"),
        ("+3; nonsense", "!rolled_back", "1 2"),
    ] {
        let sql = (1..=9).fold(script.to_owned(), |sql, number| {
            sql.replace(&format!("+{number}"), &format!("INSERT INTO t VALUES ({number})"))
        });
        assert_eq!(fates(&one.outcome(&sql)), expected, "{script}");
        assert_eq!(other.value(ROWS), rows, "{script}");
    }
    let long = "SELECT 1;".repeat(100) + "COMMIT; INSERT INTO t VALUES (3); SELECT 1; SELECT 1 / 0";
    let omitted = one.outcome(&long)["omitted_fates"].take();
    assert_eq!(omitted, json!({ "committed": 2, "rolled_back": 1 }));

    let analyze = |sql| one.submit(sql, "analyze").json()["ok"].take();
    let plan = analyze("DELETE FROM t");
    assert_eq!((fates(&plan).as_str(), &plan["transaction"]), ("rolled_back", &Value::Null));
    assert_eq!(analyze("SELECT FROM pg_class AS OF SYSTEM TIME '-1ms'")["error"], Value::Null);
    one.value("BEGIN; INSERT INTO t VALUES (3)");
    for sql in ["WITH gone AS (DELETE FROM t RETURNING a) TABLE gone", "INSERT INTO t VALUES (1)"] {
        assert_eq!(analyze(sql)["transaction"]["status"], "open", "{sql}");
    }
    one.value("COMMIT");
    assert_eq!(other.value(ROWS), "1 2 3");
}
