//! Damages synced bytes of the WAL: on a single node, on a majority, and against storage.
//!
//! Checks: D1, R1

mod old_copies;

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use protocol::journal::{JournalError, Position};
use protocol::{JournalId, Timestamp};
use runtime::files::{Files, SimulatedFiles};

use crate::log::end::EndFile;
use crate::log::{EntryId, Log, LogEntry};
use crate::node_tests::{FIRST, Sink, ceiling, config, journal, open, until, within};
use crate::recovery::tests::commits;
use crate::reset::Reset;
use crate::{
    InProcessTransport, JournalConfig, LogFailure, Mutation, Node, OpenError, PeerEntry, ReadError,
    StoredCommits,
};

const END_FILE: &str = "/log.end";
/// The entries of these tests carry timestamps above this one, by which they are found in the files.
const BASE: u64 = 0x0123_4567_0000;

fn segments(files: &SimulatedFiles) -> Vec<(PathBuf, Vec<u8>)> {
    let names = files.list(Path::new("/log")).expect("listed").into_iter();
    let read = |path: PathBuf| {
        let file = files.open(&path).expect("opened");
        let mut bytes = vec![0; file.size().expect("measured") as usize];
        file.read_at(&mut bytes, 0).expect("read");
        (path, bytes)
    };
    names.map(|name| read(Path::new("/log").join(name))).collect()
}

#[derive(Clone, Copy, Debug)]
enum Damage {
    Flip,
    ZeroRest,
    Cut,
    ZeroHeader,
    Remove,
}

const DAMAGES: [Damage; 5] =
    [Damage::Flip, Damage::ZeroRest, Damage::Cut, Damage::ZeroHeader, Damage::Remove];

/// Damages the entry `number`, or its segment.
fn damage(files: &SimulatedFiles, kind: Damage, number: u64) {
    let wanted =
        postcard::serialize_with_flavor(&Timestamp(BASE + number), Vec::new()).expect("encoded");
    let found = segments(files).into_iter().find_map(|(path, bytes)| {
        Some((path, bytes.windows(wanted.len()).position(|window| window == wanted)? as u64))
    });
    let (path, at) = found.expect("the entry is in the WAL");
    let file = files.open(&path).expect("opened");
    let done = match kind {
        Damage::Flip => return files.flip_bit(&path, at, 0),
        Damage::ZeroRest => file.write_at(&[0; 32 << 10], at),
        Damage::Cut => file.set_len(at),
        Damage::ZeroHeader => file.write_at(&[0; 4096], 0),
        Damage::Remove => files.remove(&path),
    };
    done.expect("damaged");
}

/// Leaves the disk as after a crash before the first checkpoint of storage.
fn remove_outlines(files: &SimulatedFiles, node: u64) {
    let config = config(node).log_config(2);
    let record = EndFile::read(files, &config).expect("read").0.expect("intact");
    EndFile::create(files, &config, &record, &Default::default()).expect("written");
}

/// A single node's disk with the commits 1 to 10. The even ones are in journal 0, the others in 1.
async fn ten_commits() -> SimulatedFiles {
    let files = SimulatedFiles::new();
    let (node, _) = open(&files, config(1), &[(0, 0), (1, 0)]).await.expect("opens");
    let journals = [0, 1].map(|id| journal(&node, JournalId(id)));
    for one in &journals {
        within(one.lead()).await.expect("leads");
    }
    let syncs = files.used().syncs;
    for number in 1..=10 {
        let entry = Arc::new(commits(&[BASE + number]));
        within(journals[number as usize % 2].append(entry)).await.expect("appended");
    }
    assert_eq!(files.used().syncs - syncs, 10, "a commit needs one sync");
    node.shutdown().await;
    files
}

fn with_storage(watermark: u64, head: Option<u64>) -> JournalConfig {
    let heads = head.map(|head| (FIRST, Timestamp(BASE + head))).into_iter().collect();
    let stored = StoredCommits { watermark: Timestamp(BASE + watermark), heads };
    JournalConfig { stored, ..config(1) }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_refuses_a_wal_without_its_last_commit_and_changes_nothing() {
    for kind in [Damage::Flip, Damage::ZeroRest, Damage::Cut, Damage::Remove] {
        let files = ten_commits().await;
        damage(&files, kind, 10);
        let before = files.used();
        let refused = open(&files, config(1), &[(0, 0), (1, 0)]).await.err();
        assert!(matches!(refused, Some(OpenError::Corrupt { .. })), "{kind:?}: {refused:?}");
        assert_eq!(files.used(), before, "{kind:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_without_its_storage_is_refused_and_changes_nothing() {
    let files = ten_commits().await;
    let (node, _) = open(&files, config(1), &[(0, 0), (1, 0)]).await.expect("opens");
    within(journal(&node, FIRST).lead()).await.expect("leads");
    node.trim(FIRST, Position(5));
    until("the log is trimmed", || node.log.bounds(0).0.is_some()).await;
    node.shutdown().await;
    let before = files.used();
    let refused = open(&files, config(1), &[(0, 0), (1, 0)]).await.err();
    assert_matches!(refused, Some(OpenError::Trimmed { asked: 0, .. }));
    assert_eq!(files.used(), before);
    let refused = Reset::plan(&files, &config(1), &[(FIRST, Position(0))]).err();
    assert_matches!(refused, Some(OpenError::Trimmed { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_first_segment_is_noticed_although_no_log_has_a_gap() {
    let files = ten_commits().await;
    drop(crate::recovery::StoppedLog::open(Arc::new(files.clone()), &config(1)).expect("opens"));
    damage(&files, Damage::Remove, 1);
    let refused = open(&files, config(1), &[(0, 0), (1, 0)]).await.err();
    assert_matches!(refused, Some(OpenError::Corrupt { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn start_is_refused_if_storage_has_other_commits_than_the_log() {
    for (position, watermark, head, is_accepted, case) in [
        (2, 5, Some(4), true, "a prefix"),
        (1, 7, Some(6), true, "the position lags behind the watermark"),
        (6, 20, None, false, "more entries"),
        (5, 20, Some(12), false, "a part of one more entry"),
        (3, 5, None, false, "no commit at that position"),
        (2, 7, Some(4), false, "a commit is missing below the watermark"),
        (2, 5, Some(5), false, "another last commit"),
    ] {
        let files = ten_commits().await;
        files.remove(Path::new(END_FILE)).expect("removed");
        match open(&files, with_storage(watermark, head), &[(0, position)]).await {
            Ok((node, _)) if is_accepted => node.shutdown().await,
            Err(OpenError::Mismatch(_)) if !is_accepted => {
                assert!(files.open(Path::new(END_FILE)).is_err(), "{case}: the start has written");
            }
            other => panic!("{case}: {:?}", other.err()),
        }
    }
    let empty = open(&SimulatedFiles::new(), with_storage(5, None), &[(0, 2)]).await.err();
    assert_matches!(empty, Some(OpenError::Mismatch(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_that_storage_would_skip_is_not_acknowledged() {
    let files = ten_commits().await;
    let (node, _) = open(&files, with_storage(20, Some(10)), &[(0, 5)]).await.expect("opens");
    within(journal(&node, FIRST).lead()).await.expect("leads");
    let outcome = within(journal(&node, FIRST).append(Arc::new(commits(&[BASE + 15])))).await;
    assert_matches!(outcome, Err(JournalError::Unknown { .. }));
    assert_matches!(*node.failure().borrow(), Some(LogFailure::Mismatch(_)));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reset_keeps_the_intact_commits_that_depend_on_no_lost_one() {
    for (kind, kept, dropped) in [
        (Damage::ZeroRest, 7, 0),
        (Damage::Flip, 6, 2),
        (Damage::ZeroHeader, 10, 0),
        (Damage::Remove, 4, 0),
    ] {
        let (files, config) = (ten_commits().await, with_storage(4, Some(4)));
        let positions = [0, 1].map(|id| (JournalId(id), Position(2)));
        let plan = || Reset::plan(&files, &config, &positions).expect("planned");
        assert!(!plan().is_needed);
        damage(&files, kind, 8);
        let reset = plan();
        let found = (reset.is_needed, reset.kept_until.0 - BASE, reset.dropped_commits);
        assert_eq!(found, (kept < 10, kept, dropped), "{kind:?}");
        reset.apply(&files).expect("applied");
        let (node, _) = open(&files, config.clone(), &[(0, 2), (1, 2)]).await.expect("opens");
        let mut last = Timestamp::ZERO;
        for (id, _) in positions {
            last = last.max(within(journal(&node, id).lead()).await.expect("leads").last_commit);
        }
        assert_eq!(last.0 - BASE, kept, "{kind:?}");
        within(journal(&node, FIRST).append(Arc::new(commits(&[BASE + 30]))))
            .await
            .expect("appended");
        node.shutdown().await;
    }
}

/// Three voters, of which the first leads at the beginning.
#[derive(Default)]
struct Cluster {
    transport: InProcessTransport,
    disks: [SimulatedFiles; 3],
    running: Vec<(Node, Arc<Sink>)>,
    /// What the next node that starts has been told by node 1.
    peer_entry: Option<PeerEntry>,
}

impl Cluster {
    async fn start(&mut self, number: u64, stored: u64) {
        let peers = (1..=3).filter(|peer| *peer != number).collect();
        let peer_entries = self.peer_entry.take().map(|it| ((FIRST, 1), it)).into_iter().collect();
        let config = JournalConfig { peers, may_repair: true, peer_entries, ..config(number) };
        let (files, sink) =
            (Arc::new(self.disks[number as usize - 1].clone()), Arc::new(Sink::default()));
        let (journals, transport) =
            (vec![(FIRST, Position(stored))], Arc::new(self.transport.clone()));
        let node = Node::open(config, files, journals, sink.clone(), Some(transport)).await;
        let node = node.expect("opens");
        self.transport.connect(number, node.receiver());
        self.running.push((node, sink));
    }

    async fn stop(&mut self) {
        for (node, _) in self.running.drain(..) {
            node.shutdown().await;
        }
    }

    async fn with_twenty_entries() -> Cluster {
        let mut cluster = Cluster::default();
        for number in 1..=3 {
            cluster.start(number, 0).await;
        }
        let first = &cluster.running[0].0;
        within(journal(first, FIRST).lead()).await.expect("leads");
        for number in [2, 3] {
            cluster.running[number as usize - 1].0.set_may_campaign(FIRST, false);
            within(first.add_learner(FIRST, number)).await.expect("learns");
        }
        for number in 1..=20 {
            within(journal(first, FIRST).append(ceiling(BASE + number))).await.expect("appended");
            cluster.wait_for(number).await;
        }
        within(first.change_voters(FIRST, [1, 2, 3].into())).await.expect("votes");
        let last = first.last_index(FIRST).expect("it has entries");
        let has_all = |(node, _): &(Node, _)| {
            let durable = node.log.shared.state.lock().groups[&0].last_written();
            durable.is_some_and(|id| id.index == last)
        };
        until("all logs are equal", || cluster.running.iter().all(has_all)).await;
        cluster
    }

    /// Like `wait_for`, for nodes that run in the order of their ids. Restarts those that ask for it.
    async fn heal(&mut self, stored: u64, last: u64) {
        let asks = |(node, _): &(Node, Arc<Sink>)| {
            matches!(*node.failure().borrow(), Some(LogFailure::Restart { .. }))
        };
        loop {
            let is_whole = |(node, sink): &(Node, Arc<Sink>)| {
                (stored == last || sink.of(FIRST).last() == Some(&(last, BASE + last)))
                    && node.missing_index(FIRST).is_none()
                    && !node.has_holes(FIRST)
            };
            let nodes = &self.running;
            until("the logs are repaired", || nodes.iter().any(asks) || nodes.iter().all(is_whole))
                .await;
            let Some(at) = nodes.iter().position(asks) else { return };
            self.running[at].0.shutdown().await;
            self.start(at as u64 + 1, stored).await;
            self.running.swap_remove(at);
        }
    }

    async fn wait_for(&self, last: u64) {
        let is_whole = |(node, sink): &(Node, Arc<Sink>)| {
            sink.of(FIRST).last() == Some(&(last, BASE + last))
                && node.missing_index(FIRST).is_none()
        };
        until("all nodes have all entries", || self.running.iter().all(is_whole)).await;
    }
}

/// The first node also falls back to a configuration in which it was the only voter.
#[tokio::test(flavor = "multi_thread")]
async fn two_damaged_nodes_elect_nobody_and_are_repaired_by_the_third() {
    let run = |kind| async move {
        let mut cluster = Cluster::with_twenty_entries().await;
        cluster.stop().await;
        for (number, disk) in (1..).zip(&cluster.disks[..2]) {
            remove_outlines(disk, number);
            damage(disk, kind, 15);
        }
        for _ in 0..2 {
            cluster.stop().await;
            cluster.start(1, 0).await;
            cluster.start(2, 0).await;
            // Longer than an election takes.
            tokio::time::sleep(Duration::from_millis(700)).await;
            for (number, (node, _)) in (1..).zip(&cluster.running) {
                assert_ne!(node.leader(FIRST), Some(number), "{kind:?}");
            }
        }
        cluster.start(3, 0).await;
        cluster.heal(0, 20).await;
        cluster.stop().await;
    };
    futures::future::join_all(DAMAGES.map(run)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doubt_about_the_last_write_lasts_until_the_absent_voter_is_declared_lost() {
    let mut cluster = Cluster::with_twenty_entries().await;
    cluster.stop().await;
    let (disk, peer) = (cluster.disks[1].clone(), config(2).log_config(1));
    let (record, outlines) = EndFile::read(&disk, &peer).expect("read");
    let mut record = record.expect("intact");
    let last = record.end.last[&0];
    record.missing.entry(0).or_default().in_doubt = Some(EntryId { index: last.index + 1, ..last });
    EndFile::create(&disk, &peer, &record, &outlines).expect("written");
    cluster.start(2, 0).await;
    cluster.start(3, 0).await;
    // Longer than an election takes.
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert_eq!(cluster.running[0].0.missing_index(FIRST), Some(last.index + 1));
    for (node, _) in &cluster.running {
        node.declare_lost(FIRST, &[1].into()).expect("a majority survives");
    }
    let leads = cluster.running.iter().map(|(node, _)| journal(node, FIRST).lead());
    assert!(within(futures::future::select_ok(leads)).await.is_ok());
    cluster.wait_for(20).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_trimmed_entries_of_all_nodes_loses_nothing() {
    let mut cluster = Cluster::with_twenty_entries().await;
    for (node, _) in &cluster.running {
        node.trim(FIRST, Position(10));
        until("the log is trimmed", || node.log.bounds(0).0.is_some()).await;
    }
    cluster.stop().await;
    for number in 1..=3 {
        damage(&cluster.disks[number as usize - 1], Damage::Flip, number);
        cluster.start(number, 10).await;
    }
    cluster.wait_for(20).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn power_loss_at_any_step_of_a_repair_forgets_no_missing_entry() {
    for (kind, operations) in
        [Damage::Flip, Damage::Cut].into_iter().flat_map(|kind| (0..50).map(move |at| (kind, at)))
    {
        let files = ten_commits().await;
        remove_outlines(&files, 1);
        damage(&files, kind, 8);
        files.open(&segments(&files)[0].0).and_then(|file| file.sync_all()).expect("synced");
        let config = JournalConfig { peers: vec![2, 3], may_repair: true, ..config(1) };
        let open = || Log::open(Arc::new(files.clone()), config.log_config(2));
        files.lose_power_after(operations);
        open().iter().for_each(Log::close);
        files.crash(operations);
        let log = open().expect("opens");
        let indexes = [log.bounds(0).1, log.missing(0).and_then(|one| one.lost)];
        assert_eq!(
            indexes.map(|id| id.map(|id| id.index)),
            [Some(4), Some(6)],
            "{kind:?} {operations}"
        );
        log.close();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_starts_without_a_stored_entry_and_only_its_readers_fail() {
    for kind in DAMAGES {
        let files = ten_commits().await;
        damage(&files, kind, 6);
        for end in 5..7 {
            let opened = open(&files, with_storage(10, Some(10)), &[(0, 5), (1, 5)]).await;
            let (node, _) = opened.unwrap_or_else(|error| panic!("{kind:?}: {error}"));
            let leadership = within(journal(&node, FIRST).lead()).await.expect("leads");
            assert_eq!((leadership.position.0, leadership.last_commit.0), (end, BASE + 10));
            let read = async |after| {
                let entries = within(node.read_committed(FIRST, Position(after))).await?;
                Ok::<_, ReadError>(
                    entries.iter().map(|(position, _)| position.0).collect::<Vec<_>>(),
                )
            };
            if matches!(kind, Damage::Flip) {
                assert_eq!(read(2).await, Err(ReadError::Trimmed));
                assert_eq!(read(3).await, Ok((4..=end).collect()));
                assert_eq!(read(1).await, Ok(vec![2]));
            }
            within(journal(&node, FIRST).append(ceiling(BASE + 100))).await.expect("appended");
            node.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hole_that_storage_lacks_is_refused_by_a_single_node() {
    let files = ten_commits().await;
    damage(&files, Damage::Flip, 6);
    let open =
        || Log::open(Arc::new(files.clone()), config(1).log_config(2)).map(|log| log.close());
    assert_matches!(open(), Err(OpenError::Corrupt { .. }));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            Mutation::PassUnstoredHole.inject();
            assert!(open().is_ok());
        });
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_lack_another_entry_repair_each_other() {
    let run = |(stored, is_outlined): (u64, bool)| async move {
        let mut cluster = Cluster::with_twenty_entries().await;
        cluster.stop().await;
        for (number, disk) in (1..).zip(&cluster.disks) {
            if !is_outlined {
                remove_outlines(disk, number);
            }
            damage(disk, Damage::Flip, 5 * number);
        }
        for _ in 0..2 {
            cluster.stop().await;
            for number in 1..=3 {
                cluster.start(number, stored).await;
            }
        }
        cluster.heal(stored, 20).await;
        for (node, _) in &cluster.running {
            until("all is applied", || node.end(FIRST) == Some(Position(20))).await;
            let read = node.read_after(FIRST, Position(0)).expect("readable").expect("retained");
            assert_eq!(read.len(), 20);
        }
        cluster.stop().await;
    };
    futures::future::join_all([(0, false), (0, true), (20, true)].map(run)).await;
}

/// Entries 1 and 2 of term 1 were replaced by those of term 2. The truncation and the new entry 1 are gone.
#[test]
fn entries_of_different_leaders_are_neither_joined_nor_confused() {
    let (id, files) = (|term, index| EntryId { term, index }, SimulatedFiles::new());
    let config = JournalConfig { peers: vec![2, 3], may_repair: true, ..config(1) };
    let open = || Log::open(Arc::new(files.clone()), config.log_config(1)).expect("opens");
    let entries = |ids: &[EntryId]| {
        let entry = |&id| LogEntry { id, payload: "x".into(), decoded: None, reservation: None };
        ids.iter().map(entry).collect()
    };
    let log = open();
    log.append(0, entries(&[id(1, 0), id(1, 1), id(1, 2)]), Box::new(drop));
    log.truncate(0, Some(id(1, 0))).expect("truncated");
    log.append(0, entries(&[id(2, 1), id(2, 2), id(2, 3)]), Box::new(drop));
    log.close();
    let (path, bytes) = segments(&files).remove(0);
    let places = crate::log::record_places(&path, &bytes);
    let at = places.iter().position(|it| it.entry == Some((0, id(2, 1)))).expect("written");
    for place in &places[at - 1..=at] {
        files.flip_bit(&path, place.bytes.start as u64, 0);
    }
    let log = open();
    assert_eq!(log.bounds(0).1, Some(id(1, 1)));
    assert_eq!(log.wanted_for(0, id(2, 3)), Some(vec![id(2, 2), id(2, 1), id(2, 0)]));
    let known = |ids: &[EntryId]| log.copies(0, ids).iter().map(|it| it.id).collect::<Vec<_>>();
    assert_eq!(known(&[id(2, 1), id(2, 3)]), [id(2, 3)]);
    Mutation::HideKeptEntries.inject();
    assert!(known(&[id(2, 3)]).is_empty());
    Mutation::CopyByIndex.inject();
    assert_eq!(known(&[id(2, 1)]), [id(2, 1)]);
    log.close();
    Mutation::JoinAnyEntry.inject();
    let log = open();
    assert_eq!(log.bounds(0).1, Some(id(2, 3)));
    log.close();
}

#[tokio::test(flavor = "multi_thread")]
async fn outlines_survive_a_torn_write_and_a_damaged_block() {
    let config = config(1).log_config(2);
    let read = |files: &SimulatedFiles| EndFile::read(files, &config).expect("read").1;
    for seed in 0..40 {
        let files = ten_commits().await;
        let (node, _) = open(&files, self::config(1), &[(0, 0), (1, 0)]).await.expect("opens");
        let write = |count: u64| {
            let entry = PeerEntry::default();
            let entries = (0..count).map(|peer| ((0, peer), entry)).collect();
            node.log.update_outlines(|outlines| outlines.peer_entries = entries)
        };
        node.log.close();
        (1..=1 + seed % 4).for_each(|step| write(step * 500).expect("written"));
        let before = read(&files);
        let size = files.open(END_FILE.as_ref()).and_then(|file| file.size()).expect("measured");
        for block in (0..size).step_by(4096) {
            files.flip_bit(END_FILE.as_ref(), block + 9, 0);
            assert_eq!(read(&files), before, "seed {seed}, offset {block}");
            files.flip_bit(END_FILE.as_ref(), block + 9, 0);
        }
        files.lose_power_after(1 + seed % 2);
        let is_written = write(900).is_ok();
        files.crash(seed);
        let after = read(&files);
        assert!(after.peer_entries.len() == 900 || !is_written && after == before, "seed {seed}");
        node.shutdown().await;
    }
}
