//! Operator commands with `--server`, from a directory that has none of a node's files.

use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use tests::audit::AuditLog;
use tests::command::Finished;
use tests::connect::{connect, rows};
use tests::server::program;
use tests::wait::poll_with_backoff;
use tests::{Options, Server, forming, global};

use crate::LIMIT;

/// A working directory with only the CA's certificate.
pub struct Laptop(TempDir);

/// A role, and its password or token.
pub type Role<'a> = (&'a str, &'a str);

impl Laptop {
    pub fn trusting(server: &Server) -> Laptop {
        let folder = TempDir::new().expect("a directory");
        std::fs::copy(server.authority_file(), folder.path().join("ca.crt")).expect("copied");
        Laptop(folder)
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn run(&self, server: &Server, (user, password): Role<'_>, line: &str) -> Finished {
        let line =
            format!("{line} --server {} --ca-file ca.crt --user {user}", server.http_address());
        run_in(self.path(), &line, &[("QUORATE_PASSWORD", password)])
    }

    #[track_caller]
    pub fn succeed(&self, server: &Server, role: Role<'_>, line: &str) -> String {
        let finished = self.run(server, role, line);
        assert_eq!(finished.code, Some(0), "{line}: {finished:?}");
        finished.stdout
    }
}

fn run_in(folder: &Path, line: &str, environment: &[(&str, &str)]) -> Finished {
    let mut command = Command::new(program());
    command.args(line.split(' ')).current_dir(folder).stdin(Stdio::null());
    let output = command.env_clear().envs(environment.iter().copied()).output().expect("it starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Finished {
        code: output.status.code(),
        stdout: text(&output.stdout),
        stderr: text(&output.stderr),
    }
}

#[track_caller]
pub fn assert_fails(finished: &Finished, code: i32, message: &str) {
    assert!(finished.code == Some(code) && finished.stderr.contains(message), "{finished:?}");
}

/// The options of secure nodes that share a new CA in `folder`.
pub fn with_authority(folder: &Path) -> Options {
    assert_eq!(run_in(folder, "cert --certs-dir ca create-ca", &[]).code, Some(0));
    Options::secure().with(&["--ca-dir", &folder.join("ca").to_string_lossy()])
}

#[tokio::test]
async fn superuser_operates_a_cluster_from_elsewhere_and_other_roles_are_refused() {
    let (files, mut audit) = (TempDir::new().expect("a directory"), AuditLog::default());
    let options = with_authority(files.path());
    let first = &Server::start(audit.of(options.clone()));
    let second = &forming::join(first, vec![options.clone()]).remove(0);
    let roles = "create role ann login createrole createdb replication password 'of ann';
                 grant pg_monitor, pg_signal_backend to ann;
                 create role boss login superuser password 'of:boss'";
    let sql = connect(first).await;
    rows(&sql, roles).await;
    let standby = global::standby(first, options);
    let (laptop, ann, boss) = (Laptop::trusting(first), ("ann", "of ann"), ("boss", "of:boss"));
    let only_superuser = |server: &Server, line: &str| {
        assert_fails(&laptop.run(server, ann, line), 1, "role \"ann\" is not a superuser");
        laptop.succeed(server, boss, line)
    };

    let archive = files.path().join("archive");
    only_superuser(first, &format!("cluster set --archive {}", archive.display()));
    only_superuser(first, "backup create monday");
    audit.new_lines();
    assert!(only_superuser(first, "backup list").contains("monday"));
    let lines = audit.new_lines();
    let commands = Vec::from_iter(lines.iter().filter(|line| line["class"] == "operator"));
    assert_eq!(commands.len(), 2, "{lines:#?}");
    for (line, expected) in commands.iter().zip([["ann", "REFUSED"], ["boss", "/api/v1/backup"]]) {
        assert_eq!([&line["user"], &line["command"]], expected, "{line}");
        let login = lines.iter().find(|one| one["command"] == "LOGIN" && one["pid"] == line["pid"]);
        assert!(login.is_some_and(|login| login["identity"].is_string()), "{lines:#?}");
    }
    only_superuser(first, "check --database postgres");
    only_superuser(first, "node compact");
    assert!(laptop.succeed(first, ("ann", ""), "node ls").contains("reachable"));

    // The second node hands over the commands that it could not see through.
    only_superuser(second, "node drain 2");
    // The drain is done before the node has closed its gateway.
    let refused = poll_with_backoff(LIMIT, || {
        let finished = laptop.run(second, boss, "node compact");
        finished.stderr.contains("cannot check a role").then_some(finished.code)
    });
    assert_eq!(refused, Some(Some(4)));
    only_superuser(second, "node undrain 2");
    assert!(only_superuser(second, "node decommission 2 --force").ends_with("done\n"));
    assert_eq!(forming::status(first)["nodes"].as_array().map(Vec::len), Some(1));

    assert_fails(&laptop.run(&standby, ann, "cluster switchover"), 1, "not a superuser");
    assert_eq!(global::status(&standby)["role"], "standby");
    laptop.succeed(&standby, boss, "cluster switchover --allow-different audit,backup");
    global::wait_role(&standby, "primary", 2);
    assert!(!(audit.text() + &first.log()).contains("of:boss"));
}

#[tokio::test]
async fn remote_command_follows_the_access_rules_and_verifies_the_node() {
    let files = TempDir::new().expect("a directory");
    let rules = "hostssl all admin all scram-sha-256\nhostssl all robot all jwt jwks=jwks.json\n\
                 hostssl all trusted all trust\nhostssl ops limited all scram-sha-256\n";
    let hba_file = files.path().join("pg_hba.conf");
    std::fs::write(&hba_file, rules).expect("written");
    assert_eq!(run_in(files.path(), "token --token-dir . --new-key", &[]).code, Some(0));
    let server =
        Server::start(Options::secure().with(&["--hba-file", &hba_file.to_string_lossy()]));
    let sql = connect(&server).await;
    rows(&sql, "create database ops").await;
    for role in ["robot", "trusted", "limited"] {
        rows(&sql, &format!("create role {role} login superuser password 'right'")).await;
    }
    let (laptop, password, command) =
        (Laptop::trusting(&server), server.password(), "node compact");
    let admin = ("admin", password.as_str());
    let run = |role: Role<'_>, line: &str| laptop.run(&server, role, line);

    assert_fails(&run(("admin", "wrong"), command), 1, "password authentication failed");
    assert_fails(&run(("trusted", "wrong"), command), 1, "password authentication failed");
    assert_fails(&run(("admin", ""), command), 2, "QUORATE_PASSWORD");
    assert_fails(&run(("limited", "right"), command), 1, "pg_hba.conf");
    laptop.succeed(&server, ("limited", "right"), "node compact --login-database ops");
    let issue = format!("token robot --token-dir {}", files.path().display());
    let token = laptop.succeed(&server, ("robot", ""), &issue);
    laptop.succeed(&server, ("robot", token.trim()), command);
    let plain = format!("{command} --user robot --server http://{}", server.http_address());
    let plain = run_in(laptop.path(), &plain, &[("QUORATE_PASSWORD", token.trim())]);
    assert_fails(&plain, 2, "a token needs verified TLS");
    assert_fails(&run(("robot", "right"), command), 1, "token authentication failed");
    rows(&sql, "alter role robot nosuperuser").await;
    assert_fails(&run(("robot", token.trim()), command), 1, "not a superuser");

    let (address, directory) = (server.http_address().to_string(), server.data_directory());
    let directory = directory.to_string_lossy();
    let print = format!("cat {directory}/admin-password");
    let remote = [
        ("QUORATE_SERVER", &*address),
        ("QUORATE_CA_FILE", "ca.crt"),
        ("QUORATE_PASSWORD_COMMAND", &*print),
    ];
    let local = [("QUORATE_DATA_DIR", &*directory)];
    assert_eq!(run_in(laptop.path(), command, &remote).code, Some(0));
    let flag = run_in(laptop.path(), "node compact --data-dir missing", &remote);
    assert_fails(&flag, 4, "no node is running on missing");
    assert_fails(&run_in(laptop.path(), command, &[&remote[..], &local].concat()), 2, "only one");
    assert_fails(&run_in(laptop.path(), "node compact --user robot", &local), 2, "needs --server");

    for line in ["backup verify", "backup retire-key", "node salvage", "blue-green switch"] {
        assert_fails(&run(admin, line), 2, "files");
    }
    assert_fails(&run(admin, "cluster set --archive backups"), 2, "absolute");

    with_authority(files.path());
    std::fs::copy(files.path().join("ca/ca.crt"), laptop.path().join("ca.crt")).expect("copied");
    assert_fails(&run(admin, command), 1, "could not verify");
}

#[test]
fn remote_superuser_recovers_a_cluster_that_has_lost_its_quorum() {
    let files = TempDir::new().expect("a directory");
    let mut nodes = forming::nodes(3, &with_authority(files.path()));
    nodes[1..].iter_mut().for_each(Server::kill);
    let (laptop, password) = (Laptop::trusting(&nodes[0]), nodes[0].password());
    let admin = ("admin", password.as_str());
    laptop.succeed(&nodes[0], admin, "support-bundle");
    laptop.succeed(&nodes[0], admin, "cluster recover --lost 2,3 --allow-data-loss");
    laptop.succeed(&nodes[0], admin, "status --wait 60s");
    assert_eq!(forming::voters(&nodes[0]), [1]);
}
