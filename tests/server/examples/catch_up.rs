//! Measures how long a restarted node takes to serve again. Three nodes run on this machine;
//! clients write on two of them while the third is down for the given number of minutes.
//!
//! ```sh
//! cargo build --release --package node
//! QUORATE_BIN=$PWD/target/release/quorate cargo run --package tests --example catch_up -- 10
//! ```

#![expect(clippy::print_stdout, reason = "the figures are what it is for")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tests::bank::{self, Load};
use tests::{Options, forming};

#[tokio::main]
async fn main() {
    let minutes = std::env::args().nth(1).map(|minutes| minutes.parse());
    let minutes: u64 = minutes.and_then(Result::ok).expect("usage: catch_up MINUTES");
    let mut servers = forming::nodes(3, &Options::adjudicators(4));
    bank::create(&servers[0]).await.expect("the bank tables are created");
    let next = Arc::new(AtomicU64::new(1));
    let load = Load::start(&[&servers[0], &servers[1]], &next).await;
    servers[2].kill();
    for minute in 1..=minutes {
        tokio::time::sleep(Duration::from_secs(60)).await;
        println!("{minute} min: {} transfers begun", next.load(Ordering::Relaxed));
    }
    let begun = Instant::now();
    servers[2].restart();
    println!("ready after {:.1} s", begun.elapsed().as_secs_f64());
    // A client of the restarted node must see every earlier commit. So the node has caught up once
    // its own clients complete bank transfers.
    let own = Load::start(&[&servers[2]], &next).await;
    own.progress("on the restarted node", &[&servers[2]]).await;
    println!("thirty transfers on it after {:.1} s", begun.elapsed().as_secs_f64());
    let mut acknowledged = load.end_without_errors().await;
    acknowledged.extend(own.end_without_errors().await);
    for server in &servers {
        let found = bank::violations(server, &acknowledged).await;
        assert!(found.is_empty(), "{}", found.join("\n"));
    }
    println!("{} transfers acknowledged, none lost", acknowledged.len());
}
