//! `quorate start --help` shows the options that most users need, and `--help-all` shows the rest too.

use clap::{Arg, ArgAction, Command};

pub const HELP: &str = "help";
pub const HELP_ALL: &str = "help-all";

const COMMON: [&str; 12] = [
    "data-dir",
    "sql-addr",
    "http-addr",
    "node-addr",
    "advertise-host",
    "join",
    "init",
    "locality",
    "ca-dir",
    "insecure",
    "concurrency",
    "archive",
];

pub fn split(start: Command) -> Command {
    let is_common = |option: &Arg| option.get_long().is_some_and(|name| COMMON.contains(&name));
    let flag = |name: &'static str| Arg::new(name).long(name).help_heading(None::<&str>);
    start
        .mut_args(|option| if is_common(&option) { option } else { option.hide_short_help(true) })
        .disable_help_flag(true)
        .arg(flag(HELP).short('h').action(ArgAction::HelpShort).help("Print the common options"))
        .arg(flag(HELP_ALL).action(ArgAction::HelpLong).help("Print all options"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_shows_the_common_options_and_help_all_the_rest() {
        let shown = |flag: &str| {
            let parsed =
                crate::cli::config::command().try_get_matches_from(["quorate", "start", flag]);
            let text = parsed.expect_err("help is no command").to_string();
            let is_option = |line: &&str| line.starts_with("      --");
            let name = |line: &str| Some(line.split_whitespace().next()?[2..].to_owned());
            text.lines().filter(is_option).filter_map(name).collect::<Vec<_>>()
        };
        let (common, all) = (shown("--help"), shown("--help-all"));
        assert_eq!(common.len(), COMMON.len() + ["config", HELP_ALL].len(), "{common:?}");
        assert!(common.iter().all(|name| all.contains(name)));
        assert!(all.contains(&"lease".to_owned()) && !all.contains(&"verify-plans".to_owned()));
    }
}
