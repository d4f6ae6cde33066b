//! Gives a table a new table id, which is the prefix of its keys in storage. The rows are either
//! rewritten under the new id or discarded.

use catalog::Relation;
use types::{Oid, SqlResult};

use crate::context::{DdlContext, Rows};
use crate::{RowWork, lookup, table_ids};

/// Gives the table a new table id, and schedules a rewrite of every row into it. Several changes in
/// one statement share one rewrite.
pub(crate) fn rewrite_table(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    old: Relation,
    columns: Vec<Option<String>>,
) -> SqlResult<()> {
    if let Some(earlier) = ddl.effects_mut().rewrite_columns_mut(table.oid) {
        earlier.resize(table.columns.len(), None);
        for (kept, new) in earlier.iter_mut().zip(columns) {
            if new.is_some() {
                *kept = new;
            }
        }
        return Ok(());
    }
    // The rewrite stores a value for each existing column in every row. So these columns no longer
    // need a `missing` value, the default for rows that were written before the column existed.
    // Columns added by this change keep theirs.
    for column in table.columns.iter_mut().take(old.columns.len()) {
        column.missing = None;
    }
    ddl.effects_mut().cancel_index_builds(table.oid);
    table.table_id = table_ids::allocate_table_id(ddl.environment(), table)?;
    ddl.effects_mut().record_schema_change(table.oid, Rows::Affected);
    // A concurrent transaction that writes a referencing table locks the referenced rows under this
    // table's old table id. Those locks do not protect the rewritten rows. So record a schema
    // change for each referencing table, which makes such a transaction conflict with this
    // statement.
    for (child, _) in ddl.catalog().foreign_keys_into(table.oid) {
        ddl.effects_mut().record_schema_change(child.oid, Rows::Unaffected);
    }
    ddl.effects_mut().schedule(RowWork::FreshTable { table: table.table_id });
    let dropped = old.table_id;
    ddl.effects_mut().schedule(RowWork::Rewrite { old: Box::new(old), table: table.oid, columns });
    ddl.effects_mut().schedule(RowWork::DropRows { table: dropped });
    Ok(())
}

/// Gives the relation a new, empty table id, and schedules the removal of its old rows.
pub(crate) fn replace_rows(ddl: &mut DdlContext<'_>, relation: Oid) -> SqlResult<()> {
    let known = lookup::relation_by_oid(ddl.catalog(), relation)?;
    let (fresh, old) = (table_ids::allocate_table_id(ddl.environment(), &known)?, known.table_id);
    ddl.update_relation(relation, |relation| relation.table_id = fresh)?;
    ddl.effects_mut().record_schema_change(relation, Rows::Affected);
    ddl.effects_mut().schedule(RowWork::FreshTable { table: fresh });
    ddl.effects_mut().schedule(RowWork::DropRows { table: old });
    Ok(())
}
