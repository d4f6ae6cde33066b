//! The expected contents of a table during schema migrations, derived from the outcomes of the
//! clients' writes.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::session::{Outcome, Row, number};

/// The size of the table: large enough for the server to migrate it with an online job.
pub const ROWS: usize = 1_200;

/// A write to one row, with the row's value before and after it. `None` means that the row does not
/// exist.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    id: i64,
    before: Option<i64>,
    after: Option<i64>,
}

impl Write {
    /// The SQL statement for this write. An update increments the value instead of setting it, so
    /// that it cannot hide the loss of an earlier update.
    pub fn sql(self, table: &str) -> String {
        let id = self.id;
        match (self.before, self.after) {
            (None, _) => format!("insert into {table} (id, v) values ({id}, 0) returning v"),
            (_, None) => format!("delete from {table} where id = {id} returning v"),
            _ => format!("update {table} set v = v + 1 where id = {id} returning v"),
        }
    }
}

pub struct Model {
    /// Id and value of the rows that no client is writing.
    idle: Vec<(i64, i64)>,
    /// Writes with an unknown outcome.
    unknown: Vec<Write>,
    last_id: i64,
}

impl Model {
    pub fn initial() -> Model {
        let last_id = ROWS as i64;
        Model { idle: (1..=last_id).map(|id| (id, 0)).collect(), unknown: Vec::new(), last_id }
    }

    /// Chooses a write, and reserves its row so that no other write uses it until [`Model::end`].
    pub fn begin(&mut self, random: &mut StdRng) -> Write {
        let is_update = random.random_bool(0.5) && !self.idle.is_empty();
        if !is_update && self.idle.len() <= ROWS {
            self.last_id += 1;
            // The id gets a random sign. New rows then appear both before and after the current
            // position of a migration job that scans the table.
            let id = if random.random_bool(0.5) { self.last_id } else { -self.last_id };
            return Write { id, before: None, after: Some(0) };
        }
        let (id, value) = self.idle.swap_remove(random.random_range(0..self.idle.len()));
        Write { id, before: Some(value), after: is_update.then_some(value + 1) }
    }

    /// Records the outcome of a write in the model. Returns a finding if the write saw a row that
    /// differs from the last acknowledged state.
    pub fn end(&mut self, write: Write, outcome: &Outcome, returned: &[Row]) -> Option<String> {
        let Write { id, before, after } = write;
        match outcome {
            Outcome::Unknown => self.unknown.push(write),
            Outcome::Failed(_) => self.idle.extend(before.map(|value| (id, value))),
            Outcome::Committed => {
                self.idle.extend(after.map(|value| (id, value)));
                if returned != [vec![after.or(before).map(|value| value.to_string())]] {
                    return Some(format!("lost write: {write:?} returned {returned:?}"));
                }
            }
        }
        None
    }

    /// Compares all stored rows with the model, and describes each difference. Call it only when no
    /// write is running.
    pub fn differences(&self, stored: &[Row]) -> Vec<String> {
        let pair = |row: &Row| {
            (number(row, 0).cast_signed(), row[1].clone().unwrap_or_else(|| "NULL".to_owned()))
        };
        let mut stored: BTreeMap<i64, String> = stored.iter().map(pair).collect();
        let known = self.idle.iter().map(|(id, value)| (*id, vec![Some(*value)]));
        let unknown = self.unknown.iter().map(|write| (write.id, vec![write.before, write.after]));
        let mut findings = Vec::new();
        for (id, allowed) in known.chain(unknown) {
            let found = stored.remove(&id);
            if !allowed.iter().any(|value| value.map(|value| value.to_string()) == found) {
                findings.push(format!("lost write: row {id} is {found:?}, not one of {allowed:?}"));
            }
        }
        findings.extend(stored.keys().map(|id| format!("row {id} was deleted or never committed")));
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn migration_checker_reports_rows_that_no_write_explains() {
        let mut model = Model { idle: vec![(1, 5)], unknown: Vec::new(), last_id: 2 };
        model.end(Write { id: 2, before: None, after: Some(0) }, &Outcome::Unknown, &[]);
        let findings = |rows: &[[i64; 2]]| {
            let text = |row: &[i64; 2]| row.iter().map(|value| Some(value.to_string())).collect();
            model.differences(&rows.iter().map(text).collect::<Vec<Row>>()).len()
        };
        assert_eq!(findings(&[[1, 5]]) + findings(&[[1, 5], [2, 0]]), 0);
        for wrong in [&[][..], &[[1, 4]], &[[1, 5], [2, 1]], &[[1, 5], [3, 0]]] {
            assert_eq!(findings(wrong), 1, "{wrong:?}");
        }
        let update = Write { id: 3, before: Some(1), after: Some(2) };
        assert!(model.end(update, &Outcome::Committed, &[]).is_some());
    }
}
