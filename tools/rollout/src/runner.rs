//! Runs a rollout. After the initial checks, a loop observes the clusters, asks the state machine
//! for the next step, saves the progress and performs the step.

mod hosts;
mod report;

use std::collections::HashSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;

use self::hosts::Hosts;
pub use self::report::{Conclusion, Report};
use crate::agent::{Agent, NodeApi, Request};
use crate::machine::{Action, Operation, Outcome, Rollout, Step, Views};
use crate::observation::ClusterView;
use crate::policy::Policy;
use crate::progress::{Phase, Progress};
use crate::time::Time;
use crate::{files, preflight};

/// The interval between observations while a node is being upgraded.
const POLL: Duration = Duration::from_millis(100);
/// The runner remembers printed messages, so that it does not print them again. This is the maximum
/// number that it remembers.
const MAXIMUM_SHOWN: usize = 1_000;

pub struct Options {
    pub policy: PathBuf,
    /// The binary to upgrade to. Overrides the one named in the policy.
    pub binary: Option<PathBuf>,
    /// The file that records the rollout's progress. Defaults to the policy's path with `.state`
    /// added.
    pub state: Option<PathBuf>,
    pub dry_run: bool,
    pub abort: bool,
}

struct Runner<'a, A> {
    policy: Policy,
    state: PathBuf,
    hosts: Hosts<'a, A>,
    print: &'a dyn Fn(&str),
    shown: HashSet<String>,
}

/// Runs the rollout and passes progress lines to `print`. When `interrupt` resolves, the rollout
/// finishes its current action and then stops.
pub async fn run<A: NodeApi>(
    options: &Options,
    agent: &Agent<A>,
    print: &dyn Fn(&str),
    interrupt: Pin<&mut dyn Future<Output = ()>>,
) -> Report {
    let path = options.policy.display();
    let mut policy = match Policy::read(&options.policy) {
        Ok(policy) => policy,
        Err(error) => return Report::new(Conclusion::Invalid, format!("{path}: {error}")),
    };
    let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
    policy.binary = options.binary.clone().map(absolute).or(policy.binary);
    if policy.binary.is_none() && !options.abort {
        let message = format!("{path} names no binary; add one, or pass --binary");
        return Report::new(Conclusion::Invalid, message);
    }
    let state =
        options.state.clone().unwrap_or_else(|| options.policy.with_added_extension("state"));
    let (state, hosts) = (absolute(state), Hosts::new(agent));
    let mut runner = Runner { policy, state, hosts, print, shown: HashSet::new() };
    let result = runner.start(options, interrupt).await;
    result.unwrap_or_else(|reason| Report::new(Conclusion::Refused, reason))
}

/// Locks the state file against other rollouts until the returned file is dropped.
fn lock(state: &Path) -> Result<File, String> {
    let path = state.with_added_extension("lock");
    let file = File::create(&path).map_err(|error| files::failed("create", &path, &error))?;
    file.try_lock().map_err(|_| format!("another rollout is using {}", state.display()))?;
    Ok(file)
}

impl<A: NodeApi> Runner<'_, A> {
    /// Runs the preflight checks and then the rollout. An error means that the rollout was refused
    /// and nothing has changed.
    async fn start(
        &mut self,
        options: &Options,
        interrupt: Pin<&mut dyn Future<Output = ()>>,
    ) -> Result<Report, String> {
        let _lock = (!options.dry_run).then(|| lock(&self.state)).transpose()?;
        let saved = files::read(&self.state)?;
        let views = join_all(self.policy.clusters.iter().map(|one| self.hosts.observe(one))).await;
        let progress = match options.abort {
            true => self.prepare_abort(&views, saved)?,
            false => self.prepare(&views, saved).await?,
        };
        let mut rollout = Rollout::new(self.policy.clone(), progress);
        if options.abort && !rollout.abort() {
            let message = "no cluster is partly upgraded or baking".to_owned();
            return Ok(Report::new(Conclusion::Aborted, message));
        }
        let progress = rollout.progress();
        if options.dry_run {
            let mut report =
                Report::new(Conclusion::DryRun, "dry run: nothing was changed".to_owned());
            report.plan = report::plan(&self.policy, &progress, &views, Time::now());
            return Ok(report.with(&self.policy, &progress));
        }
        files::write(&self.state, &progress)?;
        (self.print)(&format!("binary {}", progress.binary));
        let (conclusion, message) = match self.drive(&mut rollout, interrupt.fuse()).await {
            Some(Outcome::Done) => {
                (Conclusion::Done, format!("all clusters run {}", progress.binary))
            }
            Some(Outcome::Stopped(reason)) if options.abort => (Conclusion::Aborted, reason),
            Some(Outcome::Stopped(reason)) => {
                (Conclusion::Stopped, format!("the rollout has stopped: {reason}"))
            }
            Some(Outcome::Blocked(reason)) => {
                (Conclusion::Blocked, format!("{reason}; fix this and repeat the command"))
            }
            None => {
                let advice = "repeat the command to continue, or add --abort to roll back";
                (Conclusion::Interrupted, format!("interrupted; {advice}"))
            }
        };
        self.clean(&rollout.progress()).await;
        Ok(Report::new(conclusion, message).with(&self.policy, &rollout.progress()))
    }

    async fn prepare(
        &self,
        views: &[ClusterView],
        saved: Option<Progress>,
    ) -> Result<Progress, String> {
        let path = self.policy.binary.as_ref().expect("checked with the policy");
        let (binary, release) = self.hosts.inspect(&self.policy, path).await?;
        let progress = preflight::prepare(&self.policy, (&binary, &release), views, saved)
            .map_err(|refusal| refusal.to_string())?;
        for (cluster, view) in self.policy.clusters.iter().zip(views) {
            for (node, observed) in cluster.nodes.iter().zip(view.observed()) {
                if observed.process.is_some() && !observed.runs(&binary) {
                    let (data_dir, service) = (node.data_dir.clone(), node.service.clone());
                    let checked =
                        self.hosts.call(node, Request::CheckRestart { data_dir, service });
                    checked
                        .await
                        .map_err(|reason| format!("cluster {}: {reason}", cluster.name))?;
                }
            }
        }
        Ok(progress)
    }

    /// Runs the checks that precede an abort. Unlike a rollout, an abort does not need the new
    /// binary, and needs access only to the clusters that it rolls back.
    fn prepare_abort(
        &self,
        views: &[ClusterView],
        saved: Option<Progress>,
    ) -> Result<Progress, String> {
        let saved =
            saved.ok_or_else(|| format!("there is no rollout in {}", self.state.display()))?;
        preflight::prepare_abort(&self.policy, views, saved).map_err(|refusal| refusal.to_string())
    }

    async fn observe(&self, rollout: &Rollout, progress: &Progress) -> Views {
        let observe = async |position: usize| {
            let cluster = &self.policy.clusters[position];
            let mut view = self.hosts.observe(cluster).await;
            if !matches!(progress.clusters[&cluster.name].phase, Phase::RollingBack { .. }) {
                view.check_failure = hosts::check(cluster, &view, &self.policy.gates).await;
            }
            (position, view)
        };
        join_all(rollout.watched().into_iter().map(observe)).await.into_iter().collect()
    }

    /// Repeatedly observes the clusters, chooses the next step, saves the progress and performs the
    /// step. Returns `None` if interrupted.
    async fn drive(
        &mut self,
        rollout: &mut Rollout,
        mut interrupt: impl Future<Output = ()> + Unpin,
    ) -> Option<Outcome> {
        let mut saved = rollout.progress();
        loop {
            let views = tokio::select! {
                biased;
                () = &mut interrupt => return None,
                views = self.observe(rollout, &saved) => views,
            };
            let now = Time::now();
            let step = rollout.step(now, &views);
            if let Err(error) = self.save(rollout, &mut saved) {
                return Some(Outcome::Blocked(error));
            }
            let pause = match step {
                Step::Finished(outcome) => return Some(outcome),
                Step::Advanced(message) => {
                    self.shown.clear();
                    self.show(message);
                    continue;
                }
                Step::Wait(reason) => {
                    self.show(reason);
                    POLL
                }
                Step::Idle { reason, until } => {
                    self.show(reason);
                    until.since(now).min(self.policy.gates.interval.max(POLL))
                }
                Step::Act(action) => {
                    let result = self.act(&action, &views).await;
                    // Ctrl-C also kills the commands that the action runs. Treat such a failure as
                    // an interruption, not as a defect of the new binary.
                    if result.is_err() && tokio::time::timeout(POLL, &mut interrupt).await.is_ok() {
                        return None;
                    }
                    rollout.completed(&action, result);
                    if let Err(error) = self.save(rollout, &mut saved) {
                        return Some(Outcome::Blocked(error));
                    }
                    POLL
                }
            };
            if tokio::time::timeout(pause, &mut interrupt).await.is_ok() {
                return None;
            }
        }
    }

    fn save(&self, rollout: &Rollout, saved: &mut Progress) -> Result<(), String> {
        let progress = rollout.progress();
        if progress != *saved {
            files::write(&self.state, &progress)?;
            *saved = progress;
        }
        Ok(())
    }

    async fn act(&mut self, action: &Action, views: &Views) -> Result<(), String> {
        let (name, node) = (self.policy.clusters[action.cluster].name.clone(), action.node);
        self.show(match &action.operation {
            Operation::Hold => format!("{name}: holding the cluster version"),
            Operation::Finalize => format!("{name}: finalizing the cluster version"),
            Operation::Drain => format!("{name}: draining node {node}"),
            Operation::Undrain => format!("{name}: returning node {node} to service"),
            Operation::Upgrade(_) => format!("{name}: restarting node {node}"),
            Operation::Restore(binary) => format!("{name}: restarting node {node} on {binary}"),
        });
        let position =
            views[&action.cluster].position(node).expect("actions are on observed nodes");
        let spec = &self.policy.clusters[action.cluster].nodes[position];
        let result = self.hosts.act(spec, node, &action.operation).await;
        result.inspect_err(|error| self.show(format!("{name}: node {node}: {error}")))
    }

    /// Deletes the nodes' saved command lines in each cluster whose upgrade or rollback has
    /// finished. The command lines are needed only for a rollback.
    async fn clean(&self, progress: &Progress) {
        for spec in &self.policy.clusters {
            let cluster = &progress.clusters[&spec.name];
            let has_ended = matches!(cluster.phase, Phase::Done | Phase::RolledBack { .. });
            for node in spec.nodes.iter().filter(|_| has_ended && !cluster.previous.is_empty()) {
                let request = Request::Clean { data_dir: node.data_dir.clone() };
                if let Err(error) = self.hosts.call(node, request).await {
                    (self.print)(&format!("{}: warning: {error}", spec.name));
                }
            }
        }
    }

    fn show(&mut self, message: String) {
        if self.shown.len() >= MAXIMUM_SHOWN {
            self.shown.clear();
        }
        if !self.shown.contains(&message) {
            (self.print)(&message);
            self.shown.insert(message);
        }
    }
}
