//! The wire protocol, authentication, malformed input and resource limits.

mod access;
mod hostile;
mod panics;
mod protocol;
mod resource_limits;
mod security;
