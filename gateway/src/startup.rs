//! Decodes startup packets, without I/O.

use types::{SqlError, sqlstate};

use crate::config::{MAXIMUM_CANCEL_KEY_BYTES, MAXIMUM_NAME_BYTES};
use crate::error::{fatal, violation};

const CANCEL_REQUEST: u32 = 80_877_102;
const SSL_REQUEST: u32 = 80_877_103;
const GSS_REQUEST: u32 = 80_877_104;
/// The newest supported minor version of protocol 3.
pub const NEWEST_MINOR: u16 = 2;

/// A packet that a client may send before authentication.
#[derive(Debug, PartialEq, Eq)]
pub enum Packet {
    SslRequest,
    GssRequest,
    Cancel { process_id: i32, key: Vec<u8> },
    Startup(Startup),
}

/// A valid StartupMessage.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Startup {
    /// The negotiated minor version: 0 or 2.
    pub minor: u16,
    /// The client requested a version newer than [`NEWEST_MINOR`].
    pub newer: bool,
    pub user: String,
    pub database: Option<String>,
    /// The client asked for a logical replication connection.
    pub is_replication: bool,
    /// Run-time parameters, in the order in which they apply. They are not yet validated.
    pub settings: Vec<(String, String)>,
    /// The `_pq_.` protocol options that the client sent. The server supports none.
    pub unknown_options: Vec<String>,
}

/// Why a startup packet is rejected.
#[derive(Debug, PartialEq, Eq)]
pub enum StartupError {
    /// The client does not speak the PostgreSQL protocol, so it gets no reply.
    NotPostgres(&'static str),
    /// The client uses protocol 2.0 or older, which has another error format.
    TooOld(SqlError),
    Rejected(SqlError),
}

impl From<SqlError> for StartupError {
    fn from(error: SqlError) -> StartupError {
        StartupError::Rejected(error)
    }
}

fn unsupported(code: u32) -> SqlError {
    fatal(
        sqlstate::FEATURE_NOT_SUPPORTED,
        format!(
            "unsupported frontend protocol {}.{}: server supports 3.0 to 3.{NEWEST_MINOR}",
            code >> 16,
            code & 0xffff
        ),
    )
}

/// Decodes a packet's body, which is everything after the length field. `ssl_allowed` and
/// `gss_allowed` say whether the client may still request that kind of encryption. As in
/// PostgreSQL, a request that is not allowed is reported as an unsupported protocol version.
pub fn decode(body: &[u8], ssl_allowed: bool, gss_allowed: bool) -> Result<Packet, StartupError> {
    let Some((code, rest)) = body.split_first_chunk::<4>() else {
        return Err(StartupError::NotPostgres("startup packet too short"));
    };
    match u32::from_be_bytes(*code) {
        SSL_REQUEST | GSS_REQUEST if !rest.is_empty() => {
            Err(StartupError::NotPostgres("invalid length of an encryption request"))
        }
        SSL_REQUEST if ssl_allowed => Ok(Packet::SslRequest),
        GSS_REQUEST if gss_allowed => Ok(Packet::GssRequest),
        CANCEL_REQUEST => {
            let Some((process_id, key)) = rest.split_first_chunk::<4>() else {
                return Err(StartupError::NotPostgres("cancel request too short"));
            };
            if key.is_empty() || key.len() > MAXIMUM_CANCEL_KEY_BYTES {
                return Err(StartupError::NotPostgres("invalid length of a cancel key"));
            }
            Ok(Packet::Cancel { process_id: i32::from_be_bytes(*process_id), key: key.to_vec() })
        }
        code if code >> 16 == 3 => Ok(Packet::Startup(decode_startup(code, rest)?)),
        code if code >> 16 < 3 => Err(StartupError::TooOld(unsupported(code))),
        code => Err(StartupError::Rejected(unsupported(code))),
    }
}

fn decode_startup(code: u32, body: &[u8]) -> Result<Startup, SqlError> {
    let asked = u16::try_from(code & 0xffff).expect("masked");
    let mut startup = Startup {
        // 3.1 was never released; a client that asks for it gets 3.0.
        minor: if asked >= NEWEST_MINOR { NEWEST_MINOR } else { 0 },
        newer: asked > NEWEST_MINOR,
        ..Startup::default()
    };
    let mut options = None;
    let mut settings = Vec::new();
    let mut rest = body;
    loop {
        let name = c_string(&mut rest)?;
        if name.is_empty() {
            break;
        }
        let value = c_string(&mut rest)?;
        match name {
            "user" => startup.user = truncate_name(value),
            "database" => {
                startup.database = Some(truncate_name(value)).filter(|name| !name.is_empty())
            }
            "options" => options = Some(value),
            "replication" => startup.is_replication = is_logical_replication(value)?,
            _ if name.starts_with("_pq_.") => startup.unknown_options.push(name.to_owned()),
            _ => settings.push((name.to_owned(), value.to_owned())),
        }
    }
    if !rest.is_empty() {
        return Err(violation("invalid startup packet layout: expected terminator as last byte"));
    }
    if startup.user.is_empty() {
        return Err(fatal(
            sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
            "no PostgreSQL user name specified in startup packet",
        ));
    }
    startup.settings = parse_options(options.unwrap_or_default())?;
    startup.settings.extend(settings);
    Ok(startup)
}

fn c_string<'a>(rest: &mut &'a [u8]) -> Result<&'a str, SqlError> {
    let bytes: &'a [u8] = rest;
    let Some(end) = bytes.iter().position(|byte| *byte == 0) else {
        return Err(violation("invalid startup packet layout: expected terminator as last byte"));
    };
    *rest = &bytes[end + 1..];
    std::str::from_utf8(&bytes[..end]).map_err(|error| {
        let wrong = bytes[error.valid_up_to()];
        fatal(
            sqlstate::CHARACTER_NOT_IN_REPERTOIRE,
            format!("invalid byte sequence for encoding \"UTF8\": 0x{wrong:02x}"),
        )
    })
}

/// Truncates a name to `MAXIMUM_NAME_BYTES` at a character boundary, as PostgreSQL does.
fn truncate_name(name: &str) -> String {
    name[..name.floor_char_boundary(MAXIMUM_NAME_BYTES)].to_owned()
}

fn is_logical_replication(value: &str) -> Result<bool, SqlError> {
    match value.to_ascii_lowercase().as_str() {
        "false" | "off" | "no" | "0" => Ok(false),
        "database" => Ok(true),
        "true" | "on" | "yes" | "1" => {
            Err(fatal(sqlstate::FEATURE_NOT_SUPPORTED, "physical replication is not supported")
                .hint("Connect with replication=database for logical replication."))
        }
        _ => Err(fatal(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("invalid value for parameter \"replication\": \"{value}\""),
        )
        .hint("Valid values are: \"false\", 0, \"true\", 1, \"database\".")),
    }
}

/// Parses the `options` parameter: `-c name=value` and `--name=value`, separated by whitespace. A
/// backslash escapes the next character.
pub fn parse_options(options: &str) -> Result<Vec<(String, String)>, SqlError> {
    let mut words = split_words(options).into_iter();
    let mut settings = Vec::new();
    while let Some(word) = words.next() {
        let assignment = if word == "-c" {
            words.next().ok_or_else(|| invalid_argument(&word))?
        } else if let Some(long) = word.strip_prefix("--") {
            long.to_owned()
        } else if let Some(short) = word.strip_prefix("-c") {
            short.to_owned()
        } else {
            return Err(invalid_argument(&word));
        };
        let Some((name, value)) = assignment.split_once('=') else {
            let dashes = if word.starts_with("--") { "--" } else { "-c " };
            return Err(syntax(format!("{dashes}{assignment} requires a value")));
        };
        settings.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(settings)
}

fn invalid_argument(word: &str) -> SqlError {
    syntax(format!("invalid command-line argument for server process: {word}"))
}

fn syntax(message: String) -> SqlError {
    fatal(sqlstate::SYNTAX_ERROR, message)
}

fn split_words(options: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut characters = options.chars();
    while let Some(character) = characters.next() {
        match character {
            c if c.is_ascii_whitespace() => words.extend(word.take()),
            '\\' => word.get_or_insert_default().extend(characters.next()),
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
#[path = "startup_tests.rs"]
mod tests;
