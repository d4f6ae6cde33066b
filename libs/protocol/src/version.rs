//! The cluster version: which stored formats and messages every node of a cluster understands.
//!
//! A binary supports the versions from [`ClusterVersion::OLDEST`] to [`ClusterVersion::LATEST`].
//! The cluster's *active* version rises only after every node runs a binary that supports the new
//! one, and it never falls. The `migration` crate raises a data directory that is below the oldest.
//!
//! - Code that writes or sends a new format first checks for its [`Feature`].
//! - Code that reads or receives a format never checks, because nodes learn of a new version at
//!   slightly different times.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use serde::{Deserialize, Serialize};

use crate::Feature;

/// A set of stored formats and messages. Each version includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The formats and messages that release 0.6.0 adds.
    pub const V6: ClusterVersion = ClusterVersion(6);
    /// The formats and messages that release 0.7.0 adds.
    pub const V7: ClusterVersion = ClusterVersion(7);

    /// The oldest version this binary can run at: the newest one of the previous release.
    pub const OLDEST: ClusterVersion = ClusterVersion::V6;
    /// The newest version this binary can run at. New clusters start here.
    pub const LATEST: ClusterVersion = ClusterVersion::V7;

    /// Whether a cluster at this version may use `feature`.
    pub fn has(self, feature: Feature) -> bool {
        self >= feature.version()
    }
}

impl Default for ClusterVersion {
    /// The version of a record without that field. It is below every version that can run.
    fn default() -> ClusterVersion {
        Self(1)
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The cluster version that is in effect, as far as this process knows. Clones share the value; a
/// read is one atomic load.
#[derive(Clone, Debug)]
pub struct ActiveVersion(Arc<AtomicU32>);

impl ActiveVersion {
    pub fn new(version: ClusterVersion) -> ActiveVersion {
        ActiveVersion(Arc::new(AtomicU32::new(version.0)))
    }

    /// A handle at [`ClusterVersion::LATEST`], for tests and simulations.
    pub fn latest() -> ActiveVersion {
        ActiveVersion::new(ClusterVersion::LATEST)
    }

    pub fn get(&self) -> ClusterVersion {
        ClusterVersion(self.0.load(Ordering::Acquire))
    }

    /// Whether the formats and messages of `feature` may be written and sent.
    pub fn has(&self, feature: Feature) -> bool {
        self.get().has(feature)
    }

    /// Raises the version. A lower one is ignored.
    pub fn advance(&self, version: ClusterVersion) {
        self.0.fetch_max(version.0, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_cluster_version_is_shared_and_never_falls() {
        let active = ActiveVersion::new(ClusterVersion::OLDEST);
        let clone = active.clone();
        assert!(!clone.has(Feature::ClusterAccess));
        active.advance(ClusterVersion::LATEST);
        active.advance(ClusterVersion::OLDEST);
        assert_eq!(clone.get(), ClusterVersion::LATEST);
        assert!(clone.has(Feature::ClusterAccess));
    }
}
