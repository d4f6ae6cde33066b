//! Certificates, their revocation, and client authentication rules.

pub mod access;
pub mod certificates;
pub mod files;
pub mod issue;
pub mod revocation;
