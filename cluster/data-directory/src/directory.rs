//! The data directory: its lock, its identity file, and the file through which commands find the
//! running node.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use exit::files::{temporary_path, write_private};
use exit::{Code, Exit, from_io};
use membership::member::identity::{ClusterConfig, FORMAT, Identity, NEWEST_FORMAT};
use membership::table::record::Role;
use parking_lot::Mutex;
use protocol::storage_shard::StorageShard;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::copies::{LastStart, Provenance};
use crate::small_files::SmallFile;
use crate::{origin, privacy};

pub(crate) const IDENTITY: SmallFile<'_> = SmallFile {
    name: "quorate.json",
    // An unsupported format is not damage, and the copy must not hide it.
    is_valid: |bytes| {
        !parse_identity(Path::new(""), bytes).is_err_and(|it| it.code == Code::Corrupt)
    },
};
const LOCK: &str = "lock";
/// A draft of the identity, which an interrupted initialization may have left.
const INIT_DRAFT: &str = "founding";
/// The folder of the node's certificates, unless `--certs-dir` names another.
pub const CERTIFICATES: &str = "certs";
/// The access rules, unless `--hba-file` names another file.
pub const RULES_FILE: &str = "pg_hba.conf";
/// The identity maps, which lie beside the access rules.
pub const MAPS_FILE: &str = "pg_ident.conf";
/// The folder for other files that the node's options or rules name.
pub const CONFIGURATION: &str = "config";
/// The file that keeps the generated password of role `admin`.
pub const PASSWORD_FILE: &str = "admin-password";

/// The contents of `running.json`: how local commands reach the running node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Running {
    pub pid: u32,
    pub sql_addr: String,
    /// The host name that local clients should connect to. It can differ from `sql_addr`, which may
    /// be a wildcard or a resolved address.
    #[serde(default)]
    pub sql_host: Option<String>,
    pub http_addr: String,
    pub secure: bool,
    /// The file of the CA that signed the node's certificate, if it is not in the data directory.
    #[serde(default)]
    pub authority: Option<PathBuf>,
    /// The node's `--hba-file`.
    #[serde(default)]
    pub hba_file: Option<PathBuf>,
    /// The bearer token for the admin HTTP routes. A client that presents it has proved that it can
    /// read the data directory.
    #[serde(default)]
    pub command_token: String,
}

/// An open, locked data directory.
pub struct DataDirectory {
    pub path: PathBuf,
    pub identity: Identity,
    pub is_new: bool,
    /// Whether the directory is the original or a copy. Set by [`crate::copies::examine`].
    pub provenance: Provenance,
    /// What [`crate::copies::record`] has yet to write.
    pub(crate) unrecorded: Option<LastStart>,
    _lock: File,
}

/// A locked directory whose identity has not been read or created yet.
pub struct DirectoryLock {
    path: PathBuf,
    lock: File,
}

impl DirectoryLock {
    /// Creates the directory if it is missing, locks it, and makes it private.
    pub fn take(path: &Path) -> Result<DirectoryLock, Exit> {
        if path.exists() && !IDENTITY.exists(path) && !is_empty(path)? {
            if ["journal", "storage/keyspaces"].iter().all(|name| path.join(name).exists()) {
                return Err(missing_identity(path));
            }
            let problem = match is_unfinished_restore(path) {
                true => {
                    "holds an unfinished restore or clone; repeat that command, or delete the directory"
                }
                false => "is not empty and not a Quorate data directory; choose another --data-dir",
            };
            return Err(Exit::new(Code::DataDirectory, format!("{} {problem}", path.display())));
        }
        DirectoryLock::create_and_lock(path).inspect(|_| privacy::tighten(path))
    }

    /// Like [`DirectoryLock::take`], but also accepts an unfinished restore; see
    /// [`check_restorable`].
    pub fn take_for_restore(path: &Path) -> Result<DirectoryLock, Exit> {
        let lock = DirectoryLock::create_and_lock(path)?;
        check_restorable(path)?;
        privacy::tighten(path);
        Ok(lock)
    }

    fn create_and_lock(path: &Path) -> Result<DirectoryLock, Exit> {
        if !path.exists() {
            create_private(path).map_err(|e| from_io(path, "create", &e))?;
        }
        let lock = take_lock(&path.join(LOCK))?;
        // Remove any `running.json` left by a crash, because the ports in it may belong to another
        // node by now.
        let _ = std::fs::remove_file(path.join("running.json"));
        Ok(DirectoryLock { path: path.to_owned(), lock })
    }

    /// The directory's identity; `None` if it is new. Fails for a decommissioned node.
    pub fn identity(&self) -> Result<Option<Identity>, Exit> {
        if !IDENTITY.exists(&self.path) {
            return Ok(None);
        }
        let identity = read_identity(&self.path)?;
        if identity.gone {
            return Err(Exit::new(
                Code::DataDirectory,
                removed_message(&self.path, identity.node_id),
            ));
        }
        Ok(Some(identity))
    }

    /// Whether the directory has the identity of a new cluster's first node, but no data yet.
    pub fn is_init_pending(&self) -> bool {
        let is_unused = ["journal", "storage"].iter().all(|name| !self.path.join(name).exists());
        is_unused && read_identity(&self.path).is_ok_and(|identity| identity.joined.is_none())
    }

    /// Replaces the identity. Call this only if [`DirectoryLock::is_init_pending`] is true.
    pub fn amend_init(&self, identity: &Identity) -> Result<(), Exit> {
        IDENTITY.write(&self.path, identity.to_json().as_bytes())
    }

    /// Removes the identity file. Call this only if [`DirectoryLock::is_init_pending`] is true.
    pub fn undo_init(&self) -> Result<(), Exit> {
        IDENTITY.remove(&self.path)
    }

    /// Opens the directory of a node that a cluster has just admitted, and stores `identity` in it.
    /// This overwrites any identity left by an ephemeral node that has left its cluster.
    pub fn open_admitted(
        self,
        config: &ClusterConfig,
        identity: Identity,
    ) -> Result<DataDirectory, Exit> {
        IDENTITY.write(&self.path, identity.to_json().as_bytes())?;
        let mut directory = self.open(config, || identity)?;
        directory.is_new = true;
        Ok(directory)
    }

    /// Opens the directory, and checks `config` against the cluster and node identity that is
    /// stored in it. If the directory is new, `new` is called to create the identity.
    pub fn open(
        self,
        config: &ClusterConfig,
        new: impl FnOnce() -> Identity,
    ) -> Result<DataDirectory, Exit> {
        let path = &self.path;
        let (identity, is_new) = match self.identity()? {
            // For a restored cluster, as for a new one, the options of the first start decide
            // whether the cluster uses TLS.
            Some(_)
                if origin::Origin::read(path)?
                    .is_some_and(|origin| origin.first_start.is_some()) =>
            {
                (update(path, |identity| identity.secure = config.secure)?, false)
            }
            Some(identity) => (identity, false),
            None => {
                let identity = new();
                IDENTITY.write(&self.path, identity.to_json().as_bytes())?;
                (identity, true)
            }
        };
        let other = |option: &str, was: String, asked: String| {
            let path = path.display();
            let message = format!(
                "{path} was initialized with {option} {was}; it cannot be started with {asked}"
            );
            Err(Exit::new(Code::DataDirectory, message))
        };
        if let Some(asked) = config.adjudicators.filter(|asked| *asked != identity.adjudicators) {
            return other("--adjudicators", identity.adjudicators.to_string(), asked.to_string());
        }
        let asked = &config.home_regions;
        if !asked.is_empty() && *asked != identity.home_regions {
            let was = match identity.home_regions.join(",") {
                none if none.is_empty() => "(none)".to_owned(),
                some => some,
            };
            return other("--home-regions", was, asked.join(","));
        }
        if identity.secure != config.secure {
            let (was, flag) = match identity.secure {
                true => ("with TLS and passwords", "without --insecure"),
                false => ("with --insecure", "with --insecure"),
            };
            return Err(Exit::new(
                Code::DataDirectory,
                format!("{} was initialized {was}; start it {flag}", path.display()),
            ));
        }
        let provenance = Provenance::Original;
        Ok(DataDirectory {
            path: self.path,
            identity,
            is_new,
            provenance,
            unrecorded: None,
            _lock: self.lock,
        })
    }
}

/// Durably creates a directory with mode 0700, and its parents. Succeeds if it exists.
fn create_private(path: &Path) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    match File::open(path.join("..")) {
        Ok(parent) => parent.sync_all(),
        // Skip the fsync if the parent directory is not readable.
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether a restore into the directory has begun and not finished. If so, a new restore may
/// overwrite the directory's contents. To protect unrelated files, `origin.json` must therefore be
/// valid; it is not enough that a file of that name exists.
fn is_unfinished_restore(path: &Path) -> bool {
    !IDENTITY.exists(path)
        && matches!(origin::Origin::read(path), Ok(Some(origin)) if origin.first_start.is_some())
}

/// Fails unless a restore may write to the directory.
pub fn check_restorable(path: &Path) -> Result<(), Exit> {
    if !path.exists() || is_empty(path)? || is_unfinished_restore(path) {
        return Ok(());
    }
    let message =
        format!("{} is not empty; a restore or clone needs a new --data-dir", path.display());
    Err(Exit::new(Code::DataDirectory, message))
}

/// Durably updates the identity file of a directory that this process has locked.
pub fn update(path: &Path, change: impl FnOnce(&mut Identity)) -> Result<Identity, Exit> {
    static UPDATING: Mutex<()> = Mutex::new(());
    let _guard = UPDATING.lock();
    let mut identity = read_identity(path)?;
    change(&mut identity);
    IDENTITY.write(path, identity.to_json().as_bytes())?;
    Ok(identity)
}

/// The error message for the directory of a removed node.
pub fn removed_message(path: &Path, node: u32) -> String {
    format!(
        "node {node} was removed from its cluster; delete {} and start with --join to add it as a \
                 new node",
        path.display()
    )
}

/// The node's role, and the storage shard that says which rows it stores. `None` if the data
/// directory has no identity.
pub fn role(path: &Path) -> Option<(Role, StorageShard)> {
    read_identity(path).ok().map(|identity| (identity.role, identity.share))
}

/// The directory's identity, even if its node has been decommissioned.
pub fn identity(path: &Path) -> Option<Identity> {
    read_identity(path).ok()
}

/// Whether the node of a directory has been decommissioned.
pub fn is_decommissioned(path: &Path) -> bool {
    read_identity(path).is_ok_and(|identity| identity.gone)
}

impl DataDirectory {
    /// Opens or creates the directory of a cluster's first node, and locks it until it is dropped.
    #[cfg(test)]
    pub fn open(
        path: &Path,
        adjudicators: Option<u32>,
        secure: bool,
    ) -> Result<DataDirectory, Exit> {
        let config = ClusterConfig { adjudicators, secure, ..ClusterConfig::default() };
        DirectoryLock::take(path)?.open(&config, || Identity::new_cluster(&config))
    }

    /// Records that the node has been decommissioned, so that it does not start again.
    pub fn mark_removed(&mut self) -> Result<(), Exit> {
        self.identity = update(&self.path, |identity| identity.gone = true)?;
        Ok(())
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Writes `running.json`, through which local commands find the node.
    pub fn publish(&self, running: &Running) -> Result<(), Exit> {
        let text = serde_json::to_string_pretty(running).expect("plain data");
        write_private(&self.file("running.json"), text.as_bytes())
    }
}

impl Drop for DataDirectory {
    fn drop(&mut self) {
        // A failure to remove the file is harmless, because commands ignore `running.json` while
        // the directory is unlocked.
        let _ = std::fs::remove_file(self.file("running.json"));
    }
}

/// Reads `running.json`; `None` if no node is running on the directory.
pub fn running(path: &Path) -> Option<Running> {
    if is_unlocked(path) {
        return None;
    }
    let text = std::fs::read_to_string(path.join("running.json")).ok()?;
    serde_json::from_str(&text).ok()
}

/// Describes a process that holds the directory but has not written `running.json` yet.
pub fn describe_starting(path: &Path) -> Option<String> {
    let state =
        if is_unlocked(path) || File::open(path.join(LOCK)).is_err() || running(path).is_some() {
            return None;
        } else if is_unfinished_restore(path) {
            "is being restored"
        } else if IDENTITY.exists(path) {
            "is starting or stopping; see its log"
        } else {
            "is waiting to join a cluster; to create a new cluster, restart one node with --init"
        };
    Some(format!("the node on {} {state}", path.display()))
}

fn is_unlocked(path: &Path) -> bool {
    let lock = File::open(path.join(LOCK));
    lock.is_ok_and(|lock| flock(&lock, FlockOperation::NonBlockingLockShared).is_ok())
}

fn is_empty(path: &Path) -> Result<bool, Exit> {
    let mut entries = std::fs::read_dir(path).map_err(|e| from_io(path, "read", &e))?;
    // A directory counts as empty even if it has the following entries. An interrupted first start,
    // init or restore may leave the lock file or a temporary file. Certificates, access rules and
    // their files may be installed before the first start. A new file system has `lost+found`.
    let unfinished =
        [IDENTITY.name, INIT_DRAFT, origin::FILE.name].map(|name| temporary_path(Path::new(name)));
    let is_allowed = |name: std::ffi::OsString| {
        [LOCK, INIT_DRAFT, CERTIFICATES, RULES_FILE, MAPS_FILE, CONFIGURATION, "lost+found"]
            .iter()
            .any(|known| name == *known)
            || unfinished.iter().any(|known| known.as_os_str() == name)
    };
    Ok(entries.all(|entry| entry.is_ok_and(|entry| is_allowed(entry.file_name()))))
}

/// Takes the exclusive file lock. Fails at once if another node holds it exclusively, but retries
/// while the only obstacle is the shared lock that [`running`] takes briefly.
fn lock_exclusively(file: &File) -> rustix::io::Result<()> {
    const TIMEOUT: Duration = Duration::from_secs(2);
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
            // The file holds the process id of the lock's owner. If the read fails, the error
            // message just lacks that id.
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

fn missing_identity(path: &Path) -> Exit {
    let file = path.join(IDENTITY.name);
    Exit::new(Code::Corrupt, format!("{} and its copy are missing", file.display()))
}

fn read_identity(path: &Path) -> Result<Identity, Exit> {
    let bytes = IDENTITY.read(path)?.ok_or_else(|| missing_identity(path))?;
    parse_identity(&path.join(IDENTITY.name), &bytes)
}

fn parse_identity(identity_file: &Path, bytes: &[u8]) -> Result<Identity, Exit> {
    let value: serde_json::Value = serde_json::from_slice(bytes).map_err(|error| {
        Exit::new(Code::Corrupt, format!("{} is damaged: {error}", identity_file.display()))
    })?;
    let format = value.get("format").and_then(serde_json::Value::as_u64).unwrap_or(0);
    if format > u64::from(NEWEST_FORMAT) {
        return Err(Exit::new(
            Code::DataDirectory,
            format!(
                "{} was written by a newer Quorate (format {format}; this binary supports up to \
                 {NEWEST_FORMAT}); use that version",
                identity_file.parent().unwrap_or(identity_file).display()
            ),
        ));
    }
    if (1..u64::from(FORMAT)).contains(&format) {
        return Err(Exit::new(
            Code::DataDirectory,
            format!(
                "{} was written by a pre-release Quorate (format {format}; this binary needs {FORMAT}); \
                 export the data with pg_dump using that version",
                identity_file.parent().unwrap_or(identity_file).display()
            ),
        ));
    }
    serde_json::from_value(value).map_err(|error| {
        Exit::new(Code::Corrupt, format!("{} is damaged: {error}", identity_file.display()))
    })
}

/// If storage has recorded a corrupt block, reports that block as the cause of `exit`. Corruption
/// can make any component fail, so the original error may not mention it.
pub fn attribute_to_corruption(exit: Exit, path: &Path) -> Exit {
    match storage::recorded_corruption(&path.join("storage")) {
        Some(reason) if exit.code == Code::Failure => match exit.message.contains(&reason) {
            true => Exit::new(Code::Corrupt, exit.message),
            false => Exit::new(Code::Corrupt, format!("{exit}; storage is corrupt: {reason}")),
        },
        _ => exit,
    }
}

#[cfg(test)]
mod tests {
    use membership::member::identity::JoinProgress;

    use super::*;

    /// A directory is incompatible if it has a newer format, other initial options or unrelated
    /// files.
    #[test]
    fn open_rejects_a_locked_or_incompatible_data_directory() {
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
        std::fs::write(path.join(IDENTITY.name), r#"{"format": 99}"#).expect("writable");
        let newer = DataDirectory::open(&path, None, true).err().expect("newer");
        assert!(newer.message.contains("newer"));
        let foreign = parent.path().join("foreign");
        std::fs::create_dir(&foreign).expect("writable");
        std::fs::write(foreign.join("x"), "x").expect("writable");
        assert!(DataDirectory::open(&foreign, None, true).is_err());
    }

    #[test]
    fn data_directory_with_only_temporary_files_counts_as_empty() {
        for name in ["quorate.new", "founding.new", "founding", "origin.new"] {
            let directory = tempfile::tempdir().expect("temporary directory");
            std::fs::write(directory.path().join(name), "{").expect("writable");
            let storage = directory.path().join("storage");
            std::fs::create_dir(&storage).expect("writable");
            assert!(DataDirectory::open(directory.path(), None, false).is_err(), "{name}");
            std::fs::remove_dir(&storage).expect("writable");
            assert!(DataDirectory::open(directory.path(), None, false).expect(name).is_new);
        }
    }

    #[test]
    fn directory_with_only_an_identity_keeps_its_cluster_and_options() {
        let parent = tempfile::tempdir().expect("temporary directory");
        let path = parent.path().join("data");
        let waiting = DirectoryLock::take(&path).expect("new");
        assert!(waiting.identity().expect("readable").is_none());
        let homes = vec!["eu".to_owned(), "us".to_owned()];
        let config =
            ClusterConfig { adjudicators: Some(2), home_regions: homes.clone(), secure: false };
        let identity = Identity::new_cluster(&config);
        waiting.amend_init(&identity).expect("written");
        assert!(waiting.is_init_pending());
        assert_eq!((identity.format, identity.shards().shard_count()), (NEWEST_FORMAT, 4));
        let other = || panic!("the directory is not new any more");
        let directory = waiting.open(&ClusterConfig::default(), other).expect("initialized");
        assert_eq!(directory.identity.home_regions, homes);
        assert_eq!(directory.identity.cluster_id, identity.cluster_id);
        assert_eq!((directory.identity.adjudicators, directory.identity.joined), (2, None));
        update(&path, |identity| identity.joined = Some(JoinProgress::Admitted)).expect("written");
        drop(directory);
        let again = DataDirectory::open(&path, None, false).expect("opens");
        assert_eq!(again.identity.joined, Some(JoinProgress::Admitted));
        drop(again);
        let other =
            ClusterConfig { home_regions: vec!["us".to_owned()], ..ClusterConfig::default() };
        let claim = DirectoryLock::take(&path).expect("unlocked");
        let refused = claim.open(&other, || panic!("not new")).err().expect("fixed");
        assert!(refused.message.contains("--home-regions eu,us"), "{}", refused.message);
    }

    #[test]
    fn open_rejects_decommissioned_node() {
        let parent = tempfile::tempdir().expect("temporary directory");
        let path = parent.path().join("data");
        let mut directory = DataDirectory::open(&path, None, false).expect("new");
        assert!(!is_decommissioned(&path));
        directory.mark_removed().expect("written");
        drop(directory);
        let refused = DataDirectory::open(&path, None, false).err().expect("refused");
        assert_eq!(refused.code, Code::DataDirectory);
        assert!(
            refused.message.contains("--join") && is_decommissioned(&path),
            "{}",
            refused.message
        );
    }
}
