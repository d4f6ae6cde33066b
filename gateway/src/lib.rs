//! The gateway accepts client connections, negotiates TLS, authenticates, and hands each session to
//! a query processor.
//!
//! ```text
//! accept ─▶ admission ─▶ negotiation ─────▶ authentication ─▶ checks ─▶ serve ◀─┐
//!           (limits)     TLS, then startup   pg_hba.conf,      role,      │      │ Detached: on to
//!                        or cancel request   SCRAM-SHA-256     database,  └──────┘ the next query
//!                                            or a token        settings            processor
//! ```
//!
//! Rules:
//!
//! - Unauthenticated connections are limited in number, duration and memory.
//! - Bytes received in plaintext are never treated as TLS data.
//! - An unauthenticated client learns nothing about roles.
//! - The gateway owns the socket from accept to close, and lends it to query processors. It parses
//!   no SQL, and keeps only a process id, a cancel key and an admission slot per session.
//!
//! Upholds: B1.
//!
//! Example: a query processor is recycled while 100 sessions are idle. It returns each one as
//! `Detached`, and the connection's task passes it to the processor that [`session::Route`] now
//! selects. The clients notice nothing. If a processor panics while serving a session, that
//! session's socket closes and the gateway reports the crash to the supervisor.

mod admission;
mod authentication;
pub mod config;
pub mod error;
pub mod hba;
mod login_record;
mod messages;
mod negotiation;
mod proxy_header;
pub mod service;
mod socket_options;
pub mod stacks;
mod startup;
mod threads;
mod token_login;
mod unconfirmed_login;

pub use config::{GatewayConfig, TlsIdentity, Validate};
pub use error::GatewayError;
pub use hba::HbaRules;
pub use service::{ClientListener, Gateway};
