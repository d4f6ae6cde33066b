//! `quorate consistency --demo`: three regions, which are killed, paused and cut off in turn.

use std::time::Duration;

use consistency_check::record::Fault;
use consistency_check::{Injected, Options, Phase, Signals, Verdict};
use exit::{Exit, eprintln};
use rustix::process::Signal;
use shell::connection::ConnectOptions;
use tokio::time::sleep;

use crate::Folder;
use crate::links::LinkState;
use crate::nodes::{Nodes, Shape};

const REGIONS: u32 = 3;
const ROUND_TRIP: Duration = Duration::from_millis(30);
/// How long a fault lasts, and the calm before it. That is enough for an election.
const FAULT_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, Copy)]
enum Kind {
    Kill,
    Pause,
    Cut,
}

const KINDS: [(Kind, &str); 3] =
    [(Kind::Kill, "kill"), (Kind::Pause, "pause"), (Kind::Cut, "cut off")];

/// Starts the cluster, checks it under faults and stops it.
pub async fn check_consistency(options: &Options) -> Result<Verdict, Exit> {
    options.validate()?;
    let mut signals = Signals::listen()?;
    let mut folder = Folder::create(None)?;
    let shape = Shape { regions: REGIONS, per_region: 1, standbys: 0 };
    let link = LinkState { delay: ROUND_TRIP / 2, ..LinkState::default() };
    let mut nodes = Nodes::prepare(folder.path.clone(), shape, link).await?;
    if !options.quiet {
        eprintln!("starting {REGIONS} regions, {} ms apart", ROUND_TRIP.as_millis());
    }
    let mut has_node_failed = false;
    let checking = async {
        let targets = tokio::select! {
            targets = start(&mut nodes) => targets.inspect_err(|_| has_node_failed = true)?,
            () = signals.receive() => return Err(Exit::failure("interrupted")),
        };
        // A short run gets shorter faults, so that it has one of each kind.
        let time = FAULT_TIME.min(options.duration / (2 * KINDS.len() as u32 + 1));
        let inject = async |phase: &Phase| {
            let mut faults = Vec::new();
            let failure = disturb(&mut nodes, phase, time, &mut faults).await.err();
            has_node_failed = failure.is_some();
            let too_few = (faults.len() < KINDS.len())
                .then(|| "the run ended before each kind of fault was injected".to_owned());
            Injected { faults, doubt: failure.map(|exit| exit.message).or(too_few) }
        };
        consistency_check::run_with_faults(options, targets, inject).await
    };
    let verdict = checking.await;
    for number in 1..=REGIONS {
        // A graceful stop would wait for a paused node. The kill fails only if the node is down.
        let _ = nodes.kill(number).await;
    }
    if has_node_failed || matches!(verdict, Ok(Verdict::Invalid)) {
        folder.is_kept = true;
        eprintln!("the nodes' logs and data are kept in {}", folder.path.display());
    }
    verdict
}

async fn start(nodes: &mut Nodes) -> Result<Vec<ConnectOptions>, Exit> {
    (1..=REGIONS).try_for_each(|number| nodes.start(number))?;
    nodes.become_ready().await?;
    let password = nodes.password()?;
    let targets = nodes.all.iter().map(|node| ConnectOptions {
        host: Some(node.sql.ip().to_string()),
        port: Some(node.sql.port()),
        password: Some(password.clone()),
        ca_file: Some(nodes.authority()),
        ..ConnectOptions::default()
    });
    Ok(targets.collect())
}

/// Alternates between calm and a fault until the phase is over, and waits until all nodes are ready
/// again. Nine faults give every region every kind.
async fn disturb(
    nodes: &mut Nodes,
    phase: &Phase,
    time: Duration,
    faults: &mut Vec<Fault>,
) -> Result<(), Exit> {
    let first = (phase.seed % u64::from(REGIONS)) as usize;
    while phase.within(sleep(time)).await.is_some() {
        let turn = faults.len();
        let (kind, verb) = KINDS[turn % KINDS.len()];
        let node = &nodes.all[(first + turn + turn / KINDS.len()) % nodes.all.len()];
        let (number, region, from) = (node.number, node.region.clone(), phase.elapsed());
        if !nodes.is_running(number) {
            return Err(Exit::failure(format!("node {number} exited by itself")));
        }
        match kind {
            Kind::Kill => nodes.kill(number).await?,
            Kind::Pause => nodes.signal(number, Signal::STOP)?,
            Kind::Cut => {
                for other in &nodes.all {
                    nodes.change(&region, &other.region, |link| {
                        link.change(|state| state.is_cut = true)
                    })?;
                }
            }
        }
        phase.within(sleep(time)).await;
        faults.push(Fault { name: format!("{verb} {region}"), from, to: phase.elapsed() });
        match kind {
            Kind::Kill => nodes.start(number)?,
            Kind::Pause => nodes.signal(number, Signal::CONT)?,
            Kind::Cut => nodes.heal(),
        }
    }
    nodes.become_ready().await
}
