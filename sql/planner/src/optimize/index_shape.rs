//! Binds the key expressions and the predicate of an index to the column ids that its table has in
//! the statement.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use catalog::{Index, IndexKey};
use functions::collations::KeyFormat;
use types::SqlType;

use super::fold;
use super::implied::implied;
use super::physical::Planner;
use crate::catalog_view::CatalogView;
use crate::expression::Expr;
use crate::logical::{ColumnId, Table};
use crate::walk;

/// An index's keys and predicate, as expressions over column ids.
pub struct IndexShape {
    pub keys: Vec<KeyShape>,
    /// The conjuncts of a partial index's predicate. Empty for a full index.
    pub predicate: Vec<Expr>,
}

pub struct KeyShape {
    pub expression: Expr,
    pub ty: SqlType,
    pub not_null: bool,
    /// Set if the index stores the sort keys of `expression`, and is in their order.
    pub sort_key: Option<Box<KeyShape>>,
    /// Whether values with different bytes can have the same entry.
    pub is_nondeterministic: bool,
}

impl KeyShape {
    fn new(expression: Expr, ty: SqlType, not_null: bool, format: Option<&KeyFormat>) -> KeyShape {
        let sort_key = format.map(|format| {
            let key = crate::sort_keys::sort_key(expression.clone(), format);
            Box::new(KeyShape::new(key, SqlType::new(types::oid::BYTEA), not_null, None))
        });
        let is_nondeterministic = format.is_some_and(|format| !format.is_deterministic);
        KeyShape { expression, ty, not_null, sort_key, is_nondeterministic }
    }

    /// What the index's entries are ordered by.
    pub fn stored(&self) -> &KeyShape {
        self.sort_key.as_deref().unwrap_or(self)
    }
}

impl IndexShape {
    /// Whether the index contains every row that satisfies all the conditions in `terms`. A partial
    /// index does so only if the conditions imply its predicate.
    pub fn contains_all_rows(&self, planner: &Planner<'_>, terms: &[&Expr]) -> bool {
        let types = planner.catalog.types();
        self.predicate.iter().all(|condition| implied(types, condition, terms))
    }

    /// Whether the index's predicate implies the term.
    pub fn guarantees(&self, planner: &Planner<'_>, term: &Expr) -> bool {
        !self.predicate.is_empty() && {
            let known: Vec<&Expr> = self.predicate.iter().collect();
            implied(planner.catalog.types(), term, &known)
        }
    }
}

/// Caches the bound keys and predicate of each index. The cache key is a pair: the id of the
/// table's first column, and the position of the index among the table's indexes.
#[derive(Default)]
pub(super) struct ShapeCache(RefCell<HashMap<(ColumnId, usize), Option<Arc<IndexShape>>>>);

/// The bound keys and predicate of the table's index at `position`, from the cache if possible.
/// Returns `None` if its expressions fail to bind, or its sort keys are not those of this program.
pub(super) fn index_shape(
    planner: &Planner<'_>,
    table: &Table,
    position: usize,
) -> Option<Arc<IndexShape>> {
    let key = (table.first, position);
    if let Some(known) = planner.shapes.0.borrow().get(&key) {
        return known.clone();
    }
    let shape = make_shape(planner, table, &table.relation.indexes[position]).map(Arc::new);
    planner.shapes.0.borrow_mut().insert(key, shape.clone());
    shape
}

fn make_shape(planner: &Planner<'_>, table: &Table, index: &Index) -> Option<IndexShape> {
    if index.outdated_format().is_some() {
        return None;
    }
    let mut keys = Vec::with_capacity(index.columns.len());
    for column in &index.columns {
        let format = column.sort_key.as_ref();
        keys.push(match &column.key {
            IndexKey::Column(number) => {
                let attribute = *number as usize - 1;
                let column = &table.relation.columns[attribute];
                let expression = planner.columns.column(table.first + attribute);
                let ty = crate::logical::column_type(column);
                KeyShape::new(expression, ty, column.not_null, format)
            }
            IndexKey::Expression { sql, type_oid, modifier } => {
                let expression = index_expression(planner.catalog, table, sql)?;
                let ty = SqlType::with_modifier(*type_oid, *modifier);
                KeyShape::new(expression, ty, false, format)
            }
        });
    }
    let mut predicate = Vec::new();
    if let Some(sql) = &index.predicate {
        walk::conjuncts(index_expression(planner.catalog, table, sql)?, &mut predicate);
        super::booleans::normalize_terms(&mut predicate);
        super::conditions::simplify(&mut predicate);
    }
    Some(IndexShape { keys, predicate })
}

/// Binds the SQL text of an index expression, so that it refers to the column ids that `table` has
/// in this statement.
fn index_expression(catalog: &dyn CatalogView, table: &Table, sql: &str) -> Option<Expr> {
    let mut bound = crate::bind_key_expression(&table.relation, sql, catalog).ok()?;
    walk::replace(&mut bound, &mut |part| match part {
        Expr::Column { index, ty } => Some(Expr::Column { index: table.first + index, ty: *ty }),
        _ => None,
    });
    fold::fold(&mut bound, catalog.evaluation());
    Some(bound)
}
