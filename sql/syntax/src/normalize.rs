//! Query normalization, as in `pg_stat_statements`: statements that differ only in their constants
//! get the same text.

use std::fmt::Write;

use crate::lexer::{Scanner, Token, TokenKind, tokenize};

/// Replaces numeric and string constants with parameters. The new parameters are numbered after the
/// highest `$n` that is already in `sql`. Column positions (`ORDER BY 1`) are kept. The text is cut
/// off at a lexical error.
pub fn normalize(sql: &str) -> String {
    let tokens = tokenize(sql).tokens;
    let numbers = tokens.iter().filter(|token| token.kind == TokenKind::Parameter);
    let mut last = numbers.filter_map(|token| token.text.parse::<u32>().ok()).max().unwrap_or(0);
    let mut text = String::with_capacity(sql.len() + 8);
    // Byte offsets in `sql`: the end of the text copied so far, and the end of the last token.
    let (mut copied, mut read) = (0, 0);
    // The current parenthesis depth, and the depth of the enclosing ORDER BY or GROUP BY list, if
    // any.
    let (mut depth, mut list) = (0_u32, None);
    let mut before = "";
    for token in &tokens {
        let (start, end) = (token.start as usize, token.end as usize);
        let names_column = list == Some(depth) && matches!(before, "by" | ",");
        match token.kind {
            TokenKind::Invalid => return text + &sql[copied..read.max(copied)],
            TokenKind::Integer if names_column => {}
            TokenKind::Integer
            | TokenKind::Float
            | TokenKind::String
            | TokenKind::BitString
            | TokenKind::HexString => {
                last += 1;
                text.push_str(&sql[copied..start]);
                let _ = write!(text, "${last}");
                copied = end;
            }
            TokenKind::Keyword if token.text == "by" => list = Some(depth),
            TokenKind::Keyword if matches!(&*token.text, "limit" | "offset" | "having") => {
                list = None;
            }
            TokenKind::Symbol if token.text == "(" => depth += 1,
            TokenKind::Symbol if token.text == ")" => {
                depth = depth.saturating_sub(1);
                list = list.filter(|list| *list <= depth);
            }
            _ => {}
        }
        (before, read) = (&token.text, end);
    }
    text + &sql[copied..]
}

/// Like [`normalize`], for a text that may have a secret in the wrong quotes, or in none.
///
/// The text is cut off where a role's password or a subscription's connection string is not a
/// well-formed constant. A quoted name is replaced if it looks like a connection string, or if
/// `hides_names` is set.
pub fn redact(sql: &str, hides_names: bool) -> String {
    let tokens = tokenize(sql).tokens;
    let (mut text, mut copied) = (String::with_capacity(sql.len()), 0);
    // The keyword that introduces the secret of the current statement.
    let mut introduction = None;
    for (position, token) in tokens.iter().enumerate() {
        let (start, end) = (token.start as usize, token.end as usize);
        let follows = |distance: usize, word: Option<&str>| {
            let earlier = position.checked_sub(distance).map(|earlier| &tokens[earlier]);
            earlier.is_some_and(|one| one.kind == TokenKind::Keyword && Some(&*one.text) == word)
        };
        let is_constant =
            |token: &Token<'_>| token.kind == TokenKind::String || token.text == "null";
        // A quote inside the secret ends the constant early, and the rest follows without a space.
        let is_rest = || tokens[position - 1].end == token.start && token.text != ";";
        if token.kind == TokenKind::Invalid
            || follows(1, introduction) && !is_constant(token)
            || follows(2, introduction) && is_rest()
        {
            return normalize(&(text + &sql[copied..start.max(copied)])).trim_end().to_owned();
        }
        let is_object_type = follows(1, Some("create")) || follows(1, Some("alter"));
        match &*token.text {
            "subscription" if is_object_type => introduction = Some("connection"),
            "role" | "user" | "group" if is_object_type => introduction = Some("password"),
            ";" if token.kind == TokenKind::Symbol => introduction = None,
            _ => {}
        }
        let is_quoted = token.kind == TokenKind::Identifier && sql[start..end].contains('"');
        if is_quoted && (hides_names || token.text.contains('=') || token.text.contains("://")) {
            text.push_str(&sql[copied..start]);
            text.push_str("\"?\"");
            copied = end;
        }
    }
    normalize(&(text + &sql[copied..]))
}

/// The text with `?` for every constant but the values of `pgaudit.*` parameters, and one space for
/// white space and comments. It ends with `…` at a lexical error, or before the token that would make
/// it longer than `maximum_bytes`.
pub fn mask(sql: &str, maximum_bytes: usize) -> String {
    let mut text = String::with_capacity(sql.len().min(maximum_bytes));
    let (mut scanner, mut has_gap) = (Scanner::new(sql), false);
    let mut setting = SettingPart::Start;
    while scanner.position < sql.len() {
        let token = match scanner.next() {
            Ok(Some(token)) => token,
            Ok(None) => {
                has_gap = !text.is_empty();
                continue;
            }
            Err(_) => return text + "…",
        };
        let (written, hidden) = (
            &sql[token.start as usize..token.end as usize],
            SettingPart::Value { is_shown: false },
        );
        let shown = match token.kind {
            TokenKind::String if setting == (SettingPart::Value { is_shown: true }) => written,
            TokenKind::Integer
            | TokenKind::Float
            | TokenKind::String
            | TokenKind::BitString
            | TokenKind::HexString
            | TokenKind::Invalid => "?",
            TokenKind::Identifier | TokenKind::Keyword if setting == hidden => "?",
            TokenKind::Identifier
            | TokenKind::Keyword
            | TokenKind::Parameter
            | TokenKind::Operator
            | TokenKind::Symbol
            | TokenKind::End => written,
        };
        if text.len() + shown.len() >= maximum_bytes {
            return text + "…";
        }
        text.extend(std::mem::take(&mut has_gap).then_some(' '));
        text.push_str(shown);
        setting = setting.after(shown);
    }
    text
}

/// The parameters whose values are shown, because they say what is audited.
const AUDIT_PREFIX: &str = "pgaudit";

/// The position in a statement that assigns a parameter, whose value needs no quotes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SettingPart {
    Start,
    /// Before the kind of object that a statement creates or alters.
    Kind,
    /// In the definition of an object that can have parameters.
    Owner,
    Set,
    Name {
        is_shown: bool,
    },
    Value {
        is_shown: bool,
    },
    AfterValue {
        is_shown: bool,
    },
    OtherStatement,
}

impl SettingPart {
    fn after(self, token: &str) -> SettingPart {
        use SettingPart::{AfterValue, Kind, Name, OtherStatement, Owner, Set, Start, Value};
        const OWNERS: [&str; 7] =
            ["role", "user", "database", "system", "function", "procedure", "routine"];
        let is = |words: &[&str]| words.iter().any(|word| token.eq_ignore_ascii_case(word));
        match self {
            _ if token == ";" => Start,
            Start | Owner | AfterValue { .. } | Name { .. } if is(&["set"]) => Set,
            Start if is(&["alter", "create"]) => Kind,
            Kind if is(&["or", "replace"]) => Kind,
            Kind if is(&OWNERS) => Owner,
            Start | Kind => OtherStatement,
            Set if is(&["session", "local"]) => Set,
            Set | Name { .. } if is(&["=", "to"]) => {
                Value { is_shown: self == Name { is_shown: true } }
            }
            Set => Name { is_shown: is(&[AUDIT_PREFIX]) },
            Name { .. } if is(&["from"]) => Name { is_shown: false },
            Value { is_shown } => AfterValue { is_shown },
            AfterValue { is_shown } if token == "," => Value { is_shown },
            AfterValue { .. } => Owner,
            Owner | Name { .. } | OtherStatement => self,
        }
    }
}

/// Replaces each `$n` with the nth of `expressions`, in parentheses.
pub fn substitute(sql: &str, expressions: &[String]) -> String {
    let (mut text, mut copied) = (String::with_capacity(sql.len()), 0);
    for token in tokenize(sql).tokens.iter().filter(|token| token.kind == TokenKind::Parameter) {
        let index = token.text.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        if let Some(expression) = index.and_then(|index| expressions.get(index)) {
            let _ = write!(text, "{}({expression})", &sql[copied..token.start as usize]);
            copied = token.end as usize;
        }
    }
    text + &sql[copied..]
}
