//! PL/pgSQL: a parser ([`parse`]) and a tree-walking interpreter ([`Interpreter`]).
//!
//! The interpreter handles control flow, variables and exception handlers. It knows no
//! transactions, catalogs or plans: it passes every expression and statement to its [`Host`] as
//! SQL, together with the variables in scope.
//!
//! The parser numbers the expressions and statements of a function's body. An interpreter keeps an
//! array, indexed by those numbers, that caches what it has resolved, and can run one call after
//! another. All interpreters of one function share the same [`Scopes`], which list the variables
//! that each statement can refer to.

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
mod scopes;
mod static_sql;
mod tree;
mod variables;

pub use call_stack::CallFrame;
pub use compile::{CompileContext, Returns};
pub use cursors::split_slices;
pub use elements::{append, set_element};
pub use host::{
    Binding, Command, Expression, Host, Mark, NewCursor, Reader, RowLimit, RowSource, Rows, Shape,
    SliceBounds, StatementId,
};
pub use interpreter::{Argument, Fields, Interpreter, Signature};
pub use options::VariableConflict;
pub use parser::{ParseError, compile, parse};
pub use scopes::Scopes;
pub use static_sql::runs_only;
pub use tree::{Block, Direction, Kind, Opened, Sql, Statement, Text};
