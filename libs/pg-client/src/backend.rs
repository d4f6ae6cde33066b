//! Decodes the server's messages.
//!
//! `postgres-protocol`'s decoder is not used, because it rejects the long cancel keys of protocol
//! 3.2, NegotiateProtocolVersion, and names that are not UTF-8. Here text is converted lossily.

use crate::{Error, Frame};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// An authentication message. `request` is the protocol's code for the method or step; 0 is
    /// AuthenticationOk.
    Authentication {
        request: u32,
        data: Vec<u8>,
    },
    BackendKeyData(CancelKey),
    ParameterStatus {
        name: String,
        value: String,
    },
    RowDescription(Vec<Column>),
    DataRow(Row),
    /// The statement has completed. Holds its command tag.
    CommandComplete(String),
    EmptyQuery,
    CopyIn,
    CopyOut,
    CopyData(Vec<u8>),
    Notice(Diagnostic),
    Error(Diagnostic),
    Notification,
    ReadyForQuery(TransactionStatus),
    /// ParseComplete, BindComplete, CloseComplete, NoData or CopyDone.
    Acknowledgement,
    /// A message that exceeds the size limit. Holds its type byte; its body was discarded.
    Oversized(u8),
    /// Any other message. Holds its type byte.
    Other(u8),
}

impl Message {
    pub fn decode(frame: Frame) -> Result<Message, Error> {
        match frame {
            Frame::Complete { kind, body } => {
                decode_body(kind, body).ok_or(Error::Protocol("malformed message from the server"))
            }
            Frame::Oversized { kind, .. } => Ok(Message::Oversized(kind)),
        }
    }
}

fn decode_body(kind: u8, body: Vec<u8>) -> Option<Message> {
    let mut reader = Reader(&body);
    Some(match kind {
        b'R' => Message::Authentication { request: reader.u32()?, data: reader.0.to_vec() },
        b'K' => Message::BackendKeyData(CancelKey {
            process_id: reader.u32()?,
            secret: reader.0.to_vec(),
        }),
        b'S' => Message::ParameterStatus { name: reader.string()?, value: reader.string()? },
        b'T' => {
            let columns = (0..reader.u16()?).map(|_| Column::read(&mut reader));
            Message::RowDescription(columns.collect::<Option<_>>()?)
        }
        b'D' => Message::DataRow(Row::parse(body)?),
        b'C' => Message::CommandComplete(reader.string()?),
        b'I' => Message::EmptyQuery,
        b'G' => Message::CopyIn,
        b'H' => Message::CopyOut,
        b'd' => Message::CopyData(body),
        b'N' => Message::Notice(Diagnostic::parse(&body)),
        b'E' => Message::Error(Diagnostic::parse(&body)),
        b'A' => Message::Notification,
        b'Z' => Message::ReadyForQuery(match body[..] {
            [b'I'] => TransactionStatus::Idle,
            [b'T'] => TransactionStatus::InTransaction,
            [b'E'] => TransactionStatus::Failed,
            _ => return None,
        }),
        b'1' | b'2' | b'3' | b'n' | b'c' => Message::Acknowledgement,
        other => Message::Other(other),
    })
}

/// Identifies a session in a cancel request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CancelKey {
    pub process_id: u32,
    pub secret: Vec<u8>,
}

/// The session's transaction status. Each variant's value is its status byte in the ReadyForQuery
/// message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum TransactionStatus {
    #[default]
    Idle = b'I',
    InTransaction = b'T',
    Failed = b'E',
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub type_oid: u32,
    pub modifier: i32,
}

impl Column {
    fn read(reader: &mut Reader<'_>) -> Option<Column> {
        let name = reader.string()?;
        let (_table_oid, _attribute) = (reader.u32()?, reader.u16()?);
        let (type_oid, _type_size) = (reader.u32()?, reader.u16()?);
        let (modifier, _format) = (reader.u32()?.cast_signed(), reader.u16()?);
        Some(Column { name, type_oid, modifier })
    }
}

/// A validated DataRow. Values are not copied until they are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    body: Vec<u8>,
}

impl Row {
    /// Validates the body of a DataRow message. Returns `None` if the values do not fill it
    /// exactly.
    pub fn parse(body: Vec<u8>) -> Option<Row> {
        let mut reader = Reader(&body);
        for _ in 0..reader.u16()? {
            reader.value()?;
        }
        reader.0.is_empty().then_some(Row { body })
    }

    /// The row's values, with `None` for NULL.
    pub fn values(&self) -> impl Iterator<Item = Option<&[u8]>> {
        let mut reader = Reader(&self.body[2..]);
        std::iter::from_fn(move || reader.value())
    }

    /// The values of a row in text format.
    pub fn to_strings(&self) -> Vec<Option<String>> {
        self.values().map(|value| value.map(lossy)).collect()
    }

    /// The size of the values with their length fields.
    pub fn size_bytes(&self) -> usize {
        self.body.len() - 2
    }
}

/// An ErrorResponse or a NoticeResponse.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnostic {
    pub severity: String,
    /// The SQLSTATE.
    pub code: String,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    /// A character position in the client's query, from 1.
    pub position: Option<u32>,
    /// A query that the server generated or that a function ran.
    pub internal_query: Option<String>,
    /// A character position in `internal_query`, from 1.
    pub internal_position: Option<u32>,
    pub context: Option<String>,
}

impl Diagnostic {
    /// Every field of a message body, with its type byte.
    pub fn fields(body: &[u8]) -> impl Iterator<Item = (u8, String)> {
        let fields = body.split(|byte| *byte == 0).filter_map(<[u8]>::split_first);
        fields.map(|(kind, text)| (*kind, lossy(text)))
    }

    fn parse(body: &[u8]) -> Diagnostic {
        let mut parsed = Diagnostic::default();
        for (kind, text) in Diagnostic::fields(body) {
            match kind {
                b'S' => parsed.severity = text,
                b'C' => parsed.code = text,
                b'M' => parsed.message = text,
                b'D' => parsed.detail = Some(text),
                b'H' => parsed.hint = Some(text),
                b'P' => parsed.position = text.parse().ok(),
                b'q' => parsed.internal_query = Some(text),
                b'p' => parsed.internal_position = text.parse().ok(),
                b'W' => parsed.context = Some(text),
                // The protocol asks clients to ignore fields that they do not know.
                _ => {}
            }
        }
        parsed
    }

    /// Whether the server closes the connection after this error.
    pub fn is_fatal(&self) -> bool {
        matches!(self.severity.as_str(), "FATAL" | "PANIC")
    }
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The unread part of a message body. Each method returns `None` if the body ends too early.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn u16(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn string(&mut self) -> Option<String> {
        let length = self.0.iter().position(|byte| *byte == 0)?;
        Some(lossy(&self.take(length + 1)?[..length]))
    }

    /// A length-prefixed value. A negative length is NULL.
    fn value(&mut self) -> Option<Option<&'a [u8]>> {
        match usize::try_from(self.u32()?.cast_signed()) {
            Ok(length) => self.take(length).map(Some),
            Err(_) => Some(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(kind: u8, body: &[u8]) -> Option<Message> {
        decode_body(kind, body.to_vec())
    }

    #[test]
    fn data_row_distinguishes_null_from_empty() {
        let body = b"\0\x03\0\0\0\x01x\xff\xff\xff\xff\0\0\0\0";
        let row = Row::parse(body.to_vec()).expect("a valid row");
        assert_eq!(row.to_strings(), [Some("x".to_owned()), None, Some(String::new())]);
    }

    #[test]
    fn row_description_gives_name_type_and_modifier() {
        let body = b"\0\x01a\0\0\0\0\0\0\0\0\0\x04\x13\xff\xff\0\0\0\x0e\0\0";
        let column = Column { name: "a".to_owned(), type_oid: 1043, modifier: 14 };
        assert_eq!(decode(b'T', body), Some(Message::RowDescription(vec![column])));
    }

    #[test]
    fn malformed_messages_are_rejected() {
        assert_eq!(decode(b'D', b"\0\x01\0\0\0\x09x"), None);
        assert_eq!(decode(b'D', b"\0\0x"), None);
        assert_eq!(decode(b'D', b""), None);
        assert_eq!(decode(b'T', b"\0\x09short"), None);
        assert_eq!(decode(b'C', b"BEGIN"), None);
        assert_eq!(decode(b'Z', b"?"), None);
    }

    #[test]
    fn error_response_parser_ignores_unknown_fields() {
        let error = Diagnostic::parse(b"SFATAL\0C57P01\0Mbye\0P7\0zfuture\0\0");
        assert!(error.is_fatal());
        assert_eq!((&*error.code, &*error.message, error.position), ("57P01", "bye", Some(7)));
    }
}
