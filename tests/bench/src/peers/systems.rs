//! What the comparison asks of a system with three copies; Quorate and PostgreSQL as such.

use std::path::Path;
use std::process::Command;

use launch::process::{Server, output};

use super::FAILOVER_LIMIT;
use crate::replicas;
use crate::servers::{Binaries, PostgresServer, QuorateServer, Target};

/// Three servers, one of which clients write to. They end when it is dropped.
pub trait System {
    fn name(&self) -> &'static str;
    /// What decides the cost of a commit and the time of a failover.
    fn settings(&self) -> Result<String, String>;
    /// The answer of the server that is written to, on a new connection, within [`FAILOVER_LIMIT`].
    fn query(&self, sql: &str) -> Result<String, String>;
    /// The options that lead sysbench to that server, with blanks between them.
    fn sysbench_options(&self) -> String;
    /// Of all three servers.
    fn processes(&self) -> Vec<u32>;
}

/// A system that goes on by itself when a server dies.
pub trait Electing: System {
    /// Starts the server that was killed, if any. If there is a leader, that is written to afterwards.
    fn make_whole(&mut self) -> Result<(), String>;
    /// Kills the server that is written to; another one is from then on.
    fn kill_and_move_on(&mut self);
}

/// A client program that is ended when it waits for too long.
pub fn bounded(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("timeout");
    command.arg(FAILOVER_LIMIT.as_secs().to_string()).arg(program);
    command
}

fn psql(target: &Target, binaries: &Binaries, sql: &str) -> Result<String, String> {
    let mut command = bounded(binaries.command("psql").get_program());
    target.address(command.args(["-XAt", "-c", sql]));
    output(&mut command, target.name)
}

fn pgsql_options(Target { port, user, .. }: &Target) -> String {
    format!(
        "--db-driver=pgsql --pgsql-host=127.0.0.1 --pgsql-port={port} --pgsql-user={user} --pgsql-db=postgres"
    )
}

pub struct Postgres<'a> {
    binaries: &'a Binaries,
    primary: PostgresServer,
    standbys: Vec<Server>,
}

impl<'a> Postgres<'a> {
    pub fn start(binaries: &'a Binaries, folder: &Path) -> Result<Postgres<'a>, String> {
        let primary = PostgresServer::start(binaries, folder)?;
        let standbys = replicas::of_postgres(&primary, binaries, folder)?;
        Ok(Postgres { binaries, primary, standbys })
    }
}

impl System for Postgres<'_> {
    fn name(&self) -> &'static str {
        "PostgreSQL"
    }

    fn settings(&self) -> Result<String, String> {
        let all = self.primary.settings(self.binaries)?;
        let all: Vec<_> = all.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Ok(format!("{}. It has no failover of its own.", all.join(", ")))
    }

    fn query(&self, sql: &str) -> Result<String, String> {
        psql(self.primary.target(), self.binaries, sql)
    }

    fn sysbench_options(&self) -> String {
        pgsql_options(self.primary.target())
    }

    fn processes(&self) -> Vec<u32> {
        self.standbys.iter().map(Server::id).chain([self.primary.target().process]).collect()
    }
}

pub struct Quorate<'a> {
    binaries: &'a Binaries,
    /// In the order of their numbers.
    nodes: Vec<QuorateServer>,
    written: usize,
    killed: Option<usize>,
}

impl<'a> Quorate<'a> {
    pub fn start(
        program: &Path,
        binaries: &'a Binaries,
        folder: &Path,
    ) -> Result<Quorate<'a>, String> {
        let locality = ["--locality", "region=here,zone=a"];
        let founder = QuorateServer::start(program, binaries, &folder.join("quorate"), &locality)?;
        let mut nodes = replicas::of_quorate(&founder, program, binaries, folder)?;
        nodes.insert(0, founder);
        Ok(Quorate { binaries, nodes, written: 0, killed: None })
    }
}

impl System for Quorate<'_> {
    fn name(&self) -> &'static str {
        "Quorate"
    }

    fn settings(&self) -> Result<String, String> {
        let shards = self.query("select count(*) from sys.shards")?;
        Ok(format!("{shards} shards, no TLS. A commit waits for the disks of two nodes."))
    }

    fn query(&self, sql: &str) -> Result<String, String> {
        psql(self.nodes[self.written].target(), self.binaries, sql)
    }

    fn sysbench_options(&self) -> String {
        pgsql_options(self.nodes[self.written].target())
    }

    fn processes(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.target().process).collect()
    }
}

impl Electing for Quorate<'_> {
    fn make_whole(&mut self) -> Result<(), String> {
        if let Some(killed) = self.killed.take() {
            self.nodes[killed].restart(self.binaries)?;
            // Leaders may move when a node is back.
            std::thread::sleep(2 * super::REST);
        }
        let index = self.query("select leader - 1 from sys.shards order by shard_id limit 1")?;
        self.written = index.parse().map_err(|_| "nobody leads Quorate's first shard")?;
        Ok(())
    }

    fn kill_and_move_on(&mut self) {
        self.nodes[self.written].kill();
        self.killed = Some(self.written);
        self.written = (self.written + 1) % self.nodes.len();
    }
}
