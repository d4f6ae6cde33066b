//! A primary and a standby behind `quorate endpoint`, and switchovers between them.
//!
//! Clients know only the endpoint's writer address, so the checkers judge both clusters as one database. A switchover counts
//! only once the new primary has committed clients' writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tests::endpoint::Endpoint;
use tests::server::http_get;
use tests::wait::poll;
use tests::{Options, Server, command, forming};

use crate::cluster::{Cluster, Own};
use crate::faults::Faults;
use crate::layout::{Layout, Seat};
use crate::nemesis::Nemesis;

const WRITES_PER_EPOCH: u64 = 10;
const WRITES_LIMIT: Duration = Duration::from_secs(60);
const WRITES_METRIC: &str = "quorate_txn_total{type=\"rw\",outcome=\"committed\"} ";

/// The first half of the cluster's nodes is the first primary, and the second half its standby.
pub(crate) struct Pair {
    pub(crate) endpoint: Endpoint,
    /// Clients go on until this is zero.
    pub(crate) remaining: Arc<AtomicU64>,
    done: usize,
}

fn form(seats: &[Seat], founding: &[&str]) -> Vec<Server> {
    let options = |(place, seat): (usize, &Seat)| {
        let options = Options { more: seat.options(), ..Nemesis::Switchover.options(place) };
        if place == 0 { options.with(founding) } else { options }
    };
    forming::nodes_of(seats.iter().enumerate().map(options).collect(), None)
}

impl Cluster {
    /// Two clusters of this layout, without delays, that switch over `count` times.
    pub fn for_switchovers(layout: Layout, count: u64) -> Cluster {
        let (seats, folder) = (layout.seats(), tempfile::tempdir().expect("a directory"));
        let mut servers = form(seats, &[]);
        servers.extend(form(seats, &["--standby-of", &servers[0].node_address().to_string()]));
        let endpoint = Endpoint::start(&servers[0]);
        let own = |(place, server): (usize, Server)| Own {
            server: Box::new(server),
            faults: Faults::new(folder.path(), place),
            seat: seats[place % seats.len()],
            place,
            disk: None,
        };
        let mut cluster = Cluster::foreign(&[]);
        cluster.own = servers.into_iter().enumerate().map(own).collect();
        cluster.pair = Some(Pair { endpoint, remaining: Arc::new(count.into()), done: 0 });
        cluster.folder = Some(folder);
        cluster
    }

    /// False if all switchovers have been made.
    pub(crate) fn switch_over(&mut self) -> Result<bool, String> {
        let pair = self.pair.as_mut().ok_or("switchovers need a standby")?;
        if pair.remaining.load(Ordering::Relaxed) == 0 {
            return Ok(false);
        }
        let (first, second) = self.own.split_at(self.own.len() / 2);
        let standby = if pair.done % 2 == 0 { second } else { first };
        let serving = standby.iter().filter(|own| own.seat.serves_sql());
        let serving: Vec<&Server> = serving.map(|own| &*own.server).collect();
        let before = writes(&serving);
        // Each of the standby's nodes gets the command in turn.
        let node = serving[pair.done / 2 % serving.len()];
        let finished = command::run(&node.data_directory(), &["cluster", "switchover", "--json"]);
        pair.done += 1;
        let is_done = finished.code == Some(0) && finished.stdout.contains("\"done\"");
        let has_written = || (writes(&serving) >= before + WRITES_PER_EPOCH).then_some(());
        if is_done && poll(WRITES_LIMIT, has_written).is_some() {
            pair.remaining.fetch_sub(1, Ordering::Relaxed);
            return Ok(true);
        }
        pair.remaining.store(0, Ordering::Relaxed);
        let what = if is_done { "was followed by too few writes" } else { "failed" };
        Err(format!("switchover {} {what}: {finished:?}", pair.done))
    }
}

fn writes(nodes: &[&Server]) -> u64 {
    let of_node = |node: &&Server| {
        let (_, metrics) = http_get(node.http_address(), "/metrics").ok()?;
        metrics.lines().find_map(|line| line.strip_prefix(WRITES_METRIC)?.parse::<u64>().ok())
    };
    nodes.iter().filter_map(of_node).sum()
}
