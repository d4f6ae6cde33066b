//! `quorate blue-green status`, `switch` and `rollback`.

use std::time::Duration;

use admin::api::{CLUSTER_PATH, UpgradeCommand};
use admin::http_client;
use admin::rollout::{body, progress};
use data_directory::Running;
use exit::Exit;
use protocol::{ClusterVersion, Feature};
use replication::inventory::Part;
use replication::{Command, Operation, Outcome};

use crate::guardrails::Direction;
use crate::survey::{self, Survey};
use crate::{Deployment, Guardrails, Report, SwitchOptions, endpoints};

const NO_PRIMARY: &str = "neither blue nor green is the primary";

pub async fn status(deployment: &Deployment, guardrails: &Guardrails) -> Result<Report, Exit> {
    let green = survey::running("green", &deployment.green_dir());
    let node = green.or_else(|_| survey::running("blue", &deployment.blue_dir()))?;
    let survey = Survey::take(deployment, &node).await?;
    let direction = survey.next().ok_or_else(|| Exit::failure(NO_PRIMARY))?;
    let next = if direction == Direction::Switch { "a switch" } else { "a rollback" };
    let guardrails = guardrails.violations(&survey, direction).await;
    let message = match guardrails.is_empty() {
        true => format!("{next} is possible"),
        false => format!("{next} would be refused: {}", guardrails.join("; ")),
    };
    Ok(Report { guardrails, ..Report::new(Outcome::Done, message) }.with(&survey))
}

/// Keeps the new (green) cluster at its current cluster version. If green moved to a newer cluster
/// version, the old (blue) cluster could no longer replicate from green.
pub async fn hold(survey: &Survey, green: &Running) -> Result<(), Exit> {
    if survey.green.versions().is_some_and(|(active, supported)| active < supported) {
        progress("holding green's cluster version");
        let reply = http_client::post(green, CLUSTER_PATH, &UpgradeCommand::Hold).await;
        body(reply).await.map_err(Exit::failure)?;
    }
    Ok(())
}

pub async fn run(direction: Direction, options: &SwitchOptions) -> Result<Report, Exit> {
    let (deployment, (_, color)) = (&options.deployment, direction.colors());
    let data_dir = match direction {
        Direction::Switch => deployment.green_dir(),
        Direction::Rollback => deployment.blue_dir(),
    };
    let target = survey::running(color, &data_dir)?;
    let survey = Survey::take(deployment, &target).await?;
    if survey.next().ok_or_else(|| Exit::failure(NO_PRIMARY))? != direction {
        let message = format!("{color} is already the primary");
        let report = Report::new(Outcome::Unchanged, message).with(&survey);
        return Ok(after_endpoints(report, &survey, direction, options).await);
    }
    let guardrails = options.guardrails.violations(&survey, direction).await;
    if !guardrails.is_empty() {
        let message = format!("nothing was changed: {}", guardrails.join("; "));
        return Ok(Report { guardrails, ..Report::new(Outcome::Refused, message) }.with(&survey));
    }
    progress("the guardrails pass");
    if direction == Direction::Switch && !options.dry_run {
        hold(&survey, &target).await?;
    }
    let milliseconds = |time: Duration| Some(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    let side = match direction {
        Direction::Switch => &survey.green,
        Direction::Rollback => &survey.blue,
    };
    // The guardrails have compared the inventories. A binary without the feature rejects this list.
    let takes_list = |(_, supported)| ClusterVersion(supported).has(Feature::ClusterAccess);
    let allow_different = match side.versions().is_some_and(takes_list) {
        true => Part::ALL.map(|part| part.name().to_owned()).into(),
        false => Vec::new(),
    };
    let command = Command {
        allow_different,
        dry_run: options.dry_run,
        timeout_ms: milliseconds(options.timeout),
        max_lag_ms: milliseconds(options.guardrails.max_lag),
        ..Command::new(Operation::Switchover)
    };
    let result = admin::replication::submit(&target, &command).await?;
    let mut message = match result.outcome {
        Outcome::Done | Outcome::Unchanged => format!("{color} is the primary"),
        Outcome::DryRun => format!("dry run: {color} can become the primary"),
        Outcome::Refused | Outcome::TimedOut => result.message,
    };
    if !result.lost_slots.is_empty() {
        let slots = result.lost_slots.join(", ");
        message += &format!("; these replication slots cannot be read on {color}: {slots}");
    }
    let report = Report {
        write_gap_seconds: result.write_gap_seconds,
        ..Report::new(result.outcome, message)
    };
    let report = after_endpoints(report, &survey, direction, options).await;
    Ok(match Survey::take(deployment, &target).await {
        Ok(survey) => report.with(&survey),
        Err(_) => report,
    })
}

/// If `report` says that the switch or rollback is complete, waits until the `quorate endpoint`
/// processes route writers to the new primary.
async fn after_endpoints(
    report: Report,
    survey: &Survey,
    direction: Direction,
    options: &SwitchOptions,
) -> Report {
    if options.dry_run || !matches!(report.outcome, Outcome::Done | Outcome::Unchanged) {
        return report;
    }
    let (primary, standby) = match direction {
        Direction::Switch => (&survey.green, &survey.blue),
        Direction::Rollback => (&survey.blue, &survey.green),
    };
    match endpoints::wait(&primary.cluster, &standby.cluster, options.timeout).await {
        Ok(()) => report,
        Err(reason) => {
            let message =
                format!("{}, but {reason}; repeat the command to keep waiting", report.message);
            Report { outcome: Outcome::TimedOut, message, ..report }
        }
    }
}
