//! Finds the operator for an unqualified name in a stored definition, without a search path.
//!
//! A stored definition qualifies each user-defined operator that its syntax can name. JOIN USING,
//! CYCLE and row comparisons only imply theirs. The definition may run with its owner's rights, so
//! its user must not be able to choose them. The first of these that fits the operands is used:
//!
//! 1. a built-in operator;
//! 2. an operator of a superuser, or of the owner of the database or of an operand's type;
//! 3. another operator, if it is the only one.

use std::sync::Arc;

use catalog::TEMPORARY_SCHEMA;
use catalog::databases::DATABASE_OWNER;
use catalog::operators::{Operator, definition};
use catalog::privileges::{has_privileges_of, type_owner};
use functions::resolve::operator_signature;
use functions::{ResolveError, UserDefinedOperators, resolve_operator, resolve_operator_among};
use types::Oid;

use crate::CatalogView;

/// The user-defined operators among which the name is resolved.
pub(super) fn candidates(
    view: &dyn CatalogView,
    name: &str,
    left: Option<Oid>,
    right: Oid,
) -> Result<UserDefinedOperators, ResolveError> {
    let catalog = view.catalog_snapshot();
    let types = view.types();
    let fits = |operator: &&Arc<Operator>| {
        let operators = vec![definition(operator)];
        let alone = UserDefinedOperators { operators, only: true, hidden: Vec::new() };
        resolve_operator_among(types, name, left, right, &alone).is_ok()
    };
    let named = catalog.operators().filter(|one| one.name == name && one.function != 0);
    let mut fitting: Vec<_> =
        named.filter(|one| one.schema != TEMPORARY_SCHEMA).filter(fits).collect();
    if fitting.is_empty() || resolve_operator(types, name, left, right).is_ok() {
        return Ok(UserDefinedOperators::default());
    }
    let is_trusted = |operator: &&Arc<Operator>| {
        let owners = left.into_iter().chain([right]).map(|ty| type_owner(catalog, ty));
        let mut owners = owners.chain([DATABASE_OWNER]);
        owners.any(|owner| has_privileges_of(catalog, operator.owner, owner))
    };
    if fitting.iter().any(is_trusted) {
        fitting.retain(is_trusted);
    } else if fitting.len() > 1 {
        let signature = operator_signature(types, name, left, right);
        return Err(ResolveError::AmbiguousOperator { signature });
    }
    // Of operators with the same operand types, the one with the lowest OID counts.
    fitting.sort_by_key(|one| (one.left, one.right, one.oid));
    fitting.dedup_by_key(|one| (one.left, one.right));
    let operators = fitting.into_iter().map(|one| definition(one)).collect();
    Ok(UserDefinedOperators { operators, ..UserDefinedOperators::default() })
}
