//! The node's side of replication slots: reads commits from the journals, keeps the entries that
//! slots need, and reports slots in the status and the metrics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use archive::Source;
use archive::stream::{CommitStream, Holder, Positions, Retention, StreamPosition, earliest};
use change_feed::record::{CommitPosition, History, Slot};
use change_feed::sweep::SlotLimits;
use data_directory::disk_space::SpaceGuard;
use journal::{ReadError, WalBudget};
use membership::Member;
use membership::health::disk::DiskHealth;
use metrics::gauge;
use parking_lot::Mutex;
use protocol::journal::Position;
use protocol::storage::ReadStorage;
use protocol::transaction::DecidedTransaction;
use query_processor::logical::slots::{CommitBatch, not_primary};
use replication::Replication;
use types::{SqlError, SqlResult, sqlstate};
use uuid::Uuid;

const TICK: Duration = Duration::from_millis(500);
/// How often a node without the log checks that the entries of a lagging slot still exist.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The approximate memory of one batch of commits.
const BATCH_BYTES: usize = 4 << 20;
/// The journal entries that a node with little free space keeps for slots. This is enough for
/// consumers that keep up.
const LOW_SPACE_BYTES: u64 = 64 << 20;
/// How far a slot may be behind while any node that stores rows has little free space. The old
/// versions that it retains, such as the rows of a dropped table, take no room in the journals.
const LOW_SPACE_AGE: Duration = Duration::from_mins(15);
/// The status names a slot that is further behind than this, or than half of `--max-slot-age`.
const WARNING_AGE: Duration = Duration::from_mins(10);

pub struct SlotConfig {
    pub cluster: Uuid,
    pub member: Arc<Member>,
    pub replication: Arc<Replication>,
    pub space: Arc<SpaceGuard>,
    pub retention: Arc<Retention>,
    pub max_bytes: u64,
    pub max_age: Duration,
    /// A witness does not store the slots, and keeps no entries for them. A storage node does, because
    /// the nodes that serve the slots may read its log.
    pub is_witness: bool,
}

pub struct SlotKeeper {
    config: SlotConfig,
    source: Source,
    /// The slots as of the last tick.
    slots: Mutex<Vec<Slot>>,
    /// The positions up to which entries may have been trimmed regardless of the slots. They are
    /// remembered, because the journals are within their limit again after the trim.
    given_up: Mutex<Positions>,
    probed_at: Mutex<Instant>,
}

fn read_error(error: archive::Error) -> SqlError {
    match error {
        archive::Error::Trimmed => {
            let message = "this node does not have the journal entries that the slot needs";
            SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(
                "The node may have joined after the slot's position, or its WAL may be damaged. Connect to another node.",
            )
        }
        archive::Error::NotReady(reason) => SqlError::new(sqlstate::CANNOT_CONNECT_NOW, reason),
        other => SqlError::new(sqlstate::IO_ERROR, format!("could not read commits: {other}")),
    }
}

impl SlotKeeper {
    /// Must be called before the backup service starts, which until then retains every entry.
    pub fn start(config: SlotConfig) -> Arc<SlotKeeper> {
        let member = &config.member;
        let (journals, storage) = (member.journals().clone(), member.storage().clone());
        let source = Source { journals, storage, rows: member.rows() };
        let keeper = Arc::new(SlotKeeper {
            config,
            source,
            slots: Mutex::default(),
            given_up: Mutex::default(),
            probed_at: Mutex::new(Instant::now()),
        });
        if keeper.config.is_witness {
            return keeper;
        }
        keeper.config.retention.set(Holder::Slots, Some(&Positions::new()));
        let ticking = keeper.clone();
        runtime::spawn(async move {
            let mut previous = Positions::new();
            loop {
                let (keeper, kept) = (ticking.clone(), previous.clone());
                match runtime::spawn_blocking(move || keeper.tick(kept)).await {
                    Ok(Ok(applied)) => previous = applied,
                    Ok(Err(error)) => {
                        tracing::debug!(%error, "could not read the replication slots")
                    }
                    Err(_) => return,
                }
                runtime::ticks::next(TICK).await;
            }
        });
        keeper
    }

    /// Updates the retention of the journals, and returns the positions that storage has applied.
    ///
    /// `previous` is the result of the last call. The entries after it are kept even if there is no
    /// slot, because a slot that this node has not seen yet starts after it.
    fn tick(&self, previous: Positions) -> SqlResult<Positions> {
        let applied = self.source.position();
        let slots = Slot::read_all(&*self.source.storage, applied.watermark)?;
        let mut kept = previous;
        let given_up = if slots.is_empty() { Positions::new() } else { self.enforce_limit(&slots) };
        for slot in slots.iter().filter(|slot| slot.invalidation.is_none()) {
            let mut needed = slot.position.journals.clone();
            for (journal, position) in &mut needed {
                *position = given_up.get(journal).copied().unwrap_or_default().max(*position);
            }
            kept = earliest(kept, needed);
        }
        self.config.retention.set(Holder::Slots, Some(&kept));
        self.record_metrics(&slots);
        *self.slots.lock() = slots;
        self.config.replication.set_slot_limits(self.limits().unwrap_or_default());
        Ok(applied.positions)
    }

    /// Gives up the entries that exceed the size limit, and returns the positions up to them.
    fn enforce_limit(&self, slots: &[Slot]) -> Positions {
        let most = if self.config.space.is_low() { LOW_SPACE_BYTES } else { u64::MAX };
        let journals = self.config.member.journals();
        let leader_bytes = self.config.max_bytes;
        let budget = WalBudget { own_bytes: leader_bytes.min(most), leader_bytes };
        let (affordable, trimmed) = (journals.positions_to_keep(budget), self.find_trimmed(slots));
        let mut given_up = self.given_up.lock();
        // A slot cannot get past a damaged entry of which no node has a copy.
        let valid = slots.iter().filter(|slot| slot.invalidation.is_none());
        let blocked = valid.flat_map(|slot| &slot.position.journals).filter_map(|(journal, at)| {
            journals.has_lost_entry_after(*journal, *at).then_some((*journal, Position(at.0 + 1)))
        });
        for (journal, position) in affordable.into_iter().chain(trimmed).chain(blocked) {
            let known = given_up.entry(journal).or_default();
            *known = position.max(*known);
        }
        given_up.clone()
    }

    /// For each journal that this node follows by stream, asks the members whether they still have the
    /// next entry of the oldest slot. Returns its position if not. A member gives up entries by its own
    /// limits and free space, and cannot invalidate a slot unless it serves SQL.
    fn find_trimmed(&self, slots: &[Slot]) -> Positions {
        let lagging =
            |slot: &&Slot| slot.invalidation.is_none() && self.age(slot) >= PROBE_INTERVAL;
        let needed = slots.iter().filter(lagging).map(|slot| slot.position.journals.clone());
        let mut probed_at = self.probed_at.lock();
        let Some(mut needed) =
            needed.reduce(earliest).filter(|_| probed_at.elapsed() >= PROBE_INTERVAL)
        else {
            return Positions::new();
        };
        let (journals, heartbeats) =
            (self.config.member.journals(), self.config.member.heartbeats());
        let answers =
            |node| u32::try_from(node).is_ok_and(|node| heartbeats.last_response(node).is_some());
        needed.retain(|journal, position| {
            let find = || journals.block_on(journals.find_trim_point(*journal, *position));
            // A node that is cut off may have reached only a member that keeps less, such as a witness.
            journals.is_following(*journal)
                && matches!(find(), Err(ReadError::Trimmed))
                && journals.leader(*journal).is_some_and(answers)
        });
        *probed_at = Instant::now();
        needed.into_iter().map(|(journal, position)| (journal, Position(position.0 + 1))).collect()
    }

    fn age(&self, slot: &Slot) -> Duration {
        let now = self.config.member.clock().now().latest;
        Duration::from_nanos(now.nanos_since(slot.position.watermark))
    }

    fn record_metrics(&self, slots: &[Slot]) {
        let state = |slot: &Slot| match (slot.invalidation, &slot.owner) {
            (Some(_), _) => "invalid",
            (None, Some(_)) => "active",
            (None, None) => "inactive",
        };
        for name in ["active", "inactive", "invalid"] {
            let count = slots.iter().filter(|slot| state(slot) == name).count();
            gauge!("quorate_replication_slots", "state" => name).set(count as f64);
        }
        let valid = slots.iter().filter(|slot| slot.invalidation.is_none());
        let lag = valid.map(|slot| self.age(slot)).max().unwrap_or_default();
        gauge!("quorate_replication_slot_lag_seconds").set(lag.as_secs_f64());
    }

    /// The messages for the status document. A slot that is further behind than `retained` holds back
    /// garbage collection.
    pub fn warnings(&self, retained: Duration) -> Vec<String> {
        let warning = |slot: &Slot| {
            let (name, age) = (&slot.name, self.age(slot));
            let seconds = age.as_secs();
            let behind =
                format!("Replication slot {name} is {seconds} s behind: consume or drop it.");
            match slot.invalidation {
                Some(cause) => Some(format!(
                    "Replication slot {name} is invalid because {}: drop it.",
                    cause.reason()
                )),
                None if slot.missing_after.is_some() => Some(format!(
                    "Replication slot {name} would not survive a switchover or failover to this \
                     cluster, which lacks its oldest unread changes: let its consumer catch up."
                )),
                None if age > retained => {
                    Some(format!("{behind} It holds back garbage collection."))
                }
                None => (age > WARNING_AGE.min(self.config.max_age / 2)).then_some(behind),
            }
        };
        self.slots.lock().iter().filter_map(warning).collect()
    }

    /// The names of the slots that a consumer could go on reading if this cluster were the primary.
    pub fn lasting(&self) -> Vec<String> {
        let is_lasting = |slot: &&Slot| !slot.is_temporary && slot.defect().is_none();
        self.slots.lock().iter().filter(is_lasting).map(|slot| slot.name.clone()).collect()
    }

    fn history(&self) -> History {
        History { cluster: self.config.cluster, epoch: self.config.replication.epoch() }
    }

    fn is_any_disk_low(&self) -> bool {
        let member = &self.config.member;
        let is_low = |node| {
            let health = member.heartbeats().disk_health(node);
            matches!(health, Some(DiskHealth::LowSpace | DiskHealth::Full))
        };
        self.config.space.is_low()
            || member
                .membership()
                .nodes()
                .iter()
                .any(|one| one.role.keeps_rows() && is_low(one.node))
    }

    /// `None` if there are no slots.
    pub fn limits(&self) -> Option<SlotLimits> {
        if self.slots.lock().is_empty() {
            return None;
        }
        let is_space_low = self.is_any_disk_low();
        let most = if is_space_low { LOW_SPACE_AGE } else { Duration::MAX };
        let (history, max_age) = (self.history(), self.config.max_age.min(most));
        Some(SlotLimits { history, oldest: self.given_up.lock().clone(), max_age, is_space_low })
    }

    pub fn position(&self) -> CommitPosition {
        let StreamPosition { watermark, positions, .. } = self.source.position();
        CommitPosition { history: self.history(), watermark, journals: positions }
    }

    pub fn read(&self, after: &CommitPosition) -> SqlResult<CommitBatch> {
        let History { cluster, epoch } = self.history();
        if after.history.cluster != cluster || after.history.epoch < epoch {
            return Err(not_primary());
        }
        let up_to = self.source.storage.watermark();
        let mut stream = CommitStream::new(StreamPosition {
            watermark: after.watermark,
            positions: after.journals.clone(),
            ..StreamPosition::default()
        });
        let commits =
            stream.pull(&*self.source.journals, up_to, BATCH_BYTES).map_err(read_error)?;
        let StreamPosition { watermark, positions, .. } = stream.position().clone();
        Ok(CommitBatch {
            commits: commits.iter().map(|commit| DecidedTransaction::clone(commit)).collect(),
            end: CommitPosition { history: after.history, watermark, journals: positions },
        })
    }
}
