//! Tests of configuration files. Environment variables are tested on the binary, in
//! `tests/server/tests/operations`.

use std::path::Path;
use std::time::Duration;

use super::*;
use crate::cli::{self, StartOptions};

/// Parses `quorate ARGUMENTS --config FILE`, where FILE holds `contents`. In the returned text, the
/// path of the file's directory is replaced by `DIR`.
fn run(contents: &[u8], arguments: &[&str]) -> Result<(CommandLine, String), String> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("quorate.toml");
    std::fs::write(&file, contents).expect("writable");
    let words = ["quorate"].iter().chain(arguments).chain(&["--config"]).map(OsString::from);
    let arguments: Vec<_> = words.chain([file.into()]).collect();
    let shorten = |text: String| text.replace(&*directory.path().to_string_lossy(), "DIR");
    let root = command();
    let settings = settings_from_file(&root, &arguments).map_err(|one| shorten(one.to_string()))?;
    let matches = root.clone().try_get_matches_from(with_settings(arguments, &settings));
    let matches = matches.map_err(|error| error.to_string())?;
    let (command, own) = selected(&root, &matches);
    let described = shorten(describe(command, own, &settings, |_, text| text.to_owned()));
    Ok((CommandLine::from_arg_matches(&matches).expect("derived"), described))
}

fn start(contents: &[u8], flags: &[&str]) -> StartOptions {
    match run(contents, &[&["start"], flags].concat()).expect("valid").0.command {
        cli::Command::Start(options) => *options,
        other => panic!("{other:?}"),
    }
}

#[test]
fn cli_definition_with_the_config_option_passes_clap_debug_assert() {
    command().debug_assert();
}

#[test]
fn config_file_values_apply_unless_a_flag_overrides_them() {
    let file = br#"
        data_dir = "/srv/quorate"
        sql-addr = "localhost:6000"
        join = ["db1", "db2:9"]
        tags = "a,b"
        insecure = true
        json = "off"
        cache = "1.5GiB"
        disk-reserve = 1_024
        archive-retention = "35d"
        qp-max-age = 1.5
        [locality]
        region = "eu"
        zone = 1
    "#;
    let options = start(file, &[]);
    assert_eq!(options.data_dir, Path::new("/srv/quorate"));
    assert_eq!(options.sql_addr.to_string(), "127.0.0.1:6000");
    assert_eq!((options.join.join(" "), options.tags.len()), ("db1:7432 db2:9".to_owned(), 2));
    assert_eq!((options.insecure, options.json), (true, false));
    assert_eq!((options.cache, options.disk_reserve), (3 << 29, 1024));
    assert_eq!(options.backup.archive_retention, Some(Duration::from_hours(840)));
    assert_eq!(options.qp_max_age, Duration::from_millis(1500));
    assert_eq!(options.locality.expect("set").to_string(), "region=eu,zone=1");
    let options = start(file, &["--join", "db3", "--cache=1k"]);
    assert_eq!((options.join, options.cache), (vec!["db3:7432".to_owned()], 1024));
}

#[test]
fn config_file_accepts_byte_order_marks_utf16_and_any_line_ending() {
    let text = "\u{feff}# caf\u{e9}\r\ncache = '2k'\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for contents in [text.as_bytes(), text.replace('\n', "").as_bytes(), &utf16] {
        assert_eq!(start(contents, &[]).cache, 2048);
    }
}

#[test]
fn config_file_errors_give_the_line_number_and_suggest_a_fix() {
    for (contents, expected) in [
        ("sql-adr = 'a'", "unknown key \"sql-adr\"; the nearest valid key is \"sql-addr\""),
        ("QUORATE_CACHE = 1", "the nearest valid key is \"cache\""),
        ("max_conections = 1", "the nearest valid key is \"max-connections\""),
        ("[network]", "unknown table [network]"),
        ("[localty]", "the nearest valid key is \"locality\""),
        ("cache = 1.5GiB", "sizes and durations need quotes"),
        ("cache\u{a0}= 1", "U+00A0 is not a plain space"),
        ("cache = 'big'", "invalid value for \"cache\": expected a size"),
        ("cache = [1]", "not an array"),
        ("data-dir = { a = 1 }", "not a table"),
        ("data-dir = ''", "a value is required"),
        ("insecure = 2", "expected true, false"),
        ("qp-isolation = 'vm'", "expected one of thread, process"),
        ("disk_reserve = 2", "\"disk_reserve\" is already set on line 2"),
    ] {
        let contents = format!("\u{feff}# first\r\ndisk-reserve = 1\r\n{contents}\r\n");
        let error = run(contents.as_bytes(), &["start"]).expect_err(&contents);
        assert!(error.starts_with("DIR/quorate.toml, line 3: "), "{error}");
        assert!(error.contains(expected), "{error}");
    }
    assert!(run(&vec![b' '; 2 << 20], &["start"]).expect_err("large").contains("1 MiB"));
}

/// A top-level key applies to the commands in which the option has the same meaning.
#[test]
fn top_level_config_key_applies_only_to_relevant_commands() {
    let file = b"data-dir = 'data'\ninsecure = true\nhttp-addr = '0.0.0.0'\n[sql]\nuser = 'ann'";
    let described = |arguments: &[&str]| run(file, arguments).expect("valid").1;
    let data_dir = "data-dir = \"DIR/data\"  # file, line 1";
    for arguments in [&["node", "drain", "1"][..], &["status"], &["restore", "--archive", "a"]] {
        assert!(described(arguments).contains(data_dir), "{arguments:?}");
    }
    assert!(!described(&["status"]).contains("http-addr"));
    let sql = described(&["sql"]);
    assert!(sql.contains("insecure = false") && sql.contains("user = \"ann\""), "{sql}");
    assert!(!described(&["sql", "--host", "db1"]).contains("data-dir"));
}

#[test]
fn print_config_output_is_a_valid_config_file() {
    let flags = ["start", "--join", "a,b", "--insecure", "--data-dir", "/a \"b\""];
    let printed = run(b"", &flags).expect("valid").1;
    let options = start(printed.as_bytes(), &[]);
    assert_eq!(format!("{options:?}"), format!("{:?}", start(b"", &flags[1..])));
}

#[test]
fn config_file_names_standard_error_and_lists_audit_classes() {
    let config = |file: &[u8], flags: &[&str]| start(file, flags).audit.config(1);
    let of_file = config(b"audit-log = 'stderr'\naudit = ['ddl', 'role']", &[]);
    assert_eq!(of_file.destination, audit::Destination::StandardError);
    assert_eq!(of_file.floor, config(b"", &["--audit", "ddl,role"]).floor);
    assert_ne!(config(b"audit-log = './stderr'", &[]).destination, of_file.destination);
}

#[test]
fn lease_scales_all_leases() {
    let seconds = |flags: &[&str]| {
        let all = start(b"", flags).transactions;
        [all.lock_lease(), all.ddl_lease(), all.advisory_lock_lease(), all.large_commit_lease()]
            .map(|lease| lease.as_secs())
    };
    assert_eq!(seconds(&[]), [5, 5, 10, 30]);
    assert_eq!(seconds(&["--lease=1min"]), [60, 15, 120, 360]);
    assert_eq!(seconds(&["--lease=4s", "--tiny-thresholds=1"]), [4, 4, 8, 24]);
    assert_eq!(seconds(&["--tiny-thresholds=1"]), [3, 2, 5, 3]);
}
