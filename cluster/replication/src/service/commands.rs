//! Switchover, failover and the other operator commands. Each command checks its preconditions,
//! commits a transition of the replication state, and waits for its effects.
//!
//! All progress is stored in the replication record. So if a command is interrupted, the cluster
//! still completes or cancels the operation, and the operator can safely repeat the command.

use std::sync::Arc;
use std::time::Duration;

use archive::WallTime;
use coordination::lost_ids::{Cause, Skip};
use tokio::time::{Instant, sleep, timeout_at};
use topology::ClusterRole;
use uuid::Uuid;

use super::inventories::{self, Comparison};
use super::{Replication, lost_ids, nanos, removal};
use crate::batch::Changes;
use crate::command::{Command, LossWindow, Operation, Outcome, Report};
use crate::error::{Error, Result};
use crate::peers::Summary;
use crate::state::Step;
use crate::store::Record;
use crate::wire::check_versions;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout for contacting other clusters and nodes, which may be down.
const CONTACT_LIMIT: Duration = Duration::from_millis(1_500);
/// Before a switchover stops writes, it waits up to [`CATCH_UP_LIMIT`] for the standby's lag to
/// fall below this many seconds.
const SMALL_LAG_SECONDS: f64 = 1.0;
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);
/// How long a command waits for the inventories of running nodes.
const INVENTORY_LIMIT: Duration = Duration::from_secs(5);
/// A stream that has not advanced for this long counts as interrupted.
const STALL: Duration = Duration::from_secs(2);
/// The lowest limit on standby lag (the recovery point objective, RPO) that can be set. With a
/// lower one, the interval between heartbeats alone would exceed the limit and pause commits.
const MIN_RPO_LIMIT: Duration = Duration::from_secs(1);

pub(super) type OnProgress<'a> = &'a (dyn Fn(String) + Sync);

/// The context of one execution of an operator command.
struct Run<'a> {
    service: &'a Replication,
    command: &'a Command,
    progress: OnProgress<'a>,
    deadline: Instant,
}

pub(super) async fn execute(
    service: &Replication,
    command: &Command,
    progress: OnProgress<'_>,
) -> Report {
    let run = Run { service, command, progress, deadline: Instant::now() + command.timeout() };
    let mut report = run.dispatch().await.unwrap_or_else(|error| match error {
        Error::Unavailable(_) => run.report(Outcome::TimedOut, error),
        _ => run.report(Outcome::Refused, error),
    });
    let status = service.status();
    (report.epoch, report.primary) = (status.epoch, status.primary);
    report.lag_seconds = report.lag_seconds.or(status.lag_seconds);
    let is_promotion = matches!(command.operation, Operation::Switchover | Operation::Failover);
    if is_promotion && !matches!(report.outcome, Outcome::Refused | Outcome::TimedOut) {
        (report.missing, report.uncompared_nodes) = run.compare_inventories().await;
        if !report.missing.is_empty() {
            report.message += &format!("; warning: it lacks {}", report.missing.join(", "));
        }
    }
    for node in &report.uncompared_nodes {
        report.message += &format!("; warning: the inventory of node {node} is not known");
    }
    report
}

fn not_the_primary() -> Error {
    Error::refused("this cluster is not the primary; use the --data-dir of one of its nodes")
}

fn not_a_standby(role: ClusterRole) -> Error {
    Error::refused(match role {
        ClusterRole::Seeding => "this cluster is still copying the primary's rows",
        ClusterRole::Fenced => {
            "this cluster is a fenced former primary, and has not rejoined as a standby yet"
        }
        ClusterRole::Primary | ClusterRole::Switching => "this cluster is the primary",
        ClusterRole::Standby => "this cluster is about to copy the primary's rows again",
    })
}

impl Run<'_> {
    fn report(&self, outcome: Outcome, message: impl ToString) -> Report {
        Report::new(self.command.operation, outcome, message.to_string())
    }

    fn already_primary(&self) -> Report {
        self.report(Outcome::Unchanged, "this cluster is already the primary")
    }

    /// Repeats `attempt` while it fails with [`Error::Unavailable`], until the deadline.
    async fn retry<T, F: Future<Output = Result<T>>>(&self, attempt: impl Fn() -> F) -> Result<T> {
        let mut last = "timed out waiting for a quorum or another cluster".to_owned();
        loop {
            match timeout_at(self.deadline, attempt()).await {
                Ok(Err(Error::Unavailable(reason))) if reason != last => {
                    (self.progress)(format!("waiting: {reason}"));
                    last = reason;
                }
                Ok(Err(Error::Unavailable(_))) => {}
                Ok(result) => return result,
                Err(_) => break,
            }
            if timeout_at(self.deadline, sleep(POLL_INTERVAL)).await.is_err() {
                break;
            }
        }
        Err(Error::Unavailable(last))
    }

    /// Returns what this cluster lacks as the primary, and the nodes that could not be compared. A
    /// node accepts commands before it knows its own inventory and those of its peers.
    async fn compare_inventories(&self) -> (Vec<String>, Vec<u32>) {
        let limit = INVENTORY_LIMIT.min(self.command.timeout() / 4);
        let deadline = self.deadline.min(Instant::now() + limit);
        loop {
            let Comparison { missing, uncompared, is_pending } = inventories::compare(self.service);
            if !is_pending || Instant::now() >= deadline {
                return (missing.items().iter().map(ToString::to_string).collect(), uncompared);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn dispatch(&self) -> Result<Report> {
        let service = self.service;
        if !service.serves_sql() {
            return Err(Error::refused(
                "this node serves no SQL; use the --data-dir of one that does",
            ));
        }
        self.retry(|| async {
            service.check_active()?;
            service.store.present().await?;
            service.refresh()
        })
        .await?;
        match self.command.operation {
            Operation::Switchover => self.switchover().await,
            Operation::Failover => self.failover().await,
            Operation::RemoveStandby => self.remove_standby().await,
            Operation::Rejoin => self.rejoin().await,
            Operation::SetRpoLimit => self.set_rpo_limit().await,
            Operation::AcceptDifferences => self.accept_differences().await,
        }
    }

    /// Returns this cluster's replication state, or `None` if this cluster is the primary. A
    /// primary first contacts the other clusters, in case one of them has replaced it.
    async fn unless_primary(&self) -> Option<Arc<Record>> {
        if self.service.record()?.state.next_step() == Step::Lead {
            self.service.contact_all(CONTACT_LIMIT).await;
        }
        self.service.record().filter(|record| !record.state.is_writable())
    }

    /// Fails unless a switchover can begin now. Returns the primary's cluster id and the lag in
    /// seconds, or `None` if this cluster is already the primary.
    async fn check_switchover(&self, catch_up_until: Instant) -> Result<Option<(Uuid, f64)>> {
        let service = self.service;
        let Some(record) = self.unless_primary().await else { return Ok(None) };
        let (timeline, role) = (record.state.timeline(), record.state.role());
        match role {
            ClusterRole::Standby => {}
            ClusterRole::Switching => {
                return Err(Error::unavailable("an earlier switchover has not ended"));
            }
            ClusterRole::Primary | ClusterRole::Seeding | ClusterRole::Fenced => {
                return Err(not_a_standby(role));
            }
        }
        let primary =
            service.contact(timeline.primary, false).await.map_err(|error| match error {
                Error::Unavailable(reason) => {
                    Error::Unavailable(format!("the primary is unreachable: {reason}"))
                }
                other => other,
            })?;
        crate::wire::check_not_older("primary", primary.active_version)?;
        check_versions(primary.active_version, protocol::ClusterVersion::LATEST)?;
        check_versions(service.active_version(), primary.supported_version)?;
        let is_resumed = record.state.request_deadline().is_some();
        if primary.announcement.timeline != timeline
            || primary.announcement.role != ClusterRole::Primary && !is_resumed
        {
            return Err(Error::unavailable("another switchover or failover is in progress"));
        }
        let (error, progress) = {
            let memory = service.memory.lock();
            (memory.error.clone(), memory.progress)
        };
        if let Some(error @ (Error::Diverged | Error::Refused(_))) = error {
            return Err(error);
        }
        if !progress.is_some_and(|(progress, at)| {
            progress.timeline == timeline && service.uptime() < at + STALL
        }) {
            return Err(Error::unavailable("this standby is not receiving the primary's commits"));
        }
        let lag = service.summary(&record, timeline).lag_seconds.unwrap_or_default();
        if let Some(max) = self.command.max_lag_ms.filter(|max| lag * 1e3 > *max as f64) {
            return Err(Error::Refused(format!(
                "the lag of {lag:.3} s exceeds --max-lag ({max} ms)"
            )));
        }
        if lag > SMALL_LAG_SECONDS && Instant::now() < catch_up_until {
            return Err(Error::unavailable("this standby is catching up"));
        }
        Ok(Some((timeline.primary, lag)))
    }

    /// The refusal of a switchover to a cluster that lacks part of the primary's inventory. Both
    /// inventories are reported with a delay, so a difference counts only once it has lasted.
    async fn refuse_if_less_protected(&self) -> Option<Report> {
        let deadline = Instant::now() + INVENTORY_LIMIT.min(self.command.timeout() / 4);
        loop {
            // An earlier command may have stopped the primary's writes already.
            if self.service.record()?.state.request_deadline().is_some() {
                return None;
            }
            let Comparison { missing, uncompared, is_pending } = inventories::compare(self.service);
            let objections = missing.objections("this cluster", &self.command.allow_different);
            let is_late = Instant::now() >= deadline;
            if objections.is_empty() && (is_late || !is_pending) {
                return None;
            }
            if is_late {
                let message = format!("nothing was changed: {}", objections.join("; "));
                return Some(Report {
                    missing: missing.items().iter().map(ToString::to_string).collect(),
                    uncompared_nodes: uncompared,
                    ..self.report(Outcome::Refused, message)
                });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn switchover(&self) -> Result<Report> {
        let service = self.service;
        let catch_up_until = Instant::now() + CATCH_UP_LIMIT.min(self.command.timeout() / 4);
        let checked = self.retry(|| self.check_switchover(catch_up_until)).await;
        let Some((primary, lag)) = checked? else { return Ok(self.already_primary()) };
        if let Some(refusal) = self.refuse_if_less_protected().await {
            return Ok(refusal);
        }
        let lineage = service.lineage()?;
        let finish = |mut report: Report| {
            service.name_lost_slots(&mut report, &lineage);
            Report { lag_seconds: Some(lag), previous_primary: Some(primary.to_string()), ..report }
        };
        if self.command.dry_run {
            let message =
                format!("this cluster can take over from {primary}; its lag is {lag:.3} s");
            return Ok(finish(self.report(Outcome::DryRun, message)));
        }
        (self.progress)(format!("asking cluster {primary} to stop writes; the lag is {lag:.3} s"));
        let deadline = service
            .now()
            .plus_nanos(nanos(self.deadline.saturating_duration_since(Instant::now())));
        service.transition(|state, _| state.request(deadline)).await?;
        let requested_at = Instant::now();
        let ended = service
            .until(|record| record.is_none_or(|record| record.state.request_deadline().is_none()));
        tokio::select! {
            _ = timeout_at(self.deadline, ended) => {}
            () = self.announce_request(primary) => {}
        }
        let record = match service.record().filter(|record| record.state.is_writable()) {
            Some(record) => Record::clone(&record),
            None => service.transition(|state, _| state.expire(deadline)).await?,
        };
        if !record.state.is_writable() {
            return Ok(self.report(Outcome::TimedOut, self.release(primary, &record).await));
        }
        service.until_nodes_see_role(CONTACT_LIMIT).await;
        let gap = requested_at.elapsed().as_secs_f64();
        let epoch = record.state.timeline().epoch;
        (self.progress)(format!("applied the marker and took epoch {epoch}; reversing the stream"));
        service.contact_all(CONTACT_LIMIT).await;
        let message = format!(
            "this cluster is the primary in epoch {epoch}; writes stopped for at most {gap:.3} s"
        );
        Ok(finish(Report { write_gap_seconds: Some(gap), ..self.report(Outcome::Done, message) }))
    }

    /// Contacts the primary repeatedly until the primary has stopped writes. The primary thus
    /// learns of the switchover request without waiting for the next periodic contact. Never
    /// returns.
    async fn announce_request(&self, primary: Uuid) {
        let is_switching = |summary: Summary| summary.announcement.role == ClusterRole::Switching;
        while !self.service.contact(primary, false).await.is_ok_and(is_switching) {
            sleep(POLL_INTERVAL).await;
        }
        (self.progress)("the primary has stopped writes; applying its last commits".to_owned());
        std::future::pending().await
    }

    /// Tells the primary that this standby's switchover attempt is cancelled, so that it resumes
    /// writes. Returns the message for the command's report.
    async fn release(&self, primary: Uuid, record: &Record) -> &'static str {
        if record.state.request_deadline().is_some() {
            return "timed out; another switchover command for this cluster is still running";
        }
        match tokio::time::timeout(CONTACT_LIMIT, self.service.contact(primary, false)).await {
            Ok(Ok(summary)) if summary.announcement.role == ClusterRole::Primary => {
                "the switchover was cancelled, and the primary accepts writes"
            }
            _ => {
                "the switchover was cancelled; if the primary has stopped writes, it resumes when it hears of that"
            }
        }
    }

    async fn failover(&self) -> Result<Report> {
        let service = self.service;
        if !service.is_global() {
            return Ok(self.already_primary());
        }
        (self.progress)("asking the other clusters for their epochs".to_owned());
        let replies = service.contact_all(CONTACT_LIMIT).await;
        let Some(before) = service.record().filter(|record| !record.state.is_writable()) else {
            return Ok(self.already_primary());
        };
        let planned = before
            .state
            .fail_over(&service.store.source.position())
            .ok_or_else(|| not_a_standby(before.state.role()))?;
        let is_removed = before.is_removed()
            || replies.iter().any(|(_, reply)| matches!(reply, Err(Error::Removed)));
        let notes = failover_notes(&before, &replies, is_removed);
        let (mut complete, mut lineage) = (service.complete(&before.state), planned.lineage());
        let (mut outcome, mut epoch) = (Outcome::DryRun, planned.timeline().epoch);
        let fork = planned.history().last().and_then(|timeline| timeline.fork.as_ref());
        let kept_until = complete.max(fork.map(|fork| fork.position.watermark));
        let lost_nanos = kept_until.map_or(0, |kept_until| service.now().nanos_since(kept_until));
        let lost_seconds = Duration::from_nanos(lost_nanos).as_secs_f64();
        let skip = Skip::new(Cause::Failover, lost_seconds, self.command.skip_sequences);
        if !self.command.dry_run {
            let detached = crate::directory::Directory::new(Uuid::new_v4());
            let promote = |record: &Record, start: &_| {
                let record = if is_removed || record.is_removed() {
                    record.with_directory(detached.clone())
                } else {
                    record.clone()
                };
                Ok(record.state.fail_over(start).map(|state| record.with_state(state)))
            };
            let request_skip = |tau| lost_ids::request(service, skip, tau);
            let after = self.retry(|| service.update_with(request_skip, promote)).await?;
            if let Some(skipper) = service.id_skipper.get() {
                skipper.wake();
            }
            let timeline = after.state.history().last().filter(|_| after.state.is_writable());
            let timeline = timeline.ok_or_else(|| not_a_standby(after.state.role()))?;
            complete = complete.max(timeline.fork.as_ref().map(|fork| fork.position.watermark));
            (outcome, epoch, lineage) = (Outcome::Done, timeline.id.epoch, after.state.lineage());
            (self.progress)(format!("took epoch {epoch}; fencing the old primary"));
            tokio::join!(
                service.until_nodes_see_role(CONTACT_LIMIT),
                service.contact_all(CONTACT_LIMIT / 3)
            );
        }
        let complete = complete.unwrap_or(service.now());
        let ahead = nanos(service.store.clock.ahead_of_wall());
        let window = LossWindow {
            after: WallTime::from_nanos(complete.minus_nanos(ahead).0),
            seconds: Duration::from_nanos(service.now().nanos_since(complete)).as_secs_f64(),
        };
        let verb = if self.command.dry_run { "would be" } else { "is" };
        let message = format!(
            "this cluster {verb} the primary in epoch {epoch}, without what the old primary committed after {} \
             (a loss window of {:.3} s){notes}",
            window.after, window.seconds
        );
        let previous_primary = Some(before.state.timeline().primary.to_string());
        let lag_seconds = Some(window.seconds);
        let mut report = self.report(outcome, message);
        service.name_lost_slots(&mut report, &lineage);
        if let Some(skip) = skip {
            self.report_skip(skip, &mut report).await?;
        }
        Ok(Report { previous_primary, lag_seconds, loss_window: Some(window), ..report })
    }

    /// Adds to the report of a failover what `skip` does. Unless this is a dry run, first waits until
    /// the skip has finished.
    async fn report_skip(&self, skip: Skip, report: &mut Report) -> Result<()> {
        report.skipped_ids = if self.command.dry_run {
            Some(self.retry(|| lost_ids::preview(self.service, skip)).await?)
        } else {
            while lost_ids::finished(self.service).is_none() && Instant::now() < self.deadline {
                sleep(POLL_INTERVAL).await;
            }
            lost_ids::finished(self.service)
        };
        report.message += &match &report.skipped_ids {
            Some(summary) => format!("; {summary}"),
            None => "; nextval waits until all sequences have skipped the lost ids".to_owned(),
        };
        Ok(())
    }

    /// Applies `change` to the primary's list of member clusters. Stores nothing if this is a dry
    /// run or `change` returns `None`.
    async fn change_directory(
        &self,
        change: impl Fn(&Record) -> Result<Option<crate::directory::Directory>> + Sync,
    ) -> Result<Outcome> {
        let decide = |record: &Record, _: &_| match record.state.is_writable() {
            true => Ok(change(record)?.map(|directory| record.with_directory(directory))),
            false => Err(not_the_primary()),
        };
        let lone = || Arc::new(self.service.lone_record(Default::default()));
        if decide(&self.service.record().unwrap_or_else(lone), &Default::default())?.is_none() {
            return Ok(Outcome::Unchanged);
        }
        if self.command.dry_run {
            return Ok(Outcome::DryRun);
        }
        self.retry(|| self.service.become_global()).await?;
        self.retry(|| self.service.update(Changes::NONE, decide)).await.map(|_| Outcome::Done)
    }

    async fn remove_standby(&self) -> Result<Report> {
        let cluster = self
            .command
            .cluster
            .ok_or_else(|| Error::refused("the standby's cluster id is missing"))?;
        let remove = |record: &Record| match record.others().any(|other| other == cluster) {
            true => Ok(Some(record.directory.without(cluster, record.state.timeline()))),
            false if record.directory.is_removed(cluster) => Ok(None),
            false => {
                Err(Error::Refused(format!("cluster {cluster} is not a standby of this primary")))
            }
        };
        let addresses = self.service.addresses(cluster);
        let outcome = self.change_directory(remove).await?;
        let mut note = "";
        if outcome == Outcome::Done {
            let announced = removal::announce(self.service, cluster, &addresses);
            if !matches!(tokio::time::timeout(CONTACT_LIMIT, announced).await, Ok(Ok(()))) {
                note = "; it learns of that when it next reaches this cluster";
            }
        }
        let verb = if outcome == Outcome::DryRun { "would be" } else { "is" };
        Ok(self.report(outcome, format!("standby {cluster} {verb} removed{note}")))
    }

    async fn set_rpo_limit(&self) -> Result<Report> {
        let limit = self.command.rpo_limit_ms.map(Duration::from_millis);
        if limit.is_some_and(|limit| limit < MIN_RPO_LIMIT) {
            return Err(Error::refused("the RPO limit must be at least 1s"));
        }
        let set = |Record { state, directory }: &Record| {
            Ok((directory.rpo_limit() != limit)
                .then(|| directory.with_rpo_limit(limit, state.timeline())))
        };
        let outcome = self.change_directory(set).await?;
        let shown = limit.map_or("off".to_owned(), |limit| format!("{} s", limit.as_secs_f64()));
        Ok(self.report(outcome, format!("RPO limit: {shown}")))
    }

    async fn accept_differences(&self) -> Result<Report> {
        if self.service.record().is_some_and(|record| !record.state.is_writable()) {
            return Err(not_the_primary());
        }
        let (missing, uncompared_nodes) = self.compare_inventories().await;
        let accept = |Record { state, directory }: &Record| {
            Ok((!directory.inherited().is_empty())
                .then(|| directory.without_inherited(state.timeline())))
        };
        let outcome = self.change_directory(accept).await?;
        let verb =
            if outcome == Outcome::DryRun { "would no longer warn" } else { "no longer warns" };
        let message = match missing.is_empty() {
            true => "this cluster lacks nothing that a former primary had".to_owned(),
            false => format!("this cluster {verb} that it lacks {}", missing.join(", ")),
        };
        Ok(Report { missing, uncompared_nodes, ..self.report(outcome, message) })
    }

    async fn rejoin(&self) -> Result<Report> {
        let service = self.service;
        let record =
            self.unless_primary().await.ok_or_else(|| not_a_standby(ClusterRole::Primary))?;
        match record.state.role() {
            ClusterRole::Seeding => {
                return Ok(self.report(Outcome::Unchanged, not_a_standby(ClusterRole::Seeding)));
            }
            role @ (ClusterRole::Primary | ClusterRole::Switching) => {
                return Err(not_a_standby(role));
            }
            ClusterRole::Standby | ClusterRole::Fenced => {}
        }
        // A rejoin discards this cluster's position in the primary's commit stream, and copies the
        // primary's rows again. So require that the primary is reachable. Otherwise the copy could
        // not run, and a failover to this cluster would become impossible.
        let primary = record.state.timeline().primary;
        self.retry(|| service.contact(primary, false)).await?;
        if self.command.dry_run {
            return Ok(self.report(
                Outcome::DryRun,
                format!("this cluster would copy the rows of {primary} again"),
            ));
        }
        self.retry(|| service.transition(|state, _| state.discard())).await?;
        Ok(self.report(
            Outcome::Done,
            format!("this cluster now copies the rows of {primary} again; see quorate status"),
        ))
    }
}

/// Builds the notes that are appended to the report of a failover. A note is added if another
/// standby had more commits, if the old primary was reachable, or if an operator had removed this
/// standby.
fn failover_notes(
    record: &Record,
    replies: &[(Uuid, Result<Summary>)],
    is_removed: bool,
) -> String {
    if is_removed {
        return "; it was removed from its global database, so it starts a new one".to_owned();
    }
    let note = |(cluster, reply): &(Uuid, Result<Summary>)| {
        let peer = &reply.as_ref().ok()?.announcement;
        if peer.role == ClusterRole::Primary {
            let note = "; the old primary was reachable, so a switchover loses nothing";
            return (!record.state.has_diverged()).then(|| note.to_owned());
        }
        let (theirs, own) = peer.checkpoint.as_ref().zip(record.state.checkpoint())?;
        let is_ahead = theirs.timeline > own.timeline
            || theirs.timeline == own.timeline && theirs.is_ahead_of(own);
        is_ahead.then(|| format!("; standby {cluster} has more of the commits"))
    };
    replies.iter().filter_map(note).collect()
}
