//! Abandons a recovery that cannot finish, unless a survivor has its plan.
//!
//! ```text
//! waiting ──request──▶ check the others ──▶ withdraw ──all have withdrawn──▶ delete the record ──▶ running
//! ```
//!
//! A node with the plan may have edited its log, so the others must edit theirs too. A node that
//! has *withdrawn* neither computes a plan nor sends its survey. Once all have withdrawn without a
//! plan, none can be made from the surveys of logs that change again.
//!
//! Example with a crash: node 2 withdraws, and restarts. Node 3 has seen the withdrawal, and runs
//! again. Node 2 sends the order anew, so node 3 stops and makes a new survey. No log was edited,
//! and the operator repeats the command.
//!
//! A waiting node serves no HTTP, so the command and the node communicate through a file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use exit::{Exit, from_io};
use futures::future::join_all;
use membership::health::recovery::plan::Plan;
use protocol::{Feature, ServiceId};
use serde::{Deserialize, Serialize};
use transport::Network;

use super::{Order, Recovery, call, to_json};
use crate::DataDirectory;

const FILE: &str = "abandon-recovery.json";

/// The contents of the file: the command's request, which the node replaces with its reply.
#[derive(Serialize, Deserialize)]
pub enum Note {
    Requested { lost: BTreeSet<u32> },
    Refused(String),
    Accepted,
}

impl Note {
    pub fn read(directory: &Path) -> Option<Note> {
        serde_json::from_slice(&fs::read(directory.join(FILE)).ok()?).ok()
    }

    /// The file is readable for all, because the command may run as another user than the node.
    pub fn write(&self, directory: &Path) -> Result<(), Exit> {
        let file = directory.join(FILE);
        let temporary = file.with_added_extension(std::process::id().to_string());
        fs::write(&temporary, to_json(self))
            .and_then(|()| fs::set_permissions(&temporary, Permissions::from_mode(0o644)))
            .and_then(|()| fs::rename(&temporary, &file))
            .map_err(|error| from_io(&file, "write", &error))
    }

    pub fn remove(directory: &Path) -> Result<(), Exit> {
        let file = directory.join(FILE);
        match fs::remove_file(&file) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(from_io(&file, "delete", &error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// A request to another survivor. Requires [`Feature::ClusterAccess`].
#[derive(Serialize, Deserialize)]
pub(super) enum Inquiry {
    /// Changes nothing.
    Check {
        order: Order,
    },
    Withdraw {
        order: Order,
        lost: BTreeSet<u32>,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Position {
    /// The node may still compute the plan.
    Waiting,
    /// The node has withdrawn, or takes no part in this recovery.
    Withdrawn,
    Decided(Plan),
}

/// A node's intention to abandon the recovery.
#[derive(Default)]
pub(super) struct Withdrawal {
    /// The nodes that need not withdraw.
    lost: BTreeSet<u32>,
    /// The node has left its exchange of surveys.
    is_in_effect: bool,
}

#[derive(Debug)]
pub(super) enum Step {
    ExchangeSurveys,
    AwaitWithdrawals,
    Follow(Plan),
    Abandon,
}

type Answers = BTreeMap<u32, Result<Position, String>>;

async fn ask(network: &Network, nodes: Vec<u32>, inquiry: &Inquiry) -> Answers {
    let asked = nodes.iter().map(|node| call(network, (*node, ServiceId::RecoveryOrder), inquiry));
    let answers = join_all(asked).await;
    nodes.into_iter().zip(answers).collect()
}

/// Why the answers of the other survivors do not permit withdrawing.
fn objection(answers: &Answers, lost: &BTreeSet<u32>) -> Option<String> {
    answers.iter().find_map(|(node, answer)| match (answer, lost.contains(node)) {
        (Ok(Position::Decided(_)), _) => Some(format!(
            "node {node} has the recovery's plan and may have rewritten its log, so the recovery must finish"
        )),
        (Ok(Position::Waiting | Position::Withdrawn), true) => {
            Some(format!("node {node} is not lost: it answers"))
        }
        (Err(error), false) => Some(format!(
            "node {node} does not answer ({error}), and may have rewritten its log; start it, or add it to --lost if it is gone for good"
        )),
        (Ok(Position::Waiting | Position::Withdrawn), false) | (Err(_), true) => None,
    })
}

/// The step of a node that has withdrawn, given the answers of all that must withdraw too.
fn after_withdrawal(answers: Answers) -> Step {
    let mut step = Step::Abandon;
    for answer in answers.into_values() {
        match answer {
            Ok(Position::Decided(plan)) => return Step::Follow(plan),
            Ok(Position::Waiting) | Err(_) => step = Step::AwaitWithdrawals,
            Ok(Position::Withdrawn) => {}
        }
    }
    step
}

async fn check(
    directory: &DataDirectory,
    network: &Network,
    order: &Order,
    lost: &BTreeSet<u32>,
) -> Result<(), String> {
    let own = directory.identity.node_id;
    if !directory.identity.cluster_version.has(Feature::ClusterAccess) {
        return Err(
            "the cluster's upgrade is not finalized; follow the manual of the previous release"
                .to_owned(),
        );
    }
    if lost.contains(&own) {
        return Err(format!("node {own} is not lost: it is this node"));
    }
    let is_known = |node: &&u32| order.survivors.contains_key(node) || order.lost.contains(node);
    if let Some(node) = lost.iter().find(|node| !is_known(node)) {
        return Err(format!("node {node} has no part in this recovery"));
    }
    let others = order.survivors.keys().copied().filter(|node| *node != own);
    let answers = ask(network, others.collect(), &Inquiry::Check { order: order.clone() }).await;
    objection(&answers, lost).map_or(Ok(()), Err)
}

/// The survivors that the operator has declared lost to abandon the recovery.
pub(super) fn absent_survivors(recovery: &Recovery, order: &Order) -> BTreeSet<u32> {
    let withdrawal = recovery.withdrawal.lock();
    let lost = withdrawal.iter().flat_map(|withdrawal| &withdrawal.lost);
    lost.copied().filter(|node| order.survivors.contains_key(node)).collect()
}

fn request_withdrawal(recovery: &Recovery, lost: BTreeSet<u32>) {
    recovery.withdrawal.lock().get_or_insert_default().lost.extend(lost);
}

/// Handles the operator's request, and decides what a node without a plan does next. The node must
/// not be exchanging surveys meanwhile.
pub(super) async fn next_step(
    recovery: &Recovery,
    directory: &DataDirectory,
    network: &Network,
    order: &Order,
) -> Result<Step, Exit> {
    if let Some(Note::Requested { lost }) = Note::read(&directory.path) {
        let reply = match check(directory, network, order, &lost).await {
            Ok(()) => {
                request_withdrawal(recovery, lost);
                Note::Accepted
            }
            Err(reason) => Note::Refused(reason),
        };
        reply.write(&directory.path)?;
    }
    let lost = recovery.withdrawal.lock().as_mut().map(|withdrawal| {
        withdrawal.is_in_effect = true;
        withdrawal.lost.clone()
    });
    let Some(lost) = lost else { return Ok(Step::ExchangeSurveys) };
    let must_withdraw = |node: &u32| *node != directory.identity.node_id && !lost.contains(node);
    let others = order.survivors.keys().copied().filter(must_withdraw).collect();
    let inquiry = Inquiry::Withdraw { order: order.clone(), lost };
    Ok(after_withdrawal(ask(network, others, &inquiry).await))
}

pub(super) fn answer(recovery: &Recovery, inquiry: Inquiry) -> Position {
    let (order, lost) = match inquiry {
        Inquiry::Check { order } => (order, None),
        Inquiry::Withdraw { order, lost } => (order, Some(lost)),
    };
    let record = recovery.record.lock();
    let Some(record) = record.as_ref().filter(|record| record.order.is_same(&order)) else {
        // A node that is stopping for the order will take part after its restart.
        let is_stopping = recovery.order.borrow().as_ref().is_some_and(|own| own.is_same(&order));
        return if is_stopping { Position::Waiting } else { Position::Withdrawn };
    };
    if let Some(plan) = &record.plan {
        return Position::Decided(plan.clone());
    }
    if let Some(lost) = lost {
        request_withdrawal(recovery, lost);
    }
    match recovery.withdrawal.lock().as_ref().is_some_and(|own| own.is_in_effect) {
        true => Position::Withdrawn,
        false => Position::Waiting,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn answers(second: Result<Position, String>) -> Answers {
        Answers::from([(2, Ok(Position::Withdrawn)), (3, second)])
    }

    fn decided() -> Result<Position, String> {
        let (sources, survivors, sequences) = Default::default();
        Ok(Position::Decided(Plan {
            cut: protocol::Timestamp::MAX,
            sources,
            term: 1,
            survivors,
            sequences,
        }))
    }

    #[test]
    fn recovery_is_not_abandoned_while_a_survivor_has_or_may_get_its_plan() {
        let objects = |answer, lost: &[u32]| {
            objection(&answers(answer), &lost.iter().copied().collect()).is_some()
        };
        assert!(objects(decided(), &[]) && objects(decided(), &[3]));
        assert!(objects(Err(String::new()), &[]) && objects(Ok(Position::Waiting), &[3]));
        assert!(!objects(Err(String::new()), &[3]) && !objects(Ok(Position::Waiting), &[]));

        let step = |answer| after_withdrawal(answers(answer));
        assert_matches!(step(decided()), Step::Follow(_));
        assert_matches!(step(Ok(Position::Waiting)), Step::AwaitWithdrawals);
        assert_matches!(step(Err(String::new())), Step::AwaitWithdrawals);
        assert_matches!(step(Ok(Position::Withdrawn)), Step::Abandon);
    }
}
