//! `quorate blue-green adjudicators`: changes the number of adjudicators, which is fixed in a cluster,
//! by a switchover to a standby that has the new number. Each step is skipped if it is already done.

use std::time::Duration;

use admin::api::status::StatusDocument;
use admin::api::{CLUSTER_PATH, STATUS_PATH};
use admin::http_client;
use admin::rollout::{agent, body, progress};
use clap::Args;
use exit::{Code, Exit};
use membership::Command;
use replication::Outcome;
use serde::Deserialize;

use crate::create::{self, GreenOptions};
use crate::guardrails::Direction;
use crate::survey::{self, Survey};
use crate::{Guardrails, ReadOptions, Report, SwitchOptions, sibling, switch};

#[derive(Debug, Args)]
pub struct AdjudicatorsOptions {
    /// The new number of adjudicators, 1 to 256.
    #[arg(value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256))]
    count: u32,
    #[command(flatten)]
    pub green: GreenOptions,
    #[command(flatten)]
    guardrails: Guardrails,
    /// Cancel the switch after this long; blue then accepts writes again.
    #[arg(long, default_value = "60s", value_parser = units::parse_duration, value_name = "TIME")]
    switch_timeout: Duration,
}

/// The part of `quorate.json` that has the number. The status also counts those of home regions.
#[derive(Deserialize)]
struct Shape {
    adjudicators: u32,
}

fn count_of(data_dir: &std::path::Path) -> Result<Option<u32>, Exit> {
    let shape: Option<Shape> = exit::files::read_json(&data_dir.join("quorate.json"))?;
    Ok(shape.map(|shape| shape.adjudicators))
}

pub async fn run(options: &AdjudicatorsOptions, read: ReadOptions) -> Result<Report, Exit> {
    let AdjudicatorsOptions { count, green, guardrails, switch_timeout } = options;
    let (deployment, green_dir) = (&green.deployment, sibling(&green.deployment.green_dir(), ""));
    if rollout::options::flag_value(&green.start_options, "adjudicators").is_some() {
        return Err(Exit::new(Code::Usage, "give the number of adjudicators only once"));
    }
    let existing = count_of(&green_dir)?;
    if let Some(other) = existing.filter(|other| other != count) {
        let path = green_dir.display();
        let message = format!("{path} has {other} adjudicators; choose another --green-dir");
        return Err(Exit::failure(message));
    }
    if existing.is_none() && count_of(&deployment.blue_dir())? == Some(*count) {
        survey::running("blue", &deployment.blue_dir())?;
        let message = format!("blue already has {count} adjudicators");
        return Ok(Report::new(Outcome::Unchanged, message));
    }
    let take_survey =
        async || Survey::take(deployment, &survey::running("green", &green_dir)?).await;
    let has_switched = take_survey().await.is_ok_and(|one| one.next() == Some(Direction::Rollback));
    // An operator may have started green's nodes on other hosts.
    let is_own = existing.is_none() || sibling(&green_dir, ".json").exists();
    if is_own && !has_switched {
        let created = start_green(*count, green, read).await?;
        if green.dry_run {
            return Ok(created);
        }
    }
    if !has_switched && !green.dry_run {
        let blue = status_of(&take_survey().await?.blue.cluster).await?;
        copy_settings(&blue, &survey::running("green", &green_dir)?).await?;
    }
    let switching = SwitchOptions {
        deployment: deployment.clone(),
        guardrails: guardrails.clone(),
        timeout: *switch_timeout,
        dry_run: green.dry_run,
    };
    let mut report = switch::run(Direction::Switch, &switching).await?;
    if matches!(report.outcome, Outcome::Done | Outcome::Unchanged) {
        report.message += &format!(", with {count} adjudicators");
    }
    Ok(report)
}

/// Starts green on the binary that blue runs, and waits until it has caught up.
async fn start_green(count: u32, green: &GreenOptions, read: ReadOptions) -> Result<Report, Exit> {
    let blue_dir = green.deployment.blue_dir();
    survey::running("blue", &blue_dir)?;
    let process = agent().observe(&blue_dir).await.map_err(Exit::failure)?.process;
    let process =
        process.ok_or_else(|| Exit::failure("blue's process is not visible from here"))?;
    let mut green = green.clone();
    green.start_options.push(format!("--adjudicators={count}").into());
    create::run(&process.binary.path, &green, read).await
}

async fn status_of(cluster: &topology::Cluster) -> Result<StatusDocument, Exit> {
    let mut found = Err(Exit::failure(format!("cluster {} has no nodes", cluster.id)));
    for node in &cluster.nodes {
        found = survey::fetch(&node.http_addr, STATUS_PATH).await;
        if found.is_ok() {
            break;
        }
    }
    found
}

fn changed<T: PartialEq>(wanted: T, current: T) -> Option<T> {
    (wanted != current).then_some(wanted)
}

/// Gives green the settings of `quorate cluster set` that are not replicated, except the archive.
async fn copy_settings(blue: &StatusDocument, green: &data_directory::Running) -> Result<(), Exit> {
    let own: StatusDocument = survey::fetch(&green.http_addr, STATUS_PATH).await?;
    let copies = |of: &StatusDocument| {
        let copies = u32::try_from(of.copies).ok();
        copies.filter(|copies| *copies != of.settings.journal_replicas).unwrap_or(0)
    };
    let (wanted, current) = (blue.settings.clone(), own.settings.clone());
    let set = Command::Set {
        journal_replicas: changed(wanted.journal_replicas, current.journal_replicas),
        leader_regions: changed(wanted.leader_regions, current.leader_regions),
        placement: changed(blue.placement, own.placement),
        divide: changed(blue.divide, own.divide),
        copies: changed(copies(blue), copies(&own)),
    };
    progress("giving green the cluster settings of blue");
    let reply = body(http_client::post(green, CLUSTER_PATH, &set).await).await;
    let refused =
        |reason| Exit::failure(format!("green refuses blue's cluster settings: {reason}"));
    reply.map(drop).map_err(refused)
}
