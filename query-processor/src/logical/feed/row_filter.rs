//! Applies the WHERE clauses of publications to the changes of a table.
//!
//! An update that moves a row into the filter is sent as an insert, and one that moves it out as a
//! delete.

use std::sync::OnceLock;

use catalog::publications::Conditions;
use planner::expression::Expr;
use types::SqlResult;

use super::changes::Change;
use super::tables::Table;
use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions;

/// The conditions on one kind of change. They are bound when the first row is tested.
#[derive(Clone)]
struct Alternatives {
    stored: Vec<String>,
    bound: OnceLock<Vec<Expr>>,
}

#[derive(Clone)]
pub struct RowFilter {
    insert: Alternatives,
    update: Alternatives,
    delete: Alternatives,
}

impl RowFilter {
    pub fn new(Conditions { insert, update, delete }: Conditions) -> RowFilter {
        let [insert, update, delete] =
            [insert, update, delete].map(|stored| Alternatives { stored, bound: OnceLock::new() });
        RowFilter { insert, update, delete }
    }

    pub fn is_empty(&self) -> bool {
        [&self.insert, &self.update, &self.delete].iter().all(|one| one.stored.is_empty())
    }
}

impl Alternatives {
    fn admit(
        &self,
        table: &Table,
        row: &[u8],
        environment: &StatementEnvironment,
    ) -> SqlResult<bool> {
        if self.stored.is_empty() {
            return Ok(true);
        }
        if self.bound.get().is_none() {
            // A stored condition names its columns, so that of an ancestor fits a partition.
            let bind = |text: &String| {
                planner::bind_expression_for_relation(table.stored(), text, None, environment)
            };
            let bound = self.stored.iter().map(bind).collect::<SqlResult<_>>()?;
            self.bound.get_or_init(|| bound);
        }
        let values = table.codec.decode(row)?;
        for condition in self.bound.get().into_iter().flatten() {
            if expressions::holds(condition, &values, environment)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The change as the consumer receives it, if at all. `environment` has the catalog of its table.
pub fn apply(change: Change, environment: &StatementEnvironment) -> SqlResult<Option<Change>> {
    let is_sent = match &change {
        Change::Truncate(_) => true,
        Change::Insert { table, new } => table.filter.insert.admit(table, new, environment)?,
        Change::Delete { table, old } => table.filter.delete.admit(table, old, environment)?,
        Change::Update { table, old, new, .. } => {
            let admit = |row: &[u8]| table.filter.update.admit(table, row, environment);
            match (old, admit(new)?) {
                (Some(old), true) if !admit(old)? => {
                    return Ok(Some(Change::Insert { table: table.clone(), new: new.clone() }));
                }
                (Some(old), false) if admit(old)? => {
                    return Ok(Some(Change::Delete { table: table.clone(), old: old.clone() }));
                }
                (_, is_admitted) => is_admitted,
            }
        }
    };
    Ok(is_sent.then_some(change))
}
