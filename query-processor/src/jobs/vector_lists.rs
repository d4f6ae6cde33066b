//! The background job of `hnsw` indexes. This file chooses the indexes to visit, and [`growing`]
//! assigns their entries to lists.
//!
//! The job works in steps, each of which is one small transaction. Every step writes the index's
//! summary, so concurrent steps on different nodes conflict. A step that moves newly written
//! entries checks at commit that their rows are unchanged. No step takes locks that could abort a
//! writer or DDL.

mod growing;
mod reorganize;

use std::collections::{BTreeSet, HashSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use protocol::{TableId, Timestamp};
use types::{Oid, SqlResult};

use crate::services::Services;
use crate::services::catalogs::relations::{AllRelations, RelationSummary};
use crate::statistics::changes::Follower;

const INTERVAL: Duration = Duration::from_secs(5);
/// A round visits the tables that this node has written, and this many others in turn. Those cover the
/// writes of a node that has stopped.
const TABLES_IN_TURN: usize = 8;

/// Starts the background task that maintains vector indexes as their tables grow. It runs until
/// `services` is dropped.
pub fn start(services: &Arc<Services>) {
    let weak = Arc::downgrade(services);
    services.spawn_job(async move {
        let mut job = Job::default();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Some(services) = weak.upgrade() else { return };
            if let Err(error) = job.round(&services).await {
                tracing::warn!(%error, "could not find the vector indexes");
            }
        }
    });
}

/// Chooses the tables whose indexes a round visits.
#[derive(Default)]
struct Job {
    /// The latest change in storage at the last round.
    seen: Timestamp,
    /// The tables that this node wrote before the last round. Those commits may have been undecided then.
    written: HashSet<TableId>,
    /// The tables whose indexes had work in the last round.
    busy: BTreeSet<Oid>,
    /// The last table that was visited in turn, and how many are left before all have been visited
    /// since the latest change.
    in_turn: (Oid, usize),
}

impl Job {
    async fn round(&mut self, services: &Arc<Services>) -> SqlResult<()> {
        let written = services.shared.monitor.take_written_tables(Follower::VectorIndexes);
        let written_before = std::mem::replace(&mut self.written, written);
        if services.node.is_standby() {
            return Ok(());
        }
        let changed = services.storage.changed_at();
        for table in services.with_relations(|all| self.choose(all, changed, &written_before))? {
            for &index in &table.vector_indexes {
                match growing::maintain(services, table.oid, index).await {
                    Ok(had_work) => self.busy.extend(had_work.then_some(table.oid)),
                    Err(error) => {
                        tracing::warn!(%error, index, "could not maintain a vector index")
                    }
                }
            }
        }
        Ok(())
    }

    fn choose(
        &mut self,
        all: &AllRelations,
        changed: Timestamp,
        written_before: &HashSet<TableId>,
    ) -> Vec<RelationSummary> {
        let (indexed, mut chosen) = (all.with_vector_indexes(), BTreeSet::new());
        let (last, left) = &mut self.in_turn;
        if std::mem::replace(&mut self.seen, changed) != changed {
            let written =
                self.written.union(written_before).filter_map(|table| all.by_table(*table));
            chosen.extend(written.map(|table| table.oid));
            chosen.append(&mut self.busy);
            *left = indexed.len();
        }
        let in_turn = indexed.range((Excluded(*last), Unbounded)).chain(indexed);
        for table in in_turn.take(TABLES_IN_TURN.min(*left)) {
            chosen.insert(*table);
            (*last, *left) = (*table, *left - 1);
        }
        chosen.retain(|table| indexed.contains(table));
        chosen.into_iter().filter_map(|table| all.by_oid(table)).cloned().collect()
    }
}
