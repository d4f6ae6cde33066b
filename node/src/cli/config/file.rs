//! Reads a TOML configuration file and turns its keys into flags. Errors name the line.

use std::ffi::OsString;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, Command, ValueHint};
use toml::de::{DeTable, DeValue};

use super::{CONFIG, STANDARD_ERROR, START, option, options, parse_boolean};

const MAXIMUM_BYTES: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("could not read {}: {reason}", path.display())]
    Unreadable { path: PathBuf, reason: String },
    #[error("{}, line {line}: {problem}", path.display())]
    Invalid { path: PathBuf, line: usize, problem: Problem },
}

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("invalid TOML: {0}")]
    Syntax(String),
    #[error("unknown key {key:?}; the nearest valid key is \"{nearest}\"")]
    UnknownKey { key: String, nearest: String },
    #[error(
        "unknown table [{0}]; options of quorate start go at the top of the file, outside any table"
    )]
    UnknownTable(String),
    #[error("\"{key}\" is already set on line {first_line}")]
    Duplicate { key: String, first_line: usize },
    #[error("invalid value for \"{key}\": {reason}")]
    Value { key: String, reason: String },
}

/// One option from the file.
#[derive(Debug)]
pub struct Setting {
    pub name: String,
    pub line: usize,
    pub flags: Vec<OsString>,
}

/// A key of the configuration file that names an option of `command`, with its value and line.
struct Entry<'a> {
    command: &'a Command,
    option: &'a Arg,
    name: String,
    line: usize,
    value: &'a DeValue<'a>,
}

pub struct ConfigFile {
    path: PathBuf,
    text: String,
}

impl ConfigFile {
    pub fn read(path: &Path) -> Result<ConfigFile, Error> {
        let unreadable = |reason: String| Error::Unreadable { path: path.to_owned(), reason };
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(MAXIMUM_BYTES + 1).read_to_end(&mut bytes))
            .map_err(|error| unreadable(error.to_string()))?;
        if bytes.len() as u64 > MAXIMUM_BYTES {
            return Err(unreadable("a configuration file has at most 1 MiB".to_owned()));
        }
        let text = exit::text::decode(&bytes).map_err(|error| unreadable(error.to_string()))?;
        Ok(ConfigFile { path: path.to_owned(), text })
    }

    /// Validates all keys of the file. Returns the settings that apply to `command`, except those
    /// for which `is_overridden` returns true.
    pub fn settings(
        &self,
        root: &Command,
        command: &Command,
        is_overridden: impl Fn(&str) -> bool,
    ) -> Result<Vec<Setting>, Error> {
        let table = DeTable::parse(&self.text).map_err(|error| {
            let line = self.line_at(error.span().map_or(0, |span| span.start));
            self.invalid(line, Problem::Syntax(self.explain_syntax(&error, line)))
        })?;
        let start = root.find_subcommand(START).expect("quorate start exists");
        let mut entries = Vec::new();
        self.collect(table.get_ref(), start, Some(root), &mut entries)?;
        // A command's own table takes precedence over the top level.
        entries.sort_by_key(|entry| !std::ptr::eq(entry.command, command));
        let mut settings: Vec<Setting> = Vec::new();
        for Entry { command: owner, option: defined, name, line, value } in entries {
            let Some(option) = option(command, &name) else { continue };
            let is_shared = std::ptr::eq(owner, start)
                && option.get_env().is_some_and(|variable| defined.get_env() == Some(variable));
            let is_set = is_overridden(&name) || settings.iter().any(|one| one.name == name);
            if (std::ptr::eq(owner, command) || is_shared) && !is_set {
                let flags = self.flags(&name, option, value).map_err(|reason| {
                    self.invalid(line, Problem::Value { key: name.clone(), reason })
                })?;
                settings.push(Setting { name, line, flags });
            }
        }
        Ok(settings)
    }

    /// Appends to `entries` each key of the TOML table `table`, paired with the option of `command`
    /// that it sets. A nested table is named after a subcommand of `root`, and sets the options of
    /// that subcommand.
    fn collect<'a>(
        &self,
        table: &'a DeTable<'a>,
        command: &'a Command,
        root: Option<&'a Command>,
        entries: &mut Vec<Entry<'a>>,
    ) -> Result<(), Error> {
        let mut pairs: Vec<_> = table.iter().collect();
        pairs.sort_by_key(|(key, _)| key.span().start);
        for (key, value) in pairs {
            let (line, value) = (self.line_at(key.span().start), value.get_ref());
            let (key, name) = (key.get_ref().to_string(), key.get_ref().replace('_', "-"));
            let section = root.and_then(|root| root.find_subcommand(&name));
            let section =
                section.filter(|one| one.get_arguments().any(|one| one.get_id() == CONFIG));
            if let (Some(section), Some(table)) = (section, value.as_table()) {
                self.collect(table, section, None, entries)?;
                continue;
            }
            let Some(option) = option(command, &name) else {
                return Err(self.invalid(line, unknown(key, value, command)));
            };
            let is_same = |one: &&Entry<'_>| std::ptr::eq(one.option, option);
            if let Some(first) = entries.iter().find(is_same) {
                return Err(self.invalid(line, Problem::Duplicate { key, first_line: first.line }));
            }
            entries.push(Entry { command, option, name, line, value });
        }
        Ok(())
    }

    fn flags(
        &self,
        name: &str,
        option: &Arg,
        value: &DeValue<'_>,
    ) -> Result<Vec<OsString>, String> {
        let texts = match (value, option.get_action()) {
            (DeValue::Array(items), ArgAction::Append) => {
                items.iter().map(|item| scalar(item.get_ref())).collect::<Result<_, _>>()?
            }
            (DeValue::Array(items), _) if takes_list(option) => {
                let items = items.iter().map(|item| scalar(item.get_ref()));
                vec![items.collect::<Result<Vec<_>, String>>()?.join(",")]
            }
            (DeValue::Table(pairs), _) if takes_pairs(option) => {
                let pairs = pairs.iter().map(|(key, value)| {
                    Ok(format!("{}={}", key.get_ref(), scalar(value.get_ref())?))
                });
                vec![pairs.collect::<Result<Vec<_>, String>>()?.join(",")]
            }
            (_, ArgAction::SetTrue) => {
                let is_on = parse_boolean(&scalar(value)?)?;
                return Ok(is_on.then(|| format!("--{name}").into()).into_iter().collect());
            }
            _ => vec![scalar(value)?],
        };
        let flag = |text: String| {
            let mut flag = OsString::from(format!("--{name}="));
            let is_path =
                !text.is_empty() && (name, text.as_str()) != ("audit-log", STANDARD_ERROR);
            match option.get_value_hint() {
                ValueHint::AnyPath if is_path => flag.push(self.resolve(&text)),
                _ => flag.push(text),
            }
            validate(name, option, &flag).map(|()| flag)
        };
        texts.into_iter().map(flag).collect()
    }

    /// Resolves a path from the configuration file. A relative path is relative to the file's
    /// directory, so it does not depend on where a command is run.
    fn resolve(&self, path: &str) -> PathBuf {
        match (path.strip_prefix("~/"), std::env::home_dir()) {
            (Some(rest), Some(home)) => home.join(rest),
            _ => self.path.parent().unwrap_or(Path::new("")).join(path),
        }
    }

    fn explain_syntax(&self, error: &toml::de::Error, line: usize) -> String {
        let text = self.text.lines().nth(line - 1).unwrap_or_default();
        if let Some(pasted) = text.chars().find(|c| "\u{a0}\u{2018}\u{201c}".contains(*c)) {
            let code = u32::from(pasted);
            return format!("U+{code:04X} is not a plain space or quotation mark; retype the line");
        }
        let is_unquoted = text.split_once('=').is_some_and(|(_, value)| {
            !value.contains(['"', '\'']) && DeValue::parse(value.trim()).is_err()
        });
        let hint = "; text, sizes and durations need quotes, as in cache = \"1.5GiB\"";
        format!("{}{}", error.message(), if is_unquoted { hint } else { "" })
    }

    fn line_at(&self, offset: usize) -> usize {
        1 + self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
    }

    fn invalid(&self, line: usize, problem: Problem) -> Error {
        Error::Invalid { path: self.path.clone(), line, problem }
    }
}

fn unknown(key: String, value: &DeValue<'_>, command: &Command) -> Problem {
    const MAXIMUM_KEY_CHARS: usize = 64;
    let key: String = key.chars().take(MAXIMUM_KEY_CHARS).collect();
    let typed = key.to_lowercase().replace('_', "-");
    let typed = typed.trim_start_matches("quorate-").trim_start_matches('-');
    let similarity = |name: &str| {
        strsim::jaro_winkler(typed, name) + strsim::normalized_damerau_levenshtein(typed, name)
    };
    let names = options(command).map(|(name, _)| name);
    let nearest = names.max_by(|one, other| similarity(one).total_cmp(&similarity(other)));
    let nearest = nearest.unwrap_or_default().to_owned();
    match value.is_table() && strsim::damerau_levenshtein(typed, &nearest) > 2 {
        true => Problem::UnknownTable(key),
        false => Problem::UnknownKey { key, nearest },
    }
}

/// Whether the option's value has the form `NAME=VALUE,...`.
fn takes_pairs(option: &Arg) -> bool {
    option.get_value_names().into_iter().flatten().any(|name| name.contains('='))
}

/// Whether the option's value has the form `ITEM,...`.
fn takes_list(option: &Arg) -> bool {
    option.get_value_names().into_iter().flatten().any(|name| name.ends_with(",..."))
}

fn scalar(value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .map(|number| number.to_string())
            .map_err(|error| error.to_string()),
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Boolean(value) => Ok(value.to_string()),
        DeValue::Datetime(time) => Ok(time.to_string()),
        DeValue::Array(_) => Err("expected a single value, not an array".to_owned()),
        DeValue::Table(_) => Err("expected a single value, not a table".to_owned()),
    }
}

/// Runs the parser of `option` on `flag`, the command-line argument built from one entry of the
/// configuration file. Each argument is parsed separately, so that an error can name the entry's
/// line.
fn validate(name: &str, option: &Arg, flag: &OsString) -> Result<(), String> {
    let alone = Arg::new("value")
        .long(name.to_owned())
        .value_parser(option.get_value_parser().clone())
        .value_delimiter(option.get_value_delimiter());
    let parsed = Command::new("").no_binary_name(true).arg(alone).try_get_matches_from([flag]);
    // A DNS failure is not an error in the file, so ignore it here. It is reported when the whole
    // command line is parsed, with an exit code that lets a service manager retry.
    if parsed.as_ref().is_err_and(|error| crate::cli::address::failed_lookup(error).is_some()) {
        return Ok(());
    }
    parsed.map(drop).map_err(|error| {
        let choices = option.get_possible_values();
        let choices: Vec<_> = choices.iter().map(|choice| choice.get_name()).collect();
        match std::error::Error::source(&error) {
            Some(reason) => reason.to_string(),
            None if choices.is_empty() => "a value is required".to_owned(),
            None => format!("expected one of {}", choices.join(", ")),
        }
    })
}
