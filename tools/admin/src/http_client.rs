//! The HTTP client that commands use to talk to a node.
//!
//! A GET needs no credentials. A POST is a command, and has the node's token or a role's password.
//! A password is sent only over TLS with a verified certificate, or to a loopback address. A
//! JSON Web Token in its place always needs TLS.

mod address;
mod role;

use std::fmt::Display;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use data_directory::Running;
use exit::{Code, Exit};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use pg_client::tls::{self, SYSTEM_ROOTS, TlsError, Verification};
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

pub use self::address::ServerAddress;
pub use self::role::Role;

/// The size limit for a response body that is read into memory at once.
const MAXIMUM_BODY_BYTES: usize = 1 << 20;
/// The time limit of a request. It is long enough for a command that waits for a commit.
const TIMEOUT: Duration = Duration::from_secs(20);

/// How to reach one node. It keeps no connection.
#[derive(Clone)]
pub struct Client {
    /// `HOST:PORT`.
    address: String,
    /// The CAs that verify the node. `None` for plain HTTP.
    ca_file: Option<PathBuf>,
    credentials: Credentials,
}

#[derive(Clone)]
enum Credentials {
    None,
    /// The token from the node's data directory.
    Token(String),
    Role(Arc<Role>),
}

/// A response whose body has not been read yet.
pub struct Reply {
    url: String,
    response: Response<Incoming>,
}

impl From<&Running> for Client {
    fn from(node: &Running) -> Client {
        let credentials = Credentials::Token(node.command_token.clone());
        Client { address: node.http_addr.clone(), ca_file: None, credentials }
    }
}

/// Plain HTTP to `HOST:PORT`, for the routes that need no credentials.
impl From<&str> for Client {
    fn from(address: &str) -> Client {
        Client { address: address.to_owned(), ca_file: None, credentials: Credentials::None }
    }
}

impl From<&String> for Client {
    fn from(address: &String) -> Client {
        address.as_str().into()
    }
}

impl From<&Client> for Client {
    fn from(client: &Client) -> Client {
        client.clone()
    }
}

/// The node's URL.
impl Display for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = if self.ca_file.is_some() { "https" } else { "http" };
        write!(formatter, "{scheme}://{}", self.address)
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        Display::fmt(self, formatter)
    }
}

pub async fn get(node: impl Into<Client>, path: &str) -> Result<Reply, Exit> {
    node.into().send(Request::get(path), String::new()).await
}

/// Sends a command as JSON. Fails if the node refuses the credentials.
pub async fn post(
    node: impl Into<Client>,
    path: &str,
    body: &impl Serialize,
) -> Result<Reply, Exit> {
    let node: Client = node.into();
    let mut request = Request::post(path).header(header::CONTENT_TYPE, "application/json");
    match &node.credentials {
        Credentials::None => {}
        Credentials::Token(token) => {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        Credentials::Role(role) => {
            for (name, value) in &role.login(node.ca_file.is_some()).await?.headers() {
                request = request.header(name, value);
            }
        }
    }
    let reply = node.send(request, serde_json::to_string(body).expect("plain data")).await?;
    if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&reply.status()) {
        return Err(Exit::failure(reply.text().await?));
    }
    Ok(reply)
}

impl Client {
    pub(crate) fn remote(server: ServerAddress, ca_file: Option<PathBuf>, role: Role) -> Client {
        let ca_file = server.uses_tls.then(|| ca_file.unwrap_or_else(|| SYSTEM_ROOTS.into()));
        Client { address: server.address, ca_file, credentials: Credentials::Role(Arc::new(role)) }
    }

    /// A client for another node, with the same role and the same trusted CAs.
    pub(crate) fn for_peer(&self, address: &str) -> Client {
        Client { address: address.to_owned(), ..self.clone() }
    }

    pub(crate) fn no_answer(&self, reason: &dyn Display) -> Exit {
        unreachable_at(self, reason)
    }

    async fn send(&self, request: Builder, body: String) -> Result<Reply, Exit> {
        let request = request.header(header::HOST, &self.address);
        let request = request.header(topology::CLIENT_HEADER, "command").body(body);
        let request = request.map_err(|error| self.no_answer(&error))?;
        let sent = tokio::time::timeout(TIMEOUT, self.connect_and_send(request)).await;
        let response = sent.map_err(|_| self.no_answer(&"timed out"))??;
        Ok(Reply { url: self.to_string(), response })
    }

    async fn connect_and_send(&self, request: Request<String>) -> Result<Response<Incoming>, Exit> {
        let stream = TcpStream::connect(&self.address).await;
        let advice = "--data-dir or --server chooses the node";
        let stream = stream.map_err(|error| self.no_answer(&format_args!("{error}; {advice}")))?;
        let has_password = matches!(self.credentials, Credentials::Role(_))
            && request.headers().contains_key(header::AUTHORIZATION);
        let is_loopback = stream.peer_addr().is_ok_and(|to| to.ip().to_canonical().is_loopback());
        let response = match &self.ca_file {
            Some(ca_file) => exchange(self.start_tls(stream, ca_file).await?, request).await,
            None if has_password && !is_loopback => {
                let message =
                    "a password is sent without TLS only to a loopback address; use https://";
                return Err(Exit::new(Code::Usage, message));
            }
            None => exchange(stream, request).await,
        };
        response.map_err(|error| self.no_answer(&error))
    }

    async fn start_tls(
        &self,
        stream: TcpStream,
        ca_file: &Path,
    ) -> Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>, Exit> {
        let host = self.address.rsplit_once(':').map_or(&*self.address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']);
        let started = tls::handshake(stream, host, Verification::Full, Some(ca_file)).await;
        started.map_err(|error| match error {
            TlsError::Handshake(error) if error.kind() == ErrorKind::InvalidData => {
                Exit::failure(format!(
                    "could not verify {self}: {error}. Give the cluster's ca.crt as --ca-file, and the \
                     node's HTTP port on a name in its certificate; a node with --insecure needs http://"
                ))
            }
            TlsError::Handshake(error) => self.no_answer(&error),
            TlsError::MissingCaFile | TlsError::InvalidCaFile { .. } | TlsError::InvalidHost(_) => {
                Exit::new(Code::Usage, error.to_string())
            }
        })
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<String>,
) -> hyper::Result<Response<Incoming>> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // A connection error also fails the request or its body, so the task's result is not needed.
    runtime::spawn(connection);
    sender.send_request(request).await
}

impl Reply {
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    pub async fn text(self) -> Result<String, Exit> {
        let body = Limited::new(self.response.into_body(), MAXIMUM_BODY_BYTES).collect();
        let body = tokio::time::timeout(TIMEOUT, body).await;
        let body = body.map_err(|_| unreachable_at(&self.url, &"timed out"))?;
        let bytes = body.map_err(|error| unreachable_at(&self.url, &error))?.to_bytes();
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The next piece of a streamed body, without a timeout; `None` at its end.
    pub async fn chunk(&mut self) -> Result<Option<bytes::Bytes>, Exit> {
        let frame = self.response.frame().await.transpose();
        let frame = frame.map_err(|error| unreachable_at(&self.url, &error))?;
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }
}

pub fn no_answer(address: &str, reason: &dyn Display) -> Exit {
    Client::from(address).no_answer(reason)
}

fn unreachable_at(url: &dyn Display, reason: &dyn Display) -> Exit {
    Exit::new(Code::NotReady, format!("could not reach a node at {url}: {reason}"))
}
