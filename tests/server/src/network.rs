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

use crate::namespace::Namespace;
use crate::server::free_address;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::unix::pipe;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::LocalSet;
use tokio::time::Instant;

const BUFFER_BYTES: usize = 64 << 10;
/// The most chunks of data that a proxied connection buffers in each direction. Beyond that the
/// sender waits, as with a full TCP window.
const CHUNKS_IN_FLIGHT: usize = 512;
/// The most that a connection sends in one turn on a link with limited bandwidth.
const TURN_BYTES: usize = 4 << 10;
/// A connection reads no more while its data waits longer than this for bandwidth.
const BACKLOG: Duration = Duration::from_millis(5);
/// The most data that passes at once on a link that drops large packets.
const SMALL_BYTES: usize = 1_200;
const PORT_TRIES: usize = 20;
const SENDER_TRIES: usize = 5;
/// Linux's minimum retransmission timeout.
const RETRANSMISSION_DELAY: Duration = Duration::from_millis(200);

/// How traffic between nodes is intercepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wiring {
    /// The nodes are connected through proxies on the loopback interface; see [`Network::start`].
    Loopback,
    /// Each node runs in its own network namespace: see [`Network::of_namespaces`], which also
    /// moves the calling thread into a namespace.
    Namespaces,
}

/// The state of one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkState {
    pub blocked: bool,
    pub delay: Duration,
    /// The packet loss rate, in thousandths. A proxy simulates a loss by delaying a chunk of data
    /// by [`RETRANSMISSION_DELAY`], and all later chunks wait behind it.
    pub lost_per_mille: u32,
    /// The most by which each chunk's delay is longer than `delay`. Chunks keep their order.
    pub jitter: Duration,
    /// The bandwidth that all connections share.
    pub bytes_per_second: Option<u32>,
    /// Whether large packets are dropped, as on a path with a wrong MTU.
    pub drops_large: bool,
}

impl LinkState {
    pub const HEALTHY: LinkState = LinkState {
        blocked: false,
        delay: Duration::ZERO,
        lost_per_mille: 0,
        jitter: Duration::ZERO,
        bytes_per_second: None,
        drops_large: false,
    };

    fn passes(&self, bytes: usize) -> bool {
        !self.blocked && (!self.drops_large || bytes <= SMALL_BYTES)
    }

    fn draw_delay(&self) -> Duration {
        self.delay + self.jitter.mul_f64(rand::random())
    }
}

struct Pair {
    link: watch::Sender<LinkState>,
    cuts: watch::Sender<u64>,
    /// How often the open connections were forgotten.
    forgotten: watch::Sender<u64>,
    /// When the data that waits for bandwidth has left.
    free_at: watch::Sender<Instant>,
    /// The latency of this direction without faults.
    base_latency_micros: AtomicU64,
}

impl Pair {
    /// How long the data that already waits for bandwidth will take.
    fn backlog(&self) -> Duration {
        self.free_at.borrow().saturating_duration_since(Instant::now())
    }

    /// Queues `bytes` for the link's bandwidth, and returns when they have left.
    fn departure(&self, bytes: usize) -> Instant {
        let now = Instant::now();
        let Some(rate) = self.link.borrow().bytes_per_second else { return now };
        let time = Duration::from_secs_f64(bytes as f64 / f64::from(rate));
        self.free_at.send_modify(|free_at| *free_at = now.max(*free_at) + time);
        *self.free_at.borrow()
    }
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
        let pair = |_| Pair {
            link: watch::Sender::new(LinkState::default()),
            cuts: watch::Sender::new(0),
            forgotten: watch::Sender::new(0),
            free_at: watch::Sender::new(Instant::now()),
            base_latency_micros: AtomicU64::new(0),
        };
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
        pair.link.send_replace(LinkState { delay: link.delay + usual, ..link });
    }

    /// Sets the base latency between two nodes, in both directions. Healing the links does not
    /// remove it. A blocked link stays blocked.
    pub fn set_base_latency(&self, one: usize, other: usize, delay: Duration) {
        let micros = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
        for (from, to) in [(one, other), (other, one)] {
            self.pairs[from][to].base_latency_micros.store(micros, Ordering::Relaxed);
            let blocked = self.pairs[from][to].link.borrow().blocked;
            self.set(from, to, LinkState { blocked, ..LinkState::default() });
        }
    }

    /// Resets the connections of both directions.
    pub fn cut(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            self.pairs[from][to].cuts.send_modify(|cuts| *cuts += 1);
        }
    }

    /// Silently drops all further traffic of the open connections between two nodes, as a firewall
    /// does that has lost its state. New connections work.
    pub fn forget(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            self.pairs[from][to].forgotten.send_modify(|count| *count += 1);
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
                pass(stream, places[to].node, &links, from, to).await;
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

async fn pass(mut stream: TcpStream, target: SocketAddr, links: &Links, from: usize, to: usize) {
    let (there, back) = (&links.pairs[from][to], &links.pairs[to][from]);
    let mut cuts = there.cuts.subscribe();
    // A blocked link also blocks the TCP handshake.
    let open = async {
        let free = |link: &LinkState| !link.blocked;
        there.link.subscribe().wait_for(free).await.ok()?;
        back.link.subscribe().wait_for(free).await.ok()?;
        TcpStream::connect(target).await.ok()
    };
    let server = tokio::select! {
        server = open => server,
        _ = cuts.changed() => None,
    };
    let Some(mut server) = server else { return };
    for stream in [&stream, &server] {
        // Make the socket close with RST when it is cut. If this call fails, the socket closes with
        // FIN, which is still a fault.
        let _ = stream.set_zero_linger();
        let _ = stream.set_nodelay(true);
    }
    links.opened.fetch_add(1, Ordering::Relaxed);
    let mut forgotten = there.forgotten.subscribe();
    let (from_client, to_client) = stream.split();
    let (from_server, to_server) = server.split();
    tokio::select! {
        () = pump(from_client, to_server, there) => return,
        () = pump(from_server, to_client, back) => return,
        _ = cuts.changed() => return,
        _ = forgotten.changed() => {}
    }
    // Each end must find out by itself.
    let discard =
        async |mut end: TcpStream| tokio::io::copy(&mut end, &mut tokio::io::sink()).await;
    let _ = tokio::join!(discard(stream), discard(server));
}

/// Relays the bytes of one direction of a connection, in order. Each chunk waits for bandwidth and
/// for the link's delay, and then for as long as the link is blocked.
async fn pump(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, pair: &Pair) {
    let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_IN_FLIGHT);
    let (link, mut blocked) = (&pair.link, pair.link.subscribe());
    let read = async {
        let sender = sender;
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let is_narrow = link.borrow().bytes_per_second.is_some();
            let most = if is_narrow { TURN_BYTES } else { BUFFER_BYTES };
            match from.read(&mut buffer[..most]).await {
                Ok(0) | Err(_) => return,
                Ok(length) => {
                    let (state, departure) = (*link.borrow(), pair.departure(length));
                    let is_lost = rand::random_ratio(state.lost_per_mille, 1_000);
                    let again = if is_lost { RETRANSMISSION_DELAY } else { Duration::ZERO };
                    let due = departure + state.draw_delay() + again;
                    if pair.backlog() > BACKLOG {
                        tokio::time::sleep_until(departure - BACKLOG).await;
                    }
                    if sender.send((due, buffer[..length].to_vec())).await.is_err() {
                        return;
                    }
                }
            }
        }
    };
    let write = async {
        let mut timer = Timer::new().expect("the kernel has a timer left");
        while let Some((due, bytes)) = receiver.recv().await {
            timer.sleep_until(due).await.expect("a timer of our own can be set and read");
            if blocked.wait_for(|link| link.passes(bytes.len())).await.is_err()
                || to.write_all(&bytes).await.is_err()
            {
                return;
            }
        }
    };
    tokio::pin!(write);
    tokio::select! {
        () = read => {}
        () = &mut write => return,
    }
    // The sender has closed the connection. As TCP would, deliver the bytes that are still queued,
    // unless the link is blocked.
    let is_blocked = link.borrow().blocked;
    if !is_blocked {
        write.await;
    }
}

/// A kernel timer. tokio's timers are late by 1 to 2 ms, which exceeds the latency between zones.
struct Timer(pipe::Receiver);

impl Timer {
    fn new() -> std::io::Result<Timer> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        // A timerfd can be read like a pipe: it yields eight bytes when it expires.
        pipe::Receiver::from_owned_fd_unchecked(timer).map(Timer)
    }

    async fn sleep_until(&mut self, due: Instant) -> std::io::Result<()> {
        let left = due.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(());
        }
        let it_value = left.try_into().map_err(std::io::Error::other)?;
        let once = Itimerspec { it_value, it_interval: Timespec::default() };
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
        self.0.read_u64().await.map(drop)
    }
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
    fn data_waits_for_the_bandwidth_that_earlier_data_takes() {
        let links = Links::new(2);
        links.set(0, 1, LinkState { bytes_per_second: Some(1_000), ..LinkState::HEALTHY });
        let (there, back) = (&links.pairs[0][1], &links.pairs[1][0]);
        let first = there.departure(100_000);
        assert_eq!(there.departure(2_000) - first, Duration::from_secs(2));
        assert!(back.departure(100_000) < first);
    }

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
