//! Remembers which files of the disk engine are damaged, and verifies files.
//!
//! A file in which any reader has met a bad block is *suspect* until a [repair](crate::repair) has
//! replaced it. If no other node can help with that, storage also counts as *corrupt*. That is
//! recorded in a marker file, so that a restart does not make the node look healthy. An engine that
//! opens with the marker verifies its files, and removes the marker if they are intact. The marker
//! does not change before the engine is activated.
//!
//! A [`misplaced`] block also ends the *trust* in all rows, until the process ends.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use lsm_tree::{Table, TableId};
use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use xxhash_rust::xxh3::Xxh3Default;

use super::EngineError;
use super::disk::{is_damage, misplaced};

const MARKER: &str = "corrupt";
const READ_BYTES: usize = 1 << 20;
/// The alignment of the buffer for direct I/O.
const SECTOR_BYTES: usize = 4 << 10;

/// Is called for each bad block. Returns whether other nodes can supply what the block held.
pub type DamageListener = Box<dyn Fn() -> bool + Send + Sync>;

/// The corruption that was recorded for the engine in `folder`, which need not be open.
pub fn recorded_corruption(folder: &Path) -> Option<String> {
    std::fs::read_to_string(folder.join(MARKER)).ok()
}

#[derive(Default)]
struct State {
    /// The first error of each suspect file.
    suspects: BTreeMap<TableId, String>,
    /// Why the suspect files make storage count as corrupt.
    unrepaired: Option<String>,
    /// Corruption that belongs to no suspect file, so that no repair ends it.
    permanent: Option<String>,
    is_active: bool,
}

impl State {
    fn reason(&self) -> Option<&String> {
        self.permanent.as_ref().or(self.unrepaired.as_ref())
    }
}

/// The damage that was found and is not repaired yet.
pub(crate) struct CorruptionLatch {
    marker: PathBuf,
    state: Mutex<State>,
    listener: OnceLock<DamageListener>,
    /// Describes the first misplaced block.
    distrust: OnceLock<String>,
}

impl CorruptionLatch {
    pub fn open(folder: &Path, tables: Vec<Table>) -> Result<CorruptionLatch, EngineError> {
        let (state, listener, distrust) = Default::default();
        let latch = CorruptionLatch { marker: folder.join(MARKER), state, listener, distrust };
        if latch.marker.exists() {
            tracing::warn!("storage was corrupt before this start: verifying its files");
            match latch.verify(tables.into_iter(), &mut |_| true) {
                Ok(()) | Err(EngineError::Corrupt(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(latch)
    }

    /// Keeps the marker up to date from now on.
    pub fn activate(&self) {
        let mut state = self.state.lock();
        state.is_active = true;
        self.update_marker(&state);
    }

    pub fn reason(&self) -> Option<String> {
        self.state.lock().reason().cloned()
    }

    /// Records a misplaced block.
    pub fn distrust(&self, reason: String) {
        let reason = self.distrust.get_or_init(|| reason);
        self.record(&mut self.state.lock(), |state| &mut state.permanent, reason);
    }

    /// See [`super::KvEngine::check_trusted`].
    pub fn check_trusted(&self) -> Result<(), EngineError> {
        self.distrust.get().map_or(Ok(()), |reason| Err(EngineError::Corrupt(reason.clone())))
    }

    pub fn suspects(&self) -> BTreeMap<TableId, String> {
        self.state.lock().suspects.clone()
    }

    /// Describes a suspect file.
    pub fn damage(&self) -> Option<String> {
        let state = self.state.lock();
        state.unrepaired.as_ref().or(state.suspects.values().next()).cloned()
    }

    /// Sets the listener, which also decides about the bad blocks that were met before.
    pub fn listen(&self, listener: DamageListener) {
        let listener = self.listener.get_or_init(|| listener);
        if !self.suspects().is_empty() && listener() {
            self.clear(&mut self.state.lock());
        }
    }

    pub fn observe(&self, error: &EngineError) {
        if let EngineError::BadBlock { file, reason } = error {
            self.state.lock().suspects.entry(*file).or_insert_with(|| {
                tracing::warn!(reason, "found a bad block");
                reason.clone()
            });
            if !self.listener.get().is_some_and(|listener| listener()) {
                let mut state = self.state.lock();
                // The repair that the listener has started may be over already.
                if state.suspects.contains_key(file) {
                    self.record(&mut state, |state| &mut state.unrepaired, reason);
                }
            }
        } else if let EngineError::Corrupt(reason) = error {
            self.record(&mut self.state.lock(), |state| &mut state.permanent, reason);
        }
    }

    /// Notes that the tree no longer has `file`.
    pub fn forget(&self, file: TableId) {
        let mut state = self.state.lock();
        if state.suspects.remove(&file).is_some() && state.suspects.is_empty() {
            self.clear(&mut state);
        }
    }

    /// Makes storage count as corrupt while any file is suspect.
    pub fn give_up(&self, why: &str) {
        let mut state = self.state.lock();
        let Some(damage) = state.suspects.values().next() else { return };
        let reason = format!("{damage}, and {why}");
        self.record(&mut state, |state| &mut state.unrepaired, &reason);
    }

    fn record(&self, state: &mut State, kind: fn(&mut State) -> &mut Option<String>, reason: &str) {
        if kind(state).is_none() {
            *kind(state) = Some(reason.to_owned());
            tracing::error!(reason, "storage is corrupt");
            self.update_marker(state);
        }
    }

    fn clear(&self, state: &mut State) {
        if state.unrepaired.take().is_some() {
            self.update_marker(state);
        }
    }

    fn update_marker(&self, state: &State) {
        if !state.is_active {
            return;
        }
        let updated = match state.reason() {
            Some(reason) => self.write_marker(reason),
            None if self.marker.exists() => std::fs::remove_file(&self.marker),
            None => Ok(()),
        };
        if let Err(error) = updated {
            tracing::error!(%error, "could not update {}", self.marker.display());
        }
    }

    fn write_marker(&self, reason: &str) -> io::Result<()> {
        let mut file = File::create(&self.marker)?;
        file.write_all(reason.as_bytes())?;
        file.sync_all()?;
        self.marker.parent().map_or(Ok(()), lsm_tree::file::fsync_directory)
    }

    /// Compares each file with its checksum in the manifest. Those that differ become suspect, and
    /// the first is reported as [`EngineError::Corrupt`]. See [`super::KvEngine::verify`].
    pub fn verify(
        &self,
        tables: impl Iterator<Item = Table>,
        proceed: &mut dyn FnMut(u64) -> bool,
    ) -> Result<(), EngineError> {
        let mut first = Ok(());
        for table in tables {
            // Direct I/O reads the disk instead of the kernel's cache, and evicts nothing from that.
            let checksum = match checksum_of(&table.path, OFlags::DIRECT, proceed) {
                Err(error) if error.kind() == ErrorKind::InvalidInput => {
                    checksum_of(&table.path, OFlags::empty(), proceed)
                }
                checksum => checksum,
            };
            let path = table.path.display();
            let reason = match checksum {
                Ok(None) => break,
                Ok(Some(checksum)) if checksum == table.checksum().into_u128() => continue,
                Ok(Some(_)) => match misplaced::find(&table) {
                    Some(reason) => {
                        self.distrust(reason.clone());
                        reason
                    }
                    None => format!("{path} does not match its checksum"),
                },
                Err(error) if error.kind() == ErrorKind::NotFound => format!("{path} is missing"),
                Err(error) if is_damage(&error) => format!("{path} cannot be read: {error}"),
                Err(error) => return Err(EngineError::Fatal(format!("{path}: {error}"))),
            };
            self.observe(&EngineError::BadBlock { file: table.id(), reason: reason.clone() });
            first = first.and(Err(EngineError::Corrupt(reason)));
        }
        first
    }
}

/// The checksum of a whole file; `None` if `proceed` has stopped the reading.
fn checksum_of(
    path: &Path,
    flags: OFlags,
    proceed: &mut dyn FnMut(u64) -> bool,
) -> io::Result<Option<u128>> {
    let flags = flags | OFlags::RDONLY | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let mut buffer = vec![0_u8; READ_BYTES + SECTOR_BYTES];
    let padding = buffer.as_ptr().align_offset(SECTOR_BYTES);
    let buffer = &mut buffer[padding..][..READ_BYTES];
    let (mut hasher, mut unread) = (Xxh3Default::new(), file.metadata()?.len());
    while unread > 0
        && let length @ 1.. = file.read(buffer)?
    {
        hasher.update(&buffer[..length]);
        unread = unread.saturating_sub(length as u64);
        if !proceed(length as u64) {
            return Ok(None);
        }
    }
    Ok(Some(hasher.digest128()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repair_of_a_file_ends_only_the_corruption_of_that_file() {
        let folder = tempfile::tempdir().unwrap();
        let latch = CorruptionLatch::open(folder.path(), Vec::new()).unwrap();
        let bad_block = EngineError::BadBlock { file: 7, reason: "block".to_owned() };
        latch.observe(&bad_block);
        assert_eq!(recorded_corruption(folder.path()), None);
        latch.activate();
        assert_eq!(recorded_corruption(folder.path()).as_deref(), Some("block"));
        latch.forget(7);
        assert_eq!((latch.reason(), recorded_corruption(folder.path())), (None, None));
        latch.observe(&bad_block);
        latch.observe(&EngineError::Corrupt("other".to_owned()));
        latch.listen(Box::new(|| true));
        latch.forget(7);
        assert_eq!(latch.reason().as_deref(), Some("other"));
        assert_eq!(recorded_corruption(folder.path()), latch.reason());
    }
}
