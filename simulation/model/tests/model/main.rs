//! Model checks of the commit protocol.

mod exhaustive;
mod mutations;
mod random;
mod staged;
