//! `quorate support-bundle`: what the archive has, and what it must not have.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::connect::{connect, failure, rows};
use tests::{Server, command, forming};

use crate::remote_commands::{Laptop, assert_fails, with_authority};

/// Every planted secret, constant and row value contains this word or this number.
const WORD: &str = "zqxjk";
const NUMBER: &str = "918273645546";

const STATEMENTS: &str = "
    create role ann login password 'zqxjk-password';
    alter role ann set application_name = 'zqxjk-setting';
    create type mood as enum ('zqxjk-label');
    create table t (k text primary key, n bigint default 918273645546 check (k <> 'zqxjk-check'));
    comment on table t is 'zqxjk-comment';
    insert into t values ('zqxjk-key', 918273645546), ('zqxjk-other', 918273645546);
    create subscription s connection 'host=127.0.0.1 port=1 password=zqxjk' publication p
        with (connect = false);
    select pg_sleep(0.01), 'zqxjk-slow' /* zqxjk-remark */;
    do $$ begin raise log 'zqxjk-raised' using detail = 'zqxjk-detail'; end $$";
const FAILURES: [&str; 3] = [
    "insert into t values ('zqxjk-key')",
    "select k::int from t",
    "create unique index concurrently on t (n)",
];

fn tar(folder: &Path, arguments: &[&str]) -> String {
    let output = Command::new("tar").current_dir(folder).args(arguments).output().expect("tar");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Writes rows, and makes statements fail, conflict and be slow.
async fn plant_values(nodes: &[Server]) {
    let password = |node: &Server| node.data_directory().join("admin-password");
    std::fs::copy(password(&nodes[0]), password(&nodes[1])).expect("copied");
    let (one, other) = (connect(&nodes[0]).await, connect(&nodes[1]).await);
    for client in [&one, &other] {
        rows(client, "set log_statement = 'all'; set log_min_error_statement = error").await;
    }
    for statement in STATEMENTS.split(";\n") {
        rows(&one, statement).await;
    }
    for statement in FAILURES {
        failure(&other, statement).await;
    }
    let update = "update t set n = n + 1 where k = 'zqxjk-key'";
    rows(&one, &format!("begin isolation level repeatable read; {update}")).await;
    rows(&other, update).await;
    assert_eq!(failure(&one, "commit").await, "40001");
}

#[tokio::test]
async fn support_bundle_covers_every_node_and_has_no_rows_constants_or_secrets() {
    let files = TempDir::new().expect("a directory");
    let key_command = format!("echo {}", WORD.repeat(10));
    let mut options = with_authority(files.path()).with(&["--log-level=debug", "--slow-query=1ms"]);
    options = options.with(&["--archive-key-command", &key_command, "--concurrency=optimistic"]);
    options.environment.push(("QUORATE_LOG".into(), "debug,openraft=error".into()));
    let mut nodes = forming::nodes(3, &options);
    let (laptop, password) = (Laptop::trusting(&nodes[0]), nodes[0].password());
    let (admin, archive) = (("admin", password.as_str()), files.path().join("archive"));
    let mut set = ["cluster", "set", "--archive-key-command", &key_command].to_vec();
    set.extend(["--archive", archive.to_str().expect("text")]);
    assert_eq!(command::run(&nodes[0].data_directory(), &set).code, Some(0));
    plant_values(&nodes).await;
    assert!(nodes[..2].iter().all(|node| node.log().contains(WORD)), "the logs have values");
    assert_fails(&laptop.run(&nodes[0], ("ann", "zqxjk-wrong"), "support-bundle"), 1, "password");
    let refused = laptop.run(&nodes[0], ("ann", "zqxjk-password"), "support-bundle");
    assert_fails(&refused, 1, "not a superuser");
    assert_eq!(std::fs::read_dir(laptop.path()).expect("readable").count(), 1, "only ca.crt");

    let printed = laptop.succeed(&nodes[0], admin, "support-bundle all.tar.gz");
    assert_eq!(printed, "wrote all.tar.gz with 3 of 3 nodes\n");
    assert_fails(&laptop.run(&nodes[0], admin, "support-bundle all.tar.gz"), 1, "exists");
    let read = |archive: &str, name: &str| {
        tar(laptop.path(), &["-xzOf", archive, &format!("quorate-support/{name}")])
    };
    let mut secrets = vec![WORD.to_owned(), NUMBER.to_owned(), password.clone()];
    secrets
        .extend(["7a71786a6b", "122, 113, 120", "PRIVATE KEY", "SCRAM-SHA-256$"].map(String::from));
    for (node, id) in nodes.iter().zip(1..) {
        for (name, part) in [
            ("status.json", format!("\"http_addr\": \"{}\"", node.http_address())),
            ("options.toml", "slow-query = \"1ms\"".to_owned()),
            ("events.jsonl", "\"kind\":\"ddl\"".to_owned()),
            ("metrics.txt", "quorate_cluster_nodes 3".to_owned()),
            ("log.jsonl", "storage opened".to_owned()),
        ] {
            let text = read("all.tar.gz", &format!("node-{id}/{name}"));
            assert!(text.contains(&part), "{name} of node {id} lacks {part}:\n{text}");
        }
        let running = std::fs::read(node.data_directory().join("running.json")).expect("readable");
        let running = serde_json::Deserializer::from_slice(&running).into_iter::<Value>().next();
        let token = running.expect("a document").expect("JSON")["command_token"].take();
        secrets.push(token.as_str().expect("a token").to_owned());
    }

    nodes[2].kill();
    let path = laptop.path().join("down.tar.gz");
    let local =
        command::run(&nodes[1].data_directory(), &["support-bundle", &path.to_string_lossy()]);
    assert!(local.code == Some(0) && local.stdout.contains("node 3 is incomplete"), "{local:?}");
    let summary: Value = serde_json::from_str(&read("down.tar.gz", "summary.json")).expect("JSON");
    assert_eq!(
        [&summary["nodes"], &summary["incomplete"][0]["node_id"]],
        [&json!([1, 2, 3]), &json!(3)]
    );
    assert!(read("down.tar.gz", "node-1/log.jsonl").contains("storage opened"));

    for archive in ["all.tar.gz", "down.tar.gz"] {
        for line in tar(laptop.path(), &["-xzOf", archive]).lines() {
            assert!(!secrets.iter().any(|secret| line.contains(secret)), "{archive}: {line}");
        }
    }
}
