//! Runs statements through `pg-client`, and collects into an [`Answer`] every part of the response
//! that the differential test compares.
//!
//! An ordinary driver would hide many of these parts: the type OIDs of columns, command tags,
//! notices, error positions and the bytes of the binary format. Connections use neither TLS nor a
//! password.

use std::net::TcpStream;
use std::time::Duration;
use std::{fmt, io};

pub use pg_client::Column;
use pg_client::{Error, Login, Message, blocking, frontend};

/// A connection that receives nothing for this long counts as lost.
const READ_TIMEOUT: Duration = Duration::from_secs(40);
/// The maximum length of a server message. No statement in the corpus causes a longer one.
const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// A server's address, and the user and database to connect to.
#[derive(Clone, Debug)]
pub struct Address {
    pub host: String,
    pub port: u16,
    pub user: String,
    pub database: String,
}

impl Address {
    /// Parses `postgresql://user@host:port/database`; each part may be missing.
    pub fn parse(url: &str) -> Result<Address, String> {
        let rest = url
            .strip_prefix("postgresql://")
            .or_else(|| url.strip_prefix("postgres://"))
            .ok_or_else(|| format!("{url}: has to begin with postgresql://"))?;
        let (place, database) = rest.split_once('/').unwrap_or((rest, "postgres"));
        let (user, place) = place.split_once('@').unwrap_or(("admin", place));
        let (host, port) = place.rsplit_once(':').unwrap_or((place, "5432"));
        let port = port.parse().map_err(|_| format!("{url}: {port} is not a port"))?;
        let database = database.split('?').next().unwrap_or(database);
        Ok(Address {
            host: if host.is_empty() { "127.0.0.1".to_owned() } else { host.to_owned() },
            port,
            user: user.to_owned(),
            database: database.to_owned(),
        })
    }
}

/// The fields of an error or a notice that are compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnostic {
    pub severity: String,
    pub code: String,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    pub position: Option<String>,
}

impl From<pg_client::Diagnostic> for Diagnostic {
    fn from(all: pg_client::Diagnostic) -> Diagnostic {
        let pg_client::Diagnostic { severity, code, message, detail, hint, position, .. } = all;
        let position = position.map(|position| position.to_string());
        Diagnostic { severity, code, message, detail, hint, position }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} {}", self.severity, self.code, self.message)?;
        for (name, value) in
            [("DETAIL", &self.detail), ("HINT", &self.hint), ("at", &self.position)]
        {
            if let Some(value) = value {
                write!(out, "  {name} {value}")?;
            }
        }
        Ok(())
    }
}

pub type Row = Vec<Option<Vec<u8>>>;

/// A server's response to one query string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    pub columns: Vec<Vec<Column>>,
    pub rows: Vec<Row>,
    pub tags: Vec<String>,
    pub notices: Vec<Diagnostic>,
    pub error: Option<Diagnostic>,
    pub copied: Vec<u8>,
    /// The transaction status of ReadyForQuery: `I`, `T` or `E`.
    pub state: u8,
}

pub struct Connection(blocking::Connection);

impl Connection {
    pub fn open(address: &Address) -> io::Result<Connection> {
        Connection::open_with_timeout(address, READ_TIMEOUT)
    }

    pub fn open_with_timeout(address: &Address, timeout: Duration) -> io::Result<Connection> {
        let stream = TcpStream::connect((address.host.as_str(), address.port))?;
        stream.set_read_timeout(Some(timeout))?;
        let login = Login { user: &address.user, database: &address.database, ..Login::default() };
        blocking::Connection::open(stream, &login, MAX_MESSAGE_BYTES).map(Connection).map_err(to_io)
    }

    /// Runs statements through the simple protocol. If one of them is COPY FROM STDIN, `copy` is
    /// its input.
    pub fn simple(&mut self, sql: &str, copy: Option<&str>) -> io::Result<Answer> {
        self.0.send(&frontend::query(sql)?)?;
        self.read_answer(copy)
    }

    /// Runs one statement without parameters through the extended protocol, with results in binary.
    pub fn binary(&mut self, sql: &str) -> io::Result<Answer> {
        let request = frontend::extended(sql, &[], &[frontend::BINARY_FORMAT])?;
        self.0.send(&[request, frontend::sync()].concat())?;
        self.read_answer(None)
    }

    /// Prepares a named statement. `types` has the OID of each parameter's type, or 0.
    pub fn prepare(&mut self, name: &str, sql: &str, types: &[u32]) -> io::Result<Answer> {
        self.0.send(&[frontend::parse(name, sql, types)?, frontend::sync()].concat())?;
        self.read_answer(None)
    }

    /// Runs a prepared statement, with parameters and results in text.
    pub fn execute(&mut self, name: &str, values: &[String]) -> io::Result<Answer> {
        let values: Vec<_> = values.iter().map(|value| Some(value.as_bytes())).collect();
        let bind = frontend::bind("", name, &[], &values, &[])?;
        self.0.send(&[bind, frontend::execute("", 0)?, frontend::sync()].concat())?;
        self.read_answer(None)
    }

    fn read_answer(&mut self, mut copy: Option<&str>) -> io::Result<Answer> {
        let mut answer = Answer::default();
        loop {
            match self.0.receive().map_err(to_io)? {
                Message::RowDescription(columns) => answer.columns.push(columns),
                Message::DataRow(row) => {
                    answer.rows.push(row.values().map(|value| value.map(<[u8]>::to_vec)).collect());
                }
                Message::CommandComplete(tag) => answer.tags.push(tag),
                Message::EmptyQuery => answer.tags.push(String::new()),
                // Quorate says once that optimistic mode has no READ COMMITTED of its own.
                Message::Notice(notice) if notice.message.ends_with("in optimistic mode") => {}
                Message::Notice(notice) => answer.notices.push(notice.into()),
                Message::Error(error) => {
                    let is_fatal = error.is_fatal();
                    // Keep the first error. A second one only reports the end of the connection.
                    answer.error.get_or_insert(error.into());
                    if is_fatal {
                        return Ok(answer);
                    }
                }
                Message::CopyIn => self.0.send(&match copy.take() {
                    Some(lines) => {
                        [frontend::copy_data(lines.as_bytes()), frontend::copy_done()].concat()
                    }
                    None => frontend::copy_fail("nothing to copy")?,
                })?,
                Message::CopyData(bytes) => answer.copied.extend(bytes),
                Message::ReadyForQuery(status) => {
                    answer.state = status as u8;
                    return Ok(answer);
                }
                Message::Oversized(_) => return Err(io::Error::other("a message is too long")),
                Message::Authentication { .. } => return Err(to_io(Error::UNEXPECTED_MESSAGE)),
                Message::BackendKeyData(_)
                | Message::ParameterStatus { .. }
                | Message::CopyOut
                | Message::Notification
                | Message::Acknowledgement
                | Message::Other(_) => {}
            }
        }
    }
}

fn to_io(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        Error::Fatal(error) => io::Error::other(Diagnostic::from(*error).to_string()),
        other => io::Error::other(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_url_parts_are_optional() {
        let address = Address::parse("postgresql://u@h:7/d?sslmode=disable").expect("well formed");
        assert_eq!((address.host.as_str(), address.port), ("h", 7));
        assert_eq!((address.user.as_str(), address.database.as_str()), ("u", "d"));
        let address = Address::parse("postgresql://127.0.0.1").expect("well formed");
        assert_eq!((address.port, address.database.as_str()), (5432, "postgres"));
        assert!(Address::parse("mysql://x").is_err());
    }
}
