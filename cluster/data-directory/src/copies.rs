//! `last-start.json`: distinguishes a copied data directory from its original, which has the same
//! ids.
//!
//! The file records where the directory last ran. The directory is the original if it has the same
//! inode on the same host. It is also the original if it takes the original's address, which two
//! nodes cannot hold at once, and the original directory no longer exists.
//!
//! A copy runs under a derived cluster id, which is not stored in the identity file. The original's
//! peers, archive, standbys and clients therefore treat it as another cluster. It stays a copy
//! until an operator decides:
//!
//! | command | effect |
//! | --- | --- |
//! | `quorate cluster detach` | gives it a cluster id of its own; the next start drops the standbys and the archive |
//! | `quorate node confirm-move` | clears the recorded location, so that it counts as the original; the former directory no longer starts |
//!
//! Writing this file is the commit point of a detach. Every later step is repeated by each start
//! until it is complete.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use exit::{Code, Exit, from_io};
use membership::Identity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::small_files::SmallFile;
use crate::{DataDirectory, DirectoryLock};

pub(crate) const FILE: SmallFile<'_> = SmallFile::json::<LastStart>("last-start.json");

/// Whether a data directory is the original or a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provenance {
    Original,
    Copy,
    /// The directory is a copy, and `quorate cluster detach` has begun to turn it into an
    /// independent cluster. The node must complete the detach when it starts.
    Detaching,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Location {
    path: String,
    device: u64,
    inode: u64,
    /// The directory's creation time in nanoseconds, if the file system records it.
    created: Option<u64>,
    host: String,
    /// The machine id. Containers usually have none.
    machine_id: Option<String>,
    node_addr: String,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LastStart {
    place: Option<Location>,
    /// The cluster id under which the node runs if its data directory was found to be a copy.
    copy_id: Option<Uuid>,
    /// The new cluster id, while `quorate cluster detach` has begun but is not complete.
    detached_id: Option<Uuid>,
    /// For a copy: where the original last ran.
    #[serde(skip_serializing_if = "Option::is_none")]
    original: Option<Location>,
    /// The directory that has replaced this one by `quorate node confirm-move`.
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_to: Option<Location>,
}

impl Location {
    fn of(directory: &Path, node_addr: &str) -> Result<Location, Exit> {
        let failed = |error: std::io::Error| from_io(directory, "read", &error);
        let metadata = std::fs::metadata(directory).map_err(failed)?;
        let created = metadata.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        let line = |file: &str| {
            let text = std::fs::read_to_string(file).ok()?;
            Some(text.trim().to_owned()).filter(|text| !text.is_empty())
        };
        Ok(Location {
            path: std::fs::canonicalize(directory).map_err(failed)?.display().to_string(),
            device: metadata.dev(),
            inode: metadata.ino(),
            created: created.and_then(|at| u64::try_from(at.as_nanos()).ok()),
            host: line("/proc/sys/kernel/hostname").unwrap_or_default(),
            machine_id: line("/etc/machine-id"),
            node_addr: node_addr.to_owned(),
        })
    }

    /// Whether `self` and `last` are the same directory on disk. The inode must match, and so must
    /// the creation time if both record one. A reboot can change the device number and a rename can
    /// change the path, so either of those may differ. If both differ, the result is false, because
    /// the directory may be in a mounted disk snapshot.
    fn is_same_directory(&self, last: &Location) -> bool {
        self.inode == last.inode
            && self.created.zip(last.created).is_none_or(|(own, last)| own == last)
            && (self.device == last.device || self.path == last.path)
    }

    /// Whether the node address is a loopback or wildcard address. Many hosts can use such an
    /// address at the same time.
    fn has_local_address(&self) -> bool {
        match self.node_addr.parse::<SocketAddr>() {
            Ok(address) => address.ip().is_loopback() || address.ip().is_unspecified(),
            Err(_) => self.node_addr.starts_with("localhost:"),
        }
    }

    /// Whether the directory in which the node last ran (`last`) still exists at its recorded path
    /// and is a different directory from this one. If so, this directory is a copy.
    fn original_still_exists(&self, last: &Location) -> bool {
        !self.is_same_directory(last)
            && Location::of(Path::new(&last.path), "")
                .is_ok_and(|there| there.is_same_directory(last))
    }

    fn is_copy_of(&self, last: &Location) -> bool {
        let is_other_host = self.host != last.host;
        let machines = self.machine_id.as_ref().zip(last.machine_id.as_ref());
        let is_other_machine = machines.is_some_and(|(own, last)| own != last);
        match (self.is_same_directory(last), self.node_addr == last.node_addr) {
            (false, false) => true,
            // The directory has the same inode but a new node address. The inode alone does not
            // prove that this is the original, because a copy of a whole disk keeps the inodes.
            (true, false) => is_other_host || is_other_machine,
            (false, true) => self.has_local_address() && (is_other_host || is_other_machine),
            // The directory and the node address are unchanged. A new host name alone does not
            // indicate a copy, because a recreated container gets one too.
            (true, true) => self.has_local_address() && is_other_machine,
        }
    }
}

impl LastStart {
    fn read(directory: &Path) -> Result<LastStart, Exit> {
        let stored = FILE.read_json(directory).map_err(|exit| {
            Exit::new(
                exit.code,
                format!("{exit}; delete {}*, unless this directory is a copy", FILE.name),
            )
        })?;
        Ok(stored.unwrap_or_default())
    }

    fn write(&self, directory: &Path) -> Result<(), Exit> {
        FILE.write_json(directory, self)
    }
}

/// Replaces the second half of a cluster id with `half`. The first half must not change, because
/// the journal's files store that half.
fn with_second_half(id: Uuid, half: u64) -> Uuid {
    const VARIANT: u64 = 0b10 << 62;
    Uuid::from_u64_pair(id.as_u64_pair().0, VARIANT | (half & (u64::MAX >> 2)))
}

/// The cluster id that a copied data directory runs under. It depends only on the original id. So
/// if all nodes of a cluster are copied, the copies get the same id and form one new cluster.
fn id_of_copy(original: Uuid) -> Uuid {
    const ODD_STEP: u64 = 0x1e37_79b9_7f4a_7c15;
    with_second_half(original, original.as_u64_pair().1.wrapping_add(ODD_STEP))
}

fn take_id(identity: &mut Identity, cluster_id: Uuid) {
    (identity.cluster_id, identity.standby_of) = (cluster_id, None);
}

/// Detects whether the directory is a copy, and if so switches it to the derived cluster id. Must
/// run before the node contacts any other node or the archive.
pub fn examine(directory: &mut DataDirectory, node_addr: &str) -> Result<(), Exit> {
    let path = directory.path.clone();
    let last = if directory.is_new { LastStart::default() } else { LastStart::read(&path)? };
    if let Some(moved_to) = &last.moved_to {
        let message = format!(
            "{} was moved to {}; start that directory. To use this one instead, run quorate node \
             confirm-move or quorate cluster detach on it",
            path.display(),
            moved_to.path
        );
        return Err(Exit::new(Code::DataDirectory, message));
    }
    if let Some(id) = last.detached_id {
        directory.identity = crate::update(&path, |identity| take_id(identity, id))?;
        directory.provenance = Provenance::Detaching;
    }
    let (place, mut next) = (Location::of(&path, node_addr)?, last.clone());
    if last
        .place
        .as_ref()
        .is_some_and(|last| place.is_copy_of(last) || place.original_still_exists(last))
    {
        next.copy_id = Some(id_of_copy(last.copy_id.unwrap_or(directory.identity.cluster_id)));
        next.original = last.original.clone().or_else(|| last.place.clone());
    }
    // Record no location while `quorate cluster detach` is unfinished, so that the next start
    // cannot classify this directory as a copy. That classification would be wrong, because no
    // other directory has the new cluster id yet.
    next.place = last.detached_id.is_none().then_some(place);
    if let Some(id) = next.copy_id {
        take_id(&mut directory.identity, id);
        directory.provenance = Provenance::Copy;
    }
    directory.unrecorded = (next != last).then_some(next);
    if directory.is_new {
        record(directory);
    }
    Ok(())
}

/// Records what [`examine`] has found. Call it once the node has opened its files.
pub fn record(directory: &mut DataDirectory) {
    // A node with a full disk must still start. Nothing is lost, because the next start finds the same.
    if let Some(start) = directory.unrecorded.take()
        && let Err(error) = start.write(&directory.path)
    {
        tracing::warn!(%error, "could not record where this node runs");
    }
}

/// Whether this data directory is the original rather than a copy, judged by comparing its location
/// with the one recorded at the node's last start. The caller must hold the directory's lock.
pub fn is_original(directory: &Path) -> Result<bool, Exit> {
    let last = LastStart::read(directory)?;
    if last.copy_id.is_some() || last.moved_to.is_some() {
        return Ok(false);
    }
    let Some(place) = last.place else { return Ok(false) };
    Ok(!Location::of(directory, "")?.is_copy_of(&place))
}

/// Gives a copied directory a cluster id of its own, and returns that id. The caller must hold the
/// directory's lock.
pub fn begin_detach(directory: &Path, identity: &Identity) -> Result<Uuid, Exit> {
    let new = || with_second_half(identity.cluster_id, rand::random());
    let id = LastStart::read(directory)?.detached_id.unwrap_or_else(new);
    LastStart { detached_id: Some(id), ..LastStart::default() }.write(directory)?;
    crate::update(directory, |identity| take_id(identity, id))?;
    Ok(id)
}

pub fn complete_detach(directory: &Path, node_addr: &str) -> Result<(), Exit> {
    let place = Some(Location::of(directory, node_addr)?);
    LastStart { place, ..LastStart::default() }.write(directory)
}

/// Clears the recorded location, so that the next start treats the directory as the original
/// wherever it is. The caller must hold the directory's lock.
///
/// Returns the path of the node's former directory if that is on this host and was retired. Fails if
/// a node runs there.
pub fn confirm_move(directory: &Path, identity: &Identity) -> Result<Option<String>, Exit> {
    let last = LastStart::read(directory)?;
    let own = Location::of(directory, "")?;
    let former = last.moved_to.or(last.original).or(last.place);
    let mut retired = None;
    if let Some(former) = former
        && own.original_still_exists(&former)
        && retire(Path::new(&former.path), identity, own)?
    {
        retired = Some(former.path);
    }
    LastStart { detached_id: last.detached_id, ..LastStart::default() }.write(directory)?;
    Ok(retired)
}

/// Keeps the node's former directory from starting. Returns false if it holds another node by now,
/// or cannot be written.
fn retire(former: &Path, identity: &Identity, moved_to: Location) -> Result<bool, Exit> {
    let is_same_node = crate::identity(former).is_some_and(|there| {
        there.cluster_id == identity.cluster_id && there.node_id == identity.node_id
    });
    if !is_same_node {
        return Ok(false);
    }
    if crate::running(former).is_some() || crate::describe_starting(former).is_some() {
        let message = format!("the node still runs in {}; stop it first", former.display());
        return Err(Exit::new(Code::DataDirectory, message));
    }
    let mark = || {
        let _lock = DirectoryLock::take(former)?;
        LastStart { moved_to: Some(moved_to), ..LastStart::read(former)? }.write(former)
    };
    // A failing disk is a common reason for a move, so it must not prevent one.
    Ok(mark().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str = "127.0.0.1:7432";

    #[test]
    fn moved_data_directory_is_distinguished_from_a_copied_one() {
        let files: fn(&mut Location) = |place| (place.inode, place.created) = (8, Some(2));
        let path: fn(&mut Location) = |place| place.path = "/other".to_owned();
        let device: fn(&mut Location) = |place| place.device = 2;
        let address: fn(&mut Location) = |place| place.node_addr = "10.0.0.2:7432".to_owned();
        let host: fn(&mut Location) = |place| place.host = "other".to_owned();
        let machine: fn(&mut Location) = |place| place.machine_id = Some("other".to_owned());
        let (own, any) = ("db1:7432", "0.0.0.0:7432");
        for (name, node_addr, changes, is_copy) in [
            ("restart", own, vec![], false),
            ("new address after a boot", own, vec![address, device], false),
            ("renamed", own, vec![path, address], false),
            ("restored in place", any, vec![files], false),
            ("new machine at the same address", own, vec![files, host, machine], false),
            ("new container", any, vec![host, device], false),
            ("copy on other ports", own, vec![files, path, address], true),
            ("mounted snapshot", own, vec![path, device, address], true),
            ("copied disk", own, vec![host, address], true),
            ("copy on another host", any, vec![files, host], true),
            ("copied machine", any, vec![host, machine], true),
        ] {
            let last = Location {
                path: "/data".to_owned(),
                device: 1,
                inode: 7,
                created: Some(1),
                host: "db1".to_owned(),
                machine_id: Some("db1".to_owned()),
                node_addr: node_addr.to_owned(),
            };
            let mut now = last.clone();
            changes.iter().for_each(|change| change(&mut now));
            assert_eq!(now.is_copy_of(&last), is_copy, "{name}");
        }
    }

    fn start(path: &Path, node_addr: &str) -> (Provenance, Uuid) {
        let mut directory = DataDirectory::open(path, None, false).expect("it opens");
        examine(&mut directory, node_addr).expect("examined");
        (directory.provenance, directory.identity.cluster_id)
    }

    #[test]
    fn data_directory_copy_is_flagged_until_confirmed_as_moved_or_detached() {
        let parent = tempfile::tempdir().expect("temporary directory");
        let [first, moved, detached] = ["a", "b", "c"].map(|name| parent.path().join(name));
        let (_, original) = start(&first, ADDRESS);
        assert!(is_original(&first).expect("readable"));
        for copy in [&moved, &detached] {
            std::fs::create_dir(copy).expect("writable");
            for name in ["quorate.json", FILE.name] {
                std::fs::copy(first.join(name), copy.join(name)).expect("copied");
            }
            assert!(!is_original(copy).expect("readable"));
            for node_addr in [ADDRESS, "127.0.0.1:7433", ADDRESS] {
                assert_eq!(start(copy, node_addr), (Provenance::Copy, id_of_copy(original)));
            }
        }
        assert_ne!(id_of_copy(original), original);
        let identity = crate::identity(&moved).expect("an identity");
        assert!(confirm_move(&moved, &identity).expect("written").is_some());
        assert_eq!(start(&moved, "127.0.0.1:7434"), (Provenance::Original, original));

        // Simulate a crash of `quorate cluster detach` just after it has recorded the new cluster
        // id.
        let id = with_second_half(original, 5);
        let begun = LastStart { detached_id: Some(id), ..LastStart::default() };
        begun.write(&detached).expect("written");
        for _ in 0..2 {
            assert_eq!(start(&detached, ADDRESS), (Provenance::Detaching, id));
        }
        complete_detach(&detached, ADDRESS).expect("written");
        assert_eq!(start(&detached, ADDRESS), (Provenance::Original, id));
    }
}
