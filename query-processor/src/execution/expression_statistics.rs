//! Evaluates the expressions of CREATE STATISTICS on the rows that ANALYZE has sampled. The
//! expressions may call functions, so they run as the table's owner.

use std::sync::Arc;

use catalog::Relation;
use planner::Statistics;
use types::SqlResult;

use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions;
use crate::execution::privileges::table_owner::as_owner;
use crate::statistics::sample::Sample;

/// Returns `statistics` with recomputed entries for the expressions that CREATE STATISTICS has
/// defined on the table.
pub fn with_expressions(
    environment: &Arc<StatementEnvironment>,
    relation: &Arc<Relation>,
    sample: &Sample,
    mut statistics: Statistics,
) -> SqlResult<Statistics> {
    let objects = environment.catalog.extended_statistics();
    for object in objects.filter(|object| object.table == relation.oid && object.target != 0) {
        statistics
            .groups
            .retain(|group| group.object != object.oid || group.expression().is_none());
        for (position, sql) in object.expressions.iter().enumerate() {
            statistics.groups.extend(as_owner(environment, relation, |owner| {
                let expr = planner::bind_expression_for_relation(relation, sql, None, &**owner)?;
                sample
                    .of_expression(object, position, |row| expressions::value(&expr, row, &**owner))
            })?);
        }
    }
    Ok(statistics)
}
