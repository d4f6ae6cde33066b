//! `quorate node compact`: makes a running node free the space of its garbage now.

use exit::{Code, Exit, println};
use reqwest::StatusCode;

use crate::api::{COMPACTION_PATH, CompactionOutcome};
use crate::http_client;
use crate::node_options::NodeOptions;

/// Returns when the node has finished.
pub async fn run(node: &NodeOptions) -> Result<(), Exit> {
    let mut reply = http_client::post(node.client()?, COMPACTION_PATH, &()).await?;
    match reply.status() {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND => {
            return Err(Exit::failure("the node runs a version without this command: upgrade it"));
        }
        StatusCode::SERVICE_UNAVAILABLE => {
            return Err(Exit::new(Code::NotReady, reply.text().await?));
        }
        _ => return Err(Exit::failure(reply.text().await?)),
    }
    let mut body = Vec::new();
    while let Some(chunk) = reply.chunk().await? {
        body.extend_from_slice(&chunk);
    }
    match serde_json::from_slice(&body) {
        Ok(CompactionOutcome::Finished { bytes_before, bytes_after }) => {
            let [before, after] =
                [bytes_before, bytes_after].map(|it| it as f64 / f64::from(1 << 20));
            println!("compacted storage from {before:.1} MiB to {after:.1} MiB");
            Ok(())
        }
        Ok(CompactionOutcome::DiskFull { reason }) => Err(Exit::new(Code::DiskFull, reason)),
        Ok(CompactionOutcome::Corrupt { reason }) => Err(Exit::new(Code::Corrupt, reason)),
        Ok(CompactionOutcome::Failed { reason }) => Err(Exit::failure(reason)),
        Err(_) => Err(Exit::failure("the node ended the compaction early; see its log")),
    }
}
