//! `quorate cluster recover`: a cluster that has lost half of its voters for good goes on with the others.
//!
//! No command can be written into the address book without a majority. So this one is first told to all nodes directly; each
//! makes sure that it does not reach the lost ones, and lets its journals do without them ([`Journals::declare_lost`]). The new
//! leaders give the votes to the survivors, and the rest is a decommission like any other.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use journal::Node as Journals;
use protocol::JournalId;
use transport::{Caller, Class, Route, Service};

use crate::roster::{NotChanged, Roster};
use crate::wire;

/// The number of this service among a node's.
pub const RECOVERY_SERVICE: u16 = 10;
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// First everybody is asked, then everybody is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Round {
    Ask,
    Declare,
}

fn take_part(roster: &Roster, round: Round, lost: &BTreeSet<u64>) -> Result<(), String> {
    let book = &roster.book;
    let mut named = book.nodes().into_iter().filter(|one| lost.contains(&one.node.into()));
    if let Some(alive) = named.find(|one| book.state(one.node) != "unreachable") {
        return Err(format!("node {} is not lost: node {} reaches it", alive.node, book.own()));
    }
    let step = match round {
        Round::Ask => Journals::check_lost,
        Round::Declare => Journals::declare_lost,
    };
    let mut journals = roster.shards.shards().map(|shard| JournalId(shard.0));
    journals
        .try_for_each(|journal| step(&roster.journals, journal, lost))
        .map_err(|error| error.to_string())
}

/// Has all other nodes and this one do without `lost`. Nothing is changed unless all of them answer and agree.
pub async fn declare(roster: &Roster, lost: &[u32]) -> Result<(), NotChanged> {
    let lost: BTreeSet<u64> = lost.iter().copied().map(u64::from).collect();
    for round in [Round::Ask, Round::Declare] {
        take_part(roster, round, &lost).map_err(NotChanged::Refused)?;
        let question = (round, &lost);
        let survivors = roster.book.others().into_iter().filter(|node| !lost.contains(node));
        let asked = survivors.map(|node| {
            let route = Route { node, class: Class::Control, service: RECOVERY_SERVICE };
            roster.book.ask::<()>(route, &question, ANSWER_LIMIT)
        });
        if let Some(reason) = join_all(asked).await.into_iter().find_map(Result::err) {
            return Err(NotChanged::Refused(format!(
                "all nodes that are not lost must run and agree; {reason}"
            )));
        }
    }
    tracing::warn!(?lost, "journals go on without nodes that an operator says are lost");
    Ok(())
}

/// Takes part in what another node was told to do.
pub struct Survivor(pub Arc<Roster>);

impl Service for Survivor {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let done = wire::decode(&body).and_then(|(round, lost)| take_part(&self.0, round, &lost));
        Box::pin(std::future::ready(done.map(|()| wire::encode(&()))))
    }
}
