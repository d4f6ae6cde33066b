//! Flags, environment variables and the `--config` file.

use std::path::Path;
use std::process::{Command, Output};

use tests::Options;
use tests::connect::{connect, rows};
use tests::server::{Server, program};

fn quorate(arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = Command::new(program());
    command.args(arguments).env_clear().envs(environment.iter().copied());
    command.output().expect("the program can be started")
}

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn write(directory: &Path, name: &str, contents: &str) -> String {
    std::fs::write(directory.join(name), contents).expect("writable");
    directory.join(name).display().to_string()
}

#[test]
fn flags_override_environment_variables_which_override_the_config_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let contents =
        "cache = '1k'\ndisk-reserve = '1k'\nquery-memory = '1k'\ninsecure = true\ntags = ['a']";
    let file = write(directory.path(), "quorate.toml", contents);
    let environment = [
        ("QUORATE_CONFIG", &*file),
        ("QUORATE_CACHE", "2k"),
        ("QUORATE_DISK_RESERVE", "2k"),
        ("QUORATE_INSECURE", "0"),
        ("QUORATE_TAGS", ""),
    ];
    let printed = stdout(quorate(&["start", "--print-config", "--cache", "3k"], &environment));
    for line in [
        "cache = \"3k\"  # flag",
        "disk-reserve = \"2k\"  # QUORATE_DISK_RESERVE",
        "query-memory = \"1k\"  # file, line 3",
        "insecure = false  # QUORATE_INSECURE",
        "tags = [\"a\"]  # file, line 5",
        "qp-min = \"1\"  # default",
    ] {
        assert!(printed.lines().any(|one| one == line), "{line}:\n{printed}");
    }
}

#[test]
fn unknown_commands_and_options_get_the_error_of_the_parser() {
    for (arguments, expected) in [
        (&["init"][..], "unrecognized subcommand"),
        (&["upgrade"], "unrecognized subcommand"),
        (&["start", "--print-config", "--lock-lease=5s"], "unexpected argument"),
    ] {
        let output = quorate(arguments, &[]);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
}

#[test]
fn commands_ignore_the_proxies_of_the_environment() {
    let server = Server::start(Options::adjudicators(1));
    let proxy = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", proxy.local_addr().expect("bound"));
    let environment = [("http_proxy", &*url), ("ALL_PROXY", &*url)];
    let finished = tests::command::run_with(&server.data_directory(), &["status"], &environment);
    assert_eq!(finished.code, Some(0), "{finished:?}");
}

#[test]
fn boolean_environment_variables_accept_only_the_usual_spellings() {
    let run = |text| quorate(&["start", "--print-config"], &[("QUORATE_INSECURE", text)]);
    for (texts, value) in [(["1", "Yes", "ON", "true\r"], true), (["0", "no", "False", ""], false)]
    {
        for text in texts {
            assert!(stdout(run(text)).contains(&format!("insecure = {value} ")), "{text:?}");
        }
    }
    assert_eq!(run("maybe").status.code(), Some(2));
}

#[test]
fn unknown_config_key_fails_before_anything_is_created() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = write(directory.path(), "quorate.toml", "data-dir = 'data'\nsql_adress = 'a'\n");
    let refused = quorate(&["start", "--config", &file], &[]);
    let expected = "line 2: unknown key \"sql_adress\"; the nearest valid key is \"sql-addr\"\n";
    assert_eq!(String::from_utf8_lossy(&refused.stderr), format!("quorate: {file}, {expected}"));
    assert_eq!(refused.status.code(), Some(2));
    assert!(!directory.path().join("data").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn config_file_with_bom_and_crlf_works_for_node_and_commands() {
    let directory = tempfile::tempdir().expect("a directory");
    write(directory.path(), "password", "\u{feff}correct horse\r\n");
    let mut server = Server::prepare(Options::secure());
    let reader = tests::server::free_address();
    let contents = format!(
        "\u{feff}data-dir = '{}'\r\nreader-addr = 'localhost:{}'\r\nadjudicators = 1\r\n\
         admin-password-file = 'password'\r\nqp-isolation = 'process'\r\n",
        server.data_directory().display(),
        reader.port()
    );
    let file = write(directory.path(), "quorate.toml", &contents);
    server.options_mut().environment.push(("QUORATE_CONFIG".into(), file.clone().into()));
    server.restart();
    assert_eq!(server.password(), "correct horse");
    assert_eq!(rows(&connect(&server).await, "select 1").await, ["1"]);
    let status = stdout(quorate(&["status", "--json", "--config", &file], &[]));
    assert!(status.contains(&format!("\"reader_addr\":\"{reader}\"")), "{status}");
    let answer =
        stdout(quorate(&["sql", "--config", &file, "--format=csv", "-c", "select 7 n"], &[]));
    assert_eq!(answer, "n\n7\n");
}

#[test]
fn completions_and_manual_pages_cover_the_options() {
    for shell in ["bash", "zsh", "fish"] {
        assert!(stdout(quorate(&["completions", shell], &[])).contains("print-config"), "{shell}");
    }
    let directory = tempfile::tempdir().expect("a directory");
    stdout(quorate(&["man", &directory.path().display().to_string()], &[]));
    let page = std::fs::read_to_string(directory.path().join("quorate-node-drain.1"));
    assert!(page.expect("one page per command").contains("QUORATE_CONFIG"));
}
