//! Allocates the id of a new index, from its table's [counter](crate::transaction::index_ids).

use catalog::Relation;
use protocol::key_placement::LeadingType;
use types::SqlResult;

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::services::interruptible;
use crate::transaction::index_ids::{
    counter_key, counter_value, counter_write, first_empty, next_id,
};

/// Allocates an id for a new index. No earlier index of the table has had that id. Returns
/// `u16::MAX` if no id is left.
pub fn allocate(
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
