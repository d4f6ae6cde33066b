//! Keeps a few custom plans for each generic plan, and reuses them for similar parameter values.
//!
//! A reusable plan keeps most parameters, so it can miss an optimization that needs a constant. It
//! is therefore stored only if it has the same shape as the plan that is made with constants. If the
//! generic plan has that shape, it serves the similar values that need other constants, such as the
//! next OFFSET.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use limits::Retained;
use planner::optimize::assumptions::{Assumptions, Fit};
use planner::parameters::is_alike;
use planner::plan::Statement;
use types::{Datum, SqlResult};

use super::dependencies::Dependencies;
use super::{Key, Tag, new_identity, reads, verify};
use crate::execution::environment::StatementEnvironment;

const SLOTS: u64 = 16;
/// After the first `SLOTS` reusable plans, at most one is made for this many executions.
const EXECUTIONS_PER_ATTEMPT: u64 = 32;
/// The value of `'now'` needs no check, because it is the generic plan's.
const LITERAL_TIME: i64 = 0;

/// The custom plans of one generic plan. They are entries of the cache, which bounds their memory.
pub struct CustomPlans {
    identity: u64,
    executions: AtomicU64,
    attempts: AtomicU64,
}

struct Entry {
    assumptions: Assumptions,
    /// `None` if such values need a plan with constants.
    plan: Option<Arc<Statement>>,
    suits_generic_plan: bool,
    dependencies: Dependencies,
    retained: Retained,
    /// The values for which the plan was made. Kept only if plans are verified.
    planned_for: Option<Vec<Datum>>,
}

impl Default for CustomPlans {
    fn default() -> CustomPlans {
        CustomPlans { identity: new_identity(), executions: 0.into(), attempts: 0.into() }
    }
}

impl CustomPlans {
    /// A custom plan for `values`, or `None` if `generic` is known to suit them. `make` plans the
    /// statement for some values, and its second argument says whether the plan is to be reusable.
    pub fn plan(
        &self,
        generic: &Statement,
        values: &[Datum],
        environment: &StatementEnvironment,
        make: impl Fn(&[Datum], bool) -> SqlResult<Statement>,
    ) -> SqlResult<Option<Arc<Statement>>> {
        let with_constants = || make(values, false).map(|custom| Some(Arc::new(custom)));
        let executions = self.executions.fetch_add(1, Ordering::Relaxed);
        let attempts = self.attempts.load(Ordering::Relaxed);
        let is_valid = |entry: &Arc<Entry>| {
            entry.dependencies.hold(entry.plan.as_deref(), LITERAL_TIME, environment)
        };
        let mut free = None;
        for slot in 0..attempts.min(SLOTS) {
            let found = environment.services.plans.get::<Entry>(&self.key(slot).0);
            let Some(entry) = found.filter(is_valid) else {
                free = free.or(Some(slot));
                continue;
            };
            match (entry.assumptions.fit(values, environment)?, &entry.plan) {
                (Fit::Reusable, Some(plan)) => {
                    if let Some(values) = &entry.planned_for {
                        verify::compare(
                            plan,
                            &entry.dependencies.reads,
                            || make(values, true),
                            environment,
                        )?;
                    }
                    entry.retained.share();
                    return Ok(Some(Arc::clone(plan)));
                }
                (Fit::Reusable | Fit::SameShape, _) if entry.suits_generic_plan => return Ok(None),
                (Fit::Reusable, None) => return with_constants(),
                (Fit::SameShape | Fit::Different, _) => {}
            }
        }
        // The generic plan may itself be used only once.
        if executions == 0 || attempts >= SLOTS + executions / EXECUTIONS_PER_ATTEMPT {
            return with_constants();
        }
        let (custom, reads) = reads::record(Default::default(), || make(values, false));
        let custom = custom?;
        if !reads.has_effects {
            let slot = self.attempts.fetch_add(1, Ordering::Relaxed) % SLOTS;
            self.store(free.unwrap_or(slot), (&custom, generic), values, environment, || {
                make(values, true)
            })?;
        }
        Ok(Some(Arc::new(custom)))
    }

    fn store(
        &self,
        slot: u64,
        (custom, generic): (&Statement, &Statement),
        values: &[Datum],
        environment: &StatementEnvironment,
        make: impl FnOnce() -> SqlResult<Statement>,
    ) -> SqlResult<()> {
        let (epoch, retained) = (environment.estimates_epoch(), Retained::default());
        let make = || -> SqlResult<_> {
            let mut plan = retained.enter(make)?;
            let assumptions = plan.assumptions.take().filter(|_| !plan.needs_values);
            Ok((assumptions, is_alike(&plan, custom).then(|| Arc::new(plan))))
        };
        let ((made, reads), bytes) = limits::measure(|| reads::record(Default::default(), make));
        let (Some(assumptions), plan) = made? else { return Ok(()) };
        if !reads.has_effects && !reads.has_superseded_routine(&environment.catalog) {
            let sizes = (bytes, reads.definition_bytes());
            let dependencies =
                Dependencies::new(reads, plan.as_deref(), (epoch, LITERAL_TIME), environment);
            let (assumptions, suits_generic_plan) = (*assumptions, is_alike(generic, custom));
            let planned_for = verify::is_on().then(|| values.to_vec());
            let entry = Entry {
                assumptions,
                plan,
                suits_generic_plan,
                dependencies,
                retained,
                planned_for,
            };
            environment.services.plans.insert_holding(&self.key(slot).0, Arc::new(entry), sizes);
        }
        Ok(())
    }

    /// The key needs no role or settings, because the generic plan is specific to them.
    fn key(&self, slot: u64) -> Key {
        let mut key = Key::new(Tag::Custom);
        key.add(&self.identity.to_le_bytes());
        key.add(&slot.to_le_bytes());
        key
    }
}
