//! Node-wide monitoring state: sessions, recent commits, usage counters and changed rows.

use std::collections::HashSet;
use std::sync::Arc;

use catalog::{BOOTSTRAP_DATABASE, SessionActivity};
use protocol::key::DESCRIPTOR_TABLE;
use protocol::transaction::CommitRequest;
use protocol::{TableId, TransactionId};
use types::{Datum, Oid, Row};

use crate::admission::UsageByRole;
use crate::services::commit::history::SubmittedCommit;
use crate::services::{Services, diagnosis, micros_of};
use crate::statistics::changes::{ChangeCounts, Follower};
use crate::statistics::conflicts::Conflict;
use crate::statistics::database::Counter;
use crate::statistics::trace::Origin;

/// Selects entries of `pg_stat_statements` by user, database and query id; 0 matches all.
pub type StatementFilter = (Oid, Oid, i64);

/// The node's statistics about all of its sessions.
pub trait Monitor: Send + Sync {
    fn sessions(&self, services: &Services) -> Vec<SessionActivity>;

    /// What the sessions of each role use on this node.
    fn role_usage(&self, services: &Services) -> UsageByRole;

    /// The rows of a statistics view, before they are filtered by the user's privileges. `None` if
    /// `view` is not a statistics view.
    fn view_rows(&self, services: &Services, view: &str) -> Option<Vec<Row>>;

    /// Resets the `pg_stat_statements` entries that match `statements`. If `statements` is `None`,
    /// resets the statistics of tables and databases instead.
    fn reset_usage(&self, services: &Services, statements: Option<StatementFilter>);

    /// Rows written through this node since the table's last ANALYZE.
    fn changed_rows(&self, table: TableId) -> u64;

    /// Subtracts `rows`, the changes that an ANALYZE has covered, from the table's count of changed
    /// rows.
    fn forget_changed_rows(&self, table: TableId, rows: u64);

    /// Counts the rows that a submitted commit writes.
    fn count_changed_rows(&self, request: &CommitRequest);

    /// The tables that were written through this node since the last call for `follower`.
    fn take_written_tables(&self, follower: Follower) -> HashSet<TableId>;

    /// The caller must call [`Monitor::commit_decided`] later, and add a result of `Some` to the
    /// history of commits.
    fn commit_submitted(
        &self,
        services: &Services,
        process_id: i32,
        request: &CommitRequest,
        origin: Origin,
    ) -> Option<SubmittedCommit>;

    fn commit_decided(&self, id: TransactionId);

    fn record_conflict(&self, services: &Arc<Services>, conflict: Conflict);

    /// Makes the node's statistics include everything that this process has counted.
    fn publish_usage(&self, services: &Services);
}

#[derive(Default)]
pub struct LocalMonitor {
    changes: ChangeCounts,
}

/// Adds the page reads that storage has counted since the last call to the databases of their tables.
/// Reads of the catalog count for the first database.
fn collect_page_reads(services: &Services) {
    // After an error, the counts stay in storage until the next call.
    let _ = services.with_relations(|relations| {
        let database_of = |table: TableId| match table {
            DESCRIPTOR_TABLE => Some(BOOTSTRAP_DATABASE),
            table => relations.by_table(table).map(|relation| relation.database),
        };
        for row in services.node.system_rows("new_page_reads").unwrap_or_default() {
            if let [Datum::Oid(table), Datum::Int8(hits), Datum::Int8(loads)] = row[..]
                && let Some(database) = database_of(TableId(table))
            {
                let counters = services.usage.database(database);
                counters.add(Counter::PageHits, hits.cast_unsigned());
                counters.add(Counter::PagesLoaded, loads.cast_unsigned());
            }
        }
    });
}

impl Monitor for LocalMonitor {
    fn sessions(&self, services: &Services) -> Vec<SessionActivity> {
        services.activity.shown()
    }

    fn role_usage(&self, services: &Services) -> UsageByRole {
        let mut usage = services.admission.usage();
        let children = services.peers.processes().map(|processes| processes.role_usage());
        for (role, in_child) in children.into_iter().flatten().flatten() {
            usage.entry(role).or_default().add(in_child);
        }
        for (role, locks) in services.shared.locks.count_by_role() {
            usage.entry(role).or_default().advisory_locks = locks;
        }
        usage
    }

    fn view_rows(&self, services: &Services, view: &str) -> Option<Vec<Row>> {
        if view == "database_use" {
            collect_page_reads(services);
        }
        match view {
            "transactions" => Some(services.diagnosis.commits.rows()),
            _ => services.usage.rows(view),
        }
    }

    fn reset_usage(&self, services: &Services, statements: Option<StatementFilter>) {
        match statements {
            Some((user, database, id)) => {
                services.usage.forget_statements(user, database, id, services.now());
            }
            None => {
                collect_page_reads(services);
                services.usage.forget_relations(services.now());
            }
        }
    }

    fn changed_rows(&self, table: TableId) -> u64 {
        self.changes.changes(table)
    }

    fn forget_changed_rows(&self, table: TableId, rows: u64) {
        self.changes.forget_changes(table, rows);
    }

    fn count_changed_rows(&self, request: &CommitRequest) {
        self.changes.count(request);
    }

    fn take_written_tables(&self, follower: Follower) -> HashSet<TableId> {
        self.changes.take_written(follower)
    }

    fn commit_submitted(
        &self,
        services: &Services,
        process_id: i32,
        request: &CommitRequest,
        origin: Origin,
    ) -> Option<SubmittedCommit> {
        Some(SubmittedCommit {
            id: request.id,
            process_id,
            database: services.registry.database_of(process_id).unwrap_or_default(),
            began_at: micros_of(request.tau_start),
            writes: request.writes.len() + request.row_deltas.len(),
            reads: request.checks.len() + request.ranges.len(),
            origin,
        })
    }

    fn commit_decided(&self, _: TransactionId) {}

    fn record_conflict(&self, services: &Arc<Services>, conflict: Conflict) {
        diagnosis::record(services, conflict);
    }

    fn publish_usage(&self, _: &Services) {}
}
