//! Row-level security: which rows of a table a statement may see, change and make.
//!
//! What a policy lets nobody see is filtered where the table is read, before any condition of the statement that could
//! tell something about it: such a table is *guarded* (see [`Logical::Barrier`]). New versions of rows are checked when
//! they are written, and a row that is refused is an error. The rules which policies apply are those of PostgreSQL's
//! `get_row_security_policies`.

use std::sync::Arc;

use catalog::Relation;
use catalog::bound::Owner;
use catalog::row_security::{Policy, PolicyCommand, ROW};
use types::{Datum, SqlResult, oid, sqlstate};

use super::expressions::constant;
use super::scope::{Boundary, Clause, Level};
use super::{Binder, error};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, system_columns};
use crate::plan::{CheckedRow, PolicyCheck};
use crate::walk;

/// Which condition of policies is meant.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    /// USING.
    Visible,
    /// WITH CHECK, or USING if there is none.
    Written,
}

impl Part {
    fn of(self, policy: &Policy) -> Option<&str> {
        let checked = policy.check.as_ref().filter(|_| self == Part::Written);
        checked.or(policy.using.as_ref()).map(String::as_str)
    }
}

/// A statement that writes rows, and so has them checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writing {
    Insert,
    /// INSERT … ON CONFLICT DO UPDATE.
    Upsert,
    Update,
    Merge,
}

fn concerning(policies: &[Policy], command: PolicyCommand) -> impl Iterator<Item = &Policy> {
    let fits =
        move |policy: &&Policy| policy.command == PolicyCommand::All || policy.command == command;
    policies.iter().filter(fits)
}

impl Binder<'_> {
    /// The policies that the current reader or writer of the table is subject to; `None` if there are none to obey.
    fn policies(&self, relation: &Relation) -> SqlResult<Option<Vec<Policy>>> {
        if self.ignores_policies {
            Ok(None)
        } else {
            self.catalog.policies(relation, self.check_as)
        }
    }

    /// A table that is read, without the rows that the reader may not see.
    pub fn visible(
        &mut self,
        table: Logical,
        relation: &Arc<Relation>,
        first: ColumnId,
    ) -> SqlResult<Logical> {
        let Some(policies) = self.policies(relation)? else { return Ok(table) };
        let terms = self.visible_terms(relation, first, &policies, PolicyCommand::Select)?;
        Ok(guarded(table, terms))
    }

    /// Leaves of a target within `input` the rows that a command may touch (`None`: any), of those that may be seen if the
    /// statement reads the target.
    pub fn touchable(
        &mut self,
        input: &mut Logical,
        (relation, first): (&Arc<Relation>, ColumnId),
        reads: bool,
        command: Option<PolicyCommand>,
    ) -> SqlResult<()> {
        let Some(policies) = self.policies(relation)? else { return Ok(()) };
        let mut terms = Vec::new();
        for command in reads.then_some(PolicyCommand::Select).into_iter().chain(command) {
            for term in self.visible_terms(relation, first, &policies, command)? {
                // A policy for all commands would be asked twice.
                if !terms.iter().any(|known| walk::same(known, &term)) {
                    terms.push(term);
                }
            }
        }
        guard_within(input, first, &mut Some(terms));
        Ok(())
    }

    fn visible_terms(
        &mut self,
        relation: &Arc<Relation>,
        first: ColumnId,
        policies: &[Policy],
        command: PolicyCommand,
    ) -> SqlResult<Vec<Expr>> {
        let checks = self.conditions(relation, first, policies, command, Part::Visible)?;
        let mut terms = Vec::new();
        checks.into_iter().for_each(|(_, condition)| walk::conjuncts(condition, &mut terms));
        Ok(terms)
    }

    /// What must hold of a row for this command: one condition that some permissive policy fulfils, and one for each
    /// restrictive policy, with its name.
    fn conditions(
        &mut self,
        relation: &Arc<Relation>,
        first: ColumnId,
        policies: &[Policy],
        command: PolicyCommand,
        part: Part,
    ) -> SqlResult<Vec<(Option<String>, Expr)>> {
        let mut permitted = Vec::new();
        for policy in concerning(policies, command).filter(|policy| policy.permissive) {
            if let Some(sql) = part.of(policy) {
                permitted.push(self.policy_condition(relation, first, policy, sql)?);
            }
        }
        let is_true = |expr: &Expr| matches!(expr, Expr::Constant { value: Datum::Bool(true), .. });
        let mut found = match permitted.len() {
            // Nothing is permitted that no policy permits.
            0 => return Ok(vec![(None, constant(Datum::Bool(false), oid::BOOL))]),
            _ if permitted.iter().any(is_true) => Vec::new(),
            1 => permitted.into_iter().map(|only| (None, only)).collect(),
            _ => vec![(None, Expr::Or(permitted))],
        };
        for policy in concerning(policies, command).filter(|policy| !policy.permissive) {
            if let Some(sql) = part.of(policy) {
                let condition = self.policy_condition(relation, first, policy, sql)?;
                found.push((Some(policy.name.clone()), condition));
            }
        }
        Ok(found)
    }

    /// A policy's condition over the table's row that begins at column `first`.
    fn policy_condition(
        &mut self,
        relation: &Arc<Relation>,
        first: ColumnId,
        policy: &Policy,
        sql: &str,
    ) -> SqlResult<Expr> {
        if policy.has_subqueries && self.expanding.contains(&relation.oid) {
            return Err(error(
                sqlstate::INVALID_OBJECT_DEFINITION,
                format!("infinite recursion detected in policy for relation \"{}\"", relation.name),
                0,
            ));
        }
        let parsed = catalog::bound::expression(
            self.catalog.catalog_snapshot(),
            Owner::Relation(relation),
            sql,
        )?;
        let item = self.row_item(relation, first, ROW.to_owned())?;
        let mut level = Level::new(Boundary::Open);
        level.columns.clone_from(&item.columns);
        level.items.push(item);
        let levels = std::mem::replace(&mut self.levels, vec![level]);
        let ctes = std::mem::take(&mut self.ctes);
        let variables = std::mem::take(&mut self.variables);
        let aggregate_levels = std::mem::take(&mut self.aggregate_levels);
        // Whoever is subject to a policy need not be allowed to read the columns that it looks at.
        let own = first..system_columns(first, relation.columns.len()).end;
        let policy_row = self.policy_row.replace(own);
        self.expanding.push(relation.oid);
        let bound = self.nested(|binder| {
            let bound = binder.in_clause(Clause::Where, |binder| {
                binder.stored_text(|binder| binder.expr(&parsed))
            })?;
            binder.boolean(bound, "POLICY", 0)
        });
        self.expanding.pop();
        self.policy_row = policy_row;
        self.aggregate_levels = aggregate_levels;
        self.variables = variables;
        self.ctes = ctes;
        self.levels = levels;
        bound.map_err(|mut failure| {
            // Its positions are in another text.
            failure.fields_mut().location = None;
            failure
        })
    }

    /// What must hold of rows that the statement writes or changes, over columns from `first` on.
    pub fn policy_checks(
        &mut self,
        relation: &Arc<Relation>,
        first: ColumnId,
        reads: bool,
        writing: Writing,
    ) -> SqlResult<Vec<PolicyCheck>> {
        use CheckedRow::{Conflicting, Inserted, MergeDeleted, MergeUpdated, Updated};
        use Part::{Visible, Written};
        use PolicyCommand::{Delete, Insert, Select, Update};
        let Some(policies) = self.policies(relation)? else { return Ok(Vec::new()) };
        // What is written must be visible to those who look at it; this comes with `reads` only.
        let wanted: &[(CheckedRow, PolicyCommand, Part)] = match writing {
            Writing::Insert => &[(Inserted, Insert, Written), (Inserted, Select, Visible)],
            Writing::Upsert => &[
                (Inserted, Insert, Written),
                (Inserted, Select, Visible),
                (Conflicting, Update, Visible),
                (Conflicting, Select, Visible),
                (Updated, Update, Written),
                (Updated, Select, Visible),
            ],
            Writing::Update => &[(Updated, Update, Written), (Updated, Select, Visible)],
            Writing::Merge => &[
                (MergeUpdated, Update, Visible),
                (Updated, Update, Written),
                (Updated, Select, Visible),
                (MergeDeleted, Delete, Visible),
                (Inserted, Insert, Written),
            ],
        };
        let mut checks = Vec::new();
        for (row, command, part) in wanted {
            if *command == Select && !reads {
                continue;
            }
            let found = self.conditions(relation, first, &policies, *command, *part)?;
            checks.extend(found.into_iter().map(|(policy, mut condition)| {
                of_one_row(&mut condition, relation, first);
                PolicyCheck { row: *row, policy, condition }
            }));
        }
        Ok(checks)
    }
}

/// A row that is written has no place yet, but its table is known.
pub(super) fn of_one_row(condition: &mut Expr, relation: &Relation, first: ColumnId) {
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

/// The rows for which the terms hold; nothing that tells of others is evaluated before.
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

/// Guards the table whose columns begin at `first`.
fn guard_within(node: &mut Logical, first: ColumnId, terms: &mut Option<Vec<Expr>>) {
    let is_wanted = match node {
        Logical::Table(table) => table.first == first,
        // All partitions are guarded as the one table that was named.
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
