//! RAISE: its grammar, and the error or notice that it produces.

use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::conditions;
use crate::parser::{Parse, Parser};
use crate::tree::Raise;

const OPTIONS: [&str; 9] =
    ["message", "errcode", "detail", "hint", "column", "constraint", "datatype", "schema", "table"];

impl Parser<'_> {
    pub(crate) fn raise_statement(&mut self) -> Parse<Raise> {
        let mut raise = Raise { level: "exception".to_owned(), ..Raise::default() };
        let levels = ["exception", "warning", "notice", "info", "log", "debug"];
        if let Some(level) = levels.iter().find(|level| self.accept(level)) {
            raise.level = (*level).to_owned();
        } else if self.tokens.get(self.at).is_some_and(|token| token.text == ";") {
            raise.reraise = true;
            return Ok(raise);
        }
        let next = self.tokens.get(self.at).cloned();
        match next {
            Some(token) if token.text.starts_with(['\'', 'e', 'E', '$']) && !token.name => {
                let start = self.at;
                self.at += 1;
                while self.peek(0).starts_with('\'') {
                    self.at += 1;
                }
                let strings = &self.tokens[start..self.at];
                raise.format = Some(strings.iter().map(|string| unquote(&string.text)).collect());
                if strings.len() > 1 || token.text.contains('\\') {
                    let literal = self.text(start, self.at);
                    raise.format_literal = Some(self.number_expression(&literal));
                }
                while self.accept(",") {
                    raise.arguments.push(self.expression(&[",", "using", ";"])?);
                }
                let format = raise.format.as_deref().unwrap_or_default();
                let placeholders = count_placeholders(format, token.text.starts_with(['e', 'E']));
                if placeholders > raise.arguments.len() {
                    return Err(self
                        .error("too few parameters specified for RAISE")
                        .without_position());
                }
                if placeholders < raise.arguments.len() {
                    return Err(self
                        .error("too many parameters specified for RAISE")
                        .without_position());
                }
            }
            Some(token) if token.text == "sqlstate" => {
                self.at += 1;
                raise.condition = Some(self.sqlstate_text()?);
            }
            Some(token) if token.name && token.text != "using" => {
                let name = self.name()?;
                if conditions::state_of(&name).is_none() {
                    let message = format!("unrecognized exception condition \"{name}\"");
                    return Err(self
                        .failure(sqlstate::UNDEFINED_OBJECT, message)
                        .without_position());
                }
                raise.condition = Some(name);
            }
            _ => {}
        }
        if self.accept("using") {
            loop {
                if self.names.is_some() && !OPTIONS.contains(&self.peek(0)) {
                    let option = self.peek(0);
                    return Err(self.error(format!(
                        "unrecognized RAISE statement option at or near \"{option}\""
                    )));
                }
                let option = self.name()?;
                if !self.accept("=") {
                    self.expect(":=")?;
                }
                raise.options.push((option, self.expression(&[",", ";"])?));
                if !self.accept(",") {
                    break;
                }
            }
        }
        Ok(raise)
    }
}

/// The value of a string literal, with any backslash escapes left in it.
fn unquote(written: &str) -> String {
    if let Some(rest) = written.strip_prefix('$') {
        let tag = rest.find('$').map_or(0, |at| at + 2);
        return written[tag..written.len().saturating_sub(tag).max(tag)].to_owned();
    }
    let inside = &written.trim_start_matches(['e', 'E'])[1..];
    inside.trim_suffix('\'').replace("''", "'")
}

/// Counts the placeholders in a format. With `has_escapes`, as in `E''`, a percent sign may be
/// written as an octal, hexadecimal or Unicode escape.
fn count_placeholders(format: &str, has_escapes: bool) -> usize {
    const PERCENT_ESCAPES: [&str; 5] = ["\\%", "\\045", "\\x25", "\\u0025", "\\U00000025"];
    let mut format = format.to_owned();
    if has_escapes {
        // An escaped backslash starts no escape, and `\45` is complete only before a character that
        // is not an octal digit.
        format = format.replace("\\\\", " ");
        for digit in '0'..='7' {
            format = format.replace(&format!("\\45{digit}"), " ");
        }
        for escape in PERCENT_ESCAPES.iter().chain(&["\\45"]) {
            format = format.replace(escape, "%");
        }
    }
    format.replace("%%", "").matches('%').count()
}

/// Replaces each `%` in the format with the next argument, and `%%` with `%`.
pub(crate) fn fill(format: &str, arguments: &[String]) -> String {
    let mut message = String::new();
    let mut arguments = arguments.iter();
    let mut characters = format.chars().peekable();
    while let Some(character) = characters.next() {
        limits::check();
        match character {
            '%' if characters.next_if_eq(&'%').is_some() => message.push('%'),
            '%' => message.push_str(arguments.next().map_or("", String::as_str)),
            other => message.push(other),
        }
    }
    message
}

/// Builds the error or notice of a RAISE. `options` holds the evaluated USING options.
pub(crate) fn build_report(
    raise: &Raise,
    message: Option<String>,
    options: &[(String, String)],
) -> SqlResult<SqlError> {
    let mut state = raise.condition.clone();
    let mut message = message;
    for (position, (name, value)) in options.iter().enumerate() {
        limits::check();
        let is_repeated = match name.as_str() {
            "message" => message.replace(value.clone()).is_some(),
            "errcode" => state.replace(value.clone()).is_some(),
            _ => options[..position].iter().any(|earlier| earlier.0 == *name),
        };
        if is_repeated {
            let message = format!("RAISE option already specified: {}", name.to_uppercase());
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        }
    }
    let named = state.as_deref();
    let code = match named {
        None => "P0001",
        Some(code) if conditions::is_sqlstate(code) => code,
        Some(name) => conditions::state_of(name).ok_or_else(|| {
            let message = format!("unrecognized exception condition \"{name}\"");
            SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
        })?,
    };
    let message = message.unwrap_or_else(|| named.unwrap_or(code).to_owned());
    let severity = match raise.level.as_str() {
        "warning" => Severity::Warning,
        "notice" => Severity::Notice,
        "info" => Severity::Info,
        "log" => Severity::Log,
        "debug" => Severity::Debug,
        _ => Severity::Error,
    };
    let code = match severity {
        Severity::Error => code,
        Severity::Warning if named.is_none() => "01000",
        _ if named.is_none() => "00000",
        _ => code,
    };
    let mut error = SqlError::with_sqlstate(code, message).severity(severity);
    let (mut schema, mut table) = (None, None);
    for (name, value) in options {
        error = match name.as_str() {
            "detail" => error.detail(value),
            "hint" => error.hint(value),
            "column" => error.column(value),
            "constraint" => error.constraint(value),
            "datatype" => error.data_type(value),
            "schema" => {
                schema = Some(value.clone());
                error
            }
            "table" => {
                table = Some(value.clone());
                error
            }
            _ => error,
        };
    }
    error.fields_mut().schema = schema;
    error.fields_mut().table = table;
    Ok(error)
}
