//! Prints function calls, windows and sort keys.

use super::expressions::Parent;
use super::{Printer, Style};
use crate::bound::tree::{Call, CallClauses, Callee, Json, Node, Over, SortKey, Value, Window};

/// Whether the grammar accepts the node wherever it accepts a function call.
pub fn looks_like_call(node: &Node) -> bool {
    matches!(
        node,
        Node::Call(_) | Node::NullIf(_) | Node::Construct { .. } | Node::Keyword(_) | Node::Json(_)
    )
}

/// SQL's own syntax for a built-in function, as a template.
fn sql_syntax(name: &str, arguments: &[&Node]) -> Option<String> {
    let word = |node: &Node| match node {
        Node::Constant { value: Value::Text(word), .. } => {
            word.chars().all(|letter| letter.is_ascii_alphabetic()).then(|| word.clone())
        }
        _ => None,
    };
    let is_text = |node: &Node| matches!(node, Node::Constant { ty, .. } | Node::Cast { ty, .. } if ty.oid == types::oid::TEXT);
    let template = match (name, arguments) {
        ("extract", [field, _]) => return Some(format!("EXTRACT({} FROM @1)", word(field)?)),
        ("normalize", [_, form]) => return Some(format!("NORMALIZE(@0, {})", word(form)?)),
        ("is_normalized", [_, form]) => return Some(format!("(@0 IS {} NORMALIZED)", word(form)?)),
        ("normalize", [_]) => "NORMALIZE(@0)",
        ("is_normalized", [_]) => "(@0 IS NORMALIZED)",
        ("position", [_, _]) => "POSITION((@1) IN (@0))",
        ("substring", [_, pattern]) if is_text(pattern) => return None,
        ("substring", [_, _]) => "SUBSTRING(@0 FROM @1)",
        ("substring", [_, _, escape]) if is_text(escape) => "SUBSTRING(@0 SIMILAR @1 ESCAPE @2)",
        ("substring", [_, _, _]) => "SUBSTRING(@0 FROM @1 FOR @2)",
        ("overlay", [_, _, _]) => "OVERLAY(@0 PLACING @1 FROM @2)",
        ("overlay", [_, _, _, _]) => "OVERLAY(@0 PLACING @1 FROM @2 FOR @3)",
        ("btrim", [_]) => "TRIM(BOTH FROM @0)",
        ("btrim", [_, _]) => "TRIM(BOTH @1 FROM @0)",
        ("ltrim", [_]) => "TRIM(LEADING FROM @0)",
        ("ltrim", [_, _]) => "TRIM(LEADING @1 FROM @0)",
        ("rtrim", [_]) => "TRIM(TRAILING FROM @0)",
        ("rtrim", [_, _]) => "TRIM(TRAILING @1 FROM @0)",
        ("overlaps", [_, _, _, _]) => "((@0, @1) OVERLAPS (@2, @3))",
        ("pg_collation_for", [_]) => "COLLATION FOR (@0)",
        _ => return None,
    };
    Some(template.to_owned())
}

impl<'a> Printer<'a> {
    pub(super) fn call(&mut self, call: &'a Call) -> Option<()> {
        if call.sql_syntax
            && !matches!(self.style, Style::Executable)
            && let Callee::Builtin { name, .. } = &call.function
        {
            // This syntax hides implicit casts.
            let arguments = call.arguments.iter().map(|(_, value)| match value {
                Node::Cast { operand, implicit: true, .. } => &**operand,
                value => value,
            });
            let arguments: Vec<&Node> = arguments.collect();
            if let ("timezone", [zone, value]) = (name.as_str(), arguments.as_slice()) {
                return self.parenthesized(true, |printer| {
                    printer.operand(value, Parent::Other)?;
                    printer.push(" AT TIME ZONE ");
                    printer.operand(zone, Parent::Other)
                });
            }
            if let Some(template) = sql_syntax(name, &arguments) {
                return self.template(&template, &arguments);
            }
        }
        let clauses = &call.clauses;
        self.push(&self.function_name(&call.function)?);
        self.push(if clauses.distinct { "(DISTINCT " } else { "(" });
        self.push_if(clauses.star, "*");
        self.join(call.arguments.iter().zip(1..), ", ", |printer, ((name, value), number)| {
            printer.push_if(call.variadic && number == call.arguments.len(), "VARIADIC ");
            if let Some(name) = name {
                printer.identifier(name);
                printer.push(" => ");
            }
            printer.node(value)
        })?;
        let start = if clauses.within_group { ") WITHIN GROUP (ORDER BY " } else { " ORDER BY " };
        self.sort_keys(start, &clauses.order_by)?;
        self.close_call(clauses)
    }

    pub(super) fn json(&mut self, json: &'a Json) -> Option<()> {
        self.push(&format!("{}(", json.keyword));
        self.join(&json.arguments, ", ", |printer, (key, value, format)| {
            if let Some(key) = key {
                printer.template("@0 : ", &[key])?;
            }
            printer.node(value)?;
            format.iter().for_each(|format| printer.push(&format!(" FORMAT {format}")));
            Some(())
        })?;
        self.sort_keys(" ORDER BY ", &json.clauses.order_by)?;
        json.options.iter().for_each(|option| self.push(&format!(" {option}")));
        self.push(&format!(" RETURNING {}", self.type_name(json.returning)?));
        self.close_call(&json.clauses)
    }

    fn close_call(&mut self, clauses: &'a CallClauses) -> Option<()> {
        self.push(")");
        if let Some(filter) = &clauses.filter {
            self.template(" FILTER (WHERE @0)", &[filter])?;
        }
        self.push_if(clauses.over.is_some(), " OVER ");
        match &clauses.over {
            Some(Over::Name(name)) => self.identifier(name),
            Some(Over::Window(window)) => self.window(window)?,
            None => {}
        }
        Some(())
    }

    pub(super) fn window(&mut self, window: &'a Window) -> Option<()> {
        self.push("(");
        let start = self.out.len();
        if let Some(base) = &window.base {
            self.identifier(base);
        }
        self.push_if(!window.partition_by.is_empty(), " PARTITION BY ");
        self.join(&window.partition_by, ", ", Self::key)?;
        self.sort_keys(" ORDER BY ", &window.order_by)?;
        if let Some(frame) = &window.frame {
            self.push(&format!(" {} ", frame.unit));
            self.push_if(frame.bounds.len() > 1, "BETWEEN ");
            self.join(&frame.bounds, " AND ", |printer, (offset, keywords)| {
                if let Some(offset) = offset {
                    printer.template("@0 ", &[offset])?;
                }
                printer.push(keywords);
                Some(())
            })?;
            if let Some(exclusion) = &frame.exclusion {
                self.push(&format!(" EXCLUDE {exclusion}"));
            }
        }
        if self.out[start..].starts_with(' ') {
            self.out.remove(start);
        }
        self.push(")");
        Some(())
    }

    /// The expression behind a select list position. Executable SQL keeps the position, so that it is evaluated once.
    pub(super) fn selected(&self, key: &'a Node) -> &'a Node {
        match key {
            Node::Output(position) if !self.is_executable() => {
                self.level.targets.get(*position).map_or(key, |target| &target.1)
            }
            key => key,
        }
    }

    /// A sort or grouping key.
    pub(super) fn key(&mut self, key: &'a Node) -> Option<()> {
        let key = self.selected(key);
        let wraps = match key {
            // A bare number would be a position.
            Node::Constant { ty, value } => {
                return if self.constant(*ty, value)? { Some(()) } else { self.cast_to(*ty) };
            }
            Node::Column { .. }
            | Node::SystemColumn { .. }
            | Node::WholeRow { .. }
            | Node::Output(_) => false,
            Node::Call(_) | Node::Json(_) | Node::Cast { by_function: true, .. } => true,
            _ => self.is_pretty(),
        };
        self.parenthesized(wraps, |printer| printer.node(key))
    }

    fn sort_keys(&mut self, start: &str, keys: &'a [SortKey]) -> Option<()> {
        self.push_if(!keys.is_empty(), start);
        self.join(keys, ", ", |printer, key| {
            printer.key(&key.key)?;
            printer.direction(key);
            Some(())
        })
    }

    pub(super) fn direction(&mut self, key: &SortKey) {
        if let Some(operator) = &key.using {
            let nulls = if key.nulls_first { "FIRST" } else { "LAST" };
            return self.push(&format!(" USING {operator} NULLS {nulls}"));
        }
        self.push(match (key.descending, key.nulls_first) {
            (false, false) => "",
            (false, true) => " NULLS FIRST",
            (true, true) => " DESC",
            (true, false) => " DESC NULLS LAST",
        });
    }
}
