//! Makes the commands that work on a node's files say so, in their help and if they get `--server`.

use clap::{Arg, Command};

const NOTE: &str =
    "This command works on files, so it runs on the machine that has them, and takes no --server.";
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
    let has = |name| command.get_arguments().any(|option| option.get_long() == Some(name));
    let needs_directory = has("data-dir") && !has("server") && !has("host");
    if command.get_name() == "start" || !(is_listed || needs_directory) {
        return command;
    }
    let help = command.get_after_help().map_or(NOTE.to_owned(), |help| format!("{help}\n\n{NOTE}"));
    let refuse = |_: &str| Err::<String, _>(NOTE);
    command.after_help(help).arg(Arg::new("server").long("server").hide(true).value_parser(refuse))
}
