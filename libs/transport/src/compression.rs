//! Compresses the byte stream of a connection to another region.
//!
//! A large write, which holds whole frames, is cut into [`Frame::Segment`]s without regard to their
//! boundaries. So small frames are compressed together, and neither the time for one segment nor the
//! memory that it can claim depends on the size of a frame.

use bytes::{Bytes, BytesMut};

use crate::frame::Frame;

/// A shorter write is sent as it is.
pub(crate) const COMPRESSED_WRITE_BYTES_MIN: usize = 4 << 10;
/// The most bytes of the stream in one segment.
pub(crate) const SEGMENT_BYTES_MAX: usize = 256 << 10;

/// The encoded segment for `piece`. Its body is an LZ4 block if that is shorter, and otherwise `piece`.
pub(crate) fn segment_of(piece: &[u8]) -> BytesMut {
    let compressed = Some(lz4_flex::block::compress(piece)).filter(|body| body.len() < piece.len());
    let body = compressed.map_or_else(|| Bytes::copy_from_slice(piece), Bytes::from);
    let mut encoded = BytesMut::new();
    Frame::Segment { bytes: piece.len() as u64, body }.encode(&mut encoded);
    encoded
}

/// Appends the `bytes` that a segment's `body` stands for to `stream`.
pub(crate) fn expand(bytes: u64, body: &[u8], stream: &mut BytesMut) -> Result<(), &'static str> {
    let bytes = usize::try_from(bytes).ok().filter(|bytes| *bytes <= SEGMENT_BYTES_MAX);
    let (bytes, start) = (bytes.ok_or("oversized segment")?, stream.len());
    if body.len() == bytes {
        stream.extend_from_slice(body);
        return Ok(());
    }
    stream.resize(start + bytes, 0);
    match lz4_flex::block::decompress_into(body, &mut stream[start..]) {
        Ok(written) if written == bytes => Ok(()),
        Ok(_) | Err(_) => Err("invalid segment"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::HEADER_BYTES;

    #[test]
    fn segment_is_compressed_only_if_that_shortens_it() {
        let noise: Vec<u8> = (0..9_000).map(|at| protocol::splitmix::nth(1, at) as u8).collect();
        for (piece, most) in [(vec![7; SEGMENT_BYTES_MAX], 2_000), (noise, 9_000), (vec![1], 1)] {
            let mut encoded = segment_of(&piece);
            assert!(encoded.len() <= HEADER_BYTES + most, "{}", encoded.len());
            let Ok(Some(Frame::Segment { bytes, body })) = Frame::decode(&mut encoded, 1 << 20)
            else {
                panic!("not a segment")
            };
            let mut stream = BytesMut::from(&b"ab"[..]);
            assert_eq!(expand(bytes, &body, &mut stream), Ok(()));
            assert!(stream[..2] == *b"ab" && stream[2..] == piece[..]);
        }
    }

    #[test]
    fn segment_with_a_wrong_or_excessive_size_is_rejected() {
        let result = |bytes, body: &[u8]| expand(bytes, body, &mut BytesMut::new());
        let body = lz4_flex::block::compress(&[7; 5_000]);
        for bytes in [0, 4_999, 5_001] {
            assert_eq!(result(bytes, &body), Err("invalid segment"));
        }
        assert_eq!(result(5_000, &body[..body.len() - 1]), Err("invalid segment"));
        for bytes in [SEGMENT_BYTES_MAX as u64 + 1, u64::MAX] {
            assert_eq!(result(bytes, &body), Err("oversized segment"));
        }
    }
}
