//! `WHERE CURRENT OF`: tracks the current row of each cursor.
//!
//! The cursor's query gets a hidden column with the row key of each table. A query whose rows are
//! not table rows, such as an aggregate, is left as it is and is not updatable.
//!
//! Under READ COMMITTED, the UPDATE or DELETE has a later snapshot than the cursor. By then the
//! cursor's row may have been deleted and its key reused by another row. It may also have got another
//! key, which storage cannot tell from a deletion. If that is possible, the statement fails with 40001.

use catalog::RelationKind;
use planner::CatalogView;
use planner::plan::OutputColumn;
use protocol::Timestamp;
use syntax::ast::{ColumnRef, Distinct, Expr, FromItem, Query, QueryBody, SelectItem, Statement};
use types::{Datum, Oid, Row, SqlError, SqlResult, sqlstate};

use crate::errors::no_cursor;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::key_changes;

/// The current row of a cursor.
#[derive(Clone, Debug, Default)]
pub struct CursorPosition {
    /// The cursor's updatable tables, each with the key of its current row.
    tables: Vec<(Oid, Option<Vec<u8>>)>,
    is_on_row: bool,
    /// The snapshot at which the row was read.
    snapshot: Timestamp,
    /// The cursor was declared by an earlier transaction.
    held: bool,
}

/// Appends a row key column for each table of the query. Returns the new query and those tables, or
/// `None` if the query is not updatable.
pub fn with_keys(
    query: &Query,
    environment: &StatementEnvironment,
    can_be_planned: impl Fn(&Statement) -> bool,
) -> Option<(Query, Vec<Oid>)> {
    let mut query = query.clone();
    let QueryBody::Select(select) = &mut query.body else { return None };
    let keeps_rows = select.distinct == Distinct::All
        && select.group_by.is_empty()
        && select.having.is_none()
        && select.into.is_none();
    if !keeps_rows {
        return None;
    }
    let mut names = Vec::new();
    select.from.iter().for_each(|item| tables_in(item, &mut names));
    // As in PostgreSQL, a join is updatable only with FOR UPDATE or FOR SHARE.
    if names.len() != 1 && query.locking.is_empty() || select.from.len() > 1 && names.is_empty() {
        return None;
    }
    let mut tables = Vec::new();
    for (schema, name, alias) in names {
        let is_local = query.with.as_ref().is_some_and(|with| {
            schema.is_none() && with.tables.iter().any(|table| table.name == name)
        });
        let found = environment.relation(schema.as_deref(), &name).ok().flatten();
        let Some(relation) = found.filter(|one| one.kind == RelationKind::Table && !is_local)
        else {
            continue;
        };
        let location = select.location;
        let expr = Expr::ColumnRef(ColumnRef::row_key(alias, location));
        select.items.push(SelectItem { expr, alias: None, location });
        tables.push(relation.oid);
    }
    // Check that the query can still be planned with the added `ctid` columns. Planning fails if
    // the query has aggregates.
    let fits = !tables.is_empty() && can_be_planned(&Statement::Query(Box::new(query.clone())));
    fits.then_some((query, tables))
}

/// A table's schema, name and alias.
type TableName = (Option<String>, String, String);

fn tables_in(item: &FromItem, found: &mut Vec<TableName>) {
    match item {
        FromItem::Table(table) => {
            let name = &table.relation.name;
            let alias = table.alias.as_ref().map_or(name.name(), |alias| &alias.name);
            found.push((
                name.schema().map(str::to_owned),
                name.name().to_owned(),
                alias.to_owned(),
            ));
        }
        FromItem::Join(join) => {
            tables_in(&join.left, found);
            tables_in(&join.right, found);
        }
        FromItem::Subquery(_) | FromItem::Function(_) => {}
    }
}

/// The result columns of a cursor's query, without the hidden columns that hold row keys.
pub fn visible_columns<'a>(columns: &'a [OutputColumn], tables: &[Oid]) -> &'a [OutputColumn] {
    &columns[..columns.len().saturating_sub(tables.len())]
}

impl CursorPosition {
    /// The position before the first row.
    pub fn before(tables: &[Oid]) -> CursorPosition {
        let tables = tables.iter().map(|table| (*table, None)).collect();
        CursorPosition { tables, ..CursorPosition::default() }
    }

    /// Marks the position as belonging to a WITH HOLD cursor whose transaction has committed.
    pub fn into_held(self) -> CursorPosition {
        CursorPosition { held: true, ..self }
    }

    /// The position of a cursor that is on `row`, or on no row if `row` is `None`. The last columns
    /// of `row` are the hidden row keys, one for each of `tables`.
    pub fn at(
        row: Option<&Row>,
        tables: &[Oid],
        snapshot: Timestamp,
        held: bool,
    ) -> CursorPosition {
        let Some(row) = row else {
            return CursorPosition { held, ..CursorPosition::before(tables) };
        };
        let key = |datum: &Datum| match datum {
            Datum::Bytea(key) => Some(key.to_vec()),
            _ => None,
        };
        let keys = row[row.len().saturating_sub(tables.len())..].iter().map(key);
        CursorPosition {
            tables: tables.iter().copied().zip(keys).collect(),
            is_on_row: true,
            snapshot,
            held,
        }
    }
}

impl CursorPosition {
    /// The key of the cursor's current row in `table`.
    fn row_of(&self, cursor: &str, table: Oid, name: &str) -> SqlResult<Option<Vec<u8>>> {
        let invalid = |message: String| Err(SqlError::new(sqlstate::INVALID_CURSOR_STATE, message));
        if self.held {
            return invalid(format!("cursor \"{cursor}\" is held from a previous transaction"));
        }
        let mut found = self.tables.iter().filter(|(known, _)| *known == table);
        let Some((_, key)) = found.next() else {
            return invalid(format!(
                "cursor \"{cursor}\" is not a simply updatable scan of table \"{name}\""
            ));
        };
        if found.next().is_some() {
            return invalid(format!(
                "cursor \"{cursor}\" has multiple FOR UPDATE/SHARE references to table \"{name}\""
            ));
        }
        if !self.is_on_row {
            return invalid(format!("cursor \"{cursor}\" is not positioned on a row"));
        }
        Ok(key.clone())
    }
}

/// Implements `sys.current_row`: the key of the cursor's current row, unless that row was deleted.
pub fn current_row(
    environment: &StatementEnvironment,
    cursor: &str,
    table: Oid,
) -> SqlResult<Option<Vec<u8>>> {
    let cursor_position =
        environment.session.cursor_position(cursor).ok_or_else(|| no_cursor(cursor))?;
    let relation = environment.catalog.relation(table);
    let name = relation.map(|relation| relation.name.clone()).unwrap_or_default();
    // The cursor may scan a partitioned ancestor of `table`. Walk up the partition tree to the
    // table that the cursor names.
    let mut of = table;
    while !cursor_position.tables.iter().any(|(known, _)| *known == of)
        && let Some(partition) =
            environment.catalog.relation(of).and_then(|known| known.partition.as_ref())
    {
        of = partition.parent;
    }
    let Some(key) = cursor_position.row_of(cursor, of, &name)? else { return Ok(None) };
    let (transaction, interval) =
        (&environment.transaction, (cursor_position.snapshot, environment.snapshot()));
    let is_deleted = transaction.is_read_committed()
        && transaction.is_shared(&key)
        && key_changes::was_deleted(&environment.services.storage, &key, interval)?;
    if is_deleted {
        transaction.note_unlisted_read();
        if key_changes::of_family(environment, of, interval)?.contains(&key_changes::Marker::NewKey)
        {
            return Err(executor::locking::outdated()
                .detail(format!("The row of cursor \"{cursor}\" may have a new primary key."))
                .hint("Declare the cursor FOR UPDATE."));
        }
    }
    Ok((!is_deleted).then_some(key))
}
