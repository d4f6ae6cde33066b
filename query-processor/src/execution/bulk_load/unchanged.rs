//! The scan of a table rewrite in which all columns keep their values, such as ADD PRIMARY KEY.

use std::sync::Arc;

use bytes::Bytes;
use executor::Environment;
use executor::bulk::{PlainCopier, RowCopier};
use protocol::storage::ScanCursor;
use protocol::threshold::Threshold;
use spill::PairSorter;
use types::SqlResult;

use crate::errors;
use crate::execution::ddl::conversion::Conversion;
use crate::execution::environment::StatementEnvironment;

/// The number of rows that are read between two checks for interrupts.
const VISITED_ROWS: Threshold = Threshold::new(256, 1..=16);

/// Passes the stored bytes of the old rows to a sorter, under their new keys.
pub struct UnchangedRows {
    cursor: Box<dyn ScanCursor>,
    plain: PlainCopier,
}

impl UnchangedRows {
    /// `cursor` must scan the rows of the old table.
    pub fn new(cursor: Box<dyn ScanCursor>, plain: PlainCopier) -> UnchangedRows {
        UnchangedRows { cursor, plain }
    }

    /// Sorts rows and their index entries for as long as `proceed` accepts the number of rows that
    /// this call has read. Returns that number, and whether rows remain. `environment` must see the
    /// table's new definition.
    pub fn sort(
        &mut self,
        environment: &Arc<StatementEnvironment>,
        conversion: &Conversion,
        sorter: &mut PairSorter,
        proceed: impl Fn(usize) -> bool,
    ) -> SqlResult<(usize, bool)> {
        let UnchangedRows { cursor, plain } = self;
        let relation = Arc::clone(plain.relation());
        environment.touch(&relation)?;
        let target = environment.target(relation.oid)?;
        let general = RowCopier::new(Arc::clone(environment) as Arc<dyn Environment>, &target);
        let mut rows = 0;
        loop {
            environment.check_interrupts_now()?;
            // Once a row needs the general path, the rest of its batch follows it there. So the
            // rows reach the sorter, and fail, in the order of the scan.
            let (mut copied, mut others) = (0, Vec::new());
            let visited = cursor.visit(VISITED_ROWS.get(), &mut |key, row| {
                let encoded = if others.is_empty() { plain.encode(key, row) } else { None };
                let Some(encoded) = encoded else {
                    others.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(row)));
                    return Ok(());
                };
                copied += 1;
                Ok(encoded
                    .pairs()
                    .chain(encoded.records())
                    .try_for_each(|(key, value)| sorter.push(key, value))?)
            });
            let has_more = visited.map_err(errors::from_read)?.more;
            environment.note_written(&relation, [copied as u64, 0, 0]);
            rows += copied + others.len();
            if !others.is_empty() {
                let others = others.into_iter();
                let others = others.map(|(key, row)| conversion.convert(&key, &row, environment));
                let others = others.collect::<SqlResult<_>>()?;
                general.encode(others, &mut |key, value| sorter.push(key, value))?;
            }
            if !has_more || !proceed(rows) {
                return Ok((rows, has_more));
            }
        }
    }
}
