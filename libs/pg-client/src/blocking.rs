//! A session on a blocking TCP socket, without TLS.

use std::io::{self, Write};
use std::net::TcpStream;

use crate::session::{Handshake, Step};
use crate::{Decoder, Error, Login, Message, SessionState};

pub struct Connection {
    stream: TcpStream,
    decoder: Decoder,
    state: SessionState,
}

impl Connection {
    /// Logs in. Set timeouts on `stream` first. Messages longer than `maximum_bytes` are received
    /// as [`Message::Oversized`].
    pub fn open(
        stream: TcpStream,
        login: &Login<'_>,
        maximum_bytes: usize,
    ) -> Result<Connection, Error> {
        stream.set_nodelay(true)?;
        let decoder = Decoder::new(maximum_bytes);
        let mut connection = Connection { stream, decoder, state: SessionState::default() };
        let (mut handshake, startup) = Handshake::start(login)?;
        connection.send(&startup)?;
        loop {
            match handshake.step(connection.receive()?)? {
                Step::Send(reply) => connection.send(&reply)?,
                Step::Receive => {}
                Step::Done(_notices) => return Ok(connection),
            }
        }
    }

    pub fn state(&self) -> &SessionState {
        &self.state
    }

    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// The next message. After a read timeout the call can be repeated.
    pub fn receive(&mut self) -> Result<Message, Error> {
        self.state.decode(self.decoder.read_frame(&mut self.stream)?)
    }
}
