//! Compares a file with its checksum in the manifest, before its entries get a new checksum.
//!
//! A read verifies only the block that it needs. An outdated or misplaced block passes that test, and
//! would look intact for ever in the output of a merge, or on another node.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use lsm_tree::{Table, TableId};

use super::salvage::in_file;
use super::table_file::{check_identity, checksum_of};
use super::tree::first_key;
use super::{DiskEngine, guarded, spaced};
use crate::engine::{EngineError, Space};
use crate::repair::Mutation;

/// A transfer reads a file in many parts, and verifies it once in this time.
const VERIFIED_FOR: Duration = Duration::from_mins(10);

/// When transfers have last verified each file.
pub(super) type Verified = BTreeMap<TableId, Instant>;

/// Fails with a bad block unless all of `file` is as it was written.
pub(super) fn verify(file: &Table) -> lsm_tree::Result<()> {
    if checksum_of(&file.path).map_err(|error| in_file(file, error.into()))?
        == file.checksum().into_u128()
        || Mutation::MergesUnverified.is_active()
    {
        return Ok(());
    }
    let reason = format!("{} does not match its checksum", file.path.display());
    Err(std::io::Error::other(EngineError::BadBlock { file: file.id(), reason }).into())
}

impl DiskEngine {
    /// Fails if a read of `keys`, or of the key before them, may have missed damage. A file whose bad blocks
    /// fail their own checksums passes, so that its other blocks can be sent.
    pub(crate) fn verify_keys(
        &self,
        space: Space,
        keys: &Range<Vec<u8>>,
    ) -> Result<(), EngineError> {
        if !Mutation::SendsUnverified.is_active() {
            self.latch().check_trusted()?;
        }
        let (start, end) = (spaced(space, &keys.start), spaced(space, &keys.end));
        self.verified.lock().retain(|_, at| at.elapsed() < VERIFIED_FOR);
        for run in &self.store.tree().runs {
            let before = |key: &[u8]| run.files.partition_point(|file| first_key(file) < key);
            for file in &run.files[before(&start).saturating_sub(1)..before(&end)] {
                if self.verified.lock().contains_key(&file.id())
                    || Mutation::SendsUnverified.is_active()
                {
                    continue;
                }
                if let Err(EngineError::Corrupt(reason)) = guarded(|| check_identity(file)) {
                    self.latch().distrust(reason.clone());
                    let error = EngineError::BadBlock { file: file.id(), reason };
                    self.latch().observe(&error);
                    return Err(error);
                }
                self.verified.lock().insert(file.id(), Instant::now());
            }
        }
        Ok(())
    }
}
