//! The node's side of `quorate backup` and `quorate cluster set --archive`: `POST /api/v1/backup`, with the command token.
//!
//! The headers are sent at once and the JSON result when it is ready, because a digest reads the whole database.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;

use archive::service::{BackupService, IfUnavailable, SettingsChange, blocking};
use archive::verify::Digest;
use archive::{Archive, Location, PinKind, Summary, Target};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{NodeStatus, Phase, admin};
use crate::exit::Exit;

pub const PATH: &str = "/api/v1/backup";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Answered with the new status.
    Configure(SettingsChange),
    /// Answered with a [`ClusterDigest`].
    Digest,
    /// Answered with the path of the archive's key file on this node, or null.
    KeyFile,
    /// Answered when everything up to now can be restored.
    Flush,
    /// Answered with a [`Summary`].
    Run(Operation),
}

/// The cluster's row digest at one timestamp, which a restore of its archive must match.
#[derive(Serialize, Deserialize)]
pub struct ClusterDigest {
    pub archive: Location,
    pub key_file: Option<PathBuf>,
    pub at: Timestamp,
    pub digest: Digest,
}

/// An operation on named snapshots. It runs in a node, or in the command's process with
/// `--archive`.
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    List,
    Create { name: String },
    Delete { name: String, force: bool },
}

impl Operation {
    /// Creates a snapshot at `now`, or without it at the latest restorable time.
    pub fn run(&self, archive: &Archive, now: Option<Timestamp>) -> archive::Result<Summary> {
        match self {
            Operation::List => {}
            Operation::Create { name } => {
                let at = now.map_or_else(|| archive.manifest().resolve(&Target::Latest), Ok)?;
                archive.create_snapshot(name, at)?;
            }
            Operation::Delete { name, force } => {
                if archive.pin_kind(name)? == PinKind::Clone && !force {
                    return Err(archive::Error::Invalid(format!(
                        "\"{name}\" holds the rows of a clone, which cannot start without it; use --force to delete it"
                    )));
                }
                archive.unpin(name)?;
            }
        }
        Ok(Summary::of(archive))
    }
}

pub fn router(status: Arc<NodeStatus>, token: String) -> Router {
    Router::new().route(PATH, post(accept)).with_state((status, token))
}

async fn accept(
    State((status, token)): State<(Arc<NodeStatus>, String)>,
    headers: HeaderMap,
    body: String,
) -> Result<Body, (StatusCode, String)> {
    admin::authorize(&headers, &token)?;
    let request = serde_json::from_str(&body)
        .map_err(|error| (StatusCode::BAD_REQUEST, format!("invalid request: {error}")))?;
    if status.phase() == Phase::Starting {
        return Err((StatusCode::SERVICE_UNAVAILABLE, "the node is starting".to_owned()));
    }
    Ok(Body::from_stream(futures::stream::once(async move {
        let result = answer(&status.backup, request).await.map_err(Exit::from);
        Ok::<_, Infallible>(json!(result).to_string())
    })))
}

async fn answer(service: &BackupService, request: Request) -> archive::Result<Value> {
    match request {
        Request::Configure(change) => {
            service.configure(&change, IfUnavailable::Fail).await?;
            service.wait_started().await;
            tracing::warn!(backup = %service.status(), "backup settings changed");
            Ok(json!(service.status()))
        }
        Request::Digest => {
            let ((archive, key_file), (at, digest)) = (service.access()?, service.digest().await?);
            Ok(json!(ClusterDigest { archive, key_file, at, digest }))
        }
        Request::KeyFile => Ok(json!(service.access()?.1)),
        Request::Flush => Ok(json!(service.flush().await?)),
        Request::Run(operation) => {
            let now = match operation {
                Operation::Create { .. } => Some(service.flush().await?),
                Operation::List | Operation::Delete { .. } => None,
            };
            let (archive, is_change) = (service.archive().await?, operation != Operation::List);
            let summary = blocking(move || operation.run(&archive, now)).await?;
            if is_change {
                // Best effort, so that `sys.backups` shows the change when the command returns.
                let _ = service.flush().await;
            }
            Ok(json!(summary))
        }
    }
}
