//! Hedged reads: when a replica is late, the same read goes to another one, and the first answer
//! counts. All replicas give the same answer for a timestamp.
//!
//! | read | is sent again |
//! | --- | --- |
//! | a few keys | after 50 ms and a round trip, for at most a tenth of the reads |
//! | any other read | when the replica also fails to answer a probe (see below), or after 2 s |
//!
//! A probe is an empty read at the same timestamp. It distinguishes a replica that is frozen or has
//! not reached the timestamp from one that is busy with a long scan, which would take as long
//! elsewhere.
//!
//! No read is sent again while rows from its replica are in transit, because a second copy would share
//! their link.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use protocol::storage::ReadError;
use storage::scattered::LATE;
use tokio::time::{Instant, sleep, timeout};

const DELAY: Duration = Duration::from_millis(50);
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// After this long without an answer, a read is also sent to a second replica. This applies even if
/// the first replica answers liveness probes, because that replica may be blocked on its disk.
const BUSY_LIMIT: Duration = Duration::from_secs(2);
/// A short read can be hedged (also sent to a second replica) as soon as the first replica is slow,
/// without probing it. After a burst of `HEDGES_IN_A_BURST` such hedges, at most one read in
/// `READS_PER_HEDGE` is hedged without a probe.
const READS_PER_HEDGE: u32 = 10;
const HEDGES_IN_A_BURST: u32 = 20;

/// The other replicas that could serve a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alternative {
    Replica(u32),
    /// No single replica has all the rows, but several together do.
    Several,
    Unavailable,
}

/// One read, and the replicas that it can be sent to.
pub trait Read: Sync {
    type Answer: Send;

    /// Whether the read is so small that repeating it on a second replica costs about as much as a
    /// probe (an empty read) of the first replica.
    fn is_short(&self) -> bool;

    fn send(&self, node: u32) -> BoxFuture<'_, Result<Self::Answer, ReadError>>;

    /// Checks whether the replica `node` is responsive, by sending it a read of no keys.
    fn probe(&self, node: u32) -> BoxFuture<'_, bool>;

    /// Whether a long response from the replica `node` is arriving.
    fn is_moving(&self, node: u32) -> bool;

    fn round_trip(&self, node: u32) -> Duration;

    fn alternative(&self, asked: &[u32]) -> Alternative;

    /// Called when the read stops waiting for the replica `node`, because it was too slow.
    fn abandon(&self, node: u32);
}

/// Limits how many reads are also sent to a second replica (hedged), so that the load does not
/// double when all replicas are slow.
#[derive(Default)]
pub struct Budget {
    spent: AtomicU32,
}

impl Budget {
    fn earn(&self) {
        // Each read reduces `spent` by one, which makes room for later hedged reads. The update
        // fails only if `spent` is already zero, so the failure is ignored.
        let _ = self.update(|spent| spent.checked_sub(1));
    }

    fn spend(&self) -> bool {
        let limit = HEDGES_IN_A_BURST * READS_PER_HEDGE;
        self.update(|spent| Some(spent + READS_PER_HEDGE).filter(|spent| *spent <= limit))
    }

    fn update(&self, change: impl FnMut(u32) -> Option<u32>) -> bool {
        self.spent.try_update(Ordering::Relaxed, Ordering::Relaxed, change).is_ok()
    }
}

/// Waits until the last replica in `asked` is overdue with its answer, and returns the replica to
/// try next. Returns `None` if the read must be split among several replicas. Never returns if the
/// other replicas cannot serve the read at all.
async fn overdue(read: &impl Read, budget: &Budget, asked: Vec<u32>) -> Option<u32> {
    let (begun, node) = (Instant::now(), *asked.last().expect("one was asked"));
    sleep(DELAY).await;
    let round_trip = read.round_trip(node);
    sleep(round_trip).await;
    loop {
        while read.is_moving(node) {
            sleep(PROBE_INTERVAL).await;
        }
        let alternative = read.alternative(&asked);
        if let Alternative::Replica(next) = alternative
            && (read.is_short() && budget.spend() || begun.elapsed() >= BUSY_LIMIT)
        {
            return Some(next);
        }
        if alternative == Alternative::Unavailable || begun.elapsed() >= BUSY_LIMIT {
            return std::future::pending().await;
        }
        let is_answered = timeout(PROBE_TIMEOUT + round_trip, read.probe(node)).await == Ok(true);
        // The probe's answer waits behind the rows.
        if !is_answered && !read.is_moving(node) {
            return if let Alternative::Replica(next) = alternative { Some(next) } else { None };
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// Sends the read to the replica `first`, and to further replicas if `first` is late. Returns the
/// first successful answer. Fails when all replicas that were asked have failed. Also fails when a
/// late replica fails a probe and only several replicas together can take over. The caller must
/// then split the read among them.
pub async fn run<R: Read>(read: &R, budget: &Budget, first: u32) -> Result<R::Answer, ReadError> {
    budget.earn();
    let send = |node: u32| read.send(node).map(move |answer| (node, answer));
    let (mut asked, mut failure) = (vec![first], None);
    let mut pending = FuturesUnordered::new();
    pending.push(send(first));
    loop {
        tokio::select! {
            biased;
            answer = pending.next() => match answer {
                Some((node, Ok(answer))) => {
                    asked.iter().take_while(|one| **one != node).for_each(|one| read.abandon(*one));
                    return Ok(answer);
                }
                Some((_, Err(error))) => failure = failure.or(Some(error)),
                None => return Err(failure.expect("each has failed")),
            },
            next = overdue(read, budget, asked.clone()) => {
                metrics::counter!("quorate_replica_hedged_reads_total").increment(1);
                let Some(next) = next else {
                    asked.iter().for_each(|one| read.abandon(*one));
                    return Err(ReadError::Unreachable(LATE.to_owned()));
                };
                asked.push(next);
                pending.push(send(next));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// The time in milliseconds after which a request to a frozen replica times out.
    const FROZEN: u64 = 4_000;

    /// A simulated read from the replicas 0, 1, …. `read_ms` holds the latency of each in
    /// milliseconds.
    #[derive(Default)]
    struct Fake {
        read_ms: Vec<u64>,
        round_trip_ms: u64,
        is_short: bool,
        is_divisible: bool,
        moving_until: Option<Instant>,
        sent: Mutex<Vec<u32>>,
        abandoned: Mutex<Vec<u32>>,
    }

    impl Read for Fake {
        type Answer = u32;

        fn is_short(&self) -> bool {
            self.is_short
        }

        fn send(&self, node: u32) -> BoxFuture<'_, Result<u32, ReadError>> {
            self.sent.lock().push(node);
            let ms = self.read_ms[node as usize];
            Box::pin(async move {
                sleep(Duration::from_millis(ms + self.round_trip_ms)).await;
                if ms == FROZEN { Err(ReadError::Unreachable("timeout".into())) } else { Ok(node) }
            })
        }

        fn probe(&self, node: u32) -> BoxFuture<'_, bool> {
            let ms = if self.read_ms[node as usize] == FROZEN { FROZEN } else { 0 };
            Box::pin(sleep(Duration::from_millis(ms + self.round_trip_ms)).map(|()| true))
        }

        fn is_moving(&self, _node: u32) -> bool {
            self.moving_until.is_some_and(|until| Instant::now() < until)
        }

        fn round_trip(&self, _node: u32) -> Duration {
            Duration::from_millis(self.round_trip_ms)
        }

        fn alternative(&self, asked: &[u32]) -> Alternative {
            match asked.len() {
                next if next < self.read_ms.len() => Alternative::Replica(next as u32),
                _ if self.is_divisible => Alternative::Several,
                _ => Alternative::Unavailable,
            }
        }

        fn abandon(&self, node: u32) {
            self.abandoned.lock().push(node);
        }
    }

    fn short(read_ms: &[u64]) -> Fake {
        Fake { is_short: true, ..scan(read_ms) }
    }

    fn scan(read_ms: &[u64]) -> Fake {
        Fake { read_ms: read_ms.to_vec(), ..Fake::default() }
    }

    /// Returns the replica that responded, the latency in tenths of a second, and the number of
    /// requests sent.
    async fn outcome(read: &Fake) -> (Option<u32>, u128, usize) {
        let begun = Instant::now();
        let answer = run(read, &Budget::default(), 0).await.ok();
        (answer, begun.elapsed().as_millis() / 100, read.sent.lock().len())
    }

    #[tokio::test(start_paused = true)]
    async fn reading_a_second_replica_limits_the_delay_from_a_frozen_one() {
        assert_eq!(outcome(&short(&[FROZEN, 1])).await, (Some(1), 0, 2));
        assert_eq!(outcome(&scan(&[FROZEN, 1])).await, (Some(1), 2, 2));
        let two_frozen = scan(&[FROZEN, FROZEN, 1]);
        assert_eq!(outcome(&two_frozen).await, (Some(2), 4, 3));
        assert_eq!(*two_frozen.abandoned.lock(), [0, 1]);
        let divisible = Fake { is_divisible: true, ..short(&[FROZEN]) };
        assert_eq!(outcome(&divisible).await, (None, 2, 1), "the caller asks the others");
        assert_eq!(outcome(&short(&[FROZEN, FROZEN])).await, (None, 40, 2));
    }

    /// Reads from a distant replica and long scans get more time before they are hedged, that is,
    /// repeated on a second replica.
    #[tokio::test(start_paused = true)]
    async fn remote_read_is_not_retried_early_when_it_is_expected_to_be_slow() {
        let far = Fake { round_trip_ms: 200, ..short(&[10, 1]) };
        assert_eq!(outcome(&far).await, (Some(0), 2, 1));
        assert_eq!(outcome(&scan(&[1_500, 1])).await, (Some(0), 15, 1));
        assert_eq!(outcome(&scan(&[3_900, 1])).await, (Some(1), 20, 2), "it may hang on its disk");
        let divisible = Fake { is_divisible: true, ..scan(&[3_000]) };
        assert_eq!(outcome(&divisible).await, (Some(0), 30, 1));
        let overtaking_fails = short(&[300, FROZEN]);
        assert_eq!(outcome(&overtaking_fails).await, (Some(0), 3, 2));
        assert!(overtaking_fails.abandoned.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn remote_read_is_not_repeated_while_its_rows_are_in_transit() {
        let moving_for = |ms| Some(Instant::now() + Duration::from_millis(ms));
        let slow = Fake { moving_until: moving_for(3_900), ..short(&[3_900, 1]) };
        assert_eq!(outcome(&slow).await, (Some(0), 39, 1));
        let stopped = Fake { moving_until: moving_for(1_000), ..short(&[FROZEN, 1]) };
        assert_eq!(outcome(&stopped).await, (Some(1), 10, 2));
    }

    /// The first `HEDGES_IN_A_BURST` repeated reads are allowed as a burst, on top of the limit of
    /// one read in ten.
    #[tokio::test(start_paused = true)]
    async fn at_most_a_tenth_of_remote_reads_are_repeated_on_a_second_replica() {
        let (read, budget) = (short(&[80, 80]), Budget::default());
        for _ in 0..1_000 {
            assert_eq!(run(&read, &budget, 0).await.ok(), Some(0));
        }
        let repeated = read.sent.lock().len() - 1_000;
        assert!((100..=120).contains(&repeated), "{repeated}");
    }
}
