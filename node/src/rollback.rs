//! Notices a member that is started on an earlier copy of its data directory: a restored backup, a machine's snapshot.
//!
//! Such a node has forgotten entries that it confirmed, and its vote could elect a leader that lacks acknowledged commits. So
//! before it hears any journal's message it asks the others what it has told them, and ends if it has less. They know that since
//! their own start; with nobody who remembers, a copy cannot be told from a node that was away.
//!
//! Upholds: D1

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use journal::Node as Journals;
use protocol::JournalId;
use protocol::journal::Position;
use protocol::key::ShardMap;
use serde::{Deserialize, Serialize};
use transport::{Caller, Class, Route, Service};

use crate::book::Book;
use crate::exit::{Code, Exit};
use crate::trimming::Trimming;
use crate::wire;

/// The number of this service among a node's.
pub const ROLLBACK_SERVICE: u16 = 9;
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// What a node has said that it has of one journal, on disk.
#[derive(Debug, Serialize, Deserialize)]
pub struct Confirmed {
    pub journal: JournalId,
    pub log_index: Option<u64>,
    pub in_storage: Position,
}

/// Tells a node what it has confirmed to this one.
pub struct Reminder {
    pub shards: ShardMap,
    pub journals: Arc<Journals>,
    pub trimming: Arc<Trimming>,
}

impl Service for Reminder {
    fn request(&self, caller: Caller, _body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let journals = self.shards.shards().map(|shard| JournalId(shard.0));
        let confirmed = journals.map(|journal| Confirmed {
            journal,
            log_index: self.journals.confirmed_index(journal, caller.node),
            in_storage: self.trimming.told_by(caller.node, journal),
        });
        Box::pin(std::future::ready(Ok(wire::encode(&confirmed.collect::<Vec<_>>()))))
    }
}

/// All that those who answer remember of this node.
pub async fn ask(book: &Book) -> Vec<Confirmed> {
    let asked = book.others().into_iter().map(|node| {
        let route = Route { node, class: Class::Control, service: ROLLBACK_SERVICE };
        book.ask::<Vec<Confirmed>>(route, &(), ANSWER_LIMIT)
    });
    join_all(asked).await.into_iter().flatten().flatten().collect()
}

/// Fails if log or storage here have less.
pub fn check(
    own: u32,
    confirmed: &[Confirmed],
    journals: &Journals,
    stored: &BTreeMap<JournalId, Position>,
) -> Result<(), Exit> {
    let is_forgotten = |one: &&Confirmed| {
        one.log_index > journals.last_index(one.journal)
            || stored.get(&one.journal).is_some_and(|stored| one.in_storage > *stored)
    };
    let Some(Confirmed { journal, .. }) = confirmed.iter().find(is_forgotten) else {
        return Ok(());
    };
    let message = format!(
        "this data directory is older than what node {own} has confirmed of journal {journal}: it is an earlier copy, or its \
         disk has lost writes. Start the node on its newest directory; if there is none, let a new node join and run \
         quorate node decommission {own}"
    );
    Err(Exit::new(Code::DataDirectory, message))
}
