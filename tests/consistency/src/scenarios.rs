//! The failure scenarios of `docs/operating/troubleshooting.md` (`--bad-days`): lasting faults,
//! each with its documented reaction.
//!
//! ```text
//!  all nodes commit ──▶ fault ──▶ the victim reacts as it should ──▶ remedy ──▶ all nodes commit
//!                         └── each healthy node commits, again and again ──┘
//! ```
//!
//! A fault is repaired only after the survivors have committed during it, so a cluster cannot pass
//! by waiting. The first fault, and every second one after it, hits the node that leads the most
//! journals. The workloads run throughout and are checked as under any other fault.

mod clocks;
mod identity;
mod outages;
pub(crate) mod probe;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use tests::wait::poll;
use tests::{Server, forming};

use crate::cluster::{Cluster, LocalNode};
use crate::nemesis::Nemesis;
use crate::network::Links;

pub(crate) use identity::SURPLUS;
pub(crate) use outages::NO_QUORUM;

/// The minimum duration of a fault during which all nodes keep running. It is long enough for
/// several Raft elections.
const LENGTH: Duration = Duration::from_secs(6);
/// How long a node may take to exit or to detect a fault, on a busy machine.
const REACTION_LIMIT: Duration = Duration::from_secs(20);

/// Injects one fault and repairs it. An error describes how the nodes misbehaved.
type Procedure = fn(&mut Scenario<'_>) -> Result<(), String>;

/// The failure scenarios. Each has its kind of fault, the function that runs it, and a description
/// of how the cluster must react.
const SCENARIOS: [(Nemesis, Procedure, &str); 16] = [
    (Nemesis::OldData, identity::old_data, "exit 6, `older than`"),
    (Nemesis::DamagedWal, outages::damaged_wal, "it waits for the intact node, and is repaired"),
    (Nemesis::Stranger, identity::stranger, "not taken for a member; exit 6, `another cluster`"),
    (Nemesis::WipedDisk, identity::wiped_disk, "it rejoins under a successor id"),
    (Nemesis::Expired, identity::expired, "shut out until renewed; at a start exit 2, `expired`"),
    (Nemesis::OneWay, outages::one_way, "the victim refuses with 57P03 or 08007"),
    (Nemesis::Bridge, outages::bridge, "the node that reaches both commits"),
    (Nemesis::LongPause, outages::long_pause, "others lead; it catches up"),
    (Nemesis::HeavyLoss, outages::heavy_loss, "it stays up and catches up"),
    (Nemesis::StalledDisk, outages::stalled_disk, "it stays up and catches up"),
    (Nemesis::Clock, clocks::small_jumps, "no client notices"),
    (Nemesis::ClockDrift, clocks::drift, "no client notices"),
    (
        Nemesis::ClockJump,
        clocks::jump,
        "exit 9, `clock`, also at a start; its time does not spread",
    ),
    (Nemesis::FullDisk, outages::full_disk, "the victim refuses with 53100; no restart"),
    (Nemesis::Surplus, identity::surplus, "they serve without a vote; decommissioned"),
    (Nemesis::NoQuorum, outages::no_quorum, "57P03 or 08007 only, until a second node is back"),
];

/// The kinds of faults (nemeses) for which a failure scenario exists.
pub fn nemeses() -> Vec<Nemesis> {
    SCENARIOS.iter().map(|(nemesis, ..)| *nemesis).collect()
}

/// Describes how the cluster must react to the fault `nemesis` in a failure scenario. Returns
/// `None` if there is no scenario for this kind of fault.
pub fn reaction(nemesis: Nemesis) -> Option<&'static str> {
    SCENARIOS.iter().find(|(one, ..)| *one == nemesis).map(|(.., reaction)| *reaction)
}

/// How well the cluster kept committing during the faults of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Availability {
    /// The number of faults that hit a node that was leading a journal.
    pub leaders_hit: u64,
    /// The duration of the slowest commit on a healthy node during a fault; `None` if no node was
    /// healthy.
    pub longest: Option<Duration>,
    /// How many times a node failed to commit while one of its links to another node was cut.
    pub stopped_ends: u64,
    /// The COMMITs that were timed while slots moved without faults, and the longest of them.
    pub commits_in_moves: u64,
    pub longest_in_moves: Duration,
}

impl Availability {
    /// Describes how soon writes resumed during the faults. Returns `None` if no commit was timed
    /// during a fault.
    pub fn summary(&self) -> Option<String> {
        if self.commits_in_moves > 0 {
            return Some(format!(
                "the longest of {} COMMITs during moves without faults took {:.3} s",
                self.commits_in_moves,
                self.longest_in_moves.as_secs_f64()
            ));
        }
        let resumed = format!("writes resumed within {:.2} s", self.longest?.as_secs_f64());
        Some(match self.stopped_ends {
            0 => resumed,
            ends => format!("{resumed}, except at {ends} ends of cut links"),
        })
    }
}

/// The state of one running scenario.
struct Scenario<'a> {
    cluster: &'a mut Cluster,
    random: &'a mut StdRng,
    availability: &'a mut Availability,
    links: Links,
    /// The index in the cluster of the victim, the node that suffers the fault. `number` is its
    /// node id.
    victim: usize,
    number: u64,
    /// Which of the fault's two variants to inject: 0 or 1. A fault with only one variant ignores
    /// it.
    form: usize,
}

/// Runs one failure scenario, and requires a healthy cluster before and after it. A scenario's
/// fault can have two variants. `turn` and `seed` select the variant.
pub(crate) fn once(
    nemesis: Nemesis,
    turn: usize,
    seed: u64,
    random: &mut StdRng,
    cluster: &mut Cluster,
    availability: &mut Availability,
) -> Result<(), String> {
    let (_, procedure, _) =
        SCENARIOS.iter().find(|(one, ..)| *one == nemesis).ok_or("not a failure scenario")?;
    let links = cluster.links().ok_or("there is one node only")?;
    all_serve(cluster).map_err(|finding| format!("before a fault: {finding}"))?;
    let (led, victim, number) = choose_victim(cluster, turn)?;
    availability.leaders_hit += u64::from(led > 0);
    // Choose one of the fault's two variants. `turn` is the number of earlier faults. Turns 0 to 3
    // get the variants 0, 1, 1, 0 or 1, 0, 0, 1, depending on the seed. So the first two turns
    // cover both variants. Turns 0 and 2, which hit a journal leader, also cover both.
    let form = (turn.div_ceil(2) + usize::from(seed.is_multiple_of(2))) % 2;
    let mut scenario = Scenario { cluster, random, availability, links, victim, number, form };
    let outcome = procedure(&mut scenario).and_then(|()| match scenario.cluster.all_run() {
        true => Ok(()),
        false => Err("a node exited unexpectedly".to_owned()),
    });
    scenario.repair();
    let recovered = all_serve(cluster).map_err(|finding| format!("afterwards: {finding}"));
    outcome.and(recovered).map_err(|finding| {
        format!("fault {turn} in form {form} on node {number}, which led {led} journals: {finding}")
    })
}

fn all_serve(cluster: &Cluster) -> Result<(), String> {
    cluster.sql_targets().iter().try_for_each(probe::await_commit)
}

/// Chooses the node that suffers the fault. The choice alternates with `turn` between the node that
/// leads the most journals and the node that leads the fewest. Returns how many journals the chosen
/// node leads, its index and its id.
fn choose_victim(cluster: &Cluster, turn: usize) -> Result<(usize, usize, u64), String> {
    let mut nodes = Vec::new();
    for (index, node) in cluster.nodes.iter().enumerate() {
        let number = node.node_id()?;
        let led = forming::leaders(&node.server).into_iter().filter(|leader| *leader == number);
        nodes.push((led.count(), index, number));
    }
    nodes.sort_unstable();
    Ok(nodes[if turn.is_multiple_of(2) { nodes.len() - 1 } else { 0 }])
}

impl Scenario<'_> {
    fn victim(&mut self) -> &mut LocalNode {
        &mut self.cluster.nodes[self.victim]
    }

    fn all_nodes(&self) -> Vec<usize> {
        (0..self.cluster.nodes.len()).collect()
    }

    /// The indexes of all nodes except the victim, the node that suffers the fault. Nodes that
    /// serve no SQL, such as a witness, come last.
    fn others(&self) -> Vec<usize> {
        let mut others = self.all_nodes();
        others.remove(self.victim);
        others.sort_by_key(|index| !self.cluster.nodes[*index].spec.serves_sql());
        others
    }

    /// A node other than the victim that serves SQL.
    fn survivor(&self) -> &LocalNode {
        &self.cluster.nodes[self.others()[0]]
    }

    /// The network links from the victim (the node that suffers the fault) to each other node, as
    /// pairs of indexes into `Network::places`.
    fn pairs(&self) -> Vec<(usize, usize)> {
        let place = |index: usize| self.cluster.nodes[index].place;
        self.others().into_iter().map(|other| (place(self.victim), place(other))).collect()
    }

    /// Runs `fault`, and requires each of the `healthy` nodes to keep committing while it runs, and
    /// to commit once more after it returns.
    fn expect_commits(
        &mut self,
        healthy: &[usize],
        fault: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let nodes = healthy.iter().filter_map(|index| self.cluster.nodes[*index].sql_target());
        let nodes: Vec<_> = nodes.collect();
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let probes: Vec<_> = nodes
                .iter()
                .map(|node| scope.spawn(|| probe::commit_until_stopped(node, &stop)))
                .collect();
            // Catch a panic, so that the probe threads are told to stop first. The thread scope
            // joins them even after a panic, and would otherwise wait forever.
            let outcome = catch_unwind(AssertUnwindSafe(|| fault(self)));
            stop.store(true, Ordering::Relaxed);
            let outcome = outcome.unwrap_or_else(|panic| resume_unwind(panic));
            let mut findings = Vec::from_iter(outcome.err());
            for probe in probes {
                match probe.join().expect("a probe does not panic") {
                    Ok(took) => {
                        self.availability.longest = self.availability.longest.max(Some(took))
                    }
                    Err(finding) => {
                        findings.push(format!("a survivor stopped committing: {finding}"))
                    }
                }
            }
            if findings.is_empty() { Ok(()) } else { Err(findings.join("; ")) }
        })
    }

    /// Calls [`Scenario::expect_commits`] for all nodes except the victim of the fault. Those nodes
    /// must keep committing while `fault` runs.
    fn expect_others_commit(
        &mut self,
        fault: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        self.expect_commits(&self.others(), fault)
    }

    /// Heals links, clocks and disks, and restarts the nodes that have exited.
    fn repair(&mut self) {
        self.links.heal();
        self.cluster.heal();
        for node in &mut self.cluster.nodes {
            if !node.server.is_running() {
                node.server.kill();
                node.server.restart();
            }
        }
    }
}

/// The expected exit of a node: its exit code, and words that one new log line must contain.
struct Exit {
    code: i32,
    words: &'static [&'static str],
}

impl Exit {
    /// Runs `cause`, and requires the node to exit with the expected code and log message. A node
    /// that does not exit is killed.
    fn follows(&self, server: &mut Server, cause: impl FnOnce(&mut Server)) -> Result<(), String> {
        let Exit { code, words } = self;
        let lines_before = server.log().lines().count();
        cause(server);
        if poll(REACTION_LIMIT, || (!server.is_running()).then_some(())).is_none() {
            server.kill();
            return Err(format!("no exit {code} with {words:?} in {REACTION_LIMIT:?}"));
        }
        let (status, log) = (server.wait_exit(), server.log());
        let has_words = |line: &str| words.iter().all(|word| line.contains(word));
        if status.code() == Some(*code) && log.lines().skip(lines_before).any(has_words) {
            return Ok(());
        }
        let last = log.lines().last().unwrap_or_default();
        Err(format!("instead of exit {code} with {words:?}, {status}: {last}"))
    }

    /// Starts the node, and requires it to exit with the expected code and log message.
    fn ends_start(&self, server: &mut Server) -> Result<(), String> {
        self.follows(server, Server::spawn).map_err(|finding| format!("at a start: {finding}"))
    }
}
