//! The on-disk format of the WAL.
//!
//! ```text
//! segment file   | header (4096 bytes) | record | record | ... | never written or stale |
//! record         | header (40 bytes) | payload | zeros up to a multiple of 8 |
//! record header  | crc of the rest of the header | payload length | crc of the payload | start of the batch |
//!                | group | kind and 3 zeros | term | index |
//! ```
//!
//! The header has 64 bytes that never change, and two copies of the [end](super::end) of the WAL.
//!
//! All numbers are little-endian. Both checksums are CRC-32C, seeded with the segment's sequence
//! number, so stale records in a recycled file are invalid.
//!
//! A *batch* is the records that one fsync makes durable. Each record stores the offset of its
//! batch, and a batch is written only after the previous one is durable. This distinguishes a torn
//! tail from corruption: if a valid record belongs to a batch that starts after the damaged bytes,
//! those bytes had been durable.

/// The WAL format version that this program writes, and the newest that it reads.
pub const VERSION: u32 = 1;
/// The offset of a segment's first record.
pub const DATA_START: u64 = 4096;
/// The `previous_end` of a segment that follows a damaged end of the WAL.
pub const END_UNKNOWN: u64 = u32::MAX as u64;
pub const RECORD_HEADER_BYTES: usize = 40;
/// The largest payload of a WAL record. It must hold the largest transaction, which writes 64 MiB
/// (`docs/reference/limits.md`), plus that transaction's keys and framing.
pub const PAYLOAD_BYTES_MAX: usize = 384 << 20;
const SEGMENT_HEADER_BYTES: usize = 64;
const MAGIC: [u8; 8] = *b"QUORATEJ";

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum RecordKind {
    /// An entry of the group's log.
    Entry = 1,
    /// Removes the group's entries after `index`, or all of them if `index` is [`KEEP_NONE`]. With a
    /// payload it is a *cut*: recovery has ended the log there, and keeps the later entries.
    Truncate = 2,
    /// The group's vote. The payload has the candidate's id and whether the vote is committed.
    Vote = 3,
    /// Entries of the group up to `index` are no longer needed.
    Purged = 4,
    /// The group's commit index. It is only a hint, and may lag.
    Committed = 5,
    /// The group's latest snapshot, in the payload.
    Snapshot = 6,
    /// Marks the end of a checkpoint. A checkpoint is written at the start of a segment, and
    /// repeats every Raft group's vote, purge position and snapshot.
    Checkpoint = 7,
    /// The contents of an entry that is [damaged or missing](super::holes).
    Copy = 8,
    /// The payload is the term of the entry before this one.
    Link = 9,
}

impl RecordKind {
    fn from_byte(byte: u8) -> Option<RecordKind> {
        Some(match byte {
            1 => RecordKind::Entry,
            2 => RecordKind::Truncate,
            3 => RecordKind::Vote,
            4 => RecordKind::Purged,
            5 => RecordKind::Committed,
            6 => RecordKind::Snapshot,
            7 => RecordKind::Checkpoint,
            8 => RecordKind::Copy,
            9 => RecordKind::Link,
            _ => return None,
        })
    }
}

/// In a [`RecordKind::Truncate`] record, this `index` value means that all of the Raft group's
/// entries are removed.
pub const KEEP_NONE: u64 = u64::MAX;

/// A record's header, without the header's own checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    pub payload_bytes: u32,
    pub payload_crc: u32,
    pub batch_start: u32,
    pub group: u32,
    pub kind: RecordKind,
    pub term: u64,
    pub index: u64,
}

/// The size on disk of a record with a payload of this size.
pub fn record_bytes(payload_bytes: usize) -> u64 {
    (RECORD_HEADER_BYTES + payload_bytes).next_multiple_of(8) as u64
}

/// The checksum of `bytes` in segment `sequence`.
pub fn checksum(sequence: u64, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&sequence.to_le_bytes()), bytes)
}

impl RecordHeader {
    pub fn is_cut(&self) -> bool {
        self.kind == RecordKind::Truncate && self.payload_bytes > 0
    }

    pub fn encode(&self, sequence: u64) -> [u8; RECORD_HEADER_BYTES] {
        let mut bytes = [0; RECORD_HEADER_BYTES];
        bytes[4..8].copy_from_slice(&self.payload_bytes.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.payload_crc.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.batch_start.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.group.to_le_bytes());
        bytes[20] = self.kind as u8;
        bytes[24..32].copy_from_slice(&self.term.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.index.to_le_bytes());
        let crc = checksum(sequence, &bytes[4..]);
        bytes[0..4].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes a record header of the segment with number `sequence`. Returns `None` unless `bytes`
    /// begins with a valid header.
    pub fn decode(sequence: u64, bytes: &[u8]) -> Option<RecordHeader> {
        let bytes: &[u8; RECORD_HEADER_BYTES] = bytes.first_chunk()?;
        let payload_bytes = read_u32(bytes, 4);
        // Cheap checks first: recovery tries to decode a header at every eighth byte of a segment.
        if payload_bytes as usize > PAYLOAD_BYTES_MAX || bytes[21..24] != [0; 3] {
            return None;
        }
        let kind = RecordKind::from_byte(bytes[20])?;
        if read_u32(bytes, 0) != checksum(sequence, &bytes[4..]) {
            return None;
        }
        Some(RecordHeader {
            payload_bytes,
            payload_crc: read_u32(bytes, 8),
            batch_start: read_u32(bytes, 12),
            group: read_u32(bytes, 16),
            kind,
            term: read_u64(bytes, 24),
            index: read_u64(bytes, 32),
        })
    }
}

/// The header at the start of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The identity of the WAL that the segment belongs to.
    pub identity: u64,
    pub sequence: u64,
    /// The offset at which the previous segment's records end; zero if the WAL begins here.
    pub previous_end: u64,
}

/// Why a segment header is invalid.
#[derive(Debug, PartialEq, Eq)]
pub enum HeaderError {
    NotASegment,
    Newer { version: u32 },
    Damaged,
}

impl SegmentHeader {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; DATA_START as usize];
        bytes[0..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.identity.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.previous_end.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..SEGMENT_HEADER_BYTES - 4]);
        bytes[SEGMENT_HEADER_BYTES - 4..SEGMENT_HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<SegmentHeader, HeaderError> {
        let Some(bytes) = bytes.first_chunk::<SEGMENT_HEADER_BYTES>() else {
            return Err(HeaderError::NotASegment);
        };
        if bytes[0..8] != MAGIC {
            return Err(HeaderError::NotASegment);
        }
        let version = read_u32(bytes, 8);
        // Every version keeps the checksum here, so a damaged version is not taken for a newer one.
        let crc = read_u32(bytes, SEGMENT_HEADER_BYTES - 4);
        if version == 0 || crc != crc32c::crc32c(&bytes[..SEGMENT_HEADER_BYTES - 4]) {
            return Err(HeaderError::Damaged);
        }
        if version > VERSION {
            return Err(HeaderError::Newer { version });
        }
        Ok(SegmentHeader {
            identity: read_u64(bytes, 16),
            sequence: read_u64(bytes, 24),
            previous_end: read_u64(bytes, 32),
        })
    }
}

fn read_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn read_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_header_round_trips_and_detects_bit_flips() {
        let header = RecordHeader {
            payload_bytes: 5,
            payload_crc: 6,
            batch_start: 4096,
            group: 3,
            kind: RecordKind::Entry,
            term: 9,
            index: 77,
        };
        let bytes = header.encode(12);
        assert_eq!(RecordHeader::decode(12, &bytes), Some(header));
        assert_eq!(RecordHeader::decode(13, &bytes), None, "another segment's record");
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(RecordHeader::decode(12, &damaged), None, "bit {bit}");
        }
    }

    #[test]
    fn segment_header_decoding_reports_why_a_header_is_invalid() {
        let header = SegmentHeader { identity: 1, sequence: 2, previous_end: 3 };
        let bytes = header.encode();
        assert_eq!(SegmentHeader::decode(&bytes), Ok(header));
        let mut newer = bytes.clone();
        newer[8] = 9;
        assert_eq!(SegmentHeader::decode(&newer), Err(HeaderError::Damaged));
        let crc = crc32c::crc32c(&newer[..60]);
        newer[60..64].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(SegmentHeader::decode(&newer), Err(HeaderError::Newer { version: 9 }));
        let mut damaged = bytes.clone();
        damaged[33] ^= 1;
        assert_eq!(SegmentHeader::decode(&damaged), Err(HeaderError::Damaged));
        assert_eq!(SegmentHeader::decode(b"hello"), Err(HeaderError::NotASegment));
    }
}
