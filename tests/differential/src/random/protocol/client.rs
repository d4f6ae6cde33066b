//! Connections over any transport. That of the session under test writes packets, and collects
//! replies without blocking. The others run statements.

use std::error::Error;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use pg_client::{Decoder, Frame, Message, frontend};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::replies::{CLOSED, Transcript};
use super::sequence::Request;
use crate::wire::Address;

/// How long a server may take for anything that it must do.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The time between two polls, and between two packets.
pub const TICK: Duration = Duration::from_micros(200);
/// How long the statement of another connection may take. Some create a database.
const STATEMENT_LIMIT: Duration = Duration::from_mins(3);
const MAX_MESSAGE_BYTES: usize = 1 << 20;

pub enum Transport {
    Tcp,
    Tls(Arc<ClientConfig>),
    Unix(PathBuf),
}

impl Transport {
    pub fn tls(ca_file: &Path) -> Result<Transport, Box<dyn Error>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(ca_file)?)?;
        #[expect(deprecated, reason = "ring is our only TLS provider")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        Ok(Transport::Tls(Arc::new(builder.with_root_certificates(roots).with_no_client_auth())))
    }

    fn connect(&self, address: &Address, blocks: bool) -> io::Result<Box<dyn Stream>> {
        if let Transport::Unix(path) = self {
            let socket = UnixStream::connect(path)?;
            socket.set_read_timeout(Some(STATEMENT_LIMIT))?;
            socket.set_nonblocking(!blocks)?;
            return Ok(Box::new(socket));
        }
        let mut socket = TcpStream::connect((address.host.as_str(), address.port))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(STATEMENT_LIMIT))?;
        let Transport::Tls(configuration) = self else {
            socket.set_nonblocking(!blocks)?;
            return Ok(Box::new(socket));
        };
        socket.write_all(&frontend::ssl_request())?;
        socket.read_exact(&mut [0])?;
        let name = ServerName::try_from(address.host.clone()).map_err(io::Error::other)?;
        let mut tls =
            ClientConnection::new(Arc::clone(configuration), name).map_err(io::Error::other)?;
        tls.complete_io(&mut socket)?;
        socket.set_nonblocking(!blocks)?;
        Ok(Box::new(StreamOwned::new(tls, socket)))
    }
}

trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

fn startup(address: &Address, mode: &str) -> io::Result<Vec<u8>> {
    let (user, database) = (address.user.as_str(), address.database.as_str());
    let parameters = [("user", user), ("database", database), ("quorate.concurrency", mode)];
    frontend::startup(frontend::PROTOCOL_3_0, &parameters)
}

/// A connection beside the session under test, in locking mode.
pub struct Connection {
    stream: Box<dyn Stream>,
    decoder: Decoder,
}

impl Connection {
    pub fn open(address: &Address, transport: &Transport) -> io::Result<Connection> {
        let stream = transport.connect(address, true)?;
        let mut connection = Connection { stream, decoder: Decoder::new(MAX_MESSAGE_BYTES) };
        connection.exchange(&startup(address, "locking")?)?;
        Ok(connection)
    }

    /// Returns the first column of each row, with an empty string for NULL.
    pub fn run(&mut self, sql: &str) -> io::Result<Vec<String>> {
        let answer = self.exchange(&frontend::query(sql)?);
        answer.map_err(|error| io::Error::other(format!("{sql}: {error}")))
    }

    fn exchange(&mut self, request: &[u8]) -> io::Result<Vec<String>> {
        self.stream.write_all(request)?;
        self.stream.flush()?;
        let mut values = Vec::new();
        loop {
            let frame = self.decoder.read_frame(&mut self.stream)?;
            match Message::decode(frame).map_err(io::Error::other)? {
                Message::DataRow(row) => {
                    values.push(row.to_strings().into_iter().next().flatten().unwrap_or_default());
                }
                Message::Error(error) => return Err(io::Error::other(error.message)),
                Message::ReadyForQuery(_) => return Ok(values),
                _ => {}
            }
        }
    }
}

pub struct Client {
    stream: Box<dyn Stream>,
    decoder: Decoder,
    /// The replies since the login.
    pub transcript: Transcript,
    pub is_closed: bool,
}

impl Client {
    pub fn open(address: &Address, transport: &Transport, mode: &str) -> io::Result<Client> {
        let mut client = Client {
            stream: transport.connect(address, false)?,
            decoder: Decoder::new(MAX_MESSAGE_BYTES),
            transcript: Transcript::default(),
            is_closed: false,
        };
        client.write(&startup(address, mode)?)?;
        let begun = Instant::now();
        while begun.elapsed() < PATIENCE && !client.is_closed {
            client.receive()?;
            if client.transcript.replies.last().is_some_and(|reply| reply.kind == b'Z') {
                client.transcript = Transcript::new(client.transcript.process_id);
                return Ok(client);
            }
            sleep(TICK);
        }
        Err(io::Error::other(format!("no login: {:?}", client.transcript.replies)))
    }

    pub fn send(&mut self, requests: &[Request], packet_seed: u64) -> io::Result<()> {
        for (index, packet) in packets(requests, packet_seed).iter().enumerate() {
            if index > 0 {
                sleep(TICK);
            }
            match self.write(packet) {
                // The replies show whether the server was right to close the connection.
                Err(error) if is_end(&error) => break,
                written => written?,
            }
        }
        Ok(())
    }

    /// A sequence is far smaller than a socket's buffer, so a write never has to wait.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)?;
        self.stream.flush()
    }

    /// Adds the messages that have arrived to the transcript.
    pub fn receive(&mut self) -> io::Result<()> {
        while !self.is_closed {
            match self.decoder.read_frame(&mut self.stream) {
                Ok(frame @ Frame::Complete { kind: b'K', .. }) => {
                    if let Ok(Message::BackendKeyData(key)) = Message::decode(frame) {
                        self.transcript.process_id = key.process_id;
                    }
                }
                Ok(Frame::Complete { kind, body }) => self.transcript.push(kind, &body),
                Ok(Frame::Oversized { .. }) => {
                    return Err(io::Error::other("a message is too long"));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if is_end(&error) => {
                    self.is_closed = true;
                    self.transcript.push(CLOSED, &[]);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// The number of bytes that have arrived of an incomplete message.
    pub fn partial_bytes(&self) -> usize {
        self.decoder.buffered().len()
    }
}

fn is_end(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
}

/// Joins the messages, and splits them again: nowhere, between messages, or anywhere.
fn packets(requests: &[Request], seed: u64) -> Vec<Vec<u8>> {
    let mut random = StdRng::seed_from_u64(seed);
    let (between, within) =
        [(0.0, 0.0), (0.0, 0.0), (1.0, 0.0), (0.3, 0.3)][random.random_range(0..4)];
    let mut packets = vec![Vec::new()];
    for request in requests {
        let mut bytes = request.encode();
        let cut = random.random_bool(within).then(|| random.random_range(1..bytes.len()));
        let rest = cut.map(|cut| bytes.split_off(cut));
        packets.last_mut().expect("there is a packet").extend(bytes);
        packets.extend(rest);
        packets.extend(random.random_bool(between).then(Vec::new));
    }
    packets.retain(|packet| !packet.is_empty());
    packets
}
