//! Probes every known address periodically, each on a dedicated connection.
//!
//! The application's slow statements do not delay a probe, so an unanswered probe means that the
//! node or the network has stopped. Only then are the node's pooled connections closed. If a node
//! refuses connections or answers with an error, the pool stops choosing it but keeps its
//! connections open. The node may be draining, and its open transactions can still finish.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use deadpool_postgres::ClientWrapper;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::config::Config;
use crate::connector::{Address, Connector, Silence};
use crate::error::describe;
use crate::probe::{self, Report};
use crate::routing::Routing;

/// The wait for a probe's answer (`silence_timeout`) is split into this many sleeps. If this
/// process is paused, only one sleep expires during the pause, so a healthy node is not marked as
/// unresponsive.
const SILENCE_STEPS: u32 = 4;
/// The minimum pause between two probes. It applies even when a failed pooled connection requests
/// an immediate probe.
const MINIMUM_PAUSE: Duration = Duration::from_millis(50);

/// The pooled connections to one address.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) pool: deadpool_postgres::Pool,
    pub(crate) silence: Silence,
    probe_now: Arc<Notify>,
}

impl Node {
    /// The number of connections that are in use or waited for.
    pub(crate) fn load(&self) -> usize {
        let status = self.pool.status();
        status.size.saturating_sub(status.available) + status.waiting
    }
}

/// The state that the pool shares with its monitors, the background tasks that probe the nodes.
pub(crate) struct Cluster {
    pub(crate) config: Config,
    pub(crate) routing: watch::Sender<Routing>,
    nodes: Mutex<BTreeMap<Address, Node>>,
}

impl Cluster {
    pub(crate) fn new(config: Config, seeds: Vec<Address>) -> Arc<Cluster> {
        let routing = watch::Sender::new(Routing::new(&config, seeds));
        Arc::new(Cluster { config, routing, nodes: Mutex::default() })
    }

    pub(crate) fn node(&self, address: &Address) -> Option<Node> {
        self.nodes().get(address).cloned()
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<Address, Node>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops routing to the address until its next successful probe, and requests an immediate
    /// probe.
    pub(crate) fn suspect(&self, address: &Address, reason: String) {
        self.failed(address, reason);
        if let Some(node) = self.node(address) {
            node.probe_now.notify_one();
        }
    }

    fn failed(&self, address: &Address, reason: String) {
        self.routing.send_modify(|routing| routing.failed(address, reason));
    }

    /// Keeps one monitor running for each known or used address, until the future is dropped.
    pub(crate) async fn supervise(self: Arc<Self>) {
        let mut routing = self.routing.subscribe();
        let mut tasks = JoinSet::new();
        let mut running: BTreeMap<Address, AbortHandle> = BTreeMap::new();
        loop {
            let wanted: Vec<Address> = routing.borrow_and_update().addresses().cloned().collect();
            let mut previous = std::mem::take(&mut running);
            for address in wanted {
                let start = || tasks.spawn(self.monitor(&address).run());
                let task = previous.remove(&address).unwrap_or_else(start);
                running.insert(address, task);
            }
            for (address, task) in previous {
                // Only its monitor can close the connections in use if the node falls silent.
                if self.node(&address).is_some_and(|node| node.load() > 0) {
                    running.insert(address, task);
                    continue;
                }
                task.abort();
                self.nodes().remove(&address);
            }
            while tasks.try_join_next().is_some() {}
            routing.changed().await.expect("the cluster owns the sender");
        }
    }

    fn monitor(self: &Arc<Self>, address: &Address) -> Monitor {
        let (is_silent, silence) = watch::channel(false);
        let connector = Connector::new(&self.config, address);
        let silence = Silence(silence);
        let pool = connector.clone().pool(self.config.max_size, silence.clone());
        let probe_now = Arc::new(Notify::new());
        self.nodes().insert(address.clone(), Node { pool, silence, probe_now: probe_now.clone() });
        Monitor { cluster: self.clone(), address: address.clone(), connector, is_silent, probe_now }
    }
}

struct Monitor {
    cluster: Arc<Cluster>,
    address: Address,
    connector: Connector,
    is_silent: watch::Sender<bool>,
    probe_now: Arc<Notify>,
}

impl Monitor {
    async fn run(self) {
        let mut connection: Option<ClientWrapper> = None;
        loop {
            connection.take_if(|client| client.is_closed());
            // The password callback runs before the probe, so that its time is not the node's.
            let connector = match connection {
                Some(_) => Ok(Cow::Borrowed(&self.connector)),
                None => self.connector.with_password().await,
            };
            match connector {
                Ok(connector) => self.probe_and_record(&connector, &mut connection).await,
                Err(reason) => {
                    self.cluster
                        .routing
                        .send_modify(|all| all.lacks_password(&self.address, reason));
                }
            }
            sleep(MINIMUM_PAUSE).await;
            let rest = self.cluster.config.probe_interval.saturating_sub(MINIMUM_PAUSE);
            drop(timeout(rest, self.probe_now.notified()).await);
        }
    }

    async fn probe_and_record(
        &self,
        connector: &Connector,
        connection: &mut Option<ClientWrapper>,
    ) {
        let limit = connector.connect_timeout().max(self.cluster.config.silence_timeout * 2);
        let result = tokio::select! {
            result = timeout(limit, self.probe(connector, connection)) => result,
            never = self.watch_for_silence() => never,
        };
        match result {
            Ok(Ok(report)) => {
                self.is_silent.send_replace(false);
                self.cluster.routing.send_modify(|all| all.answered(&self.address, report));
            }
            Ok(Err(reason)) => self.cluster.failed(&self.address, reason),
            Err(_) => {
                *connection = None;
                self.cluster.failed(&self.address, format!("no answer within {limit:?}"));
            }
        }
    }

    /// Marks the node as unresponsive once `silence_timeout` has passed. Never returns, because
    /// returning would cancel the concurrent probe. That probe may still succeed: a login to a
    /// distant node can take longer than the timeout.
    async fn watch_for_silence<Never>(&self) -> Never {
        for _ in 0..SILENCE_STEPS {
            sleep(self.cluster.config.silence_timeout / SILENCE_STEPS).await;
        }
        self.cluster.routing.send_modify(|routing| routing.fell_silent(&self.address));
        self.is_silent.send_replace(true);
        std::future::pending().await
    }

    async fn probe(
        &self,
        connector: &Connector,
        connection: &mut Option<ClientWrapper>,
    ) -> Result<Report, String> {
        let failed = |error| describe(&error);
        let client = match connection.take() {
            Some(client) => connection.insert(client),
            None => connection.insert(self.connect(connector).await.map_err(failed)?),
        };
        let sent = Instant::now();
        client.check_connection().await.map_err(failed)?;
        let round_trip = sent.elapsed();
        let messages = client.simple_query(probe::QUERY).await.map_err(failed)?;
        Report::parse(&messages, round_trip).ok_or("the node is missing from sys.topology".into())
    }

    async fn connect(&self, connector: &Connector) -> Result<ClientWrapper, tokio_postgres::Error> {
        let (client, task) = connector.open(std::future::pending()).await?;
        let client = ClientWrapper::new(client, task);
        // Set the statement timeout to half of `silence_timeout`. A node that is waiting for a
        // quorum then answers the probe with an error before `silence_timeout` expires, so the pool
        // does not treat the node as unresponsive.
        let limit = (self.cluster.config.silence_timeout / 2).as_millis().clamp(1, 60_000);
        client.batch_execute(&format!("SET statement_timeout = {limit}")).await?;
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::PasswordCallback;
    use crate::probe::Role;
    use crate::routing::Access;

    fn listing(listed: Vec<Address>) -> Report {
        Report {
            global_id: "g".to_owned(),
            epoch: 1,
            cluster_id: "a".to_owned(),
            node_id: 1,
            role: Role::Primary,
            lag_seconds: None,
            region: String::new(),
            is_ready: true,
            is_read_only: false,
            listed,
            clusters: ["a".to_owned()].into(),
            round_trip: Duration::ZERO,
        }
    }

    #[tokio::test]
    async fn node_stays_in_use_while_the_password_callback_hangs() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let seed = Address::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        let mut config: Config = format!("postgresql://u@{seed}").parse().unwrap();
        config.silence_timeout = Duration::from_millis(4);
        config.probe_interval = MINIMUM_PAUSE;
        config.postgres.connect_timeout(Duration::from_millis(100));
        let (calls, mut called) = watch::channel(0);
        config.password_callback = Some(PasswordCallback::new(move || {
            calls.send_modify(|calls| *calls += 1);
            std::future::pending::<std::io::Result<String>>()
        }));
        let cluster = Cluster::new(config, vec![seed.clone()]);
        cluster.routing.send_modify(|all| all.answered(&seed, listing(Vec::new())));
        tokio::select! {
            () = cluster.clone().supervise() => panic!("the monitors have ended"),
            again = timeout(Duration::from_secs(30), called.wait_for(|calls| *calls > 1)) => {
                assert!(again.is_ok());
            }
        }
        assert_eq!(cluster.routing.borrow().choose(Access::Write), [&seed]);
        assert!(!*cluster.node(&seed).unwrap().silence.0.borrow());
    }

    #[tokio::test]
    async fn removed_node_is_watched_for_silence_while_it_is_in_use() {
        // Neither listener ever answers.
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [seed, removed] = listeners
            .each_ref()
            .map(|listener| Address::parse(&listener.local_addr().unwrap().to_string()).unwrap());
        let mut config: Config = format!("postgresql://u@{seed}?sslmode=disable").parse().unwrap();
        config.silence_timeout = Duration::from_millis(100);
        config.postgres.connect_timeout(Duration::from_secs(60));
        let cluster = Cluster::new(config, vec![seed.clone()]);
        let hear = |listed| cluster.routing.send_modify(|all| all.answered(&seed, listing(listed)));
        let check = async {
            hear(vec![removed.clone()]);
            while cluster.node(&removed).is_none() {
                tokio::task::yield_now().await;
            }
            let node = cluster.node(&removed).unwrap();
            let remove = async {
                hear(Vec::new());
                cluster.suspect(&removed, "it is shutting down".to_owned());
                assert!(cluster.routing.borrow().addresses().eq([&seed]));
                node.silence.clone().begins().await;
            };
            tokio::select! {
                biased;
                _ = node.pool.get() => panic!("the login has ended"),
                () = remove => {}
            }
            hear(Vec::new());
            while cluster.node(&removed).is_some() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = cluster.clone().supervise() => panic!("the monitors have ended"),
            checked = timeout(Duration::from_secs(30), check) => checked.unwrap(),
        }
    }
}
