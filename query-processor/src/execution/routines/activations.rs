//! Lets the calls that one statement makes of a function or trigger share one *activation*: the
//! function's environment, its variables and its prepared expressions.
//!
//! A function in a select list, or a row trigger, is called once per row, and building an
//! activation takes longer than running a short body. An activation is reused only after a call
//! that succeeded, and while the catalog, the transaction and the settings are unchanged.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::execution::environment::StatementEnvironment;
use crate::execution::routines::function_calls::FunctionActivation;
use crate::execution::routines::set_clauses::RoutineSettings;
use crate::execution::routines::statements::Call;
use crate::execution::routines::triggers::TriggerActivation;

/// The most idle activations of each kind that one environment keeps.
const MAXIMUM_IDLE: usize = 32;
/// No activation is kept while a client's statement has more environments than this. An activation
/// has its own idle activations, so recursive functions could otherwise keep one for each call.
const MAXIMUM_ENVIRONMENTS: usize = 256;

pub trait Activation: Sized {
    fn call(&self) -> &Call;

    fn pool(idle: &IdleActivations) -> &Pool<Self>;
}

/// Idle activations, the most recently used last.
pub type Pool<T> = Mutex<Vec<Box<T>>>;

#[derive(Default)]
pub struct IdleActivations {
    pub functions: Pool<FunctionActivation>,
    pub triggers: Pool<TriggerActivation>,
    pub settings: Pool<RoutineSettings>,
    /// Each environment of a client's statement holds one reference.
    environments: OnceLock<Arc<()>>,
}

impl IdleActivations {
    /// The empty pools of another environment of the same client statement.
    pub fn nested(&self) -> IdleActivations {
        let environments = Arc::clone(self.environments.get_or_init(Arc::default)).into();
        IdleActivations { environments, ..IdleActivations::default() }
    }

    /// Adds `item` to one of these pools, unless the client's statement has too many environments.
    pub fn keep<T>(&self, pool: &Pool<T>, item: Box<T>) {
        if self.environments.get().map_or(0, Arc::strong_count) <= MAXIMUM_ENVIRONMENTS {
            let mut pool = pool.lock();
            if pool.len() >= MAXIMUM_IDLE {
                pool.remove(0);
            }
            pool.push(item);
        }
    }
}

/// Takes an idle activation of `caller` that `fits`, and prepares it for another call.
pub fn resume<T: Activation>(
    caller: &StatementEnvironment,
    fits: impl Fn(&T) -> bool,
) -> Option<Box<T>> {
    let activation = {
        let mut pool = T::pool(&caller.calls.idle).lock();
        let position = pool.iter().rposition(|activation| fits(activation))?;
        pool.remove(position)
    };
    activation.call().begin_again(caller).then_some(activation)
}

/// Ends a call that succeeded, and keeps its activation for the next one if possible.
pub fn finish<T: Activation>(caller: &StatementEnvironment, activation: Box<T>) {
    let idle = &caller.calls.idle;
    if activation.call().end(caller) {
        idle.keep(T::pool(idle), activation);
    }
}
