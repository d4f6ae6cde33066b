//! The PL/pgSQL calls in progress, for an error's CONTEXT and for `PG_CONTEXT`.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError};

/// One call and its current statement.
#[derive(Debug)]
pub struct CallFrame {
    function: String,
    /// The line of the statement being executed, or 0 outside any statement.
    line: AtomicU32,
    /// The current statement's name in CONTEXT, such as `assignment`.
    activity: Mutex<&'static str>,
    /// Identifies the current `activity` string by its address, so that setting the same activity
    /// again does not take the mutex.
    activity_address: AtomicUsize,
    caller: Option<Arc<CallFrame>>,
}

impl CallFrame {
    /// Creates the frame of a call. `function` is the function's name with its argument types.
    pub fn new(function: String, caller: Option<Arc<CallFrame>>) -> Arc<CallFrame> {
        let (line, activity, activity_address) = Default::default();
        Arc::new(CallFrame { function, line, activity, activity_address, caller })
    }

    pub(crate) fn move_to(&self, line: u32, activity: &'static str) {
        self.line.store(line, Relaxed);
        // Two string constants may share an address if one is a prefix of the other. To tell them
        // apart, combine the address with the length.
        let address = activity.as_ptr().addr() ^ activity.len().rotate_right(8);
        if self.activity_address.load(Relaxed) != address {
            self.activity_address.store(address, Relaxed);
            *self.activity.lock().unwrap_or_else(PoisonError::into_inner) = activity;
        }
    }

    pub(crate) fn describe(&self) -> String {
        let line = self.line.load(Relaxed);
        let activity = *self.activity.lock().unwrap_or_else(PoisonError::into_inner);
        let at = if activity.starts_with("during ") { "" } else { "at " };
        match line {
            0 => format!("PL/pgSQL function {}", self.function),
            _ => format!("PL/pgSQL function {} line {line} {at}{activity}", self.function),
        }
    }

    /// Builds an error's CONTEXT text: the line `innermost`, followed by a line for each caller.
    pub(crate) fn with_callers(&self, innermost: String) -> String {
        let callers = std::iter::successors(self.caller.as_ref(), |frame| frame.caller.as_ref());
        callers.fold(innermost, |text, frame| text + "\n" + &frame.describe())
    }
}
