//! Hot-key queues: serialize the writers of a contended row, so that optimistic transactions do not keep aborting each other.
//!
//! With first-committer-wins, n - 1 of n concurrent writers of a row abort. After a conflict the key counts as hot for a while, and
//! this node's writers queue for a permit. A writer that has waited refreshes its snapshot (`Transaction::refresh`) and so does not
//! conflict. This is adaptive transaction scheduling (Yoo and Lee, SPAA 2008), applied per key.
//!
//! Permits are advisory: only the adjudicators decide conflicts. A transaction that would wait too long or deadlock continues
//! without one, and a stalled holder loses its permit after [`LEASE`]. Each node has its own queues.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::TransactionId;
use tokio::sync::Notify;

/// How long a key stays contended after its last conflict or permit.
const CONTENDED_FOR: Duration = Duration::from_secs(2);
/// How long a holder keeps others waiting who does not itself wait for a permit.
const LEASE: Duration = Duration::from_secs(1);
/// How long a transaction waits for one permit before it goes on without it.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Keys that are contended at the same time; further ones are settled at commit alone.
const MAXIMUM_QUEUES: usize = 4_096;
/// Transactions waiting for one key; further ones do not wait.
const MAXIMUM_WAITING: usize = 4_096;

/// All contended keys of a node.
#[derive(Default)]
pub struct HotKeyQueues {
    queues: Mutex<Queues>,
    /// Number of queues, to be read without the lock: nearly always zero.
    contended: AtomicUsize,
}

#[derive(Default)]
struct Queues {
    by_key: HashMap<Bytes, Queue>,
    /// What each waiting transaction waits for.
    waiting_for: HashMap<TransactionId, Bytes>,
}

struct Queue {
    holder: Option<Holder>,
    waiting: VecDeque<(TransactionId, Arc<Notify>)>,
    used: Instant,
}

#[derive(Clone, Copy)]
struct Holder {
    transaction: TransactionId,
    since: Instant,
}

/// The right to write a contended key; ends when dropped.
pub struct HotKeyPermit {
    hot_keys: Arc<HotKeyQueues>,
    key: Bytes,
    transaction: TransactionId,
}

impl HotKeyPermit {
    pub fn key(&self) -> &Bytes {
        &self.key
    }
}

impl Drop for HotKeyPermit {
    fn drop(&mut self) {
        let mut queues = self.hot_keys.queues.lock();
        let Some(queue) = queues.by_key.get_mut(&self.key) else { return };
        if queue.holder.is_some_and(|holder| holder.transaction == self.transaction) {
            queue.holder = None;
            queue.used = Instant::now();
            if let Some((_, next)) = queue.waiting.front() {
                next.notify_one();
            }
        }
    }
}

/// A place in a queue, given up when dropped.
struct QueueEntry<'a> {
    hot_keys: &'a HotKeyQueues,
    key: &'a Bytes,
    transaction: TransactionId,
    since: Instant,
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        metrics::histogram!("quorate_txn_hot_key_wait_seconds").record(self.since.elapsed());
        let mut queues = self.hot_keys.queues.lock();
        queues.waiting_for.remove(&self.transaction);
        let Some(queue) = queues.by_key.get_mut(self.key) else { return };
        queue.waiting.retain(|(transaction, _)| *transaction != self.transaction);
        if queue.holder.is_none()
            && let Some((_, next)) = queue.waiting.front()
        {
            next.notify_one();
        }
    }
}

enum Attempt {
    Taken,
    Wait,
    /// Waiting is of no use: the key is no longer contended, the queue is full, or it leads back to the transaction.
    Skip,
}

impl HotKeyQueues {
    /// Whether any key is contended.
    pub fn any(&self) -> bool {
        self.contended.load(Ordering::Relaxed) > 0
    }

    /// A commit lost a conflict on `key`.
    pub fn lost(&self, key: &Bytes) {
        let now = Instant::now();
        let mut queues = self.queues.lock();
        if !queues.by_key.contains_key(key) && queues.by_key.len() >= MAXIMUM_QUEUES {
            queues.by_key.retain(|_, queue| !queue.is_over(now));
            if queues.by_key.len() >= MAXIMUM_QUEUES {
                return;
            }
        }
        queues
            .by_key
            .entry(key.clone())
            .or_insert(Queue { holder: None, waiting: VecDeque::new(), used: now })
            .used = now;
        self.contended.store(queues.by_key.len(), Ordering::Relaxed);
    }

    /// Whether writers of `key` queue now.
    pub fn is_contended(&self, key: &Bytes) -> bool {
        if !self.any() {
            return false;
        }
        let mut queues = self.queues.lock();
        let over = match queues.by_key.get(key) {
            None => return false,
            Some(queue) => queue.is_over(Instant::now()),
        };
        if over {
            queues.by_key.remove(key);
            self.contended.store(queues.by_key.len(), Ordering::Relaxed);
        }
        !over
    }

    /// Waits for the permit for `key`; `held` are the keys whose permit the transaction has already. `None`: it goes on
    /// without.
    pub async fn take(
        self: &Arc<HotKeyQueues>,
        key: &Bytes,
        transaction: TransactionId,
        held: &[Bytes],
    ) -> Option<HotKeyPermit> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let wake = Arc::new(Notify::new());
        let mut place = None;
        loop {
            match self.attempt(key, transaction, held, &wake) {
                Attempt::Taken => {
                    return Some(HotKeyPermit {
                        hot_keys: Arc::clone(self),
                        key: key.clone(),
                        transaction,
                    });
                }
                Attempt::Skip => return None,
                Attempt::Wait => {
                    // Made once: a second one would take the place away when it is dropped.
                    place.get_or_insert_with(|| QueueEntry {
                        hot_keys: self,
                        key,
                        transaction,
                        since: Instant::now(),
                    });
                }
            }
            let now = Instant::now();
            if now >= deadline {
                return None;
            }
            let _ = tokio::time::timeout(LEASE.min(deadline - now), wake.notified()).await;
        }
    }

    fn attempt(
        &self,
        key: &Bytes,
        transaction: TransactionId,
        held: &[Bytes],
        wake: &Arc<Notify>,
    ) -> Attempt {
        let now = Instant::now();
        let mut guard = self.queues.lock();
        let queues = &mut *guard;
        if would_deadlock(queues, key, transaction) {
            return Attempt::Skip;
        }
        let Some(queue) = queues.by_key.get_mut(key) else { return Attempt::Skip };
        let first = queue.waiting.front().is_none_or(|(waiting, _)| *waiting == transaction);
        let free = queue.holder.is_none_or(|holder| {
            holder.since + LEASE <= now && !queues.waiting_for.contains_key(&holder.transaction)
        });
        if first && free {
            queue.waiting.pop_front();
            queue.holder = Some(Holder { transaction, since: now });
            queue.used = now;
            queues.waiting_for.remove(&transaction);
            for key in held {
                if let Some(holder) = queues.by_key.get_mut(key).and_then(|l| l.holder.as_mut())
                    && holder.transaction == transaction
                {
                    holder.since = now;
                }
            }
            return Attempt::Taken;
        }
        if queues.waiting_for.contains_key(&transaction) {
            return Attempt::Wait;
        }
        if queue.waiting.len() >= MAXIMUM_WAITING {
            return Attempt::Skip;
        }
        queue.waiting.push_back((transaction, Arc::clone(wake)));
        queues.waiting_for.insert(transaction, key.clone());
        Attempt::Wait
    }
}

impl Queue {
    fn is_over(&self, now: Instant) -> bool {
        self.holder.is_none() && self.waiting.is_empty() && self.used + CONTENDED_FOR <= now
    }
}

/// Whether the holder of `key` waits, directly or through others, for a permit that `transaction` has.
fn would_deadlock(queues: &Queues, key: &Bytes, transaction: TransactionId) -> bool {
    let mut key = key;
    // Longer chains than there are waiting transactions are cycles of others, which have been told to go on.
    for _ in 0..=queues.waiting_for.len() {
        let Some(holder) = queues.by_key.get(key).and_then(|queue| queue.holder) else {
            return false;
        };
        if holder.transaction == transaction {
            return true;
        }
        match queues.waiting_for.get(&holder.transaction) {
            Some(next) => key = next,
            None => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn id(number: u128) -> TransactionId {
        TransactionId(Uuid::from_u128(number))
    }

    fn key(name: &'static str) -> Bytes {
        Bytes::from_static(name.as_bytes())
    }

    #[tokio::test]
    async fn turns_come_in_order_of_arrival() {
        let hot_keys = Arc::new(HotKeyQueues::default());
        assert!(!hot_keys.is_contended(&key("k")));
        assert!(hot_keys.take(&key("k"), id(1), &[]).await.is_none(), "nobody lost on the key");
        hot_keys.lost(&key("k"));
        assert!(hot_keys.is_contended(&key("k")));
        let first = hot_keys.take(&key("k"), id(1), &[]).await.expect("free");
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = Vec::new();
        for number in 2..6 {
            let (hot_keys, order) = (Arc::clone(&hot_keys), Arc::clone(&order));
            tasks.push(tokio::spawn(async move {
                let permit = hot_keys.take(&key("k"), id(number), &[]).await.expect("in turn");
                order.lock().push(number);
                drop(permit);
            }));
            tokio::task::yield_now().await;
        }
        assert!(order.lock().is_empty());
        drop(first);
        for task in tasks {
            task.await.expect("no panic");
        }
        assert_eq!(*order.lock(), [2, 3, 4, 5]);
    }

    #[tokio::test]
    async fn who_waits_for_longer_than_a_lease_keeps_its_place() {
        let hot_keys = Arc::new(HotKeyQueues::default());
        hot_keys.lost(&key("k"));
        let order = Arc::new(Mutex::new(Vec::new()));
        // Each holds its permit for less than a lease; the third waits for longer than one, and the fourth comes late.
        let arrivals = [(1, 0), (2, 10), (3, 20), (4, 1_100)];
        let tasks = arrivals.map(|(number, arrival)| {
            let (hot_keys, order) = (Arc::clone(&hot_keys), Arc::clone(&order));
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(arrival)).await;
                let permit = hot_keys.take(&key("k"), id(number), &[]).await.expect("in turn");
                order.lock().push(number);
                tokio::time::sleep(Duration::from_millis(700)).await;
                drop(permit);
            })
        });
        for task in tasks {
            task.await.expect("no panic");
        }
        assert_eq!(*order.lock(), [1, 2, 3, 4]);
    }

    #[tokio::test]
    async fn who_would_wait_for_itself_goes_on() {
        let hot_keys = Arc::new(HotKeyQueues::default());
        hot_keys.lost(&key("a"));
        hot_keys.lost(&key("b"));
        let a = hot_keys.take(&key("a"), id(1), &[]).await.expect("free");
        let _b = hot_keys.take(&key("b"), id(2), &[]).await.expect("free");
        let waiting = tokio::spawn({
            let hot_keys = Arc::clone(&hot_keys);
            async move { hot_keys.take(&key("a"), id(2), &[key("b")]).await.is_some() }
        });
        tokio::task::yield_now().await;
        assert!(hot_keys.take(&key("b"), id(1), &[key("a")]).await.is_none());
        drop(a);
        assert!(waiting.await.expect("no panic"));
    }

    #[tokio::test]
    async fn a_holder_that_does_nothing_loses_its_turn() {
        let hot_keys = Arc::new(HotKeyQueues::default());
        hot_keys.lost(&key("k"));
        let idle = hot_keys.take(&key("k"), id(1), &[]).await.expect("free");
        let second = hot_keys.take(&key("k"), id(2), &[]).await.expect("after the lease");
        // The late end of the first must not end the second's permit.
        drop(idle);
        let contended = key("k");
        let third = hot_keys.take(&contended, id(3), &[]);
        assert!(tokio::time::timeout(Duration::from_millis(100), third).await.is_err());
        drop(second);
        assert!(hot_keys.take(&key("k"), id(3), &[]).await.is_some(), "the given-up place is gone");
    }
}
