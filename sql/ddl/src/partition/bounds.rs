//! `PARTITION BY` and `FOR VALUES`: read, checked, and brought into the form in which they are stored.

use std::cmp::Ordering;
use std::sync::Arc;

use catalog::partitions::{Bound, End, Members, Partitioning, Strategy, compare_ends};
use catalog::pg_catalog::partitions::ends_text;
use catalog::{IndexColumn, IndexKey, Relation};
use functions::type_catalog::{base_type, element_type};
use functions::{TypeCatalog, TypeKind};
use planner::bind::scope::Clause as BoundClause;
use planner::expression::Expr as BoundExpr;
use syntax::ast::{self, Expr, PartitionBound, PartitionBy, PartitionValues};
use types::{Datum, Oid, SqlError, SqlResult, SqlType, sqlstate};

use crate::run::{Run, error, unsupported};
use crate::table::constraints::MAXIMUM_INDEX_COLUMNS;

/// 42P17.
pub(super) const INVALID: &str = sqlstate::INVALID_OBJECT_DEFINITION;
/// 42P16.
const INVALID_TABLE: &str = sqlstate::INVALID_TABLE_DEFINITION;

impl Run<'_> {
    /// `PARTITION BY` over the columns of a new table.
    pub fn partitioning(&self, table: &Relation, by: &PartitionBy) -> SqlResult<Partitioning> {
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
        let keys = by.elements.iter().map(|element| self.partition_key(table, strategy, element));
        Ok(Partitioning { strategy, keys: keys.collect::<SqlResult<_>>()? })
    }

    fn partition_key(
        &self,
        table: &Relation,
        strategy: Strategy,
        element: &ast::IndexElement,
    ) -> SqlResult<IndexColumn> {
        let (key, ty, collation) = match &element.expr {
            Expr::ColumnRef(reference) if reference.fields.len() == 1 && !reference.star => {
                let name = &reference.fields[0];
                if crate::table::columns::SYSTEM_COLUMNS.contains(&name.as_str()) {
                    let message = format!("cannot use system column \"{name}\" in partition key");
                    return Err(error(INVALID, message).at(element.location));
                }
                let column = table.column(name).ok_or_else(|| {
                    let message =
                        format!("column \"{name}\" named in partition key does not exist");
                    error(sqlstate::UNDEFINED_COLUMN, message).at(element.location)
                })?;
                (IndexKey::Column(column.number), column.type_oid, column.collation.clone())
            }
            expr => {
                let (key, bound) =
                    self.key_expression(table, catalog::bound::Usage::PartitionKey, expr)?;
                if crate::walk::columns_of(expr).is_empty() {
                    let message = "cannot use constant expression as partition key";
                    return Err(error(INVALID, message));
                }
                (key, bound.ty().oid, None)
            }
        };
        if let Some(generated) = crate::walk::columns_of(&element.expr)
            .iter()
            .find(|name| table.column(name).is_some_and(catalog::Column::is_generated))
        {
            return Err(error(INVALID, "cannot use generated column in partition key")
                .detail(format!("Column \"{generated}\" is a generated column."))
                .at(element.location));
        }
        self.require_storable(ty, "partition key")?;
        self.require_partition_type(ty, strategy)?;
        if strategy == Strategy::Hash && !self.has_partition_hash(ty) {
            let name = self.type_name(ty);
            return Err(unsupported(format!("hash partitioning is not supported for type {name}")));
        }
        let own = self.collation(element.collation.as_ref(), ty)?;
        let collation = own.or(collation);
        if strategy != Strategy::Hash && self.orders_by_language(collation.as_deref()) {
            return Err(unsupported(
                "a partition key with a collation that does not order by bytes is not supported",
            ));
        }
        let operator_class = element.operator_class.as_ref().map(crate::names::written);
        Ok(IndexColumn { key, descending: false, nulls_first: false, collation, operator_class })
    }

    fn require_partition_type(&self, type_oid: Oid, strategy: Strategy) -> SqlResult<()> {
        let method = if strategy == Strategy::Hash { "hash" } else { "btree" };
        self.require_ordered(type_oid).map_err(|_| {
            error(
                sqlstate::UNDEFINED_OBJECT,
                format!(
                    "data type {} has no default operator class for access method \"{method}\"",
                    self.type_name(type_oid)
                ),
            )
            .hint(format!(
                "You must specify a {method} operator class or define a default {method} operator \
                 class for the data type."
            ))
        })
    }

    /// Whether [`functions::partition_hash`] takes values of the type.
    fn has_partition_hash(&self, type_oid: Oid) -> bool {
        use types::oid::{BIT, MACADDR, MACADDR8, MONEY, PG_LSN, VARBIT, VECTOR, XID8};
        const WITHOUT_HASH: [Oid; 8] =
            [BIT, MACADDR, MACADDR8, MONEY, PG_LSN, VARBIT, VECTOR, XID8];
        let base = base_type(&self.catalog, type_oid);
        let scalar = match element_type(&self.catalog, base) {
            0 => base,
            element => base_type(&self.catalog, element),
        };
        !WITHOUT_HASH.contains(&scalar)
            && self.catalog.facts(scalar).is_none_or(|facts| facts.kind == TypeKind::Base)
    }

    /// The name and type of each part of the key.
    fn key_parts(&self, parent: &Relation, partitioning: &Partitioning) -> Vec<(String, SqlType)> {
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

    /// A value of a bound, as the key's type has it.
    fn bound_value(&self, expr: &Expr, name: &str, ty: SqlType) -> SqlResult<Datum> {
        let location = planner::bind::location_of(expr);
        if !crate::walk::columns_of(expr).is_empty() {
            let message = "cannot use column reference in partition bound expression";
            return Err(unsupported(message).at(location));
        }
        let subquery = || Err(unsupported("cannot use subquery in partition bound").at(location));
        if matches!(expr, Expr::Subquery(_)) {
            return subquery();
        }
        let nowhere = Arc::new(crate::sequence::new_relation(
            0,
            catalog::PUBLIC,
            name,
            self.role(),
            catalog::RelationKind::Table,
        ));
        let clause = BoundClause::Other;
        let bound =
            planner::bind_syntax_for_relation(&nowhere, expr, Some(ty), clause, self.context);
        let bound = bound.map_err(|failure| match failure.sqlstate() {
            sqlstate::DATATYPE_MISMATCH => error(
                sqlstate::DATATYPE_MISMATCH,
                format!(
                    "specified value cannot be cast to type {} for column \"{name}\"",
                    self.type_name(ty.oid)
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
                let value = self.context.evaluate(&other)?;
                value
                    .ok_or_else(|| unsupported("a partition bound must be a constant").at(location))
            }
        }
    }

    /// `FOR VALUES …` of a partition of `parent`.
    pub fn partition_bound(&self, parent: &Relation, bound: &PartitionBound) -> SqlResult<Bound> {
        let Some(partitioning) = &parent.partitioning else {
            let message = format!("\"{}\" is not partitioned", parent.name);
            return Err(error(INVALID, message));
        };
        let wrong = || {
            let word = partitioning.strategy.word().to_lowercase();
            let message = format!("invalid bound specification for a {word} partition");
            Err(error(INVALID_TABLE, message).at(bound.location))
        };
        let parts = self.key_parts(parent, partitioning);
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
                    let value = self.bound_value(value, &parts[0].0, parts[0].1)?;
                    let is_known = |known: &Datum| match (known.is_null(), value.is_null()) {
                        (false, false) => types::compare::equal(known, &value),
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
                            format!(
                                "{word} must specify exactly one value per partitioning column"
                            ),
                        ));
                    }
                }
                Ok(Bound::Range {
                    from: self.range_ends(from, &parts)?,
                    to: self.range_ends(to, &parts)?,
                })
            }
            _ => wrong(),
        }
    }

    fn range_ends(&self, ends: &[Expr], parts: &[(String, SqlType)]) -> SqlResult<Vec<End>> {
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
                _ => End::Value(self.bound_value(end, name, *ty)?),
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

    /// The partitions that a table has by now.
    pub fn members(&self, parent: &Relation) -> SqlResult<Members> {
        let partitions = parent.partitions.iter().filter_map(|oid| self.catalog.relation(*oid));
        match &parent.partitioning {
            Some(partitioning) => {
                Members::of(partitioning, partitions.map(|partition| &**partition))
            }
            None => Err(error(sqlstate::INTERNAL_ERROR, "the table is not partitioned")),
        }
    }

    /// Fails if another partition could have the same rows.
    pub fn require_room(
        &self,
        parent: &Relation,
        name: &str,
        bound: &Bound,
        written: &PartitionBound,
    ) -> SqlResult<()> {
        let members = self.members(parent)?;
        let location = match &written.values {
            PartitionValues::Range { from, .. } => from.first(),
            PartitionValues::List(values) => values.iter().find(|value| {
                let only = PartitionValues::List(vec![(*value).clone()]);
                let only = PartitionBound { values: only, location: written.location };
                let only = self.partition_bound(parent, &only);
                only.is_ok_and(|only| members.overlapping(&only, None).is_some())
            }),
            _ => None,
        };
        let location = location.map_or(written.location, planner::bind::location_of);
        let shown = |oid: Oid| {
            self.catalog.relation(oid).map_or_else(String::new, |known| known.name.clone())
        };
        if let Bound::Range { from, to } = bound
            && compare_ends(from, to) != Ordering::Less
        {
            return Err(error(
                INVALID,
                format!("empty range bound specified for partition \"{name}\""),
            )
            .detail(format!(
                "Specified lower bound {} is greater than or equal to upper bound {}.",
                self.shown_ends(parent, from),
                self.shown_ends(parent, to)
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
            self.require_factors(&members, *modulus)?;
        }
        match members.overlapping(bound, None) {
            None => Ok(()),
            Some(other) => Err(error(
                INVALID,
                format!("partition \"{name}\" would overlap partition \"{}\"", shown(other)),
            )
            .at(location)),
        }
    }

    fn require_factors(&self, members: &Members, modulus: u32) -> SqlResult<()> {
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
            let message =
                "every hash partition modulus must be a factor of the next larger modulus";
            Err(error(INVALID, message).detail(detail))
        };
        let name = |oid: Oid| self.catalog.relation(oid).map_or("", |known| known.name.as_str());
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

    fn shown_ends(&self, parent: &Relation, ends: &[End]) -> String {
        let parts = parent.partitioning.as_ref().map(|keys| self.key_parts(parent, keys));
        let types: Vec<Oid> = parts.iter().flatten().map(|(_, ty)| ty.oid).collect();
        ends_text(ends, &types, self.context.evaluation())
    }
}

/// A row does not belong to a partition that it is in already.
pub(super) fn not_partition(name: &str, parent: &str) -> SqlError {
    error(
        sqlstate::UNDEFINED_TABLE,
        format!("relation \"{name}\" is not a partition of relation \"{parent}\""),
    )
}
