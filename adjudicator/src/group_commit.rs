//! Group commit across the shards that one node leads.
//!
//! A journal entry costs the same messages and syncs for one transaction as for ten. So under load, a
//! commit that arrives while appends are in flight waits until all of them have ended. The waiting commits
//! then form the next *group*. They are woken in one [inline scope](runtime::inline), which takes them
//! through their shards and Raft to one WAL sync and one write to each peer.
//!
//! ```text
//!   group 1   |- append, sync, replicate -|
//!   group 2        arrivals wait .......... |- append, sync, replicate -|
//! ```
//!
//! Commits wait before they get their timestamps, so no snapshot waits for them. A commit does not wait:
//!
//! - unless there have lately been [`CONCURRENCY_MIN`] commits at once, and one for each
//!   [`COMMIT_INTERVAL_NANOS`] of the append latency. At a lower rate there is little CPU time to save.
//! - if its group is full. More cores then work on several groups.
//! - for longer than [`WAIT_MAX`], or for an append to a slow or stalled journal.
//!
//! This only delays a coordinator's message, which the protocol allows any network to do.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::Timestamp;
use tokio::sync::oneshot;

const CONCURRENCY_MIN: usize = 4;
const COMMIT_INTERVAL_NANOS: u64 = 250_000;
/// The number of waiting commits that fills a group.
const GROUP_MAX: usize = 64;
/// The number of commits for which a high concurrency is remembered.
const RECENT_COMMITS: u32 = 32;
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(20);

/// Identifies the group of an append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupNumber(u64);

/// The rules, without I/O or a clock. A `W` wakes a waiting commit when it is dropped.
struct State<W> {
    current: GroupNumber,
    /// The current group's appends that have not ended.
    appends: usize,
    /// The highest latency of its journals.
    append_nanos: u64,
    /// The last of its commits that is durable.
    last_commit: Timestamp,
    waiting: Vec<W>,
    /// The commits that are waiting or have no outcome yet.
    commits: usize,
    /// The number of further commits that may wait, unless the concurrency is high again.
    may_wait: u32,
}

impl<W> State<W> {
    fn new() -> State<W> {
        State {
            current: GroupNumber::default(),
            appends: 0,
            append_nanos: 0,
            last_commit: Timestamp::ZERO,
            waiting: Vec::new(),
            commits: 0,
            may_wait: 0,
        }
    }

    /// Counts a new commit. Returns whether it should wait.
    fn arrive(&mut self) -> bool {
        self.commits += 1;
        let needed = CONCURRENCY_MIN.max((self.append_nanos / COMMIT_INTERVAL_NANOS) as usize);
        self.may_wait = match self.commits >= needed {
            true => RECENT_COMMITS,
            false => self.may_wait.saturating_sub(1),
        };
        self.may_wait > 0 && self.appends > 0
    }

    fn begin_append(&mut self, nanos: u64) -> Option<GroupNumber> {
        if nanos > GROUP_MAX as u64 * COMMIT_INTERVAL_NANOS {
            return None;
        }
        self.append_nanos = if self.appends == 0 { nanos } else { nanos.max(self.append_nanos) };
        self.appends += 1;
        Some(self.current)
    }

    /// Returns whether this was the last append of the current group.
    fn end_append(&mut self, group: GroupNumber, last_commit: Timestamp) -> bool {
        self.last_commit = self.last_commit.max(last_commit);
        if group != self.current {
            return false;
        }
        self.appends -= 1;
        self.appends == 0
    }

    /// Returns the commits of the next group. The appends that are still in flight hold back no others.
    fn next_group(&mut self) -> Vec<W> {
        (self.current.0, self.appends) = (self.current.0 + 1, 0);
        std::mem::take(&mut self.waiting)
    }
}

type Observer = Box<dyn Fn(Timestamp) + Send + Sync>;

pub(crate) struct GroupCommit {
    state: Mutex<State<oneshot::Sender<()>>>,
    /// Is called with the last timestamp of commits that have become durable, before the next group begins.
    pub observer: OnceLock<Observer>,
}

/// Counts a commit until it is dropped.
pub(crate) struct Counted<'a>(&'a GroupCommit);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.state.lock().commits -= 1;
    }
}

impl GroupCommit {
    pub fn new() -> GroupCommit {
        GroupCommit { state: Mutex::new(State::new()), observer: OnceLock::new() }
    }

    /// Waits until a commit may go to its shard.
    pub async fn join(&self) -> Counted<'_> {
        let (mut turn, mut full) = (None, None);
        {
            let mut state = self.state.lock();
            match state.arrive() {
                true if state.waiting.len() + 1 >= GROUP_MAX => full = Some(state.next_group()),
                true => {
                    let (sender, receiver) = oneshot::channel();
                    state.waiting.push(sender);
                    turn = Some((receiver, state.current));
                }
                false => {}
            }
        }
        let counted = Counted(self);
        drop(full);
        if let Some((turn, group)) = turn
            && tokio::time::timeout(WAIT_MAX, turn).await.is_err()
        {
            let mut state = self.state.lock();
            let next = (state.current == group).then(|| state.next_group());
            drop(state);
            drop(next);
        }
        counted
    }

    /// Adds an append to the current group, unless its journal's latency of `nanos` is too high.
    pub fn begin_append(&self, nanos: u64) -> Option<GroupNumber> {
        self.state.lock().begin_append(nanos)
    }

    /// `last_commit` is zero if the append has failed.
    pub fn end_append(&self, group: Option<GroupNumber>, mut last_commit: Timestamp) {
        let mut next = Vec::new();
        if let Some(group) = group {
            let mut state = self.state.lock();
            if !state.end_append(group, last_commit) {
                return;
            }
            (last_commit, next) = (state.last_commit, state.next_group());
        }
        if let Some(observer) = self.observer.get() {
            observer(last_commit);
        }
        drop(next);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::Arc;

    use futures::FutureExt;

    use super::*;

    type Joining<'a> = Pin<Box<dyn Future<Output = Counted<'a>> + 'a>>;

    /// Lets commits arrive until one must wait. Returns those that went on, and that one.
    fn arrive_until_wait(groups: &GroupCommit) -> (Vec<Counted<'_>>, Joining<'_>) {
        let mut admitted = Vec::new();
        loop {
            let mut joining: Joining<'_> = Box::pin(groups.join());
            match joining.as_mut().now_or_never() {
                Some(counted) => admitted.push(counted),
                None => return (admitted, joining),
            }
            assert!(admitted.len() <= GROUP_MAX, "no commit waits");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commits_wait_for_all_appends_of_the_group_before_them() {
        let (groups, seen) = (GroupCommit::new(), Arc::new(Mutex::new(Vec::new())));
        let observed = seen.clone();
        groups.observer.get_or_init(|| Box::new(move |tau| observed.lock().push(tau.0)));
        let appends = [groups.begin_append(0), groups.begin_append(0)];
        let (admitted, mut waiting) = arrive_until_wait(&groups);
        assert_eq!(admitted.len() + 1, CONCURRENCY_MIN);
        groups.end_append(appends[0], Timestamp(9));
        assert!(waiting.as_mut().now_or_never().is_none());
        groups.end_append(appends[1], Timestamp(7));
        assert!(waiting.now_or_never().is_some());
        assert_eq!(*seen.lock(), [9]);
    }

    #[tokio::test(start_paused = true)]
    async fn slower_journal_needs_more_commits_and_a_distant_one_holds_back_none() {
        let groups = GroupCommit::new();
        assert_eq!(groups.begin_append(70_000_000), None);
        groups.begin_append(20 * COMMIT_INTERVAL_NANOS);
        assert_eq!(arrive_until_wait(&groups).0.len() + 1, 20);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_append_delays_only_one_group() {
        let (groups, begun) = (GroupCommit::new(), tokio::time::Instant::now());
        let stalled = groups.begin_append(0);
        let (_admitted, waiting) = arrive_until_wait(&groups);
        let _second = waiting.await;
        assert_eq!(begun.elapsed(), WAIT_MAX);
        assert!(groups.join().now_or_never().is_some());
        groups.begin_append(0);
        let (_, mut waiting) = arrive_until_wait(&groups);
        groups.end_append(stalled, Timestamp(1));
        assert!(waiting.as_mut().now_or_never().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn full_group_does_not_wait() {
        let groups = GroupCommit::new();
        groups.begin_append(0);
        let (_admitted, first) = arrive_until_wait(&groups);
        let others = (2..GROUP_MAX).map(|_| arrive_until_wait(&groups).1);
        let waiting = Vec::from_iter(std::iter::once(first).chain(others));
        assert!(groups.join().now_or_never().is_some());
        assert!(waiting.into_iter().all(|one| one.now_or_never().is_some()));
    }

    #[test]
    fn commits_stop_waiting_when_the_load_has_dropped() {
        let mut state = State::<()>::new();
        state.begin_append(0);
        (0..CONCURRENCY_MIN).for_each(|_| _ = state.arrive());
        let waits = |_: &u32| {
            state.commits = 0;
            state.arrive()
        };
        assert_eq!((0..100).filter(waits).count() + 1, RECENT_COMMITS as usize);
    }
}
