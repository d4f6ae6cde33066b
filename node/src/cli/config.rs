//! Combines flags, environment variables and the `--config` file, in that order of precedence.
//!
//! Everything is derived from clap's definitions, so a new option needs no code here. The command
//! line is parsed twice. The first parse finds the command, the file and the options that are
//! already set. The file's remaining options are then appended as flags for the second parse.
//!
//! The file's top-level keys are the options of `quorate start`. Another command also uses such a
//! key if it has an option with the same name and environment variable, such as `--data-dir`. A
//! table named after a command, such as `[endpoint]`, holds options of that command.

pub mod carried;
mod file;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, FromArgMatches};
use exit::{Code, Exit};

use self::file::{ConfigFile, Setting};
use super::{CommandLine, help};
use crate::support::redaction;

const CONFIG: &str = "config";
const PRINT_CONFIG: &str = "print-config";
/// The value of `--audit-log` that is not a path.
pub const STANDARD_ERROR: &str = "stderr";
const START: &str = "start";

/// The complete command line, as help, completions and manual pages show it.
pub fn command() -> Command {
    let print = Arg::new(PRINT_CONFIG)
        .long(PRINT_CONFIG)
        .action(ArgAction::SetTrue)
        .help_heading(None::<&str>)
        .help("Check the configuration, print it with the source of each value, and exit");
    let command = super::file_commands::mark(CommandLine::command());
    extend(command.mut_subcommands(|one| {
        if one.get_name() == START { help::split(one.arg(&print)) } else { one }
    }))
}

/// Adds `--config` to each command that has options with environment variables, and lets Boolean
/// flags accept the usual words for true and false.
fn extend(command: Command) -> Command {
    let command = command.mut_subcommands(extend).mut_args(|option| match option.get_action() {
        ArgAction::SetTrue => option.value_parser(parse_boolean),
        _ => option,
    });
    if command.has_subcommands() || command.get_arguments().all(|one| one.get_env().is_none()) {
        return command;
    }
    command.arg(
        Arg::new(CONFIG)
            .long(CONFIG)
            .env("QUORATE_CONFIG")
            .value_name("FILE")
            .value_parser(clap::value_parser!(PathBuf))
            .help_heading(None::<&str>)
            .help("TOML file of options; flags and variables override it"),
    )
}

fn parse_boolean(text: &str) -> Result<bool, &'static str> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Ok(false),
        _ => Err("expected true, false, 1, 0, yes, no, on or off"),
    }
}

/// Treats an empty environment variable as unset, because templates for service managers and
/// containers often leave unused variables empty.
fn ignore_empty_variables(command: Command) -> Command {
    command.mut_subcommands(ignore_empty_variables).mut_args(|option| {
        let value = option.get_env().and_then(std::env::var_os);
        if value.is_some_and(|value| value.is_empty()) { option.env(None) } else { option }
    })
}

/// Parses the process's arguments. Returns `None` after `--print-config`; exits after help or an
/// invalid flag.
pub fn parse() -> Result<Option<CommandLine>, Exit> {
    let command = ignore_empty_variables(command());
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let settings = settings_from_file(&command, &arguments)
        .map_err(|error| Exit::new(Code::Usage, error.to_string()))?;
    let parsed = command.clone().try_get_matches_from(with_settings(arguments, &settings));
    let matches = parsed.map_err(|error| match super::address::failed_lookup(&error) {
        Some(cause) => Exit::new(Code::NotReady, cause.to_string()),
        None => error.exit(),
    })?;
    if let Some(start) = matches.subcommand_matches(START)
        && start.get_flag(PRINT_CONFIG)
    {
        let text =
            describe(selected(&command, &matches).0, start, &settings, |_, text| text.to_owned());
        exit::output::print(format_args!("{text}"));
        return Ok(None);
    }
    let mut parsed = CommandLine::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if let super::Command::Start(options) = &mut parsed.command {
        let (start, matches) = selected(&command, &matches);
        options.carried = carried::of_matches(start, matches);
        options.redacted = describe(start, matches, &settings, without_secrets);
    }
    Ok(Some(parsed))
}

/// The innermost subcommand and its matches.
fn selected<'a>(command: &'a Command, matches: &'a ArgMatches) -> (&'a Command, &'a ArgMatches) {
    let inner = matches.subcommand();
    match inner.and_then(|(name, matches)| Some((command.find_subcommand(name)?, matches))) {
        Some((command, matches)) => selected(command, matches),
        None => (command, matches),
    }
}

/// The values from the `--config` file, for the options that neither a flag nor an environment
/// variable sets.
fn settings_from_file(root: &Command, arguments: &[OsString]) -> Result<Vec<Setting>, file::Error> {
    // This first parse only finds the command and `--config`. Errors and `--help` are left to the
    // second parse.
    let Ok(matches) = root.clone().ignore_errors(true).try_get_matches_from(arguments) else {
        return Ok(Vec::new());
    };
    let (command, matches) = selected(root, &matches);
    let Ok(Some(path)) = matches.try_get_one::<PathBuf>(CONFIG) else { return Ok(Vec::new()) };
    let is_set = |name: &str| {
        let source =
            option(command, name).and_then(|one| matches.value_source(one.get_id().as_str()));
        source.is_some_and(|source| source != ValueSource::DefaultValue)
    };
    // `--host` and `--server` take precedence over the `data-dir` key of the configuration file.
    let names_node = is_set("host") || is_set("server");
    let is_overridden = |name: &str| is_set(name) || name == "data-dir" && names_node;
    ConfigFile::read(path)?.settings(root, command, is_overridden)
}

/// The options that a file may set, with their names.
fn options(command: &Command) -> impl Iterator<Item = (&str, &Arg)> {
    let named = command.get_arguments().filter_map(|option| Some((option.get_long()?, option)));
    named.filter(|(name, _)| ![CONFIG, PRINT_CONFIG, help::HELP, help::HELP_ALL].contains(name))
}

fn option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    options(command).find(|(known, _)| *known == name).map(|(_, option)| option)
}

fn with_settings(mut arguments: Vec<OsString>, settings: &[Setting]) -> Vec<OsString> {
    let end = arguments.iter().position(|argument| argument == "--").unwrap_or(arguments.len());
    arguments.splice(end..end, settings.iter().flat_map(|setting| setting.flags.clone()));
    arguments
}

/// An option's value for a support bundle. An option that may hold a secret has `hide_env_values`.
fn without_secrets(option: &Arg, text: &str) -> String {
    match option.is_hide_env_values_set() {
        true => redaction::HIDDEN.to_owned(),
        false => redaction::without_credentials(text),
    }
}

/// Formats the effective options as a configuration file, with the source of each value in a
/// comment.
fn describe(
    command: &Command,
    matches: &ArgMatches,
    settings: &[Setting],
    show: fn(&Arg, &str) -> String,
) -> String {
    let line = |(name, option): (&str, &Arg)| {
        let id = option.get_id().as_str();
        let texts = matches
            .get_raw(id)?
            .map(|text| toml::Value::from(show(option, &text.to_string_lossy())));
        let mut texts: Vec<_> = texts.collect();
        let value = match option.get_action() {
            ArgAction::SetTrue => matches.get_flag(id).into(),
            ArgAction::Append => toml::Value::Array(texts),
            _ => texts.pop()?,
        };
        let source = match (settings.iter().find(|one| one.name == name), matches.value_source(id)?)
        {
            (Some(setting), _) => format!("file, line {}", setting.line),
            (None, ValueSource::EnvVariable) => option.get_env()?.display().to_string(),
            (None, ValueSource::CommandLine) => "flag".to_owned(),
            (None, _) => "default".to_owned(),
        };
        Some(format!("{name} = {value}  # {source}\n"))
    };
    options(command).filter_map(line).collect()
}
