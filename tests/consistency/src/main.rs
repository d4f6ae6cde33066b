//! The command line of the consistency tests, which `cargo xtask blackbox` runs.
#![expect(clippy::print_stdout, reason = "a program whose output is its purpose")]

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use consistency::campaign::Campaign;
use consistency::verdict::name;
use consistency::{Concurrency, Layout, Nemesis, Wiring, Workload, scenarios};
use tests::network::Network;

#[derive(Parser)]
#[command(name = "consistency", about = "Check the consistency of real nodes under faults")]
struct Arguments {
    /// Run the failure scenarios, which check the cluster's reaction to long-lasting faults. By
    /// default, the bank and list-append workloads run on three nodes, for 20 s per kind of fault.
    #[arg(long, conflicts_with = "nodes")]
    bad_days: bool,
    /// Run the failure scenarios behind loopback proxies even if network namespaces are available.
    #[arg(long, requires = "bad_days")]
    loopback: bool,
    /// Workloads to run; all by default, or four of them with `--nemeses scale`.
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<Workload>,
    /// Faults to inject; by default all that the layout supports.
    #[arg(long, value_delimiter = ',')]
    nemeses: Vec<Nemesis>,
    /// Cluster layouts to test. The layouts are tested concurrently.
    #[arg(long, value_delimiter = ',', default_value = "three,regions")]
    #[arg(default_value_if("bad_days", "true", "three"))]
    layouts: Vec<Layout>,
    /// Concurrency mode of the clients' sessions.
    #[arg(long, default_value = "optimistic")]
    concurrency: Concurrency,
    /// Start the nodes with all shortcuts disabled.
    #[arg(long, requires = "nemeses", conflicts_with_all = ["bad_days", "nodes"])]
    no_shortcuts: bool,
    /// Run each workload separately instead of all at once.
    #[arg(long)]
    apart: bool,
    /// Duration of each test run, in seconds.
    #[arg(long, default_value_t = 60, default_value_if("bad_days", "true", "20"))]
    seconds: u64,
    /// Clients per workload.
    #[arg(long, default_value_t = 4)]
    clients: usize,
    /// Extra seconds between faults.
    #[arg(long, default_value_t = 0)]
    pause: u64,
    /// Number of switchovers that the `switchover` fault makes. Its test run lasts until all are
    /// made.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    switchovers: u64,
    /// Seed for the test's random choices. The timing of faults still depends on the machine.
    #[arg(long)]
    seed: Option<u64>,
    /// Test these running nodes instead of starting a cluster. They must accept role `admin`
    /// without a password. No process faults are injected.
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<SocketAddr>,
    /// Output directory for the report and for the artifacts of failed runs.
    #[arg(long, default_value = "target/blackbox")]
    folder: PathBuf,
    /// Also keep the transaction histories of runs that pass, in the format of Jepsen's Elle
    /// checker.
    #[arg(long)]
    histories: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let (nemeses, workloads) = match arguments.bad_days {
        true => (scenarios::nemeses(), vec![Workload::Bank, Workload::Append]),
        false if arguments.nemeses == [Nemesis::Scale] => {
            (vec![Nemesis::Scale], Workload::SCALING.to_vec())
        }
        false => (Nemesis::ALL.to_vec(), Workload::value_variants().to_vec()),
    };
    if let Some(other) = arguments.nemeses.iter().find(|one| !nemeses.contains(one)) {
        let how = if arguments.bad_days { "without" } else { "with" };
        eprintln!("{} runs {how} --bad-days", name(*other));
        return ExitCode::FAILURE;
    }
    let has_own_nodes = |one: &Nemesis| matches!(one, Nemesis::Switchover | Nemesis::Scale);
    if arguments.no_shortcuts && arguments.nemeses.iter().any(has_own_nodes) {
        eprintln!("--no-shortcuts does not apply to switchover and scale");
        return ExitCode::FAILURE;
    }
    let bad_days = arguments.bad_days.then(|| wiring(&arguments));
    let workloads = given_or(arguments.workloads, &workloads);
    let groups = match arguments.apart {
        true => workloads.into_iter().map(|workload| vec![workload]).collect(),
        false => vec![workloads],
    };
    let seed = arguments.seed.unwrap_or_else(|| rand::random::<u32>().into());
    println!("replay: --seed {seed}");
    let campaign = Campaign {
        layouts: arguments.layouts,
        nodes: arguments.nodes,
        nemeses: given_or(arguments.nemeses, &nemeses),
        bad_days,
        groups,
        concurrency: arguments.concurrency,
        no_shortcuts: arguments.no_shortcuts,
        time: Duration::from_secs(arguments.seconds),
        clients: arguments.clients,
        pause: Duration::from_secs(arguments.pause),
        switchovers: arguments.switchovers,
        seed,
        folder: arguments.folder,
        histories: arguments.histories,
    };
    if campaign.run() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn wiring(arguments: &Arguments) -> Wiring {
    if arguments.loopback {
        return Wiring::Loopback;
    }
    match Network::try_namespaces() {
        Ok(()) => Wiring::Namespaces,
        Err(error) => {
            println!("on loopback: network namespaces need root, `ip` and /dev/net/tun ({error})");
            Wiring::Loopback
        }
    }
}

fn given_or<T: Copy>(given: Vec<T>, all: &[T]) -> Vec<T> {
    if given.is_empty() { all.to_vec() } else { given }
}
