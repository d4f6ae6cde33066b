//! Finds the columns that get their values from a sequence, and computes those values for any id.
//!
//! A sequence feeds the column that owns it, and each column whose default calls `nextval` or
//! `currval` on it. From there, the value passes into generated columns and along foreign keys.
//! What a user-defined function or a trigger does with it is not visible here.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use catalog::objects::parse_name;
use catalog::{Catalog, Column, ConstraintKind, Relation, quote_identifier};
use executor::evaluate::{Scope, evaluate};
use planner::CatalogView;
use planner::expression::Expr;
use planner::logical::column_type;
use planner::walk::replace;
use types::{Datum, Oid, SqlResult, SqlType, oid};

use super::catalog_only::CatalogOnly;
use super::samples::{self, bind, calls, default_of, reads};

/// The number of generated columns and foreign keys through which a value is followed.
const DEPTH_MAX: usize = 32;

/// How a column gets its value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Feed {
    /// It draws the id.
    Drawn,
    /// It is generated from another column, or its default calls `currval`.
    Derived,
    ForeignKey,
}

pub struct FedColumn<'a> {
    pub context: CatalogOnly<'a>,
    pub table: &'a Arc<Relation>,
    pub position: usize,
    pub feed: Feed,
    /// A function of the value of `source`, or else of the id.
    pub value: Expr,
    source: Option<Rc<FedColumn<'a>>>,
}

impl<'a> FedColumn<'a> {
    pub fn column(&self) -> &'a Column {
        &self.table.columns[self.position]
    }

    pub fn value_at(&self, id: i64) -> SqlResult<Datum> {
        let input = self.source.as_ref().map_or(Ok(Datum::Int8(id)), |one| one.value_at(id))?;
        self.apply(&self.value, input)
    }

    pub fn apply(&self, function: &Expr, input: Datum) -> SqlResult<Datum> {
        evaluate(function, &[], &Scope::detached(&self.context, &[input], &[]))
    }

    /// An expression over this column's row, as a function of this column.
    pub fn function(&self, expression: Expr) -> Option<Expr> {
        samples::of_column(&self.context, (self.table, self.position), expression)
    }

    /// This column, and those through which the id has passed.
    pub fn path(&self) -> impl Iterator<Item = &FedColumn<'a>> {
        std::iter::successors(Some(self), |fed| fed.source.as_deref())
    }

    /// The columns that are generated from this one, and those whose foreign keys reference it.
    fn dependents(self: &Rc<Self>) -> Vec<FedColumn<'a>> {
        let catalog = self.context.catalog;
        let dependent = |table: &'a Arc<Relation>, column: &Column, sql: &str, feed| {
            let value = bind(&self.context, self.table, sql, column_type(column))?;
            let value = reads(&value, self.position).then(|| self.function(value))??;
            let (context, position) = (CatalogOnly::new(catalog), position_of(column));
            Some(FedColumn { context, table, position, feed, value, source: Some(Rc::clone(self)) })
        };
        let mut found = Vec::new();
        for column in self.table.live_columns().filter(|column| column.is_generated()) {
            let sql = column.default.as_deref();
            found.extend(sql.and_then(|sql| dependent(self.table, column, sql, Feed::Derived)));
        }
        let name = quote_identifier(&self.column().name);
        for (table, column) in referencing(catalog, self.table, self.column()) {
            found.extend(dependent(table, column, &name, Feed::ForeignKey));
        }
        found
    }
}

/// All fed columns of one database, each with the OID of its sequence.
pub fn fed_columns(catalog: &Catalog) -> Vec<(Oid, Rc<FedColumn<'_>>)> {
    let mut found = Vec::new();
    let mut visited = BTreeSet::new();
    let mut waiting = VecDeque::from(directly_fed(catalog));
    while let Some((sequence, fed)) = waiting.pop_front() {
        let key = (sequence, fed.table.oid, fed.position, fed.source.is_some());
        if fed.path().count() <= DEPTH_MAX && visited.insert(key) {
            let fed = Rc::new(fed);
            waiting.extend(fed.dependents().into_iter().map(|dependent| (sequence, dependent)));
            found.push((sequence, fed));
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
    for (table, column, mut default) in values {
        let feed = if calls(&default, &["nextval"]) { Feed::Drawn } else { Feed::Derived };
        let mut sequences = BTreeSet::new();
        replace(&mut default, &mut |part| {
            sequences.extend(sequence_of_call(catalog, table, part));
            None
        });
        for sequence in sequences {
            let (context, position) = (CatalogOnly::new(catalog), position_of(column));
            let mut value = default.clone();
            replace(&mut value, &mut |part| {
                let id = Expr::Parameter { number: 0, ty: SqlType::new(oid::INT8) };
                (sequence_of_call(catalog, table, part)? == sequence).then_some(id)
            });
            let Some(value) = samples::of_parameter(&context, value) else { continue };
            let fed = FedColumn { context, table, position, feed, value, source: None };
            found.push((sequence, fed));
        }
    }
    found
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
    let name = match argument {
        Expr::Constant { value: Datum::Oid(sequence), .. } => return Some(*sequence),
        Expr::Constant { value: Datum::Text(name), .. } => name,
        _ => return None,
    };
    let context = CatalogOnly::new(catalog);
    // `nextval('s'::text)` depends on the search path of the inserting session.
    let mut parts = parse_name(name)?;
    let name = parts.pop()?;
    let schemas = match parts.pop() {
        Some(schema) => vec![context.schema_by_name(&schema)?],
        None => [table.schema].into_iter().chain(context.lookup_path()).collect(),
    };
    Some(catalog.find_relation(&schemas, &name).ok()??.oid)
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
