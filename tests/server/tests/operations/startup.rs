//! Startup and shutdown. A failed start prints one line, returns the documented exit code and
//! changes no data.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tests::connect::{Tls, config, connect, connect_as, rows, sqlstate};
use tests::server::{free_address, http_get, start_command};
use tests::wait::poll;
use tests::wire::{PROTOCOL_3_0, errors, frontend, shape};
use tests::{Options, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const EXIT_FAILURE: i32 = 1;
const EXIT_USAGE: i32 = 2;
const EXIT_PORT: i32 = 5;
const EXIT_DIRECTORY: i32 = 6;
const EXIT_CORRUPT: i32 = 8;
const END_LIMIT: Duration = Duration::from_secs(30);

/// Runs a `quorate start` that must fail. Returns its exit code and stderr.
fn refused(mut command: Command) -> (i32, String) {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program can be started");
    let ended = poll(END_LIMIT, || child.try_wait().expect("our own child"));
    if ended.is_none() {
        child.kill().expect("our own child");
    }
    let output = child.wait_with_output().expect("our own child");
    assert!(ended.is_some(), "it started although it must not");
    let stderr_text = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code().unwrap_or(-1), stderr_text)
}

/// `quorate start` on ephemeral ports, so that a port conflict cannot mask the expected failure.
fn start(directory: &Path) -> Command {
    let mut command = start_command(directory);
    for option in ["--sql-addr", "--http-addr", "--node-addr"] {
        command.args([option, "127.0.0.1:0"]);
    }
    command
}

fn assert_one_error_line(stderr_text: &str, words: &[&str]) {
    let lines: Vec<&str> =
        stderr_text.lines().filter(|line| line.starts_with("quorate: ")).collect();
    assert_eq!(lines.len(), 1, "one clear line: {stderr_text}");
    for word in words {
        assert!(lines[0].contains(word), "the line names {word}: {stderr_text}");
    }
}

#[test]
fn port_in_use_is_reported_before_the_directory_is_created() {
    let directory = tempfile::tempdir().expect("a directory");
    for option in ["--sql-addr", "--http-addr", "--node-addr"] {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = taken.local_addr().expect("bound").to_string();
        let data = directory.path().join("data");
        let mut command = start_command(&data);
        command.arg("--insecure");
        for other in ["--sql-addr", "--http-addr", "--node-addr"] {
            let own = if other == option { address.clone() } else { free_address().to_string() };
            command.arg(other).arg(own);
        }
        let (code, stderr_text) = refused(command);
        assert_eq!(code, EXIT_PORT, "{option}: {stderr_text}");
        assert_one_error_line(&stderr_text, &[&address]);
        assert!(!data.exists(), "{option}: no data directory was made");
    }
}

#[test]
fn locked_directory_is_rejected_and_its_node_keeps_running() {
    let server = Server::start(Options::default());
    let mut command = start(&server.data_directory());
    command.arg("--insecure");
    let (code, stderr_text) = refused(command);
    assert_eq!(code, EXIT_DIRECTORY, "{stderr_text}");
    assert_one_error_line(&stderr_text, &["in use", &server.process_id().to_string()]);
    assert_eq!(http_get(server.http_address(), "/readyz").expect("it answers").0, 200);
}

#[test]
fn startup_rejects_another_programs_data_directory_and_leaves_it_unchanged() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("PG_VERSION"), "16\n").expect("a file");
    let (code, stderr_text) = refused(start(directory.path()));
    assert_eq!(code, EXIT_DIRECTORY, "{stderr_text}");
    assert_one_error_line(&stderr_text, &["not"]);
    let names: Vec<_> = std::fs::read_dir(directory.path())
        .expect("readable")
        .map(|entry| entry.expect("readable").file_name())
        .collect();
    assert_eq!(names, ["PG_VERSION"], "nothing was added");
}

#[test]
fn uncreatable_directory_is_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("file");
    std::fs::write(&file, "x").expect("a file");
    for path in [file.clone(), file.join("below")] {
        let (code, stderr_text) = refused(start(&path));
        assert_eq!(code, EXIT_DIRECTORY, "{}: {stderr_text}", path.display());
        assert_one_error_line(&stderr_text, &["file"]);
    }
}

#[test]
fn startup_rejects_a_damaged_directory_or_an_unsupported_format() {
    let mut server = Server::start(Options::default());
    assert!(server.stop().success());
    let marker = server.data_directory().join("quorate.json");
    let good = std::fs::read_to_string(&marker).expect("a marker");
    let attempt = |text: &str| {
        std::fs::write(&marker, text).expect("written");
        let mut command = start(&server.data_directory());
        command.arg("--insecure");
        refused(command)
    };
    let mut newer: serde_json::Value = serde_json::from_str(&good).expect("JSON");
    newer["format"] = 999.into();
    let (code, stderr_text) = attempt(&newer.to_string());
    assert_eq!(code, EXIT_DIRECTORY, "{stderr_text}");
    assert_one_error_line(&stderr_text, &["newer", "999"]);
    newer["format"] = 1.into();
    let (code, stderr_text) = attempt(&newer.to_string());
    assert_eq!(code, EXIT_DIRECTORY, "{stderr_text}");
    assert_one_error_line(&stderr_text, &["format 1", "pg_dump"]);
    std::fs::remove_file(marker.with_extension("json.copy")).expect("removed");
    for damaged in ["", "{", "[]", "{\"format\": 3}", &good[..good.len() / 2]] {
        let (code, stderr_text) = attempt(damaged);
        assert_eq!(code, EXIT_CORRUPT, "{damaged:?}: {stderr_text}");
        assert_one_error_line(&stderr_text, &["damaged"]);
    }
    std::fs::write(&marker, &good).expect("written");
    server.restart();
}

/// Kills a node after 20 commits, and damages the middle of its WAL. Returns the node, the segment and
/// its intact contents; `None` if a checkpoint has stored the damaged commit, so that no start needs it.
async fn with_damaged_commit() -> Option<(Server, PathBuf, Vec<u8>)> {
    let mut server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute("create table kept (a int primary key, b text)").await.expect("a table");
    for round in 0..20 {
        let sql = format!("insert into kept values ({round}, repeat('x', 10000))");
        client.batch_execute(&sql).await.expect("a row");
    }
    server.kill();
    let mut segments = Vec::new();
    files(&server.data_directory(), &mut segments);
    segments.retain(|path| path.to_string_lossy().contains("/journal"));
    segments.sort_by_key(|path| std::fs::metadata(path).map(|m| m.len()).unwrap_or(0));
    let largest = segments.last().expect("a journal has files").clone();
    let bytes = std::fs::read(&largest).expect("readable");
    let middle = end_of_records(&bytes) / 2;
    let mut damaged = bytes.clone();
    for byte in &mut damaged[middle..middle + 8] {
        *byte ^= 0x5a;
    }
    std::fs::write(&largest, &damaged).expect("written");
    let reset = tests::command::run(&server.data_directory(), &["node", "reset-wal", "--dry-run"]);
    (reset.code == Some(0)).then_some((server, largest, bytes))
}

#[tokio::test]
async fn corrupt_wal_is_rejected_but_a_torn_tail_is_accepted() {
    let mut attempts = 0..5;
    let (mut server, largest, bytes) = loop {
        attempts.next().expect("some kill comes before a checkpoint");
        if let Some(damaged) = with_damaged_commit().await {
            break damaged;
        }
    };
    let mut command = start(&server.data_directory());
    command.arg("--insecure");
    let (code, stderr_text) = refused(command);
    assert_eq!(code, EXIT_CORRUPT, "{stderr_text}");
    assert_one_error_line(&stderr_text, &["corrupt"]);
    let mut torn = bytes.clone();
    torn.truncate(end_of_records(&bytes));
    torn.extend([0x17; 11]);
    std::fs::write(&largest, &torn).expect("written");
    server.restart();
    let client = connect(&server).await;
    assert_eq!(rows(&client, "select count(*) from kept").await, ["20"]);
}

/// The offset after the last record of a new WAL segment. A record may end in zeros.
fn end_of_records(segment: &[u8]) -> usize {
    const RECORD_HEADER_BYTES: usize = 40;
    let mut end = 4096;
    while let Some(header) = segment.get(end..end + RECORD_HEADER_BYTES)
        && header.iter().any(|byte| *byte != 0)
    {
        let length = u32::from_le_bytes(header[4..8].try_into().expect("four bytes"));
        end += RECORD_HEADER_BYTES + (length as usize).next_multiple_of(8);
    }
    end
}

fn files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("readable") {
        let path = entry.expect("readable").path();
        match path.is_dir() {
            true => files(&path, found),
            false => found.push(path),
        }
    }
}

#[test]
fn invalid_options_are_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let attempt = |arguments: &[&str]| {
        let mut command = start_command(&data);
        command.args(["--http-addr", &free_address().to_string()]);
        command.args(["--node-addr", &free_address().to_string()]).args(arguments);
        refused(command)
    };
    let (code, stderr_text) = attempt(&["--insecure", "--sql-addr", "0.0.0.0:0"]);
    assert!(code == EXIT_USAGE || code == EXIT_FAILURE, "{code}: {stderr_text}");
    assert!(
        stderr_text.contains("loopback") && stderr_text.contains("--insecure"),
        "{stderr_text}"
    );
    assert!(!data.exists(), "no data directory was made");
    for arguments in [
        &["--sql-addr", "nonsense"][..],
        &["--adjudicators", "0"],
        &["--qp-max-age", "soon"],
        &["--query-memory", "much"],
        &["--no-such-option"],
    ] {
        assert_eq!(attempt(arguments).0, EXIT_USAGE, "{arguments:?}");
    }
}

#[test]
fn restart_cannot_change_shard_count_or_security_mode() {
    let mut server = Server::start(Options::adjudicators(2));
    assert!(server.stop().success());
    let mut command = start(&server.data_directory());
    command.args(["--insecure", "--adjudicators", "3"]);
    let (code, stderr_text) = refused(command);
    assert_eq!(code, EXIT_DIRECTORY, "{stderr_text}");
    let (code, stderr_text) = refused(start(&server.data_directory()));
    assert_eq!(code, EXIT_DIRECTORY, "made insecure, started secure: {stderr_text}");
    server.restart();
}

#[tokio::test]
async fn missing_node_key_does_not_replace_the_certificate_authority() {
    let mut server = Server::start(Options::secure());
    let authority = server.authority_file();
    let trusted = std::fs::read(&authority).expect("readable");
    let remove = |name| std::fs::remove_file(authority.with_file_name(name)).expect("removed");
    server.kill();
    remove("node.key");
    server.restart();
    assert_eq!(rows(&connect(&server).await, "select 1").await, ["1"]);
    server.kill();
    ["node.key", "ca.key"].into_iter().for_each(remove);
    let (code, stderr_text) = refused(start(&server.data_directory()));
    assert_eq!(code, EXIT_DIRECTORY, "{stderr_text}");
    assert_one_error_line(&stderr_text, &["node.key is missing"]);
    assert_eq!(std::fs::read(&authority).expect("readable"), trusted);
}

#[tokio::test]
async fn secure_node_requires_tls_and_a_password() {
    use std::os::unix::fs::PermissionsExt;
    let server = Server::start(Options::secure());
    let path = server.data_directory().join("admin-password");
    let mode = std::fs::metadata(&path).expect("a password").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "only the owner reads the password");
    assert!(!server.log().contains(&server.password()), "the log has no password");
    let client = connect(&server).await;
    assert_eq!(rows(&client, "select current_user").await, ["admin"]);
    let mut wrong = config(&server);
    wrong.password("not the password");
    let error = connect_as(&server, &wrong).await.expect_err("refused");
    assert_eq!(sqlstate(&error), "28P01");
    let mut unknown = config(&server);
    unknown.user("nobody_of_this_name");
    let error = connect_as(&server, &unknown).await.expect_err("refused");
    assert_eq!(sqlstate(&error), "28P01", "an unknown role looks like a wrong password");
    let mut elsewhere = config(&server);
    elsewhere.dbname("no_such_database");
    let error = connect_as(&server, &elsewhere).await.expect_err("refused");
    assert_eq!(sqlstate(&error), "3D000");
    let plain = config(&server).connect(tokio_postgres::NoTls).await;
    assert!(plain.is_err(), "no session without TLS");
}

#[tokio::test]
async fn direct_tls_works_without_an_ssl_request() {
    let server = Server::start(Options::secure());
    let tls = Tls::trusting(&server).with_application_protocol();
    let mut stream = tls.connect_directly(&server).await.expect("a handshake");
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"postgresql"[..]));
    let hello = frontend::start_up(PROTOCOL_3_0, &[("user", "admin"), ("database", "postgres")]);
    stream.write_all(&hello).await.expect("taken");
    let mut head = [0; 9];
    stream.read_exact(&mut head).await.expect("an answer");
    assert_eq!((head[0], head[8]), (b'R', 10), "SASL is asked for");
}

#[tokio::test]
async fn insecure_node_rejects_unknown_roles_and_databases() {
    let server = Server::start(Options::default());
    let mut unknown = config(&server);
    unknown.user("nobody_of_this_name");
    let error = connect_as(&server, &unknown).await.expect_err("refused");
    assert_eq!(sqlstate(&error), "28000");
    let mut elsewhere = config(&server);
    elsewhere.dbname("no_such_database");
    let error = connect_as(&server, &elsewhere).await.expect_err("refused");
    assert_eq!(sqlstate(&error), "3D000");
}

#[test]
fn max_connections_rejects_excess_sessions() {
    let server = Server::start(Options::default().with(&["--max-connections", "5"]));
    let mut held = Vec::new();
    let mut refusal = None;
    for _ in 0..8 {
        let mut wire = tests::wire::Wire::open(&server);
        let parameters = [("user", "admin"), ("database", "postgres")];
        let answer = wire.start_up(PROTOCOL_3_0, &parameters);
        if errors(&answer).is_empty() {
            held.push(wire);
        } else {
            refusal = Some(errors(&answer));
            break;
        }
    }
    assert_eq!(refusal.as_deref(), Some("53300"), "{} sessions", held.len());
    assert!(held.len() <= 5, "{} sessions of 5", held.len());
    assert_eq!(shape(&held[0].run("select 1")), "TDCZ", "the others go on");
    held.pop().expect("some sessions were accepted").close();
    let again = poll(Duration::from_secs(10), || {
        let mut wire = tests::wire::Wire::open(&server);
        let parameters = [("user", "admin"), ("database", "postgres")];
        errors(&wire.start_up(PROTOCOL_3_0, &parameters)).is_empty().then_some(())
    });
    assert!(again.is_some(), "a freed connection slot is reused");
}

#[test]
fn ready_event_logs_the_sql_address() {
    let server = Server::start(Options::default());
    // The node reports readiness just before it logs the event.
    let logged = poll(END_LIMIT, || {
        let log = server.log();
        let mut events = log.lines().filter_map(|line| serde_json::from_str(line).ok());
        events.find(|event: &serde_json::Value| event["event"] == "ready")
    });
    let ready = logged.expect("a ready event as a line of JSON");
    let sql = server.sql_address().to_string();
    assert!(ready.to_string().contains(&sql), "{ready} names {sql}");
    assert_eq!(http_get(server.http_address(), "/healthz").expect("it answers").0, 200);
}

#[test]
fn node_drains_on_the_first_sigterm_and_exits_at_once_on_the_second() {
    let mut server = Server::start(Options::default());
    let mut wire = tests::wire::Wire::start(&server);
    wire.run("create table drained (a int); begin; insert into drained values (1)");
    server.signal(Signal::TERM);
    let unready =
        poll(Duration::from_secs(10), || match http_get(server.http_address(), "/readyz") {
            Ok((200, _)) => None,
            _ => Some(()),
        });
    assert!(unready.is_some(), "a draining node is not ready");
    assert!(server.is_running(), "an open transaction is waited for");
    // A node stops being ready before it warns its sessions, so wait for the warning itself.
    let mut answer = wire.until('N');
    answer.extend(wire.run("commit"));
    let notices = answer.iter().filter(|message| message.kind == 'N').map(|notice| notice.fields());
    let texts: Vec<String> = notices.filter_map(|mut fields| fields.remove(&'M')).collect();
    assert_eq!(texts, ["this node is being drained"], "the client gets exactly one drain notice");
    let status = server.wait_exit();
    assert!(status.success(), "{status}");
    server.restart();
    let mut wire = tests::wire::Wire::start(&server);
    assert_eq!(tests::wire::values(&wire.run("select a from drained")), ["1"]);
    wire.run("begin; insert into drained values (2)");
    server.signal(Signal::TERM);
    let unready =
        poll(Duration::from_secs(10), || match http_get(server.http_address(), "/readyz") {
            Ok((200, _)) => None,
            _ => Some(()),
        });
    assert!(unready.is_some(), "a draining node is not ready");
    server.signal(Signal::TERM);
    let begun = std::time::Instant::now();
    server.wait_exit();
    assert!(begun.elapsed() < Duration::from_secs(5), "the second one ends it at once");
}
