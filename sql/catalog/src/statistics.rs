//! Extended statistics: their descriptors, the results of ANALYZE, and their system catalogs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use types::{Array, ArrayDimension, Datum, Oid, Row, oid};

use crate::descriptor::{AttributeNumber, Column};
use crate::facts::text;
use crate::names::{qualified, quote_identifier};
use crate::objects;
use crate::privileges::{has_privileges_of, held_then};
use crate::row_security::enforced;
use crate::scope::{Scope, array, int2_vector, letter};

/// Statistics over several columns of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtendedStatistics {
    pub oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub owner: Oid,
    pub table: Oid,
    /// The attribute numbers of the columns that the statistics cover, in ascending order.
    pub columns: Vec<AttributeNumber>,
    /// The kinds of statistics to gather, as the letters of `pg_statistic_ext.stxkind`: a subset of
    /// `d`, `f`, `m` and `e`, in this order.
    pub kinds: String,
    /// The statistics target, at most 10,000. With 0, nothing is gathered. With −1, the largest
    /// target of the columns is used, or else the default target.
    pub target: i32,
    pub comment: Option<String>,
    /// The expressions listed in CREATE STATISTICS, in their stored form. ANALYZE gathers
    /// statistics for each expression separately, not in combination with the columns or other
    /// expressions.
    pub expressions: Vec<String>,
}

/// The results of ANALYZE for a group of columns.
#[derive(Clone, Debug, Default)]
pub struct GroupStatistics {
    /// The OID of the extended statistics object that these results belong to.
    pub object: Oid,
    /// The attribute numbers of the columns that these statistics cover, in ascending order.
    pub columns: Vec<AttributeNumber>,
    /// The number of distinct value combinations for each subset of the columns.
    pub distinct: Vec<(Vec<AttributeNumber>, f64)>,
    /// The functional dependencies. Each holds the determining columns, the dependent column, and
    /// the fraction of rows for which the dependency holds.
    pub dependencies: Vec<(Vec<AttributeNumber>, AttributeNumber, f64)>,
    /// The combinations of values that occur in the statistics object's columns, the most common
    /// first.
    pub most_common: Vec<CommonCombination>,
}

/// A combination of values that many rows have.
#[derive(Clone, Debug)]
pub struct CommonCombination {
    pub values: Vec<Datum>,
    /// The fraction of rows that have this combination of values.
    pub fraction: f64,
    /// The fraction of rows that would have this combination if the columns were independent.
    pub independent: f64,
}

impl GroupStatistics {
    /// If these statistics describe an expression, returns its index in the statistics object's
    /// `expressions`. In `columns`, expressions are stored as the numbers −1, −2 and so on.
    pub fn expression(&self) -> Option<usize> {
        usize::try_from(-1 - *self.columns.first()?).ok()
    }

    /// The text form of `pg_ndistinct`; NULL if that kind was not requested.
    fn shown_distinct(&self) -> Datum {
        let mut sorted: Vec<_> = self.distinct.iter().collect();
        sorted.sort_by(|a, b| (a.0.len(), &a.0).cmp(&(b.0.len(), &b.0)));
        object(
            sorted.iter().map(|(columns, distinct)| format!("\"{}\": {distinct}", list(columns))),
        )
    }

    /// The text form of `pg_dependencies`.
    fn shown_dependencies(&self) -> Datum {
        let mut sorted: Vec<_> = self.dependencies.iter().collect();
        sorted.sort_by(|a, b| (a.0.len(), &a.0, a.1).cmp(&(b.0.len(), &b.0, b.1)));
        let one = |(from, to, degree): &&(Vec<AttributeNumber>, AttributeNumber, f64)| {
            format!("\"{} => {to}\": {degree:.6}", list(from))
        };
        object(sorted.iter().map(one))
    }
}

fn list(columns: &[AttributeNumber]) -> String {
    columns.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn object(entries: impl Iterator<Item = String>) -> Datum {
    let entries: Vec<String> = entries.collect();
    if entries.is_empty() { Datum::Null } else { text(&format!("{{{}}}", entries.join(", "))) }
}

/// Each extended statistics object (CREATE STATISTICS) that has been analyzed, with the data that
/// ANALYZE gathered for it.
fn gathered<'s>(
    scope: &'s Scope<'_>,
) -> impl Iterator<Item = (&'s Arc<ExtendedStatistics>, GroupStatistics)> {
    scope.catalog.extended_statistics().filter_map(|statistics| {
        let found = scope.context.relation_statistics(statistics.table)?;
        let group = found
            .groups
            .into_iter()
            .find(|group| group.object == statistics.oid && group.expression().is_none())?;
        Some((statistics, group))
    })
}

/// The rows of `pg_statistic_ext_data`. The most common values are left out; only `pg_stats_ext`
/// shows them.
pub fn pg_statistic_ext_data(scope: &Scope<'_>) -> Vec<Row> {
    let rows = gathered(scope).map(|(statistics, group)| {
        vec![
            Datum::Oid(statistics.oid),
            Datum::Bool(false),
            group.shown_distinct(),
            group.shown_dependencies(),
            Datum::Null,
            Datum::Null,
        ]
    });
    rows.collect()
}

/// The rows of `pg_stats_ext`: the extended statistics that ANALYZE gathered. A table is included
/// only if the current role has the privileges of the table's owner and is not subject to the
/// table's row security.
pub fn pg_stats_ext(scope: &Scope<'_>) -> Vec<Row> {
    let role = scope.context.current_role();
    let mut rows = Vec::new();
    for (statistics, group) in gathered(scope) {
        let Some(relation) = scope.catalog.relation(statistics.table) else { continue };
        let owns = |catalog: &crate::Catalog| {
            let table = catalog.relation(relation.oid);
            table.is_some_and(|table| has_privileges_of(catalog, role, table.owner))
        };
        if !owns(scope.catalog)
            || !held_then(scope.catalog, role, owns)
            || enforced(scope.catalog, relation, role).is_some()
        {
            continue;
        }
        let columns: Vec<&Column> =
            group.columns.iter().filter_map(|number| relation.column_by_number(*number)).collect();
        let common = &group.most_common;
        let written = |common: &CommonCombination| -> Vec<Datum> {
            let values = common.values.iter().zip(&columns);
            let write = |(value, column): (&Datum, &&Column)| match value.is_null() {
                true => Datum::Null,
                false => functions::input_output::output(scope.context, column.type_oid, value)
                    .map_or(Datum::Null, |value| text(&value)),
            };
            values.map(write).collect()
        };
        let values = common.iter().map(written).collect();
        let nulls = common
            .iter()
            .map(|common| common.values.iter().map(|value| Datum::Bool(value.is_null())).collect())
            .collect();
        let numbers = |read: fn(&CommonCombination) -> f64| {
            array(oid::FLOAT8, common.iter().map(|common| Datum::Float8(read(common))).collect())
        };
        let combinations = match common.is_empty() {
            true => vec![Datum::Null; 4],
            false => vec![
                table(oid::TEXT, values),
                table(oid::BOOL, nulls),
                numbers(|common| common.fraction),
                numbers(|common| common.independent),
            ],
        };
        let mut row = vec![
            text(&scope.schema_name(relation.schema)),
            text(&relation.name),
            text(&scope.schema_name(statistics.schema)),
            text(&statistics.name),
            text(&scope.role_name(statistics.owner)),
            array(oid::NAME, columns.iter().map(|column| text(&column.name)).collect()),
            Datum::Null,
            array(oid::CHAR, statistics.kinds.chars().map(letter).collect()),
            Datum::Bool(false),
            group.shown_distinct(),
            group.shown_dependencies(),
        ];
        row.extend(combinations);
        rows.push(row);
    }
    rows
}

/// Builds a two-dimensional SQL array from `rows`.
fn table(element: Oid, rows: Vec<Vec<Datum>>) -> Datum {
    let dimension = |length: usize| ArrayDimension { length: length as i32, lower: 1 };
    let dimensions = vec![dimension(rows.len()), dimension(rows.first().map_or(0, Vec::len))];
    let elements = rows.into_iter().flatten().collect();
    Datum::Array(Arc::new(Array { element, dimensions, elements }))
}

pub fn pg_statistic_ext(scope: &Scope<'_>) -> Vec<Row> {
    let shown = scope.extended_statistics().map(|statistics| {
        vec![
            Datum::Oid(statistics.oid),
            Datum::Oid(statistics.table),
            text(&statistics.name),
            Datum::Oid(statistics.schema),
            Datum::Oid(statistics.owner),
            Datum::Int4(statistics.target),
            int2_vector(statistics.columns.iter().copied()),
            array(oid::CHAR, statistics.kinds.chars().map(letter).collect()),
            if statistics.expressions.is_empty() {
                Datum::Null
            } else {
                text(&statistics.expressions.join(", "))
            },
        ]
    });
    shown.collect()
}

/// Implements `pg_get_statisticsobjdef_expressions`: returns the expressions of a statistics object
/// as an array of text.
pub fn shown_expressions(scope: &Scope<'_>, oid: Oid) -> Option<Datum> {
    let statistics = scope.catalog.statistics(oid).filter(|one| !one.expressions.is_empty())?;
    let table = &**scope.catalog.relation(statistics.table)?;
    let shown =
        |sql: &String| text(&crate::definitions::expression(scope, Some(table), sql, false));
    Some(array(oid::TEXT, statistics.expressions.iter().map(shown).collect()))
}

/// Implements `pg_get_statisticsobjdef_columns`: lists the columns and expressions of a statistics
/// object.
pub fn shown_columns(scope: &Scope<'_>, oid: Oid) -> Option<String> {
    let statistics = scope.catalog.statistics(oid)?;
    let table = &**scope.catalog.relation(statistics.table)?;
    let columns = statistics.columns.iter().filter_map(|number| table.column_by_number(*number));
    let expressions = statistics.expressions.iter().map(|sql| {
        let key = crate::IndexKey::Expression { sql: sql.clone(), type_oid: 0, modifier: -1 };
        let key = crate::IndexColumn {
            key,
            descending: false,
            nulls_first: false,
            collation: None,
            operator_class: None,
            sort_key: None,
        };
        crate::definitions::key(scope, table, &key, true)
    });
    Some(
        columns
            .map(|column| quote_identifier(&column.name))
            .chain(expressions)
            .collect::<Vec<_>>()
            .join(", "),
    )
}

/// Implements `pg_get_statisticsobjdef`: returns the CREATE STATISTICS statement of a statistics
/// object.
pub fn definition(scope: &Scope<'_>, oid: Oid) -> Option<String> {
    let statistics = scope.catalog.statistics(oid)?;
    let words = [('d', "ndistinct"), ('f', "dependencies"), ('m', "mcv")];
    let kinds: Vec<&str> = words
        .iter()
        .filter(|(kind, _)| statistics.kinds.contains(*kind))
        .map(|(_, word)| *word)
        .collect();
    let kinds = match kinds.len() {
        0 | 3 => String::new(),
        _ => format!(" ({})", kinds.join(", ")),
    };
    Some(format!(
        "CREATE STATISTICS {}{kinds} ON {} FROM {}",
        qualified(&scope.schema_name(statistics.schema), &statistics.name),
        shown_columns(scope, oid)?,
        objects::relation_name(scope.catalog, scope.context, statistics.table)?,
    ))
}

/// Whether the search path finds the object by its name alone; `None` if there is no such object.
pub fn is_visible(scope: &Scope<'_>, oid: Oid) -> Option<bool> {
    let statistics = scope.catalog.statistics(oid)?;
    let found = objects::search_path(scope.catalog, scope.context)
        .into_iter()
        .find_map(|schema| scope.catalog.statistics_by_name(schema, &statistics.name));
    Some(found.is_some_and(|found| found.oid == oid))
}
