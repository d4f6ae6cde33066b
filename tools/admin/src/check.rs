//! `quorate check`: asks a running node to verify its data, and prints the results as they arrive.

mod output;

use std::time::Duration;

use check::{Event, Request};
use clap::Args;
use exit::{Code, Exit};
use reqwest::StatusCode;
use types::sqlstate;
use units::parse_duration;

use self::output::Output;
use crate::api::CHECK_PATH;
use crate::http_client;
use crate::node_options::NodeOptions;

/// Options of `quorate check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Exit codes: 0 no damage, 8 damage found, 1 check incomplete,
2 no such database or table, 4 node not running or not ready.")]
pub struct CheckOptions {
    #[command(flatten)]
    node: NodeOptions,
    /// Check only this database.
    #[arg(long, value_name = "NAME")]
    database: Option<String>,
    /// Check only this table and its partitions.
    #[arg(long, value_name = "[SCHEMA.]NAME")]
    table: Option<String>,
    /// Print the result as one JSON document.
    #[arg(long)]
    json: bool,
    /// Do not show progress.
    #[arg(short, long)]
    quiet: bool,
    /// Longest time to keep one snapshot open. A table that takes longer is checked across several
    /// snapshots by looking up every entry, which is slower.
    #[arg(long, default_value = "1h", value_parser = parse_duration, value_name = "TIME")]
    snapshot_age: Duration,
    /// First recreate schemas and roles that are gone but still referenced, as lost_schema_OID and
    /// lost_role_OID.
    #[arg(long, conflicts_with = "table")]
    restore_missing: bool,
    /// Also compare the rows of all nodes with each other.
    #[arg(long, conflicts_with_all = ["database", "table"])]
    replicas: bool,
}

pub async fn run(options: CheckOptions) -> Result<(), Exit> {
    let mut output = Output::new(&options);
    let CheckOptions { node, database, table, snapshot_age, restore_missing, replicas, .. } =
        options;
    let request = Request { database, table, snapshot_age, restore_missing, replicas };
    let result = follow(&node, &request, &mut output).await;
    output.finish(result)
}

/// Passes the node's events to the output. Fails unless the check ran to its end.
async fn follow(node: &NodeOptions, request: &Request, output: &mut Output) -> Result<(), Exit> {
    let mut reply = http_client::post(node.client()?, CHECK_PATH, request).await?;
    match reply.status() {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND => {
            return Err(Exit::failure("the node runs a version without quorate check: upgrade it"));
        }
        StatusCode::SERVICE_UNAVAILABLE => {
            return Err(Exit::new(Code::NotReady, reply.text().await?));
        }
        _ => return Err(Exit::failure(reply.text().await?)),
    }
    let mut buffer = Vec::new();
    while let Some(chunk) = reply.chunk().await? {
        buffer.extend_from_slice(&chunk);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let event: Event = serde_json::from_slice(buffer.drain(..=end).as_slice())
                .map_err(|error| Exit::failure(format!("unexpected response: {error}")))?;
            output.show(&event);
            if let Event::Failed { sqlstate, message, .. } = event {
                return Err(Exit::new(exit_code(&sqlstate), message));
            } else if let Event::Finished(totals) = event {
                if request.replicas && totals.replica_bytes.is_none() {
                    return Err(Exit::failure(
                        "the node runs a version without --replicas: upgrade it",
                    ));
                }
                return Ok(());
            }
        }
    }
    Err(Exit::failure("the node ended the check early; see its log"))
}

fn exit_code(state: &str) -> Code {
    match state {
        sqlstate::INVALID_CATALOG_NAME | sqlstate::UNDEFINED_TABLE => Code::Usage,
        sqlstate::CANNOT_CONNECT_NOW => Code::NotReady,
        sqlstate::DATA_CORRUPTED => Code::Corrupt,
        _ => Code::Failure,
    }
}
