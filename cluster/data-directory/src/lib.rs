//! A node's data directory, and the procedures that decide which member it belongs to.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | the lock, the identity file, and `running.json` |
//! | [`small_files`] | the checksum and the second copy of each small file |
//! | [`access`] | the node's copy of the cluster's access rules and revocations |
//! | [`last_addresses`] | where the peers last answered, for a start without DNS |
//! | [`privacy`] | keeps the files from other users |
//! | [`initialization`] | whether a new node with a `--join` list may create a cluster |
//! | [`origin`] | the archive that a restored or cloned directory came from |
//! | [`copies`] | distinguishes a copied directory from its original |
//! | [`rejoin`] | a node with an unusable WAL joins again under a new id |
//! | [`salvaged`] | marks a copy that is only for dumping |
//! | [`recovery`] | the survivors continue after the loss of a majority of the voters |
//! | [`lost_ids`] | the next start skips the ids that lost commits may have used |
//! | [`platform`], [`disk_space`] | the real files and threads behind `membership::Platform` |
//!
//! A procedure records each step in a file here, and repeats an unfinished step after a crash.

pub mod access;
pub mod copies;
mod directory;
pub mod disk_space;
pub mod initialization;
pub mod last_addresses;
pub mod lost_ids;
pub mod origin;
pub mod platform;
pub mod privacy;
pub mod recovery;
pub mod rejoin;
pub mod salvaged;
pub mod small_files;

pub use directory::{
    CERTIFICATES, CONFIGURATION, DataDirectory, DirectoryLock, MAPS_FILE, PASSWORD_FILE,
    RULES_FILE, Running, attribute_to_corruption, check_restorable, describe_starting, identity,
    is_decommissioned, removed_message, role, running, update,
};
