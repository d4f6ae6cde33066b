//! The safety checks (guardrails) that must pass before the primary role moves from the old (blue)
//! cluster to the new (green) one, or back.

use std::time::Duration;

use rollout::observation::Status;
use rollout::policy::Gates;
use rollout::{health, time};
use topology::ClusterRole;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Makes the new (green) cluster the primary, in place of the old (blue) one.
    Switch,
    /// Makes the old (blue) cluster the primary again, in place of the new (green) one.
    Rollback,
}

impl Direction {
    /// The names (`blue` or `green`) of the current primary cluster and of the standby that takes
    /// over, in that order.
    pub fn colors(self) -> (&'static str, &'static str) {
        match self {
            Direction::Switch => ("blue", "green"),
            Direction::Rollback => ("green", "blue"),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub lag: Duration,
    pub transaction_age: Duration,
}

/// The observed state of one of the two clusters of an upgrade: the old (blue) or the new (green)
/// one.
#[derive(Clone, Debug)]
pub struct Side {
    pub cluster: topology::Cluster,
    /// The status of each node, or an error that names an unreachable one.
    pub nodes: Vec<Result<Status, String>>,
    pub oldest_transaction: Option<Duration>,
}

impl Side {
    pub fn problem(&self) -> Option<String> {
        self.nodes.iter().find_map(|node| match node {
            Ok(status) => health::of_status(status)
                .or_else(|| health::of_peers(status, Gates::default().max_journal_lag, None)),
            Err(reason) => Some(reason.clone()),
        })
    }

    /// Returns the active cluster version, and the latest cluster version that every node's binary
    /// supports.
    pub fn versions(&self) -> Option<(u32, u32)> {
        let versions = || self.nodes.iter().flatten().map(|one| &one.cluster_version);
        versions().map(|one| one.active).max().zip(versions().map(|one| one.supported).min())
    }
}

/// Lists the guardrails (safety checks) that forbid making `standby` the primary.
///
/// A rollback does not require a healthy primary, because an unhealthy green cluster is the usual
/// reason to roll back.
pub fn violations(
    direction: Direction,
    primary: &Side,
    standby: &Side,
    limits: Limits,
) -> Vec<String> {
    let (from, to) = direction.colors();
    let mut found = Vec::new();
    match (standby.cluster.role, standby.cluster.lag_seconds) {
        (ClusterRole::Standby, Some(lag)) if lag > limits.lag.as_secs_f64() => {
            let limit = time::format(limits.lag);
            found.push(format!("{to} is {lag:.3} s behind, more than --max-lag {limit}"));
        }
        (ClusterRole::Standby, Some(_)) => {}
        (ClusterRole::Standby | ClusterRole::Seeding, _) => {
            found.push(format!("{to} has not caught up with {from}"));
        }
        (ClusterRole::Primary | ClusterRole::Switching | ClusterRole::Fenced, _) => {
            found.push(format!("{to} is not a standby"));
        }
    }
    if !(primary.cluster.connected && standby.cluster.connected) {
        found.push(format!("{to} is not connected to {from}"));
    }
    found.extend(standby.problem().map(|problem| format!("{to} is unhealthy: {problem}")));
    if direction == Direction::Switch {
        found.extend(primary.problem().map(|problem| format!("{from} is unhealthy: {problem}")));
    }
    if let Some(age) = primary.oldest_transaction.filter(|age| *age > limits.transaction_age) {
        found.push(format!(
            "a transaction on {from} has been open for {:.1} s, more than --max-transaction-age {}",
            age.as_secs_f64(),
            time::format(limits.transaction_age)
        ));
    }
    let (blue, green) =
        if direction == Direction::Switch { (primary, standby) } else { (standby, primary) };
    if let Some(((_, supported), (active, _))) = blue.versions().zip(green.versions())
        && active > supported
    {
        found.push(format!(
            "green is finalized at cluster version {active}, and blue's binary supports only {supported}"
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollout::observation::{ClusterVersion, Storage};

    fn side(role: ClusterRole, lag_seconds: Option<f64>) -> Side {
        let status = Status {
            state: "ready".to_owned(),
            node_id: 1,
            storage: Storage { condition: "healthy".to_owned() },
            cluster_version: ClusterVersion { active: 6, supported: 6 },
            ..Status::default()
        };
        let cluster = topology::Cluster {
            id: String::new(),
            role,
            lag_seconds,
            connected: true,
            nodes: Vec::new(),
        };
        Side { cluster, nodes: vec![Ok(status)], oldest_transaction: Some(Duration::from_secs(1)) }
    }

    fn status(side: &mut Side) -> &mut Status {
        side.nodes[0].as_mut().expect("it answers")
    }

    fn after(direction: Direction, change: fn(&mut Side, &mut Side)) -> String {
        let (mut primary, mut standby) =
            (side(ClusterRole::Primary, None), side(ClusterRole::Standby, Some(1.0)));
        change(&mut primary, &mut standby);
        let limits =
            Limits { lag: Duration::from_secs(1), transaction_age: Duration::from_secs(1) };
        violations(direction, &primary, &standby, limits).join("; ")
    }

    #[test]
    fn each_failed_safety_check_alone_blocks_a_blue_green_switch() {
        assert_eq!(after(Direction::Switch, |_, _| ()), "");
        let cases: [(fn(&mut Side, &mut Side), &str); 8] = [
            (|_, green| green.cluster.lag_seconds = Some(1.5), "green is 1.500 s behind"),
            (|_, green| green.cluster.lag_seconds = None, "green has not caught up"),
            (|_, green| green.cluster.role = ClusterRole::Fenced, "green is not a standby"),
            (|blue, _| blue.cluster.connected = false, "green is not connected"),
            (|_, green| green.nodes.push(Err("down".to_owned())), "green is unhealthy: down"),
            (|blue, _| status(blue).storage.condition = "full".to_owned(), "blue is unhealthy"),
            (
                |blue, _| blue.oldest_transaction = Some(Duration::from_secs(2)),
                "a transaction on blue",
            ),
            (
                |_, green| {
                    status(green).cluster_version = ClusterVersion { active: 7, supported: 7 }
                },
                "green is finalized at cluster version 7",
            ),
        ];
        for (change, expected) in cases {
            let found = after(Direction::Switch, change);
            assert!(found.starts_with(expected) && !found.contains("; "), "{found}");
        }
    }

    #[test]
    fn rollback_allows_unhealthy_green_but_requires_healthy_blue() {
        assert_eq!(
            after(Direction::Rollback, |green, _| green.nodes.push(Err("down".to_owned()))),
            ""
        );
        let found = after(Direction::Rollback, |_, blue| blue.nodes.push(Err("down".to_owned())));
        assert_eq!(found, "blue is unhealthy: down");
    }
}
