//! Forwards drain and undrain commands to a peer when this node cannot commit them, because its
//! disk is full or stalled.
//!
//! This node may also be unable to apply the change that the peer commits. It therefore learns from
//! [heartbeats](crate::health::heartbeat) whether it is being drained.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::ServiceId;
use serde::{Deserialize, Serialize};
use transport::{Caller, Class, Route, Service};

use super::DiskHealth;
use crate::member::Context;
use crate::table::changes::MembershipChanges;
use crate::{ChangeError, Command, wire};

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct Request {
    node: u32,
    is_drained: bool,
}

/// The peer's response: a success message for the operator, or the reason why the peer refused the
/// command.
type Response = Result<String, String>;

/// Forwards a drain or undrain command to a peer if this node's disk is full or stalled, and
/// returns the peer's response. Returns `None` if this node should commit the command itself, or if
/// no peer accepted it.
pub(crate) async fn forward(
    context: &Context,
    command: &Command,
) -> Option<Result<String, ChangeError>> {
    let Context { membership, heartbeats, .. } = context;
    let health = heartbeats.disk_health(membership.node_id());
    if !matches!(health, Some(DiskHealth::Full | DiskHealth::Stalled)) {
        return None;
    }
    let request = match command {
        Command::Drain { node } => Request { node: *node, is_drained: true },
        Command::Undrain { node } => Request { node: *node, is_drained: false },
        _ => return None,
    };
    for peer in membership.nodes() {
        if heartbeats.disk_health(peer.node).is_none_or(DiskHealth::is_sick) {
            continue;
        }
        let route =
            Route { node: peer.node.into(), class: Class::Control, service: ServiceId::Drain };
        // The commands are idempotent, so the next peer may repeat one whose answer was lost.
        if let Ok(response) = membership.call::<Response>(route, &request, TIMEOUT).await {
            return Some(response.map_err(ChangeError::Refused));
        }
    }
    None
}

pub(crate) struct DrainService(pub Arc<MembershipChanges>);

impl Service for DrainService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let changes = self.0.clone();
        Box::pin(async move {
            let Request { node, is_drained } = wire::decode(&body)?;
            let command =
                if is_drained { Command::Drain { node } } else { Command::Undrain { node } };
            let response: Response = match changes.execute_here(&command).await {
                Ok(message) => Ok(message),
                Err(ChangeError::Refused(reason)) => Err(reason),
                Err(ChangeError::Unavailable(reason)) => return Err(reason),
            };
            Ok(wire::encode(&response))
        })
    }
}

#[cfg(test)]
mod golden_tests;
