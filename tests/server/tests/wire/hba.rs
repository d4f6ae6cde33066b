//! Client authentication by `pg_hba.conf`, and reloads of the file.

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use tests::connect::{Tls, config, connect, connect_through, rows, sqlstate};
use tests::server::program;
use tests::{Options, Server};
use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

const RULES: &str = "\
# who            may go where
local    all       all      peer
host     all       mallory  all           reject
host     postgres  bob      all           reject
host     all       bob      127.0.0.0/8   trust
hostssl  all       +staff   all           cert
hostssl  all       admin    127.0.0.1/32  scram-sha-256
";

fn write_rules(server: &Server, rules: &str) {
    std::fs::write(server.data_directory().join("pg_hba.conf"), rules).expect("a writable file");
}

/// Logs in, and returns the current user and database, or the error.
async fn attempt(
    server: &Server,
    user: &str,
    database: Option<&str>,
    certificate: Option<&Path>,
) -> String {
    let address = server.sql_address();
    let mut wanted = tokio_postgres::Config::new();
    wanted.host(address.ip().to_string()).port(address.port()).user(user);
    if let Some(database) = database {
        wanted.dbname(database);
    }
    let tls = match certificate {
        Some(folder) => Tls::presenting(server, folder),
        None => Tls::trusting(server),
    };
    match connect_through(tls, &wanted).await {
        Ok(client) => rows(&client, "select current_user, current_database()").await.remove(0),
        Err(error) => match error.as_db_error() {
            Some(reported) => format!("{} {}", sqlstate(&error), reported.message()),
            None => error.to_string(),
        },
    }
}

/// Issues a client certificate from the node's generated CA, and returns its folder.
fn client_certificate(server: &Server, user: &str) -> PathBuf {
    let authority = server.data_directory().join("certs");
    let mut command = Command::new(program());
    command.arg("cert").arg("--certs-dir").arg(&authority).args(["create-client", user]);
    assert!(command.status().expect("the program runs").success());
    authority.join(format!("client-{user}"))
}

#[tokio::test]
async fn hba_rules_control_logins_and_reload_online() {
    let server = Server::start(Options::secure().with(&["--qp-isolation", "process"]));
    let admin = connect(&server).await;
    admin
        .batch_execute(
            "create role staff; create role ann login in role staff; create role bob login;
             create role mallory login password 'm'; create role eve login",
        )
        .await
        .expect("roles");
    admin.batch_execute("create database shop").await.expect("a database");
    let before = rows(&admin, "select * from pg_hba_file_rules").await;
    assert_eq!(before, ["1|||hostssl|{all}|{all}|all||scram-sha-256||"]);
    write_rules(&server, RULES);
    assert_eq!(rows(&admin, "select pg_reload_conf()").await, ["t"]);
    let (ann, eve) = (client_certificate(&server, "ann"), client_certificate(&server, "eve"));
    for (user, database, certificate, expected) in [
        (
            "mallory",
            Some("postgres"),
            None,
            "28000 pg_hba.conf rejects connection for host \"127.0.0.1\", user \"mallory\", \
             database \"postgres\", SSL encryption",
        ),
        ("bob", Some("shop"), None, "bob|shop"),
        // There is no database `bob`, so the login falls back to `postgres`, where the rules reject
        // it.
        (
            "bob",
            None,
            None,
            "28000 pg_hba.conf rejects connection for host \"127.0.0.1\", user \"bob\", \
             database \"postgres\", SSL encryption",
        ),
        ("ann", Some("shop"), None, "28000 connection requires a valid client certificate"),
        ("ann", Some("shop"), Some(&ann), "ann|shop"),
        (
            "ann",
            Some("shop"),
            Some(&eve),
            "28000 certificate authentication failed for user \"ann\"",
        ),
        (
            "eve",
            Some("shop"),
            Some(&eve),
            "28000 no pg_hba.conf entry for host \"127.0.0.1\", user \"eve\", database \"shop\", \
             SSL encryption",
        ),
    ] {
        let certificate = certificate.map(PathBuf::as_path);
        assert_eq!(attempt(&server, user, database, certificate).await, expected);
    }
    let mut wrong = config(&server);
    let error = connect_through(Tls::trusting(&server), wrong.password("wrong")).await;
    assert_eq!(sqlstate(&error.expect_err("refused")), "28P01");
    connect(&server).await;

    // An invalid file leaves the old rules in force, and `pg_hba_file_rules` shows the bad line.
    write_rules(&server, "host all all all trust\nhost all all nowhere trust\n");
    assert_eq!(rows(&admin, "select pg_reload_conf()").await, ["f"]);
    let shown =
        "select rule_number, line_number, type, auth_method, error from pg_hba_file_rules()";
    assert_eq!(
        rows(&admin, shown).await,
        [
            "1|1|host|trust|",
            "|2|||\"nowhere\" is not an IP address; host and network names are not supported"
        ]
    );
    assert!(attempt(&server, "mallory", Some("shop"), None).await.starts_with("28000"));

    write_rules(&server, "host all all all trust\n");
    server.signal(Signal::HUP);
    let mut let_in = false;
    for _ in 0..200 {
        let_in = attempt(&server, "mallory", Some("shop"), None).await == "mallory|shop";
        if let_in {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(let_in, "SIGHUP brings the new rules into force");
    let mallory = connect_through(Tls::trusting(&server), config(&server).user("mallory")).await;
    let mallory = mallory.expect("trusted");
    for secret in
        ["select pg_reload_conf()", "table pg_hba_file_rules", "select * from pg_hba_file_rules()"]
    {
        assert_eq!(tests::connect::failure(&mallory, secret).await, "42501", "{secret}");
    }
}

#[tokio::test]
async fn pg_stat_ssl_shows_the_version_and_the_cipher_apart() {
    let server = Server::start(Options::secure());
    let shown = "select version, cipher ~ '^TLS13_[A-Z0-9_]+$', bits in (128, 256) \
                 from pg_stat_ssl where pid = pg_backend_pid()";
    assert_eq!(rows(&connect(&server).await, shown).await, ["TLSv1.3|t|t"]);
}

#[test]
fn startup_fails_on_an_unsupported_hba_method() {
    let mut server = Server::start(Options::secure());
    assert!(server.stop().success());
    write_rules(&server, "# all\nhost all all all ldap\n");
    let output = tests::server::start_command(&server.data_directory())
        .args(["--sql-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0"])
        .args(["--node-addr", "127.0.0.1:0"])
        .output()
        .expect("the program runs");
    let reported = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{reported}");
    let expected = "pg_hba.conf, line 2: authentication method \"ldap\" is not supported";
    assert!(reported.contains(expected), "{reported}");
}

/// `quorate endpoint` sends this header for a client on another host.
#[tokio::test]
async fn trust_rule_asks_the_unknown_client_of_a_proxy_for_a_password() {
    let server = Server::start(Options::secure());
    let admin = connect(&server).await;
    rows(&admin, "create role bob login password 'b'").await;
    write_rules(&server, RULES);
    rows(&admin, "select pg_reload_conf()").await;
    for (header, password, expected) in [
        ("", "wrong", "00000"),
        ("PROXY UNKNOWN\r\n", "wrong", "28P01"),
        ("PROXY UNKNOWN\r\n", "b", "00000"),
    ] {
        let proxy = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut login = tokio_postgres::Config::new();
        login.host("127.0.0.1").port(proxy.local_addr().expect("bound").port());
        login.user("bob").password(password).dbname("template1");
        let mut node = TcpStream::connect(server.sql_address()).await.expect("connected");
        tokio::spawn(async move {
            node.write_all(header.as_bytes()).await?;
            copy_bidirectional(&mut proxy.accept().await?.0, &mut node).await
        });
        let outcome = connect_through(Tls::trusting(&server), &login).await;
        let code = outcome.map_or_else(|error| sqlstate(&error), |_| "00000".to_owned());
        assert_eq!(code, expected, "{header:?} {password}");
    }
    assert_eq!(tests::global::topology(&server)["accepts_unknown_clients"], true);
}
