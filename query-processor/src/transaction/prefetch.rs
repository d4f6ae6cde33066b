//! Looks up a batch of keys and remembers which of them are not in storage, so that uniqueness
//! checks need no storage request for each row.

use std::collections::HashMap;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::ReadStorage;
use types::SqlResult;

use crate::errors;

/// Keys that storage does not have, each with the timestamp at which it was looked up.
#[derive(Default)]
pub(super) struct AbsentKeys(HashMap<Bytes, Timestamp>);

impl AbsentKeys {
    /// Looks up `keys[i]` in storage at `timestamps[i]`, for each `i`, and returns the keys that
    /// are absent.
    pub(super) fn look_up(
        storage: &dyn ReadStorage,
        keys: &[Bytes],
        timestamps: &[Timestamp],
    ) -> SqlResult<AbsentKeys> {
        let (mut absent, mut rest) = (HashMap::new(), keys);
        for same in timestamps.chunk_by(|left, right| left == right) {
            let keys = rest.split_off(..same.len()).expect("one timestamp for each key");
            let values = storage.multi_get(keys, same[0]).map_err(errors::from_read)?;
            let missing = keys.iter().zip(values).filter(|(_, value)| value.is_none());
            absent.extend(missing.map(|(key, _)| (key.clone(), same[0])));
        }
        Ok(AbsentKeys(absent))
    }

    pub(super) fn contains(&self, key: &[u8], tau: Timestamp) -> bool {
        self.0.get(key) == Some(&tau)
    }
}
