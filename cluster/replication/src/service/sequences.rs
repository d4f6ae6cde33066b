//! Advances all sequences in the commit that performs a failover. The sequences then skip the
//! values that the old primary may have handed to transactions that were lost.
//!
//! Sequences skip only on request: nothing bounds how many values a lost primary gave out, and a
//! large default would exhaust small sequences. The skip is part of the promoting commit, so no
//! session draws a value before it and a repeated command does not skip twice.

use protocol::Timestamp;
use protocol::transaction::Write;

use crate::batch::Changes;
use crate::error::{Error, Result};

/// A function that returns the writes that advance every sequence by the given number of values,
/// starting from its state at the given timestamp.
pub type SequenceSkipper =
    Box<dyn Fn(Timestamp, u32) -> std::result::Result<Vec<Write>, String> + Send + Sync>;

/// Returns the changes that advance every sequence by `count` values. `skipper` computes them; it
/// is `None` while the node is starting.
pub(super) fn skips(
    skipper: Option<&SequenceSkipper>,
    tau: Timestamp,
    count: u32,
) -> Result<Changes> {
    let mut changes = Changes::default();
    if count == 0 {
        return Ok(changes);
    }
    let skipper = skipper.ok_or_else(|| Error::unavailable("the node is starting"))?;
    changes.extend(skipper(tau, count).map_err(Error::Unavailable)?)?;
    Ok(changes)
}
