//! A simulated TCP network, whose connections deliver bytes in order, with delays, and can break.
//!
//! A lost segment is retransmitted and arrives late, and data sent over a cut link waits until the
//! link is healed. A connection breaks when a process exits or the network resets it. After a power
//! loss the peer notices only when the machine is back. Connections are independent, so messages on
//! different ones can overtake each other. On a link with limited bandwidth, they take turns to send
//! a packet.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use transport::{Io, Sockets};

use crate::clock::{MICRO, MILLI, SECOND};
use crate::random::Random;
use crate::trace::{Trace, mix};

/// The maximum number of bytes that may be in flight or unread in one direction of a connection.
const WINDOW: usize = 256 << 10;
const SEGMENT: usize = 64 << 10;
/// The most that a link with limited bandwidth sends at once.
const PACKET: usize = 1_400;
/// The largest segment that passes a link which drops large ones.
const SMALL_SEGMENT: usize = 200;
/// A write of this size counts as bulk data.
const BULK_WRITE: usize = 4 << 10;
/// The limit on connections that wait for a listener to accept them.
const BACKLOG: usize = 64;

/// The ports on which a node listens: one for other nodes and one for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    Nodes,
    Clients,
}

/// The state of the link from one node to another.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    pub is_cut: bool,
    /// Whether large segments are dropped, as on a path with a wrong MTU.
    pub drops_large: bool,
    /// The extra delay in nanoseconds.
    pub extra_delay: u64,
}

/// A handle to the shared network.
#[derive(Clone)]
pub struct Net(Arc<Mutex<State>>);

struct State {
    now: u64,
    random: Random,
    trace: Trace,
    /// The maximum delay of a network message in the absence of faults.
    delay: u64,
    /// The number of TCP segments per thousand that are lost.
    loss: u64,
    links: BTreeMap<(u64, u64), Link>,
    /// The delays between nodes of different regions. They are not faults.
    distances: BTreeMap<(u64, u64), u64>,
    /// The links with limited bandwidth. That is no fault either.
    bottlenecks: BTreeMap<(u64, u64), Bottleneck>,
    bulk_bytes: BTreeMap<u64, u64>,
    pipes: BTreeMap<u64, Pipe>,
    last_pipe: u64,
    listeners: BTreeMap<(u64, Port), Listener>,
    dials: Vec<Dial>,
}

struct Bottleneck {
    bytes_per_second: u64,
    /// When the latest packet has left.
    free_at: u64,
    /// The pipes with unsent data, in the order of their turns.
    turns: VecDeque<u64>,
}

#[derive(Default)]
struct Listener {
    waiting: VecDeque<Socket>,
    waker: Option<Waker>,
}

struct Dial {
    from: u64,
    to: u64,
    port: Port,
    at: u64,
    answer: oneshot::Sender<io::Result<Socket>>,
}

/// One direction of a connection.
struct Pipe {
    from: u64,
    to: u64,
    /// The segments that wait for bandwidth.
    unsent: VecDeque<Bytes>,
    /// The segments in flight, with their arrival times. An empty one is a FIN.
    in_flight: VecDeque<(u64, Bytes)>,
    arrived: VecDeque<Bytes>,
    held: usize,
    /// How many of the connection's two sockets are still open.
    sides: usize,
    last_arrival: u64,
    /// The writer's FIN has arrived.
    ended: bool,
    /// The connection was reset, for both endpoints.
    reset: bool,
    /// Whether one side has lost power, or a firewall has forgotten the connection. No data
    /// arrives, and nobody is notified.
    silent: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn send_fin(&mut self, now: u64) {
        if self.unsent.is_empty() {
            self.in_flight.push_back((self.last_arrival.max(now + MILLI), Bytes::new()));
        } else {
            self.unsent.push_back(Bytes::new());
        }
    }
}

fn broken() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}

impl State {
    fn link(&self, from: u64, to: u64) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or_default()
    }

    fn time(&mut self, from: u64, to: u64) -> u64 {
        let mut time =
            self.random.between(100 * MICRO, self.delay) + self.link(from, to).extra_delay;
        time += self.distances.get(&(from, to)).copied().unwrap_or_default();
        let mut again = 200 * MILLI;
        while self.random.per_mille(self.loss) {
            self.trace.mark("segment sent again");
            time += again;
            again *= 2;
        }
        time
    }

    fn pipe(&mut self, from: u64, to: u64) -> u64 {
        self.last_pipe += 1;
        let pipe = Pipe {
            from,
            to,
            unsent: VecDeque::new(),
            in_flight: VecDeque::new(),
            arrived: VecDeque::new(),
            held: 0,
            sides: 2,
            last_arrival: 0,
            ended: false,
            reset: false,
            silent: false,
            reader: None,
            writer: None,
        };
        self.pipes.insert(self.last_pipe, pipe);
        self.last_pipe
    }

    /// Sends the packets for which the links with limited bandwidth have had time.
    fn transmit(&mut self) {
        let mut bottlenecks = std::mem::take(&mut self.bottlenecks);
        for ((from, to), bottleneck) in &mut bottlenecks {
            while bottleneck.free_at <= self.now
                && let Some(number) = bottleneck.turns.pop_front()
            {
                let time = self.time(*from, *to);
                let Some(pipe) = self.pipes.get_mut(&number) else { continue };
                let Some(front) = pipe.unsent.front_mut() else { continue };
                let packet = front.split_to(front.len().min(PACKET));
                if front.is_empty() {
                    pipe.unsent.pop_front();
                }
                bottleneck.free_at += packet.len() as u64 * SECOND / bottleneck.bytes_per_second;
                pipe.last_arrival = pipe.last_arrival.max(bottleneck.free_at + time);
                pipe.in_flight.push_back((pipe.last_arrival, packet));
                if !pipe.unsent.is_empty() {
                    bottleneck.turns.push_back(number);
                }
            }
        }
        self.bottlenecks = bottlenecks;
    }

    /// Delivers the segments that are due, and returns the readers to wake.
    fn deliver(&mut self) -> Vec<Waker> {
        let mut wakers = Vec::new();
        for (number, pipe) in &mut self.pipes {
            let link = self.links.get(&(pipe.from, pipe.to)).copied().unwrap_or_default();
            if link.is_cut || pipe.silent {
                continue;
            }
            let fits = |bytes: &Bytes| !link.drops_large || bytes.len() <= SMALL_SEGMENT;
            while pipe.in_flight.front().is_some_and(|(at, bytes)| *at <= self.now && fits(bytes)) {
                let Some((_, bytes)) = pipe.in_flight.pop_front() else { break };
                self.trace.line(format_args!(
                    "net {}>{} #{number} {} bytes {:08x}",
                    pipe.from,
                    pipe.to,
                    bytes.len(),
                    mix(7, &bytes) as u32
                ));
                if bytes.is_empty() {
                    pipe.ended = true;
                } else {
                    pipe.arrived.push_back(bytes);
                }
                wakers.extend(pipe.reader.take());
            }
        }
        wakers
    }

    /// Completes a connection attempt. If the dialing task is no longer waiting, returns the
    /// undelivered result. The caller must release the network's lock before it drops that result.
    fn connect(
        net: &Net,
        state: &mut State,
        dial: Dial,
        wakers: &mut Vec<Waker>,
    ) -> Option<io::Result<Socket>> {
        let Dial { from, to, port, answer, .. } = dial;
        let key = (to, port);
        if state.listeners.get(&key).is_none_or(|listener| listener.waiting.len() >= BACKLOG) {
            return answer.send(Err(io::ErrorKind::ConnectionRefused.into())).err();
        }
        let (there, back) = (state.pipe(from, to), state.pipe(to, from));
        let here = Socket { net: net.clone(), read: back, write: there };
        let other = Socket { net: net.clone(), read: there, write: back };
        let listener = state.listeners.get_mut(&key).expect("looked up above");
        listener.waiting.push_back(other);
        wakers.extend(listener.waker.take());
        state.trace.line(format_args!("net {from} connects to {to} #{there}"));
        answer.send(Ok(here)).err()
    }
}

impl Net {
    pub fn new(seed: u64, delay: u64, loss: u64, trace: Trace) -> Net {
        Net(Arc::new(Mutex::new(State {
            now: 0,
            random: Random::new(seed ^ 0x6E65_7477_6F72_6B00),
            trace,
            delay: delay.max(200 * MICRO),
            loss,
            links: BTreeMap::new(),
            distances: BTreeMap::new(),
            bottlenecks: BTreeMap::new(),
            bulk_bytes: BTreeMap::new(),
            pipes: BTreeMap::new(),
            last_pipe: 0,
            listeners: BTreeMap::new(),
            dials: Vec::new(),
        })))
    }

    pub fn now(&self) -> u64 {
        self.0.lock().now
    }

    /// Advances the network to `now`.
    pub fn advance(&self, now: u64) {
        let mut wakers = Vec::new();
        let mut due = Vec::new();
        {
            let state = &mut *self.0.lock();
            state.now = now;
            state.transmit();
            let links = &state.links;
            let cut = |from, to| links.get(&(from, to)).is_some_and(|link: &Link| link.is_cut);
            for dial in std::mem::take(&mut state.dials) {
                let passes = !cut(dial.from, dial.to) && !cut(dial.to, dial.from);
                if dial.at <= now && passes { due.push(dial) } else { state.dials.push(dial) }
            }
            state.dials.retain(|dial| !dial.answer.is_closed());
        }
        for dial in due.into_iter().filter(|dial| !dial.answer.is_closed()) {
            let unwanted = State::connect(self, &mut self.0.lock(), dial, &mut wakers);
            drop(unwanted);
        }
        wakers.extend(self.0.lock().deliver());
        wakers.into_iter().for_each(Waker::wake);
    }

    pub fn set_distance(&self, from: u64, to: u64, delay: u64) {
        self.0.lock().distances.insert((from, to), delay);
    }

    pub fn set_bandwidth(&self, from: u64, to: u64, bytes_per_second: u64) {
        let bottleneck = Bottleneck { bytes_per_second, free_at: 0, turns: VecDeque::new() };
        self.0.lock().bottlenecks.insert((from, to), bottleneck);
    }

    /// How much bulk data a machine has sent.
    pub fn bulk_bytes(&self, from: u64) -> u64 {
        self.0.lock().bulk_bytes.get(&from).copied().unwrap_or_default()
    }

    pub fn set_link(&self, from: u64, to: u64, link: Link) {
        self.0.lock().links.insert((from, to), link);
    }

    pub fn link(&self, from: u64, to: u64) -> Link {
        self.0.lock().link(from, to)
    }

    /// Heals all links and stops packet loss.
    pub fn calm(&self) {
        let state = &mut *self.0.lock();
        state.links.clear();
        state.loss = 0;
    }

    /// Breaks all connections between two nodes.
    pub fn reset(&self, one: u64, other: u64) {
        self.break_where(|pipe| {
            (pipe.from.min(pipe.to), pipe.from.max(pipe.to)) == (one.min(other), one.max(other))
        });
    }

    fn break_where(&self, which: impl Fn(&Pipe) -> bool) {
        let mut wakers = Vec::new();
        for pipe in self.0.lock().pipes.values_mut().filter(|pipe| which(pipe)) {
            pipe.reset = true;
            wakers.extend(pipe.reader.take());
            wakers.extend(pipe.writer.take());
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Silently drops all traffic of a machine that has lost power.
    pub fn silence(&self, node: u64) {
        self.silence_where(|pipe| pipe.from == node || pipe.to == node);
    }

    /// Silently drops all traffic of the open connections between two nodes. New ones work.
    pub fn forget(&self, one: u64, other: u64) {
        self.silence_where(|pipe| [(one, other), (other, one)].contains(&(pipe.from, pipe.to)));
    }

    fn silence_where(&self, which: impl Fn(&Pipe) -> bool) {
        for pipe in self.0.lock().pipes.values_mut().filter(|pipe| which(pipe)) {
            pipe.silent = true;
            pipe.unsent.clear();
            pipe.in_flight.clear();
        }
    }

    /// Prepares the network for a new process on `node`: removes the node's listeners, and resets
    /// the connections that were left open when it lost power.
    pub fn begin(&self, node: u64) {
        self.end(node);
        self.break_where(|pipe| (pipe.from == node || pipe.to == node) && pipe.silent);
    }

    /// Removes the listeners of a process that has exited.
    pub fn end(&self, node: u64) {
        let gone: Vec<Listener> = {
            let state = &mut *self.0.lock();
            let keys = [(node, Port::Nodes), (node, Port::Clients)];
            keys.iter().filter_map(|key| state.listeners.remove(key)).collect()
        };
        // The listeners are dropped outside the lock, because dropping their sockets locks the
        // network.
        drop(gone);
    }

    /// Connects to a node.
    pub fn dial(&self, from: u64, to: u64, port: Port) -> BoxFuture<'static, io::Result<Socket>> {
        let (answer, connected) = oneshot::channel();
        let state = &mut *self.0.lock();
        let at = state.now + state.time(from, to) + state.time(to, from);
        state.dials.push(Dial { from, to, port, at, answer });
        Box::pin(async move { connected.await.unwrap_or_else(|_| Err(broken())) })
    }

    /// Accepts the next connection to a node.
    pub fn accept(&self, node: u64, port: Port) -> BoxFuture<'static, io::Result<Socket>> {
        let net = self.clone();
        net.0.lock().listeners.entry((node, port)).or_default();
        Box::pin(std::future::poll_fn(move |context| {
            let state = &mut *net.0.lock();
            let Some(listener) = state.listeners.get_mut(&(node, port)) else {
                return Poll::Ready(Err(broken()));
            };
            match listener.waiting.pop_front() {
                Some(socket) => Poll::Ready(Ok(socket)),
                None => {
                    listener.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        }))
    }
}

/// One side of a connection.
pub struct Socket {
    net: Net,
    read: u64,
    write: u64,
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.net.0.lock();
        let Some(pipe) = state.pipes.get_mut(&self.read) else {
            return Poll::Ready(Err(broken()));
        };
        if let Some(front) = pipe.arrived.front_mut() {
            let count = front.len().min(buffer.remaining());
            buffer.put_slice(&front[..count]);
            front.advance(count);
            if front.is_empty() {
                pipe.arrived.pop_front();
            }
            pipe.held -= count;
            let writer = pipe.writer.take();
            drop(state);
            if let Some(writer) = writer {
                writer.wake();
            }
            return Poll::Ready(Ok(()));
        }
        if pipe.reset {
            return Poll::Ready(Err(broken()));
        }
        if pipe.ended {
            return Poll::Ready(Ok(()));
        }
        pipe.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.net.0.lock();
        let now = state.now;
        let Some(pipe) = state.pipes.get(&self.write) else {
            return Poll::Ready(Err(broken()));
        };
        let (from, to) = (pipe.from, pipe.to);
        if pipe.reset {
            return Poll::Ready(Err(broken()));
        }
        let room = WINDOW.saturating_sub(pipe.held);
        let time = if room > 0 { state.time(from, to) } else { 0 };
        let pipe = state.pipes.get_mut(&self.write).expect("looked up above");
        if room == 0 {
            pipe.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let count = bytes.len().min(room).min(SEGMENT);
        pipe.held += count;
        if bytes.len() >= BULK_WRITE {
            *state.bulk_bytes.entry(from).or_default() += count as u64;
        }
        if !pipe.silent && count > 0 {
            let segment = Bytes::copy_from_slice(&bytes[..count]);
            if let Some(bottleneck) = state.bottlenecks.get_mut(&(from, to)) {
                bottleneck.free_at = bottleneck.free_at.max(now);
                if pipe.unsent.is_empty() {
                    bottleneck.turns.push_back(self.write);
                }
                pipe.unsent.push_back(segment);
            } else {
                pipe.last_arrival = pipe.last_arrival.max(now + time);
                pipe.in_flight.push_back((pipe.last_arrival, segment));
            }
        }
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.net.0.lock();
        let now = state.now;
        if let Some(pipe) = state.pipes.get_mut(&self.write) {
            pipe.send_fin(now);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let mut wakers = Vec::new();
        {
            let state = &mut *self.net.0.lock();
            let now = state.now;
            if let Some(pipe) = state.pipes.get_mut(&self.write) {
                if !pipe.silent {
                    pipe.send_fin(now);
                }
                pipe.writer = None;
            }
            // With no reader left, the peer's next write fails.
            if let Some(pipe) = state.pipes.get_mut(&self.read) {
                pipe.reader = None;
                if !pipe.silent {
                    pipe.reset = true;
                    wakers.extend(pipe.writer.take());
                }
            }
            for number in [self.read, self.write] {
                if let Some(pipe) = state.pipes.get_mut(&number) {
                    pipe.sides -= 1;
                    if pipe.sides == 0 {
                        state.pipes.remove(&number);
                    }
                }
            }
        }
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// The simulated sockets with which a node connects to other nodes. A node's address is its number.
pub struct NodeSockets {
    pub net: Net,
    pub node: u64,
}

impl Sockets for NodeSockets {
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let Ok(to) = address.parse() else {
            return Box::pin(async { Err(io::ErrorKind::AddrNotAvailable.into()) });
        };
        let dialled = self.net.dial(self.node, to, Port::Nodes);
        Box::pin(async move { Ok(Box::new(dialled.await?) as Box<dyn Io>) })
    }

    fn accept(&self) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let accepted = self.net.accept(self.node, Port::Nodes);
        Box::pin(async move { Ok(Box::new(accepted.await?) as Box<dyn Io>) })
    }
}
