//! A primary that becomes a standby terminates the sessions that use LISTEN or advisory locks.

use tests::wait::poll;
use tests::wire::{Wire, errors, frontend, values};
use tests::{Options, Server, forming, global};

use super::{catch_up, small};

fn session(server: &Server, sql: &str) -> Wire {
    let mut wire = Wire::start(server);
    wire.run(sql);
    wire
}

/// Asserts that the server terminates the session without a further request.
#[track_caller]
fn assert_ended(wire: &mut Wire) {
    let fields = wire.until('E').pop().expect("an error").fields();
    assert_eq!((&*fields[&'S'], &*fields[&'C']), ("FATAL", "57P01"), "{fields:?}");
    assert!(fields[&'M'].ends_with("no longer the primary"), "{fields:?}");
    assert!(wire.receive().is_none());
}

/// Opens sessions on `node`, a member of the primary cluster, then switches over to the standby and
/// checks which sessions are terminated.
async fn switch_over(node: &Server, standby: &Server) {
    catch_up(node, standby).await;
    let mut on_standby = session(standby, "select pg_advisory_lock(9); unlisten *");
    for sql in ["listen jobs", "notify jobs", "select pg_notify('jobs', '')"] {
        assert_eq!(errors(&on_standby.query(sql)), "25006", "{sql}");
    }

    let mut ended = vec![
        session(node, "listen jobs"),
        session(node, "select pg_advisory_lock(1)"),
        session(node, "begin; select pg_advisory_xact_lock_shared(2)"),
        session(node, "begin; listen jobs; commit; begin; unlisten *"),
    ];
    for sql in ["select pg_advisory_lock(1)", "select pg_advisory_lock(3), pg_sleep(600)"] {
        let mut running = Wire::start(node);
        running.send(&frontend::query(sql));
        ended.push(running);
    }
    let mut plain = session(node, "begin; listen jobs; commit; unlisten jobs");
    plain.run("select pg_advisory_lock(4), pg_advisory_unlock(4)");
    let count = "select count(*) from pg_locks where locktype = 'advisory'";
    poll(global::LIMIT, || (values(&plain.run(count)) == ["4"]).then_some(()))
        .expect("three locks are held and one is awaited");
    let mut about_to_listen = session(node, "begin; listen jobs");

    global::switchover(standby);
    ended.iter_mut().for_each(assert_ended);
    about_to_listen.send(&frontend::query("commit"));
    assert_ended(&mut about_to_listen);
    assert_eq!(values(&plain.run("select pg_is_in_recovery()")), ["t"]);
    plain.send(&frontend::query("select pg_try_advisory_lock(5)"));
    assert_ended(&mut plain);

    let mut writer = session(standby, "listen jobs");
    assert_eq!(values(&writer.run("select pg_try_advisory_lock(1)")), ["t"]);
    assert_eq!(values(&writer.run("select pg_try_advisory_lock(9)")), ["f"]);
    assert_eq!(values(&on_standby.run("select pg_advisory_unlock(9)")), ["t"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_ends_sessions_using_listen_or_advisory_locks_in_child_processes() {
    let primary = Server::start(small().with(&["--qp-isolation", "process"]));
    switch_over(&primary, &global::standby(&primary, small())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_ends_sessions_using_listen_or_advisory_locks_on_a_reader_node() {
    let options = || forming::stall_tolerant(Options::adjudicators(1));
    let primary = Server::start(options());
    let readers = forming::join(&primary, vec![options().with(&["--role", "reader"])]);
    switch_over(&readers[0], &global::standby(&primary, options())).await;
}

/// Before the failover, recycling moves the sessions to another query processor.
#[tokio::test(flavor = "multi_thread")]
async fn failover_ends_moved_sessions_that_use_listen_or_advisory_locks() {
    let primary = Server::start(small().with(&["--qp-max-age", "1s"]));
    let standby = global::standby(&primary, small());
    catch_up(&primary, &standby).await;
    let mut ended = ["listen jobs", "select pg_advisory_lock(1)"].map(|sql| session(&primary, sql));
    tests::server::wait_for_increase(&primary, "quorate_session_moves_total", 2);
    global::failover(&standby);
    ended.iter_mut().for_each(assert_ended);
}
