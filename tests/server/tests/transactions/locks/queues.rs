//! Long queues for one row, and waiters that leave them.

use std::time::Duration;

use rustix::process::Signal;
use tests::server::metric;
use tests::wait::poll;
use tests::wire::{Wire, errors, frontend, values};
use tests::{Options, Server, forming};

use super::{TIMEOUT, in_processes, locking, stable_cluster};

const SETUP: &str = "create table t (id int primary key, n int); insert into t values (1, 0)";
const UPDATE: &str = "update t set n = n + 1 where id = 1";

/// Starts `count` sessions that run `sql`, and returns when `total` requests are queued.
fn queue_up(server: &Server, sql: &str, count: usize, total: usize) -> Vec<Wire> {
    let mut waiters = Vec::from_iter((0..count).map(|_| Wire::start(server)));
    waiters.iter_mut().for_each(|waiter| waiter.send(&frontend::query(sql)));
    let mut observer = Wire::start(server);
    let mut waiting = || values(&observer.run("select count(*) from pg_locks where not granted"));
    assert!(poll(TIMEOUT, || (waiting() == [total.to_string()]).then_some(())).is_some());
    waiters
}

/// The leader is paused, so that it gets the holder's release and those of the waiters together. A lock
/// that a waiter left behind would outlast the lock timeout.
///
/// Checks: K2
#[test]
fn waiters_that_disconnect_leave_no_lock_behind() {
    for options in [Options::default(), in_processes()] {
        let servers = stable_cluster(locking(options).with(&["--adjudicators", "1"]));
        let leader = forming::leaders(&servers[0])[0] as usize - 1;
        let (leader, other) = (&servers[leader], &servers[(leader + 1) % servers.len()]);
        let mut holder = Wire::start(other);
        holder.run(&format!("{SETUP}; set lock_timeout = '30s'"));
        for _ in 0..5 {
            holder.run(&format!("begin; {UPDATE}"));
            let waiters = queue_up(other, &format!("begin; {UPDATE}; rollback"), 20, 20);
            leader.signal(Signal::STOP);
            holder.send(&frontend::query("rollback"));
            waiters.into_iter().for_each(Wire::close);
            // This only makes the race likely.
            holder.has_answer(Duration::from_millis(100));
            leader.signal(Signal::CONT);
            holder.until_ready();
        }
        holder.run(UPDATE);
    }
}

/// Checks: K4
#[test]
fn deadlock_search_serves_all_waiters_and_finds_a_cycle_among_them() {
    let server = Server::start(locking(Options::default()));
    let (mut holder, mut other) = (Wire::start(&server), Wire::start(&server));
    holder.run(&format!("{SETUP}; insert into t values (2, 0)"));
    holder.run(&format!("begin; set local deadlock_timeout = '1h'; {UPDATE}"));
    let sql = format!("set deadlock_timeout = '10ms'; {UPDATE}");
    let waiters = queue_up(&server, &sql, 200, 200);
    let count = |name| metric(&server, name).unwrap_or(0.0);
    let searches = || count("quorate_deadlock_searches_total");
    let before = searches();
    assert!(poll(TIMEOUT, || (searches() >= before + 2.0).then_some(())).is_some());

    other.run("begin; update t set n = 1 where id = 2");
    holder.send(&frontend::query("update t set n = 2 where id = 2"));
    queue_up(&server, "", 0, 201);
    assert_eq!(errors(&other.query(&sql)), "40P01");
    assert_eq!(errors(&holder.until_ready()), "");
    holder.run("commit");
    for mut waiter in waiters {
        assert_eq!(errors(&waiter.until_ready()), "");
    }
    assert_eq!(values(&holder.run("select n from t order by id")), ["201", "2"]);
    assert!(searches() < 100.0, "{} searches for 200 waiters", searches());
}

/// Nothing polls during a wait, so each of these must wake the waiter.
#[test]
fn each_time_limit_and_a_cancel_end_a_lock_wait() {
    for options in [Options::default(), in_processes()] {
        let server = Server::start(locking(options));
        let mut holder = Wire::start(&server);
        holder.run(SETUP);
        holder.run(&format!("begin; {UPDATE}"));
        let in_block = format!("do $$ begin {UPDATE}; end $$");
        for sql in [UPDATE, &in_block] {
            for (setting, sqlstate) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
                let mut waiter = Wire::start(&server);
                waiter.run(&format!("set {setting} = '300ms'"));
                assert_eq!(errors(&waiter.query(sql)), sqlstate, "{setting}: {sql}");
            }
            let mut waiter = queue_up(&server, sql, 1, 1).remove(0);
            waiter.cancel(&server);
            assert_eq!(errors(&waiter.until_ready()), "57014", "{sql}");
        }
    }
}

/// The first waiter loses its lock on the restarted node, and the second takes it there.
///
/// Checks: K4
#[test]
fn waiters_for_one_table_do_not_deadlock_after_a_restart() {
    let mut servers = stable_cluster(locking(Options::default()));
    let mut reader = Wire::start(&servers[2]);
    reader.run(SETUP);
    reader.run("begin; select from t");
    let lock = "begin; lock table t; commit";
    let mut waiters = queue_up(&servers[2], lock, 1, 1);
    servers[0].kill();
    servers[0].restart();
    waiters.extend(queue_up(&servers[2], lock, 1, 2));
    reader.run("commit");
    for mut waiter in waiters {
        assert_eq!(errors(&waiter.until_ready()), "");
    }
}
