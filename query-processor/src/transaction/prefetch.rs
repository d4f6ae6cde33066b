//! Remembers which of a batch of keys storage lacks, so that uniqueness checks need no request for each row.

use bytes::Bytes;
use types::SqlResult;

use crate::errors;
use crate::transaction::Transaction;
use crate::transaction::write_set::Step;

impl Transaction {
    /// Looks up `keys` and replaces the previous batch. The lookup is not recorded in the read set.
    pub fn prefetch(&self, keys: Vec<Bytes>) -> SqlResult<()> {
        if keys.len() < 2 {
            return Ok(());
        }
        let timestamps: Vec<_> = {
            let inner = self.inner.lock();
            keys.iter()
                .map(|key| self.read_at(&inner, key, Step::MAX, self.tau_start()).0)
                .collect()
        };
        let (mut absent, mut rest) = (std::collections::HashMap::new(), &keys[..]);
        for same in timestamps.chunk_by(|left, right| left == right) {
            let keys = rest.split_off(..same.len()).expect("one timestamp for each key");
            let values = self.storage.multi_get(keys, same[0]).map_err(errors::from_read)?;
            let missing = keys.iter().zip(values).filter(|(_, value)| value.is_none());
            absent.extend(missing.map(|(key, _)| (key.clone(), same[0])));
        }
        self.inner.lock().absent = absent;
        Ok(())
    }
}
