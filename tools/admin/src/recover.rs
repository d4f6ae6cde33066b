//! `quorate cluster recover`: recovers a cluster after the loss of nodes. It shows which data may
//! be lost, asks for confirmation, and waits until the recovery is complete.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use data_directory::recovery::abandon::Note;
use data_directory::recovery::preview::{DataLoss, Preview};
use data_directory::recovery::{Progress, Record};
use exit::{Code, Exit};
use membership::Command;
use tokio::time::Instant;

use crate::api::{RECOVERY_PATH, RecoveryRequest};
use crate::cluster::{self, Target};
use crate::http_client;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A waiting node replies to a request to abandon its recovery within this time.
const REPLY_LIMIT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub struct RecoverOptions {
    /// Ids of all lost nodes.
    #[arg(long, value_delimiter = ',', required = true, value_name = "NODE,...")]
    lost: Vec<u32>,
    /// Give up a recovery that cannot finish, on all survivors. Refused if one of them may have
    /// rewritten its log.
    #[arg(long, conflicts_with_all = ["dry_run", "allow_data_loss", "keep_later_commits", "skip_sequences", "json"])]
    abandon: bool,
    /// Show the plan and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Proceed without asking, even if acknowledged commits may be lost.
    #[arg(long)]
    allow_data_loss: bool,
    /// Also keep commits that may depend on lost ones. Rows, indexes and constraints may then be
    /// inconsistent.
    #[arg(long)]
    keep_later_commits: bool,
    /// Skip N values of each sequence, instead of an estimate of those that lost commits have used.
    /// With 0, their ids are given out again.
    #[arg(long, value_name = "N")]
    skip_sequences: Option<u32>,
    /// Print the plan and the outcome as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

fn list(nodes: &BTreeSet<u32>) -> String {
    nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}

/// Whether the node has a recovery that can still be abandoned. Fails if it has one that cannot.
fn awaits_plan(data_dir: &Path) -> Result<bool, Exit> {
    match Record::read(data_dir)? {
        Some(record) if record.plan.is_some() => Err(Exit::failure(
            "the recovery cannot be abandoned: this node has its plan, and may have rewritten its log",
        )),
        record => Ok(record.is_some()),
    }
}

impl RecoverOptions {
    pub async fn run(self) -> Result<(), Exit> {
        if self.abandon {
            return self.abandon().await;
        }
        let Some(plan) = self.request(false).await? else {
            if self.dry_run || self.json {
                return Err(Exit::failure("this node is too old for --dry-run and --json"));
            }
            return self.recover_without_loss().await;
        };
        self.print(&format!("lost nodes: {}", list(&plan.lost)));
        self.print(&format!("surviving nodes: {}", list(&plan.survivors)));
        match &plan.data_loss {
            Some(loss) => self.describe(loss),
            None => self.print(
                "the survivors have every acknowledged commit, unless one of them is an old copy or has a damaged WAL",
            ),
        }
        let (outcome, result) = if self.dry_run {
            ("planned", Ok(()))
        } else if plan.data_loss.is_none() {
            ("done", self.recover_without_loss().await)
        } else if self.allow_data_loss || self.is_confirmed() {
            ("done", self.recover_with_loss(&plan).await)
        } else {
            let message = "nothing was changed; repeat with --allow-data-loss to accept this plan";
            ("refused", Err(Exit::failure(message)))
        };
        if self.json {
            let outcome = if result.is_err() && outcome == "done" { "unfinished" } else { outcome };
            cluster::print(&serde_json::json!({ "outcome": outcome, "plan": plan }).to_string());
        }
        result
    }

    async fn abandon(&self) -> Result<(), Exit> {
        let advice = "--abandon needs the data directory of a survivor; run it on that machine";
        let data_dir = self.target.node.local(advice)?.path();
        if !awaits_plan(data_dir)? {
            return Err(Exit::failure("nothing was changed: no recovery is waiting on this node"));
        }
        Note::Requested { lost: self.lost.iter().copied().collect() }.write(data_dir)?;
        let abandoned = self.until_abandoned(data_dir).await;
        Note::remove(data_dir)?;
        abandoned?;
        self.print("the recovery is abandoned; repeat it without --abandon");
        Ok(())
    }

    async fn until_abandoned(&self, data_dir: &Path) -> Result<(), Exit> {
        let begun = Instant::now();
        while awaits_plan(data_dir)? {
            let (limit, state) = match Note::read(data_dir) {
                Some(Note::Refused(reason)) => {
                    return Err(Exit::failure(format!("nothing was changed: {reason}")));
                }
                Some(Note::Requested { .. }) | None => {
                    (self.target.wait.min(REPLY_LIMIT), "the node does not answer; start it")
                }
                Some(Note::Accepted) => (
                    self.target.wait,
                    "a survivor has stopped answering; start it or add it to --lost",
                ),
            };
            if begun.elapsed() >= limit {
                let seconds = limit.as_secs();
                let message =
                    format!("not done after {seconds} s: {state}, and repeat the command");
                return Err(Exit::new(Code::NotReady, message));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn print(&self, line: &str) {
        if !self.json {
            cluster::print(line);
        }
    }

    fn describe(&self, loss: &DataLoss) {
        for source in &loss.journals {
            let (journal, node) = (source.journal, source.node);
            self.print(&format!("journal {journal} continues from the log of node {node}"));
        }
        self.print(&format!("every commit up to {} is kept", loss.complete_until));
        self.print("later commits may be lost, even if they were acknowledged");
        let fate = match self.keep_later_commits {
            true => "kept, although they may depend on lost ones; run quorate check afterwards",
            false => "discarded, because they may depend on lost ones; see --keep-later-commits",
        };
        if loss.later_commits > 0 {
            self.print(&format!(
                "the survivors have {} of them, which are {fate}",
                loss.later_commits
            ));
        }
        if let Some(skipped) = &loss.skipped_ids {
            self.print(&skipped.to_string());
        }
        self.print("every survivor restarts; an archive or standby that has a lost commit stops");
        self.print("the lost nodes must be gone for good, and not merely cut off");
    }

    fn is_confirmed(&self) -> bool {
        if self.json || !std::io::stdin().is_terminal() {
            return false;
        }
        self.print("type \"yes\" to continue");
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).is_ok() && line.trim() == "yes"
    }

    /// Sends the recovery request to the node, and returns the recovery plan from its response.
    /// Returns `None` if the node runs a release that lacks the HTTP route for recovery.
    async fn request(&self, allow_data_loss: bool) -> Result<Option<Preview>, Exit> {
        let request = RecoveryRequest {
            lost: self.lost.iter().copied().collect(),
            allow_data_loss,
            keep_later_commits: self.keep_later_commits,
            skip_sequences: self.skip_sequences,
        };
        let reply = http_client::post(self.target.node.client()?, RECOVERY_PATH, &request).await?;
        let (code, answer) = (reply.status().as_u16(), reply.text().await?);
        match code {
            200 => serde_json::from_str(&answer)
                .map_err(|error| Exit::failure(format!("invalid response: {error}"))),
            404 | 405 => Ok(None),
            _ => Err(Exit::failure(answer)),
        }
    }

    async fn recover_without_loss(&self) -> Result<(), Exit> {
        let command = Command::Recover { lost: self.lost.clone() };
        cluster::run(&self.target.node, &command, self.target.wait, &|line| self.print(line)).await
    }

    async fn recover_with_loss(&self, plan: &Preview) -> Result<(), Exit> {
        // Ignore a `NotReady` error, because the node may restart before it responds.
        if let Err(exit) = self.request(true).await
            && exit.code != Code::NotReady
        {
            return Err(exit);
        }
        let (begun, node) = (Instant::now(), &self.target.node);
        let Some(data_dir) = node.data_dir() else {
            // The last step of a recovery removes the lost nodes, which the status shows.
            let command = Command::Recover { lost: self.lost.clone() };
            let (time, print) = ((begun, self.target.wait), |line: &str| self.print(line));
            return cluster::follow((node, &node.client()?), &command, time, &print).await;
        };
        loop {
            let record = Record::read(data_dir)?;
            let state = match record.filter(|record| record.order.lost == plan.lost) {
                Some(record) if record.progress == Progress::Complete => break,
                Some(record) if record.waiting_for.is_empty() => "the node is starting".to_owned(),
                Some(record) => format!("waiting for nodes {:?}", record.waiting_for),
                None => "the node has not stopped yet".to_owned(),
            };
            if begun.elapsed() >= self.target.wait {
                let seconds = self.target.wait.as_secs();
                let message = format!("not done after {seconds} s: {state}; see the node's log");
                return Err(Exit::new(Code::NotReady, message));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.print("done");
        Ok(())
    }
}
