//! One session's channels, and the notifications that it has not sent to its client yet.
//!
//! A query processor process runs ahead of the node, which adds the notifications to its replies. So each
//! notification has its time of arrival, and the process tells when it produced each ReadyForQuery. Both
//! use the machine's clock.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use limits::shared::Mutex;
use protocol::Timestamp;
use runtime::clock::machine_time;
use tokio::sync::Notify;
use tokio::time::Instant;
use types::{Oid, Severity, SqlError, SqlResult, sqlstate};

use super::Notification;

/// A session with more undelivered notifications is terminated.
const WAITING_MAX: usize = 100_000;
const WAITING_BYTES_MAX: usize = 64 << 20;
/// The limit that applies instead while the node is short of memory, and undelivered notifications
/// take an eighth of it. It applies only to a session that has taken none for [`STALLED_AFTER`].
const SCARCE_WAITING_BYTES_MAX: usize = 256 << 10;
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The size of the undelivered notifications of all sessions.
static ALL_WAITING_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Why a session has missed notifications.
#[derive(Clone, Copy)]
pub(super) enum Loss {
    SessionIsBehind,
    NodeIsBehind,
}

impl Loss {
    fn error(self) -> SqlError {
        let (whose, hint) = match self {
            Loss::SessionIsBehind => {
                ("session", "Notifications are delivered only between transactions.")
            }
            Loss::NodeIsBehind => ("node", "Reconnect, repeat LISTEN, and query for what changed."),
        };
        let message = format!("too many pending notifications for this {whose}");
        SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
            .severity(Severity::Fatal)
            .hint(hint)
    }
}

struct Waiting {
    arrived_at: Timestamp,
    notification: Arc<Notification>,
}

impl Waiting {
    fn bytes(&self) -> usize {
        self.notification.channel.len() + self.notification.payload.len()
    }
}

#[derive(Default)]
struct State {
    channels: BTreeSet<String>,
    queue: VecDeque<Waiting>,
    bytes: usize,
    /// Since when the session has had notifications and taken none.
    waits_since: Option<Instant>,
    taken_at: Option<Timestamp>,
    loss: Option<Loss>,
}

impl State {
    /// Accounts for notifications that have left the queue.
    fn note_removed(&mut self, bytes: usize) {
        if bytes > 0 {
            self.bytes -= bytes;
            ALL_WAITING_BYTES.fetch_sub(bytes, Ordering::Relaxed);
        }
        if self.queue.is_empty() {
            (self.queue, self.waits_since) = (VecDeque::new(), None);
        }
    }

    fn clear(&mut self) {
        self.queue.clear();
        self.note_removed(self.bytes);
    }
}

pub struct Mailbox {
    process_id: i32,
    database: Oid,
    state: Mutex<State>,
    wake: Notify,
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.state.get_mut().clear();
    }
}

impl Mailbox {
    pub fn new(process_id: i32, database: Oid) -> Arc<Mailbox> {
        Arc::new(Mailbox { process_id, database, state: Mutex::default(), wake: Notify::new() })
    }

    pub fn process_id(&self) -> i32 {
        self.process_id
    }

    pub fn database(&self) -> Oid {
        self.database
    }

    pub fn channels(&self) -> Vec<String> {
        self.state.lock().channels.iter().cloned().collect()
    }

    /// Whether the session listens on any channel. Only the session itself changes that, between
    /// its transactions.
    pub fn listens(&self) -> bool {
        !self.state.lock().channels.is_empty()
    }

    /// Waits for a notification to arrive. Returns immediately if one arrived before the call.
    pub async fn arrived(&self) {
        self.wake.notified().await;
    }

    /// Removes and returns the notifications that had arrived by `until`, or else all. Fails if the
    /// session has missed one.
    pub fn take(&self, until: Option<Timestamp>) -> SqlResult<Vec<Arc<Notification>>> {
        let mut state = self.state.lock();
        if let Some(loss) = state.loss {
            return Err(loss.error());
        }
        state.taken_at = Some(machine_time());
        let is_due = |one: &&Waiting| until.is_none_or(|until| one.arrived_at <= until);
        let due = state.queue.iter().take_while(is_due);
        let (count, bytes) = due.fold((0, 0), |(count, all), one| (count + 1, all + one.bytes()));
        if count == 0 {
            return Ok(Vec::new());
        }
        let taken = state.queue.drain(..count).map(|one| one.notification).collect();
        state.waits_since = None;
        state.note_removed(bytes);
        Ok(taken)
    }

    /// When [`Mailbox::take`] was last called.
    pub fn taken_at(&self) -> Option<Timestamp> {
        self.state.lock().taken_at
    }

    /// Returns whether the channel is new.
    pub(super) fn add_channel(&self, channel: &str) -> bool {
        self.state.lock().channels.insert(channel.to_owned())
    }

    /// Removes `channels` and their notifications, except those that had arrived by `ready_at`.
    pub(super) fn remove_channels(&self, channels: &BTreeSet<String>, ready_at: Option<Timestamp>) {
        let (mut state, mut bytes) = (self.state.lock(), 0);
        for channel in channels {
            state.channels.remove(channel);
        }
        state.queue.retain(|one| {
            let is_kept = ready_at.is_some_and(|ready_at| one.arrived_at <= ready_at)
                || !channels.contains(&one.notification.channel);
            bytes += if is_kept { 0 } else { one.bytes() };
            is_kept
        });
        state.note_removed(bytes);
    }

    pub(super) fn put(&self, notification: &Arc<Notification>) {
        let mut state = self.state.lock();
        if state.loss.is_some() {
            return;
        }
        let one = Waiting { arrived_at: machine_time(), notification: Arc::clone(notification) };
        state.bytes += one.bytes();
        let all = ALL_WAITING_BYTES.fetch_add(one.bytes(), Ordering::Relaxed);
        state.queue.push_back(one);
        let waits_since = *state.waits_since.get_or_insert_with(Instant::now);
        let is_scarce = all > limits::Budget::installed().node_bytes / 8
            && limits::memory_is_short()
            && waits_since.elapsed() >= STALLED_AFTER;
        let bytes_max = if is_scarce { SCARCE_WAITING_BYTES_MAX } else { WAITING_BYTES_MAX };
        let is_full = state.queue.len() > WAITING_MAX || state.bytes > bytes_max;
        drop(state);
        match is_full {
            true => self.fail(Loss::SessionIsBehind),
            false => self.wake.notify_one(),
        }
    }

    /// Makes the session end with an error, when it is next between transactions.
    pub(super) fn fail(&self, loss: Loss) {
        let mut state = self.state.lock();
        state.loss.get_or_insert(loss);
        state.clear();
        drop(state);
        self.wake.notify_one();
    }

    /// How full the queue is, as a fraction of its limit.
    pub(super) fn usage(&self) -> f64 {
        let state = self.state.lock();
        if state.loss.is_some() {
            return 1.0;
        }
        let share = |part: usize, whole: usize| part as f64 / whole as f64;
        share(state.queue.len(), WAITING_MAX).max(share(state.bytes, WAITING_BYTES_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(channel: &str) -> Arc<Notification> {
        let (channel, payload) = (channel.to_owned(), String::new());
        Arc::new(Notification { process_id: 9, channel, payload })
    }

    /// A time between the last arrival and the next.
    fn ready_for_query() -> Option<Timestamp> {
        let now = machine_time();
        while machine_time() == now {}
        Some(now)
    }

    #[test]
    fn notification_goes_with_the_first_ready_for_query_after_its_arrival() {
        let mailbox = Mailbox::new(1, 5);
        mailbox.put(&on("a"));
        let first = ready_for_query();
        mailbox.put(&on("b"));
        let second = ready_for_query();
        mailbox.put(&on("b"));
        mailbox.put(&on("c"));
        mailbox.remove_channels(&["a".to_owned(), "b".to_owned()].into(), second);
        for (until, channel) in [(first, "a"), (second, "b"), (None, "c")] {
            assert_eq!(mailbox.take(until).expect("no loss"), [on(channel)]);
        }
        assert_eq!(mailbox.state.lock().bytes, 0);
    }

    /// Checks: N1
    #[test]
    fn notification_queue_overflow_is_an_error() {
        let (mailbox, notification) = (Mailbox::new(1, 5), on("a"));
        (0..=WAITING_MAX).for_each(|_| mailbox.put(&notification));
        let error = mailbox.take(None).expect_err("too many");
        assert_eq!(error.sqlstate(), sqlstate::PROGRAM_LIMIT_EXCEEDED);
    }
}
