//! The beginning of an input line, for the context of an error.

use std::fmt;

/// PostgreSQL shows this much of a line.
const SHOWN_BYTES: usize = 100;

/// It is made for every line, so it does not allocate.
pub struct LineStart {
    bytes: [u8; SHOWN_BYTES],
    /// The length of the whole line.
    length: usize,
}

impl LineStart {
    pub fn of(line: &[u8]) -> LineStart {
        let (mut bytes, shown) = ([0; SHOWN_BYTES], line.len().min(SHOWN_BYTES));
        bytes[..shown].copy_from_slice(&line[..shown]);
        LineStart { bytes, length: line.len() }
    }
}

impl fmt::Display for LineStart {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.bytes[..self.length.min(SHOWN_BYTES)].utf8_chunks().next();
        let text = first.map_or("", |chunk| chunk.valid());
        // A zero byte would end the field of the error message.
        let text = text.split('\0').next().unwrap_or_default();
        write!(formatter, "{text}{}", if text.len() < self.length { "..." } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_copy_line_is_cut_between_characters() {
        assert_eq!(LineStart::of(b"1,a").to_string(), "1,a");
        assert_eq!(LineStart::of("€".repeat(40).as_bytes()).to_string(), "€".repeat(33) + "...");
    }
}
