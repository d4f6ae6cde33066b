//! Binds the MERGE statement.

use std::sync::Arc;

use catalog::{Relation, RelationKind};
use syntax::ast;
use types::{SqlResult, SqlType, oid};

use super::assignments::bind_assignments;
use super::calls::call_by_name;
use super::coerce::coerce_to_boolean;
use super::expressions::{bind_expr, constant, location_of};
use super::from::{
    bind_from_list, check_distinct_names, exclude_descendants, lookup_relation, scan_relation,
};
use super::insert::bind_returning;
use super::insert_values::{InsertInto, complete_row};
use super::records::bind_column_values;
use super::returning::{RowVersion, add_row_versions};
use super::row_security::{WriteKind, apply_target_policies, bind_policy_checks};
use super::scope::{Boundary, Clause, Item, ScopeColumn};
use super::select::bind_condition;
use super::state::WrittenRow;
use super::target::{bind_write_target, lookup_writable};
use super::update::switch_to_new_row;
use super::{Binder, unsupported};
use crate::expression::Expr;
use crate::logical::{BoundMerge, BoundMergeAction, BoundReturning, ColumnId, Join, Logical};
use crate::plan::{Access, JoinKind, MergeMatch};
use crate::walk;

pub(super) fn bind_merge(binder: &mut Binder<'_>, merge: &ast::Merge) -> SqlResult<BoundMerge> {
    binder.scopes.push(Boundary::Open);
    let bound = bind_merge_clauses(binder, merge);
    binder.scopes.pop();
    bound
}

fn bind_merge_clauses(binder: &mut Binder<'_>, merge: &ast::Merge) -> SqlResult<BoundMerge> {
    let named = lookup_relation(binder, &merge.target.name)?;
    if matches!(named.kind, RelationKind::View | RelationKind::MaterializedView) {
        let kind = if named.kind == RelationKind::View { "views" } else { "materialized views" };
        let message = format!("cannot execute MERGE on relation \"{}\"", named.name);
        return Err(
            unsupported(message, 0).detail(format!("This operation is not supported for {kind}."))
        );
    }
    let relation = lookup_writable(binder, &merge.target.name)?;
    binder.privileges.require(&relation, Access::Select);
    // Bind the source before the target, because the target's columns must not be visible to a
    // LATERAL source.
    let mut source = bind_from_list(binder, std::slice::from_ref(&merge.source))?;
    let alias =
        merge.alias.as_ref().map(|name| ast::Alias { name: name.clone(), columns: Vec::new() });
    let (mut target_input, item) = scan_relation(binder, relation.clone(), alias.as_ref())?;
    if merge.target.only {
        exclude_descendants(&mut target_input);
    }
    check_distinct_names(&binder.scopes.current().items, std::slice::from_ref(&item))?;
    let old = item.stored.map_or(0, |stored| stored.0);
    binder.written_row = WrittenRow::default();
    binder.written_row.add_version(old, &relation);
    let level = binder.scopes.current();
    let source_scope = (level.items.clone(), level.columns.clone());
    let target_scope = (vec![item.clone()], item.columns.clone());
    // `RETURNING *` lists the target first, as released programs expect. PostgreSQL 17 lists it last.
    level.columns.splice(0..0, item.columns.iter().cloned());
    level.items.insert(0, item);
    let condition = binder.in_clause(Clause::JoinCondition, |binder| {
        let bound = bind_expr(binder, &merge.on)?;
        coerce_to_boolean(binder, bound, "JOIN/ON", location_of(&merge.on))
    })?;
    let mut on = Vec::new();
    walk::conjuncts(condition, &mut on);
    let by_target =
        merge.clauses.iter().any(|clause| clause.matching == ast::MergeMatch::NotMatchedByTarget);
    let by_source =
        merge.clauses.iter().any(|clause| clause.matching == ast::MergeMatch::NotMatchedBySource);
    let kind = match (by_target, by_source) {
        (true, true) => JoinKind::Full,
        (true, false) => JoinKind::Right,
        (false, true) => JoinKind::Left,
        (false, false) => JoinKind::Inner,
    };
    // Add a marker column to the source side of the join. The marker is NULL if a target row
    // matches no source row. WHEN NOT MATCHED BY SOURCE uses it to recognize such rows.
    let has_source = by_source.then(|| binder.columns.add("matched", SqlType::new(oid::BOOL)));
    if let Some(id) = has_source {
        source = source.projected(vec![(id, constant(types::Datum::Bool(true), oid::BOOL))]);
    }
    let mut input = Logical::Join(Box::new(Join::new(kind, target_input, source, on)));
    reject_unreachable_clauses(&merge.clauses)?;
    let mut actions = Vec::with_capacity(merge.clauses.len());
    for clause in &merge.clauses {
        let bind = |binder: &mut Binder<'_>| bind_when_clause(binder, &relation, old, clause);
        let (matched, (mut terms, action)) = match clause.matching {
            ast::MergeMatch::Matched => (MergeMatch::Matched, bind(binder)?),
            ast::MergeMatch::NotMatchedByTarget => {
                (MergeMatch::NotMatchedByTarget, with_one_side(binder, source_scope.clone(), bind)?)
            }
            ast::MergeMatch::NotMatchedBySource => {
                (MergeMatch::Matched, with_one_side(binder, target_scope.clone(), bind)?)
            }
        };
        if let Some(id) = has_source {
            let negated = clause.matching != ast::MergeMatch::NotMatchedBySource;
            terms.insert(0, Expr::IsNull { operand: Box::new(binder.columns.column(id)), negated });
        }
        actions.push((matched, walk::conjunction(terms), action));
    }
    let new = binder.columns.add_table(&relation);
    binder.written_row.add_version(new, &relation);
    let action = binder.columns.add("merge_action", SqlType::new(oid::TEXT));
    let returning = bind_merge_returning(binder, merge, &relation, [old, new, action])?;
    let reads = binder.written_row.finish();
    apply_target_policies(binder, &mut input, (&relation, old), reads, None)?;
    let kind = if returning.is_some() { WriteKind::ReturningMerge } else { WriteKind::Merge };
    let policy_checks = bind_policy_checks(binder, &relation, new, reads, kind)?;
    let target = bind_write_target(binder, &relation)?;
    Ok(BoundMerge { target, input, old, new, action, actions, policy_checks, returning })
}

fn bind_merge_returning(
    binder: &mut Binder<'_>,
    merge: &ast::Merge,
    relation: &Arc<Relation>,
    [old, new, action]: [ColumnId; 3],
) -> SqlResult<Option<BoundReturning>> {
    let Some(returning) = &merge.returning else { return Ok(None) };
    switch_to_new_row(&mut binder.scopes, old, new, relation.columns.len());
    let deleted = constant(types::Datum::text("DELETE"), oid::TEXT);
    let word = binder.columns.column(action);
    let is_kept = call_by_name(binder, "textne", vec![word, deleted], 0)?;
    add_row_versions(binder, Some(returning), (relation, None), |binder, is_old| match is_old {
        true => RowVersion::if_stored(binder, old, relation),
        false => RowVersion { first: new, condition: Some(is_kept.clone()) },
    })?;
    binder.variables.set_merge_action(Some((binder.scopes.depth() - 1, action)));
    let bound = bind_returning(binder, relation, Some(returning));
    binder.variables.set_merge_action(None);
    bound
}

pub(super) fn bind_merge_action(binder: &mut Binder<'_>, location: u32) -> SqlResult<Expr> {
    let Some((level, column)) = binder.variables.merge_action() else {
        let message = "MERGE_ACTION() can only be used in the RETURNING list of a MERGE command";
        return Err(super::error(types::sqlstate::SYNTAX_ERROR, message, location));
    };
    let action = binder.columns.column(column);
    Ok(binder.scopes.pass_inward(level, action, &mut binder.columns))
}

/// Binds the condition and the action of a WHEN clause.
fn bind_when_clause(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
    old: ColumnId,
    clause: &ast::MergeClause,
) -> SqlResult<(Vec<Expr>, BoundMergeAction)> {
    let terms = match &clause.condition {
        Some(condition) => bind_condition(binder, condition, Clause::MergeWhen, "MERGE WHEN AND")?,
        None => Vec::new(),
    };
    let action = match &clause.action {
        ast::MergeAction::Nothing => {
            binder.privileges.require_rows(relation);
            BoundMergeAction::Nothing
        }
        ast::MergeAction::Delete => {
            binder.privileges.require(relation, Access::Delete);
            BoundMergeAction::Delete
        }
        ast::MergeAction::Update { assignments } => {
            BoundMergeAction::Update(bind_assignments(binder, relation, None, assignments, old)?)
        }
        ast::MergeAction::Insert { columns, overriding, values } => {
            let into = InsertInto {
                named: relation,
                through: None,
                columns,
                overriding: *overriding,
                location: 0,
            };
            let values = values.as_deref().unwrap_or_default();
            let given =
                binder.in_clause(Clause::Values, |binder| bind_column_values(binder, values))?;
            BoundMergeAction::Insert(complete_row(binder, &into, given)?)
        }
    };
    Ok((terms, action))
}

/// Runs `bind` with only the source or only the target of MERGE in scope, as a WHEN NOT MATCHED
/// clause requires.
fn with_one_side<T>(
    binder: &mut Binder<'_>,
    (items, columns): (Vec<Item>, Vec<ScopeColumn>),
    bind: impl FnOnce(&mut Binder<'_>) -> T,
) -> T {
    let level = binder.scopes.current();
    let items = std::mem::replace(&mut level.items, items);
    let columns = std::mem::replace(&mut level.columns, columns);
    let names = items.iter().flat_map(|item| [Some(item.name.clone()), item.hidden_name.clone()]);
    let unreachable = std::mem::replace(&mut level.unreachable, names.flatten().collect());
    let bound = bind(binder);
    let level = binder.scopes.current();
    (level.items, level.columns, level.unreachable) = (items, columns, unreachable);
    bound
}

/// Rejects a WHEN clause that follows an unconditional clause of the same kind.
fn reject_unreachable_clauses(clauses: &[ast::MergeClause]) -> SqlResult<()> {
    let mut ended = Vec::new();
    for clause in clauses {
        if ended.contains(&&clause.matching) {
            return Err(super::error(
                types::sqlstate::SYNTAX_ERROR,
                "unreachable WHEN clause specified after unconditional WHEN clause",
                0,
            ));
        }
        if clause.condition.is_none() {
            ended.push(&clause.matching);
        }
    }
    Ok(())
}
