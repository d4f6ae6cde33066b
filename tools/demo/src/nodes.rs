//! Starts, stops and connects the demo's node processes.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use admin::status;
use certificates::issue::{Authority, DAY, Kind, Request};
use exit::{Exit, from_io};
use tokio::net::TcpSocket;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use crate::links::{self, Link, LinkState};

/// The validity of the demo's certificates; long enough that the status does not warn of their
/// expiry.
const CERTIFICATE_DAYS: u32 = 365;
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// The names of the first regions. Further regions are numbered.
const REGIONS: [&str; 5] = ["eu-west", "us-east", "ap-south", "sa-east", "af-south"];

/// The size of the initial primary cluster, and the number of its standbys.
#[derive(Clone, Copy)]
pub struct Shape {
    pub regions: u32,
    pub per_region: u32,
    pub standbys: u32,
}

pub struct Node {
    /// The node's number, which is unique in the demo. It can differ from the node id, because each
    /// standby is node 1 of its own cluster.
    pub number: u32,
    /// Whether the node was started as a standby.
    pub is_standby: bool,
    pub region: String,
    pub zone: String,
    pub sql: SocketAddr,
    pub http: SocketAddr,
    peer: SocketAddr,
    /// The node's `--reach` values, which send its traffic to each peer through a relay.
    reach_overrides: Vec<String>,
    child: Option<Child>,
}

pub struct Nodes {
    pub all: Vec<Node>,
    pub folder: PathBuf,
    /// The node that the shell uses, or should move to.
    pub shell_node: u32,
    /// Whether the shell must reconnect to another node, because its node was killed or another
    /// cluster has become the primary.
    pub shell_must_move: bool,
    /// Whether the nodes start with `--measure-clocks`.
    pub measures_clocks: bool,
    links: HashMap<(u32, u32), Arc<Link>>,
    between_regions: LinkState,
    _reserved_ports: Vec<TcpSocket>,
}

/// Reserves a free port. The socket does not listen, so a node can bind the port too, and connections
/// are refused while that node is down. The kernel gives a bound port to no other socket by itself.
fn reserve_port() -> std::io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    Ok(socket)
}

impl Nodes {
    /// Creates the certificates and relays, but starts no node.
    pub async fn prepare(
        folder: PathBuf,
        Shape { regions, per_region, standbys }: Shape,
        between_regions: LinkState,
    ) -> Result<Nodes, Exit> {
        let failed = |error: std::io::Error| {
            Exit::failure(format!("could not set up the demo network: {error}"))
        };
        let (first_standby, count) = (regions * per_region, regions * per_region + standbys);
        let reserved: std::io::Result<Vec<_>> = (0..count * 3).map(|_| reserve_port()).collect();
        let reserved = reserved.map_err(failed)?;
        let addresses: std::io::Result<Vec<_>> =
            reserved.iter().map(TcpSocket::local_addr).collect();
        let addresses = addresses.map_err(failed)?;
        let authority = Authority::create(CERTIFICATE_DAYS)?;
        create_folder(&folder)?;
        authority.write_trusted(&folder, "")?;
        let mut all = Vec::new();
        for (index, ports) in (0..count).zip(addresses.as_chunks::<3>().0) {
            let (number, region) = (index + 1, index / per_region);
            let is_standby = index >= first_standby;
            let (id, named) = match is_standby {
                true => (1, Some(format!("standby-{}", number - first_standby))),
                false => (number, REGIONS.get(region as usize).map(|name| (*name).to_owned())),
            };
            let certificates = folder.join(format!("certs-{number}"));
            create_folder(&certificates)?;
            let names = vec![
                transport::node_name(u64::from(id)),
                "127.0.0.1".to_owned(),
                "localhost".to_owned(),
            ];
            let subject = format!("node {id}");
            authority.issue(
                &certificates,
                &Request { kind: Kind::Node, subject, names, lifetime: DAY * CERTIFICATE_DAYS },
            )?;
            all.push(Node {
                number,
                is_standby,
                region: named.unwrap_or_else(|| format!("region-{}", region + 1)),
                zone: format!("{}", char::from(b'a' + (index % per_region) as u8)),
                sql: ports[0],
                http: ports[1],
                peer: ports[2],
                reach_overrides: Vec::new(),
                child: None,
            });
        }
        let mut nodes = Nodes {
            all,
            folder,
            shell_node: 1,
            shell_must_move: false,
            measures_clocks: false,
            links: HashMap::new(),
            between_regions,
            _reserved_ports: reserved,
        };
        nodes.connect().await.map_err(failed)?;
        Ok(nodes)
    }

    async fn connect(&mut self) -> std::io::Result<()> {
        for from in 0..self.all.len() {
            for to in 0..self.all.len() {
                if from == to {
                    continue;
                }
                let key = pair(self.all[from].number, self.all[to].number);
                let state = self.initial_state(from, to);
                let link = self.links.entry(key).or_insert_with(|| Link::new(state));
                let advertised = self.all[to].peer;
                let actual = links::open(advertised, Arc::clone(link), from < to).await?;
                self.all[from].reach_overrides.push(format!("{advertised}={actual}"));
            }
        }
        Ok(())
    }

    fn initial_state(&self, from: usize, to: usize) -> LinkState {
        let same = self.all[from].region == self.all[to].region;
        if same { LinkState::default() } else { self.between_regions }
    }

    pub fn data_folder(&self, number: u32) -> PathBuf {
        self.folder.join(format!("node-{number}"))
    }

    pub fn archive(&self) -> PathBuf {
        self.folder.join("archive")
    }

    pub fn authority(&self) -> PathBuf {
        self.folder.join("ca.crt")
    }

    /// The password of `admin`, which the first node has generated.
    pub fn password(&self) -> Result<String, Exit> {
        let file = self.data_folder(1).join(data_directory::PASSWORD_FILE);
        let text =
            std::fs::read_to_string(&file).map_err(|error| from_io(&file, "read", &error))?;
        Ok(text.trim().to_owned())
    }

    /// The value of `--home-regions`: all regions of the primary, or empty if it has only one.
    fn home_regions(&self) -> String {
        let primary = self.all.iter().filter(|node| !node.is_standby);
        let mut regions: Vec<&str> = primary.map(|node| node.region.as_str()).collect();
        regions.dedup();
        if regions.len() > 1 { regions.join(",") } else { String::new() }
    }

    /// Starts a stopped node.
    pub fn start(&mut self, number: u32) -> Result<(), Exit> {
        let first = self.all[0].peer;
        let data = self.data_folder(number);
        let log = self.folder.join(format!("node-{number}.log"));
        let certificates = self.folder.join(format!("certs-{number}"));
        let program = std::env::current_exe().map_err(|error| {
            Exit::failure(format!("could not locate the quorate binary: {error}"))
        })?;
        let file = std::fs::OpenOptions::new().create(true).append(true).open(&log);
        let file = file.map_err(|error| from_io(&log, "create", &error))?;
        let (home_regions, archive) = (self.home_regions(), self.archive());
        let clocks = self.measures_clocks.then_some("--measure-clocks");
        let node = self.node_mut(number)?;
        let mut command = Command::new(program);
        command.arg("start").arg("--data-dir").arg(data).arg("--certs-dir").arg(certificates);
        command.args(["--locality", &format!("region={},zone={}", node.region, node.zone)]);
        command.args(["--sql-addr", &node.sql.to_string()]);
        command.args(["--http-addr", &node.http.to_string()]);
        command.args(["--node-addr", &node.peer.to_string()]);
        // Small caches, because the nodes share a machine.
        command.args(["--cache", "64MiB", "--json", "--end-with-parent"]);
        command.args(clocks).env_clear().envs(admin::rollout::environment_for_new_nodes());
        if number == 1 {
            command.arg("--archive").arg(archive);
        }
        match number {
            1 if !home_regions.is_empty() => drop(command.args(["--home-regions", &home_regions])),
            1 => {}
            _ if node.is_standby => drop(command.args(["--standby-of", &first.to_string()])),
            _ => drop(command.args(["--join", &first.to_string()])),
        }
        if !node.reach_overrides.is_empty() {
            command.args(["--reach", &node.reach_overrides.join(",")]);
        }
        // Start the node in its own process group, so that Ctrl-C reaches only the demo.
        command.process_group(0).kill_on_drop(true).stdin(Stdio::null());
        let errors = file.try_clone().map_err(|error| from_io(&log, "open", &error))?;
        command.stdout(file).stderr(errors);
        let child = command.spawn();
        node.child = Some(child.map_err(|error| Exit::failure(format!("node {number}: {error}")))?);
        Ok(())
    }

    fn node_mut(&mut self, number: u32) -> Result<&mut Node, Exit> {
        let found = self.all.iter_mut().find(|node| node.number == number);
        found.ok_or_else(|| Exit::failure(format!("there is no node {number}")))
    }

    /// Waits until all started nodes are ready and have their rows, and every journal has a leader
    /// and its full number of voters.
    pub async fn become_ready(&mut self) -> Result<(), Exit> {
        let voters = self.all.iter().filter(|node| !node.is_standby).count().min(3);
        let begun = Instant::now();
        loop {
            let mut waiting = None;
            for node in self.all.iter_mut().filter(|node| node.child.is_some()) {
                let voters = if node.is_standby { 1 } else { voters };
                if let Some(child) = &mut node.child
                    && let Ok(Some(code)) = child.try_wait()
                {
                    return Err(Exit::failure(format!(
                        "node {} exited ({code}); see {}",
                        node.number,
                        self.folder.join(format!("node-{}.log", node.number)).display()
                    )));
                }
                let address = node.http.to_string();
                let is_ready = status::fetch(&address).await.is_ok_and(|document| {
                    let led = document
                        .journals
                        .iter()
                        .all(|journal| journal.leader.is_some() && journal.voters.len() >= voters);
                    let has_rows = document.nodes.iter().all(|one| one.share == "all");
                    let is_placed = has_rows || !document.is_rebalancing;
                    document.state == "ready" && !document.journals.is_empty() && led && is_placed
                });
                if !is_ready {
                    waiting = Some(node.number);
                    break;
                }
            }
            let Some(number) = waiting else { return Ok(()) };
            if begun.elapsed() > READY_TIMEOUT {
                return Err(Exit::failure(format!("node {number} is not ready after 60 s")));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Kills a node with SIGKILL, to simulate a machine failure.
    pub async fn kill(&mut self, number: u32) -> Result<(), Exit> {
        let node = self.node_mut(number)?;
        let Some(mut child) = node.child.take() else {
            return Err(Exit::failure(format!("node {number} is not running")));
        };
        self.shell_must_move |= number == self.shell_node;
        child.kill().await.map_err(|error| Exit::failure(format!("node {number}: {error}")))
    }

    /// Sends a signal to a node and its child processes.
    pub fn signal(&mut self, number: u32, signal: rustix::process::Signal) -> Result<(), Exit> {
        let id = self.node_mut(number)?.child.as_ref().and_then(Child::id);
        let group = id.and_then(|id| rustix::process::Pid::from_raw(id.cast_signed()));
        let group = group.ok_or_else(|| Exit::failure(format!("node {number} is not running")))?;
        rustix::process::kill_process_group(group, signal)
            .map_err(|error| Exit::failure(format!("node {number}: {error}")))
    }

    /// Restarts a node on its data directory, killing it first if it is running.
    pub async fn restart(&mut self, number: u32) -> Result<(), Exit> {
        if self.node_mut(number)?.child.is_some() {
            self.kill(number).await?;
        }
        self.start(number)
    }

    /// Resolves a node number or a region name to node numbers.
    pub fn named(&self, name: &str) -> Result<Vec<u32>, Exit> {
        let matches_name = |node: &&Node| node.region == name || node.number.to_string() == name;
        let found: Vec<u32> =
            self.all.iter().filter(matches_name).map(|node| node.number).collect();
        if found.is_empty() {
            let known: Vec<String> =
                self.all.iter().map(|node| format!("{} ({})", node.number, node.region)).collect();
            let message =
                format!("there is no node or region \"{name}\"; there are {}", known.join(", "));
            return Err(Exit::failure(message));
        }
        Ok(found)
    }

    /// Applies `change` to every link between `left` and `right`, each of which names a node or a
    /// region. Returns the number of links.
    pub fn change(&self, left: &str, right: &str, change: impl Fn(&Link)) -> Result<usize, Exit> {
        let (left, right) = (self.named(left)?, self.named(right)?);
        let pairs = left.iter().flat_map(|from| right.iter().map(move |to| pair(*from, *to)));
        let mut pairs: Vec<(u32, u32)> = pairs.filter(|pair| pair.0 != pair.1).collect();
        pairs.sort_unstable();
        pairs.dedup();
        for link in pairs.iter().filter_map(|pair| self.links.get(pair)) {
            change(link);
        }
        Ok(pairs.len())
    }

    /// Restores every link to its initial state.
    pub fn heal(&self) {
        for from in 0..self.all.len() {
            for to in from + 1..self.all.len() {
                let key = pair(self.all[from].number, self.all[to].number);
                if let Some(link) = self.links.get(&key) {
                    link.change(|state| *state = self.initial_state(from, to));
                }
            }
        }
    }

    pub fn is_running(&mut self, number: u32) -> bool {
        let child = self.node_mut(number).ok().and_then(|node| node.child.as_mut());
        child.is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    pub fn cut_links(&self) -> Vec<(u32, u32)> {
        let cut = self.links.iter().filter(|(_, link)| link.state().is_cut);
        cut.map(|(pair, _)| *pair).collect()
    }

    /// The table that `\demo ls` prints.
    pub fn list(&mut self) -> String {
        let mut lines =
            format!("{:>4}  {:<10}  {:<8}  {:<21}  network\n", "node", "region", "process", "sql");
        for at in 0..self.all.len() {
            let number = self.all[at].number;
            let mut links = Vec::new();
            for other in &self.all {
                let Some(link) = self.links.get(&pair(number, other.number)) else { continue };
                links.push(format!("{}: {}", other.number, link.state()));
            }
            let node = &mut self.all[at];
            let process = node.child.as_mut().and_then(|child| match child.try_wait() {
                Ok(None) => child.id(),
                _ => None,
            });
            let process = process.map_or_else(|| "dead".to_owned(), |process| process.to_string());
            let (region, sql) = (&node.region, node.sql.to_string());
            lines += &format!(
                "{number:>4}  {region:<10}  {process:<8}  {sql:<21}  {}\n",
                links.join(", ")
            );
        }
        lines
    }

    /// Sends SIGTERM to all nodes, and SIGKILL to those that outlast the timeout.
    pub async fn stop(mut self) {
        for node in &self.all {
            let process = node.child.as_ref().and_then(Child::id);
            let process = process.and_then(|id| rustix::process::Pid::from_raw(id.cast_signed()));
            if let Some(process) = process {
                // Ignore the error, which occurs only if the process has already exited.
                let _ = rustix::process::kill_process(process, rustix::process::Signal::TERM);
            }
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        for node in &mut self.all {
            if let Some(child) = &mut node.child
                && tokio::time::timeout_at(deadline, child.wait()).await.is_err()
            {
                let _ = child.kill().await;
            }
        }
    }
}

fn pair(one: u32, other: u32) -> (u32, u32) {
    (one.min(other), one.max(other))
}

fn create_folder(path: &Path) -> Result<(), Exit> {
    std::fs::create_dir_all(path).map_err(|error| from_io(path, "create", &error))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn reserved_port_stays_taken_while_its_node_is_down() {
        let reserved = reserve_port().expect("a port");
        let address = reserved.local_addr().expect("an address");
        for _ in 0..2 {
            let refused = TcpStream::connect(address).await.expect_err("no listener");
            assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
            let taken = TcpSocket::new_v4().expect("a socket").bind(address).expect_err("reserved");
            assert_eq!(taken.kind(), ErrorKind::AddrInUse);
            let _node = TcpListener::bind(address).await.expect("the node can listen");
            TcpStream::connect(address).await.expect("connects");
        }
    }
}
