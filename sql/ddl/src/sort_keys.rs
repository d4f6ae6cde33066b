//! Chooses the key columns of indexes and partitioned tables that store a collation's sort keys.
//!
//! The choice is made when an index is defined or rebuilt, and is stored with each column. Nothing
//! else changes it, so an index always has the format in which its entries were written.

use catalog::{Column, Index, IndexColumn, IndexKey, Relation};
use functions::collations::{self, KeyFormat};
use planner::logical::column_type;
use types::{Collation, SqlResult, SqlType, sqlstate};

use crate::context::Scope;
use crate::errors::{error, unsupported};

/// The format for a key column whose values have the type `ty`. The key column's own collation
/// overrides that of the values.
pub(crate) fn key_format(
    scope: &Scope<'_>,
    collation: Option<&str>,
    ty: SqlType,
) -> SqlResult<Option<KeyFormat>> {
    let own = collation.and_then(collations::by_name);
    planner::stored_key_format(
        scope.environment(),
        own.map_or(ty, |own| ty.collated(Collation::Explicit(own))),
    )
}

pub(crate) fn column_format(scope: &Scope<'_>, column: &Column) -> SqlResult<Option<KeyFormat>> {
    key_format(scope, None, column_type(column))
}

/// The locale under which a column's strings are equal, if that differs from the equality of bytes.
pub(crate) fn column_equality(scope: &Scope<'_>, column: &Column) -> SqlResult<Option<String>> {
    let format = column_format(scope, column)?;
    Ok(format.filter(|format| !format.is_deterministic).map(|format| format.locale))
}

/// Sets the key formats of an index that is about to be built. The format of an expression was set
/// when the expression was bound.
pub(crate) fn choose_formats(
    scope: &Scope<'_>,
    table: &Relation,
    index: &mut Index,
) -> SqlResult<()> {
    let mut columns = std::mem::take(&mut index.columns);
    columns.iter_mut().try_for_each(|column| choose_format(scope, table, index, column))?;
    index.columns = columns;
    if index.unique { require_partition_equality(table, index) } else { Ok(()) }
}

fn choose_format(
    scope: &Scope<'_>,
    table: &Relation,
    index: &Index,
    column: &mut IndexColumn,
) -> SqlResult<()> {
    let format = match &column.key {
        IndexKey::Column(number) => {
            let ty = table.column_by_number(*number).map_or(SqlType::new(0), column_type);
            key_format(scope, column.collation.as_deref(), ty)?
        }
        IndexKey::Expression { .. } => {
            (column.sort_key.take()).map(|old| KeyFormat::with_flags(&old.locale, old.flags()))
        }
    };
    let pattern_class =
        column.operator_class.as_ref().filter(|name| name.ends_with("_pattern_ops"));
    let is_stored = match (&format, pattern_class) {
        (None, _) => false,
        (Some(format), Some(class)) if !format.is_deterministic => {
            return Err(unsupported(format!(
                "nondeterministic collations are not supported for operator class \"{class}\""
            )));
        }
        // The pattern operator classes order by bytes, which is what LIKE needs.
        (Some(_), Some(_)) => false,
        (Some(format), None) if !format.is_deterministic => !index.is_inverted(),
        // An index in byte order serves equality under every deterministic collation. The row key
        // stays in that order if its value could not be restored from a sort key.
        (Some(format), None) => index.method == "btree" && (format.has_string() || !index.primary),
    };
    column.sort_key = format.filter(|_| is_stored);
    Ok(())
}

/// Updates the key formats after the type or collation of the column `number` has changed, and its
/// expressions were bound again. Returns whether any keys may differ from those in `old`.
pub(crate) fn update_formats(
    scope: &Scope<'_>,
    old: &Relation,
    table: &mut Relation,
    number: i16,
) -> SqlResult<bool> {
    let format_in = |table: &Relation| match table.column_by_number(number) {
        Some(column) => column_format(scope, column),
        None => Ok(None),
    };
    let has_changed = format_in(old)? != format_in(table)?;
    let mut indexes = std::mem::take(&mut table.indexes);
    for (index, before) in indexes.iter_mut().zip(&old.indexes) {
        if index.columns != before.columns || has_changed && index.key_column(number).is_some() {
            choose_formats(scope, table, index)?;
        }
    }
    table.indexes = indexes;
    let formats = |table: &Relation| -> Vec<Option<KeyFormat>> {
        let columns = table.indexes.iter().flat_map(|index| &index.columns);
        columns.map(|column| column.sort_key.clone()).collect()
    };
    Ok(has_changed || formats(old) != formats(table) || changes_index_input(old, table, number))
}

/// Whether an index expression reads a column whose collation has changed. Even collations with the
/// same order can differ in the results of `lower`.
fn changes_index_input(old: &Relation, new: &Relation, number: i16) -> bool {
    use catalog::bound::{Site, Tree, stored_in_relation};
    let Some(column) = new.column_by_number(number) else { return false };
    let reads = |tree: Tree| tree.own_columns().any(|name| name == column.name);
    old.column_by_number(number).is_some_and(|before| before.collation != column.collation)
        && stored_in_relation(new).iter().any(|stored| {
            matches!(stored.site, Site::Index(_)) && Tree::decode(stored.text).is_none_or(reads)
        })
}

/// Fails for a unique index whose equal keys could be in different partitions.
pub(crate) fn require_partition_equality(table: &Relation, index: &Index) -> SqlResult<()> {
    let mut keys = table.partitioning.iter().flat_map(|partitioning| &partitioning.keys);
    let differs = |key: &IndexColumn| {
        let mut own = index.columns.iter().filter(|own| own.key == key.key).peekable();
        own.peek().is_some()
            && own.all(|own| own.equality().is_some_and(|one| Some(one) != key.equality()))
    };
    if keys.any(differs) {
        return Err(unsupported(
            "unique constraint on partitioned table must use the collation of the partition key",
        ));
    }
    Ok(())
}

/// Fails unless the two columns of a foreign key agree on which strings are equal.
pub(crate) fn require_same_equality(
    scope: &Scope<'_>,
    constraint: &str,
    child: &Column,
    parent: &Column,
) -> SqlResult<()> {
    if column_equality(scope, child)? == column_equality(scope, parent)? {
        return Ok(());
    }
    let message = format!("foreign key constraint \"{constraint}\" cannot be implemented");
    Err(error(sqlstate::COLLATION_MISMATCH, message).detail(format!(
        "Key columns \"{}\" and \"{}\" have different collations, and one is nondeterministic.",
        child.name, parent.name
    )))
}

/// Whether an index agrees with each of its columns on which strings are equal.
pub(crate) fn has_equality_of_columns(scope: &Scope<'_>, table: &Relation, index: &Index) -> bool {
    table.live_columns().all(|column| {
        index.key_column(column.number).is_none_or(|key| {
            column_equality(scope, column).is_ok_and(|own| own.as_deref() == key.equality())
        })
    })
}
