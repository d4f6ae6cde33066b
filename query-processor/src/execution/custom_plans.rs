//! Chooses, for each execution of a cached statement, between its generic plan and a custom plan
//! for the parameter values.
//!
//! Planning takes as long as running a short statement, so a custom plan is made only if the best
//! plan may depend on the values. The generic plan's [`Sensitivity`] says whether it does. If that
//! is uncertain, the first executions try custom plans, as in PostgreSQL. [`CustomPlans`]
//! reuses a custom plan for similar values.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use planner::CatalogView;
use planner::expression::Expr;
use planner::parameters::{self, Dependence, Sensitivity};
use planner::plan::Statement;
use types::{Datum, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::execution::plan_cache::custom::CustomPlans;
use crate::execution::prepared::is_interrupt;

/// The number of custom plans that a statement tries before their cost is compared with the generic
/// plan's.
const TRIALS: u64 = 5;
/// The estimated cost of planning a statement is `PLANNING_COST * (relations + 1)`, in the
/// planner's cost unit.
const PLANNING_COST: f64 = 25.0;
/// A statement that costs this many times as much as its planning keeps getting custom plans.
const NEGLIGIBLE_PLANNING: f64 = 40.0;

/// A plan that is valid for all parameter values. It also keeps statistics about the custom plans,
/// each made for specific values, that were tried in its place.
pub struct GenericPlan {
    pub plan: Arc<Statement>,
    dependence: Dependence,
    trials: Mutex<Trials>,
    /// `None` if each custom plan must be made anew.
    custom: Option<CustomPlans>,
    parameter_casts: OnceLock<Vec<Expr>>,
}

/// Statistics about the custom plans that were tried for a statement.
#[derive(Default)]
struct Trials {
    count: u64,
    total_cost: f64,
    /// Whether one of the first custom plans differed from the generic plan in more than its constants.
    has_differed: bool,
}

impl GenericPlan {
    pub fn of(plan: Statement, environment: &StatementEnvironment) -> Self {
        let mode = || environment.planner_setting("plan_cache_mode");
        let mode = (!plan.parameters.is_empty()).then(mode).flatten();
        let is_forced = plan.needs_values || mode.as_deref() == Some("force_custom_plan");
        let custom = (!is_forced).then(CustomPlans::default);
        let dependence = match mode.as_deref() {
            _ if is_forced => Dependence::forced(Sensitivity::High),
            Some("force_generic_plan") => Dependence::forced(Sensitivity::None),
            _ => parameters::dependence(&plan, environment),
        };
        let (plan, (trials, parameter_casts)) = (Arc::new(plan), Default::default());
        GenericPlan { plan, dependence, trials, custom, parameter_casts }
    }

    /// See [`parameters::casts`].
    pub fn parameter_casts(&self) -> &[Expr] {
        self.parameter_casts.get_or_init(|| parameters::casts(&self.plan))
    }

    /// Whether the generic plan is used for all parameter values.
    pub fn is_final(&self) -> bool {
        self.dependence.is_none()
    }

    /// Returns a custom plan if the parameter `values` justify one. `None` means that the generic
    /// plan should be used. `make` is as for [`CustomPlans::plan`].
    pub fn custom_plan(
        &self,
        values: &[Datum],
        environment: &StatementEnvironment,
        make: impl Fn(bool) -> SqlResult<Statement>,
    ) -> SqlResult<Option<Arc<Statement>>> {
        // Return `None`, which selects the generic plan, if the statement never uses custom plans.
        // Do the same if some parameter values are missing, which can happen under EXPLAIN.
        if self.is_final() || values.len() < self.plan.parameters.len() {
            return Ok(None);
        }
        let is_trial = match self.dependence.sensitivity_to(values) {
            Sensitivity::Possible if self.is_worth_trying() => true,
            Sensitivity::None | Sensitivity::Possible => return Ok(None),
            Sensitivity::High => false,
        };
        let make = |is_reusable| {
            let mut custom = make(is_reusable)?;
            custom.root.columns = Arc::clone(&self.plan.root.columns);
            Ok(custom)
        };
        let custom = match &self.custom {
            Some(plans) => plans.plan(values, environment, make),
            None => make(false).map(Arc::new),
        };
        let custom = match custom {
            Ok(custom) => custom,
            Err(error) if is_interrupt(&error) => return Err(error),
            Err(error) if self.plan.needs_values => return Err(error),
            // If planning with these parameter values fails, use the generic plan. An invalid value
            // then causes an error only if the executor actually evaluates the value.
            Err(_) => return Ok(None),
        };
        if is_trial {
            let mut trials = self.trials.lock();
            trials.count += 1;
            trials.total_cost += custom.cost();
            trials.has_differed |=
                trials.count <= TRIALS && !parameters::is_alike(&custom, &self.plan);
        }
        Ok(Some(custom))
    }

    fn is_worth_trying(&self) -> bool {
        let trials = self.trials.lock();
        let planning = PLANNING_COST * (self.plan.relations.len() + 1) as f64;
        let average = || trials.total_cost / trials.count as f64;
        trials.count < TRIALS
            || average() >= NEGLIGIBLE_PLANNING * planning
            || trials.has_differed && average() + planning < self.plan.cost()
    }
}
