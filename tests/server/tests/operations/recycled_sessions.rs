//! A session moves whatever its client does between transactions, and keeps its counters and timers.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Pid, Signal, getpgid, kill_process};
use tests::recycling::{recycle, replace, servers};
use tests::server::{http_get, is_ready, processors};
use tests::wait::poll;
use tests::wire::{Wire, errors, frontend, values};
use tests::{Options, Server};

use crate::LIMIT;

/// The memory that is charged to the role `app`. A session is not fully charged while it moves, so this
/// waits for two equal readings, each after an answer of the session.
fn charged_memory(admin: &mut Wire, app: &mut Wire) -> String {
    let memory = "select memory_bytes from sys.role_usage where role_name = 'app'";
    let mut read = || {
        app.exchange(&[frontend::sync()]);
        values(&admin.run(memory)).pop().filter(|bytes| bytes != "0")
    };
    poll(LIMIT, || read().filter(|first| read().as_ref() == Some(first))).expect("it is charged")
}

#[test]
fn first_statement_that_a_process_restores_is_charged_as_before() {
    for server in servers(&[]) {
        let (mut admin, mut app) = (Wire::start(&server), Wire::open(&server));
        admin.run("create role app login");
        app.start_up(3 << 16, &[("user", "app"), ("database", "postgres")]);
        app.exchange(&[frontend::parse("only", "select $1::int * 2", &[]), frontend::sync()]);
        let before = charged_memory(&mut admin, &mut app);
        recycle(&server);
        // Its answer shows that the statement was restored before the process parsed any other.
        assert_eq!(charged_memory(&mut admin, &mut app), before);
    }
}

#[test]
fn session_keeps_its_memory_and_counters_through_recycles() {
    for server in servers(&[]) {
        let (mut admin, mut app) = (Wire::start(&server), Wire::open(&server));
        admin.run("create role app login");
        app.start_up(3 << 16, &[("user", "app"), ("database", "postgres")]);
        app.run("prepare plus (int) as select $1 + 1; prepare minus as select 1 - 1");
        app.exchange(&[frontend::parse("parsed", "select $1::int * 2", &[]), frontend::sync()]);
        // An execution can cache a plan, which counts too, but does not move with the session.
        let before = charged_memory(&mut admin, &mut app);
        app.run("execute plus (1); execute plus (2)");
        let bind = frontend::bind("", "parsed", &["4"]);
        app.exchange(&[bind, frontend::execute("", 0), frontend::sync()]);
        recycle(&server);
        assert_eq!(charged_memory(&mut admin, &mut app), before);
        let counts =
            "select name || generic_plans + custom_plans from pg_prepared_statements order by 1";
        assert_eq!(values(&app.run(counts)), ["minus0", "parsed1", "plus2"]);

        // asyncpg prepares a statement without a Sync.
        app.send(&frontend::parse("open", "select count(*) from pg_am where oid = $1", &[]));
        app.send(&[frontend::describe('S', "open"), frontend::flush()].concat());
        app.until('T');
        recycle(&server);
        let bind = frontend::bind("", "open", &["0"]);
        assert_eq!(
            values(&app.exchange(&[bind, frontend::execute("", 0), frontend::sync()])),
            ["0"]
        );
    }
}

#[test]
fn idle_session_timeout_runs_on_through_recycles() {
    for server in servers(&[]) {
        let mut wire = Wire::start(&server);
        wire.run("set idle_session_timeout = '3s'");
        let has_ended = || {
            replace(&server);
            wire.has_answer(std::time::Duration::from_millis(100)).then_some(())
        };
        assert!(poll(LIMIT, has_ended).is_some());
        assert_eq!(errors(&wire.until('E')), "57P05");
    }
}

/// The client is always ahead by more than the node keeps for replay, and no write ends with a Sync.
#[test]
fn client_that_never_stops_pipelining_moves_and_gets_each_answer_once() {
    for server in servers(&[]) {
        let mut wire = Wire::start(&server);
        let (mut stream, stop) =
            (wire.stream.try_clone().expect("a socket"), AtomicBool::new(false));
        let request = |text: String| frontend::extended("select left($1, 12)", &[&text]);
        std::thread::scope(|scope| {
            let sender = scope.spawn(|| {
                let mut sent = 0;
                while !stop.load(Ordering::Relaxed) {
                    let sync = if sent == 0 { Vec::new() } else { frontend::sync() };
                    let bytes = [sync, request(format!("{sent:<20000}"))].concat();
                    stream.write_all(&bytes).expect("the node reads");
                    sent += 1;
                }
                let last = [frontend::sync(), request("end".to_owned()), frontend::sync()];
                stream.write_all(&last.concat()).expect("the node reads");
                sent
            });
            let receiver = scope.spawn(|| {
                let is_next = |number: &usize| {
                    let answer = values(&wire.until_ready());
                    assert!(answer == ["end"] || answer == [format!("{number:<12}")], "{answer:?}");
                    answer != ["end"]
                };
                (0..usize::MAX).take_while(is_next).count()
            });
            let recycled = scope.spawn(|| recycle(&server)).join();
            stop.store(true, Ordering::Relaxed);
            assert!(recycled.is_ok());
            assert_eq!(receiver.join().expect("in order"), sender.join().expect("sent"));
        });
    }
}

#[test]
fn session_moves_after_a_commit_that_no_sync_follows() {
    for server in servers(&[]) {
        let mut wire = Wire::start(&server);
        let transaction = ["begin", "set application_name = 'kept'", "commit"];
        wire.send(&transaction.map(|sql| frontend::extended(sql, &[])).concat());
        wire.send(&frontend::flush());
        transaction.iter().for_each(|_| drop(wire.until('C')));
        recycle(&server);
        let show = frontend::extended("show application_name", &[]);
        assert_eq!(values(&wire.exchange(&[show, frontend::sync()])), ["kept"]);
    }
}

fn serving(server: &Server) -> Pid {
    i32::try_from(processors(server)[0]).ok().and_then(Pid::from_raw).expect("a process")
}

#[test]
fn node_is_not_ready_while_it_has_no_query_processor() {
    let server = Server::start(Options::default().with(&["--qp-isolation=process"]));
    let node = i32::try_from(server.process_id()).ok().and_then(Pid::from_raw);
    // Ctrl-C signals the node's process group, and the node needs its children to drain.
    assert_ne!(getpgid(Some(serving(&server))), getpgid(node));
    // From the second crash in a row, the restart is delayed.
    let is_refused = || {
        let killed = serving(&server);
        let _ = kill_process(killed, Signal::KILL);
        let has_changed = || {
            let (_, body) = http_get(server.http_address(), "/readyz").expect("the node answers");
            let is_refused = body.contains("without a query processor");
            (is_refused || serving(&server) != killed).then_some(is_refused)
        };
        poll(LIMIT, has_changed).expect("the node notices").then_some(())
    };
    assert!(poll(LIMIT, is_refused).is_some());
    assert!(poll(LIMIT, || is_ready(server.http_address()).then_some(())).is_some());
    assert_eq!(values(&Wire::start(&server).run("select 1")), ["1"]);
}

#[test]
fn custom_setting_stays_defined_however_it_was_set() {
    for server in servers(&[]) {
        let mut wire = Wire::start(&server);
        wire.run("begin; set local app.a = 1; set local app.b to default; commit; reset app.c");
        wire.run("create function f() returns int set app.d = 1 return 1; select f()");
        let show = "select current_setting('app.' || name) from unnest('{a,b,c,d}'::text[]) name";
        assert_eq!(values(&wire.run(show)), [""; 4]);
        recycle(&server);
        assert_eq!(values(&wire.run(show)), [""; 4]);
    }
}
