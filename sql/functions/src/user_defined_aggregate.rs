//! Runs user-defined aggregates, which consist of a state, a transition function and an optional
//! final function.
//!
//! A strict transition function is not called for rows with a NULL argument. If the function is
//! strict and the initial state is NULL, the first row's argument becomes the state. Once a strict
//! function returns NULL, the state stays NULL.

use std::sync::Arc;

use types::{Datum, Oid, SqlResult};

use crate::bodies::aggregates_collect::datum_bytes;
use crate::context::EvalContext;
use crate::definition::{Accumulator, FunctionRef, UserDefinedAggregate};
use crate::input_output;
use crate::invoke::invoke;

/// The transition state of a user-defined aggregate for one group.
pub(crate) struct UserDefinedAccumulator {
    oid: Oid,
    aggregate: Arc<UserDefinedAggregate>,
    /// The aggregate's state type, followed by its argument types.
    types: Vec<Oid>,
    transition_types: Vec<Oid>,
    result: Oid,
    /// The transition state. It is `None` until the first call of `add` or `result`.
    state: Option<Datum>,
    /// Whether the initial state is NULL and no row has replaced it yet. With a strict transition
    /// function, the first row's value then becomes the state.
    awaits_first_row: bool,
    direct: Vec<Datum>,
}

/// The argument types with which `aggregate` calls a support function; see
/// [`crate::RoutineCall::aggregate`].
fn call_types(aggregate: Oid, function: &FunctionRef, state: Oid, others: &[Oid]) -> Vec<Oid> {
    let caller = matches!(function, FunctionRef::UserDefined(_)).then_some(aggregate);
    [state].into_iter().chain(others.iter().copied()).chain(caller).collect()
}

impl UserDefinedAccumulator {
    /// `types` holds the argument types, followed by the state type and the result type.
    pub fn new(
        oid: Oid,
        aggregate: Arc<UserDefinedAggregate>,
        types: &[Oid],
    ) -> UserDefinedAccumulator {
        let (arguments, appended) = types.split_at(types.len().saturating_sub(2));
        let state = appended.first().copied().unwrap_or(aggregate.state);
        let aggregated = arguments.get(aggregate.direct..).unwrap_or_default();
        UserDefinedAccumulator {
            oid,
            transition_types: call_types(oid, &aggregate.transition, state, aggregated),
            aggregate,
            types: [&[state], arguments].concat(),
            result: appended.last().copied().unwrap_or(state),
            state: None,
            awaits_first_row: false,
            direct: Vec::new(),
        }
    }

    fn begin(&mut self, context: &dyn EvalContext) -> SqlResult<()> {
        if self.state.is_some() {
            return Ok(());
        }
        let state = match &self.aggregate.initial {
            Some(text) => input_output::input(context, self.types[0], text, -1)?,
            None => Datum::Null,
        };
        self.awaits_first_row = state.is_null();
        self.state = Some(state);
        Ok(())
    }
}

impl Accumulator for UserDefinedAccumulator {
    fn add(&mut self, context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        self.begin(context)?;
        context.check_interrupts()?;
        let (direct, arguments) = arguments.split_at(self.aggregate.direct.min(arguments.len()));
        if self.direct.is_empty() {
            self.direct = direct.to_vec();
        }
        let transition = &self.aggregate.transition;
        if transition.strict
            && std::mem::take(&mut self.awaits_first_row)
            && let Some(first) = arguments.first()
        {
            self.state = Some(first.clone());
            return Ok(());
        }
        let mut given = Vec::with_capacity(arguments.len() + 1);
        given.push(self.state.take().unwrap_or_default());
        given.extend_from_slice(arguments);
        let (state, types) = (self.types[0], &self.transition_types);
        self.state = Some(invoke(transition, &given, types, state, context)?);
        Ok(())
    }

    fn result(&mut self, context: &dyn EvalContext) -> SqlResult<Datum> {
        self.begin(context)?;
        let state = self.state.clone().unwrap_or_default();
        let Some(finish) = &self.aggregate.finish else { return Ok(state) };
        let mut given = vec![state];
        given.extend_from_slice(&self.direct);
        given.resize(self.aggregate.direct + 1, Datum::Null);
        if self.aggregate.finish_extra {
            given.resize(self.types.len(), Datum::Null);
        }
        let types = call_types(self.oid, finish, self.types[0], &self.types[1..given.len()]);
        invoke(finish, &given, &types, self.result, context)
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + 16 * self.types.len() + self.state.as_ref().map_or(0, datum_bytes)
    }
}
