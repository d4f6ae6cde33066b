//! Runs one shape on new nodes at size N, and on new nodes again at size 10 N.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{sleep, timeout};

use crate::bounds::{MAX_MEMORY, MEMORY_FACTOR, MIB, STEP_LIMIT};
use crate::costs::{self, Measurement};
use crate::finding::{Finding, Kind, Outcome};
use crate::nodes::{Nodes, connect};
use crate::operations::{OPERATIONS, Operations};
use crate::readers::Readers;
use crate::shape::{Change, Crowd, Shape, Size};
use crate::writes::{Step, Writer};
use crate::{Setup, bystanders, crowd, space};

/// A node's connections close a moment before its process has ended.
const EXIT_PAUSE: Duration = Duration::from_secs(2);

/// What was seen at one size.
#[derive(Default)]
pub struct Observed {
    pub findings: Vec<Finding>,
    pub measurements: Vec<Measurement>,
    pub peak_memory: u64,
    /// The peak that was last reported. A later step is reported if it adds a tenth.
    reported_memory: u64,
}

/// What was seen at both sizes.
pub struct Report {
    pub findings: Vec<Finding>,
    pub small: Observed,
    pub large: Observed,
}

pub async fn run(setup: &Setup, shape: Shape) -> Report {
    let mut small = run_size(setup, shape, Size { percent: setup.percent, scale: 1 }).await;
    let mut large = run_size(setup, shape, Size { percent: setup.percent, scale: 10 }).await;
    let mut findings: Vec<_> = small.findings.drain(..).map(|found| found.at("N")).collect();
    findings.extend(large.findings.drain(..).map(|found| found.at("10 N")));
    let mut growth = costs::compare(&small.measurements, &large.measurements);
    // CPU time also depends on what else the machine does, so its growth must show twice.
    if let [cpu @ Some(_), None, None] = &mut growth {
        let again = |scale| run_size(setup, shape, Size { percent: setup.percent, scale });
        let (small, large) = (again(1).await, again(10).await);
        [*cpu, _, _] = costs::compare(&small.measurements, &large.measurements);
    }
    findings.extend(growth.into_iter().flatten());
    Report { findings, small, large }
}

async fn run_size(setup: &Setup, shape: Shape, size: Size) -> Observed {
    let mut seen = Observed::default();
    let steps = async {
        let mut nodes = start(setup, shape, &mut seen).await?;
        let written = write(&mut nodes, shape, size, &mut seen).await;
        let is_spoiled = written.is_err() || seen.reported_memory > 0;
        seen.findings.extend(written.err());
        if shape.crowd == Crowd::None {
            return Ok(());
        }
        // The crowd must not get the blame for what the writes have done.
        if is_spoiled {
            drop(nodes);
            seen.reported_memory = 0;
            nodes = start(setup, shape, &mut seen).await?;
        }
        let outcome = limited(crowd::run(&nodes, shape.crowd, size)).await;
        seen.end_step("crowd", &mut nodes, outcome).await
    };
    // The launcher panics if a node does not start.
    let outcome = AssertUnwindSafe(steps).catch_unwind().await;
    let panicked = |_| Err(Finding::new(Kind::Failure, "the run has panicked, as printed above"));
    seen.findings.extend(outcome.unwrap_or_else(panicked).err());
    seen
}

async fn start(setup: &Setup, shape: Shape, seen: &mut Observed) -> Outcome<Nodes> {
    let mut nodes = Nodes::start(setup, shape.has_slow_disk);
    let outcome =
        limited(async { bystanders::prepare(&nodes.connect("admin").await?).await }).await;
    seen.end_step("start", &mut nodes, outcome).await?;
    Ok(nodes)
}

/// Writes beside idle readers and a bystander, and checks the rows and the disk space.
async fn write(nodes: &mut Nodes, shape: Shape, size: Size, seen: &mut Observed) -> Outcome {
    let mut writer = Writer::new(nodes.connect("admin").await?, shape, size);
    let mut readers = Readers::new(shape, size);
    let at_start = nodes.work()?;
    let steps = [
        shape.has_many_tables.then_some(("many tables", Step::Tables)),
        Some(("load", Step::Load)),
        Some(("second wave", Step::SecondWave)),
        (shape.change != Change::None).then_some(("change", Step::Change)),
    ];
    for (name, step) in steps.into_iter().flatten() {
        let outcome = limited(async {
            if matches!(step, Step::SecondWave) {
                readers.take_snapshot(nodes, || writer.questions()).await?;
            }
            tokio::select! {
                outcome = writer.run(step) => outcome,
                finding = readers.keep_opening(nodes) => Err(finding),
                finding = bystanders::keep_visiting(nodes) => Err(finding),
            }
        })
        .await;
        seen.end_step(name, nodes, outcome).await?;
        if !writer.has_retried() {
            let (work, floor) = (nodes.work()? - at_start, writer.floor());
            seen.measurements.push(Measurement { step: name, work, floor });
        }
    }
    seen.end_step("idle readers", nodes, limited(readers.finish()).await).await?;
    if shape.is_killed {
        let outcome = nodes.kill_and_restart();
        seen.reported_memory = 0;
        seen.end_step("restart", nodes, outcome).await?;
    }
    let questions = writer.questions();
    let outcome = limited(async {
        for server in &nodes.servers {
            questions.ask(&connect(server, "admin").await?).await?;
        }
        Ok(())
    })
    .await;
    seen.end_step("counts and sums", nodes, outcome).await?;
    if shape.has_operations {
        let mut operations = Operations::new(nodes.connect("admin").await?, shape, size);
        for (name, operation) in OPERATIONS {
            let outcome = limited(operations.run(operation, nodes)).await;
            seen.end_step(name, nodes, outcome).await?;
        }
    }
    let live_bytes = writer.live_bytes() + bystanders::FIXED_BYTES;
    let outcome = limited(space::settle(nodes, live_bytes, shape.has_busy_neighbour)).await;
    seen.end_step("disk space", nodes, outcome).await
}

async fn limited(step: impl Future<Output = Outcome>) -> Outcome {
    let hang = |_| Err(Finding::new(Kind::Failure, format!("no end after {STEP_LIMIT:?}")));
    timeout(STEP_LIMIT, step).await.unwrap_or_else(hang)
}

impl Observed {
    /// Checks the nodes after a step. A node's death explains the step's own error, and replaces it.
    async fn end_step(&mut self, step: &str, nodes: &mut Nodes, outcome: Outcome) -> Outcome {
        if outcome.is_err() {
            sleep(EXIT_PAUSE).await;
        }
        let (peak, budget) = (nodes.peak_memory(), (MAX_MEMORY as f64 * MEMORY_FACTOR) as u64);
        self.peak_memory = self.peak_memory.max(peak);
        if peak > budget.max(self.reported_memory + self.reported_memory / 10) {
            self.reported_memory = peak;
            let text = format!("{} MiB are resident; at most {}", peak / MIB, budget / MIB);
            self.findings.push(Finding::new(Kind::Memory, text).at(step));
        }
        nodes.death().map_or(outcome, Err).map_err(|finding| finding.at(step))
    }
}
