//! Connects to a node with tokio-postgres, with or without TLS.

use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rustls::client::WantsClientCert;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ConfigBuilder};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};
use tokio_postgres::{Client, Config, Error, NoTls};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream as RustlsStream;

use crate::server::Server;

/// How long a connection may take on a busy machine.
const CONNECT_LIMIT: Duration = Duration::from_secs(30);

/// The settings of a connection as role `admin`.
pub fn config(server: &Server) -> Config {
    let address = server.sql_address();
    let mut config = Config::new();
    config.host(address.ip().to_string()).port(address.port());
    config.user("admin").dbname("postgres").connect_timeout(CONNECT_LIMIT);
    if server.is_secure() && !server.is_external() {
        config.password(server.password());
    }
    config
}

/// Connects as role `admin`, with TLS if the node is secure.
pub async fn try_connect(server: &Server) -> Result<Client, Error> {
    connect_as(server, &config(server)).await
}

/// Connects with the given settings, with TLS if the node is secure.
pub async fn connect_as(server: &Server, config: &Config) -> Result<Client, Error> {
    if !server.is_secure() || server.is_external() {
        let (client, connection) = config.connect(NoTls).await?;
        // The result is dropped, because the client reports a connection error to the test.
        tokio::spawn(async move { drop(connection.await) });
        return Ok(client);
    }
    connect_through(Tls::trusting(server), config).await
}

/// Connects with the given TLS configuration.
pub async fn connect_through(tls: Tls, config: &Config) -> Result<Client, Error> {
    let (client, connection) = config.connect(tls).await?;
    tokio::spawn(async move { drop(connection.await) });
    Ok(client)
}

pub async fn connect(server: &Server) -> Client {
    match try_connect(server).await {
        Ok(client) => client,
        Err(error) => panic!("no connection: {error:?}"),
    }
}

/// The SQLSTATE of a failure; a lost connection has none.
pub fn sqlstate(error: &Error) -> String {
    error.code().map_or_else(|| format!("no SQLSTATE: {error:?}"), |code| code.code().to_owned())
}

/// Runs a statement that is expected to fail, and returns its SQLSTATE.
pub async fn failure(client: &Client, sql: &str) -> String {
    match client.batch_execute(sql).await {
        Ok(()) => format!("no error from {sql}"),
        Err(error) => sqlstate(&error),
    }
}

/// The rows of a simple query as text, columns joined by `|`; NULL is empty.
pub async fn rows(client: &Client, sql: &str) -> Vec<String> {
    let messages = match client.simple_query(sql).await {
        Ok(messages) => messages,
        Err(error) => panic!("{sql}: {error:?}"),
    };
    let rows = messages.iter().filter_map(|message| match message {
        tokio_postgres::SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    rows.map(|row| {
        let fields: Vec<&str> = (0..row.len()).map(|index| row.get(index).unwrap_or("")).collect();
        fields.join("|")
    })
    .collect()
}

/// A TLS client configuration that trusts only the node's CA.
#[derive(Clone)]
pub struct Tls(Arc<rustls::ClientConfig>);

impl Tls {
    pub fn trusting(server: &Server) -> Tls {
        Tls(Arc::new(Tls::verifying(server).with_no_client_auth()))
    }

    /// Like [`Tls::trusting`], and presents the client certificate in `folder`.
    pub fn presenting(server: &Server, folder: &Path) -> Tls {
        let certificate = CertificateDer::from_pem_file(folder.join("client.crt"));
        let key = PrivateKeyDer::from_pem_file(folder.join("client.key"));
        let chain = vec![certificate.expect("a certificate")];
        let config = Tls::verifying(server).with_client_auth_cert(chain, key.expect("a key"));
        Tls(Arc::new(config.expect("the key matches the certificate")))
    }

    fn verifying(server: &Server) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        let path = server.authority_file();
        let mut roots = rustls::RootCertStore::empty();
        let authorities = CertificateDer::pem_file_iter(&path).expect("a secure node has a CA");
        for authority in authorities {
            roots.add(authority.expect("a certificate")).expect("a CA certificate");
        }
        #[expect(deprecated, reason = "ring is our only TLS provider")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports the default TLS versions")
            .with_root_certificates(roots)
    }

    /// Adds the ALPN protocol `postgresql`, which direct TLS requires.
    pub fn with_application_protocol(self) -> Tls {
        let mut config = (*self.0).clone();
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Tls(Arc::new(config))
    }

    /// The connector for a stream that the caller has opened to `host`.
    pub fn for_host(mut self, host: &str) -> Handshake {
        self.make_tls_connect(host).expect("a valid host name")
    }

    /// A TLS connection whose first byte is the handshake, without an SSLRequest.
    pub async fn connect_directly(&self, server: &Server) -> io::Result<RustlsStream<TcpStream>> {
        let stream = TcpStream::connect(server.sql_address()).await?;
        let name = ServerName::IpAddress(server.sql_address().ip().into());
        TlsConnector::from(self.0.clone()).connect(name, stream).await
    }
}

impl MakeTlsConnect<tokio_postgres::Socket> for Tls {
    type Stream = Encrypted;
    type TlsConnect = Handshake;
    type Error = io::Error;

    fn make_tls_connect(&mut self, host: &str) -> io::Result<Handshake> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Handshake { config: self.0.clone(), name })
    }
}

/// The connector for one TLS handshake.
pub struct Handshake {
    config: Arc<rustls::ClientConfig>,
    name: ServerName<'static>,
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> TlsConnect<S> for Handshake {
    type Stream = Encrypted<S>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Encrypted<S>>> + Send>>;

    fn connect(self, stream: S) -> Self::Future {
        let connector = TlsConnector::from(self.config);
        Box::pin(async move { connector.connect(self.name, stream).await.map(Encrypted) })
    }
}

/// A TLS stream that provides SCRAM channel binding (`tls-server-end-point`).
pub struct Encrypted<S = tokio_postgres::Socket>(RustlsStream<S>);

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream for Encrypted<S> {
    fn channel_binding(&self) -> ChannelBinding {
        let certificates = self.0.get_ref().1.peer_certificates();
        match certificates.and_then(|certificates| certificates.first()) {
            Some(own) => ChannelBinding::tls_server_end_point(Sha256::digest(own).to_vec()),
            None => ChannelBinding::none(),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Encrypted<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Encrypted<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
