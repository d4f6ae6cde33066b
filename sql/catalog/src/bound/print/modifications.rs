//! Prints the INSERT, UPDATE, DELETE and MERGE statements of a function body.

use super::Printer;
use crate::bound::looks_like_call;
use crate::bound::tree::{
    Action, Assignment, Body, Collation, Conflict, FromItem, MergeClause, Modification, Node,
    Query, Source, Step,
};
use crate::{AttributeNumber, Relation, quote_identifier};

impl<'a> Printer<'a> {
    pub(super) fn modification(&mut self, statement: &'a Modification) -> Option<()> {
        let scope = &statement.scope;
        let (action, details) = statement.action();
        self.paths = details.paths.iter();
        let (target, others, versions) = statement.parts()?;
        let catalog = self.catalog;
        let table = catalog.relation(self.tree.ranges.get(target.range)?.relation)?;
        let (keywords, alias_keyword) = match action {
            Action::Insert { .. } => ("INSERT INTO ", " AS "),
            Action::Update(_) => ("UPDATE ", " "),
            Action::Delete => ("DELETE FROM ", " "),
            Action::Merge(_) => ("MERGE INTO ", " "),
            Action::Detailed(..) => return None,
        };
        self.open(keywords);
        self.push_if(matches!(target.source, Source::Table { only: true, .. }), "ONLY ");
        self.push(&self.relation_name(table.oid)?);
        let alias = self.aliases.range(target.range)?;
        self.push_if(alias != table.name, &format!("{alias_keyword}{}", quote_identifier(&alias)));
        match action {
            Action::Insert { columns, overriding, source, conflict } => {
                self.inserted_columns(table, columns, overriding.as_deref())?;
                self.inserted(source.as_deref())?;
                if let Some(conflict) = conflict {
                    self.conflict(table, conflict, &details.key_collations)?;
                }
            }
            Action::Update(assignments) => {
                self.assignments(table, assignments)?;
                self.range_list("   FROM ", others)?;
            }
            Action::Delete => self.range_list("   USING ", others)?,
            Action::Merge(clauses) => {
                self.range_list("   USING ", others)?;
                self.optional_clause("   ON ", scope.filter.as_ref())?;
                let by_source = clauses.iter().any(|clause| clause.matching.ends_with("SOURCE"));
                self.join(clauses, "", |printer, clause| {
                    printer.clause(&format!("   WHEN {}", clause.matching));
                    printer.push_if(by_source && clause.matching == "NOT MATCHED", " BY TARGET");
                    printer.merge_action(table, clause)
                })?;
            }
            Action::Detailed(..) => return None,
        }
        let filter = scope.filter.as_ref().filter(|_| !matches!(action, Action::Merge(_)));
        self.optional_clause("  WHERE ", filter)?;
        if let Some(cursor) = &details.cursor {
            self.clause("  WHERE CURRENT OF ");
            self.identifier(cursor);
        }
        if !scope.targets.is_empty() {
            self.clause("  RETURNING");
        }
        self.row_versions(versions)?;
        self.targets(scope, &[], false)
    }

    /// Prints `WITH (OLD AS …)` for the rows that do not have their default name.
    fn row_versions(&mut self, versions: &[FromItem]) -> Option<()> {
        let mut renamed = Vec::new();
        for item in versions {
            let is_old = item.source == Source::RowVersion { is_old: true };
            let (word, alias) =
                (if is_old { "old" } else { "new" }, self.aliases.range(item.range)?);
            if alias != word {
                renamed.push(format!("{} AS {}", word.to_uppercase(), quote_identifier(&alias)));
            }
        }
        self.push_if(!renamed.is_empty(), &format!(" WITH ({})", renamed.join(", ")));
        Some(())
    }

    /// Prints the condition and the action of a WHEN clause.
    fn merge_action(&mut self, table: &Relation, clause: &'a MergeClause) -> Option<()> {
        self.optional_clause("    AND ", clause.condition.as_ref())?;
        self.clause("    THEN ");
        match &clause.action {
            None => self.push("DO NOTHING"),
            Some(Action::Delete) => self.push("DELETE"),
            Some(Action::Update(assignments)) => {
                self.push("UPDATE");
                self.assignments(table, assignments)?;
            }
            Some(Action::Insert { columns, overriding, source, .. }) => {
                self.push("INSERT");
                self.inserted_columns(table, columns, overriding.as_deref())?;
                self.inserted(source.as_deref())?;
            }
            Some(Action::Merge(_) | Action::Detailed(..)) => return None,
        }
        Some(())
    }

    /// Prints the next target columns of the statement.
    fn target_columns(&mut self, table: &Relation, numbers: &[AttributeNumber]) -> Option<()> {
        for (position, number) in numbers.iter().enumerate() {
            self.push_if(position > 0, ", ");
            self.identifier(&table.column_by_number(*number)?.name);
            for step in self.paths.next().into_iter().flatten() {
                match step {
                    Step::Field(field) => {
                        let name = quote_identifier(&self.tree.fields.get(*field)?.name);
                        self.push(&format!(".{name}"));
                    }
                    Step::Subscript(subscript) => self.subscript(subscript, false)?,
                }
            }
        }
        Some(())
    }

    fn inserted_columns(
        &mut self,
        table: &Relation,
        columns: &[AttributeNumber],
        overriding: Option<&str>,
    ) -> Option<()> {
        self.push_if(!columns.is_empty(), " ");
        self.parenthesized(!columns.is_empty(), |printer| printer.target_columns(table, columns))?;
        overriding.iter().for_each(|whose| self.push(&format!(" OVERRIDING {whose} VALUE")));
        Some(())
    }

    fn inserted(&mut self, source: Option<&'a Query>) -> Option<()> {
        self.push(if source.is_some() { " " } else { " DEFAULT VALUES" });
        let Some(query) = source else { return Some(()) };
        let rows = match &query.body {
            Body::Values(rows) if !query.has_clauses() => rows,
            _ => return self.query(query, &[], false),
        };
        match rows.len() {
            1 => self.clause("  VALUES "),
            _ => self.push("VALUES "),
        }
        let separator = if rows.len() == 1 { ", " } else { "," };
        self.join(rows, ", ", |printer, row| {
            printer.parenthesized(true, |printer| printer.join(row, separator, Self::unexpanded))
        })
    }

    fn conflict(
        &mut self,
        table: &Relation,
        conflict: &'a Conflict,
        collations: &[Option<Collation>],
    ) -> Option<()> {
        self.push(" ON CONFLICT");
        if let Some(oid) = conflict.constraint {
            self.push(" ON CONSTRAINT ");
            self.identifier(&table.constraints.iter().find(|one| one.oid == oid)?.name);
        }
        let qualifies = std::mem::take(&mut self.level.qualifies_columns);
        self.parenthesized(!conflict.keys.is_empty(), |printer| {
            for (position, key) in conflict.keys.iter().enumerate() {
                printer.push_if(position > 0, ", ");
                let is_bare = matches!(key, Node::Column { .. }) || looks_like_call(key);
                printer.parenthesized(!is_bare, |printer| printer.node(key))?;
                if let Some(Some(collation)) = collations.get(position) {
                    printer.push(&format!(" COLLATE {}", printer.collation_name(collation)?));
                }
            }
            Some(())
        })?;
        self.optional_clause("  WHERE ", conflict.predicate.as_ref())?;
        self.level.qualifies_columns = qualifies;
        self.push(if conflict.assignments.is_empty() { " DO NOTHING" } else { " DO UPDATE" });
        self.assignments(table, &conflict.assignments)?;
        self.optional_clause("  WHERE ", conflict.filter.as_ref())
    }

    fn assignments(&mut self, table: &Relation, assignments: &'a [Assignment]) -> Option<()> {
        self.push_if(!assignments.is_empty(), " SET ");
        self.join(assignments, ", ", |printer, (columns, value)| {
            let is_list = columns.len() > 1;
            printer.parenthesized(is_list, |printer| printer.target_columns(table, columns))?;
            printer.push(" = ");
            printer.node(value)
        })
    }
}
