//! A packet switch between network namespaces. It applies [`Links`], and needs neither netem nor a
//! firewall.
//!
//! ```text
//!  node 1, 10.0.0.1 ── TUN ──┐
//!  node 2, 10.0.0.2 ── TUN ──┼── switch ── TUN ── clients, whose packets always pass
//!  node 3, 10.0.0.3 ── TUN ──┘
//! ```
//!
//! Blocked and lost packets are dropped, including acknowledgements, so the kernel's TCP must
//! recover. The next packet of a cut connection resets both of its ends.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::namespace::Namespace;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Links, Network, Place};

const NODE_PORT: u16 = 7432;
/// The MTU of a TUN device.
const PACKET_BYTES: usize = 1_500;
/// The most packets that can be queued on one delayed link. Further packets are dropped, as a
/// router would drop them.
const PACKETS_IN_FLIGHT: usize = 4_096;
/// Packets that would wait longer than this for bandwidth are dropped too.
const BACKLOG_MAX: Duration = Duration::from_millis(100);

/// The first byte of an IPv4 header without options. The constants below give the field offsets in
/// a TCP packet with such a header (RFC 791, RFC 9293).
const PLAIN_IPV4: u8 = 0x45;
const PROTOCOL_AT: usize = 9;
const ADDRESSES_AT: usize = 12;
const PORTS_AT: usize = 20;
const SEQUENCES_AT: usize = 24;
const FLAGS_AT: usize = 33;
const CHECKSUM_AT: usize = 36;
const HEADERS_BYTES: usize = 40;
const TCP: u8 = 6;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// A TUN device. It is wrapped as a pipe, because tokio has no other safe way to poll a file.
type Device = pipe::Receiver;
type Devices = Rc<Vec<Device>>;

impl Network {
    /// Tests whether [`Network::of_namespaces`] can work on this machine.
    pub fn try_namespaces() -> std::io::Result<()> {
        Namespace::create(address(0)).map(drop)
    }

    /// Creates a namespace for each node and one for clients. **The calling thread permanently
    /// enters the clients' namespace.** Only it, and the threads and processes that it starts, can
    /// reach the nodes.
    pub fn of_namespaces(nodes: usize) -> Network {
        let create = |index| Namespace::create(address(index)).expect("root can make namespaces");
        let (mut namespaces, devices): (Vec<_>, Vec<_>) = (0..=nodes).map(create).unzip();
        namespaces.pop().expect("the last is that of the clients").enter();
        let addresses = (0..nodes).map(|index| SocketAddr::from((address(index), NODE_PORT)));
        let places = addresses.map(|node| Place { node, advertised: node }).collect();
        Network::run(places, namespaces, move |links| {
            let watch =
                |device| Device::from_file_unchecked(device).expect("a device can be polled");
            let devices: Devices = Rc::new(devices.into_iter().map(watch).collect());
            for from in 0..=nodes {
                tokio::task::spawn_local(switch(from, devices.clone(), links.clone()));
            }
        })
    }
}

fn address(index: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(index + 1).expect("there are few nodes"))
}

/// Forwards the packets that one namespace sends.
async fn switch(from: usize, devices: Devices, links: Links) {
    let clients = links.nodes();
    let lines: Vec<_> = (0..clients).map(|to| delay_line(devices.clone(), to)).collect();
    // This map detects TCP connections that were opened before their link was cut. Each link counts
    // its cuts, and the map stores that count when a connection sends its SYN. If the link's count
    // is higher later, the connection is reset. The number of ports bounds the map's size.
    let mut cuts_before = HashMap::new();
    // The same for forgotten connections.
    let mut forgotten_before = HashMap::new();
    let mut buffer = [0; PACKET_BYTES];
    loop {
        devices[from].readable().await.expect("a device lives as long as its handle");
        let Ok(length) = devices[from].try_read(&mut buffer) else { continue };
        let packet = &mut buffer[..length];
        let Some(to) = receiver(packet, devices.len()) else { continue };
        if from == clients || to == clients {
            deliver(&devices[to], packet);
            continue;
        }
        let pair = &links.pairs[from][to].direction;
        let (link, cuts) = (pair.state(), pair.cuts());
        let forgotten = pair.forgettings();
        let is_lost = rand::random_ratio(link.lost_per_mille, 1_000);
        if !link.passes(length) || is_lost || pair.backlog() > BACKLOG_MAX {
            continue;
        }
        let connection = (to, word(packet, PORTS_AT), word(packet, PORTS_AT + 2));
        let flags = packet[FLAGS_AT];
        if flags & SYN != 0 {
            cuts_before.insert(connection, cuts);
            forgotten_before.insert(connection, forgotten);
            links.opened.fetch_add(u64::from(flags & ACK != 0), Ordering::Relaxed);
        }
        if forgotten_before.get(&connection).is_some_and(|before| *before != forgotten) {
            continue;
        }
        let due = pair.departure(length) + link.draw_delay();
        if flags & RST == 0 && cuts_before.get(&connection) != Some(&cuts) {
            make_reset(packet);
            deliver(&devices[to], packet);
            swap_direction(packet);
            deliver(&devices[from], packet);
        } else if due <= Instant::now() {
            deliver(&devices[to], packet);
        } else {
            // A full queue drops the packet.
            let _ = lines[to].try_send((due, packet.to_vec()));
        }
    }
}

/// Delivers packets in order, each at its due time.
fn delay_line(devices: Devices, to: usize) -> mpsc::Sender<(Instant, Vec<u8>)> {
    let (line, mut waiting) = mpsc::channel::<(Instant, Vec<u8>)>(PACKETS_IN_FLIGHT);
    tokio::task::spawn_local(async move {
        while let Some((due, packet)) = waiting.recv().await {
            tokio::time::sleep_until(due).await;
            deliver(&devices[to], &packet);
        }
    });
    line
}

fn deliver(device: &Device, packet: &[u8]) {
    // A failed write is an ordinary packet loss.
    let _ = rustix::io::write(device, packet);
}

/// The index of the destination namespace; `None` unless the packet is TCP.
fn receiver(packet: &[u8], namespaces: usize) -> Option<usize> {
    let headers = packet.get(..HEADERS_BYTES)?;
    let is_tcp = headers[0] == PLAIN_IPV4 && headers[PROTOCOL_AT] == TCP;
    let target = &headers[ADDRESSES_AT + 4..PORTS_AT];
    (0..namespaces).find(|index| is_tcp && address(*index).octets() == target)
}

fn word(packet: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([packet[at], packet[at + 1]])
}

/// Sets the RST flag and updates the checksum incrementally (RFC 1624).
fn make_reset(packet: &mut [u8]) {
    packet[FLAGS_AT] |= RST;
    let (checksum, borrow) = word(packet, CHECKSUM_AT).overflowing_sub(RST.into());
    let checksum = checksum - u16::from(borrow);
    packet[CHECKSUM_AT..][..2].copy_from_slice(&checksum.to_be_bytes());
}

/// Swaps the packet's source and destination addresses, its ports, and its sequence and
/// acknowledgement numbers. The checksums stay valid, because they do not depend on the order of
/// words.
fn swap_direction(packet: &mut [u8]) {
    for (at, bytes) in [(ADDRESSES_AT, 4), (PORTS_AT, 2), (SEQUENCES_AT, 4)] {
        packet[at..][..2 * bytes].rotate_left(bytes);
    }
}

#[cfg(test)]
mod needs_setup {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::network::LinkState;

    const MOMENT: Duration = Duration::from_millis(100);
    const LIMIT: Duration = Duration::from_secs(30);

    fn receive(mut stream: &TcpStream, limit: Duration) -> Result<(), ErrorKind> {
        stream.set_read_timeout(Some(limit)).expect("a socket takes a limit");
        stream.read_exact(&mut [0]).map_err(|error| error.kind())
    }

    fn exercise_each_fault() {
        let Network { places, links, namespaces, .. } = &Network::of_namespaces(2);
        let listener = namespaces[1].within(|| TcpListener::bind(places[1].node)).expect("binds");
        let one =
            namespaces[0].within(|| TcpStream::connect(places[1].advertised)).expect("connects");
        let (other, _) = listener.accept().expect("accepts");
        let send = |mut stream: &TcpStream| stream.write_all(&[1]).expect("sends");
        let free = LinkState::default();
        for link in
            [LinkState { blocked: true, ..free }, LinkState { lost_per_mille: 1_000, ..free }]
        {
            links.set(0, 1, link);
            send(&one);
            assert_eq!(receive(&other, MOMENT), Err(ErrorKind::WouldBlock), "{link:?}");
            links.heal();
            assert_eq!(receive(&other, LIMIT), Ok(()), "sent again");
        }
        links.set(0, 1, LinkState { blocked: true, ..free });
        links.set(1, 0, LinkState { delay: MOMENT, ..free });
        let begun = Instant::now();
        send(&other);
        assert_eq!(receive(&one, LIMIT), Ok(()), "the reverse direction is open");
        assert!(begun.elapsed() >= MOMENT);
        links.set(0, 1, LinkState { drops_large: true, ..free });
        send(&one);
        assert_eq!(receive(&other, LIMIT), Ok(()), "a small packet passes");
        (&one).write_all(&[1; PACKET_BYTES]).expect("sends");
        assert_eq!(receive(&other, MOMENT), Err(ErrorKind::WouldBlock));
        links.heal();
        assert_eq!(receive(&other, LIMIT), Ok(()), "sent again");
        links.cut(0, 1);
        let reset = (&one).write_all(&[1]).map_err(|error| error.kind());
        assert_eq!(reset.and_then(|()| receive(&one, LIMIT)), Err(ErrorKind::ConnectionReset));
        let one =
            namespaces[0].within(|| TcpStream::connect(places[1].advertised)).expect("connects");
        let (other, _) = listener.accept().expect("accepts");
        links.forget(0, 1);
        send(&one);
        assert_eq!(receive(&other, MOMENT), Err(ErrorKind::WouldBlock), "forgotten");
    }

    /// The packet switch can block, drop and delay packets, and reset connections.
    #[test]
    fn each_injected_network_fault_takes_effect() {
        crate::setup::as_root(|| {
            Network::try_namespaces().expect("network namespaces can be created");
            std::thread::spawn(exercise_each_fault).join().expect("the faults take effect");
        });
    }
}
