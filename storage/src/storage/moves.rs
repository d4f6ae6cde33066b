//! The steps by which a [`Storage`] gains and drops slots. [`crate::moves`] gives the rules.

use std::ops::Bound;
use std::sync::Arc;

use protocol::Timestamp;
use protocol::key::FIRST_USER_TABLE;
use protocol::slots::{HeldSlots, SlotSet, slot_of};
use protocol::storage::{Direction, ReadError};
use protocol::storage_shard::SLOTS;
use runtime::fault_injection::{self, Site};

use super::unheld_tables::adopt_table_horizons;
use super::{Storage, Writer};
use crate::engine::{EngineError, KeyRange, Space, WriteBatch};
use crate::layout::{APPLIED_KEY, SLOTS_KEY};
use crate::moves::deletion::{Deletion, Removals};
use crate::moves::donor::Donor;
use crate::moves::receiver::PendingPage;
use crate::moves::{Mutation, PageError, PageRequest, RowHistory, SlotPage};
use crate::slots::Slots;

impl Storage {
    /// The state of the slots. This does not wait for the writer.
    pub fn slots(&self) -> Arc<Slots> {
        self.slots.current()
    }

    pub fn holds_all_slots(&self) -> bool {
        self.slots.is_complete()
    }

    /// Adds the stored size of the user rows from the key `from` on to `sizes`, by slot, until about
    /// `limit` bytes are read. Returns the key at which to continue, or `None` at the end.
    pub fn measure_slots(
        &self,
        from: &[u8],
        limit: usize,
        sizes: &mut [u64; SLOTS as usize],
    ) -> Result<Option<Vec<u8>>, EngineError> {
        let (view, first) = (self.engine.view(), FIRST_USER_TABLE.to_be_bytes());
        let start = Bound::Included(from.max(&first[..]));
        let mut pairs = view.range(Space::Latest, start, Bound::Unbounded, Direction::Ascending);
        let mut read = 0;
        while let Some((key, stored)) = pairs.next()? {
            if read >= limit {
                return Ok(Some(key.to_vec()));
            }
            read += key.len() + stored.len();
            if let Some(slot) = slot_of(key) {
                sizes[usize::from(slot)] += (key.len() + stored.len()) as u64;
            }
        }
        Ok(None)
    }

    /// Drops the slots outside `wanted`, and begins to gain the missing ones. A wanted slot whose rows
    /// are still being deleted is gained by a later call.
    pub fn set_slots(&self, wanted: SlotSet) -> Result<(), EngineError> {
        self.fail_on_panic(|| {
            let before = self.slots();
            if before.towards(wanted) == *before {
                return Ok(());
            }
            let (mut applier, mut writer) = self.drained()?;
            let slots = writer.slots.towards(wanted);
            applier.pending_page = None;
            self.enable_pages(&mut writer).inspect_err(|error| self.note(error))?;
            self.write_slots(&mut writer, WriteBatch::new(), slots)
        })
    }

    /// Makes the held slots durable, and returns them. Only these count as a copy.
    pub fn persist_slots(&self) -> Result<HeldSlots, EngineError> {
        let slots = self.slots();
        if !Mutation::ReportsBeforeDurable.is_active() {
            self.persist()?;
        }
        Ok(HeldSlots { slots: slots.held(), since: slots.since() })
    }

    /// The request for the next page of `slots`, which must be within one of [`Slots::gains`]. Commits
    /// are kept in memory from now on, until [`Storage::store_page`] or [`Storage::cancel_page`].
    pub fn request_page(&self, slots: SlotSet, bytes: u32) -> Option<PageRequest> {
        let mut applier = self.applier.lock();
        let from = self.slots().cursor_of(slots)?.clone();
        let request = PageRequest { slots, from, tau: applier.applied.watermark, bytes };
        applier.pending_page = Some(PendingPage::new(request.clone()));
        Some(request)
    }

    pub fn cancel_page(&self) {
        self.applier.lock().pending_page = None;
    }

    /// Answers the request of a replica that gains slots. The watermark must have reached its timestamp.
    pub fn read_page(&self, request: &PageRequest) -> Result<SlotPage, ReadError> {
        let rest = KeyRange::all(Space::Latest).within(&request.from, None);
        let page = self.donate(request.slots, request.tau, &rest, |donor| donor.page(request))?;
        self.engine.verify_range(&rest.within(&[], page.end()))?;
        Ok(page)
    }

    /// Calls `read` with a snapshot that has the pairs of `slots` in `range` at `tau`.
    pub(super) fn donate<T>(
        &self,
        slots: SlotSet,
        tau: Timestamp,
        range: &KeyRange,
        read: impl FnOnce(Donor<'_>) -> Result<T, EngineError>,
    ) -> Result<T, ReadError> {
        if tau > self.buffer.merged() {
            self.merge_if_possible()?;
        }
        let watermark = self.buffer.merged();
        if tau > watermark {
            return Err(ReadError::NotYet { watermark });
        }
        let open = || {
            let (deletions, view) = (self.deletions.current(), self.engine.view());
            let since = self.complete_since(range).max(self.slots().since_of(slots));
            let tables = self.horizon.tables();
            Ok((deletions, view, tables, self.horizon.get().max(since)))
        };
        let (deletions, view, tables, since) =
            self.slots.read(tau, |held| held.includes(slots), open)?;
        if tau < since {
            return Err(ReadError::TooOld { oldest: since });
        }
        let (view, deletions) = (view.as_ref(), deletions.as_deref());
        Ok(read(Donor { view, deletions, since, table_horizons: &tables })?)
    }

    /// Stores the answer to the latest [`Storage::request_page`], and returns the bytes written.
    pub fn store_page(&self, request: &PageRequest, page: SlotPage) -> Result<usize, PageError> {
        self.fail_on_panic(|| {
            let (mut applier, mut writer) = self.drained()?;
            let pending = applier.pending_page.take_if(|pending| pending.request == *request);
            let pending = pending.filter(|_| page.table_horizons.latest() <= request.tau);
            let pending = pending.ok_or(PageError::Outdated)?;
            adopt_table_horizons(self, &mut writer, &page.table_horizons)?;
            let page = pending.complete(page)?;
            assert!(
                request.tau <= writer.applied.watermark,
                "a page is not ahead of the watermark"
            );
            assert!(
                writer.slots.cursor_of(request.slots) == Some(&request.from),
                "a page continues at the cursor of its slots"
            );
            let (engine, deletions) = (self.engine.as_ref(), self.deletions.current());
            let batch = page.batch(engine, deletions.as_deref(), writer.applied.watermark)?;
            let (bytes, slots) =
                (batch.size_bytes(), writer.slots.after_page(request.slots, page.next, page.since));
            if Mutation::StoresCursorApart.is_active() {
                self.write_slots(&mut writer, WriteBatch::new(), slots.clone())?;
            }
            self.write_slots(&mut writer, batch, slots)?;
            self.metrics.copied_bytes.increment(bytes as u64);
            Ok(bytes)
        })
    }

    /// Stores the answer to [`RowHistory::next_request`], and returns the bytes written.
    pub fn store_history(
        &self,
        history: &mut RowHistory,
        answer: &SlotPage,
    ) -> Result<usize, PageError> {
        self.fail_on_panic(|| {
            let mut writer = self.writer.lock();
            if answer.table_horizons.latest() > writer.applied.watermark {
                return Err(PageError::Outdated);
            }
            adopt_table_horizons(self, &mut writer, &answer.table_horizons)?;
            let (batch, after) = history.batch(answer, self.engine.as_ref())?;
            if batch.size_bytes() > 0 {
                self.engine.write(&batch).inspect_err(|error| self.note(error))?;
                self.metrics.copied_bytes.increment(batch.size_bytes() as u64);
                self.mark_dirty();
            }
            *history = after;
            Ok(batch.size_bytes())
        })
    }

    /// Deletes about `bytes` of the rows of [`Slots::dropping`]. The scan does not hold up the writer.
    pub fn delete_dropped(&self, bytes: usize) -> Result<(), EngineError> {
        self.fail_on_panic(|| {
            let mut pass = self.slot_deletion.lock();
            let deletion = pass.clone().unwrap_or_else(|| Deletion::new(self.slots().dropping()));
            if deletion.slots.is_empty() {
                return Ok(());
            }
            let Removals { batch, bytes, rest } = deletion.step(&*self.engine.view(), bytes)?;
            if bytes > 0 || rest.is_none() {
                let mut writer = self.writer.lock();
                assert!(
                    writer.slots.dropping().includes(deletion.slots)
                        || Mutation::GainsBeforeDeletion.is_active(),
                    "only the rows of dropped slots are deleted"
                );
                let deleted = if rest.is_none() { deletion.slots } else { SlotSet::NONE };
                let slots = writer.slots.after_deletion(deleted);
                self.write_slots(&mut writer, batch, slots)?;
                self.metrics.deleted_bytes.increment(bytes as u64);
            }
            *pass = rest;
            Ok(())
        })
    }

    /// Writes `batch` together with `slots` and the watermark.
    fn write_slots(
        &self,
        writer: &mut Writer,
        mut batch: WriteBatch,
        slots: Slots,
    ) -> Result<(), EngineError> {
        assert!(
            (slots.held() & slots.gaining()).is_empty()
                && (slots.needed() & slots.dropping()).is_empty(),
            "a slot is in at most one of the states held, gaining and dropping"
        );
        assert!(
            writer.slots.needed().includes(slots.held()),
            "a slot is held only after it was gained"
        );
        batch.put(Space::Meta, SLOTS_KEY, &[&slots.encode()]);
        batch.put(Space::Meta, APPLIED_KEY, &[&writer.applied.encode()]);
        self.engine.write(&batch).inspect_err(|error| self.note(error))?;
        if fault_injection::fires(Site::CrashInMove) {
            self.engine.persist()?;
        }
        writer.stored = writer.applied.clone();
        self.metrics.report_slots(&slots);
        writer.slots = Arc::new(slots);
        self.slots.replace(writer.slots.clone());
        self.mark_dirty();
        Ok(())
    }
}
