//! Protocol-level sessions for tests, on `pg-client`'s codec. A test can send any bytes and sees
//! every backend message undecoded. I/O failures panic.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

pub use pg_client::frontend::{PROTOCOL_3_0, PROTOCOL_3_2};
use pg_client::{Decoder, Diagnostic, Frame, Row};

use crate::server::Server;

/// The default read timeout.
const READ_LIMIT: Duration = Duration::from_secs(60);
const LARGEST_MESSAGE: usize = 64 << 20;

/// A raw backend message.
#[derive(Clone, Debug)]
pub struct Message {
    pub kind: char,
    pub body: Vec<u8>,
}

impl Message {
    /// The fields of an error or notice.
    pub fn fields(&self) -> HashMap<char, String> {
        Diagnostic::fields(&self.body).map(|(kind, text)| (char::from(kind), text)).collect()
    }

    /// The columns of a row; NULL is `None`.
    pub fn columns(&self) -> Vec<Option<Vec<u8>>> {
        assert_eq!(self.kind, 'D', "a row");
        let row = Row::parse(self.body.clone()).expect("a well-formed DataRow");
        row.values().map(|value| value.map(<[u8]>::to_vec)).collect()
    }

    /// Text up to the first zero byte: a command tag, for example.
    pub fn text(&self) -> String {
        let end = self.body.iter().position(|byte| *byte == 0).unwrap_or(self.body.len());
        String::from_utf8_lossy(&self.body[..end]).into_owned()
    }
}

/// The type bytes of the messages in order, without notices and ParameterStatus. Consecutive rows
/// count as one `D`.
pub fn shape(messages: &[Message]) -> String {
    let mut shape = String::new();
    for message in messages {
        let repeated = message.kind == 'D' && shape.ends_with('D');
        if !repeated && !matches!(message.kind, 'N' | 'S') {
            shape.push(message.kind);
        }
    }
    shape
}

/// The SQLSTATEs of all errors in order, separated by spaces.
pub fn errors(messages: &[Message]) -> String {
    let errors = messages.iter().filter(|message| message.kind == 'E');
    let codes: Vec<String> =
        errors.map(|error| error.fields().remove(&'C').unwrap_or_default()).collect();
    codes.join(" ")
}

/// The first column of every row as text.
pub fn values(messages: &[Message]) -> Vec<String> {
    let rows = messages.iter().filter(|message| message.kind == 'D');
    rows.map(|row| match row.columns().into_iter().next() {
        Some(Some(value)) => String::from_utf8_lossy(&value).into_owned(),
        _ => "NULL".to_owned(),
    })
    .collect()
}

/// The transaction status of the final ReadyForQuery: `I`, `T` or `E`.
pub fn state(messages: &[Message]) -> char {
    match messages.last() {
        Some(last) if last.kind == 'Z' => char::from(last.body[0]),
        other => panic!("ReadyForQuery expected, found {other:?}"),
    }
}

pub struct Wire {
    /// The socket. Read from it directly only before the first call of [`Wire::receive`], which may
    /// read ahead and buffer further messages.
    pub stream: TcpStream,
    decoder: Decoder,
    pub process_id: u32,
    pub secret: Vec<u8>,
    pub settings: HashMap<String, String>,
}

impl Wire {
    /// Opens a TCP connection and sends nothing.
    pub fn open(server: &Server) -> Wire {
        let stream = TcpStream::connect(server.sql_address()).expect("the node listens");
        stream.set_read_timeout(Some(READ_LIMIT)).expect("set the read timeout");
        stream.set_nodelay(true).expect("set TCP_NODELAY");
        Wire {
            stream,
            decoder: Decoder::new(LARGEST_MESSAGE),
            process_id: 0,
            secret: Vec::new(),
            settings: HashMap::new(),
        }
    }

    /// A session of role `admin` on a node without passwords.
    pub fn start(server: &Server) -> Wire {
        let mut wire = Wire::open(server);
        let messages = wire.start_up(PROTOCOL_3_0, &[("user", "admin"), ("database", "postgres")]);
        assert_eq!(errors(&messages), "", "the session starts");
        wire
    }

    /// Sends the start-up message, and reads until ReadyForQuery arrives or the connection closes.
    pub fn start_up(&mut self, protocol: u32, parameters: &[(&str, &str)]) -> Vec<Message> {
        self.send(&frontend::start_up(protocol, parameters));
        self.until_ready()
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.try_send(bytes).expect("the write succeeds");
    }

    pub fn try_send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// The next message; `None` at the end of the connection.
    pub fn receive(&mut self) -> Option<Message> {
        let (kind, body) = match self.decoder.read_frame(&mut self.stream) {
            Ok(Frame::Complete { kind, body }) => (kind, body),
            Ok(Frame::Oversized { length, .. }) => panic!("a message of {length} bytes"),
            Err(error) if is_end(&error) => return None,
            Err(error) => panic!("no complete message in {READ_LIMIT:?}: {error}"),
        };
        if matches!(kind, b'K' | b'S') {
            self.record_session_state(Frame::Complete { kind, body: body.clone() });
        }
        Some(Message { kind: char::from(kind), body })
    }

    fn record_session_state(&mut self, frame: Frame) {
        match pg_client::Message::decode(frame) {
            Ok(pg_client::Message::BackendKeyData(key)) => {
                (self.process_id, self.secret) = (key.process_id, key.secret);
            }
            Ok(pg_client::Message::ParameterStatus { name, value }) => {
                self.settings.insert(name, value);
            }
            other => panic!("BackendKeyData or ParameterStatus expected, found {other:?}"),
        }
    }

    /// Reads up to and including a message of this type, or to the end of the connection.
    pub fn until(&mut self, kind: char) -> Vec<Message> {
        let mut messages = Vec::new();
        while let Some(message) = self.receive() {
            let last = message.kind == kind;
            messages.push(message);
            if last {
                break;
            }
        }
        messages
    }

    pub fn until_ready(&mut self) -> Vec<Message> {
        self.until('Z')
    }

    /// Reads like [`Wire::until_ready`], but discards the rows. Returns the number of rows and the
    /// other messages.
    pub fn drain(&mut self) -> (usize, Vec<Message>) {
        let mut rows = 0;
        let mut messages = Vec::new();
        while let Some(message) = self.receive() {
            match message.kind {
                'D' | 'd' => rows += 1,
                kind => {
                    messages.push(message);
                    if kind == 'Z' {
                        break;
                    }
                }
            }
        }
        (rows, messages)
    }

    /// Sends, then reads up to ReadyForQuery.
    pub fn exchange(&mut self, parts: &[Vec<u8>]) -> Vec<Message> {
        self.send(&parts.concat());
        self.until_ready()
    }

    /// Sends a simple query, and returns the server's messages up to ReadyForQuery.
    pub fn query(&mut self, sql: &str) -> Vec<Message> {
        self.exchange(&[frontend::query(sql)])
    }

    /// Runs a simple query and returns the server's messages. Panics if the query fails.
    pub fn run(&mut self, sql: &str) -> Vec<Message> {
        let messages = self.query(sql);
        let shown: Vec<_> =
            messages.iter().filter(|m| m.kind == 'E').map(Message::fields).collect();
        assert!(shown.is_empty(), "{sql}: {shown:?}");
        assert_eq!(messages.last().map(|m| m.kind), Some('Z'), "{sql}: the connection ended");
        messages
    }

    /// Reads raw bytes until the server closes the connection. Panics if a read times out.
    pub fn until_closed(&mut self, limit: Duration) -> Vec<u8> {
        self.stream.set_read_timeout(Some(limit)).expect("set the read timeout");
        let mut bytes = self.decoder.buffered().to_vec();
        self.decoder = Decoder::new(LARGEST_MESSAGE);
        match self.stream.read_to_end(&mut bytes) {
            Ok(_) => bytes,
            Err(error) if is_end(&error) => bytes,
            Err(error) => panic!("not closed in {limit:?} ({error}); got {bytes:?}"),
        }
    }

    /// Sends a cancel request for this session on a new connection.
    pub fn cancel(&self, server: &Server) {
        let mut other = Wire::open(server);
        other.send(&frontend::cancel(self.process_id, &self.secret));
        other.until_closed(READ_LIMIT);
    }

    /// Whether unread data from the server is already available, or arrives within `limit`.
    pub fn has_answer(&self, limit: Duration) -> bool {
        self.stream.set_read_timeout(Some(limit)).expect("set the read timeout");
        let found = !self.decoder.buffered().is_empty() || self.stream.peek(&mut [0]).is_ok();
        self.stream.set_read_timeout(Some(READ_LIMIT)).expect("set the read timeout");
        found
    }

    pub fn close(self) {
        // The other side may have closed first.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

fn is_end(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::BrokenPipe
    )
}

/// Wrappers of `pg-client`'s encoders for tests. They panic if a value cannot be encoded.
pub mod frontend {
    pub use pg_client::frontend::{
        copy_data, copy_done, flush, gss_request, ssl_request, sync, terminate, untyped,
    };
    use pg_client::{CancelKey, frontend as encoder};

    const ENCODABLE: &str = "no NUL in strings; use `message` for malformed input";

    fn byte(kind: char) -> u8 {
        u8::try_from(kind).expect("a type byte is a single byte")
    }

    /// A message with any type byte and body.
    pub fn message(kind: char, body: &[u8]) -> Vec<u8> {
        encoder::message(byte(kind), body)
    }

    pub fn start_up(protocol: u32, parameters: &[(&str, &str)]) -> Vec<u8> {
        encoder::startup(protocol, parameters).expect(ENCODABLE)
    }

    pub fn cancel(process_id: u32, secret: &[u8]) -> Vec<u8> {
        encoder::cancel_request(&CancelKey { process_id, secret: secret.to_vec() })
    }

    pub fn query(sql: &str) -> Vec<u8> {
        encoder::query(sql).expect(ENCODABLE)
    }

    pub fn parse(name: &str, sql: &str, types: &[u32]) -> Vec<u8> {
        encoder::parse(name, sql, types).expect(ENCODABLE)
    }

    /// Encodes a Bind message with explicit format codes for parameters and results.
    pub fn bind_as(
        portal: &str,
        statement: &str,
        formats: &[u16],
        parameters: &[Option<&[u8]>],
        results: &[u16],
    ) -> Vec<u8> {
        let signed =
            |codes: &[u16]| codes.iter().map(|code| code.cast_signed()).collect::<Vec<_>>();
        encoder::bind(portal, statement, &signed(formats), parameters, &signed(results))
            .expect(ENCODABLE)
    }

    /// Bind with text parameters and text results.
    pub fn bind(portal: &str, statement: &str, parameters: &[&str]) -> Vec<u8> {
        let parameters: Vec<_> = parameters.iter().map(|value| Some(value.as_bytes())).collect();
        bind_as(portal, statement, &[], &parameters, &[])
    }

    /// Encodes a Describe message. `kind` is `S` for a statement, or `P` for a portal.
    pub fn describe(kind: char, name: &str) -> Vec<u8> {
        encoder::describe(byte(kind), name).expect(ENCODABLE)
    }

    pub fn close(kind: char, name: &str) -> Vec<u8> {
        encoder::close(byte(kind), name).expect(ENCODABLE)
    }

    pub fn execute(portal: &str, row_limit: i32) -> Vec<u8> {
        encoder::execute(portal, row_limit).expect(ENCODABLE)
    }

    pub fn copy_fail(reason: &str) -> Vec<u8> {
        encoder::copy_fail(reason).expect(ENCODABLE)
    }

    /// Parse, Bind, Describe and Execute for one statement; the caller adds Sync.
    pub fn extended(sql: &str, parameters: &[&str]) -> Vec<u8> {
        encoder::extended(sql, parameters, &[]).expect(ENCODABLE)
    }
}
