//! Allocates the id of a new index, from its table's [counter](crate::transaction::index_ids).

use catalog::Relation;
use protocol::key_placement::LeadingType;
use types::SqlResult;

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::services::identifiers::{self, first_reused_id};
use crate::services::interruptible;
use crate::transaction::index_ids::{
    counter_key, counter_value, counter_write, first_empty, next_id,
};

/// How many reused ids are tried.
const REUSE_TRIES: usize = 2_048;

/// Allocates an id for a new index, under which no entries are stored or can arrive. Returns
/// `u16::MAX` if no id is left.
pub fn allocate(
    environment: &StatementEnvironment,
    table: &Relation,
    leading: Option<LeadingType>,
) -> SqlResult<u16> {
    let services = &environment.services;
    let may_reuse = !table.is_temporary() && !environment.modes.is_read_only();
    if !may_reuse || table.next_index < first_reused_id() {
        let id = allocate_unused(environment, table, leading)?;
        if !may_reuse || id < first_reused_id() {
            return Ok(id);
        }
    }
    // The transaction may have written entries of an index that it has dropped since.
    let committed = environment.catalog.committed().relation(table.oid);
    let indexes = || table.indexes.iter().chain(committed.into_iter().flat_map(|one| &one.indexes));
    for _ in 0..REUSE_TRIES {
        let id = identifiers::allocate_index(services, environment.catalog.database, table.oid)?;
        let number = leading.map_or(id, |leading| leading.index_number(id));
        let now = services.storage.watermark();
        let empty_at = |tau| first_empty(services, (table.table_id, leading), id, tau);
        // The transaction's snapshot may still see entries that have been deleted since.
        if indexes().all(|index| index.number != number)
            && empty_at(now)? == id
            && empty_at(environment.transaction.tau_start().min(now))? == id
        {
            return Ok(id);
        }
    }
    Ok(u16::MAX)
}

/// Allocates an id that no earlier index of the table has had, or returns `u16::MAX`.
fn allocate_unused(
    environment: &StatementEnvironment,
    table: &Relation,
    leading: Option<LeadingType>,
) -> SqlResult<u16> {
    let (services, rows) = (&environment.services, table.table_id);
    // If the catalog does not know the table's storage id, this statement has just allocated it. No
    // earlier index can have left entries under that id, so `next_index` is safe to use.
    if environment.catalog.relation_of_table(rows).is_none() {
        return Ok(table.next_index);
    }
    if table.is_temporary()
        || environment.modes.is_read_only()
        || environment.transaction.is_fresh_table(rows)
    {
        return first_empty(
            services,
            (rows, leading),
            table.next_index,
            services.storage.watermark(),
        );
    }
    if let Some(lease) = environment.transaction.tables.lease()
        && let Some(id) = lease.index_ids().take(services, table, leading)?
    {
        return Ok(id);
    }
    let reserve = services.committer.run_internal_transaction(|tau| {
        let next = next_id(services.read_row(&counter_key(rows), tau)?.as_ref());
        let id = first_empty(services, (rows, leading), next.max(table.next_index), tau)?;
        Ok((vec![counter_write(rows, Some(counter_value(id.saturating_add(1))))], id))
    });
    interruptible::block_on(services, reserve).map_err(errors::not_committed)
}
