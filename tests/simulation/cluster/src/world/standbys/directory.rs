//! Copies, rolls back and wipes the data directory of a simulated machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use membership::Identity;
use membership::member::identity::ClusterConfig;
use membership::member::platform::Folder;
use runtime::files::{Files, SimulatedFiles};
use uuid::Uuid;

use crate::clock::MILLI;
use crate::disk::SimulatedEngine;
use crate::faults::Action;
use crate::platform::{DataDirectory, JOURNAL};
use crate::world::World;

/// A snapshot of a disk.
pub struct Saved {
    files: Vec<(PathBuf, Vec<u8>)>,
    identity: Option<Identity>,
    address_cache: Option<Vec<u8>>,
    engines: BTreeMap<Folder, SimulatedEngine>,
}

/// Copies the durable state of each engine.
fn copy_engines(engines: &BTreeMap<Folder, SimulatedEngine>) -> BTreeMap<Folder, SimulatedEngine> {
    engines.iter().map(|(folder, engine)| (*folder, engine.after_crash(0))).collect()
}

fn read_files(files: &SimulatedFiles) -> std::io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let read = |name: String| {
        let path = Path::new(JOURNAL).join(name);
        let file = files.open(&path)?;
        let mut bytes = vec![0; file.size()? as usize];
        file.read_at(&mut bytes, 0)?;
        Ok((path, bytes))
    };
    files.list(Path::new(JOURNAL))?.into_iter().map(read).collect()
}

fn write_files(saved: &[(PathBuf, Vec<u8>)]) -> std::io::Result<SimulatedFiles> {
    let files = SimulatedFiles::new();
    files.create_directory(Path::new(JOURNAL))?;
    for (path, bytes) in saved {
        let file = files.create(path)?;
        file.write_at(bytes, 0)?;
        file.sync_all()?;
    }
    files.sync_directory(Path::new(JOURNAL))?;
    Ok(files)
}

impl World {
    pub(super) fn cluster_id(&self, index: usize) -> Uuid {
        self.machines[index]
            .directory
            .lock()
            .identity
            .as_ref()
            .expect("the machine has an identity")
            .cluster_id
    }

    /// Takes a snapshot of the disk, even while the node is running.
    pub(super) fn copy_directory(&self, index: usize) -> Saved {
        let machine = &self.machines[index];
        self.trace.line(format_args!("node {}'s directory is copied", machine.node));
        let directory = machine.directory.lock();
        Saved {
            files: read_files(&machine.files).expect("the disk works"),
            identity: directory.identity.clone(),
            address_cache: directory.address_cache.clone(),
            engines: copy_engines(&directory.engines),
        }
    }

    pub(super) fn roll_back(&mut self, index: usize, saved: &Saved) {
        self.lose_power(index);
        let machine = &mut self.machines[index];
        self.trace.line(format_args!("node {}'s directory is rolled back", machine.node));
        self.trace.mark("standbys: rolled back");
        machine.files = write_files(&saved.files).expect("the disk works");
        let mut directory = machine.directory.lock();
        directory.identity.clone_from(&saved.identity);
        directory.address_cache.clone_from(&saved.address_cache);
        directory.engines = copy_engines(&saved.engines);
        drop(directory);
        let after = self.random.between(20, 1_000) * MILLI;
        self.schedule(after, Action::Start(index));
    }

    /// Stops the machine and replaces its data directory with that of a new cluster. Returns the
    /// new cluster's id.
    pub(super) fn wipe(&mut self, index: usize, standby_of: Option<Uuid>) -> Uuid {
        self.lose_power(index);
        let cluster_id = Uuid::from_u64_pair(self.random.word(), self.random.word());
        let config =
            ClusterConfig { adjudicators: Some(self.plan.shards), ..ClusterConfig::default() };
        let identity = Some(Identity { cluster_id, standby_of, ..Identity::new_cluster(&config) });
        let machine = &mut self.machines[index];
        self.trace.line(format_args!("node {}'s directory is empty", machine.node));
        machine.files = SimulatedFiles::new();
        *machine.directory.lock() = DataDirectory { identity, ..DataDirectory::default() };
        cluster_id
    }
}
