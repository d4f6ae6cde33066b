//! The links between demo nodes: their settings, and the relays that apply them.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use relay::Direction;
use tokio::net::TcpListener;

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
    state: Mutex<LinkState>,
    /// Toward the node with the lower number, and toward the other.
    directions: [Direction; 2],
}

impl Link {
    pub fn new(state: LinkState) -> Arc<Link> {
        let link = Link { state: Mutex::default(), directions: Default::default() };
        link.change(|own| *own = state);
        Arc::new(link)
    }

    pub fn state(&self) -> LinkState {
        *self.state.lock()
    }

    pub fn change(&self, change: impl FnOnce(&mut LinkState)) {
        let mut state = self.state.lock();
        change(&mut state);
        let relayed = relay::LinkState {
            blocked: state.is_cut,
            delay: state.delay,
            jitter: state.jitter,
            bytes_per_second: state.bandwidth.map(|rate| (rate.bits_per_second / 8.0) as u64),
            ..relay::LinkState::HEALTHY
        };
        self.directions.iter().for_each(|direction| direction.set(relayed));
    }

    /// Silently ends the open connections, as a firewall does that has lost its state.
    pub fn forget_connections(&self) {
        self.directions.iter().for_each(Direction::forget);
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
            let link = Arc::clone(&link);
            runtime::spawn(async move {
                let there = &link.directions[usize::from(is_upward)];
                let back = &link.directions[usize::from(!is_upward)];
                relay::pass(client, to, there, back, || ()).await;
            });
        }
    });
    Ok(address)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::time::Instant;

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
        link.change(|state| state.is_cut = true);
        let free = Arc::clone(&link);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(200)).await;
            free.change(|state| state.is_cut = false);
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
