//! LOCK TABLE.
//!
//! The mode is enforced at COMMIT: of two overlapping transactions that conflict under it, the second fails with 40001. To avoid
//! that, a single node also queues conflicting LOCK TABLE statements, and a transaction that has waited refreshes its snapshot.
//! From SHARE upwards the tables are also leased, so writers on all nodes wait: [`crate::transaction::table_locks`].
//!
//! | mode | at COMMIT | queue |
//! | --- | --- | --- |
//! | ACCESS SHARE, ROW SHARE | as a reader: no ACCESS EXCLUSIVE, if the transaction writes | none |
//! | ROW EXCLUSIVE | as a writer: no other definition of the table | none |
//! | SHARE UPDATE EXCLUSIVE | no other definition of the table | exclusive |
//! | SHARE | no writer, no other definition | shared |
//! | SHARE ROW EXCLUSIVE, EXCLUSIVE, ACCESS EXCLUSIVE | no writer, no other definition | exclusive |

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::system::TABLE_PART;
use catalog::{AdvisoryKey, Catalog, Relation, RelationKind};
use protocol::TableId;
use protocol::transaction::SchemaUse;
use syntax::ast::{LockMode, LockTable};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::services::advisory::{HeldLock, LockRequest, Mode};
use crate::session::Session;
use crate::session::table_locks::{Locked, Wait};
use crate::statements::{Answer, tag};
use crate::transaction::table_locks::TableLock;

/// How transactions take turns on a table.
fn turn(mode: LockMode) -> Option<(Mode, &'static str)> {
    Some(match mode {
        LockMode::AccessShare | LockMode::RowShare | LockMode::RowExclusive => return None,
        LockMode::ShareUpdateExclusive => (Mode::Exclusive, "ShareUpdateExclusiveLock"),
        LockMode::Share => (Mode::Shared, "ShareLock"),
        LockMode::ShareRowExclusive => (Mode::Exclusive, "ShareRowExclusiveLock"),
        LockMode::Exclusive => (Mode::Exclusive, "ExclusiveLock"),
        LockMode::AccessExclusive => (Mode::Exclusive, "AccessExclusiveLock"),
    })
}

/// What the adjudicators are told.
fn schema_use(mode: LockMode, table: TableId) -> Option<SchemaUse> {
    Some(match mode {
        LockMode::AccessShare | LockMode::RowShare => return None,
        LockMode::RowExclusive => SchemaUse::Rows(table),
        LockMode::ShareUpdateExclusive => SchemaUse::Definition(table),
        LockMode::Share
        | LockMode::ShareRowExclusive
        | LockMode::Exclusive
        | LockMode::AccessExclusive => SchemaUse::DefinitionAndRows(table),
    })
}

/// Any of these privileges allows the mode.
fn privileges(mode: LockMode) -> &'static str {
    match mode {
        LockMode::AccessShare => "rawdD",
        LockMode::RowShare | LockMode::RowExclusive => "awdD",
        _ => "wdD",
    }
}

fn check(catalog: &Catalog, role: Oid, relation: &Relation, mode: LockMode) -> SqlResult<()> {
    match relation.kind {
        RelationKind::Table | RelationKind::View | RelationKind::Virtual => {}
        RelationKind::VirtualView => {}
        RelationKind::MaterializedView | RelationKind::Sequence => {
            let what = match relation.kind {
                RelationKind::Sequence => "sequences",
                _ => "materialized views",
            };
            return Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("cannot lock relation \"{}\"", relation.name),
            )
            .detail(format!("This operation is not supported for {what}.")));
        }
    }
    let allowed = privileges(mode).chars().any(|privilege| {
        catalog::privileges::has_relation_privilege(catalog, role, relation, privilege, false)
    });
    match allowed {
        true => Ok(()),
        false => Err(SqlError::new(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!(
                "permission denied for {} {}",
                if relation.kind == RelationKind::View { "view" } else { "table" },
                relation.name
            ),
        )),
    }
}

/// Takes the turn, on a thread that may block.
fn take_turn(
    environment: &StatementEnvironment,
    relation: &Relation,
    lock: (Mode, &'static str),
    waits: bool,
) -> SqlResult<()> {
    let (mode, word) = lock;
    let key = AdvisoryKey { class: relation.oid, object: 0, part: TABLE_PART };
    let wanted = LockRequest { mode, word, ..environment.wanted(key, mode) };
    let held = environment.with_waiter(|waiter| {
        HeldLock::acquire(
            Arc::clone(&environment.services.shared.locks),
            &wanted,
            waits.then_some(waiter),
        )
    })?;
    match held {
        Some(held) => environment.transaction.locked(Some(held)),
        None => return Err(not_available(relation)),
    }
    Ok(())
}

fn not_available(relation: &Relation) -> SqlError {
    let message = format!("could not obtain lock on relation \"{}\"", relation.name);
    SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, message)
}

/// The relations that the statement names, with the partitions of tables and the relations under views.
fn resolve(environment: &StatementEnvironment, lock: &LockTable) -> SqlResult<Vec<Arc<Relation>>> {
    let (catalog, user) = (&environment.catalog, environment.current_role);
    let (mut relations, mut views) = (Vec::new(), BTreeSet::new());
    for table in &lock.tables {
        let (schema, name) = (table.name.schema(), table.name.name());
        planner::CatalogView::check_schema_usage(environment, schema)?;
        let Some(relation) = planner::CatalogView::relation(environment, schema, name)? else {
            let name = schema.map_or(name.to_owned(), |schema| format!("{schema}.{name}"));
            let message = format!("relation \"{name}\" does not exist");
            return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
        };
        let mut pending = vec![(relation, user, table.only)];
        while let Some((relation, role, only)) = pending.pop() {
            check(catalog, role, &relation, lock.mode)?;
            if relation.kind == RelationKind::Table {
                let mut tree = catalog.with_descendants(relation.oid);
                tree.truncate(if only { 1 } else { tree.len() });
                relations.extend(tree.iter().filter_map(|oid| catalog.relation(*oid)).cloned());
            } else if let Some(view) = relation.view.as_ref().filter(|_| !relation.is_virtual())
                && views.insert(relation.oid)
            {
                let role = if view.security_invoker { user } else { relation.owner };
                let under = view.depends_on.iter().filter_map(|oid| catalog.relation(*oid));
                let lockable = under
                    .filter(|one| matches!(one.kind, RelationKind::Table | RelationKind::View));
                pending.extend(lockable.map(|one| (Arc::clone(one), role, false)));
                relations.push(relation);
            }
        }
    }
    Ok(relations)
}

impl Session {
    pub async fn lock_tables(&mut self, lock: &LockTable) -> SqlResult<Answer> {
        if self.functions.role().is_none() {
            self.require_block("LOCK TABLE")?;
        }
        // The lock queue knows the sessions of one node only.
        if let Some(turn) = turn(lock.mode)
            && !self.services.node.others_commit()
        {
            let (environment, waits) = (self.environment().await?, !lock.no_wait);
            let relations = resolve(&environment, lock)?;
            let take =
                move |relation: &Arc<Relation>| take_turn(&environment, relation, turn, waits);
            self.run_blocking(move || relations.iter().try_for_each(take)).await?;
        }
        loop {
            let environment = self.environment().await?;
            let relations = resolve(&environment, lock)?;
            let locks = relations.iter().filter_map(|one| TableLock::new(one, lock.mode));
            let locks: Vec<TableLock> = locks.collect();
            // Leases are exclusive. A second holder of SHARE goes without one.
            let is_shared = lock.mode == LockMode::Share;
            let wait = if lock.no_wait || is_shared { Wait::No } else { Wait::UntilFree };
            match self.lease_tables(&environment, &locks, wait).await? {
                Locked::NewCatalog => continue,
                Locked::Busy if !is_shared => return Err(not_available(&relations[0])),
                Locked::Busy | Locked::SameCatalog => {}
            }
            let transaction = &environment.transaction;
            transaction.tables.lock(locks);
            for relation in relations.iter().filter(|relation| !relation.is_temporary()) {
                match schema_use(lock.mode, TableId(relation.oid)) {
                    Some(used) => transaction.schema_use(used),
                    None => transaction.tables.note_relation(relation),
                }
            }
            return tag("LOCK TABLE");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_excludes_writers_excludes_other_locks() {
        use LockMode::*;
        let table = TableId(1_000);
        for mode in [AccessShare, RowShare, RowExclusive] {
            assert!(turn(mode).is_none(), "{mode:?} waits for nobody");
        }
        for mode in [Share, ShareRowExclusive, Exclusive, AccessExclusive] {
            assert_eq!(schema_use(mode, table), Some(SchemaUse::DefinitionAndRows(table)));
            assert!(turn(mode).is_some(), "{mode:?}");
        }
        assert_eq!(turn(Share), Some((Mode::Shared, "ShareLock")));
        assert_eq!(schema_use(AccessShare, table), None);
        assert_eq!(schema_use(RowExclusive, table), Some(SchemaUse::Rows(table)));
    }
}
