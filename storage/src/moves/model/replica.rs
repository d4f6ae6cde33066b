//! One replica of the model test of moves, on an engine that can lose power.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::slots::{HeldSlots, SlotSet};
use protocol::storage::{Direction, StoredRow};
use protocol::storage_shard::StorageShard;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::engine::{EngineError, KvEngine, KvView, Space, WriteBatch};
use crate::layout::split_latest;
use crate::moves::{PageRequest, SlotPage};
use crate::{MemoryEngine, PageOptions, PagedEngine, Storage, StorageOptions};

/// About twenty commits.
pub const RETENTION: u64 = 200;

/// Keeps the batches that were persisted, and a random prefix of the later ones.
#[derive(Default)]
struct VolatileDisk {
    current: MemoryEngine,
    durable: MemoryEngine,
    unsynced: Mutex<Vec<WriteBatch>>,
}

impl VolatileDisk {
    fn after_crash(&self, random: &mut StdRng) -> VolatileDisk {
        let survivors = random.random_range(0..=self.unsynced.lock().len());
        self.unsynced.lock().truncate(survivors);
        self.persist().expect("in memory");
        let (disk, mut batch) = (VolatileDisk::default(), WriteBatch::new());
        for space in Space::ALL.into_iter().chain([Space::Pages]) {
            for (key, value) in pairs(&self.durable, space) {
                batch.put(space, &key, &[&value]);
            }
        }
        disk.write(&batch).and_then(|()| disk.persist()).expect("in memory");
        disk
    }
}

impl KvEngine for VolatileDisk {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.current.get(space, key)
    }

    fn view(&self) -> Box<dyn KvView> {
        self.current.view()
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        self.unsynced.lock().push(batch.clone());
        self.current.write(batch)
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.unsynced.lock().drain(..).try_for_each(|batch| self.durable.write(&batch))
    }

    fn approximate_bytes(&self) -> u64 {
        self.current.approximate_bytes()
    }

    fn free_bytes(&self) -> Option<u64> {
        None
    }

    fn name(&self) -> &'static str {
        "volatile"
    }

    crate::engine_without_files!();
}

fn pairs(engine: &dyn KvEngine, space: Space) -> Vec<(Bytes, Bytes)> {
    let mut stream =
        engine.view().range(space, Bound::Unbounded, Bound::Unbounded, Direction::Ascending);
    let mut all = Vec::new();
    while let Some((key, value)) = stream.next().expect("readable") {
        all.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
    }
    all
}

pub struct Replica {
    disk: Arc<VolatileDisk>,
    engine: Arc<dyn KvEngine>,
    has_pages: bool,
    pub storage: Arc<Storage>,
    pub wanted: SlotSet,
    /// The copies that the replica has reported. Others drop slots because of them.
    pub published: HeldSlots,
    /// The page in flight, with the donor's answer once there is one.
    pub page: Option<(PageRequest, Option<SlotPage>)>,
    /// The watermark at the end of the last gain.
    pub gained_at: Timestamp,
    pub has_crashed: bool,
}

fn open(
    disk: &Arc<VolatileDisk>,
    has_pages: bool,
    share: StorageShard,
) -> (Arc<dyn KvEngine>, Arc<Storage>) {
    let engine: Arc<dyn KvEngine> = match has_pages {
        true => Arc::new(PagedEngine::open(disk.clone(), &PageOptions::tiny()).expect("opens")),
        false => disk.clone(),
    };
    let options = StorageOptions {
        retention_nanos: RETENTION,
        share,
        buffer_bytes: 32 << 10,
        ..StorageOptions::default()
    };
    let storage = Storage::open(engine.clone(), options).expect("opens");
    storage.release_tables_with(super::history::SLOT_NEEDS);
    (engine, storage)
}

impl Replica {
    pub fn new(has_all: bool, random: &mut StdRng) -> Replica {
        let share = if has_all { StorageShard::ALL } else { StorageShard::NONE };
        let (disk, has_pages) = (Arc::default(), random.random());
        let (engine, storage) = open(&disk, has_pages, share);
        Replica {
            disk,
            engine,
            has_pages,
            storage,
            wanted: share.into(),
            published: HeldSlots { slots: share.into(), since: Timestamp::ZERO },
            page: None,
            gained_at: Timestamp::ZERO,
            has_crashed: false,
        }
    }

    pub fn publish(&mut self) {
        let held = self.storage.persist_slots().expect("persists");
        self.published = HeldSlots { slots: held.slots & self.wanted, ..held };
    }

    pub fn crash(&mut self, random: &mut StdRng) {
        self.disk = Arc::new(self.disk.after_crash(random));
        (self.engine, self.storage) =
            open(&self.disk, self.has_pages, self.storage.options().share);
        (self.page, self.has_crashed) = (None, true);
    }

    /// Every row in the engine, whatever its slot. A tombstone is listed with an empty value.
    pub fn stored_rows(&self) -> Vec<StoredRow> {
        self.storage.merge().expect("merges");
        let row = |(key, stored): (Bytes, Bytes)| {
            let (_, value) = split_latest(&stored).expect("a version");
            StoredRow { key, value: Bytes::copy_from_slice(value.unwrap_or_default()) }
        };
        pairs(self.engine.as_ref(), Space::Latest).into_iter().map(row).collect()
    }
}
