//! Encodes lines of COPY input as rows and index entries. It needs no session, so it runs on any
//! thread.

use std::ops::Range;
use std::sync::Arc;

use encoding::RowWriter;
use executor::bulk::PlainTable;
use protocol::run::{Run, RunBuilder};
use types::SqlType;
use types::formats::Formats;
use types::io::InputContext;

use crate::services::identifiers::ROW_ID_STEP;
use crate::statements::copy::fields::{Field, FieldSyntax};
use crate::statements::copy::values;

/// The size of the first row predicts the size of a run, but only up to this many bytes per row.
const RESERVED_BYTES_MAX: usize = 256;

/// Consecutive lines of the input, without their terminators.
#[derive(Default)]
pub struct Lines {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    first_number: u64,
}

impl Lines {
    pub fn push(&mut self, number: u64, line: &[u8]) {
        if self.ends.is_empty() {
            self.first_number = number;
        }
        self.bytes.extend_from_slice(line);
        self.ends.push(self.bytes.len());
    }

    pub fn count(&self) -> usize {
        self.ends.len()
    }

    fn get(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start..self.ends[index]]
    }

    /// Yields each line with its number in the input.
    pub fn numbered(&self) -> impl Iterator<Item = (u64, &[u8])> {
        (0..self.count()).map(|index| (self.first_number + index as u64, self.get(index)))
    }
}

pub struct Packer {
    pub syntax: FieldSyntax,
    /// For each input column, its position in the row and its type.
    pub columns: Vec<(usize, SqlType)>,
    /// The values of the columns that the input omits.
    pub defaults: RowWriter,
    pub table: PlainTable,
    pub formats: Arc<Formats>,
    pub transaction_time: i64,
}

impl Packer {
    /// Encodes the lines at `indexes`. `first_id` is the row id of the line at index 0. Returns one
    /// run with the rows, one for each secondary index and one with the large values, all in input
    /// order. Returns `None` if a line is invalid or needs the general path.
    pub fn pack(&self, lines: &Lines, indexes: Range<usize>, first_id: u128) -> Option<Vec<Run>> {
        let context = InputContext { formats: &self.formats, now: self.transaction_time };
        let (mut table, mut row) = (self.table.clone(), self.defaults.clone());
        let (mut runs, mut buffer, count) = (Vec::new(), Vec::new(), indexes.len());
        let mut records = RunBuilder::new();
        for index in indexes {
            limits::check();
            row.reset_to(&self.defaults);
            let mut fields = self.syntax.fields(lines.get(index), &mut buffer);
            for &(column, ty) in &self.columns {
                match fields.next_field()? {
                    Field::Null => {}
                    Field::Default => return None,
                    Field::Text(field) => values::store(&mut row, column, ty, field, &context)?,
                }
            }
            if fields.next_field().is_some() {
                return None;
            }
            table.encode(&row, &(first_id + index as u128 * ROW_ID_STEP).to_be_bytes())?;
            if runs.is_empty() {
                let sizes = table.pairs().map(|(key, value)| key.len() + value.len());
                let bytes = sizes.map(|size| size.min(RESERVED_BYTES_MAX) * count);
                runs.extend(bytes.map(|bytes| RunBuilder::with_capacity(count, bytes)));
            }
            for (run, (key, value)) in runs.iter_mut().zip(table.pairs()) {
                run.push(key, Some(value), None);
            }
            table.records().for_each(|(key, record)| records.push(key, Some(record), None));
        }
        Some(runs.into_iter().chain([records]).map(RunBuilder::finish).collect())
    }
}
