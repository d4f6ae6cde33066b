//! Login with the tokens of `quorate token`: as a password and by OAUTHBEARER, with identity maps,
//! key rotation and clones.

use std::time::Duration;

use pg_client::frontend::{message, startup};
use tempfile::TempDir;
use tests::audit::AuditLog;
use tests::connect::{Tls, config, connect, connect_as, rows, sqlstate};
use tests::wait::poll_async;
use tests::wire::PROTOCOL_3_0;
use tests::{Options, Server, command, forming};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

const RULES: &str = r#"
hostssl all admin   all scram-sha-256
hostssl all brief   all jwt jwks=jwks.json max_session_age=1s
hostssl all shared  all jwt jwks=jwks.json audience=shop
hostssl all bearer  all oauth jwks=jwks.json issuer=quorate scope=openid
hostssl all all     all jwt jwks=jwks.json map=people
"#;
const MAPS: &str = "people /^(.*)@example\\.com$ \\1\npeople root all\n";
const ROLES: &str = "create role ann login; create role bob login; create role brief login;
                     create role shared login; create role bearer login; create role locked";

/// A folder with a signing key and the access rules that trust it.
struct Issuer(TempDir);

impl Issuer {
    fn new() -> Issuer {
        let issuer = Issuer(TempDir::new().expect("a temporary directory"));
        std::fs::write(issuer.0.path().join("pg_hba.conf"), RULES).expect("written");
        std::fs::write(issuer.0.path().join("pg_ident.conf"), MAPS).expect("written");
        issuer.run(issuer.0.path(), &["--new-key"]);
        issuer
    }

    fn options(&self) -> Options {
        Options::secure()
            .with(&["--hba-file", &self.0.path().join("pg_hba.conf").to_string_lossy()])
    }

    fn run(&self, data_directory: &std::path::Path, arguments: &[&str]) -> String {
        let folder = self.0.path().to_string_lossy();
        let all = [&["token", "--token-dir", &folder], arguments].concat();
        let finished = command::run(data_directory, &all);
        assert_eq!(finished.code, Some(0), "{finished:?}");
        finished.stdout.trim().to_owned()
    }

    fn token(&self, server: &Server, arguments: &[&str]) -> String {
        self.run(&server.data_directory(), arguments)
    }
}

/// Logs in, and returns the role and `system_user`, or the error.
async fn attempt(server: &Server, user: &str, token: &str) -> String {
    match connect_as(server, config(server).user(user).password(token)).await {
        Ok(client) => rows(&client, "select current_user, system_user").await.remove(0),
        Err(error) => format!(
            "{} {}",
            sqlstate(&error),
            error.as_db_error().map_or(String::new(), ToString::to_string)
        ),
    }
}

fn refused(user: &str) -> String {
    format!("28P01 FATAL: token authentication failed for user \"{user}\"")
}

#[tokio::test]
async fn token_logs_in_as_a_mapped_role_and_bad_tokens_are_refused_alike() {
    let (issuer, mut log) = (Issuer::new(), AuditLog::default());
    let server = Server::start(log.of(issuer.options()));
    let admin = connect(&server).await;
    admin.batch_execute(ROLES).await.expect("roles");
    let (ann, root) =
        (issuer.token(&server, &["ann@example.com"]), issuer.token(&server, &["root"]));
    assert_eq!(attempt(&server, "ann", &ann).await, "ann|jwt:ann@example.com");
    assert_eq!(attempt(&server, "bob", &root).await, "bob|jwt:root");
    assert!(attempt(&server, "locked", &root).await.starts_with("28000"));
    assert!(attempt(&server, "admin", &root).await.starts_with("28P01 FATAL: password"));
    let (signed, signature) = ann.rsplit_once('.').expect("three parts");
    let claims = signed.split_once('.').expect("three parts").1;
    log.news();
    for (user, token, reason) in [
        ("bob", ann.clone(), "may not log in as this role"),
        ("nobody", ann.clone(), "may not log in as this role"),
        ("ann", format!("eyJhbGciOiJub25lIn0.{claims}."), "unsigned"),
        ("ann", format!("{signed}.{}", root.rsplit('.').next().expect("a signature")), "signature"),
        ("ann", Issuer::new().token(&server, &["root"]), "no key"),
        ("ann", issuer.token(&server, &["root", "--audience", "other"]), "audience"),
        ("ann", issuer.token(&server, &["root", "--audience", &"x".repeat(13_000)]), "16 KiB"),
        ("ann", "x".repeat(1 << 20), "16 KiB"),
        ("ann", "a password".to_owned(), "malformed"),
    ] {
        assert_eq!(attempt(&server, user, &token).await, refused(user), "{reason}");
        let lines = log.new_lines();
        let line = lines.iter().find(|line| line["command"] == "REFUSED").expect("a line");
        assert!(line["detail"].as_str().is_some_and(|detail| detail.contains(reason)), "{line}");
    }
    assert!(!(log.text() + &server.log()).contains(signature));
    let shown = "select options from pg_hba_file_rules where rule_number = 3 union all
                 select array[map_name, sys_name, pg_username] from pg_ident_file_mappings offset 0";
    let shown = rows(&admin, shown).await;
    assert_eq!([&shown[0], &shown[2]], ["{jwks=jwks.json,audience=shop}", "{people,root,all}"]);

    issuer.token(&server, &["--new-key"]);
    assert_eq!(attempt(&server, "bob", &issuer.token(&server, &["root"])).await, "bob|jwt:root");
    assert_eq!(attempt(&server, "bob", &root).await, "bob|jwt:root");
    issuer.token(&server, &["--forget-old-keys"]);
    admin.batch_execute("select pg_reload_conf()").await.expect("reloaded");
    let is_revoked =
        async || (attempt(&server, "bob", &root).await == refused("bob")).then_some(());
    assert!(poll_async(Duration::from_secs(30), is_revoked).await.is_some());
}

#[tokio::test]
async fn session_ends_between_transactions_at_its_maximum_age() {
    let issuer = Issuer::new();
    for (isolation, ending) in
        [("thread", "commit"), ("process", "commit"), ("thread", "commit and chain")]
    {
        let server = Server::start(issuer.options().with(&["--qp-isolation", isolation]));
        connect(&server).await.batch_execute(ROLES).await.expect("roles");
        let mut config = config(&server);
        config.user("brief").password(issuer.token(&server, &["brief"]));
        let (client, connection) = loop {
            let (client, connection) =
                config.connect(Tls::trusting(&server)).await.expect("a login");
            let connection = tokio::spawn(connection);
            // On a busy machine, the second can pass before BEGIN arrives.
            if client.batch_execute("begin").await.is_ok() {
                break (client, connection);
            }
        };
        client.batch_execute("select pg_sleep(1.2)").await.expect("the transaction goes on");
        client.batch_execute(ending).await.expect("it commits");
        let ended = match ending {
            "commit" => connection.await.expect("no panic"),
            _ => client.batch_execute("select 1").await,
        };
        let ended = ended.expect_err("the server ends the session");
        assert!(format!("{ended:?}").contains("its maximum age"), "{ended:?}");
    }
}

async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let kind = stream.read_u8().await.expect("a message");
    let mut body = vec![0; stream.read_u32().await.expect("a length") as usize - 4];
    stream.read_exact(&mut body).await.expect("a body");
    format!("{}{}", char::from(kind), String::from_utf8_lossy(&body))
}

#[tokio::test]
async fn oauth_method_tells_a_client_where_to_get_a_token_and_accepts_it() {
    let issuer = Issuer::new();
    let server = Server::start(issuer.options());
    connect(&server).await.batch_execute(ROLES).await.expect("roles");
    let bearer = |subject| format!("Bearer {}", issuer.token(&server, &[subject]));
    for (value, is_valid) in
        [(String::new(), false), (bearer("ann"), false), (bearer("bearer"), true)]
    {
        let tls = Tls::trusting(&server).with_application_protocol();
        let mut stream = tls.connect_directly(&server).await.expect("TLS");
        let first = startup(PROTOCOL_3_0, &[("user", "bearer")]).expect("encodable");
        stream.write_all(&first).await.expect("sent");
        assert_eq!(receive(&mut stream).await, "R\0\0\0\nOAUTHBEARER\0\0");
        let data = format!("n,,\x01auth={value}\x01\x01");
        let body =
            [b"OAUTHBEARER\0", &(data.len() as u32).to_be_bytes()[..], data.as_bytes()].concat();
        stream.write_all(&message(b'p', &body)).await.expect("sent");
        let answer = receive(&mut stream).await;
        if is_valid {
            assert_eq!(answer, "R\0\0\0\0");
            continue;
        }
        assert!(answer.contains(r#""quorate/.well-known/openid-configuration""#), "{answer}");
        stream.write_all(&message(b'p', &[1])).await.expect("sent");
        assert!(receive(&mut stream).await.contains("C28000\0MOAuth bearer authentication failed"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clone_accepts_no_token_of_its_source() {
    let (issuer, archive) = (Issuer::new(), TempDir::new().expect("a temporary directory"));
    let archive = archive.path().to_string_lossy();
    let mut source = Server::start(issuer.options().with(&["--archive", &archive]));
    connect(&source).await.batch_execute(ROLES).await.expect("roles");
    let root = issuer.token(&source, &["root"]);
    let shared = issuer.token(&source, &["shared", "--audience", "shop"]);
    assert_eq!(attempt(&source, "ann", &root).await, "ann|jwt:root");
    assert_eq!(attempt(&source, "shared", &shared).await, "shared|jwt:shared");
    assert!(source.stop().success());

    let mut clone = Server::prepare(issuer.options());
    let cloned = command::run(
        &clone.data_directory(),
        &["clone", "--reset-admin-password", "--archive", &archive],
    );
    assert_eq!(cloned.code, Some(0), "{cloned:?}");
    clone.restart();
    assert_eq!(attempt(&clone, "ann", &root).await, refused("ann"));
    assert_eq!(attempt(&clone, "shared", &shared).await, refused("shared"));
    assert_eq!(attempt(&clone, "ann", &issuer.token(&clone, &["root"])).await, "ann|jwt:root");
    let status = forming::status(&clone);
    let option = format!("global_id={}", status["cluster_id"].as_str().expect("an id"));
    assert!(status.to_string().contains(&option), "{status}");

    let rules = RULES.replace("audience=shop", &format!("audience=shop {option}"));
    std::fs::write(issuer.0.path().join("pg_hba.conf"), rules).expect("written");
    clone.kill();
    clone.restart();
    assert_eq!(attempt(&clone, "shared", &shared).await, "shared|jwt:shared");
}
