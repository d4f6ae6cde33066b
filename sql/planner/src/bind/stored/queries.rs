//! Builds queries. Syntax nodes are taken apart field by field, so that a new clause cannot be dropped unnoticed.

use catalog::bound::tree::{Body, Cte, Cycle, Grouping, Lock, Node, Query, Search, Select, Value};
use syntax::ast;
use types::{Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::calls::sort_key;
use super::constants::constant;
use super::{Builder, unstorable};

/// The names and types of a query's columns.
type Outputs = Vec<(String, Oid)>;

impl Builder<'_> {
    pub(super) fn query(&mut self, query: &ast::Query) -> SqlResult<(Query, Outputs)> {
        let (mut query, mut outputs) = self.unsettled(query)?;
        for (position, output) in outputs.iter_mut().enumerate() {
            if output.1 == oid::UNKNOWN {
                output.1 = oid::TEXT;
                self.type_literals(&mut query, position, oid::TEXT)?;
            }
        }
        Ok((query, outputs))
    }

    /// Gives the untyped literals in one output column their type.
    pub(super) fn type_literals(
        &mut self,
        query: &mut Query,
        position: usize,
        to: Oid,
    ) -> SqlResult<()> {
        limits::check();
        match &mut query.body {
            Body::Select(select) => {
                if let Some((_, node)) = select.targets.get_mut(position)
                    && let Node::Constant { ty, value } = node
                {
                    *node = self.coerce(constant(SqlType::new(ty.oid), value.clone()), to)?;
                }
                Ok(())
            }
            Body::SetOperation { first, rest } => {
                self.type_literals(first, position, to)?;
                rest.iter_mut().try_for_each(|(_, query)| self.type_literals(query, position, to))
            }
            Body::Parenthesized(inner) => self.type_literals(inner, position, to),
            Body::Values(_) | Body::Modification(_) => Ok(()),
        }
    }

    /// Literals in the select list stay untyped.
    pub(super) fn unsettled(&mut self, query: &ast::Query) -> SqlResult<(Query, Outputs)> {
        let ast::Query { with, body, order_by, limit, offset, locking, location: _ } = query;
        let ctes = self.each(with.iter().flat_map(|with| &with.tables), Self::cte)?;
        let (inner, outputs) = self.body(body)?;
        let mut built = Query {
            recursive: with.as_ref().is_some_and(|with| with.recursive),
            ctes,
            order_by: self.each(order_by, |builder, item| {
                Ok(sort_key(builder.key(&item.expr, &outputs)?, item))
            })?,
            offset: self.optional(offset.as_ref(), oid::INT8)?,
            limit: match limit.as_ref().map(|limit| &limit.count) {
                Some(None) => Some(constant(SqlType::new(oid::INT8), Value::Null).node),
                count => self.optional(count.and_then(Option::as_ref), oid::INT8)?,
            },
            with_ties: limit.as_ref().is_some_and(|limit| limit.with_ties),
            locks: self.each(locking, |builder, clause| builder.lock(clause, &inner.body))?,
            body: Body::Values(Vec::new()),
        };
        match (built.has_clauses(), inner.has_clauses()) {
            (false, _) => built = inner,
            (true, false) => built.body = inner.body,
            (true, true) => built.body = Body::Parenthesized(Box::new(inner)),
        }
        // PostgreSQL lists the keys of DISTINCT ON in sort order.
        if let Body::Select(select) = &mut built.body
            && let Some(keys) = &mut select.distinct
        {
            keys.sort_by_cached_key(|key| {
                built.order_by.iter().take_while(|one| one.key != *key).count()
            });
        }
        Ok((built, outputs))
    }

    fn body(&mut self, body: &ast::QueryBody) -> SqlResult<(Query, Outputs)> {
        limits::check();
        match body {
            ast::QueryBody::Select(select) => self.select(select),
            ast::QueryBody::Values { rows, .. } => self.values(rows),
            ast::QueryBody::SetOperation(operation) => self.set_operation(operation),
            ast::QueryBody::Nested(query) => self.unsettled(query),
        }
    }

    pub(super) fn cte(&mut self, table: &ast::CommonTable) -> SqlResult<Cte> {
        let ast::CommonTable { name, columns, materialized, statement, search, cycle, location: _ } =
            table;
        let ast::Statement::Query(query) = &**statement else {
            let message = "views must not contain data-modifying statements in WITH";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        };
        let mut cycle = self.each(cycle, |builder, cycle| {
            let mut values = builder.each(&cycle.mark_values, |builder, (marked, unmarked)| {
                let (marked, unmarked) = (builder.expr(marked)?, builder.expr(unmarked)?);
                let ty = builder.common_type(&[marked.ty.oid, unmarked.ty.oid], "CYCLE")?;
                Ok((builder.coerce(marked, ty)?, builder.coerce(unmarked, ty)?))
            })?;
            let (mark, path) = (cycle.mark_column.clone(), cycle.path_column.clone());
            Ok(Cycle { columns: cycle.columns.clone(), mark, values: values.pop(), path })
        })?;
        Ok(Cte {
            name: name.clone(),
            columns: columns.clone(),
            materialized: *materialized,
            query: self.query(query)?.0,
            search: search.as_ref().map(|search| Search {
                breadth_first: search.breadth_first,
                columns: search.columns.clone(),
                sequence: search.sequence_column.clone(),
            }),
            cycle: cycle.pop(),
        })
    }

    fn common_type(&self, types: &[Oid], construct: &str) -> SqlResult<Oid> {
        Ok(functions::common_type(self.context.catalog, types, construct)?)
    }

    fn set_operation(&mut self, mut operation: &ast::SetOperation) -> SqlResult<(Query, Outputs)> {
        let mut chain = vec![operation];
        while let ast::QueryBody::SetOperation(left) = &operation.left {
            operation = left;
            chain.push(operation);
        }
        let (first, mut outputs) = self.body(&operation.left)?;
        let mut whole = Query::new(Body::SetOperation { first: Box::new(first), rest: Vec::new() });
        let is_append =
            |step: &ast::SetOperation| step.all && step.operator == ast::SetOperator::Union;
        while let Some(operation) = chain.pop() {
            // The binder finds one type for all operands of a UNION ALL chain.
            let may_stay_untyped =
                is_append(operation) && chain.last().copied().is_some_and(is_append);
            let keyword = match operation.operator {
                ast::SetOperator::Union => "UNION",
                ast::SetOperator::Intersect => "INTERSECT",
                ast::SetOperator::Except => "EXCEPT",
            };
            let (mut operand, columns) = self.body(&operation.right)?;
            for (position, ((_, left), (_, right))) in outputs.iter_mut().zip(columns).enumerate() {
                if *left != right || right == oid::UNKNOWN && !may_stay_untyped {
                    let common = self.common_type(&[*left, right], keyword)?;
                    for (query, ty) in [(&mut whole, *left), (&mut operand, right)] {
                        if ty == oid::UNKNOWN {
                            self.type_literals(query, position, common)?;
                        }
                    }
                    *left = common;
                }
            }
            if let Body::SetOperation { rest, .. } = &mut whole.body {
                rest.push((
                    format!("{keyword}{}", if operation.all { " ALL" } else { "" }),
                    operand,
                ));
            }
        }
        Ok((whole, outputs))
    }

    fn values(&mut self, rows: &[Vec<ast::Expr>]) -> SqlResult<(Query, Outputs)> {
        let rows = self.each(rows, |builder, row| builder.row(row))?;
        let outputs = self.each(0..rows.first().map_or(0, Vec::len), |builder, position| {
            let types: Vec<Oid> =
                rows.iter().filter_map(|row| Some(row.get(position)?.ty.oid)).collect();
            Ok((format!("column{}", position + 1), builder.common_type(&types, "VALUES")?))
        })?;
        let rows = self.each(rows, |builder, row| {
            builder.each(row.into_iter().zip(&outputs), |builder, (value, output)| {
                builder.assigned(value, SqlType::new(output.1))
            })
        })?;
        Ok((Query::new(Body::Values(rows)), outputs))
    }

    fn select(&mut self, select: &ast::Select) -> SqlResult<(Query, Outputs)> {
        let ast::Select {
            distinct,
            items,
            into,
            from,
            as_of,
            filter,
            group_by,
            group_distinct,
            having,
            windows,
            location: _,
        } = select;
        if into.is_some() || as_of.is_some() {
            return Err(unstorable("INTO or AS OF SYSTEM TIME"));
        }
        let outer_calls = self.called.len();
        let first_range = self.ranges.len();
        let from = self.each(from, |builder, item| builder.item(item, first_range))?;
        self.called.truncate(outer_calls);
        let (mut targets, mut outputs) = (Vec::new(), Vec::new());
        for item in items {
            let is_star = match &item.expr {
                ast::Expr::ColumnRef(reference) => reference.star,
                ast::Expr::Indirection(path) => {
                    matches!(path.steps[..], [ast::IndirectionStep::Star { .. }])
                }
                _ => false,
            };
            for (name, value) in self.expanded(&item.expr)? {
                let name = item.alias.clone().filter(|_| !is_star).unwrap_or(name);
                outputs.push((name.clone(), value.ty.oid));
                targets.push((name, value.node));
            }
        }
        let select = Select {
            distinct: match distinct {
                ast::Distinct::All => None,
                ast::Distinct::Distinct => Some(Vec::new()),
                ast::Distinct::On(keys) => {
                    Some(self.each(keys, |builder, key| builder.key(key, &outputs))?)
                }
            },
            targets,
            from,
            filter: self.optional(filter.as_ref(), oid::BOOL)?,
            group_distinct: *group_distinct,
            group_by: self.group_by(group_by, &outputs)?,
            having: self.optional(having.as_ref(), oid::BOOL)?,
            windows: self.each(windows, |builder, window| {
                Ok((window.name.clone(), builder.window(&window.definition)?))
            })?,
        };
        // The outermost query is finished last.
        self.properties.selects_across_rows =
            self.called.drain(outer_calls..).any(|kind| kind != functions::FunctionKind::Scalar);
        Ok((Query::new(Body::Select(Box::new(select))), outputs))
    }

    /// A sort or grouping key. If the binder did not bind it as an expression, it names or numbers an output.
    fn key(&mut self, key: &ast::Expr, outputs: &Outputs) -> SqlResult<Node> {
        let position = match key {
            ast::Expr::Literal(ast::Literal {
                value: ast::LiteralValue::Integer(number), ..
            }) => usize::try_from(number - 1).ok(),
            ast::Expr::ColumnRef(reference) if self.notes.of(key).is_none() => {
                outputs.iter().position(|output| reference.fields == [output.0.as_str()])
            }
            _ => None,
        };
        match position {
            Some(position) => Ok(Node::Output(position)),
            None => Ok(self.settled(key)?.node),
        }
    }

    fn group_by(
        &mut self,
        items: &[ast::GroupItem],
        outputs: &Outputs,
    ) -> SqlResult<Vec<Grouping>> {
        let mut groupings = Vec::new();
        for item in items {
            match self.grouping(item, outputs)? {
                Grouping::Keys(keys) if keys.len() > 1 => {
                    groupings.extend(keys.into_iter().map(|key| Grouping::Keys(vec![key])));
                }
                grouping => groupings.push(grouping),
            }
        }
        Ok(groupings)
    }

    fn grouping(&mut self, item: &ast::GroupItem, outputs: &Outputs) -> SqlResult<Grouping> {
        limits::check();
        let set =
            |builder: &mut Self, key: &ast::Expr| builder.keys(key, outputs).map(Grouping::Keys);
        match item {
            ast::GroupItem::Expr(key) => set(self, key),
            ast::GroupItem::Empty { .. } => Ok(Grouping::Keys(Vec::new())),
            ast::GroupItem::Rollup { items, .. } => self.each(items, set).map(Grouping::Rollup),
            ast::GroupItem::Cube { items, .. } => self.each(items, set).map(Grouping::Cube),
            ast::GroupItem::GroupingSets { sets, .. } => {
                self.each(sets, |builder, set| builder.grouping(set, outputs)).map(Grouping::Sets)
            }
        }
    }

    fn keys(&mut self, key: &ast::Expr, outputs: &Outputs) -> SqlResult<Vec<Node>> {
        limits::check();
        match key {
            ast::Expr::Row { fields, explicit: false, .. } => {
                Ok(self.each(fields, |builder, key| builder.keys(key, outputs))?.concat())
            }
            key => Ok(vec![self.key(key, outputs)?]),
        }
    }

    fn lock(&mut self, clause: &ast::LockingClause, body: &Body) -> SqlResult<Lock> {
        let items = match body {
            Body::Select(select) => select.items(),
            Body::Values(_)
            | Body::SetOperation { .. }
            | Body::Parenthesized(_)
            | Body::Modification(_) => Vec::new(),
        };
        let ranges = self.each(&clause.of, |builder, name| {
            let found = items.iter().map(|item| item.range).find(|range| {
                let range = &builder.ranges[*range];
                let table =
                    builder.context.catalog.relation(range.relation).map(|table| &table.name);
                range.alias.as_ref().or(table).is_some_and(|known| known == name.name())
            });
            found.ok_or_else(|| unstorable("a locking clause outside the parentheses of its query"))
        })?;
        let strength = match clause.strength {
            ast::LockStrength::KeyShare => "KEY SHARE",
            ast::LockStrength::Share => "SHARE",
            ast::LockStrength::NoKeyUpdate => "NO KEY UPDATE",
            ast::LockStrength::Update => "UPDATE",
        };
        let wait = match clause.wait {
            ast::LockWait::Block => None,
            ast::LockWait::SkipLocked => Some("SKIP LOCKED".to_owned()),
            ast::LockWait::NoWait => Some("NOWAIT".to_owned()),
        };
        Ok(Lock { strength: strength.to_owned(), ranges, wait })
    }
}
