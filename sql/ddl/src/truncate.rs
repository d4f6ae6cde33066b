//! TRUNCATE: replaces the storage of tables and their descendants with new, empty storage. With
//! CASCADE, it does the same for the tables that reference them.

use std::collections::BTreeSet;

use catalog::privileges::has_relation_privilege;
use catalog::{Relation, RelationKind};
use syntax::ast::{DropBehavior, RelationName, SequenceOption, Truncate};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::errors::{error, unsupported, wrong_type};
use crate::table::rewrite;
use crate::{lookup, privileges, sequence};

pub(crate) fn truncate_tables(ddl: &mut DdlContext<'_>, truncate: &Truncate) -> SqlResult<()> {
    ddl.effects_mut().set_tag("TRUNCATE TABLE");
    let (mut tables, mut seen) = (Vec::new(), BTreeSet::new());
    for name in &truncate.tables {
        limits::check();
        tables
            .extend(resolve_tables(ddl.scope(), name)?.into_iter().filter(|oid| seen.insert(*oid)));
    }
    for table in &tables {
        ddl.effects_mut().record_named_table(*table);
    }
    let mut next = 0;
    while let Some(table) = tables.get(next).copied() {
        next += 1;
        for (child, _) in ddl.catalog().foreign_keys_into(table) {
            if !seen.insert(child.oid) {
                continue;
            }
            let (name, referenced) = (&child.name, lookup::relation_by_oid(ddl.catalog(), table)?);
            if truncate.behavior == DropBehavior::Restrict {
                return Err(unsupported(
                    "cannot truncate a table referenced in a foreign key constraint",
                )
                .detail(format!("Table \"{name}\" references \"{}\".", referenced.name))
                .hint(format!(
                    "Truncate table \"{name}\" at the same time, or use TRUNCATE ... CASCADE."
                )));
            }
            let message = format!("truncate cascades to table \"{name}\"");
            ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            require_truncate(ddl.scope(), &child)?;
            tables.push(child.oid);
        }
    }
    for table in tables {
        rewrite::replace_rows(ddl, table)?;
        if truncate.restart_identity {
            for sequence in sequence::owned_sequences(ddl.catalog(), table) {
                privileges::require_relation_owner(
                    ddl.scope(),
                    &*lookup::relation_by_oid(ddl.catalog(), sequence)?,
                )?;
                sequence::set_sequence_options(ddl, sequence, &[SequenceOption::Restart(None)])?;
            }
        }
    }
    Ok(())
}

/// The named table and, without ONLY, its descendants. Only the named table needs the TRUNCATE
/// privilege.
fn resolve_tables(scope: &Scope<'_>, name: &RelationName) -> SqlResult<Vec<Oid>> {
    let table = lookup::resolve_relation_unlocated(scope, &name.name)?;
    if table.kind != RelationKind::Table {
        return wrong_type(format!("\"{}\" is not a table", table.name));
    }
    require_truncate(scope, &table)?;
    if name.only && table.is_partitioned() {
        let hint =
            "Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly.";
        let message = "cannot truncate only a partitioned table";
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, message).hint(hint));
    }
    Ok(if name.only { vec![table.oid] } else { scope.catalog().with_descendants(table.oid) })
}

fn require_truncate(scope: &Scope<'_>, table: &Relation) -> SqlResult<()> {
    if has_relation_privilege(scope.catalog(), scope.role(), table, 'D', false) {
        return Ok(());
    }
    let message = format!("permission denied for table {}", table.name);
    Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message))
}
