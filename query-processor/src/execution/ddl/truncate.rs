//! Fires TRUNCATE triggers.

use std::sync::Arc;

use catalog::triggers::TRUNCATE;
use catalog::{Descriptor, DescriptorChange, Relation};
use ddl::DdlEffects;
use executor::modify::triggers::{Event, TriggerQueue, after_statement, before_statement};
use types::{Oid, SqlResult};

use crate::execution::environment::StatementEnvironment;

/// The truncated tables that have TRUNCATE triggers.
pub fn tables_with_triggers(effects: &DdlEffects) -> Vec<Oid> {
    let tables = effects.changes.iter().filter_map(|change| {
        let DescriptorChange::Put(Descriptor::Relation(table)) = change else { return None };
        table.triggers.iter().any(|trigger| trigger.kind & TRUNCATE != 0).then_some(table.oid)
    });
    tables.collect()
}

fn fire_for_each(
    environment: &StatementEnvironment,
    tables: &[Oid],
    fire: impl Fn(&Arc<Relation>) -> SqlResult<()>,
) -> SqlResult<()> {
    let found = tables.iter().filter_map(|table| environment.catalog.relation(*table));
    found.into_iter().try_for_each(fire)?;
    environment.transaction.finish_statement();
    Ok(())
}

pub fn before(environment: &StatementEnvironment, tables: &[Oid]) -> SqlResult<()> {
    fire_for_each(environment, tables, |table| {
        before_statement(environment, table, Event::Truncate, &[])
    })
}

pub fn after(environment: &StatementEnvironment, tables: &[Oid]) -> SqlResult<()> {
    fire_for_each(environment, tables, |table| {
        let mut queue = TriggerQueue::default();
        queue.statement(table, Event::Truncate, &[]);
        after_statement(environment, queue)
    })
}
