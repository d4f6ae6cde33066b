//! Tracks this node's [gaps](membership::health::outages), from which the leader derives outages.
//!
//! A node that was down must know since when. So while it has a quorum, it keeps setting the
//! modification time of an empty file. That needs no sync and no space. A missing or old file
//! cannot cause a false outage, because a gap is evidence only from the start of the process on.

use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use membership::Member;
use membership::health::outages::{Gap, LENGTH_MIN, elapsed};
use parking_lot::Mutex;
use protocol::{JournalId, Timestamp};

const FILE: &str = "last-quorum";
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const GAPS_MAX: usize = 8;

pub struct QuorumGaps {
    member: Arc<Member>,
    path: PathBuf,
    /// When this process last had a quorum, in a cluster of several nodes.
    last_quorum: Mutex<Option<Instant>>,
    /// The latest gaps that have ended, oldest first.
    gaps: Mutex<VecDeque<Gap>>,
}

impl QuorumGaps {
    /// `started` is when the process has started.
    pub fn start(member: Arc<Member>, directory: &Path, started: Instant) -> Arc<QuorumGaps> {
        let gaps = Arc::new(QuorumGaps {
            member,
            path: directory.join(FILE),
            last_quorum: Mutex::default(),
            gaps: Mutex::default(),
        });
        runtime::spawn(gaps.clone().run(read_time(&gaps.path), started));
        gaps
    }

    pub fn all(&self) -> Vec<Gap> {
        self.gaps.lock().iter().copied().collect()
    }

    async fn run(self: Arc<Self>, saved: Option<Timestamp>, started: Instant) {
        while !self.member.quorum().check() {
            runtime::ticks::next(CHECK_INTERVAL).await;
        }
        if let Some(from) = saved {
            self.end_gap(Some(from), started);
        }
        let membership = self.member.membership();
        loop {
            // The restart of a single node is no event, so it keeps no file, and does not wake.
            if !membership.is_multi_node() {
                let _ = std::fs::remove_file(&self.path);
                *self.last_quorum.lock() = None;
                // The wait cannot fail, because `membership` owns the channel's sender.
                let _ = membership.subscribe().wait_for(|_| membership.is_multi_node()).await;
            }
            tokio::select! {
                () = self.track() => {}
                () = self.save() => {}
            }
        }
    }

    /// Returns when the cluster has only this node.
    async fn track(&self) {
        let mut last = Instant::now();
        while self.member.membership().is_multi_node() {
            // An election starts no gap, however long it takes. But only a leader ends one.
            let is_in_gap = last.elapsed() >= LENGTH_MIN;
            let quorum = self.member.quorum();
            let has_quorum = if is_in_gap { quorum.check() } else { quorum.reaches_majority() };
            if has_quorum {
                if is_in_gap {
                    self.end_gap(None, last);
                }
                last = Instant::now();
                *self.last_quorum.lock() = Some(last);
            }
            runtime::ticks::next(CHECK_INTERVAL).await;
        }
    }

    /// Never returns. It is apart from `track`, so that a stalled disk causes no gap.
    async fn save(&self) {
        let mut saved: Option<Instant> = None;
        loop {
            let last_quorum = *self.last_quorum.lock();
            if let Some(at) = last_quorum
                && saved.is_none_or(|saved| at - saved >= SAVE_INTERVAL)
            {
                saved = last_quorum;
                let (path, time) = (self.path.clone(), self.time_of(at));
                if let Ok(Err(error)) =
                    runtime::spawn_blocking(move || write_time(&path, time)).await
                {
                    tracing::debug!(%error, "could not save the time of the last quorum");
                }
            }
            runtime::ticks::next(CHECK_INTERVAL).await;
        }
    }

    /// The time of day at `instant`, by today's clock, so that a clock step makes no gap.
    fn time_of(&self, instant: Instant) -> Timestamp {
        let age = u64::try_from(instant.elapsed().as_nanos()).unwrap_or(u64::MAX);
        Timestamp(self.member.clock().time_of_day().0.saturating_sub(age))
    }

    fn end_gap(&self, saved: Option<Timestamp>, seen_from: Instant) {
        let seen_from = self.time_of(seen_from);
        let from = saved.map_or(seen_from, |saved| saved.min(seen_from));
        let to = self.member.clock().time_of_day();
        if elapsed(from, to) >= LENGTH_MIN && self.is_voter() {
            let mut gaps = self.gaps.lock();
            if gaps.len() == GAPS_MAX {
                gaps.pop_front();
            }
            gaps.push_back(Gap { from, seen_from, to });
        }
    }

    /// The gaps of other nodes prove nothing, even if they become voters later.
    fn is_voter(&self) -> bool {
        let own = u64::from(self.member.membership().node_id());
        let status = self.member.journals().status(JournalId(0));
        status.is_ok_and(|status| status.members.iter().any(|one| one.is_voter && one.node == own))
    }
}

fn read_time(path: &Path) -> Option<Timestamp> {
    let modified = path.metadata().ok()?.modified().ok()?;
    let since_epoch = modified.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    Some(Timestamp(since_epoch.as_nanos().try_into().ok()?))
}

fn write_time(path: &Path, time: Timestamp) -> std::io::Result<()> {
    let file = File::options().create(true).append(true).mode(0o600).open(path)?;
    file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_nanos(time.0))
}
