//! Starts, monitors and recycles query processors. A [`Supervisor`] keeps one in service, and a
//! [`Fleet`] several.
//!
//! A query processor has no durable state, so it can be replaced at any time. The supervisor does
//! so routinely, which keeps the replacement path well exercised.
//!
//! ```text
//!   Start             Route             Drain              no sessions, or Terminate and a timeout
//!  ──────▶ starting ────────▶ serving ────────▶ draining ─────────────────────────────────▶ retired
//!                                  on age, crash or request,
//!                                  once the next one is serving
//! ```
//!
//! Rules:
//!
//! - There is always a query processor for new sessions: one is drained only after its replacement
//!   is serving.
//! - A query processor that drains for too long is terminated, and discarded if it still has
//!   sessions after that.
//! - A crashed query processor is replaced at once. Repeated crashes back off exponentially.
//!
//! [`Machine`] makes these decisions without clocks, randomness or threads, and [`Supervisor`]
//! executes them.
//!
//! Upholds: S2.
//!
//! Example: after 60 min ± jitter the state machine emits `Start(2)`, and on `Started(2)` it emits
//! `Route(2)` and `Drain(1)`. The sessions of processor 1 return to the gateway at their
//! transaction boundaries and resume on 2. If 1 crashes while a session is still in a transaction,
//! only that session fails, and 1 is retired.

pub mod config;
pub mod fleet;
pub mod service;
mod supervisor;

pub use config::SupervisorConfig;
pub use fleet::Fleet;
pub use service::Supervisor;
pub use session::ManagedProcessor;
pub use supervisor::{Input, Machine, Output, ProcessorId};
