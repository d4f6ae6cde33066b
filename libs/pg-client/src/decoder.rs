//! Splits the server's byte stream into frames, without interpreting them.

use std::io::{self, Read};

use bytes::{Buf, BytesMut};
use postgres_protocol::message::backend::Header;

/// The size of a message header: the type byte and the length field.
const HEADER_BYTES: usize = 5;
pub(crate) const READ_BYTES: usize = 16 << 10;

/// One backend message as it was sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    Complete {
        kind: u8,
        body: Vec<u8>,
    },
    /// A message above the size limit. Its body is discarded as it arrives.
    Oversized {
        kind: u8,
        length: usize,
    },
}

pub struct Decoder {
    buffer: BytesMut,
    maximum_bytes: usize,
    /// The number of bytes of an oversized message that have not arrived yet. They are discarded on
    /// arrival.
    bytes_to_discard: usize,
}

impl Decoder {
    /// Messages longer than `maximum_bytes`, header included, are not buffered.
    pub fn new(maximum_bytes: usize) -> Decoder {
        Decoder { buffer: BytesMut::new(), maximum_bytes, bytes_to_discard: 0 }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        let discarded = self.bytes_to_discard.min(bytes.len());
        self.bytes_to_discard -= discarded;
        self.buffer.extend_from_slice(&bytes[discarded..]);
    }

    /// The bytes that were pushed but not yet returned in a frame.
    pub fn buffered(&self) -> &[u8] {
        &self.buffer
    }

    /// The next frame, or `None` if more bytes are needed.
    pub fn next_frame(&mut self) -> io::Result<Option<Frame>> {
        let Some(header) = Header::parse(&self.buffer)? else { return Ok(None) };
        // The length field counts itself, but not the type byte.
        let (kind, length) = (header.tag(), header.len() as usize + 1);
        if length > self.maximum_bytes {
            let arrived = length.min(self.buffer.len());
            self.buffer.advance(arrived);
            self.bytes_to_discard = length - arrived;
            return Ok(Some(Frame::Oversized { kind, length }));
        }
        let Some(body) = self.buffer.get(HEADER_BYTES..length) else { return Ok(None) };
        let body = body.to_vec();
        self.buffer.advance(length);
        Ok(Some(Frame::Complete { kind, body }))
    }

    /// Reads until a frame is complete. A read timeout loses no bytes, so the call can be repeated.
    pub fn read_frame(&mut self, reader: &mut impl Read) -> io::Result<Frame> {
        loop {
            if let Some(frame) = self.next_frame()? {
                return Ok(frame);
            }
            let mut chunk = [0; READ_BYTES];
            match reader.read(&mut chunk) {
                Ok(0) => return Err(closed_by_server()),
                Ok(length) => self.push(&chunk[..length]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

pub(crate) fn closed_by_server() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::message;

    #[test]
    fn frames_do_not_depend_on_read_boundaries() {
        let bytes = [message(b'I', b""), message(b'D', &[7; 40]), message(b'Z', b"T")].concat();
        let expected = [
            Frame::Complete { kind: b'I', body: Vec::new() },
            Frame::Oversized { kind: b'D', length: 45 },
            Frame::Complete { kind: b'Z', body: b"T".to_vec() },
        ];
        for chunk_bytes in 1..=bytes.len() {
            let (mut decoder, mut frames) = (Decoder::new(16), Vec::new());
            for chunk in bytes.chunks(chunk_bytes) {
                decoder.push(chunk);
                while let Some(frame) = decoder.next_frame().expect("valid headers") {
                    frames.push(frame);
                }
                assert!(decoder.buffered().len() < 16);
            }
            assert_eq!(frames, expected, "chunks of {chunk_bytes} bytes");
        }
    }

    #[test]
    fn invalid_length_and_truncated_stream_are_errors() {
        let kind = |mut bytes: &[u8]| Decoder::new(64).read_frame(&mut bytes).map_err(|e| e.kind());
        assert_eq!(kind(b"Z\0\0\0\x03"), Err(io::ErrorKind::InvalidData));
        assert_eq!(kind(b"Z\xff\xff\xff\xff"), Err(io::ErrorKind::InvalidData));
        assert_eq!(kind(b"Z\0\0\0\x05"), Err(io::ErrorKind::UnexpectedEof));
    }
}
