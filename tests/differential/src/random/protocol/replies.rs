//! The backend messages that a client has received, in the form in which they are compared.
//!
//! Four differences are accepted here:
//!
//! - Quorate computes rows in batches. So the last rows before an error may be missing.
//! - A notice may overtake results that Quorate has not sent: the rows of its batch, and the
//!   results of a query string that may be retried.
//! - Quorate's output buffer is larger. What PostgreSQL sent only because its buffer was full need
//!   not have arrived.
//! - Consecutive ParameterStatus messages may come in any order.

use std::fmt::{self, Write};

use pg_client::Diagnostic;

/// The size of PostgreSQL's output buffer.
const POSTGRES_BUFFER_BYTES: usize = 8_192;
const HEADER_BYTES: usize = 5;
/// The longest text of a reply that is printed.
const SHOWN_CHARACTERS: usize = 160;
/// The routines of errors after which drivers prepare a statement again.
const ROUTINES: [&str; 3] =
    ["transformAssignedExpr", "RevalidateCachedQuery", "FetchPreparedStatement"];
/// The message of an error with SQLSTATE 0A000 that PostgreSQL does not have.
const REFUSAL: &str = "FETCH from the portal of a utility statement is not supported";
/// The type byte of the reply that stands for the end of the connection.
pub const CLOSED: u8 = 0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub kind: u8,
    /// The fields that are compared.
    pub text: String,
    /// For an error, the rows that its statement had sent.
    rows: Vec<Reply>,
    /// For an error or a notice, its message, which is only printed.
    message: String,
}

impl Reply {
    fn new(kind: u8, body: &[u8], own_process: u32) -> Reply {
        let mut message = String::new();
        let text = match kind {
            b'E' | b'N' => diagnostic(kind, body, &mut message),
            b'T' => columns(body).unwrap_or_else(|| body.escape_ascii().to_string()),
            b'A' => match body.strip_prefix(&own_process.to_be_bytes()) {
                Some(rest) => format!("own {}", rest.escape_ascii()),
                None => body.get(4..).unwrap_or_default().escape_ascii().to_string(),
            },
            b'C' | b'S' => body.strip_suffix(b"\0").unwrap_or(body).escape_ascii().to_string(),
            _ => body.escape_ascii().to_string(),
        };
        Reply { kind, text, rows: Vec::new(), message }
    }

    /// Whether this reply of Quorate agrees with PostgreSQL's.
    pub fn agrees_with(&self, postgres: &Reply) -> bool {
        (self.kind, &self.text) == (postgres.kind, &postgres.text)
            && postgres.rows.starts_with(&self.rows)
    }

    /// Whether this is the refusal to alter a table that an open portal reads, or the warning about
    /// a portal that was bound in a failed block.
    pub fn is_only_in_postgres(&self) -> bool {
        self.text.starts_with("C=55006") || self.text.contains("M=skipping cleanup for portal")
    }

    /// Whether a notice may overtake this reply.
    pub fn is_result(&self) -> bool {
        b"TDCHdc".contains(&self.kind)
    }

    fn brief(&self) -> String {
        match self.kind {
            b'C' | b'E' | b'Z' => format!("{} {}", self.name(), self.text),
            _ => self.name().to_owned(),
        }
    }

    pub fn name(&self) -> &'static str {
        match self.kind {
            b'1' => "ParseComplete",
            b'2' => "BindComplete",
            b'3' => "CloseComplete",
            b'A' => "Notification",
            b'C' => "CommandComplete",
            b'D' => "DataRow",
            b'E' => "Error",
            b'G' => "CopyInResponse",
            b'H' => "CopyOutResponse",
            b'I' => "EmptyQueryResponse",
            b'N' => "Notice",
            b'S' => "ParameterStatus",
            b'T' => "RowDescription",
            b'Z' => "ReadyForQuery",
            b'c' => "CopyDone",
            b'd' => "CopyData",
            b'n' => "NoData",
            b's' => "PortalSuspended",
            b't' => "ParameterDescription",
            CLOSED => "the end of the connection",
            _ => "an unknown message",
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {:.SHOWN_CHARACTERS$}", self.name(), self.text.replace("\\x00", "."))?;
        if !self.message.is_empty() {
            write!(out, " ({})", self.message)?;
        }
        if !self.rows.is_empty() {
            write!(out, " after {} rows", self.rows.len())?;
        }
        Ok(())
    }
}

/// The fields of an error or a notice that drivers act on.
fn diagnostic(kind: u8, body: &[u8], message: &mut String) -> String {
    let mut fields: Vec<String> = Vec::new();
    for (field, value) in Diagnostic::fields(body) {
        let is_compared = match field {
            b'S' | b'V' | b'C' | b'P' | b's' | b't' | b'c' | b'd' | b'n' => true,
            b'R' => ROUTINES.contains(&value.as_str()),
            // The notices of one statement differ only in their messages.
            b'M' => kind == b'N',
            _ => false,
        };
        if is_compared {
            fields.push(format!("{}={value}", char::from(field)));
        } else if field == b'M' {
            *message = value;
        }
    }
    fields.sort();
    fields.join(" ")
}

/// The columns of a RowDescription, without the OIDs of their tables.
fn columns(body: &[u8]) -> Option<String> {
    let (mut text, mut rest) = (String::new(), body.get(2..)?);
    while !rest.is_empty() {
        let (name, tail) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);
        let (fields, tail) = tail[1..].split_first_chunk::<18>()?;
        let short = |at: usize| i16::from_be_bytes([fields[at], fields[at + 1]]);
        let long = |at: usize| i32::from(short(at)) << 16 | i32::from(short(at + 2) as u16);
        let (name, origin) = (name.escape_ascii(), (long(0) != 0, short(4)));
        let (oid, size, modifier, format) = (long(6), short(10), long(12), short(16));
        write!(text, "{name}:{oid}({modifier}),{size},{origin:?},{format} ").ok()?;
        rest = tail;
    }
    Some(text)
}

/// Replies, with the notices apart.
pub struct Streams<'a> {
    pub others: Vec<&'a Reply>,
    /// Each notice, with the number of other replies before it.
    pub notices: Vec<(usize, &'a Reply)>,
}

impl<'a> Streams<'a> {
    pub fn of(replies: &'a [Reply]) -> Streams<'a> {
        let (mut others, mut notices) = (Vec::new(), Vec::new());
        for reply in replies {
            match reply.kind {
                b'N' => notices.push((others.len(), reply)),
                _ => others.push(reply),
            }
        }
        Streams { others, notices }
    }

    /// Describes a difference between these replies of Quorate and the start of PostgreSQL's.
    pub fn difference(&self, postgres: &Streams<'_>) -> Option<String> {
        let instead = |actual: &Reply, expected: Option<&&Reply>| {
            let expected = expected.map_or("nothing".to_owned(), |reply| reply.brief());
            Some(format!("{} instead of {expected}", actual.brief()))
        };
        for (index, actual) in self.others.iter().enumerate() {
            let expected = postgres.others.get(index);
            if !expected.is_some_and(|expected| actual.agrees_with(expected)) {
                return instead(actual, expected);
            }
        }
        for (index, (place, expected)) in postgres.notices.iter().enumerate() {
            let actual = self.notices.get(index);
            if actual.map_or(self.others.len(), |(place, _)| *place) > *place {
                return instead(self.others[*place], Some(expected));
            }
            let (earlier, actual) = actual?;
            let overtaken = postgres.others[*earlier..*place].iter().find(|it| !it.is_result());
            if overtaken.is_some() || !actual.agrees_with(expected) {
                return instead(actual, overtaken.or(Some(expected)));
            }
        }
        instead(self.notices.get(postgres.notices.len())?.1, None)
    }

    /// A reply among these that `other` does not have yet.
    pub fn first_beyond(&self, other: &Streams<'_>) -> Option<&'a Reply> {
        let notice = self.notices.get(other.notices.len()).map(|(_, notice)| notice);
        self.others.get(other.others.len()).or(notice).copied()
    }
}

/// Whether Quorate's first differing reply is one after which the servers cannot be compared. That is
/// [`REFUSAL`], or another error for a portal that has failed in a failed block.
pub fn is_accepted(quorate: &[Reply], postgres: &[Reply]) -> bool {
    let postgres = Streams::of(postgres);
    let differs = |last: &usize| Streams::of(&quorate[..=*last]).difference(&postgres).is_some();
    let Some(first) = (0..quorate.len()).find(differs) else { return false };
    let ready = quorate[..first].iter().rfind(|reply| reply.kind == b'Z');
    let is_failed = ready.is_some_and(|ready| ready.text == "E");
    let (actual, place) = (&quorate[first], Streams::of(&quorate[..first]).others.len());
    let cannot_run = postgres.others.get(place).is_some_and(|it| it.text.starts_with("C=55000"));
    let is_other_error =
        actual.text.starts_with("C=34000") || cannot_run && actual.text.starts_with("C=25P02");
    actual.message == REFUSAL || is_failed && is_other_error
}

#[derive(Default)]
pub struct Transcript {
    pub replies: Vec<Reply>,
    /// The process id that the server gave the session.
    pub process_id: u32,
    /// Rows and ParameterStatus messages, which join `replies` when their run has ended.
    rows: Vec<Reply>,
    parameters: Vec<Reply>,
    /// The length of the complete messages so far.
    bytes: usize,
    /// The `bytes` and the number of replies after the last message that PostgreSQL always
    /// flushes, and after each later message. A Flush may have come at any of those.
    possible_flushes: Vec<(usize, usize)>,
}

impl Transcript {
    pub fn new(process_id: u32) -> Transcript {
        Transcript { process_id, possible_flushes: vec![(0, 0)], ..Transcript::default() }
    }

    pub fn push(&mut self, kind: u8, body: &[u8]) {
        let mut reply = Reply::new(kind, body, self.process_id);
        match kind {
            b'D' | b'd' => self.rows.push(reply),
            b'S' => self.parameters.push(reply),
            _ => {
                self.parameters.sort_by(|left, right| left.text.cmp(&right.text));
                self.replies.append(&mut self.parameters);
                match kind {
                    b'N' => {}
                    b'E' => reply.rows = std::mem::take(&mut self.rows),
                    _ => self.replies.append(&mut self.rows),
                }
                self.replies.push(reply);
            }
        }
        self.bytes += HEADER_BYTES + body.len();
        if matches!(kind, b'Z' | b'E' | b'N' | b'A' | b'G' | CLOSED) {
            self.possible_flushes.clear();
        }
        self.possible_flushes.push((self.bytes, self.replies.len()));
    }

    /// If PostgreSQL's last write was that of a full buffer, the number of replies that it had
    /// flushed before. `partial_bytes` have arrived of an incomplete message.
    pub fn flushed_before_overflow(&self, partial_bytes: usize) -> Option<usize> {
        let total = self.bytes + partial_bytes;
        let is_start =
            |bytes: usize| bytes < total && (total - bytes).is_multiple_of(POSTGRES_BUFFER_BYTES);
        self.possible_flushes.iter().find(|(bytes, _)| is_start(*bytes)).map(|(_, count)| *count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One message for each letter. A digit is the value of the next row.
    fn replies(kinds: &str) -> Vec<Reply> {
        let mut transcript = Transcript::new(1);
        for kind in kinds.bytes() {
            match kind {
                b'0'..=b'9' => transcript.push(b'D', &[kind]),
                _ => transcript.push(kind, b""),
            }
        }
        transcript.replies
    }

    fn agree(postgres: &str, quorate: &str) -> bool {
        let (postgres, quorate) = (replies(postgres), replies(quorate));
        let (postgres, quorate) = (Streams::of(&postgres), Streams::of(&quorate));
        quorate.difference(&postgres).is_none() && postgres.first_beyond(&quorate).is_none()
    }

    #[test]
    fn protocol_comparison_accepts_early_notices_and_unsent_rows_before_an_error() {
        assert!(agree("N1N2C", "NN12C"));
        assert!(agree("T1CNCZ", "TN1CCZ"));
        assert!(!agree("CZNC", "NCZC"));
        assert!(agree("12E", "1E"));
        assert!(!agree("12E", "2E"));
        assert!(!agree("1E", "12E"));
        assert!(!agree("12C", "1C"));
        assert!(!agree("N1C", "1CN"));
    }

    #[test]
    fn replies_that_a_full_buffer_pushed_out_are_not_due() {
        let mut transcript = Transcript::new(1);
        transcript.push(b'Z', b"I");
        transcript.push(b'1', b"");
        assert_eq!(transcript.flushed_before_overflow(0), None);
        transcript.push(b'2', b"");
        // A Flush followed ParseComplete, and a long row then filled the buffer.
        assert_eq!(transcript.flushed_before_overflow(POSTGRES_BUFFER_BYTES - 5), Some(2));
    }
}
