//! Prints expressions. The pretty form omits the parentheses that PostgreSQL omits.

use super::Printer;
use crate::bound::Owner;
use crate::bound::constants::current_fields;
use crate::bound::tree::{Branch, Callee, Comparison, Node, OwnRow, SubqueryKind, Subscript, Type};
use crate::quote_identifier;

/// The kind of node around an operand, which decides whether the operand needs parentheses.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Parent {
    Arithmetic { precedence: u8, is_left: bool },
    And,
    Or,
    Not,
    Other,
}

fn precedence(node: &Node) -> Option<u8> {
    let Node::Operator { operator: Callee::Builtin { name, .. }, left: Some(_), .. } = node else {
        return None;
    };
    match name.as_str() {
        "+" | "-" => Some(1),
        "*" | "/" | "%" => Some(2),
        _ => None,
    }
}

fn needs_parentheses(node: &Node, parent: Parent) -> bool {
    limits::check();
    let in_condition = matches!(parent, Parent::And | Parent::Or | Parent::Not);
    match (node, parent) {
        (Node::Operator { .. }, Parent::Arithmetic { precedence: outer, is_left }) => {
            precedence(node).is_none_or(|own| own < outer || own == outer && !is_left)
        }
        (
            Node::Operator { .. } | Node::Test { .. } | Node::Distinct(_) | Node::Subquery { .. },
            _,
        ) => !in_condition,
        (Node::Cast { operand, by_function: false, .. }, _) => {
            needs_parentheses(operand, Parent::Other)
        }
        (Node::And(_) | Node::Not(_), _) => !matches!(parent, Parent::And | Parent::Or),
        (Node::Or(_), _) => parent != Parent::Or,
        _ => {
            matches!(node, Node::Quantified { .. } | Node::Collate { .. } | Node::RowComparison(_))
        }
    }
}

impl<'a> Printer<'a> {
    pub(super) fn node(&mut self, node: &'a Node) -> Option<()> {
        let is_open = matches!(
            node,
            Node::Operator { .. }
                | Node::And(_)
                | Node::Or(_)
                | Node::Not(_)
                | Node::Test { .. }
                | Node::Distinct(_)
                | Node::Quantified { .. }
                | Node::Collate { .. }
        );
        let compares_row_with_query = matches!(node, Node::Operator { left: Some(left), right, .. }
            if matches!((&**left, &**right), (Node::Row(_), Node::Subquery { .. })));
        self.parenthesized(compares_row_with_query || is_open && !self.is_pretty(), |printer| {
            printer.bare(node)
        })
    }

    pub(super) fn operand(&mut self, node: &'a Node, parent: Parent) -> Option<()> {
        let wraps = self.is_pretty() && needs_parentheses(node, parent);
        self.parenthesized(wraps, |printer| printer.node(node))
    }

    pub(super) fn list(&mut self, open: &str, nodes: &'a [Node], close: &str) -> Option<()> {
        self.push(open);
        self.join(nodes, ", ", Self::node)?;
        self.push(close);
        Some(())
    }

    /// Prints one expression of a list. A whole-row reference gets a cast, because a plain `t.*` in
    /// a list would be expanded to the columns of `t`.
    pub(super) fn unexpanded(&mut self, node: &'a Node) -> Option<()> {
        self.node(node)?;
        match node {
            Node::WholeRow { ty, .. } => self.cast_to(Type::new(*ty)),
            _ => Some(()),
        }
    }

    fn bare(&mut self, node: &'a Node) -> Option<()> {
        limits::check();
        match node {
            Node::Constant { ty, value } => _ = self.constant(*ty, value)?,
            Node::Column { range, number } => {
                self.column(*range, &self.aliases.column(*range, *number)?);
            }
            Node::SystemColumn { range, name } => self.column(*range, name),
            Node::WholeRow { range, .. } => {
                self.identifier(&self.aliases.range(*range)?);
                self.push(".*");
            }
            Node::OwnColumn { row, field } => self.own_column(*row, *field)?,
            Node::Output(position) => self.push(&position.checked_add(1)?.to_string()),
            Node::BareColumn(name) => self.identifier(name),
            Node::Parameter(number) => self.parameter(*number)?,
            Node::Keyword(keyword) => self.push(keyword),
            Node::Cast { operand, ty, .. } => self.cast(operand, *ty)?,
            Node::Operator { operator, left, right } => {
                self.operator(operator, left.as_deref(), right, precedence(node))?;
            }
            Node::And(terms) => {
                self.join(terms, " AND ", |p, term| p.operand(term, Parent::And))?
            }
            Node::Or(terms) => self.join(terms, " OR ", |p, term| p.operand(term, Parent::Or))?,
            Node::Not(operand) => {
                self.push("NOT ");
                self.operand(operand, Parent::Not)?;
            }
            Node::Test { operand, test } => {
                self.operand(operand, Parent::Other)?;
                self.push(&format!(" IS {test}"));
            }
            Node::Distinct(pair) => self.infix(pair, "IS DISTINCT FROM")?,
            Node::NullIf(pair) => self.template("NULLIF(@0, @1)", &[&pair.left, &pair.right])?,
            Node::RowComparison(pair) => {
                self.parenthesized(true, |p| p.infix(pair, &p.operator_name(&pair.operator)?))?;
            }
            Node::Quantified { comparison, all, .. } => self.quantified(comparison, *all)?,
            Node::Subquery { kind, query } => {
                let close = self.open_subquery(kind)?;
                self.query(query, &[], false)?;
                self.push(close);
            }
            Node::Array { elements, ty } => {
                self.list("ARRAY[", elements, "]")?;
                if elements.is_empty() {
                    self.cast_to(*ty)?;
                }
            }
            Node::Row(fields) => {
                self.push("ROW");
                self.parenthesized(true, |printer| printer.join(fields, ", ", Self::unexpanded))?;
            }
            Node::Composite { ty, fields } => self.composite(*ty, fields)?,
            Node::Case { operand, branches, otherwise } => {
                self.case(operand.as_deref(), branches, otherwise)?;
            }
            Node::Construct { keyword, arguments } => {
                self.list(&format!("{keyword}("), arguments, ")")?;
            }
            Node::Call(call) => self.call(call)?,
            Node::Field { operand, field } => {
                let is_chain = matches!(**operand, Node::Field { .. } | Node::Subscript { .. });
                self.parenthesized(!is_chain, |printer| printer.node(operand))?;
                self.push(&format!(".{}", quote_identifier(&self.tree.fields.get(*field)?.name)));
            }
            Node::Subscript { operand, subscripts } => self.subscripts(operand, subscripts)?,
            Node::Collate { operand, collation } => {
                self.operand(operand, Parent::Other)?;
                self.push(&format!(" COLLATE {}", self.collation_name(collation)?));
            }
            Node::Json(json) => self.json(json)?,
            Node::JsonQuery(query) => self.json_query(query)?,
            Node::Assigned(value) => self.operand(value, Parent::Other)?,
        }
        Some(())
    }

    fn cast(&mut self, operand: &'a Node, ty: Type) -> Option<()> {
        limits::check();
        let wraps = !self.is_pretty();
        // For a cast to a string type, PostgreSQL prints `x::type COLLATE c` instead of `(x COLLATE
        // c)::type`.
        if let Node::Collate { operand, collation } = operand
            && functions::type_catalog::category(self.catalog, ty.oid) == 'S'
        {
            return self.parenthesized(wraps, |printer| {
                printer.cast(operand, ty)?;
                printer.push(&format!(" COLLATE {}", printer.collation_name(collation)?));
                Some(())
            });
        }
        self.parenthesized(wraps, |printer| printer.operand(operand, Parent::Other))?;
        self.cast_to(ty)
    }

    fn column(&mut self, range: usize, name: &str) {
        if let Some(range) = self.aliases.range(range).filter(|_| self.level.qualifies_columns) {
            self.identifier(&range);
            self.push(".");
        }
        self.identifier(name);
    }

    fn own_column(&mut self, row: OwnRow, field: Option<usize>) -> Option<()> {
        let qualifier = match row {
            OwnRow::Old => Some("old"),
            OwnRow::New => Some("new"),
            _ if field.is_none() || self.level.qualifies_columns => {
                Some(self.owner.relation()?.name.as_str())
            }
            OwnRow::Table | OwnRow::Policy => None,
        };
        let name = match field {
            Some(field) => quote_identifier(&self.tree.fields.get(field)?.name),
            None => "*".to_owned(),
        };
        let parts: Vec<String> =
            qualifier.map(quote_identifier).into_iter().chain([name]).collect();
        self.push(&parts.join("."));
        Some(())
    }

    fn parameter(&mut self, number: usize) -> Option<()> {
        let Owner::Routine(routine) = self.owner else { return None };
        let name = &routine.inputs().nth(number)?.name;
        if name.is_empty() {
            self.push(&format!("${}", number + 1));
        } else if self.level.has_ranges {
            self.push(&crate::qualified(&routine.name, name));
        } else {
            self.identifier(name);
        }
        Some(())
    }

    fn operator(
        &mut self,
        operator: &Callee,
        left: Option<&'a Node>,
        right: &'a Node,
        precedence: Option<u8>,
    ) -> Option<()> {
        let parent = |is_left| {
            precedence
                .map_or(Parent::Other, |precedence| Parent::Arithmetic { precedence, is_left })
        };
        if let Some(left) = left {
            match (left, right) {
                (Node::Row(fields), Node::Subquery { .. }) if fields.len() > 1 => {
                    self.list("(", fields, ")")?
                }
                _ => self.operand(left, parent(true))?,
            }
            self.push(" ");
        }
        self.push(&self.operator_name(operator)?);
        self.push(" ");
        self.operand(right, parent(false))
    }

    fn infix(&mut self, pair: &'a Comparison, words: &str) -> Option<()> {
        self.operand(&pair.left, Parent::Other)?;
        self.push(&format!(" {words} "));
        self.operand(&pair.right, Parent::Other)
    }

    /// Prints `template`, replacing `@0`, `@1` and so on with the node at that index in `nodes`.
    pub(super) fn template(&mut self, template: &str, nodes: &[&'a Node]) -> Option<()> {
        let mut parts = template.split('@');
        self.push(parts.next()?);
        for part in parts {
            let (number, text) = part.split_at_checked(1)?;
            self.node(nodes.get(number.parse::<usize>().ok()?)?)?;
            self.push(text);
        }
        Some(())
    }

    fn quantified(&mut self, pair: &'a Comparison, all: bool) -> Option<()> {
        self.operand(&pair.left, Parent::Other)?;
        let operator = self.operator_name(&pair.operator)?;
        self.push(&format!(" {operator} {} ", if all { "ALL" } else { "ANY" }));
        self.parenthesized(true, |printer| match &pair.right {
            Node::Cast { operand, ty, implicit: false, .. }
                if matches!(**operand, Node::Subquery { kind: SubqueryKind::Scalar, .. }) =>
            {
                printer.operand(operand, Parent::Other)?;
                printer.cast_to(*ty)
            }
            array => printer.operand(array, Parent::Other),
        })
    }

    /// Prints the opening text of a subquery expression, such as `ARRAY(`, and returns the matching
    /// closing text.
    fn open_subquery(&mut self, kind: &'a SubqueryKind) -> Option<&'static str> {
        match kind {
            SubqueryKind::Scalar => self.push("("),
            SubqueryKind::Array => self.push("ARRAY("),
            SubqueryKind::Exists => self.push("(EXISTS ("),
            SubqueryKind::Quantified { left, operator, all } => {
                self.push("(");
                self.parenthesized(left.len() > 1, |printer| printer.list("", left, ""))?;
                match (self.operator_name(operator)?.as_str(), all) {
                    ("=", false) => self.push(" IN ("),
                    (name, false) => self.push(&format!(" {name} ANY (")),
                    (name, true) => self.push(&format!(" {name} ALL (")),
                }
            }
        }
        Some(if matches!(kind, SubqueryKind::Scalar | SubqueryKind::Array) { ")" } else { "))" })
    }

    fn composite(&mut self, ty: types::Oid, fields: &'a [(usize, Node)]) -> Option<()> {
        self.push("ROW(");
        self.join(
            current_fields(self.tree, self.catalog, ty, fields)?,
            ", ",
            |printer, (_, value)| {
                printer.push_if(value.is_none(), "NULL");
                value.map_or(Some(()), |value| printer.unexpanded(value))
            },
        )?;
        self.push(")");
        self.cast_to(Type::new(ty))
    }

    fn case(
        &mut self,
        operand: Option<&'a Node>,
        branches: &'a [Branch],
        otherwise: &'a Node,
    ) -> Option<()> {
        self.line(0, "CASE ");
        self.level.indent += 4;
        if let Some(operand) = operand {
            self.node(operand)?;
        }
        for branch in branches {
            self.line(0, "WHEN ");
            self.node(&branch.condition)?;
            self.push(" THEN ");
            self.node(&branch.result)?;
        }
        self.line(0, "ELSE ");
        self.node(otherwise)?;
        self.level.indent -= 4;
        self.line(0, "END");
        Some(())
    }

    fn subscripts(&mut self, operand: &'a Node, subscripts: &'a [Subscript]) -> Option<()> {
        let is_name =
            matches!(operand, Node::Column { .. } | Node::OwnColumn { .. } | Node::Field { .. });
        self.parenthesized(!is_name, |printer| printer.node(operand))?;
        let slices = subscripts.iter().any(|one| matches!(one, Subscript::Slice(..)));
        subscripts.iter().try_for_each(|subscript| self.subscript(subscript, slices))
    }

    /// Prints one subscript. With `as_slice`, an index is printed as the slice that ends there.
    pub(super) fn subscript(&mut self, subscript: &'a Subscript, as_slice: bool) -> Option<()> {
        self.push("[");
        match subscript {
            Subscript::Index(index) => {
                self.push_if(as_slice, "1:");
                self.node(index)?;
            }
            Subscript::Slice(lower, upper) => {
                self.list("", lower.as_slice(), ":")?;
                self.list("", upper.as_slice(), "")?;
            }
        }
        self.push("]");
        Some(())
    }
}
