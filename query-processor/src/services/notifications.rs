//! LISTEN and NOTIFY.
//!
//! A transaction commits its notifications as one system row, so they exist exactly if it
//! committed, and reach every node.
//!
//! ```text
//! NOTIFY ──▶ transaction ──COMMIT──▶ journal ──▶ storage of each node ──pump──▶ mailboxes ──▶ clients, between transactions
//! ```
//!
//! The *pump* delivers new rows in commit order, up to the watermark. A single node runs it after
//! each commit with notifications. In a cluster it also runs every [`POLL`] while a session
//! listens, over the rows of the last [`WINDOW`].
//!
//! Rows are deleted after [`KEPT`]. A node that is partitioned for longer may miss some; its
//! sessions cannot begin transactions during that time either.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use limits::shared::Mutex;
use protocol::journal::BoxFuture;
use protocol::key::{NOTIFICATION_TABLE, PREFIX_BYTES, PRIMARY_INDEX, prefix, prefix_end};
use protocol::storage::{Direction, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::{TransactionStatus, Write};
use protocol::{Timestamp, TransactionId};
use runtime::clock::machine_time;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use types::{Oid, SqlError, SqlResult, sqlstate};
use uuid::Uuid;

use crate::errors;
use crate::governor::counted_map::CountedMap;
use crate::services::Services;
use crate::wire::Notification;

/// How often storage is polled for the notifications of other nodes.
const POLL: Duration = Duration::from_millis(50);
/// The time limit for a notification row to become visible, counted from when its key was
/// generated. A row that is not visible by then never becomes visible.
const WINDOW: Duration = Duration::from_secs(60);
/// How long notification rows are retained.
const KEPT: Duration = Duration::from_secs(180);
/// How often expired rows are deleted, and how many in one transaction.
const CLEANING_PERIOD: Duration = Duration::from_secs(10);
const CLEANED_ROWS: usize = 10_000;
/// Limits on the undelivered notifications of one session. A session that exceeds them is
/// terminated.
const MAXIMUM_WAITING: usize = 100_000;
const MAXIMUM_WAITING_BYTES: usize = 64 << 20;
/// The limit that applies instead while the node is short of memory, and undelivered notifications
/// take an eighth of it. It applies only to a session that has taken none for [`STALLED_AFTER`].
const SCARCE_WAITING_BYTES: usize = 256 << 10;
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// The size of the header of a stored notification row: the transaction id, a process id and a
/// database OID.
const HEADER_BYTES: usize = 24;
/// How many notification rows are read from storage at a time.
const BATCH: Threshold = Threshold::new(256, 1..=8);

const _: () = assert!(KEPT.as_secs() > WINDOW.as_secs());

/// The size of the undelivered notifications of all sessions.
static ALL_WAITING_BYTES: AtomicUsize = AtomicUsize::new(0);

/// LISTEN and UNLISTEN, which take effect when the transaction commits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListenAction {
    Begin(String),
    End(String),
    EndAll,
}

#[derive(Default)]
struct MailboxState {
    /// The channels that the session listens on, each with the timestamp after which its
    /// notifications are delivered.
    channels: BTreeMap<String, Timestamp>,
    /// The undelivered notifications, each with its arrival on the clock that all processes share.
    queue: VecDeque<(Timestamp, Notification)>,
    /// How many at the front of `queue` are delivered even after UNLISTEN.
    due: usize,
    /// When the session last looked for notifications, between two transactions.
    taken_at: Option<Timestamp>,
    bytes: usize,
    /// When the first notification in `queue` arrived.
    oldest_at: Option<Instant>,
    overflowed: bool,
}

impl MailboxState {
    fn take_queue(&mut self) -> VecDeque<(Timestamp, Notification)> {
        if self.bytes > 0 {
            ALL_WAITING_BYTES.fetch_sub(std::mem::take(&mut self.bytes), Ordering::Relaxed);
        }
        self.oldest_at = None;
        self.due = 0;
        std::mem::take(&mut self.queue)
    }
}

/// One session's channels and undelivered notifications.
pub struct Mailbox {
    process_id: i32,
    database: Oid,
    waiting: Mutex<MailboxState>,
    wake: Notify,
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.waiting.get_mut().take_queue();
    }
}

impl Mailbox {
    pub fn new(process_id: i32, database: Oid) -> Arc<Mailbox> {
        Arc::new(Mailbox { process_id, database, waiting: Mutex::default(), wake: Notify::new() })
    }

    pub fn process_id(&self) -> i32 {
        self.process_id
    }

    pub fn database(&self) -> Oid {
        self.database
    }

    pub fn channels(&self) -> Vec<String> {
        self.waiting.lock().channels.keys().cloned().collect()
    }

    /// Whether the session listens on any channel. Only the session itself changes that, between
    /// its transactions.
    pub fn listens(&self) -> bool {
        !self.waiting.lock().channels.is_empty()
    }

    /// Waits for a notification to arrive. Returns immediately if one arrived before the call.
    pub async fn arrived(&self) {
        self.wake.notified().await;
    }

    /// Removes and returns the undelivered notifications. Fails if the mailbox has overflowed.
    pub fn take(&self) -> SqlResult<VecDeque<Notification>> {
        let mut waiting = self.waiting.lock();
        if waiting.overflowed {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                "too many pending notifications for this session",
            )
            .severity(types::Severity::Fatal)
            .hint("Notifications are delivered only between transactions."));
        }
        waiting.taken_at = Some(machine_time());
        let due = waiting.due;
        let queue = waiting.take_queue().into_iter().enumerate();
        // The transaction during which a notification arrived may have run UNLISTEN.
        let wanted = queue.filter_map(|(place, (_, one))| {
            (place < due || waiting.channels.contains_key(&one.channel)).then_some(one)
        });
        Ok(wanted.collect())
    }

    pub fn taken_at(&self) -> Option<Timestamp> {
        self.waiting.lock().taken_at
    }

    /// Protects the notifications that had arrived by `time` from a later UNLISTEN. A query
    /// processor process can run UNLISTEN before the node has relayed its earlier ReadyForQuery,
    /// with which these are sent.
    pub fn make_due(&self, time: Timestamp) {
        let mut waiting = self.waiting.lock();
        let arrived = waiting.queue.partition_point(|(at, _)| *at <= time);
        waiting.due = waiting.due.max(arrived);
    }

    fn put(&self, database: Oid, notification: &Notification, tau: Timestamp) {
        let mut waiting = self.waiting.lock();
        let listens = waiting.channels.get(&notification.channel).is_some_and(|since| *since < tau);
        if !listens || database != self.database || waiting.overflowed {
            return;
        }
        let bytes = notification.channel.len() + notification.payload.len();
        waiting.bytes += bytes;
        let all = ALL_WAITING_BYTES.fetch_add(bytes, Ordering::Relaxed);
        let oldest_at = *waiting.oldest_at.get_or_insert_with(Instant::now);
        let is_scarce = all > limits::Budget::installed().node_bytes / 8
            && limits::memory_is_short()
            && oldest_at.elapsed() >= STALLED_AFTER;
        let most = if is_scarce { SCARCE_WAITING_BYTES } else { MAXIMUM_WAITING_BYTES };
        if waiting.queue.len() >= MAXIMUM_WAITING || waiting.bytes > most {
            waiting.overflowed = true;
            waiting.take_queue();
        } else {
            waiting.queue.push_back((machine_time(), notification.clone()));
        }
        drop(waiting);
        self.wake.notify_one();
    }

    fn usage(&self) -> f64 {
        let waiting = self.waiting.lock();
        if waiting.overflowed {
            return 1.0;
        }
        let share = |part: usize, whole: usize| part as f64 / whole as f64;
        share(waiting.queue.len(), MAXIMUM_WAITING).max(share(waiting.bytes, MAXIMUM_WAITING_BYTES))
    }
}

#[derive(Default)]
struct Pump {
    /// The keys of the notification rows that were already delivered within the last [`WINDOW`].
    handled: BTreeSet<Bytes>,
    cleaned: Option<Instant>,
}

/// The node's listeners, and the state of delivery.
#[derive(Default)]
pub struct Notifications {
    listeners: CountedMap<i32, Arc<Mailbox>>,
    pump: tokio::sync::Mutex<Pump>,
    /// The keys of the notification rows that this node's commits have written and that are not
    /// delivered yet.
    pending: Mutex<BTreeSet<Bytes>>,
    polls: AtomicBool,
}

pub fn put_text(bytes: &mut BytesMut, text: &str) {
    bytes.put_u32(u32::try_from(text.len()).expect("names and payloads are short"));
    bytes.put_slice(text.as_bytes());
}

fn key_at(nanos: u64) -> Bytes {
    let mut key = prefix(NOTIFICATION_TABLE, PRIMARY_INDEX).to_vec();
    key.extend_from_slice(&nanos.to_be_bytes());
    key.into()
}

pub fn new_key(services: &Services) -> Bytes {
    let mut key = prefix(NOTIFICATION_TABLE, PRIMARY_INDEX).to_vec();
    key.extend_from_slice(&services.new_row_id());
    key.into()
}

/// The lower bound of the keys of all notification rows that are younger than `age`. A key contains
/// the time at which it was generated.
fn younger_than(services: &Services, age: Duration) -> Bytes {
    let age = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
    key_at(services.clock.now().earliest.0.saturating_sub(age))
}

/// Decodes a row into its transaction id, database and notifications; `None` if it is malformed.
fn decode_row(mut row: &[u8]) -> Option<(TransactionId, Oid, Vec<Notification>)> {
    let (header, rest) = row.split_at_checked(HEADER_BYTES)?;
    row = rest;
    let id = TransactionId(Uuid::from_slice(&header[..16]).ok()?);
    let process_id = i32::from_be_bytes(header[16..20].try_into().ok()?);
    let database = Oid::from_be_bytes(header[20..].try_into().ok()?);
    let mut text = || -> Option<String> {
        let (length, rest) = row.split_at_checked(4)?;
        let length = u32::from_be_bytes(length.try_into().ok()?) as usize;
        let (text, rest) = rest.split_at_checked(length)?;
        row = rest;
        String::from_utf8(text.to_vec()).ok()
    };
    let mut notifications = Vec::new();
    while let Some(channel) = text() {
        notifications.push(Notification { process_id, channel, payload: text()? });
    }
    Some((id, database, notifications))
}

/// Keeps track of the node's LISTEN sessions and delivers notifications to them.
pub trait NotificationService: Send + Sync {
    /// The session's mailbox, which survives a move to another query processor.
    fn mailbox(&self, process_id: i32, database: Oid) -> Arc<Mailbox>;

    /// The session's mailbox if it listens on a channel.
    fn listener(&self, process_id: i32) -> Option<Arc<Mailbox>>;

    fn channels(&self, mailbox: &Mailbox) -> Vec<String>;

    /// Applies a transaction's LISTEN and UNLISTEN statements just before it commits. Returns the
    /// channels that the session listened on before.
    fn change(
        self: Arc<Self>,
        services: &Arc<Services>,
        mailbox: &Arc<Mailbox>,
        changes: &[ListenAction],
    ) -> BTreeMap<String, Timestamp>;

    /// Undoes [`NotificationService::change`] after a failed commit.
    fn restore(
        &self,
        services: &Services,
        mailbox: &Arc<Mailbox>,
        channels: BTreeMap<String, Timestamp>,
    );

    /// Removes a session that has ended.
    fn forget(&self, process_id: i32);

    /// The fill level of the fullest notification queue of any session, as a fraction of the
    /// queue's limit.
    fn usage(&self) -> f64;

    /// Tells the service that a commit that writes the notification row `key` is being submitted.
    fn committing(&self, key: Bytes);

    /// Reports that the commit announced by [`NotificationService::committing`] for `key` was
    /// refused, so its notifications will not appear.
    fn refused(&self, key: &Bytes);

    /// Delivers the committed notifications that were not delivered yet.
    fn deliver(self: Arc<Self>, services: Arc<Services>) -> BoxFuture<SqlResult<()>>;
}

impl NotificationService for Notifications {
    fn listener(&self, process_id: i32) -> Option<Arc<Mailbox>> {
        if self.listeners.held().is_empty() {
            return None;
        }
        self.listeners.held().get(&process_id).map(|mailbox| Arc::clone(&mailbox))
    }

    fn channels(&self, mailbox: &Mailbox) -> Vec<String> {
        mailbox.channels()
    }

    fn mailbox(&self, process_id: i32, database: Oid) -> Arc<Mailbox> {
        if let Some(known) = self.listeners.held().get(&process_id) {
            return Arc::clone(&known);
        }
        Mailbox::new(process_id, database)
    }

    fn change(
        self: Arc<Self>,
        services: &Arc<Services>,
        mailbox: &Arc<Mailbox>,
        changes: &[ListenAction],
    ) -> BTreeMap<String, Timestamp> {
        let since = services.storage.watermark();
        let mut waiting = mailbox.waiting.lock();
        let before = waiting.channels.clone();
        for change in changes {
            match change {
                ListenAction::Begin(channel) => {
                    waiting.channels.entry(channel.clone()).or_insert(since);
                }
                ListenAction::End(channel) => {
                    waiting.channels.remove(channel);
                }
                ListenAction::EndAll => waiting.channels.clear(),
            }
        }
        let (listens, has_due) = (!waiting.channels.is_empty(), waiting.due > 0);
        drop(waiting);
        if listens {
            self.listeners.held().insert(mailbox.process_id, Arc::clone(mailbox));
            services.check_listener_role(mailbox.process_id);
            self.poll(services);
        } else if !has_due {
            self.listeners.held().remove(&mailbox.process_id);
        }
        before
    }

    fn restore(
        &self,
        services: &Services,
        mailbox: &Arc<Mailbox>,
        channels: BTreeMap<String, Timestamp>,
    ) {
        let listens = !channels.is_empty();
        mailbox.waiting.lock().channels = channels;
        if listens {
            self.listeners.held().insert(mailbox.process_id, Arc::clone(mailbox));
            services.check_listener_role(mailbox.process_id);
        } else {
            self.listeners.held().remove(&mailbox.process_id);
        }
    }

    fn forget(&self, process_id: i32) {
        self.listeners.held().remove(&process_id);
    }

    fn usage(&self) -> f64 {
        self.listeners.held().iter().map(|mailbox| mailbox.usage()).fold(0.0, f64::max)
    }

    fn committing(&self, key: Bytes) {
        self.pending.lock().insert(key);
    }

    fn refused(&self, key: &Bytes) {
        self.pending.lock().remove(key);
    }

    fn deliver(self: Arc<Self>, services: Arc<Services>) -> BoxFuture<SqlResult<()>> {
        Box::pin(async move { self.pump(&services).await })
    }
}

impl Notifications {
    /// Starts a task that polls storage for notifications committed on other nodes. The task runs
    /// as long as this node has listeners.
    fn poll(self: Arc<Self>, services: &Arc<Services>) {
        if self.polls.swap(true, Ordering::SeqCst) {
            return;
        }
        let weak: Weak<Services> = Arc::downgrade(services);
        services.spawn(async move {
            loop {
                tokio::time::sleep(POLL).await;
                let Some(services) = weak.upgrade() else { return };
                let own = &self;
                if own.listeners.held().is_empty() {
                    own.polls.store(false, Ordering::SeqCst);
                    // Check for listeners again. A session that started to listen just before
                    // `polls` was cleared has started no polling task of its own, and relies on
                    // this task.
                    if own.listeners.held().is_empty() || own.polls.swap(true, Ordering::SeqCst) {
                        return;
                    }
                }
                if services.node.others_commit()
                    && let Err(error) = own.pump(&services).await
                {
                    tracing::warn!(%error, "could not read notifications");
                }
            }
        });
    }

    /// Delivers the notifications in storage that have not been delivered yet.
    async fn pump(&self, services: &Arc<Services>) -> SqlResult<()> {
        let mut pump = self.pump.lock().await;
        self.clean(services, &mut pump);
        self.listeners.held().retain(|process_id, _| services.registry.contains(*process_id));
        // Read notifications only up to a timestamp that every new snapshot includes. A client that
        // receives a notification and then runs a query thus sees the commit that sent it.
        let tau = services.committer.readable_up_to();
        let oldest = younger_than(services, WINDOW);
        pump.handled = pump.handled.split_off(&oldest);
        let rows = match services.node.others_commit() {
            true if self.listeners.held().is_empty() => Vec::new(),
            true => rows_since(services, oldest.clone(), tau)?,
            false => self.pending_rows(services, tau)?,
        };
        let mut found = Vec::new();
        for (key, row) in rows {
            if pump.handled.contains(&key) {
                continue;
            }
            let Some((id, database, notifications)) = decode_row(&row) else {
                tracing::error!("could not decode a notification row");
                pump.handled.insert(key);
                continue;
            };
            // Look up the commit timestamp of the notifying transaction. The commit is at most
            // `WINDOW` old, and commit outcomes are retained for longer than that.
            let at = match services.committer.status(id).await {
                TransactionStatus::Committed { tau_commit } => tau_commit,
                _ => tau,
            };
            found.push((at, key, database, notifications));
        }
        found.sort_by(|left, right| (left.0, &left.1).cmp(&(right.0, &right.1)));
        for (at, key, database, notifications) in found {
            for mailbox in self.listeners.held().iter() {
                for notification in &notifications {
                    mailbox.put(database, notification, at);
                }
            }
            self.pending.lock().remove(&key);
            pump.handled.insert(key);
        }
        let mut pending = self.pending.lock();
        *pending = pending.split_off(&oldest);
        Ok(())
    }

    /// The notification rows of this node's own commits that are visible at `tau`.
    fn pending_rows(&self, services: &Services, tau: Timestamp) -> SqlResult<Vec<(Bytes, Bytes)>> {
        let keys: Vec<Bytes> = self.pending.lock().iter().cloned().collect();
        let rows = services.storage.multi_get(&keys, tau).map_err(errors::from_read)?;
        Ok(keys.into_iter().zip(rows).filter_map(|(key, row)| Some((key, row?))).collect())
    }

    /// Deletes expired rows in the background, at most once per [`CLEANING_PERIOD`].
    fn clean(&self, services: &Arc<Services>, pump: &mut Pump) {
        if pump.cleaned.is_some_and(|cleaned| cleaned.elapsed() < CLEANING_PERIOD) {
            return;
        }
        pump.cleaned = Some(Instant::now());
        let cleaner = Arc::clone(services);
        services.spawn(async move {
            let result = cleaner
                .committer
                .run_internal_transaction(|tau| {
                    let start = key_at(0);
                    let end = younger_than(&cleaner, KEPT);
                    let rows = rows_between(&cleaner, start, end, tau, CLEANED_ROWS)?;
                    let remove = |(key, _)| Write { key, value: None, class: None };
                    Ok((rows.into_iter().map(remove).collect(), ()))
                })
                .await;
            if let Err(error) = result {
                tracing::warn!(%error, "could not delete old notifications");
            }
        });
    }
}

fn rows_since(services: &Services, start: Bytes, tau: Timestamp) -> SqlResult<Vec<(Bytes, Bytes)>> {
    let end = prefix_end(&start[..PREFIX_BYTES]).expect("not the last table");
    rows_between(services, start, end.into(), tau, usize::MAX)
}

fn rows_between(
    services: &Services,
    start: Bytes,
    end: Bytes,
    tau: Timestamp,
    most: usize,
) -> SqlResult<Vec<(Bytes, Bytes)>> {
    let request =
        ScanRequest { start, end, tau, direction: Direction::Ascending, filter: None, limit: None };
    let mut cursor = services.storage.scan(request).map_err(errors::from_read)?;
    let mut rows = Vec::new();
    let mut more = true;
    while more && rows.len() < most {
        more = cursor.next_batch(&mut rows, BATCH.get()).map_err(errors::from_read)?;
    }
    Ok(rows.into_iter().map(|row| (row.key, row.value)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mailbox(channels: &[(&str, u64)]) -> Mailbox {
        let channels =
            channels.iter().map(|(name, since)| ((*name).to_owned(), Timestamp(*since))).collect();
        let waiting = Mutex::new(MailboxState { channels, ..MailboxState::default() });
        Mailbox { process_id: 1, database: 5, waiting, wake: Notify::new() }
    }

    fn notification(channel: &str, payload: &str) -> Notification {
        let (channel, payload) = (channel.to_owned(), payload.to_owned());
        Notification { process_id: 9, channel, payload }
    }

    #[test]
    fn notification_queue_filters_by_channel_database_and_listen_time() {
        let mailbox = mailbox(&[("a", 10)]);
        mailbox.put(5, &notification("a", "early"), Timestamp(10));
        mailbox.put(5, &notification("b", "other channel"), Timestamp(11));
        mailbox.put(6, &notification("a", "other database"), Timestamp(11));
        mailbox.put(5, &notification("a", "mine"), Timestamp(11));
        assert_eq!(mailbox.take().expect("no overflow"), [notification("a", "mine")]);
        assert!(mailbox.take().expect("no overflow").is_empty());
    }

    #[test]
    fn notification_queue_overflow_is_an_error() {
        let mailbox = mailbox(&[("a", 0)]);
        for _ in 0..=MAXIMUM_WAITING {
            mailbox.put(5, &notification("a", ""), Timestamp(1));
        }
        let error = mailbox.take().expect_err("too many");
        assert_eq!(error.sqlstate(), sqlstate::PROGRAM_LIMIT_EXCEEDED);
    }

    #[test]
    fn notification_row_round_trips_and_rejects_truncation() {
        let id = TransactionId(Uuid::from_u128(7));
        let mut row = BytesMut::new();
        row.put_slice(id.0.as_bytes());
        row.put_i32(9);
        row.put_u32(5);
        put_text(&mut row, "a");
        put_text(&mut row, "");
        put_text(&mut row, "ä");
        put_text(&mut row, "x");
        let expected = vec![notification("a", ""), notification("ä", "x")];
        assert_eq!(decode_row(&row), Some((id, 5, expected)));
        assert_eq!(decode_row(&row[..HEADER_BYTES - 1]), None);
        assert_eq!(decode_row(&row[..row.len() - 5]), None, "a channel without payload");
    }
}
