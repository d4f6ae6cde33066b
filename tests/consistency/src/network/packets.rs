//! A packet switch between network namespaces, which obeys [`Ways`] and needs neither netem nor a firewall in the kernel.
//!
//! ```text
//!  node 1, 10.0.0.1 ── TUN ──┐
//!  node 2, 10.0.0.2 ── TUN ──┼── switch ── TUN ── clients, whose packets always pass
//!  node 3, 10.0.0.3 ── TUN ──┘
//! ```
//!
//! What is blocked or lost is gone, acknowledgements too, and the TCP of the nodes' kernel has to deal with that. A connection
//! that is cut is reset at both ends by its next packet.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::atomic::Ordering;

use ::tests::namespace::Namespace;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Network, Place, Ways};

const NODE_PORT: u16 = 7432;
/// The MTU of a TUN device.
const PACKET_BYTES: usize = 1_500;
/// On one slow way at once; more are lost, as at a router.
const PACKETS_UNDER_WAY: usize = 4_096;

/// The first byte of IPv4 without options, and where such a packet of TCP has what (RFC 791, RFC 9293).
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

/// No pipe, but waited for as one: tokio has no other safe way to wait for a file.
type Device = pipe::Receiver;
type Devices = Rc<Vec<Device>>;

impl Network {
    /// Whether [`Network::of_namespaces`] can be had here, or why not.
    pub fn try_namespaces() -> std::io::Result<()> {
        Namespace::create(address(0)).map(drop)
    }

    /// A namespace for each of so many nodes, and one for clients. **The calling thread moves into that one for good**: only it
    /// and what it starts can reach the nodes.
    pub fn of_namespaces(nodes: usize) -> Network {
        let create = |index| Namespace::create(address(index)).expect("root can make namespaces");
        let (mut namespaces, devices): (Vec<_>, Vec<_>) = (0..=nodes).map(create).unzip();
        namespaces.pop().expect("the last is that of the clients").enter();
        let addresses = (0..nodes).map(|index| SocketAddr::from((address(index), NODE_PORT)));
        let places = addresses.map(|node| Place { node, told: node }).collect();
        Network::run(places, namespaces, move |ways| {
            let watch =
                |device| Device::from_file_unchecked(device).expect("a device can be polled");
            let devices: Devices = Rc::new(devices.into_iter().map(watch).collect());
            for from in 0..=nodes {
                tokio::task::spawn_local(switch(from, devices.clone(), ways.clone()));
            }
        })
    }
}

fn address(index: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(index + 1).expect("there are few nodes"))
}

/// Passes on all that one namespace sends.
async fn switch(from: usize, devices: Devices, ways: Ways) {
    let clients = ways.nodes();
    let lines: Vec<_> = (0..clients).map(|to| delay_line(devices.clone(), to)).collect();
    // How often its way had been cut when a connection began; there are no more than ports.
    let mut cuts_before = HashMap::new();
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
        let pair = &ways.pairs[from][to];
        let (way, cuts) = (*pair.way.borrow(), *pair.cuts.borrow());
        if way.blocked || rand::random_ratio(way.lost_per_mille, 1_000) {
            continue;
        }
        let connection = (to, word(packet, PORTS_AT), word(packet, PORTS_AT + 2));
        let flags = packet[FLAGS_AT];
        if flags & SYN != 0 {
            cuts_before.insert(connection, cuts);
            ways.opened.fetch_add(u64::from(flags & ACK != 0), Ordering::Relaxed);
        }
        if flags & RST == 0 && cuts_before.get(&connection) != Some(&cuts) {
            make_reset(packet);
            deliver(&devices[to], packet);
            turn_round(packet);
            deliver(&devices[from], packet);
        } else if way.delay.is_zero() {
            deliver(&devices[to], packet);
        } else {
            // A line that is full loses it.
            let _ = lines[to].try_send((Instant::now() + way.delay, packet.to_vec()));
        }
    }
}

/// Delivers packets in their order, each when it is due.
fn delay_line(devices: Devices, to: usize) -> mpsc::Sender<(Instant, Vec<u8>)> {
    let (line, mut waiting) = mpsc::channel::<(Instant, Vec<u8>)>(PACKETS_UNDER_WAY);
    tokio::task::spawn_local(async move {
        while let Some((due, packet)) = waiting.recv().await {
            tokio::time::sleep_until(due).await;
            deliver(&devices[to], &packet);
        }
    });
    line
}

fn deliver(device: &Device, packet: &[u8]) {
    // What the kernel does not take is lost, as any packet may be.
    let _ = rustix::io::write(device, packet);
}

/// Which of so many namespaces a packet is for; none unless it is TCP.
fn receiver(packet: &[u8], namespaces: usize) -> Option<usize> {
    let headers = packet.get(..HEADERS_BYTES)?;
    let is_tcp = headers[0] == PLAIN_IPV4 && headers[PROTOCOL_AT] == TCP;
    let target = &headers[ADDRESSES_AT + 4..PORTS_AT];
    (0..namespaces).find(|index| is_tcp && address(*index).octets() == target)
}

fn word(packet: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([packet[at], packet[at + 1]])
}

/// Sets the flag, and takes as much from the checksum (RFC 1624).
fn make_reset(packet: &mut [u8]) {
    packet[FLAGS_AT] |= RST;
    let (checksum, borrow) = word(packet, CHECKSUM_AT).overflowing_sub(RST.into());
    let checksum = checksum - u16::from(borrow);
    packet[CHECKSUM_AT..][..2].copy_from_slice(&checksum.to_be_bytes());
}

/// As if its receiver had sent it. Checksums do not depend on the order of words.
fn turn_round(packet: &mut [u8]) {
    for (at, bytes) in [(ADDRESSES_AT, 4), (PORTS_AT, 2), (SEQUENCES_AT, 4)] {
        packet[at..][..2 * bytes].rotate_left(bytes);
    }
}

#[cfg(test)]
mod needs_setup {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use super::*;
    use crate::network::Way;

    const MOMENT: Duration = Duration::from_millis(100);
    const LIMIT: Duration = Duration::from_secs(30);

    fn hear(mut stream: &TcpStream, limit: Duration) -> Result<(), ErrorKind> {
        stream.set_read_timeout(Some(limit)).expect("a socket takes a limit");
        stream.read_exact(&mut [0]).map_err(|error| error.kind())
    }

    fn turn_each_switch() {
        let Network { places, ways, namespaces, .. } = &Network::of_namespaces(2);
        let listener = namespaces[1].within(|| TcpListener::bind(places[1].node)).expect("binds");
        let one = namespaces[0].within(|| TcpStream::connect(places[1].told)).expect("connects");
        let (other, _) = listener.accept().expect("accepts");
        let say = |mut stream: &TcpStream| stream.write_all(&[1]).expect("sends");
        let free = Way::default();
        for way in [Way { blocked: true, ..free }, Way { lost_per_mille: 1_000, ..free }] {
            ways.set(0, 1, way);
            say(&one);
            assert_eq!(hear(&other, MOMENT), Err(ErrorKind::WouldBlock), "{way:?}");
            ways.heal();
            assert_eq!(hear(&other, LIMIT), Ok(()), "sent again");
        }
        ways.set(0, 1, Way { blocked: true, ..free });
        ways.set(1, 0, Way { delay: MOMENT, ..free });
        let begun = Instant::now();
        say(&other);
        assert_eq!(hear(&one, LIMIT), Ok(()), "the way back is open");
        assert!(begun.elapsed() >= MOMENT);
        ways.heal();
        ways.cut(0, 1);
        let reset = (&one).write_all(&[1]).map_err(|error| error.kind());
        assert_eq!(reset.and_then(|()| hear(&one, LIMIT)), Err(ErrorKind::ConnectionReset));
    }

    #[test]
    fn packets_are_blocked_lost_delayed_and_reset_as_the_ways_say() {
        ::tests::setup::as_root(|| {
            Network::try_namespaces().expect("network namespaces can be created");
            std::thread::spawn(turn_each_switch).join().expect("the switch obeys");
        });
    }
}
