//! X.509 certificates of nodes and clients: issuing, renewal, revocation and reloading.
//!
//! | module | contents |
//! | --- | --- |
//! | [`issue`] | the CA, which signs certificates and revocation lists |
//! | [`files`], [`expiry`] | reads certificates, and warns before a chain expires |
//! | [`revocation`] | `ca.crl`, and the verifier that enforces it |
//! | [`own`] | a node's generated certificate, and its TLS server configuration |
//! | [`renewal`] | with `--ca-dir`, a node issues and renews its own certificate |
//! | [`credentials`] | keeps a running node's certificates current |
//!
//! The handshake between nodes is in `transport`, and `quorate cert` in `admin`.

pub mod credentials;
pub mod expiry;
pub mod files;
pub mod issue;
pub mod own;
pub mod renewal;
pub mod revocation;
