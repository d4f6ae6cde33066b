//! Chooses MVCC snapshots, and waits until local storage can serve them.

use std::sync::Arc;
use std::time::Duration;

use catalog::Catalog;
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, REPLICATION_TABLE, prefix};
use protocol::storage::ReadError;
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::services::interruptible::POLL_INTERVAL;
use crate::services::{Services, micros_of};

/// How long a transaction waits at its start for what other nodes have committed.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a wait for the clock checks whether it was calibrated again.
const CLOCK_RECHECK: Duration = Duration::from_millis(50);

/// Of when a transaction's snapshot is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Age {
    #[default]
    Now,
    AtMost(Duration),
    At(Timestamp),
}

impl Services {
    /// A snapshot of the age that was asked for, and not less than what the session has committed.
    pub async fn snapshot(&self, age: Age, last_commit: Timestamp) -> SqlResult<Timestamp> {
        let snapshot = self.choose_snapshot(age, last_commit).await?;
        // A lone primary knows its role. One of several nodes may have been cut off while the role changed.
        if age != Age::Now || self.node.others_commit() || self.node.is_standby() {
            self.check_not_seeding(snapshot)?;
        }
        Ok(snapshot)
    }

    /// While a standby copies its primary's rows they are inconsistent, and the replication table has a row with no name.
    fn check_not_seeding(&self, snapshot: Timestamp) -> SqlResult<()> {
        match self.storage.get(&prefix(REPLICATION_TABLE, PRIMARY_INDEX), snapshot) {
            // The caller has a better message for a snapshot that is too old.
            Ok(None) | Err(ReadError::TooOld { .. }) => Ok(()),
            Ok(Some(_)) => Err(SqlError::new(
                sqlstate::CANNOT_CONNECT_NOW,
                "could not obtain a snapshot: the standby was copying the primary's rows at that time",
            )),
            Err(error) => Err(errors::from_read(error)),
        }
    }

    async fn choose_snapshot(&self, age: Age, last_commit: Timestamp) -> SqlResult<Timestamp> {
        match age {
            Age::Now => self.fresh_snapshot(last_commit).await,
            Age::At(at) => {
                self.reached(at).await?;
                self.until_certain(at).await;
                Ok(at)
            }
            Age::AtMost(allowed) => {
                // As long as somebody reads, storage here keeps up, and has something to show when others are gone.
                self.node.reader_begins();
                let allowed = u64::try_from(allowed.as_nanos()).unwrap_or(u64::MAX);
                let oldest = self.clock.now().latest.minus_nanos(allowed).max(last_commit);
                if self.readable_up_to() < oldest {
                    self.reached(oldest).await?;
                }
                Ok(self.readable_up_to().max(oldest))
            }
        }
    }

    /// Whether privileges may have changed since those of the catalog were read.
    pub fn has_newer_access(&self, catalog: &Catalog) -> bool {
        self.storage.catalog_changed_at() > catalog.access_version()
    }

    /// Brings the privileges in the catalog of a transaction up to date. `age` is that of its snapshot.
    pub fn apply_present_access(&self, catalog: &mut Arc<Catalog>, age: Age) -> SqlResult<()> {
        if self.has_newer_access(catalog) {
            let present = self.latest_catalog(catalog.database)?;
            *catalog = Arc::new(match age {
                Age::Now => catalog.with_access_changes(&present),
                Age::At(_) | Age::AtMost(_) => catalog.with_access_of(&present),
            });
        }
        Ok(())
    }

    /// Fails if versions that a read as of `at` needs are gone. The caller holds them from now on.
    pub fn still_kept(&self, at: Timestamp) -> SqlResult<()> {
        match self.storage.get(&[], at) {
            Err(ReadError::TooOld { oldest }) => {
                Err(errors::snapshot_too_old(micros_of(at), micros_of(oldest)))
            }
            Err(error) => Err(errors::from_read(error)),
            Ok(_) => Ok(()),
        }
    }

    /// A snapshot that has everything that was acknowledged before, on whatever node, and not less than `least`.
    ///
    /// Where this node alone commits, storage has everything acknowledged. Otherwise the true time is at most the clock's
    /// latest now, and whatever was acknowledged was certainly in the past then: storage that has reached
    /// that has it. The snapshot is not later than that: storage may have commits that lie in the future.
    pub async fn fresh_snapshot(&self, least: Timestamp) -> SqlResult<Timestamp> {
        let several = self.node.others_commit();
        if several && !self.clock.is_synchronized() {
            Box::pin(self.until_synchronized()).await?;
        }
        let least = match several {
            true => least.max(self.clock.now().latest).max(self.node.reader_begins()),
            false => least,
        };
        self.reached(least).await?;
        let snapshot = if several { least } else { self.storage.watermark() };
        self.until_certain(snapshot).await;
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

    /// Waits until storage here has everything up to `tau`; not for ever.
    pub async fn reached(&self, tau: Timestamp) -> SqlResult<()> {
        if self.storage.watermark() >= tau {
            return Ok(());
        }
        // In steps, so that a session that waits here is woken to check for interrupts.
        let mut reaching = self.storage.wait_for(tau);
        for _ in 0..SNAPSHOT_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis() {
            if let Ok(reached) = tokio::time::timeout(POLL_INTERVAL, &mut reaching).await {
                return reached.map_err(errors::from_read);
            }
        }
        Err(errors::no_fresh_snapshot())
    }

    /// Waits until everything in a snapshot is certainly past, before a client is told of it.
    ///
    /// The watermark of several nodes is the promise of some clock and may be ahead of the true time, and so may be a
    /// commit below it that nobody was told of yet. Who reads it and tells of it must not be followed by somebody whose
    /// clock is behind, and whose snapshot does not have it.
    pub async fn until_certain(&self, snapshot: Timestamp) {
        if !self.node.others_commit() {
            return;
        }
        let last = snapshot.min(self.storage.changed_at());
        loop {
            match self.clock.now().until_past(last) {
                Duration::ZERO => return,
                left if left <= CLOCK_RECHECK => tokio::time::sleep(left).await,
                _ => {
                    tokio::time::sleep(CLOCK_RECHECK).await;
                    self.node.refresh_clock().await;
                }
            }
        }
    }

    /// Up to where storage has everything and clients may be told of it at once.
    pub fn readable_up_to(&self) -> Timestamp {
        let watermark = self.storage.watermark();
        match self.node.others_commit() {
            true => watermark.min(self.clock.now().earliest.previous()),
            false => watermark,
        }
    }
}

/// What `pg_export_snapshot()` returns: the timestamp, in the form of PostgreSQL's names.
pub fn snapshot_name(tau: Timestamp) -> String {
    format!("{:08X}-{:08X}-1", tau.0 >> 32, tau.0 as u32)
}

/// The snapshot that a name stands for, unless it is in the future of `now`.
pub fn parse_snapshot_name(name: &str, now: Timestamp) -> Option<Timestamp> {
    let tau = Timestamp(u64::from_str_radix(&name.strip_suffix("-1")?.replace('-', ""), 16).ok()?);
    // The exporter's clock may be a little ahead.
    let latest = now.plus_nanos(1_000_000_000);
    (snapshot_name(tau) == name && tau <= latest).then_some(tau)
}
