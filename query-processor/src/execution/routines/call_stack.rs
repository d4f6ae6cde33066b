//! The function calls and triggers that enclose a statement.

use std::sync::Arc;

use procedures::CallFrame;

use crate::execution::routines::activations::IdleActivations;
use crate::execution::routines::set_clauses::CursorSettings;
use crate::execution::routines::triggers::TransitionTable;

/// The function and trigger calls that enclose a statement. Empty for a statement that the client
/// has sent.
#[derive(Default)]
pub struct CallStack {
    /// The innermost PL/pgSQL call, for error contexts.
    frame: Option<Arc<CallFrame>>,
    /// The activations of the functions and triggers that this statement has called.
    pub(super) idle: IdleActivations,
    /// The settings for the functions that this statement calls, if they are not the session's.
    pub(super) cursor_settings: Option<CursorSettings>,
    routine_depth: u32,
    trigger_depth: i32,
    transitions: Vec<TransitionTable>,
    hides_temporary_schema: bool,
}

impl CallStack {
    /// Copies this call stack for another statement of the same function.
    pub fn inherited(&self) -> CallStack {
        CallStack {
            frame: self.frame.clone(),
            idle: self.idle.nested(),
            cursor_settings: None,
            routine_depth: self.routine_depth,
            trigger_depth: self.trigger_depth,
            transitions: self.transitions.clone(),
            hides_temporary_schema: self.hides_temporary_schema,
        }
    }

    /// Enters a function, which cannot see its caller's transition tables.
    pub fn enter_routine(&mut self) {
        self.routine_depth += 1;
        self.transitions.clear();
        self.hides_temporary_schema = false;
    }

    /// Keeps the unqualified names of the function just entered from finding temporary objects.
    pub fn hide_temporary_schema(&mut self) {
        self.hides_temporary_schema = true;
    }

    pub fn hides_temporary_schema(&self) -> bool {
        self.hides_temporary_schema
    }

    /// Marks the function just entered as a trigger with these transition tables.
    pub fn enter_trigger(&mut self, transitions: Vec<TransitionTable>) {
        self.trigger_depth += 1;
        self.transitions = transitions;
    }

    /// Adds the frame of a PL/pgSQL call.
    pub fn push_frame(&mut self, function: String) -> Arc<CallFrame> {
        let frame = CallFrame::new(function, self.frame.take());
        Arc::clone(self.frame.insert(frame))
    }

    /// The number of function calls between the client's statement and this one.
    pub fn routine_depth(&self) -> u32 {
        self.routine_depth
    }

    /// The number of trigger calls between the client's statement and this one.
    pub fn trigger_depth(&self) -> i32 {
        self.trigger_depth
    }

    /// The transition tables of the trigger function that runs this statement.
    pub fn transitions(&self) -> &[TransitionTable] {
        &self.transitions
    }
}
