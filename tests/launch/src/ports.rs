//! Provides ports that stay free while a node restarts.
//!
//! The kernel may give an ephemeral port to any connection as soon as its listener closes, so these
//! ports lie below the ephemeral range. A test process reserves a block of them by holding a UDP
//! socket on the block's first port.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

const PORTS: Range<u16> = 10_240..32_000;
const BLOCK_PORTS: u16 = 64;
const MAXIMUM_TRIES: usize = 10_000;

struct Reserved {
    unused: Range<u16>,
    blocks: Vec<UdpSocket>,
}

static RESERVED: Mutex<Reserved> = Mutex::new(Reserved { unused: 0..0, blocks: Vec::new() });

/// A loopback address that nothing listens on, and that no other test is given.
pub fn free_address() -> SocketAddr {
    let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut reserved = RESERVED.lock().expect("no earlier call ran out of ports");
    for _ in 0..MAXIMUM_TRIES {
        if let Some(port) = reserved.unused.find(|port| TcpListener::bind(address(*port)).is_ok()) {
            return address(port);
        }
        let first = rand::random_range(PORTS) / BLOCK_PORTS * BLOCK_PORTS;
        if let Ok(block) = UdpSocket::bind(address(first)) {
            reserved.blocks.push(block);
            reserved.unused = first..first + BLOCK_PORTS;
        }
    }
    panic!("no free port in {PORTS:?}");
}
