//! Keeps the deltas of lost rows until those rows are back.
//!
//! The deltas of each commit have a record of their own, because a donor's row may include any number
//! of them. Its timestamp tells which.

use encoding::deltas::add_to_columns;
use protocol::Timestamp;
use protocol::key::prefix_end;
use protocol::transaction::Delta;

use super::Mutation;
use crate::collect::REMOVALS_PER_STEP;
use crate::engine::paged::PagedEngine;
use crate::engine::{EngineError, KeyRange, KvEngine, Space, WriteBatch};
use crate::layout::{history_key, history_tau, key_of_history, latest_header, split_latest};

/// The first byte of a record's key in `Aside`. The rest is as in `History`.
const TAG: &[u8] = &[u8::MAX];
const DELTA_BYTES: usize = size_of::<u16>() + size_of::<i64>();

/// Adds the record of all deltas that the row `key` gets at `tau`.
pub(crate) fn keep<'a>(
    key: &[u8],
    tau: Timestamp,
    deltas: impl Iterator<Item = &'a Delta>,
    batch: &mut WriteBatch,
) {
    let mut record = Vec::new();
    for Delta { column, amount } in deltas {
        record.extend(column.to_be_bytes().into_iter().chain(amount.to_be_bytes()));
    }
    batch.put_prefixed(Space::Aside, TAG, &history_key(key, tau), &[&record]);
}

fn first_record(key: &[u8]) -> Vec<u8> {
    [TAG, &history_key(key, Timestamp(u64::MAX))].concat()
}

/// Adds the deltas of one row in `hole` to that row, and removes some of their records. Returns `false`
/// if there are none. Fails while the row cannot be read. The caller must be the engine's writer.
pub(crate) fn apply_next(pages: &PagedEngine, hole: &KeyRange) -> Result<bool, EngineError> {
    let (view, end) = (pages.view(), hole.end.as_deref().map(first_record));
    let all = KeyRange::all(Space::Aside).within(&first_record(&hole.start), end.as_deref());
    let first = all.pairs(view.as_ref()).next()?.map(|(placed, _)| key_of_history(&placed[1..]));
    let Some(key) = first else { return Ok(false) };
    let start = first_record(&key);
    let of_key =
        all.within(&start, prefix_end(&start[..start.len() - size_of::<u64>()]).as_deref());
    let mut batch = WriteBatch::new();
    if pages.is_lost(Space::Latest, &key)?
        && let Some(stored) = pages.get_below(Space::Latest, &key)?
        && let (written_at, Some(row)) = split_latest(&stored)?
    {
        let (mut records, mut newest, mut row) =
            (of_key.pairs(view.as_ref()), written_at, row.to_vec());
        let mut sums = std::collections::BTreeMap::<u16, i64>::new();
        while let Some((placed, record)) = records.next()?
            && let tau = history_tau(placed)?
            && (tau > written_at || Mutation::AddsDeltasTwice.is_active())
        {
            newest = newest.max(tau);
            for [high, low, amount @ ..] in record.as_chunks::<DELTA_BYTES>().0 {
                let sum = sums.entry(u16::from_be_bytes([*high, *low])).or_default();
                *sum = sum.wrapping_add(i64::from_be_bytes(*amount));
            }
        }
        if !sums.is_empty() {
            row = add_to_columns(&row, sums).map_err(|error| {
                EngineError::Corrupt(format!("a delta at {newest} found {error}"))
            })?;
        }
        batch.put(Space::Latest, &key, &[&latest_header(newest, Some(&row)), &row]);
    }
    let mut records = of_key.pairs(view.as_ref());
    while batch.len() <= REMOVALS_PER_STEP.get()
        && let Some((placed, _)) = records.next()?
    {
        batch.remove(Space::Aside, placed);
    }
    pages.write(&batch).map(|()| true)
}
