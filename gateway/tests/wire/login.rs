//! Logging in: SCRAM with and without channel binding, roles, databases, settings, versions.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use gateway::HbaRules;
use postgres_protocol::authentication::sasl::ChannelBinding;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use sha2::{Digest, Sha384};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::support::*;

async fn attempt(server: &Server, user: &str, password: &str) -> (String, String) {
    let mut raw = RawClient::tls(server, false, None).await.expect("TLS");
    raw.send(&startup(0, &[("user", user), ("database", "shop")])).await;
    raw.scram("SCRAM-SHA-256", ChannelBinding::unsupported(), password).await;
    raw.fatal().await
}

#[tokio::test]
async fn scram_succeeds_with_and_without_channel_binding() {
    let server = serve(|_| {});
    let bound = || ChannelBinding::tls_server_end_point(end_point(&server));
    let cases = [("SCRAM-SHA-256", ChannelBinding::unsupported()), ("SCRAM-SHA-256-PLUS", bound())];
    for (mechanism, binding) in cases {
        let mut raw = RawClient::tls(&server, false, None).await.expect("TLS");
        raw.send(&startup(2, &[("user", "ann"), ("database", "shop")])).await;
        raw.scram(mechanism, binding, "pencil").await;
        raw.ready().await;
        assert!(raw.query("x").await.contains("ann shop 3.2 tls=true"));
    }
}

#[tokio::test]
async fn failed_logins_are_indistinguishable() {
    let server = serve(|_| {});
    for (user, password) in [
        ("ann", "wrong"),
        ("nobody", "pencil"),
        ("expired", "pencil"),
        ("nopassword", "pencil"),
        ("nologin", "wrong"),
    ] {
        let (state, text) = attempt(&server, user, password).await;
        assert_eq!(state, "28P01");
        assert_eq!(text, format!("password authentication failed for user \"{user}\""));
    }
    let (state, text) = attempt(&server, "nologin", "pencil").await;
    assert_eq!(state, "28000");
    assert_eq!(text, "role \"nologin\" is not permitted to log in");
}

#[tokio::test]
async fn channel_binding_cannot_be_stripped_or_forged() {
    let server = serve(|_| {});
    let bound = || ChannelBinding::tls_server_end_point(end_point(&server));
    let cases = [
        // The client believes that the server offers no binding, as after a downgrade attack.
        ("SCRAM-SHA-256", ChannelBinding::unrequested(), "28000", "negotiation error"),
        ("SCRAM-SHA-256-PLUS", ChannelBinding::unrequested(), "28000", "negotiation error"),
        ("SCRAM-SHA-256", bound(), "08P01", "malformed"),
        ("SCRAM-SHA-256-PLUS", ChannelBinding::unsupported(), "08P01", "malformed"),
        (
            "SCRAM-SHA-256-PLUS",
            ChannelBinding::tls_server_end_point(vec![7; 32]),
            "28000",
            "SCRAM channel binding check failed",
        ),
    ];
    for (mechanism, binding, state, text) in cases {
        let mut raw = RawClient::tls(&server, false, None).await.expect("TLS");
        raw.send(&startup(0, &[("user", "ann")])).await;
        raw.scram(mechanism, binding, "pencil").await;
        let error = raw.fatal().await;
        assert_eq!(error.0, state, "{error:?}");
        assert!(error.1.contains(text), "{error:?}");
    }
}

#[tokio::test]
async fn login_checks_database_settings_and_protocol_version() {
    let server = insecure();
    let open = async |minor, parameters: &[(&str, &str)]| {
        let mut raw = RawClient::plain(&server).await;
        raw.send(&startup(minor, parameters)).await;
        raw
    };
    let mut raw = open(0, &[("user", "ann"), ("database", "nope")]).await;
    let expected = ("3D000".to_owned(), "database \"nope\" does not exist".to_owned());
    assert_eq!(raw.fatal().await, expected);
    let mut raw = open(0, &[("user", "ann"), ("database", "closed")]).await;
    let said = "database \"closed\" is not currently accepting connections";
    assert_eq!(raw.fatal().await, ("55000".to_owned(), said.to_owned()));
    let mut raw = open(0, &[("user", "ann"), ("database", "private")]).await;
    let said = "permission denied for database \"private\"";
    assert_eq!(raw.fatal().await, ("42501".to_owned(), said.to_owned()));
    let mut small = open(0, &[("user", "ann"), ("database", "small")]).await;
    small.ready().await;
    let mut raw = open(0, &[("user", "ann"), ("database", "small")]).await;
    let said = "too many connections for database \"small\"";
    assert_eq!(raw.fatal().await, ("53300".to_owned(), said.to_owned()));
    let mut raw = open(0, &[("user", "ghost")]).await;
    assert_eq!(raw.fatal().await.1, "role \"ghost\" does not exist");
    let mut raw = open(0, &[("user", "ann"), ("nonsense", "1")]).await;
    assert_eq!(raw.fatal().await.0, "42704");
    let mut raw = open(0, &[("user", "ann"), ("replication", "true")]).await;
    assert_eq!(raw.fatal().await.0, "0A000");
    let parameters = [("user", "ann"), ("DateStyle", "ISO"), ("options", "-c work_mem=1")];
    let mut raw = open(0, &parameters).await;
    raw.ready().await;
    let told = raw.query("x").await;
    assert!(told.contains("ann postgres 3.0 tls=false"), "{told}");
    assert!(told.contains("\"datestyle\": \"ISO\"") && told.contains("\"work_mem\": \"1\""));
    let mut raw = open(9, &[("user", "ann"), ("_pq_.x", "1"), ("_pq_.y", "2")]).await;
    let mut expected = 196_610u32.to_be_bytes().to_vec();
    expected.extend_from_slice(b"\0\0\0\x02_pq_.x\0_pq_.y\0");
    assert_eq!(raw.frame().await, Some((b'v', expected)));
    raw.ready().await;
}

/// tokio-postgres over rustls, with channel binding.
#[derive(Clone)]
struct Tls {
    config: Arc<rustls::ClientConfig>,
    end_point: Vec<u8>,
}

struct Bound {
    stream: tokio_rustls::client::TlsStream<TcpStream>,
    end_point: Vec<u8>,
}

impl tokio_postgres::tls::TlsConnect<TcpStream> for Tls {
    type Stream = Bound;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Bound>> + Send>>;

    fn connect(self, stream: TcpStream) -> Self::Future {
        Box::pin(async move {
            let name = ServerName::try_from("localhost").expect("a name");
            let connector = tokio_rustls::TlsConnector::from(self.config);
            let stream = connector.connect(name, stream).await?;
            Ok(Bound { stream, end_point: self.end_point })
        })
    }
}

impl tokio_postgres::tls::TlsStream for Bound {
    fn channel_binding(&self) -> tokio_postgres::tls::ChannelBinding {
        tokio_postgres::tls::ChannelBinding::tls_server_end_point(self.end_point.clone())
    }
}

impl AsyncRead for Bound {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Bound {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[tokio::test]
async fn channel_binding_works_before_and_after_certificate_reload() {
    let mut server = serve(|_| {});
    for _ in 0..2 {
        let tls =
            Tls { config: Arc::new(client_config(&server, None)), end_point: end_point(&server) };
        let mut config = tokio_postgres::Config::new();
        config
            .user("ann")
            .dbname("shop")
            .ssl_mode(tokio_postgres::config::SslMode::Require)
            .channel_binding(tokio_postgres::config::ChannelBinding::Require);
        let mut wrong = config.clone();
        let stream = TcpStream::connect(server.address).await.expect("connected");
        let (client, connection) =
            config.password("pencil").connect_raw(stream, tls.clone()).await.expect("a session");
        tokio::spawn(connection);
        client.batch_execute("x").await.expect("an answer");
        let stream = TcpStream::connect(server.address).await.expect("connected");
        let error = wrong.password("wrong").connect_raw(stream, tls).await.err().expect("refused");
        assert_eq!(error.code().expect("an answer").code(), "28P01");
        let (identity, certificate) = identity();
        server.gateway.reload(&identity, HbaRules::default());
        server.certificate = certificate;
    }
}

/// Like libpq, the client hashes the certificate with SHA-384, and by default binds the channel if
/// the server offers that. The files are from openssl, because rcgen cannot sign with RSA-PSS.
#[tokio::test]
async fn login_succeeds_under_certificates_that_are_signed_with_sha_384() {
    use tokio_postgres::config::ChannelBinding::{Prefer, Require};

    let key =
        PrivateKeyDer::from_pem_slice(include_bytes!("certificates/server.key")).expect("a key");
    let authority = CertificateDer::from_pem_slice(include_bytes!("certificates/ca.crt"));
    let authority = authority.expect("a certificate");
    for (pem, binds) in [
        (&include_bytes!("certificates/rsa-sha384.crt")[..], true),
        (&include_bytes!("certificates/rsa-pss-sha384.crt")[..], false),
    ] {
        let mut server = serve(|config| config.tls = Some(identity_of(pem.to_vec(), &key)));
        server.certificate = authority.clone();
        let certificate = CertificateDer::from_pem_slice(pem).expect("a certificate");
        let end_point = Sha384::digest(&certificate).to_vec();
        let tls = Tls { config: Arc::new(client_config(&server, None)), end_point };
        for (binding, succeeds) in [(Prefer, true), (Require, binds)] {
            let mut config = tokio_postgres::Config::new();
            config.user("ann").password("pencil").dbname("shop").channel_binding(binding);
            let stream = TcpStream::connect(server.address).await.expect("connected");
            let error = config.connect_raw(stream, tls.clone()).await.err();
            assert_eq!(error.is_none(), succeeds, "{binding:?}, {binds}: {error:?}");
        }
    }
}

#[tokio::test]
async fn tls_handshake_uses_the_first_group_of_the_client_without_a_retry() {
    use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};

    let (identity, certificate) = crate::support::identity();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate).expect("a certificate");
    let offers: [&[_]; 4] = [
        &[X25519, SECP256R1, SECP384R1],
        &[SECP256R1, SECP384R1],
        &[SECP384R1, X25519],
        &[SECP384R1],
    ];
    for groups in offers {
        #[expect(deprecated, reason = "ring is our only TLS provider")]
        let mut provider = rustls::crypto::ring::default_provider();
        provider.kx_groups = groups.to_vec();
        let config = rustls::ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
        let (near, far) = tokio::io::duplex(1 << 16);
        let client = connector.connect("localhost".try_into().expect("a name"), near);
        let (client, _server) =
            tokio::try_join!(client, identity.server.accept(far)).expect("a handshake");
        let (_, client) = client.get_ref();
        let group = client.negotiated_key_exchange_group().map(|group| group.name());
        assert_eq!(group, Some(groups[0].name()));
        assert_eq!(client.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
}
