//! Function and operator names, with their optional schema.
//!
//! A definition stored in the catalog names a function as `"16400".public.f(…)`. The OID in place
//! of the database name *pins* the call to one overload. A pin only narrows the candidates, so a
//! user who writes one gains no additional access.

use functions::FunctionRef;
use syntax::ast;
use types::Oid;

use crate::CatalogView;

#[derive(Clone, Copy)]
pub(super) struct QualifiedName<'n> {
    pub name: &'n str,
    pub schema: Option<&'n str>,
    /// If set, the OID of the only user-defined function or operator that the name may resolve to.
    /// Definitions stored in the catalog use it to select one overload.
    pub pin: Option<Oid>,
}

impl<'n> QualifiedName<'n> {
    pub fn unqualified(name: &'n str) -> QualifiedName<'n> {
        QualifiedName { name, schema: None, pin: None }
    }

    pub fn of_call(call: &'n ast::FunctionCall) -> QualifiedName<'n> {
        let pin = call.name.parts.split_last().and_then(|(_, qualifiers)| pin(qualifiers));
        QualifiedName { name: call.name.name(), schema: call.name.schema(), pin }
    }

    pub fn of_operator(qualifiers: &'n [String], name: &'n str) -> QualifiedName<'n> {
        QualifiedName { name, schema: qualifiers.last().map(String::as_str), pin: pin(qualifiers) }
    }

    /// The user-defined functions that the name may refer to.
    pub fn user_routines(&self, catalog: &dyn CatalogView) -> Vec<FunctionRef> {
        let mut routines = catalog.routines(self.schema, self.name);
        routines.retain(|routine| admits(catalog, self.pin, routine.oid));
        routines
    }
}

/// Whether a name with this pin may refer to the user-defined function or operator `object`.
pub(super) fn admits(catalog: &dyn CatalogView, pin: Option<Oid>, object: Oid) -> bool {
    pin.map_or_else(|| catalog.is_candidate(object), |pin| pin == object)
}

fn pin(qualifiers: &[String]) -> Option<Oid> {
    let [oid, _] = qualifiers else { return None };
    oid.parse().ok()
}
