//! Finds the rules that have changed a plan, for `EXPLAIN (RULES)`.
//!
//! The statement is planned again without each rule in turn, so ordinary planning need not find out
//! whether a rule has changed anything. Of two rules that each suffice for a change, neither is listed.

use types::SqlResult;

use super::{ExplainOptions, explain};
use crate::optimize::{Rule, Rules};
use crate::plan::Statement;
use crate::{CatalogView, PlanOptions, plan_statement};

/// The classes of SQLSTATE that say nothing about a plan: they concern the transaction, resources,
/// cancellation and bugs.
const INTERRUPTIONS: [&str; 5] = ["25", "40", "53", "57", "XX"];

/// The rules without which `statement` would have another plan, or none.
pub fn applied_rules(
    statement: &syntax::ast::Statement,
    catalog: &dyn CatalogView,
    options: &PlanOptions<'_>,
) -> SqlResult<Rules> {
    let shown = ExplainOptions { verbose: true, costs: false, ..ExplainOptions::default() };
    let text = |plan: &Statement| explain(plan, &shown, None);
    let plan = plan_statement(statement, catalog, options)?;
    let (expected, mut applied) = (text(&plan), Rules::NONE);
    for (rule, _) in catalog.cost_settings().rules.members() {
        let mut fewer = *options;
        fewer.without_rules.add(rule);
        fewer.keeps_calls |= rule == Rule::InlineFunctions;
        let differs = plan.effects.unprinted_rules.has(rule)
            || match plan_statement(statement, catalog, &fewer) {
                Ok(other) => text(&other) != expected,
                Err(error) if INTERRUPTIONS.contains(&&error.sqlstate()[..2]) => return Err(error),
                Err(_) => true,
            };
        if differs {
            applied.add(rule);
        }
    }
    Ok(applied)
}
