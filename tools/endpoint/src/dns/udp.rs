//! A UDP socket that replies from the address at which the query arrived.
//!
//! For a socket that is bound to a wildcard address, the kernel chooses the source address of a
//! reply from its routing table. A client that queried another of the host's addresses, such as a
//! floating IP, would drop that reply. With `IP_PKTINFO`, Linux reports the destination address of
//! each datagram in a control message. Sending the reply with the same control message makes that
//! address the reply's source. Neither tokio nor rustix offers `IP_PKTINFO`.
#![expect(unsafe_code, reason = "no dependency has a safe form of IP_PKTINFO")]

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Room for one control message with an `in_pktinfo` or an `in6_pktinfo`.
#[repr(C)]
struct Control {
    header: libc::cmsghdr,
    data: [u8; 24],
}

/// The source and destination of a datagram.
pub(super) struct Origin {
    peer: libc::sockaddr_storage,
    peer_length: libc::socklen_t,
    control: Control,
    control_length: usize,
}

impl Origin {
    /// The local address at which the datagram arrived.
    pub(super) fn local(&self) -> Option<IpAddr> {
        let data = &self.control.data;
        match (self.control.header.cmsg_level, self.control.header.cmsg_type) {
            (libc::IPPROTO_IP, libc::IP_PKTINFO) => {
                Some([data[4], data[5], data[6], data[7]].into())
            }
            (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) => {
                data.first_chunk::<16>().map(|address| IpAddr::from(*address).to_canonical())
            }
            _ => None,
        }
    }

    /// Clears the interface index in the control message, so that the kernel chooses the outgoing
    /// interface. The route to the peer may not use the interface on which the query arrived.
    fn clear_interface(&mut self) {
        let index = if self.control.header.cmsg_level == libc::IPPROTO_IP { 0..4 } else { 16..20 };
        self.control.data[index].fill(0);
    }

    /// Builds the message header for `recvmsg` or `sendmsg`. The header holds raw pointers into
    /// `self` and `buffer`.
    fn message(&mut self, buffer: &mut libc::iovec) -> libc::msghdr {
        // SAFETY: a `msghdr` has only integers and pointers, for which zero is valid.
        let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
        message.msg_name = (&raw mut self.peer).cast();
        message.msg_namelen = self.peer_length;
        message.msg_iov = buffer;
        message.msg_iovlen = 1;
        message.msg_control = (&raw mut self.control).cast();
        message.msg_controllen = self.control_length as _;
        message
    }
}

pub(crate) struct ReplySocket(UdpSocket);

impl ReplySocket {
    pub(crate) async fn bind(address: SocketAddr) -> io::Result<ReplySocket> {
        let socket = UdpSocket::bind(address).await?;
        let (level, option) = match address {
            SocketAddr::V4(_) => (libc::IPPROTO_IP, libc::IP_PKTINFO),
            SocketAddr::V6(_) => (libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO),
        };
        let on: libc::c_int = 1;
        let length = size_of_val(&on) as libc::socklen_t;
        // SAFETY: each of the two possible socket options takes one `int`, and `on` is an `int`.
        let code = unsafe {
            libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const on).cast(), length)
        };
        if code == 0 { Ok(ReplySocket(socket)) } else { Err(io::Error::last_os_error()) }
    }

    /// Receives one datagram. Returns its length, and the addresses needed to reply to it.
    pub(super) async fn receive(&self, bytes: &mut [u8]) -> io::Result<(usize, Origin)> {
        let receive = || {
            // SAFETY: an `Origin` has only integers, for which zero is valid.
            let mut origin: Origin = unsafe { std::mem::zeroed() };
            origin.peer_length = size_of_val(&origin.peer) as libc::socklen_t;
            origin.control_length = size_of::<Control>();
            let mut buffer =
                libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };
            let mut message = origin.message(&mut buffer);
            // SAFETY: each pointer in `message` points to a live, writable buffer, whose length is
            // stored next to the pointer.
            let count = unsafe { libc::recvmsg(self.0.as_raw_fd(), &raw mut message, 0) };
            let count = usize::try_from(count).map_err(|_| io::Error::last_os_error())?;
            origin.peer_length = message.msg_namelen;
            origin.control_length = message.msg_controllen as _;
            Ok((count, origin))
        };
        self.0.async_io(Interest::READABLE, receive).await
    }

    pub(super) async fn reply(&self, bytes: &[u8], mut origin: Origin) -> io::Result<()> {
        origin.clear_interface();
        let send = || {
            let iov_base = bytes.as_ptr().cast_mut().cast();
            let mut buffer = libc::iovec { iov_base, iov_len: bytes.len() };
            let message = origin.message(&mut buffer);
            // SAFETY: each pointer in `message` points to a live buffer, whose length is stored
            // next to the pointer. `sendmsg` only reads the buffers.
            let count = unsafe { libc::sendmsg(self.0.as_raw_fd(), &raw const message, 0) };
            if count < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
        };
        self.0.async_io(Interest::WRITABLE, send).await
    }
}
