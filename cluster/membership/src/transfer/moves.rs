//! The mover: makes this node's storage hold the slots that its membership row wants, and reports in
//! that row which ones it holds. [`storage::moves`] gives the rules for copying one page.
//!
//! # Rules
//!
//! 1. A slot is reported as held only after its rows are durable.
//! 2. A slot is dropped only after a commit has removed it from the report. That commit reads the
//!    wanted slots, so a node that replays old membership rows drops nothing because of them.
//! 3. An unwanted slot is kept while no other responsive node keeps it.
//! 4. A report also writes the settings row, so it conflicts with every change of the placement.
//! 5. No page is requested while a commit that arrived without the new slots' rows is unapplied.
//!
//! # A worked example, with a crash
//!
//! Node 4 has copied the last page of slot 9 and loses power before its next checkpoint. Its row does
//! not list the slot, so no other copy is dropped. After the restart, storage has an earlier cursor and
//! the copy continues there. The mover itself stores nothing.
//!
//! # Gaining and dropping
//!
//! The *donor* is a responsive holder, in the same region if possible, that has the most of the
//! missing slots. Donors keep no state between pages, so after a failure any holder continues at
//! the cursor. If no single node holds all the slots of a cursor, they are divided. A row whose old
//! versions exceed eight pages ends its page. The mover then asks for the same key as of ever
//! earlier timestamps, so a paused replication slot does not hold up a move.
//!
//! Rows are dropped in steps. After a restart the deletion begins again, and the slot cannot be
//! gained until it has ended.

mod service;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::slots::{HeldSlots, SlotSet};
use protocol::storage::{ReadError, ReadStorage};
use protocol::threshold::Threshold;
use protocol::{ServiceId, Timestamp};
use storage::moves::{PageError, PageRequest, RowHistory, SlotPage};
use storage::{Slots, Storage};
use tokio::time::{Instant, sleep, timeout};
use transport::{Class, Route};

pub(crate) use self::service::TransferService;
use crate::health::disk::FreeSpace;
use crate::member::Context;
use crate::member::hooks::{Event, Mutation};
use crate::member::platform::blocking;
use crate::placement::placer::Placer;
use crate::requests::remote_reads::RemoteReplicas;
use crate::table::changes::MembershipChanges;
use crate::table::view::MembershipSnapshot;
use crate::{NodeRecord, NodeState};

/// The size of a page, and of one step of deletion. Commits wait while it is written.
const PAGE_BYTES: Threshold = Threshold::new(256 << 10, 256..=4_096);
/// Pages from a donor with a longer round trip are `DISTANT_PAGE_FACTOR` times as large.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(20);
const DISTANT_PAGE_FACTOR: usize = 4;
const BYTES_PER_SECOND_MAX: f64 = (64 << 20) as f64;
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a donor that has failed is the last choice.
const FAILURE_PENALTY: Duration = Duration::from_secs(10);
/// The longest pause between two steps, and the pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long deletion and copying each continue before the other has its turn.
const TURN: Duration = Duration::from_secs(2);

/// The `held` field that the row `own` should have. `stored` is the state of the node's storage, of
/// which `durable` and the slots that the row already lists are durable. Only `kept` is listed.
pub(crate) fn held_field(
    own: &NodeRecord,
    stored: &Slots,
    durable: SlotSet,
    kept: SlotSet,
) -> Option<HeldSlots> {
    let slots = stored.held() & (own.held_slots() | durable) & kept;
    let since = stored.since_of(slots);
    let follows_from_role = slots == own.role.rows(own.share).into() && since == Timestamp::ZERO;
    (own.held.is_some() || !follows_from_role).then_some(HeldSlots { slots, since })
}

/// The slots that `own` must not drop: the wanted ones, and the `stored` ones that have no other copy.
fn slots_to_keep(
    own: &NodeRecord,
    stored: SlotSet,
    nodes: &[NodeRecord],
    answers: impl Fn(u32) -> bool,
) -> SlotSet {
    let others = nodes
        .iter()
        .filter(|one| one.node != own.node && one.state.is_established() && answers(one.node));
    others.fold(stored, |rest, one| rest - one.kept_slots()) | own.wanted_slots()
}

/// The pause after a step that has worked for `busy` and written `bytes`. Moves take at most half of
/// the time, unless a step was held up for long.
fn pause_after(busy: Duration, bytes: usize) -> Duration {
    let at_full_rate = Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MAX);
    busy.min(RETRY_INTERVAL).max(at_full_rate.saturating_sub(busy))
}

/// The wanted slots that `own` has not both `stored` and reported yet, and that one of `nodes` holds.
fn slots_to_gain(own: &NodeRecord, stored: SlotSet, nodes: &[NodeRecord]) -> SlotSet {
    let available = nodes.iter().fold(SlotSet::NONE, |all, one| all | one.held_slots());
    (own.wanted_slots() - (own.held_slots() & stored)) & available
}

/// Waits until a node that has joined or resynced has the slots that its snapshot lacked. Slots that it
/// is given meanwhile do not count, nor do those whose holders are all dead. A leaving node does not wait.
pub(crate) async fn wait_for_first_slots(context: &Context, placer: &Placer) {
    let Context { membership, storage, platform, .. } = context;
    let (mut changed, mut awaited) = (membership.subscribe(), SlotSet::ALL);
    while let Some(own) = membership.get(membership.node_id())
        && own.state != NodeState::Leaving
    {
        let (stored, mut holders) = (storage.slots().held(), membership.nodes());
        let left = awaited & slots_to_gain(&own, stored, &holders);
        if left.is_empty() {
            break;
        }
        holders.retain(|one| !placer.is_dead(one.node));
        if (left & slots_to_gain(&own, stored, &holders)).is_empty() {
            tracing::warn!(slots = left.len(), "starting without slots whose holders are dead");
            break;
        }
        if std::mem::replace(&mut awaited, left) != left {
            tracing::warn!(slots = left.len(), "not ready yet: copying rows from other nodes");
        }
        // The timeout is normal: a holder's death does not change the table.
        let _ = tokio::time::timeout(RETRY_INTERVAL, changed.changed()).await;
    }
    let owned = platform.clone();
    let clear = move || owned.update_identity(&|own| own.may_lack_slots = false).map(drop);
    if let Ok(Err(error)) = blocking(&**platform, clear).await {
        tracing::warn!(%error, "could not record that this node has its slots");
    }
}

pub(crate) struct Mover {
    context: Arc<Context>,
    changes: Arc<MembershipChanges>,
    replicas: RemoteReplicas,
    /// The last long history that was copied. Its page may have gone out of date meanwhile.
    copied_history: Mutex<Option<RowHistory>>,
}

impl Mover {
    pub fn new(context: Arc<Context>, changes: Arc<MembershipChanges>) -> Mover {
        let replicas = RemoteReplicas::new(context.membership.clone(), context.heartbeats.clone());
        Mover { context, changes, replicas, copied_history: Mutex::default() }
    }

    /// Runs until the process ends. Start it once, after the node has registered.
    pub async fn run(self) {
        let (mut changed, mut logged) = (self.context.membership.subscribe(), String::new());
        loop {
            changed.mark_unchanged();
            if self.is_settled() {
                // The wait cannot fail, because `membership` owns the channel's sender.
                let _ = changed.changed().await;
                continue;
            }
            match self.advance().await {
                Ok(()) => logged.clear(),
                Err(reason) => {
                    self.context.storage.cancel_page();
                    if reason != logged {
                        tracing::warn!(reason, "could not move slots; retrying");
                        logged = reason;
                    }
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    fn own_row(&self) -> Option<NodeRecord> {
        let membership = &self.context.membership;
        membership.get(membership.node_id()).filter(|own| own.state != NodeState::Gone)
    }

    fn page_bytes(&self) -> usize {
        self.context.hooks.slot_page_bytes(PAGE_BYTES.get())
    }

    fn is_settled(&self) -> bool {
        let stored = self.context.storage.slots();
        self.own_row().is_none_or(|own| {
            let wanted = own.wanted_slots();
            stored.held() == wanted
                && (stored.gaining() | stored.dropping()).is_empty()
                && own.held == held_field(&own, &stored, wanted, wanted)
        })
    }

    async fn on_disk<T: Send + 'static, E: ToString + Send + 'static>(
        &self,
        work: impl FnOnce(&Storage) -> Result<T, E> + Send + 'static,
    ) -> Result<T, String> {
        let storage = self.context.storage.clone();
        let result = blocking(&*self.context.platform, move || work(&storage)).await?;
        result.map_err(|error| error.to_string())
    }

    /// Deletes for a while, reports the held slots, and copies for a while.
    async fn advance(&self) -> Result<(), String> {
        let storage = &self.context.storage;
        // Deletion comes first, because it frees space even while no report can commit.
        self.delete().await?;
        let (before, kept) = (storage.slots(), self.report().await?);
        self.on_disk(move |storage| storage.set_slots(kept)).await?;
        let slots = storage.slots();
        let (dropped, gaining) = (before.held() - slots.held(), slots.gaining() - before.gaining());
        if !(dropped | gaining).is_empty() {
            tracing::info!(gaining = gaining.len(), dropping = dropped.len(), "moving slots");
        }
        if (slots.gaining() | slots.dropping()).is_empty() && !self.is_settled() {
            // An unwanted slot has no other copy.
            sleep(RETRY_INTERVAL).await;
        }
        self.copy().await
    }

    /// Brings the `held` field of this node's row up to date, and returns the slots to keep.
    async fn report(&self) -> Result<SlotSet, String> {
        let Context { storage, membership, heartbeats, .. } = &*self.context;
        let stored = storage.slots();
        // A node with a full disk cannot flush, and must still be able to drop slots.
        let durable = match self.own_row() {
            Some(own) if !own.held_slots().includes(stored.held()) => {
                let flushed = self.on_disk(Storage::persist_slots).await;
                flushed.map_or(SlotSet::NONE, |held| held.slots)
            }
            Some(_) | None => SlotSet::NONE,
        };
        let decide = |table: &MembershipSnapshot| {
            let Some(own) = table.present().find(|one| one.node == membership.node_id()) else {
                return Ok((Vec::new(), stored.needed()));
            };
            // A node that is still starting may list slots that it has lost in a resync.
            let answers = |node| heartbeats.may_lead(node);
            let kept = slots_to_keep(own, stored.held(), &table.nodes, answers);
            let held = held_field(own, &stored, durable, kept);
            // A drop is always written, because an earlier report may still be in flight.
            if held == own.held && kept.includes(stored.held()) {
                return Ok((Vec::new(), kept));
            }
            Ok((vec![NodeRecord { held, ..own.clone() }.write(), table.settings.write()], kept))
        };
        self.changes.transact(decide).await.map_err(|error| error.to_string())
    }

    async fn delete(&self) -> Result<(), String> {
        let (storage, turn) = (&self.context.storage, Instant::now());
        let bytes = self.page_bytes();
        while !storage.slots().dropping().is_empty() && turn.elapsed() < TURN {
            let begun = Instant::now();
            self.on_disk(move |storage| storage.delete_dropped(bytes)).await?;
            sleep(pause_after(begun.elapsed(), 0)).await;
        }
        Ok(())
    }

    /// Copies slots from one donor, until they are complete or the turn is over.
    async fn copy(&self) -> Result<(), String> {
        let storage = &self.context.storage;
        let groups: Vec<SlotSet> = storage.slots().gains().collect();
        if groups.is_empty() {
            return Ok(());
        }
        let (donor, slots) = self.replicas.donor(&groups).ok_or_else(|| {
            format!("no other node holds the {} missing slots", storage.slots().gaining().len())
        })?;
        self.pass_filtered_commits().await?;
        let turn = Instant::now();
        while turn.elapsed() < TURN && storage.slots().gaining().includes(slots) {
            self.check_space()?;
            let pause = match storage.is_congested() {
                true => RETRY_INTERVAL,
                false => self.copy_page(donor, slots).await?,
            };
            sleep(pause).await;
        }
        if storage.slots().held().includes(slots) {
            tracing::info!(donor, slots = slots.len(), "copied slots");
        }
        Ok(())
    }

    fn check_space(&self) -> Result<(), String> {
        match self.context.platform.free_space() {
            FreeSpace::BelowReserve => Err("the disk is full".to_owned()),
            _ => Ok(()),
        }
    }

    /// Waits until all later commits arrive with the rows of the slots that are being gained.
    async fn pass_filtered_commits(&self) -> Result<(), String> {
        let Context { storage, hooks, .. } = &*self.context;
        if hooks.mutation() == Some(Mutation::KeepNarrowEntries) {
            return Ok(());
        }
        let reached = timeout(PAGE_TIMEOUT, storage.wait_for(storage.filtered_up_to())).await;
        reached.map_err(|_| "a journal has no leader")?.map_err(|error| error.to_string())
    }

    /// Copies the next page of `slots`, and returns the pause before the following one.
    async fn copy_page(&self, donor: u32, slots: SlotSet) -> Result<Duration, String> {
        let response = self.context.heartbeats.last_response(donor);
        let round_trip = response.map(|response| response.round_trip).unwrap_or_default();
        let factor = if round_trip > DISTANT_ROUND_TRIP { DISTANT_PAGE_FACTOR } else { 1 };
        let (bytes, begun) = ((self.page_bytes() * factor) as u32, Instant::now());
        let request =
            move |storage: &Storage| storage.request_page(slots, bytes).ok_or(PageError::Outdated);
        let request = self.on_disk(request).await?;
        self.context.hooks.observe(Event::PageRequested { slots, tau: request.tau });
        let avoid = |_: &String| self.replicas.avoid(donor, FAILURE_PENALTY);
        let answer = self.fetch(donor, &request).await.inspect_err(avoid)?;
        let mut page =
            answer.map_err(|error| format!("node {donor}: {error}")).inspect_err(avoid)?;
        if let Some(history) = RowHistory::missing_from(&page)
            && self.context.hooks.pages_history()
        {
            let history = self.copy_history(donor, &request, history).await.inspect_err(avoid)?;
            history.complete(&mut page);
            *self.copied_history.lock() = Some(history);
        }
        let hooks = self.context.hooks.clone();
        let store = move |storage: &Storage| {
            storage.store_page(&request, page).inspect_err(|error| {
                if let PageError::Invalid(reason) = error {
                    hooks.observe(Event::PageInvalid(reason));
                }
            })
        };
        let stored = self.on_disk(store).await;
        Ok(pause_after(begun.elapsed().saturating_sub(round_trip), stored.inspect_err(avoid)?))
    }

    /// Stores the old versions that the answer to `page` lacks, as far as the donor still has them.
    async fn copy_history(
        &self,
        donor: u32,
        page: &PageRequest,
        mut history: RowHistory,
    ) -> Result<RowHistory, String> {
        let earlier = self.copied_history.lock().clone();
        while let Some(request) = history.next_request(page, earlier.as_ref()) {
            self.check_space()?;
            if self.own_row().is_none_or(|own| (own.wanted_slots() & page.slots).is_empty()) {
                return Err("the slots were assigned to another node".to_owned());
            }
            if self.context.storage.is_congested() {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            let answer = match self.fetch(donor, &request).await? {
                Err(ReadError::TooOld { .. }) => break,
                answer => answer.map_err(|error| format!("node {donor}: {error}"))?,
            };
            let begun = Instant::now();
            let store = move |storage: &Storage| {
                storage.store_history(&mut history, &answer).map(|bytes| (history, bytes))
            };
            let (after, bytes) = self.on_disk(store).await?;
            history = after;
            sleep(pause_after(begun.elapsed(), bytes)).await;
        }
        Ok(history)
    }

    /// Returns the donor's answer. Gives up as soon as the donor stops answering heartbeats.
    async fn fetch(
        &self,
        donor: u32,
        request: &PageRequest,
    ) -> Result<Result<SlotPage, ReadError>, String> {
        let Context { membership, heartbeats, .. } = &*self.context;
        let route =
            Route { node: donor.into(), class: Class::Bulk, service: ServiceId::SlotTransfer };
        let silence = async {
            sleep(TURN).await;
            while heartbeats.last_response(donor).is_some() {
                sleep(RETRY_INTERVAL).await;
            }
        };
        let call = membership.call_with(route, request, PAGE_TIMEOUT, service::decode_page);
        tokio::select! {
            biased;
            answer = call => answer,
            () = silence => Err(format!("node {donor} has stopped answering")),
        }
    }
}

#[cfg(test)]
mod tests {
    use storage::{MemoryEngine, StorageOptions};

    use super::*;

    fn slots(range: std::ops::Range<u8>) -> SlotSet {
        range.collect()
    }

    fn stored(share: &str) -> Arc<Slots> {
        let share = share.parse().expect("a share");
        let options = StorageOptions { share, ..StorageOptions::default() };
        Storage::open(Arc::new(MemoryEngine::default()), options).expect("opens").slots()
    }

    fn row(node: u32, wanted: SlotSet, held: SlotSet) -> NodeRecord {
        let held = Some(HeldSlots { slots: held, since: Timestamp::ZERO });
        NodeRecord { node, wanted: Some(wanted), held, ..NodeRecord::default() }
    }

    #[test]
    fn report_lists_only_slots_that_are_stored_durable_and_kept() {
        let (all, none, half) = (SlotSet::ALL, SlotSet::NONE, slots(0..128));
        let listed = |own: &NodeRecord, share, durable, kept| {
            held_field(own, &stored(share), durable, kept).map(|held| held.slots)
        };
        let plain = NodeRecord::default();
        assert_eq!(listed(&plain, "1/1", none, all), None, "the row keeps its old encoding");
        assert_eq!(listed(&plain, "1/2", none, all), Some(half), "after a partial resync");
        assert_eq!(listed(&plain, "1/1", none, half), Some(half), "before a drop");
        let gaining = row(1, all, slots(0..8));
        assert_eq!(listed(&gaining, "1/2", none, all), Some(slots(0..8)));
        assert_eq!(listed(&gaining, "1/2", half, all), Some(half));
    }

    #[test]
    fn last_responsive_copy_of_an_unwanted_slot_is_kept() {
        let own = row(1, slots(0..2), slots(0..10));
        let nodes = [
            own.clone(),
            row(2, slots(0..6), slots(2..4)),
            row(3, SlotSet::NONE, slots(4..6)),
            NodeRecord { state: NodeState::Leaving, ..row(4, slots(6..8), slots(6..8)) },
            row(5, slots(8..10), slots(8..10)),
        ];
        let kept = |silent| slots_to_keep(&own, slots(0..10), &nodes, |node| node != silent);
        assert_eq!(kept(0), slots(0..2) | slots(4..8));
        assert_eq!(kept(5), slots(0..2) | slots(4..10));
    }

    #[test]
    fn readiness_waits_only_for_slots_that_some_node_holds() {
        let nodes = [row(1, slots(0..8), slots(0..2)), row(2, SlotSet::NONE, slots(1..5))];
        assert_eq!(slots_to_gain(&nodes[0], slots(0..3), &nodes), slots(2..5));
        assert_eq!(slots_to_gain(&nodes[0], slots(0..1), &nodes), slots(1..5));
    }

    #[test]
    fn moves_pause_for_their_work_and_for_the_rate_limit() {
        let ms = Duration::from_millis;
        assert_eq!(pause_after(ms(10), 1_000), ms(10));
        assert_eq!(pause_after(ms(10), 8 << 20), ms(115));
        assert_eq!(pause_after(ms(9_000), 0), RETRY_INTERVAL);
    }
}
