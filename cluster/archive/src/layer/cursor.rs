//! A cursor over a key range of one archive layer, in either direction. Its read-ahead grows with
//! the number of records that it has returned.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use protocol::storage::Direction;

use super::reader::{Block, LayerReader};
use super::{FileIndex, KeyRange, Record};
use crate::error::Result;

/// The total number of bytes that the cursors of one merge of archive layers may read ahead.
const READ_AHEAD_BYTES: u64 = 16 << 20;

pub struct Cursor {
    reader: LayerReader,
    range: KeyRange,
    direction: Direction,
    files_left: Range<usize>,
    file: Option<(usize, Arc<FileIndex>)>,
    blocks_left: Range<usize>,
    block: Arc<Block>,
    records_left: Range<usize>,
    record: usize,
    read_ahead: ReadAhead,
}

#[derive(Default)]
struct ReadAhead {
    file: usize,
    offset: u64,
    bytes: Bytes,
    next_bytes: u64,
    max_bytes: u64,
}

impl ReadAhead {
    fn read(
        &mut self,
        reader: &LayerReader,
        file: usize,
        frame: Range<u64>,
        direction: Direction,
    ) -> Result<Bytes> {
        if file != self.file
            || frame.start < self.offset
            || frame.end > self.offset + self.bytes.len() as u64
        {
            let range = match direction {
                Direction::Ascending => {
                    frame.start..reader.layer().files[file].start.min(frame.end + self.next_bytes)
                }
                Direction::Descending => frame.start.saturating_sub(self.next_bytes)..frame.end,
            };
            (self.file, self.offset, self.bytes) = (file, range.start, reader.fetch(file, range)?);
            self.next_bytes = (4 * (self.next_bytes + frame.end - frame.start)).min(self.max_bytes);
        }
        Ok(self
            .bytes
            .slice((frame.start - self.offset) as usize..(frame.end - self.offset) as usize))
    }
}

impl Cursor {
    /// Opens a cursor at the first record in `range`, or returns `None` if the layer has no record
    /// in that range. The read-ahead budget is divided among `cursors` cursors.
    pub fn open(
        reader: &LayerReader,
        range: &KeyRange,
        direction: Direction,
        cursors: usize,
    ) -> Result<Option<Cursor>> {
        let mut cursor = Cursor {
            reader: reader.clone(),
            range: range.clone(),
            direction,
            files_left: range.select(&reader.layer().files),
            file: None,
            blocks_left: 0..0,
            block: Arc::default(),
            records_left: 0..0,
            record: 0,
            read_ahead: ReadAhead {
                max_bytes: READ_AHEAD_BYTES / cursors.max(4) as u64,
                ..ReadAhead::default()
            },
        };
        Ok(cursor.advance()?.then_some(cursor))
    }

    pub fn record(&self) -> Record<'_> {
        self.block.record(self.record)
    }

    /// Moves to the next record; `false` at the end.
    pub fn advance(&mut self) -> Result<bool> {
        let direction = self.direction;
        let take = |left: &mut Range<usize>| match direction {
            Direction::Ascending => left.next(),
            Direction::Descending => left.next_back(),
        };
        loop {
            if let Some(record) = take(&mut self.records_left) {
                self.record = record;
                return Ok(true);
            }
            if let (Some((file, index)), Some(block)) = (&self.file, take(&mut self.blocks_left)) {
                let fetch = |frame| self.read_ahead.read(&self.reader, *file, frame, direction);
                self.block = self.reader.block(*file, index, block, fetch)?;
                self.records_left = self.block.select(&self.range);
                continue;
            }
            let Some(file) = take(&mut self.files_left) else { return Ok(false) };
            let index = if self.reader.reads_whole(file) {
                let bytes = self.reader.fetch(file, 0..self.reader.layer().files[file].end)?;
                let ahead = &mut self.read_ahead;
                (ahead.file, ahead.offset, ahead.bytes) = (file, 0, bytes.clone());
                self.reader.index_from(file, |frame| Ok(bytes.slice(frame.start as usize..)))?
            } else {
                self.reader.index(file)?
            };
            self.blocks_left = self.range.select(&index.blocks);
            self.file = Some((file, index));
        }
    }

    /// The approximate number of stored bytes that an ascending cursor has yet to read from its
    /// layer.
    pub fn bytes_left(&self) -> u64 {
        let blocks =
            self.file.iter().flat_map(|(_, index)| &index.blocks[self.blocks_left.clone()]);
        let files = self.reader.layer().files[self.files_left.clone()].iter();
        blocks.map(|block| block.end - block.start).chain(files.map(|file| file.end)).sum()
    }
}
