//! Seeding: replaces a standby's rows, whatever they are, with a snapshot of the primary's rows.
//! Seeding is used for a new standby, for a standby that has diverged or fallen too far behind, and
//! for a former primary.
//!
//! The standby sends a hash of each page of its rows, and the primary answers with the rows of the
//! pages that differ. Repeating an interrupted seeding therefore transfers little. The standby
//! writes the rows with ordinary commits, so they reach all of its nodes.
//!
//! SQL nodes restart when seeding begins, because their caches, sequence values and OIDs may belong
//! to lost commits. Undoing only the lost transactions is not possible in general, because storage
//! keeps old versions only for `--version-retention`. Replacing every data directory would cost the
//! cluster its nodes and identity.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use archive::{Archive, KeyRange, Target};
use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::FIRST_TEMPORARY_TABLE;
use protocol::paging::{PAGE_BYTES, Page};
use protocol::storage::{Direction, ReadStorage, ScanRequest};
use tokio::sync::mpsc;
use transport::StreamSender;
use xxhash_rust::xxh3::Xxh3;

use super::link::{self, Subscribed};
use super::{Replication, blocking};
use crate::batch::{Change, Changes, is_replicated};
use crate::error::{Error, Result};
use crate::state::Step;
use crate::store::{self, Record};
use crate::timeline::Checkpoint;
use crate::wire::{self, Inbox, Message, Range, Subscription};

const RECEIVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Before a standby copies the primary's rows (seeding), it waits at most this long for its other
/// nodes to stop serving SQL.
const SQL_STOP_TIMEOUT: Duration = Duration::from_secs(5);

type Rows = Vec<(Bytes, Bytes)>;

fn everything() -> Range {
    Range { start: Bytes::new(), end: Bytes::copy_from_slice(&FIRST_TEMPORARY_TABLE.to_be_bytes()) }
}

fn size_bytes(rows: &Rows) -> usize {
    rows.iter().map(|(key, value)| key.len() + value.len()).sum()
}

fn hash(rows: &Rows) -> u128 {
    let mut hasher = Xxh3::new();
    for part in rows.iter().flat_map(|(key, value)| [key, value]) {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.digest128()
}

/// Reads the rows in a key range as of timestamp `tau`, one page at a time. It reads only rows that
/// are replicated to standbys.
struct Pages {
    storage: Arc<dyn ReadStorage>,
    tau: Timestamp,
    left: Option<Range>,
}

impl Pages {
    /// Reads the next part of the range. Returns that part's key range and its rows, which take
    /// more than `min_bytes` bytes unless the range ends first. Returns `None` once the whole range
    /// has been read.
    async fn next(&mut self, min_bytes: usize) -> Result<Option<(Range, Rows)>> {
        let Some(Range { start, end }) = self.left.take() else { return Ok(None) };
        let (storage, mut rows, mut bytes) = (self.storage.clone(), Rows::new(), 0);
        let mut request = ScanRequest {
            start: start.clone(),
            end: end.clone(),
            tau: self.tau,
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        };
        let (rows, rest) = blocking(move || {
            loop {
                let page = Page::read(&*storage, request.clone(), usize::MAX)?.unpack()?;
                let rest = page
                    .rows
                    .back()
                    .filter(|_| page.more)
                    .map(|last| [&last.key[..], &[0]].concat());
                for row in page.rows.into_iter().filter(|row| is_replicated(&row.key)) {
                    bytes += row.key.len() + row.value.len();
                    rows.push((row.key, row.value));
                }
                match rest.map(Bytes::from) {
                    Some(rest) if bytes <= min_bytes => request.start = rest,
                    rest => return Ok((rows, rest)),
                }
            }
        })
        .await?;
        self.left = rest.clone().map(|start| Range { start, end: end.clone() });
        Ok(Some((Range { start, end: rest.unwrap_or(end) }, rows)))
    }
}

impl Replication {
    fn pages(&self, range: Range, tau: Timestamp) -> Pages {
        Pages { storage: self.store.source.rows.clone(), tau, left: Some(range) }
    }

    /// Sends the primary's rows to a standby that needs a full copy of them (seeding).
    pub(super) async fn send_rows(
        &self,
        sender: &mut StreamSender,
        inbox: &mut Inbox,
    ) -> Result<()> {
        // Make an empty commit, and store its transaction id in the stream position that is sent to
        // the standby. If this cluster later cannot find that id, the standby has diverged from it.
        // That happens, for example, when this cluster's data directory is rolled back.
        let touched = self.store.update(Changes::NONE, |record, _| Ok(record.cloned())).await?;
        let mut position = self.store.source.position();
        position.last_commit = touched.commit;
        let present_pin = self.store.source.rows.pin_snapshot(position.watermark);
        let record = store::read(&*self.store.source.storage, position.watermark)?
            .filter(|record| record.state.is_writable());
        let record =
            record.ok_or_else(|| Error::unavailable("the cluster is not the primary now"))?;
        let (position, _pin) = match self.seed_position_for_slots(&record.state, &position).await {
            Some(earlier) => {
                drop(present_pin);
                earlier
            }
            None => (self.store.with_heads(position).await?, present_pin),
        };
        let tau = position.watermark;
        wire::send(
            sender,
            &Message::Snapshot(Checkpoint::of_snapshot(record.state.timeline(), position)),
        )
        .await?;
        loop {
            let (range, mut min_bytes, theirs) = match inbox.next().await? {
                Message::Digest { range, size_bytes, hash } => (range, size_bytes, hash),
                Message::End => return Ok(()),
                _ => return Err(wire::unexpected()),
            };
            let (mut pages, mut is_first) = (self.pages(range, tau), true);
            while let Some((range, rows)) = pages.next(std::mem::take(&mut min_bytes)).await? {
                let is_same =
                    std::mem::take(&mut is_first) && pages.left.is_none() && hash(&rows) == theirs;
                wire::send(
                    sender,
                    &if is_same { Message::Same } else { Message::Rows { range, rows } },
                )
                .await?;
            }
        }
    }

    /// Copies the primary's rows to this standby (seeding). The standby's existing rows are not
    /// changed until the primary has answered.
    pub(super) async fn seed(&self, seen: &Record, round: usize) -> Result<()> {
        let (primary, reason) = (seen.state.timeline().primary, seen.state.next_step());
        self.contact(primary, false).await?;
        if self.config.seed_archive.is_some() && self.is_empty().await? {
            let run = self.begin_seeding(&reason).await?;
            if let Some(tip) = self.load_archive(run).await?
                && !self.is_refused_at(&tip, round).await
            {
                return self.finish_seeding(run, &tip).await;
            }
        }
        let subscription = Subscription::Rows { header: self.header(primary) };
        let (config, addresses) = (&self.config.transport, self.addresses(primary));
        let mut stream =
            link::subscribe(config, &addresses, round, &subscription, RECEIVE_TIMEOUT).await?;
        let Message::Snapshot(snapshot) = stream.inbox.next().await? else {
            return Err(wire::unexpected());
        };
        let run = self.begin_seeding(&reason).await?;
        let tau = self.store.source.storage.watermark();
        let _pin = self.store.source.rows.pin_snapshot(tau);
        let Subscribed { sender, inbox, .. } = &mut stream;
        tokio::try_join!(self.send_digests(sender, tau), self.apply_differences(inbox, run, tau))?;
        self.finish_seeding(run, &snapshot).await
    }

    /// Whether the primary refuses to stream from the end of an archive, as it does if that is
    /// older than its [proofs](super::sent). The archive keeps those rows, so they may be replaced.
    async fn is_refused_at(&self, tip: &Checkpoint, round: usize) -> bool {
        let primary = tip.timeline.primary;
        let header = self.header(primary);
        let subscription = Subscription::Commits { header, from: tip.clone(), until: None };
        let addresses = self.addresses(primary);
        let config = &self.config.transport;
        match link::subscribe(config, &addresses, round, &subscription, RECEIVE_TIMEOUT).await {
            Ok(mut stream) => matches!(stream.inbox.next().await, Err(Error::Refused(_))),
            Err(_) => false,
        }
    }

    async fn is_empty(&self) -> Result<bool> {
        let mut pages = self.pages(everything(), self.store.present().await?.watermark);
        Ok(pages.next(0).await?.is_none_or(|(_, rows)| rows.is_empty()))
    }

    /// Records that this standby begins a full copy of the primary's rows (seeding), and returns
    /// the number that identifies the copy. `reason` is what `next_step()` returned when the caller
    /// decided to seed. Fails if `next_step()` now returns something else.
    async fn begin_seeding(&self, reason: &Step) -> Result<u64> {
        let begin = |record: Option<&Record>, _: &_| {
            let record = record.filter(|record| record.state.next_step() == *reason);
            Ok(record.and_then(|record| Some(record.with_state(record.state.begin_seeding()?))))
        };
        let updated = self.store.update_with(|tau| self.slot_deletions(tau), begin).await?;
        self.refresh()?;
        let record = updated.commit.and(updated.record).ok_or_else(superseded)?;
        self.set_error(None);
        self.until_nodes_see_role(SQL_STOP_TIMEOUT).await;
        Ok(record.state.seeded().run)
    }

    async fn finish_seeding(&self, run: u64, snapshot: &Checkpoint) -> Result<()> {
        self.transition(|state, own| state.finish_seeding(run, snapshot, own.watermark))
            .await
            .map(drop)
    }

    async fn write_seed(&self, run: u64, changes: &mut Changes) -> Result<()> {
        let check = |record: &Record, _: &_| match record.state.is_seeding(run) {
            true => Ok(Some(record.clone())),
            false => Err(superseded()),
        };
        metrics::counter!("quorate_replication_seeded_bytes_total")
            .increment(changes.size_bytes() as u64);
        self.update(&std::mem::take(changes), check).await?;
        if self.is_coordinator() { Ok(()) } else { Err(superseded()) }
    }

    async fn send_digests(&self, sender: &mut StreamSender, tau: Timestamp) -> Result<()> {
        let mut pages = self.pages(everything(), tau);
        while let Some((range, rows)) = pages.next(0).await? {
            let digest =
                Message::Digest { range, size_bytes: size_bytes(&rows), hash: hash(&rows) };
            wire::send(sender, &digest).await?;
        }
        wire::send(sender, &Message::End).await
    }

    async fn apply_differences(&self, inbox: &mut Inbox, run: u64, tau: Timestamp) -> Result<()> {
        let mut changes = Changes::default();
        loop {
            let (range, rows) = match inbox.next().await? {
                Message::Rows { range, rows } => (range, rows),
                Message::Same => continue,
                Message::End => return self.write_seed(run, &mut changes).await,
                _ => return Err(wire::unexpected()),
            };
            // The local rows of this range fit in memory, because the primary sends only ranges
            // that lie within one of the pages that this standby has read and hashed.
            let own = self.pages(range, tau).next(usize::MAX).await?;
            let mut own: BTreeMap<Bytes, Bytes> =
                own.into_iter().flat_map(|(_, rows)| rows).collect();
            for (key, value) in rows {
                if own.remove(&key).as_ref() != Some(&value) {
                    changes.push(key, Change::Put(value))?;
                }
            }
            own.into_keys().try_for_each(|key| changes.push(key, Change::Delete))?;
            if changes.is_full() {
                self.write_seed(run, &mut changes).await?;
            }
        }
    }

    /// Loads the latest rows from the `--seed-from` archive into this standby. Returns the position
    /// of those rows in the primary's commit stream, or `None` if the standby cannot start
    /// streaming from that position.
    async fn load_archive(&self, run: u64) -> Result<Option<Checkpoint>> {
        let Some((location, key)) = self.config.seed_archive.clone() else { return Ok(None) };
        let (sender, mut pages) = mpsc::channel::<Rows>(4);
        let pin = format!("standby-{}", self.cluster_id());
        let read = blocking(move || {
            let archive = Archive::connect(&location, key.as_ref())?;
            let manifest = archive.manifest();
            let at = manifest.resolve(&Target::Latest)?;
            archive::restore::with_pin(&archive, &pin, at, |image| read_image(image, &sender))?;
            Ok((archive.cluster_id(), manifest.tip().filter(|tip| tip.watermark == at).cloned()))
        });
        let write = async move {
            let mut changes = Changes::default();
            while let Some(rows) = pages.recv().await {
                rows.into_iter()
                    .try_for_each(|(key, value)| changes.push(key, Change::Put(value)))?;
                if changes.is_full() {
                    self.write_seed(run, &mut changes).await?;
                }
            }
            self.write_seed(run, &mut changes).await
        };
        let ((owner, tip), ()) = tokio::try_join!(read, write)?;
        let record = self.record().ok_or_else(superseded)?;
        let timeline =
            record.state.history().last().filter(|timeline| timeline.id.primary == owner);
        // The standby can stream from the archive's last position (`tip`) only if that position is
        // at or after the point at which the current primary took over. The first timeline, which
        // has no fork, needs no such check: it also includes everything that its primary wrote
        // before it had standbys.
        let continues =
            |(timeline, tip): &(&crate::timeline::Timeline, archive::stream::StreamPosition)| {
                timeline.fork.is_none() || tip.watermark >= timeline.start.watermark
            };
        Ok(timeline
            .zip(tip)
            .filter(continues)
            .map(|(timeline, tip)| Checkpoint::of_snapshot(timeline.id, tip)))
    }
}

fn superseded() -> Error {
    Error::unavailable("seeding was taken over or is no longer needed")
}

fn read_image(image: &archive::Image, sender: &mpsc::Sender<Rows>) -> archive::Result<()> {
    let mut rows = image.rows(&KeyRange { start: Vec::new(), end: None }, Direction::Ascending)?;
    let send = |page| {
        sender.blocking_send(page).map_err(|_| archive::Error::NotReady(superseded().to_string()))
    };
    let (mut page, mut bytes) = (Rows::new(), 0);
    while let Some((key, value)) = rows.next_row()? {
        if is_replicated(key) {
            bytes += key.len() + value.len();
            page.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        }
        if bytes >= PAGE_BYTES.get() {
            send(std::mem::take(&mut page))?;
            bytes = 0;
        }
    }
    send(page)
}
