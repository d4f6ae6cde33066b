//! Carries one session's bytes between the node and a query processor process. The child's end
//! behaves like a client socket.
//!
//! ```text
//! to the child:  length (4) │ node progress │ the client's bytes             (the first frame holds the session's state)
//!                1 (4)      │ stop reason (1)                                (the last frame, if the node releases the session)
//! to the node:   length (4) │ kind (1)      │ messages for the client                OUTPUT
//!                                           │ length (4) │ state update │ messages   STATE
//!                                           │ nothing                                CLOSED
//! ```
//!
//! *Node progress* is the node's watermark, clock and role when it sent the frame.
//!
//! The node *releases* an idle session when it moves or ends the session itself. Any other end of
//! the input means that the client has disconnected. A session that leaves a draining process marks its
//! state update as the last, is released, and returns its unread input in OUTPUT frames.
//!
//! The node forwards the messages of a STATE frame only when it has the whole frame. So the node
//! has the session's new state before the client learns that its statement has finished.

use std::io;
use std::os::unix::net::UnixStream;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use session::StopReason;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::process::messages::{NodeProgress, Opening, PROGRESS_BYTES};
use crate::process::rpc::{RpcClient, receive};
use crate::process::stream::{self, Reader, Writer};
use crate::session::state_sync::{Slot, StateUpdate};

pub const OUTPUT: u8 = 0;
pub const STATE: u8 = 1;
pub const CLOSED: u8 = 2;

/// A session stops writing output while more than this many bytes are waiting to be sent to the
/// node.
const WAITING_BYTES: usize = 256 << 10;
const HEADER_BYTES: usize = 4 + PROGRESS_BYTES;
const READ_BYTES: usize = 16 << 10;

/// The query processor's end of the socket that carries one session's bytes to and from the node.
pub struct Channel {
    reader: Reader,
    writer: Writer,
    rpc: Arc<RpcClient>,
    slot: Arc<Slot>,
    incoming: BytesMut,
    /// The number of unread bytes in the current frame from the node.
    left: usize,
    outgoing: BytesMut,
    is_closed: bool,
}

impl Channel {
    /// Reads the first message, which holds the session's state.
    pub async fn open(
        socket: UnixStream,
        rpc: Arc<RpcClient>,
    ) -> io::Result<(Channel, Opening, Arc<Slot>)> {
        let (mut reader, writer) = stream::split(socket)?;
        let first = receive(&mut reader).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let opening = rpc.read(&first)?;
        let slot = Arc::new(Slot::default());
        let channel = Channel {
            reader,
            writer,
            rpc,
            slot: Arc::clone(&slot),
            incoming: BytesMut::new(),
            left: 0,
            outgoing: BytesMut::new(),
            is_closed: false,
        };
        Ok((channel, opening, slot))
    }

    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.outgoing.is_empty() {
            match ready!(Pin::new(&mut self.writer).poll_write(context, &self.outgoing))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.outgoing.advance(sent),
            }
        }
        if self.outgoing.capacity() > WAITING_BYTES {
            self.outgoing = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Queues `bytes` for the node. If a change of the session state is pending, they are sent with
    /// it in a STATE frame. Otherwise they are sent in an OUTPUT frame.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let update =
            self.slot.take().map(|update| StateUpdate { commits: self.rpc.commits(), ..update });
        let Some(update) = update else {
            if !bytes.is_empty() {
                put(&mut self.outgoing, OUTPUT, &[bytes]);
            }
            return Ok(());
        };
        let update = postcard::to_vec(&update).map_err(io::Error::other)?;
        let length = (update.len() as u32).to_le_bytes();
        put(&mut self.outgoing, STATE, &[&length, &update, bytes]);
        Ok(())
    }
}

fn put(outgoing: &mut BytesMut, kind: u8, parts: &[&[u8]]) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    outgoing.reserve(length + 5);
    outgoing.put_u32_le(length as u32 + 1);
    outgoing.put_u8(kind);
    parts.iter().for_each(|part| outgoing.put_slice(part));
}

impl AsyncRead for Channel {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if this.left > 0 && !this.incoming.is_empty() {
                let count = this.left.min(this.incoming.len()).min(into.remaining());
                into.put_slice(&this.incoming[..count]);
                this.incoming.advance(count);
                this.left -= count;
                this.slot.add_received(count);
                return Poll::Ready(Ok(()));
            }
            if let (0, &[1, 0, 0, 0, reason]) = (this.left, &this.incoming[..]) {
                this.slot.release(StopReason::from_number(reason));
                return Poll::Ready(Ok(()));
            }
            if this.left == 0
                && let Some(header) = this.incoming.first_chunk::<HEADER_BYTES>()
            {
                let (length, progress) = header.split_at(4);
                let length = u32::from_le_bytes(length.try_into().expect("four bytes")) as usize;
                let progress = progress.try_into().expect("the rest of the header");
                this.left = length.checked_sub(PROGRESS_BYTES).ok_or(io::ErrorKind::InvalidData)?;
                this.rpc.known.note(NodeProgress::from_bytes(progress));
                this.incoming.advance(HEADER_BYTES);
                continue;
            }
            this.incoming.reserve(READ_BYTES);
            let read = pin!(this.reader.read_buf(&mut this.incoming)).poll(context);
            if ready!(read)? == 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl AsyncWrite for Channel {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.outgoing.len() >= WAITING_BYTES {
            ready!(this.poll_drain(context))?;
        }
        this.append(bytes)?;
        // Try to send at once. Bytes that the socket does not accept now stay buffered until the
        // next flush.
        if let Poll::Ready(Err(error)) = this.poll_drain(context) {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.append(&[])?;
        this.poll_drain(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !std::mem::replace(&mut this.is_closed, true) {
            put(&mut this.outgoing, CLOSED, &[]);
        }
        ready!(this.poll_drain(context))?;
        Pin::new(&mut this.writer).poll_shutdown(context)
    }
}

/// A frame that the node has received from a query processor process. A frame of output for the
/// client may be returned in several pieces.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    /// Bytes of protocol messages for the client. They may end in the middle of a message.
    Output(BytesMut),
    StateUpdate(Box<StateUpdate>, BytesMut),
    Closed,
}

/// The node's decoder of the child's frames.
#[derive(Default)]
pub struct Frames {
    pub incoming: BytesMut,
    /// The number of bytes in the current OUTPUT frame that have not been returned yet. An OUTPUT
    /// frame is forwarded in pieces as it arrives.
    left: usize,
}

impl Frames {
    /// Whether the decoder has returned only part of the current OUTPUT frame. Such frames carry
    /// messages for the client, so the client may have received an incomplete message.
    pub fn is_halfway(&self) -> bool {
        self.left > 0
    }

    pub fn next(&mut self) -> io::Result<Option<Frame>> {
        if self.left > 0 {
            if self.incoming.is_empty() {
                return Ok(None);
            }
            let piece = self.incoming.split_to(self.left.min(self.incoming.len()));
            self.left -= piece.len();
            return Ok(Some(Frame::Output(piece)));
        }
        let Some(header) = self.incoming.first_chunk::<5>() else { return Ok(None) };
        let length = u32::from_le_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let kind = header[4];
        let length = length.checked_sub(1).ok_or(io::ErrorKind::InvalidData)?;
        match kind {
            OUTPUT => {
                self.incoming.advance(5);
                self.left = length;
                self.next()
            }
            STATE if self.incoming.len() < 5 + length => Ok(None),
            STATE => {
                self.incoming.advance(5);
                let mut body = self.incoming.split_to(length);
                let size = body.try_get_u32_le().map_err(io::Error::other)? as usize;
                if size > body.len() {
                    return Err(io::ErrorKind::InvalidData.into());
                }
                let update = body.split_to(size);
                let update = postcard::from_bytes(&update).map_err(io::Error::other)?;
                Ok(Some(Frame::StateUpdate(Box::new(update), body)))
            }
            CLOSED => Ok(Some(Frame::Closed)),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// Appends a frame for the query processor process: `progress`, which has the node's watermark and
/// clock, followed by `bytes` from the client.
pub fn put_input(outgoing: &mut BytesMut, progress: NodeProgress, bytes: &[u8]) {
    outgoing.reserve(HEADER_BYTES + bytes.len());
    outgoing.put_u32_le((PROGRESS_BYTES + bytes.len()) as u32);
    outgoing.put_slice(&progress.to_bytes());
    outgoing.put_slice(bytes);
}

/// Appends the frame that releases a session. The reason is `None` for a session that moves.
pub fn put_release(outgoing: &mut BytesMut, reason: StopReason) {
    put(outgoing, reason as u8, &[]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_processor_frames_decode_when_they_arrive_byte_by_byte() {
        let mut bytes = BytesMut::new();
        put(&mut bytes, OUTPUT, &[b"abcdef"]);
        let update = StateUpdate { taken: 7, ..StateUpdate::default() };
        let encoded = postcard::to_vec(&update).expect("plain data");
        put(&mut bytes, STATE, &[&(encoded.len() as u32).to_le_bytes(), &encoded, b"xyz"]);
        put(&mut bytes, CLOSED, &[]);
        let mut frames = Frames::default();
        let mut output = BytesMut::new();
        let mut others = Vec::new();
        for byte in bytes {
            frames.incoming.put_u8(byte);
            match frames.next().expect("valid frames") {
                Some(Frame::Output(piece)) => output.unsplit(piece),
                Some(other) => others.push(other),
                None => {}
            }
        }
        assert_eq!(&output[..], b"abcdef");
        assert_eq!(
            others,
            [Frame::StateUpdate(Box::new(update), BytesMut::from(&b"xyz"[..])), Frame::Closed]
        );
        assert!(!frames.is_halfway());
    }
}
