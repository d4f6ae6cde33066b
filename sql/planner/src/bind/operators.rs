//! Operators, and the constructs that are operators in disguise: LIKE, BETWEEN, IS DISTINCT FROM, rows compared.

use functions::resolve::operator_signature;
use functions::{
    FunctionRef, MadeOperators, ResolveError, ResolvedOperator, resolve_operator_among,
};
use syntax::ast;
use types::{Oid, SqlResult, SqlType, oid, sqlstate};

use super::expressions::location_of;
use super::records::constructor_fields;
use super::{Binder, error};
use crate::expression::{Call, Expr, RowOperator, SubPlan, SubPlanKind};
use crate::walk::type_of;

impl Binder<'_> {
    /// Under `transform_null_equals`, the `IS NULL` test that `x = NULL` stands for.
    fn null_test_for(&self, operator: &ast::OperatorExpr) -> Option<ast::Expr> {
        let is_null = |expr: &ast::Expr| {
            matches!(expr, ast::Expr::Literal(ast::Literal { value: ast::LiteralValue::Null, .. }))
        };
        let left = operator.left.as_ref().filter(|_| operator.name == "=")?;
        let tested = if is_null(&operator.right) {
            left
        } else {
            is_null(left).then_some(&operator.right)?
        };
        self.catalog.planner_setting("transform_null_equals").filter(|value| value == "on")?;
        let (expr, location) = (tested.clone(), operator.location);
        Some(ast::Expr::Is(Box::new(ast::IsExpr {
            expr,
            test: ast::IsTest::Null,
            negated: false,
            location,
        })))
    }

    /// A chain of left-associative operators is bound from its bottom in a loop.
    pub fn operator_chain(&mut self, top: &ast::OperatorExpr) -> SqlResult<Expr> {
        if let Some(test) = self.null_test_for(top) {
            return self.expr(&test);
        }
        let mut spine = vec![top];
        let mut left = top.left.as_ref();
        while let Some(ast::Expr::Operator(next)) = left
            && self.null_test_for(next).is_none()
        {
            spine.push(next);
            left = next.left.as_ref();
        }
        if spine.len() > 2_000 {
            return Err(error(
                sqlstate::STATEMENT_TOO_COMPLEX,
                "stack depth limit exceeded",
                top.location,
            ));
        }
        let mut current = match left {
            Some(bottom) => Some(self.expr(bottom)?),
            None => None,
        };
        let mut left_location = left.map(location_of);
        for operator in spine.into_iter().rev() {
            self.lengthen()?;
            if let ast::Expr::Subquery(subquery) = &operator.right
                && subquery.kind == ast::SubqueryKind::Scalar
                && matches!(operator.left, Some(ast::Expr::Row { .. }))
                && let Some(row) = current.take()
            {
                current = Some(self.row_against_query(operator, row, &subquery.query)?);
                continue;
            }
            let right = self.expr(&operator.right)?;
            let location = operator.location;
            self.check_collations(operator)?;
            let fields = operator
                .left
                .as_ref()
                .map_or(Vec::new(), |left| field_places(left, &operator.right));
            let places = Places {
                left: left_location.unwrap_or(location),
                right: location_of(&operator.right),
                fields: &fields,
            };
            self.qualify_operator(&operator.schema);
            current = Some(self.operator_at(&operator.name, current, right, location, places)?);
            left_location = Some(location);
        }
        current.ok_or_else(|| error(sqlstate::INTERNAL_ERROR, "an operator without operands", 0))
    }

    pub fn operator(
        &mut self,
        name: &str,
        left: Option<Expr>,
        right: Expr,
        location: u32,
    ) -> SqlResult<Expr> {
        let places = Places { left: location, right: location, fields: &[] };
        self.operator_at(name, left, right, location, places)
    }

    /// Two collations that are both asked for cannot both be used.
    fn check_collations(&self, operator: &ast::OperatorExpr) -> SqlResult<()> {
        let (Some(right), Some(left)) = (
            explicit_collation(&operator.right),
            operator.left.as_ref().and_then(explicit_collation),
        ) else {
            return Ok(());
        };
        if left.collation.name() == right.collation.name() {
            return Ok(());
        }
        Err(error(
            sqlstate::COLLATION_MISMATCH,
            format!(
                "collation mismatch between explicit collations \"{}\" and \"{}\"",
                left.collation.name(),
                right.collation.name()
            ),
            right.location,
        ))
    }

    /// With where the operands are written: a literal that cannot be read is wrong there.
    pub fn operator_at(
        &mut self,
        name: &str,
        left: Option<Expr>,
        right: Expr,
        location: u32,
        places: Places<'_>,
    ) -> SqlResult<Expr> {
        if let (Some(a), Some(b)) =
            (left.as_ref().and_then(constructor_fields), constructor_fields(&right))
            && let Some(operator) = row_operator(name)
        {
            return self.row_comparison(name, operator, (a.clone(), b.clone()), location, places);
        }
        self.scalar_operator(name, left, right, location, places)
    }

    /// An operator over two whole values, even if they are row constructors.
    pub(super) fn scalar_operator(
        &mut self,
        name: &str,
        mut left: Option<Expr>,
        mut right: Expr,
        location: u32,
        places: Places<'_>,
    ) -> SqlResult<Expr> {
        let left_type = left.as_ref().map(|left| type_of(left).oid);
        let right_type = type_of(&right).oid;
        let (resolved, function) = self.resolved_operator(name, left_type, right_type, location)?;
        if *function.arguments == [oid::RECORD, oid::RECORD]
            && let Some(record) = left.take()
        {
            right = self.like_record(right, &record, places.right)?;
            let record = self.like_record(record, &right, places.left)?;
            self.check_comparable(&record, &right)?;
            left = Some(record);
        }
        let mut arguments = Vec::with_capacity(2);
        let mut argument_types = Vec::with_capacity(2);
        if let Some(left) = left {
            arguments.push(self.coerce(left, resolved.left, places.left)?);
            argument_types.push(resolved.left);
        }
        arguments.push(self.coerce(right, resolved.right, places.right)?);
        argument_types.push(resolved.right);
        self.compare_with_own_stamp(&mut arguments);
        let arguments =
            arguments.into_iter().map(|operand| self.resolved_tid(name, operand)).collect();
        let call = Call { function, arguments, argument_types, ty: resolved.result, location };
        Ok(Expr::Call(Box::new(self.collated_operator(name, call)?)))
    }

    /// What an operator means, and the function that computes it.
    pub(super) fn resolved_operator(
        &mut self,
        name: &str,
        left: Option<Oid>,
        right: Oid,
        location: u32,
    ) -> SqlResult<(ResolvedOperator, FunctionRef)> {
        self.check_schema_usage(self.operator_schema.as_deref(), location)?;
        let (written, pin) = (self.operator_schema.take(), self.pin.take());
        let schema = written.clone().filter(|schema| {
            let is_of_extension = functions::extensions::of_operator_name(name)
                .any(|extension| self.catalog.has_extension(schema, extension))
                && self.catalog.operators(Some(schema), name).is_empty();
            schema != "pg_catalog" && !is_of_extension
        });
        if let Some(schema) = &schema
            && self.catalog.schema_by_name(schema).is_none()
        {
            let message = format!("schema \"{schema}\" does not exist");
            return Err(error(sqlstate::INVALID_SCHEMA_NAME, message, location));
        }
        let name = if name == "!=" { "<>" } else { name };
        let mut operators = self.catalog.operators(written.as_deref(), name);
        operators.retain(|operator| pin.is_none_or(|pin| pin == operator.oid));
        // Stored SQL qualifies users' operators, so a later one must not capture an IN, CASE or NULLIF.
        if self.in_stored_text
            && written.is_none()
            && !operators.is_empty()
            && functions::resolve_operator(self.catalog.types(), name, left, right).is_ok()
        {
            operators.clear();
        }
        let made = MadeOperators { operators, only: schema.is_some() };
        let types = self.catalog.types();
        let shown = schema.map(|schema| format!("{schema}.{name}"));
        let undefined = || ResolveError::UndefinedOperator {
            signature: operator_signature(types, shown.as_deref().unwrap_or(name), left, right),
            operands: 1 + usize::from(left.is_some()),
        };
        let resolved =
            resolve_operator_among(types, name, left, right, &made).map_err(|failure| {
                match failure {
                    ResolveError::UndefinedOperator { .. } => undefined(),
                    other => other,
                }
                .located(location)
            })?;
        if resolved.definition.function == 0 {
            let shown = operator_signature(types, name, left, right);
            let message = format!("operator is only a shell: {shown}");
            return Err(error(sqlstate::UNDEFINED_FUNCTION, message, location));
        }
        let function = self
            .catalog
            .function(resolved.definition.function)
            .ok_or_else(|| undefined().located(location))?;
        self.uses_function(&function);
        Ok((resolved, function))
    }

    fn row_comparison(
        &mut self,
        name: &str,
        operator: RowOperator,
        (left, right): (Vec<Expr>, Vec<Expr>),
        location: u32,
        places: Places<'_>,
    ) -> SqlResult<Expr> {
        if left.len() != right.len() {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "unequal number of entries in row expressions",
                location,
            ));
        }
        if left.is_empty() {
            return Err(error(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "cannot compare rows of zero length",
                location,
            ));
        }
        let mut pairs = Vec::with_capacity(left.len());
        let mut equalities = Vec::with_capacity(left.len());
        for (index, (left, right)) in left.into_iter().zip(right).enumerate() {
            let (first, second) = places.fields.get(index).copied().unwrap_or((location, location));
            let places = Places { left: first, right: second, fields: &[] };
            let compared = self.scalar_operator(name, Some(left), right, location, places)?;
            match (&operator, compared) {
                (RowOperator::Equal, compared) => equalities.push(compared),
                (RowOperator::NotEqual, compared) => equalities.push(compared),
                (_, Expr::Call(call)) => {
                    // Both sides as the operator wants them, and of one type for the lexicographic comparison.
                    let Call { mut arguments, .. } = *call;
                    let (Some(right), Some(left)) = (arguments.pop(), arguments.pop()) else {
                        continue;
                    };
                    let (mut both, _) =
                        self.unify(vec![left, right], "row comparison", &[location])?;
                    if let (Some(right), Some(left)) = (both.pop(), both.pop()) {
                        pairs.push((left, right));
                    }
                }
                (_, _) => return Err(super::unsupported("rows cannot be compared here", location)),
            }
        }
        Ok(match operator {
            RowOperator::Equal if equalities.len() == 1 => equalities.remove(0),
            RowOperator::NotEqual if equalities.len() == 1 => equalities.remove(0),
            RowOperator::Equal => Expr::And(equalities),
            RowOperator::NotEqual => Expr::Or(equalities),
            operator => Expr::RowCompare { operator, pairs },
        })
    }

    /// The equality of two operands, both as it wants them.
    pub fn equality(
        &mut self,
        left: Expr,
        right: Expr,
        location: u32,
    ) -> SqlResult<(Expr, Expr, FunctionRef)> {
        match self.operator("=", Some(left), right, location)? {
            Expr::Call(call) => {
                let Call { function, mut arguments, .. } = *call;
                match (arguments.pop(), arguments.pop()) {
                    (Some(right), Some(left)) => Ok((left, right, function)),
                    _ => Err(error(
                        sqlstate::INTERNAL_ERROR,
                        "equality requires two operands",
                        location,
                    )),
                }
            }
            _ => Err(super::unsupported("rows cannot be compared here", location)),
        }
    }

    pub fn is_distinct(&mut self, test: &ast::IsDistinctExpr) -> SqlResult<Expr> {
        let left = self.expr(&test.left)?;
        let right = self.expr(&test.right)?;
        self.distinct_pair(left, right, test.negated, test.location)
    }

    fn distinct_pair(
        &mut self,
        left: Expr,
        right: Expr,
        negated: bool,
        location: u32,
    ) -> SqlResult<Expr> {
        if let (Expr::Row { fields: a, .. }, Expr::Row { fields: b, .. }) = (&left, &right) {
            if a.len() != b.len() {
                return Err(error(
                    sqlstate::SYNTAX_ERROR,
                    "unequal number of entries in row expressions",
                    location,
                ));
            }
            let mut tests = Vec::with_capacity(a.len());
            for (a, b) in a.clone().into_iter().zip(b.clone()) {
                tests.push(self.distinct_pair(a, b, negated, location)?);
            }
            return Ok(if negated { Expr::And(tests) } else { Expr::Or(tests) });
        }
        for (one, other) in [(&left, &right), (&right, &left)] {
            // A row of NULLs IS NULL, yet it is distinct from NULL.
            let is_row = type_of(one).oid == oid::RECORD || self.fields_of(one).is_some();
            if super::expressions::is_null_constant(other) && !is_row {
                return Ok(Expr::IsNull { operand: Box::new(one.clone()), negated: !negated });
            }
        }
        let (left, right, equal) = self.equality(left, right, location)?;
        Ok(Expr::Distinct { left: Box::new(left), right: Box::new(right), equal, negated })
    }

    pub fn between(&mut self, between: &ast::BetweenExpr) -> SqlResult<Expr> {
        let operand = self.expr(&between.expr)?;
        let low = self.expr(&between.low)?;
        let high = self.expr(&between.high)?;
        let location = between.location;
        let operand = match type_of(&operand).oid {
            oid::UNKNOWN if type_of(&low).oid != oid::UNKNOWN => {
                self.coerce(operand, type_of(&low).oid, location)?
            }
            _ => operand,
        };
        let negated = between.negated;
        let symmetric = between.symmetric;
        let left = location_of(&between.expr);
        let bounds = (location_of(&between.low), location_of(&between.high));
        let compare = |binder: &mut Self, operand: Expr| {
            let mut ranges = vec![(low.clone(), high.clone(), bounds)];
            if symmetric {
                ranges.push((high, low, (bounds.1, bounds.0)));
            }
            let at = |right| Places { left, right, fields: &[] };
            let mut tests = Vec::new();
            for (low, high, bounds) in ranges {
                let (above, below) = if negated { ("<", ">") } else { (">=", "<=") };
                let low = binder.operator_at(
                    above,
                    Some(operand.clone()),
                    low,
                    location,
                    at(bounds.0),
                )?;
                let high = binder.operator_at(
                    below,
                    Some(operand.clone()),
                    high,
                    location,
                    at(bounds.1),
                )?;
                tests.push(if negated {
                    Expr::Or(vec![low, high])
                } else {
                    Expr::And(vec![low, high])
                });
            }
            Ok(match tests.len() {
                1 => tests.remove(0),
                _ if negated => Expr::And(tests),
                _ => Expr::Or(tests),
            })
        };
        // A row constructor is compared field by field, and plain comparisons can match an index.
        if constructor_fields(&operand).is_some() || crate::walk::is_repeatable(&operand) {
            compare(self, operand)
        } else {
            self.shared(operand, compare)
        }
    }

    pub fn like(&mut self, like: &ast::LikeExpr) -> SqlResult<Expr> {
        let operand = self.expr(&like.expr)?;
        let mut pattern = self.expr(&like.pattern)?;
        let location = like.location;
        let escape = match &like.escape {
            Some(escape) => Some(self.expr(escape)?),
            None => None,
        };
        let name = match (like.kind, like.negated) {
            (ast::LikeKind::Like, false) => "~~",
            (ast::LikeKind::Like, true) => "!~~",
            (ast::LikeKind::ILike, false) => "~~*",
            (ast::LikeKind::ILike, true) => "!~~*",
            (ast::LikeKind::SimilarTo, false) => "~",
            (ast::LikeKind::SimilarTo, true) => "!~",
        };
        if like.kind == ast::LikeKind::SimilarTo {
            let mut arguments = vec![pattern];
            arguments.extend(escape);
            pattern = self.call_by_name("similar_to_escape", arguments, location)?;
        } else if let Some(escape) = escape {
            pattern = self.call_by_name("like_escape", vec![pattern, escape], location)?;
        }
        self.operator(name, Some(operand), pattern, location)
    }

    pub fn quantified(&mut self, quantified: &ast::QuantifiedExpr) -> SqlResult<Expr> {
        let left = self.expr(&quantified.left)?;
        let array = self.expr(&quantified.array)?;
        let all = quantified.quantifier == ast::Quantifier::All;
        self.qualify_operator(&quantified.schema);
        self.any_all(&quantified.operator, left, array, all, quantified.location)
    }

    pub(super) fn any_all(
        &mut self,
        name: &str,
        left: Expr,
        array: Expr,
        all: bool,
        location: u32,
    ) -> SqlResult<Expr> {
        let array_oid = type_of(&array).oid;
        let element = match array_oid {
            oid::UNKNOWN => oid::UNKNOWN,
            array => self.element_of(array),
        };
        if element == 0 {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                "op ANY/ALL (array) requires array on right side",
                location,
            ));
        }
        let (resolved, function) =
            self.resolved_operator(name, Some(type_of(&left).oid), element, location)?;
        if resolved.result.oid != oid::BOOL {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                "op ANY/ALL (array) requires operator to yield boolean",
                location,
            ));
        }
        let wanted: Oid = functions::type_catalog::array_type(self.catalog.types(), resolved.right);
        if wanted == 0 {
            return Err(error(
                sqlstate::UNDEFINED_OBJECT,
                format!(
                    "could not find array type for data type {}",
                    self.type_name(resolved.right)
                ),
                location,
            ));
        }
        let left = self.coerce(left, resolved.left, location)?;
        let (left, array) =
            if wanted == oid::RECORD_ARRAY && self.composite_fields(element).is_some() {
                let sample = self.null(SqlType::new(element));
                let left = self.like_record(left, &sample, location)?;
                self.check_comparable(&left, &sample)?;
                (left, array)
            } else {
                (left, self.explicit_cast(array, SqlType::new(wanted), location)?)
            };
        self.refuse_ordering(name, &[&left, &array], location)?;
        // As a subquery, `ctid = ANY (ARRAY(…))` can become a join.
        if resolved.left == oid::TID
            && !all
            && let Expr::SubPlan(plan) = &array
            && matches!(plan.kind, SubPlanKind::Array { element: oid::TID })
            && self.selects_row_keys(plan)
        {
            let kind = SubPlanKind::Quantified {
                left: vec![self.resolved_tid(name, left)],
                tests: vec![function],
                all,
                hashable: name == "=" && plan.parameters.is_empty(),
            };
            return Ok(Expr::SubPlan(Box::new(SubPlan {
                kind,
                ty: SqlType::new(oid::BOOL),
                ..(**plan).clone()
            })));
        }
        let (left, array) = (self.resolved_tid(name, left), self.resolved_tid(name, array));
        let function = self.in_locale(function, [&left, &array]);
        Ok(Expr::AnyAll { operand: Box::new(left), array: Box::new(array), function, all })
    }
}

/// Where the operands of an operator are written; if both are rows, also where their fields are.
#[derive(Clone, Copy)]
pub struct Places<'a> {
    pub left: u32,
    pub right: u32,
    pub fields: &'a [(u32, u32)],
}

fn field_places(left: &ast::Expr, right: &ast::Expr) -> Vec<(u32, u32)> {
    let (ast::Expr::Row { fields: left, .. }, ast::Expr::Row { fields: right, .. }) = (left, right)
    else {
        return Vec::new();
    };
    // A star stands for any number of fields: their places are not known.
    let is_star = |field: &ast::Expr| matches!(field, ast::Expr::ColumnRef(name) if name.star);
    if left.iter().chain(right).any(is_star) {
        return Vec::new();
    }
    left.iter().zip(right).map(|(left, right)| (location_of(left), location_of(right))).collect()
}

/// The COLLATE that decides about an operand.
fn explicit_collation(expr: &ast::Expr) -> Option<&ast::CollateExpr> {
    limits::check();
    match expr {
        ast::Expr::Collate(collate) => Some(collate),
        ast::Expr::TypeCast(cast) => explicit_collation(&cast.expr),
        ast::Expr::Function(call) => {
            call.arguments.iter().find_map(|argument| explicit_collation(&argument.value))
        }
        _ => None,
    }
}

fn row_operator(name: &str) -> Option<RowOperator> {
    Some(match name {
        "=" => RowOperator::Equal,
        "<>" | "!=" => RowOperator::NotEqual,
        "<" | "~<~" => RowOperator::Less,
        "<=" | "~<=~" => RowOperator::LessOrEqual,
        ">" | "~>~" => RowOperator::Greater,
        ">=" | "~>=~" => RowOperator::GreaterOrEqual,
        _ => return None,
    })
}
