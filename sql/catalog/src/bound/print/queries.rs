//! Prints queries, one clause to a line.

use super::{Printer, QUERY_INDENT, identifiers};
use crate::bound::tree::{Body, Cte, FromItem, Grouping, Node, Query, Select, Source, Value};
use crate::quote_identifier;

impl<'a> Printer<'a> {
    /// Prints a query. `names` override the names of its output columns. `exposes_names` is false
    /// if nothing can refer to the output columns; an unnamed column then needs no alias.
    pub(super) fn query(
        &mut self,
        query: &'a Query,
        names: &[&str],
        exposes_names: bool,
    ) -> Option<()> {
        limits::check();
        let (outer, ctes) = (self.level, self.ctes.len());
        let select = query.select();
        let ranges = select.map_or(0, |select| select.items().len());
        let scope = self.aliases.enter(query)?;
        self.level.qualifies_columns = outer.is_nested || ranges != 1;
        self.level.is_nested = true;
        self.level.has_ranges |= ranges > 0;
        self.level.targets = select.map_or(&[], |select| &select.targets);
        self.ctes.extend(query.ctes.iter().map(|cte| cte.name.as_str()));
        if !query.ctes.is_empty() {
            self.open(if query.recursive { "WITH RECURSIVE " } else { "WITH " });
            self.join(&query.ctes, ", ", Self::cte)?;
            self.level.indent -= QUERY_INDENT;
            self.line(0, "");
        }
        match &query.body {
            Body::Select(select) => self.select(select, names, exposes_names)?,
            Body::Modification(statement) => self.modification(statement)?,
            Body::Values(rows) => self.values(rows, names, outer.is_nested)?,
            Body::SetOperation { first, rest } => {
                self.set_operation(first, rest, names, exposes_names)?;
            }
            Body::Parenthesized(inner) => self.set_operand(inner, names, exposes_names)?,
        }
        self.order_and_limit(query, names)?;
        self.locks(query, select)?;
        self.aliases.leave(scope);
        self.ctes.truncate(ctes);
        self.level = outer;
        Some(())
    }

    pub(super) fn open(&mut self, keyword: &str) {
        self.level.indent += QUERY_INDENT;
        self.push_if(self.breaks_lines(), " ");
        self.push(keyword);
    }

    /// Prints a VALUES list. Its columns are always named `column1`, `column2` and so on, so it is
    /// wrapped in a SELECT if `names` differ from these defaults.
    fn values(&mut self, rows: &'a [Vec<Node>], names: &[&str], is_nested: bool) -> Option<()> {
        let columns =
            names.iter().zip(1..).map(|(name, number)| (format!("column{number}"), *name));
        let is_renamed = columns.clone().any(|(own, name)| own != name);
        if is_renamed {
            self.open("SELECT ");
            let prefix = if is_nested { "\"*VALUES*\"." } else { "" };
            for (position, (own, name)) in columns.enumerate() {
                let alias = if own == name {
                    String::new()
                } else {
                    format!(" AS {}", quote_identifier(name))
                };
                let text = format!("{prefix}{own}{alias}");
                self.push_if(position > 0, ", ");
                self.place(&text, position > 0 && self.overflows(&text));
            }
            self.clause("   FROM (VALUES ");
        } else {
            self.open("VALUES ");
        }
        self.join(rows, ", ", |printer, row| {
            printer.parenthesized(true, |printer| printer.join(row, ",", Self::unexpanded))
        })?;
        self.push_if(is_renamed, ") \"*VALUES*\"");
        Some(())
    }

    fn cte(&mut self, cte: &'a Cte) -> Option<()> {
        self.identifier(&cte.name);
        self.push_if(!cte.columns.is_empty(), &format!("({})", identifiers(&cte.columns)));
        self.push(match cte.materialized {
            None => " AS (",
            Some(true) => " AS MATERIALIZED (",
            Some(false) => " AS NOT MATERIALIZED (",
        });
        self.line(0, "");
        self.query(&cte.query, &[], true)?;
        self.line(0, ")");
        if let Some(search) = &cte.search {
            let order = if search.breadth_first { "BREADTH" } else { "DEPTH" };
            self.push(&format!(" SEARCH {order} FIRST BY {} SET ", identifiers(&search.columns)));
            self.identifier(&search.sequence);
        }
        if let Some(cycle) = &cte.cycle {
            self.push(&format!(" CYCLE {} SET ", identifiers(&cycle.columns)));
            self.identifier(&cycle.mark);
            if let Some((marked, unmarked)) = &cycle.values {
                self.template(" TO @0 DEFAULT @1", &[marked, unmarked])?;
            }
            self.push(&format!(" USING {}", quote_identifier(&cycle.path)));
        }
        Some(())
    }

    fn set_operation(
        &mut self,
        first: &'a Query,
        rest: &'a [(String, Query)],
        names: &[&str],
        exposes_names: bool,
    ) -> Option<()> {
        // Wherever the set operator differs from the previous one, parenthesize everything to its
        // left.
        let changes = |position: usize| position > 0 && rest[position - 1].0 != rest[position].0;
        (0..rest.len()).filter(|position| changes(*position)).for_each(|_| self.open_group());
        self.set_operand(first, names, exposes_names)?;
        for (position, (keywords, operand)) in rest.iter().enumerate() {
            match changes(position) {
                true => self.close_group(") "),
                false => self.line(0, ""),
            }
            self.push(&format!("{keywords} "));
            let is_group =
                matches!(operand.body, Body::SetOperation { .. }) && !operand.has_clauses();
            match is_group {
                true => self.open_group(),
                false => self.line(0, ""),
            }
            self.set_operand(operand, names, false)?;
            if is_group {
                self.close_group(")");
            }
        }
        Some(())
    }

    fn open_group(&mut self) {
        self.push("(");
        self.level.indent += QUERY_INDENT;
        self.line(0, "");
    }

    fn close_group(&mut self, text: &str) {
        self.level.indent -= QUERY_INDENT;
        self.line(0, text);
    }

    fn set_operand(&mut self, query: &'a Query, names: &[&str], exposes_names: bool) -> Option<()> {
        self.parenthesized(query.has_clauses(), |printer| {
            printer.query(query, names, exposes_names)
        })
    }

    fn select(&mut self, select: &'a Select, names: &[&str], exposes_names: bool) -> Option<()> {
        self.open("SELECT");
        self.push_if(select.distinct.is_some(), " DISTINCT");
        if let Some(keys) = select.distinct.as_ref().filter(|keys| !keys.is_empty()) {
            self.push(" ON (");
            self.join(keys, ", ", |printer, key| printer.output_key(key, names))?;
            self.push(")");
        }
        self.targets(select, names, exposes_names)?;
        self.range_list("   FROM ", &select.from)?;
        self.optional_clause("  WHERE ", select.filter.as_ref())?;
        if !select.group_by.is_empty() {
            self.clause("  GROUP BY ");
            self.push_if(select.group_distinct, "DISTINCT ");
            self.join(&select.group_by, ", ", Self::grouping)?;
        }
        self.optional_clause(" HAVING ", select.having.as_ref())?;
        if !select.windows.is_empty() {
            self.clause("  WINDOW ");
        }
        self.join(&select.windows, ", ", |printer, (name, window)| {
            printer.push(&format!("{} AS ", quote_identifier(name)));
            printer.window(window)
        })
    }

    pub(super) fn targets(
        &mut self,
        select: &'a Select,
        names: &[&str],
        exposes_names: bool,
    ) -> Option<()> {
        let mut is_multiline = false;
        for (position, (name, node)) in select.targets.iter().enumerate() {
            self.push(if position == 0 { " " } else { ", " });
            let name = names.get(position).copied().unwrap_or(name);
            let text = self.capture(|printer| printer.target(node, name, exposes_names))?;
            self.place(&text, position > 0 && (is_multiline || self.overflows(&text)));
            is_multiline = text.trim_start_matches('\n').contains('\n');
        }
        Some(())
    }

    pub(super) fn range_list(&mut self, keyword: &str, items: &'a [FromItem]) -> Option<()> {
        for (position, item) in items.iter().enumerate() {
            match position {
                0 => self.clause(keyword),
                _ => self.push(", "),
            }
            let text = self.capture(|printer| printer.range_item(item))?;
            self.place(&text, position > 0 && self.overflows(&text));
        }
        Some(())
    }

    pub(super) fn optional_clause(&mut self, keywords: &str, node: Option<&'a Node>) -> Option<()> {
        let Some(node) = node else { return Some(()) };
        self.clause(keywords);
        self.node(node)
    }

    fn target(&mut self, node: &'a Node, name: &str, exposes_names: bool) -> Option<()> {
        self.unexpanded(node)?;
        let is_implied = match self.aliases.column_name(node) {
            Some(own) => own == name,
            None => name == "?column?" && !exposes_names,
        };
        self.push_if(!is_implied, &format!(" AS {}", quote_identifier(name)));
        Some(())
    }

    fn capture(&mut self, print: impl FnOnce(&mut Self) -> Option<()>) -> Option<String> {
        let before = std::mem::take(&mut self.out);
        print(self)?;
        Some(std::mem::replace(&mut self.out, before))
    }

    fn overflows(&self, text: &str) -> bool {
        self.breaks_lines()
            && self.out.rsplit('\n').next().map_or(0, str::len) + text.len() > self.width
    }

    /// Appends `text`, one item of a select list or FROM list, on a new line if `on_new_line` is
    /// set.
    fn place(&mut self, text: &str, on_new_line: bool) {
        if text.starts_with('\n') {
            self.trim();
        } else if on_new_line {
            self.clause("    ");
        }
        self.push(text);
    }

    fn grouping(&mut self, grouping: &'a Grouping) -> Option<()> {
        limits::check();
        let (start, members) = match grouping {
            Grouping::Keys(keys) => {
                return self.parenthesized(keys.len() != 1, |p| p.join(keys, ", ", Self::key));
            }
            Grouping::Rollup(members) => ("ROLLUP(", members),
            Grouping::Cube(members) => ("CUBE(", members),
            Grouping::Sets(members) => ("GROUPING SETS (", members),
        };
        self.push(start);
        self.join(members, ", ", |printer, member| {
            let is_single = matches!(member, Grouping::Keys(keys) if keys.len() == 1);
            let wraps = is_single && matches!(grouping, Grouping::Sets(_));
            printer.parenthesized(wraps, |printer| printer.grouping(member))
        })?;
        self.push(")");
        Some(())
    }

    /// Prints a key of ORDER BY or DISTINCT ON. In these clauses an unqualified name resolves to an
    /// output column first. So an input column is printed with its table name if a different output
    /// column has the same name.
    fn output_key(&mut self, key: &'a Node, names: &[&str]) -> Option<()> {
        let (level, node) = (self.level, self.selected(key));
        if let Some(column) = self.aliases.column_name(node) {
            self.level.qualifies_columns |= level.targets.iter().enumerate().any(|(at, target)| {
                names.get(at).copied().unwrap_or(&target.0) == column && target.1 != *node
            });
        }
        self.key(key)?;
        self.level = level;
        Some(())
    }

    fn order_and_limit(&mut self, query: &'a Query, names: &[&str]) -> Option<()> {
        if !query.order_by.is_empty() {
            self.clause("  ORDER BY ");
        }
        self.join(&query.order_by, ", ", |printer, key| {
            printer.output_key(&key.key, names)?;
            printer.direction(key);
            Some(())
        })?;
        self.optional_clause(" OFFSET ", query.offset.as_ref())?;
        match &query.limit {
            Some(count) if query.with_ties => {
                self.clause(" FETCH FIRST ");
                self.template("(@0) ROWS WITH TIES", &[count])?;
            }
            Some(Node::Constant { value: Value::Null, .. }) => self.clause(" LIMIT ALL"),
            count => self.optional_clause(" LIMIT ", count.as_ref())?,
        }
        Some(())
    }

    fn locks(&mut self, query: &Query, select: Option<&Select>) -> Option<()> {
        for lock in &query.locks {
            let mut ranges: Vec<Option<usize>> = lock.ranges.iter().copied().map(Some).collect();
            match select {
                _ if !ranges.is_empty() => {}
                Some(select) => {
                    let lockable = select.items().into_iter().filter(|item| {
                        matches!(item.source, Source::Table { .. } | Source::Subquery(_))
                    });
                    ranges.extend(lockable.map(|item| Some(item.range)));
                }
                None => ranges.push(None),
            }
            for range in ranges {
                self.clause(&format!(" FOR {}", lock.strength));
                if let Some(range) = range {
                    self.push(&format!(" OF {}", quote_identifier(&self.aliases.range(range)?)));
                }
                lock.wait.iter().for_each(|wait| self.push(&format!(" {wait}")));
            }
        }
        Some(())
    }
}
