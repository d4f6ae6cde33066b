//! Finds the old (blue) and the new (green) cluster in the topology document, and asks all their
//! nodes for their status.

use std::path::Path;
use std::time::Duration;

use admin::api::{OpenTransactions, STATUS_PATH, TRANSACTIONS_PATH};
use admin::http_client;
use admin::rollout::body;
use data_directory::Running;
use exit::{Code, Exit};
use futures::future::join_all;
use rollout::observation::{Identity, Status};
use serde::Serialize;
use serde::de::DeserializeOwned;
use topology::{Cluster, ClusterRole, Topology};

use crate::Deployment;
use crate::guardrails::{self, Direction, Limits, Side};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Survey {
    pub blue: Side,
    pub green: Side,
}

#[derive(Debug, Serialize)]
pub struct ClusterReport {
    cluster_id: String,
    role: ClusterRole,
    lag_seconds: Option<f64>,
    version: Option<String>,
    cluster_version: Option<u32>,
    sql_addrs: Vec<String>,
    problem: Option<String>,
}

impl std::fmt::Display for ClusterReport {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut parts = vec![self.role.name().to_owned()];
        parts.extend(self.lag_seconds.map(|lag| format!("{lag:.3} s behind")));
        parts.extend(self.version.as_ref().map(|version| format!("version {version}")));
        parts.push(format!("SQL on {}", self.sql_addrs.join(" ")));
        parts.extend(self.problem.clone());
        formatter.write_str(&parts.join(", "))
    }
}

/// Fetches a JSON document from a node.
pub async fn fetch<T: DeserializeOwned>(address: &str, path: &str) -> Result<T, Exit> {
    let text = async { body(http_client::get(address, path).await).await };
    match tokio::time::timeout(REQUEST_TIMEOUT, text).await {
        Ok(Ok(text)) => {
            serde_json::from_str(&text).map_err(|error| http_client::no_answer(address, &error))
        }
        Ok(Err(reason)) => {
            Err(Exit::new(Code::NotReady, format!("http://{address}{path}: {reason}")))
        }
        Err(_) => Err(http_client::no_answer(address, &"timed out")),
    }
}

pub fn running(color: &str, data_dir: &Path) -> Result<Running, Exit> {
    data_directory::running(data_dir).ok_or_else(|| {
        let message = format!("no node of {color} is running on {}", data_dir.display());
        Exit::new(Code::NotReady, message)
    })
}

pub fn cluster_id(data_dir: &Path) -> Result<Option<String>, Exit> {
    let identity: Option<Identity> = exit::files::read_json(&data_dir.join("quorate.json"))?;
    Ok(identity.map(|identity| identity.cluster_id))
}

fn is_writer(cluster: &Cluster) -> bool {
    matches!(cluster.role, ClusterRole::Primary | ClusterRole::Switching)
}

/// Finds the cluster in `topology` that `data_dir` belongs to.
///
/// If the user did not name the directory (`is_named` is false), it may be missing on this host.
/// The candidates are then all clusters except the one that served `topology`. If the primary is a
/// candidate, it is returned. Otherwise there must be exactly one candidate.
fn find<'a>(
    topology: &'a Topology,
    color: &str,
    (data_dir, is_named): (&Path, bool),
) -> Result<&'a Cluster, Exit> {
    let path = data_dir.display();
    let found = match cluster_id(data_dir)? {
        Some(id) => topology.clusters.iter().find(|cluster| cluster.id == id).ok_or_else(|| {
            format!(
                "{path} belongs to cluster {id}, which does not replicate with cluster {}",
                topology.cluster_id
            )
        }),
        None if is_named => Err(format!("{path} is not a Quorate data directory")),
        None => {
            let others: Vec<_> =
                topology.clusters.iter().filter(|one| one.id != topology.cluster_id).collect();
            let only = others.first().filter(|_| others.len() == 1);
            let found = others.iter().find(|cluster| is_writer(cluster)).or(only).copied();
            found.ok_or_else(|| format!("there is no {color} on {path}; name its data directory"))
        }
    };
    found.map_err(Exit::failure)
}

async fn side(cluster: &Cluster) -> Side {
    let ask = async |node: &topology::Node| {
        let silent = |_| format!("node {} does not answer on {}", node.id, node.http_addr);
        let status: Status = fetch(&node.http_addr, STATUS_PATH).await.map_err(silent)?;
        if status.cluster_id != cluster.id {
            return Err(format!("another cluster answers on {}", node.http_addr));
        }
        let open: OpenTransactions =
            fetch(&node.http_addr, TRANSACTIONS_PATH).await.map_err(silent)?;
        Ok((status, open.oldest_ms.map(Duration::from_millis)))
    };
    let answers = join_all(cluster.nodes.iter().map(ask)).await;
    Side {
        cluster: cluster.clone(),
        oldest_transaction: answers.iter().flatten().filter_map(|(_, age)| *age).max(),
        nodes: answers.into_iter().map(|answer| answer.map(|(status, _)| status)).collect(),
    }
}

impl Survey {
    /// Collects the state of the old (blue) and the new (green) cluster. Their nodes are found
    /// through the topology document that `node` serves.
    pub async fn take(deployment: &Deployment, node: &Running) -> Result<Survey, Exit> {
        let topology: Topology = fetch(&node.http_addr, topology::PATH).await?;
        let blue =
            find(&topology, "blue", (&deployment.blue_dir(), deployment.data_dir.is_some()))?;
        let green =
            find(&topology, "green", (&deployment.green_dir(), deployment.green_dir.is_some()))?;
        if blue.id == green.id {
            return Err(Exit::failure(format!("blue and green are the same cluster, {}", blue.id)));
        }
        let (blue, green) = tokio::join!(side(blue), side(green));
        Ok(Survey { blue, green })
    }

    /// Returns the direction in which the primary role can move now: from the old (blue) cluster to
    /// the new (green) one, or back. Returns `None` if there is no primary among the two clusters
    /// and neither of them is in the middle of a switchover.
    pub fn next(&self) -> Option<Direction> {
        let mut sides =
            [(&self.blue, Direction::Switch), (&self.green, Direction::Rollback)].into_iter();
        let primary = sides.clone().find(|(side, _)| side.cluster.role == ClusterRole::Primary);
        primary
            .or_else(|| sides.find(|(side, _)| is_writer(&side.cluster)))
            .map(|(_, direction)| direction)
    }

    pub fn violations(&self, direction: Direction, limits: Limits) -> Vec<String> {
        match direction {
            Direction::Switch => guardrails::violations(direction, &self.blue, &self.green, limits),
            Direction::Rollback => {
                guardrails::violations(direction, &self.green, &self.blue, limits)
            }
        }
    }

    pub fn reports(&self) -> (ClusterReport, ClusterReport) {
        let report = |side: &Side| ClusterReport {
            cluster_id: side.cluster.id.clone(),
            role: side.cluster.role,
            lag_seconds: side.cluster.lag_seconds,
            version: side.nodes.iter().flatten().next().map(|status| status.version.clone()),
            cluster_version: side.versions().map(|(active, _)| active),
            sql_addrs: side.cluster.nodes.iter().filter_map(|node| node.sql_addr.clone()).collect(),
            problem: side.problem(),
        };
        (report(&self.blue), report(&self.green))
    }
}
