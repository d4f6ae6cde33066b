//! The control socket between the node and a query processor process: ordered messages that can
//! carry a file descriptor.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The size limit of a message on the control socket between the node and a query processor. In
/// practice the longest message is the one that carries the configured settings.
const MESSAGE_BYTES: usize = 64 << 10;

pub struct ControlSocket {
    socket: OwnedFd,
}

impl ControlSocket {
    /// A connected pair of sockets. The child process inherits the second.
    pub fn pair() -> io::Result<(ControlSocket, OwnedFd)> {
        let kind = SocketType::SEQPACKET;
        let (ours, theirs) = socketpair(AddressFamily::UNIX, kind, SocketFlags::CLOEXEC, None)?;
        Ok((ControlSocket { socket: ours }, theirs))
    }

    pub fn new(socket: OwnedFd) -> ControlSocket {
        ControlSocket { socket }
    }

    /// Sets the timeout of [`ControlSocket::receive`].
    pub fn set_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        Ok(set_socket_timeout(&self.socket, Timeout::Recv, timeout)?)
    }

    /// Sends `message`, and with it the descriptor `socket` if given. When the control socket is
    /// full, this blocks if `waits` is set, and otherwise fails with `WouldBlock`.
    pub fn send(
        &self,
        message: &impl Serialize,
        socket: Option<BorrowedFd<'_>>,
        waits: bool,
    ) -> io::Result<()> {
        let bytes = postcard::to_vec(message).map_err(io::Error::other)?;
        self.send_bytes(&bytes, socket, waits)
    }

    pub fn send_bytes(
        &self,
        bytes: &[u8],
        socket: Option<BorrowedFd<'_>>,
        waits: bool,
    ) -> io::Result<()> {
        if bytes.len() > MESSAGE_BYTES {
            return Err(io::Error::other("control message is too long"));
        }
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        let sockets: Vec<BorrowedFd<'_>> = socket.into_iter().collect();
        if !sockets.is_empty() && !ancillary.push(SendAncillaryMessage::ScmRights(&sockets)) {
            return Err(io::Error::other("could not attach a socket to a control message"));
        }
        let flags = match waits {
            true => SendFlags::NOSIGNAL,
            false => SendFlags::NOSIGNAL | SendFlags::DONTWAIT,
        };
        loop {
            match sendmsg(self.socket.as_fd(), &[IoSlice::new(bytes)], &mut ancillary, flags) {
                Ok(_) => return Ok(()),
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// The next message; `None` when the peer has closed the socket.
    pub fn receive_bytes(&self) -> io::Result<Option<(Vec<u8>, Option<OwnedFd>)>> {
        self.receive_at_most(MESSAGE_BYTES)
    }

    pub fn receive_at_most(&self, count: usize) -> io::Result<Option<(Vec<u8>, Option<OwnedFd>)>> {
        let mut bytes = vec![0; count];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut ancillary = RecvAncillaryBuffer::new(&mut space);
        let received = loop {
            let mut into = [IoSliceMut::new(&mut bytes)];
            let flags = RecvFlags::CMSG_CLOEXEC;
            match recvmsg(self.socket.as_fd(), &mut into, &mut ancillary, flags) {
                Ok(received) => break received.bytes,
                Err(rustix::io::Errno::INTR) => {}
                Err(rustix::io::Errno::CONNRESET) => return Ok(None),
                Err(error) => return Err(error.into()),
            }
        };
        let mut socket = None;
        for message in ancillary.drain() {
            if let RecvAncillaryMessage::ScmRights(sockets) = message {
                socket = sockets.last();
            }
        }
        bytes.truncate(received);
        // Messages are never empty, so zero bytes mean end of file.
        Ok((received > 0).then_some((bytes, socket)))
    }

    pub fn receive<T: DeserializeOwned>(&self) -> io::Result<Option<(T, Option<OwnedFd>)>> {
        let Some((bytes, socket)) = self.receive_bytes()? else { return Ok(None) };
        let message = postcard::from_bytes(&bytes).map_err(io::Error::other)?;
        Ok(Some((message, socket)))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn control_socket_passes_fds_and_reports_eof() {
        let (control, other) = ControlSocket::pair().expect("a pair of sockets");
        let other = ControlSocket::new(other);
        let (mut kept, handed) = UnixStream::pair().expect("a pair of sockets");
        control.send(&7_u32, Some(handed.as_fd()), true).expect("sent");
        drop(handed);
        let (number, socket) = other.receive::<u32>().expect("valid message").expect("open");
        assert_eq!(number, 7);
        let mut received = UnixStream::from(socket.expect("a socket is attached"));
        received.write_all(b"x").expect("connected");
        let mut byte = [0];
        kept.read_exact(&mut byte).expect("connected");
        drop(control);
        assert!(other.receive::<u32>().expect("end of file").is_none());
    }
}
