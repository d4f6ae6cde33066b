//! Keeps the addresses at which the peers last answered, so that a node can restart during a DNS outage.
//!
//! The file is only a cache. It exists only if a peer advertises a host name.

use transport::addresses::{LastAddresses, Resolved};

use crate::DataDirectory;
use crate::copies::Provenance;
use crate::small_files::SmallFile;

pub(crate) const FILE: SmallFile<'_> = SmallFile::json::<Resolved>("addresses.json");

/// Loads the addresses, and from then on stores each change.
pub fn open(directory: &DataDirectory) -> LastAddresses {
    let path = directory.path.clone();
    let stored = match directory.provenance {
        Provenance::Original => FILE.read_json(&path),
        // Where a copy runs, the names may be meant for other hosts than the original's peers.
        Provenance::Copy | Provenance::Detaching => FILE.remove(&path).map(|()| None),
    };
    let stored = stored.unwrap_or_else(|error| {
        tracing::warn!(%error, "ignoring the last addresses of the peers");
        None
    });
    let addresses = LastAddresses::new(stored.unwrap_or_default());
    let mut changes = addresses.subscribe();
    runtime::spawn(async move {
        while changes.changed().await.is_ok() {
            let (path, all) = (path.clone(), changes.borrow_and_update().clone());
            let written = runtime::spawn_blocking(move || FILE.write_json(&path, &all)).await;
            if let Ok(Err(error)) = written {
                tracing::warn!(%error, "could not store the last addresses of the peers");
            }
        }
    });
    addresses
}
