//! The cluster's backup settings. They are stored as JSON rows in a system table.
//!
//! Each setting has its own row, so concurrent changes to different settings do not undo each
//! other.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{BACKUP_TABLE, PRIMARY_INDEX, prefix};
use protocol::storage::ReadStorage;
use protocol::transaction::{ConflictClass, Write};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use storage::Storage;
use uuid::Uuid;

use crate::{Error, KeySource, Location, Result};

const DAY: Duration = Duration::from_hours(24);
const DEFAULT_RETENTION_DAYS: u32 = 7;

const DESTINATION: &str = "destination";
const RETENTION: &str = "retention";
const CREATED: &str = "created";
const HEARTBEAT: &str = "heartbeat";

pub fn check_retention(retention: Duration) -> Result<Duration> {
    let is_valid = (DAY..=DAY * 35).contains(&retention);
    is_valid
        .then_some(retention)
        .ok_or_else(|| Error::Invalid("the retention must be between 1d and 35d".to_owned()))
}

pub fn backup_is_off() -> Error {
    Error::Invalid("backup is off; turn it on with quorate cluster set --archive URL".to_owned())
}

/// The key file that the cluster's settings name for `source`. For a command it is the empty path,
/// which exists nowhere, so that each node uses its own key option. A command is never a setting of
/// the cluster, because one node could then run programs on the others.
pub fn key_setting(source: &KeySource) -> PathBuf {
    match source {
        KeySource::File(path) => path.clone(),
        KeySource::Command { .. } => PathBuf::new(),
    }
}

/// A requested change of the backup settings. Settings that are not given keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsChange {
    pub turn_off: bool,
    pub location: Option<Location>,
    /// See [`key_setting`].
    pub key_file: Option<PathBuf>,
    /// The key command that the operator has named. It is only compared with the node's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_command: Option<String>,
    pub retention: Option<Duration>,
}

impl SettingsChange {
    pub(super) fn check_key_command(&self, own: Option<&KeySource>) -> Result<()> {
        let named = self.key_command.clone().map(|command| KeySource::Command { command });
        if named.is_some() && named.as_ref() != own {
            return Err(Error::Invalid(
                "a node runs only its own key command: start every node with this --archive-key-command"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Returns only those settings of this change that differ from `earlier`. If the location
    /// differs, the key file is included even if it is unchanged.
    pub fn since(&self, earlier: &SettingsChange) -> SettingsChange {
        let location = self.location.clone().filter(|_| self.location != earlier.location);
        let is_new_key =
            (&self.key_file, &self.key_command) != (&earlier.key_file, &earlier.key_command);
        SettingsChange {
            turn_off: self.turn_off && !earlier.turn_off,
            key_file: self.key_file.clone().filter(|_| location.is_some() || is_new_key),
            key_command: None,
            retention: self.retention.filter(|_| self.retention != earlier.retention),
            location,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// Identifies one configuration of the backup destination. A new id is generated each time the
    /// destination is set.
    id: Uuid,
    set_by: u32,
    pub location: Location,
    pub key_file: Option<PathBuf>,
}

impl Destination {
    /// Where a node with the key option `own` gets the key; `None` if the archive is not encrypted.
    pub fn key_source(&self, own: Option<&KeySource>) -> Result<Option<KeySource>> {
        let Some(shared) = &self.key_file else { return Ok(None) };
        match own {
            Some(own) if !shared.exists() => Ok(Some(own.clone())),
            None if shared.as_os_str().is_empty() => Err(Error::Invalid(
                "the archive's key comes from a command: start this node with --archive-key-command"
                    .to_owned(),
            )),
            _ => Ok(Some(KeySource::File(shared.clone()))),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Settings {
    pub destination: Option<Destination>,
    retention: Option<Duration>,
    /// The id of the latest backup `Destination` whose archive is known to have been created.
    created: Option<Uuid>,
}

fn key(name: &str) -> Bytes {
    [&prefix(BACKUP_TABLE, PRIMARY_INDEX), name.as_bytes()].concat().into()
}

fn read_row<T: DeserializeOwned>(
    storage: &Storage,
    name: &str,
    tau: Timestamp,
) -> Result<Option<T>> {
    let row = storage.get(&key(name), tau)?.map(|row| serde_json::from_slice(&row));
    row.transpose().map_err(|error| {
        Error::Incompatible(format!("could not decode the backup settings: {error}"))
    })
}

fn write_row(name: &str, value: Option<impl Serialize>) -> Write {
    let value = value.map(|value| serde_json::to_vec(&value).expect("plain data").into());
    Write { key: key(name), value, class: Some(ConflictClass::Exclusive) }
}

/// Returns a dummy write to the backup settings table. Its only purpose is to cause a commit in an
/// idle cluster.
pub fn heartbeat() -> Write {
    write_row(HEARTBEAT, Some(()))
}

impl Settings {
    pub fn read(storage: &Storage) -> Result<Settings> {
        let tau = storage.watermark();
        Ok(Settings {
            destination: read_row(storage, DESTINATION, tau)?,
            retention: read_row(storage, RETENTION, tau)?,
            created: read_row(storage, CREATED, tau)?,
        })
    }

    pub fn retention(&self) -> Duration {
        self.retention.unwrap_or(DAY * DEFAULT_RETENTION_DAYS)
    }

    fn pending(&self) -> Option<&Destination> {
        self.destination.as_ref().filter(|destination| self.created != Some(destination.id))
    }

    /// Whether `node` may create the archive. The archive is created only once per destination. If
    /// the destination is a directory, only the node that configured it may create the archive:
    /// another node might not share that file system, and would start a second archive at the same
    /// path.
    pub fn may_create(&self, node: u32) -> bool {
        self.pending()
            .is_some_and(|new| new.set_by == node || matches!(new.location, Location::S3(_)))
    }

    /// Returns the write that records that the archive has been created; `None` if that is already
    /// recorded.
    pub fn mark_created(&self) -> Option<Write> {
        self.pending().map(|new| write_row(CREATED, Some(new.id)))
    }

    pub fn changed(&self, change: &SettingsChange, node: u32) -> Result<Settings> {
        let mut next = self.clone();
        next.retention = change.retention.map(check_retention).transpose()?.or(self.retention);
        if change.turn_off {
            next.destination = None;
        } else if change.location.is_some() || change.key_file.is_some() {
            let (location, key_file) =
                next.destination.map(|old| (old.location, old.key_file)).unzip();
            next.destination = Some(Destination {
                id: Uuid::new_v4(),
                set_by: node,
                location: change.location.clone().or(location).ok_or_else(backup_is_off)?,
                key_file: change.key_file.clone().or(key_file.flatten()),
            });
        }
        Ok(next)
    }

    pub fn writes_since(&self, before: &Settings) -> Vec<Write> {
        let destination = (self.destination != before.destination)
            .then(|| write_row(DESTINATION, self.destination.as_ref()));
        let retention =
            (self.retention != before.retention).then(|| write_row(RETENTION, self.retention));
        destination.into_iter().chain(retention).collect()
    }
}
