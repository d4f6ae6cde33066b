//! Commits DDL although another transaction has changed the same table, if the changes commute.
//!
//! A table's indexes, constraints, partitions and referencing tables share its descriptor, so the
//! adjudicators refuse the second of two such changes. The session then moves its request to a later
//! snapshot:
//!
//! ```text
//!  1. probe    commit the request's checks, except those of the tables' definitions, without writes
//!  2. merge    apply the own changes to the catalog as of the probe; see `ddl::rebase`
//!  3. compare  what the own rows were checked against, before and after the merge; see `RowRules`
//!  4. submit   the merged descriptors, with all checks, and the probe's timestamp as the snapshot
//! ```
//!
//! A probe that leaves out a table lock checks everything that the transaction has read instead. The
//! transaction is then equivalent to one that began after the other holder of that lock.
//!
//! Example with a crash: the node is killed after step 1. The probe has written nothing, so the
//! transaction is rolled back.
//!
//! Upholds: I1

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use catalog::{Catalog, Descriptor, IndexState, Relation, own_changes};
use commit::claim::data_conflict;
use commit::lock_log::{self, Lock};
use commit::new_commit_id;
use commit::probe::{Persistence, Probe, Probed};
use commit::revalidation::{Invalid, depends_on_rows};
use ddl::rebase::{Conflict, RowRules, is_additive, rebase, table_of};
use protocol::run::RunWrite;
use protocol::transaction::{Check, CommitRequest, ConflictClass, Refusal, SchemaUse};
use protocol::{TableId, Timestamp};
use types::{Oid, SqlResult};

use crate::errors;
use crate::execution::ddl::conflicts::is_created;
use crate::services::Services;
use crate::services::commit::relation_of;
use crate::session::Session;
use crate::session::execute::run_blocking;
use crate::session::large_commit::revalidation_scope;
use crate::session::table_locks::add_read_checks;
use crate::transaction::Transaction;
use crate::transaction::concurrency::rows_of;

/// The most probes for one commit. Each further one means that another transaction has committed.
const MAXIMUM_PROBES: usize = 50;

/// The existing tables that the transaction has changed, by the keys of their descriptors.
pub fn mergeable_tables(catalog: &Catalog) -> BTreeMap<Bytes, Oid> {
    let key = |oid| catalog::databases::key_in(catalog.database, catalog::descriptor_key(oid));
    let tables = own_changes::all(catalog).filter_map(|(_, one)| table_of(one.before.as_deref()));
    tables.map(|table| (key(table.oid), table.oid)).collect()
}

/// The value to commit for the descriptor of a table that the transaction has changed.
pub fn stored_descriptor(catalog: &Catalog, table: Oid) -> Option<Bytes> {
    own_changes::get(catalog, table)?.after.as_ref().map(Descriptor::encode)
}

/// What a commit keeps in order to be merged after a refusal.
#[derive(Clone)]
pub struct Merge {
    services: Arc<Services>,
    transaction: Arc<Transaction>,
    /// The last request, and the transaction's catalog as of its snapshot.
    request: CommitRequest,
    catalog: Arc<Catalog>,
    descriptors: BTreeMap<Bytes, Oid>,
    /// The table-level checks that the statements have asked for, without those of their locks.
    uses: Vec<SchemaUse>,
    probes: usize,
}

impl Merge {
    /// Returns `None` if the transaction has changed no permanent object.
    pub fn prepare(
        session: &Session,
        transaction: &Arc<Transaction>,
        request: &CommitRequest,
    ) -> Option<Box<Merge>> {
        let catalog = session.block.catalog().filter(|own| own_changes::exist(own))?;
        let descriptors = mergeable_tables(catalog);
        let (uses, mut request) = (request.schema.clone(), request.clone());
        transaction.tables.add_checks(catalog, &mut request);
        let (services, transaction) = (Arc::clone(&session.services), Arc::clone(transaction));
        let catalog = Arc::clone(catalog);
        Some(Box::new(Merge {
            services,
            transaction,
            request,
            catalog,
            descriptors,
            uses,
            probes: 0,
        }))
    }

    /// Returns the request to submit after `refusal`, or the conflict that remains.
    pub async fn next_request(
        &mut self,
        session: &mut Session,
        mut refusal: Refusal,
    ) -> SqlResult<Result<CommitRequest, Refusal>> {
        let (mut unlocked, mut backfilled) = (BTreeSet::new(), BTreeMap::new());
        while self.probes < MAXIMUM_PROBES {
            if let Refusal::Schema { table } = refusal {
                unlocked.extend(self.additive_tables(relation_of(table)));
                if !unlocked.contains(&relation_of(table)) {
                    let Some(rows) = self.backfilled_rows(table.0) else { break };
                    if backfilled.insert(table, rows).is_some() {
                        break;
                    }
                }
            } else if !matches!(&refusal, Refusal::Data { key, .. } | Refusal::Fenced { key, .. }
                if self.descriptors.contains_key(key))
            {
                break;
            }
            self.probes += 1;
            let probe = self.probe(&unlocked, &backfilled);
            let checked = (probe.since, &probe.schema[..]);
            let scope =
                revalidation_scope(&self.services, &session.cell, &self.transaction, checked)?;
            let persistence = Persistence::Revalidate(scope);
            let tau = match self.services.committer.probe(probe, persistence).await {
                Probed::FreeUntil(tau) => tau,
                Probed::Refused(next @ Refusal::Schema { .. }) => {
                    refusal = next;
                    continue;
                }
                Probed::Refused(next) => return Ok(Err(next)),
                Probed::Unknown => break,
            };
            self.services.committer.wait_for_storage(tau).await?;
            self.transaction.locks.raise_horizon(tau);
            let earlier = self.clone();
            let moved = run_blocking(session, move || earlier.moved_to(tau, &unlocked)).await?;
            return Ok(moved.map(|moved| {
                *self = moved;
                self.request.clone()
            }));
        }
        Ok(Err(refusal))
    }

    /// The tables that the transaction has changed additively, or has only locked. They include
    /// `refused` if it has only used that table's rows, and all its reads can be checked.
    fn additive_tables(&self, refused: Oid) -> BTreeSet<Oid> {
        let used = (!self.transaction.is_read_committed()).then_some(refused);
        let locked = self.transaction.tables.locked_ids().into_iter().map(relation_of);
        let is_kept = |oid: &Oid| match own_changes::get(&self.catalog, *oid) {
            Some(change) => table_of(change.before.as_deref())
                .zip(table_of(change.after.as_ref()))
                .is_some_and(|(old, new)| is_additive(old, new)),
            None => self.catalog.relation(*oid).is_some_and(|one| catalog::is_stored(one.kind)),
        };
        locked.chain(self.descriptors.values().copied()).chain(used).filter(is_kept).collect()
    }

    /// The storage id of a table that the transaction has changed while a job was building an index on
    /// it. To the adjudicators, the job is a writer of the table.
    fn backfilled_rows(&self, oid: Oid) -> Option<TableId> {
        let table = table_of(own_changes::get(&self.catalog, oid)?.before.as_deref())?;
        let is_building = table.indexes.iter().any(|index| index.state == IndexState::Building);
        is_building.then_some(table.table_id)
    }

    /// The checks of the request, without the writes of the tables' descriptors, and without the
    /// table-level checks of `unlocked`. Of the `backfilled` tables, it checks the rows instead of the
    /// writers.
    fn probe(&self, unlocked: &BTreeSet<Oid>, backfilled: &BTreeMap<TableId, TableId>) -> Probe {
        let Merge { request, transaction, .. } = self;
        let mut probe = self.services.committer.new_probe(request.tau_start);
        transaction.note_probe(request.id);
        transaction.note_probe(probe.id);
        for (key, class) in request.checked_keys() {
            let is_merged = class != ConflictClass::KeyShare && self.descriptors.contains_key(key);
            if !is_merged && transaction.is_shared(key) {
                probe.checks.push(Check { key: Bytes::copy_from_slice(key), class });
            }
        }
        // A request without checks would commit at its own snapshot. No object has this key.
        probe.checks.push(Check { key: catalog::descriptor_key(0), class: ConflictClass::Read });
        probe.ranges.clone_from(&request.ranges);
        let is_unlocked = |used: &&SchemaUse| unlocked.contains(&relation_of(used.table()));
        probe.schema.extend(request.schema.iter().filter(|used| !is_unlocked(used)));
        for used in probe.schema.iter_mut().filter(|used| depends_on_rows(used)) {
            if let Some(rows) = backfilled.get(&used.table()) {
                *used = SchemaUse::Definition(used.table());
                probe.ranges.push(rows_of(*rows));
            }
        }
        // Under READ COMMITTED, earlier reads may change, but no locked table may be written.
        let uses = if transaction.is_read_committed() { &request.schema } else { &self.uses };
        for used in uses.iter().filter(is_unlocked).filter(|used| depends_on_rows(used)) {
            let tables = self.catalog.with_descendants(relation_of(used.table()));
            let stored = tables.iter().filter_map(|oid| self.catalog.relation(*oid));
            probe.ranges.extend(stored.map(|table| rows_of(table.table_id)));
        }
        if unlocked.len() + backfilled.len() > 0 && !transaction.is_read_committed() {
            add_read_checks(transaction, &mut probe);
        }
        probe.ranges.retain(|range| transaction.is_shared(&range.start));
        probe
    }

    /// Checks what the probe that committed at `tau` has left out, and moves the request there.
    fn moved_to(
        mut self,
        tau: Timestamp,
        unlocked: &BTreeSet<Oid>,
    ) -> SqlResult<Result<Merge, Refusal>> {
        let then = self.services.catalog_of(self.catalog.database, self.request.tau_start)?;
        let now = self.services.catalog_of(self.catalog.database, tau)?;
        for oid in unlocked.iter().copied() {
            if !self.commutes_on(oid, &then, &now) {
                return Ok(Err(Refusal::Schema { table: TableId(oid) }));
            }
        }
        if let Err(invalid) = self.check_new_dependents(tau) {
            return Ok(Err(invalid.into_refusal()));
        }
        let merged = match rebase(&self.catalog, &now) {
            Ok(merged) => merged,
            Err(Conflict(oid)) => return Ok(Err(Refusal::Schema { table: TableId(oid) })),
        };
        if let Some(oid) = self.table_with_unchecked_rows(&merged)? {
            return Ok(Err(Refusal::Schema { table: TableId(oid) }));
        }
        self.catalog = Arc::new(merged);
        let mut values = BTreeMap::new();
        for (key, oid) in &self.descriptors {
            now.check_writable(*oid, None)?;
            values.insert(&key[..], stored_descriptor(&self.catalog, *oid));
        }
        let writes = self.request.writes.iter().map(|write| match values.get(write.key) {
            Some(value) => RunWrite { value: value.as_deref(), ..write },
            None => write,
        });
        self.request.writes = writes.collect();
        self.request.id = new_commit_id(self.services.clock.now().latest);
        self.request.tau_start = tau;
        self.transaction.mark_earlier_load(&mut self.request);
        Ok(Ok(self))
    }

    /// Fails if a table that the transaction has changed exclusively has gained a dependent.
    fn check_new_dependents(&self, tau: Timestamp) -> Result<(), Invalid> {
        let is_exclusive = |write: &RunWrite<'_>| {
            write.class == Some(ConflictClass::Exclusive)
                && self.descriptors.contains_key(write.key)
        };
        let written = self.request.writes.system_writes().filter(is_exclusive);
        let keys: BTreeSet<&[u8]> = written.map(|write| write.key).collect();
        if keys.is_empty() {
            return Ok(());
        }
        lock_log::visit(&*self.services.storage, (self.request.tau_start, tau), |_, id, lock| {
            match lock {
                Lock::Key(lock)
                    if lock.class == Some(ConflictClass::KeyShare)
                        && keys.contains(&lock.key[..]) =>
                {
                    Err(Invalid::Refused(data_conflict(&lock.key, Some(id))))
                }
                Lock::Key(_) | Lock::Definition(_) => Ok(()),
            }
        })
    }

    /// Whether the transaction would have read and changed the table `oid` in the same way, had it seen
    /// the catalog `now` instead of `then`.
    fn commutes_on(&self, oid: Oid, then: &Catalog, now: &Catalog) -> bool {
        let Some((old, new)) = then.relation(oid).zip(now.relation(oid)) else { return false };
        // DDL reads rows too: a new partition scans the default partition, which may be partitioned.
        let is_queried = then.with_ancestors(oid).into_iter().any(|one| {
            self.transaction.tables.has_queried(one)
                || self.uses.contains(&SchemaUse::DefinitionAndRows(TableId(one)))
        });
        let is_claimed = self.request.schema.iter().any(|used| used.table() == TableId(oid));
        // Only a transaction that changes the partitions itself is known not to need all of them.
        let needs_all_children =
            !old.is_partitioned() || is_queried || is_claimed && !self.changes_partitions(oid);
        is_additive(old, new)
            && then.row_security(oid) == now.row_security(oid)
            && (!needs_all_children || old.children().eq(new.children()))
    }

    fn changes_partitions(&self, oid: Oid) -> bool {
        own_changes::get(&self.catalog, oid)
            .and_then(|one| table_of(one.before.as_deref()).zip(table_of(one.after.as_ref())))
            .is_some_and(|(old, new)| old.partitions != new.partitions)
    }

    /// Finds a table whose rows the transaction has added or removed without a check that `merged`
    /// requires. Attaching or detaching a partition adds or removes rows of its parent.
    fn table_with_unchecked_rows(&self, merged: &Catalog) -> SqlResult<Option<Oid>> {
        let own = &*self.catalog;
        let used: BTreeSet<Oid> = self.request.schema.iter().map(|used| used.table().0).collect();
        let written = self.transaction.tables.written().into_iter();
        let written = written.filter(|oid| used.contains(oid) || is_created(own, *oid));
        let parents = self.descriptors.values().filter(|oid| self.changes_partitions(**oid));
        for oid in BTreeSet::from_iter(written.chain(parents.copied())) {
            let Some(table) = own.relation(oid) else { continue };
            let has_valid_rows = merged.relation(oid).is_some_and(|later| {
                RowRules::of(own, table).hold_under(&RowRules::of(merged, later))
            });
            let keys_in =
                |catalog: &Catalog| catalog.foreign_keys_into(oid).into_iter().map(|key| key.1);
            let may_leave_orphans = !keys_in(own).eq(keys_in(merged))
                && (self.changes_partitions(oid) || self.removes_keys_of(table)?);
            if !has_valid_rows || may_leave_orphans {
                return Ok(Some(oid));
            }
        }
        Ok(None)
    }

    /// Whether the request deletes a row of `table` or changes a key, which a new foreign key may
    /// reference.
    fn removes_keys_of(&self, table: &Relation) -> SqlResult<bool> {
        let writes = &self.request.writes;
        let exclusive = writes.iter().filter(|write| {
            write.class == Some(ConflictClass::Exclusive)
                && protocol::key::table_of(write.key) == Some(table.table_id)
        });
        let keys: Vec<Bytes> = exclusive.map(|write| writes.share(write.key)).collect();
        let stored = self.services.storage.multi_get(&keys, self.request.tau_start);
        Ok(stored.map_err(errors::from_read)?.iter().any(Option::is_some))
    }
}
