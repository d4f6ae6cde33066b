//! Builds the nodes of expressions.

use catalog::bound::tree::{Branch, Collation, Node, OwnRow, Subscript, Value};
use catalog::bound::{Reference, Usage};
use functions::type_catalog::{base_type, element_type, is_polymorphic};
use syntax::ast::{self, Expr, IndirectionStep};
use types::{Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::constants::constant;
use super::notes::{Origin, Provider};
use super::{Builder, Typed, unstorable};
use crate::bind::select::figure_name;
use crate::resolve_type;

pub(super) fn boolean(node: Node) -> Typed {
    Typed { node, ty: SqlType::new(oid::BOOL) }
}

pub(super) fn negated_if(negated: bool, node: Node) -> Node {
    if negated { Node::Not(Box::new(node)) } else { node }
}

impl Builder<'_> {
    pub(super) fn expr(&mut self, expr: &Expr) -> SqlResult<Typed> {
        limits::check();
        self.properties.is_lax |= !matches!(
            expr,
            Expr::ColumnRef(_)
                | Expr::Parameter { .. }
                | Expr::Literal(_)
                | Expr::TypeCast(_)
                | Expr::Operator(_)
                | Expr::Function(_)
                | Expr::Like(_)
                | Expr::Not(_)
                | Expr::Indirection(_)
                | Expr::Collate(_)
        );
        let ty = self.notes.of(expr).map_or(SqlType::new(0), |note| note.ty);
        let node = match expr {
            Expr::Literal(_) => return self.literal(expr),
            Expr::TypeCast(cast) => {
                return self
                    .explicit_cast(&cast.expr, resolve_type(&cast.type_name, self.context.view)?);
            }
            Expr::Operator(operator) => return self.operator_chain(operator),
            Expr::Function(call) => return self.function(call, ty),
            Expr::And(terms) => return Ok(boolean(Node::And(self.each(terms, Self::condition)?))),
            Expr::Or(terms) => return Ok(boolean(Node::Or(self.each(terms, Self::condition)?))),
            Expr::Not(operand) => return Ok(boolean(negated_if(true, self.condition(operand)?))),
            Expr::ColumnRef(reference) => self.column_ref(expr, reference, ty),
            Expr::Parameter { number, .. } => Ok(self.parameter(*number as usize - 1)),
            Expr::Is(test) => self.test(test),
            Expr::IsDistinct(test) => self.distinct(test),
            Expr::InList(list) => self.in_list(list),
            Expr::Between(between) => self.between(between),
            Expr::Like(like) => self.like(like),
            Expr::Quantified(quantified) => self.quantified(quantified),
            Expr::Subquery(subquery) => self.subquery(subquery),
            Expr::NullIf(pair) => self.null_if(pair),
            Expr::Array { elements, .. } => self.array(elements, SqlType::new(ty.oid)),
            Expr::Row { fields, .. } => {
                self.row(fields).map(|row| Node::Row(row.into_iter().map(|one| one.node).collect()))
            }
            Expr::Case(case) => self.case(case, ty.oid),
            Expr::Coalesce { arguments, .. } => self.construct("COALESCE", arguments, ty.oid),
            Expr::MinMax { greatest: true, arguments, .. } => {
                self.construct("GREATEST", arguments, ty.oid)
            }
            Expr::MinMax { arguments, .. } => self.construct("LEAST", arguments, ty.oid),
            Expr::Grouping { arguments, .. } => self.construct("GROUPING", arguments, oid::ANY),
            Expr::SqlValue { .. } => {
                self.properties.reads_session = true;
                Ok(Node::Keyword(expr.to_string().to_uppercase()))
            }
            Expr::Indirection(indirection) => self.indirection(indirection),
            Expr::Collate(collate) => self.collate(collate, ty),
            Expr::Json(json) => self.json(json, ty),
            Expr::MergeAction { .. }
            | Expr::Xml(_)
            | Expr::Default { .. }
            | Expr::CurrentOf { .. } => Err(unstorable("this expression")),
        };
        Ok(Typed { node: node?, ty })
    }

    /// An expression in a place that implies its type.
    pub(super) fn expr_as(&mut self, expr: &Expr, ty: Oid) -> SqlResult<Node> {
        let value = self.expr(expr)?;
        self.assigned(value, SqlType::new(ty))
    }

    pub(super) fn optional(&mut self, expr: Option<&Expr>, ty: Oid) -> SqlResult<Option<Node>> {
        expr.map(|expr| self.expr_as(expr, ty)).transpose()
    }

    pub(super) fn condition(&mut self, expr: &Expr) -> SqlResult<Node> {
        self.expr_as(expr, oid::BOOL)
    }

    pub(super) fn settled(&mut self, expr: &Expr) -> SqlResult<Typed> {
        let value = self.expr(expr)?;
        self.settle(value)
    }

    fn coerced(&mut self, expr: &Expr, ty: Oid) -> SqlResult<Node> {
        let value = self.expr(expr)?;
        self.coerce(value, ty)
    }

    /// A member of a select list or a row: one value, or the columns of `t.*` or `(x).*`.
    pub(super) fn expanded(&mut self, expr: &Expr) -> SqlResult<Vec<(String, Typed)>> {
        if let Expr::ColumnRef(reference) = expr
            && reference.star
        {
            let columns = self.notes.stars.get(&reference.location).cloned();
            return self.each(
                columns.ok_or_else(|| unstorable("this use of *"))?,
                |builder, column| {
                    let node = builder.reference(&column.origin, &column.name, column.ty)?;
                    Ok((column.name, Typed { node, ty: column.ty }))
                },
            );
        }
        if let Expr::Indirection(indirection) = expr
            && let [IndirectionStep::Star { .. }] = indirection.steps.as_slice()
        {
            let fields = self.notes.of(&indirection.base).map(|note| note.fields.clone());
            let base = self.expr(&indirection.base)?;
            return self.each(
                fields.ok_or_else(|| unstorable("this use of *"))?,
                |builder, (name, ty)| {
                    let node = builder.select_field(base.clone(), &name);
                    Ok((name, Typed { node, ty }))
                },
            );
        }
        Ok(vec![(figure_name(expr).0, self.expr(expr)?)])
    }

    pub(super) fn row(&mut self, fields: &[Expr]) -> SqlResult<Vec<Typed>> {
        Ok(self.each(fields, Self::expanded)?.into_iter().flatten().map(|field| field.1).collect())
    }

    fn column_ref(
        &mut self,
        expr: &Expr,
        reference: &ast::ColumnRef,
        ty: SqlType,
    ) -> SqlResult<Node> {
        let origin = self.notes.of(expr).and_then(|note| note.origin.clone());
        let origin = origin.ok_or_else(|| unstorable(&format!("the reference {expr}")))?;
        let name = reference.fields.last().map_or("", String::as_str);
        if let Origin::Attribute(provider, row_type) = origin
            && let Some(function) = self.notes.call(reference.location, name)
        {
            let ty = SqlType::new(if row_type == 0 { oid::RECORD } else { row_type });
            let node = self.reference(&Origin::WholeRow(provider), "", ty)?;
            return Ok(self.plain_call(&function, vec![Typed { node, ty }])?.node);
        }
        self.reference(&origin, name, ty)
    }

    pub(super) fn reference(
        &mut self,
        origin: &Origin,
        name: &str,
        ty: SqlType,
    ) -> SqlResult<Node> {
        Ok(match origin {
            Origin::Column(Provider::Item(item), position) => self.item_column(*item, *position)?,
            Origin::Attribute(Provider::Item(item), _) => {
                Node::SystemColumn { range: self.read_range(*item)?, name: name.to_owned() }
            }
            Origin::WholeRow(Provider::Item(item)) => {
                let range = self.read_range(*item)?;
                self.ranges[range].reads_whole_row = true;
                Node::WholeRow { range, ty: ty.oid }
            }
            Origin::Column(Provider::Own(row), _) => self.own_column(*row, Some(name)),
            Origin::Attribute(Provider::Own(row), _) => {
                self.check_system_column(name, *row)?;
                self.own_column(*row, Some(name))
            }
            Origin::WholeRow(Provider::Own(row)) => {
                self.references.insert(Reference::WholeRow);
                self.own_column(*row, None)
            }
            Origin::Row(columns) => Node::Row(self.each(columns, |builder, column| {
                builder.reference(&column.origin, &column.name, column.ty)
            })?),
            Origin::Bare if matches!(self.context.owner, catalog::bound::Owner::Routine(_)) => {
                return Err(unstorable("this reference"));
            }
            Origin::Bare => Node::BareColumn(name.to_owned()),
            Origin::Parameter(number) => self.parameter(*number),
            Origin::ParameterField(number, ty) => {
                let node = self.parameter(*number);
                self.select_field(Typed { node, ty: *ty }, name)
            }
            Origin::DomainValue => Node::Keyword("VALUE".to_owned()),
        })
    }

    fn own_column(&mut self, row: OwnRow, name: Option<&str>) -> Node {
        self.reads.push(None);
        if row == OwnRow::New {
            self.properties.new_columns.push(name.map(str::to_owned));
        }
        Node::OwnColumn { row, field: name.map(|name| self.read_field(0, name)) }
    }

    fn check_system_column(&self, name: &str, row: OwnRow) -> SqlResult<()> {
        let (state, message) = match self.context.usage {
            Usage::IndexKey | Usage::IndexPredicate => (
                sqlstate::FEATURE_NOT_SUPPORTED,
                "index creation on system columns is not supported".to_owned(),
            ),
            Usage::PartitionKey => (
                sqlstate::INVALID_OBJECT_DEFINITION,
                "partition key expressions cannot contain system column references".to_owned(),
            ),
            _ if name == "tableoid" || row != OwnRow::Table => return Ok(()),
            Usage::Check => (
                sqlstate::INVALID_COLUMN_REFERENCE,
                format!("system column \"{name}\" reference in check constraint is invalid"),
            ),
            Usage::Generated(_) => (
                sqlstate::INVALID_COLUMN_REFERENCE,
                format!("cannot use system column \"{name}\" in column generation expression"),
            ),
            _ => return Err(unstorable(&format!("system column \"{name}\""))),
        };
        Err(SqlError::new(state, message))
    }

    fn parameter(&mut self, number: usize) -> Node {
        self.properties.parameters.insert(number);
        Node::Parameter(number)
    }

    pub(super) fn select_field(&mut self, value: Typed, name: &str) -> Node {
        if let Node::WholeRow { range, .. } = value.node
            && let Some(position) =
                self.ranges[range].columns.iter().position(|one| one.name == name)
        {
            return self.read_column(range, position);
        }
        let composite = base_type(self.context.catalog, value.ty.oid);
        let field = self.read_field(if composite == 0 { oid::RECORD } else { composite }, name);
        Node::Field { operand: Box::new(value.node), field }
    }

    fn indirection(&mut self, indirection: &ast::Indirection) -> SqlResult<Node> {
        let base = self.expr(&indirection.base)?;
        let catalog = self.context.catalog;
        let is_array = element_type(catalog, base_type(catalog, base.ty.oid)) != 0;
        let index = if is_array || base.ty.oid == oid::NAME { oid::INT4 } else { oid::TEXT };
        let mut subscripts = Vec::new();
        for step in &indirection.steps {
            subscripts.push(match step {
                IndirectionStep::Star { .. } => return Ok(base.node),
                IndirectionStep::Field { name, .. } => {
                    let note = self.notes.of(&indirection.base);
                    let is_field =
                        note.is_some_and(|note| note.fields.iter().any(|one| one.0 == *name));
                    let location = crate::location_of(&indirection.base);
                    return match self.notes.call(location, name).filter(|_| !is_field) {
                        Some(function) => Ok(self.plain_call(&function, vec![base])?.node),
                        None => Ok(self.select_field(base, name)),
                    };
                }
                IndirectionStep::Index(at) => Subscript::Index(self.expr_as(at, index)?),
                IndirectionStep::Slice { lower, upper } => Subscript::Slice(
                    self.optional(lower.as_ref(), index)?,
                    self.optional(upper.as_ref(), index)?,
                ),
            });
        }
        Ok(Node::Subscript { operand: Box::new(base.node), subscripts })
    }

    /// A cast of an array or row constructor applies to its members.
    fn explicit_cast(&mut self, operand: &Expr, to: SqlType) -> SqlResult<Typed> {
        limits::check();
        let catalog = self.context.catalog;
        let base = SqlType { oid: base_type(catalog, to.oid), ..to };
        let value = match operand {
            Expr::Array { elements, .. } if element_type(catalog, base.oid) != 0 => {
                Typed { node: self.array(elements, base)?, ty: base }
            }
            Expr::Row { fields, .. } if self.binder.composite_fields(base.oid).is_some() => {
                let values = self.row(fields)?;
                self.composite(values, base.oid)?
            }
            operand => self.expr(operand)?,
        };
        if is_polymorphic(to.oid) && value.ty.oid != oid::UNKNOWN {
            return Ok(value);
        }
        self.cast(value, to)
    }

    fn array(&mut self, elements: &[Expr], ty: SqlType) -> SqlResult<Node> {
        let catalog = self.context.catalog;
        let is_nested = elements.iter().any(|element| {
            matches!(element, Expr::Array { .. })
                || self
                    .notes
                    .of(element)
                    .is_some_and(|note| element_type(catalog, note.ty.oid) != 0)
        });
        let member =
            if is_nested { ty } else { SqlType { oid: element_type(catalog, ty.oid), ..ty } };
        let elements = self.each(elements, |builder, element| match member.oid {
            0 | oid::RECORD => Ok(builder.expr(element)?.node),
            _ => Ok(builder.explicit_cast(element, member)?.node),
        })?;
        if elements.is_empty() {
            self.depends_on_type(ty.oid);
        }
        Ok(Node::Array { elements, ty: ty.into() })
    }

    fn construct(&mut self, keyword: &str, arguments: &[Expr], ty: Oid) -> SqlResult<Node> {
        let arguments = self.each(arguments, |builder, argument| builder.coerced(argument, ty))?;
        Ok(Node::Construct { keyword: keyword.to_owned(), arguments })
    }

    fn case(&mut self, case: &ast::CaseExpr, ty: Oid) -> SqlResult<Node> {
        let operand = case.operand.as_ref().map(|operand| self.settled(operand)).transpose()?;
        let branches = self.each(&case.branches, |builder, branch| {
            let (equality, condition) = match &operand {
                None => (None, builder.condition(&branch.condition)?),
                Some(operand) => {
                    let value = builder.expr(&branch.condition)?;
                    let found = builder.resolve((&[], "="), Some(operand.ty.oid), value.ty.oid)?;
                    (Some(found.callee), builder.assigned(value, SqlType::new(found.right))?)
                }
            };
            Ok(Branch { equality, condition, result: builder.coerced(&branch.result, ty)? })
        })?;
        let otherwise = Box::new(match &case.otherwise {
            Some(otherwise) => self.coerced(otherwise, ty)?,
            None => self.coerce(constant(SqlType::new(oid::UNKNOWN), Value::Null), ty)?,
        });
        Ok(Node::Case { operand: operand.map(|one| Box::new(one.node)), branches, otherwise })
    }

    fn test(&mut self, test: &ast::IsExpr) -> SqlResult<Node> {
        let (words, ty) = match &test.test {
            ast::IsTest::Null => ("NULL".to_owned(), oid::ANY),
            ast::IsTest::True => ("TRUE".to_owned(), oid::BOOL),
            ast::IsTest::False => ("FALSE".to_owned(), oid::BOOL),
            ast::IsTest::Unknown => ("UNKNOWN".to_owned(), oid::BOOL),
            ast::IsTest::Document => return Err(unstorable("IS DOCUMENT")),
            ast::IsTest::Normalized(form) => {
                return Ok(negated_if(test.negated, self.is_normalized(test, form.as_deref())?));
            }
            ast::IsTest::Json { kind, unique_keys } => {
                let kind = kind.iter().map(|kind| kind.to_uppercase()).find(|kind| kind != "VALUE");
                let kind = kind.map_or(String::new(), |kind| format!(" {kind}"));
                let unique = if *unique_keys { " WITH UNIQUE KEYS" } else { "" };
                let value = self.settled(&test.expr)?;
                let is_string =
                    functions::type_catalog::category(self.context.catalog, value.ty.oid) == 'S';
                let operand =
                    Box::new(self.coerce(value, if is_string { oid::TEXT } else { oid::ANY })?);
                let node = Node::Test { operand, test: format!("JSON{kind}{unique}") };
                return Ok(negated_if(test.negated, node));
            }
        };
        let operand = Box::new(self.expr_as(&test.expr, ty)?);
        Ok(Node::Test { operand, test: if test.negated { format!("NOT {words}") } else { words } })
    }

    fn collate(&mut self, collate: &ast::CollateExpr, ty: SqlType) -> SqlResult<Node> {
        let operand = Box::new(self.coerced(&collate.expr, ty.oid)?);
        let (schema, name) = (collate.collation.schema(), collate.collation.name());
        let collation = match self.context.view.find_collation(schema, name) {
            Some(own @ types::oid::FIRST_USER_OID..) => {
                self.references.insert(catalog::bound::Reference::Collation(own));
                Collation::User(own)
            }
            _ => Collation::Builtin(name.to_owned()),
        };
        Ok(Node::Collate { operand, collation })
    }
}
