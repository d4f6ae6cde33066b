//! Commands that change the cluster, over the HTTP listener of any node: what a node takes, what `quorate node` and
//! `quorate cluster` send, and how they follow what comes of it.
//!
//! ```text
//! POST /api/v1/cluster     Authorization: Bearer TOKEN     {"drain":{"node":3}}
//! ```
//!
//! The token is new at each start and is in `running.json`, which only the node's own user can read: whoever may give
//! commands may read the data directory.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::post;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::cluster_version::Versions;
use crate::data_directory::{self, Running};
use crate::exit::{Code, Exit};
use crate::http::StatusDocument;
use crate::orders::Way;
use crate::roster::{Command, NotChanged, Roster};
use crate::{http_client, status};

const PATH: &str = "/api/v1/cluster";
/// How long a node is asked that does not take a command.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between two looks at what has come of a command.
const FOLLOW: Duration = Duration::from_millis(100);

/// A token that nobody guesses.
pub fn new_token() -> String {
    uuid::Uuid::new_v4().simple().to_string() + &uuid::Uuid::new_v4().simple().to_string()
}

/// Commands about the cluster version.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpgradeCommand {
    Hold,
    Finalize,
}

struct Office {
    versions: Arc<Versions>,
    roster: Arc<Roster>,
    token: String,
}

/// The route that takes commands.
pub fn router(roster: Arc<Roster>, versions: Arc<Versions>, token: String) -> Router {
    Router::new().route(PATH, post(take)).with_state(Arc::new(Office { versions, roster, token }))
}

/// Compares in a time that does not tell how much was right.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    let differences = one.iter().zip(other).fold(0, |all, (one, other)| all | (one ^ other));
    one.len() == other.len() && differences == 0
}

/// Requires the command token.
pub fn authorize(headers: &HeaderMap, expected: &str) -> Result<(), (StatusCode, String)> {
    let value = headers.get(header::AUTHORIZATION).map(|value| value.as_bytes());
    let token = value.and_then(|value| value.strip_prefix(b"Bearer "));
    if token.is_some_and(|token| is_same(token, expected.as_bytes())) {
        return Ok(());
    }
    let reason = "the token of running.json in the node's data directory is needed";
    Err((StatusCode::UNAUTHORIZED, reason.to_owned()))
}

async fn take(
    State(office): State<Arc<Office>>,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, String) {
    if let Err(refusal) = authorize(&headers, &office.token) {
        return refusal;
    }
    let result = match (serde_json::from_str(&body), serde_json::from_str::<Command>(&body)) {
        (Ok(UpgradeCommand::Hold), _) => office.versions.hold(),
        (Ok(UpgradeCommand::Finalize), _) => office.versions.finalize().await,
        (_, Ok(command)) => office.roster.command(&command).await,
        (_, Err(error)) => return (StatusCode::BAD_REQUEST, format!("no such command: {error}")),
    };
    match result {
        Ok(said) => {
            tracing::warn!(command = body, said, "a command to the cluster");
            (StatusCode::OK, said)
        }
        Err(NotChanged::Refused(reason)) => (StatusCode::CONFLICT, reason),
        Err(NotChanged::NotNow(reason)) => (StatusCode::SERVICE_UNAVAILABLE, reason),
    }
}

async fn send(running: &Running, command: &impl Serialize) -> Result<String, Exit> {
    let reply = http_client::post(running, PATH, command).await?;
    let (code, answer) = (reply.status().as_u16(), reply.text().await?);
    match code {
        200 => Ok(answer),
        503 => Err(Exit::new(Code::NotReady, answer)),
        _ => Err(Exit::failure(answer)),
    }
}

/// What is left to be done; empty if nothing is.
fn remains(command: &Command, document: &StatusDocument) -> Vec<String> {
    match command {
        Command::Drain { node } => {
            let led = document.journals.iter().filter(|one| one.leader == Some((*node).into()));
            let led = led.count();
            let own = document.node_id == *node;
            let sessions = if own { document.sessions } else { 0 };
            let mut left = Vec::new();
            if led > 0 {
                left.push(format!("node {node} leads {led} journals"));
            }
            if sessions > 0 {
                left.push(format!("node {node} has {sessions} sessions"));
            }
            left
        }
        Command::Decommission { nodes, .. } | Command::Recover { lost: nodes } => nodes
            .iter()
            .filter_map(|node| {
                let number = u64::from(*node);
                let votes = document.journals.iter().filter(|one| one.voters.contains(&number));
                let keeps = document.journals.iter().filter(|one| one.learners.contains(&number));
                let (votes, keeps) = (votes.count(), keeps.count());
                let is_there = document.nodes.iter().any(|known| known.node_id == *node);
                (is_there || votes + keeps > 0).then(|| {
                    format!("node {node} votes in {votes} journals and only follows {keeps}")
                })
            })
            .collect(),
        Command::Undrain { .. } | Command::Set { .. } => Vec::new(),
    }
}

#[expect(clippy::print_stdout, reason = "what comes of the command is its output")]
fn say(line: &str) {
    println!("{line}");
}

pub async fn run_upgrade(way: &Way, command: UpgradeCommand) -> Result<(), Exit> {
    submit(&way.data_dir, &command, way.wait).await.map(drop)
}

/// Gives a command to the node of a data directory and prints its answer.
async fn submit(
    data_dir: &Path,
    command: &impl Serialize,
    wait: Duration,
) -> Result<Running, Exit> {
    let running = data_directory::running(data_dir).ok_or_else(|| {
        let message = format!("no node runs on {}: give --data-dir of one", data_dir.display());
        Exit::new(Code::NotReady, message)
    })?;
    let begun = Instant::now();
    // A command may be repeated: a node that cannot take it now, or whose answer got lost, is asked again.
    let said = loop {
        match send(&running, command).await {
            Ok(said) => break said,
            // It took itself out before it could answer.
            Err(_) if data_directory::has_left(data_dir) => break "it has left".to_owned(),
            Err(exit)
                if (exit.code == Code::NotReady || exit.message.is_empty())
                    && begun.elapsed() < wait.min(PATIENCE) =>
            {
                tokio::time::sleep(FOLLOW).await;
            }
            Err(exit) => return Err(exit),
        }
    };
    say(&said);
    Ok(running)
}

/// Submits a command and shows its progress until it is done, at most for `wait`.
pub async fn run(data_dir: &Path, command: &Command, wait: Duration) -> Result<(), Exit> {
    let begun = Instant::now();
    let running = submit(data_dir, command, wait).await?;
    let mut told = BTreeSet::new();
    loop {
        let left = match status::fetch(&running.http_addr).await {
            Ok(document) => remains(command, &document),
            // It was asked to take itself out.
            Err(_) if data_directory::has_left(data_dir) => Vec::new(),
            Err(exit) => vec![exit.message],
        };
        if left.is_empty() {
            say("done");
            return Ok(());
        }
        for line in &left {
            if told.insert(line.clone()) {
                say(line);
            }
        }
        if begun.elapsed() >= wait {
            let message = format!(
                "not done after {} s: {}. The cluster goes on with it; the command may be repeated",
                wait.as_secs(),
                left.join("; ")
            );
            return Err(Exit::new(Code::NotReady, message));
        }
        tokio::time::sleep(FOLLOW).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_long_differ_and_are_compared_whole() {
        let (one, other) = (new_token(), new_token());
        assert_eq!(one.len(), 64);
        assert!(is_same(one.as_bytes(), one.as_bytes()));
        for wrong in [&other[..], &one[..63], ""] {
            assert!(!is_same(one.as_bytes(), wrong.as_bytes()), "{wrong}");
        }
    }
}
