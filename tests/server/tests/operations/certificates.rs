//! Certificates of running nodes: renewal, revocation and the replacement of the CA.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tests::connect::{Tls, config, connect, connect_through, rows, try_connect};
use tests::server::{metric, program};
use tests::wait::{poll, poll_async};
use tests::{Options, Server, forming};

use crate::LIMIT;

const REMAINING: &str = "quorate_certificate_remaining_seconds";

fn cert(directory: &Path, arguments: &[&str]) {
    let mut command = Command::new(program());
    command.env_clear().args(["cert", "--certs-dir"]).arg(directory).args(arguments);
    let output = command.output().expect("the program can be started");
    assert!(output.status.success(), "{output:?}");
}

fn authority(days: &str) -> TempDir {
    let directory = TempDir::new().expect("a directory");
    cert(directory.path(), &["create-ca", "--days", days]);
    directory
}

fn with_path(options: Options, name: &str, path: &Path) -> Options {
    options.with(&[name, &path.display().to_string()])
}

fn messages(server: &Server) -> String {
    forming::status(server)["messages"].to_string()
}

async fn until_login_is(expected: bool, server: &Server, user: &str, tls: &Tls) {
    let reached = poll_async(LIMIT, || async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let client = connect_through(tls.clone(), config(server).user(user)).await;
        (client.is_ok() == expected).then_some(())
    });
    assert!(reached.await.is_some(), "{user}: {}", server.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_revocation_and_ca_rotation_are_reloaded_automatically() {
    let directory = authority("5");
    let ca = directory.path();
    let rules = ca.join("rules");
    std::fs::write(&rules, "hostssl all admin all scram-sha-256\nhostssl all all all cert")
        .expect("written");
    let options = with_path(with_path(Options::secure(), "--ca-dir", ca), "--hba-file", &rules);
    let server = Server::start(options);
    assert!(messages(&server).contains("the CA"), "{}", messages(&server));
    assert!(metric(&server, REMAINING).is_some_and(|left| left <= 5.0 * 86_400.0));
    rows(&connect(&server).await, "create role ann login; create role bob login").await;
    // An invalid HBA file must not block the reload of certificates.
    std::fs::write(&rules, "nonsense").expect("written");
    let client = |user: &str| Tls::presenting(&server, &ca.join(format!("client-{user}")));
    for user in ["ann", "bob"] {
        cert(ca, &["create-client", user]);
        until_login_is(true, &server, user, &client(user)).await;
    }
    let ann = client("ann");
    cert(ca, &["revoke-client", "ann"]);
    until_login_is(false, &server, "ann", &ann).await;

    cert(ca, &["rotate", "--authority"]);
    let trusted = |file: &Path| std::fs::read(file).expect("readable");
    poll(LIMIT, || {
        (trusted(&server.authority_file()) == trusted(&ca.join("ca.crt"))).then_some(())
    })
    .expect("the node trusts both");
    let old_bob = client("bob");
    cert(ca, &["rotate"]);
    until_login_is(true, &server, "bob", &client("bob")).await;
    poll(LIMIT, || metric(&server, REMAINING).filter(|left| *left > 300.0 * 86_400.0))
        .expect("the node presents a certificate of the new CA");
    until_login_is(true, &server, "bob", &old_bob).await;
    cert(ca, &["rotate", "--forget-old"]);
    until_login_is(false, &server, "bob", &old_bob).await;
    until_login_is(true, &server, "bob", &client("bob")).await;
    assert!(!messages(&server).contains("expire"), "{}", messages(&server));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_accepts_connections_after_its_first_certificate_expires() {
    let directory = authority("100");
    let options = with_path(Options::secure(), "--ca-dir", directory.path());
    let first = Server::start(options.clone().with(&["--cert-lifetime", "8s"]));
    let file = first.data_directory().join("certs/node.crt");
    // A certificate is renewed halfway through its lifetime. After three renewals, the node's
    // original certificate has therefore expired.
    for _ in 0..3 {
        let before = std::fs::read(&file).expect("readable");
        poll(LIMIT, || std::fs::read(&file).ok().filter(|now| *now != before)).expect("renewed");
    }
    let client = poll_async(LIMIT, || async { try_connect(&first).await.ok() }).await;
    assert_eq!(rows(&client.expect("a valid certificate"), "select 1").await, ["1"]);
    let joined = forming::join(&first, vec![options]);
    assert_eq!(forming::status(&joined[0])["cluster_id"], forming::status(&first)["cluster_id"]);
}

#[test]
fn status_describes_the_served_certificate_when_reload_fails() {
    let directory = authority("100");
    let (ca, folder) = (directory.path(), directory.path().join("node-1"));
    cert(ca, &["create-node", "--node-id", "1", "--lifetime", "2h"]);
    let server = Server::start(with_path(Options::secure(), "--certs-dir", &folder));
    let until = |text: &str, is_shown: bool| {
        let reached = poll(LIMIT, || (messages(&server).contains(text) == is_shown).then_some(()));
        assert!(reached.is_some(), "{text}: {}", messages(&server));
    };
    cert(ca, &["create-node", "--node-id", "2"]);
    let own = std::fs::read(folder.join("node.crt")).expect("readable");
    std::fs::copy(ca.join("node-2/node.crt"), folder.join("node.crt")).expect("copied");
    until("could not reload", true);
    assert!(messages(&server).contains("expires") && metric(&server, REMAINING) <= Some(7_200.0));
    std::fs::write(folder.join("node.crt"), own).expect("written");
    cert(ca, &["rotate"]);
    until("expires", false);
    cert(ca, &["revoke-node", "--node-id", "1"]);
    until("has been revoked", true);
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_rejects_a_wrong_certificate_but_applies_revocations() {
    let (directory, foreign) = (authority("100"), authority("100"));
    let (ca, folder) = (directory.path(), directory.path().join("node-1"));
    for (ca, node) in [(ca, "1"), (ca, "2"), (foreign.path(), "1")] {
        cert(ca, &["create-node", "--node-id", node, "localhost", "127.0.0.1"]);
    }
    cert(ca, &["create-client", "ann"]);
    let rules = ca.join("rules");
    std::fs::write(&rules, "hostssl all admin all scram-sha-256\nhostssl all all all cert")
        .expect("written");
    let options = with_path(Options::secure(), "--certs-dir", &folder);
    let server = Server::start(with_path(options, "--hba-file", &rules));
    rows(&connect(&server).await, "create role ann login").await;
    let ann = Tls::presenting(&server, &ca.join("client-ann"));
    for (source, reason) in [
        (ca.join("node-2"), "it is for node-2"),
        (foreign.path().join("node-1"), "no CA in ca.crt has signed it"),
    ] {
        for file in ["node.key", "node.crt"] {
            std::fs::copy(source.join(file), folder.join(file)).expect("copied");
        }
        let refused = poll(LIMIT, || messages(&server).contains(reason).then_some(()));
        assert!(refused.is_some(), "{reason}: {}", messages(&server));
        until_login_is(true, &server, "ann", &ann).await;
    }
    std::fs::write(folder.join("node.key"), "").expect("written");
    cert(ca, &["revoke-client", "ann"]);
    std::fs::copy(ca.join("ca.crl"), folder.join("ca.crl")).expect("copied");
    until_login_is(false, &server, "ann", &ann).await;
    assert_eq!(rows(&connect(&server).await, "select 1").await, ["1"]);
}

#[test]
fn oversized_hba_file_is_rejected() {
    let mut server = Server::prepare(Options::secure().with(&["--hba-file", "/dev/zero"]));
    server.spawn();
    assert!(!server.wait_exit().success());
    assert!(server.log().contains("larger than 4 MiB"), "{}", server.log());
}
