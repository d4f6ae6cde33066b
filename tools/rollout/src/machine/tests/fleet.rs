//! Simulated clusters and a simulated clock for testing the rollout's state machine. The simulation
//! asserts that each action is safe, for example that it does not cost a cluster its quorum.

use std::path::Path;
use std::time::Duration;

use crate::machine::{Action, Operation, Outcome, Rollout, Step};
use crate::observation::{
    Binary, ClusterVersion, ClusterView, FaultTolerance, Identity, Journal, Member, Observation,
    Process, ProcessId, Release, Status, Storage,
};
use crate::policy::Policy;
use crate::preflight::{self, Refusal};
use crate::progress::Progress;
use crate::time::Time;

pub const OLD: &str = "old";
pub const NEW: &str = "new";
pub const CLUSTERS: [&str; 4] = ["prod", "dev-a", "dev-b", "qa"];
/// Monday, 2026-03-23, 00:00 UTC.
pub const START: Time = Time(1_774_224_000_000);
const STARTUP: Duration = Duration::from_secs(3);
const MAXIMUM_STEPS: usize = 20_000;

const POLICY: &str = r#"
finalize = true
gates = { interval = "1h", drain = "5s", timeout = "1min" }
ring = [
  { tag = "dev", bake = "2h" },
  { tag = "qa", bake = "1h" },
  { tag = "production", windows = ["Tue 02:00-04:00"], time_zone = "America/New_York" },
]
cluster = [
  { name = "prod", nodes = ["1", "2", "3"] },
  { name = "dev-a", tag = "dev", nodes = ["1", "2", "3"] },
  { name = "dev-b", tag = "dev", nodes = ["1"] },
  { name = "qa", tag = "qa", nodes = ["1", "2", "3"] },
]
"#;

/// The simulated defect of the new binary.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Defect {
    None,
    DiesAtStart,
    NeverReady,
    DiskFull,
    FailsCheck,
    /// Nodes on the new binary exit half an hour after the simulation starts. `PanicsLater` and
    /// `CannotCommitLater` also begin after half an hour. Each of these defects affects all
    /// upgraded nodes at once.
    DiesLater,
    PanicsLater,
    CannotCommitLater,
}

#[derive(Clone)]
pub struct Node {
    pub binary: String,
    pub is_running: bool,
    pub is_drained: bool,
    started: Time,
}

pub struct Fleet {
    pub policy: Policy,
    pub now: Time,
    pub defect: Defect,
    pub nodes: Vec<Vec<Node>>,
    pub held: [bool; 4],
    pub versions: [u32; 4],
    pub saved: Option<Progress>,
    pub log: Vec<(Time, Action)>,
}

pub fn binary(name: &str) -> Binary {
    Binary { sha256: name.to_owned(), ..Binary::default() }
}

impl Fleet {
    pub fn new(defect: Defect) -> Fleet {
        let policy = Policy::parse(POLICY.as_bytes(), Path::new("/")).expect("valid");
        let node =
            Node { binary: OLD.to_owned(), is_running: true, is_drained: false, started: Time(0) };
        let nodes = policy.clusters.iter().map(|one| vec![node.clone(); one.nodes.len()]).collect();
        let (held, versions) = ([false; 4], [1; 4]);
        Fleet { policy, now: START, defect, nodes, held, versions, saved: None, log: Vec::new() }
    }

    fn has(&self, node: &Node, defect: Defect) -> bool {
        use Defect::{CannotCommitLater, DiesLater, PanicsLater};
        let is_early = matches!(defect, DiesLater | PanicsLater | CannotCommitLater)
            && self.now.since(START) < Duration::from_mins(30);
        self.defect == defect && node.binary == NEW && !is_early
    }

    fn is_alive(&self, node: &Node) -> bool {
        node.is_running
            && !self.has(node, Defect::DiesAtStart)
            && !self.has(node, Defect::DiesLater)
    }

    fn votes(&self, node: &Node) -> bool {
        self.is_alive(node)
            && !self.has(node, Defect::NeverReady)
            && self.now.since(node.started) >= STARTUP
    }

    /// The number of working voters beyond the quorum. `None` if the cluster has no quorum.
    fn spare(&self, cluster: usize) -> Option<u32> {
        let nodes = &self.nodes[cluster];
        let voting = nodes.iter().filter(|node| self.votes(node)).count();
        voting.checked_sub(nodes.len() / 2 + 1).map(|spare| spare as u32)
    }

    fn status(&self, cluster: usize, id: u32, node: &Node) -> Status {
        let member = |(node_id, one): (u32, &Node)| Member {
            node_id,
            state: if self.is_alive(one) { "reachable" } else { "unreachable" }.to_owned(),
            not_working: (!self.votes(one)).then(|| "is starting".to_owned()),
            sql_addr: "address".to_owned(),
            lifecycle: if one.is_drained { "drained" } else { "member" }.to_owned(),
            tags: if cluster == 0 { vec!["production".to_owned()] } else { Vec::new() },
        };
        let state = match (self.votes(node), self.spare(cluster)) {
            (true, Some(_)) if node.is_drained => "drained",
            (true, Some(_)) => "ready",
            (true, None) => "without quorum",
            (false, _) => "starting",
        };
        let is_full = self.has(node, Defect::DiskFull) || self.has(node, Defect::CannotCommitLater);
        let supported = if node.binary == NEW { 2 } else { 1 };
        Status {
            state: state.to_owned(),
            node_id: id,
            storage: Storage { condition: if is_full { "full" } else { "healthy" }.to_owned() },
            fault_tolerance: FaultTolerance { spare_nodes: self.spare(cluster).unwrap_or(0) },
            nodes: (1..).zip(&self.nodes[cluster]).map(member).collect(),
            journals: vec![Journal { leader: Some(0), lag: Vec::new() }],
            cluster_version: ClusterVersion { active: self.versions[cluster], supported },
            ..Status::default()
        }
    }

    pub fn view(&self, cluster: usize) -> ClusterView {
        let observe = |(node_id, node): (u32, &Node)| {
            let (cluster_id, cluster_version) =
                (CLUSTERS[cluster].to_owned(), self.versions[cluster]);
            let id = ProcessId { pid: node_id, start_ticks: node.started.0 };
            let is_alive = self.is_alive(node);
            Ok(Observation {
                identity: Identity { cluster_id, node_id, format: 3, cluster_version },
                process: is_alive.then(|| Process { id, binary: binary(&node.binary) }),
                exit: (!is_alive && node.started >= START).then(|| "last words".to_owned()),
                status: is_alive.then(|| self.status(cluster, node_id, node)),
                crashes: self.has(node, Defect::PanicsLater).into(),
            })
        };
        let fails = self.nodes[cluster].iter().any(|node| self.has(node, Defect::FailsCheck));
        let nodes = (1..).zip(&self.nodes[cluster]).map(observe).collect();
        ClusterView { nodes, check_failure: fails.then(|| "wrong answer".to_owned()) }
    }

    fn apply(&mut self, action: &Action) -> Result<(), String> {
        let (cluster, at) = (action.cluster, action.node as usize - 1);
        let nodes = &self.nodes[cluster];
        let is_stuck = self.spare(cluster).is_none()
            || nodes.iter().any(|node| self.has(node, Defect::CannotCommitLater));
        match &action.operation {
            Operation::Drain | Operation::Undrain if is_stuck => return Err("no commit".to_owned()),
            Operation::Drain => self.nodes[cluster][at].is_drained = true,
            Operation::Undrain => self.nodes[cluster][at].is_drained = false,
            Operation::Hold => self.held[cluster] = true,
            Operation::Finalize => (self.held[cluster], self.versions[cluster]) = (false, 2),
            Operation::Upgrade(binary) | Operation::Restore(binary) => {
                let is_needed = self.votes(&nodes[at]) && self.spare(cluster) == Some(0);
                assert!(nodes.len() == 1 || !is_needed, "{action:?} costs the quorum");
                if binary.sha256 == NEW && nodes.len() > 1 {
                    assert!(nodes[at].is_drained, "{action:?} without a drain");
                    assert!(self.held[cluster], "{action:?} without a hold");
                }
                let node = &mut self.nodes[cluster][at];
                (node.binary, node.is_running, node.started) =
                    (binary.sha256.clone(), true, self.now);
            }
        }
        self.log.push((self.now, action.clone()));
        Ok(())
    }

    pub fn prepare(&self, name: &str) -> Result<Rollout, Refusal> {
        let release = Release {
            version: String::new(),
            oldest_cluster_version: 1,
            latest_cluster_version: if name == OLD { 1 } else { 2 },
            newest_format: 5,
        };
        let views: Vec<_> = (0..CLUSTERS.len()).map(|cluster| self.view(cluster)).collect();
        let target = (&binary(name), &release);
        let saved = serde_json::from_value(serde_json::json!(self.saved)).expect("readable");
        let progress = preflight::prepare(&self.policy, target, &views, saved)?;
        Ok(Rollout::new(self.policy.clone(), progress))
    }

    fn save(&mut self, rollout: &Rollout) {
        self.saved = Some(rollout.progress());
    }

    /// Runs the rollout's state machine on the simulated clusters, as the real runner does. Returns
    /// `None` if `is_killed` returns true before the rollout ends. `is_killed` is called before and
    /// after each action, and between steps.
    pub fn drive(
        &mut self,
        mut rollout: Rollout,
        mut is_killed: impl FnMut(&mut Fleet) -> bool,
    ) -> Option<Outcome> {
        for _ in 0..MAXIMUM_STEPS {
            let views = rollout.watched().into_iter().map(|at| (at, self.view(at))).collect();
            let step = rollout.step(self.now, &views);
            self.save(&rollout);
            self.now = match step {
                Step::Finished(outcome) => return Some(outcome),
                _ if is_killed(self) => return None,
                Step::Act(action) => {
                    let result = self.apply(&action);
                    if is_killed(self) {
                        return None;
                    }
                    rollout.completed(&action, result);
                    self.save(&rollout);
                    self.now.plus(Duration::from_secs(1))
                }
                Step::Advanced(_) => self.now,
                Step::Wait(_) => self.now.plus(Duration::from_secs(7)),
                Step::Idle { until, .. } => until.min(self.now.plus(self.policy.gates.interval)),
            };
        }
        panic!("the rollout does not end: {:?}", self.saved);
    }

    pub fn run(&mut self) -> Outcome {
        self.drive(self.prepare(NEW).expect("accepted"), |_| false).expect("not killed")
    }

    /// Whether every node of the cluster runs `binary`, votes and is not drained.
    pub fn serves(&self, cluster: usize, binary: &str) -> bool {
        self.nodes[cluster]
            .iter()
            .all(|node| node.binary == binary && self.votes(node) && !node.is_drained)
    }
}
