//! A session whose reads return after a moment, so that one thread can watch the node meanwhile.

use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;

use pg_client::{Decoder, Diagnostic, Frame, Row};

use crate::server::Server;
use crate::wire::{PROTOCOL_3_0, Wire, errors, frontend};

/// How long a read waits.
const MOMENT: Duration = Duration::from_millis(10);
const WRITE_LIMIT: Duration = Duration::from_secs(60);
/// Longer messages are discarded. The SQLSTATE of such an error is not known.
const LARGEST_MESSAGE_BYTES: usize = 64 << 20;

pub(super) struct Session {
    stream: TcpStream,
    decoder: Decoder,
    /// The ReadyForQuery messages that are still to come.
    awaited: usize,
    /// The SQLSTATE and the start of the message of the first error since the last `send`.
    pub error: Option<(String, String)>,
    /// The rows since the last `send`, if they are wanted.
    pub rows: Option<Vec<Vec<String>>>,
}

impl Session {
    pub fn open(server: &Server, parameters: &[(&str, &str)]) -> Session {
        let mut wire = Wire::open(server);
        let parameters = [&[("database", "postgres")], parameters].concat();
        assert_eq!(errors(&wire.start_up(PROTOCOL_3_0, &parameters)), "", "the session starts");
        wire.stream.set_read_timeout(Some(MOMENT)).expect("set the read timeout");
        wire.stream.set_write_timeout(Some(WRITE_LIMIT)).expect("set the write timeout");
        let decoder = Decoder::new(LARGEST_MESSAGE_BYTES);
        Session { stream: wire.stream, decoder, awaited: 0, error: None, rows: None }
    }

    /// Sends messages to which the server answers with `answers` ReadyForQuery messages.
    pub fn send(&mut self, messages: &[u8], answers: usize) -> io::Result<()> {
        self.error = None;
        self.awaited += answers;
        self.stream.write_all(messages)
    }

    pub fn is_idle(&self) -> bool {
        self.awaited == 0
    }

    /// Reads one message, if it arrives in a moment. Fails if the connection has ended.
    pub fn read(&mut self) -> io::Result<()> {
        let (kind, body) = match self.decoder.read_frame(&mut self.stream) {
            Ok(Frame::Complete { kind, body }) => (kind, body),
            Ok(Frame::Oversized { .. }) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        };
        match (kind, &mut self.rows) {
            (b'Z', _) => self.awaited = self.awaited.saturating_sub(1),
            // The server has started a COPY or a replication stream.
            (b'G' | b'W', _) => self.stream.write_all(&frontend::copy_done())?,
            (b'E', _) if self.error.is_none() => {
                let (mut code, mut message) = (String::new(), String::new());
                for (field, text) in Diagnostic::fields(&body) {
                    match field {
                        b'C' => code = text,
                        b'M' => message = text.chars().take(200).collect(),
                        _ => {}
                    }
                }
                self.error = Some((code, message));
            }
            (b'D', Some(rows)) => {
                let row = Row::parse(body).expect("a well-formed row");
                let text = |value: Option<&[u8]>| {
                    String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
                };
                rows.push(row.values().map(text).collect());
            }
            _ => {}
        }
        Ok(())
    }
}
