//! The shell's connection to the server, built on the `pg-client` crate.

use std::io;

use pg_client::{Connection, Diagnostic, Error, Login, Message, TransactionStatus, frontend};
use tokio_postgres::config::{ChannelBinding, Config};

use crate::connection::{
    ConnectError, ConnectOptions, DEFAULT_DATABASE, DEFAULT_USER, rejection_text,
};
use crate::transport::{self, Server, Stream, Transport};
use crate::wanted::{KIND_QUERY, ServerKind, Wanted};

pub(crate) struct ShellSession {
    connection: Connection<Box<dyn Stream>>,
    server: Server,
    tls: Option<String>,
    is_lost: bool,
}

impl ShellSession {
    /// Opens a session, and returns it with the notices that the server sent during the login.
    pub(crate) async fn open(
        options: &ConnectOptions,
    ) -> Result<(ShellSession, Vec<Diagnostic>), ConnectError> {
        Ok(transport::connect_to_any(options, None, 0, ShellSession::log_in).await?.1)
    }

    async fn log_in(
        server: Server,
        transport: Transport,
    ) -> Result<(ShellSession, Vec<Diagnostic>), ConnectError> {
        let (config, address) = (&server.target.config, server.address());
        if config.get_channel_binding() == ChannelBinding::Require {
            let reason = "channel_binding=require is not supported".to_owned();
            return Err(ConnectError::Rejected { address, reason, sqlstate: None });
        }
        let optional = [
            ("options", config.get_options()),
            ("application_name", config.get_application_name()),
        ];
        let parameters: Vec<(&str, &str)> =
            optional.iter().filter_map(|(name, value)| Some((*name, (*value)?))).collect();
        let login = Login {
            user: user(config),
            database: database(config),
            password: config.get_password(),
            parameters: &parameters,
        };
        let (reason, sqlstate) = match Connection::open(transport.stream, &login, usize::MAX).await
        {
            Ok((connection, notices)) => {
                let session =
                    ShellSession { connection, server, tls: transport.tls, is_lost: false };
                return Ok((session.if_wanted().await?, notices));
            }
            Err(Error::PasswordRequired) => return Err(ConnectError::PasswordRequired { address }),
            Err(Error::Fatal(error)) => {
                let (detail, hint) = (error.detail.as_deref(), error.hint.as_deref());
                (rejection_text(&error.severity, &error.message, detail, hint), Some(error.code))
            }
            Err(error @ (Error::Io(_) | Error::Protocol(_))) => (error.to_string(), None),
        };
        Err(ConnectError::Rejected { address, reason, sqlstate })
    }

    /// Closes the session unless its server is of the wanted kind.
    async fn if_wanted(mut self) -> Result<ShellSession, ConnectError> {
        if self.server.wanted == Wanted::Any {
            return Ok(self);
        }
        let kind = self.kind().await.map_err(|error| self.server.unreachable(error));
        match kind.and_then(|kind| self.server.require(kind)) {
            Ok(()) => Ok(self),
            Err(error) => {
                self.close().await;
                Err(error)
            }
        }
    }

    async fn kind(&mut self) -> io::Result<ServerKind> {
        if let Some(kind) = ServerKind::reported(|name| self.connection.state().parameter(name)) {
            return Ok(kind);
        }
        self.send(&frontend::query(KIND_QUERY)?).await;
        let mut values = Vec::new();
        loop {
            match self.receive().await.map_err(io::Error::other)? {
                Message::DataRow(row) => values = row.to_strings(),
                Message::Error(error) => return Err(io::Error::other(error.message)),
                Message::ReadyForQuery(_) => break,
                _ => {}
            }
        }
        let value = |index: usize| values.get(index).and_then(Option::as_deref);
        Ok(ServerKind::queried(value(0), value(1)))
    }

    pub(crate) fn user(&self) -> &str {
        user(&self.server.target.config)
    }

    pub(crate) fn database(&self) -> &str {
        database(&self.server.target.config)
    }

    pub(crate) fn address(&self) -> String {
        self.server.address()
    }

    /// The TLS version and cipher suite; `None` for plaintext.
    pub(crate) fn tls(&self) -> Option<&str> {
        self.tls.as_deref()
    }

    pub(crate) fn server_version(&self) -> &str {
        self.connection.state().parameter("server_version").unwrap_or("unknown")
    }

    pub(crate) fn transaction(&self) -> TransactionStatus {
        self.connection.state().transaction()
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Sends `bytes` to the server. A write error is left for [`Self::receive`] to report, since
    /// the server may have sent a FATAL error with the reason before it closed the connection.
    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        self.is_lost |= self.connection.send(bytes).await.is_err();
    }

    /// The next message. A FATAL error is returned as [`Error::Fatal`]. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> Result<Message, Error> {
        let received = self.connection.receive().await;
        self.detect_loss(received)
    }

    /// Like [`Self::receive`], but `None` if no message has arrived yet.
    pub(crate) fn try_receive(&mut self) -> Option<Result<Message, Error>> {
        let received = self.connection.try_receive().transpose()?;
        Some(self.detect_loss(received))
    }

    fn detect_loss(&mut self, received: Result<Message, Error>) -> Result<Message, Error> {
        let received = match received {
            Ok(Message::Error(error)) if error.is_fatal() => Err(Error::Fatal(Box::new(error))),
            other => other,
        };
        self.is_lost |= received.is_err();
        received
    }

    /// Sends a cancel request over a second connection.
    pub(crate) fn cancel(&self) -> impl Future<Output = Result<(), ConnectError>> + use<> {
        let (server, key) = (self.server.clone(), self.connection.state().cancel_key().clone());
        async move {
            let attempt = async {
                let stream = server.open().await?.stream;
                pg_client::cancel(stream, &key).await.map_err(|error| server.unreachable(error))
            };
            server.within(transport::CANCEL_TIMEOUT, attempt).await
        }
    }

    pub(crate) async fn close(mut self) {
        if !self.is_lost {
            self.send(&frontend::terminate()).await;
        }
    }
}

fn user(config: &Config) -> &str {
    config.get_user().unwrap_or(DEFAULT_USER)
}

fn database(config: &Config) -> &str {
    config.get_dbname().unwrap_or(DEFAULT_DATABASE)
}
