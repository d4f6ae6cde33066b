//! When replies leave the server: at Sync, Flush, an error, a notice and a full buffer, and not before.

use std::time::Duration;

use tests::recycling::{replace, servers};
use tests::wire::{Message, Wire, errors, frontend, shape, values};
use tests::{Options, Server};

/// How long a test looks for replies that must not come. A slow machine can only hide a fault.
const QUIET: Duration = Duration::from_millis(150);
const WAIT_FOR_LOCK: &str = "select pg_advisory_xact_lock(7)";

fn synced(sql: &str) -> Vec<u8> {
    [frontend::extended(sql, &[]), frontend::sync()].concat()
}

fn notices(answer: &[Message]) -> Vec<String> {
    let notices = answer.iter().filter(|message| message.kind == 'N');
    notices.map(|notice| notice.fields()[&'M'].clone()).collect()
}

/// A session that holds the lock of [`WAIT_FOR_LOCK`].
fn holder(server: &Server) -> Wire {
    let mut holder = Wire::start(server);
    holder.run("select pg_advisory_lock(7)");
    holder
}

#[test]
fn small_replies_wait_for_sync_or_flush_also_across_a_recycle() {
    for server in servers(&[]) {
        let mut wire = Wire::start(&server);
        for sql in ["begin", "select 1", "commit"] {
            wire.send(&frontend::extended(sql, &[]));
        }
        replace(&server);
        assert!(!wire.has_answer(QUIET));
        wire.send(&[frontend::flush(), frontend::extended("select 2", &[])].concat());
        let flushed = [wire.until('C'), wire.until('C'), wire.until('C')].concat();
        assert_eq!(shape(&flushed), "12nC12TDC12nC");
        assert!(!wire.has_answer(QUIET), "replies after the Flush are held");
        assert_eq!(values(&wire.exchange(&[frontend::sync()])), ["2"]);
    }
}

#[test]
fn error_and_full_buffer_leave_without_sync() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    wire.send(&frontend::extended("select repeat('x', 5000) from generate_series(1, 2)", &[]));
    assert_eq!(shape(&wire.until('D')), "12TD");
    assert!(!wire.has_answer(QUIET), "the second row is not in a full buffer");
    wire.send(&frontend::extended("selec", &[]));
    assert_eq!(shape(&wire.until('E')), "DCE");
    assert_eq!(shape(&wire.exchange(&[frontend::sync()])), "Z");
}

#[test]
fn finished_statements_are_answered_while_the_next_one_waits() {
    for server in servers(&[]) {
        let (mut holder, mut wire) = (holder(&server), Wire::start(&server));
        wire.run("create table note (id int primary key)");
        let statements = ["insert into note values (1)", "select 1 / 0", "select 2", WAIT_FOR_LOCK];
        wire.send(&statements.map(synced).concat());
        assert_eq!(shape(&wire.until('Z')), "12nCZ");
        assert_eq!(errors(&wire.until('Z')), "22012");
        assert_eq!(values(&wire.until('Z')), ["2"]);
        assert!(!wire.has_answer(QUIET));
        holder.run("select pg_advisory_unlock(7)");
        assert_eq!(shape(&wire.until('Z')), "12TDCZ");
    }
}

#[test]
fn notice_of_the_last_statement_leaves_while_the_implicit_commit_waits() {
    let server = Server::start(Options::default());
    let (mut holder, mut wire) = (Wire::start(&server), Wire::start(&server));
    holder.run(
        "create table parent (id int primary key); insert into parent values (1);
         create table child (id int references parent initially deferred)",
    );
    for session in [&mut holder, &mut wire] {
        session.run("set quorate.concurrency = locking");
    }
    holder.run("begin; select from parent for update");
    // The session's lock rules out a retry, so the notice is due at once.
    wire.send(&frontend::query(
        "insert into child values (1);
         do $$begin perform pg_advisory_lock(1); raise notice 'last'; end$$",
    ));
    assert_eq!(notices(&wire.until('N')), ["last"]);
    holder.run("commit");
    assert_eq!(shape(&wire.until('Z')), "CZ");
}

#[test]
fn cancel_request_ends_only_the_running_statement_of_a_pipeline() {
    for server in servers(&[]) {
        let (_holder, mut wire) = (holder(&server), Wire::start(&server));
        let waits = "do $$ begin raise notice 'running'; perform pg_advisory_lock(7); end $$";
        wire.send(&[waits, "select 1 from pg_sleep(0.05)"].map(synced).concat());
        wire.until('N');
        wire.cancel(&server);
        assert_eq!(errors(&wire.until('Z')), "57014");
        assert_eq!(values(&wire.until('Z')), ["1"]);
    }
}

#[test]
fn notices_arrive_while_their_statement_runs_and_none_is_dropped() {
    for server in servers(&[]) {
        let (mut holder, mut wire) = (holder(&server), Wire::start(&server));
        wire.send(&frontend::query(
            "do $$ begin
                raise notice 'first';
                perform pg_advisory_xact_lock(7);
                for n in 1..5000 loop raise notice '%', n; end loop;
            end $$",
        ));
        assert_eq!(notices(&wire.until('N')), ["first"]);
        holder.run("select pg_advisory_unlock(7)");
        let expected: Vec<_> = (1..=5_000).map(|n| n.to_string()).collect();
        assert!(notices(&wire.until('Z')) == expected);
    }
}

/// The function reads the row, raises a notice, and waits until another session has changed the row.
const ADD_ONE: &str = "
    create table counter (id int primary key, n int);
    insert into counter values (1, 0);
    create function add_one() returns int language plpgsql as $$
    declare result int;
    begin
        update counter set n = n + 1 returning n into result;
        raise notice 'updated';
        perform pg_advisory_xact_lock(7);
        return result;
    end $$";

#[test]
fn statement_is_retried_after_its_notice_was_sent_and_does_not_repeat_it() {
    let requests = [
        (frontend::query("select add_one()"), "T", "DCZ"),
        (synced("select add_one()"), "12T", "DCZ"),
        (frontend::query("select where false; select add_one()"), "T", "CTDCZ"),
    ];
    for (request, early, late) in requests {
        let server = Server::start(Options::default());
        let (mut holder, mut wire) = (holder(&server), Wire::start(&server));
        wire.run(ADD_ONE);
        wire.send(&request);
        assert_eq!(shape(&wire.until('N')), early);
        holder.run("update counter set n = 10");
        holder.run("select pg_advisory_unlock(7)");
        let rest = wire.until('Z');
        assert_eq!((shape(&rest).as_str(), values(&rest)), (late, vec!["11".to_owned()]));
    }
}

#[test]
fn statement_is_retried_however_late_its_sync_arrives() {
    let server = Server::start(Options::default());
    let (mut other, mut wire) = (Wire::start(&server), Wire::start(&server));
    wire.run(ADD_ONE);
    wire.send(&frontend::extended("select add_one()", &[]));
    assert_eq!(shape(&wire.until('N')), "12T");
    other.run("update counter set n = 10");
    let rest = wire.exchange(&[frontend::close('P', ""), frontend::sync()]);
    assert_eq!((shape(&rest).as_str(), values(&rest)), ("DC3Z", vec!["11".to_owned()]));
}

#[test]
fn restart_in_locking_mode_does_not_repeat_a_sent_notice() {
    let server = Server::start(Options::default().with(&["--concurrency=locking"]));
    let (mut other, mut wire) = (Wire::start(&server), Wire::start(&server));
    wire.run(
        "create table counter (id int primary key, n int);
        insert into counter values (1, 0);
        create function announce() returns trigger language plpgsql as
            $$ begin raise notice 'updating'; return null; end $$;
        create trigger announce before update on counter execute function announce()",
    );
    other.run("begin; update counter set n = 10");
    wire.send(&frontend::query("update counter set n = n + 1 returning n"));
    assert_eq!(notices(&wire.until('N')), ["updating"]);
    other.run("commit");
    let rest = wire.until('Z');
    assert_eq!((notices(&rest), values(&rest)), (vec![], vec!["11".to_owned()]));
}

#[test]
fn tag_of_a_suspended_portal_counts_the_rows_of_its_last_execute() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    wire.run("create table note (id int primary key)");
    for (sql, tag) in [
        ("select generate_series(1, 5)", "SELECT 1"),
        ("select generate_series(1, 4)", "SELECT 0"),
        ("insert into note select generate_series(1, 5) returning id", "INSERT 0 1"),
        ("delete from note where id < 5 returning id", "DELETE 0"),
    ] {
        let bind = [frontend::parse("", sql, &[]), frontend::bind("", "", &[])].concat();
        let answer = wire.exchange(&[bind, frontend::execute("", 2).repeat(3), frontend::sync()]);
        let last = answer.iter().find(|message| message.kind == 'C');
        assert_eq!(last.map(Message::text).as_deref(), Some(tag), "{sql}");
    }
}

#[test]
fn terminated_session_releases_its_locks_although_its_client_does_not_read() {
    let server = Server::start(Options::default());
    let (mut other, mut wire) = (Wire::start(&server), Wire::start(&server));
    wire.run(&format!("begin; {WAIT_FOR_LOCK}"));
    wire.send(&frontend::query(&"select repeat('x', 30000);".repeat(600)));
    let is_blocked = || {
        let before = server.cpu_ticks();
        std::thread::sleep(QUIET);
        (server.cpu_ticks() <= before + 2).then_some(())
    };
    tests::wait::poll(Duration::from_secs(60), is_blocked)
        .expect("the session waits for its client");
    other.run(&format!("select pg_terminate_backend({})", wire.process_id));
    other.run(WAIT_FOR_LOCK);
}

#[test]
fn statement_that_was_prepared_without_sync_sees_later_commits() {
    let server = Server::start(Options::default());
    let (mut other, mut wire) = (Wire::start(&server), Wire::start(&server));
    other.run("create table note (id int primary key)");
    let parse = frontend::parse("count", "select count(*) from note", &[]);
    wire.send(&[parse, frontend::describe('S', "count"), frontend::flush()].concat());
    wire.until('T');
    other.run("insert into note values (1)");
    let run = [frontend::bind("", "count", &[]), frontend::execute("", 0), frontend::sync()];
    assert_eq!(values(&wire.exchange(&run)), ["1"]);
    wire.run("begin");
    wire.exchange(&[frontend::describe('S', "count"), frontend::sync()]);
    wire.run("set transaction isolation level serializable");
}
