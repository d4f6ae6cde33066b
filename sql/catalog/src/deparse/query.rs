//! Views' queries: each clause on its own line, one selected column a line, as PostgreSQL lays them out.

use syntax::ast::{
    Alias, CommonTable, Distinct, Expr, FromItem, GroupItem, Join, JoinConstraint, JoinType,
    Literal, LiteralValue, LockStrength, LockWait, LockingClause, Quantifier, Query, QueryBody,
    Select, SelectItem, SetOperator, Statement, SubqueryExpr, SubqueryKind,
};
use types::{Oid, oid};

use super::analysis::not;
use super::nodes::Node;
use super::{Deparser, RangeEntry, Typed};
use crate::objects;
use crate::quote_identifier;

/// The columns of a query's result.
pub(super) type Columns = Vec<(String, Oid)>;

fn pad(indent: usize) -> String {
    " ".repeat(indent)
}

impl Deparser<'_> {
    /// The text of a whole view's query and a semicolon; `names` are the view's columns.
    pub fn view(&mut self, query: &Query, names: &[String]) -> Option<String> {
        let (text, _) = self.query(query, 0, Some(names))?;
        Some(format!("{text};"))
    }

    /// A query in a function's body, one column from the left.
    pub fn statement(&mut self, query: &Query) -> Option<String> {
        let (text, _) = self.query(query, 1, None)?;
        Some(format!("{text};"))
    }

    /// Gives each name in FROM what it is printed as: another one if it is taken by a query around.
    fn claim(&mut self, from: &[FromItem]) {
        fn names(item: &FromItem, found: &mut Vec<String>) {
            let alias = match item {
                FromItem::Table(table) => {
                    let own = table.relation.name.name().to_owned();
                    found.push(table.alias.as_ref().map_or(own, |alias| alias.name.clone()));
                    return;
                }
                FromItem::Join(join) => {
                    names(&join.left, found);
                    return names(&join.right, found);
                }
                FromItem::Subquery(subquery) => &subquery.alias,
                FromItem::Function(function) => {
                    let own = function.functions.first().map(|one| result_name(&one.function));
                    found.extend(function.alias.as_ref().map(|alias| alias.name.clone()).or(own));
                    return;
                }
            };
            found.extend(alias.as_ref().map(|alias| alias.name.clone()));
        }
        let mut found = Vec::new();
        from.iter().for_each(|item| names(item, &mut found));
        let mut own: Vec<(String, String)> = Vec::new();
        for name in found {
            let is_taken = |candidate: &String| {
                own.iter().chain(self.claims.iter().flatten()).any(|(_, shown)| shown == candidate)
            };
            let numbered = (1..).map(|number| format!("{name}_{number}"));
            let shown = std::iter::once(name.clone()).chain(numbered).find(|one| !is_taken(one));
            own.push((name, shown.unwrap_or_default()));
        }
        self.claims.push(own);
    }

    /// The columns of a recursive table, which its own query reads.
    fn first_columns(&mut self, table: &CommonTable, query: &Query) -> Option<Columns> {
        limits::check();
        let QueryBody::SetOperation(operation) = &query.body else { return None };
        let (_, columns) = self.set_operation(&operation.left, 0, None)?;
        Some(renamed(columns, &table.columns))
    }

    /// A query whose words begin `indent` columns from the left, and its columns.
    fn query(
        &mut self,
        query: &Query,
        indent: usize,
        names: Option<&[String]>,
    ) -> Option<(String, Columns)> {
        // Tables of WITH are printed first, but know the names of the query after them.
        let claims = self.claims.len();
        if let QueryBody::Select(select) = &query.body {
            self.claim(&select.from);
        }
        let answer = self.claimed(query, indent, names);
        self.claims.truncate(claims);
        answer
    }

    fn claimed(
        &mut self,
        query: &Query,
        indent: usize,
        names: Option<&[String]>,
    ) -> Option<(String, Columns)> {
        let known = self.tables.len();
        let mut out = String::new();
        if let Some(with) = &query.with {
            out.push_str(if with.recursive { " WITH RECURSIVE " } else { " WITH " });
            for (position, table) in with.tables.iter().enumerate() {
                let Statement::Query(inner) = &*table.statement else { return None };
                if table.search.is_some() || table.cycle.is_some() {
                    return None;
                }
                let outer = std::mem::take(&mut self.range);
                self.depth += 1;
                let reads_itself = match with.recursive {
                    true => self.first_columns(table, inner),
                    false => None,
                };
                self.tables.extend(reads_itself.map(|columns| (table.name.clone(), columns)));
                let answer = self.query(inner, indent + 8, None);
                self.tables.truncate(known + position);
                self.depth -= 1;
                self.range = outer;
                let (text, columns) = answer?;
                let columns = renamed(columns, &table.columns);
                let named: Vec<String> =
                    table.columns.iter().map(|column| quote_identifier(column)).collect();
                let named = if named.is_empty() {
                    String::new()
                } else {
                    format!("({})", named.join(", "))
                };
                let separator = if position > 0 { ", " } else { "" };
                let materialized = match table.materialized {
                    Some(true) => "MATERIALIZED ",
                    Some(false) => "NOT MATERIALIZED ",
                    None => "",
                };
                out.push_str(&format!(
                    "{separator}{}{named} AS {materialized}(\n{}{text}\n{})",
                    quote_identifier(&table.name),
                    pad(indent + 8),
                    pad(indent + 8)
                ));
                self.tables.push((table.name.clone(), columns));
            }
            out.push_str(&format!("\n{}", pad(indent)));
        }
        let outer = std::mem::take(&mut self.range);
        let (outer_prefix, outer_indent) = (self.prefix, self.indent);
        self.depth += 1;
        let answer = self.body(query, indent, names, &outer);
        self.depth -= 1;
        self.range = outer;
        (self.prefix, self.indent) = (outer_prefix, outer_indent);
        self.tables.truncate(known);
        let (body, columns) = answer?;
        Some((out + &body, columns))
    }

    fn body(
        &mut self,
        query: &Query,
        indent: usize,
        names: Option<&[String]>,
        outer: &[RangeEntry],
    ) -> Option<(String, Columns)> {
        limits::check();
        let (mut out, columns, items) = match &query.body {
            QueryBody::Select(select) => self.select(select, indent, names, outer)?,
            QueryBody::SetOperation(_) => {
                let (text, columns) = self.set_operation(&query.body, indent, names)?;
                (text, columns, Vec::new())
            }
            QueryBody::Values { rows, .. } => {
                let (text, columns) = self.values(rows)?;
                (text, columns, Vec::new())
            }
            QueryBody::Nested(_) => return None,
        };
        if !query.order_by.is_empty() && items.is_empty() {
            // The results of several queries are sorted by the numbers of their columns.
            let mut keys = query.order_by.clone();
            for key in &mut keys {
                key.expr = numbered(&key.expr, &columns)?;
            }
            out.push_str(&format!("\n{}  ORDER BY {}", pad(indent), self.order_by(&keys)?));
        } else if !query.order_by.is_empty() {
            // A number or a result's name means the selected expression.
            let mut keys = query.order_by.clone();
            for key in &mut keys {
                key.expr = selected(&key.expr, &items, &columns);
            }
            out.push_str(&format!("\n{}  ORDER BY {}", pad(indent), self.order_by(&keys)?));
        }
        if let Some(offset) = &query.offset {
            out.push_str(&format!("\n{} OFFSET {}", pad(indent), self.text(offset)?));
        }
        if let Some(limit) = &query.limit {
            let Some(count) = &limit.count else { return None };
            if limit.with_ties {
                return None;
            }
            out.push_str(&format!("\n{} LIMIT {}", pad(indent), self.text(count)?));
        }
        for locking in &query.locking {
            self.locking(locking, indent, &mut out)?;
        }
        Some((out, columns))
    }

    /// One line for each table whose rows are locked.
    fn locking(&self, clause: &LockingClause, indent: usize, out: &mut String) -> Option<()> {
        let own = self.claims.last()?;
        let entries = self.range.iter().filter(|entry| !entry.name.is_empty()).take(own.len());
        let strength = match clause.strength {
            LockStrength::KeyShare => "KEY SHARE",
            LockStrength::Share => "SHARE",
            LockStrength::NoKeyUpdate => "NO KEY UPDATE",
            LockStrength::Update => "UPDATE",
        };
        let wait = match clause.wait {
            LockWait::Block => "",
            LockWait::SkipLocked => " SKIP LOCKED",
            LockWait::NoWait => " NOWAIT",
        };
        for entry in entries {
            let is_named = clause.of.iter().any(|name| name.name() == entry.name);
            if !clause.of.is_empty() && !is_named {
                continue;
            }
            if entry.relation == 0 {
                return None;
            }
            let name = quote_identifier(&entry.shown);
            out.push_str(&format!("\n{} FOR {strength} OF {name}{wait}", pad(indent)));
        }
        Some(())
    }

    fn set_operation(
        &mut self,
        body: &QueryBody,
        indent: usize,
        names: Option<&[String]>,
    ) -> Option<(String, Columns)> {
        limits::check();
        let operation = match body {
            QueryBody::SetOperation(operation) => operation,
            QueryBody::Values { rows, .. } => return self.values(rows),
            QueryBody::Nested(_) => return None,
            QueryBody::Select(select) => {
                let outer = std::mem::take(&mut self.range);
                self.depth += 1;
                self.claim(&select.from);
                let answer = self.select(select, indent, names, &outer);
                self.claims.pop();
                self.depth -= 1;
                self.range = outer;
                let (text, columns, _) = answer?;
                return Some((text, columns));
            }
        };
        let word = match operation.operator {
            SetOperator::Union => "UNION",
            SetOperator::Intersect => "INTERSECT",
            SetOperator::Except => "EXCEPT",
        };
        let all = if operation.all { " ALL" } else { "" };
        // A different operation on the left is in parentheses of its own.
        let different = matches!(&operation.left, QueryBody::SetOperation(left)
            if left.operator != operation.operator || left.all != operation.all);
        let (left, columns) = if different {
            let (text, columns) = self.set_operation(&operation.left, indent + 8, names)?;
            (format!("(\n{}{text}\n{}) ", pad(indent + 8), pad(indent)), columns)
        } else {
            let (text, columns) = self.set_operation(&operation.left, indent, names)?;
            (format!("{text}\n{}", pad(indent)), columns)
        };
        if matches!(operation.right, QueryBody::SetOperation(_)) {
            return None;
        }
        // What has no name of its own shows none on the right, unless the whole has given names.
        let result: Vec<String> = columns.iter().map(|(name, _)| name.clone()).collect();
        let result = names.map(|_| result.as_slice());
        let types = columns.iter().map(|(_, type_oid)| *type_oid).collect();
        let outer_types = std::mem::replace(&mut self.targets, types);
        let outer_nameless = std::mem::replace(&mut self.nameless, true);
        let right = self.set_operation(&operation.right, indent, result);
        self.nameless = outer_nameless;
        self.targets = outer_types;
        Some((format!("{left}{word}{all}\n{}{}", pad(indent), right?.0), columns))
    }

    fn select(
        &mut self,
        select: &Select,
        indent: usize,
        names: Option<&[String]>,
        outer: &[RangeEntry],
    ) -> Option<(String, Columns, Vec<SelectItem>)> {
        if select.into.is_some() || select.as_of.is_some() {
            return None;
        }
        let targets = std::mem::take(&mut self.targets);
        // Functions in FROM name columns of items before them.
        let several = self.claims.last().is_some_and(|own| own.len() > 1);
        self.prefix = several || self.depth > 1 || !outer.is_empty();
        let mut lines = String::new();
        for (position, item) in select.from.iter().enumerate() {
            let text = self.from_item(item, indent)?;
            match position {
                0 => lines.push_str(&format!("\n{}   FROM {text}", pad(indent))),
                _ => self.fill(&mut lines, &text, &format!(",\n{}    ", pad(indent))),
            }
        }
        self.prefix = self.range.len() > 1 || self.depth > 1 || !outer.is_empty();
        self.range.extend_from_slice(outer);
        let mut out = " SELECT ".to_owned();
        match &select.distinct {
            Distinct::All => {}
            Distinct::Distinct => out.push_str("DISTINCT "),
            Distinct::On(keys) => {
                let mut shown = Vec::new();
                for key in keys {
                    shown.push(self.key(&selected_number(key, &select.items))?);
                }
                out.push_str(&format!("DISTINCT ON ({}) ", shown.join(", ")));
            }
        }
        self.indent = indent + 8;
        let mut columns = Columns::new();
        let next = format!(",\n{}    ", pad(indent));
        let mut was_long = false;
        for (position, item) in select.items.iter().enumerate() {
            let typed = self.analyze(&item.expr)?;
            let typed = match typed.type_oid {
                oid::UNKNOWN => {
                    self.coerce(typed, targets.get(position).copied().unwrap_or(oid::TEXT))
                }
                _ => typed,
            };
            let own = match &item.alias {
                Some(alias) => alias.clone(),
                None => result_name(&item.expr),
            };
            let name = names.and_then(|names| names.get(position)).cloned().unwrap_or(own);
            let mut text = typed.node.print(self.pretty);
            let bare = match &item.expr {
                Expr::ColumnRef(column) => column.fields.last() == Some(&name),
                _ => false,
            };
            // The query of EXISTS has no names to see.
            if !bare && (!self.nameless || name != "?column?") {
                text.push_str(&format!(" AS {}", quote_identifier(&name)));
            }
            columns.push((name, typed.type_oid));
            match position {
                0 => out.push_str(&text),
                // After a column of several lines comes a new one. A CASE begins a line by itself.
                _ if was_long && !text.starts_with('\n') => out.push_str(&format!("{next}{text}")),
                _ => self.fill(&mut out, &text, &next),
            }
            was_long = text.trim_start_matches('\n').contains('\n');
        }
        if select.items.is_empty() {
            out.truncate(out.trim_end().len());
        }
        let mut out = out.replace("SELECT \n", "SELECT\n") + &lines;
        if let Some(filter) = &select.filter {
            out.push_str(&format!("\n{}  WHERE {}", pad(indent), self.text(filter)?));
        }
        if select.group_distinct {
            return None;
        }
        let mut keys = Vec::new();
        for item in &select.group_by {
            keys.push(match item {
                GroupItem::Expr(key) => self.key(&selected_number(key, &select.items))?,
                sets => self.group_item(sets, false)?,
            });
        }
        if !keys.is_empty() {
            out.push_str(&format!("\n{}  GROUP BY {}", pad(indent), keys.join(", ")));
        }
        if let Some(having) = &select.having {
            out.push_str(&format!("\n{} HAVING {}", pad(indent), self.text(having)?));
        }
        let mut windows = Vec::new();
        for window in &select.windows {
            let definition = self.window(&window.definition)?;
            windows.push(format!("{} AS {definition}", quote_identifier(&window.name)));
        }
        if !windows.is_empty() {
            out.push_str(&format!("\n{}  WINDOW {}", pad(indent), windows.join(", ")));
        }
        Some((out, columns, select.items.clone()))
    }

    /// Adds to what columns may be of; answers what the name is printed as.
    pub fn enter(&mut self, name: &str, columns: Columns) -> String {
        let claimed =
            self.claims.last().and_then(|own| own.iter().find(|(known, _)| known == name));
        let shown = claimed.map_or_else(|| name.to_owned(), |(_, shown)| shown.clone());
        let (name, shown_as) = (name.to_owned(), shown.clone());
        self.range.push(RangeEntry { relation: 0, name, shown: shown_as, columns });
        shown
    }

    fn from_item(&mut self, item: &FromItem, indent: usize) -> Option<String> {
        limits::check();
        match item {
            FromItem::Table(table) => {
                if table.relation.only {
                    return None;
                }
                let written = table.relation.name.to_string();
                let alias = table.alias.as_ref();
                if alias.is_some_and(|alias| !alias.columns.is_empty()) {
                    return None;
                }
                let known = self.tables.iter().rev().find(|(name, _)| {
                    table.relation.name.schema().is_none() && name == table.relation.name.name()
                });
                let (own, shown, columns, number) = match known {
                    Some((name, columns)) => {
                        (name.clone(), quote_identifier(name), columns.clone(), 0)
                    }
                    None => {
                        let (catalog, context) = (self.scope.catalog, self.scope.context);
                        let number = objects::relation_oid(catalog, context, &written)?;
                        let relation = catalog.relation(number)?;
                        let columns = relation
                            .live_columns()
                            .map(|column| (column.name.clone(), column.type_oid))
                            .collect();
                        let shown = objects::relation_name(catalog, context, number)?;
                        (relation.name.clone(), shown, columns, number)
                    }
                };
                let name = alias.map_or(&own, |alias| &alias.name).clone();
                let name = self.enter(&name, columns);
                if let Some(entry) = self.range.last_mut() {
                    entry.relation = number;
                }
                let sample = match &table.sample {
                    Some(sample) => self.sample(sample)?,
                    None => String::new(),
                };
                Some(if name == own {
                    shown + &sample
                } else {
                    format!("{shown} {}{sample}", quote_identifier(&name))
                })
            }
            FromItem::Join(join) => self.join(join, indent),
            FromItem::Subquery(subquery) => {
                let alias = subquery.alias.as_ref()?;
                let (text, mut columns) = match &subquery.query.body {
                    QueryBody::Values { rows, .. } => self.values(rows)?,
                    _ => {
                        // Only what is LATERAL sees the items before it.
                        let before = match subquery.lateral {
                            true => None,
                            false => Some(std::mem::take(&mut self.range)),
                        };
                        let answer = self.query(&subquery.query, indent + 8, None)?;
                        self.range = before.unwrap_or_else(|| std::mem::take(&mut self.range));
                        answer
                    }
                };
                for (column, name) in columns.iter_mut().zip(&alias.columns) {
                    column.0.clone_from(name);
                }
                let shown = Alias { name: self.enter(&alias.name, columns), ..alias.clone() };
                let lateral = if subquery.lateral { "LATERAL " } else { "" };
                Some(format!("{lateral}({text}) {}", alias_text(&shown)))
            }
            FromItem::Function(function) => self.from_function(function),
        }
    }

    fn values(&mut self, rows: &[Vec<Expr>]) -> Option<(String, Columns)> {
        let mut columns = Columns::new();
        for position in 0..rows.first()?.len() {
            let mut members = Vec::new();
            for row in rows {
                members.push(self.analyze(row.get(position)?)?.type_oid);
            }
            let result = functions::common_type(self.scope.catalog, &members, "VALUES").ok()?;
            columns.push((format!("column{}", position + 1), result));
        }
        let mut shown = Vec::new();
        for row in rows {
            let mut cells = Vec::new();
            for (cell, (_, target)) in row.iter().zip(&columns) {
                let typed = self.analyze(cell)?;
                cells.push(self.coerce(typed, *target).node.print(self.pretty));
            }
            shown.push(format!("({})", cells.join(",")));
        }
        Some((format!(" VALUES {}", shown.join(", ")), columns))
    }

    fn join(&mut self, join: &Join, indent: usize) -> Option<String> {
        if join.alias.is_some() || matches!(join.right, FromItem::Join(_)) {
            return None;
        }
        let sides = self.range.len();
        let left = self.from_item(&join.left, indent)?;
        let sides = (sides, self.range.len());
        let right = self.from_item(&join.right, indent)?;
        let word = match join.join_type {
            JoinType::Inner => "JOIN",
            JoinType::Left => "LEFT JOIN",
            JoinType::Right => "RIGHT JOIN",
            JoinType::Full => "FULL JOIN",
            JoinType::Cross => "CROSS JOIN",
        };
        let constraint = match &join.constraint {
            JoinConstraint::None => String::new(),
            JoinConstraint::On(condition) => {
                let outer = self.prefix;
                self.prefix = true;
                let shown = self.text(condition)?;
                self.prefix = outer;
                if !self.pretty { format!(" ON ({shown})") } else { format!(" ON {shown}") }
            }
            JoinConstraint::Using { columns, alias: None } => {
                self.using(Some(columns), join.join_type, sides)?
            }
            JoinConstraint::Using { .. } => return None,
            JoinConstraint::Natural => self.using(None, join.join_type, sides)?,
        };
        let text = format!("{left}\n{}     {word} {right}{constraint}", pad(indent));
        // Without the pretty form each join is in parentheses.
        Some(if self.pretty { text } else { format!("({text})") })
    }

    pub fn subquery(&mut self, subquery: &SubqueryExpr) -> Option<Typed> {
        let indent = self.indent;
        let outer = std::mem::replace(&mut self.nameless, true);
        let answer = self.query(&subquery.query, indent, None);
        self.nameless = outer;
        let (text, columns) = answer?;
        let result = columns.first().map_or(0, |(_, type_oid)| *type_oid);
        let compared = |deparser: &mut Self, left: &Expr, operator: &str, word: &str| {
            let fields = match left {
                Expr::Row { fields, .. } => fields.as_slice(),
                other => std::slice::from_ref(other),
            };
            let mut shown = Vec::new();
            for (field, (_, result)) in fields.iter().zip(&columns) {
                let left = deparser.analyze(field)?;
                let (types, own) = (deparser.scope.catalog, Some(left.type_oid));
                let found = functions::resolve_operator(types, operator, own, *result).ok()?;
                shown.push(deparser.coerce(left, found.left).node.print(deparser.pretty));
            }
            let left = match shown.as_slice() {
                [only] => only.clone(),
                several => format!("({})", several.join(", ")),
            };
            Some(Node::Subquery(format!("({left} {word} ({text}))")))
        };
        let (node, type_oid) = match &subquery.kind {
            SubqueryKind::Exists => (Node::Subquery(format!("(EXISTS ({text}))")), oid::BOOL),
            SubqueryKind::Scalar => (Node::Subquery(format!("({text})")), result),
            SubqueryKind::Array => {
                (Node::Subquery(format!("ARRAY({text})")), self.array_of(result)?)
            }
            SubqueryKind::In { expr, negated } => {
                let node = compared(self, expr, "=", "IN")?;
                (if *negated { not(node).node } else { node }, oid::BOOL)
            }
            SubqueryKind::Quantified { left, operator, quantifier, .. } => {
                let word = if *quantifier == Quantifier::Any { "ANY" } else { "ALL" };
                (compared(self, left, operator, &format!("{operator} {word}"))?, oid::BOOL)
            }
        };
        Some(Typed { node, type_oid })
    }
}

fn renamed(mut columns: Columns, names: &[String]) -> Columns {
    for (column, name) in columns.iter_mut().zip(names) {
        column.0.clone_from(name);
    }
    columns
}

/// A key of ORDER BY as the number of the column that it names.
fn numbered(key: &Expr, columns: &Columns) -> Option<Expr> {
    let Expr::ColumnRef(column) = key else {
        return matches!(key, Expr::Literal(_)).then(|| key.clone());
    };
    let [name] = column.fields.as_slice() else { return None };
    let position = columns.iter().position(|(column, _)| column == name)?;
    let value = LiteralValue::Integer(i32::try_from(position + 1).ok()?);
    Some(Expr::Literal(Literal { value, location: 0 }))
}

pub(super) fn alias_text(alias: &Alias) -> String {
    let columns: Vec<String> = alias.columns.iter().map(|name| quote_identifier(name)).collect();
    match columns.is_empty() {
        true => quote_identifier(&alias.name),
        false => format!("{}({})", quote_identifier(&alias.name), columns.join(", ")),
    }
}

/// What `ORDER BY 2` or `ORDER BY name` means.
fn selected(key: &Expr, items: &[SelectItem], columns: &Columns) -> Expr {
    if let Expr::ColumnRef(column) = key
        && let [name] = column.fields.as_slice()
        && let Some(position) = columns.iter().position(|(column, _)| column == name)
        && let Some(item) = items.get(position)
    {
        return item.expr.clone();
    }
    selected_number(key, items)
}

fn selected_number(key: &Expr, items: &[SelectItem]) -> Expr {
    use syntax::ast::LiteralValue::Integer;
    if let Expr::Literal(literal) = key
        && let Integer(number) = literal.value
        && let Some(item) = usize::try_from(number - 1).ok().and_then(|at| items.get(at))
    {
        return item.expr.clone();
    }
    key.clone()
}

/// The name of a result column without an alias.
pub(super) fn result_name(expr: &Expr) -> String {
    match expr {
        Expr::ColumnRef(column) => column.fields.last().cloned().unwrap_or_default(),
        Expr::Function(call) => call.name.name().to_owned(),
        Expr::Coalesce { .. } => "coalesce".to_owned(),
        Expr::NullIf(_) => "nullif".to_owned(),
        Expr::MinMax { greatest: true, .. } => "greatest".to_owned(),
        Expr::MinMax { .. } => "least".to_owned(),
        Expr::Array { .. } => "array".to_owned(),
        Expr::Row { .. } => "row".to_owned(),
        Expr::Grouping { .. } => "grouping".to_owned(),
        Expr::Case(case) => match case.otherwise.as_ref().map(result_name) {
            Some(name) if name != "?column?" => name,
            _ => "case".to_owned(),
        },
        Expr::TypeCast(cast) => match result_name(&cast.expr) {
            name if name == "?column?" => cast.type_name.name().to_owned(),
            name => name,
        },
        Expr::Collate(collate) => result_name(&collate.expr),
        Expr::Indirection(indirection) => result_name(&indirection.base),
        Expr::Subquery(subquery) if subquery.kind == SubqueryKind::Exists => "exists".to_owned(),
        Expr::Subquery(subquery) if subquery.kind == SubqueryKind::Array => "array".to_owned(),
        Expr::Subquery(subquery) => match &subquery.query.body {
            QueryBody::Select(select) => select.items.first().map_or_else(String::new, |item| {
                item.alias.clone().unwrap_or_else(|| result_name(&item.expr))
            }),
            _ => "?column?".to_owned(),
        },
        Expr::SqlValue { function, .. } => match function {
            syntax::ast::SqlValueFunction::CurrentDate => "current_date".to_owned(),
            syntax::ast::SqlValueFunction::CurrentTimestamp => "current_timestamp".to_owned(),
            _ => "?column?".to_owned(),
        },
        _ => "?column?".to_owned(),
    }
}
