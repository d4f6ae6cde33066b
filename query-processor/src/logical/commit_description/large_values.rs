//! Finds the large values that the rows of lost commits refer to. A commit does not contain those
//! that it left unchanged.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use encoding::RowView;
use encoding::references::{Reference, has_references, references};
use executor::large_values::{owner_of, record_key};
use protocol::Timestamp;
use protocol::transaction::DecidedTransaction;
use types::SqlResult;

use super::spool::{Extent, Spool};
use crate::services::Services;

pub struct LostValues {
    services: Arc<Services>,
    /// The values that lost commits have written, by the key of their record.
    written: HashMap<(Bytes, Reference), Extent>,
    spool: Spool,
}

impl LostValues {
    pub fn new(services: Arc<Services>, folder: &Path) -> SqlResult<LostValues> {
        Ok(LostValues { services, written: HashMap::new(), spool: Spool::new(folder)? })
    }

    /// Remembers the values that `commit` writes.
    pub fn survey(&mut self, commit: &DecidedTransaction) -> SqlResult<()> {
        for write in commit.writes.iter().filter(|write| owner_of(write.key).is_some()) {
            if let Some((reference, value)) = write.value.and_then(Reference::of_record) {
                let key = (Bytes::copy_from_slice(write.key), reference);
                self.written.insert(key, self.spool.put(value)?);
            }
        }
        Ok(())
    }

    /// Loads a stored row, and returns whether all its values were found; the others are skipped.
    /// `retained` is a timestamp at which storage has this version of the row.
    pub fn load(
        &self,
        key: &[u8],
        row: &[u8],
        retained: Option<Timestamp>,
    ) -> SqlResult<(Bytes, bool)> {
        if !has_references(row) {
            return Ok((Bytes::copy_from_slice(row), true));
        }
        let tau = retained.unwrap_or_else(|| self.services.storage.watermark());
        let mut found = Vec::new();
        for (column, reference) in references(row) {
            let key = (record_key(key, column), reference);
            let value = match self.written.get(&key) {
                Some(extent) => Some(self.spool.get(*extent)?),
                None => (self.services.read_row(&key.0, tau)?)
                    .and_then(|record| Some(record.slice_ref(reference.value_in(&record)?))),
            };
            found.push((column, reference, value.unwrap_or_default()));
        }
        let columns: Vec<_> =
            found.iter().map(|(at, one, value)| (*at, *one, &value[..])).collect();
        let is_whole = columns.iter().all(|(_, _, value)| !value.is_empty());
        Ok((RowView::new(row)?.with_values(&columns)?.into(), is_whole))
    }
}
