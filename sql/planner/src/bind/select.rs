//! SELECT and the clauses around any query.

use syntax::ast;
use types::{SqlResult, oid, sqlstate};

use super::expressions::location_of;
use super::output::{Postponed, with_sets};
use super::row_locks::{RowLock, RowLocks};
use super::scope::{Boundary, Clause, Level, ScopeColumn};
use super::window::stack_windows;
use super::{Binder, error, unsupported};
use crate::expression::{Expr, SortKey};
use crate::logical::{ColumnId, Limit, Logical, Output};
use crate::walk;

/// A query with the columns it gives.
pub struct BoundQuery {
    pub input: Logical,
    pub outputs: Vec<Output>,
}

/// An item of the select list.
pub struct Target {
    pub name: String,
    pub expr: Expr,
    pub location: u32,
    /// The SQL of an item with a subquery, if the query has GROUP BY or DISTINCT, which may repeat it.
    text: Option<String>,
}

/// Entries of one select list, as in PostgreSQL.
const MAXIMUM_TARGETS: usize = 1_664;

impl Binder<'_> {
    /// Binds a query. With `keep_unknown`, literals in the select list may stay without type: the caller gives them one.
    pub fn query(&mut self, query: &ast::Query, keep_unknown: bool) -> SqlResult<BoundQuery> {
        self.query_with(query, keep_unknown, RowLocks::new(query.locking.clone(), None))
    }

    /// Binds a view or a subquery in FROM, which the outer query may lock.
    pub(super) fn item_query(
        &mut self,
        query: &ast::Query,
        lock: Option<RowLock>,
    ) -> SqlResult<BoundQuery> {
        self.query_with(query, false, RowLocks::new(query.locking.clone(), lock))
    }

    fn query_with(
        &mut self,
        query: &ast::Query,
        keep_unknown: bool,
        locks: RowLocks,
    ) -> SqlResult<BoundQuery> {
        let first_cte = self.ctes.len();
        self.with_ctes(query.with.as_ref(), |binder| {
            let outer = binder.levels.len();
            binder.levels.push(Level::new(Boundary::Open));
            let bound = binder.with_row_locks(locks, |binder| {
                binder.nested(|binder| binder.query_inner(query, keep_unknown))
            });
            binder.levels.truncate(outer);
            bound.map(|mut bound| {
                binder.add_buffers(&mut bound.input, first_cte);
                bound
            })
        })
    }

    fn query_inner(&mut self, query: &ast::Query, keep_unknown: bool) -> SqlResult<BoundQuery> {
        let mut bound = match &query.body {
            ast::QueryBody::Select(select) => return self.select(select, query, keep_unknown),
            ast::QueryBody::Values { rows, location } => {
                self.row_locks.check_values()?;
                self.values(rows, *location)?
            }
            ast::QueryBody::Nested(inner) => {
                self.query_with(inner, keep_unknown, self.row_locks.for_parenthesized(inner))?
            }
            ast::QueryBody::SetOperation(operation) => {
                self.row_locks.check_set_operation()?;
                self.set_operation(operation, keep_unknown)?
            }
        };
        let is_set = matches!(query.body, ast::QueryBody::SetOperation(_));
        let columns: Vec<ScopeColumn> = bound
            .outputs
            .iter()
            .map(|output| ScopeColumn {
                name: output.name.clone(),
                expr: self.columns.column(output.id),
            })
            .collect();
        let targets: Vec<Target> = columns
            .iter()
            .map(|column| Target {
                name: column.name.clone(),
                expr: column.expr.clone(),
                location: query.location,
                text: None,
            })
            .collect();
        self.level().columns = columns;
        let mut keys = Vec::with_capacity(query.order_by.len());
        for item in &query.order_by {
            let (expression, _) = self.order_expression(item, &targets)?;
            if is_set && !matches!(expression, Expr::Column { .. }) {
                return Err(unsupported(
                    "invalid UNION/INTERSECT/EXCEPT ORDER BY clause",
                    location_of(&item.expr),
                )
                .detail("Only result column names can be used, not expressions or functions.")
                .hint(
                    "Add the expression/function to every SELECT, or move the UNION into a FROM \
                     clause.",
                ));
            }
            keys.push(self.sort_key(expression, item)?);
        }
        bound.input = self.limited(bound.input, keys, Postponed::default(), query)?;
        Ok(bound)
    }

    /// ORDER BY, row locks, LIMIT and OFFSET on top.
    fn limited(
        &mut self,
        input: Logical,
        keys: Vec<SortKey>,
        mut postponed: Postponed,
        query: &ast::Query,
    ) -> SqlResult<Logical> {
        let mut input = input;
        let keys = self.ordered_keys(keys)?;
        if !keys.is_empty() {
            input = Logical::Sort { input: Box::new(input), keys: keys.clone() };
        }
        let input = self.row_locks.apply(input, query);
        let (count, with_ties) = match &query.limit {
            Some(limit) => (limit.count.as_ref(), limit.with_ties),
            None => (None, false),
        };
        let limit = match count {
            Some(count) => self.row_count(count, Clause::Limit)?,
            None => None,
        };
        let offset = match &query.offset {
            Some(offset) => self.row_count(offset, Clause::Offset)?,
            None => None,
        };
        if with_ties && keys.is_empty() {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "WITH TIES cannot be specified without ORDER BY clause",
                query.location,
            ));
        }
        if with_ties && count.is_some() && limit.is_none() {
            let message = "row count cannot be null in FETCH FIRST ... WITH TIES clause";
            return Err(error(sqlstate::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, message, 0));
        }
        if limit.is_none() && offset.is_none() {
            return Ok(postponed.over(input));
        }
        // Rows that OFFSET skips are computed too. Without it the sort and the limit stay together, as a top-N sort.
        let input = if offset.is_some() || postponed.has_sets() {
            std::mem::take(&mut postponed).over(input)
        } else {
            input
        };
        let limit = Limit { input, limit, offset, with_ties: with_ties.then_some(keys) };
        Ok(postponed.over(Logical::Limit(Box::new(limit))))
    }

    fn select(
        &mut self,
        select: &ast::Select,
        query: &ast::Query,
        keep_unknown: bool,
    ) -> SqlResult<BoundQuery> {
        if let Some(as_of) = &select.as_of
            && self.as_of != Some(location_of(as_of))
        {
            return Err(unsupported(
                "AS OF SYSTEM TIME is only supported at the top of a statement",
                location_of(as_of),
            ));
        }
        let mut input = self.from_list(&select.from)?;
        if let Some(filter) = &select.filter {
            let condition = self.condition(filter, Clause::Where, "WHERE")?;
            input = input.filtered(condition);
        }
        self.name_windows(&select.windows)?;
        let mut targets = self.targets(&select.items, keep_unknown)?;
        if !select.group_by.is_empty() || select.distinct != ast::Distinct::All {
            for target in targets.iter_mut().filter(|target| walk::has_subplan(&target.expr)) {
                let item = select.items.iter().find(|item| item.location == target.location);
                target.text = item.map(|item| item.expr.to_string());
            }
        }
        let mut groups = self.group_by(select, &mut targets)?;
        let mut having = match &select.having {
            Some(having) => self.condition(having, Clause::Having, "HAVING")?,
            None => Vec::new(),
        };
        let mut order = Vec::with_capacity(query.order_by.len());
        // For each key of ORDER BY, then of DISTINCT ON: the target that it names.
        let mut key_targets = Vec::new();
        for item in &query.order_by {
            let (expression, target) = self.order_expression(item, &targets)?;
            key_targets
                .push(target.filter(|_| !matches!(item.direction, ast::SortDirection::Using(_))));
            order.push(self.sort_key(expression, item)?);
        }
        let mut distinct_on = Vec::new();
        if let ast::Distinct::On(list) = &select.distinct {
            for item in list {
                let (expression, target) =
                    self.sort_target(item, &targets, "SELECT DISTINCT ON", Clause::DistinctOn)?;
                key_targets.push(target);
                distinct_on.push(self.settle(expression, location_of(item))?);
            }
        }
        let level = self.level();
        let grouped = !select.group_by.is_empty()
            || select.having.is_some()
            || !level.aggregates.is_empty()
            || !level.groupings.is_empty();
        let windowed = !level.windows.is_empty();
        let has_sets = !level.sets.is_empty();
        self.check_locking(select, grouped, windowed, has_sets)?;
        if grouped {
            // Sets that rows are grouped by are made before.
            let (grouping, others): (Vec<_>, Vec<_>) =
                std::mem::take(&mut self.level().sets).into_iter().partition(|(id, _)| {
                    let id = *id;
                    groups.keys.iter().any(|key| !walk::all_columns(&key.1, &|used| used != id))
                });
            input = with_sets(input, grouping);
            self.level().sets = others;
            let mut windows = std::mem::take(&mut self.level().windows);
            let mut sets = std::mem::take(&mut self.level().sets);
            let mut all: Vec<&mut Expr> = Vec::new();
            all.extend(targets.iter_mut().map(|target| &mut target.expr));
            all.extend(having.iter_mut());
            all.extend(order.iter_mut().map(|key| &mut key.expression));
            all.extend(distinct_on.iter_mut());
            for window in &mut windows {
                all.extend(window.partition.iter_mut());
                all.extend(window.order.iter_mut().map(|key| &mut key.expression));
                all.extend(window.call.arguments.iter_mut());
                all.extend(window.call.filter.iter_mut());
            }
            for (_, call) in &mut sets {
                all.extend(call.arguments.iter_mut());
            }
            input = self.aggregated(input, &mut groups, all)?;
            let level = self.level();
            level.windows = windows;
            level.sets = sets;
        }
        input = input.filtered(having);
        let mut windows = std::mem::take(&mut self.level().windows);
        input = self.window_keys(input, &mut windows);
        input = stack_windows(input, windows);
        let locations: Vec<u32> = targets.iter().map(|target| target.location).collect();
        let (outputs, mut items) = self.output_columns(&input, targets);
        let visible = items.len();
        let mut key_ids = Vec::new();
        let keys = order.iter_mut().map(|key| &mut key.expression).chain(&mut distinct_on);
        for (key, target) in keys.zip(key_targets) {
            *key = match target {
                Some(target) if !matches!(key, Expr::Column { .. }) => {
                    self.columns.column(outputs[target].id)
                }
                _ => self.key_column(key, &mut items),
            };
            walk::columns(key, &mut |id| key_ids.push(id));
        }
        let hidden = items.len() > visible;
        let postponed = if order.is_empty() || select.distinct == ast::Distinct::Distinct {
            Postponed::default()
        } else {
            self.postpone(&mut items, &key_ids)
        };
        input = with_sets(input, std::mem::take(&mut self.level().sets)).projected(items);
        match &select.distinct {
            ast::Distinct::All => {}
            ast::Distinct::Distinct => {
                let shown = |key: &SortKey| {
                    matches!(&key.expression, Expr::Column { index, .. }
                        if outputs.iter().any(|output| output.id == *index))
                };
                if hidden || !order.iter().all(shown) {
                    let location = query.order_by.first().map_or(0, |item| location_of(&item.expr));
                    return Err(error(
                        sqlstate::INVALID_COLUMN_REFERENCE,
                        "for SELECT DISTINCT, ORDER BY expressions must appear in select list",
                        location,
                    ));
                }
                let mut columns: Vec<ColumnId> = outputs.iter().map(|output| output.id).collect();
                columns.sort_unstable();
                columns.dedup();
                for (output, location) in outputs.iter().zip(&locations) {
                    let ty = self.columns.facts[output.id].ty.oid;
                    if !has_equality(ty) {
                        return Err(error(
                            sqlstate::UNDEFINED_FUNCTION,
                            format!(
                                "could not identify an equality operator for type {}",
                                self.type_name(ty)
                            ),
                            *location,
                        ));
                    }
                }
                input = Logical::Distinct { input: Box::new(input), columns };
            }
            ast::Distinct::On(list) => {
                let ties =
                    query.limit.as_ref().filter(|limit| limit.with_ties).map(|_| order.clone());
                input = self.distinct_on(input, distinct_on, &mut order, list)?;
                order = ties.unwrap_or_default();
            }
        }
        let input = self.limited(input, order, postponed, query)?;
        Ok(BoundQuery { input, outputs })
    }

    fn distinct_on(
        &mut self,
        input: Logical,
        keys: Vec<Expr>,
        order: &mut Vec<SortKey>,
        list: &[ast::Expr],
    ) -> SqlResult<Logical> {
        let mut sort: Vec<SortKey> = std::mem::take(order);
        let is_key = |key: &SortKey| keys.iter().any(|on| walk::same(on, &key.expression));
        let leading = sort.iter().take_while(|key| is_key(key)).count();
        let all_led =
            keys.iter().all(|on| sort[..leading].iter().any(|key| walk::same(on, &key.expression)));
        if !all_led && leading < sort.len() {
            return Err(error(
                sqlstate::INVALID_COLUMN_REFERENCE,
                "SELECT DISTINCT ON expressions must match initial ORDER BY expressions",
                list.first().map_or(0, location_of),
            ));
        }
        for on in &keys {
            if !sort.iter().any(|key| walk::same(on, &key.expression)) {
                sort.push(SortKey {
                    expression: on.clone(),
                    descending: false,
                    nulls_first: false,
                });
            }
        }
        let sort = self.ordered_keys(sort)?;
        let sorted = Logical::Sort { input: Box::new(input), keys: sort.clone() };
        Ok(Logical::DistinctOn { input: Box::new(sorted), keys, order: sort })
    }

    /// A condition as its AND terms.
    pub fn condition(
        &mut self,
        condition: &ast::Expr,
        clause: Clause,
        word: &str,
    ) -> SqlResult<Vec<Expr>> {
        let bound = self.in_clause(clause, |binder| binder.expr(condition))?;
        let bound = self.boolean(bound, word, location_of(condition))?;
        let mut terms = Vec::new();
        walk::conjuncts(bound, &mut terms);
        Ok(terms)
    }

    /// The select list (or RETURNING) with stars expanded.
    pub fn targets(
        &mut self,
        items: &[ast::SelectItem],
        keep_unknown: bool,
    ) -> SqlResult<Vec<Target>> {
        let mut targets = Vec::with_capacity(items.len());
        for item in items {
            let location = item.location;
            if let Some(columns) = self.star_columns(&item.expr)? {
                targets.extend(columns.into_iter().map(|ScopeColumn { name, expr }| Target {
                    name,
                    expr,
                    location,
                    text: None,
                }));
                continue;
            }
            let expr = self.expr(&item.expr)?;
            let expr = if keep_unknown { expr } else { self.settle(expr, location)? };
            let name = match &item.alias {
                Some(alias) => alias.clone(),
                None => figure_name(&item.expr).0,
            };
            targets.push(Target { name, expr, location, text: None });
        }
        if targets.len() > MAXIMUM_TARGETS {
            return Err(types::SqlError::new(
                types::sqlstate::TOO_MANY_COLUMNS,
                format!("target lists can have at most {MAXIMUM_TARGETS} entries"),
            ));
        }
        Ok(targets)
    }

    fn order_expression(
        &mut self,
        item: &ast::OrderBy,
        targets: &[Target],
    ) -> SqlResult<(Expr, Option<usize>)> {
        self.sort_target(&item.expr, targets, "ORDER BY", Clause::OrderBy)
    }

    /// An ORDER BY or DISTINCT ON item: an output's name, its position, or any expression. Also returns the target that it names.
    fn sort_target(
        &mut self,
        expr: &ast::Expr,
        targets: &[Target],
        word: &str,
        clause: Clause,
    ) -> SqlResult<(Expr, Option<usize>)> {
        if let ast::Expr::ColumnRef(reference) = expr
            && let [name] = reference.fields.as_slice()
            && !reference.star
        {
            let mut found: Option<usize> = None;
            for (place, target) in
                targets.iter().enumerate().filter(|(_, target)| target.name == *name)
            {
                if found.is_some_and(|known| !walk::same_text(&targets[known].expr, &target.expr)) {
                    return Err(error(
                        sqlstate::AMBIGUOUS_COLUMN,
                        format!("{word} \"{name}\" is ambiguous"),
                        reference.location,
                    ));
                }
                found = found.or(Some(place));
            }
            if let Some(target) = found {
                return Ok((targets[target].expr.clone(), found));
            }
        }
        if let Some(target) = position(expr, targets, word)? {
            return Ok((targets[target].expr.clone(), Some(target)));
        }
        let sets = self.level().sets.len();
        let bound = self.in_clause(clause, |binder| binder.expr(expr))?;
        let bound = self.known_set(bound, sets);
        let target = repeated_target(expr, &bound, targets);
        Ok((target.map_or(bound, |target| targets[target].expr.clone()), target))
    }

    fn check_locking(
        &self,
        select: &ast::Select,
        grouped: bool,
        windowed: bool,
        has_sets: bool,
    ) -> SqlResult<()> {
        let what = if select.distinct != ast::Distinct::All {
            "DISTINCT clause"
        } else if !select.group_by.is_empty() {
            "GROUP BY clause"
        } else if select.having.is_some() {
            "HAVING clause"
        } else if grouped {
            "aggregate functions"
        } else if windowed {
            "window functions"
        } else if has_sets {
            "set-returning functions in the target list"
        } else {
            return self.row_locks.check_names();
        };
        self.row_locks.forbid(what)
    }
}

/// SELECT INTO creates a table only as a statement of its own.
pub fn refuse_into(query: &ast::Query) -> SqlResult<()> {
    let mut pending = vec![&query.body];
    while let Some(body) = pending.pop() {
        match body {
            ast::QueryBody::Select(select) => {
                if let Some(into) = &select.into {
                    return Err(error(
                        sqlstate::SYNTAX_ERROR,
                        "SELECT ... INTO is not allowed here",
                        into.name.location,
                    ));
                }
            }
            ast::QueryBody::Nested(query) => pending.push(&query.body),
            ast::QueryBody::SetOperation(operation) => {
                pending.extend([&operation.left, &operation.right])
            }
            ast::QueryBody::Values { .. } => {}
        }
    }
    Ok(())
}

/// The target with the same subquery as `expr`. Bound subqueries cannot be compared, so their SQL is.
pub fn repeated_target(expr: &ast::Expr, bound: &Expr, targets: &[Target]) -> Option<usize> {
    let text = walk::has_subplan(bound).then(|| expr.to_string())?;
    targets.iter().position(|target| target.text.as_ref() == Some(&text))
}

/// An integer literal is a position in the select list.
pub fn position(expr: &ast::Expr, targets: &[Target], word: &str) -> SqlResult<Option<usize>> {
    let ast::Expr::Literal(literal) = expr else {
        return Ok(None);
    };
    match &literal.value {
        ast::LiteralValue::Integer(number) => match usize::try_from(*number) {
            Ok(number) if number >= 1 && number <= targets.len() => Ok(Some(number - 1)),
            _ => Err(error(
                sqlstate::INVALID_COLUMN_REFERENCE,
                format!("{word} position {number} is not in select list"),
                literal.location,
            )),
        },
        _ => Err(error(
            sqlstate::SYNTAX_ERROR,
            format!("non-integer constant in {word}"),
            literal.location,
        )),
    }
}

/// The name PostgreSQL gives an output column, and how sure it is (0 to 2).
pub fn figure_name(expr: &ast::Expr) -> (String, u8) {
    let named = |name: &str| (name.to_owned(), 2);
    match expr {
        ast::Expr::ColumnRef(reference) => match reference.fields.last() {
            Some(last) => named(last),
            None => unnamed(),
        },
        ast::Expr::Indirection(indirection) => {
            let field = indirection.steps.iter().rev().find_map(|step| match step {
                ast::IndirectionStep::Field { name, .. } => Some(name),
                _ => None,
            });
            match field {
                Some(field) => named(field),
                None => figure_name(&indirection.base),
            }
        }
        ast::Expr::Function(call) => named(call.name.name()),
        ast::Expr::Collate(collate) => figure_name(&collate.expr),
        ast::Expr::TypeCast(cast) => match figure_name(&cast.expr) {
            (_, 0 | 1) => (cast.type_name.name().to_owned(), 1),
            sure => sure,
        },
        ast::Expr::Subquery(subquery) => match subquery.kind {
            ast::SubqueryKind::Exists => named("exists"),
            ast::SubqueryKind::Array => named("array"),
            ast::SubqueryKind::Scalar => subquery_name(&subquery.query),
            _ => unnamed(),
        },
        ast::Expr::Case(case) => match case.otherwise.as_ref().map(figure_name) {
            Some((name, 2)) => (name, 2),
            _ => ("case".to_owned(), 1),
        },
        ast::Expr::Coalesce { .. } => named("coalesce"),
        ast::Expr::MinMax { greatest: true, .. } => named("greatest"),
        ast::Expr::MinMax { .. } => named("least"),
        ast::Expr::NullIf(_) => named("nullif"),
        ast::Expr::Array { .. } => named("array"),
        ast::Expr::Row { .. } => named("row"),
        ast::Expr::Grouping { .. } => named("grouping"),
        ast::Expr::MergeAction { .. } => named("merge_action"),
        ast::Expr::Xml(xml) => named(&xml.function),
        ast::Expr::Json(json) => named(&json.function),
        ast::Expr::SqlValue { function, .. } => {
            use ast::SqlValueFunction as Value;
            named(match function {
                Value::CurrentDate => "current_date",
                Value::CurrentTime => "current_time",
                Value::CurrentTimestamp => "current_timestamp",
                Value::LocalTime => "localtime",
                Value::LocalTimestamp => "localtimestamp",
                Value::CurrentRole => "current_role",
                Value::CurrentUser => "current_user",
                Value::User => "user",
                Value::SessionUser => "session_user",
                Value::SystemUser => "system_user",
                Value::CurrentCatalog => "current_catalog",
                Value::CurrentSchema => "current_schema",
            })
        }
        _ => unnamed(),
    }
}

fn unnamed() -> (String, u8) {
    ("?column?".to_owned(), 0)
}

fn subquery_name(query: &ast::Query) -> (String, u8) {
    match &query.body {
        ast::QueryBody::Select(select) => match select.items.first() {
            Some(ast::SelectItem { alias: Some(alias), .. }) => (alias.clone(), 2),
            Some(item) => figure_name(&item.expr),
            None => unnamed(),
        },
        ast::QueryBody::Nested(inner) => subquery_name(inner),
        ast::QueryBody::Values { .. } => ("column1".to_owned(), 2),
        ast::QueryBody::SetOperation(operation) => {
            let mut body = &operation.left;
            while let ast::QueryBody::SetOperation(next) = body {
                body = &next.left;
            }
            match body {
                ast::QueryBody::Select(select) => match select.items.first() {
                    Some(ast::SelectItem { alias: Some(alias), .. }) => (alias.clone(), 2),
                    Some(item) => figure_name(&item.expr),
                    None => unnamed(),
                },
                _ => unnamed(),
            }
        }
    }
}

/// Whether a type has an equality to group or join by.
pub fn has_equality(ty: types::Oid) -> bool {
    !matches!(ty, oid::JSON | oid::XML | oid::POINT)
}
