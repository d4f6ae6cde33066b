//! Converts values that are assigned to a function's variables or returned from it.

use std::sync::Arc;

use functions::{
    BuiltinTypes, CastContext, CastPath, EvalContext, apply_cast, find_cast, input_output,
};
use planner::bind::coerce::bind_assignment_cast;
use planner::expression::{AssignmentTarget, ElementAssignment, Expr, SubscriptBounds};
use procedures::{Host, SliceBounds};
use types::{Datum, Oid, SqlResult, SqlType, oid};

use crate::execution::expressions;
use crate::execution::routines::statements::Call;

impl Call {
    /// Converts `value` from the type `from` to `to`, with the assignment cast if there is one, and
    /// otherwise through its text form. Rows are converted field by field.
    pub(super) fn convert(&self, value: Datum, from: Oid, to: SqlType) -> SqlResult<Datum> {
        limits::check();
        if from == to.oid && to.modifier == -1
            || matches!(to.oid, oid::RECORD | oid::RECORD_ARRAY | oid::VOID)
        {
            return Ok(value);
        }
        let environment = &*self.environment();
        // A user-defined cast may give NULL a value.
        let converted =
            if value.is_null() && environment.catalog.cast_between(from, to.oid).is_none() {
                value
            } else if let Some(cast) = self.assignment_cast(from, to)? {
                return expressions::value(&cast, &[value], environment);
            } else if value.is_null() {
                value
            } else if let (Datum::Record(values), Some(fields)) = (&value, self.fields_of(to)) {
                self.coerce_fields(
                    values,
                    &fields.into_iter().map(|field| field.1).collect::<Vec<_>>(),
                )?
            } else {
                let text = input_output::output(environment, from, &value)?;
                return input_output::input(environment, to.oid, &text, to.modifier)
                    .or_else(|failure| self.cast_explicitly(value, from, to).ok_or(failure));
            };
        if self.base_type(to).oid != to.oid {
            environment.check_domain(to.oid, &converted)?;
        }
        Ok(converted)
    }

    /// Tries an explicit cast, for example from boolean to integer. It is the last resort for an
    /// assignment, after the conversion through text has failed. Returns `None` if there is no such
    /// cast or the cast fails. Also returns `None` if the cast goes through text, if either type is
    /// user-defined, or if `to` has a type modifier, which could truncate the value.
    fn cast_explicitly(&self, value: Datum, from: Oid, to: SqlType) -> Option<Datum> {
        let path = find_cast(&BuiltinTypes, from, to.oid, CastContext::Explicit)?;
        let is_text = matches!(path, CastPath::InputOutput { .. });
        if is_text || to.modifier != -1 || from.max(to.oid) >= oid::FIRST_USER_OID {
            return None;
        }
        apply_cast(&*self.environment(), &path, &value, -1, false).ok()
    }

    /// Converts a record to the given field types. Missing fields become NULL, and extra fields are
    /// dropped.
    pub(super) fn coerce_fields(
        &self,
        values: &[(Oid, Datum)],
        types: &[SqlType],
    ) -> SqlResult<Datum> {
        let values = values.iter().cloned().chain(std::iter::repeat((oid::UNKNOWN, Datum::Null)));
        let fields = values
            .zip(types)
            .map(|((from, value), to)| Ok((to.oid, self.convert(value, from, *to)?)));
        Ok(Datum::record(fields.collect::<SqlResult<Vec<_>>>()?))
    }

    fn assignment_cast(&self, from: Oid, to: SqlType) -> SqlResult<Option<Arc<Expr>>> {
        let environment = self.environment();
        if let Some(known) = self.casts.lock().get(&(from, to)) {
            return Ok(known.clone());
        }
        let cast = bind_assignment_cast(&*environment, from, to)?.map(Arc::new);
        self.casts.lock().insert((from, to), cast.clone());
        Ok(cast)
    }

    pub(super) fn assign_slice(
        &self,
        array: Datum,
        ty: SqlType,
        bounds: &[SliceBounds],
        value: Datum,
    ) -> SqlResult<Datum> {
        let integer =
            |value| Expr::Constant { value: Datum::Int4(value), ty: SqlType::new(oid::INT4) };
        let slice = |[lower, upper]: &SliceBounds| SubscriptBounds::Slice {
            lower: lower.map(integer),
            upper: upper.map(integer),
        };
        let target = AssignmentTarget::Subscripts {
            element: self.element_type(ty.oid),
            subscripts: bounds.iter().map(slice).collect(),
        };
        let [base, value] = [array, value].map(|value| Expr::Constant { value, ty });
        let assignment = Expr::Assign(Box::new(ElementAssignment { base, target, value, ty }));
        expressions::value(&assignment, &[], &*self.environment())
    }
}
