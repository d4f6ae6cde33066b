//! The checks that every console request passes, and the headers that every response gets.
//!
//! | check | stops |
//! | --- | --- |
//! | `Host` is an IP address, `localhost` or one of the node's names | DNS rebinding |
//! | in secure mode, TLS or a loopback client | passwords and tokens in the clear |
//! | for the API, `Origin` and `Sec-Fetch-Site` name this origin if they are present | requests from other sites |
//!
//! The session token is sent in a header and never in a cookie, so a browser does not add it to
//! another site's requests.
//!
//! The node's status routes get only the first check, in [`check_status_request`].

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};

use crate::error::ApiError;
use crate::host::{Host, Security};
use crate::listener::Client;

const RESPONSE_HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Domains that public DNS does not serve, so that no web site can have a name in them.
const PRIVATE_DOMAINS: [&str; 6] = ["consul", "home.arpa", "internal", "local", "localhost", "svc"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Tls,
    Loopback,
    Network,
}

#[derive(Debug, PartialEq, Eq)]
enum Refusal {
    UnknownHost,
    Cleartext { authority: Authority },
    CrossOrigin,
}

pub async fn check(
    State(host): State<Arc<dyn Host>>,
    ConnectInfo(client): ConnectInfo<Client>,
    request: Request,
    next: Next,
) -> Response {
    let is_api = request.uri().path().starts_with(crate::api::PREFIX);
    let mut response = match check_request(&*host, &client, request.headers(), is_api) {
        Ok(()) => next.run(request).await,
        Err(Refusal::Cleartext { authority }) if !is_api => {
            Redirect::temporary(&format!("https://{authority}/")).into_response()
        }
        Err(refusal) => ApiError::from(refusal).into_response(),
    };
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// An operator command that names a role passes the same checks as a request to the API.
pub fn check_command(
    host: &dyn Host,
    client: &Client,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    Ok(check_request(host, client, headers, true)?)
}

/// Scripts and probes reach a node under service names that it cannot know. So the status routes
/// also accept private names, and requests that cannot come from a browser.
pub fn check_status_request(host: &dyn Host, headers: &HeaderMap) -> Result<(), ApiError> {
    if !headers.contains_key(header::HOST) || headers.contains_key(topology::CLIENT_HEADER) {
        return Ok(());
    }
    check_host(headers, |name| is_private_name(name) || is_own_name(host, name))?;
    Ok(())
}

fn is_own_name(host: &dyn Host, name: &str) -> bool {
    host.host_names().iter().any(|own| matches_name(own, name))
        || host.tls().is_some_and(|tls| tls.names.iter().any(|own| matches_name(own, name)))
}

fn is_private_name(name: &str) -> bool {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let is_in = |domain: &str| name.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    !name.contains('.') || PRIVATE_DOMAINS.into_iter().any(is_in)
}

fn check_request(
    host: &dyn Host,
    client: &Client,
    headers: &HeaderMap,
    is_api: bool,
) -> Result<(), Refusal> {
    let transport = match (client.is_encrypted(), client.address.ip().to_canonical().is_loopback())
    {
        (true, _) => Transport::Tls,
        (false, true) => Transport::Loopback,
        (false, false) => Transport::Network,
    };
    let authority = check_host(headers, |name| is_own_name(host, name))?;
    if host.security() == Security::Secure && transport == Transport::Network {
        return Err(Refusal::Cleartext { authority });
    }
    if is_api { check_origin(headers, &authority, transport) } else { Ok(()) }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> ApiError {
        ApiError::Forbidden(match refusal {
            Refusal::Cleartext { .. } => {
                "the console needs HTTPS, except on loopback; use https:// on the same port"
            }
            Refusal::UnknownHost => {
                "unknown host name; use an IP address, --advertise-host or a name in the node's certificate (--cert-hosts)"
            }
            Refusal::CrossOrigin => "cross-origin requests are not allowed",
        })
    }
}

/// Checks that the `Host` header names this server, to prevent DNS rebinding. Any IP address is
/// accepted, because that attack needs a host name.
fn check_host(
    headers: &HeaderMap,
    is_own_name: impl Fn(&str) -> bool,
) -> Result<Authority, Refusal> {
    let value = headers.get(header::HOST).and_then(|value| value.to_str().ok());
    let authority = value.filter(|text| !text.contains('@')).and_then(|text| text.parse().ok());
    let authority: Authority = authority.ok_or(Refusal::UnknownHost)?;
    let name = authority.host();
    let is_known = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || is_own_name(name);
    if is_known { Ok(authority) } else { Err(Refusal::UnknownHost) }
}

/// Whether the host name matches `pattern`. As in TLS certificates, a leading `*` matches exactly
/// one DNS label.
fn matches_name(pattern: &str, name: &str) -> bool {
    match (pattern.strip_prefix("*."), name.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => pattern.eq_ignore_ascii_case(name),
    }
}

fn check_origin(
    headers: &HeaderMap,
    authority: &Authority,
    transport: Transport,
) -> Result<(), Refusal> {
    let is_own_origin = |origin: &HeaderValue| {
        // Accept an `https` origin on a plain connection, because a proxy on this machine may
        // terminate TLS. Never accept an `http` origin on a TLS connection.
        match origin.to_str().ok().and_then(|origin| origin.split_once("://")) {
            Some(("https", rest)) => authority == rest,
            Some(("http", rest)) => authority == rest && transport != Transport::Tls,
            _ => false,
        }
    };
    let is_allowed = headers.get_all(header::ORIGIN).iter().all(is_own_origin)
        && headers.get("sec-fetch-site").is_none_or(|site| site == "same-origin" || site == "none");
    if is_allowed { Ok(()) } else { Err(Refusal::CrossOrigin) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &'static str, value: &'static str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(name, HeaderValue::from_static(value));
        headers
    }

    #[test]
    fn console_accepts_only_ip_addresses_and_own_names_as_host_header() {
        let is_own =
            |name: &str| ["db.test", "*.pods.test"].iter().any(|own| matches_name(own, name));
        let passes = |host| check_host(&headers("host", host), is_own).is_ok();
        for host in ["127.0.0.1:1", "[::1]:1", "LOCALHOST:1", "DB.test", "a.pods.test:1"] {
            assert!(passes(host), "{host}");
        }
        for host in [
            "",
            "other.test",
            "localhost.other.test",
            "127.0.0.1.other.test",
            "db.test.other.test",
            "pods.test",
            "a.b.pods.test",
            "other.test@localhost",
            "localhost/other.test",
        ] {
            assert!(!passes(host), "{host}");
        }
        assert_eq!(check_host(&HeaderMap::new(), is_own), Err(Refusal::UnknownHost));
    }

    #[test]
    fn an_origin_must_have_the_same_host_and_port_and_no_weaker_scheme() {
        let authority = Authority::from_static("localhost:1");
        let passes = |name, value, transport| {
            check_origin(&headers(name, value), &authority, transport).is_ok()
        };
        assert!(passes("origin", "http://localhost:1", Transport::Loopback));
        assert!(passes("origin", "https://localhost:1", Transport::Tls));
        assert!(!passes("origin", "http://localhost:1", Transport::Tls));
        for origin in ["null", "http://localhost:2", "http://localhost", "http://other.test:1"] {
            assert!(!passes("origin", origin, Transport::Loopback), "{origin}");
        }
        assert!(passes("sec-fetch-site", "same-origin", Transport::Loopback));
        for site in ["same-site", "cross-site"] {
            assert!(!passes("sec-fetch-site", site, Transport::Loopback), "{site}");
        }
    }
}
