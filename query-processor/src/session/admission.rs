//! Applies the limits of a session's role: waits for a thread, and counts the memory of the open
//! transaction, the temporary objects and the LISTEN channels. Prepared statements, portals and
//! settings count their own.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::system::AWAITS_THREAD;
use session::SessionState;
use types::SqlResult;

use crate::admission::memory::{Charge, Kept, SessionMemory};
use crate::admission::threads::Thread;
use crate::session::Session;
use crate::session::block::Block;

/// The longest time for which a superuser's statement waits for a thread. The permits that are
/// reserved for superusers do not help an operator whose application logs in as the same role.
const SUPERUSER_WAIT: Duration = Duration::from_secs(1);
/// The memory of one LISTEN channel, whose name has at most 63 bytes.
const CHANNEL_BYTES: usize = 160;

/// The memory of a temporary object whose descriptor is encoded in `encoded_bytes`. The session
/// keeps it decoded, both by itself and in its catalog.
fn temporary_object_bytes(encoded_bytes: usize) -> usize {
    1_024 + 4 * encoded_bytes
}

pub struct AdmissionState {
    is_exempt: bool,
    /// Whether the session is committing, and not running deferred triggers.
    is_committing: bool,
    /// Whether the running statement has waited for `SUPERUSER_WAIT`.
    is_overdue: bool,
    channels: Charge,
    temporary_objects: Charge,
}

impl AdmissionState {
    pub fn new(memory: &Arc<SessionMemory>, state: &SessionState) -> AdmissionState {
        let mut temporary_objects = memory.charge(Kept::Lasting);
        let descriptors = state.temporary.descriptors.iter();
        temporary_objects.set(descriptors.map(|one| temporary_object_bytes(one.len())).sum());
        let channels = memory.charge(Kept::Lasting);
        AdmissionState {
            is_exempt: false,
            is_committing: false,
            is_overdue: false,
            channels,
            temporary_objects,
        }
    }

    /// Sets whether the session's work gets a thread without waiting. Returns the previous value.
    pub fn set_exempt(&mut self, is_exempt: bool) -> bool {
        std::mem::replace(&mut self.is_exempt, is_exempt)
    }

    /// Sets whether the session does the work of a commit, which never waits for a thread. Returns
    /// the previous value.
    pub fn set_committing(&mut self, is_committing: bool) -> bool {
        std::mem::replace(&mut self.is_committing, is_committing)
    }

    pub fn statement_begins(&mut self) {
        self.is_overdue = false;
    }
}

/// Takes the right to occupy one more thread. Only a session's first thread can have to wait.
pub async fn reserve_thread(session: &mut Session) -> SqlResult<Thread> {
    let threads = &session.cell.resources.threads;
    if let Some(nested) = threads.nest()? {
        return Ok(nested);
    }
    let AdmissionState { is_exempt, is_committing, is_overdue, .. } = session.admission;
    if is_exempt || is_committing || is_overdue {
        return Ok(threads.force());
    }
    let limit = session.cell.with_settings(|settings| settings.role_limits().active_statements);
    if let Some(thread) = threads.try_enter(limit) {
        return Ok(thread);
    }
    let began = Instant::now();
    session.live.set_awaited_lock(Some(AWAITS_THREAD));
    let thread = Box::pin(wait_for_thread(session, limit)).await;
    session.live.set_awaited_lock(None);
    metrics::histogram!("quorate_statement_queue_seconds").record(began.elapsed());
    thread
}

/// Whether other sessions may be waiting for this one.
pub fn holds_locks(session: &Session) -> bool {
    session.cell.resources.holds_advisory_locks()
        || session.block.transaction().is_some_and(|transaction| {
            !transaction.has_only_read()
                || transaction.tables.lease().is_some()
                || !transaction.tables.locked_ids().is_empty()
        })
}

async fn wait_for_thread(session: &mut Session, limit: Option<usize>) -> SqlResult<Thread> {
    let threads = Arc::clone(&session.cell.resources.threads);
    let mut queued = threads.enqueue(limit, holds_locks(session));
    let overdue_at = threads.is_superuser().then(|| Instant::now() + SUPERUSER_WAIT);
    let thread = wait_interruptibly(session, pin!(queued.admitted()), overdue_at).await?;
    session.admission.is_overdue = thread.is_none();
    Ok(thread.unwrap_or_else(|| threads.force()))
}

/// Waits in a queue for `turn`, or returns `None` at `overdue_at`. Fails after a cancel request, a
/// termination, a disconnect or a timeout.
pub async fn wait_interruptibly<T>(
    session: &mut Session,
    mut turn: Pin<&mut impl Future<Output = T>>,
    overdue_at: Option<Instant>,
) -> SqlResult<Option<T>> {
    let mut deadlines = session.governor.deadlines();
    deadlines.transaction = session.block.get().and_then(|block| block.state().timeout());
    let wake_at =
        [deadlines.statement, deadlines.transaction, overdue_at].into_iter().flatten().min();
    let handle = session.client.handle().clone();
    loop {
        // Subscribe to signals before checking for them, so that none is missed.
        let (signalled, now) = (handle.signalled(), Instant::now());
        deadlines.check(&handle, now)?;
        if overdue_at.is_some_and(|at| now >= at) {
            return Ok(None);
        }
        let may_read = session.client.may_read_ahead();
        tokio::select! {
            biased;
            // The socket comes first, so that no work starts for a client that has gone.
            read = session.client.read_more(), if may_read => session.client.cancel_if_closed(read),
            granted = &mut turn => return Ok(Some(granted)),
            () = signalled => {}
            () = tokio::time::sleep_until(wake_at.unwrap_or(now).into()), if wake_at.is_some() => {}
        }
    }
}

/// Counts what the open transaction keeps for its later statements. Fails with 53200 if that has
/// grown beyond the role's limit, even with its rows spilled to disk.
pub fn count_transaction(session: &mut Session) -> SqlResult<()> {
    let Some(block) = session.block.get_mut() else { return Ok(()) };
    let (memory, other) = (&session.cell.resources.memory, session.cell.large_objects.bytes());
    let spills_above = match (block.count_memory(memory, other), memory.limit()) {
        (Err(_), _) => 0,
        // Rows leave half of the limit to what cannot spill.
        (Ok(()), Some(limit)) if block.counted_bytes() > limit / 2 => limit / 2,
        (Ok(()), _) => return Ok(()),
    };
    if let Some(transaction) = block.transaction() {
        transaction.spill_above(spills_above, &session.services.config.spill_directory)?;
    }
    block.count_memory(memory, other)
}

/// Counts a statement's writes as soon as it has made them, if they are sure to outlive it.
pub fn count_writes(session: &mut Session) -> SqlResult<()> {
    if session.block.is_explicit() { count_transaction(session) } else { Ok(()) }
}

/// What a commit changes of the memory that its session keeps.
#[derive(Clone, Copy)]
pub struct CommitGrowth {
    changes_channels: bool,
    /// The size of the temporary objects before the commit.
    temporary_before: usize,
}

impl CommitGrowth {
    pub fn of(session: &Session) -> CommitGrowth {
        CommitGrowth {
            changes_channels: session.block.get().is_some_and(Block::changes_listening),
            temporary_before: session.admission.temporary_objects.bytes(),
        }
    }

    /// Counts the transaction's channels, or fails with 53200.
    pub fn admit(self, session: &mut Session) -> SqlResult<()> {
        if self.changes_channels {
            let added = session.block.get().map_or(0, Block::listen_count);
            let channels = &mut session.admission.channels;
            channels.resize(channels.bytes() + added * CHANNEL_BYTES)?;
        }
        Ok(())
    }

    /// Corrects the counts once the commit's outcome is known.
    pub fn settle(self, session: &mut Session, has_committed: bool) {
        if self.changes_channels {
            count_channels(session);
        }
        if !has_committed {
            session.admission.temporary_objects.set(self.temporary_before);
        }
    }
}

/// Counts the temporary objects that outlive the committing transaction, or fails with 53200. The
/// ON COMMIT actions must have run.
pub fn count_temporary_objects(session: &mut Session) -> SqlResult<()> {
    let Some(block) = session.block.get_mut().filter(|block| block.defines_temporary()) else {
        return Ok(());
    };
    block.release_temporary_bytes();
    let Some(catalog) = block.catalog() else { return Ok(()) };
    let sizes = catalog.temporary_objects().map(|one| one.encode().len());
    session.admission.temporary_objects.resize(sizes.map(temporary_object_bytes).sum())
}

pub fn count_channels(session: &mut Session) {
    let channels = session.services.shared.notifications.channels(session.cell.mailbox());
    session.admission.channels.set(channels.len() * CHANNEL_BYTES);
}
