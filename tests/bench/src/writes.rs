//! `cargo xtask bench writes`: starts the servers that `python/writes.py` compares. That program describes
//! the method.
//!
//! The servers have no TLS, and each has 128 MiB of cache.

use std::path::PathBuf;

use clap::Args;
use launch::workspace::{self, step};

use crate::disk::temporary_folder;
use crate::replicas;
use crate::scripts::python;
use crate::servers::{Binaries, PostgresServer, QuorateServer, postgres_16};

/// Old versions expire at once, so that their removal is counted. The election timeout suits a busy machine.
const QUORATE_OPTIONS: [&str; 4] =
    ["--cache=64MiB", "--row-cache=64MiB", "--version-retention=1s", "--min-election-timeout=5s"];

#[derive(Args)]
pub struct Options {
    /// Three nodes, against PostgreSQL with two standbys of which one confirms each commit.
    #[arg(long)]
    replicated: bool,
    /// Only these workloads, such as touch,ingest; an unknown name lists them all.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Multiplies the number of operations.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// Folder with PostgreSQL 16's programs [default: installed by tests/setup].
    #[arg(long, env = "PG16_BIN")]
    pg_bin: Option<PathBuf>,
    /// The quorate binary [default: a new release build].
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
    /// Directory for all data; must be on a real disk.
    #[arg(long)]
    folder: Option<PathBuf>,
}

pub fn run(options: &Options) -> Result<(), String> {
    let binaries = Binaries::find(Some(&options.pg_bin.clone().map_or_else(postgres_16, Ok)?))?;
    let program = options.quorate.clone().map_or_else(workspace::release_program, Ok)?;
    let parent = options.folder.as_deref().map(std::path::absolute).transpose();
    let temporary = temporary_folder(parent.map_err(|error| error.to_string())?.as_deref())?;
    let folder = temporary.path();
    let postgres = PostgresServer::start_with(&binaries, folder, &["shared_buffers=128MB"])?;
    let first =
        QuorateServer::start(&program, &binaries, &folder.join("quorate"), &QUORATE_OPTIONS)?;
    let (standbys, nodes) = match options.replicated {
        true => (
            replicas::of_postgres(&postgres, &binaries, folder)?,
            replicas::of_quorate(&first, &program, &binaries, folder, &QUORATE_OPTIONS)?,
        ),
        false => Default::default(),
    };
    let mut script = python("python/writes.py")?;
    let mut add = |option: &str, user: &str, port: u16, process: u32| {
        let url = format!("postgresql://{user}@127.0.0.1:{port}/postgres?sslmode=disable");
        script.args([option, &url, &process.to_string()]);
    };
    for node in std::iter::once(&first).chain(&nodes).map(QuorateServer::target) {
        add("--quorate", node.user, node.port, node.process);
    }
    let primary = postgres.target();
    add("--postgres", primary.user, primary.port, primary.process);
    for (standby, port) in &standbys {
        add("--postgres", primary.user, *port, standby.id());
    }
    step(script.arg(format!("--scale={}", options.scale)).args(&options.only))
}
