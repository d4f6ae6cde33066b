//! Looks up the newest versions of many keys at once.
//!
//! A point read searches from the root. An engine with pages instead descends once for neighbouring
//! keys. In other engines, an open scan fetches its next key-value pair for a fraction of the cost of a
//! point read. A scan suits a bulk load or a large UPDATE, because few other stored keys lie between
//! the keys that they write.

use std::ops::Bound;

use protocol::key::PREFIX_BYTES;
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use crate::engine::{EngineError, KvEngine, Space};

/// Fewer keys are looked up one by one, which needs no view of the engine.
pub const BATCH_KEYS_MIN: Threshold = Threshold::new(4, 2..=4);
/// A scan is tried instead of point lookups only if at least this many keys of one index are
/// requested.
const SCAN_KEYS_MIN: Threshold = Threshold::new(64, 2..=8);
/// Limits a scan that replaces point lookups. The scan may read [`SCAN_KEYS_MIN`] key-value pairs,
/// plus this many for each requested key that it has looked up so far. If it reads more, it is
/// abandoned.
const PAIRS_PER_KEY: usize = 8;

/// Passes the newest stored version of each key to `found`, in the order of the keys. They may be in
/// any order, but only ascending keys are read together.
pub fn visit(
    engine: &dyn KvEngine,
    keys: &[&[u8]],
    mut found: impl FnMut(Option<&[u8]>) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    for ascending in keys.chunk_by(|a, b| a < b) {
        if ascending.len() >= BATCH_KEYS_MIN.get()
            && engine.get_ascending(Space::Latest, ascending, &mut found)?
        {
            continue;
        }
        for run in ascending.chunk_by(|a, b| a.get(..PREFIX_BYTES) == b.get(..PREFIX_BYTES)) {
            let done =
                if run.len() >= SCAN_KEYS_MIN.get() { scan(engine, run, &mut found)? } else { 0 };
            for key in &run[done..] {
                found(engine.get(Space::Latest, key)?.as_deref())?;
            }
        }
    }
    Ok(())
}

/// Whether the newest version of each of `keys` is in a hole and cannot be read. `None` if there are no holes.
pub fn lost(engine: &dyn KvEngine, keys: &[&[u8]]) -> Result<Option<Vec<bool>>, EngineError> {
    let pages = engine.as_paged().filter(|pages| pages.holes().is_some());
    pages
        .map(|pages| keys.iter().map(|key| pages.is_lost(Space::Latest, key)).collect())
        .transpose()
}

/// Looks up `keys` in order with one scan, and returns how many it has looked up. The scan stops
/// early if it passes too many unrequested rows.
fn scan(
    engine: &dyn KvEngine,
    keys: &[&[u8]],
    found: &mut impl FnMut(Option<&[u8]>) -> Result<(), EngineError>,
) -> Result<usize, EngineError> {
    let (first, last) = (Bound::Included(keys[0]), Bound::Included(keys[keys.len() - 1]));
    let mut pairs = engine.view().range(Space::Latest, first, last, Direction::Ascending);
    let (mut done, mut passed) = (0, 0);
    while done < keys.len() && passed <= SCAN_KEYS_MIN.get() + PAIRS_PER_KEY * done {
        let pair = pairs.next()?;
        passed += 1;
        while done < keys.len() && pair.is_none_or(|(stored, _)| keys[done] <= stored) {
            found(pair.filter(|(stored, _)| keys[done] == *stored).map(|(_, value)| value))?;
            done += 1;
        }
    }
    Ok(done)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::engine::WriteBatch;
    use crate::engine::memory::MemoryEngine;
    use crate::engine::paged::{PageOptions, PagedEngine};

    fn read(engine: &dyn KvEngine, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        let mut values = Vec::with_capacity(keys.len());
        visit(engine, keys, |stored| {
            values.push(stored.map(Bytes::copy_from_slice));
            Ok(())
        })?;
        Ok(values)
    }

    #[test]
    fn batched_reads_equal_point_reads() {
        let key = |number: u32| {
            [&[0, 0, 1, 0, 0, (number / 9_000) as u8], &number.to_be_bytes()[..]].concat()
        };
        let paged = PagedEngine::open(Arc::new(MemoryEngine::new()), &PageOptions::tiny());
        let (paged, memory) = (paged.expect("empty"), MemoryEngine::new());
        paged.enable_pages().expect("enabled");
        while paged.compact().expect("converted") {}
        let (mut batch, mut changes) = (WriteBatch::new(), WriteBatch::new());
        for number in (100..10_000).filter(|number| number % 3 > 0) {
            batch.put(Space::Latest, &key(number), &[&number.to_le_bytes()]);
        }
        for number in (0..10_000).step_by(50) {
            changes.remove(Space::Latest, &key(number));
            changes.put(Space::Latest, &key(number + 1), &[b"changed"]);
        }
        for engine in [&paged as &dyn KvEngine, &memory] {
            engine.write(&batch).and_then(|()| engine.persist()).expect("written");
            engine.write(&changes).expect("written");
        }
        assert_eq!(paged.get_ascending(Space::Latest, &[], &mut |_| Ok(())), Ok(true));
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
            let expected = memory.multi_get(Space::Latest, &keys);
            assert_eq!(read(&memory, &keys), expected);
            assert_eq!(read(&paged, &keys), expected);
        }
    }
}
