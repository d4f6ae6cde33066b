//! The gateway's configuration and protocol limits.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use types::SqlError;

use crate::hba::{Addresses, HbaRules};

/// Validates a setting from the startup message, and returns its canonical name and value. The
/// arguments are the name, the value and whether the role is a superuser.
pub type Validate =
    Arc<dyn Fn(&str, &str, bool) -> Result<(String, String), SqlError> + Send + Sync>;

/// Delivers a CancelRequest (process id and key) for a session of another node. Resolves within a
/// bounded time.
pub type ForwardCancel = Arc<dyn Fn(i32, Vec<u8>) -> BoxFuture<'static, ()> + Send + Sync>;

/// Whether a certificate, in DER, is revoked.
pub type IsRevoked = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// The server's TLS configuration and certificate.
#[derive(Clone)]
pub struct TlsIdentity {
    /// The TLS configuration. It must offer TLS 1.2 or newer and the ALPN protocol `postgresql`. If
    /// [`HbaRules::use_client_certificates`] is true, it must also request a client certificate,
    /// but not require one.
    pub server: tls_acceptor::Acceptor,
    /// The certificate chain in PEM format. The server's own certificate must come first, because
    /// SCRAM channel binding hashes it.
    pub certificate_pem: Vec<u8>,
}

/// The gateway's TLS, authentication and connection settings.
#[derive(Clone)]
pub struct GatewayConfig {
    /// The server's TLS identity. It is required unless `insecure` is set.
    pub tls: Option<TlsIdentity>,
    /// Allows plaintext and skips authentication. The caller must ensure that the listeners are on
    /// loopback.
    pub insecure: bool,
    /// The `pg_hba.conf` rules. Ignored if `insecure`.
    pub rules: HbaRules,
    /// Checks a client's certificates again after the handshake, once the node has caught up.
    pub is_revoked: Option<IsRevoked>,
    /// Verifies the tokens of `jwt` and `oauth` rules. It must be configured with their policies.
    pub tokens: Option<Arc<tokens::Verifier>>,
    pub audit: Option<Arc<audit::Log>>,
    /// The proxies whose connections may begin with a PROXY protocol header.
    pub trusted_proxies: Vec<Addresses>,
    /// The time allowed from accept to the end of authentication. Activity does not extend it.
    pub authentication_deadline: Duration,
    /// The maximum number of authenticated sessions. Further ones are rejected with 53300.
    pub maximum_connections: usize,
    /// The part of `maximum_connections` that is reserved for superusers.
    pub reserved_connections: usize,
    /// The maximum number of connections that are not yet authenticated.
    pub maximum_unauthenticated: usize,
    /// The maximum number of unauthenticated connections from one address. Loopback is exempt.
    pub maximum_unauthenticated_per_address: usize,
    /// The maximum new connections per second, with a burst of the same size. Further ones are
    /// rejected with 53400, unless they authenticate as a superuser.
    pub connection_rate: Option<u32>,
    pub validate: Validate,
    /// The secret from which fake SCRAM salts are derived, so that a login with an unknown role
    /// looks like any other. The nodes of a cluster should share it. A random secret is used if
    /// this is `None`.
    pub mock_secret: Option<[u8; 32]>,
    /// The number of threads that serve connections. With zero, connections run on the runtime that
    /// started the gateway.
    pub connection_threads: usize,
    /// The process ids that this node assigns.
    pub process_ids: Range<i32>,
    pub forward_cancel: Option<ForwardCancel>,
    /// Called for every CancelRequest that arrives over TLS, in addition to the normal handling. It
    /// forwards the request to other clusters, because a proxy may have routed it to the wrong
    /// cluster.
    pub forward_encrypted_cancel: Option<ForwardCancel>,
    /// Serves the replication connections, if they do not go to the ordinary query processors. A
    /// stream never reaches a transaction boundary, so it would keep its processor from being
    /// recycled.
    pub replication: Option<Arc<dyn session::QueryProcessor>>,
}

/// The maximum length of a startup packet, as in PostgreSQL.
pub const MAXIMUM_STARTUP_BYTES: usize = 10_000;
/// The maximum length of a SASL message, as in PostgreSQL.
pub const MAXIMUM_SASL_BYTES: usize = 1_024;
/// The longest cancel key (protocol 3.2).
pub const MAXIMUM_CANCEL_KEY_BYTES: usize = 256;
/// Longer names are truncated, as in PostgreSQL (NAMEDATALEN - 1).
pub const MAXIMUM_NAME_BYTES: usize = 63;

const _: () = assert!(MAXIMUM_CANCEL_KEY_BYTES + 12 < MAXIMUM_STARTUP_BYTES);

impl Default for GatewayConfig {
    /// The default has no TLS identity and rejects every startup setting, so callers set `tls` and
    /// `validate`.
    fn default() -> GatewayConfig {
        GatewayConfig {
            tls: None,
            insecure: false,
            rules: HbaRules::default(),
            is_revoked: None,
            tokens: None,
            audit: None,
            trusted_proxies: Vec::new(),
            authentication_deadline: Duration::from_secs(10),
            maximum_connections: 10_000,
            reserved_connections: 3,
            maximum_unauthenticated: 8_192,
            maximum_unauthenticated_per_address: 256,
            connection_rate: None,
            validate: Arc::new(|name, _, _| {
                Err(SqlError::new(
                    types::sqlstate::UNDEFINED_OBJECT,
                    format!("unrecognized configuration parameter \"{name}\""),
                ))
            }),
            mock_secret: None,
            connection_threads: 0,
            process_ids: session::process_ids(1),
            forward_cancel: None,
            forward_encrypted_cancel: None,
            replication: None,
        }
    }
}
