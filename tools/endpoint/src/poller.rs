//! Polls every known node for its topology, feeds the router and publishes the routes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use reqwest::StatusCode;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use topology::Topology;

use crate::acknowledgement::Acknowledgement;
use crate::config::Config;
use crate::error::Error;
use crate::router::Router;
use crate::routes::Routes;

const INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(2);
const MAXIMUM_DOCUMENT_BYTES: usize = 1 << 20;
/// The maximum number of poll results that are applied before the routes are computed again.
const BATCH: usize = 256;

#[derive(Debug, thiserror::Error)]
enum PollError {
    #[error("no answer within {TIMEOUT:?}")]
    TimedOut,
    #[error(transparent)]
    Connect(direct_http::Error),
    #[error("{0}; is this the node's --http-addr?")]
    Http(direct_http::Error),
    #[error("GET {} returned {}", topology::PATH, .0)]
    Status(StatusCode),
    #[error("invalid topology document: {0}")]
    Document(serde_json::Error),
}

impl From<reqwest::Error> for PollError {
    fn from(error: reqwest::Error) -> PollError {
        match error.is_connect() {
            true => PollError::Connect(error.into()),
            false => PollError::Http(error.into()),
        }
    }
}

/// A persistent HTTP connection to one node.
struct NodeClient {
    address: String,
    client: reqwest::Client,
    acknowledgement: Option<Acknowledgement>,
}

impl NodeClient {
    fn new(address: &str, acknowledgement: Option<Acknowledgement>) -> NodeClient {
        NodeClient {
            address: address.to_owned(),
            client: direct_http::builder(None).build().expect("the settings are valid"),
            acknowledgement,
        }
    }

    async fn poll(&self) -> Result<Topology, PollError> {
        tokio::time::timeout(TIMEOUT, self.fetch()).await.unwrap_or(Err(PollError::TimedOut))
    }

    async fn fetch(&self) -> Result<Topology, PollError> {
        let url = format!("http://{}{}", self.address, topology::PATH);
        let mut request = self.client.get(url).header(topology::CLIENT_HEADER, "endpoint");
        if let Some(acknowledgement) = &self.acknowledgement {
            request = request.header(topology::ENDPOINT_HEADER, acknowledgement.header());
        }
        let response = request.send().await?;
        if response.status() != StatusCode::OK {
            return Err(PollError::Status(response.status()));
        }
        let body = direct_http::read_body(response, MAXIMUM_DOCUMENT_BYTES).await;
        serde_json::from_slice(&body.map_err(PollError::Http)?).map_err(PollError::Document)
    }
}

type Polled = (String, Result<Topology, PollError>);

pub(crate) struct Poller {
    router: Router,
    routes: watch::Sender<Arc<Routes>>,
    problems: Problems,
}

impl Poller {
    /// Waits until one of the configured seed nodes answers, and publishes the first routes.
    /// Returns the poller, and the id of the global database (a primary and its standbys) that the
    /// seeds belong to.
    pub(crate) async fn bootstrap(
        config: &Config,
        routes: watch::Sender<Arc<Routes>>,
    ) -> Result<(Poller, String), Error> {
        let mut problems = Problems::default();
        let (global_id, polled) = loop {
            let polled = poll_once(config.seeds.iter()).await;
            if let Some(global_id) = common_global_id(&polled)? {
                break (global_id, polled);
            }
            for (address, result) in polled {
                problems.record(address, result.err().map(|error| error.to_string()));
            }
            tokio::time::sleep(INTERVAL).await;
        };
        let router = Router::new(global_id.clone(), &config.seeds, config.preferences.clone());
        let mut poller = Poller { router, routes, problems };
        poller.apply(polled);
        // Poll the newly discovered nodes once before publishing routes. If all seed nodes belong
        // to a former primary, only the discovered nodes can report the new primary.
        let discovered = poller.router.addresses().filter(|one| !config.seeds.contains(one));
        let polled = poll_once(discovered).await;
        poller.apply(polled);
        poller.publish();
        Ok((poller, global_id))
    }

    pub(crate) async fn run(mut self) {
        let (sender, mut receiver) = mpsc::channel(BATCH);
        let mut tasks = JoinSet::new();
        let acknowledgement = Acknowledgement::new(self.routes.subscribe());
        let client = |address: &str| NodeClient::new(address, Some(acknowledgement.clone()));
        let mut running: HashMap<String, AbortHandle> = HashMap::new();
        loop {
            let mut previous = std::mem::take(&mut running);
            for address in self.router.addresses() {
                let start = || tasks.spawn(poll_forever(client(address), sender.clone()));
                running.insert(address.clone(), previous.remove(address).unwrap_or_else(start));
            }
            for (address, task) in previous {
                task.abort();
                self.problems.0.remove(&address);
            }
            while tasks.try_join_next().is_some() {}
            let mut polled = Vec::new();
            receiver.recv_many(&mut polled, BATCH).await;
            self.apply(polled);
            self.publish();
        }
    }

    fn apply(&mut self, polled: Vec<Polled>) {
        let now = Instant::now();
        for (address, result) in polled {
            let problem = match result {
                Ok(topology) => {
                    let rejected = self.router.answered(now, &address, &topology).err();
                    rejected.map(|rejected| rejected.to_string())
                }
                Err(error) => {
                    self.router.failed(now, &address);
                    Some(error.to_string())
                }
            };
            self.problems.record(address, problem);
        }
    }

    fn publish(&self) {
        let routes = self.router.routes();
        if **self.routes.borrow() != routes {
            self.routes.send_replace(Arc::new(routes));
        }
    }
}

/// The current error of each polled address. It is remembered so that each error is logged only
/// once.
#[derive(Default)]
struct Problems(HashMap<String, String>);

impl Problems {
    fn record(&mut self, address: String, problem: Option<String>) {
        match problem {
            Some(problem) if self.0.get(&address) == Some(&problem) => {}
            Some(problem) => {
                tracing::warn!(address, "skipping a node: {problem}");
                self.0.insert(address, problem);
            }
            None if self.0.remove(&address).is_some() => {
                tracing::info!(address, "the node answers again");
            }
            None => {}
        }
    }
}

async fn poll_once(addresses: impl Iterator<Item = &String>) -> Vec<Polled> {
    let poll = |address: String| async move {
        let result = NodeClient::new(&address, None).poll().await;
        (address, result)
    };
    futures::future::join_all(addresses.cloned().map(poll)).await
}

async fn poll_forever(client: NodeClient, results: mpsc::Sender<Polled>) {
    loop {
        let result = client.poll().await;
        if results.send((client.address.clone(), result)).await.is_err() {
            return;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns the id of the global database (a primary and its standbys), as the seed nodes report it.
/// Fails if the seed nodes disagree. Returns `None` if none of them answered.
fn common_global_id(polled: &[Polled]) -> Result<Option<String>, Error> {
    let mut ids =
        polled.iter().filter_map(|(seed, result)| Some((seed, &result.as_ref().ok()?.global_id)));
    let Some((first_seed, first_id)) = ids.next() else { return Ok(None) };
    match ids.find(|(_, id)| *id != first_id) {
        None => Ok(Some(first_id.clone())),
        Some((second_seed, second_id)) => Err(Error::MixedSeeds {
            first_seed: first_seed.clone(),
            first_id: first_id.clone(),
            second_seed: second_seed.clone(),
            second_id: second_id.clone(),
        }),
    }
}
