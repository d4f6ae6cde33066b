//! Stable writer and reader addresses, as a TCP proxy and as DNS.
//!
//! ```text
//! nodes ──topology──▶ poller ──▶ router ──routes──┬──▶ proxy ◀── clients
//!                                                 └──▶ dns   ◀── resolvers
//! ```
//!
//! The endpoint stores nothing and holds no credentials, so any number of them can run side by
//! side. Only `router` decides where connections go, and it does no I/O.

mod acknowledgement;
mod config;
mod dns;
mod error;
mod packets;
mod poller;
mod proxy;
mod router;
mod routes;
mod service;

pub use config::{Config, Preferences};
pub use error::Error;
pub use routes::{Backend, Routes, Service};
pub use service::Endpoint;
