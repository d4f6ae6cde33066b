//! Takes the locks of a DDL statement in locking mode: first of its tables, then of its names and its
//! other objects.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{Catalog, Descriptor, DescriptorChange, Relation};
use ddl::{DdlEffects, RowWork};
use locks::{Mode, Wait};
use protocol::transaction::SchemaUse;
use syntax::ast::Statement;
use types::{Oid, SqlResult};

use crate::execution::ddl::conflicts::{is_created, object_locks};
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::objects::{ObjectLocks, send_names, try_together};
use crate::execution::locking::tables::{Changes, is_lockable, lock_table, table_mode};
use crate::execution::locking::waits::acquire_locks;
use crate::session::Session;
use crate::session::locking::{catch_up_statement, lock_relations};
use crate::statements::online_ddl::is_sole_statement;

/// How often a statement locks objects and is then evaluated again. A name can contain a new OID, and
/// so differ in each evaluation. COMMIT checks the objects even if they are not locked.
const OBJECT_LOCK_ROUNDS: usize = 8;
/// A generated name that is truncated at a character boundary has at least this many bytes.
const TRUNCATED_NAME_BYTES: usize = 57;

/// Returns `false` if the catalog changed meanwhile: the caller must then evaluate the statement again.
/// `rounds` counts how often the statement has locked objects.
pub(super) async fn lock_for_ddl(
    session: &mut Session,
    statement: &Statement,
    environment: &StatementEnvironment,
    effects: &DdlEffects,
    rounds: &mut usize,
) -> SqlResult<bool> {
    let mut tables = table_modes(environment, effects);
    let sequences = altered_sequences(&environment.catalog, statement, effects);
    tables.extend(sequences.iter().map(|oid| (*oid, Mode::ShareRowExclusive)));
    let mut objects = match *rounds < OBJECT_LOCK_ROUNDS {
        true => object_locks(&environment.catalog, effects),
        false => ObjectLocks::new(),
    };
    if !is_sole_statement(session)
        && fails_on_taken_name(session, statement)
        && !may_give_truncated_name(&environment.catalog, effects)
    {
        send_names(environment, &tables, &mut objects).await;
    }
    session.client.wait_for_lock(try_together(environment, &tables, &objects)).await?;
    if !lock_relations(session, environment, &tables, Wait::Queue).await? {
        return Ok(false);
    }
    // `lock_relations` skips sequences.
    for sequence in sequences {
        let locked = lock_table(environment, sequence, Mode::ShareRowExclusive, Wait::Queue);
        session.client.wait_for_lock(locked).await?;
    }
    *rounds += 1;
    Ok(*rounds > OBJECT_LOCK_ROUNDS || lock_objects(session, environment, &objects).await?)
}

/// Whether the transaction cannot go on if another one commits a name that the statement gives. A wait
/// for the name then only changes the error. Concurrent statements that add the same index or column
/// wait for the table instead.
fn fails_on_taken_name(session: &Session, statement: &Statement) -> bool {
    let may_recover = session.functions.is_active()
        || session.block.get().is_some_and(|block| block.savepoint_depth() > 0);
    !may_recover
        && match statement {
            Statement::CreateTable(create) => !create.if_not_exists,
            Statement::CreateTableAs(create) => !create.if_not_exists,
            Statement::CreateSequence(create) => !create.if_not_exists,
            Statement::CreateView(create) => !create.or_replace,
            Statement::CreateFunction(create) => !create.or_replace,
            other => matches!(
                other,
                Statement::CreateIndex(_)
                    | Statement::CreateType(_)
                    | Statement::CreateDomain(_)
                    | Statement::AlterTable(_)
                    | Statement::Rename(_)
            ),
        }
}

/// Tables whose long names begin alike get the same generated names for their indexes and sequences. A
/// statement that has waited for such a name generates another one.
fn may_give_truncated_name(catalog: &Catalog, effects: &DdlEffects) -> bool {
    fn names(relation: &Relation) -> impl Iterator<Item = &String> {
        std::iter::once(&relation.name).chain(relation.indexes.iter().map(|index| &index.name))
    }
    effects.changes.iter().any(|change| {
        let DescriptorChange::Put(Descriptor::Relation(new)) = change else { return false };
        let old = catalog.relation(new.oid);
        let is_new = |name: &String| old.is_none_or(|old| names(old).all(|known| known != name));
        names(new).any(|name| name.len() >= TRUNCATED_NAME_BYTES && is_new(name))
    })
}

/// The table locks of a statement, in order. A relation whose definition changes is locked in at least
/// SHARE ROW EXCLUSIVE mode, so that its writers wait instead of being aborted by the change. A
/// relation that gains a dependent is locked as for a query.
fn table_modes(environment: &StatementEnvironment, effects: &DdlEffects) -> Vec<(Oid, Mode)> {
    let catalog = &environment.catalog;
    let modes = effects.locks.modes.iter().map(|(oid, mode)| (*oid, table_mode(*mode)));
    let mut relations: BTreeMap<Oid, Mode> = modes.collect();
    for used in effects.schema.iter().filter(|used| !matches!(used, SchemaUse::Rows(_))) {
        let mode = relations.entry(used.table().0).or_insert(Mode::ShareRowExclusive);
        *mode = Mode::ShareRowExclusive.max(*mode);
    }
    for oid in effects.locks.dependencies.iter().filter(|oid| !is_created(catalog, **oid)) {
        relations.entry(*oid).or_insert(Mode::AccessShare);
    }
    let mut relations = Vec::from_iter(relations);
    relations.retain(|(oid, _)| catalog.relation(*oid).is_some_and(|one| is_lockable(one)));
    effects.locks.sort(catalog, &mut relations);
    relations
}

/// The sequences from which other transactions must not draw until this one ends.
fn altered_sequences(
    catalog: &Catalog,
    statement: &Statement,
    effects: &DdlEffects,
) -> BTreeSet<Oid> {
    let mut altered = BTreeSet::new();
    if matches!(statement, Statement::AlterSequence(_)) {
        altered.extend(effects.locks.modes.keys());
    }
    for work in &effects.work {
        if let RowWork::SetSequence { sequence, .. } = work {
            altered.insert(*sequence);
        }
    }
    let is_shared = |one: &Relation| one.sequence.is_some() && !one.is_temporary();
    altered.retain(|oid| {
        catalog.relation(*oid).is_some_and(|one| is_shared(one)) && !is_created(catalog, *oid)
    });
    altered
}

/// Returns `false` if the catalog changed meanwhile.
async fn lock_objects(
    session: &mut Session,
    environment: &StatementEnvironment,
    locks: &ObjectLocks,
) -> SqlResult<bool> {
    let before = environment.attempt.catalog_at();
    for mode in [Mode::KeyShare, Mode::Share, Mode::NoKeyUpdate, Mode::Update] {
        let keys =
            Vec::from_iter(locks.iter().filter(|one| *one.1 == mode).map(|one| one.0.clone()));
        session.client.wait_for_lock(acquire_locks(environment, &keys, mode, Wait::Queue)).await?;
    }
    Ok(environment.transaction.tau_start() <= before
        || catch_up_statement(session, environment, Changes::Rows).await?.is_none())
}
