//! Connections that the node makes on behalf of a client, for the web console.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::DuplexStream;

use super::{ConnectionInfo, Gateway, Origin, Phase, handle_connection};
use crate::negotiation::PendingConnection;

const BUFFER_BYTES: usize = 64 << 10;

impl Gateway {
    /// Opens an in-memory connection. The caller's first message must be the startup message.
    /// Access rules and limits apply as if `client` had connected to `listener` with TLS and no
    /// certificate. Unless the gateway is insecure, a password is required even if a `trust` rule
    /// matches. An `oauth` rule takes the token as the password.
    pub fn connect_in_process(
        &self,
        client: SocketAddr,
        listener: SocketAddr,
    ) -> io::Result<DuplexStream> {
        let refused = |reason| io::Error::new(io::ErrorKind::ConnectionRefused, reason);
        if *self.shared.phase.borrow() != Phase::Open {
            return Err(refused("the node is draining"));
        }
        let login_slot = self.shared.admission.admit_connection(client.ip());
        let login_slot =
            login_slot.ok_or_else(|| refused("too many connections are logging in"))?;
        metrics::counter!("quorate_connections_total", "outcome" => "accepted").increment(1);
        let info = ConnectionInfo {
            address: client,
            local_address: Some(listener),
            reads_only: false,
            origin: Origin::InProcess,
        };
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let peer = PendingConnection::in_process(Box::new(far));
        self.shared.threads.spawn_task(handle_connection(
            Arc::clone(&self.shared),
            peer,
            info,
            login_slot,
        ));
        Ok(near)
    }
}
