//! The server side of a TLS handshake with a client, in the key exchange group that the client
//! prefers.
//!
//! rustls chooses P-384 whenever both sides have it. Most clients list it, but send a key only for
//! their first group, so that choice would add a round trip to every connection.

use std::io;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{NamedGroup, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

#[derive(Clone)]
pub struct Acceptor {
    with_p384: Arc<ServerConfig>,
    without_p384: Arc<ServerConfig>,
}

impl Acceptor {
    /// `configure` is called once for each set of key exchange groups.
    pub fn new<E>(
        configure: impl Fn(Arc<CryptoProvider>) -> Result<ServerConfig, E>,
    ) -> Result<Acceptor, E> {
        #[expect(deprecated, reason = "ring is our only TLS provider")]
        let mut provider = rustls::crypto::ring::default_provider();
        let with_p384 = Arc::new(configure(Arc::new(provider.clone()))?);
        provider.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
        Ok(Acceptor { with_p384, without_p384: Arc::new(configure(Arc::new(provider))?) })
    }

    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let ours = &self.with_p384.crypto_provider().kx_groups;
        let is_supported = |group: &NamedGroup| ours.iter().any(|one| one.name() == *group);
        let hello = start.client_hello();
        let preferred = hello.named_groups().unwrap_or_default().iter().copied().find(is_supported);
        let config = match preferred == Some(NamedGroup::secp384r1) {
            true => &self.with_p384,
            false => &self.without_p384,
        };
        start.into_stream(Arc::clone(config)).await
    }
}
