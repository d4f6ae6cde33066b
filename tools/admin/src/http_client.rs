//! The HTTP client that commands use to talk to a node.
//!
//! A GET needs no credentials. A POST is a command, and has the node's token or a role's password.
//! A password is sent only over TLS with a verified certificate, or to a loopback address. A
//! JSON Web Token in its place always needs TLS.

mod address;
mod role;

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use data_directory::Running;
use exit::{Code, Exit};
use pg_client::tls::{self, SYSTEM_ROOTS, Verification};
use reqwest::header::{self, HeaderMap};
use reqwest::{Method, Response, StatusCode, Url};
use serde::Serialize;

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
    response: Response,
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
    node.into().send(Method::GET, path, HeaderMap::new(), String::new()).await
}

/// Sends a command as JSON. Fails if the node refuses the credentials.
pub async fn post(
    node: impl Into<Client>,
    path: &str,
    body: &impl Serialize,
) -> Result<Reply, Exit> {
    let node: Client = node.into();
    let mut headers = HeaderMap::new();
    match &node.credentials {
        Credentials::None => {}
        Credentials::Token(token) => {
            let value = format!("Bearer {token}").parse::<header::HeaderValue>();
            headers.insert(header::AUTHORIZATION, value.map_err(|error| node.no_answer(&error))?);
        }
        Credentials::Role(role) => headers = role.login(node.ca_file.is_some()).await?.headers(),
    }
    headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    let body = serde_json::to_string(body).expect("plain data");
    let reply = node.send(Method::POST, path, headers, body).await?;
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

    async fn send(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: String,
    ) -> Result<Reply, Exit> {
        let url = Url::parse(&format!("{self}{path}")).map_err(|error| self.no_answer(&error))?;
        let has_password = matches!(self.credentials, Credentials::Role(_))
            && headers.contains_key(header::AUTHORIZATION);
        let exchange = async {
            let request = self.connector(&url, has_password).await?.request(method, url);
            let request = request.headers(headers).header(topology::CLIENT_HEADER, "command");
            request.body(body).send().await.map_err(|error| self.explain(error))
        };
        let sent = tokio::time::timeout(TIMEOUT, exchange).await;
        let response = sent.map_err(|_| self.no_answer(&"timed out"))??;
        Ok(Reply { url: self.to_string(), response })
    }

    async fn connector(&self, url: &Url, has_password: bool) -> Result<reqwest::Client, Exit> {
        let builder = match &self.ca_file {
            Some(ca_file) => {
                let config = tls::client_config(Verification::Full, Some(ca_file));
                let config = config.map_err(|error| Exit::new(Code::Usage, error.to_string()))?;
                direct_http::builder(Some(config))
            }
            None if has_password => {
                let host = url.host_str().unwrap_or_default();
                let addresses = self.loopback_addresses(host).await?;
                direct_http::builder(None).resolve_to_addrs(host, &addresses)
            }
            None => direct_http::builder(None),
        };
        builder.build().map_err(|error| self.explain(error))
    }

    /// Fails if `host` has none. Their port is 0, for which reqwest takes that of the URL.
    async fn loopback_addresses(&self, host: &str) -> Result<Vec<SocketAddr>, Exit> {
        let found = tokio::net::lookup_host(format!("{host}:0")).await;
        let mut addresses = Vec::from_iter(found.map_err(|error| self.no_answer(&error))?);
        // A connection to the unspecified address goes to loopback.
        addresses.retain(|to| to.ip().to_canonical().is_loopback() || to.ip().is_unspecified());
        let message = "a password is sent without TLS only to a loopback address; use https://";
        if addresses.is_empty() { Err(Exit::new(Code::Usage, message)) } else { Ok(addresses) }
    }

    fn explain(&self, error: reqwest::Error) -> Exit {
        use direct_http::Error;
        match Error::from(error) {
            Error::Connect(reason) => {
                self.no_answer(&format_args!("{reason}; --data-dir or --server chooses the node"))
            }
            Error::Handshake(reason) => Exit::failure(format!(
                "could not verify {self}: {reason}. Give the cluster's ca.crt as --ca-file, and the \
                 node's HTTP port on a name in its certificate; a node with --insecure needs http://"
            )),
            error @ (Error::Exchange(_) | Error::TooLarge(_)) => self.no_answer(&error),
        }
    }
}

impl Reply {
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    pub async fn text(self) -> Result<String, Exit> {
        let body = direct_http::read_body(self.response, MAXIMUM_BODY_BYTES);
        let body = tokio::time::timeout(TIMEOUT, body).await;
        let body = body.map_err(|_| unreachable_at(&self.url, &"timed out"))?;
        let bytes = body.map_err(|error| unreachable_at(&self.url, &error))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The next piece of a streamed body, without a timeout; `None` at its end.
    pub async fn chunk(&mut self) -> Result<Option<bytes::Bytes>, Exit> {
        let chunk = self.response.chunk().await;
        chunk.map_err(|error| unreachable_at(&self.url, &direct_http::Error::from(error)))
    }
}

pub fn no_answer(address: &str, reason: &dyn Display) -> Exit {
    Client::from(address).no_answer(reason)
}

fn unreachable_at(url: &dyn Display, reason: &dyn Display) -> Exit {
    Exit::new(Code::NotReady, format!("could not reach a node at {url}: {reason}"))
}

#[cfg(test)]
mod tests;
