//! Operator commands as pure functions from the membership table to the rows to write.
//!
//! ```text
//!              undrain                          no longer a voter,
//!            ┌─────────┐                       and stopped or dead
//! joining ▶ member ▶ drained ──▶ leaving ─────────────▶ gone
//!              └──── decommission ──▲
//! ```
//!
//! A command only records the desired state; the placement reconciler and the affected node act on
//! it. Commands are idempotent. Each also writes the settings row, so concurrent commands conflict
//! and are serialized.

use protocol::transaction::Write;
use serde::{Deserialize, Serialize};

use crate::health::fault_tolerance::minimum_replicas;
use crate::placement::placer::Reasons;
use crate::table::view::{MembershipSnapshot, NODES_MAX};
use crate::{ChangeError, Divide, NodeRecord, NodeState, PlacementMode};

/// The allowed numbers of voters per journal. Six is the only even number, and is meant for two
/// voters in each of three zones.
const REPLICAS: [u32; 3] = [3, 5, 6];

/// An operator's request; the JSON body of `POST /api/v1/cluster`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Command {
    Drain {
        node: u32,
    },
    Undrain {
        node: u32,
    },
    Decommission {
        nodes: Vec<u32>,
        force: bool,
    },
    /// Restores quorum without the lost nodes, then decommissions them.
    Recover {
        lost: Vec<u32>,
    },
    /// Ends the alert about lost commits.
    ClearLostCommits,
    /// Changes the cluster settings. A field that is `None` leaves its setting unchanged.
    Set {
        journal_replicas: Option<u32>,
        leader_regions: Option<Vec<String>>,
        placement: Option<PlacementMode>,
        divide: Option<Divide>,
        /// Zero stands for the number of voters.
        copies: Option<u32>,
    },
}

fn refused(reason: String) -> ChangeError {
    ChangeError::Refused(reason)
}

fn present(snapshot: &MembershipSnapshot, node: u32) -> Result<NodeRecord, ChangeError> {
    let found = snapshot.nodes.iter().find(|record| record.node == node);
    match found {
        Some(record) if record.state == NodeState::Gone => {
            Err(refused(format!("node {node} has left the cluster")))
        }
        Some(record) => Ok(record.clone()),
        None => Err(refused(format!("there is no node {node}; see quorate node ls"))),
    }
}

/// Validates a command. Returns the rows to write, and a message to show to the operator.
///
/// Rows need a reachable replica in any case. Without `--force`, a decommission also needs enough nodes that
/// [work](crate::health::working).
pub(crate) fn decide(
    snapshot: &MembershipSnapshot,
    command: &Command,
    is_reachable: &(dyn Fn(u32) -> bool + Sync),
    is_working: &(dyn Fn(u32) -> bool + Sync),
) -> Result<(Vec<Write>, String), ChangeError> {
    let mut settings = snapshot.settings.clone();
    let (mut writes, message) = match command {
        Command::Drain { node } => drain(snapshot, *node)?,
        Command::Undrain { node } => undrain(snapshot, *node)?,
        Command::Decommission { nodes, force } => {
            decommission(snapshot, nodes, *force, is_reachable, is_working)?
        }
        Command::Recover { lost } => decommission(snapshot, lost, true, is_reachable, is_working)?,
        Command::ClearLostCommits => match std::mem::take(&mut settings.lost_commits_on).len() {
            0 => (Vec::new(), "no lost commits are recorded".to_owned()),
            _ => (Vec::new(), "the alert about lost commits is cleared".to_owned()),
        },
        Command::Set { journal_replicas, leader_regions, placement, divide, copies } => {
            let is_leaving = |one: &&NodeRecord| one.is_placed() && one.state == NodeState::Leaving;
            if let Some(NodeRecord { node, .. }) = snapshot.present().find(is_leaving)
                && settings.is_automatic()
                && *placement == Some(PlacementMode::Manual)
            {
                return Err(refused(format!(
                    "node {node} is leaving; wait until its rows are copied"
                )));
            }
            settings.placement = placement.unwrap_or(settings.placement);
            if let Some(mode) = *divide {
                (settings.division.mode, settings.division.reasons) = (mode, Reasons::default());
            }
            if let Some(copies) = *copies {
                if copies == 1 || copies as usize > NODES_MAX {
                    return Err(refused(format!(
                        "rows have 2 to {NODES_MAX} copies, not {copies}"
                    )));
                }
                settings.division.copies = Some(copies).filter(|copies| *copies > 0);
            }
            if let Some(replicas) = journal_replicas {
                if !REPLICAS.contains(replicas) {
                    return Err(refused(format!("journals have 3, 5 or 6 voters, not {replicas}")));
                }
                settings.journal_replicas = *replicas;
            }
            if let Some(regions) = leader_regions {
                let is_known = |region: &String| {
                    snapshot.present().any(|record| record.locality.region == *region)
                };
                if let Some(unknown) = regions.iter().find(|region| !is_known(region)) {
                    return Err(refused(format!("there is no node in region \"{unknown}\"")));
                }
                settings.leader_regions.clone_from(regions);
            }
            if settings == snapshot.settings {
                return Ok((Vec::new(), "cluster settings are unchanged".to_owned()));
            }
            let mut writes = Vec::new();
            if !settings.is_automatic() {
                // Copies that have begun are finished, but no further slot is dropped.
                settings.voters.clear();
                settings.division.reasons = Reasons::default();
                let placed = snapshot.present().filter(|record| record.assigned.is_some());
                writes
                    .extend(placed.map(|one| NodeRecord { assigned: None, ..one.clone() }.write()));
            }
            (writes, "cluster settings updated".to_owned())
        }
    };
    if !writes.is_empty() || settings != snapshot.settings {
        writes.push(settings.write());
    }
    Ok((writes, message))
}

type Decision = Result<(Vec<Write>, String), ChangeError>;

fn drain(snapshot: &MembershipSnapshot, node: u32) -> Decision {
    let record = present(snapshot, node)?;
    match record.state {
        NodeState::Drained => Ok((Vec::new(), format!("node {node} is already drained"))),
        NodeState::Member => {
            let still_serves = |other: &NodeRecord| {
                other.role.serves_sql() && other.state == NodeState::Member && other.node != node
            };
            if !snapshot.present().any(still_serves) {
                return Err(refused(format!(
                    "cannot drain node {node}: no other node would serve SQL"
                )));
            }
            let drained = NodeRecord { state: NodeState::Drained, ..record };
            Ok((vec![drained.write()], format!("node {node} is being drained")))
        }
        other => Err(refused(format!("node {node} is {}", other.name()))),
    }
}

fn undrain(snapshot: &MembershipSnapshot, node: u32) -> Decision {
    let record = present(snapshot, node)?;
    match record.state {
        NodeState::Member => Ok((Vec::new(), format!("node {node} is not drained"))),
        NodeState::Drained => {
            let member = NodeRecord { state: NodeState::Member, ..record };
            Ok((vec![member.write()], format!("node {node} is back in service")))
        }
        NodeState::Leaving => {
            let advice = "this cannot be undone; wait for it to exit, then join with an empty data directory";
            Err(refused(format!("node {node} is leaving: {advice}")))
        }
        other => Err(refused(format!("node {node} is {}", other.name()))),
    }
}

fn decommission(
    snapshot: &MembershipSnapshot,
    nodes: &[u32],
    force: bool,
    is_reachable: &(dyn Fn(u32) -> bool + Sync),
    is_working: &(dyn Fn(u32) -> bool + Sync),
) -> Decision {
    let mut writes = Vec::new();
    for node in nodes {
        let found = snapshot.nodes.iter().find(|record| record.node == *node);
        if found.is_some_and(|record| record.state == NodeState::Gone) {
            continue;
        }
        let record = present(snapshot, *node)?;
        if record.state != NodeState::Leaving {
            writes.push(NodeRecord { state: NodeState::Leaving, ..record }.write());
        }
    }
    let stays = |record: &&NodeRecord| {
        let is_member = record.may_vote() && !nodes.contains(&record.node);
        is_member && is_reachable(record.node)
    };
    let mut left: Vec<NodeRecord> = snapshot.present().filter(stays).cloned().collect();
    let reachable = snapshot.present().filter(|record| is_reachable(record.node));
    let reachable: Vec<NodeRecord> = reachable.cloned().collect();
    if snapshot.settings.is_automatic() && minimum_replicas(&reachable) > 0 {
        // The placer copies the slots first, and any node that it places can take any slot.
        for record in left.iter_mut().filter(|record| record.is_placed()) {
            (record.wanted, record.held) = (None, None);
        }
    }
    if minimum_replicas(&left) == 0 {
        return Err(refused("some rows would have no reachable replica".to_owned()));
    }
    left.retain(|record| is_working(record.node));
    let wanted = snapshot.settings.journal_replicas as usize;
    if left.len() < wanted && !force && !writes.is_empty() {
        return Err(refused(format!(
            "only {} reachable nodes would remain in service, but journals need {wanted} voters; add \
             nodes first, or use --force to continue with fewer voters",
            left.len()
        )));
    }
    if minimum_replicas(&left) <= 1 && !force && !writes.is_empty() {
        return Err(refused(
            "some rows would be on one node only; add a node first, or use --force".to_owned(),
        ));
    }
    let message = if writes.is_empty() {
        "decommissioning has already started"
    } else {
        "decommissioning started"
    };
    Ok((writes, message.to_owned()))
}

#[cfg(test)]
mod tests {
    use protocol::slots::SlotSet;
    use protocol::storage_shard::StorageShard;

    use super::*;
    use crate::table::record::ClusterSettings;

    fn snapshot(states: &[NodeState]) -> MembershipSnapshot {
        let record = |(node, state): (u32, &NodeState)| NodeRecord {
            node,
            state: *state,
            ..NodeRecord::default()
        };
        let nodes = (1..).zip(states).map(record).collect();
        MembershipSnapshot { nodes, settings: ClusterSettings::default() }
    }

    /// Runs `decide` as if the node numbered `dead` were unreachable. Returns the node states that
    /// the command would write.
    fn after(
        snapshot: &MembershipSnapshot,
        command: &Command,
        dead: u32,
    ) -> Result<Vec<(u32, NodeState)>, String> {
        let decided = decide(snapshot, command, &|node| node != dead, &|node| node != dead);
        let (writes, _) = decided.map_err(|refused| refused.to_string())?;
        let nodes = writes.iter().filter(|write| !ClusterSettings::is_key(&write.key));
        let records = nodes.filter_map(|write| NodeRecord::decode(write.value.as_ref()?));
        Ok(records.map(|record| (record.node, record.state)).collect())
    }

    #[test]
    fn decommission_requires_enough_remaining_voters() {
        use NodeState::{Drained, Gone, Leaving, Member};
        let leave = |nodes: &[u32], force| Command::Decommission { nodes: nodes.to_vec(), force };
        let four = snapshot(&[Member, Member, Drained, Member]);
        assert_eq!(after(&four, &leave(&[4], false), 0), Ok(vec![(4, Leaving)]));
        for (command, dead) in [(leave(&[3, 4], false), 0), (leave(&[4], false), 2)] {
            let reason = after(&four, &command, dead).expect_err("too few");
            assert!(reason.contains("2 reachable nodes") && reason.contains("--force"), "{reason}");
        }
        assert_eq!(after(&four, &leave(&[4], false), 4), Ok(vec![(4, Leaving)]), "a dead one");
        let with_full_disk =
            |force| decide(&four, &leave(&[4], force), &|_| true, &|node| node != 2);
        assert!(with_full_disk(false).is_err() && with_full_disk(true).is_ok());
        let forced = after(&four, &leave(&[3, 4], true), 0);
        assert_eq!(forced, Ok(vec![(3, Leaving), (4, Leaving)]));
        assert!(after(&four, &leave(&[1, 2, 3, 4], true), 0).is_err(), "not all of them");
        assert!(after(&four, &leave(&[7], true), 0).is_err(), "there is none");
        let left = snapshot(&[Member, Member, Gone, Leaving]);
        assert_eq!(after(&left, &leave(&[3, 4], false), 0), Ok(Vec::new()), "repeated");
        assert!(after(&left, &Command::Undrain { node: 4 }, 0).is_err());
        assert!(after(&left, &Command::Drain { node: 3 }, 0).is_err());
    }

    #[test]
    fn decommission_counts_on_the_placer_only_if_placement_is_automatic() {
        let mut six = snapshot(&[NodeState::Member; 6]);
        for record in &mut six.nodes {
            let half = if record.node <= 3 { "1/2" } else { "2/2" };
            record.wanted = Some(half.parse::<StorageShard>().expect("a share").into());
        }
        let leave = Command::Decommission { nodes: vec![4, 5, 6], force: false };
        assert!(
            after(&six, &leave, 0).is_err_and(|reason| reason.contains("no reachable replica"))
        );
        six.settings.placement = PlacementMode::Auto;
        assert_eq!(after(&six, &leave, 0).map(|leaving| leaving.len()), Ok(3));
        six.nodes[3..5].iter_mut().for_each(|record| record.wanted = Some(SlotSet::NONE));
        assert!(after(&six, &leave, 6).is_err(), "the only copy of some rows is unreachable");
        let placement = Some(PlacementMode::Manual);
        let manual = Command::Set {
            journal_replicas: None,
            leader_regions: None,
            placement,
            divide: None,
            copies: None,
        };
        assert!(after(&six, &manual, 0).is_ok());
        six.nodes[3].state = NodeState::Leaving;
        assert!(after(&six, &manual, 0).is_err_and(|reason| reason.contains("node 4 is leaving")));
    }

    #[test]
    fn drain_is_reversible_and_rejected_for_the_last_node() {
        use NodeState::{Drained, Member};
        let two = snapshot(&[Member, Member]);
        assert_eq!(after(&two, &Command::Drain { node: 2 }, 0), Ok(vec![(2, Drained)]));
        let one = snapshot(&[Member, Drained]);
        assert_eq!(after(&one, &Command::Drain { node: 2 }, 0), Ok(Vec::new()), "repeated");
        assert!(after(&one, &Command::Drain { node: 1 }, 0).is_err());
        assert_eq!(after(&one, &Command::Undrain { node: 2 }, 0), Ok(vec![(2, Member)]));
    }

    #[test]
    fn set_command_changes_only_the_given_settings_and_validates_them() {
        let set = |replicas, regions: Option<&str>| Command::Set {
            journal_replicas: replicas,
            leader_regions: regions.map(|region| vec![region.to_owned()]),
            placement: None,
            divide: None,
            copies: None,
        };
        let mut snapshot = snapshot(&[NodeState::Member]);
        snapshot.nodes[0].locality.region = "eu".to_owned();
        let all = &|_| true;
        let (writes, _) = decide(&snapshot, &set(Some(6), None), all, all).expect("set");
        let row = writes[0].value.as_deref().and_then(ClusterSettings::decode).expect("settings");
        assert_eq!((row.journal_replicas, row.leader_regions.len()), (6, 0));
        assert_eq!(row.copies(), 6);
        let copies = |copies| {
            let (journal_replicas, leader_regions, placement, divide) = Default::default();
            let set = Command::Set { journal_replicas, leader_regions, placement, divide, copies };
            let (writes, _) = decide(&snapshot, &set, all, all).ok()?;
            let row = ClusterSettings::decode(writes.first()?.value.as_deref()?)?;
            Some((row.journal_replicas, row.copies()))
        };
        assert_eq!([1, 4, 65].map(Some).map(copies), [None, Some((3, 4)), None]);
        assert!(decide(&snapshot, &set(Some(4), None), all, all).is_err());
        assert!(decide(&snapshot, &set(None, Some("mars")), all, all).is_err());
        assert!(decide(&snapshot, &set(None, Some("eu")), all, all).is_ok());
        assert_eq!(decide(&snapshot, &set(Some(3), None), all, all).expect("same").0, []);
    }
}
