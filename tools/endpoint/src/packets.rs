//! The part of the PostgreSQL protocol that precedes TLS and authentication.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt};

const CANCEL_REQUEST: u32 = 80_877_102;
const SSL_REQUEST: u32 = 80_877_103;
const GSSENC_REQUEST: u32 = 80_877_104;
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// PostgreSQL's limit on the length of a startup packet.
const MAXIMUM_PACKET_BYTES: usize = 10_004;

/// The answer that declines encryption.
pub(crate) const DECLINED: u8 = b'N';

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Cancel,
    /// SSLRequest or GSSENCRequest, which is answered with one byte.
    EncryptionRequest,
    /// A startup message in the clear.
    Startup,
    /// The first bytes of a TLS handshake without an SSLRequest.
    DirectTls,
}

pub(crate) struct Packet {
    pub(crate) kind: Kind,
    pub(crate) bytes: Vec<u8>,
}

/// Reads one packet and nothing beyond it.
pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Packet> {
    let length = stream.read_u32().await?;
    let mut bytes = length.to_be_bytes().to_vec();
    if bytes[0] == TLS_HANDSHAKE {
        return Ok(Packet { kind: Kind::DirectTls, bytes });
    }
    let length = length as usize;
    if !(8..=MAXIMUM_PACKET_BYTES).contains(&length) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid length of startup packet"));
    }
    bytes.resize(length, 0);
    stream.read_exact(&mut bytes[4..]).await?;
    let kind = match u32::from_be_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]) {
        CANCEL_REQUEST => Kind::Cancel,
        SSL_REQUEST | GSSENC_REQUEST => Kind::EncryptionRequest,
        _ => Kind::Startup,
    };
    Ok(Packet { kind, bytes })
}

/// An ErrorResponse of severity FATAL.
pub(crate) fn fatal(sqlstate: &str, message: &str) -> Vec<u8> {
    let fields = format!("SFATAL\0VFATAL\0C{sqlstate}\0M{message}\0\0");
    let length = u32::try_from(fields.len() + 4).expect("messages are short");
    [&b"E"[..], &length.to_be_bytes(), fields.as_bytes()].concat()
}
