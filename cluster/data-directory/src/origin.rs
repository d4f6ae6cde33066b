//! The file `origin.json`, which records where the data directory of a restored cluster or clone
//! came from.
//!
//! A restore writes this file first and the directory's identity last. If the directory has this
//! file but no identity, the restore is unfinished, and no node starts on it.

use std::path::Path;
use std::sync::Arc;

use archive::{Archive, KeySource, Location, Parent};
use exit::{Code, Exit};
use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use storage::KvEngine;
use uuid::{Uuid, Version};

use crate::small_files::SmallFile;

pub const FILE: SmallFile<'_> = SmallFile::json::<Origin>("origin.json");

/// A random id for a restored cluster or a clone. Its UUID version tells it from other ids. Only the
/// first node has `origin.json`, but the nodes and standbys that join it all know this id.
pub fn new_cluster_id() -> Uuid {
    uuid::Builder::from_custom_bytes(Uuid::new_v4().into_bytes()).into_uuid()
}

/// Whether [`new_cluster_id`] made this id.
pub fn is_restored(cluster_id: Uuid) -> bool {
    cluster_id.get_version() == Some(Version::Custom)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Method {
    Restore,
    Clone,
}

impl Method {
    pub fn name(self) -> &'static str {
        match self {
            Method::Restore => "restore",
            Method::Clone => "clone",
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct Origin {
    pub method: Method,
    pub archive: Location,
    #[serde(rename = "key_file")]
    pub key: Option<KeySource>,
    /// The restore target, exactly as it was given with `--to`.
    pub to: String,
    pub timestamp: Timestamp,
    pub parent: Parent,
    pub pin: String,
    /// Whether this is the temporary clone that `restore --table` creates. Such a clone opens the
    /// archive at `timestamp` instead of looking up `pin`, because the pin may not exist in the
    /// archive.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_temporary: bool,
    /// The restore options that the node applies at its first start, or `None` once they have been
    /// applied.
    pub first_start: Option<FirstStart>,
}

/// The options of `quorate restore` that cannot be applied offline, and so are applied when the
/// restored node first starts.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct FirstStart {
    pub reset_admin_password: bool,
    /// Set only by a restore of release 0.6.0 or earlier. Later ones write [`crate::lost_ids`].
    #[serde(default)]
    pub skip_sequences: u32,
}

impl Origin {
    pub fn read(directory: &Path) -> Result<Option<Origin>, Exit> {
        FILE.read_json(directory)
    }

    pub fn write(&self, directory: &Path) -> Result<(), Exit> {
        FILE.write_json(directory, self)
    }
}

/// Records `key` as the key of a clone's base, if it opens that archive and the recorded key does
/// not, as after a key rotation.
pub fn adopt_key(directory: &Path, key: KeySource) -> Result<(), Exit> {
    let Some(mut origin) = Origin::read(directory)? else { return Ok(()) };
    let opens = |key| Archive::connect(&origin.archive, Some(key)).is_ok();
    let recorded = origin.key.as_ref().filter(|_| origin.method == Method::Clone);
    if recorded.is_some_and(|recorded| *recorded != key && !opens(recorded) && opens(&key)) {
        origin.key = Some(key);
        origin.write(directory)?;
    }
    Ok(())
}

/// If the data directory belongs to a clone, returns an engine that shows the changes in `local` on
/// top of the archived rows that the clone is based on. Otherwise returns `local` unchanged.
pub fn attach_base(directory: &Path, local: Arc<dyn KvEngine>) -> Result<Arc<dyn KvEngine>, Exit> {
    let Some(pin) = storage::engine::overlay::base_name(&*local).map_err(archive::Error::from)?
    else {
        return Ok(local);
    };
    let attach = || -> Result<_, Exit> {
        let origin = Origin::read(directory)?
            .ok_or_else(|| Exit::new(Code::Corrupt, "the file is missing"))?;
        let archive = Archive::connect(&origin.archive, origin.key.as_ref())?;
        Ok(match origin.is_temporary {
            true => archive::open_clone_at(&archive, origin.timestamp, local)?,
            false => archive::open_clone(&archive, &pin, local)?,
        })
    };
    attach().map_err(|exit| {
        let code = if exit.code == Code::Corrupt { Code::Corrupt } else { Code::DataDirectory };
        Exit::new(
            code,
            format!(
                "this clone needs the archive named in {}: {exit}; if you edit that file, also delete its \
                 last line, which looks empty and holds a checksum",
                directory.join(FILE.name).display()
            ),
        )
    })
}
