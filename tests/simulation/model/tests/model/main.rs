//! Model checks of the commit protocol.

mod acknowledgements;
mod advisory;
mod ahead;
mod announcements;
mod early_release;
mod exhaustive;
mod locks;
mod mutations;
mod random;
mod read_committed;
mod transfers;
