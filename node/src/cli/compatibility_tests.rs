//! Checks that the released commands, flags and environment variables are still accepted.
//!
//! The golden file lists one command or argument per line, followed by its properties. A line is
//! removed only with an upgrade step in the changelog.

use clap::{Arg, CommandFactory};

use super::{CommandLine, config};

/// Released properties that have changed on purpose. The changelog has an upgrade step for each.
const CHANGED: &[&str] = &["quorate start: --cache lost default=256MiB"];

fn name(argument: &Arg) -> String {
    match argument.get_index() {
        Some(index) => format!("#{index}"),
        None => format!("--{}", argument.get_long().unwrap_or_default()),
    }
}

fn properties(argument: &Arg) -> Vec<String> {
    let kind = if argument.get_action().takes_values() { "value" } else { "switch" };
    let mut all = vec![kind.to_owned()];
    all.extend(argument.get_short().map(|short| format!("short={short}")));
    all.extend(argument.get_env().map(|variable| format!("env={}", variable.display())));
    all.extend(
        argument.get_default_values().iter().map(|value| format!("default={}", value.display())),
    );
    all.extend(
        argument.get_possible_values().iter().map(|value| format!("choice={}", value.get_name())),
    );
    // Some defaults are applied by the command's own code and are unknown to clap. Read those from
    // the `[default: ...]` in the help text.
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let stated = help.split_once("[default: ").and_then(|(_, rest)| rest.split_once(']'));
    all.extend(stated.map(|(value, _)| format!("default={value}")));
    all
}

#[test]
fn cli_definition_passes_clap_debug_assert() {
    CommandLine::command().debug_assert();
}

#[test]
fn released_command_line_is_still_accepted() {
    let released = include_str!("../../golden/command-line-6.txt");
    let mut root = config::command();
    root.build();
    let mut broken = Vec::new();
    for line in released.lines() {
        let (path, rest) = line.split_once(':').expect("COMMAND: ARGUMENT PROPERTIES");
        let command =
            path.split(' ').skip(1).try_fold(&root, |parent, name| parent.find_subcommand(name));
        let command = command.unwrap_or_else(|| panic!("`{path}` no longer exists"));
        let mut words = rest.split_whitespace();
        let Some(wanted) = words.next() else {
            for argument in command.get_arguments().filter(|one| one.is_required_set()) {
                let required = format!("{path}: {} required", name(argument));
                broken.extend((!released.contains(&required)).then_some(required));
            }
            continue;
        };
        let argument = command.get_arguments().find(|argument| name(argument) == wanted);
        let current = argument.map(properties).unwrap_or_default();
        let lost =
            words.filter(|word| *word != "required" && !current.iter().any(|one| one == word));
        broken.extend(lost.map(|word| format!("{path}: {wanted} lost {word}")));
    }
    broken.retain(|line| !CHANGED.contains(&line.as_str()));
    assert!(broken.is_empty(), "{broken:#?}");
}
