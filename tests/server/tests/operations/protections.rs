//! Each protection is broken on a running node, reported, mended, and no longer reported.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::connect::{Tls, config, connect, connect_as, connect_through, rows};
use tests::server::{metric, program};
use tests::wait::{poll, poll_async};
use tests::wire::{Wire, errors, frontend};
use tests::{Options, Server, command, forming, global};

use crate::LIMIT;

const KEY: &str = "the-archive-key-0123456789abcdef-0123456789";

/// Waits until the status and the metric report `protection` with `text`, or with `None` not at all.
#[track_caller]
fn expect(server: &Server, protection: &str, text: Option<&str>) {
    let gauge = format!("quorate_protection_in_force{{protection=\"{protection}\"}}");
    let is_expected = || {
        let status = forming::status(server);
        let all = status["protection_warnings"].as_array().expect("a list").iter();
        let own = Vec::from_iter(all.filter(|warning| warning["protection"] == protection));
        let is_shown = |warning: &&Value| {
            let messages = status["messages"].as_array().expect("a list");
            messages.contains(&warning["message"])
                && warning["message"].as_str().zip(text).is_some_and(|(all, one)| all.contains(one))
        };
        (own.iter().any(is_shown) || text.is_none() && own.is_empty())
            && metric(server, &gauge) == Some(f64::from(text.is_none()))
    };
    let found = poll(LIMIT, || is_expected().then_some(()));
    assert!(found.is_some(), "{text:?} in {:#}", forming::status(server)["protection_warnings"]);
}

fn folder() -> TempDir {
    TempDir::new().expect("a temporary directory")
}

fn write(folder: &Path, name: &str, text: impl AsRef<[u8]>) -> String {
    fs::write(folder.join(name), text).expect("written");
    folder.join(name).display().to_string()
}

fn set_mode(path: impl AsRef<Path>, mode: u32) {
    fs::set_permissions(path, PermissionsExt::from_mode(mode)).expect("our file");
}

fn succeed(data_directory: &Path, arguments: &[&str]) -> command::Finished {
    let finished = command::run(data_directory, arguments);
    assert_eq!(finished.code, Some(0), "{finished:?}");
    finished
}

/// The files and folders that the group or others can use.
fn open_files(path: &Path) -> Vec<PathBuf> {
    let is_open = path.metadata().is_ok_and(|one| one.permissions().mode() & 0o077 != 0);
    let inside = path.read_dir().into_iter().flatten().flatten();
    inside.flat_map(|one| open_files(&one.path())).chain(is_open.then(|| path.into())).collect()
}

#[test]
fn audit_log_without_its_folder_and_a_missing_audit_role_are_reported() {
    let parent = folder();
    let (logs, file) = (parent.path().join("logs"), parent.path().join("logs/audit.log"));
    fs::create_dir(&logs).expect("created");
    let options = Options::default().with(&["--audit-log", &file.to_string_lossy()]);
    let server =
        Server::start(options.with(&["--audit-role=Auditor", "--audit-on-failure=refuse"]));
    let mut wire = Wire::start(&server);
    expect(&server, "audit_log", None);
    fs::remove_dir_all(&logs).expect("removed");
    assert_eq!(errors(&wire.query("create role unseen superuser")), "58030");
    expect(&server, "audit_log", Some("it was deleted"));
    fs::create_dir(&logs).expect("created");
    expect(&server, "audit_log", None);
    assert!(fs::read_to_string(&file).expect("it exists").contains("GAP"));

    for (sql, expected) in [
        ("create role Auditor", Some("\"Auditor\" of --audit-role")),
        ("create role \"Auditor\"", None),
        ("alter role \"Auditor\" rename to renamed", Some("\"Auditor\" of --audit-role")),
        ("alter role renamed rename to \"Auditor\"", None),
        ("alter database postgres set pgaudit.role = 'gone'", Some("\"gone\" of pgaudit.role")),
        ("create role gone", None),
    ] {
        wire.run(sql);
        expect(&server, "audit_role", expected);
    }
    assert!(fs::read_to_string(&file).expect("it exists").contains("pgaudit.role = 'gone'"));
}

fn stall_the_audit_reader(isolation: &str) {
    /// More sessions than connection threads, so that each audited one shares its thread.
    const BYSTANDERS: usize = 64;
    const READS: usize = 1_000;
    let parent = folder();
    let pipe = parent.path().join("audit");
    mknodat(CWD, &pipe, FileType::Fifo, Mode::from_raw_mode(0o600), 0).expect("a pipe");
    let reader = File::options().read(true).write(true).open(&pipe).expect("opened");
    let options = Options::default().with(&["--audit-log", &pipe.to_string_lossy()]);
    let options = options.with(&["--audit=none", "--audit-role=auditor"]);
    let server = Server::start(options.with(&["--qp-isolation", isolation]));
    let mut bystanders = Vec::from_iter((0..BYSTANDERS).map(|_| Wire::start(&server)));
    let mut audited = Wire::start(&server);
    audited.run("create role auditor; create table t (id int primary key)");
    audited.run("grant select on t to auditor");
    audited.send(&frontend::query("select * from t where id = 1").repeat(READS));
    // The log reports a stall only after some seconds, and until then the audited session waits.
    let written = || metric(&server, "quorate_audit_lines_total");
    let mut before = None;
    let is_blocked = poll(LIMIT, || {
        audited.has_answer(LIMIT);
        bystanders[0].run("select pg_sleep(0.3)");
        (std::mem::replace(&mut before, written()) == before).then_some(())
    });
    assert!(is_blocked.is_some());
    bystanders.iter_mut().for_each(|wire| drop(wire.run("select 1")));
    expect(&server, "audit_log", Some("blocked"));
    (0..READS).for_each(|_| assert_eq!(errors(&audited.until_ready()), ""));

    let lines = BufReader::new(reader).lines().map(|line| line.expect("text"));
    let reads = lines.inspect(|line| assert!(!line.contains("GAP"), "{line}"));
    assert_eq!(reads.filter(|line| line.contains("\"read\"")).take(READS).count(), READS);
    expect(&server, "audit_log", None);
}

#[test]
fn stalled_audit_reader_is_reported_and_gets_its_lines_later() {
    stall_the_audit_reader("thread");
}

#[test]
fn stalled_audit_reader_gets_the_lines_of_processes_later() {
    stall_the_audit_reader("process");
}

#[tokio::test]
async fn failed_reload_keeps_the_access_rules_and_is_reported() {
    const RULES: &[u8] = b"# caf\xe9\rhost all intern all reject\rhost all all all md5\r";
    let server = Server::start(Options::secure());
    let (admin, data) = (connect(&server).await, server.data_directory());
    admin.batch_execute("create role intern login password 'p'").await.expect("a role");
    let reload = async || rows(&admin, "select pg_reload_conf()").await.remove(0);
    let mut intern = config(&server);
    intern.user("intern").password("p");
    for (broken, reason) in [(None, "read"), (Some("# all\n"), "no rule"), (Some("x"), "line 1")] {
        let file = write(&data, "pg_hba.conf", RULES);
        assert_eq!(reload().await, "t");
        expect(&server, "access_rules", None);
        fs::remove_file(file).expect("removed");
        if let Some(text) = broken {
            write(&data, "pg_hba.conf", text);
        }
        assert_eq!(reload().await, "f");
        expect(&server, "access_rules", Some(reason));
        assert!(connect_as(&server, &intern).await.is_err());
        connect(&server).await;
    }
}

#[tokio::test]
async fn loose_rules_and_unusable_token_keys_are_reported() {
    let server = Server::start(Options::secure());
    let (admin, data) = (connect(&server).await, server.data_directory());
    admin.batch_execute("create role dba login").await.expect("a role");
    succeed(&data, &["token", "--new-key", "--token-dir", &data.to_string_lossy()]);
    for (option, pattern, expected) in [
        ("", "/^ann$", Some("without its scope api://db/Login")),
        ("url_scopes=require", "/ann", Some("\"/ann\" is an unanchored pattern")),
        ("url_scopes=require", "/^ann$", None),
    ] {
        let token = format!("host all app all jwt jwks=jwks.json scope=api://db/Login {option}");
        write(&data, "pg_hba.conf", format!("{token}\nhostssl all dba all cert map=m"));
        write(&data, "pg_ident.conf", format!("m {pattern} dba"));
        assert_eq!(rows(&admin, "select pg_reload_conf()").await, ["t"]);
        expect(&server, "access_rules", expected);
    }
    let (mut dba, authority) = (config(&server), data.join("certs"));
    dba.user("dba");
    for (name, expected) in [("ann", Some("cert:CN=ann")), ("dba", None)] {
        let mut command = std::process::Command::new(program());
        command.arg("cert").arg("--certs-dir").arg(&authority).args(["create-client", name]);
        assert!(command.output().expect("the program runs").status.success());
        let tls = Tls::presenting(&server, &authority.join(format!("client-{name}")));
        match connect_through(tls, &dba).await {
            Ok(client) => {
                assert_eq!(Some(&*rows(&client, "select system_user").await[0]), expected)
            }
            Err(error) => assert_eq!(expected, None, "{error:?}"),
        }
    }

    let keys = fs::read(data.join("jwks.json")).expect("it exists");
    for (text, expected) in [(&b"{"[..], Some("not a JSON Web Key Set")), (&keys, None)] {
        write(&data, "jwks.json", text);
        server.signal(Signal::HUP);
        expect(&server, "access_rules", expected);
    }
}

#[tokio::test]
async fn missing_invalid_and_writable_trust_files_are_reported() {
    let parent = folder();
    set_mode(parent.path(), 0o755);
    let (path, ca) = (parent.path(), parent.path().join("ca"));
    let cert = |arguments: &[&str]| {
        let mut command = std::process::Command::new(program());
        command.arg("cert").arg("--certs-dir").arg(&ca).args(arguments);
        assert!(command.output().expect("the program runs").status.success());
    };
    cert(&["create-ca"]);
    cert(&["create-client", "ann"]);
    succeed(path, &["token", "--new-key", "--token-dir", &path.to_string_lossy()]);
    let text =
        "hostssl all ann all cert\nhost all app all jwt jwks=jwks.json\nhost all all all md5";
    let rules = write(path, "rules", text);
    let options = ["--ca-dir", &ca.to_string_lossy(), "--hba-file", &rules];
    let mut server = Server::start(Options::secure().with(&options));
    connect(&server).await.batch_execute("create role ann login").await.expect("a role");
    let ann = Tls::presenting(&server, &ca.join("client-ann"));
    let is_admitted = async |server: &Server| {
        connect_through(ann.clone(), config(server).user("ann")).await.is_ok()
    };
    assert!(is_admitted(&server).await);
    cert(&["revoke-client", "ann"]);
    let is_refused = async || (!is_admitted(&server).await).then_some(());
    assert!(poll_async(LIMIT, is_refused).await.is_some());
    rows(&connect(&server).await, "select pg_reload_conf()").await;

    fs::rename(ca.join("ca.crl"), path.join("away")).expect("renamed");
    server.kill();
    server.restart();
    assert!(!is_admitted(&server).await);
    write(&ca, "ca.crl", "damaged");
    expect(&server, "certificates", Some("ca.crl cannot be used"));
    fs::rename(path.join("away"), ca.join("ca.crl")).expect("renamed");
    expect(&server, "certificates", None);

    write(path, "rules", "host all");
    expect(&server, "access_rules", Some("cannot start again"));
    write(path, "rules", text);
    expect(&server, "access_rules", None);

    let files = [path.join("jwks.json"), ca.join("ca.crt"), ca.join("ca.crl"), ca.clone()];
    files.iter().for_each(|file| set_mode(file, 0o757));
    for file in &files {
        expect(&server, "file_modes", Some(&format!("{} is open", file.display())));
    }
    files.iter().for_each(|file| set_mode(file, 0o755));
    expect(&server, "file_modes", None);
}

#[test]
fn promoted_standby_warns_of_what_it_lacks_until_that_is_mended_or_accepted() {
    let parent = folder();
    let archive = |name: &str| parent.path().join(name).display().to_string();
    let options = ["--archive", &archive("east"), "--archive-retention=30d", "--audit=ddl"];
    let mut east = Server::start(Options::adjudicators(1).with(&options));
    let mut west =
        global::standby(&east, Options::adjudicators(1).with(&["--qp-isolation=process"]));
    let missing = json!(["--audit ddl", "a backup archive", "a backup retention of 30d"]);
    for (allowed, outcome) in [("audit", "refused"), ("audit,backup", "dry_run")] {
        let planned = ["switchover", "--dry-run", "--timeout=8s", "--allow-different", allowed];
        let (_, report) = global::run(&west, &planned);
        assert_eq!((&report["missing"], &report["outcome"]), (&missing, &json!(outcome)));
    }
    expect(&west, "former_primary", None);
    east.kill();
    west.kill();
    // The node accepts the command while it is still starting its query processor.
    west.spawn();
    global::wait_status(&west, |status| status["role"] == "standby");
    let report = global::failover(&west);
    assert_eq!(report["missing"], missing);
    assert!(report["message"].to_string().contains("lacks --audit ddl, a backup"), "{report}");

    west.kill();
    west.restart();
    expect(&west, "former_primary", Some("lacks a backup archive, a backup retention of 30d"));
    let data = west.data_directory();
    succeed(&data, &["cluster", "set", "--archive", &archive("west")]);
    expect(&west, "former_primary", Some("lacks a backup retention of 30d"));
    succeed(&data, &["cluster", "set", "--archive-retention", "35d"]);
    assert_eq!(global::run(&west, &["accept-differences"]).1["missing"], json!(["--audit ddl"]));
    expect(&west, "former_primary", None);
}

#[test]
fn restarted_node_does_not_take_peers_with_unknown_inventories_for_complete() {
    let plain = Options::adjudicators(1);
    let audited = plain.clone().with(&["--audit=ddl"]);
    let mut east = Server::start(audited.clone());
    let founder = global::standby_of(&east, audited.clone());
    let mut west = forming::nodes_of(vec![founder, plain, audited], None);
    let missing = json!(["--audit ddl"]);
    let planned =
        || global::run(&west[0], &["switchover", "--dry-run", "--allow-different=audit"]).1;
    assert!(poll(LIMIT, || (planned()["missing"] == missing).then_some(())).is_some());
    east.kill();
    west[2].kill();
    west[0].kill();
    west[0].restart();
    let report = global::failover(&west[0]);
    assert_eq!((&report["missing"], &report["uncompared_nodes"]), (&missing, &json!([3])));
    assert!(report["message"].to_string().contains("inventory of node 3 is not known"), "{report}");

    // No running node knows what node 2 lacks. The wait lets the primary record its inventory.
    west[..2].iter_mut().for_each(Server::kill);
    west[2].spawn();
    west[0].restart();
    let uncompared = || global::run(&west[0], &["accept-differences", "--dry-run"]).1;
    assert!(
        poll(LIMIT, || (uncompared()["uncompared_nodes"] == json!([2])).then_some(())).is_some()
    );
    std::thread::sleep(Duration::from_secs(2));
    west[1].restart();
    expect(&west[1], "former_primary", Some("lacks --audit ddl"));
}

#[test]
fn key_command_that_no_longer_gives_the_archive_key_is_reported() {
    let parent = folder();
    let (file, archive) = (write(parent.path(), "key", KEY), parent.path().join("archive"));
    let options = Options::default().with(&["--archive", &archive.to_string_lossy()]);
    let server = Server::start(options.with(&["--archive-key-command", &format!("cat '{file}'")]));
    succeed(&server.data_directory(), &["backup", "create"]);
    for (printed, expected, state) in [
        (&KEY[1..], Some("no longer opens the archive"), "failing"),
        ("", Some("printed nothing"), "ok"),
        (KEY, None, "ok"),
    ] {
        write(parent.path(), "key", printed);
        server.signal(Signal::HUP);
        expect(&server, "archive_key", expected);
        let has_state = || (forming::status(&server)["backup"]["state"] == state).then_some(());
        assert!(poll(LIMIT, has_state).is_some(), "{state}");
    }
}

#[test]
fn node_starts_without_the_key_file_that_a_rotation_has_retired() {
    let parent = folder();
    let (old, new) = (write(parent.path(), "old", KEY), write(parent.path(), "new", &KEY[1..]));
    let archive = parent.path().join("archive").display().to_string();
    let mut server = Server::start(Options::default().with(&[
        "--archive",
        &archive,
        "--archive-key-file",
        &old,
    ]));
    let data = server.data_directory();
    succeed(&data, &["backup", "create"]);
    succeed(&data, &["backup", "add-key", "--new-key-file", &new]);
    succeed(&data, &["cluster", "set", "--archive-key-file", &new]);
    succeed(&data, &["backup", "retire-key"]);
    server.kill();
    fs::remove_file(old).expect("removed");
    server.restart();
    succeed(&data, &["backup", "create", "after"]);

    server.kill();
    fs::remove_file(new).expect("removed");
    server.restart();
    expect(&server, "archive_key", Some("No such file"));
    write(parent.path(), "new", &KEY[1..]);
    expect(&server, "archive_key", None);
}

#[test]
fn files_are_private_in_an_existing_or_restored_directory_and_open_ones_are_reported() {
    let parent = folder();
    let (key, archive) = (write(parent.path(), "key", KEY), parent.path().join("archive"));
    let backup = ["--archive", &archive.to_string_lossy(), "--archive-key-file", &key];
    let prepare = |options| {
        let server = Server::prepare(options);
        fs::create_dir(server.data_directory()).expect("created");
        set_mode(server.data_directory(), 0o755);
        server
    };
    set_mode(parent.path(), 0o755);
    set_mode(&key, 0o640);
    let mut server = prepare(Options::default().with(&backup));
    server.restart();
    let data = server.data_directory();
    Wire::start(&server).run("create table t as select 1 as a");
    assert!(server.log().contains("had mode 755, and is now private"));
    assert_eq!(open_files(&data), [] as [PathBuf; 0]);
    for (path, open, private) in [(&*data, 0o750, 0o700), (Path::new(&key), 0o644, 0o600)] {
        expect(&server, "file_modes", None);
        set_mode(path, open);
        expect(&server, "file_modes", Some(&format!("{} is open", path.display())));
        set_mode(path, private);
    }
    expect(&server, "file_modes", None);

    succeed(&data, &["backup", "create"]);
    let restored = prepare(Options::default());
    let finished = succeed(&restored.data_directory(), &[&["restore"], &backup[..]].concat());
    assert!(finished.stderr.contains("is now private"), "{finished:?}");
    assert_eq!(open_files(&restored.data_directory()), [] as [PathBuf; 0]);

    set_mode(&data, 0o755);
    server.kill();
    assert_ne!(command::run(&data, &[&["restore"], &backup[..]].concat()).code, Some(0));
    assert_eq!(open_files(&data), [data.as_path()], "a refused command changes no mode");
}

#[test]
fn refused_installed_binary_is_reported() {
    let parent = folder();
    let (path, staged) = (parent.path().join("quorate"), parent.path().join("staged"));
    let link = || {
        let original = std::path::absolute(program()).expect("a path");
        std::os::unix::fs::symlink(original, &staged).expect("linked");
        fs::rename(&staged, &path).expect("renamed");
    };
    link();
    let server = Server::start(Options { program: Some(path.clone()), ..Options::default() });
    expect(&server, "installed_binary", None);
    fs::rename(write(parent.path(), "staged", "half a download"), &path).expect("renamed");
    expect(&server, "installed_binary", Some("is refused"));
    link();
    expect(&server, "installed_binary", None);
}
