//! PL/pgSQL: text to a tree of statements ([`parse`]), and an interpreter of that tree ([`Interpreter`]).
//!
//! The interpreter knows no transactions, catalogs or plans: every expression and statement is SQL that it hands, with
//! the variables in sight, to its [`Host`]. It keeps control flow, variables and exception handlers to itself.

mod call_stack;
mod compile;
mod conditions;
mod cursors;
mod elements;
mod expressions;
mod host;
mod interpreter;
mod options;
mod parser;
mod parser_cursors;
mod raise;
mod results;
mod scanner;
mod tree;
mod variables;

pub use call_stack::CallFrame;
pub use compile::{Returns, Surroundings};
pub use host::{Binding, Command, Expression, Host, Mark, NewCursor, Rows, Shape, SliceBounds};
pub use interpreter::{Argument, Interpreter, Signature};
pub use options::VariableConflict;
pub use parser::{ParseError, compile, parse};
pub use tree::{Block, Direction, Statement, Text};
