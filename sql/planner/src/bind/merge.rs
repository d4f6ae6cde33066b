//! MERGE.

use std::sync::Arc;

use catalog::{Relation, RelationKind};
use syntax::ast;
use types::{SqlResult, SqlType, oid};

use super::expressions::{constant, location_of};
use super::from::without_partitions;
use super::insert_values::InsertInto;
use super::row_security::Writing;
use super::scope::{Boundary, Clause, Item, Level, ScopeColumn};
use super::{Binder, WrittenRow, unsupported};
use crate::expression::Expr;
use crate::logical::{BoundMerge, BoundMergeAction, ColumnId, Join, Logical};
use crate::plan::{Access, JoinKind, MergeMatch};
use crate::walk;

impl Binder<'_> {
    pub fn merge(&mut self, merge: &ast::Merge) -> SqlResult<BoundMerge> {
        self.levels.push(Level::new(Boundary::Open));
        let bound = self.merge_inner(merge);
        self.levels.pop();
        bound
    }

    fn merge_inner(&mut self, merge: &ast::Merge) -> SqlResult<BoundMerge> {
        let named = self.relation(&merge.target.name)?;
        if matches!(named.kind, RelationKind::View | RelationKind::MaterializedView) {
            let kind =
                if named.kind == RelationKind::View { "views" } else { "materialized views" };
            let message = format!("cannot execute MERGE on relation \"{}\"", named.name);
            return Err(unsupported(message, 0)
                .detail(format!("This operation is not supported for {kind}.")));
        }
        let relation = self.writable(&merge.target.name, "merge into")?;
        self.uses(&relation, Access::Select);
        // Source first: the target's columns must not be visible to a LATERAL source.
        let mut source = self.from_list(std::slice::from_ref(&merge.source))?;
        let alias =
            merge.alias.as_ref().map(|name| ast::Alias { name: name.clone(), columns: Vec::new() });
        let (mut target_input, item) = self.stored(relation.clone(), alias.as_ref())?;
        if merge.target.only {
            without_partitions(&mut target_input);
        }
        self.check_names(std::slice::from_ref(&item))?;
        let old = item.stored.map_or(0, |stored| stored.0);
        self.written_row = WrittenRow::default();
        self.written_row.begins_at(old, &relation);
        let level = self.level();
        let source_scope = (level.items.clone(), level.columns.clone());
        let target_scope = (vec![item.clone()], item.columns.clone());
        level.columns.splice(0..0, item.columns.iter().cloned());
        level.items.insert(0, item);
        let condition = self.in_clause(Clause::JoinCondition, |binder| {
            let bound = binder.expr(&merge.on)?;
            binder.boolean(bound, "JOIN/ON", location_of(&merge.on))
        })?;
        let mut on = Vec::new();
        walk::conjuncts(condition, &mut on);
        let by_target = merge
            .clauses
            .iter()
            .any(|clause| clause.matching == ast::MergeMatch::NotMatchedByTarget);
        let by_source = merge
            .clauses
            .iter()
            .any(|clause| clause.matching == ast::MergeMatch::NotMatchedBySource);
        let kind = match (by_target, by_source) {
            (true, true) => JoinKind::Full,
            (true, false) => JoinKind::Right,
            (false, true) => JoinKind::Left,
            (false, false) => JoinKind::Inner,
        };
        // NULL where a target row has no source row.
        let has_source = by_source.then(|| self.columns.add("matched", SqlType::new(oid::BOOL)));
        if let Some(id) = has_source {
            source = source.projected(vec![(id, constant(types::Datum::Bool(true), oid::BOOL))]);
        }
        let mut input =
            Logical::Join(Box::new(Join { kind, left: target_input, right: source, on }));
        refuse_unreachable(&merge.clauses)?;
        let mut actions = Vec::with_capacity(merge.clauses.len());
        for clause in &merge.clauses {
            let bind = |binder: &mut Self| binder.merge_clause(&relation, old, clause);
            let (matched, (mut terms, action)) = match clause.matching {
                ast::MergeMatch::Matched => (MergeMatch::Matched, bind(self)?),
                ast::MergeMatch::NotMatchedByTarget => {
                    (MergeMatch::NotMatchedByTarget, self.seeing_only(source_scope.clone(), bind)?)
                }
                ast::MergeMatch::NotMatchedBySource => {
                    (MergeMatch::Matched, self.seeing_only(target_scope.clone(), bind)?)
                }
            };
            if let Some(id) = has_source {
                let negated = clause.matching != ast::MergeMatch::NotMatchedBySource;
                terms.insert(
                    0,
                    Expr::IsNull { operand: Box::new(self.columns.column(id)), negated },
                );
            }
            actions.push((matched, walk::conjunction(terms), action));
        }
        let new = self.columns.add_table(&relation);
        self.written_row.begins_at(new, &relation);
        let action = self.columns.add("merge_action", SqlType::new(oid::TEXT));
        self.shadow(old, new, relation.columns.len());
        self.merge_action = Some(action);
        let returning = self.returning(&relation, merge.returning.as_ref());
        self.merge_action = None;
        let returning = returning?;
        let reads = std::mem::take(&mut self.written_row).is_read;
        self.touchable(&mut input, (&relation, old), reads, None)?;
        let policy_checks = self.policy_checks(&relation, new, reads, Writing::Merge)?;
        let target = self.target(&relation)?;
        Ok(BoundMerge { target, input, old, new, action, actions, policy_checks, returning })
    }

    /// The condition and the action of a WHEN clause.
    fn merge_clause(
        &mut self,
        relation: &Arc<Relation>,
        old: ColumnId,
        clause: &ast::MergeClause,
    ) -> SqlResult<(Vec<Expr>, BoundMergeAction)> {
        let terms = match &clause.condition {
            Some(condition) => self.condition(condition, Clause::MergeWhen, "MERGE WHEN AND")?,
            None => Vec::new(),
        };
        let action = match &clause.action {
            ast::MergeAction::Nothing => {
                self.reads_rows(relation);
                BoundMergeAction::Nothing
            }
            ast::MergeAction::Delete => {
                self.uses(relation, Access::Delete);
                BoundMergeAction::Delete
            }
            ast::MergeAction::Update { assignments } => {
                BoundMergeAction::Update(self.assignments(relation, None, assignments, old)?)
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
                let given = self.in_clause(Clause::Values, |binder| binder.given_values(values))?;
                BoundMergeAction::Insert(self.insert_row(&into, given)?)
            }
        };
        Ok((terms, action))
    }

    /// Binds a NOT MATCHED clause, which sees one side of the join.
    fn seeing_only<T>(
        &mut self,
        (items, columns): (Vec<Item>, Vec<ScopeColumn>),
        bind: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let level = self.level();
        let items = std::mem::replace(&mut level.items, items);
        let columns = std::mem::replace(&mut level.columns, columns);
        let names =
            items.iter().flat_map(|item| [Some(item.name.clone()), item.hidden_name.clone()]);
        let unreachable = std::mem::replace(&mut level.unreachable, names.flatten().collect());
        let bound = bind(self);
        let level = self.level();
        (level.items, level.columns, level.unreachable) = (items, columns, unreachable);
        bound
    }
}

/// A clause after one of its kind that always applies is a mistake.
fn refuse_unreachable(clauses: &[ast::MergeClause]) -> SqlResult<()> {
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
