//! The garbage collection horizon and the snapshot pins that hold it back. Reads below the horizon
//! are rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use protocol::storage::SnapshotPin;
use protocol::{TableId, Timestamp};

use crate::table_horizons::TableHorizons;

#[derive(Debug)]
struct Shared {
    horizon: AtomicU64,
    /// The number of snapshot pins at each timestamp. The horizon never passes a pinned timestamp.
    pins: Mutex<Pins>,
    tables: RwLock<Arc<TableHorizons>>,
    /// No table horizon is later. Most reads therefore need no lock.
    latest_table: AtomicU64,
}

/// Whether a pin protects a snapshot of this node or of a peer. A node reports only its local pins
/// to its peers. Otherwise two nodes would keep reporting a pin back to each other, and it would
/// never be released.
#[derive(Clone, Copy, Debug)]
pub enum PinOwner {
    Local,
    Peer,
    /// An open scan, which may have to open a new engine view. Only the horizon heeds this pin.
    Scan,
}

/// The number of pins at each timestamp. A pin keeps garbage collection from passing its timestamp.
/// There is one map for each [`PinOwner`].
type Pins = [BTreeMap<Timestamp, usize>; 3];

fn oldest(pins: &[BTreeMap<Timestamp, usize>]) -> Option<Timestamp> {
    pins.iter().filter_map(|pins| pins.keys().next().copied()).min()
}

/// The garbage collection horizon: the oldest timestamp that can still be read. It only advances,
/// and only a repair makes it pass a snapshot pin.
#[derive(Clone, Debug)]
pub struct Horizon {
    shared: Arc<Shared>,
}

impl Horizon {
    pub fn new(horizon: Timestamp) -> Horizon {
        let horizon = AtomicU64::new(horizon.0);
        let (pins, tables, latest_table) = Default::default();
        Horizon { shared: Arc::new(Shared { horizon, pins, tables, latest_table }) }
    }

    pub fn get(&self) -> Timestamp {
        Timestamp(self.shared.horizon.load(Ordering::SeqCst))
    }

    /// Pins `tau`, so that the horizon does not pass it until the returned pin is dropped. Pinning
    /// a timestamp that is already below the horizon restores nothing: reads at it are still
    /// rejected.
    pub fn pin(&self, owner: PinOwner, tau: Timestamp) -> SnapshotPin {
        *self.shared.pins.lock()[owner as usize].entry(tau).or_default() += 1;
        let shared = self.shared.clone();
        SnapshotPin::new(move || {
            let pins = &mut shared.pins.lock()[owner as usize];
            let count = pins.get_mut(&tau).expect("a live pin is counted");
            *count -= 1;
            if *count == 0 {
                pins.remove(&tau);
            }
        })
    }

    /// Raises the horizon to at least `least`, even past pins, and returns it.
    pub fn raise(&self, least: Timestamp) -> Timestamp {
        Timestamp(self.shared.horizon.fetch_max(least.0, Ordering::SeqCst)).max(least)
    }

    /// Advances the horizon towards `wanted` as far as the pins allow, and returns the new horizon.
    /// Reads below the horizon are rejected from now on, so the caller may remove the versions that
    /// only such reads need.
    pub fn advance(&self, wanted: Timestamp) -> Timestamp {
        let pins = self.shared.pins.lock();
        let target = wanted.min(oldest(&*pins).unwrap_or(Timestamp::MAX));
        let before = self.shared.horizon.fetch_max(target.0, Ordering::SeqCst);
        Timestamp(before).max(target)
    }

    /// Call this before [`Horizon::get`], because table horizons are forgotten once that has passed them.
    pub fn tables(&self) -> Arc<TableHorizons> {
        Arc::clone(&self.shared.tables.read())
    }

    /// Fails with the oldest readable timestamp if `tau` is below the horizon, or below the table horizon
    /// that `of_keys` returns.
    #[inline]
    pub fn check(
        &self,
        tau: Timestamp,
        of_keys: impl FnOnce(&TableHorizons) -> Timestamp,
    ) -> Result<(), Timestamp> {
        let is_old = tau.0 < self.shared.latest_table.load(Ordering::SeqCst);
        let of_tables = if is_old { of_keys(&self.tables()) } else { Timestamp::ZERO };
        let oldest = of_tables.max(self.get());
        if tau < oldest { Err(oldest) } else { Ok(()) }
    }

    fn change_tables(&self, change: impl FnOnce(&TableHorizons) -> TableHorizons) {
        let mut tables = self.shared.tables.write();
        *tables = Arc::new(change(&tables));
        self.shared.latest_table.fetch_max(tables.latest().0, Ordering::SeqCst);
    }

    /// Like [`Horizon::raise`], for each table.
    pub fn raise_tables(&self, least: &TableHorizons) {
        if !least.is_empty() {
            self.change_tables(|tables| tables.merged(least));
        }
    }

    /// Like [`Horizon::advance`], for the user tables other than `held`.
    pub fn advance_tables(&self, wanted: Timestamp, held: &BTreeSet<TableId>) {
        let pins = self.shared.pins.lock();
        let target = wanted.min(oldest(&*pins).unwrap_or(Timestamp::MAX));
        self.change_tables(|tables| tables.advanced(target, held));
    }

    pub fn forget_passed_tables(&self) {
        let mut tables = self.shared.tables.write();
        if !tables.is_empty() && tables.latest() <= self.get() {
            *tables = Arc::default();
        }
    }

    pub fn oldest_local_pin(&self) -> Option<Timestamp> {
        self.shared.pins.lock()[PinOwner::Local as usize].keys().next().copied()
    }

    pub fn oldest_pin(&self) -> Option<Timestamp> {
        oldest(&self.shared.pins.lock()[..PinOwner::Scan as usize])
    }

    pub fn pin_count(&self) -> usize {
        self.shared.pins.lock()[..PinOwner::Scan as usize].iter().flat_map(BTreeMap::values).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn horizon_stops_at_oldest_pin_and_never_retreats() {
        let horizon = Horizon::new(Timestamp(10));
        let (older, newer) = (
            horizon.pin(PinOwner::Local, Timestamp(20)),
            horizon.pin(PinOwner::Local, Timestamp(30)),
        );
        let again = horizon.pin(PinOwner::Peer, Timestamp(20));
        assert_eq!(horizon.advance(Timestamp(100)), Timestamp(20));
        drop(older);
        assert_eq!(horizon.oldest_local_pin(), Some(Timestamp(30)));
        assert_eq!(horizon.advance(Timestamp(100)), Timestamp(20));
        drop(again);
        assert_eq!(horizon.advance(Timestamp(25)), Timestamp(25));
        assert_eq!(horizon.advance(Timestamp(5)), Timestamp(25));
        drop(newer);
        assert_eq!((horizon.advance(Timestamp(90)), horizon.pin_count()), (Timestamp(90), 0));
    }
}
