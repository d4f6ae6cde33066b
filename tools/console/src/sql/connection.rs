//! One SQL connection, which collects each response into an [`Outcome`].
//!
//! Dropping a request's future leaves the connection in an unknown state, so the connection must
//! be dropped too.

use pg_client::{CancelKey, Error, Message, TransactionStatus, frontend};
use tokio::time::Instant;

use super::outcome::{MAXIMUM_BYTES, Outcome, ServerMessage};
use crate::host::Stream;

const APPLICATION_NAME: &str = "quorate console";

pub struct Login<'a> {
    pub user: &'a str,
    /// A password or a token. If one is given and the server accepts the login without asking for
    /// it, the login is treated as failed.
    pub password: Option<&'a str>,
    pub database: &'a str,
    pub settings: &'a [(&'a str, &'a str)],
}

pub struct Connection(pg_client::Connection<Box<dyn Stream>>);

impl Connection {
    pub async fn open(stream: Box<dyn Stream>, login: &Login<'_>) -> Result<Connection, Error> {
        let parameters = [&[("application_name", APPLICATION_NAME)], login.settings].concat();
        let startup = pg_client::Login {
            user: login.user,
            database: login.database,
            password: login.password.map(str::as_bytes),
            parameters: &parameters,
        };
        let (connection, _notices) =
            pg_client::Connection::open(stream, &startup, MAXIMUM_BYTES).await?;
        if login.password.is_some() && !connection.state().used_password() {
            return Err(Error::Protocol("the server did not ask for the password"));
        }
        let connection = Connection(connection);
        connection.require_utf8()?;
        Ok(connection)
    }

    pub fn cancel_key(&self) -> CancelKey {
        self.0.state().cancel_key().clone()
    }

    pub fn is_superuser(&self) -> bool {
        self.0.state().parameter("is_superuser") == Some("on")
    }

    pub fn transaction(&self) -> TransactionStatus {
        self.0.state().transaction()
    }

    /// Whether a backslash is an escape in ordinary string literals.
    pub fn has_legacy_strings(&self) -> bool {
        self.0.state().parameter("standard_conforming_strings") == Some("off")
    }

    /// Whether the server has closed this idle connection. Discards notifications.
    pub fn is_closed(&mut self) -> bool {
        loop {
            match self.0.try_receive() {
                Ok(None) => return false,
                Err(_) | Ok(Some(Message::Error(_))) => return true,
                Ok(Some(_)) => {}
            }
        }
    }

    /// Runs any number of statements.
    pub async fn run_script(&mut self, sql: &str, outcome: &mut Outcome) -> Result<(), Error> {
        self.request(&frontend::query(sql)?, outcome).await
    }

    /// Runs exactly one statement, with parameters in text form.
    pub async fn run_statement(
        &mut self,
        sql: &str,
        parameters: &[String],
        outcome: &mut Outcome,
    ) -> Result<(), Error> {
        let parameters: Vec<&str> = parameters.iter().map(String::as_str).collect();
        let messages = [frontend::extended(sql, &parameters, &[])?, frontend::sync()].concat();
        self.request(&messages, outcome).await
    }

    /// Sends the messages and reads up to ReadyForQuery. After an error, `outcome` has what has
    /// arrived until then.
    async fn request(&mut self, messages: &[u8], outcome: &mut Outcome) -> Result<(), Error> {
        let started = Instant::now();
        self.0.send(messages).await?;
        loop {
            match self.0.receive().await? {
                Message::ReadyForQuery(_) => {
                    outcome.elapsed_ms = started.elapsed().as_secs_f64() * 1e3;
                    return Ok(());
                }
                Message::RowDescription(columns) => outcome.begin_rows(columns),
                Message::DataRow(row) => outcome.push_row(&row),
                Message::CopyOut => outcome.begin_copy(),
                Message::CopyData(line) => outcome.push_copy_line(&line),
                Message::CopyIn => {
                    self.0.send(&frontend::copy_fail("the console cannot send COPY data")?).await?;
                }
                Message::CommandComplete(tag) => outcome.complete(tag),
                Message::Notice(notice) => outcome.push_notice(notice.into()),
                Message::Error(error) if error.is_fatal() => {
                    return Err(Error::Fatal(Box::new(error)));
                }
                Message::Error(error) => outcome.error = Some(error.into()),
                Message::ParameterStatus { .. } => self.require_utf8()?,
                Message::Acknowledgement | Message::EmptyQuery | Message::Notification => {}
                Message::Oversized(b'D' | b'd') => outcome.omit_row(),
                Message::Oversized(b'N') => outcome.omit_notice(),
                Message::Oversized(b'E') => {
                    let message = "the statement failed with an error that is too long to show";
                    outcome.error = Some(ServerMessage::new("ERROR", message));
                }
                Message::Authentication { .. }
                | Message::BackendKeyData(_)
                | Message::Oversized(_)
                | Message::Other(_) => return Err(Error::UNEXPECTED_MESSAGE),
            }
        }
    }

    fn require_utf8(&self) -> Result<(), Error> {
        match self.0.state().parameter("client_encoding") {
            None | Some("UTF8") => Ok(()),
            Some(_) => Err(Error::Protocol("client_encoding must remain UTF8")),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn console_refuses_a_login_that_the_server_did_not_check() {
        let accepted = [
            frontend::message(b'R', &[0; 4]),
            frontend::message(b'S', b"client_encoding\0UTF8\0"),
            frontend::message(b'Z', b"I"),
        ];
        for (request, password, is_open) in [
            (frontend::message(b'R', &[0, 0, 0, 3]), Some("token"), true),
            (Vec::new(), Some("token"), false),
            (Vec::new(), None, true),
        ] {
            let (client, mut server) = tokio::io::duplex(1_024);
            server.write_all(&[request, accepted.concat()].concat()).await.expect("written");
            let login = Login { user: "u", password, database: "d", settings: &[] };
            assert_eq!(Connection::open(Box::new(client), &login).await.is_ok(), is_open);
        }
    }
}
