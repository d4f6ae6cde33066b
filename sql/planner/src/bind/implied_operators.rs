//! Finds the operator for an unqualified name in a stored definition, without a search path.
//!
//! A stored definition qualifies each user-defined operator that its syntax can name. JOIN USING,
//! CYCLE and row comparisons only imply theirs. The definition may run with its owner's rights, so
//! its user must not be able to choose them. Nor may a later operator change its result. The first of
//! these that fits the operands is used:
//!
//! 1. a built-in operator;
//! 2. an operator on which the definition depends;
//! 3. another operator. Several are ambiguous, unless all are trusted and differ in their types.
//!
//! In 3, an untrusted operator does not count if a trusted one is older. An operator is trusted
//! if it belongs to a superuser, or to the owner of the database or of an operand's type.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::TEMPORARY_SCHEMA;
use catalog::bound::{Reference, Tree};
use catalog::databases::DATABASE_OWNER;
use catalog::operators::{Operator, definition};
use catalog::privileges::{has_privileges_of, type_owner};
use functions::resolve::operator_signature;
use functions::{ResolveError, UserDefinedOperators, resolve_operator, resolve_operator_among};
use types::Oid;

use crate::CatalogView;

/// The user-defined operators among which the name is resolved. `stored` is the text of the
/// definition, if it is known.
pub(super) fn candidates(
    view: &dyn CatalogView,
    stored: Option<&str>,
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
    if let Some(tree) = stored.and_then(Tree::decode) {
        let is_used =
            |one: &&Arc<Operator>| tree.references.contains(&Reference::Operator(one.oid));
        if fitting.iter().any(is_used) {
            fitting.retain(is_used);
        }
    }
    let is_trusted = |operator: &Operator| {
        let owners = left.into_iter().chain([right]).map(|ty| type_owner(catalog, ty));
        let mut owners = owners.chain([DATABASE_OWNER]);
        owners.any(|owner| has_privileges_of(catalog, operator.owner, owner))
    };
    if let Some(oldest) = fitting.iter().filter(|one| is_trusted(one)).map(|one| one.oid).min() {
        fitting.retain(|one| one.oid < oldest || is_trusted(one));
    }
    let signatures = BTreeSet::from_iter(fitting.iter().map(|one| (one.left, one.right)));
    let are_trusted = fitting.iter().all(|one| is_trusted(one));
    if signatures.len() < fitting.len() || fitting.len() > 1 && !are_trusted {
        let signature = operator_signature(types, name, left, right);
        return Err(ResolveError::AmbiguousOperator { signature });
    }
    let operators = fitting.into_iter().map(|one| definition(one)).collect();
    Ok(UserDefinedOperators { operators, ..UserDefinedOperators::default() })
}
