//! Reads the replication stream into batches, and sends status updates.
//!
//! The stream is also served while a batch is applied, so that the next batch is ready, and so that
//! the publisher does not time out during a long commit.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use pgoutput::{Lsn, ReceiverMessage, SenderMessage, StatusUpdate};
use protocol::threshold::Threshold;
use types::{SqlError, SqlResult};

use super::term::Term;
use crate::logical::publisher::{Publisher, lost, protocol_error};

/// The stream is not read further while the queue has this many bytes or messages.
const BATCH_BYTES: Threshold = Threshold::new(2 << 20, 64..=4_096);
const BATCH_MESSAGES: Threshold = Threshold::new(4_096, 1..=16);
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// A position without changes is stored at most this often.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// A publisher that is silent for this long, although it is asked for replies, counts as lost.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(60);

pub enum Batch {
    /// Messages of `pgoutput`. The last one is a commit if the batch `is_complete`. Otherwise the
    /// batch has no commit, and is part of a large transaction.
    Messages { messages: VecDeque<Bytes>, is_complete: bool },
    /// The publisher has no more transactions that committed before this position.
    Idle(Lsn),
}

pub struct Stream<'a> {
    term: &'a Term,
    publisher: Publisher,
    queue: VecDeque<Bytes>,
    queued_bytes: usize,
    in_transaction: bool,
    /// The position of the last message, if that was a keepalive between transactions.
    idle_at: Option<Lsn>,
    confirmed: Lsn,
    heard_at: Instant,
    status_at: Instant,
    /// Reported after the complete transactions in the queue.
    failure: Option<SqlError>,
}

fn is_commit(message: &Bytes) -> bool {
    message.first() == Some(&b'C')
}

impl<'a> Stream<'a> {
    pub fn new(term: &'a Term, publisher: Publisher, confirmed: Lsn) -> Stream<'a> {
        Stream {
            term,
            publisher,
            queue: VecDeque::new(),
            queued_bytes: 0,
            in_transaction: false,
            idle_at: None,
            confirmed,
            heard_at: Instant::now(),
            status_at: Instant::now(),
            failure: None,
        }
    }

    fn is_full(&self) -> bool {
        self.queued_bytes >= BATCH_BYTES.get() || self.queue.len() >= BATCH_MESSAGES.get()
    }

    /// Waits for the next batch. With `is_separate`, it has at most one transaction.
    pub async fn next(&mut self, is_separate: bool) -> SqlResult<Batch> {
        let (waiting_since, mut searched) = (Instant::now(), 0);
        loop {
            let mut new = self.queue.range(searched..);
            let last = match is_separate {
                true => new.position(is_commit),
                false => new.rposition(is_commit),
            };
            if last.is_some() || self.is_full() {
                let count = last.map_or(self.queue.len(), |last| searched + last + 1);
                let messages: VecDeque<Bytes> = self.queue.drain(..count).collect();
                self.queued_bytes -= messages.iter().map(Bytes::len).sum::<usize>();
                return Ok(Batch::Messages { messages, is_complete: last.is_some() });
            }
            searched = self.queue.len();
            if let Some(failure) = self.failure.take() {
                return Err(failure);
            }
            if let Some(end) = self.idle_at.filter(|_| waiting_since.elapsed() >= IDLE_INTERVAL) {
                self.idle_at = None;
                return Ok(Batch::Idle(end));
            }
            self.step(std::future::pending::<()>()).await;
        }
    }

    /// Serves the stream until `work` is done.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            if let Some(done) = self.step(&mut work).await {
                return done;
            }
        }
    }

    /// Tells the publisher that everything before `position` is committed here.
    pub async fn confirm(&mut self, position: Lsn) {
        self.confirmed = position;
        self.send_status(false).await;
    }

    /// Waits until `work` is done, messages arrive or a short time has passed.
    async fn step<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let reads = self.failure.is_none() && !self.is_full();
        let mut received = tokio::select! {
            biased;
            done = work => return Some(done),
            received = self.publisher.copy_data(), if reads => Some(received),
            () = tokio::time::sleep(IDLE_INTERVAL) => None,
        };
        if !reads || received.is_some() {
            self.heard_at = Instant::now();
        }
        let mut wants_reply = false;
        while let Some(data) = received.take() {
            match data.and_then(|data| self.accept(data)) {
                Ok(is_asked) => wants_reply |= is_asked,
                Err(error) => self.failure = Some(error),
            }
            if self.failure.is_none() && !self.is_full() {
                received = self.publisher.copy_data().now_or_never();
            }
        }
        if self.heard_at.elapsed() >= RECEIVE_TIMEOUT {
            self.failure.get_or_insert_with(|| lost("it has been silent for a minute"));
        }
        let is_due = self.status_at.elapsed() >= STATUS_INTERVAL;
        if is_due {
            self.status_at = Instant::now();
        }
        if is_due || wants_reply {
            self.send_status(is_due).await;
        }
        None
    }

    /// Queues a message. Returns whether the publisher asks for a reply.
    fn accept(&mut self, data: Option<Vec<u8>>) -> SqlResult<bool> {
        let whole = Bytes::from(data.ok_or_else(|| lost("it has ended the stream"))?);
        let (end, sent_at, wants_reply) = match SenderMessage::decode(&whole) {
            Ok(SenderMessage::XLogData { end, sent_at, data, .. }) => {
                let message = whole.slice_ref(data);
                self.in_transaction = !is_commit(&message);
                self.idle_at = None;
                self.queued_bytes += message.len();
                self.queue.push_back(message);
                (end, sent_at, false)
            }
            Ok(SenderMessage::Keepalive { end, sent_at, reply_requested }) => {
                self.idle_at = (!self.in_transaction).then_some(end);
                (end, sent_at, reply_requested)
            }
            Err(error) => return Err(protocol_error(error)),
        };
        let mut status = self.term.status.lock();
        status.received = status.received.max(end.0);
        status.last_message = Some((sent_at, self.term.services.now()));
        Ok(wants_reply)
    }

    async fn send_status(&mut self, reply_requested: bool) {
        if self.failure.is_some() {
            return;
        }
        // Report nothing beyond the committed position: a publisher that shuts down waits until
        // it is confirmed, and one that has a synchronous subscriber relies on it.
        let (at, sent_at, mut bytes) = (self.confirmed, self.term.services.now(), Vec::new());
        let update =
            StatusUpdate { written: at, flushed: at, applied: at, sent_at, reply_requested };
        ReceiverMessage::Status(update).encode(&mut bytes);
        let sent = tokio::time::timeout(RECEIVE_TIMEOUT, self.publisher.send_copy_data(&bytes));
        self.failure = sent.await.unwrap_or_else(|_| Err(lost("it does not read"))).err();
    }
}
