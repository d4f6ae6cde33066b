//! A node's listeners, and the commits whose notifications are pending.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use commit::pending_reads::range_of_prefix;
use limits::shared::{Mutex, RwLock};
use protocol::Timestamp;
use protocol::delivery::{ApplyError, Delivery, DeliverySink};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use types::Oid;

use super::mailbox::Loss;
use super::{Host, ListenAction, Mailbox, Mutation, stored};

/// The most bytes of pending records. They pile up only while the node's clock is not synchronized.
const PENDING_BYTES_MAX: usize = 256 << 20;
/// The pause after a wait for storage has failed, because the node is overloaded or stopping.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a COMMIT waits so that its session gets notifications with the reply.
const OWN_DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The encoded notifications of a commit.
type Record = Vec<u8>;

/// The commits whose notifications are not in the mailboxes yet.
#[derive(Default)]
struct Pending {
    /// In commit order. `None` stands for records up to that timestamp that found no room.
    records: VecDeque<(Timestamp, Option<Record>)>,
    bytes: usize,
    /// The watermark of the last delivery.
    received: Timestamp,
}

impl Pending {
    fn push(&mut self, tau: Timestamp, record: Record) {
        if self.bytes + record.len() <= PENDING_BYTES_MAX {
            self.bytes += record.len();
            return self.records.push_back((tau, Some(record)));
        }
        match self.records.back_mut() {
            Some((lost_up_to, None)) => *lost_up_to = tau,
            Some((_, Some(_))) | None => self.records.push_back((tau, None)),
        }
    }

    fn pop(&mut self, up_to: Timestamp) -> Option<(Timestamp, Option<Record>)> {
        self.records.front().filter(|(tau, _)| *tau <= up_to)?;
        let (tau, record) = self.records.pop_front()?;
        self.bytes -= record.as_ref().map_or(0, Vec::len);
        Some((tau, record))
    }
}

struct Listener {
    mailbox: Arc<Mailbox>,
    /// The commits after this timestamp are notified.
    since: Timestamp,
}

/// The listeners of each database's channels, by process id.
type Channels = BTreeMap<(Oid, String), BTreeMap<i32, Listener>>;

/// The result of [`Notifications::listen`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Listening {
    /// The session must wait until this is past, and include it in its later snapshots.
    pub since: Timestamp,
    /// What [`Notifications::unlisten`] must apply if the transaction does not commit.
    pub undo: Vec<ListenAction>,
}

/// The notifications of one node. It must subscribe to the node's crossbar, ahead of storage.
#[derive(Default)]
pub struct Notifications {
    /// The mailboxes of the sessions that have run LISTEN.
    sessions: RwLock<BTreeMap<i32, Arc<Mailbox>>>,
    /// Its holder may move pending records to the mailboxes, which keeps them in order.
    channels: Mutex<Channels>,
    pending: Mutex<Pending>,
    /// Set until the last pending record is in the mailboxes.
    has_pending: AtomicBool,
    received: Notify,
    /// The commits up to this timestamp were delivered before the subscription.
    subscribed_at: AtomicU64,
}

impl DeliverySink for Notifications {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        for transaction in &delivery.transactions {
            let Some(record) = stored::record_of(&transaction.writes) else { continue };
            let mut pending = self.pending.lock();
            if transaction.tau_commit > pending.received {
                pending.push(transaction.tau_commit, record);
                self.has_pending.store(true, Ordering::SeqCst);
                drop(pending);
                self.received.notify_one();
            }
        }
        let mut pending = self.pending.lock();
        pending.received = pending.received.max(delivery.watermark);
        Ok(())
    }
}

impl Notifications {
    /// Returns the task that delivers notifications, and never ends. The subscription has missed
    /// the commits up to `subscribed_at`.
    pub fn start(
        self: Arc<Self>,
        host: Arc<dyn Host>,
        subscribed_at: Timestamp,
    ) -> impl Future<Output = ()> + Send + 'static {
        self.subscribed_at.store(subscribed_at.0, Ordering::SeqCst);
        async move { self.follow(&*host).await }
    }

    async fn follow(&self, host: &dyn Host) {
        loop {
            let first = self.pending.lock().records.front().map(|(tau, _)| *tau);
            let Some(tau) = first else {
                self.received.notified().await;
                continue;
            };
            if host.storage().wait_for(tau).await.is_err() {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            if !Mutation::DeliverBeforePast.is_active() {
                host.committer().wait_until_past(tau).await;
            }
            self.deliver(host);
            tokio::task::yield_now().await;
        }
    }

    /// Whether any commit's notifications have arrived and are not in the mailboxes yet.
    pub fn has_pending(&self) -> bool {
        self.has_pending.load(Ordering::SeqCst)
    }

    /// Delivers at once the notifications of a transaction's `snapshot`, and those that its session has
    /// committed at `tau`, so that they precede the reply as in PostgreSQL. They are delivered without this
    /// call too.
    pub async fn deliver_after_commit(
        &self,
        host: &dyn Host,
        process_id: i32,
        snapshot: Timestamp,
        tau: Timestamp,
    ) {
        if self.is_listening(process_id) {
            let deliverable = async {
                let keys = || vec![range_of_prefix(&stored::key_prefix())];
                let applied = host.committer().wait_for_keys(snapshot, keys).await;
                if self.has_pending() {
                    host.committer().wait_until_past(tau).await;
                }
                applied
            };
            let _ = tokio::time::timeout(OWN_DELIVERY_TIMEOUT, deliverable).await;
        }
        self.deliver(host);
    }

    /// Moves the records that every new snapshot includes to the mailboxes.
    fn deliver(&self, host: &dyn Host) {
        let up_to = match Mutation::DeliverBeforePast.is_active() {
            true => host.storage().watermark(),
            false => host.committer().readable_up_to(),
        };
        loop {
            let channels = self.channels.lock();
            let mut pending = self.pending.lock();
            let Some((tau, record)) = pending.pop(up_to) else {
                return self.has_pending.store(!pending.records.is_empty(), Ordering::SeqCst);
            };
            drop(pending);
            let is_skipped = Mutation::SkipOldCommits.is_active()
                && host.clock().now().earliest.nanos_since(tau) > 500_000_000;
            if !channels.is_empty() && !is_skipped {
                put(&channels, tau, record.as_ref());
            }
        }
    }

    /// The session's mailbox, which survives a move to another query processor.
    pub fn mailbox(&self, process_id: i32, database: Oid) -> Arc<Mailbox> {
        self.known_mailbox(process_id).unwrap_or_else(|| Mailbox::new(process_id, database))
    }

    /// The session's mailbox, if it has run LISTEN.
    pub fn known_mailbox(&self, process_id: i32) -> Option<Arc<Mailbox>> {
        self.sessions.read().get(&process_id).cloned()
    }

    pub fn is_listening(&self, process_id: i32) -> bool {
        self.known_mailbox(process_id).is_some_and(|mailbox| mailbox.listens())
    }

    /// Applies the LISTEN statements among `actions`, before their transaction commits.
    pub fn listen(
        &self,
        host: &dyn Host,
        mailbox: &Arc<Mailbox>,
        actions: &[ListenAction],
    ) -> Listening {
        // A cluster's watermark may be ahead of the next snapshot, or far behind the commits that
        // were acknowledged before LISTEN.
        let since = match host.others_commit() && !Mutation::ListenFromWatermark.is_active() {
            true => host.clock().now().earliest.previous(),
            false => host.storage().watermark(),
        };
        let since = since.max(Timestamp(self.subscribed_at.load(Ordering::SeqCst)));
        self.sessions.write().insert(mailbox.process_id(), Arc::clone(mailbox));
        let (mut channels, mut undo) = (self.channels.lock(), Vec::new());
        for action in actions {
            if let ListenAction::Begin(channel) = action
                && mailbox.add_channel(channel)
            {
                let listeners = channels.entry((mailbox.database(), channel.clone())).or_default();
                listeners
                    .insert(mailbox.process_id(), Listener { mailbox: mailbox.clone(), since });
                undo.push(ListenAction::End(channel.clone()));
            }
        }
        drop(channels);
        if Mutation::UnlistenBeforeCommit.is_active() {
            self.unlisten(mailbox, actions, None);
        }
        match Mutation::ListenFromWatermark.is_active() {
            true => Listening { since: Timestamp::ZERO, undo },
            false => Listening { since, undo },
        }
    }

    /// Applies the UNLISTEN statements among `actions`, after their transaction has committed. The
    /// notifications that had arrived by `ready_at` belong to an earlier ReadyForQuery, and are kept.
    pub fn unlisten(
        &self,
        mailbox: &Mailbox,
        actions: &[ListenAction],
        ready_at: Option<Timestamp>,
    ) {
        // The last action on a channel decides.
        let (mut ended, mut kept) = (BTreeSet::new(), BTreeSet::new());
        for action in actions.iter().rev() {
            match action {
                ListenAction::Begin(channel) => _ = kept.insert(channel),
                ListenAction::End(channel) if kept.contains(channel) => {}
                ListenAction::End(channel) => _ = ended.insert(channel.clone()),
                ListenAction::EndAll => {
                    ended.extend(mailbox.channels().into_iter().filter(|one| !kept.contains(one)));
                    break;
                }
            }
        }
        if ended.is_empty() {
            return;
        }
        let mut channels = self.channels.lock();
        for channel in &ended {
            let name = (mailbox.database(), channel.clone());
            let Some(listeners) = channels.get_mut(&name) else { continue };
            listeners.remove(&mailbox.process_id());
            if listeners.is_empty() {
                channels.remove(&name);
            }
        }
        drop(channels);
        mailbox.remove_channels(&ended, ready_at);
    }

    /// Removes a session that has ended.
    pub fn forget(&self, process_id: i32) {
        let Some(mailbox) = self.known_mailbox(process_id) else { return };
        self.unlisten(&mailbox, &[ListenAction::EndAll], None);
        self.sessions.write().remove(&process_id);
    }

    /// The process ids of the sessions that have run LISTEN.
    pub fn sessions(&self) -> Vec<i32> {
        self.sessions.read().keys().copied().collect()
    }

    /// How full the fullest mailbox is, as a fraction of its limit.
    pub fn usage(&self) -> f64 {
        self.sessions.read().values().map(|mailbox| mailbox.usage()).fold(0.0, f64::max)
    }
}

/// Gives the notifications of the commit at `tau` to their listeners. If the record is missing or
/// malformed, any listener may have missed one.
fn put(channels: &Channels, tau: Timestamp, record: Option<&Record>) {
    let is_concerned = |listener: &&Listener| listener.since < tau;
    let Some((database, notifications)) = record.and_then(|one| stored::decode(one)) else {
        tracing::error!("could not deliver notifications; ending the sessions that listen");
        let listeners = channels.values().flat_map(BTreeMap::values).filter(is_concerned);
        return listeners.for_each(|listener| listener.mailbox.fail(Loss::NodeIsBehind));
    };
    for notification in notifications {
        let Some(listeners) = channels.get(&(database, notification.channel.clone())) else {
            continue;
        };
        let notification = Arc::new(notification);
        listeners.values().filter(is_concerned).for_each(|one| one.mailbox.put(&notification));
    }
}

#[cfg(test)]
mod tests {
    use protocol::TransactionId;

    use super::*;

    fn record(database: Oid, channel: &str, payload: &str) -> Record {
        let transaction = TransactionId(uuid::Uuid::nil());
        let sender = stored::Sender { transaction, process_id: 9, database };
        let encoded = stored::encode(channel, payload);
        let writes = stored::writes([0; 16], sender, [&encoded]);
        stored::record_of(&stored::tests::decided(writes)).expect("a record")
    }

    fn listening_since(since: u64) -> (Channels, Arc<Mailbox>) {
        let mailbox = Mailbox::new(1, 5);
        let listener = Listener { mailbox: mailbox.clone(), since: Timestamp(since) };
        ([((5, "a".to_owned()), [(1, listener)].into())].into(), mailbox)
    }

    #[test]
    fn notifications_are_filtered_by_channel_database_and_listen_time() {
        let (channels, mailbox) = listening_since(10);
        put(&channels, Timestamp(10), Some(&record(5, "a", "early")));
        put(&channels, Timestamp(11), Some(&record(5, "b", "other channel")));
        put(&channels, Timestamp(11), Some(&record(6, "a", "other database")));
        put(&channels, Timestamp(11), Some(&record(5, "a", "mine")));
        let taken = mailbox.take(None).expect("no loss");
        assert_eq!(taken.iter().map(|one| &one.payload[..]).collect::<Vec<_>>(), ["mine"]);
    }

    /// Checks: N1
    #[test]
    fn record_that_finds_no_room_ends_the_sessions_that_listened_before_it() {
        let mut pending = Pending { bytes: PENDING_BYTES_MAX, ..Pending::default() };
        [11, 12].into_iter().for_each(|tau| pending.push(Timestamp(tau), record(5, "a", "")));
        let (tau, lost) = pending.pop(Timestamp(12)).expect("the loss");
        assert!(pending.records.is_empty());
        for (since, is_ended) in [(11, true), (12, false)] {
            let (channels, mailbox) = listening_since(since);
            put(&channels, tau, lost.as_ref());
            assert_eq!(mailbox.take(None).is_err(), is_ended);
        }
    }
}
