//! Merges adjacent runs into one, in key order and in steps of about one file.
//!
//! The output is a run directly above the inputs. Each step adds its files to that run, and removes
//! the input files that it has read to their end. So a merge of any size needs room for only one
//! file per run, and can be given up after any step.
//!
//! An input file that is partly read stays in the tree, where the output hides the part that was
//! read. A tombstone that hides an entry is therefore copied, even into the oldest run. The next
//! merge finds that it hides nothing, and drops it.
//!
//! A large value has a file of its own, which is kept or dropped unread. A merge would otherwise have such
//! a value of each input in memory.
//!
//! A merge for garbage takes one [`KeySpan`] of the older runs. Its first steps [split](super::split) the files
//! at the span's ends. After its last step no input has a key of the span, so the output joins the oldest run.
//! It also drops the entries that the newer runs hide, without rewriting those runs. That is safe because
//! they are durable, and keep each of their keys until they are merged with the oldest run.

use std::collections::{HashSet, VecDeque};

use lsm_tree::table::Scanner;
use lsm_tree::{CompressionType, InternalValue, Table, TableId};

use super::garbage::{KeySpan, tombstone_bytes};
use super::output::{Layout, Output};
use super::salvage::in_file;
use super::split::split_one;
use super::store::Store;
use super::tree::{Run, file_bytes, first_key, has_key, has_one_entry, last_key};
use super::{identity, translate};
use crate::engine::EngineError;

/// A step also ends when it has read this many times the size of a file.
const READ_FILES_PER_STEP: u64 = 8;
/// A file that no other input overlaps is still rewritten if it is smaller than the size of new files
/// divided by this number, so that small files are joined, and those of a growing tree grow too.
const SMALL_FILE_DIVISOR: u64 = 4;
/// It is also rewritten if more than one in this many bytes belongs to a tombstone that may be dropped.
const BYTES_PER_TOMBSTONE_BYTE: u64 = 16;
/// Pages are compressed already, so a merge compresses its blocks only if more than one in this many input
/// bytes is in compressed blocks, as fjall writes them.
const COMPRESSED_SHARE_DIVISOR: u64 = 16;

/// The unread part of one run.
struct Input {
    files: VecDeque<Table>,
    /// The next entry of the first file, and the entries after it. `None` until that file is opened.
    reading: Option<(InternalValue, Scanner)>,
}

impl Input {
    fn next_key(&self) -> Option<&[u8]> {
        match &self.reading {
            Some((entry, _)) => Some(&entry.key.user_key),
            None => self.files.front().map(first_key),
        }
    }

    /// Takes the next file if it has only one value, of more than `large_bytes`, and adds it to `read`.
    fn take_large(&mut self, large_bytes: usize, read: &mut HashSet<TableId>) -> Option<Table> {
        let file = self.files.front().filter(|_| self.reading.is_none())?;
        let is_large = has_one_entry(file)
            && file.metadata.tombstone_count == 0
            && file_bytes(file) > large_bytes as u64;
        is_large.then(|| read.insert(file.id()))?;
        self.files.pop_front()
    }

    /// Takes the entry of [`Input::next_key`]. If it is the last of its file, adds that to `read`.
    fn take(&mut self, read: &mut HashSet<TableId>) -> lsm_tree::Result<InternalValue> {
        self.read_entry(read).map_err(|error| in_file(&self.files[0], error))
    }

    fn read_entry(&mut self, read: &mut HashSet<TableId>) -> lsm_tree::Result<InternalValue> {
        let (entry, mut rest) = match self.reading.take() {
            Some(reading) => reading,
            None => {
                identity::verify(&self.files[0])?;
                let mut entries = self.files[0].scan()?;
                (entries.next().ok_or(lsm_tree::Error::Unrecoverable)??, entries)
            }
        };
        match rest.next().transpose()? {
            Some(next) => self.reading = Some((next, rest)),
            None => read.extend(self.files.pop_front().map(|file| file.id())),
        }
        Ok(entry)
    }
}

pub(super) struct Merge {
    inputs: Vec<Input>,
    input_ids: Vec<u64>,
    output_id: u64,
    layout: Layout,
    /// A smaller file is rewritten.
    small_file_bytes: u64,
    /// Whether the inputs include the oldest run.
    pub is_deepest: bool,
    /// Whether the inputs are only the files of one span.
    pub is_partial: bool,
    /// That span, until the files are split at its ends. There are no inputs before.
    unsplit: Option<KeySpan>,
}

impl Merge {
    pub fn new(store: &Store, runs: &[Run], is_deepest: bool) -> Merge {
        let files = runs.iter().flat_map(|run| run.files.iter());
        let entries = files.clone().map(|file| file.metadata.item_count).sum();
        let compressed =
            files.filter(|file| file.metadata.data_block_compression != CompressionType::None);
        let bytes: u64 = runs.iter().map(|run| run.bytes).sum();
        // Compressed inputs stay compressed, because the merge might otherwise fill the disk.
        let is_compressed =
            compressed.map(file_bytes).sum::<u64>() > bytes / COMPRESSED_SHARE_DIVISOR;
        let layout = Layout { is_compressed, ..Layout::new(store, entries, bytes) };
        // Inputs that cannot fill one large file are not rewritten for its sake.
        let usual_bytes =
            if bytes < layout.file_bytes { store.options.file_bytes } else { layout.file_bytes };
        let input = |run: &Run| Input { files: run.files.iter().cloned().collect(), reading: None };
        Merge {
            inputs: runs.iter().map(input).collect(),
            input_ids: runs.iter().map(|run| run.id).collect(),
            output_id: store.new_id(),
            layout,
            small_file_bytes: usual_bytes / SMALL_FILE_DIVISOR,
            is_deepest,
            is_partial: false,
            unsplit: None,
        }
    }

    /// A merge of the keys in `span` of `runs`, which must be the last ones of the tree.
    pub fn of_span(store: &Store, runs: &[Run], span: KeySpan) -> Merge {
        let input_ids = runs.iter().map(|run| run.id).collect();
        Merge { input_ids, is_partial: true, unsplit: Some(span), ..Merge::new(store, &[], true) }
    }

    /// Whether `run` is an input or the output.
    pub fn involves(&self, run: &Run) -> bool {
        run.id == self.output_id || self.input_ids.contains(&run.id)
    }

    /// Writes about one file, of at most `room` bytes plus one entry. Returns whether there is more
    /// to do. After an error, the tree is unchanged and the merge must be dropped.
    pub fn step(&mut self, store: &Store, room: u64) -> Result<bool, EngineError> {
        if let Some(span) = self.unsplit.clone() {
            if split_one(store, &self.input_ids, &span.bounds())? {
                return Ok(true);
            }
            let mut runs = store.tree().runs.clone();
            runs.retain(|run| self.involves(run));
            runs.iter_mut().for_each(|run| run.retain(|file| span.contains(first_key(file))));
            *self = Merge { is_partial: true, ..Merge::new(store, &runs, true) };
        }
        let (read, written) = self.advance(store, room)?;
        let has_more = self.first_input().is_some();
        store.install(false, |runs| {
            self.replace(runs, &read, written);
            if self.is_partial && !has_more {
                self.join_oldest_run(runs);
            }
        })?;
        Ok(has_more)
    }

    /// Runs the whole merge of runs that are not part of the tree, and returns the output.
    pub fn finish_apart(mut self, store: &Store) -> Result<Run, EngineError> {
        let mut files = Vec::new();
        while self.first_input().is_some() {
            files.extend(self.advance(store, store.room_for_step()?)?.1);
        }
        Ok(Run::new(self.output_id, files))
    }

    /// Returns the input files that are no longer needed, and the next files of the output.
    fn advance(
        &mut self,
        store: &Store,
        room: u64,
    ) -> Result<(HashSet<TableId>, Vec<Table>), EngineError> {
        let most = self.layout.file_bytes.min(room);
        let mut output = Output::new(store, self.layout);
        let (mut read, mut read_bytes) = (HashSet::new(), 0);
        let (mut newer, large_bytes) = (Vec::new(), store.options.large_value_bytes);
        if self.is_partial {
            newer.extend(store.tree().runs.iter().take_while(|run| !self.involves(run)).cloned());
        }
        while output.bytes < most
            && read_bytes < READ_FILES_PER_STEP * self.layout.file_bytes
            && let Some(first) = self.first_input()
        {
            if let Some(file) = self.take_whole_file(first, &newer) {
                read.insert(file.id());
                output.adopt(file)?;
                continue;
            }
            if let Some(file) = self.inputs[first].take_large(large_bytes, &mut read) {
                read_bytes +=
                    self.drop_hidden(first_key(&file), large_bytes, &mut read)?.unwrap_or(0);
                if !has_key(&newer, first_key(&file)).map_err(translate)? {
                    output.adopt(file)?;
                }
                continue;
            }
            // Inputs are ordered from new to old, and so are the entries of one key in a file.
            let newest = self.inputs[first].take(&mut read).map_err(translate)?;
            let key = &newest.key.user_key[..];
            let hidden_bytes = self.drop_hidden(key, large_bytes, &mut read)?;
            read_bytes += (key.len() + newest.value.len()) as u64 + hidden_bytes.unwrap_or(0);
            let is_needed = hidden_bytes.is_some() || !self.is_deepest || !newest.is_tombstone();
            if is_needed && !has_key(&newer, key).map_err(translate)? {
                output.copy(newest)?;
            }
        }
        Ok((read, output.finish()?))
    }

    /// Takes the remaining entries of `key`. Returns the bytes that it has read, or `None` if there were no
    /// entries.
    fn drop_hidden(
        &mut self,
        key: &[u8],
        large_bytes: usize,
        read: &mut HashSet<TableId>,
    ) -> Result<Option<u64>, EngineError> {
        let mut read_bytes = None;
        for input in &mut self.inputs {
            while input.next_key() == Some(key) {
                let bytes = match input.take_large(large_bytes, read) {
                    Some(_) => 0,
                    None => key.len() + input.take(read).map_err(translate)?.value.len(),
                };
                *read_bytes.get_or_insert(0) += bytes as u64;
            }
        }
        Ok(read_bytes)
    }

    /// The newest of the inputs with the lowest next key.
    fn first_input(&self) -> Option<usize> {
        let keys = self.inputs.iter().zip(0..);
        keys.filter_map(|(input, index)| Some((input.next_key()?, index))).min().map(|min| min.1)
    }

    /// Takes the next file of the input `first`, if it can become part of the output as it is.
    fn take_whole_file(&mut self, first: usize, newer: &[Run]) -> Option<Table> {
        let input = &self.inputs[first];
        let file = input.files.front().filter(|_| input.reading.is_none())?;
        let mut others = self.inputs.iter().zip(0..).filter(|(_, index)| *index != first);
        let is_overlapped =
            others.any(|(other, _)| other.next_key().is_some_and(|key| key <= last_key(file)));
        let droppable_bytes = if self.is_deepest { tombstone_bytes(file) } else { 0 };
        if is_overlapped
            || newer.iter().any(|run| run.overlaps(file))
            || file_bytes(file) < self.small_file_bytes
            || droppable_bytes * BYTES_PER_TOMBSTONE_BYTE > file_bytes(file)
        {
            return None;
        }
        self.inputs[first].files.pop_front()
    }

    /// Moves the files of the finished output to the oldest run, so that the merge adds no run.
    fn join_oldest_run(&self, runs: &mut Vec<Run>) {
        let Some(top) = runs.iter().position(|run| run.id == self.output_id) else { return };
        if top + 1 == runs.len() {
            return;
        }
        let output = runs.remove(top);
        let oldest = runs.last_mut().expect("a run is below the output");
        let mut files = [&oldest.files[..], &output.files[..]].concat();
        files.sort_by(|left, right| first_key(left).cmp(first_key(right)));
        *oldest = Run::new(oldest.id, files);
    }

    /// Removes the files `read` from the inputs, and adds `written` to the output.
    fn replace(&self, runs: &mut Vec<Run>, read: &HashSet<TableId>, written: Vec<Table>) {
        let Some(top) = runs.iter().position(|run| self.involves(run)) else { return };
        let mut older = runs[top..].iter().skip_while(|run| self.involves(run)).peekable();
        assert!(
            !self.is_deepest || older.peek().is_none(),
            "only a merge into the oldest run drops tombstones"
        );
        assert!(!older.any(|run| self.involves(run)), "the runs of a merge are adjacent");
        if runs[top].id != self.output_id {
            runs.insert(top, Run::new(self.output_id, []));
        }
        runs[top] = Run::new(self.output_id, runs[top].files.iter().cloned().chain(written));
        for input in runs.iter_mut().filter(|run| self.input_ids.contains(&run.id)) {
            input.retain(|file| !read.contains(&file.id()));
        }
    }
}
