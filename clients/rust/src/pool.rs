//! The pool: hands out connections to writers and readers.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use deadpool_postgres::PoolError;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::borrowed::BorrowedConnections;
use crate::config::Config;
use crate::connector::{self, Address, GetError};
use crate::error::{Error, describe};
use crate::monitor::{Cluster, Node};
use crate::probe;
use crate::routing::{Access, Startup};
use crate::transaction::{FIRST_OVERLOAD_BACKOFF, pause_for_overload};

/// The pauses after failures of the password callback double from the first to the maximum.
const FIRST_PASSWORD_PAUSE: Duration = Duration::from_millis(20);
const MAXIMUM_PASSWORD_PAUSE: Duration = Duration::from_secs(1);

/// A pooled connection. It dereferences to [`tokio_postgres::Client`], and returns to the pool when
/// dropped. If a transaction is still open then, it is rolled back before the connection is used
/// again.
pub type Connection = deadpool_postgres::Client;

/// A pool of connections to all nodes of a primary cluster and its standbys. Clones of the pool
/// share the connections, which close when the last clone is dropped.
#[derive(Clone)]
pub struct Pool {
    cluster: Arc<Cluster>,
    round_robin: Arc<AtomicUsize>,
    borrowed: Arc<BorrowedConnections>,
    _monitors: Arc<JoinSet<()>>,
}

impl Pool {
    /// Creates a pool, and probes the configured hosts and the nodes that they list. Fails if no
    /// configured host accepts the login.
    pub async fn connect(config: Config) -> Result<Pool, Error> {
        let seeds = config.validate()?;
        let cluster = Cluster::new(config, seeds);
        let mut monitors = JoinSet::new();
        monitors.spawn(cluster.clone().supervise());
        let mut routing = cluster.routing.subscribe();
        let probed = routing.wait_for(|routing| routing.startup() != Startup::Probing);
        drop(timeout(cluster.config.timeout, probed).await);
        let (startup, nodes) = {
            let routing = routing.borrow();
            (routing.startup(), routing.describe())
        };
        match startup {
            Startup::Ready => {
                // Start the round-robin counter at a random value. Otherwise short-lived processes
                // would all choose the same node.
                let round_robin = Arc::new(AtomicUsize::new(rand::random::<u16>().into()));
                Ok(Pool {
                    cluster,
                    round_robin,
                    borrowed: Arc::default(),
                    _monitors: Arc::new(monitors),
                })
            }
            Startup::Probing | Startup::Failed => Err(Error::Unavailable(nodes)),
            Startup::MixedSeeds => {
                Err(Error::Config(format!("the seeds belong to different databases: {nodes}")))
            }
        }
    }

    /// Returns a connection to a nearby node of the primary cluster. Statements on it are not
    /// retried.
    pub async fn writer(&self) -> Result<Connection, Error> {
        let (_, connection) = self.acquire(Access::Write, self.config().timeout).await?;
        Ok(self.borrowed.record(connection))
    }

    /// Returns a connection for reading: to a nearby reader address, or else to a writer. A standby
    /// counts as a reader only with [`Config::max_lag`]. Statements on it are not retried.
    pub async fn reader(&self) -> Result<Connection, Error> {
        let (_, connection) = self.acquire(Access::Read, self.config().timeout).await?;
        Ok(self.borrowed.record(connection))
    }

    pub(crate) fn config(&self) -> &Config {
        &self.cluster.config
    }

    pub(crate) fn suspect(&self, address: &Address, error: &tokio_postgres::Error) {
        self.cluster.suspect(address, describe(error));
    }

    pub(crate) async fn acquire(
        &self,
        access: Access,
        limit: Duration,
    ) -> Result<(Address, Connection), Error> {
        let mut password_failure = None;
        let waited = timeout(limit, self.wait_for_connection(access, &mut password_failure)).await;
        waited.unwrap_or_else(|_| {
            let routing = self.cluster.routing.borrow();
            let cause = match routing.choose(access).is_empty() {
                true => "no suitable node",
                false => "no free connection",
            };
            let password = password_failure.map_or_else(String::new, |reason| reason + "; ");
            let nodes = routing.describe();
            Err(Error::Unavailable(format!("{cause} within {limit:?}; {password}{nodes}")))
        })
    }

    async fn wait_for_connection(
        &self,
        access: Access,
        password_failure: &mut Option<String>,
    ) -> Result<(Address, Connection), Error> {
        let mut password_pause = FIRST_PASSWORD_PAUSE;
        let mut overload_backoff = FIRST_OVERLOAD_BACKOFF;
        let mut routing = self.cluster.routing.subscribe();
        loop {
            routing.mark_unchanged();
            let Some((address, node)) = self.choose(access) else {
                routing.changed().await.expect("the cluster owns the sender");
                continue;
            };
            let pooled = tokio::select! {
                pooled = connector::get(&node.pool) => pooled,
                () = node.silence.clone().begins() => continue,
            };
            match pooled {
                Ok(connection) => {
                    let Some(connection) = self.borrowed.reset(connection).await else { continue };
                    match self.check_current(access, &connection).await {
                        Ok(()) => return Ok((address, connection)),
                        Err(reason) => {
                            drop(Connection::take(connection));
                            self.cluster.suspect(&address, reason);
                        }
                    }
                }
                // The node is not at fault. The callback may recover, or a connection become free.
                Err(GetError::Password(reason)) => {
                    *password_failure = Some(reason);
                    sleep(password_pause).await;
                    password_pause = MAXIMUM_PASSWORD_PAUSE.min(password_pause * 2);
                }
                Err(GetError::Pool(PoolError::Backend(error))) if is_login_refused(&error) => {
                    return Err(error.into());
                }
                Err(GetError::Pool(PoolError::Backend(error))) => {
                    self.suspect(&address, &error);
                    if error.code().is_some_and(|code| code.code() == "53300") {
                        pause_for_overload(&mut overload_backoff).await;
                    }
                }
                Err(GetError::Pool(error)) => self.cluster.suspect(&address, error.to_string()),
            }
        }
    }

    /// A former primary refuses writes, but answers reads. So a read that must be current first
    /// asks whether the primary has changed since the last probe.
    async fn check_current(&self, access: Access, connection: &Connection) -> Result<(), String> {
        if access == Access::Write || self.config().max_lag.is_some() {
            return Ok(());
        }
        let answer = connection.simple_query(probe::ROLE_QUERY).await;
        let messages = answer.map_err(|error| describe(&error))?;
        match probe::rows(&messages).next().and_then(|row| row.get(0)) {
            Some("primary") => Ok(()),
            Some(_) | None => Err("it is no longer part of the primary".to_owned()),
        }
    }

    /// Returns the node with the fewest connections that are in use or waited for. Ties are broken
    /// round-robin.
    fn choose(&self, access: Access) -> Option<(Address, Node)> {
        let addresses: Vec<Address> =
            self.cluster.routing.borrow().choose(access).into_iter().cloned().collect();
        let first =
            self.round_robin.fetch_add(1, Ordering::Relaxed).checked_rem(addresses.len())?;
        let rotated = addresses[first..].iter().chain(&addresses[..first]);
        let nodes =
            rotated.filter_map(|address| Some((address.clone(), self.cluster.node(address)?)));
        nodes.min_by_key(|(_, node)| node.load())
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Pool").field(&self.cluster.routing.borrow().describe()).finish()
    }
}

/// Whether the login failed because of wrong credentials, a missing database or a missing
/// privilege. Every node would return the same error.
fn is_login_refused(error: &tokio_postgres::Error) -> bool {
    error.code().is_some_and(|code| matches!(code.code().get(..2), Some("28" | "3D" | "42")))
}
