//! Tests of password hashes, of the generated node certificate, and of revoked client certificates.

use std::process::Command;

use tests::connect::{Tls, config, connect, connect_as, connect_through, failure};
use tests::server::program;
use tests::{Options, Server};

use super::{run, value};

/// Runs `quorate cert` on the node's own CA. Returns the command's output if it succeeds.
fn cert(server: &Server, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(program());
    command.arg("cert").arg("--certs-dir").arg(server.data_directory().join("certs"));
    let output = command.args(arguments).output().expect("the program runs");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// An MD5 hash is refused, and the verifier uses the `scram_iterations` setting.
#[tokio::test(flavor = "multi_thread")]
async fn passwords_are_stored_only_as_scram_verifiers() {
    let server = Server::start(Options::secure());
    let admin = connect(&server).await;
    run(&admin, "set scram_iterations = 77; create role ann login password 'md5 is no hash'").await;
    let stored = value(&admin, "select rolpassword from pg_authid where rolname = 'ann'").await;
    assert!(stored.starts_with("SCRAM-SHA-256$77:"), "{stored}");
    for (sql, code) in [
        ("alter role ann password 'md50123456789abcdef0123456789abcdef'", "0A000"),
        ("set scram_iterations = 2000000; alter role ann password 'x'", "22023"),
    ] {
        assert_eq!(failure(&admin, sql).await, code);
    }
    run(&admin, &format!("create role bob login password '{stored}'")).await;
    for user in ["ann", "bob"] {
        connect_as(&server, config(&server).user(user).password("md5 is no hash"))
            .await
            .expect(user);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_certificate_names_the_advertised_host() {
    let advertising = |host| Options::secure().with(&["--advertise-host", host]);
    let verifies = async |server: &Server, host: &str| {
        let address = server.sql_address();
        let mut config = tokio_postgres::Config::new();
        config.host(host).hostaddr(address.ip()).port(address.port());
        connect_as(server, config.user("admin").password(server.password())).await.is_ok()
    };
    let mut server = Server::start(advertising("127.0.0.2"));
    assert!(verifies(&server, "127.0.0.2").await && !verifies(&server, "127.0.0.3").await);
    let authority = std::fs::read(server.authority_file()).expect("generated");
    server.stop();
    *server.options_mut() = advertising("127.0.0.3");
    server.restart();
    assert!(verifies(&server, "127.0.0.2").await && verifies(&server, "127.0.0.3").await);
    assert_eq!(std::fs::read(server.authority_file()).expect("kept"), authority);
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_client_certificate_is_rejected_during_ca_rotation() {
    let server = Server::start(Options::secure());
    let (admin, certs) = (connect(&server).await, server.data_directory().join("certs"));
    run(&admin, "create role ann login; create role bob login").await;
    std::fs::write(server.data_directory().join("pg_hba.conf"), "hostssl all all all cert")
        .expect("writable");
    let issue = |user: &str| {
        cert(&server, &["create-client", user]).expect("issued");
        Tls::presenting(&server, &certs.join(format!("client-{user}")))
    };
    let accepts = async |user: &str, tls: &Tls| {
        run(&admin, "select pg_reload_conf()").await;
        connect_through(tls.clone(), config(&server).user(user)).await.is_ok()
    };
    let (ann, bob) = (issue("ann"), issue("bob"));
    assert!(accepts("ann", &ann).await);
    cert(&server, &["rotate", "--authority"]).expect("rotated");
    cert(&server, &["revoke-client", "ann"]).expect("revoked");
    assert!(!accepts("ann", &ann).await && accepts("bob", &bob).await);
    assert!(accepts("ann", &issue("ann")).await);

    let file = |name: &str| certs.join(name).display().to_string();
    cert(&server, &["revoke-client", "--file", &file("client-bob/client.crt")]).expect("revoked");
    assert_eq!(cert(&server, &["revoke-client", "--file", &file("node.crt")]), None);
    assert!(!accepts("ann", &ann).await && !accepts("bob", &bob).await);
    std::fs::write(file("ca.crl"), "damaged").expect("writable");
    assert!(!accepts("ann", &ann).await, "the last valid list stays in force");
}
