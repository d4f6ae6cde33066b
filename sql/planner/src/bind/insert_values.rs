//! Matches the values of INSERT and of MERGE's INSERT action to columns, and supplies defaults.

use std::borrow::Cow;
use std::sync::Arc;

use catalog::{Generated, Relation};
use syntax::ast;
use types::{SqlResult, sqlstate};

use super::assignments::{assigned_twice, coerce_to_column, reject_partial_default};
use super::expressions::location_of;
use super::from::null_of;
use super::insert::target_columns;
use super::partial_assignment::bind_partial_assignment;
use super::records::{ColumnValue, bind_column_values};
use super::scope::Clause;
use super::select::bind_query;
use super::target::bind_default;
use super::view_writes::{
    ViewDefaults, ViewWrite, WritableView, bind_view_row, require_view_writes, written_position,
};
use super::{Binder, error};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, column_type};
use crate::plan::Access;
use crate::walk::{is_volatile, type_of};

/// The target of an INSERT.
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

/// Maps each value of an inserted row to the position of its table column. Also holds the column
/// defaults of the views that the INSERT goes through.
struct Mapping {
    positions: Vec<usize>,
    defaults: ViewDefaults,
}

/// Binds the rows to insert. Also returns the plan column for each column of the table.
pub(super) fn bind_insert_source(
    binder: &mut Binder<'_>,
    into: &InsertInto<'_>,
    source: &ast::InsertSource,
) -> SqlResult<(Logical, Vec<ColumnId>)> {
    target_columns(into.named, into.columns)?;
    let (input, row) = match source {
        ast::InsertSource::DefaultValues => {
            (Logical::one_row(), complete_row(binder, into, Vec::new())?)
        }
        ast::InsertSource::Query(query) => match &query.body {
            ast::QueryBody::Values { rows, .. }
                if query.with.is_none()
                    && query.order_by.is_empty()
                    && query.limit.is_none()
                    && query.offset.is_none() =>
            {
                bind_insert_values(binder, into, rows)?
            }
            _ => bind_insert_query(binder, into, query)?,
        },
    };
    let mut items = Vec::new();
    let mut columns = Vec::with_capacity(row.len());
    for (value, column) in row.into_iter().zip(&into.table().columns) {
        if let Expr::Column { index, .. } = value {
            columns.push(index);
        } else {
            let id = binder.columns.add(&column.name, type_of(&value));
            columns.push(id);
            items.push((id, value));
        }
    }
    Ok((input.projected(items), columns))
}

fn bind_insert_query(
    binder: &mut Binder<'_>,
    into: &InsertInto<'_>,
    query: &ast::Query,
) -> SqlResult<(Logical, Vec<Expr>)> {
    let bound = bind_query(binder, query, true)?;
    let locations = super::setops::item_locations(&query.body, query.location);
    let given = bound.outputs.iter().enumerate().map(|(place, output)| ColumnValue {
        value: super::setops::literal(&bound.input, output.id)
            .or_else(|| Some(binder.columns.column(output.id))),
        location: locations.get(place).copied().unwrap_or(query.location),
    });
    let given = given.collect();
    Ok((bound.input, complete_row(binder, into, given)?))
}

fn bind_insert_values(
    binder: &mut Binder<'_>,
    into: &InsertInto<'_>,
    rows: &[Vec<ast::Expr>],
) -> SqlResult<(Logical, Vec<Expr>)> {
    let Some((first, others)) = rows.split_first() else {
        return Err(error(sqlstate::SYNTAX_ERROR, "VALUES needs a row", into.location));
    };
    let clause = if others.is_empty() { Clause::SingleValues } else { Clause::Values };
    let first = binder.in_clause(clause, |binder| bind_column_values(binder, first))?;
    if others.is_empty() {
        let input = super::output::with_sets(
            Logical::one_row(),
            std::mem::take(&mut binder.scopes.current().sets),
        );
        return Ok((input, complete_row(binder, into, first)?));
    }
    let mapping = map_values(binder, into, &first)?;
    let mut given = vec![coerce_values(binder, into, &mapping, first)?];
    for row in others {
        let values = binder.in_clause(clause, |binder| bind_column_values(binder, row))?;
        if values.len() != mapping.positions.len() {
            let location = row.first().map_or(into.location, location_of);
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "VALUES lists must all be the same length",
                location,
            ));
        }
        given.push(coerce_values(binder, into, &mapping, values)?);
    }
    // If a column is DEFAULT in every row, leave it out of the Values node, and compute its default
    // in a projection above that node. Several volatile values must be computed row by row, because
    // one may depend on another, as `currval` does.
    let place_of = |position| {
        mapping.place_of(position).filter(|place| given.iter().any(|row| row[*place].is_some()))
    };
    let places: Vec<Option<usize>> = (0..into.table().columns.len()).map(place_of).collect();
    let mut defaults = Vec::with_capacity(places.len());
    for (position, place) in places.iter().enumerate() {
        let is_needed = place.is_none_or(|place| given.iter().any(|row| row[place].is_none()));
        defaults
            .push(is_needed.then(|| insert_default(binder, into, &mapping, position)).transpose()?);
    }
    let has_volatile_value = given.iter().flatten().flatten().any(is_volatile);
    let volatile_defaults = defaults.iter().flatten().filter(|value| is_volatile(value)).count();
    let is_row_by_row = volatile_defaults + usize::from(has_volatile_value) > 1;
    let mut rows = vec![Vec::new(); given.len()];
    let (mut columns, mut row) = (Vec::new(), Vec::new());
    for ((column, place), mut default) in into.table().columns.iter().zip(places).zip(defaults) {
        let is_lifted =
            |value: &mut Expr| place.is_none() && !(is_row_by_row && is_volatile(value));
        if let Some(default) = default.take_if(is_lifted) {
            row.push(default);
            continue;
        }
        for (row, given) in rows.iter_mut().zip(&mut given) {
            limits::check();
            row.extend(place.and_then(|place| given[place].take()).or_else(|| default.clone()));
        }
        let id = binder.columns.add(&column.name, column_type(column));
        columns.push(id);
        row.push(binder.columns.column(id));
    }
    Ok((Logical::Values { rows, columns }, row))
}

/// Builds a full table row from the given values and the defaults.
pub(super) fn complete_row(
    binder: &mut Binder<'_>,
    into: &InsertInto<'_>,
    given: Vec<ColumnValue>,
) -> SqlResult<Vec<Expr>> {
    let mapping = map_values(binder, into, &given)?;
    let mut values = coerce_values(binder, into, &mapping, given)?;
    let row = (0..into.table().columns.len()).map(|position| {
        match mapping.place_of(position).and_then(|place| values[place].take()) {
            Some(value) => Ok(value),
            None => insert_default(binder, into, &mapping, position),
        }
    });
    row.collect()
}

fn insert_default(
    binder: &mut Binder<'_>,
    into: &InsertInto<'_>,
    mapping: &Mapping,
    position: usize,
) -> SqlResult<Expr> {
    let column = &into.table().columns[position];
    match mapping.defaults.iter().find(|default| default.0 == position) {
        _ if column.dropped => Ok(null_of(types::SqlType::new(column.type_oid))),
        Some((_, view, place)) if takes_value(column, into)? => bind_default(binder, view, *place),
        _ => bind_default(binder, into.table(), position),
    }
}

/// Matches a row of values to the target columns, and requires the INSERT privilege on them.
fn map_values(
    binder: &mut Binder<'_>,
    into: &InsertInto<'_>,
    given: &[ColumnValue],
) -> SqlResult<Mapping> {
    let mut places = target_columns(into.named, into.columns)?;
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
    binder.privileges.require(into.named, Access::Insert);
    binder.privileges.require_written_columns(into.named.oid, Access::Insert, &places);
    let Some(through) = into.through else {
        return Ok(Mapping { positions: places, defaults: Vec::new() });
    };
    let first = binder.columns.add_table(&through.base);
    let row = bind_view_row(binder, through, first)?;
    let mut positions = Vec::with_capacity(places.len());
    for (number, &place) in places.iter().enumerate() {
        let implied = || ast::TargetColumn {
            name: into.named.columns[place].name.clone(),
            indirection: Vec::new(),
            location: into.location,
        };
        let target = into.columns.get(number).map_or_else(|| Cow::Owned(implied()), Cow::Borrowed);
        let position = written_position(into.named, Some(&row), &target, ViewWrite::Insert)?;
        if positions.contains(&position) && target.indirection.is_empty() {
            return Err(assigned_twice(&through.base.columns[position].name));
        }
        positions.push(position);
    }
    require_view_writes(binder, through, &row, Access::Insert, &places);
    Ok(Mapping { positions, defaults: row.defaults(binder.catalog)? })
}

/// Coerces the values to their columns' types. In the result, `None` means DEFAULT. Several values
/// may assign fields or elements of the same column. They are then combined into one expression,
/// which takes the position of the first of them.
fn coerce_values(
    binder: &mut Binder<'_>,
    into: &InsertInto<'_>,
    mapping: &Mapping,
    given: Vec<ColumnValue>,
) -> SqlResult<Vec<Option<Expr>>> {
    let mut values: Vec<Option<Expr>> = vec![None; given.len()];
    for (place, ColumnValue { value, location }) in given.into_iter().enumerate() {
        let position = mapping.positions[place];
        let column = &into.table().columns[position];
        let part = into.columns.get(place).filter(|target| !target.indirection.is_empty());
        let Some(value) = value else {
            part.map_or(Ok(()), reject_partial_default)?;
            continue;
        };
        let ty = column_type(column);
        let (place, value) = match part {
            None => (place, coerce_to_column(binder, value, column, location)?),
            Some(target) => {
                let first = mapping.place_of(position).unwrap_or(place);
                let base = values[first].take().unwrap_or_else(|| null_of(ty));
                let steps = (target.indirection.as_slice(), target.location);
                (
                    first,
                    bind_partial_assignment(
                        binder,
                        base,
                        ty,
                        steps,
                        value,
                        (&column.name, location),
                    )?,
                )
            }
        };
        values[place] = takes_value(column, into)?.then_some(value);
    }
    Ok(values)
}

impl Mapping {
    fn place_of(&self, position: usize) -> Option<usize> {
        self.positions.iter().position(|known| *known == position)
    }
}

/// Whether the column uses a value that the INSERT gives explicitly. A generated column rejects the
/// value. An identity column uses, ignores or rejects it, depending on OVERRIDING.
fn takes_value(column: &catalog::Column, into: &InsertInto<'_>) -> SqlResult<bool> {
    let name = &column.name;
    let rejection = |kind: &str| {
        let message = format!("cannot insert a non-DEFAULT value into column \"{name}\"");
        error(sqlstate::GENERATED_ALWAYS, message, into.location)
            .detail(format!("Column \"{name}\" is {kind}."))
    };
    match column.generated {
        Generated::No => Ok(true),
        Generated::Stored | Generated::Virtual => Err(rejection("a generated column")),
        Generated::IdentityAlways if into.overriding == ast::Overriding::None => {
            Err(rejection("an identity column defined as GENERATED ALWAYS")
                .hint("Use OVERRIDING SYSTEM VALUE to override."))
        }
        Generated::IdentityAlways | Generated::IdentityByDefault => {
            Ok(into.overriding != ast::Overriding::User)
        }
    }
}
