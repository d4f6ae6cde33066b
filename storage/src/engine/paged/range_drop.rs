//! Drops the leaves of a key range without loading them.

use parking_lot::MutexGuard;
use protocol::threshold::Threshold;

use super::update::Pruning;
use super::{PagedEngine, Roots};
use crate::engine::{EngineError, Space};

/// The most leaves that are dropped while writes wait.
const STEP_LEAVES: Threshold = Threshold::new(4 << 10, 1..=16);

impl PagedEngine {
    /// Drops the leaves within `start..end`. Returns about how many pairs they had.
    pub(super) fn drop_leaves(
        &self,
        space: Space,
        start: &[u8],
        end: &[u8],
    ) -> Result<u64, EngineError> {
        let mut pruning = Pruning { start, end, leaves_left: 0, pairs: 0 };
        while pruning.leaves_left == 0 {
            self.limit_dirty_bytes()?;
            pruning.leaves_left = STEP_LEAVES.get();
            let mut writer = self.writer.lock();
            writer.check()?;
            let mut roots = Roots::clone(&self.roots());
            let mut updater = self.updater(&roots, &writer);
            updater.prune(&mut roots, space, &mut pruning)?;
            if pruning.leaves_left < STEP_LEAVES.get() {
                self.publish(roots);
                self.record(&mut writer, updater.changes);
            }
            MutexGuard::unlock_fair(writer);
        }
        Ok(pruning.pairs)
    }
}
