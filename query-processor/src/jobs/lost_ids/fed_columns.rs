//! Finds the columns that get their values from a sequence, and computes those values for any id.
//!
//! A sequence feeds the column that owns it, and each column whose default calls `nextval` or
//! `currval` on it. From there, the value passes into generated columns and along foreign keys.
//! What a user-defined function or a trigger does with it is not visible here.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use catalog::objects::parse_name;
use catalog::{Catalog, Column, ConstraintKind, Relation, quote_identifier};
use executor::evaluate::{Scope, evaluate};
use planner::CatalogView;
use planner::expression::Expr;
use planner::logical::column_type;
use planner::walk::{any, replace};
use types::{Datum, Oid, Row, SqlResult, SqlType, oid};

use super::catalog_only::CatalogOnly;
use crate::errors::guarded;
use crate::execution::expressions;

/// The number of generated columns and foreign keys through which a value is followed.
const DEPTH_MAX: usize = 32;
/// The modifier of `varchar(n)` and `char(n)` is n plus this.
const LENGTH_HEADER: i32 = 4;
const SAMPLE_WIDTH_MAX: usize = 1_000;

pub struct FedColumn<'a> {
    pub context: CatalogOnly<'a>,
    pub table: &'a Arc<Relation>,
    pub position: usize,
    pub depth: usize,
    /// An expression over the id as `$1`, or over the row of `source`.
    value: Expr,
    /// The column from which the value comes, and sample values for the rest of that column's row.
    source: Option<(Rc<FedColumn<'a>>, Row)>,
}

impl<'a> FedColumn<'a> {
    pub fn column(&self) -> &'a Column {
        &self.table.columns[self.position]
    }

    pub fn value_at(&self, id: i64) -> SqlResult<Datum> {
        let mut row = Row::new();
        if let Some((source, samples)) = &self.source {
            row.clone_from(samples);
            row[source.position] = source.value_at(id)?;
        }
        evaluate(&self.value, &row, &Scope::detached(&self.context, &[Datum::Int8(id)], &[]))
    }

    /// The columns that are generated from this one, and those whose foreign keys reference it.
    fn dependents(self: &Rc<Self>) -> Vec<FedColumn<'a>> {
        let (catalog, name) = (self.context.catalog, quote_identifier(&self.column().name));
        let generated = self.table.live_columns().filter(|column| column.is_generated());
        let generated =
            generated.filter_map(|column| Some((self.table, column, column.default.as_deref()?)));
        let referencing = referencing(catalog, self.table, self.column());
        let referencing = referencing.into_iter().map(|(table, column)| (table, column, &*name));
        let dependent = |(table, column, sql): (&'a Arc<Relation>, &Column, &str)| {
            let value = bind(&self.context, self.table, sql, column_type(column))?;
            let sample = |(position, column)| match reads(&value, position) {
                true => sample(&self.context, self.table, column),
                false => Datum::Null,
            };
            let samples = self.table.columns.iter().enumerate().map(sample).collect();
            reads(&value, self.position).then(|| FedColumn {
                context: CatalogOnly::new(catalog),
                table,
                position: position_of(column),
                depth: self.depth + 1,
                value,
                source: Some((Rc::clone(self), samples)),
            })
        };
        generated.chain(referencing).filter_map(dependent).collect()
    }
}

/// All fed columns of one database, each with the OID of its sequence.
pub fn fed_columns(catalog: &Catalog) -> Vec<(Oid, Rc<FedColumn<'_>>)> {
    let mut found = Vec::new();
    for (sequence, first) in directly_fed(catalog) {
        let mut visited = BTreeSet::new();
        let mut waiting = vec![first];
        while let Some(fed) = waiting.pop() {
            if fed.depth <= DEPTH_MAX && visited.insert((fed.table.oid, fed.position)) {
                let fed = Rc::new(fed);
                waiting.extend(fed.dependents());
                found.push((sequence, fed));
            }
        }
    }
    found
}

fn directly_fed(catalog: &Catalog) -> Vec<(Oid, FedColumn<'_>)> {
    let mut values = Vec::new();
    for relation in catalog.relations() {
        let context = CatalogOnly::new(catalog);
        if let Some((owner, number)) = relation.sequence.as_ref().and_then(|one| one.owned_by)
            && let Some(table) = catalog.relation(owner)
            && let Some(column) = table.column_by_number(number)
            && column.default.is_none()
        {
            let sql = format!("pg_catalog.nextval('{}'::pg_catalog.regclass)", relation.oid);
            let value = bind(&context, table, &sql, column_type(column));
            values.extend(value.map(|value| (table, column, value)));
        }
        for column in relation.live_columns().filter(|column| !column.is_generated()) {
            let value = default_of(&context, relation, column);
            values.extend(value.map(|value| (relation, column, value)));
        }
    }
    let mut found = Vec::new();
    for (table, column, value) in values {
        for (sequence, value) in as_function_of_each_sequence(catalog, table, value) {
            let (context, position) = (CatalogOnly::new(catalog), position_of(column));
            let fed = FedColumn { context, table, position, depth: 0, value, source: None };
            found.push((sequence, fed));
        }
    }
    found
}

/// For each sequence that `value` uses, `value` with `$1` for that sequence and 1 for the others.
fn as_function_of_each_sequence(
    catalog: &Catalog,
    table: &Relation,
    mut value: Expr,
) -> Vec<(Oid, Expr)> {
    let ty = SqlType::new(oid::INT8);
    let mut sequences = BTreeSet::new();
    replace(&mut value, &mut |part| {
        sequences.extend(sequence_of_call(catalog, table, part));
        None
    });
    let with_parameter = |sequence| {
        let mut value = value.clone();
        replace(
            &mut value,
            &mut |part| match sequence_of_call(catalog, table, part)? == sequence {
                true => Some(Expr::Parameter { number: 0, ty }),
                false => Some(Expr::Constant { value: Datum::Int8(1), ty }),
            },
        );
        (sequence, value)
    };
    sequences.into_iter().map(with_parameter).collect()
}

/// The sequence of a call of `nextval` or `currval`.
fn sequence_of_call(catalog: &Catalog, table: &Relation, call: &Expr) -> Option<Oid> {
    let Expr::Call(call) = call else { return None };
    if call.function.oid >= oid::FIRST_USER_OID
        || !["nextval", "currval"].contains(&&*call.function.name)
    {
        return None;
    }
    let mut argument = call.arguments.first()?;
    while let Expr::Cast(cast) = argument {
        argument = &cast.operand;
    }
    let context = CatalogOnly::new(catalog);
    let name = match expressions::value(argument, &[], &context).ok()? {
        Datum::Oid(sequence) => return Some(sequence),
        name => functions::input_output::output(&context, oid::TEXT, &name).ok()?,
    };
    // `nextval('s'::text)` depends on the search path of the inserting session.
    let mut parts = parse_name(&name)?;
    let name = parts.pop()?;
    let schemas = match parts.pop() {
        Some(schema) => vec![context.schema_by_name(&schema)?],
        None => [table.schema].into_iter().chain(context.lookup_path()).collect(),
    };
    Some(catalog.find_relation(&schemas, &name).ok()??.oid)
}

/// `None` if the expression cannot be bound without a session.
pub fn bind(
    context: &CatalogOnly<'_>,
    table: &Arc<Relation>,
    sql: &str,
    ty: SqlType,
) -> Option<Expr> {
    guarded(|| planner::bind_expression_for_relation(table, sql, Some(ty), context)).ok()
}

fn default_of(context: &CatalogOnly<'_>, table: &Arc<Relation>, column: &Column) -> Option<Expr> {
    guarded(|| expressions::default(table, column, context)).ok()?
}

/// A value for a column that a generated column combines with the id: its default, or text of its
/// declared width.
fn sample(context: &CatalogOnly<'_>, table: &Arc<Relation>, column: &Column) -> Datum {
    let default = default_of(context, table, column);
    let default = default.and_then(|one| guarded(|| expressions::value(&one, &[], context)).ok());
    let width = usize::try_from(column.modifier - LENGTH_HEADER).unwrap_or(0);
    let is_text = [oid::TEXT, oid::VARCHAR, oid::BPCHAR].contains(&column.type_oid);
    let text = || is_text.then(|| Datum::text("1".repeat(width.min(SAMPLE_WIDTH_MAX))));
    default.filter(|value| !value.is_null()).or_else(text).unwrap_or(Datum::Null)
}

pub fn reads(expression: &Expr, position: usize) -> bool {
    any(expression, &|part| matches!(part, Expr::Column { index, .. } if *index == position))
}

fn position_of(column: &Column) -> usize {
    column.number as usize - 1
}

/// The columns whose foreign keys reference `column`.
fn referencing<'a>(
    catalog: &'a Catalog,
    table: &Relation,
    column: &Column,
) -> Vec<(&'a Arc<Relation>, &'a Column)> {
    let mut found = Vec::new();
    for child in table.referenced_by.iter().filter_map(|child| catalog.relation(*child)) {
        for constraint in &child.constraints {
            if let ConstraintKind::ForeignKey(key) = &constraint.kind
                && key.parent == table.oid
                && let Some(at) = key.parent_columns.iter().position(|n| *n == column.number)
                && let Some(referencing) = child.column_by_number(key.columns[at])
            {
                found.push((child, referencing));
            }
        }
    }
    found
}
