//! Finds substitutes for the catalog rows of a bad block.
//!
//! The names and the remaining relations show which descriptors are lost. Each gets a row that cannot be
//! decoded, so the catalog hides what depends on it, and no table's rows count as garbage.

use std::collections::BTreeSet;

use bytes::Bytes;
use catalog::databases::{database_of, key_in};
use catalog::{BOOTSTRAP_DATABASE, BOOTSTRAP_ROLE, Descriptor, descriptor_key, needs};
use protocol::TableId;
use protocol::key::{DESCRIPTOR_TABLE, NAME_TABLE, PRIMARY_INDEX, prefix, prefix_end};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest, StoredRow};
use types::Oid;
use types::oid::FIRST_USER_OID;

/// No descriptor has this version.
const UNDECODABLE: Bytes = Bytes::from_static(&[u8::MAX]);
const BATCH_ROWS: usize = 1_024;

fn read(storage: &dyn ReadStorage, table: TableId) -> Result<Vec<StoredRow>, ReadError> {
    let start = prefix(table, PRIMARY_INDEX);
    let request = ScanRequest {
        start: Bytes::copy_from_slice(&start),
        end: prefix_end(&start).expect("not the last table").into(),
        tau: storage.watermark(),
        direction: Direction::Ascending,
        filter: None,
        limit: None,
    };
    let (mut cursor, mut rows) = (storage.scan(request)?, Vec::new());
    while cursor.next_batch(&mut rows, BATCH_ROWS)? {}
    Ok(rows)
}

/// Whether the role and the database that a first session needs can be read.
pub fn allows_login(storage: &dyn ReadStorage) -> bool {
    let is_readable = |oid: &Oid| storage.get(&descriptor_key(*oid), storage.watermark()).is_ok();
    [BOOTSTRAP_ROLE, BOOTSTRAP_DATABASE].iter().all(is_readable)
}

/// The rows to store in the place of lost descriptors. In `storage`, the lost rows must read as absent, and
/// `was_lost` says which keys those are.
pub fn substitutes(
    storage: &dyn ReadStorage,
    was_lost: impl Fn(&[u8]) -> bool,
) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
    let key_of = |database: Oid, oid: Oid| key_in(database, descriptor_key(oid));
    let mut lost = BTreeSet::new();
    for StoredRow { key, value } in read(storage, NAME_TABLE)? {
        let oid = <[u8; 4]>::try_from(&value[..]).map(Oid::from_be_bytes);
        lost.extend(oid.map(|oid| key_of(database_of(&key), oid)));
    }
    let descriptors = read(storage, DESCRIPTOR_TABLE)?;
    for StoredRow { key, value } in &descriptors {
        match Descriptor::decode(value) {
            Some(Descriptor::Relation(relation)) => {
                let needed = needs(&relation).filter(|oid| *oid >= FIRST_USER_OID);
                lost.extend(needed.map(|oid| key_of(database_of(key), oid)));
            }
            // Stands for the last objects of the database, whose names are often in the same block.
            Some(Descriptor::Database(database)) => {
                lost.insert(key_of(database.oid, Oid::MAX));
            }
            Some(_) | None => {}
        }
    }
    let is_absent = |key: &Bytes| descriptors.binary_search_by(|row| row.key.cmp(key)).is_err();
    lost.retain(|key| was_lost(key) && is_absent(key));
    Ok(lost.into_iter().map(|key| (key, UNDECODABLE)).collect())
}
