//! Rows on disk: spill files, hash partitions, and buffers that overflow into a file.
//!
//! A temporary file is a [`Run`], with one record per row: a 2-byte column count, followed by the
//! values.

use std::ops::Range;
use std::sync::Arc;

use encoding::{read_datum, write_datum};
use protocol::threshold::Threshold;
pub use spill::SpillQuota;
use spill::{Cursor, FileOwner, Run, RunReader, RunWriter, TemporaryFile, truncated};
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use crate::batch::Batch;
use crate::context::Context;
use crate::counted::Reads;
use crate::environment::Environment;
use crate::memory::{MemoryAccount, Reservation, row_bytes};

const BLOCK_BYTES: Threshold = Threshold::new(64 * 1024, 16..=1_024);
/// A [`RowBuffer::detached`] keeps this fraction of the statement's budget in memory.
const DETACHED_DIVISOR: usize = 4;
/// The number of partition files into which a hash join or hash aggregation splits its input when
/// it spills to disk.
pub const PARTITIONS: usize = 16;
/// The maximum number of times that a hash operator repartitions rows that it has spilled to disk.
pub const MAXIMUM_PARTITION_DEPTH: u32 = 8;

/// Appends rows to a new temporary file, which counts against `temp_file_limit`.
pub struct SpillWriter {
    writer: RunWriter,
    /// Under EXPLAIN ANALYZE, the plan node's I/O counters, to which the bytes written are added.
    reads: Option<Arc<Reads>>,
}

impl SpillWriter {
    pub fn create(context: &Context) -> SqlResult<SpillWriter> {
        SpillWriter::open(context.env(), context.reads())
    }

    fn open(env: &dyn Environment, reads: Option<Arc<Reads>>) -> SqlResult<SpillWriter> {
        let file = TemporaryFile::create(env.spill_directory(), FileOwner::Statement)?;
        let writer = RunWriter::new(file.with_quota(env.spill_quota()), BLOCK_BYTES.get());
        Ok(SpillWriter { writer, reads })
    }

    pub fn append(&mut self, row: &[Datum]) -> SqlResult<()> {
        let columns = u16::try_from(row.len())
            .map_err(|_| SqlError::new(sqlstate::TOO_MANY_COLUMNS, "too many columns"))?;
        let flushed = self.writer.flushed_bytes();
        self.writer.append_with(|buffer| {
            buffer.extend_from_slice(&columns.to_le_bytes());
            for datum in row {
                write_datum(datum, buffer);
            }
        })?;
        self.count_flushed_since(flushed);
        Ok(())
    }

    /// The file offset of the next row.
    pub fn offset(&self) -> u64 {
        self.writer.offset()
    }

    pub fn finish(mut self) -> SqlResult<SpillFile> {
        let flushed = self.writer.flushed_bytes();
        let run = self.writer.end_run()?;
        self.count_flushed_since(flushed);
        Ok(SpillFile(run))
    }

    fn count_flushed_since(&self, flushed: u64) {
        if let Some(reads) = &self.reads {
            reads.spill(self.writer.flushed_bytes() - flushed);
        }
    }
}

/// A complete file of rows, which can be read any number of times.
#[derive(Clone)]
pub struct SpillFile(Run);

impl SpillFile {
    /// Returns the rows in a range of file offsets, which must come from [`SpillWriter::offset`].
    /// The range is clamped to the end of the file.
    pub fn part(&self, offsets: Range<u64>) -> SpillFile {
        SpillFile(self.0.part(offsets))
    }

    pub(crate) fn into_rows(self) -> impl Iterator<Item = SqlResult<Row>> {
        let mut reader = self.reader();
        std::iter::from_fn(move || reader.next_row().transpose())
    }

    pub fn reader(&self) -> SpillReader {
        SpillReader(self.0.reader(BLOCK_BYTES.get()))
    }
}

/// Reads the rows of a [`SpillFile`] in order.
pub struct SpillReader(RunReader);

impl SpillReader {
    pub fn next_row(&mut self) -> SqlResult<Option<Row>> {
        if !self.0.advance()? {
            return Ok(None);
        }
        let (count, mut bytes) = self.0.record().split_first_chunk::<2>().ok_or_else(truncated)?;
        let count = usize::from(u16::from_le_bytes(*count));
        let mut row = Vec::with_capacity(count);
        for _ in 0..count {
            row.push(read_datum(&mut bytes)?);
        }
        Ok(Some(row))
    }
}

/// Rows partitioned by hash into [`PARTITIONS`] files, each created on first use.
pub struct Partitions {
    writers: Vec<Option<SpillWriter>>,
    depth: u32,
}

impl Partitions {
    /// Creates an empty set of partitions. `depth` is the number of times that the rows have
    /// already been partitioned. It selects the bits of the hash to use, so that each level uses
    /// different bits.
    pub fn new(depth: u32) -> Partitions {
        Partitions { writers: (0..PARTITIONS).map(|_| None).collect(), depth }
    }

    pub fn depth(&self) -> u32 {
        self.depth
    }

    pub fn append(&mut self, context: &Context, hash: u64, row: &[Datum]) -> SqlResult<()> {
        let number = ((hash >> (60 - 4 * self.depth)) & 15) as usize;
        if self.writers[number].is_none() {
            self.writers[number] = Some(SpillWriter::create(context)?);
        }
        match &mut self.writers[number] {
            Some(writer) => writer.append(row),
            None => Ok(()),
        }
    }

    pub fn finish(self) -> SqlResult<Vec<Option<SpillFile>>> {
        self.writers.into_iter().map(|writer| writer.map(SpillWriter::finish).transpose()).collect()
    }
}

/// A buffer of rows that can be read repeatedly. Rows above the memory budget are spilled.
pub struct RowBuffer {
    memory: Vec<Row>,
    reservation: Reservation,
    writer: Option<SpillWriter>,
    file: Option<SpillFile>,
    rows: u64,
}

/// A read position in a [`RowBuffer`].
#[derive(Default)]
pub struct BufferCursor {
    index: usize,
    reader: Option<SpillReader>,
}

impl BufferCursor {
    /// Returns the position after the last row.
    pub fn at_end(buffer: &RowBuffer) -> BufferCursor {
        let reader = buffer.file.as_ref().map(|file| file.part(u64::MAX..u64::MAX).reader());
        BufferCursor { index: buffer.memory.len(), reader }
    }
}

impl RowBuffer {
    pub fn new(context: &Context) -> RowBuffer {
        RowBuffer::charged_to(context.memory())
    }

    /// A buffer with a budget of its own, for work that runs outside of a plan.
    pub fn detached(env: &dyn Environment) -> RowBuffer {
        RowBuffer::charged_to(&MemoryAccount::new(env.memory_budget() / DETACHED_DIVISOR))
    }

    fn charged_to(account: &Arc<MemoryAccount>) -> RowBuffer {
        RowBuffer {
            memory: Vec::new(),
            reservation: Reservation::new(account),
            writer: None,
            file: None,
            rows: 0,
        }
    }

    pub fn rows(&self) -> u64 {
        self.rows
    }

    pub fn push(&mut self, context: &Context, row: Row) -> SqlResult<()> {
        self.push_with(row, || SpillWriter::create(context))
    }

    /// Like [`RowBuffer::push`], outside of a plan.
    pub(crate) fn push_detached(&mut self, env: &dyn Environment, row: Row) -> SqlResult<()> {
        self.push_with(row, || SpillWriter::open(env, None))
    }

    fn push_with(
        &mut self,
        row: Row,
        open: impl FnOnce() -> SqlResult<SpillWriter>,
    ) -> SqlResult<()> {
        self.rows += 1;
        if let Some(writer) = &mut self.writer {
            return writer.append(&row);
        }
        self.reservation.grow(row_bytes(&row));
        if self.reservation.should_spill() {
            let mut writer = open()?;
            writer.append(&row)?;
            self.writer = Some(writer);
            return Ok(());
        }
        self.memory.push(row);
        Ok(())
    }

    /// The offset in [`RowBuffer::file`] that the next row gets, if rows have begun to spill.
    pub(crate) fn spill_offset(&self) -> Option<u64> {
        self.writer.as_ref().map(SpillWriter::offset)
    }

    /// The spilled rows of a finished buffer.
    pub(crate) fn file(&self) -> Option<&SpillFile> {
        self.file.as_ref()
    }

    /// Moves the rows out of a finished buffer, in order.
    pub(crate) fn into_rows(self) -> impl Iterator<Item = SqlResult<Row>> {
        assert!(self.is_readable(), "a buffer is finished before it is read");
        self.memory.into_iter().map(Ok).chain(self.file.into_iter().flat_map(SpillFile::into_rows))
    }

    /// All rows, unless some have spilled.
    pub fn in_memory(&self) -> Option<&[Row]> {
        (self.writer.is_none() && self.file.is_none()).then_some(&self.memory)
    }

    /// Whether [`RowBuffer::read`] returns all rows that were pushed.
    pub fn is_readable(&self) -> bool {
        self.writer.is_none()
    }

    /// Ends writing, which makes the spilled rows readable.
    pub fn finish(&mut self) -> SqlResult<()> {
        if let Some(writer) = self.writer.take() {
            self.file = Some(writer.finish()?);
        }
        Ok(())
    }

    /// Reads up to `limit` rows at `cursor` and advances it. Returns `None` at the end of the
    /// buffer.
    pub fn read(&self, cursor: &mut BufferCursor, limit: usize) -> SqlResult<Option<Batch>> {
        if cursor.index < self.memory.len() {
            let end = (cursor.index + limit).min(self.memory.len());
            let mut rows =
                Batch::with_capacity(end - cursor.index, self.memory[cursor.index].len());
            self.memory[cursor.index..end].iter().for_each(|row| rows.push_slice(row));
            cursor.index = end;
            return Ok(Some(rows));
        }
        let Some(file) = &self.file else {
            return Ok(None);
        };
        let reader = cursor.reader.get_or_insert_with(|| file.reader());
        let rows = Batch::filled(limit, || reader.next_row())?;
        Ok(if rows.is_empty() { None } else { Some(rows) })
    }
}
