//! Validates `PARTITION BY` and `FOR VALUES`, and converts them to their stored form.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::partitions::{Bound, End, Members, Partitioning, Strategy, compare_ends};
use catalog::pg_catalog::partitions::ends_text;
use catalog::{Catalog, IndexColumn, IndexKey, Relation};
use functions::type_catalog::{base_type, element_type};
use functions::{TypeCatalog, TypeKind};
use planner::bind::scope::Clause as BoundClause;
use planner::expression::Expr as BoundExpr;
use syntax::ast::{self, Expr, PartitionBound, PartitionBy, PartitionValues};
use types::{Datum, Oid, SqlResult, SqlType, sqlstate};

use crate::context::Scope;
use crate::descriptors::new_relation;
use crate::display::{self, dotted_name};
use crate::errors::{error, unsupported};
use crate::stored::expressions;
use crate::table::columns::SYSTEM_COLUMNS;
use crate::table::constraints::{self, MAXIMUM_INDEX_COLUMNS};
use crate::{DdlEnvironment, collation, type_names, walk};

const INVALID: &str = sqlstate::INVALID_OBJECT_DEFINITION;

const INVALID_TABLE: &str = sqlstate::INVALID_TABLE_DEFINITION;

/// Resolves the `PARTITION BY` clause of a new table against the table's columns.
pub(crate) fn resolve_partitioning(
    scope: &Scope<'_>,
    table: &Relation,
    by: &PartitionBy,
) -> SqlResult<Partitioning> {
    let strategy = match by.strategy.as_str() {
        "list" => Strategy::List,
        "range" => Strategy::Range,
        "hash" => Strategy::Hash,
        other => {
            let message = format!("unrecognized partitioning strategy \"{other}\"");
            return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
    };
    if strategy == Strategy::List && by.elements.len() != 1 {
        let message = "cannot use \"list\" partition strategy with more than one column";
        return Err(error(INVALID, message));
    }
    if by.elements.len() > MAXIMUM_INDEX_COLUMNS {
        let message = "cannot partition using more than 32 columns";
        return Err(error(sqlstate::TOO_MANY_COLUMNS, message));
    }
    let keys = by.elements.iter().map(|element| resolve_key(scope, table, strategy, element));
    Ok(Partitioning { strategy, keys: keys.collect::<SqlResult<_>>()? })
}

fn resolve_key(
    scope: &Scope<'_>,
    table: &Relation,
    strategy: Strategy,
    element: &ast::IndexElement,
) -> SqlResult<IndexColumn> {
    let (key, value_type, collation) = match &element.expr {
        Expr::ColumnRef(reference) if reference.fields.len() == 1 && !reference.star => {
            let name = &reference.fields[0];
            if SYSTEM_COLUMNS.contains(&name.as_str()) {
                let message = format!("cannot use system column \"{name}\" in partition key");
                return Err(error(INVALID, message).at(element.location));
            }
            let column = table.column(name).ok_or_else(|| {
                let message = format!("column \"{name}\" named in partition key does not exist");
                error(sqlstate::UNDEFINED_COLUMN, message).at(element.location)
            })?;
            let ty = planner::logical::column_type(column);
            (IndexKey::Column(column.number), ty, column.collation.clone())
        }
        expr => {
            let (key, bound) =
                expressions::bind_key(scope, table, catalog::bound::Usage::PartitionKey, expr)?;
            if walk::columns_of(expr).is_empty() {
                let message = "cannot use constant expression as partition key";
                return Err(error(INVALID, message));
            }
            (key, bound.ty(), None)
        }
    };
    if let Some(generated) = walk::columns_of(&element.expr)
        .iter()
        .find(|name| table.column(name).is_some_and(catalog::Column::is_generated))
    {
        return Err(error(INVALID, "cannot use generated column in partition key")
            .detail(format!("Column \"{generated}\" is a generated column."))
            .at(element.location));
    }
    let ty = value_type.oid;
    type_names::require_storable(scope, ty, "partition key")?;
    require_partition_type(scope, ty, strategy)?;
    crate::index::require_own_equality(scope, element, ty, "a partition key")?;
    if strategy == Strategy::Hash && !has_partition_hash(scope.catalog(), ty) {
        let name = display::type_name(scope, ty);
        return Err(unsupported(format!("hash partitioning is not supported for type {name}")));
    }
    let own = collation::resolve_for_key(scope, element.collation.as_ref(), value_type)?;
    let collation = own.or(collation);
    let is_pattern =
        element.operator_class.as_ref().is_some_and(|class| class.name().ends_with("_pattern_ops"));
    let sort_key = crate::sort_keys::key_format(scope, collation.as_deref(), value_type)?
        .filter(|format| !format.is_deterministic || strategy != Strategy::Hash && !is_pattern);
    let operator_class = element.operator_class.as_ref().map(dotted_name);
    let mut key = IndexColumn {
        key,
        descending: false,
        nulls_first: false,
        collation,
        operator_class,
        sort_key,
    };
    if strategy == Strategy::Hash && scalar_type(scope.catalog(), ty) == types::oid::BPCHAR {
        Partitioning::ignore_padding(&mut key);
    }
    Ok(key)
}

fn require_partition_type(scope: &Scope<'_>, type_oid: Oid, strategy: Strategy) -> SqlResult<()> {
    let method = if strategy == Strategy::Hash { "hash" } else { "btree" };
    constraints::require_ordered(scope, type_oid).map_err(|_| {
        error(
            sqlstate::UNDEFINED_OBJECT,
            format!(
                "data type {} has no default operator class for access method \"{method}\"",
                display::type_name(scope, type_oid)
            ),
        )
        .hint(format!(
            "You must specify a {method} operator class or define a default {method} operator \
             class for the data type."
        ))
    })
}

/// The base type of a type or, for an array, of its elements.
fn scalar_type(catalog: &Catalog, type_oid: Oid) -> Oid {
    let base = base_type(catalog, type_oid);
    match element_type(catalog, base) {
        0 => base,
        element => base_type(catalog, element),
    }
}

/// Whether [`functions::partition_hash`] can hash values of this type.
fn has_partition_hash(catalog: &Catalog, type_oid: Oid) -> bool {
    use types::oid::{BIT, MACADDR, MACADDR8, MONEY, PG_LSN, VARBIT, XID8};
    const WITHOUT_HASH: [Oid; 7] = [BIT, MACADDR, MACADDR8, MONEY, PG_LSN, VARBIT, XID8];
    let scalar = scalar_type(catalog, type_oid);
    !WITHOUT_HASH.contains(&scalar)
        && types::vector::VectorType::of(scalar).is_none()
        && catalog.facts(scalar).is_none_or(|facts| facts.kind == TypeKind::Base)
}

/// The name and type of each column or expression of the partition key.
fn key_parts(parent: &Relation, partitioning: &Partitioning) -> Vec<(String, SqlType)> {
    let parts = partitioning.keys.iter().map(|part| match &part.key {
        IndexKey::Column(number) => match parent.column_by_number(*number) {
            Some(column) => {
                (column.name.clone(), SqlType::with_modifier(column.type_oid, column.modifier))
            }
            None => (String::new(), SqlType::new(0)),
        },
        IndexKey::Expression { sql, type_oid, modifier } => {
            (catalog::bound::key_label(sql), SqlType::with_modifier(*type_oid, *modifier))
        }
    });
    parts.collect()
}

/// Evaluates a bound expression and coerces it to the key's type.
fn evaluate_bound_value(
    scope: &Scope<'_>,
    expr: &Expr,
    name: &str,
    ty: SqlType,
) -> SqlResult<Datum> {
    let location = planner::bind::location_of(expr);
    if !walk::columns_of(expr).is_empty() {
        let message = "cannot use column reference in partition bound expression";
        return Err(unsupported(message).at(location));
    }
    let subquery = || Err(unsupported("cannot use subquery in partition bound").at(location));
    if matches!(expr, Expr::Subquery(_)) {
        return subquery();
    }
    let nowhere = Arc::new(new_relation(
        0,
        catalog::PUBLIC,
        name,
        scope.role(),
        catalog::RelationKind::Table,
    ));
    let clause = BoundClause::Other;
    let bound =
        planner::bind_syntax_for_relation(&nowhere, expr, Some(ty), clause, scope.environment());
    let bound = bound.map_err(|failure| match failure.sqlstate() {
        sqlstate::DATATYPE_MISMATCH => error(
            sqlstate::DATATYPE_MISMATCH,
            format!(
                "specified value cannot be cast to type {} for column \"{name}\"",
                display::type_name(scope, ty.oid)
            ),
        )
        .at(location),
        _ => {
            let mut failure = failure;
            failure.fields_mut().location = Some(location);
            failure
        }
    })?;
    match bound {
        BoundExpr::Constant { value, .. } => Ok(value),
        other if planner::walk::has_subplan(&other) => subquery(),
        other => {
            let value = scope.environment().evaluate(&other)?;
            value.ok_or_else(|| unsupported("a partition bound must be a constant").at(location))
        }
    }
}

/// Validates and evaluates the `FOR VALUES …` clause of a partition of `parent`.
pub(crate) fn resolve_bound(
    scope: &Scope<'_>,
    parent: &Relation,
    bound: &PartitionBound,
) -> SqlResult<Bound> {
    let Some(partitioning) = &parent.partitioning else {
        let message = format!("\"{}\" is not partitioned", parent.name);
        return Err(error(INVALID, message));
    };
    let wrong = || {
        let word = partitioning.strategy.word().to_lowercase();
        let message = format!("invalid bound specification for a {word} partition");
        Err(error(INVALID_TABLE, message).at(bound.location))
    };
    let parts = key_parts(parent, partitioning);
    match (partitioning.strategy, &bound.values) {
        (Strategy::Hash, PartitionValues::Default) => {
            let message = "a hash-partitioned table may not have a default partition";
            Err(error(INVALID_TABLE, message))
        }
        (_, PartitionValues::Default) => Ok(Bound::Default),
        (Strategy::Hash, PartitionValues::Hash { modulus, remainder }) => {
            let invalid = |message: &str| Err(error(INVALID_TABLE, message));
            if *modulus == 0 {
                return invalid(
                    "modulus for hash partition must be an integer value greater than zero",
                );
            }
            if remainder >= modulus {
                return invalid("remainder for hash partition must be less than modulus");
            }
            Ok(Bound::Hash { modulus: *modulus, remainder: *remainder })
        }
        (Strategy::List, PartitionValues::List(values)) => {
            let mut read: Vec<Datum> = Vec::with_capacity(values.len());
            for value in values {
                limits::check();
                let value = evaluate_bound_value(scope, value, &parts[0].0, parts[0].1)?;
                let is_known = |known: &Datum| match (known.is_null(), value.is_null()) {
                    // As in PostgreSQL, '30 days' does not repeat '1 mon'.
                    (false, false) => {
                        let stored = |value: &Datum| Bound::List(vec![value.clone()]).stored();
                        types::compare::equal(known, &value) && stored(known) == stored(&value)
                    }
                    (left, right) => left && right,
                };
                if !read.iter().any(is_known) {
                    read.push(value);
                }
            }
            Ok(Bound::List(read))
        }
        (Strategy::Range, PartitionValues::Range { from, to }) => {
            for (ends, word) in [(from, "FROM"), (to, "TO")] {
                if ends.len() != parts.len() {
                    return Err(error(
                        INVALID_TABLE,
                        format!("{word} must specify exactly one value per partitioning column"),
                    ));
                }
            }
            Ok(Bound::Range {
                from: resolve_range_ends(scope, from, &parts)?,
                to: resolve_range_ends(scope, to, &parts)?,
            })
        }
        _ => wrong(),
    }
}

fn resolve_range_ends(
    scope: &Scope<'_>,
    ends: &[Expr],
    parts: &[(String, SqlType)],
) -> SqlResult<Vec<End>> {
    let mut read: Vec<End> = Vec::with_capacity(ends.len());
    for (end, (name, ty)) in ends.iter().zip(parts) {
        let location = planner::bind::location_of(end);
        let word = match end {
            Expr::ColumnRef(reference) if reference.fields.len() == 1 => {
                reference.fields[0].to_lowercase()
            }
            _ => String::new(),
        };
        let next = match word.as_str() {
            "minvalue" => End::Minimum,
            "maxvalue" => End::Maximum,
            _ => End::Value(evaluate_bound_value(scope, end, name, *ty)?),
        };
        if matches!(next, End::Value(Datum::Null)) {
            return Err(error(INVALID, "cannot specify NULL in range bound"));
        }
        let word = match (read.last(), &next) {
            (Some(End::Minimum), End::Value(_) | End::Maximum) => Some("MINVALUE"),
            (Some(End::Maximum), End::Value(_) | End::Minimum) => Some("MAXVALUE"),
            _ => None,
        };
        if let Some(word) = word {
            let message = format!("every bound following {word} must also be {word}");
            return Err(error(sqlstate::DATATYPE_MISMATCH, message).at(location));
        }
        read.push(next);
    }
    Ok(read)
}

/// The table's current partitions and their bounds.
pub(crate) fn current_partitions(catalog: &Catalog, parent: &Relation) -> SqlResult<Members> {
    let partitions = parent.partitions.iter().filter_map(|oid| catalog.relation(*oid));
    match &parent.partitioning {
        Some(partitioning) => Members::of(partitioning, partitions.map(|partition| &**partition)),
        None => Err(error(sqlstate::INTERNAL_ERROR, "the table is not partitioned")),
    }
}

/// Fails if the bound is empty or conflicts with that of an existing partition.
pub(crate) fn require_no_overlap(
    scope: &Scope<'_>,
    parent: &Relation,
    name: &str,
    bound: &Bound,
    written: &PartitionBound,
) -> SqlResult<()> {
    let members = current_partitions(scope.catalog(), parent)?;
    let location = match &written.values {
        PartitionValues::Range { from, .. } => from.first(),
        PartitionValues::List(values) => values.iter().find(|value| {
            let only = PartitionValues::List(vec![(*value).clone()]);
            let only = PartitionBound { values: only, location: written.location };
            let only = resolve_bound(scope, parent, &only);
            let only = only.and_then(|only| members.keyed_bound(only));
            only.is_ok_and(|only| members.overlapping(&only, None).is_some())
        }),
        _ => None,
    };
    let location = location.map_or(written.location, planner::bind::location_of);
    let shown = |oid: Oid| {
        scope.catalog().relation(oid).map_or_else(String::new, |known| known.name.clone())
    };
    let keyed = members.keyed_bound(bound.clone())?;
    if let (Bound::Range { from, to }, Bound::Range { from: low, to: high }) = (bound, &keyed)
        && compare_ends(low, high) != Ordering::Less
    {
        return Err(error(
            INVALID,
            format!("empty range bound specified for partition \"{name}\""),
        )
        .detail(format!(
            "Specified lower bound {} is greater than or equal to upper bound {}.",
            format_range_ends(scope.environment(), parent, from),
            format_range_ends(scope.environment(), parent, to)
        ))
        .at(location));
    }
    if let (Bound::Default, Some(other)) = (bound, members.default_partition()) {
        return Err(error(
            INVALID,
            format!(
                "partition \"{name}\" conflicts with existing default partition \"{}\"",
                shown(other)
            ),
        )
        .at(location));
    }
    if let Bound::Hash { modulus, .. } = bound {
        require_compatible_modulus(scope.catalog(), &members, *modulus)?;
    }
    match members.overlapping(&keyed, None) {
        None => Ok(()),
        Some(other) => Err(error(
            INVALID,
            format!("partition \"{name}\" would overlap partition \"{}\"", shown(other)),
        )
        .at(location)),
    }
}

/// Whether the partitions that concurrent transactions have added to `parent` can exist together.
/// `known` are the earlier ones. A new default partition may hold rows of the other new ones.
pub(crate) fn fit_together(catalog: &Catalog, parent: Oid, known: &BTreeSet<Oid>) -> bool {
    let members = catalog.relation(parent).and_then(|one| current_partitions(catalog, one).ok());
    let Some(members) = members else { return false };
    members.iter().filter(|(oid, _)| !known.contains(oid)).all(|(oid, bound)| {
        let fits = match bound {
            Bound::Default => false,
            Bound::Hash { modulus, .. } => members.iter().all(|(_, other)| {
                matches!(other, Bound::Hash { modulus: other, .. }
                    if modulus.is_multiple_of(*other) || other.is_multiple_of(*modulus))
            }),
            Bound::List(_) | Bound::Range { .. } => true,
        };
        fits && members.overlapping(bound, Some(*oid)).is_none()
    })
}

fn require_compatible_modulus(catalog: &Catalog, members: &Members, modulus: u32) -> SqlResult<()> {
    let mut others: Vec<(u32, Oid)> = members
        .iter()
        .filter_map(|(oid, bound)| match bound {
            Bound::Hash { modulus, .. } => Some((*modulus, *oid)),
            _ => None,
        })
        .collect();
    others.sort_unstable();
    let below = others.iter().rev().find(|(other, _)| *other <= modulus);
    let above = others.iter().find(|(other, _)| *other >= modulus);
    let refused = |detail: String| {
        let message = "every hash partition modulus must be a factor of the next larger modulus";
        Err(error(INVALID, message).detail(detail))
    };
    let name = |oid: Oid| catalog.relation(oid).map_or("", |known| known.name.as_str());
    match (below, above) {
        (Some((other, oid)), _) if !modulus.is_multiple_of(*other) => refused(format!(
            "The new modulus {modulus} is not divisible by {other}, the modulus of existing \
             partition \"{}\".",
            name(*oid)
        )),
        (_, Some((other, oid))) if other % modulus != 0 => refused(format!(
            "The new modulus {modulus} is not a factor of {other}, the modulus of existing \
             partition \"{}\".",
            name(*oid)
        )),
        _ => Ok(()),
    }
}

fn format_range_ends(environment: &dyn DdlEnvironment, parent: &Relation, ends: &[End]) -> String {
    let parts = parent.partitioning.as_ref().map(|keys| key_parts(parent, keys));
    let types: Vec<Oid> = parts.iter().flatten().map(|(_, ty)| ty.oid).collect();
    ends_text(ends, &types, environment.evaluation())
}
