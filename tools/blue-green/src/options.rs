//! Reads the start options of a cluster's nodes, to copy them to the new (green) cluster, and to
//! compare the two clusters before green becomes the primary.

use std::path::PathBuf;

use admin::api::{OPTIONS_PATH, STATUS_PATH};
use admin::rollout::progress;
use futures::future::join_all;
use rollout::agent::process::{self, Launch};
use rollout::options::Options;
use serde::Deserialize;
use topology::{Cluster, Node};

use crate::ReadOptions;
use crate::survey::{self, Survey};

/// The part of the status document that locates a node's process.
#[derive(Deserialize)]
struct Location {
    pid: u32,
    data_dir: PathBuf,
    version: String,
}

/// Reads one node's start options. Fails if the node is unreachable. Returns `None` if the node
/// does not report its options and its process is not visible from this host.
async fn of_node(
    cluster: &Cluster,
    node: &Node,
    read: ReadOptions,
) -> Result<Option<Options>, String> {
    let address = &node.http_addr;
    if let Some(options) =
        survey::fetch_if_served(address, OPTIONS_PATH).await.map_err(|exit| exit.message)?
    {
        return Ok(Some(options));
    }
    // Release 0.2.0 does not report its options, so find the node's process and read the options
    // from there.
    let Location { pid, data_dir, version } =
        survey::fetch(address, STATUS_PATH).await.map_err(|exit| exit.message)?;
    let data_dir = PathBuf::from(format!("/proc/{pid}/cwd")).join(data_dir);
    let is_member = survey::cluster_id(&data_dir).is_ok_and(|id| id.as_ref() == Some(&cluster.id));
    let holder = process::lock_holder(&data_dir).filter(|holder| is_member && holder.pid == pid);
    let launch = holder
        .ok_or_else(|| "its process is not visible from here".to_owned())
        .and_then(|holder| Launch::of(holder, PathBuf::new()));
    let found = launch.and_then(|launch| read(&launch));
    Ok(found
        .inspect_err(|reason| {
            progress(&format!(
                "warning: the options of the node at {address} are unknown: version {version} does not report them, and {reason}"
            ));
        })
        .ok())
}

/// The options of the nodes that serve SQL, skipping nodes whose options cannot be determined.
pub async fn of_cluster(cluster: &Cluster, read: ReadOptions) -> Result<Vec<Options>, String> {
    let nodes = cluster.nodes.iter().filter(|node| node.sql_addr.is_some());
    let answers = join_all(nodes.map(|node| of_node(cluster, node, read))).await;
    answers.into_iter().filter_map(Result::transpose).collect()
}

/// Compares the start options of the old (blue) and the new (green) cluster, and lists the
/// differences that prevent green from becoming the primary.
pub async fn violations(survey: &Survey, allowed: &[String], read: ReadOptions) -> Vec<String> {
    // Skip the comparison if a node is unreachable, because the health check already reports that.
    if survey.blue.nodes.iter().chain(&survey.green.nodes).any(Result::is_err) {
        return Vec::new();
    }
    let [blue, green] = [&survey.blue, &survey.green].map(|side| of_cluster(&side.cluster, read));
    match tokio::try_join!(blue, green) {
        Ok((blue, green)) => rollout::options::violations(&blue, &green, allowed),
        Err(reason) => vec![format!("the options could not be compared: {reason}")],
    }
}
