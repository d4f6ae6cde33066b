//! Prints a bound (name-resolved) tree as SQL, for `pg_get_viewdef`, `pg_get_expr` and error
//! messages. The printer uses the objects' current names in the catalog, and infers no types.
//!
//! Methods return `None` if the tree refers to something that does not exist.

mod calls;
mod constants;
mod expressions;
mod from;
mod modifications;
mod names;
mod queries;

use super::aliases::Aliases;
use super::tree::{Body, Node, Root, Step, Tree};
use super::{Owner, looks_like_call};
use crate::{Catalog, SystemContext, quote_identifier};

/// The layout of the SQL, and how it names objects.
#[derive(Clone, Copy)]
pub enum Style<'a> {
    /// `pg_get_*def`: PostgreSQL's layout, with the session's search path and output formats.
    Display { session: &'a dyn SystemContext, pretty: bool },
    /// For error messages: like the pretty form of `Display`, but names have no schema.
    Message,
}

/// Indentation of a nested query.
const QUERY_INDENT: i32 = 8;
/// Limits indentation, so that deeply nested SQL does not produce huge output. An indentation of
/// `n` characters, where `n` is at least this limit, is printed as `(n - INDENT_LIMIT) / 4`
/// characters, modulo the limit.
const INDENT_LIMIT: i32 = 40;

pub struct Printer<'a> {
    tree: &'a Tree,
    catalog: &'a Catalog,
    owner: Owner<'a>,
    style: Style<'a>,
    /// Select and FROM lists wrap at this width.
    width: usize,
    out: String,
    aliases: Aliases<'a>,
    level: Level<'a>,
    /// The names of the WITH queries in scope. They shadow tables of the same name.
    ctes: Vec<&'a str>,
    /// The paths of the target columns that the current statement has yet to print.
    paths: std::slice::Iter<'a, Vec<Step>>,
}

/// The printer's state for the query or subquery that it is printing.
#[derive(Clone, Copy, Default)]
struct Level<'a> {
    indent: i32,
    /// Whether the printer is already inside a query, so that any query printed next is a subquery.
    is_nested: bool,
    qualifies_columns: bool,
    has_ranges: bool,
    targets: &'a [(String, Node)],
}

impl<'a> Printer<'a> {
    pub fn new(tree: &'a Tree, catalog: &'a Catalog, owner: Owner<'a>, style: Style<'a>) -> Self {
        Printer {
            tree,
            catalog,
            owner,
            style,
            width: 0,
            out: String::new(),
            aliases: Aliases::new(tree, catalog, None),
            level: Level::default(),
            ctes: Vec::new(),
            paths: std::slice::Iter::default(),
        }
    }

    pub fn with_width(self, width: usize) -> Self {
        Printer { width, ..self }
    }

    pub fn print(mut self) -> Option<String> {
        match (&self.tree.root, self.owner) {
            (Root::Expression(node), owner) => {
                self.level.is_nested = true;
                if let Some(table) = owner.relation() {
                    self.aliases.reserve(&table.name);
                }
                self.node(node)?;
            }
            (Root::Queries(queries), Owner::Routine(routine)) => {
                self.level.is_nested = true;
                if routine.standard_body == Some('r') {
                    let Body::Select(select) = &queries.first()?.body else { return None };
                    self.push("RETURN ");
                    self.node(&select.targets.first()?.1)?;
                } else {
                    self.push("BEGIN ATOMIC\n");
                    self.level.indent = 1;
                    for query in queries {
                        self.query(query, &[], false)?;
                        self.push(";\n");
                    }
                    self.push("END");
                }
            }
            (Root::Queries(queries), owner) => {
                let columns = owner.relation().into_iter().flat_map(|view| view.live_columns());
                let names: Vec<&str> = columns.map(|column| column.name.as_str()).collect();
                self.query(queries.first()?, &names, true)?;
                self.push(";");
            }
        }
        Some(self.out)
    }

    /// Prints an index or partition key expression, in parentheses unless it looks like a function
    /// call.
    pub fn key_expression(self) -> Option<String> {
        let is_call = looks_like_call(self.tree.expression()?);
        self.print().map(|text| if is_call { text } else { format!("({text})") })
    }

    fn is_pretty(&self) -> bool {
        matches!(self.style, Style::Display { pretty: true, .. } | Style::Message)
    }

    fn push(&mut self, text: &str) {
        self.out.push_str(text);
    }

    fn push_if(&mut self, condition: bool, text: &str) {
        if condition {
            self.push(text);
        }
    }

    fn identifier(&mut self, name: &str) {
        self.push(&quote_identifier(name));
    }

    fn join<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        separator: &str,
        mut print: impl FnMut(&mut Self, T) -> Option<()>,
    ) -> Option<()> {
        items.into_iter().enumerate().try_for_each(|(position, item)| {
            self.push_if(position > 0, separator);
            print(self, item)
        })
    }

    fn parenthesized(
        &mut self,
        condition: bool,
        print: impl FnOnce(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.push_if(condition, "(");
        print(self)?;
        self.push_if(condition, ")");
        Some(())
    }

    fn trim(&mut self) {
        self.out.truncate(self.out.trim_end_matches(' ').len());
    }

    /// Starts a new line, indented by `shift` columns relative to the current level, and prints
    /// `text`. In a function's RETURN body, which stays on one line, a space replaces the line
    /// break.
    fn line(&mut self, shift: i32, text: &str) {
        self.trim();
        if !self.breaks_lines() {
            self.push_if(!self.out.is_empty() && !self.out.ends_with('('), " ");
            return self.push(text.trim_start());
        }
        let indent = match self.level.indent + shift {
            deep @ INDENT_LIMIT.. => (deep - INDENT_LIMIT) / 4 % INDENT_LIMIT,
            indent => indent.max(0),
        };
        self.out.push('\n');
        self.out.extend((0..indent).map(|_| ' '));
        self.push(text);
    }

    fn breaks_lines(&self) -> bool {
        !matches!(self.owner, Owner::Routine(one) if one.standard_body == Some('r'))
    }

    /// Starts a clause of the current query, such as FROM or WHERE. The clause goes on a new line,
    /// except in a function's RETURN body.
    fn clause(&mut self, text: &str) {
        self.line(-QUERY_INDENT, text);
    }
}

fn identifiers<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    names.into_iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(", ")
}
