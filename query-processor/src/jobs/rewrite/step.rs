//! Converts, encodes and writes rows for an online table rewrite. Each step runs in one
//! transaction.

use std::sync::Arc;

use bytes::Bytes;
use catalog::Relation;
use executor::Environment;
use executor::bulk::{CopiedRow, RowCopier};
use types::SqlResult;

use crate::execution::ddl::conversion::Conversion;
use crate::execution::environment::StatementEnvironment;

/// Keys with their values.
pub type Pairs = Vec<(Bytes, Bytes)>;

/// The work that one transaction of a table rewrite does on rows. The input rows are in the old
/// table's format.
pub enum Step {
    /// Removes the rows `before` from the new table, and inserts the rows `after`.
    Replace { before: Pairs, after: Pairs },
    /// Encodes the key-value pairs of the new table and its indexes without writing them.
    Encode(Pairs),
}

/// A table's definitions before and after the rewrite.
pub struct Definitions {
    pub old: Arc<Relation>,
    pub new: Arc<Relation>,
    /// Entry `i` is the SQL expression that computes column `i` of `new` from the old row. A column
    /// whose entry is `None` or absent keeps its value.
    pub columns: Vec<Option<String>>,
}

/// The key-value pairs of the new table and its indexes, as produced by [`Step::Encode`].
#[derive(Default)]
pub struct Encoded {
    bytes: Vec<u8>,
    lengths: Vec<(usize, usize)>,
}

impl Encoded {
    pub fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.bytes[..];
        self.lengths.iter().map(move |(key, value)| {
            let pair;
            (pair, rest) = rest.split_at(key + value);
            pair.split_at(*key)
        })
    }
}

impl Step {
    /// Converts this step's rows to the new table's format, then writes or encodes them. It runs in
    /// the transaction of `environment`, which must see the table's new definition. Blocks the
    /// thread.
    pub fn run(
        &self,
        environment: &Arc<StatementEnvironment>,
        definitions: &Definitions,
    ) -> SqlResult<Encoded> {
        let conversion =
            Conversion::new(environment, &definitions.old, &definitions.new, &definitions.columns)?;
        let target = environment.target(definitions.new.oid)?;
        let copier = RowCopier::new(Arc::clone(environment) as Arc<dyn Environment>, &target);
        let convert = |rows: &[(Bytes, Bytes)]| -> SqlResult<Vec<CopiedRow>> {
            rows.iter().map(|(key, row)| conversion.convert(key, row, environment)).collect()
        };
        let mut encoded = Encoded::default();
        match self {
            Step::Replace { before, after } => {
                copier.remove(convert(before)?)?;
                copier.insert(convert(after)?)?;
            }
            Step::Encode(rows) => {
                for rows in rows.chunks(256) {
                    copier.encode(convert(rows)?, &mut |key, value| {
                        encoded.bytes.extend_from_slice(key);
                        encoded.bytes.extend_from_slice(value);
                        encoded.lengths.push((key.len(), value.len()));
                        Ok(())
                    })?;
                }
            }
        }
        Ok(encoded)
    }
}
