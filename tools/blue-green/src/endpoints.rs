//! After the old (blue) and the new (green) cluster have changed roles, waits until every `quorate
//! endpoint` proxy sends writers to the new primary.
//!
//! The command does not know the endpoints' addresses. Each endpoint reports its current primary
//! when it polls a node, so the command reads these reports from the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use admin::api::{ENDPOINTS_PATH, EndpointReport};
use futures::future::join_all;
use tokio::time::{Instant, sleep};
use topology::{Cluster, ClusterRole, Topology};

use crate::survey::fetch;

const POLL: Duration = Duration::from_millis(50);

/// Returns the current replication epoch of the cluster `primary`. The epoch is a number that rises
/// with each change of primary. Fails unless all reachable SQL nodes of that cluster report that it
/// is the primary.
async fn agreed_epoch(primary: &Cluster) -> Result<u64, String> {
    let asked = primary.nodes.iter().map(|node| fetch::<Topology>(&node.http_addr, topology::PATH));
    let mut epoch = None;
    for seen in join_all(asked).await.into_iter().flatten() {
        let serves_sql = |node: &topology::Node| node.id == seen.node_id && node.sql_addr.is_some();
        if seen.own_cluster().is_some_and(|own| own.role == ClusterRole::Primary) {
            epoch = epoch.max(Some(seen.epoch));
        } else if primary.nodes.iter().any(serves_sql) {
            return Err(format!("its node {} does not know that yet", seen.node_id));
        }
    }
    epoch.ok_or_else(|| "none of its nodes confirms that".to_owned())
}

/// Finds an endpoint that does not yet route writers to the new primary, according to the reports
/// that the nodes hold. An endpoint counts as rerouted if any one of its reports is up to date,
/// because some nodes may still hold older reports from it.
fn lagging(reports: Vec<EndpointReport>, primary: &str, epoch: u64) -> Option<String> {
    let mut follows: BTreeMap<String, bool> = BTreeMap::new();
    for report in reports {
        let is_current = report.epoch >= epoch && report.primary.as_deref() == Some(primary);
        *follows.entry(report.id).or_default() |= is_current;
    }
    follows.into_iter().find(|(_, follows)| !follows).map(|(id, _)| id)
}

async fn check_endpoints(primary: &Cluster, standby: &Cluster, epoch: u64) -> Result<(), String> {
    let nodes = primary.nodes.iter().chain(&standby.nodes);
    let asked = nodes.map(|node| fetch::<Vec<EndpointReport>>(&node.http_addr, ENDPOINTS_PATH));
    let reports = join_all(asked).await.into_iter().flatten().flatten().collect();
    match lagging(reports, &primary.id, epoch) {
        Some(id) => Err(format!("endpoint {id} does not send writers to it yet")),
        None => Ok(()),
    }
}

async fn retry<T, F: Future<Output = Result<T, String>>>(
    (begun, timeout): (Instant, Duration),
    attempt: impl Fn() -> F,
) -> Result<T, String> {
    loop {
        match attempt().await {
            Err(_) if begun.elapsed() < timeout => sleep(POLL).await,
            result => return result,
        }
    }
}

/// Waits until the new primary's nodes report their role, and then until the endpoints route to
/// them. After `timeout`, the error names the node or endpoint that is behind.
pub async fn wait(primary: &Cluster, standby: &Cluster, timeout: Duration) -> Result<(), String> {
    let limit = (Instant::now(), timeout);
    let epoch = retry(limit, || agreed_epoch(primary)).await?;
    retry(limit, || check_endpoints(primary, standby, epoch)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_is_up_to_date_once_any_of_its_reports_names_the_new_primary() {
        let report = |id: &str, epoch, primary: &str| EndpointReport {
            id: id.to_owned(),
            epoch,
            primary: Some(primary.to_owned()),
        };
        let mut reports =
            vec![report("a", 3, "blue"), report("a", 2, "green"), report("b", 1, "blue")];
        assert_eq!(lagging(reports.clone(), "blue", 3).as_deref(), Some("b"));
        reports.push(report("b", 3, "blue"));
        assert_eq!(lagging(reports, "blue", 3), None);
    }
}
