//! Certificates, their revocation, and client authentication rules.

pub mod access;
pub mod certificates;
pub mod credentials;
pub mod expiry;
pub mod files;
pub mod issue;
pub mod renewal;
pub mod revocation;
