//! User-defined operators and casts: their descriptors, and their definitions for overload
//! resolution.

use functions::definition::{CastContext, CastDef, CastMethod, OperatorDef};
use serde::{Deserialize, Serialize};
use types::Oid;

use crate::routines;
use crate::snapshot::Catalog;

/// The descriptor of a user-defined operator.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Operator {
    pub oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub owner: Oid,
    /// The type of the left operand, or 0 for a prefix operator.
    pub left: Oid,
    pub right: Oid,
    pub result: Oid,
    /// The function that implements the operator. 0 for a shell: an operator that was named as a
    /// commutator or negator before it was created.
    pub function: Oid,
    /// The commutator operator, or 0 if there is none.
    pub commutator: Oid,
    pub negator: Oid,
    /// The selectivity estimators. They are only stored and displayed.
    pub restrict: Oid,
    pub join: Oid,
    pub hashes: bool,
    pub merges: bool,
    pub comment: Option<String>,
}

/// The descriptor of a user-defined cast.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cast {
    pub oid: Oid,
    pub source: Oid,
    pub target: Oid,
    /// 0 if the cast uses no function.
    pub function: Oid,
    /// As in `pg_cast.castmethod`: `f` function, `i` through the text form, `b` binary coercible.
    pub method: char,
    /// As in `pg_cast.castcontext`: `e` explicit, `a` assignment, `i` implicit.
    pub context: char,
    pub comment: Option<String>,
}

/// The operator's definition for overload resolution.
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

/// The operators with this name in `schemas`. If several have the same operand types, only the one
/// in the earliest schema is returned.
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

/// The OID of a selectivity estimator for restrictions or, with `joins`, for joins.
pub fn estimator(name: &str, joins: bool) -> Option<Oid> {
    let fits = if joins { name.ends_with("joinsel") } else { !name.ends_with("joinsel") };
    (fits && name.ends_with("sel")).then(|| crate::facts::function_by_name(name)).flatten()
}

/// Converts a user-defined cast to the `CastDef` that type coercion uses.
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
            'f' => CastMethod::UserDefined(routines::by_oid(catalog, cast.function)?),
            'i' => CastMethod::InputOutput,
            _ => CastMethod::Binary,
        },
        function: cast.function,
    })
}
