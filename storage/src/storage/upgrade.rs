//! Switches storage to pages and undo records once the cluster version allows them.

use protocol::{ActiveVersion, ClusterVersion};

use super::{Storage, Writer};
use crate::engine::{EngineError, Space, WriteBatch};
use crate::layout::UNDO_KEY;

impl Storage {
    /// Lets storage use the formats that `version` allows, now or later. Without this call it keeps
    /// the formats that it has. Only the first call has an effect.
    pub fn follow_version(&self, version: ActiveVersion) {
        // The maintenance thread starts or resumes the conversion, even if nothing is written.
        if self.version.get_or_init(|| version).allows(ClusterVersion::V3) {
            self.dirty.mark();
        }
    }

    /// Makes the switch if it is allowed and has not been made. It is stored, because a row's
    /// versions in `History` must all be older than those in `Undo`.
    pub(super) fn upgrade(&self, writer: &mut Writer) -> Result<(), EngineError> {
        let is_allowed = |version: &ActiveVersion| version.allows(ClusterVersion::V3);
        if writer.is_upgraded || !self.version.get().is_some_and(is_allowed) {
            return Ok(());
        }
        self.engine.enable_pages()?;
        if !writer.uses_undo {
            let mut batch = WriteBatch::new();
            batch.put(Space::Meta, UNDO_KEY, &[]);
            self.engine.write(&batch)?;
        }
        (writer.uses_undo, writer.is_upgraded) = (true, true);
        Ok(())
    }
}
