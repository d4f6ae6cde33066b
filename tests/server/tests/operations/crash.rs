//! Kills the node at random moments while sixteen clients write, and restarts it on the same data
//! directory each time.
//!
//! `CRASH_ROUNDS` is the number of kills (default 10). `SEED` or `CRASH_SEED` chooses the
//! accounts, amounts and delays; what a kill interrupts still depends on scheduling. Checks: D1,
//! D2, S1.

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tests::bank::{self, Tally};
use tests::wait::poll_async;
use tests::{Options, Server};

const CLIENTS: u64 = 16;
/// Commits required before each kill, so that every round tests durability.
const MIN_COMMITS: u64 = 10;

fn number(name: &str, otherwise: u64) -> u64 {
    let value = std::env::var(name).ok();
    value.map_or(otherwise, |value| value.parse().expect("a number"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn random_kills_lose_no_acknowledged_commit() {
    let rounds = number("CRASH_ROUNDS", 10);
    let seed = number("CRASH_SEED", tests::seed());
    println!(
        "replay: SEED={seed} CRASH_ROUNDS={rounds} cargo test -p tests --test operations crash"
    );
    let mut random = StdRng::seed_from_u64(seed);
    let mut server = Server::start(Options::adjudicators(4));
    bank::create(&server).await.expect("the bank tables are created");
    let next = Arc::new(AtomicU64::new(1));
    let mut acknowledged = Vec::new();
    let mut conflicts = 0;
    for round in 0..rounds {
        let stop = Arc::new(AtomicBool::new(false));
        let answered = Arc::new(AtomicU64::new(0));
        let mut writers = Vec::new();
        for _ in 0..CLIENTS {
            let client = bank::connect_soon(&server).await;
            let (stop, next, answered) = (stop.clone(), next.clone(), answered.clone());
            let seed = random.random();
            writers.push(tokio::spawn(bank::write(client, seed, stop, next, answered)));
        }
        let warm = poll_async(Duration::from_secs(60), || async {
            (answered.load(Ordering::Relaxed) >= MIN_COMMITS).then_some(())
        });
        assert!(warm.await.is_some(), "round {round}: no transfers; log:\n{}", server.log());
        // This sleep only randomizes the instant of the kill.
        tokio::time::sleep(Duration::from_micros(random.random_range(0..700_000))).await;
        server.kill();
        for writer in writers {
            let tally: Tally = writer.await.expect("a writer does not panic");
            assert!(
                tally.unexpected_errors.is_empty(),
                "round {round}: {:?}",
                tally.unexpected_errors
            );
            acknowledged.extend(tally.acknowledged);
            conflicts += tally.conflicts;
        }
        server.restart();
        let found = bank::violations(&server, &acknowledged).await;
        assert!(found.is_empty(), "round {round}, seed {seed}:\n{}", found.join("\n"));
    }
    println!(
        "{rounds} kills, {} acknowledged transfers, {conflicts} conflicts",
        acknowledged.len()
    );
    assert!(server.stop().success(), "SIGTERM stops the node cleanly");
    server.restart();
    let found = bank::violations(&server, &acknowledged).await;
    assert!(found.is_empty(), "after a clean stop, seed {seed}:\n{}", found.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn sigterm_under_load_loses_no_acknowledged_commit() {
    let mut server = Server::start(Options::adjudicators(4));
    bank::create(&server).await.expect("the bank tables are created");
    let next = Arc::new(AtomicU64::new(1));
    let stop = Arc::new(AtomicBool::new(false));
    let answered = Arc::new(AtomicU64::new(0));
    let mut writers = Vec::new();
    for seed in 0..CLIENTS {
        let client = bank::connect_soon(&server).await;
        let (stop, next, answered) = (stop.clone(), next.clone(), answered.clone());
        writers.push(tokio::spawn(bank::write(client, seed, stop, next, answered)));
    }
    let warm = poll_async(Duration::from_secs(60), || async {
        (answered.load(Ordering::Relaxed) >= MIN_COMMITS).then_some(())
    });
    assert!(warm.await.is_some(), "no transfers; log:\n{}", server.log());
    let status = server.stop();
    assert!(status.success(), "SIGTERM stops the node cleanly: {status}\n{}", server.log());
    let mut acknowledged = Vec::new();
    for writer in writers {
        let tally = writer.await.expect("a writer does not panic");
        let unexpected_errors: Vec<&String> =
            tally.unexpected_errors.iter().filter(|error| !error.starts_with("57P01")).collect();
        assert!(unexpected_errors.is_empty(), "{unexpected_errors:?}");
        acknowledged.extend(tally.acknowledged);
    }
    server.restart();
    let found = bank::violations(&server, &acknowledged).await;
    assert!(found.is_empty(), "{}", found.join("\n"));
}
