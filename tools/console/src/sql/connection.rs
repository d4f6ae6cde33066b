//! One SQL connection: login, requests and cancellation.
//!
//! A request that is dropped before it ends leaves the connection in an unknown state, so the connection must be dropped too.

use std::io;

use bytes::{Buf, BytesMut};
use futures::FutureExt;
use postgres_protocol::IsNull;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::backend::{self, Header, Message};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::outcome::{MAXIMUM_BYTES, Outcome, ServerMessage, TransactionStatus};
use crate::host::Stream;

const APPLICATION_NAME: &str = "quorate console";
const READ_BYTES: usize = 16 << 10;

#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The server refused or ended the session.
    #[error("{}", .0.message)]
    Fatal(Box<ServerMessage>),
    #[error("{0}")]
    Protocol(&'static str),
}

const UNEXPECTED: ConnectionError = ConnectionError::Protocol("unexpected message from the server");

pub struct Login<'a> {
    pub user: &'a str,
    /// If given, the server must verify it: a login that needed no password is refused.
    pub password: Option<&'a str>,
    pub database: &'a str,
    pub settings: &'a [(&'a str, &'a str)],
}

#[derive(Clone, Copy, Default)]
pub struct CancelKey {
    process_id: i32,
    secret: i32,
}

impl CancelKey {
    /// Cancels the running statement through a new connection to the same node.
    pub async fn send(self, mut stream: Box<dyn Stream>) -> io::Result<()> {
        let mut request = BytesMut::new();
        frontend::cancel_request(self.process_id, self.secret, &mut request);
        stream.write_all(&request).await?;
        stream.flush().await?;
        // The server closes when it has delivered the request.
        stream.read(&mut [0]).await.map(drop)
    }
}

pub struct Connection {
    stream: Box<dyn Stream>,
    input: BytesMut,
    output: BytesMut,
    key: CancelKey,
    is_superuser: bool,
    transaction: TransactionStatus,
}

enum Received {
    Message(Message),
    /// A message of this type that was too large to keep.
    Discarded(u8),
}

impl Connection {
    pub async fn open(
        stream: Box<dyn Stream>,
        login: &Login<'_>,
    ) -> Result<Connection, ConnectionError> {
        let mut connection = Connection {
            stream,
            input: BytesMut::new(),
            output: BytesMut::new(),
            key: CancelKey::default(),
            is_superuser: false,
            transaction: TransactionStatus::Idle,
        };
        let parameters = [
            ("user", login.user),
            ("database", login.database),
            ("application_name", APPLICATION_NAME),
            ("client_encoding", "UTF8"),
        ];
        let parameters = parameters.iter().chain(login.settings).copied();
        frontend::startup_message(parameters, &mut connection.output)?;
        if let Some(password) = login.password {
            connection.prove(password).await?;
        }
        let Message::AuthenticationOk = connection.exchange().await? else {
            return Err(UNEXPECTED);
        };
        match connection.read_outcome().await?.error {
            Some(error) => Err(ConnectionError::Fatal(Box::new(error))),
            None => Ok(connection),
        }
    }

    async fn prove(&mut self, password: &str) -> Result<(), ConnectionError> {
        let Message::AuthenticationSasl(_) = self.exchange().await? else {
            return Err(ConnectionError::Protocol("the server did not ask for the password"));
        };
        let mut scram = ScramSha256::new(password.as_bytes(), ChannelBinding::unsupported());
        frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), &mut self.output)?;
        let Message::AuthenticationSaslContinue(challenge) = self.exchange().await? else {
            return Err(UNEXPECTED);
        };
        // Key derivation takes milliseconds of CPU time.
        let derive = move || scram.update(challenge.data()).map(|()| scram);
        let mut scram = tokio::task::spawn_blocking(derive).await.map_err(io::Error::from)??;
        frontend::sasl_response(scram.message(), &mut self.output)?;
        let Message::AuthenticationSaslFinal(last) = self.exchange().await? else {
            return Err(UNEXPECTED);
        };
        Ok(scram.finish(last.data())?)
    }

    /// One step of the login.
    async fn exchange(&mut self) -> Result<Message, ConnectionError> {
        self.flush().await?;
        match self.receive().await? {
            Received::Message(Message::ErrorResponse(error)) => {
                Err(ConnectionError::Fatal(Box::new(ServerMessage::parse(error.fields())?)))
            }
            Received::Message(message) => Ok(message),
            Received::Discarded(_) => Err(UNEXPECTED),
        }
    }

    pub fn cancel_key(&self) -> CancelKey {
        self.key
    }

    pub fn is_superuser(&self) -> bool {
        self.is_superuser
    }

    pub fn transaction(&self) -> TransactionStatus {
        self.transaction
    }

    /// Whether the server has closed this idle connection. Discards notifications.
    pub fn is_closed(&mut self) -> bool {
        loop {
            match self.receive().now_or_never() {
                None => return false,
                Some(Err(_) | Ok(Received::Message(Message::ErrorResponse(_)))) => return true,
                Some(Ok(_)) => {}
            }
        }
    }

    /// Runs any number of statements.
    pub async fn run_script(&mut self, sql: &str) -> Result<Outcome, ConnectionError> {
        frontend::query(sql, &mut self.output)?;
        self.read_outcome().await
    }

    /// Runs exactly one statement, with parameters in text form.
    pub async fn run_statement(
        &mut self,
        sql: &str,
        parameters: &[String],
    ) -> Result<Outcome, ConnectionError> {
        let encode = |text: &String, buffer: &mut BytesMut| {
            buffer.extend_from_slice(text.as_bytes());
            Ok(IsNull::No)
        };
        frontend::parse("", sql, [], &mut self.output)?;
        frontend::bind("", "", [], parameters, encode, [], &mut self.output)
            .map_err(|_| ConnectionError::Protocol("could not encode the parameters"))?;
        frontend::describe(b'P', "", &mut self.output)?;
        frontend::execute("", 0, &mut self.output)?;
        frontend::sync(&mut self.output);
        self.read_outcome().await
    }

    /// Sends what is pending and reads up to ReadyForQuery.
    async fn read_outcome(&mut self) -> Result<Outcome, ConnectionError> {
        let (started, mut outcome) = (Instant::now(), Outcome::default());
        loop {
            self.flush().await?;
            match self.receive().await? {
                Received::Message(Message::ReadyForQuery(ready)) => {
                    self.transaction = match ready.status() {
                        b'T' => TransactionStatus::Open,
                        b'E' => TransactionStatus::Failed,
                        _ => TransactionStatus::Idle,
                    };
                    outcome.transaction = self.transaction;
                    outcome.elapsed_ms = started.elapsed().as_secs_f64() * 1e3;
                    return Ok(outcome);
                }
                Received::Message(message) => self.handle(message, &mut outcome)?,
                Received::Discarded(backend::DATA_ROW_TAG | backend::COPY_DATA_TAG) => {
                    outcome.omit_row();
                }
                Received::Discarded(backend::NOTICE_RESPONSE_TAG) => outcome.omit_notice(),
                Received::Discarded(backend::ERROR_RESPONSE_TAG) => {
                    let message = "the statement failed with an error that is too long to show";
                    outcome.error = Some(ServerMessage::new("ERROR", message));
                }
                Received::Discarded(_) => return Err(UNEXPECTED),
            }
        }
    }

    fn handle(&mut self, message: Message, outcome: &mut Outcome) -> Result<(), ConnectionError> {
        match message {
            Message::RowDescription(description) => outcome.begin_rows(&description)?,
            Message::DataRow(row) => outcome.push_row(&row)?,
            Message::CopyOutResponse(_) => outcome.begin_copy(),
            Message::CopyData(line) => outcome.push_copy_line(line.data()),
            Message::CopyInResponse(_) => {
                frontend::copy_fail("the console cannot send COPY data", &mut self.output)?;
            }
            Message::CommandComplete(complete) => outcome.complete(complete.tag()?),
            Message::NoticeResponse(notice) => {
                outcome.push_notice(ServerMessage::parse(notice.fields())?);
            }
            Message::ErrorResponse(error) => match ServerMessage::parse(error.fields())? {
                error if error.is_fatal() => return Err(ConnectionError::Fatal(Box::new(error))),
                error => outcome.error = Some(error),
            },
            Message::BackendKeyData(key) => {
                self.key = CancelKey { process_id: key.process_id(), secret: key.secret_key() };
            }
            Message::ParameterStatus(parameter) => match (parameter.name()?, parameter.value()?) {
                ("is_superuser", value) => self.is_superuser = value == "on",
                ("client_encoding", value) if value != "UTF8" => {
                    return Err(ConnectionError::Protocol("client_encoding must remain UTF8"));
                }
                _ => {}
            },
            Message::ParseComplete
            | Message::BindComplete
            | Message::NoData
            | Message::CopyDone
            | Message::EmptyQueryResponse
            | Message::NotificationResponse(_) => {}
            _ => return Err(UNEXPECTED),
        }
        Ok(())
    }

    async fn flush(&mut self) -> io::Result<()> {
        if self.output.is_empty() {
            return Ok(());
        }
        self.stream.write_all(&std::mem::take(&mut self.output)).await?;
        self.stream.flush().await
    }

    async fn receive(&mut self) -> io::Result<Received> {
        loop {
            if let Some(header) = Header::parse(&self.input)? {
                // The length counts itself, but not the type byte.
                let length = header.len() as usize + 1;
                if length > MAXIMUM_BYTES {
                    self.discard(length).await?;
                    return Ok(Received::Discarded(header.tag()));
                }
                if let Some(message) = Message::parse(&mut self.input)? {
                    return Ok(Received::Message(message));
                }
            }
            self.read_more().await?;
        }
    }

    async fn discard(&mut self, mut length: usize) -> io::Result<()> {
        while length > self.input.len() {
            length -= self.input.len();
            self.input.clear();
            self.read_more().await?;
        }
        self.input.advance(length);
        Ok(())
    }

    async fn read_more(&mut self) -> io::Result<()> {
        self.input.reserve(READ_BYTES);
        match self.stream.read_buf(&mut self.input).await? {
            0 => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the server closed the connection",
            )),
            _ => Ok(()),
        }
    }
}
