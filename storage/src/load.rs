//! Fills an empty disk engine from sorted rows by writing its SSTables directly.
//!
//! All rows get the same timestamp, which becomes the watermark and the horizon. Journal positions
//! start at zero.

use std::ops::Bound;

use protocol::Timestamp;
use protocol::storage::Direction;

use crate::engine::disk::DiskEngine;
use crate::engine::{EngineError, KvEngine, Pair, PairStream, Space, WriteBatch};
use crate::layout::{
    APPLIED_KEY, Applied, HORIZON_KEY, LOADED_KEY, encode_latest, encode_timestamp,
};

/// Loads sorted rows into an engine. The load can be resumed after a crash, because the engine then
/// holds a prefix of the rows.
pub struct BulkLoad<'a> {
    engine: &'a DiskEngine,
    tau: Timestamp,
}

impl<'a> BulkLoad<'a> {
    pub fn new(engine: &'a DiskEngine, tau: Timestamp) -> BulkLoad<'a> {
        BulkLoad { engine, tau }
    }

    /// The highest key that has been loaded so far.
    pub fn last_key(&self) -> Result<Option<Vec<u8>>, EngineError> {
        let all = Bound::Unbounded;
        let mut pairs = self.engine.view().range(Space::Latest, all, all, Direction::Descending);
        Ok(pairs.next()?.map(|(key, _)| key.to_vec()))
    }

    /// Loads `rows`. Their keys must be in ascending order, and above [`BulkLoad::last_key`].
    pub fn append(&self, rows: &mut dyn PairStream) -> Result<(), EngineError> {
        let mut versions = Versions { rows, tau: self.tau, version: Vec::new() };
        while self.engine.ingest(Space::Latest, &mut versions)? {}
        Ok(())
    }

    /// Completes the load: durably sets the watermark and the horizon to the load's timestamp,
    /// which makes the rows readable.
    pub fn finish(self) -> Result<(), EngineError> {
        let applied =
            Applied { watermark: self.tau, catalog_changed_at: self.tau, ..Applied::default() };
        let mut batch = WriteBatch::new();
        batch.put(Space::Meta, HORIZON_KEY, &[&encode_timestamp(self.tau)]);
        batch.put(Space::Meta, LOADED_KEY, &[&encode_timestamp(self.tau)]);
        batch.put(Space::Meta, APPLIED_KEY, &[&applied.encode()]);
        self.engine.write(&batch)?;
        self.engine.persist()
    }
}

struct Versions<'a> {
    rows: &'a mut dyn PairStream,
    tau: Timestamp,
    version: Vec<u8>,
}

impl PairStream for Versions<'_> {
    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError> {
        let Some((key, value)) = self.rows.next()? else { return Ok(None) };
        encode_latest(self.tau, value, &mut self.version);
        Ok(Some((key, &self.version)))
    }
}
