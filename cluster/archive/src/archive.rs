//! An open archive: its manifest, and the operations that any process may perform on the archive.
//! All these operations use blocking I/O.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::Timestamp;
use uuid::Uuid;

use crate::envelope::Objects;
use crate::error::{Error, Result};
use crate::image::Image;
use crate::key::{Key, KeySource};
use crate::layer::{self, LayerId};
use crate::manifest::{Edit, Manifest, ManifestLog, PinKind, pins};
use crate::nearest;
use crate::store::{Location, Store};
use crate::time::{Target, check_name};

/// How long the status output keeps reporting a repair of the archive: one day.
const REPAIR_NOTICE_NANOS: u64 = 86_400 * 1_000_000_000;

/// An open archive. `Display` prints its URL.
pub struct Archive {
    objects: Arc<Objects>,
    /// The manifest's stored log of edits and checkpoints. This lock is held during I/O.
    log: Mutex<ManifestLog>,
    /// A copy of the manifest in `log`, for callers that must not wait for the object store.
    manifest: Mutex<Arc<Manifest>>,
    epoch_at_open: u64,
    /// The last damage to the archive that this process has repaired, and the timestamp at which
    /// the archive ended when the repair was made.
    repair: Mutex<Option<(Error, Timestamp)>>,
}

impl Archive {
    /// Opens an existing archive. If `owner` is given, fails unless the archive belongs to that
    /// cluster.
    pub fn open(store: Arc<dyn Store>, key: Option<Key>, owner: Option<Uuid>) -> Result<Archive> {
        let objects = match Objects::open(store.clone(), key, owner) {
            Err(Error::Missing(_)) if !ManifestLog::exists(&*store)? => {
                return Err(Error::NoArchive(store.to_string()));
            }
            opened => Arc::new(opened?),
        };
        let log = ManifestLog::load(objects.clone())?;
        Ok(Archive {
            objects,
            manifest: Mutex::new(log.manifest().clone()),
            epoch_at_open: log.manifest().epoch(),
            repair: Mutex::default(),
            log: Mutex::new(log),
        })
    }

    /// Opens the existing archive at `location`, without checking which cluster it belongs to.
    pub fn connect(location: &Location, key: Option<&KeySource>) -> Result<Archive> {
        Archive::open(location.connect()?, key.map(Key::of), None)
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

    pub(crate) fn epoch_at_open(&self) -> u64 {
        self.epoch_at_open
    }

    fn end(&self) -> Timestamp {
        self.manifest().last_span().unwrap_or_default().1
    }

    pub(crate) fn note_repair(&self, damage: &Error) {
        tracing::warn!(%damage, "repaired the archive");
        *self.repair.lock() = Some((damage.clone(), self.end()));
    }

    pub(crate) fn recent_repair(&self) -> Option<Error> {
        let (damage, at) = self.repair.lock().clone()?;
        (self.end().nanos_since(at) < REPAIR_NOTICE_NANOS).then_some(damage)
    }

    /// Like [`Manifest::resolve`], but logs any damage to the manifest. If damage makes the target
    /// unrestorable, the error names the nearest restorable time.
    pub fn resolve(&self, target: &Target) -> Result<Timestamp> {
        let manifest = self.manifest();
        if let Some(damage) = manifest.describe_damage() {
            tracing::warn!("{damage}");
        }
        let at = match target {
            Target::Time(time) => manifest.clock().timestamp(*time),
            Target::Latest | Target::Name(_) => Timestamp::MAX,
        };
        manifest.resolve(target).map_err(|error| nearest::explain(self, at, error))
    }

    /// Whether the object store has layer files that the manifest does not list, and that were
    /// written in the manifest's current epoch or later. If the last manifest edits were deleted,
    /// such files are the only evidence that those edits existed.
    pub fn has_files_beyond_end(&self) -> Result<bool> {
        let (manifest, files) = (self.manifest(), self.objects.store().list(layer::FOLDER)?);
        let mut ids = files.iter().filter_map(|(name, _)| LayerId::of_file(name));
        Ok(ids.any(|id| id.epoch >= manifest.epoch() && !manifest.layers().contains_key(&id)))
    }

    /// Protects the manifest's last edit against loss, by writing an empty edit after it. Each edit
    /// is stored as one object, which also contains a copy of the previous edit. The last edit
    /// therefore survives the loss of either of the two objects. Any later edit protects it in the
    /// same way.
    pub fn protect_end(&self) -> Result<()> {
        self.with_log(ManifestLog::repeat_last_edit)
    }

    pub(crate) fn with_log<T>(&self, work: impl FnOnce(&mut ManifestLog) -> T) -> T {
        let mut log = self.log.lock();
        let result = work(&mut log);
        *self.manifest.lock() = log.manifest().clone();
        result
    }

    pub fn refresh(&self) -> Result<Arc<Manifest>> {
        self.with_log(ManifestLog::refresh).map(|()| self.manifest())
    }

    /// Commits a manifest edit, then deletes the layers that are no longer referenced.
    pub(crate) fn commit(&self, edit: &Edit) -> Result<()> {
        let freed = self.with_log(|log| log.commit(edit))?;
        let names: Vec<String> = freed.iter().flat_map(|layer| layer.file_names()).collect();
        // Store a second copy of this manifest edit before deleting the files that the edit removed
        // from the manifest. If the only copy were lost, the manifest would again refer to the
        // deleted files.
        if !names.is_empty()
            && let Err(error) = self.protect_end().and_then(|()| self.objects.store().delete(names))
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
        self.commit(&Edit::Pin { name: name.to_owned(), kind, at })?;
        let end = self.with_log(|log| log.end());
        let copied = pins::write(&self.objects, &self.manifest(), name, end)
            .and_then(|is_lasting| if is_lasting { self.protect_end() } else { Ok(()) });
        if let Err(error) = copied {
            tracing::warn!(%error, name, "could not store a copy of the pin; the archiver will");
        }
        Ok(())
    }

    pub fn unpin(&self, name: &str) -> Result<()> {
        let before = self.manifest();
        self.commit(&Edit::Unpin { name: name.to_owned() })?;
        if let Err(error) = pins::delete(&self.objects, &before, name) {
            tracing::warn!(%error, name, "could not delete the copy of the pin; the archiver will");
        }
        Ok(())
    }

    /// Creates a named snapshot: keeps the timestamp `at` restorable under `name`, which must not
    /// be in use.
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
