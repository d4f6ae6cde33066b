//! Decides which of a session's output is *due*: the client may have it, and must get it before the
//! session waits for anything. Drivers rely on getting nothing earlier than from PostgreSQL.
//!
//! ```text
//!   ──── due ────┼──── held ────┼──── held, and replaced by a retry ────┤
//!               due        response_start                           position
//! ```
//!
//! 1. ReadyForQuery, Flush, an error, a notification and the start of COPY FROM make all output due.
//! 2. A notice makes the output up to it due.
//! 3. Each [`BUFFER_BYTES`] after the last of these points are due when they are full.
//!
//! An automatic retry replaces the *response* of its statement or query string, so rules 2 and 3
//! must not make that due. Its notices move to its front instead, behind a leading RowDescription.
//! The retry then has to produce the same RowDescription, which is not sent again.

use bytes::BytesMut;

/// The size of PostgreSQL's output buffer.
pub const BUFFER_BYTES: u64 = 8 << 10;

/// The unsent end of the output stream, and the offset of its end.
pub struct Output<'a> {
    pub bytes: &'a mut BytesMut,
    pub position: u64,
}

impl Output<'_> {
    /// The bytes from the offset `start` on, which must not have been sent.
    fn since(&mut self, start: u64) -> &mut [u8] {
        let skipped = self.bytes.len() - (self.position - start) as usize;
        &mut self.bytes[skipped..]
    }

    fn truncate(&mut self, end: u64) {
        self.bytes.truncate(self.bytes.len() - (self.position - end) as usize);
    }
}

/// Splits whole backend messages.
fn messages(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let [_, length @ ..] = *bytes.first_chunk::<5>()?;
        let message;
        (message, bytes) = bytes.split_at_checked(1 + u32::from_be_bytes(length) as usize)?;
        Some(message)
    })
}

/// Offsets in a session's output stream. Each lies between two messages.
pub struct Replies {
    due: u64,
    /// The last point of rules 1 and 2.
    flushed: u64,
    /// The end of the last notice.
    notices_end: u64,
    /// Never below `due`.
    response_start: Option<u64>,
    /// The RowDescription at the start of the response, if it has become due.
    description: Option<Box<[u8]>>,
    /// Whether a retry has yet to produce `description` again.
    expects_description: bool,
}

impl Replies {
    /// The output before `position` is due.
    pub fn new(position: u64) -> Replies {
        Replies {
            due: position,
            flushed: position,
            notices_end: position,
            response_start: None,
            description: None,
            expects_description: false,
        }
    }

    pub fn due(&self) -> u64 {
        self.due
    }

    /// Makes the output up to `end` due.
    pub fn release(&mut self, end: u64) {
        self.due = self.due.max(end);
        self.response_start = self.response_start.filter(|start| *start >= self.due);
    }

    /// Applies rule 1.
    pub fn flush(&mut self, position: u64) {
        *self = Replies::new(position);
    }

    pub fn note_notice(&mut self, end: u64) {
        self.notices_end = end;
    }

    pub fn has_held_notices(&self) -> bool {
        self.notices_end > self.due
    }

    /// Applies rule 2.
    pub fn release_notices(&mut self, mut output: Output<'_>, may_retry: bool) {
        if !self.has_held_notices() {
            return;
        }
        let mut end = self.notices_end;
        if let Some(start) = self.response_start {
            let response = &mut output.since(start)[..(end - start) as usize];
            let mut rest = messages(response).peekable();
            let description = rest.next_if(|first| first[0] == b'T');
            let (notices, others): (Vec<_>, Vec<_>) = rest.partition(|message| message[0] == b'N');
            if may_retry || others.is_empty() {
                self.description = description.map(Box::from).or(self.description.take());
                let mut reordered = description.unwrap_or_default().to_vec();
                reordered.extend(notices.concat());
                end = start + reordered.len() as u64;
                reordered.extend(others.concat());
                response.copy_from_slice(&reordered);
                self.response_start = Some(end);
            }
        }
        (self.notices_end, self.flushed) = (end, end);
        self.release(end);
    }

    /// Applies rule 3. PostgreSQL sends a full buffer when it has one more byte.
    pub fn release_full_buffers(&mut self, mut output: Output<'_>, may_retry: bool) {
        let full = (output.position - self.flushed).saturating_sub(1) / BUFFER_BYTES * BUFFER_BYTES;
        let kept_from = self.response_start.filter(|_| may_retry).unwrap_or(u64::MAX);
        let limit = kept_from.min(self.flushed + full);
        if limit > self.due {
            let candidates = &output.since(self.due)[..(limit - self.due) as usize];
            self.release(self.due + messages(candidates).map(<[u8]>::len).sum::<usize>() as u64);
        }
    }

    /// The output from `position` on may be replaced, until [`Replies::end_response`].
    pub fn begin_response(&mut self, position: u64) {
        self.response_start = Some(position);
    }

    pub fn end_response(&mut self) {
        (self.response_start, self.description, self.expects_description) = (None, None, false);
    }

    pub fn has_response(&self) -> bool {
        self.response_start.is_some()
    }

    /// Removes the response from the output, and returns the number of CloseComplete messages in it.
    /// Returns `None` if the response has ended or a part of it is due.
    pub fn discard_response(&mut self, mut output: Output<'_>) -> Option<usize> {
        let start = self.response_start?;
        let closes = messages(output.since(start)).filter(|message| message[0] == b'3').count();
        output.truncate(start);
        self.notices_end = self.notices_end.min(self.due);
        self.expects_description = self.description.is_some();
        Some(closes)
    }

    /// Removes the RowDescription at `start` if the client has got one before the retry. Returns
    /// whether the client's description is right.
    pub fn drop_repeated_description(&mut self, mut output: Output<'_>, start: u64) -> bool {
        if !std::mem::take(&mut self.expects_description) {
            return true;
        }
        let is_same = self.description.as_deref() == Some(&*output.since(start));
        output.truncate(start);
        is_same
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    /// An output stream of which nothing is sent.
    #[derive(Default)]
    struct Stream(BytesMut);

    impl Stream {
        fn put(&mut self, replies: &mut Replies, kinds: &str, body_bytes: usize) {
            for kind in kinds.bytes() {
                self.0.put_u8(kind);
                self.0.put_u32(4 + body_bytes as u32);
                self.0.put_bytes(0, body_bytes);
                if kind == b'N' {
                    replies.note_notice(self.position());
                }
            }
        }

        fn position(&self) -> u64 {
            self.0.len() as u64
        }

        fn output(&mut self) -> Output<'_> {
            Output { position: self.position(), bytes: &mut self.0 }
        }

        /// The kinds of the due messages, a bar, and the kinds of the held ones.
        fn show(&self, replies: &Replies) -> String {
            let kinds = |bytes| messages(bytes).map(|one| char::from(one[0])).collect::<String>();
            let (due, held) = self.0.split_at(replies.due() as usize);
            format!("{}|{}", kinds(due), kinds(held))
        }
    }

    #[test]
    fn notice_overtakes_only_a_response_that_may_be_retried() {
        for (may_retry, shown, closes) in [(true, "12NN|DC3", Some(1)), (false, "12NDN|C3", None)] {
            let (mut stream, mut replies) = (Stream::default(), Replies::new(0));
            stream.put(&mut replies, "12", 0);
            replies.begin_response(stream.position());
            stream.put(&mut replies, "NDNC3", 3);
            replies.release_notices(stream.output(), may_retry);
            assert_eq!(stream.show(&replies), shown);
            assert_eq!(replies.discard_response(stream.output()), closes);
        }
    }

    #[test]
    fn retry_must_repeat_a_row_description_that_left_with_a_notice() {
        let (mut stream, mut replies) = (Stream::default(), Replies::new(0));
        replies.begin_response(0);
        stream.put(&mut replies, "TND", 3);
        replies.release_notices(stream.output(), true);
        for (body_bytes, is_same) in [(3, true), (4, false)] {
            assert_eq!(replies.discard_response(stream.output()), Some(0));
            let start = stream.position();
            stream.put(&mut replies, "T", body_bytes);
            assert_eq!(replies.drop_repeated_description(stream.output(), start), is_same);
            assert_eq!(stream.show(&replies), "TN|");
        }
    }

    #[test]
    fn whole_messages_in_full_buffers_are_due_unless_they_may_be_retried() {
        let (mut stream, mut replies) = (Stream::default(), Replies::new(0));
        stream.put(&mut replies, "DD", 4_091);
        replies.release_full_buffers(stream.output(), false);
        assert_eq!(stream.show(&replies), "|DD");
        replies.begin_response(stream.position());
        stream.put(&mut replies, "DDDC", 3_000);
        replies.release_full_buffers(stream.output(), true);
        assert_eq!(stream.show(&replies), "DD|DDDC");
        replies.release_full_buffers(stream.output(), false);
        assert_eq!(stream.show(&replies), "DDDD|DC");
        assert!(!replies.has_response());
    }
}
