//! Decides whether a node that has a `--join` list may create a new cluster.
//!
//! The first node of a cluster looks new again when its disk is replaced, and the command that
//! initialized it may run again. So the node asks every address in the list first:
//!
//! | answer | after `quorate init` | with `--init` |
//! | --- | --- | --- |
//! | waiting to join | creates the cluster | creates the cluster |
//! | nothing listens | creates the cluster | asks again |
//! | no answer, or a failed handshake | asks again | asks again |
//! | member of a cluster | undoes `init` | joins |
//! | about to create one, with a lower claim (see below) | undoes `init` | joins |
//! | about to create one, with a higher claim | asks again | asks again |
//!
//! A claim is a random number that a node publishes before it probes the others. The node creates
//! the cluster only if it sees no other claim. Of two nodes that probe at the same time, at least
//! one therefore sees the other.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use exit::{Code, Exit};
use futures::future::join_all;
use transport::TransportConfig;
use transport::discovery::{Presence, probe};

use crate::DirectoryLock;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this many polls, a node that is still waiting logs how to create a cluster.
const POLLS_BEFORE_HINT: u64 = 15;

#[derive(Debug, PartialEq, Eq)]
enum Decision<'a> {
    Create,
    ClusterExists { member: &'a str },
    Undecided { address: &'a str, reason: &'a str },
}

/// What to assume about an address where nothing listens.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Absent {
    NotStartedYet,
    MayBeMember,
}

fn decide<'a>(answers: &'a BTreeMap<&str, Presence>, absent: Absent, claim: u64) -> Decision<'a> {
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
            Presence::Absent if absent == Absent::MayBeMember => {
                decision = Decision::Undecided { address, reason: "it is not running" };
            }
            Presence::Absent | Presence::Waiting | Presence::Creating(_) => {}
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
    /// The resolved `--node-addr`.
    pub node_addr: SocketAddr,
    /// Whether the node uses TLS and its `--node-addr` was given as a host name. Such a node may
    /// listen on all interfaces.
    pub is_named: bool,
    pub lock: &'a DirectoryLock,
    pub transport: &'a TransportConfig,
}

impl Initializer<'_> {
    /// Checks that it is safe to create the cluster that an earlier `quorate init` prepared in this
    /// directory. If a node at one of the `--join` addresses already belongs to a cluster or is
    /// creating one, this function undoes the `init` and fails.
    pub async fn confirm(&self) -> Result<(), Exit> {
        let Some(member) = self.find_member(Absent::NotStartedYet).await? else { return Ok(()) };
        self.lock.undo_init()?;
        let message = format!(
            "{member} already belongs to another cluster or is creating one, so quorate init was undone; \
             start again to join that cluster"
        );
        Err(Exit::new(Code::DataDirectory, message))
    }

    /// Resolves once this new node should create the cluster. Never resolves if the node should
    /// join one instead.
    pub async fn wait_for_init(&self) -> Result<(), Exit> {
        if self.has_init_flag {
            tokio::select! {
                member = self.find_member(Absent::MayBeMember) => if member?.is_none() {
                    return Ok(());
                },
                initialized = self.wait_for_command() => return initialized,
            }
        }
        self.wait_for_command().await
    }

    async fn wait_for_command(&self) -> Result<(), Exit> {
        let mut polls = 0;
        loop {
            polls += 1;
            if polls == POLLS_BEFORE_HINT && !self.has_init_flag {
                tracing::warn!(
                    "waiting to join a cluster; to create a new cluster, run on one node: quorate init, or start it with --init"
                );
            }
            if self.lock.is_init_pending() {
                let Some(member) = self.find_member(Absent::NotStartedYet).await? else {
                    return Ok(());
                };
                self.lock.undo_init()?;
                tracing::warn!(member, "quorate init was undone: a cluster already exists");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Fails if this node listens only on loopback while the `--join` list names other hosts. Nodes
    /// configured like that could not reach each other, so each would create a cluster of its own.
    async fn check_reachable(
        &self,
        answers: &BTreeMap<&str, Presence>,
        claim: u64,
    ) -> Result<(), Exit> {
        let own = self.node_addr;
        if !own.ip().is_loopback() || answers.values().any(|one| *one == Presence::Creating(claim))
        {
            return Ok(());
        }
        if self.is_named {
            // The host name in `--node-addr` resolves to loopback, but the node listens on all
            // interfaces, so other hosts can reach it.
            return Ok(());
        }
        for (address, _) in answers.iter().filter(|(_, one)| **one == Presence::Absent) {
            let found = tokio::net::lookup_host(*address).await;
            if found.is_ok_and(|mut found| found.any(|one| !one.ip().is_loopback())) {
                self.lock.undo_init()?;
                let message = format!(
                    "quorate init was undone: this node listens on {own}, where {address} cannot reach it; \
                     set --node-addr"
                );
                return Err(Exit::new(Code::Usage, message));
            }
        }
        Ok(())
    }

    /// Probes the `--join` addresses repeatedly. Returns the first address that belongs to a
    /// cluster member, or `None` once it is certain that none does.
    async fn find_member(&self, absent: Absent) -> Result<Option<String>, Exit> {
        let mut last_logged = String::new();
        loop {
            let claim = self.transport.claim.make();
            let addresses = self.join.iter().filter(|address| !address.is_empty());
            let asked =
                addresses.map(async |address| (&**address, probe(self.transport, address).await));
            let answers = join_all(asked).await.into_iter().collect();
            match decide(&answers, absent, claim) {
                // Another task has withdrawn this node's claim to create the cluster, so probe the
                // peers again. This can happen if `--init` and `quorate init` are used together,
                // because two calls of this function then run concurrently.
                Decision::Create if !self.transport.claim.is(claim) => {}
                Decision::Create => {
                    return self.check_reachable(&answers, claim).await.map(|()| None);
                }
                Decision::ClusterExists { member } => {
                    self.transport.claim.withdraw();
                    return Ok(Some(member.to_owned()));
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
        let decision = |other: Presence, third: Presence, absent| {
            let answers = BTreeMap::from([("a", Presence::Waiting), ("b", other), ("c", third)]);
            match decide(&answers, absent, 5) {
                Decision::Create => "create".to_owned(),
                Decision::ClusterExists { member } => format!("member {member}"),
                Decision::Undecided { address, .. } => format!("ask {address}"),
            }
        };
        let silent = || Presence::Unknown("timed out".to_owned());
        for absent in [Absent::NotStartedYet, Absent::MayBeMember] {
            assert_eq!(decision(Presence::Waiting, Presence::Waiting, absent), "create");
            assert_eq!(decision(silent(), Presence::Member, absent), "member c");
            assert_eq!(decision(silent(), Presence::Waiting, absent), "ask b");
            assert_eq!(decision(Presence::Creating(5), Presence::Waiting, absent), "create");
            assert_eq!(decision(Presence::Creating(5), Presence::Creating(4), absent), "member c");
            assert_eq!(decision(Presence::Creating(5), Presence::Creating(6), absent), "ask c");
        }
        assert_eq!(decision(Presence::Absent, Presence::Waiting, Absent::NotStartedYet), "create");
        assert_eq!(decision(Presence::Absent, Presence::Waiting, Absent::MayBeMember), "ask b");
    }
}
