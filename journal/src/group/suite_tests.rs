//! Runs openraft's storage test suite, and further storage tests, on the shared WAL.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftSnapshotBuilder, StorageError};
use protocol::JournalId;
use protocol::journal::{JournalEntry, JournalSink, Position};
use runtime::files::SimulatedFiles;

use super::state_machine::StateMachine;
use super::storage::GroupLog;
use super::types::{Entry, JournalTypes, LogId};
use crate::error::LogFailure;
use crate::log::{Log, LogConfig};

struct NullSink;

impl JournalSink for NullSink {
    fn deliver(&self, _journal: JournalId, _entries: Vec<(Position, Arc<JournalEntry>)>) {}

    fn skipped(&self, _: JournalId, _: Position, _: Position) {}
}

/// Creates the stores for openraft's test suite. Each store is a new group in the same WAL.
struct Builder {
    log: Log,
    next: AtomicU32,
}

impl StoreBuilder<JournalTypes, GroupLog, StateMachine> for Builder {
    async fn build(&self) -> Result<((), GroupLog, StateMachine), StorageError<JournalTypes>> {
        let group = self.next.fetch_add(1, Ordering::Relaxed);
        let log = GroupLog { log: self.log.clone(), group };
        let stored = crate::StoredCommits::default().of(JournalId(group), Position(0));
        let machine = StateMachine::open(log.clone(), Arc::new(NullSink), stored, 1)
            .expect("a new group opens");
        Ok(((), log, machine))
    }
}

fn open_log() -> Log {
    let config = LogConfig {
        directory: "/log".into(),
        identity: 1,
        segment_bytes: 64 << 10,
        cache_bytes: 1000,
        ..LogConfig::default()
    };
    Log::open(Arc::new(SimulatedFiles::new()), config).expect("opens")
}

#[tokio::test]
async fn stale_snapshot_does_not_replace_installed_snapshot() {
    let stores = Builder { log: open_log(), next: AtomicU32::new(0) };
    let ((), _, mut machine) = stores.build().await.expect("opens");
    let mut late = machine.get_snapshot_builder().await;
    let mut newer = late.build_snapshot().await.expect("built");
    newer.meta.last_log_id = Some(LogId::new_term_index(1, 98));
    machine.install_snapshot(&newer.meta, newer.snapshot).await.expect("installed");
    late.build_snapshot().await.expect("built");
    let current = machine.get_current_snapshot().await.expect("readable").expect("saved");
    assert_eq!(current.meta.last_log_id, newer.meta.last_log_id);
    stores.log.close();
}

#[tokio::test]
async fn stopped_wal_fails_append_synchronously() {
    let mut store = GroupLog { log: open_log(), group: 0 };
    let entry =
        |index| Entry { log_id: LogId::new_term_index(1, index), payload: EntryPayload::Blank };
    store.append([entry(0)], IOFlushed::noop()).await.expect("the log is open");
    store.log.stop(LogFailure::Closed);
    assert!(store.append([entry(1)], IOFlushed::noop()).await.is_err());
    store.log.close();
}

#[test]
fn wal_passes_openraft_storage_suite() {
    let log = open_log();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let builder = Builder { log: log.clone(), next: AtomicU32::new(0) };
    runtime.block_on(Suite::test_all(builder)).expect("the suite passes");
    log.close();
}
