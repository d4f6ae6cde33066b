//! The demo's web console. It runs in the demo's own process, so it outlives every node.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use admin::api::{LOGIN_STATE_PATH, REPORT_PATH};
use admin::http_client;
use exit::{Exit, println};
use futures::future::{BoxFuture, join_all};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;
use web_console::{
    Credentials, Demo, DemoAction, DemoNode, DemoState, Host, LoginState, Report, Security, Stream,
    Tls,
};

use crate::Commands;
use crate::nodes::Nodes;
use crate::workload::Workload;

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// This is longer than a node without a quorum waits before it reads the roles.
const LOGIN_STATE_TIMEOUT: Duration = Duration::from_secs(4);

/// A node's SQL address and data directory, which stay the same across restarts.
struct Endpoint {
    sql: SocketAddr,
    data_folder: PathBuf,
}

struct DemoHost {
    /// The demo's nodes. The reference is weak, because the demo can stop the nodes only if it is
    /// their sole owner.
    nodes: Weak<Mutex<Nodes>>,
    endpoints: BTreeMap<u32, Endpoint>,
    connector: TlsConnector,
    workload: Workload,
    /// A cached copy of the demo's state, which is returned while a command has `nodes` locked.
    state: parking_lot::Mutex<DemoState>,
    /// The nodes that were not ready in their last report.
    not_ready: parking_lot::Mutex<Vec<u32>>,
}

/// Starts the console and prints its address. `login` is how the shell connects.
pub async fn start(nodes: &Arc<Mutex<Nodes>>, login: &shell::ShellOptions) -> Result<(), Exit> {
    let failed = |error| Exit::failure(format!("could not start the console: {error}"));
    let locked = nodes.lock().await;
    let endpoints = locked.all.iter().map(|node| {
        (node.number, Endpoint { sql: node.sql, data_folder: locked.data_folder(node.number) })
    });
    let host = DemoHost {
        nodes: Arc::downgrade(nodes),
        endpoints: endpoints.collect(),
        connector: connector(&locked.authority())
            .map_err(|error| failed(io::Error::other(error)))?,
        workload: Workload::new(locked.all.iter().map(|node| node.sql), login),
        state: parking_lot::Mutex::default(),
        not_ready: parking_lot::Mutex::default(),
    };
    drop(locked);
    host.state();
    let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
    let (address, password) = (listener.local_addr().map_err(failed)?, login.password.as_deref());
    runtime::spawn(web_console::Console::new(Arc::new(host)).serve(listener, axum::Router::new()));
    println!("console: http://{address}/ (role admin, password {})", password.unwrap_or_default());
    Ok(())
}

/// Builds a connector that opens direct TLS connections to the nodes, and verifies them with the
/// demo's CA.
fn connector(ca_file: &Path) -> Result<TlsConnector, Box<dyn std::error::Error + Send + Sync>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca_file)?)?;
    #[expect(deprecated, reason = "ring is our only TLS provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(TlsConnector::from(Arc::new(config)))
}

impl Endpoint {
    async fn report(&self, known_slot: u64) -> Option<Report> {
        let running = data_directory::running(&self.data_folder)?;
        let reply = http_client::post(&running, REPORT_PATH, &known_slot).await.ok()?;
        serde_json::from_str(&reply.text().await.ok()?).ok()
    }

    async fn login_state(&self, credentials: &Credentials) -> Option<LoginState> {
        let running = data_directory::running(&self.data_folder)?;
        let reply = http_client::post(&running, LOGIN_STATE_PATH, credentials).await.ok()?;
        serde_json::from_str(&reply.text().await.ok()?).ok()
    }
}

fn is_ready(report: &Report) -> bool {
    #[derive(serde::Deserialize)]
    struct Status {
        state: String,
    }
    serde_json::from_str(report.status.get()).is_ok_and(|status: Status| status.state == "ready")
}

impl Host for DemoHost {
    fn security(&self) -> Security {
        Security::Secure
    }

    fn tls(&self) -> Option<Arc<Tls>> {
        None
    }

    fn host_names(&self) -> &[String] {
        &[]
    }

    fn reports<'a>(&'a self, known: &'a BTreeMap<u32, u64>) -> BoxFuture<'a, Vec<(u32, Report)>> {
        Box::pin(async move {
            let asked = self.endpoints.iter().map(|(number, endpoint)| async move {
                let report = endpoint.report(known.get(number).copied().unwrap_or(0));
                Some((*number, tokio::time::timeout(REPORT_TIMEOUT, report).await.ok()??))
            });
            let reports: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
            let is_serving =
                |node: &u32| reports.iter().any(|one| one.0 == *node && is_ready(&one.1));
            let not_ready = self.endpoints.keys().copied().filter(|node| !is_serving(node));
            *self.not_ready.lock() = not_ready.collect();
            reports
        })
    }

    /// The browser's address is not forwarded to the node. The demo's console listens only on
    /// loopback, so the node's access rules see a loopback address either way.
    fn connect(&self, node: u32, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let unknown = || io::Error::other(format!("there is no node {node}"));
            let address = self.endpoints.get(&node).ok_or_else(unknown)?.sql;
            let stream = TcpStream::connect(address).await.map_err(|error| {
                io::Error::new(error.kind(), format!("could not connect to node {node}: {error}"))
            })?;
            stream.set_nodelay(true)?;
            let stream = self.connector.connect(address.ip().into(), stream).await?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }

    /// The demo's controls must work while all nodes are down, so a lack of answers is no error.
    fn login_state<'a>(
        &'a self,
        credentials: &'a Credentials,
    ) -> BoxFuture<'a, Result<Option<LoginState>, String>> {
        Box::pin(async move {
            for node in self.sql_nodes() {
                let Some(endpoint) = self.endpoints.get(&node) else { continue };
                let asked = endpoint.login_state(credentials);
                if let Ok(Some(state)) = tokio::time::timeout(LOGIN_STATE_TIMEOUT, asked).await {
                    return Ok(Some(state));
                }
            }
            Ok(None)
        })
    }

    fn sql_nodes(&self) -> Vec<u32> {
        let running = self.state().nodes.into_iter().filter(|node| node.is_running);
        let mut numbers: Vec<u32> = running.map(|node| node.number).collect();
        let not_ready = self.not_ready.lock();
        numbers.sort_by_key(|number| not_ready.contains(number));
        numbers
    }

    fn demo(&self) -> Option<&dyn Demo> {
        Some(self)
    }
}

impl Demo for DemoHost {
    fn state(&self) -> DemoState {
        let mut state = self.state.lock();
        if let Some(nodes) = self.nodes.upgrade()
            && let Ok(mut nodes) = nodes.try_lock()
        {
            let described = nodes.all.iter().map(|node| DemoNode {
                number: node.number,
                region: node.region.clone(),
                http_addr: node.http.to_string(),
                is_running: false,
            });
            state.nodes = described.collect();
            state.nodes.iter_mut().for_each(|node| node.is_running = nodes.is_running(node.number));
            state.cut_links = nodes.cut_links();
        }
        state.is_workload_running = self.workload.is_running();
        state.clone()
    }

    fn act(&self, action: DemoAction) -> BoxFuture<'_, Result<String, String>> {
        Box::pin(async move {
            match action {
                DemoAction::Kill { node } => self.run(format!("kill {node}")).await,
                DemoAction::Restart { node } => self.run(format!("restart {node}")).await,
                DemoAction::Partition { node, other } => {
                    self.run(format!("partition {node} {other}")).await
                }
                DemoAction::Isolate { node } => {
                    for other in self.endpoints.keys().filter(|other| **other != node) {
                        self.run(format!("partition {node} {other}")).await?;
                    }
                    Ok(format!("node {node} is cut off from all others"))
                }
                DemoAction::Heal => self.run("heal".to_owned()).await,
                DemoAction::Switchover { node } => self.run(format!("switchover {node}")).await,
                DemoAction::StartWorkload => {
                    self.workload.start().await.map(|()| "workload started".to_owned())
                }
                DemoAction::StopWorkload => {
                    self.workload.stop();
                    Ok("workload stopped".to_owned())
                }
            }
        })
    }
}

impl DemoHost {
    /// Runs a `\demo` command, given without that prefix.
    async fn run(&self, command: String) -> Result<String, String> {
        let nodes = self.nodes.upgrade().ok_or("the demo is stopping")?;
        let answer = Commands(nodes).demo(&command).await.map_err(|error| error.to_string())?;
        Ok(answer.trim().to_owned())
    }
}
