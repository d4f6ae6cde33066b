//! Keeps out the members that run below the oldest cluster version of this binary.
//!
//! A peer that speaks [`VERSION_WITH_GUARD`] never does. The handshake of any other does not tell,
//! so unless the [`Rules`] vouch for it, this node first asks for its cluster version. Until the
//! answer is acceptable, there is no connection in either direction.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::mem::DropGuard;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use protocol::ServiceId;
use tokio::time::Instant;

use crate::config::{Class, TransportConfig, VERSION_WITH_GUARD};
use crate::error::CallError;
use crate::handshake::{self, DialError, Established};
use crate::hello::RejectCode;
use crate::link::{Link, Timeouts};
use crate::service::{Caller, Services};

/// What the transport does not know about cluster versions.
pub trait Rules: Send + Sync {
    /// Whether `node` need not be asked.
    fn vouches_for(&self, node: u64) -> bool;
    /// The request for `ServiceId::ClusterVersion`.
    fn question(&self) -> Bytes;
    /// The error continues a sentence that begins with the node.
    fn judge(&self, answer: &[u8]) -> Result<(), String>;
}

#[derive(Clone, Copy, PartialEq)]
enum Verdict {
    Admitted,
    Refused,
}

/// The verdicts on this node's peers. The default admits all.
#[derive(Default)]
pub struct OlderPeers {
    rules: Option<Box<dyn Rules>>,
    verdicts: Mutex<HashMap<u64, Verdict>>,
}

impl OlderPeers {
    pub fn new(rules: impl Rules + 'static) -> OlderPeers {
        OlderPeers { rules: Some(Box::new(rules)), verdicts: Mutex::default() }
    }

    /// Whether a connection with `node` at the protocol `version` may be used. A good answer lasts,
    /// because a node's cluster version never falls.
    pub(crate) fn admits(&self, node: u64, version: u16) -> bool {
        let Some(rules) = &self.rules else { return true };
        // This is not remembered: the peer may be about to refuse its directory, and go back.
        if version >= VERSION_WITH_GUARD {
            return true;
        }
        let verdict = self.verdicts.lock().get(&node).copied();
        verdict == Some(Verdict::Admitted) || rules.vouches_for(node)
    }
}

/// Returns a connection that this node has dialed, if its peer is admitted. Otherwise the connection
/// carries only the question, and a good answer admits the next one.
pub(crate) async fn admit(
    config: &TransportConfig,
    established: Established,
) -> Result<Established, String> {
    let (peers, node) = (&config.older_peers, established.node);
    if peers.admits(node, established.version) {
        return Ok(established);
    }
    let Err(reason) = ask(config, established).await else {
        peers.verdicts.lock().insert(node, Verdict::Admitted);
        return Err("connecting again after a check of the cluster version".to_owned());
    };
    if let Entry::Vacant(first) = peers.verdicts.lock().entry(node) {
        first.insert(Verdict::Refused);
        tracing::warn!("refusing node {node}, which {reason}; start it with this binary");
    }
    Err(format!("node {node} {reason}; start it with this binary"))
}

/// Fails if `node` runs at `address`, and is too old. A node that cannot be reached passes. The error
/// continues a sentence that begins with the node.
pub async fn check_running(
    config: &TransportConfig,
    node: u64,
    address: &str,
) -> Result<(), String> {
    let address = config.address_overrides.get(address).map_or(address, String::as_str);
    match handshake::dial(config, None, address, node, Class::Control).await {
        Ok(established) if established.version < VERSION_WITH_GUARD => {
            ask(config, established).await
        }
        Err(DialError::Rejected { code: RejectCode::Version, .. }) => {
            Err("runs a release with another protocol".to_owned())
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

async fn ask(config: &TransportConfig, established: Established) -> Result<(), String> {
    let Some(rules) = &config.older_peers.rules else { return Ok(()) };
    let Established { io, node, class, version, .. } = established;
    let caller = Caller { node, version };
    let link = Link::new(class, true, caller, Services::default(), Timeouts::of(config));
    runtime::spawn(link.clone().run(io, BytesMut::new()));
    let link = DropGuard::new(link, |link| link.close("the request has completed"));
    let service = ServiceId::ClusterVersion.number();
    let answer = match link.send_request(service, rules.question(), config.handshake_timeout) {
        Ok(waiting) => waiting.answer(Instant::now()).await,
        Err(refusal) => Err(CallError::Refused(refusal)),
    };
    match answer {
        Ok(answer) => rules.judge(&answer),
        Err(_) => {
            Err("runs an earlier release, and does not report its cluster version".to_owned())
        }
    }
}
