//! Binds a VALUES list as a query.

use syntax::ast;
use types::{SqlResult, SqlType, oid, sqlstate};

use super::coerce::coerce_to_common_type;
use super::expressions::{bind_row_fields, location_of};
use super::scope::Clause;
use super::select::BoundQuery;
use super::{Binder, error};
use crate::expression::Expr;
use crate::logical::{Logical, Output};

pub(super) fn bind_values(
    binder: &mut Binder<'_>,
    rows: &[Vec<ast::Expr>],
    location: u32,
) -> SqlResult<BoundQuery> {
    let mut bound: Vec<Vec<Expr>> = Vec::with_capacity(rows.len());
    for row in rows {
        let values = binder.in_clause(Clause::Values, |binder| bind_row_fields(binder, row))?;
        if bound.first().is_some_and(|first| first.len() != values.len()) {
            let at = row.first().map_or(location, location_of);
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "VALUES lists must all be the same length",
                at,
            ));
        }
        bound.push(values);
    }
    let width = bound.first().map_or(0, Vec::len);
    let mut columns = Vec::with_capacity(width);
    let mut outputs = Vec::with_capacity(width);
    for position in 0..width {
        let cells: Vec<Expr> = bound
            .iter_mut()
            .map(|row| {
                let nothing =
                    Expr::Constant { value: types::Datum::Null, ty: SqlType::new(oid::UNKNOWN) };
                std::mem::replace(&mut row[position], nothing)
            })
            .collect();
        let locations: Vec<u32> =
            rows.iter().map(|row| row.get(position).map_or(location, location_of)).collect();
        let (cells, ty) = coerce_to_common_type(binder, cells, "VALUES", &locations)?;
        for (row, cell) in bound.iter_mut().zip(cells) {
            row[position] = cell;
        }
        let name = format!("column{}", position + 1);
        let id = binder.columns.add(&name, ty);
        columns.push(id);
        outputs.push(Output { name, id });
    }
    Ok(BoundQuery { input: Logical::Values { rows: bound, columns }, outputs })
}
