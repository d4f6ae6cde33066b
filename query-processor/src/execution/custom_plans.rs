//! Chooses, for each execution of a cached statement, between its generic plan and a custom plan
//! for the parameter values.
//!
//! The generic plan runs unchecked only if its [`Dependence`] shows that the values cannot matter, as
//! for a lookup by a unique key. Every other execution asks [`CustomPlans`] for a plan that suits its
//! own values, so earlier executions never decide its cost.

use std::sync::{Arc, OnceLock};

use limits::shared::Publish;
use planner::CatalogView;
use planner::expression::Expr;
use planner::parameters::{self, Dependence};
use planner::plan::Statement;
use types::{Datum, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::execution::plan_cache::custom::CustomPlans;
use crate::execution::prepared::is_interrupt;

/// A plan that is valid for all parameter values, with the custom plans that may run in its place.
pub struct GenericPlan {
    pub plan: Arc<Statement>,
    dependence: Dependence,
    /// `None` if each custom plan must be made anew.
    custom: Option<CustomPlans>,
    parameter_casts: OnceLock<Vec<Expr>>,
}

impl GenericPlan {
    pub fn of(plan: Statement, environment: &StatementEnvironment) -> Self {
        let mode = || environment.planner_setting("plan_cache_mode");
        let mode = (!plan.parameters.is_empty()).then(mode).flatten();
        let is_forced = plan.needs_values || mode.as_deref() == Some("force_custom_plan");
        let custom = (!is_forced).then(CustomPlans::default);
        let dependence = match mode.as_deref() {
            _ if is_forced => Dependence::on_all_values(),
            Some("force_generic_plan") => Dependence::default(),
            _ => parameters::dependence(&plan, environment),
        };
        GenericPlan { plan: Arc::new(plan), dependence, custom, parameter_casts: OnceLock::new() }
    }

    /// See [`parameters::casts`].
    pub fn parameter_casts(&self) -> &[Expr] {
        self.parameter_casts.get_or_publish(|| parameters::casts(&self.plan))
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
        make: impl Fn(&[Datum], bool) -> SqlResult<Statement>,
    ) -> SqlResult<Option<Arc<Statement>>> {
        // Values can be missing under EXPLAIN.
        if !self.dependence.includes(values) || values.len() < self.plan.parameters.len() {
            return Ok(None);
        }
        let make = |values: &[Datum], is_reusable| {
            let mut custom = make(values, is_reusable)?;
            custom.root.columns = Arc::clone(&self.plan.root.columns);
            Ok(custom)
        };
        let custom = match &self.custom {
            Some(plans) => plans.plan(&self.plan, values, environment, make),
            None => make(values, false).map(|custom| Some(Arc::new(custom))),
        };
        match custom {
            // If planning with these parameter values fails, use the generic plan. An invalid value
            // then causes an error only if the executor actually evaluates the value.
            Err(error) if !is_interrupt(&error) && !self.plan.needs_values => Ok(None),
            chosen => chosen,
        }
    }
}
