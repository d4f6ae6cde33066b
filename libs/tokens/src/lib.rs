//! Login with JSON Web Tokens: verifies them, follows their issuers' keys, and issues them.
//!
//! Rules:
//!
//! - A key decides which algorithms it verifies. Unsigned tokens and shared secrets are refused,
//!   and keys or key addresses inside a token are ignored.
//! - A token must have the expected issuer and audience, and an expiry time.
//! - No error or log message contains any part of a token.
//! - A login makes no request to a provider. It can only ask the issuer's one background task to
//!   refresh early.
//!
//! Example: a provider starts to sign with a new key. The first such token names a key that is not
//! known, so its login waits for a refresh and then succeeds. If the provider is down, the login
//! fails, and tokens of the known keys still work, also after a restart of the node.
//!
//! A token is sent as the password, because every driver can send one, or by PostgreSQL 18's SASL
//! method. It is verified on the connection's thread, which costs less than the TLS handshake
//! before it and so needs no limit of its own.

mod claims;
mod crypto;
mod fetch;
mod issue;
mod key_set;
mod policy;
mod refresh;
mod verifier;
#[cfg(test)]
mod verifier_tests;

pub use fetch::{FileReader, KeyFile, read_file};
pub use issue::{KEY_FILE, KEY_SET_FILE, SigningKey};
pub use policy::{GlobalDatabase, KeyLocation, KeySource, OWN_ISSUER, Policy, default_audience};
pub use verifier::{Identity, MAXIMUM_TOKEN_BYTES, Refusal, Verifier};
