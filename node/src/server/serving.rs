//! Opens and closes the SQL listeners according to the node's membership state.
//!
//! | state | behavior |
//! | --- | --- |
//! | member | accepts SQL clients, if its role serves SQL |
//! | drained | closes sessions at transaction boundaries and waits to be undrained |
//! | leaving | drains, waits until it no longer votes, commits its removal and exits |

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use exit::{Code, Exit};
use gateway::{ClientListener, Gateway};
use membership::Member;
use membership::table::record::NodeState;
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::http::{NodeStatus, Phase};

/// How long a node that is being drained of its clients waits for their open transactions to end.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Once no client has connected for this long, a draining node assumes that the `quorate endpoint`
/// proxies have stopped sending it clients. The proxies poll four times a second.
const REROUTED_AFTER: Duration = Duration::from_secs(1);
/// The longest time that a draining node waits for `quorate endpoint` proxies to send new clients
/// elsewhere. The wait needs a limit, because clients that connect directly may keep arriving.
const REROUTE_TIMEOUT: Duration = Duration::from_secs(5);
const LEAVE_POLL: Duration = Duration::from_millis(100);

/// Signals that end the process.
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    has_arrived: bool,
}

impl StopSignals {
    pub fn listen() -> Result<StopSignals, Exit> {
        Ok(StopSignals {
            terminate: signals(SignalKind::terminate())?,
            interrupt: signals(SignalKind::interrupt())?,
            has_arrived: false,
        })
    }

    /// Runs `work`; `None` if a stop signal arrives first.
    pub async fn interrupt<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            result = work => Some(result),
            () = self.wait() => None,
        }
    }

    pub async fn wait(&mut self) {
        let signal = tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        };
        match std::mem::replace(&mut self.has_arrived, true) {
            false => tracing::info!(
                target: "shutdown",
                "received {signal}; stopping after the open transactions, or at once on a second signal"
            ),
            true => tracing::info!(target: "shutdown", "received {signal}; stopping at once"),
        }
    }
}

pub fn signals(kind: SignalKind) -> Result<Signal, Exit> {
    signal(kind)
        .map_err(|error| Exit::failure(format!("could not install a signal handler: {error}")))
}

pub async fn bind(address: SocketAddr, flag: &str) -> Result<TcpListener, Exit> {
    TcpListener::bind(address).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::AddrInUse => Exit::new(
            Code::PortInUse,
            format!("{address} is in use by another process; stop it or choose another {flag}"),
        ),
        _ => Exit::failure(format!("cannot listen on {address} ({flag}): {error}")),
    })
}

/// Why a node stopped serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// A stop signal arrived. The sessions are drained, and the roles still need a clean shutdown.
    Stopped,
    /// A second signal arrived, so the process exits without waiting.
    Forced,
    /// The node has been decommissioned.
    Decommissioned,
}

/// A listen address for SQL clients.
pub struct SqlAddress {
    pub address: SocketAddr,
    /// The command-line flag, for error messages.
    pub flag: &'static str,
    pub reads_only: bool,
}

impl SqlAddress {
    pub async fn bind(&self) -> Result<TcpListener, Exit> {
        bind(self.address, self.flag).await
    }
}

/// The node's SQL listeners. Witnesses and storage nodes have none.
pub struct SqlListener {
    pub addresses: Vec<SqlAddress>,
    /// The sockets that were bound at startup, in the order of `addresses`.
    pub bound: Vec<TcpListener>,
    /// Starts a gateway on the listeners.
    pub open: OpenGateway,
}

pub type OpenGateway = Box<dyn Fn(Vec<ClientListener>) -> Result<Arc<Gateway>, Exit>>;

impl SqlListener {
    async fn serve(&mut self) -> Result<Arc<Gateway>, Exit> {
        let mut bound = std::mem::take(&mut self.bound).into_iter();
        let mut client_listeners = Vec::with_capacity(self.addresses.len());
        for endpoint in &self.addresses {
            let listener = match bound.next() {
                Some(bound) => bound,
                None => endpoint.bind().await?,
            };
            let listener = listener.into_std().map_err(|error| Exit::failure(error.to_string()))?;
            client_listeners.push(ClientListener { listener, reads_only: endpoint.reads_only });
        }
        (self.open)(client_listeners)
    }
}

/// Serves until a stop signal arrives or the node is decommissioned. Calls `ready` each time the
/// node starts to accept clients.
pub async fn serve(
    member: &Member,
    status: &NodeStatus,
    mut sql: Option<SqlListener>,
    stops: &mut StopSignals,
    mut ready: impl FnMut(),
) -> Result<Ended, Exit> {
    let mut gateway: Option<Arc<Gateway>> = None;
    let mut changes = member.membership().subscribe();
    let mut before = None;
    loop {
        changes.borrow_and_update();
        let state = member.membership().own_state();
        let serves = matches!(state, NodeState::Member | NodeState::Joining)
            && !member.membership().is_suspended();
        if serves && before != Some(true) {
            if let Some(sql) = &mut sql {
                gateway = Some(sql.serve().await?);
            }
            status.set_phase(Phase::Serving);
            ready();
        }
        if !serves && before != Some(false) {
            status.set_phase(Phase::Drained);
            if let Some(sql) = &mut sql {
                sql.bound.clear();
            }
            tracing::warn!("{}", explain(member.membership().node_id(), state));
            if let Some(gateway) = &gateway {
                tokio::select! {
                    () = until_rerouted(gateway) => {}
                    // A stop signal during this wait causes an ordinary stop, although a signal
                    // during the drain below causes a forced one. The reason is that `quorate node
                    // drain` may already have returned, so the operator may regard the drain as
                    // finished.
                    () = stops.wait() => break,
                }
            }
            if let Some(gateway) = gateway.take() {
                tokio::select! {
                    () = gateway.drain(DRAIN_TIMEOUT) => {}
                    () = stops.wait() => return Ok(Ended::Forced),
                }
            }
        }
        before = Some(serves);
        if member.try_leave().await {
            return Ok(Ended::Decommissioned);
        }
        tokio::select! {
            _ = changes.changed() => {}
            () = tokio::time::sleep(LEAVE_POLL), if state == NodeState::Leaving => {}
            () = stops.wait() => break,
        }
    }
    member.heartbeats().announce_stop();
    status.set_phase(Phase::Draining);
    if let Some(gateway) = gateway {
        let drained = async {
            until_rerouted(&gateway).await;
            gateway.drain(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            () = drained => {}
            () = stops.wait() => return Ok(Ended::Forced),
        }
    }
    Ok(Ended::Stopped)
}

/// Keeps accepting clients until the `quorate endpoint` proxies have noticed that this node is not
/// ready, and have stopped sending it connections.
async fn until_rerouted(gateway: &Gateway) {
    if crate::http::replication::is_polled() {
        let rerouted = gateway.until_no_new_connections(REROUTED_AFTER);
        let _ = tokio::time::timeout(REROUTE_TIMEOUT, rerouted).await;
    }
}

fn explain(node: u32, state: NodeState) -> String {
    match state {
        NodeState::Drained => {
            format!("node {node} is drained: no SQL until quorate node undrain {node}")
        }
        NodeState::Member | NodeState::Joining => {
            format!("node {node} serves no SQL while it copies its rows")
        }
        NodeState::Leaving | NodeState::Gone => format!("node {node} is leaving the cluster"),
    }
}
