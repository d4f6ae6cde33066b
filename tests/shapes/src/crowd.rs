//! Many sessions of one careless role. The node may refuse or end any of them, but it must keep its
//! budget, answer the bystanders, and let a superuser end the rest.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_postgres::{Client, Error};

use crate::bounds::{BYSTANDER_LIMIT, MAX_MEMORY, STATEMENT_STACKS};
use crate::bystanders;
use crate::finding::{Finding, Kind, Outcome};
use crate::nodes::Nodes;
use crate::shape::{Crowd, Size};

/// The slow statements at size N, for each core, because a node's threads grow with its cores.
const SLEEPERS_PER_CORE: u64 = 30;
const SLEEPERS_MAX: u64 = 5_000;
/// The sessions that keep statements or cursors at size N, and how many bytes of text they try to
/// keep together. At size 10 N, that is twice the node's memory.
const HOARDERS: u64 = 1;
const HOARDED_BYTES: u64 = MAX_MEMORY / 5;
const ITEM_BYTES: u64 = 64 << 10;
/// The sessions stop at this much resident memory, which is a finding already.
const MEMORY_CUTOFF: u64 = MAX_MEMORY / 2 * 3;
/// The bystanders ask several times, because the slow statements take a moment to arrive.
const CHECKS: usize = 3;
const PAUSE: Duration = Duration::from_secs(1);

pub async fn run(nodes: &Nodes, crowd: Crowd, size: Size) -> Outcome {
    let (mut sleepers, mut hoarders) = (JoinSet::new(), Vec::new());
    match crowd {
        Crowd::None => return Ok(()),
        Crowd::Sleep => {
            let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
            let count = size.of(SLEEPERS_PER_CORE * cores).min(SLEEPERS_MAX);
            nodes.raise_hard_limit(count * STATEMENT_STACKS);
            for client in connect(nodes, count).await? {
                sleepers.spawn(async move { client.batch_execute("select pg_sleep(3600)").await });
            }
        }
        Crowd::Prepare | Crowd::Hold => {
            hoarders = connect(nodes, size.of(HOARDERS)).await?;
            let items = size.of(HOARDED_BYTES / ITEM_BYTES) / size.of(HOARDERS);
            try_join_all(hoarders.iter().map(|client| hoard(nodes, client, crowd, items))).await?;
        }
    }
    for _ in 0..CHECKS {
        sleep(PAUSE).await;
        bystanders::check(nodes).await?;
    }
    let ended = terminate(nodes).await;
    drop((sleepers, hoarders));
    ended
}

/// Opens up to `count` sessions: as many as the node admits.
async fn connect(nodes: &Nodes, count: u64) -> Outcome<Vec<Client>> {
    let mut clients = Vec::new();
    for _ in 0..count {
        match nodes.connect("careless").await {
            Ok(client) => clients.push(client),
            Err(error) if is_limit(&error) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(clients)
}

/// Prepares statements or declares held cursors, until the node refuses one.
async fn hoard(nodes: &Nodes, client: &Client, crowd: Crowd, items: u64) -> Outcome {
    let text = "x".repeat(ITEM_BYTES as usize);
    for item in (0..items).take_while(|_| nodes.peak_memory() < MEMORY_CUTOFF) {
        let sql = match crowd {
            Crowd::Prepare => format!("prepare kept{item} as select '{item}{text}'"),
            _ => format!(
                "declare kept{item} cursor with hold for
                 select repeat(name, {}) from ledger where id <= 8",
                ITEM_BYTES / 8 / 32
            ),
        };
        match client.batch_execute(&sql).await {
            Ok(()) => {}
            Err(error) if is_limit(&error) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Whether the node has refused the statement or ended its session.
fn is_limit(error: &Error) -> bool {
    error.code().is_none_or(|code| matches!(&code.code()[..2], "53" | "54" | "57"))
}

/// A superuser ends the role's sessions, and waits until they are gone.
async fn terminate(nodes: &Nodes) -> Outcome {
    let sql =
        "select count(pg_terminate_backend(pid)) from pg_stat_activity where usename = 'careless'";
    let begun = Instant::now();
    while bystanders::ask(nodes, "admin", sql).await? != [0] {
        if begun.elapsed() > BYSTANDER_LIMIT {
            return Err(Finding::new(
                Kind::Starvation,
                "a superuser cannot end the role's sessions",
            ));
        }
        sleep(PAUSE).await;
    }
    Ok(())
}
