//! `quorate support-bundle`: writes the reports of all nodes into one archive.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use archive::WallTime;
use clap::Args;
use exit::{Code, Exit};
use flate2::Compression;
use flate2::write::GzEncoder;
use reqwest::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::api::SUPPORT_PATH;
use crate::api::support::NodeReport;
use crate::backup::print_line;
use crate::http_client::{self, Reply};
use crate::node_options::NodeOptions;

/// The longest silence of the response. The node gives up on a peer sooner.
const SILENCE: Duration = Duration::from_secs(60);
const MAXIMUM_REPORT_BYTES: usize = 64 << 20;
const FOLDER: &str = "quorate-support";

#[derive(Debug, Args)]
pub struct SupportBundleOptions {
    /// The archive to write; it must not exist [default: quorate-support-TIME.tar.gz].
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    node: NodeOptions,
}

/// Succeeds even if nodes are missing from the archive: that is when a bundle is needed most.
pub async fn run(options: SupportBundleOptions) -> Result<(), Exit> {
    let now = WallTime::now();
    let path = options.file.unwrap_or_else(|| {
        let time = now.to_string().replace(['-', ':'], "");
        format!("{FOLDER}-{}Z.tar.gz", time.split('.').next().unwrap_or_default()).into()
    });
    let unwritable = |error: std::io::Error| {
        Exit::failure(format!("could not write {}: {error}", path.display()))
    };
    if path.exists() {
        return Err(unwritable(std::io::ErrorKind::AlreadyExists.into()));
    }
    // Only its owner can read this file, and it gets its name when it is complete.
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new("")))
        .map_err(unwritable)?;
    let mut lines = request(&options.node).await?;
    let nodes: BTreeSet<u32> = lines.next().await?;
    let (mut bundle, mut awaited) = (Bundle::new(now), nodes.clone());
    while !awaited.is_empty() {
        match lines.next::<NodeReport>().await {
            Ok(report) if awaited.remove(&report.node_id) => bundle.add_node(report),
            Ok(_) => return Err(Exit::failure("unexpected response: a report of an unknown node")),
            Err(exit) => {
                for node_id in std::mem::take(&mut awaited) {
                    let problem = Some(exit.message.clone());
                    bundle.add_node(NodeReport { node_id, problem, ..NodeReport::default() });
                }
            }
        }
    }
    for (node, problem) in &bundle.problems {
        print_line(&format!("node {node} is incomplete: {problem}"));
    }
    let complete = nodes.len() - bundle.problems.len();
    file.write_all(&bundle.finish(&nodes)).map_err(unwritable)?;
    file.persist_noclobber(&path).map_err(|error| unwritable(error.error))?;
    print_line(&format!("wrote {} with {complete} of {} nodes", path.display(), nodes.len()));
    Ok(())
}

async fn request(node: &NodeOptions) -> Result<Lines, Exit> {
    let reply = http_client::post(node.client()?, SUPPORT_PATH, &()).await?;
    match reply.status() {
        StatusCode::OK => Ok(Lines { reply, received: Vec::new() }),
        StatusCode::NOT_FOUND => {
            Err(Exit::failure("the node runs a version without this command: upgrade it"))
        }
        StatusCode::SERVICE_UNAVAILABLE => Err(Exit::new(Code::NotReady, reply.text().await?)),
        _ => Err(Exit::failure(reply.text().await?)),
    }
}

struct Lines {
    reply: Reply,
    received: Vec<u8>,
}

impl Lines {
    async fn next<T: DeserializeOwned>(&mut self) -> Result<T, Exit> {
        let mut searched = 0;
        while searched <= MAXIMUM_REPORT_BYTES {
            if let Some(at) = self.received[searched..].iter().position(|byte| *byte == b'\n') {
                return serde_json::from_slice(self.received.drain(..=searched + at).as_slice())
                    .map_err(|error| Exit::failure(format!("unexpected response: {error}")));
            }
            searched = self.received.len();
            let chunk = tokio::time::timeout(SILENCE, self.reply.chunk()).await;
            let Some(chunk) = chunk.unwrap_or(Ok(None))? else {
                let message = "the node that collects the reports has stopped answering";
                return Err(Exit::new(Code::NotReady, message));
            };
            self.received.extend_from_slice(&chunk);
        }
        Err(Exit::failure("unexpected response: a report is too long"))
    }
}

struct Bundle {
    archive: tar::Builder<Vec<u8>>,
    created: WallTime,
    problems: Vec<(u32, String)>,
}

impl Bundle {
    fn new(created: WallTime) -> Bundle {
        Bundle { archive: tar::Builder::new(Vec::new()), created, problems: Vec::new() }
    }

    fn add_file(&mut self, name: &str, text: &str) {
        let mut header = tar::Header::new_ustar();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(self.created.nanos() / 1_000_000_000);
        let added =
            self.archive.append_data(&mut header, format!("{FOLDER}/{name}"), text.as_bytes());
        added.expect("a short relative path, written to memory");
    }

    fn add_node(&mut self, report: NodeReport) {
        let NodeReport { node_id, status, options, events, metrics, log, problem } = report;
        for (name, text) in [
            ("status.json", status.map(|status| format!("{status:#}\n"))),
            ("options.toml", options),
            ("events.jsonl", events),
            ("metrics.txt", metrics),
            ("log.jsonl", log),
        ] {
            if let Some(text) = text {
                self.add_file(&format!("node-{node_id}/{name}"), &text);
            }
        }
        self.problems.extend(problem.map(|problem| (node_id, problem)));
    }

    /// Adds the summary, and returns the compressed archive.
    fn finish(mut self, nodes: &BTreeSet<u32>) -> Vec<u8> {
        let problems =
            self.problems.iter().map(|(id, why)| json!({ "node_id": id, "problem": why }));
        let summary = json!({
            "created": self.created,
            "version": env!("CARGO_PKG_VERSION"),
            "nodes": nodes,
            "incomplete": Vec::from_iter(problems),
        });
        self.add_file("summary.json", &format!("{summary:#}\n"));
        let plain = self.archive.into_inner().expect("written to memory");
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&plain).and_then(|()| encoder.finish()).expect("written to memory")
    }
}
