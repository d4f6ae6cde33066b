//! `cargo xtask shapes`: runs the shapes of a seed, or one given shape, and lists the findings.
#![expect(clippy::print_stdout, reason = "the findings are the program's output")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use shapes::bounds::MIB;
use shapes::costs::growth;
use shapes::draw::Draws;
use shapes::finding::Finding;
use shapes::shape::Shape;
use shapes::{Report, Setup};
use tokio::signal::unix::{SignalKind, signal};

/// Runs generated workloads on nodes with little memory and a small disk. QUORATE_BIN names the
/// binary.
#[derive(Parser)]
#[command(name = "cargo xtask shapes")]
struct Arguments {
    /// Selects the shapes and their order [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// Begin no shape after this many minutes, unless --count is given.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Run at most this many shapes.
    #[arg(long)]
    count: Option<usize>,
    #[arg(long, default_value = "1", value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|count| count.parse::<usize>()))]
    nodes: usize,
    /// Run only this shape, such as keys=random,row=200,indexes=3. May be repeated.
    #[arg(long, conflicts_with = "seed")]
    shape: Vec<Shape>,
    /// Size N, in percent of the full size. The full size needs a release build.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=100))]
    percent: u64,
    /// Use the temporary directory instead of small file systems, which need root.
    #[arg(long)]
    no_mounts: bool,
    /// Print the shapes without running them.
    #[arg(long, requires = "count")]
    list: bool,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let shapes: Box<dyn Iterator<Item = Shape>> = if arguments.shape.is_empty() {
        let seed = arguments.seed.unwrap_or_else(|| rand::random::<u32>().into());
        println!("seed {seed}");
        Box::new(Draws::new(seed))
    } else {
        Box::new(arguments.shape.into_iter())
    };
    let shapes = shapes.take(arguments.count.unwrap_or(usize::MAX));
    if arguments.list {
        shapes.for_each(|shape| println!("{shape}"));
        return ExitCode::SUCCESS;
    }
    let setup =
        Setup { nodes: arguments.nodes, percent: arguments.percent, mounts: !arguments.no_mounts };
    if setup.mounts && !tests::disk::can_mount() {
        eprintln!("shapes: mounting needs root; run as root, or give --no-mounts");
        return ExitCode::FAILURE;
    }
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })
        .expect("the soft limit may rise to the hard one");

    let [mut interrupt, mut terminate] = [SignalKind::interrupt(), SignalKind::terminate()]
        .map(|kind| signal(kind).expect("signals can be handled"));
    let limit =
        arguments.count.map_or(Duration::from_secs(arguments.minutes * 60), |_| Duration::MAX);
    let mut results = Vec::new();
    // A signal drops the campaign, which kills its nodes and unmounts their disks.
    let is_complete = tokio::select! {
        biased;
        _ = interrupt.recv() => false,
        _ = terminate.recv() => false,
        () = campaign(&setup, shapes, limit, &mut results) => true,
    };
    let failures = summarize(&setup, &results);
    if is_complete && failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn campaign(
    setup: &Setup,
    shapes: impl Iterator<Item = Shape>,
    limit: Duration,
    results: &mut Vec<(Shape, Vec<Finding>)>,
) {
    let begun = Instant::now();
    for shape in shapes.take_while(|_| begun.elapsed() < limit) {
        println!("{:>5} s  {shape}", begun.elapsed().as_secs());
        let report = shapes::run(setup, shape).await;
        print_costs(&report);
        report.findings.iter().for_each(|finding| println!("         {finding}"));
        results.push((shape, report.findings));
    }
    println!("{:>5} s  end", begun.elapsed().as_secs());
}

/// Prints the work of a node at size 10 N, and in parentheses its growth per row.
fn print_costs(report: &Report) {
    for (small, large) in report.small.measurements.iter().zip(&report.large.measurements) {
        let (work, growth) = (large.work, growth(small, large));
        println!(
            "         to the end of {:<12}{:>6.1} s of CPU ({:.1}){:>9.0} pages ({:.1}){:>7.0} MiB written ({:.1})",
            large.step,
            work.cpu_seconds,
            growth.cpu_seconds,
            work.pages_loaded,
            growth.pages_loaded,
            work.bytes_written / MIB as f64,
            growth.bytes_written,
        );
    }
    let [small, large] = [&report.small, &report.large].map(|seen| seen.peak_memory / MIB);
    println!("         peak memory {small} MiB at N, {large} MiB at 10 N");
}

/// Lists all findings with the commands that replay them. Returns the number of failures.
fn summarize(setup: &Setup, results: &[(Shape, Vec<Finding>)]) -> usize {
    let Setup { nodes, percent, mounts } = setup;
    let mounts = if *mounts { "" } else { " --no-mounts" };
    for (shape, findings) in results.iter().filter(|(_, findings)| !findings.is_empty()) {
        println!(
            "\nreplay: cargo xtask shapes --nodes {nodes} --percent {percent}{mounts} --shape {shape}"
        );
        findings.iter().for_each(|finding| println!("    {finding}"));
    }
    let findings = results.iter().flat_map(|(_, findings)| findings);
    let (failures, inconclusive): (Vec<_>, Vec<_>) = findings.partition(|found| found.is_failure());
    let (shapes, failures, inconclusive) = (results.len(), failures.len(), inconclusive.len());
    println!("\n{shapes} shapes, {failures} findings, {inconclusive} inconclusive runs");
    failures
}
