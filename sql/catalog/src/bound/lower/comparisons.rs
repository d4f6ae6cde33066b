//! Converts bound expressions back to syntax: IS tests, CASE, subqueries, and constructs that
//! compare with an implied operator.
//!
//! IN, CASE, NULLIF and IS DISTINCT FROM have no syntax to name their operator. If the operator is
//! user-defined, they are rewritten as equivalent expressions that name it.

use syntax::ast::{self, Expr, IsTest, LiteralValue, Quantifier};

use super::{Lowering, NOWHERE, implicit_row, integer, literal, object_name};
use crate::bound::tree::{Branch, Callee, Comparison, Node, Query, SubqueryKind};

fn is_user_defined(operator: &Callee) -> bool {
    matches!(operator, Callee::Operator(_))
}

fn quantifier(all: bool) -> Quantifier {
    if all { Quantifier::All } else { Quantifier::Any }
}

/// Builds a CASE expression. Each branch is a condition and a result.
fn case(operand: Option<Expr>, branches: Vec<(Expr, Expr)>, otherwise: Expr) -> Expr {
    let branch = |(condition, result)| ast::CaseBranch { condition, result, location: NOWHERE };
    Expr::Case(Box::new(ast::CaseExpr {
        operand,
        branches: branches.into_iter().map(branch).collect(),
        otherwise: Some(otherwise),
        location: NOWHERE,
    }))
}

fn is_distinct((left, right): (Expr, Expr), negated: bool) -> Expr {
    Expr::IsDistinct(Box::new(ast::IsDistinctExpr { left, right, negated, location: NOWHERE }))
}

/// Converts the keywords after `IS [NOT]` to the `IsTest` that they name.
fn test_named(words: &str) -> Option<IsTest> {
    let shape = words.strip_suffix(" WITH UNIQUE KEYS");
    let json = |kind: Option<&str>| IsTest::Json {
        kind: kind.map(str::to_owned),
        unique_keys: shape.is_some(),
    };
    Some(match shape.unwrap_or(words) {
        "NULL" => IsTest::Null,
        "TRUE" => IsTest::True,
        "FALSE" => IsTest::False,
        "UNKNOWN" => IsTest::Unknown,
        "JSON" => json(None),
        "JSON ARRAY" => json(Some("array")),
        "JSON OBJECT" => json(Some("object")),
        "JSON SCALAR" => json(Some("scalar")),
        _ => return None,
    })
}

impl Lowering<'_> {
    pub(super) fn sides(&mut self, pair: &Comparison) -> Option<(Expr, Expr)> {
        Some((self.node(&pair.left)?, self.node(&pair.right)?))
    }

    pub(super) fn negation(&mut self, operand: &Node) -> Option<Expr> {
        if let Node::Distinct(pair) = operand
            && !is_user_defined(&pair.operator)
        {
            return Some(is_distinct(self.sides(pair)?, true));
        }
        Some(Expr::Not(Box::new(self.node(operand)?)))
    }

    pub(super) fn test(&mut self, operand: &Node, words: &str) -> Option<Expr> {
        let positive = words.strip_prefix("NOT ");
        Some(Expr::Is(Box::new(ast::IsExpr {
            expr: self.node(operand)?,
            test: test_named(positive.unwrap_or(words))?,
            negated: positive.is_some(),
            location: NOWHERE,
        })))
    }

    /// Converts `a IS DISTINCT FROM b` to syntax. If the equality operator is user-defined, the
    /// result is `CASE num_nulls(a, b) WHEN 2 THEN false WHEN 1 THEN true ELSE NOT a = b END`.
    pub(super) fn distinct(&mut self, pair: &Comparison) -> Option<Expr> {
        let (left, right) = self.sides(pair)?;
        if !is_user_defined(&pair.operator) {
            return Some(is_distinct((left, right), false));
        }
        let name = object_name(vec!["pg_catalog".to_owned(), "num_nulls".to_owned()]);
        let nulls = ast::FunctionCall::new(name, vec![left.clone(), right.clone()]);
        let branch = |nulls, result| (integer(nulls), literal(LiteralValue::Boolean(result)));
        let differs = Expr::Not(Box::new(self.operator(&pair.operator, Some(left), right)?));
        let branches = vec![branch(2, false), branch(1, true)];
        Some(case(Some(Expr::Function(Box::new(nulls))), branches, differs))
    }

    /// Converts `NULLIF(a, b)` to syntax. If the equality operator is user-defined, the result is
    /// `CASE WHEN a = b THEN NULL ELSE a END`.
    pub(super) fn null_if(&mut self, pair: &Comparison) -> Option<Expr> {
        let (left, right) = self.sides(pair)?;
        if !is_user_defined(&pair.operator) {
            return Some(Expr::NullIf(Box::new(ast::NullIfExpr {
                left,
                right,
                location: NOWHERE,
            })));
        }
        let is_equal = self.operator(&pair.operator, Some(left.clone()), right)?;
        Some(case(None, vec![(is_equal, literal(LiteralValue::Null))], left))
    }

    /// Converts a CASE expression to syntax. If `CASE operand WHEN …` compares with a user-defined
    /// operator, the result is `CASE WHEN operand = condition THEN …`.
    pub(super) fn case(
        &mut self,
        operand: Option<&Node>,
        branches: &[Branch],
        otherwise: &Node,
    ) -> Option<Expr> {
        let expands = branches.iter().flat_map(|branch| &branch.equality).any(is_user_defined);
        let operand = self.optional_node(operand)?;
        let branches = self.each(branches, |lowering, branch| {
            let mut condition = lowering.node(&branch.condition)?;
            if let Some(equality) = branch.equality.as_ref().filter(|_| expands) {
                condition = lowering.operator(equality, operand.clone(), condition)?;
            }
            Some((condition, lowering.node(&branch.result)?))
        })?;
        Some(case(operand.filter(|_| !expands), branches, self.node(otherwise)?))
    }

    pub(super) fn quantified(
        &mut self,
        pair: &Comparison,
        all: bool,
        is_list: bool,
    ) -> Option<Expr> {
        if is_list && !is_user_defined(&pair.operator) {
            return self.in_list(pair, all);
        }
        let (left, array) = self.sides(pair)?;
        let (schema, operator) = self.operator_name(&pair.operator)?;
        Some(Expr::Quantified(Box::new(ast::QuantifiedExpr {
            left,
            schema,
            operator,
            quantifier: quantifier(all),
            array,
            location: NOWHERE,
        })))
    }

    /// Converts `x IN (…)` back to an IN list rather than to `= ANY`, because the optimizer matches
    /// the IN lists of queries against the IN lists of index predicates. The casts on both sides
    /// are removed; the binder adds them back.
    fn in_list(&mut self, pair: &Comparison, negated: bool) -> Option<Expr> {
        let (left, array) = match (&pair.left, &pair.right) {
            (Node::Cast { operand: left, .. }, Node::Cast { operand: array, .. }) => {
                (&**left, &**array)
            }
            (left, Node::Cast { operand: array, .. }) => (left, &**array),
            sides => sides,
        };
        let Node::Array { elements, .. } = array else { return None };
        let (expr, list) = (self.node(left)?, self.nodes(elements)?);
        Some(Expr::InList(Box::new(ast::InListExpr { expr, list, negated, location: NOWHERE })))
    }

    pub(super) fn subquery(&mut self, kind: &SubqueryKind, query: &Query) -> Option<Expr> {
        let kind = match kind {
            SubqueryKind::Exists => ast::SubqueryKind::Exists,
            SubqueryKind::Scalar => ast::SubqueryKind::Scalar,
            SubqueryKind::Array => ast::SubqueryKind::Array,
            SubqueryKind::Quantified { left, operator, all } => {
                let left = implicit_row(self.nodes(left)?)?;
                let (schema, operator) = self.operator_name(operator)?;
                if schema.is_empty() && operator == "=" && !all {
                    ast::SubqueryKind::In { expr: left, negated: false }
                } else {
                    let quantifier = quantifier(*all);
                    ast::SubqueryKind::Quantified { left, schema, operator, quantifier }
                }
            }
        };
        let query = self.query(query)?;
        Some(Expr::Subquery(Box::new(ast::SubqueryExpr { kind, query, location: NOWHERE })))
    }
}
