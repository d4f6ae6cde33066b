//! Reads the options that a blue/green deployment copies to the new (green) cluster. They come
//! either from this process's arguments, or from another process's command line, environment and
//! configuration file.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use rollout::agent::process::Launch;
use rollout::options::{self, Options, Value, flag_value, joined};

use super::file::ConfigFile;
use super::{CONFIG, START, command, option};

fn each(start: &Command, value: impl Fn(&str, &Arg) -> Value) -> Options {
    let entry = |name: &str| Some((name.to_owned(), value(name, option(start, name)?)));
    options::carried().filter_map(entry).collect()
}

/// Reads this process's options from `matches`, which already includes the values of the
/// configuration file.
pub(super) fn of_matches(start: &Command, matches: &ArgMatches) -> Options {
    each(start, |_, option| {
        let id = option.get_id().as_str();
        let is_set = matches.value_source(id).is_some_and(|one| one != ValueSource::DefaultValue);
        Value { value: matches.get_raw(id).and_then(joined), is_set }
    })
}

/// Reads another process's options from its command line, environment and configuration file. The
/// file may have changed since that process started. Unset options get this binary's defaults.
pub fn of_launch(launch: &Launch) -> Result<Options, String> {
    let root = command();
    let start = root.find_subcommand(START).expect("quorate start exists");
    let given = |name: &str, option: &Arg| {
        flag_value(&launch.arguments, name)
            .or_else(|| joined(launch.variable(option.get_env()?.to_str()?)))
    };
    let config = start.get_arguments().find(|option| option.get_id() == CONFIG);
    let mut from_file = Vec::new();
    if let Some(path) = config.and_then(|option| given(CONFIG, option)) {
        let path = launch.directory.join(path);
        // Accept only a regular file. If `--config` named a pipe, reading it again would block
        // forever.
        if !path.is_file() {
            return Err(format!("{} is not a file", path.display()));
        }
        let is_skipped = |name: &str| !options::carried().any(|one| one == name);
        let settings =
            ConfigFile::read(&path).and_then(|file| file.settings(&root, start, is_skipped));
        let settings = settings.map_err(|error| error.to_string())?;
        from_file.extend(settings.into_iter().flat_map(|setting| setting.flags));
    }
    Ok(each(start, |name, option| {
        let set = given(name, option).or_else(|| flag_value(&from_file, name));
        let is_set = set.is_some();
        Value { value: set.or_else(|| joined(option.get_default_values())), is_set }
    }))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    #[test]
    fn every_start_option_is_listed_in_the_blue_green_option_table() {
        let root = command();
        let start = root.find_subcommand(START).expect("it exists");
        let mut defined = Vec::from_iter(super::super::options(start).map(|(name, _)| name));
        let mut classified = Vec::from_iter(options::CLASSES.iter().map(|(name, _)| *name));
        defined.sort_unstable();
        classified.sort_unstable();
        assert_eq!(
            defined, classified,
            "add the option to CLASSES in tools/rollout/src/options.rs"
        );
        for name in options::carried() {
            let takes_value = option(start, name).expect(name).get_action().takes_values();
            assert!(takes_value, "--{name} is a switch, and only values are carried");
        }
    }

    #[test]
    fn blue_green_reads_node_options_from_flags_then_environment_then_config_file() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let file = "cache = \"1GiB\"\ndisk_reserve = \"1GiB\"\nconcurrency = \"locking\"\n";
        std::fs::write(folder.path().join("node.toml"), file).expect("writable");
        let arguments = "start --newer 1 --cache 3GiB --cert-hosts=a --cert-hosts b";
        let variables = [
            ("QUORATE_CONFIG", "node.toml"),
            ("QUORATE_CACHE", "2GiB"),
            ("QUORATE_DISK_RESERVE", "2GiB"),
            ("QUORATE_CONCURRENCY", ""),
        ];
        let launch = Launch {
            arguments: arguments.split(' ').map(OsString::from).collect(),
            environment: variables.map(|(name, value)| (name.into(), value.into())).to_vec(),
            directory: folder.path().to_owned(),
            log: folder.path().join("log"),
        };
        let found = of_launch(&launch).expect("valid");
        for (name, value, is_set) in [
            ("cache", Some("3GiB"), true),
            ("disk-reserve", Some("2GiB"), true),
            ("concurrency", Some("locking"), true),
            ("cert-hosts", Some("a,b"), true),
            ("max-transaction-age", Some("24h"), false),
            ("max-memory", None, false),
        ] {
            assert_eq!(found[name], Value { value: value.map(str::to_owned), is_set }, "{name}");
        }
    }
}
