//! An open archive: its manifest, and the operations that any process may perform on it. All of them block.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::Timestamp;
use uuid::Uuid;

use crate::envelope::{Key, Objects};
use crate::error::{Error, Result};
use crate::image::Image;
use crate::manifest::{Edit, Manifest, ManifestLog, PinKind};
use crate::store::{Location, Store};
use crate::time::{Target, check_name};

/// Displays as its URL.
pub struct Archive {
    objects: Arc<Objects>,
    /// Locked during I/O.
    log: Mutex<ManifestLog>,
    /// The log's manifest, for readers that must not wait for the store.
    manifest: Mutex<Arc<Manifest>>,
}

impl Archive {
    /// Opens an existing archive. With an `owner`, it must be that cluster's.
    pub fn open(store: Arc<dyn Store>, key: Option<Key>, owner: Option<Uuid>) -> Result<Archive> {
        let objects = match Objects::open(store.clone(), key, owner) {
            Err(Error::Missing(_)) if !ManifestLog::exists(&*store)? => {
                return Err(Error::NoArchive(store.to_string()));
            }
            opened => Arc::new(opened?),
        };
        let log = ManifestLog::load(objects.clone())?;
        Ok(Archive { objects, manifest: Mutex::new(log.manifest().clone()), log: Mutex::new(log) })
    }

    /// Opens the existing archive of any cluster.
    pub fn connect(location: &Location, key_file: Option<&Path>) -> Result<Archive> {
        Archive::open(location.connect()?, key_file.map(Key::read).transpose()?, None)
    }

    pub fn open_or_create(store: Arc<dyn Store>, key: Option<Key>, owner: Uuid) -> Result<Archive> {
        match Archive::open(store.clone(), key.clone(), Some(owner)) {
            Err(Error::NoArchive(_)) => Objects::initialize(&*store, key.as_ref(), owner)?,
            opened => return opened,
        }
        Archive::open(store, key, Some(owner))
    }

    pub fn cluster_id(&self) -> Uuid {
        self.objects.cluster_id()
    }

    pub(crate) fn objects(&self) -> &Arc<Objects> {
        &self.objects
    }

    /// The manifest as last read or written. Does not block.
    pub fn manifest(&self) -> Arc<Manifest> {
        self.manifest.lock().clone()
    }

    fn with_log<T>(&self, work: impl FnOnce(&mut ManifestLog) -> T) -> T {
        let mut log = self.log.lock();
        let result = work(&mut log);
        *self.manifest.lock() = log.manifest().clone();
        result
    }

    pub fn refresh(&self) -> Result<Arc<Manifest>> {
        self.with_log(ManifestLog::refresh).map(|()| self.manifest())
    }

    /// Commits an edit, then deletes the layers that it has freed.
    pub(crate) fn commit(&self, edit: &Edit) -> Result<()> {
        let freed = self.with_log(|log| log.commit(edit))?;
        let names: Vec<String> = freed.iter().flat_map(|layer| layer.file_names()).collect();
        if !names.is_empty()
            && let Err(error) = self.objects.store().delete(names)
        {
            tracing::warn!(%error, "could not delete unused archive objects; the next sweep retries");
        }
        Ok(())
    }

    pub fn image(&self, at: Timestamp) -> Result<Image> {
        Ok(Image::new(self.objects.clone(), self.manifest().layers_at(at)?, at, None))
    }

    /// Keeps `at` restorable until [`Archive::unpin`]. Repeating the call is harmless.
    pub fn pin(&self, name: &str, kind: PinKind, at: Timestamp) -> Result<()> {
        self.commit(&Edit::Pin { name: name.to_owned(), kind, at })
    }

    pub fn unpin(&self, name: &str) -> Result<()> {
        self.commit(&Edit::Unpin { name: name.to_owned() })
    }

    /// Pins a timestamp under a new name that a user has chosen.
    pub fn create_snapshot(&self, name: &str, at: Timestamp) -> Result<()> {
        check_name(name)?;
        if self.refresh()?.pins().contains_key(name) {
            return Err(Error::Invalid(format!("backup \"{name}\" already exists")));
        }
        self.pin(name, PinKind::Snapshot, at)
    }

    pub fn pin_kind(&self, name: &str) -> Result<PinKind> {
        let manifest = self.manifest();
        manifest.resolve(&Target::Name(name.to_owned())).map(|_| manifest.pins()[name].kind)
    }
}

impl fmt::Display for Archive {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.objects.store().fmt(formatter)
    }
}
