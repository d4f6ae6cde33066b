//! Colours the text that is being edited.

use std::collections::HashSet;
use std::ops::Range;

use nu_ansi_term::{Color, Style};
use reedline::StyledText;
use sql_text::keywords::Category;
use sqlparser::tokenizer::Token;

use super::outline::{Expected, Outline};
use super::tokens::{Lexeme, MAXIMUM_BYTES, tokenize};
use crate::report::Colour;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    Keyword,
    Table,
    String,
    Number,
    Comment,
}

impl Class {
    /// The style for this class of token. Only the terminal's basic colours are used, so that the
    /// terminal's theme applies.
    fn style(self) -> Style {
        match self {
            Class::Keyword => Color::Blue.bold(),
            Class::Table => Color::Cyan.normal(),
            Class::String => Color::Green.normal(),
            Class::Number => Color::Magenta.normal(),
            Class::Comment => Style::new().dimmed(),
        }
    }
}

/// Highlights `text`. The pieces of the result always concatenate to `text`.
pub(super) fn styled(text: &str, colour: Colour) -> StyledText {
    let (mut styled, mut end) = (StyledText::new(), 0);
    if colour == Colour::On && text.len() <= MAXIMUM_BYTES {
        for (range, class) in classify(text) {
            styled.push((Style::new(), text[end..range.start].to_owned()));
            end = range.end;
            styled.push((class.style(), text[range].to_owned()));
        }
    }
    styled.push((Style::new(), text[end..].to_owned()));
    styled
}

/// The coloured ranges, in order and without overlaps.
fn classify(text: &str) -> Vec<(Range<usize>, Class)> {
    let command = text.trim_start();
    if command.starts_with('\\') {
        let start = text.len() - command.len();
        let length = command.find(char::is_whitespace).unwrap_or(command.len());
        return vec![(start..start + length, Class::Keyword)];
    }
    let tokens = tokenize(text);
    let outline = Outline::of(&tokens.lexemes);
    let references = outline.references.iter().chain(&outline.ctes);
    let tables: HashSet<usize> = references.flat_map(|one| one.name_tokens.clone()).collect();
    let mut classes: Vec<_> = tokens.comments.into_iter().map(|at| (at, Class::Comment)).collect();
    for (index, lexeme) in tokens.lexemes.iter().enumerate() {
        let class = match lexeme.token {
            _ if tables.contains(&index) => Class::Table,
            Token::Number(..) | Token::Placeholder(_) => Class::Number,
            _ if lexeme.is_string() => Class::String,
            _ if is_keyword(&tokens.lexemes[index..], outline.expected(index)) => Class::Keyword,
            _ => continue,
        };
        classes.push((lexeme.range.clone(), class));
    }
    classes.extend(unterminated(&text[tokens.end..]).map(|class| (tokens.end..text.len(), class)));
    classes.sort_by_key(|(range, _)| range.start);
    classes
}

/// Whether the first token acts as a keyword. Where an expression starts, an unreserved keyword
/// such as `name` is a column, unless it is part of a phrase such as `ON CONFLICT`.
fn is_keyword(lexemes: &[Lexeme], expected: Expected) -> bool {
    let Some(keyword) = lexemes[0].keyword else { return false };
    let is_phrase = matches!(
        keyword.word,
        "conflict" | "insert" | "update" | "delete" | "replace" | "partition" | "matched"
    );
    let is_qualifier = lexemes.get(1).is_some_and(|next| next.token == Token::Period);
    keyword.category != Category::Unreserved
        || !is_qualifier && (expected != Expected::Expression || is_phrase)
}

/// Classifies `rest`, the text that the tokenizer rejected. Returns `None` unless it is an
/// unterminated string or comment.
fn unterminated(rest: &str) -> Option<Class> {
    let after_prefix =
        rest.trim_start_matches(['b', 'B', 'e', 'E', 'n', 'N', 'u', 'U', 'x', 'X', '&']);
    if rest.starts_with("/*") {
        Some(Class::Comment)
    } else {
        (rest.starts_with('$') || after_prefix.starts_with('\'')).then_some(Class::String)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists the highlighted pieces of `text`, each prefixed with the first letter of its `Class`.
    fn classes(text: &str) -> String {
        let show = |(range, class): (Range<usize>, Class)| {
            format!("{}:{}", &format!("{class:?}")[..1], &text[range])
        };
        classify(text).into_iter().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn highlight_distinguishes_keywords_tables_and_literals() {
        assert_eq!(
            classes("SELECT name, 'é' /* c */\nfrom s.data d where d.key = $1 + 2"),
            "K:SELECT S:'é' C:/* c */ K:from T:s T:data T:d K:where N:$1 N:2"
        );
        assert_eq!(classes("insert into t values (1)"), "K:insert K:into T:t K:values N:1");
        assert_eq!(classes("select \"from\""), "K:select");
        assert_eq!(classes(" \\dt select"), "K:\\dt");
    }

    #[test]
    fn highlight_extends_an_open_string_or_comment_to_the_end() {
        assert_eq!(classes("select 'a from b"), "K:select S:'a from b");
        assert_eq!(classes("select E'a\\' from"), "K:select S:E'a\\' from");
        assert_eq!(classes("select /* a /* b */ from"), "K:select C:/* a /* b */ from");
        assert_eq!(classes("select \"a from"), "K:select");
    }

    #[test]
    fn highlight_preserves_the_text_of_incomplete_input() {
        let text = "with recursive \"É\"(a) as not materialized (values (1e, 0x, .5.)) select \
            U&'\\00', e'\\u1', $q$ ü $q$, $1, a.*, x._y\r\nfrom only (s.t as u(a int) join f(1) g \
            using (a)), lateral (select) q; -- 😀\n)) update t set a = b'1' /* /* */ */ from . \0";
        for (at, _) in text.char_indices() {
            for part in [&text[..at], &text[at..]] {
                assert_eq!(styled(part, Colour::On).raw_string(), part);
            }
        }
    }

    #[test]
    fn highlight_survives_deep_nesting() {
        for unit in ["(", "(select * from ", "from t a(b ", "with a(", "case "] {
            let text = format!("select * from {}", unit.repeat(2_000));
            assert_eq!(styled(&text, Colour::On).raw_string(), text);
        }
    }

    #[test]
    fn highlight_is_plain_without_colour() {
        assert_eq!(styled("select 1", Colour::Off).buffer, [(Style::new(), "select 1".to_owned())]);
    }
}
