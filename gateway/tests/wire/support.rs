//! An in-process gateway and a raw protocol client.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use gateway::{ClientListener, Gateway, GatewayConfig, TlsIdentity};
use pgwire::api::auth::sasl::scram::{ScramSecret, gen_salted_password};
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use protocol::journal::BoxFuture;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use session::{
    ByteStream, CancelRegistry, ClientConnection, DatabaseAccess, Directory, QueryProcessor,
    RoleCredentials, Route, ScramVerifier, Served, SessionHandle, SessionStart, SessionState,
    StopReason,
};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use types::SqlError;

pub const SSL_REQUEST: u32 = 80_877_103;
pub const GSS_REQUEST: u32 = 80_877_104;
pub const CANCEL_REQUEST: u32 = 80_877_102;
pub const WAIT: Duration = Duration::from_secs(10);

/// A fake query processor that answers each query with a command tag describing the session.
pub struct FakeProcessor {
    pub name: &'static str,
}

impl QueryProcessor for FakeProcessor {
    fn serve(
        &self,
        mut connection: Box<ClientConnection>,
        state: Box<SessionState>,
        handle: SessionHandle,
        session_start: SessionStart,
    ) -> BoxFuture<Served> {
        let name = self.name;
        Box::pin(async move {
            if session_start == SessionStart::NewSession {
                let mut body = BytesMut::new();
                body.put_i32(handle.process_id);
                body.put_slice(&handle.key().0);
                message(&mut connection.output, b'K', &body);
                message(&mut connection.output, b'Z', b"I");
            }
            loop {
                if connection.flush().await.is_err() {
                    return Served::Closed;
                }
                let frame = tokio::select! {
                    frame = connection.next_frame() => frame,
                    () = handle.signalled() => match handle.stop_reason() {
                        StopReason::None => {
                            message(&mut connection.output, b'C', b"cancelled\0");
                            continue;
                        }
                        _ => {
                            message(&mut connection.output, b'E', b"SFATAL\0C57P01\0Mdrained\0\0");
                            connection.close().await;
                            return Served::Closed;
                        }
                    },
                };
                let Ok(Some(frame)) = frame else { return Served::Closed };
                if frame.kind != b'Q' {
                    return Served::Closed;
                }
                let query = String::from_utf8_lossy(&frame.body).trim_end_matches('\0').to_owned();
                assert_ne!(query, "panic", "as asked");
                let tag = format!(
                    "{name} {} {} 3.{} tls={} {:?}\0",
                    state.session_user,
                    state.database,
                    state.protocol_minor,
                    state.tls.is_some(),
                    state.settings
                );
                message(&mut connection.output, b'C', tag.as_bytes());
                message(&mut connection.output, b'Z', b"I");
                if query == "detach" {
                    let _ = connection.flush().await;
                    return Served::Detached(connection, state);
                }
            }
        })
    }
}

fn message(output: &mut BytesMut, kind: u8, body: &[u8]) {
    output.put_u8(kind);
    output.put_u32(u32::try_from(body.len() + 4).expect("short"));
    output.put_slice(body);
}

/// A route that alternates between its query processors.
pub struct RoundRobin {
    pub processors: Vec<Arc<FakeProcessor>>,
    pub next: std::sync::atomic::AtomicUsize,
    pub crashed: AtomicBool,
}

impl Route for RoundRobin {
    fn current(&self) -> Arc<dyn QueryProcessor> {
        let turn = self.next.fetch_add(1, Ordering::SeqCst);
        Arc::clone(&self.processors[turn % self.processors.len()]) as Arc<dyn QueryProcessor>
    }

    fn crashed(&self, _: &Arc<dyn QueryProcessor>) {
        self.crashed.store(true, Ordering::SeqCst);
    }
}

struct Roles;

pub fn verifier(password: &str) -> String {
    let salted = gen_salted_password(password, b"0123456789abcdef", 4_096).expect("valid count");
    let secret =
        ScramSecret::verifier_from_salted_password(b"0123456789abcdef".to_vec(), salted, 4_096);
    let ScramSecret::Verifier { salt, stored_key, server_key, .. } = secret else { unreachable!() };
    ScramVerifier {
        iterations: 4_096,
        salt,
        stored_key: stored_key.try_into().expect("32 bytes"),
        server_key: server_key.try_into().expect("32 bytes"),
    }
    .encode()
}

impl Directory for Roles {
    fn role(&self, name: &str) -> BoxFuture<Result<Option<RoleCredentials>, SqlError>> {
        let role = |oid| RoleCredentials {
            oid,
            login: true,
            superuser: false,
            verifier: Some(verifier("pencil")),
            valid_until: None,
            connection_limit: -1,
            member_of: vec![name.to_owned()],
        };
        let role = match name {
            "ann" => Some(role(1)),
            "nologin" => Some(RoleCredentials { login: false, ..role(2) }),
            "expired" => Some(RoleCredentials { valid_until: Some(1), ..role(3) }),
            "single" => Some(RoleCredentials { connection_limit: 1, ..role(4) }),
            "nopassword" => Some(RoleCredentials { verifier: None, ..role(5) }),
            _ => None,
        };
        Box::pin(async move { Ok(role) })
    }

    fn database(
        &self,
        name: &str,
        role: types::Oid,
    ) -> BoxFuture<Result<Option<DatabaseAccess>, SqlError>> {
        let terms = |oid| DatabaseAccess {
            oid,
            accepts_connections: true,
            may_connect: true,
            connection_limit: None,
        };
        let terms = match name {
            "postgres" => Some(terms(1)),
            "shop" => Some(terms(2)),
            "closed" => Some(DatabaseAccess { accepts_connections: false, ..terms(3) }),
            "private" => Some(DatabaseAccess { may_connect: role != 1, ..terms(4) }),
            "small" => Some(DatabaseAccess { connection_limit: Some(1), ..terms(5) }),
            _ => None,
        };
        Box::pin(async move { Ok(terms) })
    }

    fn catch_up(&self) -> BoxFuture<bool> {
        Box::pin(std::future::ready(true))
    }
}

pub struct Server {
    pub gateway: Arc<Gateway>,
    pub address: SocketAddr,
    pub registry: Arc<CancelRegistry>,
    pub route: Arc<RoundRobin>,
    pub certificate: CertificateDer<'static>,
}

pub fn identity() -> (TlsIdentity, CertificateDer<'static>) {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("key");
    let parameters = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let generated = parameters.self_signed(&key).expect("certificate");
    let certificate = generated.der().clone();
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("key");
    (identity_of(generated.pem().into_bytes(), &key), certificate)
}

pub fn identity_of(certificate_pem: Vec<u8>, key: &PrivateKeyDer<'static>) -> TlsIdentity {
    let certificate = CertificateDer::from_pem_slice(&certificate_pem).expect("a certificate");
    let server = tls_acceptor::Acceptor::new(|provider| {
        let mut server = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certificate.clone()], key.clone_key())?;
        server.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok::<_, rustls::Error>(server)
    });
    TlsIdentity { server: server.expect("a fitting key"), certificate_pem }
}

/// Starts a gateway that requires TLS. It recognizes only four settings in the startup message.
/// `change` may adjust its configuration.
pub fn serve(change: impl FnOnce(&mut GatewayConfig)) -> Server {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    let (identity, certificate) = identity();
    let mut config = GatewayConfig {
        tls: Some(identity),
        validate: Arc::new(|name, value, _| match name {
            "application_name" | "client_encoding" | "DateStyle" | "work_mem" => {
                Ok((name.to_ascii_lowercase(), value.to_owned()))
            }
            _ => Err(SqlError::new("42704", format!("unrecognized parameter \"{name}\""))),
        }),
        ..GatewayConfig::default()
    };
    change(&mut config);
    let registry = Arc::new(CancelRegistry::default());
    let answers = |name| Arc::new(FakeProcessor { name });
    let route = Arc::new(RoundRobin {
        processors: vec![answers("first"), answers("second")],
        next: 0.into(),
        crashed: false.into(),
    });
    let gateway = Gateway::start(
        vec![ClientListener { listener, reads_only: false }],
        config,
        Arc::clone(&route) as Arc<dyn Route>,
        Arc::new(Roles),
        Arc::clone(&registry),
    )
    .expect("the gateway starts");
    Server { gateway, address, registry, route, certificate }
}

pub fn insecure() -> Server {
    serve(|config| {
        config.insecure = true;
        config.tls = None;
    })
}

/// Encodes a packet without a type byte.
pub fn packet(code: u32, body: &[u8]) -> Vec<u8> {
    let mut packet = u32::try_from(body.len() + 8).expect("short").to_be_bytes().to_vec();
    packet.extend_from_slice(&code.to_be_bytes());
    packet.extend_from_slice(body);
    packet
}

pub fn startup(minor: u32, parameters: &[(&str, &str)]) -> Vec<u8> {
    let mut body = Vec::new();
    for (name, value) in parameters {
        body.extend_from_slice(format!("{name}\0{value}\0").as_bytes());
    }
    body.push(0);
    packet(3 << 16 | minor, &body)
}

/// A client that sends and receives raw protocol messages.
pub struct RawClient {
    pub stream: Box<dyn ByteStream>,
}

impl RawClient {
    pub async fn plain(server: &Server) -> RawClient {
        RawClient { stream: Box::new(TcpStream::connect(server.address).await.expect("connected")) }
    }

    /// Connects with TLS, after an SSLRequest unless `direct`, and offers `alpn` if it is given.
    pub async fn tls(
        server: &Server,
        direct: bool,
        alpn: Option<&str>,
    ) -> std::io::Result<RawClient> {
        let mut stream = TcpStream::connect(server.address).await?;
        if !direct {
            stream.write_all(&packet(SSL_REQUEST, &[])).await?;
            assert_eq!(stream.read_u8().await?, b'S');
        }
        let stream = connector(server, alpn)
            .connect(ServerName::try_from("localhost").expect("a name"), stream)
            .await?;
        Ok(RawClient { stream: Box::new(stream) })
    }

    pub async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.expect("sent");
        self.stream.flush().await.expect("sent");
    }

    pub async fn query(&mut self, text: &str) -> String {
        let mut bytes = BytesMut::new();
        message(&mut bytes, b'Q', format!("{text}\0").as_bytes());
        self.send(&bytes).await;
        let (kind, body) = self.frame().await.expect("an answer");
        assert_eq!(kind, b'C');
        assert_eq!(self.frame().await.expect("ready").0, b'Z');
        String::from_utf8_lossy(&body).trim_end_matches('\0').to_owned()
    }

    /// The next message; `None` at the end of the stream.
    pub async fn frame(&mut self) -> Option<(u8, Vec<u8>)> {
        let read = async {
            let kind = self.stream.read_u8().await.ok()?;
            let length = self.stream.read_u32().await.ok()?;
            let mut body = vec![0; length as usize - 4];
            self.stream.read_exact(&mut body).await.ok()?;
            Some((kind, body))
        };
        tokio::time::timeout(WAIT, read).await.expect("an answer or the end in time")
    }

    /// Expects a fatal error and then the end of the stream. Returns the SQLSTATE and message.
    pub async fn fatal(&mut self) -> (String, String) {
        loop {
            let (kind, body) = self.frame().await.expect("an error before the end");
            if kind == b'E' {
                assert_eq!(self.frame().await, None, "a fatal error ends the connection");
                return error_of(&body);
            }
            assert!(matches!(kind, b'R' | b'v'), "unexpected message {}", kind as char);
        }
    }

    /// The rest of the stream until it is closed.
    pub async fn rest(&mut self) -> Vec<u8> {
        let mut rest = Vec::new();
        let read = self.stream.read_to_end(&mut rest);
        // A connection reset also counts as closed.
        let _ = tokio::time::timeout(WAIT, read).await.expect("closed in time");
        rest
    }

    /// Reads up to ReadyForQuery, and returns the process id and cancel key.
    pub async fn ready(&mut self) -> (i32, Vec<u8>) {
        let mut key = None;
        loop {
            let (kind, body) = self.frame().await.expect("a greeting");
            match kind {
                b'K' => {
                    let process_id = i32::from_be_bytes(body[..4].try_into().expect("4 bytes"));
                    key = Some((process_id, body[4..].to_vec()));
                }
                b'Z' => return key.expect("BackendKeyData before ReadyForQuery"),
                b'E' => panic!("{:?}", error_of(&body)),
                _ => {}
            }
        }
    }

    /// Runs the client side of SCRAM, and leaves the server's final response unread.
    pub async fn scram(&mut self, mechanism: &str, binding: ChannelBinding, password: &str) {
        let (kind, body) = self.frame().await.expect("mechanisms");
        assert_eq!((kind, &body[..4]), (b'R', &10i32.to_be_bytes()[..]));
        let mut scram = ScramSha256::new(password.as_bytes(), binding);
        let mut bytes = BytesMut::new();
        let first = scram.message();
        let mut initial = format!("{mechanism}\0").into_bytes();
        initial.extend_from_slice(&u32::try_from(first.len()).expect("short").to_be_bytes());
        initial.extend_from_slice(first);
        message(&mut bytes, b'p', &initial);
        self.send(&bytes).await;
        let Some((b'R', body)) = self.peek_challenge().await else { return };
        scram.update(&body[4..]).expect("a challenge");
        let mut bytes = BytesMut::new();
        message(&mut bytes, b'p', scram.message());
        self.send(&bytes).await;
    }

    /// Reads the SCRAM challenge. Any other message is pushed back for the caller to read.
    async fn peek_challenge(&mut self) -> Option<(u8, Vec<u8>)> {
        let (kind, body) = self.frame().await?;
        if kind == b'R' {
            return Some((kind, body));
        }
        let mut bytes = BytesMut::new();
        message(&mut bytes, kind, &body);
        let stream = std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()));
        let (reader, writer) = tokio::io::split(stream);
        let replayed = std::io::Cursor::new(bytes.to_vec()).chain(reader);
        self.stream = Box::new(tokio::io::join(replayed, writer));
        None
    }
}

pub fn error_of(body: &[u8]) -> (String, String) {
    let mut state = String::new();
    let mut text = String::new();
    for field in body.split(|byte| *byte == 0).filter(|field| !field.is_empty()) {
        let value = String::from_utf8_lossy(&field[1..]).into_owned();
        match field[0] {
            b'C' => state = value,
            b'M' => text = value,
            _ => {}
        }
    }
    (state, text)
}

pub fn client_config(server: &Server, alpn: Option<&str>) -> rustls::ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(server.certificate.clone()).expect("a certificate");
    #[expect(deprecated, reason = "ring is our only TLS provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = alpn.map(|name| name.as_bytes().to_vec()).into_iter().collect();
    config
}

fn connector(server: &Server, alpn: Option<&str>) -> tokio_rustls::TlsConnector {
    tokio_rustls::TlsConnector::from(Arc::new(client_config(server, alpn)))
}

/// The `tls-server-end-point` binding data (RFC 5929) of a certificate signed with SHA-256.
pub fn end_point(server: &Server) -> Vec<u8> {
    Sha256::digest(&server.certificate).to_vec()
}
