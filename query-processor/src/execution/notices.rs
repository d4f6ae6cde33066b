//! The notices of a session's statement, on their way from the thread that runs it to the client.
//!
//! ```text
//!   push ──▶ pending ──take──▶ buffered in the output ──confirm──▶ sent
//! ```
//!
//! A statement may be undone and run again. Its unsent notices are then dropped. Those that were
//! sent are remembered, and the next execution does not repeat them. A notice is sent at the latest
//! [`DELAY`] after it was raised, so a short execution that is undone shows none.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;
use types::SqlError;

use crate::governor::is_in_session_task;
use crate::services::interruptible::{POLL_INTERVAL, check_thread};

const DELAY: Duration = Duration::from_millis(20);
/// With this many pending notices, a worker thread waits until its session has taken them.
const WAIT_AT: usize = 1_000;
/// The most notices that are pending on a thread that cannot wait, and the most sent ones that are
/// remembered. Further ones are dropped, or may be repeated.
const MAXIMUM_NOTICES: usize = 100_000;

/// A notice that has left the pending list.
struct Taken {
    number: usize,
    fingerprint: u64,
}

#[derive(Default)]
struct State {
    /// The number of the next notice.
    raised: usize,
    pending: Vec<(usize, SqlError)>,
    buffered: Vec<Taken>,
    sent: Vec<Taken>,
    /// How often each fingerprint was sent by undone executions, and not raised again since.
    undone: HashMap<u64, usize>,
    /// When the pending and buffered notices must be sent.
    due_at: Option<Instant>,
}

impl State {
    fn remember(&mut self, taken: Taken) {
        if self.sent.len() + self.undone.len() < MAXIMUM_NOTICES {
            self.sent.push(taken);
        }
    }

    /// Whether an undone execution has already sent this notice. If so, it counts as sent again.
    fn take_repeat(&mut self, number: usize, notice: &SqlError) -> bool {
        if self.undone.is_empty() {
            return false;
        }
        let fingerprint = fingerprint(notice);
        match self.undone.remove(&fingerprint) {
            None => return false,
            Some(1) => {}
            Some(count) => drop(self.undone.insert(fingerprint, count - 1)),
        }
        self.remember(Taken { number, fingerprint });
        true
    }
}

fn fingerprint(notice: &SqlError) -> u64 {
    let (fields, mut hasher) = (notice.fields(), DefaultHasher::new());
    (&fields.sqlstate, &fields.message, &fields.detail, &fields.hint).hash(&mut hasher);
    hasher.finish()
}

#[derive(Default)]
pub struct Notices {
    state: Mutex<State>,
    /// Whether `state` may differ from its default. Most statements never lock it.
    is_used: AtomicBool,
    /// The number of live guards of [`Notices::serve`], and of [`Notices::hold`].
    servers: AtomicUsize,
    holds: AtomicUsize,
    due_changed: Notify,
    taken: Condvar,
}

/// Decrements a counter of [`Notices`] when dropped.
pub struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(counter: &'a AtomicUsize) -> Counted<'a> {
        counter.fetch_add(1, Ordering::Relaxed);
        Counted(counter)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Notices {
    fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    /// Adds a notice. A worker thread blocks here while its client does not keep up.
    pub fn push(&self, notice: SqlError) {
        let mut state = self.state.lock();
        self.is_used.store(true, Ordering::Release);
        let number = state.raised;
        state.raised += 1;
        if state.take_repeat(number, &notice) || state.pending.len() >= MAXIMUM_NOTICES {
            return;
        }
        state.pending.push((number, notice));
        let is_full = state.pending.len() >= WAIT_AT;
        if is_full || state.due_at.is_none() {
            state.due_at = Some(Instant::now() + if is_full { Duration::ZERO } else { DELAY });
            self.due_changed.notify_one();
        }
        while state.pending.len() >= WAIT_AT
            && self.servers.load(Ordering::Relaxed) > 0
            && !is_in_session_task()
            && check_thread().is_ok()
        {
            self.taken.wait_for(&mut state, POLL_INTERVAL);
        }
    }

    /// Declares that the session awaits [`Notices::overdue`], until the guard is dropped.
    pub fn serve(&self) -> Counted<'_> {
        Counted::new(&self.servers)
    }

    /// Keeps notices from becoming overdue, during a short wait that decides whether their statement
    /// runs again.
    pub fn hold(&self) -> Counted<'_> {
        Counted::new(&self.holds)
    }

    /// Completes when a notice has waited long enough. Cancel-safe.
    pub async fn overdue(&self) {
        loop {
            let due_at = self.state.lock().due_at;
            match due_at {
                None => self.due_changed.notified().await,
                Some(at) if at > Instant::now() => {
                    let _ = tokio::time::timeout_at(at.into(), self.due_changed.notified()).await;
                }
                Some(_) if self.holds.load(Ordering::Relaxed) > 0 => self.postpone(),
                Some(_) => return,
            }
        }
    }

    pub fn postpone(&self) {
        self.state.lock().due_at = Some(Instant::now() + DELAY);
    }

    /// Takes the pending notices, for the output buffer.
    pub fn take(&self) -> Vec<SqlError> {
        if !self.is_used() {
            return Vec::new();
        }
        let state = &mut *self.state.lock();
        let mut notices = Vec::with_capacity(state.pending.len());
        for (number, notice) in std::mem::take(&mut state.pending) {
            state.buffered.push(Taken { number, fingerprint: fingerprint(&notice) });
            notices.push(notice);
        }
        self.taken.notify_all();
        notices
    }

    /// Records that the buffered notices will reach the client.
    pub fn confirm(&self) {
        if self.is_used() {
            let mut state = self.state.lock();
            for taken in std::mem::take(&mut state.buffered) {
                state.remember(taken);
            }
            state.due_at = state.due_at.filter(|_| !state.pending.is_empty());
        }
    }

    /// The point to which [`Notices::undo`] returns.
    pub fn mark(&self) -> usize {
        if self.is_used() { self.state.lock().raised } else { 0 }
    }

    /// Undoes the notices since `mark`. The caller removes the buffered ones from the output.
    pub fn undo(&self, mark: usize) {
        if self.mark() <= mark {
            return;
        }
        let state = &mut *self.state.lock();
        state.raised = mark;
        state.pending.retain(|(number, _)| *number < mark);
        state.buffered.retain(|taken| taken.number < mark);
        for taken in state.sent.extract_if(.., |taken| taken.number >= mark) {
            *state.undone.entry(taken.fingerprint).or_default() += 1;
        }
    }

    /// Forgets all notices, also the pending ones. No statement may be running.
    pub fn clear(&self) {
        if self.is_used() {
            *self.state.lock() = State::default();
            self.is_used.store(false, Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::sqlstate;

    use super::*;

    fn raise(notices: &Notices, messages: &[&str]) {
        messages.iter().for_each(|text| notices.push(SqlError::new(sqlstate::WARNING, *text)));
    }

    fn send(notices: &Notices) -> Vec<String> {
        let taken = notices.take();
        notices.confirm();
        taken.iter().map(|notice| notice.fields().message.clone()).collect()
    }

    #[test]
    fn execution_that_runs_again_repeats_no_sent_notice_and_shows_no_unsent_one() {
        let notices = Notices::default();
        raise(&notices, &["outer"]);
        let mark = notices.mark();
        raise(&notices, &["row", "row", "value 1"]);
        assert_eq!(send(&notices), ["outer", "row", "row", "value 1"]);
        raise(&notices, &["unsent"]);
        notices.undo(mark);
        raise(&notices, &["row", "value 2"]);
        notices.undo(mark);
        raise(&notices, &["value 3", "row", "row", "row", "outer"]);
        assert_eq!(send(&notices), ["value 3", "row", "outer"]);
    }

    #[test]
    fn buffered_notice_that_was_discarded_is_raised_again() {
        let notices = Notices::default();
        raise(&notices, &["row"]);
        assert_eq!(notices.take().len(), 1);
        notices.undo(0);
        raise(&notices, &["row"]);
        assert_eq!(send(&notices), ["row"]);
    }
}
