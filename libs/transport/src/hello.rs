//! The handshake messages, which identify both nodes and negotiate the protocol version.
//!
//! ```text
//! dialer    u32 length │ "QNTP" │ u16 oldest │ u16 newest │ u8 class │ 16 cluster │ u64 from │ u64 to │ (more later)
//! acceptor  u32 length │ "QNTP" │ u8 0 │ u16 version │ u64 node                    accepted
//!           u32 length │ "QNTP" │ u8 1 │ u8 code │ reason                          rejected
//! ```
//!
//! A node that has not joined a cluster yet sends zero as `cluster` and `to`, and can reach only
//! `ServiceId::Join`. A node of another cluster sends all ones as `cluster` and zero as `to`, and
//! can reach only `ServiceId::OtherClusters`.
//!
//! The layout never changes, and a node ignores fields that a later version appends. The acceptor
//! chooses the newest version that both sides support, so adjacent releases can communicate.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::config::Class;

/// The size limit of a hello or reply. A longer one is rejected before any memory is allocated for
/// it.
pub const HELLO_BYTES_MAX: usize = 1024;
/// The cluster id that a node sends when it dials another cluster.
pub(crate) const OTHER_CLUSTER: [u8; 16] = [0xFF; 16];
const MAGIC: &[u8; 4] = b"QNTP";

/// The dialer's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub oldest: u16,
    pub newest: u16,
    pub class: Class,
    pub cluster: [u8; 16],
    pub from: u64,
    pub to: u64,
}

/// The acceptor's reply to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HelloReply {
    Accepted { version: u16, node: u64 },
    Rejected { code: RejectCode, reason: String },
}

/// Why a node rejects the handshake of a new connection. Only `Busy` and `NoCluster` are temporary;
/// the others last until an operator intervenes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectCode {
    /// The two nodes have no protocol version in common.
    Version,
    /// The dialer belongs to another cluster.
    Cluster,
    /// The dialer expects another node at this address, or claims the acceptor's own id.
    Node,
    /// The dialer's certificate names another node or is revoked.
    Certificate,
    /// The acceptor has too many connections.
    Busy,
    /// The dialer was permanently removed from the cluster.
    Decommissioned,
    /// The acceptor has not joined a cluster yet.
    NoCluster,
}

impl RejectCode {
    const ALL: [RejectCode; 7] = [
        RejectCode::Version,
        RejectCode::Cluster,
        RejectCode::Node,
        RejectCode::Certificate,
        RejectCode::Busy,
        RejectCode::Decommissioned,
        RejectCode::NoCluster,
    ];

    fn to_byte(self) -> u8 {
        self as u8 + 1
    }

    fn from_byte(byte: u8) -> Option<RejectCode> {
        RejectCode::ALL.into_iter().find(|code| code.to_byte() == byte)
    }
}

fn framed(body: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_u32_le(0);
    bytes.put_slice(MAGIC);
    body(&mut bytes);
    let length = u32::try_from(bytes.len() - 4).expect("a hello is short");
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    bytes.freeze()
}

impl Hello {
    pub fn encode(&self) -> Bytes {
        framed(|bytes| {
            bytes.put_u16_le(self.oldest);
            bytes.put_u16_le(self.newest);
            bytes.put_u8(self.class.to_byte());
            bytes.put_slice(&self.cluster);
            bytes.put_u64_le(self.from);
            bytes.put_u64_le(self.to);
        })
    }

    /// Whether the dialer has no cluster yet or belongs to another one.
    pub fn is_from_non_member(&self) -> bool {
        [[0; 16], OTHER_CLUSTER].contains(&self.cluster) && self.to == 0
    }

    /// Decodes the bytes that follow the length prefix.
    pub fn decode(mut body: &[u8]) -> Option<Hello> {
        body = body.strip_prefix(MAGIC)?;
        if body.len() < 2 + 2 + 1 + 16 + 8 + 8 {
            return None;
        }
        let (oldest, newest) = (body.get_u16_le(), body.get_u16_le());
        let class = Class::from_byte(body.get_u8())?;
        let mut cluster = [0; 16];
        body.copy_to_slice(&mut cluster);
        Some(Hello {
            oldest,
            newest,
            class,
            cluster,
            from: body.get_u64_le(),
            to: body.get_u64_le(),
        })
    }
}

impl HelloReply {
    pub fn encode(&self) -> Bytes {
        framed(|bytes| match self {
            HelloReply::Accepted { version, node } => {
                bytes.put_u8(0);
                bytes.put_u16_le(*version);
                bytes.put_u64_le(*node);
            }
            HelloReply::Rejected { code, reason } => {
                bytes.put_u8(1);
                bytes.put_u8(code.to_byte());
                let reason: String = reason.chars().take(200).collect();
                bytes.put_slice(reason.as_bytes());
            }
        })
    }

    pub fn decode(mut body: &[u8]) -> Option<HelloReply> {
        body = body.strip_prefix(MAGIC)?;
        match *body.first()? {
            0 if body.len() >= 11 => {
                body.advance(1);
                Some(HelloReply::Accepted { version: body.get_u16_le(), node: body.get_u64_le() })
            }
            1 if body.len() >= 2 => Some(HelloReply::Rejected {
                code: RejectCode::from_byte(body[1])?,
                reason: String::from_utf8_lossy(&body[2..]).into_owned(),
            }),
            _ => None,
        }
    }
}

/// This node's cluster, id and range of protocol versions.
#[derive(Clone, Debug)]
pub struct Identity {
    pub cluster: [u8; 16],
    pub node: u64,
    pub oldest: u16,
    pub newest: u16,
}

impl Identity {
    /// Accepts a hello with the negotiated version, or rejects it.
    pub fn reply_to(&self, hello: &Hello) -> HelloReply {
        let reject = |code, reason: String| HelloReply::Rejected { code, reason };
        if self.cluster == [0; 16] {
            return reject(
                RejectCode::NoCluster,
                "this node has not joined a cluster yet".to_owned(),
            );
        }
        if !hello.is_from_non_member() && hello.cluster != self.cluster {
            let reason = "this node belongs to another cluster".to_owned();
            return reject(RejectCode::Cluster, reason);
        }
        if !hello.is_from_non_member() && hello.to != self.node {
            let reason = format!("this is node {}, not node {}", self.node, hello.to);
            return reject(RejectCode::Node, reason);
        }
        if hello.from == self.node && hello.cluster != OTHER_CLUSTER {
            let reason = format!("node id {} is already in use", self.node);
            return reject(RejectCode::Node, reason);
        }
        let version = self.newest.min(hello.newest);
        if version < self.oldest || version < hello.oldest {
            let reason = format!(
                "the peer supports protocol versions {} to {}, this node {} to {}",
                hello.oldest, hello.newest, self.oldest, self.newest
            );
            return reject(RejectCode::Version, reason);
        }
        HelloReply::Accepted { version, node: self.node }
    }
}
