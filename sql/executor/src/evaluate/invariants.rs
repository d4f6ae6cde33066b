//! Keeps the values of a statement's [invariants](planner::optimize::fold::invariants) for one
//! execution.

use std::sync::{Arc, OnceLock};

use planner::optimize::fold::invariants::NUMBER_BITS;
use types::{Datum, SqlResult};

use crate::environment::Environment;

/// The values that have been computed. The threads of a parallel scan read them without a lock.
pub(crate) struct Invariants {
    env: Arc<dyn Environment>,
    /// Level `n` has the places of the numbers from 2ⁿ on. It is allocated on first use.
    levels: [OnceLock<Box<[OnceLock<Known>]>>; NUMBER_BITS],
}

struct Known {
    value: Datum,
    settings_version: u64,
}

impl Invariants {
    pub fn new(env: Arc<dyn Environment>) -> Invariants {
        Invariants { env, levels: Default::default() }
    }

    #[inline]
    fn place(&self, number: usize) -> Option<&OnceLock<Known>> {
        let level = number.checked_ilog2()?;
        let (first, places) = (1 << level, self.levels.get(level as usize)?);
        places.get_or_init(|| (0..first).map(|_| OnceLock::new()).collect()).get(number - first)
    }

    /// The value of an invariant, unless it has not been computed or a setting has changed since.
    #[inline]
    pub fn known(&self, number: usize) -> Option<&Datum> {
        let known = self.place(number)?.get()?;
        (known.settings_version == self.env.settings_version()).then_some(&known.value)
    }

    /// Computes an invariant, and keeps its first value. An error is not kept.
    pub fn compute(
        &self,
        number: usize,
        evaluate: impl FnOnce() -> SqlResult<Datum>,
    ) -> SqlResult<Datum> {
        // If a setting changes during the evaluation, the value is outdated at once.
        let settings_version = self.env.settings_version();
        let value = evaluate()?;
        if let Some(place) = self.place(number) {
            place.get_or_init(|| Known { value: value.clone(), settings_version });
        }
        Ok(value)
    }
}
