//! PostgreSQL's keywords, and the quoting of identifiers and literals. The SQL engine and the
//! clients share them.

pub mod keywords;

use self::keywords::Category;

/// Quoting checks whether the statement was cancelled once per this many escaped characters.
const CHECK_INTERVAL: usize = 4_096;

/// Quotes `name` only if it needs quotes, as PostgreSQL's `quote_ident` does.
pub fn quote_identifier(name: &str) -> String {
    if needs_quotes(name) { quote_always(name) } else { name.to_owned() }
}

/// Quotes an identifier whether or not it needs quotes.
pub fn quote_always(name: &str) -> String {
    enclose("", '"', name, &['"'])
}

/// A string constant as PostgreSQL's `quote_literal` writes it. It has the same meaning under
/// either value of `standard_conforming_strings`.
pub fn quote_literal(text: &str) -> String {
    enclose(if text.contains('\\') { "E" } else { "" }, '\'', text, &['\'', '\\'])
}

/// Whether the parser would read the bare `name` as something other than this identifier.
pub fn needs_quotes(name: &str) -> bool {
    let mut bytes = name.bytes();
    let is_plain = bytes.next().is_some_and(|first| first.is_ascii_lowercase() || first == b'_')
        && bytes.all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    !is_plain || keywords::find(name).is_some_and(|word| word.category != Category::Unreserved)
}

/// Puts `text` between quotes, and doubles each of the `special` characters in it.
fn enclose(prefix: &str, quote: char, text: &str, special: &[char]) -> String {
    let mut quoted = String::with_capacity(prefix.len() + text.len() + 2);
    quoted.push_str(prefix);
    quoted.push(quote);
    let mut start = 0;
    for (count, (at, character)) in (1usize..).zip(text.match_indices(special)) {
        if count.is_multiple_of(CHECK_INTERVAL) {
            limits::check();
        }
        quoted.push_str(&text[start..at]);
        quoted.push_str(character);
        start = at;
    }
    quoted.push_str(&text[start..]);
    quoted.push(quote);
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_quoted_only_where_needed() {
        for name in ["abc_1", "_", "name"] {
            assert_eq!(quote_identifier(name), name);
        }
        for name in ["Abc", "select", "int", "left", "1a", "é", ""] {
            assert_eq!(quote_identifier(name), format!("\"{name}\""));
        }
        assert_eq!(quote_identifier("\"a\"\"b"), r#""""a""""b""#);
        assert_eq!(quote_always("name"), "\"name\"");
    }

    #[test]
    fn literal_quoting_doubles_quotes_and_backslashes() {
        assert_eq!(quote_literal("it's"), "'it''s'");
        assert_eq!(quote_literal(r"a\'"), r"E'a\\'''");
        assert_eq!(quote_literal(""), "''");
    }
}
