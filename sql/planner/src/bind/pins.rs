//! The qualifiers of function and operator names.
//!
//! SQL generated from a stored definition writes `"16400".public.f(…)`: the OID in the database position *pins* the call to one
//! overload. A pin only narrows the candidates, so it gives a user who writes one no access.

use functions::FunctionRef;
use syntax::ast;
use types::Oid;

use super::Binder;

fn pin(qualifiers: &[String]) -> Option<Oid> {
    let [oid, _] = qualifiers else { return None };
    oid.parse().ok()
}

pub(super) fn pin_of(call: &ast::FunctionCall) -> Option<Oid> {
    pin(call.name.parts.split_last()?.1)
}

impl Binder<'_> {
    /// Applies to the call that is resolved next.
    pub(super) fn qualify_call(&mut self, call: &ast::FunctionCall) {
        self.routine_schema = call.name.schema().map(str::to_owned);
        self.pin = pin_of(call);
    }

    /// Applies to the operator that is resolved next.
    pub(super) fn qualify_operator(&mut self, qualifiers: &[String]) {
        self.operator_schema = qualifiers.last().cloned();
        self.pin = pin(qualifiers);
    }

    /// The user-defined functions that a name may mean.
    pub(super) fn user_routines(
        &self,
        schema: Option<&str>,
        name: &str,
        pin: Option<Oid>,
    ) -> Vec<FunctionRef> {
        let mut routines = self.catalog.routines(schema, name);
        routines.retain(|routine| pin.is_none_or(|pin| pin == routine.oid));
        routines
    }
}
