//! Sends the data of `COPY FROM STDIN`.

use std::io::Write;

use bytes::Bytes;
use pg_client::frontend;
use types::charset::Charset;

use crate::ShellError;
use crate::line_source::LineSource;
use crate::runner::Runner;

/// The approximate size of a CopyData message.
const CHUNK_BYTES: usize = 64 * 1024;

/// The lines of a COPY, up to `\.` or the end of the input.
pub(crate) struct CopyInput<'a> {
    source: &'a mut LineSource,
    is_finished: bool,
}

impl<'a> CopyInput<'a> {
    pub(crate) fn new(source: &'a mut LineSource, runner: &Runner) -> Result<Self, ShellError> {
        if runner.is_interactive {
            let explanation = "Enter data to be copied followed by a newline.\n\
                End with a backslash and a period on a line by itself, or an EOF signal.";
            writeln!(std::io::stdout(), "{explanation}")?;
        }
        Ok(CopyInput { source, is_finished: false })
    }

    /// Returns the next messages to send. The last message of the COPY is CopyDone, and calls after
    /// that return `None`.
    pub(crate) async fn next_messages(
        &mut self,
        charset: Charset,
    ) -> Result<Option<Vec<u8>>, ShellError> {
        if self.is_finished {
            return Ok(None);
        }
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        while chunk.len() < CHUNK_BYTES && !self.is_finished {
            // If the script declares no encoding, send the raw bytes and let the server decode
            // them, so that COPY's ENCODING option works.
            let line = match charset.is_identity() {
                true => self.source.next_raw_line().await?.map(Bytes::from),
                false => self.source.next_line(charset).await?.map(Bytes::from),
            };
            match line.as_deref() {
                None | Some(b"\\." | b"\\.\n" | b"\\.\r\n") => self.is_finished = true,
                Some(line) => chunk.extend_from_slice(line),
            }
        }
        let mut messages = if chunk.is_empty() { Vec::new() } else { frontend::copy_data(&chunk) };
        if self.is_finished {
            messages.extend(frontend::copy_done());
        }
        Ok(Some(messages))
    }
}
