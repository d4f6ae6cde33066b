//! The string in a [`Datum`](crate::Datum).

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;

use ecow::EcoString;

/// An immutable string. Up to 15 bytes are stored in place, and the copies of a longer string share
/// one allocation.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Text(EcoString);

impl Text {
    pub fn concat(left: &str, right: &str) -> Text {
        let mut joined = EcoString::with_capacity(left.len() + right.len());
        joined.push_str(left);
        joined.push_str(right);
        Text(joined)
    }

    /// Copies `text`, and lets `change` edit the copy.
    pub fn edited(text: &str, change: fn(&mut str)) -> Text {
        let mut copy = Text::from(text);
        change(copy.0.make_mut());
        copy
    }

    /// The size of the allocation, if there is one.
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        if self.0.is_inline() { 0 } else { 16 + self.len() }
    }
}

impl Deref for Text {
    type Target = str;

    #[cfg_attr(not(debug_assertions), inline)]
    fn deref(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for Text {
    #[inline]
    fn as_ref(&self) -> &str {
        self
    }
}

impl From<&str> for Text {
    #[cfg_attr(not(debug_assertions), inline)]
    fn from(text: &str) -> Text {
        // `EcoString::from` copies a long string one byte at a time.
        EcoString::try_inline(text).map_or_else(|| Text::concat(text, ""), Text)
    }
}

impl From<String> for Text {
    fn from(text: String) -> Text {
        Text::from(text.as_str())
    }
}

impl From<Cow<'_, str>> for Text {
    fn from(text: Cow<'_, str>) -> Text {
        Text::from(&*text)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, formatter)
    }
}

impl fmt::Display for Text {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&**self, formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_stored_in_place_up_to_15_bytes() {
        for length in 0..40 {
            let string = "é".repeat(length / 2) + &"a".repeat(length % 2);
            let text = Text::from(string.as_str());
            assert_eq!(&*text, string);
            assert_eq!(text.heap_bytes() == 0, length <= 15);
            assert_eq!(&*Text::concat(&text, "xy"), format!("{string}xy"));
            assert_eq!(
                &*Text::edited(&text, str::make_ascii_uppercase),
                string.to_ascii_uppercase()
            );
        }
    }

    #[test]
    fn copies_of_long_text_share_their_bytes() {
        let text = Text::from("x".repeat(100));
        let copy = text.clone();
        assert_eq!(text.as_ptr(), copy.as_ptr());
    }
}
