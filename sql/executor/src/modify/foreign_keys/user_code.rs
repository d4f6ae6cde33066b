//! Decides whether a referential action can depend on the role that runs it. Most cannot, and they
//! skip the switch to the table's owner.

use catalog::Relation;
use catalog::triggers::{BEFORE, Trigger};
use functions::{FunctionRef, Volatility};
use planner::expression::Expr;
use planner::plan::Target;
use planner::walk;
use types::{SqlResult, oid};

use crate::environment::Environment;

/// Whether an action on `table` may call a user-defined function or read the current role. `child`
/// stores the rows: it is the table or one of its partitions.
pub(super) fn may_run(
    env: &dyn Environment,
    table: &Target,
    child: &Relation,
    deletes: bool,
) -> SqlResult<bool> {
    if !table.relation.is_partitioned() {
        return Ok(runs_on_every_write(table) || !deletes && runs_on_update(table));
    }
    // An update may move a row to any partition.
    Ok(!deletes || runs_on_every_write(table) || runs_on_every_write(&*env.target(child.oid)?))
}

fn runs_on_every_write(table: &Target) -> bool {
    let is_immediate = |trigger: &Trigger| trigger.kind & BEFORE != 0 || trigger.when.is_some();
    let mut indexed =
        table.indexes.iter().flat_map(|index| index.keys.iter().chain(&index.predicate));
    table.relation.triggers.iter().any(is_immediate) || indexed.any(depends_on_role)
}

fn runs_on_update(table: &Target) -> bool {
    let checks = table.checks.iter().map(|check| &check.condition);
    let values = table.generated.iter().chain(&table.defaults).map(|(_, value)| value);
    let exclusions = table.exclusions.iter().flat_map(|exclusion| &exclusion.condition);
    let bounds = table.bounds.iter().flat_map(|bound| &bound.key);
    // An assignment to a referencing column checks the constraints of its domain.
    let mut referencing = table.outgoing.iter().flat_map(|key| &key.columns);
    referencing.any(|&column| table.relation.columns[column].type_oid >= oid::FIRST_USER_OID)
        || checks.chain(values).chain(exclusions).chain(bounds).any(depends_on_role)
}

fn depends_on_role(expr: &Expr) -> bool {
    let is_user_defined = |node: &Expr| matches!(called(node), Some(FunctionRef::UserDefined(_)));
    walk::any(expr, &is_user_defined) || walk::volatility(expr) != Volatility::Immutable
}

/// The function that a node calls, apart from those of its children.
fn called(node: &Expr) -> Option<&FunctionRef> {
    match node {
        Expr::Call(call) => Some(&call.function),
        Expr::Cast(cast) => cast.path.user_defined_function(),
        Expr::Distinct { equal: function, .. }
        | Expr::NullIf { equal: function, .. }
        | Expr::InList { equal: function, .. }
        | Expr::AnyAll { function, .. } => Some(function),
        Expr::Constant { .. }
        | Expr::Column { .. }
        | Expr::Parameter { .. }
        | Expr::ExecParameter { .. }
        | Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull { .. }
        | Expr::BooleanTest { .. }
        | Expr::Case { .. }
        | Expr::Coalesce { .. }
        | Expr::Extreme { .. }
        | Expr::Array { .. }
        | Expr::Row { .. }
        | Expr::Field { .. }
        | Expr::Subscript(_)
        | Expr::RowCompare { .. }
        | Expr::SubPlan(_)
        | Expr::Let { .. }
        | Expr::DomainCheck(_)
        | Expr::Assign(_) => None,
    }
}
