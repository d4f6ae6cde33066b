//! Makes the commands that work on a node's files say so, in their help and if they get `--server`.

use std::ffi::OsStr;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Command};

const NOTE: &str =
    "This command works on files, so it runs on the machine that has them, and takes no --server.";
const REMOTE_OPTIONS: [&str; 6] =
    ["server", "user", "password", "password-command", "login-database", "ca-file"];
/// The commands whose files are not in a `--data-dir`.
const OTHERS: [&str; 2] = ["cert", "rollout"];

/// A command works on files if `--data-dir` is its only way to name a node. So a new command needs no
/// entry here.
pub fn mark(root: Command) -> Command {
    root.mut_subcommands(|command| {
        let is_listed = OTHERS.contains(&command.get_name());
        mark_within(command, is_listed)
    })
}

fn mark_within(command: Command, is_listed: bool) -> Command {
    if command.has_subcommands() {
        return command.mut_subcommands(|inner| mark_within(inner, is_listed));
    }
    let has = |name: &str| command.get_arguments().any(|option| option.get_long() == Some(name));
    let needs_directory = has("data-dir") && !has("server") && !has("host");
    if command.get_name() == "start" || !(is_listed || needs_directory) {
        return command;
    }
    let help = command.get_after_help().map_or(NOTE.to_owned(), |help| format!("{help}\n\n{NOTE}"));
    // clap reports an unknown option before an invalid value, so the options that go with `--server`
    // must be known too.
    let refusing = REMOTE_OPTIONS.into_iter().filter(|name| !has(name)).map(|name| {
        let option = Arg::new(format!("remote-{name}")).long(name).value_name("VALUE");
        option.hide(true).value_parser(Refusal)
    });
    let refusing = Vec::from_iter(refusing);
    command.after_help(help).args(refusing)
}

/// Refuses every value without printing it, because it may be a password.
#[derive(Clone)]
struct Refusal;

impl TypedValueParser for Refusal {
    type Value = String;

    fn parse_ref(&self, _: &Command, _: Option<&Arg>, _: &OsStr) -> Result<String, clap::Error> {
        Err(clap::Error::raw(ErrorKind::ArgumentConflict, format!("{NOTE}\n")))
    }
}
