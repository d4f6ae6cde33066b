//! The values of INSERT and of MERGE's INSERT action: which column each goes to, and defaults for the others.

use std::borrow::Cow;
use std::sync::Arc;

use catalog::{Generated, Relation};
use syntax::ast;
use types::{SqlResult, sqlstate};

use super::assignments::{assigned_twice, refuse_partial_default};
use super::expressions::location_of;
use super::records::Given;
use super::scope::Clause;
use super::view_writes::{ViewDefaults, ViewWrite, WritableView};
use super::{Binder, error};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, column_type};
use crate::plan::Access;
use crate::walk::type_of;

/// What an INSERT says about its target.
pub struct InsertInto<'s> {
    pub named: &'s Arc<Relation>,
    pub through: Option<&'s WritableView>,
    pub columns: &'s [ast::TargetColumn],
    pub overriding: ast::Overriding,
    pub location: u32,
}

impl InsertInto<'_> {
    fn table(&self) -> &Relation {
        self.through.map_or(self.named, |through| &through.base)
    }
}

/// For each value of a row its position in the table, and the defaults of the views on the way there.
struct Mapping {
    positions: Vec<usize>,
    defaults: ViewDefaults,
}

impl Binder<'_> {
    /// The rows to insert, with a column for each column of the table.
    pub(super) fn insert_source(
        &mut self,
        into: &InsertInto<'_>,
        source: &ast::InsertSource,
    ) -> SqlResult<(Logical, Vec<ColumnId>)> {
        self.target_columns(into.named, into.columns)?;
        let (input, row) = match source {
            ast::InsertSource::DefaultValues => {
                (Logical::one_row(), self.insert_row(into, Vec::new())?)
            }
            ast::InsertSource::Query(query) => match &query.body {
                ast::QueryBody::Values { rows, .. }
                    if query.with.is_none()
                        && query.order_by.is_empty()
                        && query.limit.is_none()
                        && query.offset.is_none() =>
                {
                    self.insert_values(into, rows)?
                }
                _ => self.insert_query(into, query)?,
            },
        };
        let mut items = Vec::new();
        let mut columns = Vec::with_capacity(row.len());
        for (value, column) in row.into_iter().zip(&into.table().columns) {
            if let Expr::Column { index, .. } = value {
                columns.push(index);
            } else {
                let id = self.columns.add(&column.name, type_of(&value));
                columns.push(id);
                items.push((id, value));
            }
        }
        Ok((input.projected(items), columns))
    }

    fn insert_query(
        &mut self,
        into: &InsertInto<'_>,
        query: &ast::Query,
    ) -> SqlResult<(Logical, Vec<Expr>)> {
        super::select::refuse_into(query)?;
        let bound = self.query(query, true)?;
        let locations = super::setops::item_locations(&query.body, query.location);
        let given = bound.outputs.iter().enumerate().map(|(place, output)| Given {
            value: super::setops::literal(&bound.input, output.id)
                .or_else(|| Some(self.columns.column(output.id))),
            location: locations.get(place).copied().unwrap_or(query.location),
        });
        let given = given.collect();
        Ok((bound.input, self.insert_row(into, given)?))
    }

    fn insert_values(
        &mut self,
        into: &InsertInto<'_>,
        rows: &[Vec<ast::Expr>],
    ) -> SqlResult<(Logical, Vec<Expr>)> {
        let Some((first, others)) = rows.split_first() else {
            return Err(error(sqlstate::SYNTAX_ERROR, "VALUES needs a row", into.location));
        };
        let clause = if others.is_empty() { Clause::SingleValues } else { Clause::Values };
        let first = self.in_clause(clause, |binder| binder.given_values(first))?;
        if others.is_empty() {
            let input = super::output::with_sets(
                Logical::one_row(),
                std::mem::take(&mut self.level().sets),
            );
            return Ok((input, self.insert_row(into, first)?));
        }
        let mapping = self.map_values(into, &first)?;
        let mut given = vec![self.place_values(into, &mapping, first)?];
        for row in others {
            let values = self.in_clause(clause, |binder| binder.given_values(row))?;
            if values.len() != mapping.positions.len() {
                let location = row.first().map_or(into.location, location_of);
                return Err(error(
                    sqlstate::SYNTAX_ERROR,
                    "VALUES lists must all be the same length",
                    location,
                ));
            }
            given.push(self.place_values(into, &mapping, values)?);
        }
        // A column that has its default in every row is computed above the list.
        let mut rows = vec![Vec::new(); given.len()];
        let (mut columns, mut row) = (Vec::new(), Vec::new());
        for (position, column) in into.table().columns.iter().enumerate() {
            let Some(place) = mapping
                .place_of(position)
                .filter(|place| given.iter().any(|row| row[*place].is_some()))
            else {
                row.push(self.insert_default(into, &mapping, position)?);
                continue;
            };
            for (row, given) in rows.iter_mut().zip(&mut given) {
                row.push(match given[place].take() {
                    Some(value) => value,
                    None => self.insert_default(into, &mapping, position)?,
                });
            }
            let id = self.columns.add(&column.name, column_type(column));
            columns.push(id);
            row.push(self.columns.column(id));
        }
        Ok((Logical::Values { rows, columns }, row))
    }

    /// A full row of the table.
    pub(super) fn insert_row(
        &mut self,
        into: &InsertInto<'_>,
        given: Vec<Given>,
    ) -> SqlResult<Vec<Expr>> {
        let mapping = self.map_values(into, &given)?;
        let mut values = self.place_values(into, &mapping, given)?;
        let row = (0..into.table().columns.len()).map(|position| {
            match mapping.place_of(position).and_then(|place| values[place].take()) {
                Some(value) => Ok(value),
                None => self.insert_default(into, &mapping, position),
            }
        });
        row.collect()
    }

    fn insert_default(
        &mut self,
        into: &InsertInto<'_>,
        mapping: &Mapping,
        position: usize,
    ) -> SqlResult<Expr> {
        let column = &into.table().columns[position];
        match mapping.defaults.iter().find(|default| default.0 == position) {
            _ if column.dropped => Ok(self.null(types::SqlType::new(column.type_oid))),
            Some((_, view, place)) if takes_value(column, into)? => self.default_of(view, *place),
            _ => self.default_of(into.table(), position),
        }
    }

    /// Matches a row of values with the target columns, and requires INSERT on these.
    fn map_values(&mut self, into: &InsertInto<'_>, given: &[Given]) -> SqlResult<Mapping> {
        let mut places = self.target_columns(into.named, into.columns)?;
        if let Some(extra) = given.get(places.len()) {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "INSERT has more expressions than target columns",
                extra.location,
            ));
        }
        if let Some(extra) = into.columns.get(given.len()) {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "INSERT has more target columns than expressions",
                extra.location,
            ));
        }
        places.truncate(given.len());
        self.uses(into.named, Access::Insert);
        self.writes_columns(into.named.oid, Access::Insert, &places);
        let Some(through) = into.through else {
            return Ok(Mapping { positions: places, defaults: Vec::new() });
        };
        let first = self.columns.add_table(&through.base);
        let row = self.view_row(through, first)?;
        let mut positions = Vec::with_capacity(places.len());
        for (number, place) in places.into_iter().enumerate() {
            let implied = || ast::TargetColumn {
                name: into.named.columns[place].name.clone(),
                indirection: Vec::new(),
                location: into.location,
            };
            let target =
                into.columns.get(number).map_or_else(|| Cow::Owned(implied()), Cow::Borrowed);
            let position =
                self.written_position(into.named, Some(&row), &target, ViewWrite::Insert)?;
            if positions.contains(&position) && target.indirection.is_empty() {
                return Err(assigned_twice(&through.base.columns[position].name));
            }
            positions.push(position);
        }
        self.writes_through(through, &row, Access::Insert, &positions);
        Ok(Mapping { positions, defaults: row.defaults(self.catalog)? })
    }

    /// The values in their columns' types; `None` is the default. Parts of one column are combined in its first place.
    fn place_values(
        &mut self,
        into: &InsertInto<'_>,
        mapping: &Mapping,
        given: Vec<Given>,
    ) -> SqlResult<Vec<Option<Expr>>> {
        let mut values: Vec<Option<Expr>> = vec![None; given.len()];
        for (place, Given { value, location }) in given.into_iter().enumerate() {
            let position = mapping.positions[place];
            let column = &into.table().columns[position];
            let part = into.columns.get(place).filter(|target| !target.indirection.is_empty());
            let Some(value) = value else {
                part.map_or(Ok(()), refuse_partial_default)?;
                continue;
            };
            let ty = column_type(column);
            let (place, value) = match part {
                None => (place, self.assign(value, ty, &column.name, location)?),
                Some(target) => {
                    let first = mapping.place_of(position).unwrap_or(place);
                    let base = values[first].take().unwrap_or_else(|| self.null(ty));
                    let steps = (target.indirection.as_slice(), target.location);
                    (first, self.part_of_target(base, ty, steps, value, (&column.name, location))?)
                }
            };
            values[place] = takes_value(column, into)?.then_some(value);
        }
        Ok(values)
    }
}

impl Mapping {
    fn place_of(&self, position: usize) -> Option<usize> {
        self.positions.iter().position(|known| *known == position)
    }
}

/// Whether a value other than DEFAULT is used: identity and generated columns have rules of their own.
fn takes_value(column: &catalog::Column, into: &InsertInto<'_>) -> SqlResult<bool> {
    let name = &column.name;
    let refusal = |kind: &str| {
        let message = format!("cannot insert a non-DEFAULT value into column \"{name}\"");
        error(sqlstate::GENERATED_ALWAYS, message, into.location)
            .detail(format!("Column \"{name}\" is {kind}."))
    };
    match column.generated {
        Generated::No => Ok(true),
        Generated::Stored | Generated::Virtual => Err(refusal("a generated column")),
        Generated::IdentityAlways if into.overriding == ast::Overriding::None => {
            Err(refusal("an identity column defined as GENERATED ALWAYS")
                .hint("Use OVERRIDING SYSTEM VALUE to override."))
        }
        Generated::IdentityAlways | Generated::IdentityByDefault => {
            Ok(into.overriding != ast::Overriding::User)
        }
    }
}
