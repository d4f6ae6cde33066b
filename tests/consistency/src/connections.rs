//! How the sessions of a test connect to its nodes.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tests::connect::Tls;
use tokio_postgres::{CancelToken, Client, Config, Error, NoTls};

use crate::authority::HOST;
use crate::concurrency::Mode;
use crate::session::{Connected, Connecting, Connector, Driver, NO_ANSWER, Session};
use crate::timeline::Log;

const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Each client's cancel token, with which its running statement can be cancelled.
pub type CancelTokens = Rc<RefCell<Vec<Option<CancelToken>>>>;

/// The SQL address of a node, and the TLS configuration if it needs one.
#[derive(Clone)]
pub struct SqlTarget {
    pub address: SocketAddr,
    pub tls: Option<Tls>,
}

struct Nodes {
    targets: Vec<SqlTarget>,
    slot: usize,
    tokens: CancelTokens,
}

impl Connector for Nodes {
    fn connect(&self, turn: usize, mode: Mode) -> Connecting<'_> {
        Box::pin(async move {
            let node = &self.targets[turn % self.targets.len()];
            let connected = tokio::time::timeout(CONNECT_LIMIT, connect(node, mode)).await;
            let (client, driver) =
                connected.map_err(|_| NO_ANSWER)?.map_err(|error| error.to_string())?;
            self.tokens.borrow_mut()[self.slot] = Some(client.cancel_token());
            Ok(Connected { client, driver, is_read_only: false, canceller: None })
        })
    }

    /// Quorate promises that every other error means an abort, and the tests hold it to that.
    fn is_abort(&self, sqlstate: &str) -> bool {
        !sqlstate.starts_with("08") && sqlstate != "40003"
    }
}

/// A session that uses `targets` in turn, and keeps its cancel token in `tokens[slot]`.
pub fn new_session(
    slot: usize,
    targets: Vec<SqlTarget>,
    tokens: CancelTokens,
    log: Log,
    until: Instant,
) -> Session {
    let sessions = tokens.borrow().len();
    Session::new(slot, sessions, Box::new(Nodes { targets, slot, tokens }), log, until)
}

pub(crate) async fn connect(node: &SqlTarget, mode: Mode) -> Result<(Client, Driver), Error> {
    let mut config = Config::new();
    config.host(HOST).hostaddr(node.address.ip()).port(node.address.port());
    config.user("admin").dbname("postgres");
    if mode == Mode::Locking {
        // Workloads lock rows in any order, so deadlocks are frequent and must end quickly.
        config.options("-c quorate.concurrency=locking -c deadlock_timeout=50ms");
    }
    if let Some(tls) = &node.tls {
        let (client, connection) = config.connect(tls.clone()).await?;
        return Ok((client, Driver::spawn(connection, drop)));
    }
    let (client, connection) = config.connect(NoTls).await?;
    Ok((client, Driver::spawn(connection, drop)))
}

/// Why a node did not acknowledge a statement.
pub struct RequestError {
    pub sqlstate: Option<String>,
    pub message: String,
}

/// Connects and executes `sql`. Blocks, so it must not be called from async code.
pub fn execute_once(node: &SqlTarget, sql: &str, limit: Duration) -> Result<(), RequestError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime can be made");
    let work = async { connect(node, Mode::Optimistic).await?.0.batch_execute(sql).await };
    let Ok(answer) = runtime.block_on(async { tokio::time::timeout(limit, work).await }) else {
        return Err(RequestError { sqlstate: None, message: format!("no answer in {limit:?}") });
    };
    answer.map_err(|error| match error.as_db_error() {
        Some(error) => {
            let code = error.code().code();
            RequestError { sqlstate: Some(code.to_owned()), message: format!("{code} {error}") }
        }
        None => RequestError { sqlstate: None, message: format!("{error:?}") },
    })
}

/// Makes a node attempt a write, and ignores the outcome.
pub fn force_write(node: &SqlTarget) {
    const WRITE: &str = "create table if not exists written (); insert into written default values";
    // Ignore the result, because the node may be about to exit.
    let _ = execute_once(node, WRITE, CONNECT_LIMIT * 2);
}
