//! The settings that decide how the string literals of SQL text are read:
//! `standard_conforming_strings` and `backslash_quote`.
//!
//! They are applied before the text is parsed or looked up in a cache, so neither depends on them.

use std::borrow::Cow;

use syntax::legacy_strings::{find_escaped_quote, to_escape_strings};
use types::charset::Charset;
use types::{SqlError, SqlResult};

use crate::CatalogView;

const NONSTANDARD_USE_OF_ESCAPE_CHARACTER: &str = "22P06";
/// The id of SJIS. From this encoding on, a backslash can be the last byte of a character.
const FIRST_CLIENT_ONLY_ENCODING: i32 = 35;

#[derive(Clone, Copy, Debug, Default)]
pub struct StringSettings {
    /// Whether a backslash is an escape in ordinary literals too.
    has_backslash_escapes: bool,
    refuses_escaped_quotes: bool,
}

impl StringSettings {
    /// `setting` gives the value of a setting.
    pub fn read<T: AsRef<str>>(setting: impl Fn(&'static str) -> Option<T>) -> StringSettings {
        let is = |name, value: &str| setting(name).is_some_and(|own| own.as_ref() == value);
        let charset = setting("client_encoding").and_then(|name| Charset::by_name(name.as_ref()));
        let is_unsafe = charset.is_some_and(|charset| charset.id() >= FIRST_CLIENT_ONLY_ENCODING);
        StringSettings {
            has_backslash_escapes: is("standard_conforming_strings", "off"),
            refuses_escaped_quotes: is("backslash_quote", "off")
                || is_unsafe && !is("backslash_quote", "on"),
        }
    }

    /// Returns `text` with standard literals. Fails if it has a `\'` that the settings forbid.
    pub fn apply(self, text: &str) -> SqlResult<Cow<'_, str>> {
        let text = match self.has_backslash_escapes && text.contains('\\') {
            true => Cow::Owned(to_escape_strings(text)),
            false => Cow::Borrowed(text),
        };
        if self.refuses_escaped_quotes
            && let Some(location) = find_escaped_quote(&text)
        {
            let message = r"unsafe use of \' in a string literal";
            let hint =
                r"Use '' to write quotes in strings. \' is insecure in client-only encodings.";
            let error = SqlError::new(NONSTANDARD_USE_OF_ESCAPE_CHARACTER, message);
            return Err(error.hint(hint).at(location));
        }
        Ok(text)
    }
}

/// Applies the session's settings to a function's text. What is being cached depends on them only
/// if the text has a backslash.
pub fn apply<'t>(session: &dyn CatalogView, text: &'t str) -> SqlResult<Cow<'t, str>> {
    if !text.contains('\\') {
        return Ok(Cow::Borrowed(text));
    }
    StringSettings::read(|name| session.planner_setting(name)).apply(text).map_err(|mut failure| {
        failure.fields_mut().location = None;
        failure
    })
}
