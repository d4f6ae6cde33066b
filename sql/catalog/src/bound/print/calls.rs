//! Prints function calls, windows and sort keys.

use super::Printer;
use super::expressions::Parent;
use crate::bound::call_syntax::SqlSyntaxCall;
use crate::bound::tree::{Call, CallClauses, Json, Node, Over, SortKey, Window};

impl<'a> Printer<'a> {
    pub(super) fn call(&mut self, call: &'a Call) -> Option<()> {
        if let Some(call) = SqlSyntaxCall::of(call) {
            if let ("timezone", [zone, value]) = (call.name, call.arguments.as_slice()) {
                return self.parenthesized(true, |printer| {
                    printer.operand(value, Parent::Other)?;
                    printer.push(" AT TIME ZONE ");
                    printer.operand(zone, Parent::Other)
                });
            }
            return self.template(&call.template, &call.arguments);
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

    /// If `key` is a position in the select list, returns the expression at that position.
    /// Otherwise returns `key`.
    pub(super) fn selected(&self, key: &'a Node) -> &'a Node {
        match key {
            Node::Output(position) => {
                self.level.targets.get(*position).map_or(key, |target| &target.1)
            }
            key => key,
        }
    }

    /// Prints a sort or grouping key.
    pub(super) fn key(&mut self, key: &'a Node) -> Option<()> {
        let key = self.selected(key);
        let wraps = match key {
            // Always print a constant with its type, because a bare number would be read as a
            // position in the select list.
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
