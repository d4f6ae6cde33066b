//! Negotiates TLS on an accepted socket and reads the startup message.
//!
//! Every read consumes exactly one packet, so no plaintext is buffered when TLS starts, and
//! plaintext that is already waiting in the socket is rejected (CVE-2021-23214). SSLRequest and
//! GSSENCRequest are each accepted only once (CVE-2026-6479).

use futures::FutureExt;
use pgwire::api::auth::sasl::scram::ScramServerAuth;
use session::ByteStream;
use tls_acceptor::Acceptor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use types::{SqlError, sqlstate};

use crate::config::MAXIMUM_STARTUP_BYTES;
use crate::error::{ConnectionError, fatal, violation};
use crate::startup::{Packet, Startup, StartupError, decode};
use crate::{messages, proxy_header};

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;
const ALPN: &[u8] = b"postgresql";

/// The server side of TLS for one certificate. A reload replaces it.
#[derive(Clone)]
pub struct TlsContext {
    pub acceptor: Acceptor,
    /// The SCRAM server, configured with the certificate for channel binding.
    pub scram: ScramServerAuth,
}

/// What the client asks for once TLS has been negotiated: a session, or the cancellation of a
/// statement.
pub enum ClientRequest {
    Session(Startup),
    Cancel { process_id: i32, key: Vec<u8> },
}

/// The properties of an established TLS connection.
pub struct TlsInfo {
    /// The server side of SCRAM, set up for channel binding to the certificate that this connection
    /// uses.
    pub scram: ScramServerAuth,
    /// The TLS version and cipher suite.
    pub name: String,
    /// The client's certificate, which is known to be signed by the cluster's CA; `None` if the
    /// client sent none. The inner value is the certificate's common name; it is `None` if the
    /// certificate has no common name or several.
    pub client: Option<Option<String>>,
    /// The certificates that the client has sent, in DER.
    pub chain: Vec<Vec<u8>>,
}

/// A client connection before authentication. Exactly one of `plain` and `stream` is set, except
/// during the TLS handshake and after it has failed.
pub struct PendingConnection {
    plain: Option<TcpStream>,
    stream: Option<Box<dyn ByteStream>>,
    /// Set when TLS is on.
    pub tls: Option<TlsInfo>,
}

impl PendingConnection {
    pub fn new(stream: TcpStream) -> PendingConnection {
        PendingConnection { plain: Some(stream), stream: None, tls: None }
    }

    /// Wraps an in-process stream, which counts as encrypted and has no certificates.
    pub fn in_process(stream: Box<dyn ByteStream>) -> PendingConnection {
        let scram = ScramServerAuth::new();
        let tls = TlsInfo { scram, name: String::new(), client: None, chain: Vec::new() };
        PendingConnection { plain: None, stream: Some(stream), tls: Some(tls) }
    }

    pub fn stream(&mut self) -> Result<&mut dyn ByteStream, ConnectionError> {
        match (&mut self.plain, &mut self.stream) {
            (Some(plain), _) => Ok(plain),
            (_, Some(stream)) => Ok(&mut **stream),
            (None, None) => Err(ConnectionError::Silent("TLS handshake failed")),
        }
    }

    /// Hands over the stream to the session. Returns `None` after a failed TLS handshake.
    pub fn into_stream(self) -> Option<Box<dyn ByteStream>> {
        match self.plain {
            Some(plain) => Some(Box::new(plain)),
            None => self.stream,
        }
    }

    /// Reads the PROXY protocol header, if the connection begins with one.
    pub async fn proxy_header(&mut self) -> Result<proxy_header::Header, ConnectionError> {
        match &mut self.plain {
            Some(plain) => proxy_header::read(plain).await,
            None => Ok(proxy_header::Header::Absent),
        }
    }

    /// Handles encryption requests until a StartupMessage or CancelRequest arrives. If TLS is
    /// `required`, a plaintext StartupMessage is rejected.
    pub async fn negotiate(
        &mut self,
        context: Option<&TlsContext>,
        required: bool,
    ) -> Result<ClientRequest, ConnectionError> {
        let mut first = [0u8; 1];
        if let Some(plain) = &self.plain
            && plain.peek(&mut first).await? == 0
        {
            return Err(ConnectionError::Silent("closed before a startup packet"));
        }
        if first[0] == TLS_HANDSHAKE {
            let context = context
                .ok_or(ConnectionError::Silent("direct TLS, but there is no certificate"))?;
            self.start_tls(context, true).await?;
        }
        let mut ssl_allowed = self.tls.is_none();
        let mut gss_allowed = self.tls.is_none();
        // At most three iterations, because each kind of encryption request is allowed once.
        loop {
            let body = self.read_packet().await?;
            match decode(&body, ssl_allowed, gss_allowed) {
                Ok(Packet::SslRequest) => {
                    ssl_allowed = false;
                    self.reject_plaintext_after_ssl_request()?;
                    match context {
                        Some(context) => {
                            self.answer(b'S').await?;
                            self.start_tls(context, false).await?;
                            gss_allowed = false;
                        }
                        None => self.answer(b'N').await?,
                    }
                }
                Ok(Packet::GssRequest) => {
                    gss_allowed = false;
                    self.answer(b'N').await?;
                }
                Ok(Packet::Cancel { process_id, key }) => {
                    return Ok(ClientRequest::Cancel { process_id, key });
                }
                // This error is sent in plaintext, so the client cannot verify that it came from
                // this server. Its text is therefore fixed, and repeats none of the client's input.
                Ok(Packet::Startup(_)) if required && self.tls.is_none() => {
                    return Err(ConnectionError::Fatal(tls_required()));
                }
                Ok(Packet::Startup(startup)) => return Ok(ClientRequest::Session(startup)),
                Err(StartupError::NotPostgres(why)) => return Err(ConnectionError::Silent(why)),
                Err(_) if required && self.tls.is_none() => {
                    return Err(ConnectionError::Silent("invalid packet before TLS"));
                }
                Err(StartupError::Rejected(error)) => return Err(ConnectionError::Fatal(error)),
                Err(StartupError::TooOld(error)) => {
                    let mut output = bytes::BytesMut::new();
                    messages::error_before_version_3(&mut output, &error);
                    self.stream()?.write_all(&output).await?;
                    return Err(ConnectionError::Silent("protocol version older than 3.0"));
                }
            }
        }
    }

    /// Fails if the client has closed a plaintext connection and left nothing to read. When logins queue,
    /// most clients have given up by their turn. Over TLS, the handshake notices that.
    pub fn check_present(&self) -> Result<(), ConnectionError> {
        let mut next = [0u8; 1];
        match self.plain.as_ref().and_then(|plain| plain.peek(&mut next).now_or_never()) {
            Some(Ok(0) | Err(_)) => Err(ConnectionError::Silent("closed during the login")),
            Some(Ok(_)) | None => Ok(()),
        }
    }

    async fn answer(&mut self, answer: u8) -> Result<(), ConnectionError> {
        let stream = self.stream()?;
        stream.write_all(&[answer]).await?;
        Ok(stream.flush().await?)
    }

    /// Reads a packet that has no type byte, and returns its body.
    async fn read_packet(&mut self) -> Result<Vec<u8>, ConnectionError> {
        let stream = self.stream()?;
        let mut length = [0u8; 4];
        stream.read_exact(&mut length).await?;
        let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if !(8..=MAXIMUM_STARTUP_BYTES).contains(&length) {
            return Err(ConnectionError::Silent("invalid length of startup packet"));
        }
        read_body(stream, length - 4).await
    }

    /// Fails if plaintext follows an SSLRequest, since it could be mistaken for data received over
    /// TLS.
    fn reject_plaintext_after_ssl_request(&self) -> Result<(), ConnectionError> {
        let mut early = [0u8; 1];
        let waiting = self.plain.as_ref().and_then(|plain| plain.peek(&mut early).now_or_never());
        match waiting {
            Some(Ok(count)) if count > 0 => Err(ConnectionError::Fatal(
                violation("received unencrypted data after SSL request").detail(
                    "This could be either a client-software bug or evidence of an attempted \
                     man-in-the-middle attack.",
                ),
            )),
            _ => Ok(()),
        }
    }

    async fn start_tls(
        &mut self,
        context: &TlsContext,
        direct: bool,
    ) -> Result<(), ConnectionError> {
        let plain = self.plain.take().ok_or(ConnectionError::Silent("TLS inside TLS"))?;
        let stream = context.acceptor.accept(plain).await?;
        let (_, connection) = stream.get_ref();
        let has_alpn = connection.alpn_protocol() == Some(ALPN);
        let version = match connection.protocol_version() {
            Some(rustls::ProtocolVersion::TLSv1_3) => "TLSv1.3",
            Some(rustls::ProtocolVersion::TLSv1_2) => "TLSv1.2",
            _ => "TLS",
        };
        let cipher = connection.negotiated_cipher_suite().map(|suite| suite.suite());
        let name = match cipher {
            Some(cipher) => format!("{version} {cipher:?}"),
            None => version.to_owned(),
        };
        let client =
            connection.peer_certificates().and_then(<[_]>::first).map(|der| common_name(der));
        let chain = connection.peer_certificates().unwrap_or_default();
        let chain = chain.iter().map(|der| der.to_vec()).collect();
        self.stream = Some(Box::new(stream));
        if direct && !has_alpn {
            // Without ALPN, this may be a redirected client of another protocol (the ALPACA
            // attack).
            return Err(ConnectionError::Silent(
                "direct TLS without the ALPN protocol \"postgresql\"",
            ));
        }
        self.tls = Some(TlsInfo { scram: context.scram.clone(), name, client, chain });
        Ok(())
    }
}

/// Returns the certificate's common name, or `None` if it has none or several.
fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let mut names = certificate.subject().iter_common_name();
    let name = names.next()?.as_str().ok()?.to_owned();
    names.next().is_none().then_some(name)
}

/// Reads exactly `length` bytes. The buffer grows as bytes arrive, so a declared length alone
/// allocates nothing.
pub async fn read_body(
    stream: &mut dyn ByteStream,
    length: usize,
) -> Result<Vec<u8>, ConnectionError> {
    let mut body = Vec::new();
    let limit = u64::try_from(length).unwrap_or(u64::MAX);
    if stream.take(limit).read_to_end(&mut body).await? < length {
        return Err(ConnectionError::Silent("closed in the middle of a message"));
    }
    Ok(body)
}

fn tls_required() -> SqlError {
    fatal(
        sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
        "this server accepts only connections that use TLS; no encryption was requested",
    )
    .hint("Connect with sslmode=require, or better with sslmode=verify-full and the server's CA.")
}
