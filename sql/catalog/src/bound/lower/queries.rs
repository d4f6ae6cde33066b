//! Converts bound queries back to syntax: WITH, SELECT, VALUES, set operations and the clauses
//! after them.

use syntax::ast::{self, GroupItem, QueryBody};

use super::{Lowering, NOWHERE, implicit_row, object_name};
use crate::bound::tree::{Body, Cte, Grouping, Lock, Node, Query, Select, Value};

impl Lowering<'_> {
    pub(super) fn statement(&mut self, query: &Query) -> Option<ast::Statement> {
        let Body::Modification(statement) = &query.body else {
            return Some(ast::Statement::Query(Box::new(self.query(query)?)));
        };
        self.in_level(query, |lowering, with| lowering.modification(statement, with))
    }

    pub(super) fn query(&mut self, query: &Query) -> Option<ast::Query> {
        if let Body::Parenthesized(inner) = &query.body
            && !query.has_clauses()
        {
            limits::check();
            return self.query(inner);
        }
        self.in_level(query, |lowering, with| {
            Some(ast::Query {
                with,
                body: lowering.body(&query.body)?,
                order_by: lowering.sort_keys(&query.order_by)?,
                offset: lowering.optional_node(query.offset.as_ref())?,
                limit: lowering.optional(query.limit.as_ref(), |lowering, count| {
                    lowering.limit(count, query.with_ties)
                })?,
                locking: lowering.locks(&query.locks)?,
                location: NOWHERE,
            })
        })
    }

    /// Brings the FROM items of `query` into scope, converts its WITH clause to syntax, and calls
    /// `lower` with that clause.
    fn in_level<T>(
        &mut self,
        query: &Query,
        lower: impl FnOnce(&mut Self, Option<ast::With>) -> Option<T>,
    ) -> Option<T> {
        limits::check();
        let (outer, select) = (self.level, query.select());
        let scope = self.aliases.enter(query)?;
        self.level.qualifies_columns = true;
        self.level.has_ranges |= select.is_some_and(|select| !select.from.is_empty());
        let tables = self.each(&query.ctes, Self::cte)?;
        let with = ast::With { recursive: query.recursive, tables, location: NOWHERE };
        let lowered = lower(self, (!query.ctes.is_empty()).then_some(with))?;
        self.aliases.leave(scope);
        self.level = outer;
        Some(lowered)
    }

    fn cte(&mut self, cte: &Cte) -> Option<ast::CommonTable> {
        let search = cte.search.as_ref().map(|search| ast::SearchClause {
            breadth_first: search.breadth_first,
            columns: search.columns.clone(),
            sequence_column: search.sequence.clone(),
            location: NOWHERE,
        });
        let cycle = self.optional(cte.cycle.as_ref(), |lowering, cycle| {
            let mark_values = lowering.optional(cycle.values.as_ref(), |lowering, values| {
                Some((lowering.node(&values.0)?, lowering.node(&values.1)?))
            })?;
            Some(ast::CycleClause {
                columns: cycle.columns.clone(),
                mark_column: cycle.mark.clone(),
                mark_values,
                path_column: cycle.path.clone(),
                location: NOWHERE,
            })
        })?;
        Some(ast::CommonTable {
            name: cte.name.clone(),
            columns: cte.columns.clone(),
            materialized: cte.materialized,
            statement: Box::new(self.statement(&cte.query)?),
            search,
            cycle,
            location: NOWHERE,
        })
    }

    fn body(&mut self, body: &Body) -> Option<QueryBody> {
        match body {
            Body::Select(select) => Some(QueryBody::Select(Box::new(self.select(select)?))),
            Body::Values(rows) => {
                let rows = self.each(rows, |lowering, row| lowering.nodes(row))?;
                Some(QueryBody::Values { rows, location: NOWHERE })
            }
            Body::SetOperation { first, rest } => self.set_operation(first, rest),
            Body::Parenthesized(inner) => self.set_operand(inner),
            Body::Modification(_) => None,
        }
    }

    fn set_operation(&mut self, first: &Query, rest: &[(String, Query)]) -> Option<QueryBody> {
        let mut left = self.set_operand(first)?;
        for (keywords, operand) in rest {
            let without_all = keywords.strip_suffix(" ALL");
            let operator = match without_all.unwrap_or(keywords) {
                "UNION" => ast::SetOperator::Union,
                "INTERSECT" => ast::SetOperator::Intersect,
                "EXCEPT" => ast::SetOperator::Except,
                _ => return None,
            };
            let (all, right) = (without_all.is_some(), self.set_operand(operand)?);
            let operation = ast::SetOperation { operator, all, left, right, location: NOWHERE };
            left = QueryBody::SetOperation(Box::new(operation));
        }
        Some(left)
    }

    /// Converts an operand of a set operation back to syntax. As in the parser, an operand without
    /// WITH, ORDER BY, LIMIT, OFFSET or locking clauses is reduced to its body.
    fn set_operand(&mut self, operand: &Query) -> Option<QueryBody> {
        let query = self.query(operand)?;
        let is_bare = query.with.is_none()
            && query.order_by.is_empty()
            && query.limit.is_none()
            && query.offset.is_none()
            && query.locking.is_empty();
        Some(if is_bare { query.body } else { QueryBody::Nested(Box::new(query)) })
    }

    fn select(&mut self, select: &Select) -> Option<ast::Select> {
        let distinct = match select.distinct.as_deref() {
            None => ast::Distinct::All,
            Some([]) => ast::Distinct::Distinct,
            Some(keys) => ast::Distinct::On(self.each(keys, Self::key)?),
        };
        Some(ast::Select {
            distinct,
            items: self.targets(select)?,
            into: None,
            from: self.each(&select.from, Self::range_item)?,
            as_of: None,
            filter: self.optional_node(select.filter.as_ref())?,
            group_by: self.each(&select.group_by, Self::grouping)?,
            group_distinct: select.group_distinct,
            having: self.optional_node(select.having.as_ref())?,
            windows: self.each(&select.windows, |lowering, (name, window)| {
                Some(ast::NamedWindow { name: name.clone(), definition: lowering.window(window)? })
            })?,
            location: NOWHERE,
        })
    }

    /// Converts the select list back to syntax. The binder distinguishes the items by their
    /// `location`, so each item gets its index in the list as its location.
    pub(super) fn targets(&mut self, select: &Select) -> Option<Vec<ast::SelectItem>> {
        self.each(select.targets.iter().zip(0..), |lowering, ((name, node), location)| {
            let is_implied = lowering.aliases.column_name(node).as_ref() == Some(name);
            let alias = (!is_implied).then(|| name.clone());
            Some(ast::SelectItem { expr: lowering.node(node)?, alias, location })
        })
    }

    fn grouping(&mut self, grouping: &Grouping) -> Option<GroupItem> {
        limits::check();
        let location = NOWHERE;
        let key_list = |lowering: &mut Self, member: &Grouping| match member {
            Grouping::Keys(keys) => implicit_row(lowering.each(keys, Self::key)?),
            Grouping::Rollup(_) | Grouping::Cube(_) | Grouping::Sets(_) => None,
        };
        Some(match grouping {
            Grouping::Keys(keys) if keys.is_empty() => GroupItem::Empty { location },
            Grouping::Keys(_) => GroupItem::Expr(key_list(self, grouping)?),
            Grouping::Rollup(members) => {
                GroupItem::Rollup { items: self.each(members, key_list)?, location }
            }
            Grouping::Cube(members) => {
                GroupItem::Cube { items: self.each(members, key_list)?, location }
            }
            Grouping::Sets(members) => {
                GroupItem::GroupingSets { sets: self.each(members, Self::grouping)?, location }
            }
        })
    }

    fn limit(&mut self, count: &Node, with_ties: bool) -> Option<ast::Limit> {
        let is_all = !with_ties && matches!(count, Node::Constant { value: Value::Null, .. });
        Some(ast::Limit { count: self.optional_node((!is_all).then_some(count))?, with_ties })
    }

    /// Converts locking clauses such as FOR UPDATE to syntax, with one clause for each FROM item
    /// that is locked.
    fn locks(&self, locks: &[Lock]) -> Option<Vec<ast::LockingClause>> {
        let mut clauses = Vec::new();
        for lock in locks {
            let strength = match lock.strength.as_str() {
                "KEY SHARE" => ast::LockStrength::KeyShare,
                "SHARE" => ast::LockStrength::Share,
                "NO KEY UPDATE" => ast::LockStrength::NoKeyUpdate,
                "UPDATE" => ast::LockStrength::Update,
                _ => return None,
            };
            let wait = match lock.wait.as_deref() {
                None => ast::LockWait::Block,
                Some("SKIP LOCKED") => ast::LockWait::SkipLocked,
                Some("NOWAIT") => ast::LockWait::NoWait,
                Some(_) => return None,
            };
            let clause = |of| ast::LockingClause { strength, of, wait, location: NOWHERE };
            if lock.ranges.is_empty() {
                clauses.push(clause(Vec::new()));
            }
            for range in &lock.ranges {
                clauses.push(clause(vec![object_name(vec![self.aliases.range(*range)?])]));
            }
        }
        Some(clauses)
    }
}
