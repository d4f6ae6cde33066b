//! Decides whether a node that has a `--join` list may create a new cluster.
//!
//! The first node of a cluster looks new again when its disk is replaced, and it may still have
//! `--init`. So the node asks every address in the list first:
//!
//! | answer | the node |
//! | --- | --- |
//! | waiting to join | creates the cluster |
//! | nothing listens, no answer, or a failed handshake | asks again |
//! | member of a cluster | joins |
//! | about to create one, with a lower claim (see below) | joins |
//! | about to create one, with a higher claim | asks again |
//!
//! A claim is a random number that a node publishes before it probes the others. The node creates
//! the cluster only if it sees no other claim. Of two nodes that probe at the same time, at least
//! one therefore sees the other.

use std::collections::BTreeMap;
use std::time::Duration;

use exit::{Code, Exit};
use futures::future::join_all;
use transport::TransportConfig;
use transport::discovery::{Presence, probe};

use crate::DirectoryLock;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this long, a node without `--init` that is still waiting logs how to create a cluster.
const HINT_DELAY: Duration = Duration::from_secs(3);

#[derive(Debug, PartialEq, Eq)]
enum Decision<'a> {
    Create,
    ClusterExists { member: &'a str },
    Undecided { address: &'a str, reason: &'a str },
}

fn decide<'a>(answers: &'a BTreeMap<&str, Presence>, claim: u64) -> Decision<'a> {
    let mut decision = Decision::Create;
    for (address, presence) in answers {
        match presence {
            Presence::Member => return Decision::ClusterExists { member: address },
            Presence::Creating(other) if *other < claim => {
                return Decision::ClusterExists { member: address };
            }
            Presence::Creating(other) if *other > claim => {
                decision = Decision::Undecided { address, reason: "it is about to create one too" };
            }
            Presence::Unknown(reason) => decision = Decision::Undecided { address, reason },
            Presence::Absent => {
                decision = Decision::Undecided { address, reason: "it is not running" };
            }
            Presence::Waiting | Presence::Creating(_) => {}
        }
    }
    decision
}

/// A new node that may create a cluster.
pub struct Initializer<'a> {
    /// The `--join` addresses.
    pub join: &'a [String],
    /// Whether the node was started with `--init`.
    pub has_init_flag: bool,
    pub lock: &'a DirectoryLock,
    pub transport: &'a TransportConfig,
}

impl Initializer<'_> {
    /// Checks that it is safe to create the cluster of a directory that has an identity but no data
    /// yet. If a node at one of the `--join` addresses already belongs to a cluster or is creating
    /// one, this function removes the identity and fails.
    pub async fn confirm(&self) -> Result<(), Exit> {
        let Some(member) = self.find_member().await else { return Ok(()) };
        self.lock.undo_init()?;
        let message = format!(
            "{member} already belongs to another cluster or is creating one, so no new cluster was \
             created; start again to join that cluster"
        );
        Err(Exit::new(Code::DataDirectory, message))
    }

    /// Resolves once this new node should create the cluster. Never resolves if the node should
    /// join one instead.
    pub async fn wait_for_init(&self) {
        if !self.has_init_flag {
            tokio::time::sleep(HINT_DELAY).await;
            tracing::warn!(
                "waiting to join a cluster; to create a new cluster, restart one node with --init"
            );
        } else if self.find_member().await.is_none() {
            return;
        }
        std::future::pending().await
    }

    /// Probes the `--join` addresses repeatedly. Returns the first address that belongs to a
    /// cluster member, or `None` once it is certain that none does.
    async fn find_member(&self) -> Option<String> {
        let mut last_logged = String::new();
        loop {
            let claim = self.transport.claim.make();
            let addresses = self.join.iter().filter(|address| !address.is_empty());
            let asked =
                addresses.map(async |address| (&**address, probe(self.transport, address).await));
            let answers = join_all(asked).await.into_iter().collect();
            match decide(&answers, claim) {
                Decision::Create => return None,
                Decision::ClusterExists { member } => {
                    self.transport.claim.withdraw();
                    return Some(member.to_owned());
                }
                Decision::Undecided { address, reason } if last_logged != address => {
                    tracing::warn!(
                        address,
                        reason,
                        "not creating a cluster yet: this node may belong to one"
                    );
                    address.clone_into(&mut last_logged);
                }
                Decision::Undecided { .. } => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_is_created_only_if_no_peer_may_already_belong_to_one() {
        let decision = |other: Presence, third: Presence| {
            let answers = BTreeMap::from([("a", Presence::Waiting), ("b", other), ("c", third)]);
            match decide(&answers, 5) {
                Decision::Create => "create".to_owned(),
                Decision::ClusterExists { member } => format!("member {member}"),
                Decision::Undecided { address, .. } => format!("ask {address}"),
            }
        };
        let silent = || Presence::Unknown("timed out".to_owned());
        assert_eq!(decision(Presence::Waiting, Presence::Waiting), "create");
        assert_eq!(decision(silent(), Presence::Member), "member c");
        assert_eq!(decision(silent(), Presence::Waiting), "ask b");
        assert_eq!(decision(Presence::Creating(5), Presence::Waiting), "create");
        assert_eq!(decision(Presence::Creating(5), Presence::Creating(4)), "member c");
        assert_eq!(decision(Presence::Creating(5), Presence::Creating(6)), "ask c");
        assert_eq!(decision(Presence::Absent, Presence::Waiting), "ask b");
    }
}
