//! Mock nodes that serve a topology document, and answer a startup message with their node number.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Json;
use endpoint::{Config, Endpoint, Routes, Service};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub const STARTUP: &[u8] = b"\0\0\0\x09\0\x03\0\0\0";
pub const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";
pub const CANCEL: &[u8] = b"\0\0\0\x10\x04\xd2\x16\x2epid_key_";

#[derive(Clone)]
pub struct State {
    pub global_id: &'static str,
    pub role: &'static str,
    pub epoch: u64,
    pub is_ready: bool,
    pub answers_sql: bool,
    pub cancels: usize,
}

/// A mock node, which is the only node of its cluster. Node N listens on 127.0.1.N.
pub struct Node {
    pub http_addr: String,
    pub state: watch::Sender<State>,
}

impl Node {
    pub async fn start(number: u8, role: &'static str) -> Node {
        let bind = || TcpListener::bind(SocketAddr::from(([127, 0, 1, number], 0)));
        let (http, sql) = (bind().await.expect("a port"), bind().await.expect("a port"));
        let [http_addr, sql_addr] = [&http, &sql].map(|one| one.local_addr().expect("bound"));
        let initial =
            State { global_id: "g", role, epoch: 1, is_ready: true, answers_sql: true, cancels: 0 };
        let state = watch::Sender::new(initial);
        let current = state.subscribe();
        let document =
            move || async move { Json(topology(number, &current.borrow(), http_addr, sql_addr)) };
        let router = axum::Router::new().route(topology::PATH, axum::routing::get(document));
        tokio::spawn(async { axum::serve(http, router).await });
        let shared = state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = sql.accept().await {
                tokio::spawn(serve_sql(stream, number, shared.clone()));
            }
        });
        Node { http_addr: http_addr.to_string(), state }
    }

    pub fn set_role(&self, role: &'static str, epoch: u64) {
        self.state.send_modify(|state| (state.role, state.epoch) = (role, epoch));
    }
}

fn topology(number: u8, state: &State, http_addr: SocketAddr, sql_addr: SocketAddr) -> Value {
    let cluster = format!("cluster {number:02}");
    json!({
        "global_id": state.global_id, "epoch": state.epoch, "cluster_id": cluster, "node_id": 1,
        "clusters": [{
            "id": cluster, "role": state.role, "lag_seconds": 0.0, "connected": true,
            "nodes": [{
                "id": 1, "region": "", "zone": "", "ready": state.is_ready,
                "sql_addr": sql_addr, "reader_addr": null, "http_addr": http_addr, "node_addr": "",
                "tags": [if number.is_multiple_of(2) { "Even" } else { "odd" }],
            }],
        }],
    })
}

/// Serves one SQL connection of a mock node: declines TLS, and echoes everything after the startup
/// message.
async fn serve_sql(
    mut stream: TcpStream,
    number: u8,
    state: watch::Sender<State>,
) -> std::io::Result<()> {
    drop(state.subscribe().wait_for(|state| state.answers_sql).await);
    loop {
        let mut body = vec![0; stream.read_u32().await? as usize - 4];
        stream.read_exact(&mut body).await?;
        if body == SSL_REQUEST[4..] {
            stream.write_u8(b'N').await?;
        } else if body == CANCEL[4..] {
            state.send_modify(|state| state.cancels += 1);
            return Ok(());
        } else {
            stream.write_u8(number).await?;
            let (mut input, mut output) = stream.split();
            return tokio::io::copy(&mut input, &mut output).await.map(drop);
        }
    }
}

/// Starts mock nodes: node 1 as the primary, and the others as its standbys.
pub async fn primary_and_standbys(standbys: u8) -> Vec<Node> {
    let mut nodes = vec![Node::start(1, "primary").await];
    for number in 2..2 + standbys {
        nodes.push(Node::start(number, "standby").await);
    }
    nodes
}

pub fn config(nodes: &[Node]) -> Config {
    let mut config = Config::new(nodes.iter().map(|node| node.http_addr.clone()).collect());
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    config.listeners.extend([(Service::Reader, any), (Service::Tag("odd".to_owned()), any)]);
    config.dns_addr = Some(any);
    config
}

pub async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.expect("it happens within a minute")
}

pub async fn wait_for_routes(endpoint: &Endpoint, condition: impl Fn(&Routes) -> bool) {
    with_timeout(endpoint.routes().wait_for(|routes| condition(routes))).await.expect("it runs");
}
