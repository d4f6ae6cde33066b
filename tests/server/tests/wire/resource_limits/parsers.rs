//! Tests that parsers of users' text, and files that users name, stay within the node's limits.

use tests::oversized::files::Files;
use tests::oversized::subject::{LARGEST_BYTES, Login, Request, Subject};
use tests::oversized::{self, Plan};
use tests::wire::{Wire, errors, frontend, values};
use tests::{Options, Server};

use super::list;

/// The factor for the time limits, which allows for a debug build.
const SLOWDOWN: u32 = 10;

/// An expression for `unit`, repeated to the largest size that a statement can build.
fn run_of(unit: &str) -> String {
    format!("repeat('{unit}', {})", LARGEST_BYTES / unit.len())
}

/// Asserts that the request keeps all limits, and that it times out or ends with `expected`.
fn assert_ends(subject: &mut Subject, request: &Request, expected: &str, shown: &str) {
    match subject.judge(request) {
        Ok(outcome) => {
            assert!([expected, "57014"].contains(&&*outcome.sqlstate), "{shown:.100}: {outcome:?}");
        }
        Err(violation) => panic!("{shown:.100}: {violation}"),
    }
}

#[test]
fn generated_oversized_arguments_stay_within_the_limits() {
    let report = oversized::run(&Plan { count: Some(30), slowdown: 5, ..Plan::new(1) });
    assert!(report.findings.is_empty(), "{:#?}", report.findings);
    assert!(report.large_statements > 0, "{report:?}");
}

#[test]
fn long_names_and_lists_stay_within_the_limits() {
    let mut subject = Subject::start(SLOWDOWN);
    let peek = "select pg_logical_slot_peek_binary_changes('feed', null, null, \
        'proto_version', '1', 'publication_names', RUN || 'a')";
    for (sql, unit, expected) in [
        ("select to_regclass(RUN || 'a')", "a.", ""),
        ("select (RUN || 'a')::regclass", "a.", "42601"),
        ("select ('int' || RUN)::regtype", "[] ", ""),
        ("select ('a(' || RUN || 'int)')::regprocedure", "int,", "54023"),
        ("select RUN::macaddr", ":", "22P02"),
        ("select now() at time zone (RUN || '1')", "a", "22023"),
        ("select has_table_privilege('a', RUN || 'select')", "select,", ""),
        ("select set_config('search_path', RUN, true) is null; select from a", "a,", ""),
        (peek, "a,", ""),
    ] {
        let request = Request::query(Login::Ordinary, &sql.replace("RUN", &run_of(unit)));
        assert_ends(&mut subject, &request, expected, sql);
    }
    let mut copy = Request::query(Login::Ordinary, "copy a from stdin (format csv)");
    copy.messages.extend(frontend::copy_data(&vec![b','; LARGEST_BYTES]));
    assert_ends(&mut subject, &copy, "22P04", "a line of commas");
}

#[test]
fn statements_with_long_lists_time_out() {
    let mut subject = Subject::start(SLOWDOWN / 2);
    let items = |pattern: &str| list(15_000, ",", |n| pattern.replace('#', &n.to_string()));
    for (sql, expected) in [
        (format!("copy a to stdout ({})", items("option#")), "42601"),
        (format!("create table t (a int, {})", list(3_000, ",", |_| "unique (a)".into())), ""),
        (format!("create function f() returns table ({}) return 1", items("a# int")), "54023"),
        (format!("grant select on {0} to {0}", items("a")), ""),
        (format!("select from unnest({})", list(5_000, ",", |_| "array[1]".into())), ""),
    ] {
        assert_ends(&mut subject, &Request::query(Login::Ordinary, &sql), expected, &sql);
    }
}

#[test]
fn oversized_replication_commands_and_connection_strings_fail_with_54000() {
    let mut subject = Subject::start(SLOWDOWN);
    for count in [20_000, LARGEST_BYTES / 2] {
        let run = "a,".repeat(count);
        let start = format!("START_REPLICATION SLOT feed LOGICAL 0/0 ({run}a)");
        let create = format!(
            "create subscription s connection 'password=a host={run}a' publication a \
             with (connect = false)"
        );
        for (login, sql) in [(Login::Replication, start), (Login::Ordinary, create)] {
            assert_ends(&mut subject, &Request::query(login, &sql), "54000", &sql);
        }
    }
}

#[test]
fn ca_file_that_is_not_a_small_regular_file_is_refused_at_once() {
    let (mut subject, files) = (Subject::start(SLOWDOWN), Files::new());
    for path in files.paths() {
        let sql = format!(
            "create subscription s connection '{} sslrootcert={path}' publication a \
             with (create_slot = false)",
            files.connection()
        );
        assert_ends(&mut subject, &Request::query(Login::Ordinary, &sql), "08006", &path);
    }
}

#[test]
fn long_lists_that_postgresql_accepts_work() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    let path = list(50_000, ",", |n| format!("missing{n}, public"));
    wire.run(&format!("select set_config('search_path', '{path}', false)"));
    wire.run("create table t (a int primary key); create publication p for table t");
    wire.run("select pg_create_logical_replication_slot('feed', 'pgoutput')");
    wire.run("insert into t values (1)");
    let hosts = list(2_000, ",", |_| "127.0.0.1".to_owned());
    wire.run(&format!(
        "create subscription s connection 'host={hosts}' publication p with (connect = false)"
    ));
    for (sql, expected) in [
        ("current_schemas(false)", "{public}"),
        ("('int' || repeat('[] ', 10000))::regtype", "integer[]"),
        ("has_table_privilege('t', repeat('select,', 10000) || 'insert')", "t"),
        ("(repeat(' ', 100000) || 'public . t')::regclass", "t"),
        (
            "count(*) from pg_logical_slot_peek_binary_changes('feed', null, null, \
             'proto_version', '1', 'publication_names', repeat('p,', 10000) || 'p')",
            "4",
        ),
    ] {
        assert_eq!(values(&wire.run(&format!("select {sql}"))), [expected], "{sql}");
    }
    let header = frontend::copy_data(format!("{}\n2\n", ",".repeat(10_000)).as_bytes());
    let copy = frontend::query("copy t from stdin (format csv, header)");
    assert_eq!(errors(&wire.exchange(&[copy, header, frontend::copy_done()])), "");
}

#[test]
fn error_quotes_only_the_start_of_a_huge_input() {
    let server = Server::start(Options::default());
    let messages = Wire::start(&server).query("select repeat('a', 20000000)::int");
    assert_eq!(errors(&messages), "22P02");
    assert!(messages.iter().all(|message| message.body.len() < 9 << 20));
}
