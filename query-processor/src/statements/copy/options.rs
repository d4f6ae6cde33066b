//! The options of COPY.

use std::collections::{HashMap, HashSet};

use catalog::Relation;
use syntax::ast::{OptionItem, OptionValue};
use types::charset::Charset;
use types::{SqlError, SqlResult, sqlstate};

/// The FORMAT option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyFormat {
    Text,
    Csv,
    Binary,
}

/// The HEADER option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header {
    No,
    Yes,
    /// The header must match the column names.
    Match,
}

/// The columns named by a FORCE option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Columns {
    None,
    All,
    Some(Vec<String>),
}

impl Columns {
    pub fn contains(&self, name: &str) -> bool {
        match self {
            Columns::None => false,
            Columns::All => true,
            Columns::Some(names) => names.iter().any(|listed| listed == name),
        }
    }
}

/// All options with their defaults filled in.
#[derive(Clone, Debug)]
pub struct CopyOptions {
    pub format: CopyFormat,
    pub delimiter: u8,
    pub null: String,
    pub header: Header,
    pub quote: u8,
    pub escape: u8,
    pub force_quote: Columns,
    pub force_not_null: Columns,
    pub force_null: Columns,
    pub default: Option<String>,
    /// Rows with invalid data are skipped instead of failing the statement.
    pub ignore_errors: bool,
    /// Whether each row that `ON_ERROR ignore` skips is reported.
    pub verbose: bool,
    /// The ENCODING option. `None` means the client encoding.
    pub charset: Option<Charset>,
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

pub fn refused(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

fn word(item: &OptionItem) -> SqlResult<String> {
    match &item.value {
        Some(OptionValue::Word(text) | OptionValue::String(text) | OptionValue::Number(text)) => {
            Ok(text.clone())
        }
        _ => Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            format!("{} requires a parameter", item.name),
        )
        .at(item.location)),
    }
}

fn boolean(item: &OptionItem) -> SqlResult<bool> {
    match &item.value {
        None => Ok(true),
        Some(_) => match word(item)?.to_ascii_lowercase().as_str() {
            "true" | "on" | "1" => Ok(true),
            "false" | "off" | "0" => Ok(false),
            _ => Err(SqlError::new(
                sqlstate::SYNTAX_ERROR,
                format!("{} requires a Boolean value", item.name),
            )
            .at(item.location)),
        },
    }
}

fn columns(item: &OptionItem) -> SqlResult<Columns> {
    // Each name is compared with every column, so one that is repeated is kept only once.
    let mut seen = HashSet::new();
    match &item.value {
        Some(OptionValue::Star) => Ok(Columns::All),
        Some(OptionValue::List(items)) => Ok(Columns::Some(
            items
                .iter()
                .filter_map(|value| match value {
                    OptionValue::Word(text) | OptionValue::String(text) => Some(text),
                    _ => None,
                })
                .filter(|name| seen.insert(*name))
                .cloned()
                .collect(),
        )),
        Some(OptionValue::Word(text) | OptionValue::String(text)) => {
            Ok(Columns::Some(vec![text.clone()]))
        }
        _ => Err(invalid(format!(
            "argument to option \"{}\" must be a list of column names",
            item.name
        ))),
    }
}

fn single_byte(item: &OptionItem, what: &str) -> SqlResult<u8> {
    let text = word(item)?;
    match text.as_bytes() {
        [one] => Ok(*one),
        _ => Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("COPY {what} must be a single one-byte character"),
        )),
    }
}

/// Fails if an option is given twice with different values.
fn refuse_conflicts(items: &[OptionItem]) -> SqlResult<()> {
    let mut first_values = HashMap::new();
    for item in items {
        if *first_values.entry(&item.name).or_insert(&item.value) != &item.value {
            let message = "conflicting or redundant options";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(item.location));
        }
    }
    Ok(())
}

impl CopyOptions {
    pub fn read(items: &[OptionItem], is_from: bool) -> SqlResult<CopyOptions> {
        refuse_conflicts(items)?;
        let mut format = CopyFormat::Text;
        for item in items.iter().filter(|item| item.name == "format") {
            format = match word(item)?.as_str() {
                "text" => CopyFormat::Text,
                "csv" => CopyFormat::Csv,
                "binary" => CopyFormat::Binary,
                other => {
                    return Err(invalid(format!("COPY format \"{other}\" not recognized"))
                        .at(item.location));
                }
            };
        }
        let csv = format == CopyFormat::Csv;
        let mut options = CopyOptions {
            format,
            delimiter: if csv { b',' } else { b'\t' },
            null: if csv { String::new() } else { "\\N".to_owned() },
            header: Header::No,
            quote: b'"',
            escape: b'"',
            force_quote: Columns::None,
            force_not_null: Columns::None,
            force_null: Columns::None,
            default: None,
            ignore_errors: false,
            verbose: false,
            charset: None,
        };
        let mut escape = None;
        for item in items {
            match item.name.as_str() {
                "format" => {}
                "delimiter" => options.delimiter = single_byte(item, "delimiter")?,
                "null" => options.null = word(item)?,
                "default" => options.default = Some(word(item)?),
                "header" => {
                    let matches = item.value.is_some() && word(item)?.eq_ignore_ascii_case("match");
                    options.header = match matches {
                        true if is_from => Header::Match,
                        true => {
                            return Err(refused("cannot use \"match\" with HEADER in COPY TO"));
                        }
                        false if boolean(item)? => Header::Yes,
                        false => Header::No,
                    };
                }
                "quote" => options.quote = single_byte(item, "quote")?,
                "escape" => escape = Some(single_byte(item, "escape")?),
                "force_quote" => options.force_quote = columns(item)?,
                "force_not_null" => options.force_not_null = columns(item)?,
                "force_null" => options.force_null = columns(item)?,
                "on_error" => {
                    options.ignore_errors = match word(item)?.as_str() {
                        "stop" => false,
                        "ignore" => true,
                        other => {
                            return Err(invalid(format!(
                                "COPY ON_ERROR \"{other}\" not recognized"
                            )));
                        }
                    }
                }
                // FREEZE is accepted and has no effect.
                "freeze" => {
                    boolean(item)?;
                }
                "encoding" => {
                    let unknown = || {
                        invalid("argument to option \"encoding\" must be a valid encoding name")
                            .at(item.location)
                    };
                    options.charset =
                        Some(Charset::by_name(&word(item)?).ok_or_else(unknown)?.supported()?);
                }
                "log_verbosity" => options.verbose = word(item)? == "verbose",
                other => {
                    return Err(SqlError::new(
                        sqlstate::SYNTAX_ERROR,
                        format!("option \"{other}\" not recognized"),
                    )
                    .at(item.location));
                }
            }
        }
        options.escape = escape.unwrap_or(options.quote);
        options.check(items, csv)?;
        if is_from {
            options.force_quote = Columns::None;
        } else {
            (options.force_not_null, options.force_null) = (Columns::None, Columns::None);
        }
        Ok(options)
    }

    fn check(&self, items: &[OptionItem], csv: bool) -> SqlResult<()> {
        let given = |name: &str| items.iter().any(|item| item.name == name);
        if self.format == CopyFormat::Binary {
            for name in ["delimiter", "null", "header", "default"] {
                if given(name) {
                    return Err(SqlError::new(
                        sqlstate::SYNTAX_ERROR,
                        format!("cannot specify {} in BINARY mode", name.to_uppercase()),
                    ));
                }
            }
        }
        if !csv {
            for name in ["quote", "escape", "force_quote", "force_not_null", "force_null"] {
                if given(name) {
                    let shown = name.replace('_', " ");
                    return Err(SqlError::new(
                        sqlstate::FEATURE_NOT_SUPPORTED,
                        format!("COPY {shown} available only in CSV mode"),
                    ));
                }
            }
            if b"\\.abcdefghijklmnopqrstuvwxyz0123456789".contains(&self.delimiter) {
                return Err(invalid(format!(
                    "COPY delimiter cannot be \"{}\"",
                    char::from(self.delimiter)
                )));
            }
        }
        if matches!(self.delimiter, b'\n' | b'\r') {
            return Err(invalid("COPY delimiter cannot be newline or carriage return"));
        }
        if csv && self.delimiter == self.quote {
            return Err(invalid("COPY delimiter and quote must be different"));
        }
        self.check_marker("null", &self.null)?;
        match &self.default {
            Some(default) if *default == self.null => {
                Err(refused("NULL specification and DEFAULT specification cannot be the same"))
            }
            Some(default) => self.check_marker("default", default),
            None => Ok(()),
        }
    }

    /// Checks that `marker`, the string of the NULL or DEFAULT option, would be parsed as a single
    /// unquoted field.
    fn check_marker(&self, name: &str, marker: &str) -> SqlResult<()> {
        if marker.contains(['\n', '\r']) {
            return Err(invalid(format!(
                "COPY {name} representation cannot use newline or carriage return"
            )));
        }
        let character = match marker.as_bytes() {
            bytes if bytes.contains(&self.delimiter) => "COPY delimiter",
            bytes if self.format == CopyFormat::Csv && bytes.contains(&self.quote) => {
                "CSV quote character"
            }
            _ => return Ok(()),
        };
        Err(refused(format!(
            "{character} must not appear in the {} specification",
            name.to_uppercase()
        )))
    }

    /// Fails if a FORCE option names a column that does not exist.
    pub fn check_columns(&self, copied: &[String], relation: Option<&Relation>) -> SqlResult<()> {
        for columns in [&self.force_quote, &self.force_not_null, &self.force_null] {
            let Columns::Some(names) = columns else { continue };
            let Some(name) = names.iter().find(|name| !copied.contains(name)) else { continue };
            let Some(relation) = relation else {
                return Err(SqlError::new(
                    sqlstate::UNDEFINED_COLUMN,
                    format!("column \"{name}\" does not exist"),
                ));
            };
            super::copied(relation, names)?;
        }
        Ok(())
    }
}

/// Warnings about options that apply only to COPY FROM but were given to COPY TO, or the reverse.
pub fn inapplicable(items: &[OptionItem], is_from: bool) -> impl Iterator<Item = SqlError> {
    items.iter().filter_map(move |item| {
        let direction = match item.name.as_str() {
            "force_quote" if is_from => "FROM",
            "force_not_null" | "force_null" | "default" if !is_from => "TO",
            _ => return None,
        };
        let message =
            format!("option {} has no effect in COPY {direction}", item.name.to_uppercase());
        Some(crate::errors::warning(sqlstate::WARNING, &message))
    })
}
