//! Looks up a batch of keys and remembers which of them are not in storage, so that uniqueness
//! checks need no storage request for each row.

use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::ReadStorage;
use types::SqlResult;

use crate::errors;

#[derive(Default)]
pub(super) struct AbsentKeys {
    /// Keys that storage does not have, each with the timestamp at which it was looked up. Sorted.
    keys: Vec<(Bytes, Timestamp)>,
    /// The position after the last match. Keys are often checked in ascending order.
    next: usize,
}

impl AbsentKeys {
    /// Looks up `keys[i]` in storage at `timestamps[i]`, for each `i`, and returns the keys that
    /// are absent.
    pub(super) fn look_up(
        storage: &dyn ReadStorage,
        keys: &[Bytes],
        timestamps: &[Timestamp],
    ) -> SqlResult<AbsentKeys> {
        let (mut absent, mut rest) = (Vec::with_capacity(keys.len()), keys);
        for same in timestamps.chunk_by(|left, right| left == right) {
            let keys = rest.split_off(..same.len()).expect("one timestamp for each key");
            let values = storage.multi_get(keys, same[0]).map_err(errors::from_read)?;
            let missing = keys.iter().zip(values).filter(|(_, value)| value.is_none());
            absent.extend(missing.map(|(key, _)| (key.clone(), same[0])));
        }
        absent.sort_unstable();
        Ok(AbsentKeys { keys: absent, next: 0 })
    }

    pub(super) fn contains(&mut self, key: &[u8], tau: Timestamp) -> bool {
        let compare = |(known, at): &(Bytes, Timestamp)| (&known[..], *at).cmp(&(key, tau));
        let position = match self.keys.get(self.next) {
            Some(next) if compare(next).is_eq() => Ok(self.next),
            _ => self.keys.binary_search_by(compare),
        };
        position.inspect(|position| self.next = position + 1).is_ok()
    }
}
