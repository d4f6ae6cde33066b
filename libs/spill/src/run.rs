//! Runs: sequences of records in a temporary file, written once and read sequentially.
//!
//! A record is stored as its length (4 bytes, little endian) followed by its bytes. One file can
//! hold several runs, and stays open until its last run and reader are dropped.

use std::ops::Range;
use std::sync::Arc;

use types::{SqlError, SqlResult, sqlstate};

use crate::file::TemporaryFile;
use crate::merge::Cursor;

pub(crate) const LENGTH_BYTES: usize = 4;

#[inline]
pub(crate) fn encode_length(length: usize) -> SqlResult<[u8; LENGTH_BYTES]> {
    u32::try_from(length)
        .map(u32::to_le_bytes)
        .map_err(|_| SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "row is too large"))
}

/// Decodes the length at the start of `bytes`, which must be at least [`LENGTH_BYTES`] long.
#[inline]
pub(crate) fn decode_length(bytes: &[u8]) -> usize {
    u32::from_le_bytes(*bytes.first_chunk().expect("the length is complete")) as usize
}

/// The error for spilled data that ends in the middle of a record or value.
#[cold]
pub fn truncated() -> SqlError {
    SqlError::new(sqlstate::DATA_CORRUPTED, "temporary file is truncated")
}

/// Appends records to a file. It must not be used again after an error.
pub struct RunWriter {
    file: Arc<TemporaryFile>,
    block_bytes: usize,
    buffer: Vec<u8>,
    flushed_bytes: u64,
    /// The offset at which the current run starts.
    run_start: u64,
}

impl RunWriter {
    /// Creates a writer for `file`, which must be empty. The writer buffers about `block_bytes`
    /// before each write to the file.
    pub fn new(file: TemporaryFile, block_bytes: usize) -> RunWriter {
        let file = Arc::new(file);
        RunWriter { file, block_bytes, buffer: Vec::new(), flushed_bytes: 0, run_start: 0 }
    }

    /// Appends a record. A record of at least one block's size is written directly, without being
    /// copied into the buffer.
    #[inline]
    pub fn append(&mut self, record: &[u8]) -> SqlResult<()> {
        if record.len() < self.block_bytes {
            return self.append_with(|buffer| buffer.extend_from_slice(record));
        }
        self.buffer.extend_from_slice(&encode_length(record.len())?);
        self.flush()?;
        self.file.append(record)?;
        self.flushed_bytes += record.len() as u64;
        Ok(())
    }

    /// Appends one record. `encode` must write the record's bytes to the end of the buffer that it
    /// is given.
    #[inline]
    pub fn append_with(&mut self, encode: impl FnOnce(&mut Vec<u8>)) -> SqlResult<()> {
        self.buffer.extend_from_slice(&[0; LENGTH_BYTES]);
        let start = self.buffer.len();
        encode(&mut self.buffer);
        let length = encode_length(self.buffer.len() - start)?;
        self.buffer[start - LENGTH_BYTES..start].copy_from_slice(&length);
        if self.buffer.len() >= self.block_bytes {
            self.flush()?;
        }
        Ok(())
    }

    /// The file offset of the next record.
    #[inline]
    pub fn offset(&self) -> u64 {
        self.flushed_bytes + self.buffer.len() as u64
    }

    /// The number of bytes that have reached the file.
    #[inline]
    pub fn flushed_bytes(&self) -> u64 {
        self.flushed_bytes
    }

    /// Flushes the buffer, and returns the records appended since the previous call as one `Run`.
    pub fn end_run(&mut self) -> SqlResult<Run> {
        self.flush()?;
        let start = std::mem::replace(&mut self.run_start, self.flushed_bytes);
        Ok(Run { file: Arc::clone(&self.file), offsets: start..self.flushed_bytes })
    }

    fn flush(&mut self) -> SqlResult<()> {
        if !self.buffer.is_empty() {
            self.file.append(&self.buffer)?;
            self.flushed_bytes += self.buffer.len() as u64;
            self.buffer.clear();
        }
        Ok(())
    }
}

/// A complete sequence of records, which can be read any number of times.
#[derive(Clone)]
pub struct Run {
    file: Arc<TemporaryFile>,
    offsets: Range<u64>,
}

impl Run {
    /// Returns the part of this run that lies between two file offsets. The offsets must come from
    /// [`RunWriter::offset`], and are clamped to this run.
    pub fn part(&self, offsets: Range<u64>) -> Run {
        let end = offsets.end.clamp(self.offsets.start, self.offsets.end);
        let start = offsets.start.clamp(self.offsets.start, end);
        Run { file: Arc::clone(&self.file), offsets: start..end }
    }

    /// Returns a reader, positioned before the first record, that reads `block_bytes` at a time.
    pub fn reader(&self, block_bytes: usize) -> RunReader {
        RunReader { unread: self.clone(), block_bytes, buffer: Vec::new(), record: 0..0 }
    }
}

/// A cursor over the records of a run.
pub struct RunReader {
    /// The part of the run that has not been read into `buffer` yet.
    unread: Run,
    block_bytes: usize,
    buffer: Vec<u8>,
    /// The current record in `buffer`. The next record's length follows it.
    record: Range<usize>,
}

impl RunReader {
    /// The record at which [`Cursor::advance`] last stopped.
    #[inline]
    pub fn record(&self) -> &[u8] {
        &self.buffer[self.record.clone()]
    }

    /// The buffered bytes after the current record.
    #[inline]
    fn lookahead(&self) -> &[u8] {
        &self.buffer[self.record.end..]
    }

    /// Discards the current record, and reads from the file until the buffer holds at least
    /// `wanted` bytes. Call it only if fewer than `wanted` bytes are buffered after the current
    /// record.
    fn refill(&mut self, wanted: usize) -> SqlResult<()> {
        self.buffer.drain(..self.record.end);
        self.record = 0..0;
        let (kept, unread) = (self.buffer.len(), &mut self.unread.offsets);
        let left = usize::try_from(unread.end - unread.start).unwrap_or(usize::MAX);
        if wanted - kept > left {
            return Err(truncated());
        }
        let more = (wanted - kept).max(self.block_bytes).min(left);
        self.buffer.resize(kept + more, 0);
        // Shrink the buffer if an earlier large record made it grow, because a merge keeps many
        // readers in memory at once.
        if self.buffer.capacity() > 2 * self.buffer.len().max(self.block_bytes) {
            self.buffer.shrink_to(2 * self.block_bytes);
        }
        self.unread.file.read_at(&mut self.buffer[kept..], unread.start)?;
        unread.start += more as u64;
        Ok(())
    }
}

impl Cursor for RunReader {
    #[inline]
    fn advance(&mut self) -> SqlResult<bool> {
        if self.lookahead().len() < LENGTH_BYTES {
            if self.lookahead().is_empty() && self.unread.offsets.is_empty() {
                return Ok(false);
            }
            self.refill(LENGTH_BYTES)?;
        }
        let stored_bytes = LENGTH_BYTES + decode_length(self.lookahead());
        if self.lookahead().len() < stored_bytes {
            self.refill(stored_bytes)?;
        }
        self.record = self.record.end + LENGTH_BYTES..self.record.end + stored_bytes;
        Ok(true)
    }
}
