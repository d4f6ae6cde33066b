//! The part of a node's status document that describes its disk, and the warnings derived from that
//! part.

use membership::health::disk::DiskHealth;
use serde::{Deserialize, Serialize};

/// Disk space is low if the free space is below both this percentage and [`AMPLE_BYTES`].
const LOW_PERCENT: u64 = 15;
const AMPLE_BYTES: u64 = 16 << 30;

/// The health and space of the data directory's file system. The sizes are zero if the file system
/// does not report them.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DiskStatus {
    pub health: DiskHealth,
    pub free_bytes: u64,
    pub size_bytes: u64,
    pub reserve_bytes: u64,
}

impl DiskStatus {
    pub fn is_low(&self) -> bool {
        self.free_bytes < (self.size_bytes / 100 * LOW_PERCENT).min(AMPLE_BYTES)
    }

    pub fn warning(&self) -> Option<String> {
        let (free, size) = (self.free_bytes >> 20, self.size_bytes >> 20);
        Some(match self.health {
            DiskHealth::Healthy => return None,
            DiskHealth::LowSpace => format!(
                "Disk space is low: {free} of {size} MiB are free, and writes stop at {} MiB.",
                self.reserve_bytes >> 20
            ),
            DiskHealth::Full => {
                "The disk is full: writes are refused until there is space.".to_owned()
            }
            DiskHealth::Stalled => "The disk is stalled: a write does not return.".to_owned(),
            DiskHealth::Slow => "The disk is much slower than those of the other nodes.".to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_space_is_low_only_below_both_percentage_and_absolute_limit() {
        let is_low = |free: u64, size: u64| {
            DiskStatus { free_bytes: free << 30, size_bytes: size << 30, ..DiskStatus::default() }
                .is_low()
        };
        assert!(is_low(14, 100) && !is_low(16, 100) && !is_low(20, 1_000) && !is_low(0, 0));
    }
}
