//! A TCP relay that blocks, delays or narrows each direction of a link, for the demo and the tests.
//!
//! A blocked direction buffers its bytes, as TCP does when packets are lost, and both ends keep the
//! connection until their own timeouts. The buffered bytes arrive when the link is healed, unless
//! the connection is reset first.

mod timer;

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use self::timer::Timer;

const BUFFER_BYTES: usize = 64 << 10;
/// The most chunks of data that a connection buffers in each direction. Beyond that the
/// sender waits, as with a full TCP window.
const CHUNKS_IN_FLIGHT: usize = 512;
/// The most that a connection sends in one turn on a link with limited bandwidth.
const TURN_BYTES: usize = 4 << 10;
/// A connection reads no more while its data waits longer than this for bandwidth.
const BACKLOG: Duration = Duration::from_millis(5);
/// The most data that passes at once on a link that drops large packets.
const SMALL_BYTES: usize = 1_200;
/// Linux's minimum retransmission timeout.
const RETRANSMISSION_DELAY: Duration = Duration::from_millis(200);

/// The state of one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkState {
    pub blocked: bool,
    pub delay: Duration,
    /// The packet loss rate, in thousandths. The relay simulates a loss by delaying a chunk of data
    /// by the retransmission timeout, and all later chunks wait behind it.
    pub lost_per_mille: u32,
    /// The most by which each chunk's delay is longer than `delay`. Chunks keep their order.
    pub jitter: Duration,
    /// The bandwidth that all connections share.
    pub bytes_per_second: Option<u64>,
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

    pub fn passes(&self, bytes: usize) -> bool {
        !self.blocked && (!self.drops_large || bytes <= SMALL_BYTES)
    }

    pub fn draw_delay(&self) -> Duration {
        self.delay + self.jitter.mul_f64(rand::random())
    }
}

/// One direction of a link. It can be used from any thread.
pub struct Direction {
    link: watch::Sender<LinkState>,
    cuts: watch::Sender<u64>,
    forgotten: watch::Sender<u64>,
    /// When the data that waits for bandwidth has left.
    free_at: watch::Sender<Instant>,
}

impl Default for Direction {
    fn default() -> Direction {
        let (link, cuts, forgotten) = Default::default();
        Direction { link, cuts, forgotten, free_at: watch::Sender::new(Instant::now()) }
    }
}

impl Direction {
    pub fn state(&self) -> LinkState {
        *self.link.borrow()
    }

    pub fn set(&self, state: LinkState) {
        self.link.send_replace(state);
    }

    /// Resets the connections that were opened in this direction.
    pub fn cut(&self) {
        self.cuts.send_modify(|count| *count += 1);
    }

    /// Silently drops all further traffic of those connections, as a firewall does that has lost its
    /// state. New connections work.
    pub fn forget(&self) {
        self.forgotten.send_modify(|count| *count += 1);
    }

    /// The number of calls of [`Direction::cut`].
    pub fn cuts(&self) -> u64 {
        *self.cuts.borrow()
    }

    /// The number of calls of [`Direction::forget`].
    pub fn forgettings(&self) -> u64 {
        *self.forgotten.borrow()
    }

    /// How long the data that already waits for bandwidth will take.
    pub fn backlog(&self) -> Duration {
        self.free_at.borrow().saturating_duration_since(Instant::now())
    }

    /// Queues `bytes` for the link's bandwidth, and returns when they have left.
    pub fn departure(&self, bytes: usize) -> Instant {
        let now = Instant::now();
        let Some(rate) = self.link.borrow().bytes_per_second else { return now };
        let time = Duration::from_secs_f64(bytes as f64 / rate as f64);
        self.free_at.send_modify(|free_at| *free_at = now.max(*free_at) + time);
        *self.free_at.borrow()
    }
}

/// Relays one connection to `target` until it ends. Calls `opened` once `target` has accepted it.
pub async fn pass(
    mut stream: TcpStream,
    target: SocketAddr,
    there: &Direction,
    back: &Direction,
    opened: impl FnOnce(),
) {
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
    opened();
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
async fn pump(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, direction: &Direction) {
    let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_IN_FLIGHT);
    let (link, mut blocked) = (&direction.link, direction.link.subscribe());
    let read = async {
        let sender = sender;
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let is_narrow = link.borrow().bytes_per_second.is_some();
            let most = if is_narrow { TURN_BYTES } else { BUFFER_BYTES };
            match from.read(&mut buffer[..most]).await {
                Ok(0) | Err(_) => return,
                Ok(length) => {
                    let (state, departure) = (*link.borrow(), direction.departure(length));
                    let is_lost = rand::random_ratio(state.lost_per_mille, 1_000);
                    let again = if is_lost { RETRANSMISSION_DELAY } else { Duration::ZERO };
                    let due = departure + state.draw_delay() + again;
                    if direction.backlog() > BACKLOG {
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
        let Ok(mut timer) = Timer::new() else { return };
        while let Some((due, bytes)) = receiver.recv().await {
            if timer.sleep_until(due).await.is_err()
                || blocked.wait_for(|link| link.passes(bytes.len())).await.is_err()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_waits_for_the_bandwidth_that_earlier_data_takes() {
        let there = Direction::default();
        there.set(LinkState { bytes_per_second: Some(1_000), ..LinkState::HEALTHY });
        let first = there.departure(100_000);
        assert_eq!(there.departure(2_000) - first, Duration::from_secs(2));
        assert!(Direction::default().departure(100_000) < first);
    }
}
