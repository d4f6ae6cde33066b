//! The lifetimes of statements and portals, and the replies to messages that use them out of turn.
//!
//! The expected replies are those of PostgreSQL 16.

use tests::wire::frontend::{bind, bind_as, describe, execute, parse, sync};
use tests::wire::{Message, Wire, errors, frontend, shape, values};
use tests::{Options, Server};

/// A server with the table `t`, and a session on it.
fn start() -> (Server, Wire) {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    wire.run("create table t (id int primary key, v int); insert into t values (1, 1), (2, 2)");
    (server, wire)
}

/// Parse and Bind, through the unnamed statement.
fn bound(portal: &str, sql: &str) -> Vec<u8> {
    [parse("", sql, &[]), bind(portal, "", &[])].concat()
}

fn kinds(answer: &[Message]) -> String {
    answer.iter().map(|message| message.kind).collect()
}

fn routine(answer: &[Message]) -> Option<String> {
    answer.iter().find(|message| message.kind == 'E')?.fields().remove(&'R')
}

#[test]
fn finished_portal_repeats_its_tag_or_cannot_be_run() {
    let (_server, mut wire) = start();
    for (sql, expected, error) in [
        ("select * from t", &["SELECT 2", "SELECT 0"][..], ""),
        ("update t set v = 3 returning id", &["UPDATE 2", "UPDATE 0"], ""),
        ("show work_mem", &["SHOW", "SHOW"], ""),
        ("update t set v = 3", &["UPDATE 2"], "55000"),
        ("listen news", &["LISTEN"], "55000"),
        ("rollback", &["ROLLBACK"], "34000"),
    ] {
        let answer = wire.exchange(&[bound("p", sql), execute("p", 0), execute("p", 0), sync()]);
        let tags: Vec<_> = answer.iter().filter(|one| one.kind == 'C').map(Message::text).collect();
        assert_eq!(tags, expected, "{sql}");
        assert_eq!(errors(&answer), error, "{sql}");
    }
}

#[test]
fn portal_ends_with_its_implicit_transaction_even_if_nothing_ran() {
    let (_server, mut wire) = start();
    assert_eq!(shape(&wire.exchange(&[bound("p", "show work_mem"), sync()])), "12Z");
    assert_eq!(errors(&wire.exchange(&[execute("p", 0), sync()])), "34000");
}

#[test]
fn bound_query_does_not_see_the_writes_before_its_first_execute() {
    let (_server, mut wire) = start();
    for mode in ["optimistic", "locking"] {
        wire.run(&format!("set quorate.concurrency = {mode}"));
        wire.run("begin");
        let all = bound("all", "select v from t order by id");
        wire.exchange(&[all, bound("one", "select v from t where id = 1"), sync()]);
        wire.run("update t set v = 0; insert into t values (3, 3)");
        let answer = wire.exchange(&[execute("all", 0), execute("one", 0), sync()]);
        assert_eq!(values(&answer), ["1", "2", "1"], "{mode}");
        wire.run("rollback");
    }
}

#[test]
fn running_portal_cannot_be_declared_fetched_or_closed() {
    let (_server, mut wire) = start();
    let declare = "declare p cursor with hold for select 1";
    for (sql, error) in [(declare, "42P03"), ("fetch p", "55000"), ("close p", "24000")] {
        assert_eq!(errors(&wire.exchange(&[bound("p", sql), execute("p", 0), sync()])), error);
    }
}

#[test]
fn unnamed_statement_ends_at_a_query_or_a_parse_but_not_at_deallocate_all() {
    let (_server, mut wire) = start();
    for ending in [frontend::query("select 2"), [parse("", "selec", &[]), sync()].concat()] {
        wire.exchange(&[parse("", "select 1", &[]), sync()]);
        wire.exchange(&[ending]);
        let answer = wire.exchange(&[bind("", "", &[]), sync()]);
        assert_eq!((errors(&answer).as_str(), routine(&answer)), ("26000", None));
    }
    let deallocate = bound("", "deallocate all");
    let answer = wire.exchange(&[deallocate, execute("", 0), bind("", "", &[]), sync()]);
    assert_eq!(shape(&answer), "12C2Z");
    assert_eq!(routine(&wire.query("deallocate s")).as_deref(), Some("FetchPreparedStatement"));
}

#[test]
fn prepared_fetch_has_the_columns_of_the_present_cursor() {
    let (_server, mut wire) = start();
    let answer =
        wire.exchange(&[parse("f", "fetch c", &[]), parse("e", "execute missing", &[]), sync()]);
    assert_eq!(shape(&answer), "11Z");
    for (list, count) in [("id", 1), ("id, v", 2), ("", 0)] {
        wire.run(&format!("begin; declare c cursor for select {list} from t"));
        let answer =
            wire.exchange(&[bind("", "f", &[]), describe('P', ""), execute("", 0), sync()]);
        assert_eq!(shape(&answer), "2TDCZ");
        assert_eq!(answer[1].body[..2], [0, count]);
        assert_eq!(shape(&wire.run("fetch c")), "TDCZ");
        wire.run("commit");
    }
}

#[test]
fn changed_result_type_fails_at_bind_and_describe() {
    let (_server, mut wire) = start();
    wire.exchange(&[parse("s", "select v from t", &[]), sync()]);
    wire.run("alter table t alter v type bigint");
    for (message, expected) in [(bind("", "s", &[]), "EZ"), (describe('S', "s"), "tEZ")] {
        let answer = wire.exchange(&[message, sync()]);
        assert_eq!(shape(&answer), expected);
        assert_eq!(routine(&answer).as_deref(), Some("RevalidateCachedQuery"));
    }
}

#[test]
fn failed_block_describes_no_result_and_reports_its_undone_settings() {
    let (_server, mut wire) = start();
    wire.run("begin isolation level serializable; set application_name = 'inside'");
    wire.exchange(&[parse("s", "select 1", &[]), bind("p", "s", &[]), sync()]);
    assert_eq!(kinds(&wire.query("selec")), "ESZ");
    assert_eq!(wire.settings["application_name"], "");
    for message in [describe('S', "s"), describe('P', "p")] {
        assert_eq!(errors(&wire.exchange(&[message, sync()])), "25P02");
    }
}

#[test]
fn chain_after_an_error_keeps_only_the_modes_that_the_failed_part_did_not_set() {
    let (_server, mut wire) = start();
    wire.run("create table chained (a int)");
    let begin = "begin isolation level serializable, read only";
    let (set, unset) = (["serializable", "on"], ["repeatable read", "off"]);
    for (opening, expected) in [
        (begin.to_owned(), unset),
        (format!("{begin}; savepoint s"), set),
        (format!("{begin}; commit and chain"), set),
        ("begin; savepoint s; set transaction read only".to_owned(), unset),
        ("begin; commit and chain; set transaction read only".to_owned(), unset),
    ] {
        for end in ["rollback", "commit"] {
            wire.run(&opening);
            assert_eq!(errors(&wire.query("select 1 / 0")), "22012");
            let show = "show transaction_isolation; show transaction_read_only";
            let shown = wire.run(&format!("{end} and chain; {show}"));
            assert_eq!(values(&shown), expected, "{opening}; {end}");
            let refusal = errors(&wire.query("insert into chained values (1)"));
            assert_eq!(refusal == "25006", expected == set, "{opening}; {end}");
            wire.run("rollback");
        }
    }
}

#[test]
fn statement_without_a_result_ignores_result_formats() {
    let (_server, mut wire) = start();
    let bind = bind_as("", "", &[], &[], &[1, 0]);
    let answer = wire.exchange(&[parse("", "delete from t", &[]), bind, execute("", 0), sync()]);
    assert_eq!(shape(&answer), "12CZ");
}

#[test]
fn void_column_has_four_bytes() {
    let (_server, mut wire) = start();
    let body = wire.run("select pg_sleep(0)").remove(0).body;
    // The size precedes the modifier and the format.
    assert_eq!(body[body.len() - 8..][..2], [0, 4]);
}

#[test]
fn notices_precede_returning_and_the_end_of_copy() {
    let (_server, mut wire) = start();
    wire.run(
        "create function note(int) returns int language plpgsql
             as $$begin raise notice 'note'; return $1; end$$",
    );
    wire.run("begin");
    assert_eq!(kinds(&wire.run("insert into t values (note(3)) returning id")), "NTDCZ");
    assert_eq!(kinds(&wire.run("copy (select note(1)) to stdout")), "HNdcCZ");
}

#[test]
fn unexpected_message_during_copy_ends_the_session() {
    let (_server, mut wire) = start();
    wire.send(&frontend::query("copy t from stdin"));
    wire.until('G');
    let answer = wire.query("select 1");
    assert_eq!((kinds(&answer).as_str(), errors(&answer).as_str()), ("EE", "08P01 08P01"));
}

#[test]
fn unlisten_drops_only_the_notifications_that_arrived_during_its_transaction() {
    for isolation in [&[][..], &["--qp-isolation", "process"]] {
        let server = Server::start(Options::default().with(isolation));
        let mut wire = Wire::start(&server);
        for _ in 0..200 {
            wire.run("listen news");
            wire.send(&[frontend::query("notify news"), frontend::query("unlisten *")].concat());
            let answer = [wire.until_ready(), wire.until_ready()];
            assert_eq!(answer.map(|one| kinds(&one)), ["CAZ", "CZ"], "{isolation:?}");
        }
        wire.run("listen news; listen sport");
        wire.run("begin; unlisten news");
        Wire::start(&server).run("notify news; notify sport");
        assert_eq!(kinds(&wire.run("commit")), "CAZ", "{isolation:?}");
    }
}

/// Checks: N1
#[test]
fn notification_does_not_precede_the_reply_to_an_earlier_query_of_its_pipeline() {
    let server = Server::start(Options::default().with(&["--qp-isolation", "process"]));
    let mut wire = Wire::start(&server);
    wire.run("listen news");
    // While the client does not read the rows, the node falls behind the query processor.
    let rows = frontend::query("select repeat('x', 100000)");
    let round = [rows, frontend::query("notify news")].concat();
    wire.send(&round.repeat(200));
    for _ in 0..200 {
        assert_eq!([kinds(&wire.until_ready()), kinds(&wire.until_ready())], ["TDCZ", "CAZ"]);
    }
}

#[test]
fn set_constraints_applies_to_the_rest_of_its_pipeline() {
    let (_server, mut wire) = start();
    wire.run("create table c (id int references t deferrable initially deferred)");
    let run = |sql| [bound("", sql), execute("", 0)].concat();
    let (immediate, orphan) = ("set constraints all immediate", "insert into c values (9)");
    let parent = "insert into t values (9, 9)";
    let answer = wire.exchange(&[run(immediate), run(orphan), run(parent), sync()]);
    assert_eq!((kinds(&answer).as_str(), errors(&answer).as_str()), ("12NC12EZ", "23503"));
    let strict = run("set transaction isolation level serializable");
    assert_eq!(errors(&wire.exchange(&[run(immediate), strict, sync()])), "");
    wire.run(immediate);
    assert_eq!(errors(&wire.exchange(&[run(orphan), run(parent), sync()])), "");
}

#[test]
fn portal_calls_no_function_for_the_rows_beyond_its_limit() {
    let (_server, mut wire) = start();
    wire.run("insert into t values (3, 3); create sequence s");
    for mode in ["optimistic", "locking"] {
        wire.run(&format!("set quorate.concurrency = {mode}"));
        for sql in [
            "values (nextval('s')), (nextval('s')), (nextval('s'))",
            "select nextval('s') from t where id in (1, 2, 3)",
            "select nextval('s') from t order by id limit 3",
            "select nextval('s') from t order by id for update",
            "select nextval('s') from t order by id limit 3 for update skip locked",
        ] {
            for portal in ["", "p"] {
                wire.run("select setval('s', 1, false)");
                let fetch = || execute(portal, 1);
                let drawn = [bound("drawn", "select currval('s')"), execute("drawn", 0)].concat();
                let answer = wire.exchange(&[bound(portal, sql), fetch(), fetch(), drawn, sync()]);
                assert_eq!(values(&answer), ["1", "2", "2"], "{mode}, {portal:?}: {sql}");
            }
        }
    }
}

#[test]
fn portal_over_a_few_locked_rows_skips_one_that_has_changed() {
    let (_server, mut wire) = start();
    for mode in ["optimistic", "locking"] {
        wire.run(&format!("set quorate.concurrency = {mode}"));
        wire.run("begin");
        let first = bound("p", "select id from t order by id limit 2 for update");
        assert_eq!(values(&wire.exchange(&[first, execute("p", 1), sync()])), ["1"]);
        wire.run("delete from t where id = 2");
        assert_eq!(shape(&wire.exchange(&[execute("p", 1), sync()])), "CZ", "{mode}");
        wire.run("rollback");
    }
}
