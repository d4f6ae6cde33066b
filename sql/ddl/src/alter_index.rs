//! ALTER INDEX, apart from RENAME.

use catalog::pg_catalog::classes::index_attributes;
use catalog::{Index, IndexKey, Relation};
use syntax::ast::{AlterColumnAction, AlterTableAction, ColumnSelector};
use types::{Oid, SqlResult, sqlstate};

use crate::context::DdlContext;
use crate::errors::{error, undefined_column, unsupported, wrong_type};
use crate::option_values::option_text;
use crate::partition::indexes;
use crate::placement_option;
use crate::{alter, alter_column, lookup, privileges};

pub(crate) fn alter_index(
    ddl: &mut DdlContext<'_>,
    table: Oid,
    index: Oid,
    action: &AlterTableAction,
) -> SqlResult<()> {
    let mut table = (*lookup::relation_by_oid(ddl.catalog(), table)?).clone();
    privileges::require_relation_owner(ddl.scope(), &table)?;
    let position = table.indexes.iter().position(|known| known.oid == index);
    let position = position.expect("the index was found in this table");
    let index = table.indexes[position].clone();
    let name = &index.name;
    match action {
        AlterTableAction::AttachPartition { partition, bound: None } => {
            return indexes::attach_index(ddl, &table, &index, partition);
        }
        AlterTableAction::AttachPartition { .. } => {
            let message = format!("\"{name}\" is not a partitioned table");
            return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
        }
        AlterTableAction::SetOptions(options) | AlterTableAction::ResetOptions(options) => {
            let (given, stored) = (option_text(options), &mut table.indexes[position].options);
            stored.retain(|(known, _)| given.iter().all(|(name, _)| name != known));
            if matches!(action, AlterTableAction::SetOptions(_)) {
                stored.extend(given);
            }
            if let Some(action) = placement_option::action_for_partitions(action) {
                for partition in &table.partitions {
                    let own =
                        lookup::relation_by_oid(ddl.catalog(), *partition)?.child_object(index.oid);
                    own.map(|own| alter_index(ddl, *partition, own, &action)).transpose()?;
                }
            }
        }
        AlterTableAction::AlterColumn {
            column,
            action: AlterColumnAction::SetStatistics(target),
        } => {
            let number = expression_column(&table, &index, column)?;
            let target = alter_column::check_statistics_target(ddl.effects_mut(), *target)?;
            table.index_statistics.retain(|known| (known.0, known.1) != (index.oid, number));
            table.index_statistics.extend(target.map(|target| (index.oid, number, target)));
        }
        AlterTableAction::SetTablespace(_) => return alter::apply_action(ddl, table.oid, action),
        AlterTableAction::OwnerTo(role) => {
            if lookup::resolve_role(ddl.scope(), role)? != table.owner {
                let message = format!("cannot change owner of index \"{name}\"");
                ddl.effects_mut().warning(sqlstate::WRONG_OBJECT_TYPE, message);
            }
        }
        _ => {
            return wrong_type(format!(
                "this ALTER action cannot be performed on index \"{name}\""
            ));
        }
    }
    ddl.put_relation(table);
    Ok(())
}

/// Resolves `column` to its number in the index. Fails unless that index column is an expression.
fn expression_column(table: &Relation, index: &Index, column: &ColumnSelector) -> SqlResult<i16> {
    let (columns, of) = (index_attributes(table, index), &index.name);
    let found = match column {
        ColumnSelector::Name(name) => {
            let found = columns.iter().find(|column| column.name == name.name);
            found.ok_or_else(|| undefined_column(&name.name, of))?
        }
        ColumnSelector::Number(number @ 1..=32_767) => {
            columns.get(*number as usize - 1).ok_or_else(|| {
                let message = format!("column number {number} of relation \"{of}\" does not exist");
                error(sqlstate::UNDEFINED_COLUMN, message)
            })?
        }
        ColumnSelector::Number(_) => {
            let message = "column number must be in range from 1 to 32767";
            return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
    };
    let kind = match index.columns.get(found.number as usize - 1).map(|column| &column.key) {
        Some(IndexKey::Expression { .. }) => return Ok(found.number),
        Some(IndexKey::Column(_)) => "non-expression",
        None => "included",
    };
    let name = &found.name;
    Err(unsupported(format!(
        "cannot alter statistics on {kind} column \"{name}\" of index \"{of}\""
    )))
}
