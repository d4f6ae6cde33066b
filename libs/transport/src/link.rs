//! One established connection: its read and write loops, pending requests and open streams.
//!
//! Only the dialer sends requests and opens streams. All memory that a peer can make this node hold
//! is bounded: the frame size, the requests being served, the number of streams, each stream's
//! window and the write queue. A peer that exceeds a bound or violates the protocol loses only this
//! connection.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use runtime::fault_injection::{Mark, Site, fires, reached};
use runtime::inline;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::compression::{self, COMPRESSED_WRITE_BYTES_MIN, SEGMENT_BYTES_MAX};
use crate::config::{
    Class, INLINE_BYTES_MAX, OUTBOX_BYTES_MAX, REQUESTS_MAX, STREAMS_MAX, TransportConfig,
    VERSION_FOR_DISTANCE, WORK_BYTES_MAX,
};
use crate::distance::Distance;
use crate::error::{CallError, Refusal};
use crate::frame::{FailureCode, Frame, HEADER_BYTES};
use crate::outbox::{Outbox, PushError};
use crate::probing::Sample;
use crate::progress::{Progress, REPORT_ID};
use crate::service::{Caller, Services};
use crate::stream::{Shared, Stream};
use crate::window::Growth;

/// The minimum buffer space for one read.
const READ_BYTES: usize = 32 << 10;
/// A write buffer with a larger capacity is freed instead of reused.
const SPARE_BYTES_MAX: usize = 1 << 20;
/// A read buffer that has held this much is freed with its frame.
const LONG_FRAME_BYTES: usize = 8 << 20;
/// The number of keep-alive periods without input after which the connection is closed.
const SILENCES_MAX: u32 = 3;
/// An unused connection outside the control class is silent for this many more keep-alive periods before
/// it is pinged.
const UNUSED_PERIODS_MAX: u32 = 4;
/// The upper bound on the timeout that a peer may request.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_mins(10);

type CallResult = Result<Bytes, CallError>;

#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    keep_alive: Duration,
    probe_interval: Duration,
    write_timeout: Duration,
}

impl Timeouts {
    pub fn of(config: &TransportConfig) -> Timeouts {
        let TransportConfig { keep_alive, probe_interval, write_timeout, .. } = *config;
        Timeouts { keep_alive, probe_interval, write_timeout }
    }
}

pub(crate) struct Link {
    pub outbox: Outbox,
    pub window_growth: Growth,
    /// `None` if the protocol version has no use for it.
    distance: Option<Mutex<Distance>>,
    progress: Mutex<Progress>,
    class: Class,
    is_dialer: bool,
    caller: Caller,
    services: Services,
    timeouts: Timeouts,
    next_id: AtomicU64,
    activity: AtomicU64,
    /// Counts the received frames other than pings and pongs, and the calls of [`Link::watch`].
    uses: AtomicU64,
    /// The outbox's count of messages at the last input.
    sent_before_input: AtomicU64,
    pending: Mutex<HashMap<u64, oneshot::Sender<CallResult>>>,
    streams: Mutex<HashMap<u64, Arc<Shared>>>,
    work: Arc<InFlight>,
    closed: watch::Sender<Option<String>>,
}

#[derive(Default)]
struct InFlight {
    requests: AtomicUsize,
    bytes: AtomicUsize,
}

/// Counts one request against the connection's limits until it is dropped.
struct RequestPermit {
    work: Arc<InFlight>,
    bytes: usize,
}

impl RequestPermit {
    fn take(work: &Arc<InFlight>, bytes: usize) -> Option<RequestPermit> {
        let permit = RequestPermit { work: work.clone(), bytes };
        let requests = work.requests.fetch_add(1, Ordering::AcqRel);
        let before = work.bytes.fetch_add(bytes, Ordering::AcqRel);
        (requests < REQUESTS_MAX && before < WORK_BYTES_MAX).then_some(permit)
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.work.requests.fetch_sub(1, Ordering::AcqRel);
        self.work.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

/// Ends the task of a connection's write loop when dropped.
struct Writer(JoinHandle<String>);

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A request that awaits its response. After it is dropped, the response is ignored.
pub(crate) struct PendingRequest {
    link: Arc<Link>,
    id: u64,
    answer: oneshot::Receiver<CallResult>,
    /// A request of the bulk class that waits for room in the outbox.
    unsent: Option<Frame>,
    timeout: Duration,
}

impl PendingRequest {
    /// Waits for the response until the timeout of a call that has `begun` then, or for as long as the
    /// connection is moving. The peer still ends the request one timeout after its arrival.
    pub async fn answer(mut self, begun: Instant) -> CallResult {
        let mut overdue = pin!(self.link.until_overdue(begun + self.timeout, self.timeout));
        if let Some(frame) = self.unsent.take() {
            let is_queued = tokio::select! {
                biased;
                is_queued = self.link.outbox.push_waiting(&frame, OUTBOX_BYTES_MAX) => is_queued,
                () = &mut overdue => return Err(Refusal::Deadline.into()),
            };
            if !is_queued {
                return Err(self.link.not_connected().into());
            }
        }
        let unknown = |reason: String| Err(CallError::Unknown { reason });
        tokio::select! {
            biased;
            answer = &mut self.answer => answer.unwrap_or_else(|_| unknown(self.link.closed_reason())),
            () = overdue => unknown("the request timed out".to_owned()),
        }
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        self.link.pending.lock().remove(&self.id);
    }
}

impl Link {
    pub fn new(
        class: Class,
        is_dialer: bool,
        caller: Caller,
        services: Services,
        timeouts: Timeouts,
    ) -> Arc<Link> {
        Arc::new(Link {
            outbox: Outbox::default(),
            window_growth: Growth::default(),
            distance: (caller.version >= VERSION_FOR_DISTANCE).then(Mutex::default),
            progress: Mutex::default(),
            class,
            is_dialer,
            caller,
            services,
            timeouts,
            next_id: AtomicU64::new(1),
            activity: AtomicU64::new(0),
            uses: AtomicU64::new(0),
            sent_before_input: AtomicU64::new(0),
            pending: Mutex::default(),
            streams: Mutex::default(),
            work: Arc::default(),
            closed: watch::Sender::new(None),
        })
    }

    /// The longest body of one frame.
    pub fn body_bytes_max(&self) -> usize {
        self.class.frame_bytes_max() - HEADER_BYTES - 8
    }

    /// The round trip, if the peer is in another region and accepts segments and larger windows.
    pub fn distant_round_trip(&self) -> Option<Duration> {
        self.distance.as_ref()?.lock().if_distant()
    }

    fn probe_distance(&self) {
        let probe = self.distance.as_ref().and_then(|one| one.lock().next_probe(Instant::now()));
        if let Some(id) = probe {
            self.send_urgent(&Frame::Ping { id });
        }
    }

    pub fn is_saturated(&self) -> bool {
        self.progress.lock().is_saturated()
    }

    pub fn is_moving(&self) -> bool {
        self.progress.lock().is_moving()
    }

    /// Waits until `deadline`. Outside the control class, whose late responses are useless, it also waits
    /// until no frame has made progress for `timeout`.
    async fn until_overdue(&self, mut deadline: Instant, timeout: Duration) {
        loop {
            tokio::time::sleep_until(deadline).await;
            let moved_at = self.progress.lock().moved_at().filter(|_| self.class != Class::Control);
            match moved_at.map(|moved_at| moved_at + timeout) {
                Some(later) if later > deadline => deadline = later,
                Some(_) | None => return,
            }
        }
    }

    pub fn is_closed(&self) -> bool {
        self.closed.borrow().is_some()
    }

    pub fn closed_reason(&self) -> String {
        self.closed.borrow().clone().unwrap_or_else(|| "the connection is closing".to_owned())
    }

    pub async fn wait_closed(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.closed.subscribe().wait_for(Option::is_some).await;
    }

    /// Closes the connection, failing its pending requests and streams. Only the first reason is
    /// kept.
    pub fn close(&self, reason: &str) {
        let is_first = self.closed.send_if_modified(|closed| {
            let is_first = closed.is_none();
            closed.get_or_insert_with(|| reason.to_owned());
            is_first
        });
        if !is_first {
            return;
        }
        self.outbox.close();
        self.pending.lock().clear();
        let streams = std::mem::take(&mut *self.streams.lock());
        for stream in streams.into_values() {
            stream.reset(reason.to_owned());
        }
    }

    /// Whether no request is pending and no stream is open.
    pub fn is_idle(&self) -> bool {
        self.pending.lock().is_empty() && self.streams.lock().is_empty()
    }

    /// A counter that rises whenever data arrives. Pings from the peer do not count, because the
    /// peer sends them even when nothing from this node reaches it.
    pub fn activity(&self) -> u64 {
        self.activity.load(Ordering::Relaxed)
    }

    /// Whether a request or a stream waits for the peer. The streams of the journal class do not count,
    /// because they stay open while the cluster is idle.
    fn has_waiters(&self) -> bool {
        let has_streams = || self.class != Class::Journal && !self.streams.lock().is_empty();
        let has_pending = !self.pending.lock().is_empty();
        has_pending || has_streams()
    }

    /// The input for [`crate::probing`].
    pub fn sample(&self) -> Sample {
        let (activity, sent) = (self.activity(), self.outbox.messages());
        let (uses, is_unanswered) = match self.class {
            Class::Control => (0, sent != self.sent_before_input.load(Ordering::Relaxed)),
            Class::Journal | Class::Reads | Class::Bulk => {
                (sent + self.uses.load(Ordering::Relaxed), false)
            }
        };
        Sample { activity, uses, awaits_input: is_unanswered || self.has_waiters() }
    }

    /// Has the connection probed as if it had just been used.
    pub fn watch(&self) {
        self.uses.fetch_add(1, Ordering::Relaxed);
    }

    /// Sends a ping. If the queue of outgoing frames is full, the ping is skipped, because the
    /// queued frames test the connection just as well.
    pub fn ping(&self) {
        let _ = self.outbox.push(&Frame::Ping { id: 1 });
    }

    /// Queues a small control frame. Control frames may use some extra room beyond the normal limit
    /// of the outgoing queue. Closes the connection if that room is used up too.
    pub fn send_urgent(&self, frame: &Frame) {
        if self.outbox.push_urgent(frame) == Err(PushError::Full) {
            self.close("the peer has stopped reading");
        }
    }

    fn check_size(&self, body: &Bytes) -> Result<(), Refusal> {
        let (bytes, max) = (body.len(), self.body_bytes_max());
        if bytes > max { Err(Refusal::TooLarge { bytes, max }) } else { Ok(()) }
    }

    fn not_connected(&self) -> Refusal {
        Refusal::NotConnected { reason: self.closed_reason() }
    }

    /// Queues a request without waiting. Fails with `Overloaded` if too many requests are pending, or
    /// if the outbox is full. A request of the bulk class instead waits for room.
    pub fn send_request(
        self: &Arc<Link>,
        service: u16,
        body: Bytes,
        timeout: Duration,
    ) -> Result<PendingRequest, Refusal> {
        self.check_size(&body)?;
        let ((sender, answer), timeout) = (oneshot::channel(), timeout.min(REQUEST_TIMEOUT_MAX));
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        {
            let mut pending = self.pending.lock();
            if pending.len() >= REQUESTS_MAX {
                return Err(Refusal::Overloaded);
            }
            pending.insert(id, sender);
        }
        let mut waiting = PendingRequest { link: self.clone(), id, answer, unsent: None, timeout };
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let frame = Frame::Request { id, service, timeout_ms, body };
        match self.outbox.push(&frame) {
            Ok(()) => Ok(waiting),
            Err(PushError::Full) if self.class == Class::Bulk => {
                waiting.unsent = Some(frame);
                Ok(waiting)
            }
            Err(PushError::Full) => Err(Refusal::Overloaded),
            Err(PushError::Closed) => Err(self.not_connected()),
        }
    }

    pub fn notify(&self, service: u16, body: Bytes, is_deferred: bool) -> Result<(), Refusal> {
        self.check_size(&body)?;
        let frame = Frame::Notice { service, body };
        let queued = if is_deferred { self.outbox.defer(&frame) } else { self.outbox.push(&frame) };
        match queued {
            Ok(()) => Ok(()),
            Err(PushError::Full) => Err(Refusal::Overloaded),
            Err(PushError::Closed) => Err(self.not_connected()),
        }
    }

    pub fn open(self: &Arc<Link>, service: u16, body: Bytes) -> Result<Stream, Refusal> {
        self.check_size(&body)?;
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let stream = self.add_stream(id).ok_or(Refusal::Overloaded)?;
        match self.outbox.push(&Frame::Open { id, service, body }) {
            Ok(()) => Ok(stream),
            Err(PushError::Full) => Err(Refusal::Overloaded),
            Err(PushError::Closed) => Err(self.not_connected()),
        }
    }

    fn add_stream(self: &Arc<Link>, id: u64) -> Option<Stream> {
        let mut streams = self.streams.lock();
        if streams.len() >= STREAMS_MAX || streams.contains_key(&id) {
            return None;
        }
        let (stream, shared) = Stream::on_link(self, id);
        streams.insert(id, shared);
        drop(streams);
        if self.is_closed() {
            // The connection closed concurrently, and `close` may not have seen this stream, so
            // remove it here.
            self.streams.lock().remove(&id);
        }
        Some(stream)
    }

    pub fn forget_if_done(&self, stream: &Shared) {
        if stream.is_done() {
            self.streams.lock().remove(&stream.id);
        }
    }

    pub fn reset_stream(&self, stream: &Shared, reason: &str) {
        if self.streams.lock().remove(&stream.id).is_some() {
            stream.reset(reason.to_owned());
            self.send_urgent(&Frame::Reset { id: stream.id, reason: reason.to_owned() });
        }
    }

    /// Runs the connection until it closes. `early` holds any bytes that were read past the
    /// handshake.
    pub async fn run<Io>(self: Arc<Link>, io: Io, early: BytesMut)
    where
        Io: AsyncRead + AsyncWrite + Send + 'static,
    {
        let (reader, writer) = tokio::io::split(io);
        let mut closed = self.closed.subscribe();
        let link = self.clone();
        let mut writer = Writer(inline::spawn(async move { link.write(writer).await }));
        let reason = tokio::select! {
            reason = self.read(reader, early) => reason,
            reason = &mut writer.0 => reason.unwrap_or_else(|error| error.to_string()),
            _ = closed.wait_for(Option::is_some) => return,
        };
        self.close(&reason);
    }

    async fn write(&self, mut writer: impl AsyncWrite + Unpin) -> String {
        let mut spare = BytesMut::new();
        while let Some(mut waiting) = self.outbox.take(std::mem::take(&mut spare)).await {
            if fires(Site::LinkBreaks) {
                return "injected fault: connection broken".to_owned();
            }
            if waiting.len() > INLINE_BYTES_MAX {
                inline::hand_off().await;
            }
            let compresses =
                waiting.len() >= COMPRESSED_WRITE_BYTES_MIN && self.distant_round_trip().is_some();
            // The timeout applies to each chunk, so that a large write only needs to make progress.
            let piece_bytes = if compresses { SEGMENT_BYTES_MAX } else { OUTBOX_BYTES_MAX / 8 };
            for piece in waiting.chunks(piece_bytes) {
                let segment = compresses.then(|| compression::segment_of(piece));
                let piece = segment.as_deref().unwrap_or(piece);
                match tokio::time::timeout(self.timeouts.write_timeout, writer.write_all(piece))
                    .await
                {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => return format!("writing failed: {error}"),
                    Err(_) => return "the peer has stopped reading".to_owned(),
                }
            }
            // Flush, because the TLS layer buffers the bytes that the socket did not accept at
            // once.
            if let Err(error) = writer.flush().await {
                return format!("writing failed: {error}");
            }
            if waiting.capacity() <= SPARE_BYTES_MAX {
                waiting.clear();
                spare = waiting;
            }
        }
        "closed".to_owned()
    }

    async fn read(self: &Arc<Link>, mut reader: impl AsyncRead + Unpin, early: BytesMut) -> String {
        let (mut buffer, mut expanded) = (early, BytesMut::new());
        let (mut silences, mut unused_periods) = (0, 0);
        let mut progress_reported = Instant::now();
        loop {
            let (mut handled, before) = (Ok(()), [buffer.len(), expanded.len()]);
            // This thread polls the inline tasks that the input wakes, and then the write loop.
            inline::run(|| {
                handled = self.handle_input(&mut buffer, &mut expanded);
                if unused_periods == 0 {
                    self.probe_distance();
                }
            });
            if let Err(problem) = handled {
                return format!("protocol violation by node {}: {problem}", self.caller.node);
            }
            fit_to_frame(&mut buffer, before[0]);
            fit_to_frame(&mut expanded, before[1]);
            let is_receiving = !(buffer.is_empty() && expanded.is_empty()) && silences == 0;
            self.progress.lock().note_input(is_receiving);
            if is_receiving {
                // Part of a long frame has arrived, and the peer's pings and pongs are queued
                // behind it. So count the partial frame as activity, and send a pong to show the
                // peer that this node is receiving.
                self.activity.fetch_add(1, Ordering::Relaxed);
                if progress_reported.elapsed() >= self.timeouts.probe_interval {
                    progress_reported = Instant::now();
                    let _ = self.outbox.push(&Frame::Pong { id: REPORT_ID });
                }
            }
            // The buffer grows with the bytes received, not with the length that a frame declares.
            buffer.reserve(READ_BYTES);
            let (read, sent) = (reader.read_buf(&mut buffer), self.outbox.messages());
            match tokio::time::timeout(self.timeouts.keep_alive, read).await {
                Ok(Ok(0)) => return "the peer closed the connection".to_owned(),
                Ok(Ok(_)) => (silences, unused_periods) = (0, 0),
                Ok(Err(error)) => {
                    reached(Mark::LinkBroken);
                    return format!("reading failed: {error}");
                }
                Err(_)
                    if self.class != Class::Control
                        && silences == 0
                        && unused_periods < UNUSED_PERIODS_MAX
                        && buffer.is_empty()
                        && expanded.is_empty()
                        && self.outbox.messages() == sent
                        && !self.has_waiters() =>
                {
                    unused_periods += 1;
                }
                Err(_) => {
                    silences += 1;
                    if silences >= SILENCES_MAX {
                        reached(Mark::PeerSilent);
                        return "keep-alive timed out".to_owned();
                    }
                    self.send_urgent(&Frame::Ping { id: u64::from(silences) });
                }
            }
        }
    }

    /// Handles the complete frames in `buffer`. `expanded` holds the start of a frame that is arriving
    /// in segments.
    fn handle_input(
        self: &Arc<Link>,
        buffer: &mut BytesMut,
        expanded: &mut BytesMut,
    ) -> Result<(), String> {
        let max = self.class.frame_bytes_max();
        let decode = |from: &mut BytesMut| Frame::decode(from, max).map_err(|why| why.to_string());
        while let Some(frame) = decode(buffer)? {
            match frame {
                Frame::Segment { bytes, body } if self.distance.is_some() => {
                    compression::expand(bytes, &body, expanded)?;
                    while let Some(frame) = decode(expanded)? {
                        self.handle_frame(frame)?;
                    }
                    if expanded.is_empty() {
                        // Do not keep the memory of a large frame.
                        *expanded = BytesMut::new();
                    }
                }
                frame if expanded.is_empty() => self.handle_frame(frame)?,
                _ => return Err("incomplete frame in a segment".to_owned()),
            }
        }
        Ok(())
    }

    fn handle_frame(self: &Arc<Link>, frame: Frame) -> Result<(), &'static str> {
        if !matches!(frame, Frame::Ping { .. }) {
            self.activity.fetch_add(1, Ordering::Relaxed);
            self.sent_before_input.store(self.outbox.messages(), Ordering::Relaxed);
        }
        if !matches!(frame, Frame::Ping { .. } | Frame::Pong { .. }) {
            self.watch();
        }
        match frame {
            Frame::Request { .. } | Frame::Notice { .. } | Frame::Open { .. } if self.is_dialer => {
                return Err("request from the accepting side");
            }
            Frame::Request { id, service, timeout_ms, body } => {
                self.serve(id, service, timeout_ms, body);
            }
            Frame::Response { id, body } => self.complete_request(id, Ok(body)),
            Frame::Failure { id, code, reason } => {
                let error = match code {
                    FailureCode::Failed => CallError::Failed { reason },
                    FailureCode::Overloaded => Refusal::Overloaded.into(),
                    FailureCode::NoService => {
                        Refusal::NoService { service: reason.parse().unwrap_or(0) }.into()
                    }
                    FailureCode::Deadline => CallError::Unknown { reason },
                };
                self.complete_request(id, Err(error));
            }
            Frame::Notice { service, body } => {
                if let Some(service) = self.services.get(service) {
                    service.notice(self.caller, body);
                }
            }
            Frame::Ping { id } => self.send_urgent(&Frame::Pong { id }),
            Frame::Pong { id: REPORT_ID } => self.progress.lock().note_report(),
            Frame::Pong { id } => {
                if let Some(distance) = &self.distance {
                    distance.lock().note_pong(id, Instant::now());
                }
            }
            Frame::Segment { .. } => return Err("unexpected segment"),
            Frame::Open { id, service, body } => self.accept_stream(id, service, body),
            Frame::Data { id, body } => {
                let stream = self.streams.lock().get(&id).cloned();
                // Data for an unknown stream is ignored: it may have been in flight when this side
                // reset the stream.
                if stream.is_some_and(|stream| !stream.received(body)) {
                    return Err("stream window exceeded");
                }
            }
            Frame::End { id } => {
                if let Some(stream) = self.streams.lock().get(&id) {
                    stream.finished();
                }
            }
            Frame::Reset { id, reason } => {
                if let Some(stream) = self.streams.lock().remove(&id) {
                    stream.reset(reason);
                }
            }
            Frame::Window { id, bytes } => {
                if let Some(stream) = self.streams.lock().get(&id) {
                    stream.grant_credit(bytes);
                }
            }
        }
        Ok(())
    }

    fn complete_request(&self, id: u64, answer: CallResult) {
        if let Some(sender) = self.pending.lock().remove(&id) {
            // The caller may have stopped waiting.
            let _ = sender.send(answer);
        }
    }

    fn serve(self: &Arc<Link>, id: u64, number: u16, timeout_ms: u32, body: Bytes) {
        let refuse = |code, reason: String| self.send_urgent(&Frame::Failure { id, code, reason });
        let Some(service) = self.services.get(number) else {
            return refuse(FailureCode::NoService, number.to_string());
        };
        let Some(permit) = RequestPermit::take(&self.work, body.len()) else {
            return refuse(FailureCode::Overloaded, String::new());
        };
        let timeout = Duration::from_millis(timeout_ms.into()).min(REQUEST_TIMEOUT_MAX);
        let is_inline =
            service.is_inline() && self.class == Class::Control && body.len() <= INLINE_BYTES_MAX;
        let link = self.clone();
        let serving = async move {
            let failure = |code, reason| Frame::Failure { id, code, reason };
            let work = service.request(link.caller, body);
            let answer = match tokio::time::timeout(timeout, work).await {
                Ok(Ok(body)) if body.len() > link.body_bytes_max() => {
                    failure(FailureCode::Failed, "the response is too large".to_owned())
                }
                Ok(Ok(body)) => Frame::Response { id, body },
                Ok(Err(reason)) => failure(FailureCode::Failed, reason),
                Err(_) => {
                    failure(FailureCode::Deadline, "the deadline expired at the peer".to_owned())
                }
            };
            link.outbox.push_waiting(&answer, OUTBOX_BYTES_MAX).await;
            drop(permit);
        };
        match is_inline {
            true => inline::start(&Handle::current(), Box::pin(serving)),
            false => drop(runtime::spawn_unboxed(serving)),
        }
    }

    fn accept_stream(self: &Arc<Link>, id: u64, number: u16, body: Bytes) {
        let Some(service) = self.services.get(number) else {
            let reason = format!("the peer has no service {number}");
            return self.send_urgent(&Frame::Reset { id, reason });
        };
        let Some(stream) = self.add_stream(id) else {
            let reason = "too many streams".to_owned();
            return self.send_urgent(&Frame::Reset { id, reason });
        };
        let serving = service.stream(self.caller, body, stream);
        drop(if service.is_inline() {
            inline::spawn(serving)
        } else {
            runtime::spawn_unboxed(serving)
        });
    }
}

/// Keeps a long frame from taking a multiple of its size, or from leaving its memory to `buffer`. That had
/// `before` bytes until its complete frames were taken.
fn fit_to_frame(buffer: &mut BytesMut, before: usize) {
    if before >= LONG_FRAME_BYTES && buffer.len() < before {
        *buffer = BytesMut::from(&buffer[..]);
    } else if buffer.len() >= LONG_FRAME_BYTES / 4
        && let Some(prefix) = buffer.first_chunk()
    {
        let bytes = size_of::<u32>() + u32::from_le_bytes(*prefix) as usize;
        if (LONG_FRAME_BYTES..=4 * buffer.len()).contains(&bytes) {
            buffer.reserve(bytes.saturating_sub(buffer.len()) + SEGMENT_BYTES_MAX);
        }
    }
}
