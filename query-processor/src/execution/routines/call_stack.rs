//! The function calls and triggers that enclose a statement.

use std::sync::Arc;

use procedures::CallFrame;
use types::Oid;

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
    text_body: Option<Oid>,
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
            text_body: self.text_body,
        }
    }

    /// Enters a function, which cannot see its caller's transition tables.
    pub fn enter_routine(&mut self) {
        self.routine_depth += 1;
        self.transitions.clear();
        self.text_body = None;
    }

    pub fn set_text_body(&mut self, routine: Oid) {
        self.text_body = Some(routine);
    }

    /// The innermost routine, if its SQL-standard body is stored as text. The names of such a body
    /// find neither temporary objects nor untrusted ones.
    pub fn text_body(&self) -> Option<Oid> {
        self.text_body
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
