//! Model checks of the commit protocol.

mod exhaustive;
mod locks;
mod mutations;
mod random;
mod staged;
