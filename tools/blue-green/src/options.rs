//! Reads the start options of a cluster's nodes, to copy them to the new (green) cluster, and to
//! compare the two clusters before green becomes the primary.

use admin::api::OPTIONS_PATH;
use futures::future::join_all;
use rollout::options::Options;
use topology::Cluster;

use crate::survey::{self, Survey};

/// The options of the nodes that serve SQL. Fails if one of them is unreachable.
pub async fn of_cluster(cluster: &Cluster) -> Result<Vec<Options>, String> {
    let nodes = cluster.nodes.iter().filter(|node| node.sql_addr.is_some());
    let answers = join_all(nodes.map(|node| survey::fetch(&node.http_addr, OPTIONS_PATH))).await;
    answers.into_iter().map(|answer| answer.map_err(|exit| exit.message)).collect()
}

/// Compares the start options of the old (blue) and the new (green) cluster, and lists the
/// differences that prevent green from becoming the primary.
pub async fn violations(survey: &Survey, allowed: &[String]) -> Vec<String> {
    // Skip the comparison if a node is unreachable, because the health check already reports that.
    if survey.blue.nodes.iter().chain(&survey.green.nodes).any(Result::is_err) {
        return Vec::new();
    }
    let [blue, green] = [&survey.blue, &survey.green].map(|side| of_cluster(&side.cluster));
    match tokio::try_join!(blue, green) {
        Ok((blue, green)) => rollout::options::violations(&blue, &green, allowed),
        Err(reason) => vec![format!("the options could not be compared: {reason}")],
    }
}
