//! When a commit replaces catalog descriptors, this module also writes their old values to the
//! journal. After a failover, the former primary exports the commits that the new primary never
//! received. To do so, it needs the catalog as it was before those commits. It rebuilds that
//! catalog from the old values, even after storage has garbage collected the old versions.
//!
//! Each commit that replaces descriptors writes their old values to the same system row. Only the
//! copy in the journal is ever read. The row is neither replicated to standbys nor archived.

use bytes::Bytes;
use protocol::key::{DESCRIPTOR_TABLE, SystemIndex, table_of};
use protocol::run::RunWrite;
use protocol::storage::ReadStorage;
use protocol::transaction::{CommitRequest, DecidedTransaction, Write};

use crate::staged::inserts::standby_key;

/// The maximum total size of the old descriptor values that one commit writes to the journal.
/// Values beyond the limit are left out. The export of commits lost in a failover treats those
/// values as unknown.
const MAXIMUM_BYTES: usize = 1 << 20;

/// Descriptor keys with their values before the commit; `None` for a new object.
pub type Definitions = Vec<(Bytes, Option<Bytes>)>;

/// If `request` writes descriptors, returns a system row that holds their previous values. This
/// applies only in a cluster that has had a standby.
///
/// Descriptor writes are checked for conflicts, so if the request commits, the values read here are
/// exactly the ones that it replaces.
pub(crate) fn write_of(request: &CommitRequest, storage: &dyn ReadStorage) -> Option<Write> {
    let is_descriptor = |write: &RunWrite<'_>| table_of(write.key) == Some(DESCRIPTOR_TABLE);
    let mut written = request.writes.system_writes().filter(is_descriptor).peekable();
    written.peek()?;
    let (key, tau) = (SystemIndex::PreviousDefinitions.prefix(), storage.watermark());
    if !matches!(storage.get(&standby_key(), tau), Ok(Some(_)))
        || request.writes.system_writes().any(|write| write.key == key)
    {
        return None;
    }
    let mut bytes = 0;
    let definitions: Definitions = written
        .filter_map(|write| {
            Some((request.writes.share(write.key), storage.get(write.key, tau).ok()?))
        })
        .take_while(|(key, value)| {
            bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            bytes <= MAXIMUM_BYTES
        })
        .collect();
    let value = Some(postcard::to_vec(&definitions).expect("plain data").into());
    Some(Write { key: Bytes::copy_from_slice(&key), value, class: None })
}

pub fn read(commit: &DecidedTransaction) -> Definitions {
    let key = SystemIndex::PreviousDefinitions.prefix();
    let write = commit.writes.system_writes().find(|write| write.key == key);
    write.and_then(|write| postcard::from_bytes(write.value?).ok()).unwrap_or_default()
}
