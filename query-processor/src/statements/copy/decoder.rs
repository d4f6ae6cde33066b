//! Converts the input of a text or CSV COPY to UTF-8, and drops a leading byte order mark.
//!
//! The input is converted before it is parsed, because in SJIS, BIG5 and GBK the second byte of a
//! character can look like a backslash.

use types::charset::Charset;
use types::{SqlError, SqlResult, sqlstate};

const UTF8_MARK: &[u8] = "\u{feff}".as_bytes();

pub struct InputDecoder {
    charset: Charset,
    /// Input that cannot be converted yet. At the start of the input, these bytes may be part of a
    /// byte order mark. Later they are an incomplete line, which may end inside a character.
    pending: Vec<u8>,
    is_started: bool,
}

fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

impl InputDecoder {
    pub fn new(charset: Charset) -> InputDecoder {
        InputDecoder { charset, pending: Vec::new(), is_started: false }
    }

    /// For rows from another server, in which a leading U+FEFF is data.
    pub fn exact() -> InputDecoder {
        InputDecoder { is_started: true, ..InputDecoder::new(Charset::UTF8) }
    }

    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// Appends the converted bytes to `output`. After an error, `output` has all lines before the
    /// invalid one.
    pub fn decode(&mut self, bytes: &[u8], last: bool, output: &mut Vec<u8>) -> SqlResult<()> {
        if self.is_started && self.charset.is_identity() {
            output.extend_from_slice(bytes);
            return Ok(());
        }
        self.pending.extend_from_slice(bytes);
        if !self.is_started {
            if self.pending.len() < UTF8_MARK.len() && !self.pending.is_ascii() && !last
                || self.pending.is_empty()
            {
                return Ok(());
            }
            self.is_started = true;
            self.read_mark()?;
        }
        if self.charset.is_identity() {
            output.extend(std::mem::take(&mut self.pending));
            return Ok(());
        }
        let incomplete = if last { Some(0) } else { bytes.iter().rev().position(is_line_end) };
        let complete = incomplete.map_or(0, |length| self.pending.len() - length);
        for line in self.pending.drain(..complete).as_slice().split_inclusive(is_line_end) {
            output.extend_from_slice(self.charset.decode(line)?.as_bytes());
        }
        Ok(())
    }

    fn read_mark(&mut self) -> SqlResult<()> {
        let (name, hint) = match self.pending[..] {
            [0xEF, 0xBB, 0xBF, ..] if self.charset.is_identity() => {
                self.pending.drain(..UTF8_MARK.len());
                return Ok(());
            }
            [0xEF, 0xBB, 0xBF, ..] => ("UTF-8", "Use the option ENCODING 'UTF8'."),
            [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]
                if self.charset.is_identity() || self.pending.contains(&0) =>
            {
                ("UTF-16", "Save the file as UTF-8.")
            }
            _ => return Ok(()),
        };
        let message = format!(
            "COPY data begins with a {name} byte order mark, but its encoding is \"{}\"",
            self.charset.name()
        );
        Err(SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message).hint(hint))
    }
}
