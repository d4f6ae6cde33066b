//! The results of a correlated subquery, a LATERAL subquery or a nested loop's search, by its outer
//! values.
//!
//! Outer values match only if they are identical: `1.0` and `1.00` are equal, but a subquery can
//! tell them apart. A full memo evicts half of its entries. If it was rarely hit, it is emptied and
//! pauses, so that unique outer values cost little. A change of a setting also empties it.

use encoding::write_datum;
use planner::expression::{ExecParameter, Expr};
use planner::plan::Plan;
use protocol::threshold::Threshold;
use types::Datum;

use crate::context::Context;
use crate::keys::FastMap;
use crate::memory::{MINIMUM_OPERATOR_BYTES, Reservation};

/// A memo takes at most this many bytes, and at most the share `1 / BUDGET_DIVISOR` of the budget.
const BYTES_MAX: Threshold = Threshold::new(16 << 20, 256..=4_096);
const BUDGET_DIVISOR: usize = 8;
/// The first runs are not recorded, as long as they cost less than `UNRECORDED_COST` together.
const UNRECORDED_RUNS: Threshold = Threshold::new(64, 1..=2);
const UNRECORDED_COST: f64 = 20.0;
/// A full memo pauses if it has this many entries for each hit, for as many runs for each entry.
const ENTRIES_PER_HIT: usize = 16;

/// Whether rows that only save work may stay in memory. They leave half of the statement's budget
/// to the operators that cannot spill.
pub(crate) fn may_keep(held: &Reservation, context: &Context) -> bool {
    let memory = context.memory();
    !held.should_spill()
        && (held.bytes() <= MINIMUM_OPERATOR_BYTES || memory.used() <= memory.budget() / 2)
}

pub(crate) struct Memo<T> {
    /// Each result with the bytes that are reserved for it.
    entries: FastMap<Box<[u8]>, (T, usize)>,
    /// The encoded outer values of the current run. Empty unless the run is being recorded.
    key: Vec<u8>,
    /// The bytes that are reserved for the current run.
    run_bytes: usize,
    reservation: Reservation,
    hits: usize,
    paused_runs: usize,
    /// The version of the settings under which the entries were computed.
    settings_version: u64,
}

impl<T: Clone> Memo<T> {
    pub fn new(plan: &Plan, context: &Context) -> Memo<T> {
        let cheap_runs = (UNRECORDED_COST / plan.cost_without_match()) as usize;
        Memo {
            entries: FastMap::default(),
            key: Vec::new(),
            run_bytes: 0,
            reservation: Reservation::new(context.memory()),
            hits: 0,
            paused_runs: cheap_runs.min(UNRECORDED_RUNS.get()),
            settings_version: context.env().settings_version(),
        }
    }

    /// Begins a run, after its `parameters` have been set. Returns the result of an earlier run
    /// with the same values and `operands`: the left operands of ANY or ALL, or the left columns of a
    /// join condition.
    pub fn find(
        &mut self,
        parameters: &[(ExecParameter, Expr)],
        operands: &[Datum],
        context: &Context,
    ) -> Option<T> {
        self.key.clear();
        self.run_bytes = 0;
        if self.paused_runs > 0 {
            self.paused_runs -= 1;
            return None;
        }
        let version = context.env().settings_version();
        if std::mem::replace(&mut self.settings_version, version) != version {
            self.entries = FastMap::default();
            self.reservation.clear();
        }
        // A run without outer values needs a key too.
        self.key.push(0);
        let slots = context.exec_parameters.borrow();
        for value in parameters.iter().map(|(slot, _)| &slots[*slot]).chain(operands) {
            write_datum(value, &mut self.key);
        }
        let found = self.entries.get(self.key.as_slice())?.0.clone();
        self.hits += 1;
        self.key.clear();
        Some(found)
    }

    /// Begins a run that is neither looked up nor recorded.
    pub fn skip(&mut self) {
        self.key.clear();
    }

    pub fn is_recording(&self) -> bool {
        !self.key.is_empty()
    }

    /// Reserves `bytes` for the result of the current run. Returns `false`, and stops recording
    /// the run, if the memo is full.
    pub fn reserve(&mut self, bytes: usize, context: &Context) -> bool {
        self.reservation.grow(bytes);
        self.run_bytes += bytes;
        let capacity = BYTES_MAX.get().min(self.reservation.budget() / BUDGET_DIVISOR);
        if self.reservation.bytes() <= capacity && may_keep(&self.reservation, context) {
            return true;
        }
        let entries = self.entries.len() + 1;
        let is_useful = self.hits * ENTRIES_PER_HIT >= entries;
        if !is_useful {
            self.paused_runs = entries * ENTRIES_PER_HIT;
        }
        self.shrink_to(if is_useful { self.reservation.bytes().min(capacity) / 2 } else { 0 });
        if !may_keep(&self.reservation, context) {
            self.shrink_to(0);
        }
        (self.key, self.hits) = (Vec::new(), 0);
        false
    }

    /// Keeps arbitrary entries that take at most `bytes_max`.
    fn shrink_to(&mut self, bytes_max: usize) {
        let mut kept = 0;
        self.entries.retain(|_, (_, bytes)| {
            let fits = kept + *bytes <= bytes_max;
            kept += if fits { *bytes } else { 0 };
            fits
        });
        self.entries.shrink_to_fit();
        self.reservation.clear();
        self.reservation.grow(kept);
    }

    /// Ends a recorded run. `bytes` is the size of `result` that has not been reserved yet.
    pub fn store(&mut self, result: T, bytes: usize, context: &Context) {
        if self.reserve(bytes + self.key.len() + 64, context) {
            self.entries.insert(self.key.as_slice().into(), (result, self.run_bytes));
            self.key.clear();
        }
    }
}
