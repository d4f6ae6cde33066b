//! Quorate and PostgreSQL without TLS, each with one copy of the data or with three.

use std::path::PathBuf;
use std::process::Command;

use clap::Args;
use launch::process::Server;
use launch::workspace;
use tempfile::TempDir;

use crate::disk::temporary_folder;
use crate::replicas;
use crate::servers::{Binaries, PostgresServer, QuorateServer, postgres_16};

/// The cache of each server with [`SMALL`].
pub const SMALL_CACHE_MIB: u32 = 128;
/// Old versions expire at once, so that their removal is counted. The election timeout suits a busy machine.
pub const SMALL: Settings = Settings {
    quorate: &["--cache=128MiB", "--version-retention=1s", "--min-election-timeout=5s"],
    postgres: &["shared_buffers=128MB"],
};

#[derive(Default)]
pub struct Settings {
    quorate: &'static [&'static str],
    postgres: &'static [&'static str],
}

#[derive(Args)]
pub struct Paths {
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

impl Paths {
    /// PostgreSQL's programs, Quorate's binary, and a new folder for the data.
    pub fn prepare(&self) -> Result<(Binaries, PathBuf, TempDir), String> {
        let binaries = Binaries::find(Some(&self.pg_bin.clone().map_or_else(postgres_16, Ok)?))?;
        let program = self.quorate.clone().map_or_else(workspace::release_program, Ok)?;
        let parent = self.folder.as_deref().map(std::path::absolute).transpose();
        let folder = temporary_folder(parent.map_err(|error| error.to_string())?.as_deref())?;
        Ok((binaries, program, folder))
    }
}

pub struct Systems {
    pub nodes: Vec<QuorateServer>,
    /// Each with its port.
    pub standbys: Vec<(Server, u16)>,
    pub primary: PostgresServer,
    pub binaries: Binaries,
    /// Fields are dropped in order, so the data outlives the servers.
    pub folder: TempDir,
}

impl Systems {
    pub fn start(paths: &Paths, settings: &Settings, replicated: bool) -> Result<Systems, String> {
        let (binaries, program, folder) = paths.prepare()?;
        let (path, options) = (folder.path(), settings.quorate);
        let primary = PostgresServer::start_with(&binaries, path, settings.postgres)?;
        let first = QuorateServer::start(&program, &binaries, &path.join("quorate"), options)?;
        let (standbys, others) = match replicated {
            true => (
                replicas::of_postgres(&primary, &binaries, path)?,
                replicas::of_quorate(&first, &program, &binaries, path, options)?,
            ),
            false => Default::default(),
        };
        let nodes = std::iter::once(first).chain(others).collect();
        Ok(Systems { nodes, standbys, primary, binaries, folder })
    }

    /// Names every server in the arguments that `python/servers.py` reads.
    pub fn pass_to(&self, script: &mut Command) {
        let mut add = |option: &str, user: &str, port: u16, process: u32| {
            let url = format!("postgresql://{user}@127.0.0.1:{port}/postgres");
            script.args([option, &url, &process.to_string()]);
        };
        for node in self.nodes.iter().map(QuorateServer::target) {
            add("--quorate", node.user, node.port, node.process);
        }
        let primary = self.primary.target();
        add("--postgres", primary.user, primary.port, primary.process);
        for (standby, port) in &self.standbys {
            add("--postgres", primary.user, *port, standby.id());
        }
        script.env("PGSSLMODE", "disable");
    }
}
