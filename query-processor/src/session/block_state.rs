//! Tracks a session's open transaction block and the timestamp of the session's last commit. The
//! session's next snapshot must include that commit.

use std::sync::Arc;

use catalog::Catalog;
use protocol::Timestamp;
use types::{SqlError, SqlResult, sqlstate};

use crate::services::Services;
use crate::session::block::Block;
use crate::transaction::Transaction;
use crate::wire::TransactionStatus;

/// The session's open transaction block, if any.
pub struct BlockState {
    open: Option<Block>,
    /// The lowest snapshot that the next transaction may take: it must see the session's commits.
    last_commit: Timestamp,
    /// Whether a READ COMMITTED snapshot has already been taken for the current message or
    /// statement.
    is_snapshot_current: bool,
}

impl BlockState {
    pub fn new(last_commit: Timestamp) -> BlockState {
        BlockState { open: None, last_commit, is_snapshot_current: false }
    }

    pub fn get(&self) -> Option<&Block> {
        self.open.as_ref()
    }

    pub fn get_mut(&mut self) -> Option<&mut Block> {
        self.open.as_mut()
    }

    /// The open block, or else a new one made by `begin`.
    pub fn get_or_begin(&mut self, begin: impl FnOnce() -> Block) -> &mut Block {
        self.open.get_or_insert_with(begin)
    }

    /// Opens a block after the previous one has ended.
    pub fn begin(&mut self, block: Block) {
        self.open = Some(block);
    }

    /// Closes the block, and returns it for cleanup.
    pub fn end(&mut self) -> Option<Block> {
        self.open.take()
    }

    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether the session is in a transaction block that BEGIN started.
    pub fn is_explicit(&self) -> bool {
        self.get().is_some_and(Block::is_explicit)
    }

    pub fn is_failed(&self) -> bool {
        self.get().is_some_and(Block::is_failed)
    }

    /// Whether the open block is serializable, and whether it is read-only.
    pub fn modes(&self) -> (bool, bool) {
        self.get().map_or((false, false), |block| (block.is_serializable(), block.is_read_only()))
    }

    pub fn savepoint_depth(&self) -> usize {
        self.get().map_or(0, Block::savepoint_depth)
    }

    pub fn transaction(&self) -> Option<&Arc<Transaction>> {
        self.get()?.transaction()
    }

    pub fn catalog(&self) -> Option<&Arc<Catalog>> {
        self.get()?.catalog()
    }

    /// The status for ReadyForQuery.
    pub fn status(&self) -> TransactionStatus {
        match self.get() {
            Some(block) if block.is_failed() => TransactionStatus::Error,
            Some(block) if block.is_explicit() => TransactionStatus::Transaction,
            Some(_) | None => TransactionStatus::Idle,
        }
    }

    /// Fails with 25P02 in a failed block.
    pub fn check_not_failed(&self) -> SqlResult<()> {
        if !self.is_failed() {
            return Ok(());
        }
        Err(SqlError::new(
            sqlstate::IN_FAILED_SQL_TRANSACTION,
            "current transaction is aborted, commands ignored until end of transaction block",
        ))
    }

    /// Returns the block that BEGIN opened. If there is none, fails with a 25P01 error that names
    /// `command`.
    pub fn require_explicit(&mut self, command: &str) -> SqlResult<&mut Block> {
        self.get_mut().filter(|block| block.is_explicit()).ok_or_else(|| {
            let message = format!("{command} can only be used in transaction blocks");
            SqlError::new(sqlstate::NO_ACTIVE_SQL_TRANSACTION, message)
        })
    }

    /// Brings the open transaction's privileges up to date.
    pub fn refresh_privileges(&mut self, services: &Services) -> SqlResult<()> {
        self.get_mut().map_or(Ok(()), |block| block.refresh_privileges(services))
    }

    pub fn last_commit(&self) -> Timestamp {
        self.last_commit
    }

    /// Makes all later snapshots of the session include `tau`.
    pub fn advance_last_commit(&mut self, tau: Timestamp) {
        self.last_commit = self.last_commit.max(tau);
    }

    /// Whether the open transaction must try to advance its snapshot before its next statement.
    /// Under READ COMMITTED, each statement must see everything that committed before it began. At
    /// other isolation levels, a transaction that acquires an advisory lock must see the commits of
    /// that lock's earlier holders.
    pub fn is_snapshot_behind(&self) -> bool {
        self.transaction().is_some_and(|open| match open.is_read_committed() {
            true => !self.is_snapshot_current,
            false => open.lock_horizon.is_pending(),
        })
    }

    pub fn set_snapshot_current(&mut self, is_current: bool) {
        self.is_snapshot_current = is_current;
    }
}
