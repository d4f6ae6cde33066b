//! A seeded generator of oversized arguments, for every function, operator, type and setting in
//! the catalog, and for SQL clauses, replication commands and connection strings.
//!
//! The node runs with a small `--max-memory` under a hard memory limit. Any result and any error is
//! acceptable. These are findings:
//!
//! - the node dies, or a session ends with an internal error;
//! - the node's memory passes `--max-memory` by more than 15%;
//! - a statement uses far more CPU time than its `statement_timeout`, or never ends;
//! - another session gets no answer meanwhile.
//!
//! There are too many combinations to send each at full size. So each is first sent at 32 KiB, and
//! those that cost the node the most CPU time are then sent at full size. If a limit refuses that
//! size, smaller ones follow, which reach the code behind the limit.
//!
//! | module | contents |
//! | --- | --- |
//! | `patterns` | the texts, and the values of each type |
//! | `targets` | what is called, read from the catalog |
//! | `clauses` | statements with one long part |
//! | [`files`] | files that must not be read, and a publisher that makes a node open them |
//! | [`subject`] | the node, and the measurements that judge a statement |

mod clauses;
pub mod files;
mod patterns;
mod session;
pub mod subject;
mod targets;

use std::collections::HashSet;
use std::fmt;
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use self::files::Files;
use self::subject::{Outcome, Subject, Violation};
use self::targets::{Probe, Target};

const SCREENING_BYTES: usize = 32 << 10;
/// A probe is not sent at full size if it costs less CPU time than this, beyond the cost of the
/// usual arguments. At 8 ns a byte, a statement can neither fill memory nor overrun by much.
const NEGLIGIBLE: Duration = Duration::from_nanos(8 * SCREENING_BYTES as u64);
/// The size of a probe is divided by this each time that a limit refuses it.
const SIZE_STEP: usize = 8;
/// How many of the costliest probes of an argument are sent at full size, each with another
/// SQLSTATE. If there are fewer, one is added at random.
const COSTLIEST: usize = 2;

/// What to run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// Stops after this many targets.
    pub count: Option<usize>,
    /// Repeats with the following seeds until this much time has passed.
    pub duration: Option<Duration>,
    /// Only the targets whose names contain one of these texts; all if it is empty.
    pub only: Vec<String>,
    /// Only the probe with this number, which is then always sent at full size.
    pub probe: Option<usize>,
    /// Multiplies the time limits, for a debug build.
    pub slowdown: u32,
}

impl Plan {
    /// One pass over all targets, for a release build.
    pub fn new(seed: u64) -> Plan {
        Plan { seed, count: None, duration: None, only: Vec::new(), probe: None, slowdown: 1 }
    }
}

#[derive(Debug)]
pub struct Finding {
    pub target: String,
    pub arguments: String,
    pub violation: Violation,
    pub replay: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Finding { target, arguments, violation, replay } = self;
        write!(out, "{target} with {arguments}: {violation}\n    replay: {replay}")
    }
}

#[derive(Debug, Default)]
pub struct Report {
    pub targets: usize,
    pub statements: usize,
    /// The statements that were larger than the screening size.
    pub large_statements: usize,
    pub findings: Vec<Finding>,
}

/// Runs the plan on a new node, and prints each finding as it is made.
pub fn run(plan: &Plan) -> Report {
    let begun = Instant::now();
    let files = Files::new();
    let mut subject = Subject::start(plan.slowdown);
    let mut targets = targets::all(&mut subject, &files);
    targets.retain(|target| {
        plan.only.is_empty() || plan.only.iter().any(|part| target.name.contains(part))
    });
    assert!(!targets.is_empty(), "no target matches {:?}", plan.only);
    println!("{} targets", targets.len());
    let mut search = Search { plan, seed: plan.seed, subject, report: Report::default() };
    loop {
        targets.shuffle(&mut StdRng::seed_from_u64(search.seed));
        for target in &mut targets {
            let is_late = plan.duration.is_some_and(|limit| begun.elapsed() > limit);
            if is_late || plan.count == Some(search.report.targets) {
                return search.report;
            }
            search.explore(target);
        }
        if plan.duration.is_none() {
            return search.report;
        }
        search.seed = search.seed.wrapping_add(1);
    }
}

struct Search<'a> {
    plan: &'a Plan,
    seed: u64,
    subject: Subject,
    report: Report,
}

/// A finding was recorded, and the node was restarted.
struct Found;

impl Search<'_> {
    fn explore(&mut self, target: &mut Target) {
        self.report.targets += 1;
        let Ok(Some(usual_cost)) = self.find_usual_arguments(target) else { return };
        // A target's probes depend only on its name and the seed, so that it can be replayed alone.
        let mix = |hash: u64, byte: u8| hash.wrapping_mul(131).wrapping_add(byte.into());
        let mut random = StdRng::seed_from_u64(target.name.bytes().fold(self.seed, mix));
        for probes in target.probes(&mut random) {
            // One finding for each argument is enough, since each costs a restart.
            let _: Result<(), Found> = match self.plan.probe {
                Some(number) => probes
                    .iter()
                    .filter(|probe| probe.number == number)
                    .try_for_each(|probe| self.enlarge(target, probe)),
                None => self.screen(target, &probes, usual_cost, &mut random),
            };
        }
    }

    /// Looks for small arguments with which the call succeeds, so that an oversized argument is not
    /// hidden by an error about another. Returns their cost, or `None` if there is no such call.
    fn find_usual_arguments(&mut self, target: &mut Target) -> Result<Option<Duration>, Found> {
        let usual = Probe::usual();
        let first = self.send(target, &usual, 0)?;
        if target.is_uncallable(&first.sqlstate) {
            return Ok(None);
        }
        if !first.sqlstate.is_empty() {
            'search: for place in target.text_arguments() {
                for word in patterns::WORDS {
                    let before = target.replace_usual(place, word);
                    if self.send(target, &usual, 0)?.sqlstate.is_empty() {
                        break 'search;
                    }
                    target.replace_usual(place, &before);
                }
            }
        }
        Ok(Some(self.send(target, &usual, 0)?.cpu.min(first.cpu)))
    }

    fn screen(
        &mut self,
        target: &Target,
        probes: &[Probe],
        usual_cost: Duration,
        random: &mut StdRng,
    ) -> Result<(), Found> {
        let mut costly = Vec::new();
        for probe in probes {
            let outcome = self.send(target, probe, SCREENING_BYTES)?;
            if probe.grows() && (probes.len() == 1 || outcome.cpu > usual_cost + NEGLIGIBLE) {
                costly.push((probe, outcome));
            }
        }
        costly.sort_by_key(|(_, outcome)| std::cmp::Reverse(outcome.cpu));
        let mut states = HashSet::new();
        let distinct = costly.iter().filter(|(_, outcome)| states.insert(&outcome.sqlstate));
        let mut chosen: Vec<_> = distinct.take(COSTLIEST).collect();
        let other = costly.choose(random).filter(|_| chosen.len() < COSTLIEST);
        chosen
            .extend(other.filter(|other| chosen.iter().all(|one| one.0.number != other.0.number)));
        for (probe, outcome) in chosen {
            // The first measurement may have included the node's background work.
            let is_costly = probes.len() == 1
                || outcome.is_refused_by_limit()
                || self.send(target, probe, SCREENING_BYTES)?.cpu > usual_cost + NEGLIGIBLE;
            if is_costly {
                self.enlarge(target, probe)?;
            }
        }
        Ok(())
    }

    fn enlarge(&mut self, target: &Target, probe: &Probe) -> Result<(), Found> {
        let mut bytes = target.largest_bytes(probe);
        while self.send(target, probe, bytes)?.is_refused_by_limit() {
            bytes /= SIZE_STEP;
            if bytes <= SCREENING_BYTES || !probe.grows() {
                break;
            }
        }
        Ok(())
    }

    fn send(&mut self, target: &Target, probe: &Probe, bytes: usize) -> Result<Outcome, Found> {
        let request = target.request(probe, bytes);
        self.report.statements += 1;
        let outcome = if bytes > SCREENING_BYTES {
            self.report.large_statements += 1;
            self.subject.judge_patiently(&request)
        } else {
            self.subject.judge(&request)
        };
        outcome.map_err(|violation| {
            let replay = format!(
                "cargo run -p tests --example oversized -- --seed {} --slowdown {} --only '{}' \
                 --probe {}",
                self.seed,
                self.plan.slowdown,
                target.name.replace('\'', r"'\''"),
                probe.number
            );
            let arguments = format!("{} at {bytes} bytes", target.describe(probe));
            let finding = Finding { target: target.name.clone(), arguments, violation, replay };
            println!("{finding}");
            self.report.findings.push(finding);
            Found
        })
    }
}
