//! Anonymous network namespaces, each with a TUN device. Creating one requires root.
//!
//! No cleanup is needed, no matter how a test ends. The kernel removes a namespace when no thread
//! or file descriptor refers to it, and removes a device when its file is closed. The host's
//! network is never changed.
//!
//! This module makes two system calls that have no safe wrapper in rustix and that Miri cannot run.
//! The tests of the packet switch in `tests/consistency` exercise both.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::process::Command;
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

const DEVICE: &str = "wire";
/// Linux's TUNSETIFF.
const ATTACH: Opcode = opcode::write::<i32>(b'T', 202);
/// IFF_TUN and IFF_NO_PI: IP packets without a packet information header.
const BARE_PACKETS: u16 = 0x1001;

/// Linux's `struct ifreq`.
#[repr(C, align(8))]
#[derive(Default)]
struct DeviceRequest {
    name: [u8; 16],
    flags: u16,
    rest: [u8; 22],
}

/// A network namespace with loopback and one TUN device.
#[derive(Clone, Debug)]
pub struct Namespace(Arc<File>);

impl Namespace {
    /// Creates a namespace whose TUN device has `address` in a /24 network. Returns the namespace
    /// and the device's non-blocking file. Reading the file returns a packet sent from the
    /// namespace, and writing to it delivers a packet to the namespace.
    pub fn create(address: Ipv4Addr) -> io::Result<(Namespace, File)> {
        on_another_thread(|| {
            unshare_network()?;
            let device = open_device()?;
            ip(&["link", "set", "lo", "up"])?;
            ip(&["address", "add", &format!("{address}/24"), "dev", DEVICE])?;
            ip(&["link", "set", DEVICE, "up"])?;
            Ok((Namespace(Arc::new(File::open("/proc/thread-self/ns/net")?)), device))
        })
    }

    /// Moves this thread into the namespace permanently. Threads and processes that it starts later
    /// inherit the namespace.
    pub fn enter(&self) {
        move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))
            .expect("the creator of a namespace may enter it");
    }

    /// Runs `work` in the namespace. The sockets and processes that it creates stay there.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        on_another_thread(|| {
            self.enter();
            work()
        })
    }
}

fn on_another_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let ended = std::thread::scope(|scope| scope.spawn(work).join());
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[expect(unsafe_code, reason = "rustix has no safe unshare")]
fn unshare_network() -> io::Result<()> {
    // SAFETY: `unshare` is unsound only if it unshares the file descriptor table, which could harm
    // other threads. This call unshares only the network namespace.
    Ok(unsafe { unshare_unsafe(UnshareFlags::NEWNET) }?)
}

#[expect(unsafe_code, reason = "one ioctl; the maintained crates for it bring many others")]
fn open_device() -> io::Result<File> {
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let device = rustix::fs::open("/dev/net/tun", flags, Mode::empty())?;
    let mut request = DeviceRequest { flags: BARE_PACKETS, ..DeviceRequest::default() };
    request.name[..DEVICE.len()].copy_from_slice(DEVICE.as_bytes());
    // SAFETY: TUNSETIFF reads and writes one `struct ifreq`. `DeviceRequest` has the size of that
    // struct, and every bit pattern is a valid `DeviceRequest`.
    unsafe { ioctl(&device, Updater::<ATTACH, DeviceRequest>::new(&mut request)) }?;
    Ok(device.into())
}

fn ip(arguments: &[&str]) -> io::Result<()> {
    let output = Command::new("ip").args(arguments).output()?;
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr))),
    }
}
