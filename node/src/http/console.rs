//! The node's side of the web console: provides status data about this node and its peers, and SQL
//! connections through its gateway.

mod login_state;
mod survival;
mod usage;

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use admin::api::{LOGIN_STATE_PATH, REPORT_PATH};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use membership::{Member, wire};
use parking_lot::Mutex;
use protocol::ServiceId;
use query_processor::CatalogDirectory;
use transport::{Caller, Class, Route, Service};
use web_console::history::Recorder;
use web_console::{Console, Credentials, Demo, Host, LoginState, Report, Security, Stream, Tls};

use super::{NodeStatus, token};
use crate::cli::StartOptions;
use crate::cli::address::with_port;
use crate::server::access::CurrentAccess;
use crate::support::Reporter;

const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

struct NodeHost {
    status: Arc<NodeStatus>,
    support: Arc<Reporter>,
    host_names: Vec<String>,
    command_token: String,
    recorder: Mutex<Recorder>,
    roles: OnceLock<CurrentAccess<CatalogDirectory>>,
}

/// Starts to record the samples for the console's charts. Returns the console, and the routes that
/// the console of `quorate demo` calls.
pub fn start(
    support: Arc<Reporter>,
    rpc: &transport::Services,
    options: &StartOptions,
    command_token: String,
) -> (Console, Router) {
    let status = support.status.clone();
    let recorder = Mutex::new(Recorder::new(cluster_time(&status)));
    let host_names = host_names(options);
    let roles = OnceLock::new();
    let host = Arc::new(NodeHost { status, support, host_names, command_token, recorder, roles });
    rpc.register(ServiceId::Console, host.clone());
    runtime::spawn(host.clone().record());
    let for_demo = Router::new()
        .route(REPORT_PATH, post(report_to_demo))
        .route(LOGIN_STATE_PATH, post(login_state_to_demo))
        .with_state(host.clone());
    (Console::new(host), for_demo)
}

/// The current cluster time. The console uses it to assign chart samples to time slots, so that the
/// samples of different nodes line up.
fn cluster_time(status: &NodeStatus) -> Duration {
    Duration::from_nanos(status.member.clock().now().latest.0)
}

fn host_names(options: &StartOptions) -> Vec<String> {
    let names = [options.advertise_host.as_deref(), options.http_addr.name()];
    names.into_iter().flatten().map(str::to_owned).collect()
}

/// The console's URL, to open in a browser. The server accepts plain HTTP only on loopback
/// addresses.
pub fn url(status: &NodeStatus, options: &StartOptions) -> String {
    let address: SocketAddr = status.http_addr.parse().expect("the address of a listener");
    match (address.ip(), host_names(options).first()) {
        (ip, _) if ip.is_loopback() => format!("http://{address}/"),
        (_, Some(host)) => format!("https://{}/", with_port(host, address.port())),
        (ip, None) if ip.is_unspecified() => format!("http://localhost:{}/", address.port()),
        (_, None) => format!("https://{address}/"),
    }
}

impl NodeHost {
    async fn record(self: Arc<Self>) {
        let now = || cluster_time(&self.status);
        loop {
            tokio::time::sleep(Recorder::until_next_slot(now())).await;
            let metrics = self.status.prometheus.render();
            let usage = usage::measure(&self.status);
            self.recorder.lock().record(now(), &metrics, usage);
        }
    }

    fn report(&self, known_slot: u64) -> Report {
        let document = self.status.document();
        let voters: Vec<&[u64]> = document.journals.iter().map(|one| &one.voters[..]).collect();
        Report {
            status: serde_json::value::to_raw_value(&document).expect("plain data"),
            topology: Some(self.status.replication.topology()),
            survives: survival::survives(&self.status.working_nodes(), &voters),
            samples: self.recorder.lock().after(known_slot),
        }
    }

    async fn ask(&self, node: u32, known_slot: u64) -> Option<(u32, Report)> {
        Some((node, fetch_report(&self.status.member, node, known_slot).await?))
    }
}

/// Another node's report, with its samples after `known_slot`.
pub async fn fetch_report(member: &Member, node: u32, known_slot: u64) -> Option<Report> {
    let route = Route { node: node.into(), class: Class::Reads, service: ServiceId::Console };
    let json: String = member.membership().call(route, &known_slot, REPORT_TIMEOUT).await.ok()?;
    serde_json::from_str(&json).ok()
}

impl Host for NodeHost {
    fn security(&self) -> Security {
        if self.status.secure { Security::Secure } else { Security::Insecure }
    }

    fn tls(&self) -> Option<Arc<Tls>> {
        self.status.access.https()
    }

    fn host_names(&self) -> &[String] {
        &self.host_names
    }

    fn reports<'a>(&'a self, known: &'a BTreeMap<u32, u64>) -> BoxFuture<'a, Vec<(u32, Report)>> {
        Box::pin(async move {
            let (member, own) = (&self.status.member, self.status.node_id);
            let known_slot = |node| known.get(&node).copied().unwrap_or(0);
            let peers =
                member.membership().nodes().into_iter().map(|record| record.node).filter(|node| {
                    *node != own && member.heartbeats().last_response(*node).is_some()
                });
            let others = join_all(peers.map(|node| self.ask(node, known_slot(node)))).await;
            let own = (own, self.report(known_slot(own)));
            std::iter::once(own).chain(others.into_iter().flatten()).collect()
        })
    }

    fn connect(
        &self,
        node: u32,
        browser: SocketAddr,
    ) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let gateway = self.status.access.gateway().filter(|_| node == self.status.node_id);
            let (Some(gateway), Ok(listener)) = (gateway, self.status.sql_addr.parse()) else {
                return Err(io::Error::other(format!(
                    "this console cannot run SQL on node {node}"
                )));
            };
            Ok(Box::new(gateway.connect_in_process(browser, listener)?) as Box<dyn Stream>)
        })
    }

    fn login_state<'a>(
        &'a self,
        credentials: &'a Credentials,
    ) -> BoxFuture<'a, Result<Option<LoginState>, String>> {
        Box::pin(async move {
            let Some(processors) = self.status.processors.get() else { return Ok(None) };
            let roles = self.roles.get_or_init(|| CurrentAccess {
                roles: CatalogDirectory::new(processors.services.clone()),
                access: self.status.access.clone(),
            });
            login_state::read(&self.status, roles, credentials).await.map(Some)
        })
    }

    fn sql_nodes(&self) -> Vec<u32> {
        self.status.access.gateway().map(|_| self.status.node_id).into_iter().collect()
    }

    fn demo(&self) -> Option<&dyn Demo> {
        None
    }
}

/// Answers another node's request for the data that the web console shows about this node. The
/// response is JSON, which lets later versions add fields. A trailing field of the request asks for the
/// node's part of a [support bundle](super::support) instead.
impl Service for NodeHost {
    fn request(&self, _: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let request = wire::decode_prefix(&body).and_then(|(known_slot, mut trailing)| {
            Ok((known_slot, wire::take_optional::<bool>(&mut trailing)?))
        });
        match request {
            Ok((known_slot, false)) => Box::pin(ready(Ok(encode_json(&self.report(known_slot))))),
            Ok((_, true)) => {
                let support = self.support.clone();
                Box::pin(async move { Ok(encode_json(&support.report().await)) })
            }
            Err(reason) => Box::pin(ready(Err(reason))),
        }
    }
}

fn encode_json(report: &impl serde::Serialize) -> Bytes {
    wire::encode(&serde_json::to_string(report).expect("plain data"))
}

async fn report_to_demo(
    State(host): State<Arc<NodeHost>>,
    headers: HeaderMap,
    Json(known_slot): Json<u64>,
) -> Result<Json<Report>, (StatusCode, String)> {
    token::check(&headers, &host.command_token)?;
    Ok(Json(host.report(known_slot)))
}

async fn login_state_to_demo(
    State(host): State<Arc<NodeHost>>,
    headers: HeaderMap,
    Json(credentials): Json<Credentials>,
) -> Result<Json<Option<LoginState>>, (StatusCode, String)> {
    token::check(&headers, &host.command_token)?;
    let state = host.login_state(&credentials).await;
    state.map(Json).map_err(|reason| (StatusCode::SERVICE_UNAVAILABLE, reason))
}
