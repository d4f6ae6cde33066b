//! The black box as a program: all workloads at once under every nemesis, on several layouts. `cargo xtask blackbox` runs it.
#![expect(clippy::print_stdout, reason = "a program whose output is its purpose")]

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use consistency::campaign::Campaign;
use consistency::network::Network;
use consistency::verdict::name;
use consistency::{Layout, Nemesis, Wiring, Workload, bad_days};

#[derive(Parser)]
#[command(name = "consistency", about = "Workloads against real nodes under faults, judged")]
struct Arguments {
    /// The faults that last, each with the reaction that it must have: bank and append on three nodes, 20 s each.
    #[arg(long, conflicts_with = "nodes")]
    bad_days: bool,
    /// Bad days behind proxies on loopback, also where network namespaces can be had.
    #[arg(long, requires = "bad_days")]
    loopback: bool,
    /// Only these; otherwise all.
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<Workload>,
    /// Only these; otherwise all that the nodes allow.
    #[arg(long, value_delimiter = ',')]
    nemeses: Vec<Nemesis>,
    /// On these, at the same time.
    #[arg(long, value_delimiter = ',', default_value = "three,regions")]
    #[arg(default_value_if("bad_days", "true", "three"))]
    layouts: Vec<Layout>,
    /// Each workload has a run of its own; otherwise all of them run at once.
    #[arg(long)]
    apart: bool,
    /// Of each run.
    #[arg(long, default_value_t = 60, default_value_if("bad_days", "true", "20"))]
    seconds: u64,
    /// Of each workload.
    #[arg(long, default_value_t = 4)]
    clients: usize,
    /// Seconds between two faults, beyond the fraction of one that there is anyway.
    #[arg(long, default_value_t = 0)]
    pause: u64,
    /// Replays the random choices of the driver; what a fault hits is up to the machine.
    #[arg(long)]
    seed: Option<u64>,
    /// Nodes of one cluster that run already and trust role `admin`; their processes are left alone.
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<SocketAddr>,
    /// For the report, and what is kept of runs that are not valid.
    #[arg(long, default_value = "target/blackbox")]
    folder: PathBuf,
    /// Keeps the histories of valid runs as well, in the form that Elle reads.
    #[arg(long)]
    histories: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let (nemeses, workloads) = match arguments.bad_days {
        true => (bad_days::nemeses(), vec![Workload::Bank, Workload::Append]),
        false => (Nemesis::ALL.to_vec(), [Workload::TRANSACTIONS, Workload::COORDINATION].concat()),
    };
    if let Some(other) = arguments.nemeses.iter().find(|one| !nemeses.contains(one)) {
        let how = if arguments.bad_days { "without" } else { "with" };
        eprintln!("{} runs {how} --bad-days", name(*other));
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
        time: Duration::from_secs(arguments.seconds),
        clients: arguments.clients,
        pause: Duration::from_secs(arguments.pause),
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
