//! The wire protocol, authentication, malformed input and resource limits.

mod audit;
mod audit_failures;
mod console;
mod drivers;
mod encodings;
mod hba;
mod hostile;
mod overload;
mod panics;
mod portals;
mod protocol;
mod reply_timing;
mod resource_limits;
mod role_limits;
mod security;
mod settings;
mod tokens;
