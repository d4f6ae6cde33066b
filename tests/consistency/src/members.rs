//! What operators do to a cluster that serves: maintenance, replacement, upgrades; each by the command that the documentation
//! gives for it.

use std::process::{Command, Stdio};
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use rustix::process::{Pid, Signal, kill_process};
use tests::server::program;
use tests::wait::poll;
use tests::{Server, forming};

use crate::cluster::{Cluster, Own};

/// A command may wait for sessions to end and for copies of the data.
const ORDER_LIMIT: Duration = Duration::from_secs(60);

impl Cluster {
    /// What `quorate check` finds on each node. The first release has no such command; only the workloads judge it.
    pub(crate) fn damage(&self) -> Vec<String> {
        const EXIT_USAGE: i32 = 2;
        const EXIT_NOT_READY: i32 = 4;
        let check = |own: &Own| {
            let mut command = Command::new(program());
            command.args(["check", "--quiet", "--data-dir"]).arg(own.server.data_directory());
            let output = poll(ORDER_LIMIT, || {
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
                self.own.iter().map(|own| scope.spawn(move || check(own))).collect();
            checks
                .into_iter()
                .filter_map(|one| one.join().expect("a check does not panic"))
                .collect()
        })
    }

    /// The next node is drained, ended, started and taken back.
    pub(crate) fn maintain_next(&mut self) -> Result<(), String> {
        let index = self.next % self.own.len();
        self.next += 1;
        let number = self.own[index].number()?.to_string();
        order(&self.own[index].server, &["node", "drain", &number])?;
        let status = self.own[index].server.stop();
        if !status.success() {
            return Err(format!("SIGTERM ended a drained node with {status}"));
        }
        // A drained node is never ready, and a start is waited for: another one is told that it may serve.
        let other = (index + 1) % self.own.len();
        let taken_back = order(&self.own[other].server, &["node", "undrain", &number]);
        self.own[index].server.restart();
        taken_back
    }

    /// A new node takes the place of one that leaves for good. Every other time that one has been lost before.
    pub(crate) fn replace(&mut self, random: &mut StdRng) -> Result<(), String> {
        let index = random.random_range(0..self.own.len());
        let number = self.own[index].number()?;
        let is_lost = self.next.is_multiple_of(2);
        self.next += 1;
        if is_lost {
            self.own[index].server.kill();
        }
        let mut old = self.succeed(index, number)?;
        if is_lost { Ok(()) } else { old.wait_gone() }
    }

    /// A new node joins, and the one with this index and number is decommissioned and returned.
    pub(crate) fn succeed(&mut self, index: usize, number: u64) -> Result<Own, String> {
        let other = &self.own[(index + 1) % self.own.len()];
        let place = self.free_places().next().expect("there is one place more than nodes");
        let new = self.start_node(self.own[index].seat, place, Some(other));
        other.decommission(number)?;
        Ok(std::mem::replace(&mut self.own[index], new))
    }

    /// Each node starts its query processors from another file from now on.
    pub(crate) fn upgrade(&mut self, random: &mut StdRng) -> Result<(), String> {
        let folder = self.folder.as_ref().expect("nodes of our own have a folder").path();
        let file = folder.join(format!("quorate-{}", self.next % 2));
        self.next += 1;
        if !file.exists() {
            std::fs::copy(program(), &file).map_err(|error| format!("copying quorate: {error}"))?;
        }
        let serving: Vec<&Server> =
            self.own.iter().filter(|own| own.seat.serves_sql()).map(|own| &*own.server).collect();
        let server = serving[random.random_range(0..serving.len())];
        order(server, &["upgrade", "--binary", &file.display().to_string()])
    }

    /// Kills some query processor; false if it was gone already.
    pub(crate) fn kill_processor(&mut self, random: &mut StdRng) -> bool {
        let status = forming::status(&self.pick(random).server);
        let process = status["processors"][0]["pid"].as_i64();
        let process = process.and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        // It may have been replaced just now.
        process.is_some_and(|process| kill_process(process, Signal::KILL).is_ok())
    }
}

impl Own {
    pub(crate) fn number(&self) -> Result<u64, String> {
        let number = poll(ORDER_LIMIT, || forming::status(&self.server)["node_id"].as_u64());
        number.ok_or_else(|| "a node has no number".to_owned())
    }

    /// Has this node take another one out of the cluster.
    pub(crate) fn decommission(&self, number: u64) -> Result<(), String> {
        order(&self.server, &["node", "decommission", &number.to_string()])
    }

    /// A node that was decommissioned ends by itself, and well.
    pub(crate) fn wait_gone(&mut self) -> Result<(), String> {
        match self.server.wait_exit() {
            status if status.success() => Ok(()),
            status => Err(format!("a decommissioned node ended with {status}")),
        }
    }
}

/// Runs the program on the directory of a node, as its operator would. Orders may be repeated, and have to be where a node
/// was lost in the middle of them.
fn order(server: &Server, arguments: &[&str]) -> Result<(), String> {
    let mut said = String::new();
    let done = poll(ORDER_LIMIT, || {
        let mut command = Command::new("timeout");
        command.arg(ORDER_LIMIT.as_secs().to_string()).arg(program()).args(arguments);
        let command = command.arg("--data-dir").arg(server.data_directory()).stdin(Stdio::null());
        let output = command.output().expect("the program can be started");
        said = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(())
    });
    done.ok_or_else(|| format!("quorate {}: {said}", arguments.join(" ")))
}
