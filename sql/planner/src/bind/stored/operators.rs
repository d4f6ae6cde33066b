//! Builds operators, and the constructs that are defined by operators: BETWEEN, IN, LIKE and row comparisons.

use catalog::PG_CATALOG;
use catalog::bound::Reference;
use catalog::bound::tree::{Callee, Comparison, Node, SubqueryKind, Type, Value};
use functions::type_catalog::{array_type, base_type, category, element_type};
use syntax::ast::{self, Expr};
use types::{Oid, SqlResult, SqlType, oid};

use super::casts::has_mutable_text;
use super::expressions::{boolean, negated_if};
use super::{Builder, Typed, unstorable};

/// PostgreSQL shows the comparisons of an IN list nested. Longer lists than this stay flat.
const NESTED_TERMS: usize = 32;

/// The qualifiers and the name of an operator.
type Name<'n> = (&'n [String], &'n str);

pub(super) struct Resolved {
    pub callee: Callee,
    left: Oid,
    pub right: Oid,
    result: SqlType,
}

fn builtin(name: &str, extension: Option<&str>) -> Callee {
    let extension = extension.map(str::to_owned);
    Callee::Builtin { name: name.to_owned(), schema: PG_CATALOG, extension }
}

fn connect(all: bool, mut terms: Vec<Node>) -> Node {
    match (terms.len(), all) {
        (1, _) => terms.remove(0),
        (_, true) => Node::And(terms),
        (_, false) => Node::Or(terms),
    }
}

impl Builder<'_> {
    pub(super) fn resolve(
        &mut self,
        (schema, name): Name<'_>,
        left: Option<Oid>,
        right: Oid,
    ) -> SqlResult<Resolved> {
        let catalog = self.context.catalog;
        let is_row = |ty| matches!(ty, 0 | oid::RECORD) || category(catalog, ty) == 'C';
        self.binder.qualify_operator(schema);
        let (found, function) = match self.binder.resolved_operator(name, left, right, 0) {
            // The binder compares rows field by field.
            Err(_) if left.is_some_and(is_row) || is_row(right) => {
                let result = SqlType::new(oid::BOOL);
                return Ok(Resolved { callee: builtin(name, None), left: 0, right: 0, result });
            }
            found => found?,
        };
        // Concatenation with a value of another type is a cast of that value to text.
        if matches!(&*function.name, "textanycat" | "anytextcat") {
            let operands = [found.left, found.right];
            self.properties.reads_session |=
                operands.iter().any(|ty| has_mutable_text(catalog, *ty));
        } else {
            self.properties.functions.push(function);
        }
        let operator = found.definition.oid;
        self.depends_on_extension(functions::extensions::of_operator(operator));
        let callee = if catalog.operator(operator).is_some() {
            self.references.insert(Reference::Operator(operator));
            Callee::Operator(operator)
        } else {
            builtin(&found.definition.name, functions::extensions::of_operator(operator))
        };
        Ok(Resolved { callee, left: found.left, right: found.right, result: found.result })
    }

    fn apply(&mut self, name: Name<'_>, left: Option<Typed>, right: Typed) -> SqlResult<Typed> {
        let mut found = self.resolve(name, left.as_ref().map(|left| left.ty.oid), right.ty.oid)?;
        // A literal that is compared with a composite value has its type.
        if let Some(left) = left.as_ref().filter(|_| found.left == oid::RECORD) {
            match (left.ty.oid, right.ty.oid) {
                (oid::UNKNOWN, other) => found.left = other,
                (other, oid::UNKNOWN) => found.right = other,
                (_, _) => {}
            }
        }
        let left = left.map(|left| self.coerce(left, found.left)).transpose()?.map(Box::new);
        let right = Box::new(self.coerce(right, found.right)?);
        Ok(Typed { node: Node::Operator { operator: found.callee, left, right }, ty: found.result })
    }

    fn comparison(
        &mut self,
        name: Name<'_>,
        left: Typed,
        right: Typed,
    ) -> SqlResult<Box<Comparison>> {
        let found = self.resolve(name, Some(left.ty.oid), right.ty.oid)?;
        let (left, right) = (self.coerce(left, found.left)?, self.coerce(right, found.right)?);
        Ok(Box::new(Comparison { operator: found.callee, left, right }))
    }

    pub(super) fn operator_chain(&mut self, mut operator: &ast::OperatorExpr) -> SqlResult<Typed> {
        let mut above = Vec::new();
        while let Some(Expr::Operator(left)) = &operator.left {
            above.push(operator);
            operator = left;
        }
        let name = (operator.schema.as_slice(), operator.name.as_str());
        let mut value = match &operator.left {
            Some(left) => self.binary(name, left, &operator.right)?,
            None => self.expr(&operator.right).and_then(|right| self.apply(name, None, right))?,
        };
        for operator in above.into_iter().rev() {
            let right = self.expr(&operator.right)?;
            value = self.apply((&operator.schema, &operator.name), Some(value), right)?;
        }
        Ok(value)
    }

    /// The fields of two row constructors side by side.
    fn pairs(&mut self, left: &Expr, right: &Expr) -> SqlResult<Option<Vec<(Typed, Typed)>>> {
        let (Expr::Row { fields: left, .. }, Expr::Row { fields: right, .. }) = (left, right)
        else {
            return Ok(None);
        };
        let pairs: Vec<_> = self.row(left)?.into_iter().zip(self.row(right)?).collect();
        Ok((!pairs.is_empty()).then_some(pairs))
    }

    fn binary(&mut self, name: Name<'_>, left: &Expr, right: &Expr) -> SqlResult<Typed> {
        let is_equality = matches!(name.1, "=" | "<>" | "!=");
        let compares = is_equality || matches!(name.1.trim_matches('~'), "<" | "<=" | ">" | ">=");
        let Some(pairs) = (if compares { self.pairs(left, right)? } else { None }) else {
            let (left, right) = (self.expr(left)?, self.expr(right)?);
            return self.apply(name, Some(left), right);
        };
        if is_equality || pairs.len() == 1 {
            let terms = self.each(pairs, |builder, (left, right)| {
                Ok(builder.apply(name, Some(left), right)?.node)
            })?;
            return Ok(boolean(connect(name.1 == "=", terms)));
        }
        let pairs =
            self.each(pairs, |builder, (left, right)| builder.comparison(name, left, right))?;
        let operator = pairs[0].operator.clone();
        let (left, right) = pairs.into_iter().map(|pair| (pair.left, pair.right)).unzip();
        let rows = Comparison { operator, left: Node::Row(left), right: Node::Row(right) };
        Ok(boolean(Node::RowComparison(Box::new(rows))))
    }

    pub(super) fn distinct(&mut self, test: &ast::IsDistinctExpr) -> SqlResult<Node> {
        let pairs = match self.pairs(&test.left, &test.right)? {
            Some(pairs) => pairs,
            None => vec![(self.expr(&test.left)?, self.expr(&test.right)?)],
        };
        if let [(left, right)] = pairs.as_slice()
            && !matches!(test.left, Expr::Row { .. })
        {
            for (value, other) in [(left, right), (right, left)] {
                // IS NULL would look into the fields of a row.
                if matches!(other.node, Node::Constant { value: Value::Null, .. })
                    && other.ty.oid == oid::UNKNOWN
                    && !matches!(category(self.context.catalog, value.ty.oid), 'C' | 'P')
                {
                    let test = if test.negated { "NULL" } else { "NOT NULL" }.to_owned();
                    return Ok(Node::Test { operand: Box::new(value.node.clone()), test });
                }
            }
        }
        let terms = self.each(pairs, |builder, (left, right)| {
            builder.comparison((&[], "="), left, right).map(Node::Distinct)
        })?;
        Ok(negated_if(test.negated, nest(false, terms)))
    }

    pub(super) fn null_if(&mut self, pair: &ast::NullIfExpr) -> SqlResult<Node> {
        let (left, right) = (self.expr(&pair.left)?, self.expr(&pair.right)?);
        self.comparison((&[], "="), left, right).map(Node::NullIf)
    }

    pub(super) fn between(&mut self, between: &ast::BetweenExpr) -> SqlResult<Node> {
        let names = if between.negated { ["<", ">"] } else { [">=", "<="] };
        let orders = [[&between.low, &between.high], [&between.high, &between.low]];
        let ranges = self.each(&orders[..=usize::from(between.symmetric)], |builder, bounds| {
            let tests = builder.each(names.into_iter().zip(bounds), |builder, (name, bound)| {
                Ok(builder.binary((&[], name), &between.expr, bound)?.node)
            })?;
            Ok(connect(!between.negated, tests))
        })?;
        Ok(connect(between.negated, ranges))
    }

    pub(super) fn like(&mut self, like: &ast::LikeExpr) -> SqlResult<Node> {
        let (name, escape) = match like.kind {
            ast::LikeKind::Like => ("~~", "like_escape"),
            ast::LikeKind::ILike => ("~~*", "like_escape"),
            ast::LikeKind::SimilarTo => ("~", "similar_to_escape"),
        };
        let (text, mut pattern) = (self.expr(&like.expr)?, self.expr(&like.pattern)?);
        if like.escape.is_some() || like.kind == ast::LikeKind::SimilarTo {
            let function =
                self.notes.call(like.location, escape).ok_or_else(|| unstorable("ESCAPE"))?;
            let mut arguments = vec![pattern];
            arguments.extend(self.each(&like.escape, Self::expr)?);
            pattern = self.plain_call(&function, arguments)?;
        }
        let name = format!("{}{name}", if like.negated { "!" } else { "" });
        Ok(self.apply((&[], &name), Some(text), pattern)?.node)
    }

    pub(super) fn quantified(&mut self, test: &ast::QuantifiedExpr) -> SqlResult<Node> {
        let (left, array) = (self.expr(&test.left)?, self.expr(&test.array)?);
        let comparison = self.with_elements((&test.schema, &test.operator), left, array)?;
        Ok(Node::Quantified {
            comparison,
            all: test.quantifier == ast::Quantifier::All,
            is_list: false,
        })
    }

    fn with_elements(
        &mut self,
        name: Name<'_>,
        left: Typed,
        array: Typed,
    ) -> SqlResult<Box<Comparison>> {
        let catalog = self.context.catalog;
        let element = match array.ty.oid {
            oid::UNKNOWN => oid::UNKNOWN,
            array => element_type(catalog, base_type(catalog, array)),
        };
        let found = self.resolve(name, Some(left.ty.oid), element)?;
        let left = self.coerce(left, found.left)?;
        let ty = Type::new(array.ty.oid);
        let right = match self.coerce(array, array_type(catalog, found.right))? {
            // Without a cast, this would read as ANY over the subquery's rows.
            query @ Node::Subquery { kind: SubqueryKind::Scalar, .. } => {
                Node::Cast { operand: Box::new(query), ty, by_function: false, implicit: false }
            }
            array => array,
        };
        Ok(Box::new(Comparison { operator: found.callee, left, right }))
    }

    /// Members that read no column form an array if they have a common type. The others are compared one by one.
    pub(super) fn in_list(&mut self, list: &ast::InListExpr) -> SqlResult<Node> {
        let name: Name<'_> = (&[], if list.negated { "<>" } else { "=" });
        if let Expr::Row { .. } = list.expr {
            let terms = self
                .each(&list.list, |builder, row| Ok(builder.binary(name, &list.expr, row)?.node));
            return Ok(nest(list.negated, terms?));
        }
        let catalog = self.context.catalog;
        let left = self.expr(&list.expr)?;
        let mut members = self.each(&list.list, |builder, member| {
            let reads = builder.reads.len();
            Ok((builder.expr(member)?, builder.reads.len() == reads))
        })?;
        let mut types = vec![left.ty.oid];
        types.extend(members.iter().filter(|member| member.1).map(|member| member.0.ty.oid));
        let common = functions::common_type(catalog, &types, "IN").unwrap_or(oid::RECORD);
        let array = array_type(catalog, common);
        let mut terms = Vec::new();
        if types.len() > 2 && common != oid::RECORD && array != 0 {
            let constants = members.extract_if(.., |member| member.1);
            let elements =
                self.each(constants, |builder, member| builder.coerce(member.0, common))?;
            let node = Node::Array { elements, ty: Type::new(array) };
            let comparison =
                self.with_elements(name, left.clone(), Typed { node, ty: SqlType::new(array) })?;
            terms.push(Node::Quantified { comparison, all: list.negated, is_list: true });
        }
        for (member, _) in members {
            terms.push(self.apply(name, Some(left.clone()), member)?.node);
        }
        Ok(nest(list.negated, terms))
    }

    pub(super) fn subquery(&mut self, subquery: &ast::SubqueryExpr) -> SqlResult<Node> {
        self.properties.has_subqueries = true;
        let (query, columns) = self.query(&subquery.query)?;
        let kind = match &subquery.kind {
            ast::SubqueryKind::Exists => SubqueryKind::Exists,
            ast::SubqueryKind::Scalar => SubqueryKind::Scalar,
            ast::SubqueryKind::Array => SubqueryKind::Array,
            ast::SubqueryKind::In { expr, .. } => {
                self.with_rows((&[], "="), expr, &columns, false)?
            }
            ast::SubqueryKind::Quantified { left, schema, operator, quantifier } => self
                .with_rows(
                    (schema, operator),
                    left,
                    &columns,
                    *quantifier == ast::Quantifier::All,
                )?,
        };
        let negated = matches!(subquery.kind, ast::SubqueryKind::In { negated: true, .. });
        Ok(negated_if(negated, Node::Subquery { kind, query: Box::new(query) }))
    }

    fn with_rows(
        &mut self,
        name: Name<'_>,
        left: &Expr,
        columns: &[(String, Oid)],
        all: bool,
    ) -> SqlResult<SubqueryKind> {
        let values = match left {
            Expr::Row { fields, .. } => self.row(fields)?,
            single => vec![self.expr(single)?],
        };
        let mut operator = None;
        let left = self.each(values.into_iter().zip(columns), |builder, (value, column)| {
            let found = builder.resolve(name, Some(value.ty.oid), column.1)?;
            operator.get_or_insert(found.callee);
            builder.coerce(value, found.left)
        })?;
        let operator = operator.ok_or_else(|| unstorable("comparing empty rows"))?;
        Ok(SubqueryKind::Quantified { left, operator, all })
    }
}

fn nest(all: bool, mut terms: Vec<Node>) -> Node {
    if (3..=NESTED_TERMS).contains(&terms.len()) {
        let last = terms.split_off(terms.len() - 1);
        terms = std::iter::once(nest(all, terms)).chain(last).collect();
    }
    connect(all, terms)
}
