//! Operator actions on a serving cluster: maintenance, replacement and upgrade. Each uses the
//! documented command.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::{Pid, Signal, kill_process};
use tests::server::{processors, program};
use tests::wait::poll;
use tests::{Server, forming};

use crate::cluster::{Cluster, LocalNode};

/// The time limit for an operator command. It is long, because a command may wait for sessions to
/// end and for data to be copied.
const COMMAND_LIMIT: Duration = Duration::from_secs(60);

impl Cluster {
    /// Runs `quorate check` on each node and returns the failures. Release 0.1.0 has no such
    /// command, which does not count as a failure.
    pub(crate) fn damage(&self) -> Vec<String> {
        const EXIT_USAGE: i32 = 2;
        const EXIT_NOT_READY: i32 = 4;
        let check = |node: &LocalNode| {
            let mut command = Command::new(program());
            command.args(["check", "--quiet", "--data-dir"]).arg(node.server.data_directory());
            let output = poll(COMMAND_LIMIT, || {
                command.output().ok().filter(|output| output.status.code() != Some(EXIT_NOT_READY))
            });
            let Some(output) = output else { return Some("quorate check: not ready".to_owned()) };
            let text =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            let is_absent = output.status.code() == Some(EXIT_USAGE)
                && text.contains("unrecognized subcommand");
            (!output.status.success() && !is_absent).then(|| format!("quorate check: {text}"))
        };
        std::thread::scope(|scope| {
            let checks: Vec<_> =
                self.nodes.iter().map(|node| scope.spawn(move || check(node))).collect();
            checks
                .into_iter()
                .filter_map(|one| one.join().expect("a check does not panic"))
                .collect()
        })
    }

    /// Drains the next node in turn, restarts it and undrains it.
    pub(crate) fn maintain_next(&mut self) -> Result<(), String> {
        let index = self.next % self.nodes.len();
        self.next += 1;
        let number = self.nodes[index].node_id()?.to_string();
        run_command(&self.nodes[index].server, &["node", "drain", &number])?;
        let status = self.nodes[index].server.stop();
        if !status.success() {
            return Err(format!("SIGTERM ended a drained node with {status}"));
        }
        // Undrain the stopped node through another node before restarting it. `restart` waits for
        // readiness, which a drained node never reports.
        let other = (index + 1) % self.nodes.len();
        let taken_back = run_command(&self.nodes[other].server, &["node", "undrain", &number]);
        self.nodes[index].server.restart();
        taken_back
    }

    /// Replaces a random node with a new one. About half of the calls kill the old node first.
    pub(crate) fn replace(&mut self, random: &mut StdRng) -> Result<(), String> {
        let index = random.random_range(0..self.nodes.len());
        let number = self.nodes[index].node_id()?;
        let is_lost = self.next.is_multiple_of(2);
        self.next += 1;
        if is_lost {
            self.nodes[index].server.kill();
        }
        let mut old = self.replace_node(index, number)?;
        if is_lost { Ok(()) } else { old.await_clean_exit() }
    }

    /// Replaces `nodes[index]`, whose node id is `number`. A new node joins, and the old one is
    /// decommissioned. Returns the old node.
    pub(crate) fn replace_node(&mut self, index: usize, number: u64) -> Result<LocalNode, String> {
        let other = &self.nodes[(index + 1) % self.nodes.len()];
        let place = self.free_places().next().expect("there is one place more than nodes");
        let new = self.start_node(self.nodes[index].spec, place, Some(other));
        other.decommission(number)?;
        Ok(std::mem::replace(&mut self.nodes[index], new))
    }

    /// The `--qp-binary` of the node at `place`. It is a symbolic link.
    pub(crate) fn installed_binary(&self, place: usize) -> PathBuf {
        let folder = self.folder.as_ref().expect("nodes of our own have a folder").path();
        folder.join(format!("installed-{place}"))
    }

    /// Installs a copy of the binary under test on a random node that serves SQL, and waits until
    /// a query processor runs it.
    pub(crate) fn upgrade(&mut self, random: &mut StdRng) -> Result<(), String> {
        let serving = Vec::from_iter(self.nodes.iter().filter(|node| node.spec.serves_sql()));
        let node = serving[random.random_range(0..serving.len())];
        let link = self.installed_binary(node.place);
        let file = link.with_file_name(format!("quorate-{}", self.next % 2));
        self.next += 1;
        let install = || {
            if !file.exists() {
                std::fs::copy(program(), &file)?;
            }
            let draft = link.with_extension("new");
            std::os::unix::fs::symlink(&file, &draft)?;
            std::fs::rename(&draft, &link)?;
            file.canonicalize()
        };
        let file = install().map_err(|error| format!("installing quorate: {error}"))?;
        let runs_it =
            |pid: &u32| std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|own| own == file);
        poll(COMMAND_LIMIT, || processors(&node.server).into_iter().find(runs_it))
            .map(drop)
            .ok_or_else(|| "no query processor runs the installed binary".to_owned())
    }

    /// Kills a query processor of a random node; false if it had already exited.
    pub(crate) fn kill_processor(&mut self, random: &mut StdRng) -> bool {
        let status = forming::status(&self.pick(random).server);
        let process = status["processors"][0]["pid"].as_i64();
        let process = process.and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        // The kill may fail, because the supervisor may have just replaced the process.
        process.is_some_and(|process| kill_process(process, Signal::KILL).is_ok())
    }
}

impl LocalNode {
    pub(crate) fn node_id(&self) -> Result<u64, String> {
        let number = poll(COMMAND_LIMIT, || forming::status(&self.server)["node_id"].as_u64());
        number.ok_or_else(|| "the status has no node id".to_owned())
    }

    /// Decommissions node `number` through this node.
    pub(crate) fn decommission(&self, number: u64) -> Result<(), String> {
        run_command(&self.server, &["node", "decommission", &number.to_string()])
    }

    /// Waits for a decommissioned node to exit by itself. Fails unless its exit status is success.
    pub(crate) fn await_clean_exit(&mut self) -> Result<(), String> {
        match self.server.wait_exit() {
            status if status.success() => Ok(()),
            status => Err(format!("a decommissioned node ended with {status}")),
        }
    }
}

/// Runs an operator command on a node's data directory, and retries until it succeeds. The commands
/// are idempotent, and fail if a node is lost while they run.
pub(crate) fn run_command(server: &Server, arguments: &[&str]) -> Result<(), String> {
    let mut stderr = String::new();
    let done = poll(COMMAND_LIMIT, || {
        let mut command = Command::new("timeout");
        command.arg(COMMAND_LIMIT.as_secs().to_string()).arg(program()).args(arguments);
        let command = command.arg("--data-dir").arg(server.data_directory()).stdin(Stdio::null());
        let output = command.output().expect("the program can be started");
        stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(())
    });
    done.ok_or_else(|| format!("quorate {}: {stderr}", arguments.join(" ")))
}
