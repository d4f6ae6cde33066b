//! The keys and ranges that a READ COMMITTED transaction has written, locked or guarded against
//! concurrent writes, oldest first. Each is recorded with the timestamp from which COMMIT must
//! check it for conflicts.
//!
//! A large transaction spills its older records to a temporary file. Lookups do not search that
//! file, so a spilled key that is written or locked again gets a second record.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, Gap, RangeCheck};
use serde::{Deserialize, Serialize};
use spill::{FileOwner, TemporaryFile};
use types::SqlResult;

/// When the records in memory exceed either limit, the older half is spilled to disk. The newer
/// half stays in memory, so that a statement that locks a row and then writes it still finds the
/// record of the lock.
const MEMORY_RECORDS: Threshold = Threshold::new(200_000, 16..=64);
const MEMORY_KEY_BYTES: usize = 8 << 20;

#[derive(Serialize, Deserialize)]
pub enum Subject {
    Key(Bytes, ConflictClass),
    Range(RangeCheck),
    Gap(Box<Gap>),
}

impl Subject {
    fn key_bytes(&self) -> usize {
        match self {
            Subject::Key(key, _) => key.len(),
            Subject::Range(range) => range.start.len() + range.end.len(),
            Subject::Gap(gap) => gap.floor.len() + gap.range.start.len() + gap.range.end.len(),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct Record {
    pub subject: Subject,
    pub since: Timestamp,
    /// The position of the same key's previous record.
    #[serde(skip)]
    previous: Option<usize>,
}

impl Record {
    /// A record that is not stored in [`Records`].
    pub fn detached(subject: Subject, since: Timestamp) -> Record {
        Record { subject, since, previous: None }
    }
}

/// A group of records that were written to the temporary file together.
struct Part {
    first: usize,
    /// The number of records in this part of the file that are still valid. A rollback lowers this
    /// count without changing the file.
    count: usize,
    oldest: Timestamp,
    offset: u64,
    bytes: usize,
}

#[derive(Default)]
pub struct Records {
    memory: Vec<Record>,
    /// For each key, the position of its newest record in memory. That record also has the key's
    /// strongest conflict class.
    keys: HashMap<Bytes, usize>,
    key_bytes: usize,
    parts: Vec<Part>,
    file: Option<TemporaryFile>,
}

impl Records {
    /// The position of the first record in memory.
    fn spilled(&self) -> usize {
        self.parts.last().map_or(0, |last| last.first + last.count)
    }

    /// The position of the next record.
    pub fn end(&self) -> usize {
        self.spilled() + self.memory.len()
    }

    pub fn in_memory(&self) -> &[Record] {
        &self.memory
    }

    /// The records from position `start` on. `None` if some of them were spilled.
    pub fn in_memory_from(&self, start: usize) -> Option<&[Record]> {
        Some(self.memory.get(start.checked_sub(self.spilled())?..).unwrap_or_default())
    }

    /// The strongest conflict class with which `key` was written or locked, and the timestamp from
    /// which the key must be validated. Only the records in memory are considered.
    pub fn strongest(&self, key: &Bytes) -> Option<(ConflictClass, Timestamp)> {
        let record = &self.memory[self.keys.get(key)? - self.spilled()];
        let Subject::Key(_, class) = &record.subject else { return None };
        Some((*class, record.since))
    }

    pub fn push(&mut self, subject: Subject, since: Timestamp) {
        let (position, mut previous) = (self.end(), None);
        if let Subject::Key(key, _) = &subject {
            previous = self.keys.insert(key.clone(), position);
        }
        self.key_bytes += subject.key_bytes();
        self.memory.push(Record { subject, since, previous });
    }

    /// Forgets the records from position `end` on.
    pub fn truncate(&mut self, end: usize) {
        let spilled = self.spilled();
        let kept = end.saturating_sub(spilled).min(self.memory.len());
        for record in self.memory.drain(kept..).rev() {
            self.key_bytes -= record.subject.key_bytes();
            let Subject::Key(key, _) = record.subject else { continue };
            match record.previous.filter(|previous| *previous >= spilled) {
                Some(previous) => self.keys.insert(key, previous),
                None => self.keys.remove(&key),
            };
        }
        self.parts.retain(|part| part.first < end);
        match self.parts.last_mut() {
            Some(last) => last.count = last.count.min(end - last.first),
            None => self.file = None,
        }
    }

    pub fn spill_if_large(&mut self, directory: &Path) -> SqlResult<()> {
        match self.memory.len() > MEMORY_RECORDS.get() || self.key_bytes > MEMORY_KEY_BYTES {
            true => self.spill(directory, self.memory.len() / 2),
            false => Ok(()),
        }
    }

    /// Moves the oldest `count` in-memory records to the temporary file. If writing the file fails,
    /// the records stay in memory.
    fn spill(&mut self, directory: &Path, count: usize) -> SqlResult<()> {
        let (first, records) = (self.spilled(), &self.memory[..count]);
        let Some(oldest) = records.iter().map(|record| record.since).min() else { return Ok(()) };
        let encoded = postcard::to_vec(records).expect("plain data");
        let file = match &mut self.file {
            Some(file) => file,
            absent @ None => {
                absent.insert(TemporaryFile::create(directory, FileOwner::Transaction)?)
            }
        };
        let offset = file.append(&encoded)?;
        self.parts.push(Part { first, count, oldest, offset, bytes: encoded.len() });
        self.key_bytes -=
            self.memory.drain(..count).map(|record| record.subject.key_bytes()).sum::<usize>();
        self.keys.retain(|_, position| *position >= first + count);
        Ok(())
    }

    /// An upper bound on the number of records with a timestamp below `tau`. If a batch in the
    /// spill file has any such record, all its records are counted.
    pub fn count_before(&self, tau: Timestamp) -> usize {
        let spilled = self.parts.iter().filter(|part| part.oldest < tau).map(|part| part.count);
        spilled.sum::<usize>() + self.memory.iter().filter(|record| record.since < tau).count()
    }

    /// Reads spilled batches of records from disk, one at a time. Skips the batches that have no
    /// timestamp below `tau`.
    pub fn spilled_before(&self, tau: Timestamp) -> impl Iterator<Item = SqlResult<Vec<Record>>> {
        let parts = self.parts.iter().filter(move |part| part.oldest < tau);
        parts.map(|part| self.read(part))
    }

    fn read(&self, part: &Part) -> SqlResult<Vec<Record>> {
        let mut encoded = vec![0; part.bytes];
        let file = self.file.as_ref().expect("the part was written to it");
        file.read_at(&mut encoded, part.offset)?;
        let mut records: Vec<Record> = postcard::from_bytes(&encoded)
            .map_err(|error| file.read_error(&io::Error::other(error.to_string())))?;
        records.truncate(part.count);
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// The records are compared with a plain list after random appends, spills to disk and
    /// truncations.
    #[test]
    fn read_timestamp_records_survive_spills_and_partial_rollbacks() {
        let (directory, mut random) = (std::env::temp_dir(), StdRng::seed_from_u64(1));
        let (mut records, mut expected) = (Records::default(), Vec::<(Bytes, Timestamp)>::new());
        for step in 0..1_000 {
            let key = Bytes::from(vec![random.random_range(0..8u8)]);
            match random.random_range(0..10) {
                0 => {
                    expected.truncate(expected.len().saturating_sub(random.random_range(0..14)));
                    records.truncate(expected.len());
                }
                1 => records.spill(&directory, records.memory.len() / 2).expect("written"),
                _ => {
                    let subject = Subject::Key(key.clone(), ConflictClass::Exclusive);
                    records.push(subject, Timestamp(step));
                    expected.push((key.clone(), Timestamp(step)));
                }
            }
            assert_eq!(records.end(), expected.len());
            let newest = expected[records.spilled()..].iter().rfind(|(known, _)| *known == key);
            assert_eq!(records.strongest(&key).map(|found| found.1), newest.map(|found| found.1));
            assert_eq!(records.key_bytes, records.memory.len());
        }
        let parts = records.spilled_before(Timestamp::MAX).map(|part| part.expect("read"));
        let spilled: Vec<Record> = parts.flatten().collect();
        assert!(spilled.len() > 50);
        let found = spilled.iter().chain(records.in_memory()).map(|record| {
            let Subject::Key(key, _) = &record.subject else { panic!("only keys were recorded") };
            (key.clone(), record.since)
        });
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
