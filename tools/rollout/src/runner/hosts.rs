//! Sends requests to the rollout agent of each node. For a local node, the agent runs in this
//! process. For a remote node, it is started with the node's `agent` command, such as `ssh`.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;

use crate::agent::{Agent, NodeApi, RESTART_TIMEOUT, Request, Response, SUBCOMMAND};
use crate::command;
use crate::machine::Operation;
use crate::observation::{Binary, ClusterView, Observation, Release};
use crate::policy::{ClusterSpec, Gates, NodeSpec, Policy};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
const UNEXPECTED: &str = "the agent gave an unexpected answer";

pub struct Hosts<'a, A> {
    local: &'a Agent<A>,
    /// The binary that each node ran when it was last observed. The key is the cluster's name and
    /// the node's position in the rollout's policy file.
    binaries: RefCell<HashMap<(String, usize), Binary>>,
}

impl<'a, A: NodeApi> Hosts<'a, A> {
    pub fn new(local: &'a Agent<A>) -> Self {
        Hosts { local, binaries: RefCell::default() }
    }

    pub async fn call(&self, node: &NodeSpec, request: Request) -> Result<Response, String> {
        let Some(agent) = &node.agent else { return self.local.handle(request).await };
        let timeout = match request {
            Request::Restart { .. } => RESTART_TIMEOUT + REQUEST_TIMEOUT,
            _ => REQUEST_TIMEOUT,
        };
        let input = serde_json::to_vec(&request).map_err(|error| error.to_string())?;
        let arguments = [&agent[..], &[SUBCOMMAND.to_owned()]].concat();
        let answer = command::succeed(&arguments, &input, timeout).await.and_then(|output| {
            // Parse only the last line, because a login script on the remote host may print
            // something before the agent does.
            let last = output.trim_ascii_end().rsplit(|byte| *byte == b'\n').next();
            serde_json::from_slice(last.unwrap_or_default()).map_err(|_| UNEXPECTED.to_owned())?
        });
        answer.map_err(|reason| format!("{}: {reason}", agent.join(" ")))
    }

    /// Asks every host for the hash and release of the binary at `path`. Fails unless all hosts
    /// have the same binary.
    pub async fn inspect(&self, policy: &Policy, path: &Path) -> Result<(Binary, Release), String> {
        let (mut first, mut asked): (Option<(Binary, Release)>, _) = (None, BTreeSet::new());
        for cluster in &policy.clusters {
            for node in cluster.nodes.iter().filter(|node| asked.insert(node.agent.clone())) {
                let request = Request::Inspect { binary: path.to_owned() };
                let Response::Inspection(binary, release) = self.call(node, request).await? else {
                    return Err(UNEXPECTED.to_owned());
                };
                let (expected, _) = first.get_or_insert_with(|| (binary.clone(), release));
                if (&expected.sha256, &expected.path) != (&binary.sha256, &binary.path) {
                    let name = &cluster.name;
                    return Err(format!("cluster {name} has {binary}, another host {expected}"));
                }
            }
        }
        Ok(first.expect("a policy has nodes"))
    }

    async fn observe_node(&self, cluster: &ClusterSpec, at: usize) -> Result<Observation, String> {
        let (node, key) = (&cluster.nodes[at], (cluster.name.clone(), at));
        let known = self.binaries.borrow().get(&key).cloned();
        let request = Request::Observe { data_dir: node.data_dir.clone(), known };
        let Response::Observation(observation) = self.call(node, request).await? else {
            return Err(UNEXPECTED.to_owned());
        };
        if let Some(process) = &observation.process {
            self.binaries.borrow_mut().insert(key, process.binary.clone());
        }
        Ok(*observation)
    }

    pub async fn observe(&self, cluster: &ClusterSpec) -> ClusterView {
        let nodes = (0..cluster.nodes.len()).map(|at| self.observe_node(cluster, at));
        ClusterView { nodes: join_all(nodes).await, check_failure: None }
    }

    pub async fn act(&self, node: &NodeSpec, id: u32, operation: &Operation) -> Result<(), String> {
        let data_dir = || node.data_dir.clone();
        let command = |body| Request::Command { data_dir: data_dir(), body };
        let restart = |binary: &Binary, keep| {
            let (service, binary) = (node.service.clone(), binary.clone());
            Request::Restart { data_dir: data_dir(), service, binary, keep }
        };
        let request = match operation {
            Operation::Hold => command(json!("hold")),
            Operation::Finalize => command(json!("finalize")),
            Operation::Drain => command(json!({ "drain": { "node": id } })),
            Operation::Undrain => command(json!({ "undrain": { "node": id } })),
            Operation::Upgrade(binary) => restart(binary, true),
            Operation::Restore(binary) => restart(binary, false),
        };
        self.call(node, request).await.map(drop)
    }
}

/// Runs the policy's check command for each node that accepts clients, and returns the first
/// failure.
pub async fn check(cluster: &ClusterSpec, view: &ClusterView, gates: &Gates) -> Option<String> {
    let check = gates.check.as_ref()?;
    let mut commands = BTreeSet::new();
    for (node, observed) in cluster.nodes.iter().zip(&view.nodes) {
        let status = observed.as_ref().ok().and_then(|observed| observed.status.as_ref());
        if let Some(status) = status.filter(|one| one.state == "ready" && !one.sql_addr.is_empty())
        {
            let values = [
                ("{cluster}", cluster.name.as_str()),
                ("{sql_addr}", &status.sql_addr),
                ("{data_dir}", &node.data_dir.to_string_lossy()),
            ];
            commands.insert(command::substitute(check, &values));
        }
    }
    let runs = commands.iter().map(|arguments| command::succeed(arguments, b"", gates.timeout));
    join_all(runs).await.into_iter().find_map(Result::err)
}
