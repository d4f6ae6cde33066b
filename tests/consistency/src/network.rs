//! The ways between nodes: each direction of each pair of nodes can be blocked or slowed down on its own.
//!
//! ```text
//!  node 1 ──▶ 127.0.1.2:P2 (proxy) ──▶ 127.0.0.1:P2  node 2
//!         the proxy asks /proc which node a connection comes from
//! ```
//!
//! Every node tells the others an address at which a proxy listens. A blocked direction holds its bytes back, as TCP does when
//! packets are lost, and both ends believe in the connection until their own time limits. What is held back arrives when the way
//! is free again, unless the connection is reset before.
//!
//! With [`Wiring::Namespaces`] there are no proxies, and the same switches act on packets.

mod packets;

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener as Listener};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ::tests::namespace::Namespace;
use ::tests::server::free_address;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::unix::pipe;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::LocalSet;
use tokio::time::Instant;

const BUFFER_BYTES: usize = 64 << 10;
/// On their way at once; then the sender has to wait, as with a window of TCP.
const CHUNKS_UNDER_WAY: usize = 64;
const PORT_TRIES: usize = 20;
const SENDER_TRIES: usize = 5;
/// Linux sends again after 200 ms at least.
const SENT_AGAIN: Duration = Duration::from_millis(200);

/// What carries the bytes between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wiring {
    /// [`Network::start`]
    Loopback,
    /// [`Network::of_namespaces`], which takes the calling thread along.
    Namespaces,
}

/// How one direction between two nodes is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Way {
    pub blocked: bool,
    pub delay: Duration,
    /// So many of a thousand pieces are lost, and sent again by TCP after [`SENT_AGAIN`]. All that follows waits for them.
    pub lost_per_mille: u32,
}

struct Pair {
    way: watch::Sender<Way>,
    cuts: watch::Sender<u64>,
    /// What this way takes when nothing disturbs it.
    usual_micros: AtomicU64,
}

/// Switches of all ways; may be turned from any thread.
#[derive(Clone)]
pub struct Ways {
    /// `pairs[from][to]`
    pairs: Arc<Vec<Vec<Pair>>>,
    opened: Arc<AtomicU64>,
}

impl Ways {
    fn new(nodes: usize) -> Ways {
        let pair = |_| Pair {
            way: watch::Sender::new(Way::default()),
            cuts: watch::Sender::new(0),
            usual_micros: AtomicU64::new(0),
        };
        let pairs = Arc::new((0..nodes).map(|_| (0..nodes).map(pair).collect()).collect());
        Ways { pairs, opened: Arc::default() }
    }

    /// How many connections between nodes were passed on so far.
    pub fn opened(&self) -> u64 {
        self.opened.load(Ordering::Relaxed)
    }

    pub fn nodes(&self) -> usize {
        self.pairs.len()
    }

    /// What the fault adds to the usual delay.
    pub fn set(&self, from: usize, to: usize, way: Way) {
        let pair = &self.pairs[from][to];
        let usual = Duration::from_micros(pair.usual_micros.load(Ordering::Relaxed));
        pair.way.send_replace(Way { delay: way.delay + usual, ..way });
    }

    /// Both directions take so long from now on, also when healed.
    pub fn set_usual(&self, one: usize, other: usize, delay: Duration) {
        let micros = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
        for (from, to) in [(one, other), (other, one)] {
            self.pairs[from][to].usual_micros.store(micros, Ordering::Relaxed);
            self.set(from, to, Way::default());
        }
    }

    /// Resets the connections of both directions.
    pub fn cut(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            self.pairs[from][to].cuts.send_modify(|cuts| *cuts += 1);
        }
    }

    /// Every way is free and as quick as usual.
    pub fn heal(&self) {
        for from in 0..self.nodes() {
            (0..self.nodes()).for_each(|to| self.set(from, to, Way::default()));
        }
    }
}

/// Where a node listens, and where the others find it.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub node: SocketAddr,
    pub told: SocketAddr,
}

/// The proxies of all nodes or their packet switch, on a thread of their own.
pub struct Network {
    pub places: Vec<Place>,
    pub ways: Ways,
    /// Of each place; none on loopback.
    pub namespaces: Vec<Namespace>,
    end: Option<tokio::sync::oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Network {
    /// Takes addresses for so many nodes, and passes on what reaches them.
    pub fn start(nodes: usize) -> Network {
        let (places, listeners): (Vec<_>, Vec<_>) = (0..nodes).map(place).unzip();
        let all = Arc::new(places.clone());
        Network::run(places, Vec::new(), move |ways| {
            for (index, listener) in listeners.into_iter().enumerate() {
                tokio::task::spawn_local(serve(index, listener, all.clone(), ways.clone()));
            }
        })
    }

    /// The tasks that `spawn` starts work until the network is dropped.
    fn run(
        places: Vec<Place>,
        namespaces: Vec<Namespace>,
        spawn: impl FnOnce(Ways) + Send + 'static,
    ) -> Network {
        let ways = Ways::new(places.len());
        let (end, ended) = tokio::sync::oneshot::channel();
        let own = ways.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("a runtime can be made");
            LocalSet::new().block_on(&runtime, async move {
                spawn(own);
                // Ends by a message, or because nobody is left to send one.
                let _ = ended.await;
            });
        });
        Network { places, ways, namespaces, end: Some(end), thread: Some(thread) }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take() {
            // What it panicked with has been printed.
            let _ = thread.join();
        }
    }
}

/// A port that is free at the node's address and at the one that the others are told.
fn place(index: usize) -> (Place, Listener) {
    let last = u8::try_from(index + 1).expect("there are few nodes");
    for _ in 0..PORT_TRIES {
        let node = free_address();
        let told = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 1, last)), node.port());
        if let Ok(listener) = Listener::bind(told) {
            listener.set_nonblocking(true).expect("a socket can be made non-blocking");
            return (Place { node, told }, listener);
        }
    }
    panic!("no port is free at two addresses in {PORT_TRIES} tries");
}

async fn serve(to: usize, listener: Listener, places: Arc<Vec<Place>>, ways: Ways) {
    let listener = TcpListener::from_std(listener).expect("the runtime takes a socket");
    while let Ok((stream, source)) = listener.accept().await {
        let (target, places, ways) = (places[to].node, places.clone(), ways.clone());
        tokio::task::spawn_local(async move {
            // The kernel's table may change while it is read, and then lacks some. Reading it takes long, and nodes dial a dead
            // one again and again: on this thread that would stop all other ways.
            let find = move || (0..SENDER_TRIES).find_map(|_| sender(source, &places));
            // Otherwise it is not a node's, or of one that has just been killed.
            if let Ok(Some(from)) = tokio::task::spawn_blocking(find).await {
                pass(stream, target, &ways, from, to).await;
            }
        });
    }
}

async fn pass(stream: TcpStream, target: SocketAddr, ways: &Ways, from: usize, to: usize) {
    let (there, back) = (&ways.pairs[from][to], &ways.pairs[to][from]);
    let mut cuts = there.cuts.subscribe();
    // What opens a connection is lost on a blocked way as well.
    let open = async {
        let free = |way: &Way| !way.blocked;
        there.way.subscribe().wait_for(free).await.ok()?;
        back.way.subscribe().wait_for(free).await.ok()?;
        TcpStream::connect(target).await.ok()
    };
    let server = tokio::select! {
        server = open => server,
        _ = cuts.changed() => None,
    };
    let Some(server) = server else { return };
    for stream in [&stream, &server] {
        // Failing to ask for a reset leaves an ordinary end, which is a fault as well.
        let _ = stream.set_zero_linger();
        let _ = stream.set_nodelay(true);
    }
    ways.opened.fetch_add(1, Ordering::Relaxed);
    let (from_client, to_client) = stream.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::select! {
        () = pump(from_client, to_server, there.way.subscribe()) => {}
        () = pump(from_server, to_client, back.way.subscribe()) => {}
        _ = cuts.changed() => {}
    }
}

/// One direction: bytes keep their order, wait for their delay, and then for a way that is free.
async fn pump(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, way: watch::Receiver<Way>) {
    let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_UNDER_WAY);
    let mut blocked = way.clone();
    let read = async {
        let sender = sender;
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            match from.read(&mut buffer).await {
                Ok(0) | Err(_) => return,
                Ok(length) => {
                    let Way { delay, lost_per_mille, .. } = *way.borrow();
                    let is_lost = rand::random_ratio(lost_per_mille, 1_000);
                    let again = if is_lost { SENT_AGAIN } else { Duration::ZERO };
                    let due = Instant::now() + delay + again;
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
            if blocked.wait_for(|way| !way.blocked).await.is_err()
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
    // As with TCP, what was sent before the end arrives before it.
    let is_blocked = way.borrow().blocked;
    if !is_blocked {
        write.await;
    }
}

/// A timer of the kernel. Those of tokio are late by a millisecond or two, more than the whole way between zones takes.
struct Timer(pipe::Receiver);

impl Timer {
    fn new() -> std::io::Result<Timer> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        // It is read like a pipe: eight bytes come when it expires.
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

/// Which node a connection comes from: its process has the socket with that port.
fn sender(source: SocketAddr, places: &[Place]) -> Option<usize> {
    let inode = socket_inode(source)?;
    let link = format!("socket:[{inode}]");
    for entry in std::fs::read_dir("/proc").ok()?.flatten() {
        let Some(node) = node_of(&entry.path(), places) else { continue };
        let mut files = std::fs::read_dir(entry.path().join("fd")).into_iter().flatten().flatten();
        let is_its = |file: std::fs::DirEntry| {
            std::fs::read_link(file.path()).is_ok_and(|target| target == Path::new(&link))
        };
        if files.any(is_its) {
            return Some(node);
        }
    }
    None
}

/// The node that a process is, by its command line.
fn node_of(process: &Path, places: &[Place]) -> Option<usize> {
    let line = std::fs::read(process.join("cmdline")).ok()?;
    let mut arguments = line.split(|byte| *byte == 0).skip_while(|one| *one != b"--node-addr");
    let address = std::str::from_utf8(arguments.nth(1)?).ok()?;
    places.iter().position(|place| place.node.to_string() == address)
}

/// The number of the socket with that local address, from the kernel's table.
fn socket_inode(local: SocketAddr) -> Option<u64> {
    let SocketAddr::V4(address) = local else { return None };
    let wanted =
        format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port());
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    table.lines().find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        (fields.next()? == wanted).then(|| fields.nth(7)?.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_found_in_the_table_of_the_kernel() {
        let listener = Listener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("a bound socket has an address");
        let client = std::net::TcpStream::connect(address).expect("connects");
        let local = client.local_addr().expect("a connected socket has an address");
        assert!(socket_inode(local).is_some_and(|inode| inode > 0));
    }
}
