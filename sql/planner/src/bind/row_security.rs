//! Row-level security: restricts the rows that a statement may read, modify and create.
//!
//! Hidden rows are filtered at the scan, before any condition of the statement that could leak
//! their contents. Such a scan is *guarded* (see [`Logical::Barrier`]). New row versions are
//! checked when they are written, and a violation is an error. Policies are selected as in
//! PostgreSQL's `get_row_security_policies`.

use std::sync::Arc;

use catalog::Relation;
use catalog::bound::Owner;
use catalog::row_security::{Policy, PolicyCommand, ROW};
use types::{Datum, SqlError, SqlResult, oid, sqlstate};

use super::coerce::coerce_to_boolean;
use super::expressions::{bind_expr, constant};
use super::scope::{Clause, Level};
use super::state::Scopes;
use super::target::row_item;
use super::{Binder, error};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, system_columns};
use crate::plan::{CheckedRow, PolicyCheck};
use crate::walk;

/// Selects one of a policy's two conditions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PolicyClause {
    /// The USING condition, which existing rows must satisfy to be visible.
    Visible,
    /// The condition that written rows must satisfy: WITH CHECK, or USING if the policy has no WITH
    /// CHECK.
    Written,
}

impl PolicyClause {
    fn of(self, policy: &Policy) -> Option<&str> {
        let checked = policy.check.as_ref().filter(|_| self == PolicyClause::Written);
        checked.or(policy.using.as_ref()).map(String::as_str)
    }
}

/// The kind of statement whose written rows are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    Insert,
    /// INSERT … ON CONFLICT DO UPDATE.
    Upsert,
    Update,
    Merge,
    /// MERGE with RETURNING, whose inserted rows must also be visible.
    ReturningMerge,
}

fn for_command(policies: &[Policy], command: PolicyCommand) -> impl Iterator<Item = &Policy> {
    let fits =
        move |policy: &&Policy| policy.command == PolicyCommand::All || policy.command == command;
    policies.iter().filter(fits)
}

/// The table's policies for the role in effect. `None` if row-level security does not apply.
fn applicable_policies(binder: &Binder<'_>, relation: &Relation) -> SqlResult<Option<Vec<Policy>>> {
    if binder.policies.is_bypassed() {
        Ok(None)
    } else {
        binder.catalog.policies(relation, binder.privileges.role())
    }
}

/// Filters a table scan by the SELECT policies.
pub(super) fn apply_select_policies(
    binder: &mut Binder<'_>,
    table: Logical,
    relation: &Arc<Relation>,
    first: ColumnId,
) -> SqlResult<Logical> {
    let Some(policies) = applicable_policies(binder, relation)? else { return Ok(table) };
    let terms = using_terms(binder, relation, first, &policies, PolicyCommand::Select)?;
    Ok(guarded(table, terms))
}

/// Adds row-level security filters to the scan of the target table inside `input`. The policies for
/// `command` apply if it is given. The SELECT policies apply if the statement `reads` the target.
pub(super) fn apply_target_policies(
    binder: &mut Binder<'_>,
    input: &mut Logical,
    (relation, first): (&Arc<Relation>, ColumnId),
    reads: bool,
    command: Option<PolicyCommand>,
) -> SqlResult<()> {
    let Some(policies) = applicable_policies(binder, relation)? else { return Ok(()) };
    let mut terms = Vec::new();
    for command in reads.then_some(PolicyCommand::Select).into_iter().chain(command) {
        for term in using_terms(binder, relation, first, &policies, command)? {
            // Skip duplicate conditions. A FOR ALL policy applies to both SELECT and the command,
            // and would otherwise be evaluated twice.
            if !terms.iter().any(|known| walk::same(known, &term)) {
                terms.push(term);
            }
        }
    }
    guard_within(input, first, &mut Some(terms));
    Ok(())
}

fn using_terms(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
    first: ColumnId,
    policies: &[Policy],
    command: PolicyCommand,
) -> SqlResult<Vec<Expr>> {
    let checks =
        policy_conditions(binder, relation, first, policies, command, PolicyClause::Visible)?;
    let mut terms = Vec::new();
    checks.into_iter().for_each(|(_, condition)| walk::conjuncts(condition, &mut terms));
    Ok(terms)
}

/// The conditions that a row must satisfy for this command. The permissive policies are combined by
/// OR into one unnamed condition. Each restrictive policy then adds a condition of its own, paired
/// with the policy's name.
fn policy_conditions(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
    first: ColumnId,
    policies: &[Policy],
    command: PolicyCommand,
    part: PolicyClause,
) -> SqlResult<Vec<(Option<String>, Expr)>> {
    let mut permitted = Vec::new();
    for policy in for_command(policies, command).filter(|policy| policy.permissive) {
        if let Some(sql) = part.of(policy) {
            permitted.push(bind_policy_condition(binder, relation, first, policy, sql)?);
        }
    }
    let is_true = |expr: &Expr| matches!(expr, Expr::Constant { value: Datum::Bool(true), .. });
    let mut found = match permitted.len() {
        // Without a permissive policy, no row is allowed.
        0 => return Ok(vec![(None, constant(Datum::Bool(false), oid::BOOL))]),
        _ if permitted.iter().any(is_true) => Vec::new(),
        1 => permitted.into_iter().map(|only| (None, only)).collect(),
        _ => vec![(None, Expr::Or(permitted))],
    };
    for policy in for_command(policies, command).filter(|policy| !policy.permissive) {
        if let Some(sql) = part.of(policy) {
            let condition = bind_policy_condition(binder, relation, first, policy, sql)?;
            found.push((Some(policy.name.clone()), condition));
        }
    }
    Ok(found)
}

/// Binds a policy's condition over the table row that begins at column `first`.
fn bind_policy_condition(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
    first: ColumnId,
    policy: &Policy,
    sql: &str,
) -> SqlResult<Expr> {
    if policy.has_subqueries && binder.policies.is_expanding(relation.oid) {
        return Err(error(
            sqlstate::INVALID_OBJECT_DEFINITION,
            format!("infinite recursion detected in policy for relation \"{}\"", relation.name),
            0,
        ));
    }
    let snapshot = binder.catalog.catalog_snapshot();
    let parsed = catalog::bound::expression(snapshot, Owner::Relation(relation), sql)?;
    let item = row_item(binder, relation, first, ROW.to_owned())?;
    binder.policies.enter(relation, first);
    let bound = binder.isolated(|binder| {
        binder.scopes = Scopes::only(Level::with_item(item));
        binder.nested(|binder| {
            let bound = binder.in_clause(Clause::Where, |binder| {
                binder.definition(sql, |binder| bind_expr(binder, &parsed))
            })?;
            coerce_to_boolean(binder, bound, "POLICY", 0)
        })
    });
    binder.policies.leave();
    bound.map_err(|mut failure| {
        // Drop the error's location: it is an offset in the policy's definition, not in the
        // client's statement.
        failure.fields_mut().location = None;
        failure
    })
}

/// Builds the row-level security checks for the rows that the statement writes. `first` is the id
/// of the written row's first column.
pub(super) fn bind_policy_checks(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
    first: ColumnId,
    reads: bool,
    writing: WriteKind,
) -> SqlResult<Vec<PolicyCheck>> {
    use CheckedRow::{Conflicting, Inserted, MergeDeleted, MergeUpdated, Updated};
    use PolicyClause::{Visible, Written};
    use PolicyCommand::{Delete, Insert, Select, Update};
    let Some(policies) = applicable_policies(binder, relation)? else { return Ok(Vec::new()) };
    // The SELECT policies apply only if the statement `reads` its target.
    let wanted: &[(CheckedRow, PolicyCommand, PolicyClause)] = match writing {
        WriteKind::Insert => &[(Inserted, Insert, Written), (Inserted, Select, Visible)],
        WriteKind::Upsert => &[
            (Inserted, Insert, Written),
            (Inserted, Select, Visible),
            (Conflicting, Update, Visible),
            (Conflicting, Select, Visible),
            (Updated, Update, Written),
            (Updated, Select, Visible),
        ],
        WriteKind::Update => &[(Updated, Update, Written), (Updated, Select, Visible)],
        WriteKind::Merge | WriteKind::ReturningMerge => &[
            (MergeUpdated, Update, Visible),
            (Updated, Update, Written),
            (Updated, Select, Visible),
            (MergeDeleted, Delete, Visible),
            (Inserted, Insert, Written),
            (Inserted, Select, Visible),
        ],
    };
    let mut checks = Vec::new();
    for (row, command, part) in wanted {
        let is_read = reads && !(writing == WriteKind::Merge && matches!(row, Inserted));
        if *command == Select && !is_read {
            continue;
        }
        let found = policy_conditions(binder, relation, first, &policies, *command, *part)?;
        for (policy, condition) in found {
            let condition = over_new_row(condition, relation, first)?;
            checks.push(PolicyCheck { row: *row, policy, condition });
        }
    }
    Ok(checks)
}

/// Prepares the condition of a policy or of CHECK OPTION for a row that is written to `relation`.
/// The condition does not know the row's partition, so it must not depend on it.
pub(super) fn over_new_row(
    mut condition: Expr,
    relation: &Relation,
    first: ColumnId,
) -> SqlResult<Expr> {
    let mut reads_table = false;
    walk::columns(&condition, &mut |id| reads_table |= id == first + relation.columns.len() + 1);
    if reads_table && relation.is_partitioned() {
        let message =
            "a policy or check option cannot test tableoid of a new row in a partitioned table";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    replace_system_columns(&mut condition, relation, first);
    Ok(condition)
}

/// Replaces system columns in an expression over a row being written: `tableoid` becomes a
/// constant, and the others NULL.
pub(super) fn replace_system_columns(condition: &mut Expr, relation: &Relation, first: ColumnId) {
    let table = first + relation.columns.len() + 1;
    walk::replace(condition, &mut |part| match part {
        Expr::Column { index, .. } if *index == table => {
            Some(constant(Datum::Oid(relation.oid), oid::OID))
        }
        Expr::Column { index, ty }
            if system_columns(first, relation.columns.len()).contains(index) =>
        {
            Some(Expr::Constant { value: Datum::Null, ty: *ty })
        }
        _ => None,
    });
}

/// Filters `input` by the row-level security conditions `terms`, and ensures that no condition that
/// could leak row contents is evaluated before them.
fn guarded(input: Logical, terms: Vec<Expr>) -> Logical {
    if terms.is_empty() {
        return input;
    }
    let is_plain = |term: &Expr| {
        let mut uses_columns = false;
        walk::columns(term, &mut |_| uses_columns = true);
        uses_columns && !walk::is_volatile(term) && !walk::has_subplan(term)
    };
    match input {
        Logical::Table(mut table) if terms.iter().all(is_plain) => {
            table.filter.extend(terms);
            table.guarded = true;
            Logical::Table(table)
        }
        other => Logical::Barrier { input: Box::new(other.filtered(terms)) },
    }
}

/// Applies the row security conditions `terms` to the table whose first column id is `first`.
fn guard_within(node: &mut Logical, first: ColumnId, terms: &mut Option<Vec<Expr>>) {
    let is_wanted = match node {
        Logical::Table(table) => table.first == first,
        // The scan of a partitioned table is a union of its partitions. The partitioned table's
        // row-level security conditions apply to the whole union.
        Logical::SetOperation(operation) => {
            operation.partitions.is_some() && operation.columns.first() == Some(&first)
        }
        _ => false,
    };
    if is_wanted {
        let table = std::mem::replace(node, Logical::one_row());
        *node = guarded(table, terms.take().unwrap_or_default());
        return;
    }
    for input in node.inputs_mut() {
        if terms.is_none() {
            return;
        }
        guard_within(input, first, terms);
    }
}
