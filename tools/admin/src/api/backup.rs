//! The requests of `quorate backup` and `quorate cluster set --archive`.

use archive::service::SettingsChange;
use archive::verify::Digest;
use archive::{Archive, KeySource, Location, PinKind, Summary, Target};
use protocol::Timestamp;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Changes the backup settings. The node responds with the new backup status.
    Configure(SettingsChange),
    /// Asks for a hash of the cluster's rows. The answer is a [`ClusterDigest`].
    Digest,
    /// Asks where this node gets the archive's key. The answer is a [`KeySource`], or null.
    KeyFile,
    /// Asks the node to bring its archive up to date. The node answers when everything committed so
    /// far can be restored.
    Flush,
    /// Runs an operation on named snapshots. The answer is a [`Summary`].
    Run(Operation),
}

/// A hash of the cluster's rows at one timestamp. A restore of the cluster's archive to that
/// timestamp must give the same hash.
#[derive(Serialize, Deserialize)]
pub struct ClusterDigest {
    pub archive: Location,
    #[serde(rename = "key_file")]
    pub key: Option<KeySource>,
    pub at: Timestamp,
    pub digest: Digest,
}

/// An operation on named snapshots. Normally a node runs it. With `--archive`, the `quorate backup`
/// command runs it directly on the archive.
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    List,
    Create { name: String },
    Delete { name: String, force: bool },
}

impl Operation {
    /// Runs the operation. `Create` takes its snapshot at `now`, or at the latest restorable time
    /// if `now` is `None`.
    pub fn run(&self, archive: &Archive, now: Option<Timestamp>) -> archive::Result<Summary> {
        match self {
            Operation::List => {}
            Operation::Create { name } => {
                let at = now.map_or_else(|| archive.manifest().resolve(&Target::Latest), Ok)?;
                archive.create_snapshot(name, at)?;
            }
            Operation::Delete { name, force } => {
                if archive.pin_kind(name)? == PinKind::Clone && !force {
                    return Err(archive::Error::Invalid(format!(
                        "\"{name}\" holds the rows of a clone, which cannot start without it; use --force to delete it"
                    )));
                }
                archive.unpin(name)?;
            }
        }
        Ok(Summary::of(archive))
    }
}
