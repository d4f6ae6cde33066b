//! The features that need a cluster version, and the version that brings each.
//!
//! Code asks for a feature by name, as in `version.has(Feature::IdLeases)`. Only the current release
//! has features: each release deletes those of its predecessor, which are then always on.

use crate::ClusterVersion;

macro_rules! features {
    ($($version:ident { $($name:ident: $description:literal,)* })*) => {
        /// A stored format, a message or a behaviour that nodes of the previous release do not support.
        /// A feature is never stored or sent; only the cluster version is.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[doc = $description] $name,)*)*
        }

        impl Feature {
            /// Every feature, in the order of the versions.
            pub const ALL: &[Feature] = &[$($(Feature::$name,)*)*];

            /// The first cluster version that has this feature.
            pub const fn version(self) -> ClusterVersion {
                match self {
                    $($(Feature::$name => ClusterVersion::$version,)*)*
                }
            }
        }
    };
}

features! {
    V7 {
        ClusterAccess: "The cluster stores its access rules and revocations, and passes them to its standbys and archives.",
        IdLeases: "A node assigns transaction ids under a lease, and reports those that may still commit.",
        BoundBodies: "Bound bodies can assign to a part of a column, and have CURRENT OF, COLLATE in ON CONFLICT, or an upsert in WITH.",
        GuardedReplay: "A replay of lost transactions records what it has applied, and sets conflicting transactions aside.",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_is_available_from_its_version_on() {
        for &feature in Feature::ALL {
            let version = feature.version();
            assert!(version.has(feature) && ClusterVersion::LATEST.has(feature), "{feature:?}");
            assert!(!ClusterVersion(version.0 - 1).has(feature), "{feature:?}");
        }
    }
}
