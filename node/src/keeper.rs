//! Keeps the journals' groups as the address book says.
//!
//! Each node looks after the journals that it leads: [`crate::placement`] says which change a journal needs next, and it is
//! made here. What a change needs it finds in the group's own status, so it can stop anywhere and be taken up by another
//! leader. Whoever leads journal 0 also writes off a node that is to leave and cannot say itself that it has.

use std::sync::Arc;
use std::time::{Duration, Instant};

use journal::{MembershipError, Node as Journals};
use protocol::JournalId;
use protocol::key::ShardMap;

use crate::book::Book;
use crate::placement::{Situation, Step};
use crate::pulse::Pulses;
use crate::record::{NodeRecord, Standing};
use crate::roster::Roster;

/// While something is to be done, or somebody else may have stopped leading.
const LOOK_AGAIN: Duration = Duration::from_millis(200);
/// A node that is to leave and was not reached for so long is dead.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(2);

async fn keep(own: u64, journal: JournalId, roster: &Roster, pulses: &Pulses) -> bool {
    let Roster { journals, book, .. } = roster;
    let Ok(status) = journals.status(journal) else { return true };
    let (nodes, settings) = (book.all(), book.settings());
    let is_reachable = &|node| book.problem(node).is_none();
    let writing = pulses.writing_region().filter(|_| settings.leader_regions.is_empty());
    let home = roster.home_of(journal).or(writing.as_deref());
    let (status, nodes, settings) = (&status, &nodes, &settings);
    let situation = Situation { own, status, nodes, settings, home, is_reachable };
    let step = match journals.survivors(journal) {
        Some(_) if status.is_changing => Step::Wait,
        Some(survivors) => Step::Vote(survivors),
        None => situation.next_step(),
    };
    let changed = match step {
        Step::Nothing => return true,
        Step::Wait => return false,
        Step::Learn(node) => journals.add_learner(journal, node).await,
        Step::Vote(voters) => journals.change_voters(journal, voters).await,
        Step::Forget(node) => journals.remove(journal, node).await,
        Step::HandOver(node) => journals.transfer_leader(journal, node).await,
    };
    if let Err(error) = changed
        && !matches!(error, MembershipError::NotLeader { .. })
    {
        tracing::info!(%journal, %error, "a change of a journal's members is tried again");
    }
    false
}

/// Whether no journal needs the node's vote any more, as far as is known here.
pub fn has_no_vote(journals: &Journals, shards: ShardMap, node: u32) -> bool {
    shards.shards().all(|shard| {
        let status = journals.status(JournalId(shard.0));
        status.is_ok_and(|status| {
            let is_it = |member: &journal::Member| member.node == u64::from(node) && member.votes;
            !status.is_changing && !status.is_joint && !status.members.iter().any(is_it)
        })
    })
}

/// Nodes that are to leave and cannot be reached, and since when.
#[derive(Default)]
struct Missing(Vec<(u32, Instant)>);

impl Missing {
    /// The first that has been away for too long.
    fn look(&mut self, book: &Book, now: Instant) -> Option<u32> {
        let is_missing = |record: &NodeRecord| {
            let leaves = record.standing == Standing::Leaving && record.node != book.own();
            leaves && book.problem(record.node).is_some()
        };
        let missing = book.nodes().into_iter().filter(is_missing);
        let since = |node| self.0.iter().find(|(known, _)| *known == node).map(|(_, since)| *since);
        self.0 = missing.map(|one| (one.node, since(one.node).unwrap_or(now))).collect();
        let is_over = |since: &Instant| now.duration_since(*since) >= GIVEN_UP_AFTER;
        self.0.iter().find(|(_, since)| is_over(since)).map(|(node, _)| *node)
    }
}

/// Looks after the journals until the process ends. Asleep while this node is alone.
pub async fn run(roster: Arc<Roster>, pulses: Arc<Pulses>) {
    let Roster { journals, book, shards, .. } = &*roster;
    let own = u64::from(book.own());
    let mut changes = book.changes();
    let mut missing = Missing::default();
    loop {
        changes.borrow_and_update();
        let mut done = true;
        for shard in shards.shards() {
            let journal = JournalId(shard.0);
            if journals.leader(journal) == Some(own) {
                done &= keep(own, journal, &roster, &pulses).await;
            }
        }
        if !book.several() && done {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }
        if journals.leader(JournalId(0)) == Some(own)
            && let Some(node) = missing.look(book, Instant::now())
            && has_no_vote(journals, *shards, node)
            && let Err(reason) = roster.write_off(node).await
        {
            tracing::info!(node, %reason, "a node that is to leave is written off later");
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}
