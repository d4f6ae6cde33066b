//! Memory accounting for the operators of a statement.
//!
//! All operators of a statement share one [`MemoryAccount`]. Operators that can spill poll
//! [`Reservation::should_spill`]. The others call [`Reservation::require`], which fails with 53200.
//! The counts are estimates that decide when to spill; [`limits`] enforces the hard limits on all
//! allocations.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use protocol::threshold::Threshold;
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

/// An operator may use this much memory even if others have exhausted the budget, so that it makes
/// progress.
pub const MINIMUM_OPERATOR_BYTES: usize = 16 * 1024;

/// An operator that cannot spill may use the share `1 / GUARANTEED_DIVISOR` of the budget in any case,
/// because a hash table or a sort fills the rest before it spills.
const GUARANTEED_DIVISOR: usize = 4;

/// While the server is short of memory, an operator spills to disk as soon as it uses more than
/// this many bytes.
const EARLY_SPILL_BYTES: usize = 4 << 20;

/// An operator that uses more bytes than this spills even if memory is free. There is no such limit
/// unless the test setting `QUORATE_TINY_THRESHOLDS` is set.
const OPERATOR_BYTES: Threshold = Threshold::unlimited(64..=4_096);

/// Tracks the memory that one statement uses, against its budget.
#[derive(Debug)]
pub struct MemoryAccount {
    used: AtomicUsize,
    budget: usize,
    /// The total size of the spills that the test-only limit [`OPERATOR_BYTES`] has forced.
    forced_spill_bytes: AtomicUsize,
}

impl MemoryAccount {
    pub fn new(budget: usize) -> Arc<MemoryAccount> {
        Arc::new(MemoryAccount {
            used: AtomicUsize::new(0),
            budget,
            forced_spill_bytes: AtomicUsize::new(0),
        })
    }

    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub fn budget(&self) -> usize {
        self.budget
    }

    fn operator_bytes(&self) -> usize {
        OPERATOR_BYTES.after(self.forced_spill_bytes.load(Ordering::Relaxed))
    }

    pub fn is_exhausted(&self) -> bool {
        self.used() > self.budget
    }
}

/// The memory that one operator has charged to its statement's budget. It is released when this
/// value is dropped.
#[derive(Debug)]
pub struct Reservation {
    account: Arc<MemoryAccount>,
    bytes: usize,
}

impl Reservation {
    pub fn new(account: &Arc<MemoryAccount>) -> Reservation {
        Reservation { account: Arc::clone(account), bytes: 0 }
    }

    /// Reserves more memory unconditionally. The caller checks [`Reservation::should_spill`].
    pub fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.account.used.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Reserves more memory. Fails with SQLSTATE 53200 (out of memory) if that exceeds the
    /// statement's budget, and this operator's guaranteed share of it.
    pub fn require(&mut self, bytes: usize) -> SqlResult<()> {
        self.grow(bytes);
        let budget = self.account.budget;
        let fails = self.is_over_budget() && self.bytes > budget / GUARANTEED_DIVISOR;
        if fails { Err(out_of_memory(budget)) } else { Ok(()) }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether this operator should spill to disk, because the statement is above its memory budget
    /// or the server is short of memory.
    pub fn should_spill(&self) -> bool {
        self.lacks_memory() || self.is_forced_to_spill()
    }

    /// Whether this operator must spill because it exceeds the per-operator memory limit
    /// `OPERATOR_BYTES`. Only tests reach that limit, by setting `QUORATE_TINY_THRESHOLDS`. Each
    /// forced spill raises the limit.
    pub fn is_forced_to_spill(&self) -> bool {
        let is_forced = self.bytes > self.account.operator_bytes();
        if is_forced {
            self.account.forced_spill_bytes.fetch_add(self.bytes, Ordering::Relaxed);
        }
        is_forced
    }

    fn lacks_memory(&self) -> bool {
        self.is_over_budget() || (self.bytes > EARLY_SPILL_BYTES && limits::memory_is_short())
    }

    /// Whether the statement has exceeded its memory budget and this operator uses more than
    /// [`MINIMUM_OPERATOR_BYTES`].
    fn is_over_budget(&self) -> bool {
        self.account.is_exhausted() && self.bytes > MINIMUM_OPERATOR_BYTES
    }

    /// Whether the statement or the server is short of memory, and this operator alone uses more
    /// than twice the statement's budget. This limit applies to operator state that is hard or
    /// impossible to spill.
    pub fn exceeds_hard_limit(&self) -> bool {
        self.lacks_memory() && self.bytes > self.account.budget.saturating_mul(2)
    }

    pub fn budget(&self) -> usize {
        self.account.budget
    }

    /// The most memory, in bytes, that this operator could use without spilling.
    pub fn spill_limit(&self) -> usize {
        self.account.budget.min(self.account.operator_bytes())
    }

    pub fn clear(&mut self) {
        self.account.used.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = 0;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.clear();
    }
}

pub fn out_of_memory(budget: usize) -> SqlError {
    SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory").detail(format!(
        "The statement needs more than its budget of {budget} bytes for an operation that cannot \
         use disk."
    ))
}

/// Estimates the memory that a row occupies.
pub fn row_bytes(row: &[Datum]) -> usize {
    std::mem::size_of::<Row>() + row.iter().map(datum_bytes).sum::<usize>()
}

#[inline]
pub fn datum_bytes(datum: &Datum) -> usize {
    match datum {
        Datum::Null | Datum::Bool(_) | Datum::Int4(_) | Datum::Int8(_) | Datum::TimestampTz(_) => {
            size_of::<Datum>()
        }
        other => any_datum_bytes(other),
    }
}

fn any_datum_bytes(datum: &Datum) -> usize {
    limits::check();
    let outside = match datum {
        Datum::Hstore(map) => map.size_bytes() + 48 * map.pairs().len(),
        Datum::Text(text) | Datum::Citext(text) | Datum::Ltree(text) => text.heap_bytes(),
        Datum::Bytea(bytes) => 16 + bytes.len(),
        Datum::Numeric(number) => 48 + number.large_bytes(),
        Datum::Interval(_) => 32,
        Datum::Array(array) => 64 + array.elements.iter().map(datum_bytes).sum::<usize>(),
        Datum::Record(fields) => {
            16 + fields.iter().map(|(_, value)| 8 + datum_bytes(value)).sum::<usize>()
        }
        Datum::Jsonb(json) => json.size_bytes(),
        Datum::Inet(_) => 48,
        Datum::Vector(values) | Datum::HalfVector(values) => 16 + 4 * values.len(),
        Datum::SparseVector(vector) => 48 + vector.size_bytes(),
        Datum::Bits(bits) => 48 + bits.bytes().len(),
        Datum::Range(range) => range_bytes(range),
        Datum::Multirange(multirange) => {
            64 + multirange.ranges.iter().map(range_bytes).sum::<usize>()
        }
        Datum::Null
        | Datum::Bool(_)
        | Datum::Int2(_)
        | Datum::Int4(_)
        | Datum::Int8(_)
        | Datum::Float4(_)
        | Datum::Float8(_)
        | Datum::Char(_)
        | Datum::Oid(_)
        | Datum::Uuid(_)
        | Datum::Date(_)
        | Datum::Time(_)
        | Datum::TimeTz(..)
        | Datum::Timestamp(_)
        | Datum::TimestampTz(_)
        | Datum::Unsigned(_)
        | Datum::Money(_)
        | Datum::Enum(_) => 0,
    };
    std::mem::size_of::<Datum>() + outside
}

fn range_bytes(range: &types::range::Range) -> usize {
    let bounds = [&range.lower, &range.upper].into_iter().filter_map(|bound| bound.value.as_ref());
    std::mem::size_of::<types::range::Range>() + bounds.map(datum_bytes).sum::<usize>()
}
