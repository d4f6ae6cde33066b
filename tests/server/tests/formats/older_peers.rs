//! A node never runs beside a member below the oldest cluster version. The older member is imitated
//! by a transport that speaks its protocol.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::ServiceId;
use serde_json::{Value, json};
use tests::golden::{Deployment, assert_answers};
use tests::wait::poll_async;
use tests::{Server, forming, global};
use tokio::net::TcpListener;
use transport::{
    Caller, Class, Network, Route, Security, Service, Services, Stream, Transport, TransportConfig,
};

use crate::{assert_keeps_new_rows, sql};

const EXIT_DATA_DIRECTORY: Option<i32> = Some(6);

/// Counts its calls, and answers each request with the same bytes.
#[derive(Default)]
struct Canned {
    answer: Bytes,
    calls: AtomicUsize,
}

impl Canned {
    fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }

    async fn wait_until_called(&self) {
        let is_called = || async { (self.calls() > 0).then_some(()) };
        poll_async(global::LIMIT, is_called).await.expect("the service is called");
    }
}

impl Service for Canned {
    fn request(&self, _: Caller, _: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        Box::pin(std::future::ready(Ok(self.answer.clone())))
    }

    fn notice(&self, _: Caller, _: Bytes) {
        self.calls.fetch_add(1, Ordering::SeqCst);
    }

    fn stream(&self, _: Caller, _: Bytes, _: Stream) -> BoxFuture<'static, ()> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        Box::pin(async {})
    }
}

struct OlderNode {
    network: Network,
    services: Services,
    /// Receives heartbeats and Raft messages.
    traffic: Arc<Canned>,
}

impl OlderNode {
    /// Takes the id and the address of `server`, which is stopped.
    async fn replace(server: &Server) -> OlderNode {
        let identity = identity(server);
        let cluster = identity["cluster_id"].as_str().expect("an id").replace('-', "");
        let cluster = u128::from_str_radix(&cluster, 16).expect("a UUID").to_be_bytes();
        let node = identity["node_id"].as_u64().expect("an id");
        let mut config = TransportConfig::new(cluster, node, Security::Insecure);
        config.identity.newest = 2;
        let services = Services::default();
        let traffic = Arc::new(Canned::default());
        services.register(ServiceId::Heartbeat, traffic.clone());
        services.register(ServiceId::Journal, traffic.clone());
        let bind = || async { TcpListener::bind(server.node_address()).await.ok() };
        let listener = poll_async(global::LIMIT, bind).await.expect("the port is free");
        let network = Network::start(config, listener, services.clone()).expect("it starts");
        OlderNode { network, services, traffic }
    }

    fn report(&self, supported: u8, active: u8) -> Arc<Canned> {
        // The message's version, three cluster versions, readiness, and no delay.
        let answer = Bytes::from(vec![1, supported, active, active, 1, 0]);
        let service = Arc::new(Canned { answer, ..Canned::default() });
        self.services.register(ServiceId::ClusterVersion, service.clone());
        service
    }
}

fn identity(server: &Server) -> Value {
    let text = std::fs::read(server.data_directory().join("quorate.json")).expect("readable");
    serde_json::from_slice(&text).expect("JSON")
}

/// The size and the time of the last change of each file, except the lock.
fn files(folder: &Path) -> BTreeMap<PathBuf, (u64, std::time::SystemTime)> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder).expect("readable") {
        let path = entry.expect("listed").path();
        let metadata = path.metadata().expect("it exists");
        if metadata.is_dir() {
            found.extend(files(&path));
        } else if !path.ends_with("lock") {
            found.insert(path, (metadata.len(), metadata.modified().expect("a time")));
        }
    }
    found
}

#[track_caller]
pub fn assert_refused_unchanged(server: &mut Server, reason: &str) {
    let before = files(&server.data_directory());
    server.spawn();
    assert_eq!(server.wait_exit().code(), EXIT_DATA_DIRECTORY, "{}", server.log());
    assert!(server.log().contains(reason), "{}", server.log());
    assert_eq!(files(&server.data_directory()), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_directory_is_not_raised_while_an_older_member_runs() {
    let deployment = Deployment::unpack("0.2.0-cluster", &[]);
    let [mut one, three] = deployment.place(["one", "three"]);
    let older = OlderNode::replace(&three).await;
    assert_refused_unchanged(&mut one, "does not report its cluster version");
    older.report(5, 5);
    assert_refused_unchanged(&mut one, "runs a release before 0.6.0");
    older.report(6, 5);
    assert_refused_unchanged(&mut one, "runs at cluster version 5");
    assert_eq!(older.traffic.calls(), 0);
    older.network.close();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_member_that_returns_is_refused_until_it_reports_the_oldest_version() {
    let deployment = Deployment::unpack("0.2.0-cluster", &[]);
    let [one, two, mut three] = deployment.place(["one", "two", "three"]);
    let mut nodes = [one, two];
    nodes.iter_mut().for_each(Server::spawn);
    Deployment::wait_ready(&mut nodes);
    let [one, two] = &nodes;
    let raised = identity(one);
    assert_eq!((&raised["format"], &raised["cluster_version"]), (&json!(9), &json!(6)));

    let older = OlderNode::replace(&three).await;
    older.report(5, 5).wait_until_called().await;
    older.network.set_address(1, one.node_address().to_string());
    let route = Route { node: 1, class: Class::Control, service: ServiceId::Journal };
    let refused = older.network.request(route, Bytes::new(), Duration::from_secs(60)).await;
    let refused = refused.expect_err("the connection is refused").to_string();
    assert!(refused.contains("node 3 has not reported cluster version 6"), "{refused}");
    assert_answers(two, &["spread"]).await;
    assert_eq!(older.traffic.calls(), 0);

    older.report(6, 6);
    older.traffic.wait_until_called().await;
    older.network.close();
    let is_free = || async { TcpListener::bind(three.node_address()).await.ok().map(drop) };
    poll_async(global::LIMIT, is_free).await.expect("the port is free");
    three.restart();
    forming::wait_formed(&three, 3);
    assert_keeps_new_rows(&three).await;
    assert_eq!(sql(&three, "select count(*) from sys.nodes").await, ["3"]);
}
