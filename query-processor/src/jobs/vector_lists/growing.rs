//! Maintains a [growing](executor::vector_lists::growing) vector index.
//!
//! A step is one transaction. It [reorganizes](super::reorganize) the lists if they need it, and
//! otherwise applies a batch of removals or pending entries. Every step writes the summary, so
//! concurrent steps on different nodes conflict. If a row has changed under a step, it is the step that
//! fails, and never the writer.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::{IndexState, VectorLayout};
use commit::CommitFailure;
use executor::environment::ReadRequest;
use executor::vector_lists::entries::Entry;
use executor::vector_lists::growing::{self, BlockWriter, Location, Summary};
use executor::vector_lists::{Lists, corrupted, list_prefix, list_range, request};
use executor::{Environment, RowCodec};
use protocol::key::{PREFIX_BYTES, PRIMARY_INDEX, prefix};
use protocol::storage::StoredRow;
use protocol::transaction::{Check, ConflictClass, Refusal, Write};
use types::{Oid, SqlResult};
use vectors::codes::point;

use super::reorganize::{next_task, reorganize};
use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::vector_indexes::new_version;
use crate::jobs::system_session::SystemSession;
use crate::services::Services;

const STEP_ENTRIES: usize = 1_000;
/// A pass stops after it has conflicted with writers on this many rows.
const CONTENDED_MAX: usize = 32;
/// A step begins no further work once it has written this much.
const STEP_BYTES: usize = 1 << 20;
/// After this many steps, the other indexes get their turn.
const PASS_STEPS: usize = 512;
/// The number of rows whose blocks are rewritten together.
const ROWS_AT_ONCE: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Removals,
    Pending,
    Done,
}

/// The progress of one pass over the removals and the pending entries.
#[derive(Clone)]
struct Pass {
    phase: Phase,
    /// The key at which the phase continues.
    next: Option<Bytes>,
    /// The most rows of a step. It is halved when one of them has changed.
    rows: usize,
    /// The keys of the rows that have changed under the last steps. They are left to the next pass.
    contended: HashSet<Bytes>,
}

/// Returns whether there was work to do.
pub(super) async fn maintain(services: &Arc<Services>, table: Oid, index: Oid) -> SqlResult<bool> {
    let system = SystemSession::new(services, table)?;
    let (contended, mut had_work) = (HashSet::new(), false);
    let mut pass = Pass { phase: Phase::Removals, next: None, rows: STEP_ENTRIES, contended };
    for _ in 0..PASS_STEPS {
        let (environment, began) = (system.begin().await?, Instant::now());
        let (context, before) = (Arc::clone(&environment), pass.clone());
        let step = move || step(&context, table, index, before);
        let Some(after) = system.run(step).await? else { break };
        had_work = true;
        match system.commit(&environment).await {
            Ok(_) => pass = after,
            Err(CommitFailure::Refused(
                Refusal::Data { key, .. } | Refusal::Fenced { key, .. },
            )) if key.starts_with(&prefix_of_rows(&environment, table))
                && pass.contended.len() < CONTENDED_MAX =>
            {
                pass.contended.insert(key);
                pass.rows = pass.rows.div_ceil(2);
            }
            // Another node is maintaining the index, or the cluster cannot commit now.
            Err(_) => break,
        }
        pause(began).await;
    }
    Ok(had_work)
}

/// Sleeps for as long as the step took, so that the job uses at most half of a core. The sleep is
/// capped, so long steps can use more.
async fn pause(began: Instant) {
    tokio::time::sleep(began.elapsed().min(Duration::from_millis(200))).await;
}

fn prefix_of_rows(environment: &StatementEnvironment, table: Oid) -> [u8; PREFIX_BYTES] {
    let table =
        environment.catalog.relation(table).expect("the step found the table in this catalog");
    prefix(table.table_id, PRIMARY_INDEX)
}

/// Leaves the writes of one step in the transaction. Returns `None` if there is nothing to do.
fn step(
    environment: &StatementEnvironment,
    table: Oid,
    index: Oid,
    mut pass: Pass,
) -> SqlResult<Option<Pass>> {
    let Some(relation) = environment.catalog.relation(table) else { return Ok(None) };
    let found = relation.indexes.iter().position(|one| {
        let is_growing = one.vector_layout() == Some(VectorLayout::Growing);
        one.oid == index && one.state == IndexState::Valid && is_growing
    });
    let Some(position) = found else { return Ok(None) };
    let codec = RowCodec::cached(relation)?;
    let index = prefix(relation.table_id, relation.indexes[position].number);
    let summary = environment.get(&growing::summary_key(&index))?;
    let summary = summary.as_deref().map(Summary::decode).transpose()?.unwrap_or_default();
    let mut step = Step {
        output: Output { environment, bytes: 0 },
        index,
        lists: environment.growing_lists(&codec, position)?,
        changed_lists: BTreeSet::new(),
        writer: BlockWriter::new(&index, summary),
    };
    if next_task(&step).is_some() {
        reorganize(&mut step)?;
    } else if !step.apply_changes(&codec, &mut pass)? {
        return Ok(None);
    }
    step.finish()?;
    Ok(Some(pass))
}

/// The writes of a step.
pub(super) struct Output<'a> {
    pub environment: &'a StatementEnvironment,
    bytes: usize,
}

impl Output<'_> {
    pub fn write(&mut self, key: Bytes, value: Option<Bytes>) -> SqlResult<()> {
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        self.environment.transaction.write(Write { key, value, class: None })
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> SqlResult<()> {
        self.write(Bytes::copy_from_slice(key), Some(Bytes::copy_from_slice(value)))
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= STEP_BYTES
    }
}

/// The index as one step changes it.
pub(super) struct Step<'a> {
    pub output: Output<'a>,
    pub index: [u8; PREFIX_BYTES],
    pub lists: Arc<Lists>,
    /// The lists whose centroids were added, moved or removed.
    changed_lists: BTreeSet<u32>,
    pub writer: BlockWriter,
}

impl Step<'_> {
    /// Applies the next removals or pending entries. Returns `false` if there are none.
    fn apply_changes(&mut self, codec: &RowCodec, pass: &mut Pass) -> SqlResult<bool> {
        let mut left = pass.rows;
        while pass.phase != Phase::Done && left > 0 && !self.output.is_full() {
            let (start, end) = match pass.phase == Phase::Removals {
                true => growing::removal_range(&self.index),
                false => list_range(&self.index, 0),
            };
            let (suffix_start, limit) = (start.len(), left.min(ROWS_AT_ONCE));
            let mut rows = self.read((pass.next.take().unwrap_or(start), end), limit)?;
            left -= rows.len();
            match rows.get(limit - 1) {
                Some(last) => pass.next = Some([&last.key[..], &[0]].concat().into()),
                None if pass.phase == Phase::Removals => pass.phase = Phase::Pending,
                None => pass.phase = Phase::Done,
            }
            let row_key = |row: &StoredRow| codec.row_key_from_suffix(&row.key[suffix_start..]);
            rows.retain(|row| !pass.contended.contains(&row_key(row)));
            for key in rows.iter().map(row_key) {
                self.output
                    .environment
                    .transaction
                    .check(Check { key, class: ConflictClass::Read });
            }
            self.update_rows(&Vec::from_iter(rows.iter().map(|row| &row.key[suffix_start..])))?;
        }
        let has_rows = left < pass.rows;
        pass.contended.clear();
        pass.rows = (2 * pass.rows).min(STEP_ENTRIES);
        Ok(has_rows)
    }

    /// Brings the blocks up to date for the rows with these key suffixes.
    fn update_rows(&mut self, suffixes: &[&[u8]]) -> SqlResult<()> {
        let (environment, index) = (self.output.environment, self.index);
        let pending = list_prefix(&index, 0);
        let keys = suffixes.iter().flat_map(|suffix| {
            let pending = Bytes::from([&pending[..], suffix].concat());
            [pending, growing::removal_key(&index, suffix), growing::location_key(&index, suffix)]
        });
        let keys: Vec<Bytes> = keys.collect();
        // No earlier call of this step was for one of these rows, so the snapshot has their keys.
        let values = environment.multi_get_stored(&keys)?;
        let mut added = Vec::new();
        let mut outdated: BTreeMap<Location, Vec<&[u8]>> = BTreeMap::new();
        for (suffix, [entry, _, location]) in suffixes.iter().zip(values.as_chunks::<3>().0) {
            if let Some(entry) = entry {
                added.push(Entry::take(&mut &entry[..])?);
            }
            if let Some(location) = location {
                outdated.entry(Location::decode(location)?).or_default().push(suffix);
            }
        }
        for (key, _) in keys.into_iter().zip(&values).filter(|(_, value)| value.is_some()) {
            self.output.write(key, None)?;
        }
        environment
            .prefetch_rows(outdated.keys().map(|at| at.block_key(&index)).collect(), true)?;
        for (location, suffixes) in outdated {
            let key = location.block_key(&index);
            let block =
                environment.get_latest(&key)?.ok_or_else(|| corrupted("block is missing"))?;
            let mut kept = Entry::all(&block)?;
            let count = kept.len();
            kept.retain(|entry| !suffixes.contains(&entry.suffix));
            self.shrink_block(location.list, key, (count, block.len()), &kept)?;
        }
        let Some(first) = added.first() else { return Ok(()) };
        if self.lists.is_untrained() {
            self.set_centroid(0, Some(&point(self.lists.metric(), first.code)));
        }
        let nearest = growing::nearest_lists(&self.lists, &added);
        nearest.into_iter().zip(added).try_for_each(|(list, entry)| self.add(list, entry))
    }

    pub fn add(&mut self, list: u32, entry: Entry<'_>) -> SqlResult<()> {
        self.writer.add(list, entry, &mut |key, value| self.output.put(key, value))
    }

    pub fn flush(&mut self) -> SqlResult<()> {
        self.writer.flush(&mut |key, value| self.output.put(key, value))
    }

    /// Replaces a block, which has `size` entries and bytes, with some of its entries.
    pub fn shrink_block(
        &mut self,
        list: u32,
        key: Bytes,
        size: (usize, usize),
        kept: &[Entry<'_>],
    ) -> SqlResult<()> {
        self.writer.summary.shrink_block(list, size, kept);
        let block = Vec::from_iter(kept.iter().map(|entry| entry.bytes)).concat();
        self.output.write(key, (!block.is_empty()).then(|| block.into()))
    }

    /// Adds a list, moves its centroid, or removes it.
    pub fn set_centroid(&mut self, list: u32, centroid: Option<&[f32]>) {
        let lists = Arc::make_mut(&mut self.lists);
        match centroid {
            Some(centroid) => lists.set(list, centroid),
            None => lists.remove(list),
        }
        self.changed_lists.insert(list);
    }

    /// Reads the start of a range, with this step's writes.
    pub fn read(&self, range: (Bytes, Bytes), limit: usize) -> SqlResult<Vec<StoredRow>> {
        let request = ReadRequest { limit: Some(limit as u64), ..request(range) };
        let (mut cursor, mut rows) = (self.output.environment.scan_latest(request)?, Vec::new());
        while cursor.next_batch(&mut rows, limit).map_err(errors::from_read)? {}
        Ok(rows)
    }

    fn finish(mut self) -> SqlResult<()> {
        self.flush()?;
        for list in &self.changed_lists {
            let (key, value) = self.lists.row(&growing::lists_prefix(&self.index), *list);
            self.output.write(key, value)?;
        }
        if !self.changed_lists.is_empty() {
            self.output.write(growing::version_key(&self.index), Some(new_version()))?;
        }
        let (key, value) = (growing::summary_key(&self.index), Some(self.writer.summary.encode()));
        let write = Write { key, value, class: Some(ConflictClass::Exclusive) };
        self.output.environment.transaction.write(write)
    }
}
