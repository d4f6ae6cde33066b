//! Keeps the committed rows of *local* tables: the temporary tables that are created in a cluster.
//!
//! ```text
//!  COMMIT   1. move the rows of local tables from the write set to this store
//!           2. commit the other writes, if there are any
//!           3. if that fails, undo step 1; if its outcome is unknown, end the session
//! ```
//!
//! The store belongs to the node, so the rows outlive a query processor. They are not durable, because
//! a session ends with its node.
//!
//! Only one session reads a table, and it reads nothing between steps 1 and 3: held cursors and the
//! loops of procedures have computed their rows by then. So a read needs no snapshot, and gets the
//! newest version of each row.
//!
//! Step 1 comes first because it can fail on a full disk. An unknown outcome ends the session,
//! because its temporary tables could disagree with the others. Rows in the session's state would
//! be copied by each recycle. The node's storage cannot hold them without a journal, because its
//! snapshots and repairs assume that replicas have the same rows.

mod disk;
mod storage;
mod table;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use commit::overlay::Change;
use limits::shared::{Mutex, RwLock};
use protocol::TableId;
use protocol::key::table_of;
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlResult};

pub use self::disk::Disk;
use self::disk::SessionFile;
pub use self::storage::WithTemporaryRows;
use self::table::Table;
use crate::services::Services;
use crate::services::temporary_tables::is_local;

/// The memory of one session's rows. Above it, the largest tables move to a temporary file.
const SESSION_BYTES: Threshold = Threshold::new(8 << 20, 512..=8 << 10);
/// While the node is short of memory, [`SESSION_BYTES`] is divided by this.
const SHORTAGE_DIVISOR: usize = 16;
/// A session may keep this much even if other sessions have used up its role's [`Share`].
const SESSION_BYTES_MIN: usize = 64 << 10;

/// The memory that the rows of all sessions of a role may use together.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Share {
    pub role: Oid,
    pub bytes: usize,
}

/// A change of the store. `commit` is a number that all changes of one COMMIT share.
#[derive(Debug, Serialize, Deserialize)]
pub enum Update {
    /// Writes rows, which are in key order.
    Write { process_id: i32, share: Share, commit: u64, rows: Vec<Change> },
    /// Undoes the writes of `commit`, if it is the last that the session has begun.
    Undo { process_id: i32, commit: u64 },
    /// Removes the tables and indexes with these key prefixes, which belong to one session.
    Remove { prefixes: Vec<Vec<u8>> },
}

/// The node's store, or a client of it.
pub trait TemporaryRowService: Send + Sync {
    /// Only [`Update::Write`] may wait for the disk, and fail while the node is reachable.
    fn update(&self, update: Update) -> SqlResult<()>;

    fn end_session(&self, process_id: i32);

    /// `false` if the store is known to have no table with one of these ids.
    fn may_have_table(&self, ids: Range<u32>) -> bool;
}

/// Only one session uses it, so its holder may check limits and wait for the disk.
type SessionMutex<T> = parking_lot::Mutex<T>;
type SharedTable = Arc<SessionMutex<Table>>;

pub struct TemporaryRows {
    disk: Disk,
    tables: RwLock<Tables>,
    /// The role of each session that has written, and the memory of its rows.
    memory: Mutex<HashMap<i32, (Oid, usize)>>,
    /// The file of each session that has written. It is locked before any table.
    files: Mutex<HashMap<i32, Arc<SessionMutex<SessionFile>>>>,
}

#[derive(Default)]
struct Tables {
    by_id: HashMap<TableId, (i32, SharedTable)>,
    by_session: HashMap<i32, HashMap<TableId, SharedTable>>,
}

impl TemporaryRows {
    pub fn new(disk: Disk) -> TemporaryRows {
        let (tables, memory, files) = Default::default();
        TemporaryRows { disk, tables, memory, files }
    }

    /// The table that contains `key`, if it has ever had a row.
    fn table(&self, key: &[u8]) -> Option<SharedTable> {
        Some(Arc::clone(&self.tables.read().by_id.get(&table_of(key)?)?.1))
    }

    fn tables_of(&self, process_id: i32) -> Vec<SharedTable> {
        let tables = self.tables.read();
        tables.by_session.get(&process_id).into_iter().flat_map(HashMap::values).cloned().collect()
    }

    fn create(&self, process_id: i32, key: &[u8]) -> SharedTable {
        assert!(is_local(key), "only the rows of local tables stay on the node");
        let (id, table) = (table_of(key).expect("a local key"), SharedTable::default());
        let mut tables = self.tables.write();
        tables.by_id.insert(id, (process_id, Arc::clone(&table)));
        tables.by_session.entry(process_id).or_default().insert(id, Arc::clone(&table));
        table
    }

    /// The memory that the rows of a session may use now.
    fn allowance(&self, process_id: i32, share: Share) -> usize {
        let mut memory = self.memory.lock();
        let own = memory.entry(process_id).or_insert((share.role, 0)).1;
        let of_role = memory.values().filter(|(role, _)| *role == share.role);
        let others = of_role.map(|(_, bytes)| *bytes).sum::<usize>().saturating_sub(own);
        let left = share.bytes.saturating_sub(others).max(SESSION_BYTES_MIN);
        let divisor = if limits::memory_is_short() { SHORTAGE_DIVISOR } else { 1 };
        left.min(SESSION_BYTES.get() / divisor)
    }

    fn count_memory(&self, process_id: i32) {
        let tables = self.tables_of(process_id);
        let bytes: usize = tables.iter().map(|table| table.lock().memory_bytes()).sum();
        self.memory.lock().entry(process_id).and_modify(|known| known.1 = bytes);
    }

    fn owner(&self, key: &[u8]) -> Option<i32> {
        Some(self.tables.read().by_id.get(&table_of(key)?)?.0)
    }

    fn write(&self, process_id: i32, share: Share, commit: u64, rows: &[Change]) -> SqlResult<()> {
        let bytes_max = self.allowance(process_id, share);
        let new_file = || Arc::new(SessionMutex::new(SessionFile::new(self.disk.clone())));
        let file = Arc::clone(self.files.lock().entry(process_id).or_insert_with(new_file));
        let mut file = file.lock();
        for rows in rows.chunk_by(|left, right| table_of(&left.0) == table_of(&right.0)) {
            let key = &rows[0].0;
            let table = self.table(key).unwrap_or_else(|| self.create(process_id, key));
            table.lock().write(commit, rows, &mut file, bytes_max)?;
        }
        let mut tables = self.tables_of(process_id);
        let mut bytes: usize = tables.iter().map(|table| table.lock().memory_bytes()).sum();
        if bytes > bytes_max {
            tables.sort_by_cached_key(|table| table.lock().memory_bytes());
        }
        while bytes > bytes_max
            && let Some(largest) = tables.pop()
        {
            let mut largest = largest.lock();
            bytes = bytes.saturating_sub(largest.memory_bytes());
            largest.spill(&mut file)?;
        }
        Ok(())
    }

    /// Also removes the tables that only `commit` has written, because it may have created them.
    fn undo(&self, process_id: i32, commit: u64) {
        let own = self.tables.read().by_session.get(&process_id).cloned();
        for (id, table) in own.into_iter().flatten() {
            if table.lock().undo(commit) {
                self.remove(&id.0.to_be_bytes());
            }
        }
    }

    fn remove(&self, prefix: &[u8]) {
        let Some((id, table)) = table_of(prefix).zip(self.table(prefix)) else { return };
        if prefix.len() > size_of::<TableId>() {
            return table.lock().remove_index(prefix);
        }
        let Tables { by_id, by_session } = &mut *self.tables.write();
        if let Some(own) = by_id.remove(&id).and_then(|(owner, _)| by_session.get_mut(&owner)) {
            own.remove(&id);
        }
    }
}

impl TemporaryRowService for TemporaryRows {
    fn may_have_table(&self, ids: Range<u32>) -> bool {
        self.tables.read().by_id.keys().any(|table| ids.contains(&table.0))
    }

    fn update(&self, update: Update) -> SqlResult<()> {
        let process_id = match update {
            Update::Write { process_id, share, commit, rows } => {
                self.write(process_id, share, commit, &rows)?;
                process_id
            }
            Update::Undo { process_id, commit } => {
                self.undo(process_id, commit);
                process_id
            }
            Update::Remove { prefixes } => {
                let Some(owner) = prefixes.iter().find_map(|prefix| self.owner(prefix)) else {
                    return Ok(());
                };
                prefixes.iter().for_each(|prefix| self.remove(prefix));
                owner
            }
        };
        self.count_memory(process_id);
        Ok(())
    }

    fn end_session(&self, process_id: i32) {
        self.memory.lock().remove(&process_id);
        self.files.lock().remove(&process_id);
        // The rows are freed after the lock is released.
        let _rows = {
            let mut tables = self.tables.write();
            let own = tables.by_session.remove(&process_id).unwrap_or_default();
            own.keys().for_each(|id| drop(tables.by_id.remove(id)));
            own
        };
    }
}

/// Frees the rows of dropped tables and indexes: those of local tables at once, and the others through
/// the garbage collector.
pub fn discard(services: &Services, prefixes: Vec<Vec<u8>>) {
    let (local, stored): (Vec<_>, Vec<_>) = prefixes.into_iter().partition(|one| is_local(one));
    if !stored.is_empty() {
        services.node.rows_dropped(stored);
    }
    if !local.is_empty()
        && let Err(error) =
            services.shared.temporary_rows.update(Update::Remove { prefixes: local })
    {
        tracing::warn!(%error, "dropped temporary rows are kept until their session ends");
    }
}
