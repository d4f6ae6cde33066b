//! A node sheds the load that it cannot serve, and refuses nothing to clients that only keep it busy.

use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use tests::arrivals::{COST, Clients, Counts, TIMEOUT};
use tests::connect::{config, connect, connect_as, rows};
use tests::server::{http_get, metric};
use tests::wait::poll_async;
use tests::wire::{PROTOCOL_3_0, Wire, errors, frontend};
use tests::{Options, Server};

/// The time limit for conditions that are expected to hold within seconds.
const LIMIT: Duration = Duration::from_secs(90);
const WARNING: &str = "The node is overloaded";

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Three times what the machine can finish.
fn excessive_rate() -> f64 {
    3.0 * cores() as f64 / COST.as_secs_f64()
}

/// Offers [`excessive_rate`], or less while other programs leave the node too little CPU time even to
/// answer the logins.
async fn overload(clients: Arc<Clients>) {
    let mut rate = excessive_rate();
    let refused = |counts: Counts| counts.refused_logins + counts.refused_transactions;
    loop {
        let before = clients.counts();
        Arc::clone(&clients).open_loop(rate, 3 * TIMEOUT).await;
        let after = clients.counts();
        if after.committed == before.committed {
            rate = (rate / 2.0).max(1.0);
        } else if refused(after) == refused(before) {
            rate = (rate * 1.5).min(excessive_rate());
        }
    }
}

async fn wait_until(what: &str, clients: &Clients, holds: impl Fn(Counts) -> bool) {
    let reached = poll_async(LIMIT, || std::future::ready(holds(clients.counts()).then_some(())));
    assert!(reached.await.is_some(), "{what}: {:?}", clients.counts());
}

fn shows_overload(server: &Server, path: &str) -> bool {
    http_get(server.http_address(), path).expect("the node answers").1.contains(WARNING)
}

/// Pipelines transactions of two inserts until one is refused. Returns how many have committed.
fn insert_until_refused(session: &mut Wire) -> usize {
    let statements =
        ["begin", "insert into note values (1)", "insert into note values (2)", "commit"];
    for committed in 0..10_000 {
        session.send(&statements.map(frontend::query).concat());
        let outcomes = statements.map(|_| errors(&session.until_ready()));
        if outcomes != [""; 4] {
            assert_eq!(outcomes, ["", "53000", "25P02", ""]);
            return committed;
        }
    }
    panic!("no transaction was refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn overloaded_node_refuses_new_work_and_serves_open_transactions_and_operators() {
    for (isolation, mode) in [("thread", "optimistic"), ("process", "locking")] {
        let nodes = [Server::start(Options::default().with(&["--qp-isolation", isolation]))];
        let (server, clients) = (&nodes[0], Clients::create(&nodes, mode).await);
        rows(&connect(server).await, "create table note (n int); grant all on note to app").await;
        let log_in =
            async || connect_as(server, config(server).user("app")).await.expect("a login");
        let (open, locker, probe) = (log_in().await, log_in().await, log_in().await);
        rows(&open, "begin; insert into note values (0)").await;
        rows(&locker, "select pg_advisory_lock(1)").await;
        let mut pipeline = Wire::open(server);
        pipeline.start_up(PROTOCOL_3_0, &[("user", "app"), ("database", "postgres")]);

        let load = tokio::spawn(overload(clients.clone()));
        wait_until("refused logins", &clients, |counts| counts.refused_logins > 0).await;
        for path in ["/readyz", "/api/v1/status"] {
            wait_until(path, &clients, |_| shows_overload(server, path)).await;
        }
        let before = clients.counts().committed;
        let committed = insert_until_refused(&mut pipeline);
        for _ in 0..5 {
            rows(&open, "select count(*) from account").await;
            rows(&locker, "select count(*) from account").await;
            rows(&probe, "select node_id, ready from sys.topology").await;
            rows(&connect(server).await, "select count(*) from account").await;
        }
        rows(&open, "commit").await;
        wait_until("commits", &clients, |counts| counts.committed > before + 10).await;
        load.abort();

        wait_until("recovery", &clients, |_| !shows_overload(server, "/readyz")).await;
        // Connections that a pool opens and does not use must not keep the refusals going.
        let mut pool = Vec::new();
        while pool.len() < 50 {
            pool.push(log_in().await);
        }
        let notes = rows(&connect(server).await, "select count(*) from note").await;
        assert_eq!(notes, [(1 + 2 * committed).to_string()]);
        assert!(metric(server, "quorate_overload_refusals_total") > Some(1.0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_starts_no_session_for_a_client_that_has_given_up_its_login() {
    let server = Server::start(Options::default());
    let sessions = "select sum(sessions) from pg_stat_database";
    let before: u64 = rows(&connect(&server).await, sessions).await[0].parse().expect("a count");
    server.signal(Signal::STOP);
    for _ in 0..20 {
        let login = [("user", "admin"), ("database", "postgres")];
        Wire::open(&server).send(&frontend::start_up(PROTOCOL_3_0, &login));
    }
    server.signal(Signal::CONT);
    let client = connect(&server).await;
    let pending = "quorate_sessions{state=\"authenticating\"}";
    let is_done = || std::future::ready(metric(&server, pending).filter(|count| *count == 0.0));
    assert!(poll_async(LIMIT, is_done).await.is_some());
    assert_eq!(rows(&client, sessions).await, [(before + 1).to_string()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_load_shedding_lets_clients_time_out() {
    let nodes = [Server::start(Options::default().with(&["--disable-shortcuts=load_shedding"]))];
    let clients = Clients::create(&nodes, "optimistic").await;
    let load = tokio::spawn(clients.clone().open_loop(excessive_rate(), 2 * LIMIT));
    let enough = 3 * excessive_rate() as u64;
    wait_until("timeouts", &clients, |counts| counts.timed_out > enough).await;
    load.abort();
    assert_eq!(metric(&nodes[0], "quorate_overload_queue_seconds"), None);
    assert_eq!(metric(&nodes[0], "quorate_overload_refusals_total").unwrap_or(0.0), 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_wait_for_their_answers_get_no_error_from_a_busy_node() {
    let nodes = [Server::start(Options::default())];
    let clients = Clients::create(&nodes, "locking").await;
    let count = (40 * cores()).min(500);
    clients.closed_loop(count, || clients.counts().committed >= count as u64).await;
    let Counts { refused_transactions, refused_logins, other_errors, .. } = clients.counts();
    assert_eq!([refused_transactions, refused_logins, other_errors], [0; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_close_their_sessions_without_commit_get_no_error_from_a_busy_node() {
    let nodes = [Server::start(Options::default())];
    let clients = Clients::create(&nodes, "optimistic").await;
    let client = async || {
        for _ in 0..8 {
            assert_eq!(clients.read_without_commit().await, Ok(()));
        }
    };
    futures::future::join_all((0..(30 * cores()).min(200)).map(|_| client())).await;
}
