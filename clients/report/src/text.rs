//! Escapes text and formats numbers.

use std::fmt::{self, Write};

const MAX_LABEL_CHARS: usize = 300;
const MAX_PROSE_CHARS: usize = 4_000;

/// Displays a text as the content of an element or of a double-quoted attribute. The number is the
/// maximum length in characters, beyond which the middle of the text is left out.
#[derive(Clone, Copy)]
pub(crate) struct Escaped<'a>(pub(crate) &'a str, pub(crate) usize);

pub(crate) fn label(text: &str) -> Escaped<'_> {
    Escaped(text, MAX_LABEL_CHARS)
}

pub(crate) fn prose(text: &str) -> Escaped<'_> {
    Escaped(text, MAX_PROSE_CHARS)
}

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Escaped(text, maximum) = *self;
        // The end is kept, because the last elements of a list are the evidence for an anomaly.
        let gap = maximum / 2..maximum / 2 + text.chars().count().saturating_sub(maximum);
        for (index, character) in text.chars().enumerate() {
            match character {
                _ if gap.contains(&index) && index > gap.start => Ok(()),
                _ if gap.contains(&index) => out.write_char('…'),
                '&' => out.write_str("&amp;"),
                '<' => out.write_str("&lt;"),
                '>' => out.write_str("&gt;"),
                '"' => out.write_str("&quot;"),
                _ => out.write_char(character),
            }?;
        }
        Ok(())
    }
}

/// Formats a non-negative number with about three significant digits and no trailing zeros.
pub(crate) fn number(value: f64) -> String {
    let decimals = match value {
        _ if !value.is_finite() => return "–".to_owned(),
        100.0.. => return count(value.round() as u64),
        10.0.. => 1,
        1.0.. => 2,
        _ => 3,
    };
    format!("{value:.decimals$}").trim_end_matches('0').trim_end_matches('.').to_owned()
}

pub(crate) fn count(value: u64) -> String {
    match value {
        0..1_000 => value.to_string(),
        _ => format!("{},{:03}", count(value / 1_000), value % 1_000),
    }
}

/// Says how many items of a list were left out, if any.
pub(crate) fn omitted(out: &mut String, what: &str, total: usize, shown: usize) -> fmt::Result {
    if total <= shown {
        return Ok(());
    }
    let (left_out, total) = (count((total - shown) as u64), count(total as u64));
    writeln!(out, "<p class=muted>Not shown: {left_out} of {total} {what}.</p>")
}
