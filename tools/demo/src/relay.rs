//! A TCP relay that delays, limits or blocks the traffic between two demo nodes.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// The size of one read from a socket, and the limit on chunks in flight in one direction.
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_MAX: usize = 1_024;
/// The most that a connection sends in one turn if the bandwidth is limited.
const TURN_BYTES: usize = 4 << 10;
/// A connection reads no more while its data waits longer than this for bandwidth.
const BACKLOG: Duration = Duration::from_millis(5);

/// The simulated network between two nodes, the same in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkState {
    /// The one-way delay.
    pub delay: Duration,
    /// The most by which a chunk's delay is longer. Chunks keep their order.
    pub jitter: Duration,
    pub bandwidth: Option<Bandwidth>,
    /// The link is partitioned. Data is delivered after it heals, as with TCP retransmission.
    pub is_cut: bool,
}

impl fmt::Display for LinkState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_cut {
            return formatter.write_str("cut");
        }
        let millis = |time: Duration| time.as_secs_f64() * 1_000.0;
        write!(formatter, "{:.0} ms", millis(self.delay * 2))?;
        if !self.jitter.is_zero() {
            write!(formatter, " with {:.0} ms jitter", millis(self.jitter))?;
        }
        self.bandwidth.map_or(Ok(()), |bandwidth| write!(formatter, " at {bandwidth}"))
    }
}

/// The bandwidth of each direction of a link.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bandwidth {
    bits_per_second: f64,
}

impl FromStr for Bandwidth {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Bandwidth, &'static str> {
        let text = text.to_ascii_lowercase();
        let text = text.trim_suffix("/s");
        let in_unit = |(unit, bits): (&str, f64)| {
            Some(text.strip_suffix(unit)?.trim().parse::<f64>().ok()? * bits)
        };
        let bits = [("kbit", 1e3), ("mbit", 1e6), ("gbit", 1e9)].into_iter().find_map(in_unit);
        let bits = bits.filter(|bits| (1e3..=1e12).contains(bits));
        let hint = "expected a bandwidth from 1kbit to 1000Gbit, such as 20Mbit";
        bits.map(|bits_per_second| Bandwidth { bits_per_second }).ok_or(hint)
    }
}

impl fmt::Display for Bandwidth {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} Mbit/s", self.bits_per_second / 1e6)
    }
}

/// The link between two nodes.
pub struct Link {
    pub state: watch::Sender<LinkState>,
    /// A change makes the link drop all further data of its open connections.
    forgotten: watch::Sender<()>,
    /// For each direction, when the data that waits for bandwidth has left.
    free_at: Mutex<[Instant; 2]>,
}

impl Link {
    pub fn new(state: LinkState) -> Arc<Link> {
        let (state, forgotten) = (watch::Sender::new(state), watch::Sender::new(()));
        Arc::new(Link { state, forgotten, free_at: Mutex::new([Instant::now(); 2]) })
    }

    /// Silently ends the open connections, as a firewall does that has lost its state.
    pub fn forget_connections(&self) {
        self.forgotten.send_replace(());
    }

    /// Queues `bytes` for the bandwidth of one direction, and returns when they have left.
    fn departure(&self, is_upward: bool, bytes: usize) -> Instant {
        let now = Instant::now();
        let Some(bandwidth) = self.state.borrow().bandwidth else { return now };
        let time = Duration::from_secs_f64(8.0 * bytes as f64 / bandwidth.bits_per_second);
        let free_at = &mut self.free_at.lock()[usize::from(is_upward)];
        *free_at = now.max(*free_at) + time;
        *free_at
    }

    async fn until_open(&self) {
        // This link holds the sender, so the wait cannot fail.
        let _ = self.state.subscribe().wait_for(|state| !state.is_cut).await;
    }
}

/// Starts a relay to `to` and returns the relay's address. It runs until the runtime shuts down.
/// `is_upward` says whether `to` is the node with the higher number.
pub async fn open(to: SocketAddr, link: Arc<Link>, is_upward: bool) -> std::io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    runtime::spawn(async move {
        loop {
            let Ok((client, _)) = listener.accept().await else {
                // Assume that file descriptors have run out, and retry after other connections have
                // had time to close.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            runtime::spawn(relay_connection(client, to, Arc::clone(&link), is_upward));
        }
    });
    Ok(address)
}

async fn relay_connection(mut client: TcpStream, to: SocketAddr, link: Arc<Link>, is_upward: bool) {
    link.until_open().await;
    let Ok(mut server) = TcpStream::connect(to).await else { return };
    for stream in [&client, &server] {
        // Ignore errors, because a failure to set `TCP_NODELAY` only adds latency.
        let _ = stream.set_nodelay(true);
    }
    let mut forgotten = link.forgotten.subscribe();
    let (client_read, client_write) = client.split();
    let (server_read, server_write) = server.split();
    // Nodes never half-close a connection, so the end of either direction ends both.
    tokio::select! {
        () = forward(client_read, server_write, &link, is_upward) => return,
        () = forward(server_read, client_write, &link, !is_upward) => return,
        _ = forgotten.changed() => {}
    }
    tokio::join!(discard(client), discard(server));
}

async fn discard(mut stream: TcpStream) {
    // An error ends the connection too.
    let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    link: &Link,
    is_upward: bool,
) {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let reading = async move {
        loop {
            let is_limited = link.state.borrow().bandwidth.is_some();
            let mut chunk = Vec::with_capacity(if is_limited { TURN_BYTES } else { CHUNK_BYTES });
            match from.read_buf(&mut chunk).await {
                Ok(0) | Err(_) => return,
                Ok(_) => {}
            }
            let LinkState { delay, jitter, .. } = *link.state.borrow();
            let departure = link.departure(is_upward, chunk.len());
            let due = departure + delay + jitter.mul_f64(rand::random());
            if sender.send((due, chunk)).await.is_err() {
                return;
            }
            if departure > Instant::now() + BACKLOG {
                tokio::time::sleep_until(departure - BACKLOG).await;
            }
        }
    };
    let writing = async move {
        while let Some((due, chunk)) = chunks.recv().await {
            tokio::time::sleep_until(due).await;
            link.until_open().await;
            if to.write_all(&chunk).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(reading, writing);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address of a relay to a server that returns what it receives.
    async fn echo_server(link: &Arc<Link>) -> SocketAddr {
        let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let to = server.local_addr().expect("an address");
        tokio::spawn(async move {
            while let Ok((stream, _)) = server.accept().await {
                let (mut from, mut to) = stream.into_split();
                tokio::spawn(async move { tokio::io::copy(&mut from, &mut to).await });
            }
        });
        open(to, Arc::clone(link), true).await.expect("opens")
    }

    async fn echo(client: &mut TcpStream, sent: &[u8]) -> Duration {
        let (begun, mut received) = (Instant::now(), vec![0; sent.len()]);
        client.write_all(sent).await.expect("written");
        client.read_exact(&mut received).await.expect("echoed");
        assert_eq!(received, sent);
        begun.elapsed()
    }

    #[tokio::test]
    async fn relay_delays_data_and_holds_it_during_a_partition() {
        let link =
            Link::new(LinkState { delay: Duration::from_millis(40), ..LinkState::default() });
        let mut client = TcpStream::connect(echo_server(&link).await).await.expect("connects");
        assert!(echo(&mut client, &[1]).await >= Duration::from_millis(80));
        link.state.send_modify(|state| state.is_cut = true);
        let free = Arc::clone(&link);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(200)).await;
            free.state.send_modify(|state| state.is_cut = false);
        });
        assert!(echo(&mut client, &[2]).await >= Duration::from_millis(190));
    }

    #[tokio::test]
    async fn relay_limits_bandwidth_and_keeps_the_order_under_jitter() {
        let (jitter, bandwidth) = (Duration::from_millis(20), "2Mbit".parse().ok());
        let link = Link::new(LinkState { jitter, bandwidth, ..LinkState::default() });
        let mut client = TcpStream::connect(echo_server(&link).await).await.expect("connects");
        let sent: Vec<u8> = (0..=250).cycle().take(50_000).collect();
        assert!(echo(&mut client, &sent).await >= Duration::from_millis(200));
    }

    #[tokio::test]
    async fn forgotten_connection_is_silent_and_a_new_one_works() {
        let link = Link::new(LinkState::default());
        let address = echo_server(&link).await;
        let mut old = TcpStream::connect(address).await.expect("connects");
        echo(&mut old, &[1]).await;
        link.forget_connections();
        echo(&mut TcpStream::connect(address).await.expect("connects"), &[2]).await;
        let answer = tokio::time::timeout(Duration::from_millis(100), echo(&mut old, &[3]));
        assert!(answer.await.is_err());
    }

    #[test]
    fn bandwidth_needs_a_unit_of_bits() {
        let shown = |text: &str| text.parse::<Bandwidth>().map(|parsed| parsed.to_string()).ok();
        assert_eq!(shown("20Mbit").as_deref(), Some("20 Mbit/s"));
        assert_eq!(shown("500 kbit/s").as_deref(), Some("0.5 Mbit/s"));
        for wrong in ["20", "20MB", "0Mbit", "-1Mbit", "infGbit", "NaNkbit", ""] {
            assert_eq!(shown(wrong), None, "{wrong}");
        }
    }
}
