//! reqwest, as the commands and the endpoint use it to reach a node.
//!
//! A request goes only to the address that was given, because it may carry a password or a token.
//! So the environment's proxies are ignored, and redirects are not followed.

use std::sync::Arc;

use reqwest::{Client, ClientBuilder, Response, Url, redirect};
use rustls::{ClientConfig, RootCertStore};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Connect(String),
    /// The peer's certificate is refused, or the peer does not speak TLS.
    #[error("{0}")]
    Handshake(String),
    #[error("{0}")]
    Exchange(String),
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
}

type Cause = dyn std::error::Error + 'static;

fn cause_of(error: &Cause) -> Option<&Cause> {
    match error.downcast_ref::<std::io::Error>() {
        // Its `source` skips the error that it wraps.
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}

/// Keeps the innermost cause. The outer ones only name reqwest's layers.
impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Error {
        let mut cause: &Cause = &error;
        while !cause.is::<rustls::Error>()
            && let Some(inner) = cause_of(cause)
        {
            cause = inner;
        }
        match error.is_connect() {
            true if cause.is::<rustls::Error>() => Error::Handshake(cause.to_string()),
            true => Error::Connect(cause.to_string()),
            false => Error::Exchange(cause.to_string()),
        }
    }
}

/// Without `tls`, the client trusts no certificate.
pub fn builder(tls: Option<ClientConfig>) -> ClientBuilder {
    let tls = tls.unwrap_or_else(|| {
        #[expect(deprecated, reason = "ring is our only TLS provider")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth()
    });
    Client::builder().no_proxy().redirect(redirect::Policy::none()).tls_backend_preconfigured(tls)
}

/// Reads a body of at most `limit` bytes.
pub async fn read_body(mut response: Response, limit: usize) -> Result<Vec<u8>, Error> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > limit {
            return Err(Error::TooLarge(limit));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Splits `HOST[:PORT]`. An IPv6 address keeps its brackets.
pub fn split_address(address: &str) -> Option<(String, Option<u16>)> {
    if address.contains(['@', '/', '?', '#', ',']) || address.ends_with(':') {
        return None;
    }
    // With the scheme `http`, port 80 would count as none.
    let url = Url::parse(&format!("tcp://{address}")).ok()?;
    Some((url.host_str()?.to_owned(), url.port()))
}
