//! The data directory: whose it is, which format it has, and that only one process uses it.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use protocol::ClusterVersion;
use protocol::key::ShardMap;
use protocol::share::Share;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::exit::{Code, Exit, from_io};
use crate::record::Role;

/// The format at cluster version 1. From version 2 on, the format is this plus the version.
pub const FORMAT: u32 = 3;
/// That of a directory whose tables may have homes: programs that do not know of them would look for rows in the wrong
/// journals.
const FORMAT_WITH_HOMES: u32 = 4;
const NEWEST_FORMAT: u32 = FORMAT + ClusterVersion::LATEST.0;
const MARKER: &str = "quorate.json";
const LOCK: &str = "lock";
/// The folder of the node's certificates, unless it is told another.
pub const CERTIFICATES: &str = "certs";

/// What the marker file says.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Identity {
    pub product: String,
    pub format: u32,
    pub cluster_id: Uuid,
    pub node_id: u32,
    /// Adjudicator shards, and so journals; fixed when the directory is made.
    pub adjudicators: u32,
    /// Regions that tables may have as their home, each with a shard behind those; fixed as well.
    #[serde(default, skip_serializing_if = "is_default")]
    pub home_regions: Vec<String>,
    /// TLS and passwords, or neither.
    pub secure: bool,
    /// Where this node is in joining a cluster that another node founded; `None` for the founder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joined: Option<Joined>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: Role,
    #[serde(default, skip_serializing_if = "is_default")]
    pub share: Share,
    /// The node has left its cluster: what is here must never be served again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gone: bool,
    /// The active cluster version.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cluster_version: ClusterVersion,
    /// An operator has turned automatic finalization off.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hold_version: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// How far a node that did not found its cluster has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Joined {
    /// It has a number, and perhaps half a copy of the data: the copy begins anew.
    Halfway,
    Wholly,
}

/// What is fixed when a cluster is founded.
#[derive(Clone, Debug, Default)]
pub struct Shape {
    /// 4 unless it is said.
    pub adjudicators: Option<u32>,
    pub home_regions: Vec<String>,
    pub secure: bool,
}

impl Identity {
    /// A new cluster, founded by this node.
    pub fn found(shape: &Shape) -> Identity {
        Identity::at_version(shape, ClusterVersion::LATEST)
    }

    /// A new directory for a cluster that runs at `version`.
    pub fn at_version(shape: &Shape, version: ClusterVersion) -> Identity {
        let mut identity = Identity {
            product: "quorate".to_owned(),
            format: if shape.home_regions.is_empty() { FORMAT } else { FORMAT_WITH_HOMES },
            cluster_id: Uuid::new_v4(),
            node_id: 1,
            adjudicators: shape.adjudicators.unwrap_or(4),
            home_regions: shape.home_regions.clone(),
            secure: shape.secure,
            joined: None,
            role: Role::Full,
            share: Share::ALL,
            gone: false,
            cluster_version: ClusterVersion::V1,
            hold_version: false,
        };
        identity.activate(version);
        identity
    }

    /// The version that a binary must support to open the directory.
    pub fn prepared_version(&self) -> ClusterVersion {
        ClusterVersion(self.format.saturating_sub(FORMAT)).max(ClusterVersion::V1)
    }

    /// Shuts out binaries that do not support `version`.
    pub fn prepare(&mut self, version: ClusterVersion) {
        if version > self.prepared_version() {
            self.format = FORMAT + version.0;
        }
    }

    pub fn activate(&mut self, version: ClusterVersion) {
        self.prepare(version);
        self.cluster_version = self.cluster_version.max(version);
        self.hold_version = false;
    }

    pub fn shards(&self) -> ShardMap {
        // No more than there can be homes.
        ShardMap::new(self.adjudicators).with_homes(self.home_regions.len() as u32)
    }

    fn text(&self) -> String {
        serde_json::to_string_pretty(self).expect("plain data")
    }
}

/// How to reach the running node, for the commands of the same program.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Running {
    pub pid: u32,
    pub sql_addr: String,
    pub http_addr: String,
    pub secure: bool,
    /// The authority that signed its certificate, if it is not in the data directory.
    #[serde(default)]
    pub authority: Option<PathBuf>,
    /// What commands that change the cluster say to prove that they may read this file.
    #[serde(default)]
    pub command_token: String,
}

/// An open, locked data directory.
pub struct DataDirectory {
    pub path: PathBuf,
    pub identity: Identity,
    pub is_new: bool,
    _lock: File,
}

/// A locked directory whose identity is still to be read or made.
pub struct Claim {
    path: PathBuf,
    marker: PathBuf,
    lock: File,
}

impl Claim {
    /// Makes the directory if there is none, and locks it.
    pub fn take(path: &Path) -> Result<Claim, Exit> {
        let marker = path.join(MARKER);
        if !path.exists() {
            std::fs::create_dir_all(path).map_err(|e| from_io(path, "create", &e))?;
            let private = std::fs::Permissions::from_mode(0o700);
            std::fs::set_permissions(path, private).map_err(|e| from_io(path, "protect", &e))?;
        } else if !marker.exists() && !is_empty(path)? {
            return Err(Exit::new(
                Code::DataDirectory,
                format!(
                    "{} is not empty and not a Quorate data directory; choose another --data-dir",
                    path.display()
                ),
            ));
        }
        let lock = take_lock(&path.join(LOCK))?;
        // After a crash it names ports that may belong to another node by now. Usually there is none to remove.
        let _ = std::fs::remove_file(path.join("running.json"));
        Ok(Claim { path: path.to_owned(), marker, lock })
    }

    /// Whose directory it is; `None` if it is new. That of a node that has left its cluster is refused.
    pub fn identity(&self) -> Result<Option<Identity>, Exit> {
        if !self.marker.exists() {
            return Ok(None);
        }
        let identity = read_identity(&self.marker)?;
        if identity.gone {
            return Err(Exit::new(Code::DataDirectory, gone(&self.path, identity.node_id)));
        }
        Ok(Some(identity))
    }

    /// Opens the directory; a new one becomes that of `new`.
    pub fn open(
        self,
        shape: &Shape,
        new: impl FnOnce() -> Identity,
    ) -> Result<DataDirectory, Exit> {
        let path = &self.path;
        let (identity, is_new) = match self.identity()? {
            Some(identity) => (identity, false),
            None => {
                let identity = new();
                write_private(&self.marker, identity.text().as_bytes())?;
                (identity, true)
            }
        };
        let other = |option: &str, was: String, asked: String| {
            let path = path.display();
            let message =
                format!("{path} was made with {option} {was}; it cannot be started with {asked}");
            Err(Exit::new(Code::DataDirectory, message))
        };
        if let Some(asked) = shape.adjudicators.filter(|asked| *asked != identity.adjudicators) {
            return other("--adjudicators", identity.adjudicators.to_string(), asked.to_string());
        }
        let asked = &shape.home_regions;
        if !asked.is_empty() && *asked != identity.home_regions {
            let was = match identity.home_regions.join(",") {
                none if none.is_empty() => "no".to_owned(),
                some => some,
            };
            return other("--home-regions", was, asked.join(","));
        }
        if identity.secure != shape.secure {
            let (was, flag) = match identity.secure {
                true => ("with TLS and passwords", "without --insecure"),
                false => ("with --insecure", "with --insecure"),
            };
            return Err(Exit::new(
                Code::DataDirectory,
                format!("{} was made {was}; start it {flag}", path.display()),
            ));
        }
        Ok(DataDirectory { path: self.path, identity, is_new, _lock: self.lock })
    }
}

/// Makes a directory that of a new cluster's first node, also while a node waits on it to join one.
pub fn found(path: &Path, shape: &Shape) -> Result<Identity, Exit> {
    let marker = path.join(MARKER);
    std::fs::create_dir_all(path).map_err(|e| from_io(path, "create", &e))?;
    if !marker.exists() && !is_empty(path)? {
        let message = format!("{} is not empty and not a Quorate data directory", path.display());
        return Err(Exit::new(Code::DataDirectory, message));
    }
    let identity = Identity::found(shape);
    let draft = path.join("founding");
    write_private(&draft, identity.text().as_bytes())?;
    let linked = std::fs::hard_link(&draft, &marker);
    let _ = std::fs::remove_file(&draft);
    match linked {
        Ok(()) => Ok(identity),
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Err(Exit::new(
            Code::DataDirectory,
            format!("{} belongs to a cluster already", path.display()),
        )),
        Err(error) => Err(from_io(&marker, "write", &error)),
    }
}

/// Durably changes the marker of a directory that this process has locked.
pub fn update(path: &Path, change: impl FnOnce(&mut Identity)) -> Result<Identity, Exit> {
    static UPDATING: Mutex<()> = Mutex::new(());
    let _guard = UPDATING.lock();
    let marker = path.join(MARKER);
    let mut identity = read_identity(&marker)?;
    change(&mut identity);
    write_private(&marker, identity.text().as_bytes())?;
    Ok(identity)
}

/// What is said of the directory of a node that has left.
pub fn gone(path: &Path, node: u32) -> String {
    format!(
        "node {node} was taken out of its cluster, and {} is of no use any more: remove it, and start with --join to enter \
         as a new node",
        path.display()
    )
}

/// What the node of a directory is there for; `None` if the directory is nobody's yet.
pub fn role(path: &Path) -> Option<(Role, Share)> {
    read_identity(&path.join(MARKER)).ok().map(|identity| (identity.role, identity.share))
}

/// Whether the node of a directory has left its cluster.
pub fn has_left(path: &Path) -> bool {
    read_identity(&path.join(MARKER)).is_ok_and(|identity| identity.gone)
}

impl DataDirectory {
    /// Opens or makes the directory of a node that founds its cluster, and locks it until it is dropped.
    #[cfg(test)]
    pub fn open(
        path: &Path,
        adjudicators: Option<u32>,
        secure: bool,
    ) -> Result<DataDirectory, Exit> {
        let shape = Shape { adjudicators, secure, ..Shape::default() };
        Claim::take(path)?.open(&shape, || Identity::found(&shape))
    }

    /// Notes how far joining has come.
    pub fn note_joined(&mut self, joined: Joined) -> Result<(), Exit> {
        self.identity = update(&self.path, |identity| identity.joined = Some(joined))?;
        Ok(())
    }

    /// Notes that the node has left its cluster: it will not start again.
    pub fn note_gone(&mut self) -> Result<(), Exit> {
        self.identity = update(&self.path, |identity| identity.gone = true)?;
        Ok(())
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Tells other commands where the node is.
    pub fn publish(&self, running: &Running) -> Result<(), Exit> {
        let text = serde_json::to_string_pretty(running).expect("plain data");
        write_private(&self.file("running.json"), text.as_bytes())
    }
}

impl Drop for DataDirectory {
    fn drop(&mut self) {
        // Best effort: a stale file is recognised by the lock that nobody holds.
        let _ = std::fs::remove_file(self.file("running.json"));
    }
}

/// The node that runs on a data directory, as it told of itself.
pub fn running(path: &Path) -> Option<Running> {
    let is_unlocked = |lock: File| flock(&lock, FlockOperation::NonBlockingLockShared).is_ok();
    if File::open(path.join(LOCK)).is_ok_and(is_unlocked) {
        return None;
    }
    let text = std::fs::read_to_string(path.join("running.json")).ok()?;
    serde_json::from_str(&text).ok()
}

fn is_empty(path: &Path) -> Result<bool, Exit> {
    let mut entries = std::fs::read_dir(path).map_err(|e| from_io(path, "read", &e))?;
    // A lock file is what a first start leaves that failed early; certificates may be put there before it.
    let may_be = |name: std::ffi::OsString| name == LOCK || name == CERTIFICATES;
    Ok(entries.all(|entry| entry.is_ok_and(|entry| may_be(entry.file_name()))))
}

/// Fails at once if another node has the lock, but waits out the shared lock that [`running`] holds for an instant.
fn lock_exclusively(file: &File) -> rustix::io::Result<()> {
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);
    let begun = std::time::Instant::now();
    loop {
        match flock(file, FlockOperation::NonBlockingLockExclusive) {
            Err(rustix::io::Errno::WOULDBLOCK) if begun.elapsed() < TIMEOUT => {
                flock(file, FlockOperation::NonBlockingLockShared)?;
                flock(file, FlockOperation::Unlock)?;
                std::thread::yield_now();
            }
            result => return result,
        }
    }
}

fn take_lock(path: &Path) -> Result<File, Exit> {
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)
        .map_err(|e| from_io(path, "open", &e))?;
    match lock_exclusively(&file) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut holder = String::new();
            // Only for the message.
            let _ = file.read_to_string(&mut holder);
            return Err(Exit::new(
                Code::DataDirectory,
                format!(
                    "{} is in use by another quorate process (pid {})",
                    path.parent().unwrap_or(path).display(),
                    holder.trim()
                ),
            ));
        }
        Err(error) => return Err(from_io(path, "lock", &error.into())),
    }
    let written = file
        .set_len(0)
        .and_then(|()| file.rewind())
        .and_then(|()| writeln!(file, "{}", std::process::id()));
    written.map_err(|e| from_io(path, "write", &e))?;
    Ok(file)
}

fn read_identity(marker: &Path) -> Result<Identity, Exit> {
    let text = std::fs::read_to_string(marker).map_err(|e| from_io(marker, "read", &e))?;
    let value: serde_json::Value = serde_json::from_str(&text).map_err(|error| {
        Exit::new(Code::Corrupt, format!("{} is damaged: {error}", marker.display()))
    })?;
    let format = value.get("format").and_then(serde_json::Value::as_u64).unwrap_or(0);
    if format > u64::from(NEWEST_FORMAT) {
        return Err(Exit::new(
            Code::DataDirectory,
            format!(
                "{} was written by a newer Quorate (format {format}, this program knows {NEWEST_FORMAT}); start that version",
                marker.parent().unwrap_or(marker).display()
            ),
        ));
    }
    if (1..u64::from(FORMAT)).contains(&format) {
        return Err(Exit::new(
            Code::DataDirectory,
            format!(
                "{} was written by a Quorate before its first release (format {format}, this program knows {FORMAT}); \
                 take the data out with pg_dump and that program",
                marker.parent().unwrap_or(marker).display()
            ),
        ));
    }
    serde_json::from_value(value).map_err(|error| {
        Exit::new(Code::Corrupt, format!("{} is damaged: {error}", marker.display()))
    })
}

/// Writes a file that only this user can read, durably, all or nothing.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), Exit> {
    let temporary = path.with_extension("new");
    let write = || -> std::io::Result<()> {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&temporary, path)?;
        match path.parent() {
            Some(parent) => File::open(parent)?.sync_all(),
            None => Ok(()),
        }
    };
    write().map_err(|error| from_io(path, "write", &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_locked_versioned_and_keeps_its_mode() {
        let parent = tempfile::tempdir().expect("temporary directory");
        let path = parent.path().join("data");
        let first = DataDirectory::open(&path, Some(2), true).expect("new");
        assert!(first.is_new);
        let second = DataDirectory::open(&path, None, true).err().expect("locked");
        assert_eq!(second.code, Code::DataDirectory);
        assert!(second.message.contains("in use"));
        let id = first.identity.cluster_id;
        drop(first);
        assert!(DataDirectory::open(&path, None, false).is_err(), "mode is kept");
        assert!(DataDirectory::open(&path, Some(3), true).is_err(), "shards are kept");
        let again = DataDirectory::open(&path, None, true).expect("unlocked");
        assert_eq!((again.identity.cluster_id, again.identity.adjudicators), (id, 2));
        drop(again);
        let shape = Shape { secure: true, ..Shape::default() };
        let taken = found(&path, &shape).expect_err("it is a cluster's already");
        assert!(taken.message.contains("already"), "{}", taken.message);
        std::fs::write(path.join(MARKER), r#"{"format": 99}"#).expect("writable");
        let newer = DataDirectory::open(&path, None, true).err().expect("newer");
        assert!(newer.message.contains("newer"));
        let foreign = parent.path().join("foreign");
        std::fs::create_dir(&foreign).expect("writable");
        std::fs::write(foreign.join("x"), "x").expect("writable");
        assert!(DataDirectory::open(&foreign, None, true).is_err());
        assert!(found(&foreign, &shape).is_err());
    }

    #[test]
    fn a_node_that_waits_to_join_can_be_told_to_found_the_cluster() {
        let parent = tempfile::tempdir().expect("temporary directory");
        let path = parent.path().join("data");
        let waiting = Claim::take(&path).expect("new");
        assert!(waiting.identity().expect("readable").is_none());
        let homes = vec!["eu".to_owned(), "us".to_owned()];
        let shape = Shape { adjudicators: Some(2), home_regions: homes.clone(), secure: false };
        let identity = found(&path, &shape).expect("founded");
        assert_eq!((identity.format, identity.shards().shard_count()), (NEWEST_FORMAT, 4));
        assert_eq!(Identity::at_version(&shape, ClusterVersion::V1).format, FORMAT_WITH_HOMES);
        let other = || panic!("the directory is not new any more");
        let mut directory = waiting.open(&Shape::default(), other).expect("founded");
        assert_eq!(directory.identity.home_regions, homes);
        assert_eq!(directory.identity.cluster_id, identity.cluster_id);
        assert_eq!((directory.identity.adjudicators, directory.identity.joined), (2, None));
        directory.note_joined(Joined::Halfway).expect("written");
        drop(directory);
        let again = DataDirectory::open(&path, None, false).expect("opens");
        assert_eq!(again.identity.joined, Some(Joined::Halfway));
        drop(again);
        let other = Shape { home_regions: vec!["us".to_owned()], ..Shape::default() };
        let claim = Claim::take(&path).expect("unlocked");
        let refused = claim.open(&other, || panic!("not new")).err().expect("fixed");
        assert!(refused.message.contains("--home-regions eu,us"), "{}", refused.message);
    }

    #[test]
    fn the_directory_of_a_node_that_has_left_is_refused() {
        let parent = tempfile::tempdir().expect("temporary directory");
        let path = parent.path().join("data");
        let mut directory = DataDirectory::open(&path, None, false).expect("new");
        assert!(!has_left(&path));
        directory.note_gone().expect("written");
        drop(directory);
        let refused = DataDirectory::open(&path, None, false).err().expect("refused");
        assert_eq!(refused.code, Code::DataDirectory);
        assert!(refused.message.contains("--join") && has_left(&path), "{}", refused.message);
    }
}
