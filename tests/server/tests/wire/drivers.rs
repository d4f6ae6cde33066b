//! Tests the details of the wire protocol on which client drivers depend.

use tests::wire::{Wire, errors, frontend, shape, values};
use tests::{Options, Server};

#[test]
fn function_call_message_is_answered_with_ready_for_query() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    let upper: u32 =
        values(&wire.run("select 'upper(text)'::regprocedure::oid"))[0].parse().expect("an OID");
    let call = |oid: u32| {
        frontend::message('F', &[&oid.to_be_bytes()[..], b"\0\0\0\x01\0\0\0\x02ab\0\0"].concat())
    };
    let answer = wire.exchange(&[call(upper)]);
    assert_eq!((shape(&answer).as_str(), &answer[0].body[..]), ("VZ", &b"\0\0\0\x02AB"[..]));
    assert_eq!(errors(&wire.exchange(&[call(1)])), "42883");
    assert_eq!(errors(&wire.exchange(&[frontend::message('F', b"\0")])), "08P01");
    assert_eq!(values(&wire.run("select 1")), ["1"]);
}

#[test]
fn error_for_a_stale_prepared_statement_names_the_same_routine_as_postgresql() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    wire.run("create table t (a int); prepare s as select * from t; alter table t add b int");
    assert_eq!(wire.query("execute s")[0].fields()[&'R'], "RevalidateCachedQuery");
    assert_eq!(wire.query("execute gone")[0].fields()[&'R'], "FetchPreparedStatement");
    wire.run("create table u (id int primary key, w text)");
    let assignments = [
        "insert into u values (1, $1)",
        "update u set w = $1",
        "insert into u values (1) on conflict (id) do update set w = $1",
        "merge into u using t on true when matched then update set w = $1",
        "merge into u using t on true when not matched then insert values (1, $1)",
    ];
    for (number, sql) in assignments.iter().enumerate() {
        wire.run(&format!("prepare s{number} as {sql}"));
    }
    wire.run("alter table u alter w type int using w::int");
    for (number, sql) in assignments.iter().enumerate() {
        let fields = wire.query(&format!("execute s{number} ('1')"))[0].fields();
        assert_eq!([&fields[&'C'], &fields[&'R']], ["42804", "transformAssignedExpr"], "{sql}");
    }
}

#[test]
fn queries_inside_utility_statements_take_parameters() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    wire.run("begin");
    for prefix in ["explain analyze", "declare c cursor for", "create table t as"] {
        wire.send(&frontend::parse("", &format!("{prefix} select $1 + 1 as n"), &[]));
        let answer = wire.exchange(&[
            frontend::bind("", "", &["41"]),
            frontend::execute("", 0),
            frontend::sync(),
        ]);
        assert_eq!(errors(&answer), "", "{prefix}");
    }
    assert_eq!(values(&wire.exchange(&[frontend::execute("c", 0), frontend::sync()])), ["42"]);
    assert_eq!(values(&wire.run("fetch prior c; table t")), ["42", "42"]);
}

#[test]
fn non_scroll_cursor_cannot_return_to_evicted_rows() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    wire.run("begin; declare c cursor for select repeat('x', 9000) || generate_series(1, 999)");
    wire.run("move all c");
    assert_eq!(errors(&wire.query("fetch first c")), "55000");
}
