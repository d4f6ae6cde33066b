//! The PL/pgSQL calls in progress, for an error's CONTEXT and for `PG_CONTEXT`.

use std::sync::{Arc, Mutex, PoisonError};

/// One call and its current statement.
#[derive(Debug)]
pub struct CallFrame {
    function: String,
    /// The line, or 0 outside any statement, and what happens there.
    position: Mutex<(u32, &'static str)>,
    caller: Option<Arc<CallFrame>>,
}

impl CallFrame {
    /// `function` is the name with the argument types.
    pub fn new(function: String, caller: Option<Arc<CallFrame>>) -> Arc<CallFrame> {
        Arc::new(CallFrame { function, position: Mutex::default(), caller })
    }

    pub(crate) fn move_to(&self, line: u32, activity: &'static str) {
        *self.position.lock().unwrap_or_else(PoisonError::into_inner) = (line, activity);
    }

    pub(crate) fn describe(&self) -> String {
        let (line, activity) = *self.position.lock().unwrap_or_else(PoisonError::into_inner);
        let at = if activity.starts_with("during ") { "" } else { "at " };
        match line {
            0 => format!("PL/pgSQL function {}", self.function),
            _ => format!("PL/pgSQL function {} line {line} {at}{activity}", self.function),
        }
    }

    /// `innermost`, followed by a line for each caller.
    pub(crate) fn with_callers(&self, innermost: String) -> String {
        let callers = std::iter::successors(self.caller.as_ref(), |frame| frame.caller.as_ref());
        callers.fold(innermost, |text, frame| text + "\n" + &frame.describe())
    }
}
