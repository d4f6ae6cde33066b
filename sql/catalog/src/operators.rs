//! Operators and casts that users made, as stored and as the rules of resolution see them.

use functions::definition::{CastContext, CastDef, CastMethod, OperatorDef};
use serde::{Deserialize, Serialize};
use types::Oid;

use crate::routines;
use crate::snapshot::Catalog;

/// What CREATE OPERATOR made.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Operator {
    pub oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub owner: Oid,
    /// 0 for a prefix operator.
    pub left: Oid,
    pub right: Oid,
    pub result: Oid,
    /// 0 for a shell: an operator that another one named before it was made.
    pub function: Oid,
    /// 0 if none.
    pub commutator: Oid,
    pub negator: Oid,
    /// Functions that estimate how many rows it finds; kept and shown only.
    pub restrict: Oid,
    pub join: Oid,
    pub hashes: bool,
    pub merges: bool,
    pub comment: Option<String>,
}

/// What CREATE CAST made.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cast {
    pub oid: Oid,
    pub source: Oid,
    pub target: Oid,
    /// 0 if it is done without one.
    pub function: Oid,
    /// As in `pg_cast.castmethod`: `f` function, `i` through the text form, `b` the value is the same.
    pub method: char,
    /// As in `pg_cast.castcontext`: `e` explicit, `a` assignment, `i` implicit.
    pub context: char,
    pub comment: Option<String>,
}

/// The operator as an expression resolves to it.
pub fn definition(operator: &Operator) -> OperatorDef {
    OperatorDef {
        oid: operator.oid,
        name: operator.name.clone().into(),
        left: operator.left,
        right: operator.right,
        result: operator.result,
        function: operator.function,
        commutator: operator.commutator,
        negator: operator.negator,
        hashes: operator.hashes,
        merges: operator.merges,
    }
}

/// The operators of a name in these schemas; one hides those of later schemas with the same operands.
pub fn candidates(catalog: &Catalog, schemas: &[Oid], name: &str) -> Vec<OperatorDef> {
    let mut found: Vec<OperatorDef> = Vec::new();
    for schema in schemas {
        for operator in catalog.operators() {
            if operator.schema == *schema
                && operator.name == name
                && !found.iter().any(|f| (f.left, f.right) == (operator.left, operator.right))
            {
                found.push(definition(operator));
            }
        }
    }
    found
}

/// A function that estimates how many rows an operator finds, in one table or in a join.
pub fn estimator(name: &str, joins: bool) -> Option<Oid> {
    let fits = if joins { name.ends_with("joinsel") } else { !name.ends_with("joinsel") };
    (fits && name.ends_with("sel")).then(|| crate::facts::function_by_name(name)).flatten()
}

/// The cast as the rules of coercion find it.
pub fn cast_definition(catalog: &Catalog, cast: &Cast) -> Option<CastDef> {
    Some(CastDef {
        source: cast.source,
        target: cast.target,
        context: match cast.context {
            'i' => CastContext::Implicit,
            'a' => CastContext::Assignment,
            _ => CastContext::Explicit,
        },
        method: match cast.method {
            'f' => CastMethod::Made(routines::by_oid(catalog, cast.function)?),
            'i' => CastMethod::InputOutput,
            _ => CastMethod::Binary,
        },
        function: cast.function,
    })
}
