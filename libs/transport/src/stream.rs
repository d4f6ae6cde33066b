//! Streams: messages in both directions over a shared connection, with back-pressure.
//!
//! A sender may at first have [`WINDOW_BYTES`] in flight. The receiver grants more credit as it consumes
//! messages, and so also resizes the window. A stalled receiver blocks only its own sender, never the
//! connection. Dropping a stream's sender or receiver before it has finished resets the stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use crate::config::{MESSAGE_OVERHEAD, OUTBOX_STREAM_BYTES_MAX, WINDOW_BYTES, WINDOW_BYTES_MAX};
use crate::frame::Frame;
use crate::link::Link;
use crate::window::Window;

/// Why a stream was aborted. Messages that were already sent may have arrived.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream ended: {reason}")]
pub struct StreamEnded {
    pub reason: String,
}

/// A message, `None` at the normal end of the stream, or the reason that it was aborted.
pub(crate) type Event = Result<Option<Bytes>, StreamEnded>;

/// The number of bytes that a message counts against the stream's flow control window.
pub(crate) fn cost(body: &Bytes) -> usize {
    body.len() + MESSAGE_OVERHEAD
}

/// The state of one stream, shared by its sender, its receiver and the connection that carries it.
pub(crate) struct Shared {
    pub id: u64,
    state: Mutex<State>,
    changed: Notify,
    /// The messages that wait for the receiver. The channel is unbounded, but the stream's window
    /// limits it: a peer that exceeds the window is disconnected.
    events: mpsc::UnboundedSender<Event>,
    sender_done: AtomicBool,
    receiver_done: AtomicBool,
}

struct State {
    /// The flow control credit: the bytes that may still be sent. A message larger than the
    /// remaining credit makes it negative.
    credit: i64,
    /// The number of received bytes for which the sender has not yet been granted new flow control
    /// credit.
    unread: usize,
    /// The limit of `unread`.
    window: Window,
    ended: Option<StreamEnded>,
}

impl Shared {
    /// Queues a message from the peer. Returns false if the peer has exceeded the window.
    pub fn received(&self, body: Bytes) -> bool {
        {
            let mut state = self.state.lock();
            if state.unread >= state.window.bytes() {
                return false;
            }
            state.unread += cost(&body);
        }
        // The send fails only if the receiver was dropped, which has reset the stream.
        let _ = self.events.send(Ok(Some(body)));
        true
    }

    /// Records that the receiver has taken `bytes`, and returns the credit to grant to the peer.
    fn consumed(&self, bytes: usize, round_trip: Option<Duration>) -> u32 {
        let mut state = self.state.lock();
        state.unread -= bytes;
        u32::try_from(state.window.grant(bytes, round_trip, Instant::now())).unwrap_or(u32::MAX)
    }

    pub fn finished(&self) {
        let _ = self.events.send(Ok(None));
    }

    pub fn reset(&self, reason: String) {
        let ended = StreamEnded { reason };
        self.state.lock().ended.get_or_insert(ended.clone());
        let _ = self.events.send(Err(ended));
        self.changed.notify_waiters();
    }

    pub fn grant_credit(&self, bytes: u32) {
        let mut state = self.state.lock();
        state.credit = state.credit.saturating_add(i64::from(bytes)).min(WINDOW_BYTES_MAX as i64);
        drop(state);
        self.changed.notify_waiters();
    }
}

/// Both halves of a stream.
pub struct Stream {
    pub sender: StreamSender,
    pub receiver: StreamReceiver,
}

enum Sink {
    Link { link: Arc<Link>, shared: Arc<Shared> },
    InProcess(Option<mpsc::Sender<Bytes>>),
}

/// The sending half of a stream.
pub struct StreamSender {
    sink: Sink,
}

enum Source {
    Link {
        link: Arc<Link>,
        shared: Arc<Shared>,
        events: mpsc::UnboundedReceiver<Event>,
        taken: usize,
    },
    InProcess(mpsc::Receiver<Bytes>),
}

/// The receiving half of a stream.
pub struct StreamReceiver {
    source: Source,
    over: Option<Event>,
}

impl Stream {
    pub(crate) fn on_link(link: &Arc<Link>, id: u64) -> (Stream, Arc<Shared>) {
        let (events, receiver) = mpsc::unbounded_channel();
        let window = Window::new(link.window_growth.clone(), Instant::now());
        let shared = Arc::new(Shared {
            id,
            state: Mutex::new(State {
                credit: WINDOW_BYTES as i64,
                unread: 0,
                window,
                ended: None,
            }),
            changed: Notify::new(),
            events,
            sender_done: AtomicBool::new(false),
            receiver_done: AtomicBool::new(false),
        });
        let sender =
            StreamSender { sink: Sink::Link { link: link.clone(), shared: shared.clone() } };
        let source =
            Source::Link { link: link.clone(), shared: shared.clone(), events: receiver, taken: 0 };
        let receiver = StreamReceiver { source, over: None };
        (Stream { sender, receiver }, shared)
    }

    /// Creates both ends of an in-process stream that buffers `messages` messages in each
    /// direction.
    pub(crate) fn pair(messages: usize) -> (Stream, Stream) {
        let (to_there, at_there) = mpsc::channel(messages);
        let (to_here, at_here) = mpsc::channel(messages);
        let end = |sender, receiver| Stream {
            sender: StreamSender { sink: Sink::InProcess(Some(sender)) },
            receiver: StreamReceiver { source: Source::InProcess(receiver), over: None },
        };
        (end(to_there, at_here), end(to_here, at_there))
    }
}

impl StreamSender {
    /// Sends a message. Waits while the window is exhausted.
    pub async fn send(&mut self, body: Bytes) -> Result<(), StreamEnded> {
        let ended = |reason: &str| StreamEnded { reason: reason.to_owned() };
        let (link, shared) = match &mut self.sink {
            Sink::InProcess(Some(sender)) => {
                return sender.send(body).await.map_err(|_| ended("the receiver was closed"));
            }
            Sink::InProcess(None) => return Err(ended("already finished")),
            Sink::Link { link, shared } => (link, shared),
        };
        if body.len() > link.body_bytes_max() {
            return Err(ended("a message is too large"));
        }
        loop {
            let mut changed = std::pin::pin!(shared.changed.notified());
            changed.as_mut().enable();
            {
                let mut state = shared.state.lock();
                if let Some(ended) = &state.ended {
                    return Err(ended.clone());
                }
                if state.credit > 0 {
                    state.credit -= cost(&body) as i64;
                    break;
                }
            }
            changed.await;
        }
        let frame = Frame::Data { id: shared.id, body };
        match link.outbox.push_waiting(&frame, OUTBOX_STREAM_BYTES_MAX).await {
            true => Ok(()),
            false => Err(StreamEnded { reason: link.closed_reason() }),
        }
    }

    /// Half-closes the stream. The peer's receiver sees the end, and the other direction stays
    /// open.
    pub fn finish(mut self) {
        match &mut self.sink {
            Sink::InProcess(sender) => *sender = None,
            Sink::Link { link, shared } => {
                if !shared.sender_done.swap(true, Ordering::AcqRel) {
                    link.send_urgent(&Frame::End { id: shared.id });
                    link.forget_if_done(shared);
                }
            }
        }
    }
}

impl Drop for StreamSender {
    fn drop(&mut self) {
        if let Sink::Link { link, shared } = &self.sink
            && !shared.sender_done.swap(true, Ordering::AcqRel)
        {
            link.reset_stream(shared, "the sender aborted");
        }
    }
}

impl StreamReceiver {
    /// The next message; `None` when the peer has finished.
    pub async fn next(&mut self) -> Event {
        if let Some(over) = &self.over {
            return over.clone();
        }
        let event = match &mut self.source {
            Source::InProcess(receiver) => Ok(receiver.recv().await),
            Source::Link { link, shared, events, taken } => {
                let event = events.recv().await.unwrap_or_else(|| {
                    Err(StreamEnded { reason: "the connection was lost".to_owned() })
                });
                if let Ok(Some(body)) = &event {
                    *taken += cost(body);
                    if *taken >= WINDOW_BYTES / 2 {
                        let bytes = shared.consumed(*taken, link.distant_round_trip());
                        link.send_urgent(&Frame::Window { id: shared.id, bytes });
                        *taken = 0;
                    }
                } else {
                    shared.receiver_done.store(true, Ordering::Release);
                    link.forget_if_done(shared);
                }
                event
            }
        };
        if !matches!(event, Ok(Some(_))) {
            self.over = Some(event.clone());
        }
        event
    }
}

impl Drop for StreamReceiver {
    fn drop(&mut self) {
        if let Source::Link { link, shared, .. } = &self.source
            && !shared.receiver_done.swap(true, Ordering::AcqRel)
        {
            link.reset_stream(shared, "the receiver was closed");
        }
    }
}

impl Shared {
    pub fn is_done(&self) -> bool {
        self.sender_done.load(Ordering::Acquire) && self.receiver_done.load(Ordering::Acquire)
    }
}
