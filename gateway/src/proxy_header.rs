//! Reads the PROXY protocol header, version 1 or 2, in which a trusted proxy names its client.
//!
//! The header is optional, so that nodes and proxies can turn it on one after the other. Its first
//! byte cannot begin a PostgreSQL packet or a TLS handshake.
//!
//! The cost is that a trusted proxy which sends no header lets its clients send one.
//!
//! Any address may say that its client is unknown, because that only takes rights away.

use std::net::SocketAddr;
use std::sync::Once;

use ppp::{v1, v2};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::error::ConnectionError;
use crate::negotiation::read_body;

const MAXIMUM_TEXT_BYTES: usize = 107;
const FIXED_BINARY_BYTES: usize = 16;
/// The limit for the addresses and the proxy's own fields.
const MAXIMUM_BINARY_BYTES: usize = 4_096;
const INVALID: ConnectionError = ConnectionError::Silent("invalid PROXY protocol header");

/// What the first bytes of a connection say about its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header {
    Absent,
    /// The proxy connects on its own behalf.
    Local,
    Client(SocketAddr),
    /// The proxy relays a client that it does not name.
    UnknownClient,
}

/// Consumes exactly the header, if there is one.
pub async fn read(stream: &mut TcpStream) -> Result<Header, ConnectionError> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    match first {
        [b'P'] => read_text(stream).await,
        [b'\r'] => read_binary(stream).await,
        _ => Ok(Header::Absent),
    }
}

/// Logs the first refusal of a header that only a trusted proxy may send.
pub fn warn_of_untrusted_proxy() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            "refused a PROXY protocol header from an address that is not in --trusted-proxies"
        );
    });
}

async fn read_text(stream: &mut TcpStream) -> Result<Header, ConnectionError> {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") && line.len() < MAXIMUM_TEXT_BYTES {
        line.push(stream.read_u8().await?);
    }
    if line.starts_with(b"PROXY UNKNOWN") && line.ends_with(b"\r\n") {
        return Ok(Header::UnknownClient);
    }
    // The parser assumes that a character is one byte.
    let header = line.is_ascii().then(|| v1::Header::try_from(line.as_slice()).ok());
    Ok(match header.flatten().ok_or(INVALID)?.addresses {
        v1::Addresses::Tcp4(ends) => Header::Client((ends.source_address, ends.source_port).into()),
        v1::Addresses::Tcp6(ends) => Header::Client((ends.source_address, ends.source_port).into()),
        v1::Addresses::Unknown => Header::UnknownClient,
    })
}

async fn read_binary(stream: &mut TcpStream) -> Result<Header, ConnectionError> {
    let mut fixed = [0; FIXED_BINARY_BYTES];
    stream.read_exact(&mut fixed).await?;
    let [.., high, low] = fixed;
    let length = usize::from(u16::from_be_bytes([high, low]));
    if !fixed.starts_with(v2::PROTOCOL_PREFIX) || length > MAXIMUM_BINARY_BYTES {
        return Err(INVALID);
    }
    let rest = read_body(stream, length).await?;
    // The rest of a LOCAL header must be ignored, whatever its address family is.
    if fixed[v2::PROTOCOL_PREFIX.len()] == v2::Version::Two | v2::Command::Local {
        return Ok(Header::Local);
    }
    let bytes = [&fixed[..], &rest].concat();
    let header = v2::Header::try_from(bytes.as_slice()).map_err(|_| INVALID)?;
    Ok(match header.addresses {
        v2::Addresses::IPv4(ends) => Header::Client((ends.source_address, ends.source_port).into()),
        v2::Addresses::IPv6(ends) => Header::Client((ends.source_address, ends.source_port).into()),
        v2::Addresses::Unspecified | v2::Addresses::Unix(_) => Header::UnknownClient,
    })
}
