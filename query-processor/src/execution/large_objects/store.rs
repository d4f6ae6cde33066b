//! The stored form of large objects. All of them are in one table, which has no descriptor.
//!
//! ```text
//!  prefix ‖ database ‖ 0 ‖ oid          the header: owner, privileges, comment and length
//!  prefix ‖ database ‖ 1 ‖ oid ‖ page   up to 2,048 bytes; missing bytes read as zeros
//!  prefix ‖ database ‖ 2 ‖ oid          a copy of the comment, for `pg_description`
//! ```
//!
//! Every change of an object locks and writes its header, so the other rows need no conflict check.
//! The table's id is in the range of user tables. Its rows therefore spill, are staged by large
//! transactions, and reach backups and standbys as other rows do.

use bytes::Bytes;
use catalog::large_objects::{LARGE_OBJECT_CATALOG, LargeObject, undefined_large_object};
use executor::Environment;
use executor::environment::{ReadRequest, ReplacedRows};
use executor::locking::{Mode, OnDuplicate, find_unique, lock_key, outdated};
use functions::EvalContext;
use protocol::key::{FIRST_SPREAD_TABLE, PREFIX_BYTES, PRIMARY_INDEX, prefix, prefix_end};
use protocol::storage::{Direction, SnapshotPin, StoredRow};
use protocol::threshold::Threshold;
use protocol::transaction::{Check, ConflictClass, Write};
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};
use types::{Datum, Oid, Row, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::transaction::read_view::{ReadView, View};

/// The id of the table. No relation can get it, because it is built from a system OID.
pub const LARGE_OBJECT_TABLE: TableId = TableId(FIRST_SPREAD_TABLE | LARGE_OBJECT_CATALOG);
/// The size of a page, as in PostgreSQL.
const PAGE_BYTES: u64 = 2_048;
/// The greatest length of an object, as in PostgreSQL.
pub const MAXIMUM_LENGTH: u64 = i32::MAX as u64 * PAGE_BYTES;
/// The rows that a scan reads at a time.
const BATCH_ROWS: Threshold = Threshold::new(256, 1..=8);

const HEADER: u8 = 0;
const PAGE: u8 = 1;
const COMMENT: u8 = 2;
/// The position in a key of the byte that tells the kind of row.
const KIND_POSITION: usize = PREFIX_BYTES + size_of::<Oid>();
/// The first byte of a stored header.
const HEADER_FORMAT: u8 = 1;

const COUNTER_BITS: u32 = 24;

/// The order of the fields is part of the stored format.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Header {
    pub object: LargeObject,
    pub length: u64,
    /// The low [`COUNTER_BITS`] count the writes, so that a conflict check that compares stored
    /// values notices a change of the pages alone. The others are random, and tell the object from
    /// another that has had its OID.
    stamp: u64,
}

fn corrupt() -> SqlError {
    SqlError::new(sqlstate::DATA_CORRUPTED, "a row of a large object is corrupt")
}

impl Header {
    fn identity(&self) -> u64 {
        self.stamp >> COUNTER_BITS
    }

    fn has_access_of(&self, other: &Header) -> bool {
        (self.identity(), self.object.owner, &self.object.grants)
            == (other.identity(), other.object.owner, &other.object.grants)
    }

    fn encode(&self) -> Bytes {
        postcard::serialize_with_flavor(self, vec![HEADER_FORMAT])
            .expect("a vector has no size limit")
            .into()
    }

    fn decode(value: &[u8]) -> SqlResult<Header> {
        let body = value.strip_prefix(&[HEADER_FORMAT]).ok_or_else(corrupt)?;
        postcard::from_bytes(body).map_err(|_| corrupt())
    }
}

/// The number at `index` among those that follow the kind of row in `key`: 0 is the OID, and 1 is
/// the page.
fn number_in(key: &[u8], index: usize) -> SqlResult<u32> {
    let bytes = key.get(KIND_POSITION + 1 + 4 * index..).and_then(<[u8]>::first_chunk::<4>);
    bytes.map(|bytes| u32::from_be_bytes(*bytes)).ok_or_else(corrupt)
}

/// The OID of the large object that has the page with this key.
pub fn object_of_page(key: &[u8]) -> Option<Oid> {
    let is_page = key.starts_with(&prefix(LARGE_OBJECT_TABLE, PRIMARY_INDEX))
        && key.get(KIND_POSITION) == Some(&PAGE);
    number_in(key, 0).ok().filter(|_| is_page)
}

fn database_prefix(database: Oid) -> Vec<u8> {
    [&prefix(LARGE_OBJECT_TABLE, PRIMARY_INDEX)[..], &database.to_be_bytes()].concat()
}

/// The key prefix of a database's headers.
pub fn header_prefix(database: Oid) -> Vec<u8> {
    [database_prefix(database), vec![HEADER]].concat()
}

/// The key prefixes of the other rows of the object that has this header.
pub fn prefixes_of_object(key: &[u8], header: &[u8]) -> SqlResult<Vec<Vec<u8>>> {
    let has_comment = Header::decode(header)?.object.comment.is_some();
    let of_kind = |kind| [&key[..KIND_POSITION], &[kind], &key[KIND_POSITION + 1..]].concat();
    Ok([PAGE].into_iter().chain(has_comment.then_some(COMMENT)).map(of_kind).collect())
}

/// The state of all large objects at one point of a transaction.
pub struct Snapshot {
    own_writes: ReadView,
    tau: Timestamp,
    /// Keeps `tau` readable after the transaction has moved to a later snapshot.
    _pin: SnapshotPin,
}

impl Snapshot {
    pub fn take(environment: &StatementEnvironment) -> Snapshot {
        let _caller = environment.transaction.suspend_statement();
        let own_writes = ReadView::open(&environment.transaction);
        // Use the latest snapshot, not the statement's. A write after a lock wait is based on it.
        let tau = environment.transaction.tau_start();
        Snapshot { own_writes, tau, _pin: environment.services.storage.pin_snapshot(tau) }
    }

    fn view(&self) -> View<'_> {
        View { cursor: Some(&self.own_writes), snapshot: self.tau }
    }
}

/// The large objects of one database, as a statement's transaction sees them.
#[derive(Clone, Copy)]
pub struct Store<'a> {
    environment: &'a StatementEnvironment,
    database: Oid,
    /// If this is `None`, reads see the latest state, including the running statement's writes.
    snapshot: Option<&'a Snapshot>,
}

impl<'a> Store<'a> {
    pub fn new(environment: &'a StatementEnvironment) -> Store<'a> {
        Store::of_database(environment, environment.catalog.database)
    }

    pub fn of_database(environment: &'a StatementEnvironment, database: Oid) -> Store<'a> {
        Store { environment, database, snapshot: None }
    }

    pub fn at(self, snapshot: Option<&'a Snapshot>) -> Store<'a> {
        Store { snapshot, ..self }
    }

    fn database_prefix(&self) -> Vec<u8> {
        database_prefix(self.database)
    }

    /// The key of a row, or a prefix of keys if `numbers` is incomplete.
    fn key(&self, kind: u8, numbers: &[u32]) -> Bytes {
        let mut key = self.database_prefix();
        key.push(kind);
        key.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
        key.into()
    }

    fn get(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        match self.snapshot {
            Some(snapshot) => self.environment.transaction.get_in(snapshot.view(), key),
            None => self.environment.transaction.get_latest(key),
        }
    }

    /// Visits the rows from the key `start` to the last key that begins with `last`.
    fn scan(
        &self,
        (start, last): (&[u8], &[u8]),
        mut visit: impl FnMut(StoredRow) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let request = ReadRequest {
            start: Bytes::copy_from_slice(start),
            end: prefix_end(last).expect("the prefix is not all 0xFF").into(),
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        };
        let transaction = &self.environment.transaction;
        let mut cursor = match self.snapshot {
            Some(snapshot) => transaction.scan_in(snapshot.view(), request, false)?,
            None => transaction.scan(request, true)?,
        };
        loop {
            let mut rows = Vec::new();
            let more = cursor.next_batch(&mut rows, BATCH_ROWS.get()).map_err(errors::from_read)?;
            rows.into_iter().try_for_each(&mut visit)?;
            if !more {
                return Ok(());
            }
            limits::check();
            EvalContext::check_interrupts(self.environment)?;
        }
    }

    /// Converts the rows of one kind, either of all objects or of the object `only`.
    fn collect<T>(
        &self,
        kind: u8,
        only: Option<Oid>,
        convert: impl Fn(&StoredRow) -> SqlResult<T>,
    ) -> SqlResult<Vec<T>> {
        let (start, mut found) = (self.key(kind, only.as_slice()), Vec::new());
        self.scan((&start, &start), |row| convert(&row).map(|one| found.push(one)))?;
        Ok(found)
    }

    fn put(&self, key: Bytes, value: Option<Bytes>) -> SqlResult<()> {
        let class = (key[KIND_POSITION] == HEADER).then_some(ConflictClass::Exclusive);
        self.environment.write(Write { key, value, class })
    }

    fn put_header(&self, header: Header) -> SqlResult<()> {
        let count = header.stamp.wrapping_add(1) % (1 << COUNTER_BITS);
        let header = Header { stamp: header.identity() << COUNTER_BITS | count, ..header };
        self.put(self.key(HEADER, &[header.object.oid]), Some(header.encode()))
    }

    /// The objects that the transaction sees, with their present owners and privileges.
    pub fn objects(&self, only: Option<Oid>) -> SqlResult<Vec<LargeObject>> {
        let mut headers = self.collect(HEADER, only, |row| Header::decode(&row.value))?;
        for batch in headers.chunks_mut(BATCH_ROWS.get()) {
            limits::check();
            self.apply_present_access(batch)?;
        }
        Ok(headers.into_iter().map(|header| header.object).collect())
    }

    /// Replaces the owners and privileges of the transaction's snapshot with the newest ones, as the
    /// catalog does for other objects. The transaction's own changes of them are kept.
    pub fn apply_present_access(&self, headers: &mut [Header]) -> SqlResult<()> {
        let storage = &self.environment.services.storage;
        let (snapshot, newest) = (self.environment.transaction.tau_start(), storage.watermark());
        if newest <= snapshot {
            return Ok(());
        }
        let keys: Vec<Bytes> =
            headers.iter().map(|one| self.key(HEADER, &[one.object.oid])).collect();
        let found = storage.multi_get(&keys, newest).map_err(errors::from_read)?;
        let decode = |value: Option<Bytes>| value.as_deref().map(Header::decode).transpose();
        for ((header, key), present) in headers.iter_mut().zip(&keys).zip(found) {
            let present = decode(present)?.filter(|one| one.identity() == header.identity());
            if present.as_ref().is_some_and(|present| present.has_access_of(header)) {
                continue;
            }
            let stored = decode(storage.get(key, snapshot).map_err(errors::from_read)?)?;
            if !stored.is_some_and(|stored| stored.has_access_of(header)) {
                continue;
            }
            match present {
                Some(Header { object, .. }) => {
                    (header.object.owner, header.object.grants) = (object.owner, object.grants);
                }
                // The past of a deleted object is left to its owner.
                None if self.environment.transaction.is_past() => header.object.grants = None,
                None => {}
            }
        }
        Ok(())
    }

    pub fn comments(&self, only: Option<Oid>) -> SqlResult<Vec<(Oid, String)>> {
        self.collect(COMMENT, only, |row| {
            let comment = String::from_utf8(row.value.to_vec()).map_err(|_| corrupt())?;
            Ok((number_in(&row.key, 0)?, comment))
        })
    }

    /// The rows of `pg_largeobject`.
    pub fn pages(&self, only: Option<Oid>) -> SqlResult<Vec<Row>> {
        self.collect(PAGE, only, |row| {
            let (oid, page) = (number_in(&row.key, 0)?, number_in(&row.key, 1)?);
            Ok(vec![Datum::Oid(oid), Datum::Int4(page as i32), Datum::Bytea(row.value[..].into())])
        })
    }

    pub fn header(&self, oid: Oid) -> SqlResult<Header> {
        let value = self.get(&self.key(HEADER, &[oid]))?;
        Header::decode(&value.ok_or_else(|| undefined_large_object(oid))?)
    }

    /// Reads a header in order to change the object. In locking mode, this waits for the object's
    /// other writers.
    pub fn lock(&self, oid: Oid) -> SqlResult<Header> {
        lock_key(self.environment, &self.key(HEADER, &[oid]), Mode::Update)?;
        self.header(oid)
    }

    /// Reads `count` bytes at `offset`. The range must end within the object.
    pub fn read(&self, oid: Oid, offset: u64, count: usize) -> SqlResult<Vec<u8>> {
        if count == 0 {
            return Ok(Vec::new());
        }
        limits::reserve(count);
        let (mut data, end) = (vec![0; count], offset + count as u64);
        let key = |position: u64| self.key(PAGE, &[oid, (position / PAGE_BYTES) as u32]);
        self.scan((&key(offset), &key(end - 1)), |row| {
            let page_start = u64::from(number_in(&row.key, 1)?) * PAGE_BYTES;
            let (from, to) = (page_start.max(offset), end.min(page_start + row.value.len() as u64));
            if from < to {
                let source = &row.value[(from - page_start) as usize..(to - page_start) as usize];
                data[(from - offset) as usize..(to - offset) as usize].copy_from_slice(source);
            }
            Ok(())
        })?;
        Ok(data)
    }

    /// Creates an empty object. Returns `false` if the OID is taken.
    pub fn create(&self, oid: Oid, owner: Oid) -> SqlResult<bool> {
        if find_unique(self.environment, &self.key(HEADER, &[oid]), OnDuplicate::Fail)?.is_some() {
            return Ok(false);
        }
        self.depend_on_role(owner);
        let object = LargeObject { oid, owner, grants: None, comment: None };
        self.put_header(Header { object, length: 0, stamp: rand::random() })?;
        Ok(true)
    }

    /// Makes the transaction conflict with a concurrent DROP ROLE.
    fn depend_on_role(&self, role: Oid) {
        if role >= types::oid::FIRST_USER_OID {
            let (key, class) = (catalog::descriptor_key(role), ConflictClass::KeyShare);
            self.environment.transaction.check(Check { key, class });
        }
    }

    /// Writes `data` at `offset`. `header` comes from [`Store::lock`].
    pub fn write(&self, header: Header, offset: u64, data: &[u8]) -> SqlResult<()> {
        if data.is_empty() {
            return Ok(());
        }
        let (mut position, mut rest) = (offset, data);
        while !rest.is_empty() {
            limits::check();
            let (page, within) = (position / PAGE_BYTES, (position % PAGE_BYTES) as usize);
            let piece;
            (piece, rest) = rest.split_at(rest.len().min(PAGE_BYTES as usize - within));
            let key = self.key(PAGE, &[header.object.oid, page as u32]);
            let mut bytes = Vec::new();
            if piece.len() < PAGE_BYTES as usize && page * PAGE_BYTES < header.length {
                bytes.extend_from_slice(&self.get(&key)?.unwrap_or_default());
            }
            let end = within + piece.len();
            bytes.resize(bytes.len().max(end), 0);
            bytes[within..end].copy_from_slice(piece);
            self.put(key, Some(bytes.into()))?;
            position += piece.len() as u64;
        }
        self.put_header(Header { length: header.length.max(position), ..header })
    }

    /// Shortens the object, or extends it with zeros. `header` comes from [`Store::lock`].
    pub fn truncate(&self, header: Header, length: u64) -> SqlResult<()> {
        let (oid, last) = (header.object.oid, (length / PAGE_BYTES) as u32);
        let key = self.key(PAGE, &[oid, last]);
        let mut bytes = self.get(&key)?.unwrap_or_default().to_vec();
        bytes.resize((length % PAGE_BYTES) as usize, 0);
        self.delete_pages(oid, last)?;
        if !bytes.is_empty() {
            self.put(key, Some(bytes.into()))?;
        }
        self.put_header(Header { length, ..header })
    }

    fn remove(&self, row: StoredRow) -> SqlResult<()> {
        self.environment.transaction.note_replaced(ReplacedRows::one(row.value.len()));
        self.put(row.key, None)
    }

    fn delete_pages(&self, oid: Oid, first: u32) -> SqlResult<()> {
        let (start, all) = (self.key(PAGE, &[oid, first]), self.key(PAGE, &[oid]));
        self.scan((&start, &all), |row| self.remove(row))
    }

    /// Deletes an object that the transaction has locked.
    pub fn delete(&self, object: &LargeObject) -> SqlResult<()> {
        match self.delete_pages(object.oid, 0) {
            // A bad block hides which pages there are.
            Err(error) if error.sqlstate() == sqlstate::DATA_CORRUPTED => {
                for page in 0..self.header(object.oid)?.length.div_ceil(PAGE_BYTES) {
                    limits::check();
                    self.put(self.key(PAGE, &[object.oid, page as u32]), None)?;
                }
            }
            deleted => deleted?,
        }
        if object.comment.is_some() {
            self.put(self.key(COMMENT, &[object.oid]), None)?;
        }
        self.put(self.key(HEADER, &[object.oid]), None)
    }

    /// Applies the result of DDL, which computed `new` from `old`. `None` deletes the object.
    pub fn alter(&self, old: &LargeObject, new: Option<&LargeObject>) -> SqlResult<()> {
        let _caller = self.environment.transaction.suspend_statement();
        let header = self.lock(old.oid)?;
        if header.object != *old {
            return Err(outdated());
        }
        let Some(new) = new else { return self.delete(old) };
        if new.comment != old.comment {
            self.put(self.key(COMMENT, &[old.oid]), new.comment.clone().map(Bytes::from))?;
        }
        if new.owner != old.owner {
            self.depend_on_role(new.owner);
        }
        self.put_header(Header { object: new.clone(), ..header })
    }

    /// Copies all objects to a new database.
    pub fn copy_to(&self, database: Oid) -> SqlResult<()> {
        let (from, to) = (self.database_prefix(), Store { database, ..*self }.database_prefix());
        self.scan((&from, &from), |row| {
            self.put([&to[..], &row.key[from.len()..]].concat().into(), Some(row.value))
        })
    }

    /// Deletes all objects of a dropped database.
    pub fn delete_all(&self) -> SqlResult<()> {
        let all = self.database_prefix();
        self.scan((&all, &all), |row| self.remove(row))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_object_table_and_header_format_are_pinned() {
        assert_eq!(LARGE_OBJECT_TABLE, TableId(0x2000_0A35));
        let object = LargeObject { oid: 7, owner: 10, grants: None, comment: Some("a".to_owned()) };
        let header = Header { object, length: 3, stamp: 9 };
        assert_eq!(header.encode()[..], [1, 7, 10, 0, 1, 1, b'a', 3, 9]);
        assert_eq!(Header::decode(&header.encode()).ok(), Some(header));
        assert!(Header::decode(&[2, 7, 10, 0, 0, 3, 9]).is_err());
    }
}
