//! Chooses MVCC snapshots, and waits until local storage can serve them.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, REPLICATION_TABLE, prefix};
use protocol::storage::ReadError;
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::interruptible::POLL_INTERVAL;
use crate::pending_reads::{last_commit_in, needed_watermark};
use crate::uncertain_reads::UncertainReads;
use crate::{Committer, Mutation, micros_of};

/// How long a starting transaction waits for local storage to apply the commits of other nodes.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// While a session waits for a timestamp to pass, or for the clock to become synchronized, it
/// refreshes the clock calibration at this interval.
const CLOCK_RECHECK: Duration = Duration::from_millis(50);

/// A watermark of this age may have stopped, so a stale snapshot does not count on other nodes to
/// reach it. Their heartbeats have reported their own by then.
const STOPPED_WATERMARK_NANOS: u64 = 2_000_000_000;

/// How recent a transaction's snapshot must be: current, at most a given time old, or at a fixed
/// timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Age {
    #[default]
    Now,
    AtMost(Duration),
    At(Timestamp),
}

impl Committer {
    /// Chooses a snapshot that is as recent as `age` requires. Unless `age` is a fixed timestamp,
    /// the snapshot includes the session's `last_commit`. For `reads`, see
    /// [`Committer::fresh_snapshot_for`].
    pub async fn snapshot(
        &self,
        age: Age,
        last_commit: Timestamp,
        reads: &UncertainReads,
    ) -> SqlResult<Timestamp> {
        let snapshot = self.choose_snapshot(age, last_commit, reads).await?;
        // Reject the snapshot if, at its timestamp, the cluster was a standby that was still
        // copying the primary's rows. Only a current snapshot on a single-node primary can skip
        // this check. A node with peers cannot skip it: its cluster may have become a standby while
        // a network partition isolated the node.
        if age != Age::Now || self.node.others_commit() || self.node.is_standby() {
            self.check_not_seeding(snapshot)?;
        }
        Ok(snapshot)
    }

    /// Fails if the cluster was seeding at `snapshot`, because its rows are inconsistent then.
    /// Seeding is the phase in which a standby copies the primary's rows. During that phase, the
    /// replication table has a row with an empty name.
    fn check_not_seeding(&self, snapshot: Timestamp) -> SqlResult<()> {
        match self.storage.get(&prefix(REPLICATION_TABLE, PRIMARY_INDEX), snapshot) {
            // Ignore `TooOld` here, because the caller reports a snapshot that is too old with a
            // better message.
            Ok(None) | Err(ReadError::TooOld { .. }) => Ok(()),
            Ok(Some(_)) => Err(SqlError::new(
                sqlstate::CANNOT_CONNECT_NOW,
                "could not obtain a snapshot: the standby was copying the primary's rows at that time",
            )),
            Err(error) => Err(errors::from_read(error)),
        }
    }

    async fn choose_snapshot(
        &self,
        age: Age,
        last_commit: Timestamp,
        reads: &UncertainReads,
    ) -> SqlResult<Timestamp> {
        match age {
            Age::Now => self.fresh_snapshot_for(last_commit, Some(reads)).await,
            Age::At(at) => {
                self.wait_for_storage(at).await?;
                self.wait_until_past(at).await;
                Ok(at)
            }
            Age::AtMost(allowed) => {
                // Tell the node that a transaction is starting, even though this transaction
                // accepts a stale snapshot. The node then asks the adjudicators to close
                // timestamps, which keeps the watermark advancing. So a recent snapshot is
                // available even if other nodes fail.
                self.node.reader_begins();
                let allowed = u64::try_from(allowed.as_nanos()).unwrap_or(u64::MAX);
                let oldest = self.clock.now().latest.minus_nanos(allowed).max(last_commit);
                if self.readable_up_to() < oldest {
                    self.wait_for_storage(oldest).await?;
                }
                let mut snapshot = self.readable_up_to();
                if self.clock.now().latest.nanos_since(snapshot) >= STOPPED_WATERMARK_NANOS {
                    snapshot = snapshot.min(self.storage.watermark_of_holders());
                }
                // If `allowed` is less than the clock's uncertainty, `oldest` may not be past yet.
                let snapshot = snapshot.max(oldest);
                if !Mutation::StaleSnapshotIsPast.is_active() {
                    self.wait_or_note_commits(snapshot, Some(reads)).await;
                }
                Ok(snapshot)
            }
        }
    }

    /// Fails if garbage collection has removed versions that a read at `at` needs. The caller must
    /// have pinned the snapshot.
    pub fn check_snapshot_retained(&self, at: Timestamp) -> SqlResult<()> {
        match self.storage.get(&[], at) {
            Err(ReadError::TooOld { oldest }) => {
                Err(errors::snapshot_too_old(micros_of(at), micros_of(oldest)))
            }
            Err(error) => Err(errors::from_read(error)),
            Ok(_) => Ok(()),
        }
    }

    /// Returns a snapshot at or after `least` that includes every commit acknowledged so far, on
    /// any node.
    ///
    /// On a single node, storage has every acknowledged commit. In a cluster, an acknowledged
    /// commit's timestamp is in the past, and so below the upper bound of this node's clock.
    /// Storage therefore has all such commits once its watermark reaches that bound. A cluster does
    /// not use the watermark itself as the snapshot, because storage may have commits with future
    /// timestamps.
    pub async fn fresh_snapshot(&self, least: Timestamp) -> SqlResult<Timestamp> {
        self.fresh_snapshot_for(least, None).await
    }

    /// Like [`Committer::fresh_snapshot`]. If `reads` is given, only the catalog's changes are certainly in
    /// the past. The caller must then note its reads there, and call [`Committer::wait_for_reads`] before
    /// it returns any result. The snapshot may then also be [above the watermark](crate::pending_reads).
    pub async fn fresh_snapshot_for(
        &self,
        least: Timestamp,
        reads: Option<&UncertainReads>,
    ) -> SqlResult<Timestamp> {
        let is_cluster = self.node.others_commit();
        if is_cluster && !self.clock.is_synchronized() {
            Box::pin(self.until_synchronized()).await?;
        }
        let least = match is_cluster {
            true => least.max(self.clock.now().latest).max(self.node.reader_begins()),
            false => least,
        };
        let needed = match is_cluster && reads.is_some() {
            true => needed_watermark(&*self.node, &*self.storage, least, Vec::new),
            false => least,
        };
        let mut waiting = pin!(self.wait_for_storage(needed));
        let mut polled = Poll::Pending;
        if reads.is_some() && self.storage.watermark() < needed {
            // The session holds no lock, so its thread can ask for the closed timestamps itself.
            poll_fn(|context| {
                self.host.run_inline(&mut || polled = waiting.as_mut().poll(context));
                Poll::Ready(())
            })
            .await;
        }
        match polled {
            Poll::Ready(result) => result?,
            Poll::Pending => waiting.await?,
        }
        let snapshot = if is_cluster { least } else { self.storage.watermark() };
        self.wait_or_note_commits(snapshot, reads).await;
        debug_assert!(least <= snapshot && needed <= self.storage.watermark());
        Ok(snapshot)
    }

    /// Waits until the commits in `snapshot` are past. With `reads`, it waits only for those that
    /// change the catalog, and leaves the others to [`Committer::wait_for_reads`].
    async fn wait_or_note_commits(&self, snapshot: Timestamp, reads: Option<&UncertainReads>) {
        if self.node.others_commit() {
            let mut must_pass = last_commit_in(&*self.storage, snapshot);
            if let Some(reads) = reads.filter(|_| must_pass >= self.clock.now().earliest) {
                reads.note_snapshot(must_pass);
                must_pass = must_pass.min(self.storage.catalog_changed_at());
            }
            self.sleep_until_past(must_pass).await;
        }
    }

    /// Like [`Committer::fresh_snapshot`], but the snapshot may be [above the watermark](crate::pending_reads).
    pub async fn fresh_snapshot_above_watermark(&self, least: Timestamp) -> SqlResult<Timestamp> {
        let snapshot = self.fresh_snapshot_for(least, Some(&UncertainReads::default())).await?;
        self.wait_until_past(snapshot).await;
        Ok(snapshot)
    }

    async fn until_synchronized(&self) -> SqlResult<()> {
        let wait = async {
            self.node.refresh_clock().await;
            while !self.clock.is_synchronized() {
                tokio::time::sleep(CLOCK_RECHECK).await;
                self.node.refresh_clock().await;
            }
        };
        tokio::time::timeout(SNAPSHOT_TIMEOUT, wait).await.map_err(|_| errors::no_fresh_snapshot())
    }

    /// Waits until local storage has applied all commits up to `tau`, for at most
    /// [`SNAPSHOT_TIMEOUT`].
    pub async fn wait_for_storage(&self, tau: Timestamp) -> SqlResult<()> {
        if self.storage.watermark() >= tau {
            return Ok(());
        }
        // Wait in short intervals, so that the session's task wakes regularly and can check for
        // interrupts.
        let mut reaching = self.storage.wait_for(tau);
        for _ in 0..SNAPSHOT_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis() {
            if let Ok(reached) = tokio::time::timeout(POLL_INTERVAL, &mut reaching).await {
                return reached.map_err(errors::from_read);
            }
        }
        Err(self.node.lag().await.map_or_else(errors::no_fresh_snapshot, errors::lagging))
    }

    /// Waits until every commit in a snapshot is certainly in the past. This must happen before any
    /// result from the snapshot is returned, unless its reads are noted as [`UncertainReads`].
    ///
    /// A cluster's watermark comes from closed timestamps and may be ahead of the true time. So
    /// storage may hold an unacknowledged commit whose timestamp is still in the future. If a
    /// client saw such a commit, a later transaction on a node with a slower clock could get a
    /// snapshot without it.
    pub async fn wait_until_past(&self, snapshot: Timestamp) {
        if self.node.others_commit() {
            self.sleep_until_past(last_commit_in(&*self.storage, snapshot)).await;
        }
    }

    pub(crate) async fn sleep_until_past(&self, tau: Timestamp) {
        loop {
            match self.clock.now().until_past(tau) {
                Duration::ZERO => return,
                left if left <= CLOCK_RECHECK => tokio::time::sleep(left).await,
                _ => {
                    tokio::time::sleep(CLOCK_RECHECK).await;
                    self.node.refresh_clock().await;
                }
            }
        }
    }

    /// The latest timestamp that can be read without waiting: storage has reached it, and it is
    /// certainly in the past.
    pub fn readable_up_to(&self) -> Timestamp {
        let watermark = self.storage.watermark();
        match self.node.others_commit() {
            true => watermark.min(self.clock.now().earliest.previous()),
            false => watermark,
        }
    }
}

/// The result of `pg_export_snapshot()`: the timestamp, in the format of PostgreSQL's snapshot
/// names.
pub fn snapshot_name(tau: Timestamp) -> String {
    format!("{:08X}-{:08X}-1", tau.0 >> 32, tau.0 as u32)
}

/// Parses the name of an exported snapshot into its timestamp. Returns `None` if the name is
/// invalid, or if the timestamp is more than a second after `now`.
pub fn parse_snapshot_name(name: &str, now: Timestamp) -> Option<Timestamp> {
    let tau = Timestamp(u64::from_str_radix(&name.strip_suffix("-1")?.replace('-', ""), 16).ok()?);
    // The exporter's clock may be a little ahead.
    let latest = now.plus_nanos(1_000_000_000);
    (snapshot_name(tau) == name && tau <= latest).then_some(tau)
}
