//! A statement that runs again leaves the effects of one execution, whatever has restarted it.

use tests::wire::{Wire, errors, values};
use tests::{Options, Server};

#[test]
fn restart_for_a_hot_key_takes_an_advisory_lock_once() {
    let server = Server::start(Options::default());
    let (mut loser, mut winner) = (Wire::start(&server), Wire::start(&server));
    winner
        .run("create table account (id int primary key, n int); insert into account values (1, 0)");
    loser.run("begin; select from account");
    winner.run("update account set n = n + 1 where id = 1");
    assert_eq!(errors(&loser.query("update account set n = n + 1 where id = 1; commit")), "40001");
    loser.run("rollback");
    winner.run(
        "begin; update account set n = n + 1 where id = 1 and pg_try_advisory_lock(7); commit",
    );
    assert_eq!(values(&winner.run("select pg_advisory_unlock(7)")), ["t"]);
    assert_eq!(values(&winner.run("select pg_advisory_unlock(7)")), ["f"]);
}

#[test]
fn restart_for_each_reason_sends_one_notification() {
    for reason in ["outdated", "wait", "row-by-row", "tables", "hot-key"] {
        let mode = if reason == "hot-key" { "optimistic" } else { "locking" };
        let mut options = Options::default().with(&["--concurrency", mode]);
        options.environment.push(("QUORATE_FORCE_RESTART".into(), reason.into()));
        let server = Server::start(options);
        let mut wire = Wire::start(&server);
        wire.run("create table event (note text); listen events");
        // Equal notifications are merged, so each execution sends its own.
        let insert = "insert into event select pg_notify('events', clock_timestamp()::text)::text";
        let answer = [wire.run(insert), wire.run("select count(*) from event")].concat();
        assert_eq!(answer.iter().filter(|message| message.kind == 'A').count(), 1, "{reason}");
        assert_eq!(values(&answer), ["1"], "{reason}");
        // The metric counts only the restarts of locking mode.
        let restarts = tests::server::metric(&server, "quorate_statement_restarts_total");
        assert_eq!(restarts, Some(f64::from(mode == "locking")), "{reason}");
    }
}

#[test]
fn statement_that_cannot_run_again_does_not_stop_at_a_hot_key() {
    let server = Server::start(Options::default());
    let (mut loser, mut winner) = (Wire::start(&server), Wire::start(&server));
    winner.run(
        "create table account (id int primary key, n int); insert into account values (1, 0);
        create function next_of(rows refcursor) returns int language plpgsql as
            $$ declare n int; begin fetch rows into n; return n; end $$",
    );
    loser.run("begin; select from account");
    winner.run("update account set n = 1 where id = 1");
    assert_eq!(errors(&loser.query("update account set n = 2 where id = 1; commit")), "40001");
    winner.run("begin; declare numbers cursor for select generate_series(7, 9)");
    let update = "update account set n = next_of('numbers') where id = 1 returning n";
    assert_eq!(values(&winner.run(update)), ["7"]);
}
