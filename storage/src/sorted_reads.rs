//! Looks up the newest versions of many keys at once, using a scan where the keys are close
//! together.
//!
//! Applying a write needs the key's previous version. A point read searches every level of the
//! engine, while an open scan fetches its next key-value pair for a fraction of that cost. A scan
//! suits a bulk load or a large UPDATE, because few other stored keys lie between the keys that
//! they write.

use std::ops::Bound;

use bytes::Bytes;
use protocol::key::PREFIX_BYTES;
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use crate::engine::{EngineError, KvEngine, Space};

/// A scan is tried instead of point lookups only if at least this many keys of one index are
/// requested.
pub const SCAN_KEYS_MIN: Threshold = Threshold::new(64, 2..=8);
/// Limits a scan that replaces point lookups. The scan may read [`SCAN_KEYS_MIN`] key-value pairs,
/// plus this many for each requested key that it has looked up so far. If it reads more, it is
/// abandoned.
const PAIRS_PER_KEY: usize = 4;

/// Reads the newest stored version of each key. The keys may be in any order, but only ascending
/// keys can be read with a scan instead of point lookups.
pub fn read(engine: &dyn KvEngine, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
    read_with(engine, keys, |key| engine.get(Space::Latest, key))
}

/// Like [`read`], but calls `get` for each key that is looked up individually instead of by a scan.
pub fn read_with(
    engine: &dyn KvEngine,
    keys: &[&[u8]],
    get: impl Fn(&[u8]) -> Result<Option<Bytes>, EngineError>,
) -> Result<Vec<Option<Bytes>>, EngineError> {
    let mut values = Vec::with_capacity(keys.len());
    for run in keys.chunk_by(|a, b| a < b && a.get(..PREFIX_BYTES) == b.get(..PREFIX_BYTES)) {
        let before = values.len();
        if run.len() >= SCAN_KEYS_MIN.get() {
            scan(engine, run, &mut values)?;
        }
        for key in &run[values.len() - before..] {
            values.push(get(key)?);
        }
    }
    Ok(values)
}

/// Looks up `keys` in order with one scan, and appends their values to `values`. If the scan passes
/// too many unrequested rows, it stops early and leaves the remaining keys unread.
fn scan(
    engine: &dyn KvEngine,
    keys: &[&[u8]],
    values: &mut Vec<Option<Bytes>>,
) -> Result<(), EngineError> {
    let (first, last) = (Bound::Included(keys[0]), Bound::Included(keys[keys.len() - 1]));
    let mut pairs = engine.view().range(Space::Latest, first, last, Direction::Ascending);
    let (mut done, mut passed) = (0, 0);
    while passed <= SCAN_KEYS_MIN.get() + PAIRS_PER_KEY * done {
        let pair = pairs.next()?;
        passed += 1;
        while done < keys.len() && pair.is_none_or(|(stored, _)| keys[done] <= stored) {
            let found = pair.filter(|(stored, _)| keys[done] == *stored);
            values.push(found.map(|(_, value)| Bytes::copy_from_slice(value)));
            done += 1;
        }
        if done == keys.len() {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::WriteBatch;
    use crate::engine::memory::MemoryEngine;

    #[test]
    fn batched_reads_equal_point_reads() {
        let key = |number: u32| {
            [&[0, 0, 1, 0, 0, (number / 9_000) as u8], &number.to_be_bytes()[..]].concat()
        };
        let (engine, mut batch) = (MemoryEngine::new(), WriteBatch::new());
        for number in (100..10_000).filter(|number| number % 3 > 0) {
            batch.put(Space::Latest, &key(number), &[&number.to_le_bytes()]);
        }
        engine.write(&batch).expect("written");
        let cases: [Vec<u32>; 6] = [
            (0..11_000).collect(),
            (0..11_000).step_by(50).collect(),
            (0..200).chain((200..8_000).step_by(97)).collect(),
            (20_000..20_500).collect(),
            (0..500).rev().collect(),
            (0..300).chain(299..400).chain(0..100).collect(),
        ];
        for numbers in cases {
            let keys: Vec<Vec<u8>> = numbers.into_iter().map(key).collect();
            let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
            assert_eq!(read(&engine, &keys), engine.multi_get(Space::Latest, &keys));
        }
    }
}
