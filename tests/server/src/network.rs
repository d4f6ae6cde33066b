//! The links between nodes. Each direction of each pair can be blocked, delayed, narrowed or made lossy.
//!
//! ```text
//!  node 1 ──▶ 127.0.1.2:P2 (proxy) ──▶ 127.0.0.1:P2  node 2
//!         the proxy asks /proc which node a connection comes from
//! ```
//!
//! Every node advertises an address at which a proxy listens. A blocked direction buffers its
//! bytes, as TCP does when packets are lost, and both ends keep the connection until their own
//! timeouts. The buffered bytes arrive when the link is healed, unless the connection is reset
//! first.
//!
//! With [`Wiring::Namespaces`] there are no proxies, and the same link states apply to packets.

mod packets;

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener as Listener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use relay::Direction;
pub use relay::LinkState;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::namespace::Namespace;
use crate::server::free_address;

const PORT_TRIES: usize = 20;
const SENDER_TRIES: usize = 5;

/// How traffic between nodes is intercepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wiring {
    /// The nodes are connected through proxies on the loopback interface; see [`Network::start`].
    Loopback,
    /// Each node runs in its own network namespace: see [`Network::of_namespaces`], which also
    /// moves the calling thread into a namespace.
    Namespaces,
}

#[derive(Default)]
struct Pair {
    direction: Direction,
    /// The latency of this direction without faults.
    base_latency_micros: AtomicU64,
}

/// Controls the simulated network links between all nodes. It can be used from any thread.
#[derive(Clone)]
pub struct Links {
    /// The link for each direction between two nodes, indexed as `pairs[from][to]`.
    pairs: Arc<Vec<Vec<Pair>>>,
    opened: Arc<AtomicU64>,
}

impl Links {
    fn new(nodes: usize) -> Links {
        let pair = |_| Pair::default();
        let pairs = Arc::new((0..nodes).map(|_| (0..nodes).map(pair).collect()).collect());
        Links { pairs, opened: Arc::default() }
    }

    /// How many connections between nodes have been relayed.
    pub fn opened(&self) -> u64 {
        self.opened.load(Ordering::Relaxed)
    }

    pub fn nodes(&self) -> usize {
        self.pairs.len()
    }

    /// Sets the state of the link from node `from` to node `to`, in that direction only. The delay
    /// in `link` is added to the link's base latency.
    pub fn set(&self, from: usize, to: usize, link: LinkState) {
        let pair = &self.pairs[from][to];
        let usual = Duration::from_micros(pair.base_latency_micros.load(Ordering::Relaxed));
        pair.direction.set(LinkState { delay: link.delay + usual, ..link });
    }

    /// Sets the base latency between two nodes, in both directions. Healing the links does not
    /// remove it. A blocked link stays blocked.
    pub fn set_base_latency(&self, one: usize, other: usize, delay: Duration) {
        let micros = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
        for (from, to) in [(one, other), (other, one)] {
            self.pairs[from][to].base_latency_micros.store(micros, Ordering::Relaxed);
            let blocked = self.pairs[from][to].direction.state().blocked;
            self.set(from, to, LinkState { blocked, ..LinkState::default() });
        }
    }

    /// Resets the connections of both directions.
    pub fn cut(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            self.pairs[from][to].direction.cut();
        }
    }

    /// Silently drops all further traffic of the open connections between two nodes, as a firewall
    /// does that has lost its state. New connections work.
    pub fn forget(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            self.pairs[from][to].direction.forget();
        }
    }

    /// Removes all faults from all links.
    pub fn heal(&self) {
        for from in 0..self.nodes() {
            (0..self.nodes()).for_each(|to| self.set(from, to, LinkState::default()));
        }
    }
}

/// The address on which a node listens, and the one that it advertises.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub node: SocketAddr,
    pub advertised: SocketAddr,
}

/// The simulated network: either one proxy per node, or a packet switch between the nodes' network
/// namespaces. It runs on a separate thread.
pub struct Network {
    pub places: Vec<Place>,
    pub links: Links,
    /// The network namespace of each entry of `places`. Empty if the nodes run on loopback.
    pub namespaces: Vec<Namespace>,
    end: Option<tokio::sync::oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Network {
    /// Allocates addresses for `nodes` nodes, and starts a proxy for each.
    pub fn start(nodes: usize) -> Network {
        let (places, listeners): (Vec<_>, Vec<_>) = (0..nodes).map(place).unzip();
        let all = Arc::new(places.clone());
        Network::run(places, Vec::new(), move |links| {
            let scan = Arc::new(Mutex::new((Instant::now(), HashMap::new())));
            for (index, listener) in listeners.into_iter().enumerate() {
                tokio::task::spawn_local(serve(
                    index,
                    listener,
                    all.clone(),
                    links.clone(),
                    scan.clone(),
                ));
            }
        })
    }

    /// Starts the network's thread, and calls `spawn` there to start the tasks that carry the
    /// traffic. They run until the network is dropped.
    fn run(
        places: Vec<Place>,
        namespaces: Vec<Namespace>,
        spawn: impl FnOnce(Links) + Send + 'static,
    ) -> Network {
        let links = Links::new(places.len());
        let (end, ended) = tokio::sync::oneshot::channel();
        let own = links.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("a runtime can be made");
            LocalSet::new().block_on(&runtime, async move {
                spawn(own);
                // Keep the tasks running until the `Network` drops the sending end of this channel.
                let _ = ended.await;
            });
        });
        Network { places, links, namespaces, end: Some(end), thread: Some(thread) }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has already been printed.
            let _ = thread.join();
        }
    }
}

/// Finds a port that is free at both the node's address and its advertised address.
fn place(index: usize) -> (Place, Listener) {
    let last = u8::try_from(index + 1).expect("there are few nodes");
    for _ in 0..PORT_TRIES {
        let node = free_address();
        let advertised = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 1, last)), node.port());
        if let Ok(listener) = Listener::bind(advertised) {
            listener.set_nonblocking(true).expect("a socket can be made non-blocking");
            return (Place { node, advertised }, listener);
        }
    }
    panic!("no port is free at two addresses in {PORT_TRIES} tries");
}

/// The latest scan of `/proc`: when it began, and the node of each socket that it found.
type Scan = Arc<Mutex<(Instant, HashMap<String, usize>)>>;

async fn serve(to: usize, listener: Listener, places: Arc<Vec<Place>>, links: Links, scan: Scan) {
    let listener = TcpListener::from_std(listener).expect("the runtime takes a socket");
    while let Ok((stream, source)) = listener.accept().await {
        let (places, links, scan) = (places.clone(), links.clone(), scan.clone());
        tokio::task::spawn_local(async move {
            // If no sending node is found, drop the connection. It does not come from a node, or
            // its node has given up or has just been killed.
            if let Some(from) = sender(source, &places, &scan).await {
                let (there, back) = (&links.pairs[from][to], &links.pairs[to][from]);
                let count = || _ = links.opened.fetch_add(1, Ordering::Relaxed);
                relay::pass(stream, places[to].node, &there.direction, &back.direction, count)
                    .await;
            }
        });
    }
}

/// Finds the node whose process owns the socket with the local address `source`.
///
/// A scan is slow, and nodes redial a dead peer constantly. So it runs on a blocking thread, and
/// serves all connections that arrived before it began.
async fn sender(source: SocketAddr, places: &Arc<Vec<Place>>, scan: &Scan) -> Option<usize> {
    let source = as_in_proc(source)?;
    // Retry, because `/proc/net/tcp` can omit entries when it changes during a read.
    for _ in 0..SENDER_TRIES {
        let asked = Instant::now();
        let mut latest = scan.lock().await;
        if latest.0 <= asked {
            let (begun, places) = (Instant::now(), places.clone());
            *latest = (begun, tokio::task::spawn_blocking(move || senders(&places)).await.ok()?);
        }
        if let Some(node) = latest.1.get(&source) {
            return Some(*node);
        }
    }
    None
}

/// The node of each socket that a node has open, by the socket's local address.
fn senders(places: &[Place]) -> HashMap<String, usize> {
    let (mut addresses, mut senders) = (socket_addresses(), HashMap::new());
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(node) = node_of(&entry.path(), places) else { continue };
        let files = std::fs::read_dir(entry.path().join("fd")).into_iter().flatten().flatten();
        let links = files.filter_map(|file| std::fs::read_link(file.path()).ok());
        senders.extend(links.filter_map(|link| Some((addresses.remove(&link)?, node))));
    }
    senders
}

/// Identifies a process as a node by the `--node-addr` on its command line.
fn node_of(process: &Path, places: &[Place]) -> Option<usize> {
    let line = std::fs::read(process.join("cmdline")).ok()?;
    let mut arguments = line.split(|byte| *byte == 0).skip_while(|one| *one != b"--node-addr");
    let address = std::str::from_utf8(arguments.nth(1)?).ok()?;
    places.iter().position(|place| place.node.to_string() == address)
}

/// An address in the notation of `/proc/net/tcp`.
fn as_in_proc(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}

/// The local address of each TCP socket, by the target of its link in `/proc/PID/fd`.
fn socket_addresses() -> HashMap<PathBuf, String> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    let sockets = table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let (address, inode) = (fields.next()?, fields.nth(7)?);
        Some((PathBuf::from(format!("socket:[{inode}]")), address.to_owned()))
    });
    sockets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_address_of_a_socket_is_found_by_its_link() {
        let listener = Listener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("a bound socket has an address");
        let client = std::net::TcpStream::connect(address).expect("connects");
        let local = client.local_addr().expect("a connected socket has an address");
        let file = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&client));
        let link = std::fs::read_link(file).expect("an open file has a link");
        assert_eq!(socket_addresses().remove(&link), as_in_proc(local));
    }
}
