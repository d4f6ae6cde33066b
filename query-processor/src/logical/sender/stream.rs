//! `START_REPLICATION`: sends a slot's changes, and stores the positions that the client confirms.
//!
//! Decoding runs in steps on a worker thread, and pauses while the output buffer is full. So a slow
//! client costs no memory. Its messages are read while output waits.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BufMut;
use change_feed::lsn;
use change_feed::record::{FeedPosition, Progress, SenderProgress};
use pgoutput::{Lsn, ReceiverMessage, SenderMessage};
use protocol::Timestamp;
use session::StopReason;
use session::connection::{Exchanged, FLUSH_BYTES};
use tokio::time::timeout;
use types::{Severity, SqlError, SqlResult, sqlstate};

use super::{CLEANUP_TIMEOUT, consumer};
use crate::errors::{self, guarded, panicked};
use crate::logical::feed::decoder::{Cursor, Decoder};
use crate::logical::feed::plugin::{Options, Record};
use crate::logical::slots::{self, HeldSlot};
use crate::protocol::body::protocol_violation;
use crate::services::{Services, interruptible};
use crate::session::Session;
use crate::session::execute::run_blocking;
use crate::wire;

/// A decoding step ends after this much output or time.
const STEP_BYTES: usize = 4 * FLUSH_BYTES;
const STEP_TIME: Duration = Duration::from_millis(100);
/// A stream that has caught up looks for new commits after the shorter time, and slows down to the
/// longer one while it finds no changes.
const SHORTEST_POLL: Duration = Duration::from_millis(4);
const LONGEST_POLL: Duration = Duration::from_millis(32);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The least time between two commits that store the confirmed position.
const STORE_INTERVAL: Duration = Duration::from_millis(200);
/// How far a starting position may be ahead of this node. Closed timestamps are slightly ahead of
/// the clocks, and other nodes may have sent them as positions.
const FUTURE_NANOS: u64 = 5_000_000_000;
/// How far a keepalive's position stays behind for a standby's sake; see [`Stream::send_keepalive`].
const STANDBY_WAIT_NANOS: u64 = 10_000_000_000;

/// Its times are feed times.
struct Stream {
    /// `None` while a step runs, and after a step has panicked.
    decoder: Option<Decoder>,
    /// All transactions up to this timestamp are in the output.
    sent: Timestamp,
    /// The timestamp of the client's starting point, if that is after the slot's position. Asking
    /// for it confirms nothing.
    skipped: Timestamp,
    /// The latest position that the client has been given.
    announced: Timestamp,
    /// What is added to this cluster's timestamps to get their feed times.
    offset: u64,
    progress: SenderProgress,
    stored: (SenderProgress, Instant),
    heard_at: Instant,
    keepalive_at: Instant,
    is_keepalive_due: bool,
    has_unannounced_changes: bool,
    /// The last step found no more commits.
    is_drained: bool,
    step_at: Instant,
    poll: Duration,
}

pub async fn run(
    session: &mut Session,
    name: String,
    from: Lsn,
    options: Options,
) -> SqlResult<()> {
    let (services, consumer) = (Arc::clone(&session.services), consumer(session));
    let context = (Arc::clone(&session.cell), session.client.handle().clone());
    let open = move || {
        let now = services.storage.watermark().max(services.clock.now().latest);
        let start = lsn::before(from);
        if start > slots::lineage(&services)?.present(now).plus_nanos(FUTURE_NANOS) {
            let message = format!("requested starting point {from} is ahead of this server");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let acquire =
            HeldSlot::acquire(&services, consumer, (&name, start), Some(SenderProgress::default()));
        let (held, slot) = interruptible::block_on(&services, acquire)?;
        let cursor = Cursor::new(&services, held, &slot, start);
        let skipped = if start > slot.time { start } else { Timestamp::ZERO };
        Ok((
            Decoder::new(cursor, &slot, &options, context)?,
            skipped,
            start.max(slot.progress.confirmed),
        ))
    };
    let (decoder, skipped, known) = run_blocking(session, open).await?;
    let mut stream = Stream::new(decoder, skipped, known);
    // CopyBothResponse, with no columns.
    session.client.output().put_slice(b"W\0\0\0\x07\0\0\0");
    let result = stream.serve(session).await;
    stream.release().await;
    result?;
    // CopyDone. libpq expects a CommandComplete for the copy before the one for the command.
    session.client.output().put_slice(b"c\0\0\0\x04");
    wire::command_complete(session.client.output(), "COPY 0");
    Ok(())
}

/// Decodes for a bounded time. Returns whether there are no more commits.
fn step(
    services: &Services,
    decoder: &mut Decoder,
    refreshes: bool,
    records: &mut Vec<Record>,
) -> SqlResult<bool> {
    if refreshes {
        // This advances the position of an idle cluster, and fails on a node without a quorum.
        services.block_on(slots::current_timestamp(services))?;
        decoder.cursor.held.check_owned()?;
    }
    let (began, mut bytes) = (Instant::now(), 0);
    while bytes < STEP_BYTES && began.elapsed() < STEP_TIME {
        let count = records.len();
        if !decoder.advance(Timestamp::MAX, records)? {
            return Ok(true);
        }
        bytes += records[count..].iter().map(|record| record.data.len()).sum::<usize>();
    }
    Ok(false)
}

fn send(session: &mut Session, message: SenderMessage<'_>, data: &[u8]) -> SqlResult<()> {
    let mut head = Vec::new();
    message.encode(&mut head);
    wire::message(session.client.output(), b'd', |output| {
        output.put_slice(&head);
        output.put_slice(data);
        Ok(())
    })
}

fn disconnected(session: &mut Session, message: &str) -> SqlError {
    session.client.disconnect();
    // The client may not be reading, so the session must not wait to send the rest.
    drop(session.client.take_connection());
    SqlError::new(sqlstate::CONNECTION_FAILURE, message)
}

impl Stream {
    fn new(decoder: Decoder, skipped: Timestamp, announced: Timestamp) -> Stream {
        let now = Instant::now();
        Stream {
            sent: decoder.decoded(),
            skipped,
            announced,
            offset: decoder.cursor.held.lineage.present(Timestamp::ZERO).0,
            decoder: Some(decoder),
            progress: SenderProgress::default(),
            stored: (SenderProgress::default(), now),
            heard_at: now,
            keepalive_at: now,
            is_keepalive_due: true,
            has_unannounced_changes: false,
            is_drained: false,
            step_at: now,
            poll: SHORTEST_POLL,
        }
    }

    /// Returns `Ok` when the client has sent CopyDone.
    async fn serve(&mut self, session: &mut Session) -> SqlResult<()> {
        let millis = session.cell.with_settings(|settings| settings.integer("wal_sender_timeout"));
        let limit = u64::try_from(millis).ok().filter(|millis| *millis > 0);
        let limit = limit.map_or(Duration::MAX, Duration::from_millis);
        loop {
            session.governor.restart(0);
            if self.read_messages(session)? {
                return Ok(());
            }
            session.governor.check()?;
            match session.client.handle().stop_reason() {
                StopReason::None => {}
                reason => return Err(errors::stopped(reason)),
            }
            if self.heard_at.elapsed() >= limit {
                let message = "terminating walsender process due to replication timeout";
                return Err(disconnected(session, message));
            }
            // The client is not read during this work, so that time is not its silence.
            let began = Instant::now();
            self.store().await;
            if !session.client.is_output_full() {
                let is_tick = self.keepalive_at.elapsed() >= KEEPALIVE_INTERVAL;
                let applied = session.services.storage.watermark().plus_nanos(self.offset);
                let is_idle = self.is_drained && applied <= self.sent;
                if is_tick || began >= self.step_at && !is_idle {
                    self.send_changes(session, is_tick).await?;
                } else if began >= self.step_at {
                    self.poll = LONGEST_POLL.min(self.poll * 2);
                    self.step_at = began + self.poll;
                }
                if std::mem::take(&mut self.is_keepalive_due) || is_tick {
                    self.send_keepalive(session, self.heard_at.elapsed() >= limit / 2)?;
                }
            }
            self.heard_at = Instant::now().min(self.heard_at + began.elapsed());
            self.exchange(session).await?;
        }
    }

    /// Handles the client's buffered messages. Returns whether it has ended the stream.
    fn read_messages(&mut self, session: &mut Session) -> SqlResult<bool> {
        let fatal = |message: String| protocol_violation(message).severity(Severity::Fatal);
        let invalid_length = |_| fatal("invalid message length".to_owned());
        while let Some(frame) = session.client.buffered_frame().map_err(invalid_length)? {
            self.heard_at = Instant::now();
            let message = match frame.kind {
                b'c' => return Ok(true),
                b'X' => return Err(disconnected(session, "the client ended the stream")),
                b'd' => ReceiverMessage::decode(&frame.body),
                kind => return Err(fatal(format!("invalid standby message type {kind}"))),
            };
            match message.map_err(|error| fatal(format!("invalid standby message: {error}")))? {
                ReceiverMessage::Status(status) => {
                    let progress = &mut self.progress;
                    (progress.written, progress.applied) = (status.written.0, status.applied.0);
                    // A client cannot confirm what it was not sent.
                    let flushed = status.flushed.min(lsn::end(self.sent));
                    progress.flushed = progress.flushed.max(flushed.0);
                    progress.replied_at = Some(status.sent_at);
                    self.is_keepalive_due |= status.reply_requested;
                }
                ReceiverMessage::HotStandbyFeedback { .. } => {}
            }
        }
        crate::governor::admit_input(session.client.buffered_bytes()).map(|()| false)
    }

    async fn send_changes(&mut self, session: &mut Session, refreshes: bool) -> SqlResult<()> {
        let mut decoder = self.decoder.take().expect("no step is running");
        let services = Arc::clone(&session.services);
        let work = move || {
            let mut records = Vec::new();
            let result = guarded(|| step(&services, &mut decoder, refreshes, &mut records));
            (decoder, records, result)
        };
        let (decoder, records, result) =
            runtime::spawn_blocking(work).await.map_err(|_| panicked())?;
        let (decoded, sent_at) = (self.decoder.insert(decoder).decoded(), session.services.now());
        session.client.send_notices();
        for Record { lsn, is_definition, data, .. } in &records {
            let start = if *is_definition { Lsn::INVALID } else { *lsn };
            send(session, SenderMessage::XLogData { start, end: start, sent_at, data: &[] }, data)?;
        }
        (self.sent, self.progress.sent) = (decoded, lsn::end(decoded).0);
        self.has_unannounced_changes |= !records.is_empty();
        self.poll =
            if records.is_empty() { LONGEST_POLL.min(self.poll * 2) } else { SHORTEST_POLL };
        self.step_at = Instant::now();
        self.is_drained = result?;
        if self.is_drained {
            self.progress.has_caught_up = true;
            self.is_keepalive_due |= std::mem::take(&mut self.has_unannounced_changes);
            self.step_at += self.poll;
        }
        Ok(())
    }

    /// A client may resume from a keepalive's position. If that were beyond a standby's, a failover
    /// could not tell it from the position of a lost transaction. So it goes there only with a
    /// transaction, or if the standby is far behind.
    fn send_keepalive(&mut self, session: &mut Session, is_silent: bool) -> SqlResult<()> {
        // Some clients confirm a keepalive's position only when asked. They are asked once per
        // interval.
        let is_tick = self.keepalive_at.elapsed() >= KEEPALIVE_INTERVAL;
        if is_tick {
            self.keepalive_at = Instant::now();
        }
        let replicated = session.services.node.replicated_up_to().unwrap_or(Timestamp::MAX);
        let safe =
            replicated.plus_nanos(self.offset).max(self.sent.minus_nanos(STANDBY_WAIT_NANOS));
        let last = self.decoder.as_ref().map_or(Timestamp::ZERO, |decoder| decoder.last_sent()[1]);
        self.announced = self.announced.max(last).max(safe.min(self.sent));
        let (end, sent_at) = (lsn::end(self.announced), session.services.now());
        let reply_requested = is_silent || is_tick;
        send(session, SenderMessage::Keepalive { end, sent_at, reply_requested }, &[])
    }

    /// Sends output and receives input, until one of them has progressed or the next step is due.
    async fn exchange(&mut self, session: &mut Session) -> SqlResult<()> {
        let pause = match session.client.is_output_full() {
            true => STORE_INTERVAL,
            false => self.step_at.saturating_duration_since(Instant::now()),
        };
        let mut exchanged = timeout(pause, session.client.exchange()).await;
        if matches!(exchanged, Ok(Ok(Exchanged::Sent))) {
            // Also look for input, which a stream that always has output would otherwise not read.
            let read = futures::FutureExt::now_or_never(session.client.exchange());
            exchanged = read.map_or(exchanged, Ok);
        }
        match exchanged {
            Ok(Ok(Exchanged::Sent | Exchanged::Received)) | Err(_) => Ok(()),
            Ok(Ok(Exchanged::Closed) | Err(_)) => {
                Err(disconnected(session, "unexpected EOF on standby connection"))
            }
        }
    }

    /// What to store in the slot. If the client has confirmed all that was sent, the position moves
    /// on to the last decoded commit.
    fn reached(&mut self) -> Option<(FeedPosition, Progress)> {
        let (decoder, confirmed) =
            (self.decoder.as_mut()?, lsn::before(Lsn(self.progress.flushed)));
        let (mut progress, mut needless) = (Progress::at(confirmed), confirmed);
        let [before_last, last] = decoder.last_sent();
        if before_last <= confirmed && !decoder.is_in_transaction() {
            progress.caught_up = self.sent;
        }
        if last.max(self.skipped) <= confirmed {
            needless = self.sent;
        }
        Some((decoder.cursor.position_at(needless), progress))
    }

    /// Stores the client's progress if it has changed. A failure does not end the stream: it is
    /// retried, and the next step notices if the slot is lost.
    async fn store(&mut self) {
        let (progress, (stored, stored_at)) = (self.progress, self.stored);
        let is_urgent = progress.flushed != stored.flushed;
        let interval = if is_urgent { STORE_INTERVAL } else { KEEPALIVE_INTERVAL };
        if progress == stored || stored_at.elapsed() < interval {
            return;
        }
        let Some(((position, reached), decoder)) = self.reached().zip(self.decoder.as_mut()) else {
            return;
        };
        let confirmation = decoder.cursor.held.confirm((&position, reached), progress);
        let result = timeout(CLEANUP_TIMEOUT, confirmation).await;
        self.stored =
            (if matches!(result, Ok(Ok(()))) { progress } else { stored }, Instant::now());
    }

    async fn release(mut self) {
        let Some((position, progress)) = self.reached() else { return };
        let Some(Decoder { cursor, .. }) = self.decoder else { return };
        let release = cursor.held.release(&position, progress);
        if !matches!(timeout(CLEANUP_TIMEOUT, release).await, Ok(Ok(()))) {
            tracing::debug!("a replication slot is freed in the background");
        }
    }
}
