//! A query processor's lines to its node: one side asks, the other answers.
//!
//! A question goes over a line of its own, from the thread that needs the answer, and is answered by a thread of the node
//! that does nothing else: two wake-ups, and nobody waits for somebody else's answer. Lines are kept and used again.
//!
//! ```text
//! question:  length (4) │ postcard
//! answer:    length (4) │ stamps │ postcard
//! ```

use std::fmt;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use protocol::storage::ReadError;
use protocol::{ActiveVersion, ClusterVersion, Timestamp};
use runtime::SystemClock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::{SqlError, sqlstate};

use crate::process::door::Door;
use crate::process::messages::{
    MAXIMUM_MESSAGE_BYTES, Question, Report, STAMPS_BYTES, Stamps, Wish,
};

/// Lines that are kept while nobody uses them, of each kind.
const KEPT_LINES: usize = 128;
/// What is read at once; nearly all messages are shorter.
const READ_BYTES: usize = 16 << 10;

/// The node does not answer: it has ended, or is about to.
#[derive(Debug)]
pub struct Gone(io::Error);

impl fmt::Display for Gone {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the node does not answer: {}", self.0)
    }
}

impl From<io::Error> for Gone {
    fn from(error: io::Error) -> Gone {
        Gone(error)
    }
}

impl From<Gone> for ReadError {
    fn from(gone: Gone) -> ReadError {
        ReadError::Engine(gone.to_string())
    }
}

impl From<Gone> for SqlError {
    fn from(gone: Gone) -> SqlError {
        SqlError::new(sqlstate::ADMIN_SHUTDOWN, gone.to_string())
    }
}

/// One end of a line, for threads that may wait.
pub struct Line {
    stream: UnixStream,
    buffer: Box<[u8]>,
}

impl Line {
    pub fn new(stream: UnixStream) -> Line {
        Line { stream, buffer: vec![0; READ_BYTES].into() }
    }

    pub fn stream(&self) -> &UnixStream {
        &self.stream
    }

    /// Sends one message that begins with `head`.
    pub fn send(&mut self, head: &[u8], message: &impl Serialize) -> io::Result<()> {
        self.stream.write_all(&encode(head, message)?)
    }

    /// The next message, with its head; `None` at the end.
    pub fn receive(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut filled = 0;
        while filled < 4 {
            match self.stream.read(&mut self.buffer[filled..]) {
                Ok(0) if filled == 0 => return Ok(None),
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let length = length(&self.buffer[..4])?;
        let first = &self.buffer[4..filled];
        if first.len() > length {
            return Err(io::Error::other("more than one message at a time"));
        }
        let mut message = Vec::with_capacity(length);
        message.extend_from_slice(first);
        let left = (length - message.len()) as u64;
        if left > 0 && (&self.stream).take(left).read_to_end(&mut message)? as u64 != left {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Some(message))
    }
}

fn length(bytes: &[u8]) -> io::Result<usize> {
    let length = u32::from_le_bytes(bytes.try_into().map_err(io::Error::other)?) as usize;
    match length <= MAXIMUM_MESSAGE_BYTES {
        true => Ok(length),
        false => Err(io::Error::other("a message is too long")),
    }
}

/// A message behind its length.
pub fn encode(head: &[u8], message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; 4];
    bytes.extend_from_slice(head);
    let mut bytes = postcard::to_extend(message, bytes).map_err(io::Error::other)?;
    let length = bytes.len() - 4;
    if length > MAXIMUM_MESSAGE_BYTES {
        return Err(io::Error::other("a message is too long"));
    }
    bytes[..4].copy_from_slice(&(length as u32).to_le_bytes());
    Ok(bytes)
}

/// As [`Line::receive`], for tasks.
pub async fn receive(stream: &mut tokio::net::UnixStream) -> io::Result<Option<Vec<u8>>> {
    let mut head = [0; 4];
    match stream.read_exact(&mut head).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    // Memory grows only as bytes come.
    let length = length(&head)?;
    let mut message = Vec::with_capacity(length.min(READ_BYTES));
    if stream.take(length as u64).read_to_end(&mut message).await? != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(message))
}

/// How far the node is, as the newest of its messages said.
pub struct Known {
    watermark: AtomicU64,
    changed_at: AtomicU64,
    catalog_changed_at: AtomicU64,
    statistics: AtomicU64,
    others_commit: AtomicBool,
    cluster_version: ActiveVersion,
    /// The highest floor that a commit was refused for.
    floor: AtomicU64,
    pub clock: Arc<SystemClock>,
}

impl Known {
    pub fn new(stamps: Stamps) -> Known {
        let known = Known {
            watermark: AtomicU64::new(0),
            changed_at: AtomicU64::new(0),
            catalog_changed_at: AtomicU64::new(0),
            statistics: AtomicU64::new(0),
            others_commit: AtomicBool::new(false),
            cluster_version: ActiveVersion::new(stamps.cluster_version),
            floor: AtomicU64::new(0),
            clock: Arc::new(SystemClock::new(0)),
        };
        known.note(stamps);
        known
    }

    pub fn note_floor(&self, floor: Timestamp) {
        self.floor.fetch_max(floor.0, Ordering::Relaxed);
    }

    pub fn floor(&self) -> Timestamp {
        Timestamp(self.floor.load(Ordering::Relaxed))
    }

    /// Messages may be noted in any order.
    pub fn note(&self, stamps: Stamps) {
        self.clock.import(stamps.clock);
        self.others_commit.store(stamps.others_commit, Ordering::Relaxed);
        self.cluster_version.advance(stamps.cluster_version);
        self.statistics.fetch_max(stamps.statistics, Ordering::Relaxed);
        // Before the watermark: who sees that sees these.
        self.catalog_changed_at.fetch_max(stamps.catalog_changed_at.0, Ordering::Release);
        self.changed_at.fetch_max(stamps.changed_at.0, Ordering::Release);
        self.watermark.fetch_max(stamps.watermark.0, Ordering::Release);
    }

    pub fn watermark(&self) -> Timestamp {
        Timestamp(self.watermark.load(Ordering::Acquire))
    }

    pub fn changed_at(&self) -> Timestamp {
        Timestamp(self.changed_at.load(Ordering::Acquire))
    }

    pub fn catalog_changed_at(&self) -> Timestamp {
        Timestamp(self.catalog_changed_at.load(Ordering::Acquire))
    }

    pub fn statistics(&self) -> u64 {
        self.statistics.load(Ordering::Relaxed)
    }

    pub fn cluster_version(&self) -> ClusterVersion {
        self.cluster_version.get()
    }

    pub fn others_commit(&self) -> bool {
        self.others_commit.load(Ordering::Relaxed)
    }
}

/// All lines of a query processor.
pub struct Lines {
    pub known: Known,
    door: Arc<Door>,
    questions: Mutex<Vec<Line>>,
    wishes: Mutex<Vec<tokio::net::UnixStream>>,
    commits: AtomicU64,
}

impl Lines {
    pub fn new(door: Arc<Door>, stamps: Stamps) -> Lines {
        Lines {
            known: Known::new(stamps),
            door,
            questions: Mutex::default(),
            wishes: Mutex::default(),
            commits: AtomicU64::new(0),
        }
    }

    /// Commits that were asked for.
    pub fn commits(&self) -> u64 {
        self.commits.load(Ordering::SeqCst)
    }

    /// The number of the next commit.
    pub fn next_commit(&self) -> u64 {
        self.commits.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// A new line; the node gets its other end.
    fn open(&self, kind: &Report) -> io::Result<UnixStream> {
        let (ours, theirs) = UnixStream::pair()?;
        let theirs = OwnedFd::from(theirs);
        self.door.send(kind, Some(theirs.as_fd()), true)?;
        Ok(ours)
    }

    /// Asks, and waits for the answer, which must be of the type that the question says. A line may end alone, with whoever
    /// answered it: what only reads is asked once more on another.
    pub fn ask<T: DeserializeOwned>(&self, question: &Question) -> Result<T, Gone> {
        let answered = self.try_ask(question).or_else(|error| {
            tracing::warn!(%error, "a line to the node has ended");
            match question.only_reads() {
                true => self.try_ask(question),
                false => Err(error),
            }
        });
        answered.map_err(Gone)
    }

    fn try_ask<T: DeserializeOwned>(&self, question: &Question) -> io::Result<T> {
        let free = self.questions.lock().pop();
        let mut line = match free {
            Some(line) => line,
            None => self.line()?,
        };
        let answer = self.ask_on(&mut line, question)?;
        let mut free = self.questions.lock();
        if free.len() < KEPT_LINES {
            free.push(line);
        }
        Ok(answer)
    }

    /// A line that is not used for anything else.
    pub fn line(&self) -> io::Result<Line> {
        self.open(&Report::Questions).map(Line::new)
    }

    fn ask_on<T: DeserializeOwned>(&self, line: &mut Line, question: &Question) -> io::Result<T> {
        line.send(&[], question)?;
        let answer = line.receive()?.ok_or(io::ErrorKind::UnexpectedEof)?;
        self.read(&answer)
    }

    /// Takes note of the stamps and reads what is behind them.
    pub fn read<T: DeserializeOwned>(&self, answer: &[u8]) -> io::Result<T> {
        let (stamps, answer) = answer
            .split_first_chunk::<STAMPS_BYTES>()
            .ok_or_else(|| io::Error::other("an answer without stamps"))?;
        self.known.note(Stamps::from_bytes(stamps));
        postcard::from_bytes(answer).map_err(io::Error::other)
    }

    /// As [`Lines::ask`], without a thread that waits. What is dropped half-way may have happened.
    pub async fn wish<T: DeserializeOwned>(&self, wish: &Wish) -> Result<T, Gone> {
        let mut answered = self.try_wish(wish).await;
        if let Err(error) = &answered {
            tracing::warn!(%error, "a line to the node has ended");
            if wish.only_reads() {
                answered = self.try_wish(wish).await;
            }
        }
        answered.map_err(Gone)
    }

    async fn try_wish<T: DeserializeOwned>(&self, wish: &Wish) -> io::Result<T> {
        let free = self.wishes.lock().pop();
        let mut stream = match free {
            Some(stream) => stream,
            None => {
                let stream = self.open(&Report::Wishes)?;
                stream.set_nonblocking(true)?;
                tokio::net::UnixStream::from_std(stream)?
            }
        };
        stream.write_all(&encode(&[], wish)?).await?;
        let answer = receive(&mut stream).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let answer = self.read(&answer)?;
        let mut free = self.wishes.lock();
        if free.len() < KEPT_LINES {
            free.push(stream);
        }
        Ok(answer)
    }
}
