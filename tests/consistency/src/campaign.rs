//! A campaign is a series of test runs: one for every kind of fault (nemesis) on every cluster
//! layout. Different layouts are tested concurrently, because a cluster under faults mostly waits.
//! The runs on one layout are sequential.
//!
//! If a run is invalid or panics, its histories and node logs are kept and the campaign continues.
#![expect(clippy::print_stdout, reason = "progress is the program's output")]

use std::any::Any;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::concurrency::Concurrency;
use crate::layout::Layout;
use crate::nemesis::Nemesis;
use crate::network::Wiring;
use crate::progress::Length;
use crate::run::{Plan, run};
use crate::scaling::ScalingPlan;
use crate::scenarios::Availability;
use crate::summary;
use crate::verdict::{Report, name};
use crate::workload::Workload;

/// The settings of a campaign, a series of test runs over cluster layouts and kinds of faults.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// The clusters to start.
    pub layouts: Vec<Layout>,
    /// The nodes of an existing cluster. If set, `layouts` is ignored.
    pub nodes: Vec<SocketAddr>,
    pub nemeses: Vec<Nemesis>,
    /// If set, the nemeses run as failure scenarios (`--bad-days`) on this kind of network.
    pub bad_days: Option<Wiring>,
    /// Groups of workloads. The workloads within one group run concurrently.
    pub groups: Vec<Vec<Workload>>,
    pub concurrency: Concurrency,
    /// Whether the nodes run with all shortcuts disabled.
    pub no_shortcuts: bool,
    pub time: Duration,
    pub clients: usize,
    /// The minimum time between two faults.
    pub pause: Duration,
    /// The number of switchovers that a run with the switchover nemesis makes before it ends.
    pub switchovers: u64,
    pub seed: u64,
    /// The directory for the report, histories and logs.
    pub folder: PathBuf,
    /// Whether to keep the transaction histories of valid runs too, not only those of invalid runs.
    pub histories: bool,
}

/// The result of one run.
pub struct Entry {
    pub layout: Option<Layout>,
    pub nemesis: Nemesis,
    pub is_valid: bool,
    pub transactions: u64,
    pub faults: u64,
    pub availability: Availability,
    /// This run's part of the HTML report.
    pub section: html_report::Section,
}

/// The results of the test runs that have finished so far, on all cluster layouts.
struct Results {
    begun: Instant,
    entries: Vec<Entry>,
    /// The number of runs per layout.
    total: usize,
}

pub fn layout_name(layout: Option<Layout>) -> String {
    layout.map_or_else(|| "nodes".to_owned(), name)
}

impl Campaign {
    /// Runs the campaign on all layouts. Returns whether every test run was valid.
    pub fn run(&self) -> bool {
        let layouts: Vec<Option<Layout>> = match self.nodes.is_empty() {
            true => self.layouts.iter().copied().map(Some).collect(),
            false => vec![None],
        };
        let runs = |layout| self.possible(layout).len() * self.groups.len();
        let total = layouts.iter().map(|layout| runs(*layout)).max().unwrap_or(0);
        let begun = Instant::now();
        let results = Mutex::new(Results { begun, entries: Vec::new(), total });
        std::thread::scope(|scope| {
            for layout in &layouts {
                scope.spawn(|| self.run_on(*layout, &results));
            }
        });
        let results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
        let table = match self.bad_days {
            Some(wiring) => summary::bad_days(&results.entries, self, wiring),
            None => summary::table(&results.entries, &layouts),
        };
        println!("\n{table}");
        println!("report: {}", self.folder.join("report.html").display());
        !results.entries.is_empty() && results.entries.iter().all(|entry| entry.is_valid)
    }

    fn possible(&self, layout: Option<Layout>) -> Vec<Nemesis> {
        let is_possible = |nemesis: &Nemesis| nemesis.missing(layout).is_none();
        self.nemeses.iter().copied().filter(is_possible).collect()
    }

    fn run_on(&self, layout: Option<Layout>, results: &Mutex<Results>) {
        for nemesis in &self.nemeses {
            if let Some(reason) = nemesis.missing(layout) {
                println!("{} × {}: left out, {reason}", layout_name(layout), name(*nemesis));
            }
        }
        let mut seed = self.seed;
        for nemesis in self.possible(layout) {
            for workloads in &self.groups {
                let Campaign { concurrency, time, clients, pause, .. } = *self;
                let (workloads, length) = (workloads.clone(), Length::Time(time));
                let plan = Plan { workloads, nemesis, concurrency, length, clients, pause, seed };
                let begun = Instant::now();
                // Each run has its own thread, because it may panic or enter a network namespace.
                let outcome =
                    std::thread::scope(|scope| scope.spawn(|| self.one(layout, &plan)).join());
                let entry = outcome.unwrap_or_else(|panic| broken(layout, nemesis, &*panic));
                self.note(entry, begun.elapsed(), results);
                seed += 1;
            }
        }
    }

    fn one(&self, layout: Option<Layout>, plan: &Plan) -> Entry {
        let cluster = match (layout, self.bad_days) {
            (Some(layout), Some(wiring)) => Cluster::for_scenarios(layout, plan.nemesis, wiring),
            (Some(layout), None) if plan.nemesis == Nemesis::Switchover => {
                Cluster::for_switchovers(layout, self.switchovers)
            }
            (Some(_), None) if plan.nemesis == Nemesis::Scale => {
                Cluster::for_scaling(ScalingPlan { nodes: 9, calm_rounds: 1, rounds_with_kills: 1 })
            }
            (Some(layout), None) if self.no_shortcuts => {
                Cluster::without_shortcuts(layout, plan.nemesis)
            }
            (Some(layout), None) => Cluster::start(layout, plan.nemesis),
            (None, _) => Cluster::foreign(&self.nodes),
        };
        let (mut report, cluster) = run(plan, cluster);
        if self.histories || !report.is_valid() {
            report.findings.extend(self.keep(layout, &report, &cluster).err());
        }
        let has_figures = plan.nemesis.cuts_links() || plan.concurrency != Concurrency::Optimistic;
        if !report.is_valid() || has_figures || cluster.pair.is_some() || cluster.scaling.is_some()
        {
            println!("{report}");
        }
        Entry {
            layout,
            nemesis: plan.nemesis,
            is_valid: report.is_valid(),
            transactions: report.transactions(),
            faults: report.faults.0,
            availability: report.availability,
            section: summary::section(&layout_name(layout), &report),
        }
    }

    fn keep(
        &self,
        layout: Option<Layout>,
        report: &Report,
        cluster: &Cluster,
    ) -> Result<(), String> {
        let run = format!("{}-{}-{}", layout_name(layout), name(report.nemesis), report.seed);
        let folder = self.folder.join(run);
        let written = report.keep_histories(&folder).and_then(|()| {
            let logs = cluster.logs().into_iter().enumerate();
            logs.into_iter().try_for_each(|(index, log)| {
                std::fs::write(folder.join(format!("node-{}.log", index + 1)), log)
            })
        });
        written.map_err(|error| format!("{}: {error}", folder.display()))
    }

    /// Records a finished run, prints the progress and rewrites the report.
    fn note(&self, entry: Entry, took: Duration, results: &Mutex<Results>) {
        let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
        let layout = entry.layout;
        results.entries.push(entry);
        let done = results.entries.iter().filter(|entry| entry.layout == layout).count();
        let each = results.begun.elapsed() / u32::try_from(done).unwrap_or(u32::MAX);
        let left = each * u32::try_from(results.total.saturating_sub(done)).unwrap_or(0);
        if let Some(entry) = results.entries.last() {
            println!(
                "{done:>3} of {}, {:>2} min left │ {} × {}: {}, {} transactions, {} faults, {} s",
                results.total,
                left.as_secs().div_ceil(60),
                layout_name(layout),
                name(entry.nemesis),
                if entry.is_valid { "valid" } else { "NOT VALID" },
                entry.transactions,
                entry.faults,
                took.as_secs()
            );
        }
        let path = self.folder.join("report.html");
        let text = summary::page(&results.entries, self);
        let written =
            std::fs::create_dir_all(&self.folder).and_then(|()| std::fs::write(&path, text));
        if let Err(error) = written {
            println!("{}: {error}", path.display());
        }
    }
}

/// The entry for a run that panicked, for example because a node did not start.
fn broken(layout: Option<Layout>, nemesis: Nemesis, panic: &(dyn Any + Send)) -> Entry {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
    println!("{} × {}: {text}", layout_name(layout), name(nemesis));
    let section = summary::broken(&layout_name(layout), nemesis, text);
    let availability = Availability::default();
    Entry { layout, nemesis, is_valid: false, transactions: 0, faults: 0, availability, section }
}
