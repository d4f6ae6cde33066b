//! Runs compactions on a dedicated thread during a bulk load.
//!
//! Every ingested file overlaps all of level 1 of the LSM tree, so each compaction of level 0
//! rewrites level 1. Level 1 should therefore stay small. The worker thread of fjall, the key-value
//! engine, lets level 1 grow: it runs one compaction per flush, and during a load it always
//! compacts level 0. The dedicated thread keeps level 1 small, and writes it as small files. A file
//! that holds only loaded rows overlaps nothing in the deeper levels, so it moves down without
//! being rewritten.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use fjall::compaction::Leveled;
use fjall::{AbstractTree, Database, Keyspace};

use super::{guarded, translate};
use crate::engine::EngineError;

/// Level 0 of the LSM tree is compacted when it has this many sorted runs.
const COMPACTION_RUNS: usize = 12;
const FILE_BYTES: u64 = 16 << 20;
const LEVEL_1_FILES: u8 = 4;
const LEVEL_RATIO: u8 = 10;
/// The maximum number of compaction attempts per request. An attempt does nothing if the worker
/// thread of fjall, the key-value engine, is compacting the same files.
const STEPS: usize = 4;

#[derive(Default)]
struct Shared {
    is_stopping: AtomicBool,
    failure: OnceLock<EngineError>,
}

pub(super) struct LoadCompaction {
    worker: Option<(SyncSender<()>, JoinHandle<()>)>,
    shared: Arc<Shared>,
}

/// Whether level 0 has too many runs, or a level other than the last exceeds its target size.
pub(super) fn is_due(tree: &Keyspace) -> bool {
    let version = tree.tree.current_version();
    let upper = version.iter_levels().take(version.level_count() - 1).skip(1);
    let limits = (0..)
        .map(|depth| FILE_BYTES * u64::from(LEVEL_1_FILES) * u64::from(LEVEL_RATIO).pow(depth));
    let mut sizes = upper.skip_while(|level| level.is_empty()).zip(limits);
    version.l0().run_count() >= COMPACTION_RUNS || sizes.any(|(level, limit)| level.size() > limit)
}

fn run_steps(database: &Database, tree: &Keyspace, shared: &Shared) -> Result<(), EngineError> {
    let strategy = Leveled::default()
        .with_table_target_size(FILE_BYTES)
        .with_l0_threshold(LEVEL_1_FILES)
        .with_level_ratio_policy(vec![LEVEL_RATIO.into()]);
    for _ in 0..STEPS {
        if shared.is_stopping.load(Ordering::Relaxed) || !is_due(tree) {
            break;
        }
        let oldest_read = database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
        let compacted = tree.tree.compact(Arc::new(strategy.clone()), oldest_read);
        compacted.map_err(|error| translate(error.into()))?;
    }
    Ok(())
}

impl LoadCompaction {
    pub(super) fn start(database: Database, tree: Keyspace) -> Result<LoadCompaction, EngineError> {
        let ((requests, received), shared) = (sync_channel(1), Arc::<Shared>::default());
        let own = Arc::clone(&shared);
        let work = move || {
            let run = |()| guarded(|| run_steps(&database, &tree, &own));
            if let Err(error) = received.iter().try_for_each(run) {
                own.failure.get_or_init(|| error);
            }
        };
        let thread = std::thread::Builder::new().name("compaction".into()).spawn(work);
        let thread = thread.map_err(|error| translate(error.into()))?;
        Ok(LoadCompaction { worker: Some((requests, thread)), shared })
    }

    /// Asks the worker thread to run a compaction. Returns `false` if an earlier request is still
    /// pending.
    pub(super) fn request(&self) -> bool {
        self.worker.as_ref().is_some_and(|(requests, _)| requests.try_send(()).is_ok())
    }

    pub(super) fn check(&self) -> Result<(), EngineError> {
        self.shared.failure.get().cloned().map_or(Ok(()), Err)
    }
}

impl Drop for LoadCompaction {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        if let Some((requests, thread)) = self.worker.take() {
            drop(requests);
            // Ignore the result, because the thread catches its own panics.
            let _ = thread.join();
        }
    }
}
