//! The rows of `REPLAY_TABLE`. They are replicated and archived like the rows that they describe.
//!
//! | key after the prefix | value |
//! | --- | --- |
//! | 1, commit id (16) | [`Record`] |
//! | 2, hash of a key (8) | [`Mark`]: hash (8) of the failover and of the value that a replay wrote |
//! | 3, table id (4), bucket (2) | epoch (8) in which a row of the bucket was [deleted](super::deletions) |
//! | 3, table id (4) | the same, for all buckets |

use bytes::Bytes;
use change_feed::lineage::Failover;
use md5::{Digest, Md5};
use protocol::key::{PRIMARY_INDEX, REPLAY_TABLE, prefix};
use protocol::transaction::{ConflictClass, Write};
use protocol::{TableId, TransactionId};
use serde::{Deserialize, Serialize};
use types::{SqlError, SqlResult, sqlstate};

use crate::transaction::Transaction;

const RECORD: u8 = 1;
const MARK: u8 = 2;
const DELETION: u8 = 3;

fn key(tag: u8, rest: &[u8]) -> Bytes {
    [&prefix(REPLAY_TABLE, PRIMARY_INDEX)[..], &[tag], rest].concat().into()
}

fn hash(parts: &[&[u8]]) -> [u8; 8] {
    let mut hasher = Md5::new();
    parts.iter().for_each(|part| hasher.update(part));
    *hasher.finalize().first_chunk().expect("a digest has 16 bytes")
}

fn mark_key(written_key: &[u8]) -> Bytes {
    key(MARK, &hash(&[written_key]))
}

/// The key that stands for all rows of `table`, and is the prefix of the keys of its buckets.
pub fn table_deletion_key(table: TableId) -> Bytes {
    key(DELETION, &table.0.to_be_bytes())
}

/// The key of the bucket of `row`, which is one of 65,536 in its table.
pub fn bucket_key(table: TableId, row: &[u8]) -> Bytes {
    [&table_deletion_key(table)[..], &hash(&[row])[..2]].concat().into()
}

/// What has become of a lost commit. One that is set aside has no record, so each run tries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// `stamp` is the version stamp (`xmin`) in the rows that the replay wrote.
    Applied { stamp: u32 },
    /// The operator has decided against the commit.
    Skipped,
    /// The operator allows the commit to replace newer writes.
    Overwrites,
}

impl Record {
    pub fn is_due(record: Option<Record>) -> bool {
        match record {
            Some(Record::Applied { .. } | Record::Skipped) => false,
            Some(Record::Overwrites) | None => true,
        }
    }

    pub fn read(transaction: &Transaction, commit: TransactionId) -> SqlResult<Option<Record>> {
        let row = transaction.get(&key(RECORD, commit.0.as_bytes()))?;
        row.map(|row| postcard::from_bytes(&row)).transpose().map_err(|_| {
            let message = format!("the record of lost commit {commit} is invalid");
            SqlError::new(sqlstate::DATA_CORRUPTED, message)
        })
    }

    pub fn write(self, transaction: &Transaction, commit: TransactionId) -> SqlResult<()> {
        transaction.write(Write {
            key: key(RECORD, commit.0.as_bytes()),
            value: Some(postcard::to_vec(&self).expect("plain data").into()),
            class: Some(ConflictClass::Exclusive),
        })
    }
}

/// Says that a replay wrote a value, where no version stamp can.
pub struct Mark {
    key: Bytes,
    value: [u8; 8],
}

impl Mark {
    pub fn new(failover: Failover, written_key: &[u8], value: &[u8]) -> Mark {
        Mark { key: mark_key(written_key), value: hash(&[&failover.encode(), value]) }
    }

    /// Says that a replay created the storage of a table.
    pub fn of_table(failover: Failover, table: TableId) -> Mark {
        Mark::new(failover, &table.0.to_be_bytes(), &[])
    }

    pub fn exists(&self, transaction: &Transaction) -> SqlResult<bool> {
        Ok(transaction.get(&self.key)?.is_some_and(|stored| stored[..] == self.value))
    }

    /// Removes the mark of `written_key`, if it has one.
    pub fn remove(transaction: &Transaction, written_key: &[u8]) -> SqlResult<()> {
        let key = mark_key(written_key);
        match transaction.get(&key)? {
            Some(_) => transaction.write(Write { key, value: None, class: None }),
            None => Ok(()),
        }
    }

    /// The marked key is written too, so the mark needs no conflict check of its own.
    pub fn write(self, transaction: &Transaction) -> SqlResult<()> {
        let value = Some(Bytes::copy_from_slice(&self.value));
        transaction.write(Write { key: self.key, value, class: None })
    }
}
