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
use crate::definition::{Accumulator, UserDefinedAggregate};
use crate::input_output;
use crate::invoke::invoke;

/// The transition state of a user-defined aggregate for one group.
pub(crate) struct UserDefinedAccumulator {
    aggregate: Arc<UserDefinedAggregate>,
    /// The aggregate's state type, followed by its argument types.
    types: Vec<Oid>,
    result: Oid,
    /// The transition state. It is `None` until the first call of `add` or `result`.
    state: Option<Datum>,
    /// Whether the initial state is NULL and no row has replaced it yet. With a strict transition
    /// function, the first row's value then becomes the state.
    awaits_first_row: bool,
    direct: Vec<Datum>,
}

impl UserDefinedAccumulator {
    /// `types` holds the argument types, followed by the state type and the result type.
    pub fn new(aggregate: Arc<UserDefinedAggregate>, types: &[Oid]) -> UserDefinedAccumulator {
        let (arguments, appended) = types.split_at(types.len().saturating_sub(2));
        let state = appended.first().copied().unwrap_or(aggregate.state);
        UserDefinedAccumulator {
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
        let state = self.types[0];
        let types = match self.aggregate.direct {
            0 => &self.types,
            direct => &[&[state], &self.types[direct + 1..]].concat(),
        };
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
        invoke(finish, &given, &self.types[..given.len()], self.result, context)
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + 8 * self.types.len() + self.state.as_ref().map_or(0, datum_bytes)
    }
}
