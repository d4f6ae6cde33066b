//! Converts, encodes and writes rows for an online table rewrite. Each step runs in one
//! transaction.

use std::sync::Arc;

use bytes::Bytes;
use catalog::Relation;
use executor::Environment;
use executor::bulk::{CopiedRow, RowCopier};
use executor::large_values::{Wanted, used_columns};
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
    /// Changes each row of `before` to the one of `after`, which has the same large values, if
    /// [`RowCopier::update`] can.
    Update { before: Pairs, after: Pairs },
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

impl Definitions {
    /// The large values that the copy of an old row needs.
    pub fn read_by_copy(&self) -> Wanted {
        Wanted::whole_rows(&self.old, |_| true)
    }

    /// The large values that [`Step::Update`] needs, of an old row and of its copy. A column has the
    /// same position in both. `environment` must see the new definition.
    pub fn read_by_update(&self, environment: &StatementEnvironment) -> SqlResult<Wanted> {
        let conversion = Conversion::new(environment, &self.old, &self.new, &self.columns)?;
        let mut used = used_columns::of_update(&*environment.target(self.new.oid)?);
        used.extend(used_columns::of_expressions(conversion.expressions()));
        Ok(Wanted::columns(used))
    }
}

/// What a step returns.
#[derive(Default)]
pub struct StepOutput {
    /// The old keys of the rows that [`Step::Update`] has updated.
    pub updated: Vec<Bytes>,
    bytes: Vec<u8>,
    lengths: Vec<(usize, usize)>,
}

impl StepOutput {
    /// The key-value pairs of the new table and its indexes, as produced by [`Step::Encode`].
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
    ) -> SqlResult<StepOutput> {
        let conversion =
            Conversion::new(environment, &definitions.old, &definitions.new, &definitions.columns)?;
        let target = environment.target(definitions.new.oid)?;
        let mut copier = RowCopier::new(Arc::clone(environment) as Arc<dyn Environment>, &target);
        copier.generate_only(&conversion.replaced);
        if conversion.keeps_rows() {
            copier.skip_checks();
        }
        let convert = |rows: &[(Bytes, Bytes)]| -> SqlResult<Vec<CopiedRow>> {
            rows.iter().map(|(key, row)| conversion.convert(key, row, environment)).collect()
        };
        let mut output = StepOutput::default();
        match self {
            Step::Replace { before, after } => {
                copier.remove(convert(before)?)?;
                copier.insert(convert(after)?)?;
            }
            Step::Update { before, after } => {
                let wanted = definitions.read_by_update(environment)?;
                for (((key, _), old), new) in
                    after.iter().zip(convert(before)?).zip(convert(after)?)
                {
                    if copier.update(&old, new, &wanted)? {
                        output.updated.push(key.clone());
                    }
                }
            }
            Step::Encode(rows) => {
                for rows in rows.chunks(256) {
                    copier.encode(convert(rows)?, &mut |key, value| {
                        output.bytes.extend_from_slice(key);
                        output.bytes.extend_from_slice(value);
                        output.lengths.push((key.len(), value.len()));
                        Ok(())
                    })?;
                }
            }
        }
        Ok(output)
    }
}
