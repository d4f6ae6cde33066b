//! The cluster simulator's command line. It runs a range of seeds, replays one seed, runs seeds
//! twice to check determinism, or reports which checkers detect each deliberate bug.
#![expect(clippy::print_stdout, reason = "a program whose output is its purpose")]

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use simulation_cluster::campaign::{self, Campaign, CampaignOptions, campaign, run_in_child};
use simulation_cluster::plan::MUTANTS;
use simulation_cluster::{Outcome, Plan, run};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(name = "simulation-cluster", about = "Runs whole nodes, deterministically")]
struct Arguments {
    /// Replays this seed alone.
    #[arg(long)]
    seed: Option<u64>,
    /// Prints every event of the replayed seed.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Prints a machine-readable report for the parent process.
    #[arg(long, requires = "seed", hide = true)]
    report: bool,
    /// The number of seeds to run.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// The mix of faults to inject: a name from tests/simulation/plans, a scenario or a file. By default,
    /// consecutive seeds cycle through all mixes. `large`, or `large:NAME` for one mix, adds large and
    /// long transactions. `indexed` and `indexed:NAME` add transactions that read index ranges.
    #[arg(long)]
    plan: Option<String>,
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Runs each seed twice and requires identical event traces, to check determinism.
    #[arg(long)]
    twice: bool,
    /// Runs each mutant (a deliberately injected bug) and prints a table of the checkers that
    /// detect it.
    #[arg(long)]
    mutants: bool,
    /// Runs every scenario, or the one that --plan names, with and without each of its mutants.
    #[arg(long)]
    scenarios: bool,
    /// Runs one mutant (a deliberately injected bug), given by its index in the table that
    /// --mutants prints.
    #[arg(long)]
    mutant: Option<usize>,
}

fn print(outcome: &Outcome, arguments: &Arguments) {
    let Outcome { seed, mix, lines, digest, .. } = outcome;
    println!("seed {seed} ({mix}): {lines} events, digest {digest:016x}");
    for fault in outcome.faults.iter().take(5) {
        println!("  {fault}");
    }
    let replay = campaign::replay_command(*seed, arguments.plan.as_deref(), arguments.mutant);
    println!("  replay: {replay}");
}

fn code(is_good: bool) -> ExitCode {
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the nodes' logs. This is set up on another thread, because each new hash map advances its
/// thread's hash keys, which would change the course of the simulation.
fn print_logs() {
    let install = || {
        let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "info,openraft=error".to_owned());
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter);
        subscriber.with_writer(std::io::stderr).without_time().init();
    };
    std::thread::spawn(install).join().expect("no other subscriber is installed");
}

fn replay(arguments: &Arguments, seed: u64) -> Result<ExitCode, String> {
    let mutant = match arguments.mutant {
        None => None,
        Some(place) => Some(MUTANTS.get(place).ok_or("there is no such mutant")?.1),
    };
    let plan = Plan::new(seed, arguments.plan.as_deref(), mutant)?;
    if !arguments.report {
        println!("{plan:#?}");
    }
    if arguments.trace {
        print_logs();
    }
    let outcome = run(plan, arguments.trace);
    match arguments.report {
        true => print!("{}", campaign::report(&outcome)),
        false => print(&outcome, arguments),
    }
    Ok(code(outcome.faults.is_empty()))
}

fn progress(done: &Campaign, seeds: u64) {
    if done.runs.is_multiple_of((seeds / 20).max(1)) {
        eprintln!("{} of {seeds} seeds, {} failed", done.runs, done.failed.len());
    }
}

fn twice(options: &CampaignOptions) -> bool {
    let mut different = 0;
    for seed in options.first..options.first + options.seeds {
        let (one, other) = (run_in_child(options, seed), run_in_child(options, seed));
        if (one.digest, one.lines) != (other.digest, other.lines) || one.lines == 0 {
            different += 1;
            println!("seed {seed}: {} and {} events", one.lines, other.lines);
        }
    }
    println!("{} of {} double runs are the same", options.seeds - different, options.seeds);
    different == 0
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(seed) = arguments.seed {
        return replay(&arguments, seed).unwrap_or_else(|problem| {
            eprintln!("{problem}");
            ExitCode::FAILURE
        });
    }
    let Ok(program) = std::env::current_exe() else {
        eprintln!("cannot find the path of this executable");
        return ExitCode::FAILURE;
    };
    let options = CampaignOptions {
        program,
        first: arguments.first,
        seeds: arguments.seeds,
        plan: arguments.plan.clone(),
        mutant: arguments.mutant,
        threads: arguments.threads,
        max_failures: 10,
    };
    if arguments.twice {
        return code(twice(&options));
    }
    if arguments.scenarios {
        let problems = campaign::scenarios(&options);
        problems.iter().for_each(|problem| println!("{problem}"));
        return code(problems.is_empty());
    }
    if arguments.mutants {
        let (table, all) = campaign::mutants(&CampaignOptions { max_failures: 5, ..options });
        print!("{table}");
        return code(all);
    }
    let before = Instant::now();
    let done = campaign(&options, |done| progress(done, arguments.seeds));
    let seconds = before.elapsed().as_secs_f64();
    let simulated = done.simulated_nanos as f64 / 1e9;
    println!(
        "{} seeds, {simulated:.0} simulated seconds in {seconds:.1} s with {} threads: {:.0} times real time; {} commits of lists and registers, {} write skews",
        done.runs,
        arguments.threads,
        simulated / seconds,
        done.committed,
        done.skews
    );
    for (mark, count) in &done.marks {
        println!("  {count:>10} × {mark}");
    }
    println!("{}", done.coverage());
    for outcome in &done.failed {
        print(outcome, &arguments);
    }
    for mark in done.missing() {
        println!("never reached: {mark}");
    }
    code(done.failed.is_empty())
}
