//! Connections to the servers under test, which are opened as the shell opens its own.

use std::time::Duration;

use exit::Exit;
use shell::connection::{self, ConnectOptions};
use tokio_postgres::Client;

use crate::concurrency::Mode;
use crate::session::{Connected, Connecting, Connector, NO_ANSWER, describe, rows};
use crate::usage;

const QUERY_TIMEOUT: Duration = Duration::from_secs(15);

/// What a server says about itself before the run.
pub struct Server {
    /// Its region, if it has one, and its address. Never contains a password.
    pub label: String,
    pub version: String,
    /// Whether the URL names only a standby.
    pub is_read_only: bool,
    /// A publication that new tables would join.
    pub publication: Option<String>,
}

pub async fn survey(target: &ConnectOptions) -> Result<Server, Exit> {
    let session = connection::open(target, 0, drop).await;
    let session = session.map_err(|error| usage(error.to_string()))?;
    let (client, address) = (&session.client, &session.address);
    let has_one_host = target.libpq_parameters().is_ok_and(|given| !given["host"].contains(','));
    let asking = async {
        let version = value(client, "select version()").await?;
        let is_read_only = is_read_only(client).await? && has_one_host;
        let publication =
            value(client, "select pubname from pg_publication where puballtables").await;
        let mut label = address.clone();
        if !has_one_host {
            label += " and others";
        } else if version.contains("Quorate")
            && let Some(region) =
                value(client, "select region from sys.topology where is_self").await
            && !region.is_empty()
        {
            label = format!("{region} ({address})");
        }
        if is_read_only {
            label += ", read-only";
        }
        Some(Server { label, version, is_read_only, publication })
    };
    let server = tokio::time::timeout(QUERY_TIMEOUT, asking).await.ok().flatten();
    server.ok_or_else(|| usage(format!("the server at {address} does not answer queries")))
}

async fn value(client: &Client, sql: &str) -> Option<String> {
    rows(client, sql).await.ok()?.pop()?.pop()?
}

async fn is_read_only(client: &Client) -> Option<bool> {
    Some(value(client, "show transaction_read_only").await? == "on")
}

/// The URLs of one session.
pub struct Urls {
    pub targets: Vec<ConnectOptions>,
    /// Whether to pass over standbys.
    pub needs_primary: bool,
    /// Whether the session's mode replaces the server's `quorate.concurrency`.
    pub sets_mode: bool,
}

impl Urls {
    /// Sets up a new connection. Returns whether it is read-only.
    async fn prepare(&self, client: &Client, mode: Mode) -> Result<bool, String> {
        // Workloads lock rows in any order, so deadlocks are frequent. A role that may not
        // shorten the wait gets an error here, and only commits less.
        let _ = client.batch_execute("set deadlock_timeout = '20ms'").await;
        if self.sets_mode {
            let set = match mode {
                Mode::Optimistic => "set quorate.concurrency = optimistic",
                Mode::Locking => "set quorate.concurrency = locking",
            };
            client.batch_execute(set).await.map_err(|error| describe(&error))?;
        }
        match is_read_only(client).await {
            Some(true) if self.needs_primary => Err("the server is read-only".to_owned()),
            Some(is_read_only) => Ok(is_read_only),
            None => Err(NO_ANSWER.to_owned()),
        }
    }
}

impl Connector for Urls {
    fn connect(&self, turn: usize, mode: Mode) -> Connecting<'_> {
        Box::pin(async move {
            let count = self.targets.len();
            let opened = connection::open(&self.targets[turn % count], turn / count, drop).await;
            let session = opened.map_err(|error| error.to_string())?;
            let preparing =
                tokio::time::timeout(QUERY_TIMEOUT, self.prepare(&session.client, mode));
            let is_read_only = preparing.await.map_err(|_| NO_ANSWER)??;
            let canceller = Some(session.canceller());
            Ok(Connected {
                client: session.client,
                driver: session.driver,
                is_read_only,
                canceller,
            })
        })
    }

    /// Any other error may follow a commit. For example, PostgreSQL can send 57P01 while it shuts
    /// down, and a proxy sends what it likes.
    fn is_abort(&self, sqlstate: &str) -> bool {
        matches!(sqlstate, "40001" | "40P01" | "55P03" | "25006")
            || sqlstate.starts_with("23")
            || sqlstate.starts_with("42")
    }
}
