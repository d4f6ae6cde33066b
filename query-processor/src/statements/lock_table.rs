//! LOCK TABLE.
//!
//! The statement takes the cluster-wide table lock, and refreshes the transaction's snapshot if it
//! had to wait. An optimistic transaction skips that lock for modes below SHARE UPDATE EXCLUSIVE.
//! Optimistic writers take no table locks, so from SHARE upwards the statement also takes a DDL
//! lease on the tables: [`crate::transaction::table_locks`]. The mode is enforced at COMMIT, where
//! the second of two conflicting transactions fails.
//!
//! | mode | COMMIT fails if a transaction that committed after the snapshot |
//! | --- | --- |
//! | ACCESS SHARE, ROW SHARE | held an ACCESS EXCLUSIVE lock on the table; checked only if this transaction writes |
//! | ROW EXCLUSIVE | changed the table's definition (the same check as for any writer) |
//! | SHARE UPDATE EXCLUSIVE | changed the table's definition |
//! | SHARE and above | wrote to the table, or changed its definition |

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::{Catalog, Relation, RelationKind};
use executor::locking::Locks;
use locks::Mode;
use protocol::TableId;
use protocol::transaction::{Check, ConflictClass, SchemaUse};
use syntax::ast::{LockMode, LockTable};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::objects::{ObjectLocks, try_together};
use crate::execution::locking::tables::{is_lockable, table_mode};
use crate::session::Session;
use crate::session::execute::run_blocking;
use crate::session::locking::lock_relations;
use crate::session::snapshot::statement_environment;
use crate::session::table_locks::{Locked, Wait, lease_tables};
use crate::statements::{UtilityResult, tag};
use crate::transaction::table_locks::TableLock;

/// The table-level conflict check that the adjudicators make at COMMIT for a table locked in
/// `mode`.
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

/// The privileges, as ACL letters, that allow a role to lock a table in `mode`. Any one of them is
/// enough.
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
    let holds = |privilege| {
        catalog::privileges::has_relation_privilege(catalog, role, relation, privilege, false)
    };
    // MAINTAIN counts only if it was granted: an owner who has revoked its privileges cannot lock.
    let grants = relation.grants.as_deref().unwrap_or_default();
    let allowed = privileges(mode).chars().any(holds)
        || catalog::privileges::granted(
            catalog,
            role,
            grants,
            catalog::privileges::MAINTAIN,
            false,
        );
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

/// Returns the relations that the statement names, together with the partitions of each table and
/// the relations that each view reads.
fn resolve(environment: &StatementEnvironment, lock: &LockTable) -> SqlResult<Vec<Arc<Relation>>> {
    let (catalog, user) = (&environment.catalog, environment.role.oid());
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

pub async fn lock_tables(session: &mut Session, lock: &LockTable) -> SqlResult<UtilityResult> {
    session.cell.fetched_values.note_lock();
    if session.functions.role().is_none() {
        session.block.require_explicit("LOCK TABLE")?;
    }
    let mode = table_mode(lock.mode);
    loop {
        let mut environment = statement_environment(session).await?;
        let (transaction, relations) =
            (Arc::clone(&environment.transaction), resolve(&environment, lock)?);
        if transaction.is_locking() || !mode.is_weak() {
            let lockable = relations.iter().filter(|one| is_lockable(one));
            let wanted: Vec<(Oid, Mode)> = lockable.map(|one| (one.oid, mode)).collect();
            let objects = ObjectLocks::new();
            session.client.wait_for_lock(try_together(&environment, &wanted, &objects)).await?;
            let wait = if lock.no_wait { locks::Wait::No } else { locks::Wait::Queue };
            if !lock_relations(session, &environment, &wanted, wait).await? {
                continue;
            }
        }
        if transaction.is_read_committed()
            && matches!(mode, Mode::TableShare | Mode::ShareUpdateExclusive)
        {
            run_blocking(session, move || claim_without_excluding(&environment, &relations, mode))
                .await?;
            return tag("LOCK TABLE");
        }
        if !transaction.is_read_committed() && !mode.is_weak() {
            transaction.request_refresh();
            environment = statement_environment(session).await?;
        }
        let locks = relations.iter().filter_map(|one| TableLock::new(one, lock.mode));
        let locks: Vec<TableLock> = locks.collect();
        // Only one transaction can hold a table's DDL lease (an expiring exclusive lock), but
        // several may hold a SHARE lock. So LOCK TABLE in SHARE mode continues without the lease if
        // another transaction has it.
        let is_shared = lock.mode == LockMode::Share;
        let wait = if lock.no_wait || is_shared { Wait::No } else { Wait::UntilFree };
        match lease_tables(session, &environment, &locks, wait).await? {
            Locked::NewCatalog => continue,
            Locked::Busy if !is_shared => {
                return Err(errors::relation_is_locked(&relations[0].name));
            }
            Locked::Busy | Locked::SameCatalog => {}
        }
        transaction.tables.lock(locks);
        for relation in relations.iter().filter(|relation| !relation.is_temporary()) {
            match schema_use(lock.mode, TableId(relation.oid)) {
                Some(used) => transaction.schema_use(used),
                None => transaction.tables.note_relation(relation),
            }
            if let Some(mut timestamps) = transaction.timestamps().filter(|_| !mode.is_weak()) {
                timestamps.note_rows(relation.table_id, transaction.tau_start());
            }
        }
        return tag("LOCK TABLE");
    }
}

/// Adds the conflict checks with which COMMIT enforces LOCK TABLE in SHARE or SHARE UPDATE
/// EXCLUSIVE mode. Unlike DDL, these locks must not count as a change of the table's definition.
/// Otherwise a SHARE lock would abort other holders of a SHARE lock, and a SHARE UPDATE EXCLUSIVE
/// lock would abort concurrent writers.
fn claim_without_excluding(
    environment: &StatementEnvironment,
    relations: &[Arc<Relation>],
    mode: Mode,
) -> SqlResult<()> {
    let transaction = &environment.transaction;
    for relation in relations.iter().filter(|relation| !relation.is_temporary()) {
        transaction.tables.note_relation(relation);
        if mode == Mode::TableShare {
            transaction.guard_table(relation.table_id);
        } else if !environment.modes.is_read_only() {
            // Lock a key that represents the whole table: the key prefix for index number zero. No
            // index has that number, so the key belongs to no index entry.
            let key = bytes::Bytes::copy_from_slice(&protocol::key::prefix(relation.table_id, 0));
            environment.lock_keys(std::slice::from_ref(&key), Mode::Update)?;
            transaction.check(Check { key, class: ConflictClass::Exclusive });
        }
    }
    Ok(())
}
