//! An in-memory file system that simulates power loss and disk faults.
//!
//! It records every write since a file's last sync, and every name change since a directory's last
//! sync. [`SimulatedFiles::crash`] keeps, drops or tears each of them, as determined by a seed. A
//! torn write keeps any subset of its 512-byte sectors, some of them only in part. A later write
//! may survive while an earlier one is dropped, which simulates reordering. Handles opened before
//! the crash fail afterwards.
//!
//! As on Linux, writes that precede a failed sync stay readable until the crash, but no later sync
//! makes them durable.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{File, Files};

const SECTOR_BYTES: usize = 512;

/// Counters of the I/O performed so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IoCounters {
    /// The number of calls that modify or sync something.
    pub operations: u64,
    pub writes: u64,
    pub written_bytes: u64,
    pub syncs: u64,
}

/// A file system in memory; clones share it.
#[derive(Clone, Default)]
pub struct SimulatedFiles {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    disk: Mutex<Disk>,
    /// Notified when stalled syncs may continue.
    unstalled: Condvar,
}

#[derive(Default)]
struct Disk {
    /// Incremented by each crash, which invalidates older handles.
    generation: u64,
    inodes: Vec<Inode>,
    /// The directory entries that are visible now. `durable_names` has those that are certain to
    /// survive a crash.
    names: BTreeMap<PathBuf, usize>,
    durable_names: BTreeMap<PathBuf, usize>,
    pending_names: Vec<NameChange>,
    faults: Faults,
    used: IoCounters,
}

#[derive(Default)]
struct Faults {
    /// The number of operations until power fails; `Some(0)` once it has.
    power: Option<u64>,
    failing_syncs: u64,
    /// The number of syncs that still succeed before syncs start to fail.
    syncs_before_failure: u64,
    stalled: bool,
    capacity: Option<u64>,
    read_only: bool,
}

#[derive(Clone)]
enum NameChange {
    Created { path: PathBuf, inode: usize },
    Renamed { from: PathBuf, to: PathBuf, inode: usize },
    Removed { path: PathBuf },
}

impl NameChange {
    fn is_in(&self, directory: &Path) -> bool {
        let path = match self {
            NameChange::Created { path, .. } | NameChange::Removed { path } => path,
            NameChange::Renamed { to, .. } => to,
        };
        path.parent() == Some(directory)
    }

    fn apply(self, names: &mut BTreeMap<PathBuf, usize>) {
        match self {
            NameChange::Created { path, inode } => {
                names.insert(path, inode);
            }
            NameChange::Renamed { from, to, inode } => {
                names.remove(&from);
                names.insert(to, inode);
            }
            NameChange::Removed { path } => {
                names.remove(&path);
            }
        }
    }
}

#[derive(Clone)]
enum Change {
    Write { offset: usize, bytes: Vec<u8> },
    Length(usize),
}

#[derive(Default)]
struct Inode {
    current: Vec<u8>,
    durable: Vec<u8>,
    /// The changes since the last sync.
    pending: Vec<Change>,
    /// The changes that preceded a failed sync. No later sync makes them durable.
    lost_by_failed_sync: Vec<Change>,
}

fn apply(contents: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    if contents.len() < end {
        contents.resize(end, 0);
    }
    contents[offset..end].copy_from_slice(bytes);
}

impl Inode {
    fn sync(&mut self) {
        for change in self.pending.drain(..) {
            match change {
                Change::Write { offset, bytes } => apply(&mut self.durable, offset, &bytes),
                Change::Length(length) => self.durable.resize(length, 0),
            }
        }
    }

    fn crash(&mut self, random: &mut StdRng) {
        let lost_by_failed_sync = std::mem::take(&mut self.lost_by_failed_sync);
        let pending = std::mem::take(&mut self.pending);
        for change in lost_by_failed_sync.into_iter().chain(pending) {
            match change {
                Change::Length(length) => {
                    if random.random_bool(0.5) {
                        self.durable.resize(length, 0);
                    }
                }
                Change::Write { offset, bytes } => match random.random_range(0..4) {
                    0 => {}
                    1 => apply(&mut self.durable, offset, &bytes),
                    _ => self.tear(offset, &bytes, random),
                },
            }
        }
        self.current = self.durable.clone();
    }

    /// Simulates a torn write. Only a random subset of the sectors is written, and some of those
    /// sectors are written only in part.
    fn tear(&mut self, offset: usize, bytes: &[u8], random: &mut StdRng) {
        let keep = random.random_range(0.05..0.95);
        let mut start = 0;
        while start < bytes.len() {
            let sector_end = (offset + start) / SECTOR_BYTES * SECTOR_BYTES + SECTOR_BYTES;
            let end = (sector_end - offset).min(bytes.len());
            if random.random_bool(keep) {
                let cut =
                    if random.random_bool(0.1) { random.random_range(start..end) } else { end };
                apply(&mut self.durable, offset + start, &bytes[start..cut]);
            }
            start = end;
        }
    }
}

fn lost_power() -> io::Error {
    io::Error::other("simulated power loss")
}

impl Disk {
    /// Counts a modifying operation, or fails if power is off.
    fn operate(&mut self, generation: u64) -> io::Result<()> {
        if generation != self.generation {
            return Err(lost_power());
        }
        if let Some(left) = &mut self.faults.power {
            if *left == 0 {
                return Err(lost_power());
            }
            *left -= 1;
        }
        self.used.operations += 1;
        Ok(())
    }

    fn change(&mut self, generation: u64) -> io::Result<()> {
        self.operate(generation)?;
        if self.faults.read_only {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        Ok(())
    }

    fn allocated(&self) -> u64 {
        self.names.values().map(|inode| self.inodes[*inode].current.len() as u64).sum()
    }

    /// Fails if `inode` cannot grow to `length`.
    fn make_room(&self, inode: usize, length: usize) -> io::Result<()> {
        let growth = length.saturating_sub(self.inodes[inode].current.len()) as u64;
        match self.faults.capacity {
            Some(capacity) if growth > 0 && self.allocated() + growth > capacity => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }
}

impl SimulatedFiles {
    pub fn new() -> SimulatedFiles {
        SimulatedFiles::default()
    }

    /// Simulates a power cycle. The seed determines which unsynced changes are kept, dropped or
    /// torn. All handles become invalid. All injected faults are cleared, except the limit on the
    /// disk's capacity.
    pub fn crash(&self, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        let disk = &mut *self.shared.disk.lock();
        disk.generation += 1;
        for inode in &mut disk.inodes {
            inode.crash(&mut random);
        }
        let mut names = std::mem::take(&mut disk.durable_names);
        for change in std::mem::take(&mut disk.pending_names) {
            if random.random_bool(0.5) {
                change.apply(&mut names);
            }
        }
        disk.names = names.clone();
        disk.durable_names = names;
        disk.faults = Faults { capacity: disk.faults.capacity, ..Faults::default() };
        self.shared.unstalled.notify_all();
    }

    /// Lets `operations` more modifying or syncing calls succeed. All later ones fail until
    /// [`Self::crash`].
    pub fn lose_power_after(&self, operations: u64) {
        self.shared.disk.lock().faults.power = Some(operations);
    }

    /// Lets `skip` syncs of files succeed and the next `count` fail.
    pub fn fail_syncs(&self, skip: u64, count: u64) {
        let faults = &mut self.shared.disk.lock().faults;
        faults.syncs_before_failure = skip;
        faults.failing_syncs = count;
    }

    /// Blocks file syncs until this is called with `false` or a crash occurs.
    pub fn stall_syncs(&self, stalled: bool) {
        self.shared.disk.lock().faults.stalled = stalled;
        self.shared.unstalled.notify_all();
    }

    /// Limits the total size of all files; `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.shared.disk.lock().faults.capacity = bytes;
    }

    /// The total size of all files.
    pub fn allocated_bytes(&self) -> u64 {
        self.shared.disk.lock().allocated()
    }

    pub fn set_read_only(&self, read_only: bool) {
        self.shared.disk.lock().faults.read_only = read_only;
    }

    /// Flips one bit in both the cached and the durable contents of a file. Panics if the byte does
    /// not exist.
    pub fn flip_bit(&self, path: &Path, offset: u64, bit: u8) {
        let disk = &mut *self.shared.disk.lock();
        let inode = *disk.names.get(path).expect("the file exists");
        let inode = &mut disk.inodes[inode];
        for contents in [&mut inode.current, &mut inode.durable] {
            let byte = contents.get_mut(offset as usize).expect("the byte exists");
            *byte ^= 1 << (bit % 8);
        }
    }

    /// The I/O performed so far.
    pub fn used(&self) -> IoCounters {
        self.shared.disk.lock().used
    }

    fn handle(&self, disk: &Disk, inode: usize) -> Arc<dyn File> {
        Arc::new(SimulatedFile { shared: self.shared.clone(), generation: disk.generation, inode })
    }
}

impl Files for SimulatedFiles {
    fn create_directory(&self, _path: &Path) -> io::Result<()> {
        // Directories exist only as parts of file paths, so the simulation never loses a directory
        // in a crash.
        let disk = &mut *self.shared.disk.lock();
        disk.change(disk.generation)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let disk = &mut *self.shared.disk.lock();
        disk.change(disk.generation)?;
        if disk.names.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let inode = disk.inodes.len();
        disk.inodes.push(Inode::default());
        disk.names.insert(path.to_owned(), inode);
        disk.pending_names.push(NameChange::Created { path: path.to_owned(), inode });
        Ok(self.handle(disk, inode))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let disk = &*self.shared.disk.lock();
        let inode = *disk.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(self.handle(disk, inode))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let disk = &mut *self.shared.disk.lock();
        disk.change(disk.generation)?;
        let inode = disk.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        disk.names.insert(to.to_owned(), inode);
        let change = NameChange::Renamed { from: from.to_owned(), to: to.to_owned(), inode };
        disk.pending_names.push(change);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let disk = &mut *self.shared.disk.lock();
        disk.change(disk.generation)?;
        disk.names.remove(path).ok_or(io::ErrorKind::NotFound)?;
        disk.pending_names.push(NameChange::Removed { path: path.to_owned() });
        Ok(())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let disk = &*self.shared.disk.lock();
        let inside = disk.names.keys().filter(|path| path.parent() == Some(directory));
        Ok(inside
            .filter_map(|path| path.file_name())
            .map(|name| name.to_string_lossy().into_owned())
            .collect())
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        let disk = &mut *self.shared.disk.lock();
        disk.operate(disk.generation)?;
        for change in std::mem::take(&mut disk.pending_names) {
            if change.is_in(directory) {
                change.apply(&mut disk.durable_names);
            } else {
                disk.pending_names.push(change);
            }
        }
        Ok(())
    }

    fn available_bytes(&self, _directory: &Path) -> io::Result<u64> {
        let disk = &*self.shared.disk.lock();
        Ok(match disk.faults.capacity {
            Some(capacity) => capacity.saturating_sub(disk.allocated()),
            None => u64::MAX / 2,
        })
    }
}

struct SimulatedFile {
    shared: Arc<Shared>,
    generation: u64,
    inode: usize,
}

impl File for SimulatedFile {
    fn write_vectored_at(&self, slices: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        let bytes: Vec<u8> = slices.iter().flat_map(|slice| slice.iter().copied()).collect();
        let disk = &mut *self.shared.disk.lock();
        let offset = offset as usize;
        if let Err(error) = disk.change(self.generation) {
            // The write that is in progress when power fails may partly reach the disk.
            if self.generation == disk.generation && disk.faults.power == Some(0) {
                disk.inodes[self.inode].pending.push(Change::Write { offset, bytes });
                // Invalidate the handles, so that no later write reaches the disk.
                disk.generation += 1;
            }
            return Err(error);
        }
        disk.make_room(self.inode, offset + bytes.len())?;
        disk.used.writes += 1;
        disk.used.written_bytes += bytes.len() as u64;
        let inode = &mut disk.inodes[self.inode];
        apply(&mut inode.current, offset, &bytes);
        inode.pending.push(Change::Write { offset, bytes });
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let disk = &*self.shared.disk.lock();
        if self.generation != disk.generation || disk.faults.power == Some(0) {
            return Err(lost_power());
        }
        let contents = &disk.inodes[self.inode].current;
        let start = (offset as usize).min(contents.len());
        let count = buffer.len().min(contents.len() - start);
        buffer[..count].copy_from_slice(&contents[start..start + count]);
        Ok(count)
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut disk = self.shared.disk.lock();
        disk.operate(self.generation)?;
        disk.used.syncs += 1;
        while disk.faults.stalled && disk.generation == self.generation {
            self.shared.unstalled.wait(&mut disk);
        }
        if disk.generation != self.generation {
            return Err(lost_power());
        }
        let faults = &mut disk.faults;
        if faults.failing_syncs > 0 {
            if faults.syncs_before_failure == 0 {
                faults.failing_syncs -= 1;
                let inode = &mut disk.inodes[self.inode];
                let pending = std::mem::take(&mut inode.pending);
                inode.lost_by_failed_sync.extend(pending);
                return Err(io::Error::other("simulated fsync failure"));
            }
            faults.syncs_before_failure -= 1;
        }
        disk.inodes[self.inode].sync();
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let disk = &mut *self.shared.disk.lock();
        disk.change(self.generation)?;
        disk.make_room(self.inode, bytes as usize)?;
        let inode = &mut disk.inodes[self.inode];
        inode.current.resize(bytes as usize, 0);
        inode.pending.push(Change::Length(bytes as usize));
        Ok(())
    }

    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        if self.size()? >= bytes {
            return Ok(());
        }
        self.set_len(bytes)
    }

    fn size(&self) -> io::Result<u64> {
        let disk = &*self.shared.disk.lock();
        Ok(disk.inodes[self.inode].current.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(file: &dyn File) -> Vec<u8> {
        let mut buffer = vec![0; file.size().expect("size") as usize];
        let count = file.read_at(&mut buffer, 0).expect("read");
        assert_eq!(count, buffer.len());
        buffer
    }

    #[test]
    fn synced_writes_survive_and_unsynced_ones_may_be_torn() {
        let mut outcomes = std::collections::BTreeSet::new();
        for seed in 0..200 {
            let files = SimulatedFiles::new();
            let path = Path::new("/d/a");
            let file = files.create(path).expect("create");
            file.write_at(&[1; 2048], 0).expect("write");
            file.sync_data().expect("sync");
            files.sync_directory(Path::new("/d")).expect("sync");
            file.write_at(&[2; 2048], 2048).expect("write");
            files.crash(seed);
            assert!(file.read_at(&mut [0], 0).is_err(), "seed {seed}: old handles are dead");
            let after = contents(&*files.open(path).expect("open"));
            assert_eq!(after[..2048], [1; 2048], "seed {seed}");
            outcomes.insert(after[2048..].iter().filter(|byte| **byte == 2).count());
        }
        assert!(outcomes.contains(&0) && outcomes.contains(&2048) && outcomes.len() > 4);
    }

    #[test]
    fn file_names_survive_a_crash_only_after_the_directory_is_synced() {
        let mut seen = [false; 2];
        for seed in 0..64 {
            let files = SimulatedFiles::new();
            let file = files.create(Path::new("/d/a")).expect("create");
            file.sync_all().expect("sync");
            files.sync_directory(Path::new("/d")).expect("sync");
            files.rename(Path::new("/d/a"), Path::new("/d/b")).expect("rename");
            files.crash(seed);
            let names = files.list(Path::new("/d")).expect("list");
            assert_eq!(names.len(), 1, "seed {seed}: a rename is atomic");
            seen[usize::from(names[0] == "b")] = true;
        }
        assert_eq!(seen, [true, true]);
    }

    #[test]
    fn simulated_disk_can_lose_writes_whose_first_sync_failed() {
        let mut lost = false;
        for seed in 0..64 {
            let files = SimulatedFiles::new();
            let file = files.create(Path::new("/d/a")).expect("create");
            files.sync_directory(Path::new("/d")).expect("sync");
            file.write_at(&[1; 8], 0).expect("write");
            files.fail_syncs(0, 1);
            assert!(file.sync_data().is_err());
            assert!(file.sync_data().is_ok());
            files.crash(seed);
            lost |= contents(&*files.open(Path::new("/d/a")).expect("open")) != [1; 8];
        }
        assert!(lost);
    }

    #[test]
    fn full_disk_rejects_growth_until_capacity_is_raised() {
        let files = SimulatedFiles::new();
        let file = files.create(Path::new("/d/a")).expect("create");
        files.set_capacity(Some(100));
        file.preallocate(100).expect("fits");
        let error = file.preallocate(101).expect_err("does not fit");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        file.write_at(&[1; 100], 0).expect("reserved space can be written");
        files.set_capacity(None);
        file.preallocate(101).expect("fits again");
    }
}
