//! Converts bound expressions back to syntax: constants, columns, casts, operators and
//! constructors.

use syntax::ast::{self, Expr, IndirectionStep, LiteralValue, SqlValueFunction};
use types::{Oid, oid};

use super::{Lowering, NOWHERE, column_reference, explicit_row, implicit_row, integer, literal};
use crate::bound::Owner;
use crate::bound::constants::{self, ConstantText};
use crate::bound::tree::{Callee, Node, OwnRow, Subscript, Type, Value};
use crate::row_security::ROW;

impl Lowering<'_> {
    pub(super) fn node(&mut self, node: &Node) -> Option<Expr> {
        limits::check();
        match node {
            Node::Constant { ty, value } => self.constant(*ty, value),
            Node::Column { range, number } => {
                Some(self.column(*range, self.aliases.column(*range, *number)?))
            }
            Node::SystemColumn { range, name } => Some(self.column(*range, name.clone())),
            Node::WholeRow { range, .. } => {
                Some(column_reference(vec![self.aliases.range(*range)?]))
            }
            Node::OwnColumn { row, field } => self.own_column(*row, *field),
            Node::Output(position) => i32::try_from(position.checked_add(1)?).ok().map(integer),
            Node::BareColumn(name) => Some(column_reference(vec![name.clone()])),
            Node::Parameter(number) => self.parameter(*number),
            Node::Keyword(word) => keyword(word),
            Node::Cast { operand, ty, .. } => {
                let operand = self.node(operand)?;
                self.cast(operand, *ty)
            }
            Node::Operator { .. } => self.operator_chain(node),
            Node::And(terms) => self.connective(terms, true),
            Node::Or(terms) => self.connective(terms, false),
            Node::Not(operand) => self.negation(operand),
            Node::Test { operand, test } => self.test(operand, test),
            Node::Distinct(pair) => self.distinct(pair),
            Node::NullIf(pair) => self.null_if(pair),
            Node::RowComparison(pair) => {
                let (left, right) = self.sides(pair)?;
                self.operator(&pair.operator, Some(left), right)
            }
            Node::Quantified { comparison, all, is_list } => {
                self.quantified(comparison, *all, *is_list)
            }
            Node::Subquery { kind, query } => self.subquery(kind, query),
            Node::Array { elements, ty } => {
                let array = Expr::Array { elements: self.nodes(elements)?, location: NOWHERE };
                if elements.is_empty() { self.cast(array, *ty) } else { Some(array) }
            }
            Node::Row(fields) => self.nodes(fields).map(explicit_row),
            Node::Composite { ty, fields } => self.composite(*ty, fields),
            Node::Case { operand, branches, otherwise } => {
                self.case(operand.as_deref(), branches, otherwise)
            }
            Node::Construct { keyword, arguments } => construct(keyword, self.nodes(arguments)?),
            Node::Call(call) => self.call(call),
            Node::Field { operand, field } => self.field(operand, *field),
            Node::Subscript { operand, subscripts } => self.subscripts(operand, subscripts),
            Node::Collate { operand, collation } => {
                let (expr, collation) = (self.node(operand)?, self.collation_name(collation)?);
                Some(Expr::Collate(Box::new(ast::CollateExpr {
                    expr,
                    collation,
                    location: NOWHERE,
                })))
            }
            Node::Json(json) => self.json(json),
            Node::JsonQuery(query) => self.json_query(query).map(|json| Expr::Json(Box::new(json))),
            Node::Assigned(value) => self.node(value),
        }
    }

    pub(super) fn nodes(&mut self, nodes: &[Node]) -> Option<Vec<Expr>> {
        self.each(nodes, Self::node)
    }

    pub(super) fn optional_node(&mut self, node: Option<&Node>) -> Option<Option<Expr>> {
        self.optional(node, Self::node)
    }

    pub(super) fn cast(&self, expr: Expr, ty: Type) -> Option<Expr> {
        let type_name = self.type_name(ty)?;
        Some(Expr::TypeCast(Box::new(ast::TypeCast { expr, type_name, location: NOWHERE })))
    }

    /// Converts a constant to a literal, with a cast unless the literal already has the right type.
    /// A negative number becomes a string with a cast.
    fn constant(&self, ty: Type, value: &Value) -> Option<Expr> {
        let text = ConstantText {
            tree: self.tree,
            catalog: self.catalog,
            scalar: &|_, text| text.to_owned(),
            object: &|ty, object| self.object_text(ty, object),
        }
        .text(ty.oid, value)?;
        let is_unsigned = text.starts_with(|first: char| first.is_ascii_digit());
        let (value, needs_type) = match (value, ty.oid) {
            (Value::Null, _) => (LiteralValue::Null, ty.oid != oid::UNKNOWN),
            (_, oid::BOOL) => (LiteralValue::Boolean(text == "t"), false),
            (_, oid::INT4) if is_unsigned => (LiteralValue::Integer(text.parse().ok()?), false),
            (_, oid::NUMERIC) if is_unsigned && text.contains('.') => {
                (LiteralValue::Numeric(text), ty.modifier >= 0)
            }
            _ => (LiteralValue::String(text), ty.oid != oid::UNKNOWN),
        };
        if needs_type { self.cast(literal(value), ty) } else { Some(literal(value)) }
    }

    /// The text of a constant of an OID alias type, such as `regclass`.
    fn object_text(&self, ty: Oid, object: Oid) -> Option<String> {
        match ty {
            _ if self.is_pinned() => Some(object.to_string()),
            oid::REGCLASS => {
                Some(self.relation_name(object).map_or(object.to_string(), |name| name.to_string()))
            }
            _ => constants::object_without_session(ty, object),
        }
    }

    fn column(&self, range: usize, name: String) -> Expr {
        let qualifier = self.aliases.range(range).or_else(|| self.aliases.using_alias(range));
        let qualifier = qualifier.filter(|_| self.level.qualifies_columns);
        column_reference(qualifier.into_iter().chain([name]).collect())
    }

    fn own_column(&self, row: OwnRow, field: Option<usize>) -> Option<Expr> {
        let qualifier = match row {
            OwnRow::Old => Some("old"),
            OwnRow::New => Some("new"),
            OwnRow::Policy => Some(ROW),
            OwnRow::Table if field.is_none() || self.level.qualifies_columns => {
                Some(self.owner.relation()?.name.as_str())
            }
            OwnRow::Table => None,
        };
        let name = match field {
            Some(field) => Some(self.tree.fields.get(field)?.name.as_str()),
            None => None,
        };
        // Replace `tableoid` with a constant, because a row that is being written has no system
        // columns yet.
        if self.is_pinned() && row != OwnRow::Policy && name == Some("tableoid") {
            let owner = self.owner.relation()?;
            // For `tableoid` in a trigger's transition table, use the OID of the real table. The
            // transition table is a virtual copy with a different OID.
            let copied = self.catalog.relation_of_row_type(owner.type_oid);
            let table = copied.filter(|_| owner.is_virtual()).map_or(owner.oid, |table| table.oid);
            return self
                .cast(literal(LiteralValue::String(table.to_string())), Type::new(oid::OID));
        }
        let fields: Vec<String> = qualifier.into_iter().chain(name).map(str::to_owned).collect();
        // A bare name means the whole row only if no column has that name.
        let star = name.is_none()
            && self.owner.relation().is_some_and(|table| table.column(&fields[0]).is_some());
        Some(Expr::ColumnRef(ast::ColumnRef { fields, star, location: NOWHERE }))
    }

    fn parameter(&self, number: usize) -> Option<Expr> {
        let Owner::Routine(routine) = self.owner else { return None };
        let name = &routine.inputs().nth(number)?.name;
        if name.is_empty() || self.is_pinned() {
            let number = u32::try_from(number + 1).ok()?;
            return Some(Expr::Parameter { number, location: NOWHERE });
        }
        let qualifier = self.level.has_ranges.then_some(&routine.name);
        Some(column_reference(qualifier.into_iter().chain([name]).cloned().collect()))
    }

    pub(super) fn operator(
        &self,
        callee: &Callee,
        left: Option<Expr>,
        right: Expr,
    ) -> Option<Expr> {
        let (schema, name) = self.operator_name(callee)?;
        let operator = ast::OperatorExpr { schema, name, left, right, location: NOWHERE };
        Some(Expr::Operator(Box::new(operator)))
    }

    /// Converts a chain of operators, such as `a + b + c`, to syntax. It walks the left operands in
    /// a loop instead of recursing, because a chain may have thousands of terms.
    fn operator_chain(&mut self, top: &Node) -> Option<Expr> {
        let (mut spine, mut bottom) = (Vec::new(), Some(top));
        while let Some(Node::Operator { operator, left, right }) = bottom {
            spine.push((operator, &**right));
            bottom = left.as_deref();
        }
        let mut left = match (bottom, spine.last()) {
            // `(a, b) = (SELECT …)` compares a row with the columns of a subquery.
            (Some(Node::Row(fields)), Some((_, Node::Subquery { .. }))) if fields.len() > 1 => {
                Some(implicit_row(self.nodes(fields)?)?)
            }
            _ => self.optional_node(bottom)?,
        };
        for (operator, right) in spine.into_iter().rev() {
            let right = self.node(right)?;
            left = Some(self.operator(operator, left, right)?);
        }
        left
    }

    /// Converts an AND or OR chain back to syntax. If the first term is a chain of the same
    /// operator, it is flattened into this chain, as the parser does.
    fn connective(&mut self, terms: &[Node], is_and: bool) -> Option<Expr> {
        let (first, rest) = terms.split_first()?;
        let mut lowered = match self.node(first)? {
            only if rest.is_empty() => return Some(only),
            Expr::And(inner) if is_and => inner,
            Expr::Or(inner) if !is_and => inner,
            first => vec![first],
        };
        lowered.extend(self.nodes(rest)?);
        Some(if is_and { Expr::And(lowered) } else { Expr::Or(lowered) })
    }

    fn composite(&mut self, ty: Oid, fields: &[(usize, Node)]) -> Option<Expr> {
        let fields = constants::current_fields(self.tree, self.catalog, ty, fields)?;
        let values = self.each(fields, |lowering, (_, value)| match value {
            Some(value) => lowering.node(value),
            None => Some(literal(LiteralValue::Null)),
        })?;
        self.cast(explicit_row(values), Type::new(ty))
    }

    fn field(&mut self, operand: &Node, field: usize) -> Option<Expr> {
        let name = self.tree.fields.get(field)?.name.clone();
        let steps = vec![IndirectionStep::Field { name, location: NOWHERE }];
        let continues = matches!(operand, Node::Field { .. } | Node::Subscript { .. });
        Some(indirection(self.node(operand)?, steps, continues))
    }

    /// Converts array subscripts back to syntax. They are not merged with subscripts of the
    /// operand, because `(a[1:2])[1]` differs from `a[1:2][1]`.
    fn subscripts(&mut self, operand: &Node, subscripts: &[Subscript]) -> Option<Expr> {
        let base = self.node(operand)?;
        let steps = self.each(subscripts, Self::subscript)?;
        Some(indirection(base, steps, matches!(operand, Node::Field { .. })))
    }

    pub(super) fn subscript(&mut self, subscript: &Subscript) -> Option<IndirectionStep> {
        match subscript {
            Subscript::Index(index) => self.node(index).map(IndirectionStep::Index),
            Subscript::Slice(lower, upper) => Some(IndirectionStep::Slice {
                lower: self.optional_node(lower.as_ref())?,
                upper: self.optional_node(upper.as_ref())?,
            }),
        }
    }
}

/// Applies subscript or field `steps` to `base`. If `continues` is true and `base` is itself an
/// indirection, the steps are appended to its chain.
fn indirection(base: Expr, steps: Vec<IndirectionStep>, continues: bool) -> Expr {
    match base {
        Expr::Indirection(mut chain) if continues => {
            chain.steps.extend(steps);
            Expr::Indirection(chain)
        }
        base => Expr::Indirection(Box::new(ast::Indirection { base, steps })),
    }
}

fn construct(keyword: &str, arguments: Vec<Expr>) -> Option<Expr> {
    let location = NOWHERE;
    match keyword {
        "COALESCE" => Some(Expr::Coalesce { arguments, location }),
        "GREATEST" => Some(Expr::MinMax { greatest: true, arguments, location }),
        "LEAST" => Some(Expr::MinMax { greatest: false, arguments, location }),
        "GROUPING" => Some(Expr::Grouping { arguments, location }),
        _ => None,
    }
}

/// Converts a keyword to an expression. The keyword may have a precision, as in `CURRENT_TIME(3)`.
fn keyword(text: &str) -> Option<Expr> {
    if text == "MERGE_ACTION()" {
        return Some(Expr::MergeAction { location: NOWHERE });
    }
    let (word, precision) = match text.split_once('(') {
        Some((word, rest)) => (word, Some(rest.strip_suffix(')')?.parse().ok()?)),
        None => (text, None),
    };
    let function = match word {
        "VALUE" => return Some(column_reference(vec!["value".to_owned()])),
        "DEFAULT" => return Some(Expr::Default { location: NOWHERE }),
        "CURRENT_DATE" => SqlValueFunction::CurrentDate,
        "CURRENT_TIME" => SqlValueFunction::CurrentTime,
        "CURRENT_TIMESTAMP" => SqlValueFunction::CurrentTimestamp,
        "LOCALTIME" => SqlValueFunction::LocalTime,
        "LOCALTIMESTAMP" => SqlValueFunction::LocalTimestamp,
        "CURRENT_ROLE" => SqlValueFunction::CurrentRole,
        "CURRENT_USER" => SqlValueFunction::CurrentUser,
        "USER" => SqlValueFunction::User,
        "SESSION_USER" => SqlValueFunction::SessionUser,
        "SYSTEM_USER" => SqlValueFunction::SystemUser,
        "CURRENT_CATALOG" => SqlValueFunction::CurrentCatalog,
        "CURRENT_SCHEMA" => SqlValueFunction::CurrentSchema,
        _ => return None,
    };
    Some(Expr::SqlValue { function, precision, location: NOWHERE })
}
