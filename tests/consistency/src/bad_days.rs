//! The bad days of `docs/operating/troubleshooting.md`: faults that last, each with the reaction that an operator is promised.
//!
//! ```text
//!  all nodes commit ──▶ fault ──▶ the victim reacts as it should ──▶ remedy ──▶ all nodes commit
//!                         └── each healthy node commits, again and again ──┘
//! ```
//!
//! A fault is not lifted before the survivors have committed under it, so a cluster cannot pass by sitting it out. The first
//! victim, and every other one from there, is the node that leads most journals. The workloads run meanwhile and are judged as
//! under any nemesis.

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

use crate::cluster::{Cluster, Own};
use crate::nemesis::Nemesis;
use crate::network::Ways;

pub(crate) use identity::SURPLUS;
pub(crate) use outages::NO_QUORUM;

/// A fault that ends nobody lasts so long at least: several elections.
const LENGTH: Duration = Duration::from_secs(6);
/// For a node to end or to notice something, on a busy machine.
const REACTION_LIMIT: Duration = Duration::from_secs(20);

/// One fault with its remedy; the error is what the nodes did wrong.
type Course = fn(&mut Day<'_>) -> Result<(), String>;

/// Each bad day, what it does, and the reaction that it insists on.
const DAYS: [(Nemesis, Course, &str); 15] = [
    (Nemesis::OldData, identity::old_data, "exit 6, `older than`"),
    (Nemesis::Stranger, identity::stranger, "not taken for a member; exit 6, `another cluster`"),
    (Nemesis::WipedDisk, identity::wiped_disk, "it rejoins under a successor id"),
    (Nemesis::Expired, identity::expired, "shut out until renewed; at a start exit 2, `expired`"),
    (Nemesis::OneWay, outages::one_way, "the victim refuses with 57P03 or 08007"),
    (Nemesis::Bridge, outages::bridge, "the node that hears both commits"),
    (Nemesis::LongPause, outages::long_pause, "others lead; it catches up"),
    (Nemesis::HeavyLoss, outages::heavy_loss, "it stays up and catches up"),
    (Nemesis::StalledDisk, outages::stalled_disk, "it stays up and catches up"),
    (Nemesis::Clock, clocks::small_jumps, "no client notices"),
    (Nemesis::ClockDrift, clocks::drift, "no client notices"),
    (Nemesis::ClockJump, clocks::jump, "exit 9, `clock`, also at a start; no time of it spreads"),
    (Nemesis::FullDisk, outages::full_disk, "the victim refuses with 53100; no restart"),
    (Nemesis::Surplus, identity::surplus, "they serve without a vote; decommissioned"),
    (Nemesis::NoQuorum, outages::no_quorum, "57P03 or 08007 only, until a second node is back"),
];

/// All of them, in the order of their table.
pub fn nemeses() -> Vec<Nemesis> {
    DAYS.iter().map(|(nemesis, ..)| *nemesis).collect()
}

/// What a valid run under this nemesis has seen the nodes do; none if it is no bad day.
pub fn reaction(nemesis: Nemesis) -> Option<&'static str> {
    DAYS.iter().find(|(one, ..)| *one == nemesis).map(|(.., reaction)| *reaction)
}

/// How the cluster got through the faults of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Survival {
    /// Faults whose victim led a journal.
    pub leaders_hit: u64,
    /// The longest that a healthy node took for a commit under a fault; none if none was healthy.
    pub longest: Option<Duration>,
    /// Ends of cut links that did not commit during the cut.
    pub stopped_ends: u64,
}

impl Survival {
    /// `None` unless some node committed under a lasting fault.
    pub fn summary(&self) -> Option<String> {
        let resumed = format!("writes resumed within {:.2} s", self.longest?.as_secs_f64());
        Some(match self.stopped_ends {
            0 => resumed,
            ends => format!("{resumed}, except at {ends} ends of cut links"),
        })
    }
}

/// One fault at work.
struct Day<'a> {
    cluster: &'a mut Cluster,
    random: &'a mut StdRng,
    survival: &'a mut Survival,
    ways: Ways,
    /// Which of the cluster's nodes, and the number that it has there.
    victim: usize,
    number: u64,
    /// Which of its two forms a fault takes, if it has two.
    form: usize,
}

/// One fault from a healthy cluster to a healthy cluster. The seed says with which of its forms a run begins.
pub(crate) fn once(
    nemesis: Nemesis,
    turn: usize,
    seed: u64,
    random: &mut StdRng,
    cluster: &mut Cluster,
    survival: &mut Survival,
) -> Result<(), String> {
    let (_, course, _) = DAYS.iter().find(|(one, ..)| *one == nemesis).ok_or("not a bad day")?;
    let ways = cluster.ways().ok_or("there is one node only")?;
    all_serve(cluster).map_err(|finding| format!("before a fault: {finding}"))?;
    let (led, victim, number) = choose_victim(cluster, turn)?;
    survival.leaders_hit += u64::from(led > 0);
    // Two turns have both forms, three have both on a leader.
    let form = (turn.div_ceil(2) + usize::from(seed.is_multiple_of(2))) % 2;
    let mut day = Day { cluster, random, survival, ways, victim, number, form };
    let outcome = course(&mut day).and_then(|()| match day.cluster.all_run() {
        true => Ok(()),
        false => Err("a node ended that should have gone on".to_owned()),
    });
    day.mend();
    let recovered = all_serve(cluster).map_err(|finding| format!("afterwards: {finding}"));
    outcome.and(recovered).map_err(|finding| {
        format!("fault {turn} in form {form} on node {number}, which led {led} journals: {finding}")
    })
}

fn all_serve(cluster: &Cluster) -> Result<(), String> {
    cluster.entrances().iter().try_for_each(probe::serves)
}

/// Who leads most journals or fewest, in turn: how many, its index, its number.
fn choose_victim(cluster: &Cluster, turn: usize) -> Result<(usize, usize, u64), String> {
    let mut nodes = Vec::new();
    for (index, own) in cluster.own.iter().enumerate() {
        let number = own.number()?;
        let led = forming::leaders(&own.server).into_iter().filter(|leader| *leader == number);
        nodes.push((led.count(), index, number));
    }
    nodes.sort_unstable();
    Ok(nodes[if turn.is_multiple_of(2) { nodes.len() - 1 } else { 0 }])
}

impl Day<'_> {
    fn victim(&mut self) -> &mut Own {
        &mut self.cluster.own[self.victim]
    }

    fn everybody(&self) -> Vec<usize> {
        (0..self.cluster.own.len()).collect()
    }

    /// All but the victim, a witness last.
    fn others(&self) -> Vec<usize> {
        let mut others = self.everybody();
        others.remove(self.victim);
        others.sort_by_key(|index| !self.cluster.own[*index].seat.serves_sql());
        others
    }

    /// One of the others, which has clients.
    fn survivor(&self) -> &Own {
        &self.cluster.own[self.others()[0]]
    }

    /// The places of the victim and of each other node.
    fn pairs(&self) -> Vec<(usize, usize)> {
        let place = |index: usize| self.cluster.own[index].place;
        self.others().into_iter().map(|other| (place(self.victim), place(other))).collect()
    }

    /// These nodes have to commit all through the fault, and once more in the state that it leaves.
    fn go_on(
        &mut self,
        healthy: &[usize],
        fault: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let nodes = healthy.iter().filter_map(|index| self.cluster.own[*index].entrance());
        let nodes: Vec<_> = nodes.collect();
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let probes: Vec<_> =
                nodes.iter().map(|node| scope.spawn(|| probe::goes_on(node, &stop))).collect();
            // The scope waits for the probes, after a panic too.
            let outcome = catch_unwind(AssertUnwindSafe(|| fault(self)));
            stop.store(true, Ordering::Relaxed);
            let outcome = outcome.unwrap_or_else(|panic| resume_unwind(panic));
            let mut findings = Vec::from_iter(outcome.err());
            for probe in probes {
                match probe.join().expect("a probe does not panic") {
                    Ok(took) => self.survival.longest = self.survival.longest.max(Some(took)),
                    Err(finding) => findings.push(format!("a survivor does not go on: {finding}")),
                }
            }
            if findings.is_empty() { Ok(()) } else { Err(findings.join("; ")) }
        })
    }

    /// [`Day::go_on`] for all but the victim.
    fn others_go_on(
        &mut self,
        fault: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        self.go_on(&self.others(), fault)
    }

    /// Ways, clocks and disks are as they should be, and whoever has ended runs again.
    fn mend(&mut self) {
        self.ways.heal();
        self.cluster.heal();
        for own in &mut self.cluster.own {
            if !own.server.is_running() {
                own.server.kill();
                own.server.restart();
            }
        }
    }
}

/// How a node has to end: its exit code, and what one line of its last words has in it.
struct Exit {
    code: i32,
    words: &'static [&'static str],
}

impl Exit {
    /// The cause has to end the node in this way. If it does not end, it is killed.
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

    /// A start of the node has to end in this way.
    fn ends_start(&self, server: &mut Server) -> Result<(), String> {
        self.follows(server, Server::spawn).map_err(|finding| format!("at a start: {finding}"))
    }
}
