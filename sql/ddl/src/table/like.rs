//! `LIKE table INCLUDING …` in CREATE TABLE.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::privileges::{has_relation_privilege, kind_word};
use catalog::statistics::ExtendedStatistics;
use catalog::{
    AttributeNumber, Column, ConstraintKind, Generated, Index, IndexKey, Relation, RelationKind,
};
use syntax::ast::{self, LikeClause};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::descriptors::{constraint_index, new_relation};
use crate::errors::{error, undefined_relation};
use crate::inheritance::merge;
use crate::table::columns::{self, NewColumn};
use crate::table::{constraints, exclusion, typed};
use crate::{lookup, names, partition, stored, type_names};

/// The objects that CREATE TABLE adds once all columns are defined.
#[derive(Default)]
pub(crate) struct PendingObjects {
    pub constraints: Vec<ast::Constraint>,
    pub indexes: Vec<CopiedIndex>,
    pub statistics: Vec<CopiedStatistics>,
    /// Maps the name of each CHECK constraint that `LIKE` copies to its stored condition and its
    /// comment.
    pub checks: BTreeMap<String, (String, Option<String>)>,
}

/// A statistics object that `LIKE` copies to the new table. `numbers` maps the source table's
/// column numbers to those of the new table.
pub(crate) struct CopiedStatistics {
    pub statistics: Arc<ExtendedStatistics>,
    pub numbers: BTreeMap<AttributeNumber, AttributeNumber>,
    pub with_comment: bool,
}

/// An index that `LIKE` copies to the new table, with its columns renumbered for that table, and
/// the constraint that it enforces, if any.
pub(crate) struct CopiedIndex {
    index: Index,
    constraint: Option<catalog::Constraint>,
}

fn includes(like: &LikeClause, option: &str) -> bool {
    like.options.iter().fold(false, |state, (including, name)| {
        if name == option || name == "all" { *including } else { state }
    })
}

/// Adds the source's columns to `table`, and collects its constraints, indexes and statistics in
/// `copied`.
pub(crate) fn copy_columns(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    like: &LikeClause,
    copied: &mut PendingObjects,
) -> SqlResult<()> {
    let source = resolve_source(ddl.scope(), &like.table)?;
    if source.kind == RelationKind::Sequence {
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("relation \"{}\" is invalid in LIKE clause", source.name),
        )
        .detail("This operation is not supported for sequences."));
    }
    if !has_relation_privilege(ddl.catalog(), ddl.role(), &source, 'r', false) {
        let message = format!("permission denied for {} {}", kind_word(source.kind), source.name);
        return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    let mut numbers = BTreeMap::new();
    for old in source.live_columns() {
        let number = merge::column_number(table, &old.name)?;
        numbers.insert(old.number, number);
        let column = copy_column(ddl, table, old, number, like)?;
        let new = NewColumn { column, default: None, generated: None, constraints: Vec::new() };
        merge::add_local_column(ddl, table, &new)?;
    }
    if includes(like, "constraints") {
        for constraint in &source.constraints {
            let ConstraintKind::Check { sql, no_inherit, .. } = &constraint.kind else {
                continue;
            };
            let comment = constraint.comment.clone().filter(|_| includes(like, "comments"));
            copied.checks.insert(constraint.name.clone(), (sql.clone(), comment));
            copied.constraints.push(ast::Constraint {
                name: Some(constraint.name.clone()),
                kind: ast::ConstraintKind::Check(stored::to_syntax(ddl.catalog(), &source, sql)?),
                deferrable: false,
                initially_deferred: false,
                not_valid: false,
                no_inherit: *no_inherit,
                not_enforced: false,
                location: 0,
            });
        }
    }
    if includes(like, "indexes") {
        for index in source.indexes.iter().filter(|index| index.replaced_oid().is_none()) {
            let mut index = index.clone();
            for column in &mut index.columns {
                if let IndexKey::Column(number) = &mut column.key {
                    *number = numbers.get(number).copied().unwrap_or(*number);
                }
            }
            for number in &mut index.include {
                *number = numbers.get(number).copied().unwrap_or(*number);
            }
            if !includes(like, "comments") {
                index.comment = None;
            }
            let constraint = source
                .constraints
                .iter()
                .find(|constraint| constraint_index(constraint) == Some(index.oid));
            copied.indexes.push(CopiedIndex { index, constraint: constraint.cloned() });
        }
    }
    if includes(like, "statistics") {
        for statistics in ddl.catalog().statistics_of(source.oid) {
            copied.statistics.push(CopiedStatistics {
                statistics: Arc::clone(statistics),
                numbers: numbers.clone(),
                with_comment: includes(like, "comments"),
            });
        }
    }
    Ok(())
}

/// Resolves the source of LIKE. A composite type is returned as a table that the current role owns.
fn resolve_source(scope: &Scope<'_>, name: &ast::ObjectName) -> SqlResult<Arc<Relation>> {
    if lookup::find_relation_or_index(scope, name)?.is_some() {
        return lookup::resolve_relation(scope, name);
    }
    let (schema, last) = lookup::split_name(scope.environment(), name)?;
    let type_oid = lookup::find_user_type(scope, schema, last)?.map_or(0, |found| found.oid);
    let columns = typed::composite_columns(scope.catalog(), type_oid);
    let columns = columns.ok_or_else(|| undefined_relation(name).at(name.location))?;
    type_names::require_usage(scope, type_oid)?;
    let table = new_relation(0, 0, last, scope.role(), RelationKind::Table);
    Ok(Arc::new(Relation { columns, ..table }))
}

fn copy_column(
    ddl: &mut DdlContext<'_>,
    table: &Relation,
    old: &Column,
    number: i16,
    like: &LikeClause,
) -> SqlResult<Column> {
    let mut column = Column {
        number,
        default: None,
        missing: None,
        generated: Generated::No,
        owned_sequence: None,
        grants: None,
        comment: old.comment.clone().filter(|_| includes(like, "comments")),
        storage: includes(like, "storage").then(|| {
            old.storage
                .unwrap_or(catalog::pg_catalog::classes::type_layout(ddl.catalog(), old.type_oid).3)
        }),
        statistics_target: None,
        options: Vec::new(),
        ..old.clone()
    };
    match old.generated {
        Generated::No if includes(like, "defaults") => {
            column.default.clone_from(&old.default);
        }
        Generated::Stored | Generated::Virtual if includes(like, "generated") => {
            column.default.clone_from(&old.default);
            column.generated = old.generated;
        }
        Generated::IdentityAlways | Generated::IdentityByDefault if includes(like, "identity") => {
            let always = old.generated == Generated::IdentityAlways;
            columns::make_identity(ddl, table, &mut column, always, &[])?;
            let like_sequence = old
                .owned_sequence
                .and_then(|sequence| ddl.catalog().relation(sequence))
                .and_then(|relation| Some((relation.sequence.clone()?, relation.is_ordered())));
            if let (Some(oid), Some((source, is_ordered))) = (column.owned_sequence, like_sequence)
            {
                ddl.update_relation(oid, |relation| {
                    let owned_by = Some((table.oid, number));
                    relation.sequence =
                        Some(catalog::Sequence { owned_by, generation: 0, ..source });
                    relation.set_ordered(is_ordered);
                })?;
            }
        }
        _ => {}
    }
    Ok(column)
}

pub(crate) fn add_copied_index(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    copied: CopiedIndex,
) -> SqlResult<()> {
    let CopiedIndex { index, constraint } = copied;
    add_inherited_index(ddl, table, index, constraint, true).map(drop)
}

/// Adds a copy of another table's index, with the constraint that it enforces. `is_new` is true if
/// the table has no rows yet.
pub(crate) fn add_inherited_index(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    mut index: Index,
    constraint: Option<catalog::Constraint>,
    is_new: bool,
) -> SqlResult<Oid> {
    let plain = |column: &catalog::IndexColumn| match column.key {
        IndexKey::Column(number) => Some(number),
        IndexKey::Expression { .. } => None,
    };
    let keys: Vec<i16> = index.columns.iter().filter_map(plain).collect();
    match constraint.as_ref().map(|constraint| &constraint.kind) {
        Some(ConstraintKind::PrimaryKey { .. }) => {
            constraints::require_no_primary_key(table)?;
            partition::require_partition_key(table, &keys, "PRIMARY KEY")?;
        }
        Some(ConstraintKind::Exclude(_)) => exclusion::require_unpartitioned(table)?,
        None if !index.unique => {}
        _ => partition::require_partition_key(table, &keys, "UNIQUE")?,
    }
    index.state = catalog::IndexState::Valid;
    let attributes = catalog::pg_catalog::classes::index_attributes(table, &index);
    let names: Vec<String> = attributes.into_iter().map(|column| column.name).collect();
    let (second, label) = match constraint.as_ref().map(|constraint| &constraint.kind) {
        Some(ConstraintKind::PrimaryKey { .. }) => (String::new(), "pkey"),
        Some(ConstraintKind::Exclude(_)) => (names::join_column_names(&names), "excl"),
        Some(_) => (names::join_column_names(&names), "key"),
        None => (names::join_column_names(&names), "idx"),
    };
    index.oid = ddl.allocate_oid_in(table.schema)?;
    index.name = names::choose_relation_name(
        ddl.catalog(),
        table.schema,
        Some(table),
        &table.name,
        &second,
        label,
        constraint.is_some(),
    );
    let name = index.name.clone();
    let oid = constraints::add_index(ddl, table, index, is_new)?;
    if let Some(mut constraint) = constraint {
        constraint.oid = ddl.allocate_oid_in(table.schema)?;
        constraint.name = name;
        constraint.kind = match constraint.kind {
            ConstraintKind::Exclude(exclusion) => {
                ConstraintKind::Exclude(catalog::Exclusion { index: oid, ..exclusion })
            }
            ConstraintKind::PrimaryKey { .. } => ConstraintKind::PrimaryKey { index: oid },
            _ => ConstraintKind::Unique { index: oid },
        };
        table.constraints.push(constraint);
        if !is_new {
            constraints::validate_deferrable(ddl.effects_mut(), table);
        }
    }
    Ok(oid)
}
