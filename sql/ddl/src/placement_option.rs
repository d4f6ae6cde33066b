//! The `placement` parameter of tables and indexes, which says how their keys get their slots.
//!
//! The rule in effect is part of the table id and of each index number; see [`protocol::key_placement`].
//! It depends on the parameters, the primary key and the column types, which many statements change.
//! So every statement ends by comparing the ids of the tables that it has changed with their
//! definitions. Storage that the statement has yet to fill just gets another id. For any other, the
//! table is rewritten, which can run online.

use catalog::{Descriptor, DescriptorChange, Index, IndexKey, Relation};
use protocol::key_placement::{LeadingType, Placement};
use syntax::ast::{AlterTableAction, OptionItem};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::errors::{error, unsupported};
use crate::storage_parameters::ValidValues;
use crate::table::rewrite;
use crate::{RowWork, display, table_ids};

pub(crate) const PARAMETER: &str = "placement";
const WHOLE_KEY: &str = "whole_key";
const LEADING_COLUMN: &str = "leading_column";
const EVERY_NODE: &str = "every_node";
pub(crate) const TABLE_VALUES: ValidValues =
    ValidValues::Word(&[WHOLE_KEY, LEADING_COLUMN, EVERY_NODE]);
const INDEX_VALUES: ValidValues = ValidValues::Word(&[WHOLE_KEY, LEADING_COLUMN]);

fn value_in(options: &[(String, String)]) -> Option<String> {
    let found = options.iter().rfind(|(name, _)| name == PARAMETER);
    found.map(|(_, value)| value.to_ascii_lowercase())
}

/// Gives a new partition its parent's parameter, unless it has its own.
pub(crate) fn inherit(parent: &Relation, partition: &mut Relation) {
    if value_in(&partition.options).is_none() {
        partition.options.extend(value_in(&parent.options).map(|value| (PARAMETER.into(), value)));
    }
}

/// The part of an ALTER TABLE or ALTER INDEX action that also applies to partitions.
pub(crate) fn action_for_partitions(action: &AlterTableAction) -> Option<AlterTableAction> {
    let own = |options: &[OptionItem]| {
        options.iter().rfind(|option| option.name == PARAMETER).map(|option| vec![option.clone()])
    };
    match action {
        AlterTableAction::SetOptions(options) => own(options).map(AlterTableAction::SetOptions),
        AlterTableAction::ResetOptions(options) => own(options).map(AlterTableAction::ResetOptions),
        _ => None,
    }
}

fn first_type(table: &Relation, index: &Index) -> Option<Oid> {
    match &index.columns.first()?.key {
        IndexKey::Column(number) => table.column_by_number(*number).map(|column| column.type_oid),
        IndexKey::Expression { type_oid, .. } => Some(*type_oid),
    }
}

/// The type of the index's leading column, if the index can be placed by it.
pub fn leading_type(table: &Relation, index: &Index) -> Option<LeadingType> {
    match first_type(table, index).filter(|_| !index.is_inverted() && !index.is_vector())? {
        oid::INT2 | oid::INT4 | oid::INT8 => Some(LeadingType::Integer),
        oid::UUID => Some(LeadingType::Uuid),
        oid::TEXT | oid::VARCHAR | oid::BPCHAR | oid::NAME | oid::CITEXT => Some(LeadingType::Text),
        _ => None,
    }
}

fn by_leading_column(scope: &Scope<'_>, table: &Relation, index: &Index) -> SqlResult<Placement> {
    leading_type(table, index).map(Placement::LeadingColumn).ok_or_else(|| {
        let (kind, name) =
            if index.primary { ("table", &table.name) } else { ("index", &index.name) };
        let failure = unsupported(format!("cannot place {kind} \"{name}\" by its leading column"));
        match first_type(table, index).filter(|_| !index.is_inverted() && !index.is_vector()) {
            Some(type_oid) => failure
                .detail(format!("That column has type {}.", display::type_name(scope, type_oid)))
                .hint("The leading column must be an integer, a uuid or a character string."),
            None => failure.detail("The index is not stored in the order of its columns."),
        }
    })
}

/// The rule for the rows. The parameter of the primary key counts if the table has none.
fn rule_for_rows(scope: &Scope<'_>, table: &Relation) -> SqlResult<Placement> {
    let key = table.primary_key();
    let value = value_in(&table.options).or_else(|| value_in(&key?.options));
    let Some(value) = value.filter(|value| value != WHOLE_KEY) else {
        return Ok(Placement::WholeKey);
    };
    if table.is_temporary() {
        let message = "a temporary table cannot have a placement";
        return Err(error(sqlstate::INVALID_TABLE_DEFINITION, message));
    }
    if table_ids::home_region(table).is_some() {
        return Err(unsupported("a table with a home region cannot have a placement")
            .hint("Its secondary indexes can be placed by their leading columns."));
    }
    match key {
        _ if value == EVERY_NODE => Ok(Placement::EveryNode),
        Some(key) => by_leading_column(scope, table, key),
        // A dump adds the primary key after the rows.
        None => Ok(Placement::WholeKey),
    }
}

/// The rule for a secondary index. By default it is that of the rows, if both begin with one column.
fn rule_for_index(
    scope: &Scope<'_>,
    (table, rows): (&Relation, Placement),
    index: &Index,
) -> SqlResult<Placement> {
    let own = match value_in(&index.options) {
        Some(value) if value == LEADING_COLUMN => by_leading_column(scope, table, index)?,
        None if leading_type(table, index).is_some() && table.leads_like_primary_key(index) => rows,
        Some(_) | None => Placement::WholeKey,
    };
    Ok(if rows == Placement::EveryNode { rows } else { own })
}

/// Whether the table or one of its indexes has the parameter, or is still placed by an earlier one.
fn is_concerned(table: &Relation) -> bool {
    let is_index_concerned = |index: &Index| {
        value_in(&index.options).is_some()
            || Placement::of_index(table.table_id, index.number) != Placement::WholeKey
    };
    value_in(&table.options).is_some()
        || Placement::of_table(table.table_id) != Placement::WholeKey
        || table.indexes.iter().any(is_index_concerned)
}

/// Makes the storage of each table that the statement has changed follow its definition.
pub(crate) fn place_changed_tables(ddl: &mut DdlContext<'_>) -> SqlResult<()> {
    let tables = ddl.scope().changes().iter().filter_map(|change| match change {
        DescriptorChange::Put(Descriptor::Relation(table)) => Some(&**table),
        DescriptorChange::Put(_) | DescriptorChange::Remove(_) => None,
    });
    let tables = tables.filter(|table| catalog::is_stored(table.kind) && is_concerned(table));
    let tables: Vec<Relation> = tables.cloned().collect();
    tables.into_iter().try_for_each(|table| place(ddl, table))
}

fn place(ddl: &mut DdlContext<'_>, mut table: Relation) -> SqlResult<()> {
    limits::check();
    for value in table.indexes.iter().filter_map(|index| value_in(&index.options)) {
        INDEX_VALUES.check(PARAMETER, &value)?;
    }
    let rows = rule_for_rows(ddl.scope(), &table)?;
    let rule = |index: &Index| match index.primary {
        true => Ok(rows),
        false => rule_for_index(ddl.scope(), (&table, rows), index),
    };
    let rules: Vec<Placement> = table.indexes.iter().map(rule).collect::<SqlResult<_>>()?;
    note_missing_key(ddl, &table);
    if table.is_partitioned() {
        return Ok(());
    }
    let is_misplaced = |table: &Relation, at: usize| {
        Placement::of_index(table.table_id, table.indexes[at].number) != rules[at]
    };
    let is_filled = |at: usize| {
        let build = RowWork::BuildIndex { table: table.oid, index: table.indexes[at].oid };
        !ddl.effects().is_scheduled(&build)
    };
    let has_misplaced_keys = Placement::of_table(table.table_id) != rows
        || (0..rules.len()).any(|at| is_misplaced(&table, at) && is_filled(at));
    let before = table.clone();
    if has_misplaced_keys
        && !ddl.effects().is_scheduled(&RowWork::FreshTable { table: table.table_id })
    {
        let columns = vec![None; table.columns.len()];
        rewrite::rewrite_table(ddl, &mut table, before.clone(), columns)?;
        ddl.effects_mut().run_rewrite_first(&table);
    }
    if Placement::of_table(table.table_id) != rows {
        let like = rows.table_id(0).expect("the number 0 fits");
        let placed = ddl.environment().allocate_table_id(like)?;
        let unplaced = std::mem::replace(&mut table.table_id, placed);
        ddl.effects_mut().replace_fresh_table(unplaced, placed);
    }
    for (at, rule) in rules.iter().enumerate() {
        if is_misplaced(&table, at) {
            let leading = match rule {
                Placement::LeadingColumn(leading) => Some(*leading),
                Placement::WholeKey | Placement::EveryNode => None,
            };
            let number =
                table_ids::allocate_placed_index_id(ddl.environment(), &mut table, leading)?;
            table.indexes[at].number = number;
        }
    }
    if table != before {
        ddl.put_relation(table);
    }
    Ok(())
}

/// Tells the user if a new `leading_column` has no effect yet.
fn note_missing_key(ddl: &mut DdlContext<'_>, table: &Relation) {
    let lacks_key = |table: &Relation| {
        value_in(&table.options).as_deref() == Some(LEADING_COLUMN) && table.primary_key().is_none()
    };
    let before = ddl.environment().catalog().relation(table.oid);
    if lacks_key(table) && !before.is_some_and(|before| lacks_key(before)) {
        let message = format!(
            "table \"{}\" is placed by its leading column only while it has a primary key that is not deferrable",
            table.name
        );
        ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
    }
}
