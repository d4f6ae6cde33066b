//! The interface between the console and the process that serves it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::history::Sample;

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Security {
    /// A role must sign in with its password, and the browser must use TLS or connect from a
    /// loopback address.
    Secure,
    /// The node runs with `--insecure`: a user signs in with a role name and no password.
    Insecure,
}

/// The TLS configuration with which the console serves HTTPS.
pub struct Tls {
    pub acceptor: tls_acceptor::Acceptor,
    /// The names in the certificate.
    pub names: Vec<String>,
}

/// What a user has signed in with. It has no `Debug`, because it holds a password.
#[derive(Serialize, Deserialize)]
pub struct Credentials {
    pub user: String,
    /// The role's password, or a token. `None` if the node runs with `--insecure`.
    pub password: Option<String>,
    pub database: String,
    pub browser: SocketAddr,
}

/// Digests of what decides a login. While they stay the same, so does the gateway's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginState {
    /// The role's id and password verifier. `None` if no role of that name may log in.
    pub role: Option<u64>,
    /// Whether a token rule applies, and accepts the password as a token.
    pub has_valid_token: bool,
    /// The access rules, the role's memberships, and whether its password has expired.
    pub conditions: u64,
}

/// What the console needs from the process that serves it. Implemented by a node and by `quorate
/// demo`.
pub trait Host: Send + Sync {
    fn security(&self) -> Security;

    /// The current TLS configuration, if any. This must be cheap, because it is called for each TLS
    /// connection, and to check the `Host` header of HTTP requests.
    fn tls(&self) -> Option<Arc<Tls>>;

    /// The host names that the process was configured with.
    fn host_names(&self) -> &[String];

    /// Fetches a report from every node that answers within about a second, and returns each report
    /// with its node's id. The node that serves the console comes first.
    ///
    /// A report contains only the metrics samples that the caller lacks. `known` maps each node's
    /// id to the time slot of the newest sample that the caller has from that node.
    fn reports<'a>(&'a self, known: &'a BTreeMap<u32, u64>) -> BoxFuture<'a, Vec<(u32, Report)>>;

    /// Opens a connection to the gateway of `node`, ready for the startup message. The node's
    /// `pg_hba.conf` rules must see `browser` as the client's address.
    fn connect(&self, node: u32, browser: SocketAddr)
    -> BoxFuture<'_, io::Result<Box<dyn Stream>>>;

    /// The current state for a login with `credentials`. `None` if no node has loaded the roles.
    fn login_state<'a>(
        &'a self,
        credentials: &'a Credentials,
    ) -> BoxFuture<'a, Result<Option<LoginState>, String>>;

    /// The ids of the nodes to which [`Host::connect`] can open an SQL connection now, in order of
    /// preference.
    fn sql_nodes(&self) -> Vec<u32>;

    fn demo(&self) -> Option<&dyn Demo>;
}

/// One node's view of itself and its cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// The document of `/api/v1/status`.
    pub status: Box<RawValue>,
    pub topology: Option<topology::Topology>,
    pub survives: Survives,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub samples: Vec<Sample>,
}

/// Whether the cluster would keep all data readable and writable, given the nodes that are already
/// down. `nothing` is the answer if no other node fails. `any_zone` is the answer if any one zone
/// fails too, and `any_region` if any one region does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survives {
    pub nothing: bool,
    pub any_zone: bool,
    pub any_region: bool,
}

/// The controls with which the console injects faults into the cluster of `quorate demo`.
pub trait Demo: Send + Sync {
    /// The demo's current state. An implementation must not wait for a running action to finish.
    fn state(&self) -> DemoState;

    /// Performs the action. Both the `Ok` and the `Err` value are a message for the user.
    fn act(&self, action: DemoAction) -> BoxFuture<'_, Result<String, String>>;
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct DemoState {
    pub nodes: Vec<DemoNode>,
    pub cut_links: Vec<(u32, u32)>,
    pub is_workload_running: bool,
}

#[derive(Clone, Debug, Serialize)]
pub struct DemoNode {
    /// The node's number, which is unique in the demo. A node id is unique only within one cluster.
    pub number: u32,
    pub region: String,
    pub http_addr: String,
    pub is_running: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum DemoAction {
    Kill {
        node: u32,
    },
    Restart {
        node: u32,
    },
    /// Cuts the link between two nodes.
    Partition {
        node: u32,
        other: u32,
    },
    /// Cuts all links of a node.
    Isolate {
        node: u32,
    },
    Heal,
    /// Makes the standby cluster of this node the primary.
    Switchover {
        node: u32,
    },
    StartWorkload,
    StopWorkload,
}
