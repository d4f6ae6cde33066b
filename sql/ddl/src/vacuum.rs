//! The table rewrite of VACUUM FULL, which frees the values of dropped columns.

use catalog::Relation;
use catalog::databases::DATABASE_OWNER;
use catalog::privileges::{has_privileges_of, may_maintain};
use syntax::ast::Vacuum;
use types::SqlResult;

use crate::context::DdlContext;
use crate::table::rewrite::rewrite_table;

/// Whether the rows of a table may still have values of dropped columns.
pub fn may_store_dropped_columns(table: &Relation) -> bool {
    catalog::is_stored(table.kind)
        && !table.is_partitioned()
        && table.columns.iter().any(|column| column.dropped)
}

/// Rewrites the tables that the session has chosen, and has named with their schemas. A table is
/// skipped if it was dropped or given to another owner while the statement waited for it.
pub(crate) fn rewrite_tables(ddl: &mut DdlContext<'_>, vacuum: &Vacuum) -> SqlResult<()> {
    ddl.effects_mut().set_tag("VACUUM");
    for (table, _) in &vacuum.targets {
        let (catalog, role) = (ddl.catalog(), ddl.role());
        let schema = table.name.schema().and_then(|name| catalog.schema_by_name(name));
        if let Some(old) =
            schema.and_then(|one| catalog.relation_by_name(one.oid, table.name.name()))
            && may_store_dropped_columns(old)
            && (may_maintain(catalog, role, old)
                || has_privileges_of(catalog, role, DATABASE_OWNER))
        {
            let (old, mut new) = (Relation::clone(old), Relation::clone(old));
            let columns = vec![None; old.columns.len()];
            rewrite_table(ddl, &mut new, old, columns)?;
            ddl.put_relation(new);
        }
    }
    Ok(())
}
