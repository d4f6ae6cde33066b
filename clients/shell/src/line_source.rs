//! Reads a script line by line. The script may have LF, CRLF or CR line ends, a byte order mark,
//! and any client encoding.
//!
//! The connection always uses UTF-8. The script's encoding comes from its byte order mark, from
//! `PGCLIENTENCODING`, or from a `SET client_encoding` or `\encoding` in the script.

use std::io;
use std::path::Path;

use bytes::{Buf, BytesMut};
use encoding_rs::{Decoder, DecoderResult, Encoding};
use tokio::io::{AsyncRead, AsyncReadExt};
use types::charset::Charset;

use crate::ShellError;
use crate::splitter::MAXIMUM_STATEMENT_BYTES;

const READ_BYTES: usize = 64 << 10;

/// The lines of a file or of standard input, each with its line end.
pub(crate) struct LineSource {
    name: String,
    reader: Box<dyn AsyncRead + Unpin + Send>,
    /// Input that was not yet checked for a byte order mark or passed through `decoder`.
    raw: BytesMut,
    buffer: BytesMut,
    /// The decoder selected by a byte order mark, if the input has one. It overrides any declared
    /// encoding.
    decoder: Option<Decoder>,
    /// The byte that ended the first line. If it is LF, a later CR does not end a line by itself.
    terminator: Option<u8>,
    line: usize,
    is_started: bool,
    is_exhausted: bool,
}

impl LineSource {
    fn new(name: String, reader: Box<dyn AsyncRead + Unpin + Send>) -> Self {
        Self {
            name,
            reader,
            raw: BytesMut::new(),
            buffer: BytesMut::new(),
            decoder: None,
            terminator: None,
            line: 0,
            is_started: false,
            is_exhausted: false,
        }
    }

    pub(crate) fn standard_input() -> Self {
        Self::new("<stdin>".to_owned(), Box::new(tokio::io::stdin()))
    }

    pub(crate) async fn file(path: &Path) -> Result<Self, ShellError> {
        let name = path.display().to_string();
        match tokio::fs::File::open(path).await {
            Ok(file) => Ok(Self::new(name, Box::new(file))),
            Err(source) => Err(ShellError::Input { name, source }),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The next line in UTF-8. Cancel-safe.
    pub(crate) async fn next_line(
        &mut self,
        charset: Charset,
    ) -> Result<Option<String>, ShellError> {
        let Some(line) = self.next_raw_line().await? else { return Ok(None) };
        let charset = if self.decoder.is_some() { Charset::UTF8 } else { charset };
        let advice = "set PGCLIENTENCODING to the encoding of the input, such as WIN1252";
        match charset.decode(&line) {
            Ok(text) => Ok(Some(text.into_owned())),
            Err(error) => Err(self.invalid(self.line, format!("{}; {advice}", error.message()))),
        }
    }

    /// Returns the next line without converting it from the declared encoding. If the line ends
    /// with a lone CR, that CR is replaced with LF.
    pub(crate) async fn next_raw_line(&mut self) -> Result<Option<BytesMut>, ShellError> {
        let mut scanned = 0;
        let length = loop {
            if let Some(length) = self.line_length(scanned) {
                break length;
            }
            if self.is_exhausted {
                break self.buffer.len();
            }
            if self.buffer.len() > MAXIMUM_STATEMENT_BYTES {
                return Err(self.invalid(self.line + 1, "the line is too long".to_owned()));
            }
            scanned = self.buffer.len().saturating_sub(1);
            self.fill().await?;
        };
        let mut line = self.buffer.split_to(length);
        if let Some(last @ b'\r') = line.last_mut() {
            *last = b'\n';
        }
        self.line += 1;
        Ok((length > 0).then_some(line))
    }

    fn line_length(&mut self, scanned: usize) -> Option<usize> {
        let ends_line =
            |byte: &u8| *byte == b'\n' || *byte == b'\r' && self.terminator != Some(b'\n');
        let mut end = scanned + self.buffer[scanned..].iter().position(ends_line)?;
        if self.buffer[end] == b'\r' && *self.buffer.get(end + 1)? == b'\n' {
            end += 1;
        }
        self.terminator.get_or_insert(self.buffer[end]);
        Some(end + 1)
    }

    async fn fill(&mut self) -> Result<(), ShellError> {
        self.raw.reserve(READ_BYTES);
        let read = self.reader.read_buf(&mut self.raw).await;
        self.is_exhausted =
            read.map_err(|source| ShellError::Input { name: self.name.clone(), source })? == 0;
        if !self.is_started {
            if self.raw.len() < 3 && !self.raw.is_ascii() && !self.is_exhausted {
                return Ok(());
            }
            self.is_started = true;
            if let Some((encoding, length)) = Encoding::for_bom(&self.raw) {
                self.raw.advance(length);
                self.decoder = Some(encoding.new_decoder_without_bom_handling());
            }
        }
        let raw = self.raw.split();
        let Some(decoder) = &mut self.decoder else {
            self.buffer.unsplit(raw);
            return Ok(());
        };
        let room = decoder.max_utf8_buffer_length_without_replacement(raw.len());
        let mut text = String::with_capacity(room.expect("the input fits in memory"));
        let (result, _) =
            decoder.decode_to_string_without_replacement(&raw, &mut text, self.is_exhausted);
        if result != DecoderResult::InputEmpty {
            let message = format!("invalid {} after a byte order mark", decoder.encoding().name());
            return Err(self.invalid(self.line + text.matches('\n').count() + 1, message));
        }
        self.buffer.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn invalid(&self, line: usize, message: String) -> ShellError {
        let source = io::Error::new(io::ErrorKind::InvalidData, message);
        ShellError::Input { name: format!("{}:{line}", self.name), source }
    }
}

pub(crate) fn charset_named(name: &str) -> Result<Charset, String> {
    if name.is_empty() || name.eq_ignore_ascii_case("auto") {
        return Ok(Charset::UTF8);
    }
    let charset =
        Charset::by_name(name).ok_or_else(|| format!("invalid encoding name \"{name}\""))?;
    charset.supported().map_err(|error| error.message().to_owned())
}

/// Whether a statement that begins with these words may change `client_encoding`.
pub(crate) fn sets_encoding(words: &[String]) -> bool {
    words.first().is_some_and(|word| word == "set" || word == "reset")
        && words.iter().any(|word| word == "client_encoding" || word == "names")
}
