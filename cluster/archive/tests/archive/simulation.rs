//! Simulates forty days of backups of a cluster and its clones, with crashes, competing archivers,
//! store outages and expiry.
//!
//! `ARCHIVE_SEEDS=100` runs more seeds, `SEED=N` replays one.

use std::sync::Arc;
use std::time::Duration;

use archive::{Archive, Archiver, Error, Key, OnGap, PinKind, Summary, open_clone};
use protocol::Timestamp;
use protocol::storage::{Direction, ReadStorage};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use storage::MemoryEngine;

use crate::database::{DAY, Database, KEYS, SECOND, key, pairs, scan, settle};
use crate::store::{Fault, TestStore};

const DAYS: u64 = 40;
const HOUR_SECONDS: u64 = 3_600;
const MAX_CLONES: usize = 3;
/// `BYTES_PER_DAY` is the archive size that the test allows for one day of changes and snapshots.
/// `BYTES_PER_PIN` is the size allowed for each pin: a named snapshot or clone that keeps its data
/// from expiring.
const BYTES_PER_DAY: u64 = 6_000;
const BYTES_PER_PIN: u64 = 14_000;

struct Cluster {
    database: Database,
    store: Arc<TestStore>,
    /// All archivers so far, oldest first. The older ones may not know yet that they were replaced.
    archivers: Vec<Arc<Archiver>>,
    retention: Duration,
    /// How many times journal trimming removed entries that had not been archived yet.
    overflows: usize,
    snapshots: Vec<(String, Timestamp)>,
    /// For a clone: the archive that it was cloned from, and the name of its pin there.
    base: Option<(Archive, String)>,
}

fn tolerate<T>(result: archive::Result<T>) -> Option<T> {
    match result {
        Err(Error::Unavailable(_) | Error::Fenced | Error::NotReady(_) | Error::Trimmed) => None,
        other => Some(other.expect("faults never look like damage")),
    }
}

impl Cluster {
    fn new(mut database: Database, retention: Duration, random: &mut StdRng) -> Cluster {
        database.key = Key::new(&[7; 32]).filter(|_| random.random());
        let (store, archivers, snapshots) = Default::default();
        let mut cluster =
            Cluster { database, store, archivers, retention, overflows: 0, snapshots, base: None };
        cluster.recover();
        cluster
    }

    fn open(&self) -> Archive {
        Archive::open(self.store.clone(), self.database.key.clone(), None).expect("opens")
    }

    /// Starts a new archiver and lets it catch up, with no faults injected.
    fn recover(&mut self) {
        self.store.deliver_delayed();
        let archiver = self.database.claim(self.store.clone(), OnGap::Skip).expect("claims");
        settle(&archiver, self.retention).expect("settles");
        self.archivers.push(Arc::new(archiver));
    }

    fn run_hour(&mut self, random: &mut StdRng) {
        let commits = random.random_range(0..6);
        self.database.work(random, commits, HOUR_SECONDS);
        if random.random_ratio(1, 3) {
            let fault = [Fault::Lost, Fault::Unacknowledged, Fault::Delayed].choose(random);
            self.store.fail_after(random.random_range(0..40), *fault.expect("three"));
        }
        if random.random_ratio(1, 8) {
            self.archivers.extend(
                tolerate(self.database.claim(self.store.clone(), OnGap::Skip)).map(Arc::new),
            );
        }
        let retention = self.retention;
        let newest = self.archivers.last().expect("at least one").clone();
        if self.archivers.len() > 1 && random.random_ratio(1, 6) {
            let (stale, rival) = (self.archivers.remove(0), newest.clone());
            self.store.interrupt_after(random.random_range(0..4), move || {
                _ = tolerate(settle(&rival, retention))
            });
            tolerate(settle(&stale, retention));
            self.store.interrupt_after(0, || {});
        }
        tolerate(settle(&newest, retention));
        self.store.heal();
        if random.random() {
            self.store.deliver_delayed();
        }
        self.database.trim(&newest.archive().manifest().tip().expect("begun").positions);
        if random.random_ratio(1, 500) {
            self.database.work(random, 5, HOUR_SECONDS);
            self.database.trim(&self.database.storage.applied().positions);
            self.overflows += 1;
        }
    }

    fn random_instant(archive: &Archive, random: &mut StdRng) -> Timestamp {
        let (first, last) = *archive.manifest().windows().choose(random).expect("a window");
        Timestamp(random.random_range(first.0..=last.0))
    }

    fn fork(&self, name: String, random: &mut StdRng) -> Cluster {
        let archive = self.open();
        let at = Cluster::random_instant(&archive, random);
        archive.pin(&name, PinKind::Clone, at).expect("pinned");
        let engine = open_clone(&archive, &name, Arc::new(MemoryEngine::new())).expect("opens");
        let database = Database::on(engine, self.database.now, self.database.state_at(at).clone());
        Cluster { base: Some((archive, name)), ..Cluster::new(database, DAY, random) }
    }

    fn check(&self, random: &mut StdRng) {
        let (archive, Database { now, storage, .. }) = (self.open(), &self.database);
        let windows = archive.manifest().windows();
        let born = *self.database.history.keys().next().expect("a first state");
        let due = now.minus_nanos(self.retention.as_secs() * SECOND).max(born);
        assert!(
            windows.len() <= self.overflows + 1 && windows[windows.len() - 1].1 == *now,
            "{windows:?}"
        );
        assert!(windows[0].0 <= due || self.overflows > 0, "{windows:?} misses {due}");
        assert!(due.nanos_since(windows[0].0) <= 600 * SECOND, "{windows:?} has not expired");
        let sampled = (0..5).map(|_| Cluster::random_instant(&archive, random));
        for at in sampled.chain([windows[0].0]).chain(self.snapshots.iter().map(|pin| pin.1)) {
            self.database.assert_restores(&archive, at);
            assert!(archive.image(at).expect("restorable").layer_count() <= 20);
        }

        let summary = Summary::of(&archive);
        assert_eq!(self.store.bytes("layers"), summary.size_bytes, "files have leaked");
        let days = self.retention.as_secs() / DAY.as_secs();
        let bound = 2 * days * BYTES_PER_DAY + (summary.backups.len() as u64 + 1) * BYTES_PER_PIN;
        assert!(summary.size_bytes <= bound, "{} > {bound}", summary.size_bytes);
        assert!(
            self.store.objects.lock().keys().filter(|name| !name.starts_with("layers")).count()
                < 200
        );

        let mut expected = pairs(self.database.state_at(*now));
        let found = (0..KEYS).filter_map(|number| {
            Some((key(number), storage.get(&key(number), *now).expect("reads")?))
        });
        assert_eq!(found.collect::<Vec<_>>(), expected);
        let (start, end) =
            (key(random.random_range(0..KEYS / 2)), key(random.random_range(KEYS / 2..=KEYS)));
        expected.retain(|(key, _)| (&start..&end).contains(&key));
        expected.reverse();
        assert_eq!(scan(storage, start, end, Direction::Descending), expected);
        if let Some((base, name)) = &self.base {
            // Open the clone again from its source archive. The running clone reads through a
            // cache, so it might not notice that an object it needs was wrongly deleted from that
            // archive.
            base.refresh().expect("reads");
            open_clone(base, name, Arc::new(MemoryEngine::new())).expect("the base is complete");
        }
    }
}

fn simulate(seed: u64) {
    eprintln!("replay with: SEED={seed} cargo test -p archive simulation");
    let random = &mut StdRng::seed_from_u64(seed);
    let retention = DAY * [35, 1, 7][seed as usize % 3];
    let mut clusters = vec![Cluster::new(Database::empty(), retention, random)];
    for day in 0..DAYS {
        for cluster in &mut clusters {
            (0..24).for_each(|_| cluster.run_hour(random));
            cluster.recover();
            let archive = cluster.open();
            if random.random_ratio(1, 8) {
                let (name, at) = (format!("day-{day}"), Cluster::random_instant(&archive, random));
                archive.create_snapshot(&name, at).expect("created");
                cluster.snapshots.push((name, at));
            }
            if cluster.snapshots.len() > 2 {
                archive.unpin(&cluster.snapshots.remove(1).0).expect("deleted");
            }
            cluster.check(random);
        }
        if day % 4 == 0 {
            clusters.push(
                clusters.choose(random).expect("the source").fork(format!("clone-{day}"), random),
            );
        }
        // Never delete the first clone, so that it outlives the retention period. Later clones are
        // deleted even if they have clones of their own.
        if clusters.len() > MAX_CLONES + 1 {
            let (base, name) = clusters.remove(2).base.expect("a clone");
            base.unpin(&name).expect("deleted");
            let parent =
                clusters.iter_mut().find(|cluster| cluster.database.id == base.cluster_id());
            parent.into_iter().for_each(Cluster::recover);
        }
    }
    let states: usize =
        clusters.iter().map(|one| one.database.assert_windows_restore(&one.open())).sum();
    eprintln!(
        "{states} states restored; the source's archive has {} bytes",
        clusters[0].store.bytes("")
    );
    assert!(states > 100);
}

#[test]
fn archive_stays_restorable_and_bounded_over_forty_simulated_days() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    // The seed determines the retention period. That of seed 2 is a week, so much expires.
    let seeds = match (number("SEED"), number("ARCHIVE_SEEDS")) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(count)) => 0..count,
        (None, None) if std::env::var_os("QUORATE_LONG_TESTS").is_some() => 0..3,
        (None, None) => 2..3,
    };
    seeds.for_each(simulate);
}
