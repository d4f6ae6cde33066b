//! Tests of the backup commands: settings, named snapshots, status and encryption.

use tests::connect::{config, connect_as};
use tests::server::metric;
use tests::{Options, Server, forming};

use crate::store::{Store, options, quorate};
use crate::{archived, refused, sql, start_refused, status_when, succeeded};

#[tokio::test(flavor = "multi_thread")]
async fn backup_settings_and_snapshots_are_managed_on_a_running_cluster() {
    let store = Store::directory();
    let mut node =
        Server::start(options().with(&["--archive-retention", "2d", "--qp-isolation", "process"]));
    assert_eq!(succeeded(quorate(&node, &["backup", "status", "--json"]))["state"], "off");
    refused(quorate(&node, &["backup", "create", "x"]), 2, "backup is off");
    for retention in ["0", "23h", "36d"] {
        refused(
            quorate(&node, &["cluster", "set", "--archive-retention", retention]),
            2,
            "1d and 35d",
        );
    }
    sql(&node, "create table t as select 1 as a").await;
    succeeded(store.run(&node, &["cluster", "set", "--archive-retention", "35d"]));
    status_when(&node, |status| status["state"] == "ok");
    sql(&node, "insert into t values (2)").await;
    succeeded(quorate(&node, &["backup", "create", "two"]));
    assert_eq!(
        sql(&node, "select kind, name, size_bytes > 0 from sys.backups order by 1").await,
        ["continuous||t", "snapshot|two|t"]
    );
    refused(quorate(&node, &["backup", "create", "two"]), 2, "already exists");
    refused(quorate(&node, &["backup", "create", "latest"]), 2, "invalid backup name");

    // A clean stop archives the last commit. The restart with unchanged options must not undo the
    // settings made by `cluster set`.
    sql(&node, "insert into t values (3)").await;
    assert!(node.stop().success());
    for (to, sum) in [("latest", "6"), ("two", "3")] {
        assert_eq!(
            sql(&store.fork(&["restore", "--to", to], options()), "select sum(a) from t").await,
            [sum]
        );
    }
    node.restart();
    let status = status_when(&node, |status| status["state"] == "ok");
    assert_eq!(status["retention_seconds"], 35 * 86_400);
    assert!(quorate(&node, &["status"]).stdout.contains(&store.url));
    assert_eq!(metric(&node, "quorate_backup_enabled"), Some(1.0));
    let ends = ["earliest_restorable", "latest_restorable"]
        .map(|end| status[end].as_str().expect("a time"));
    // The latest restorable time keeps advancing even while the cluster is idle.
    archived(&node).await;
    for to in [ends[0], ends[1], "-1s"] {
        succeeded(store.run(&node, &["backup", "verify", "--to", to]));
    }
    succeeded(quorate(&node, &["backup", "delete", "two"]));
    refused(quorate(&node, &["backup", "delete", "two"]), 2, "does not exist");
    assert_eq!(succeeded(quorate(&node, &["backup", "list", "--json"])), serde_json::json!([]));
    for off in ["off", "OFF", "None"] {
        succeeded(quorate(&node, &["cluster", "set", "--archive", off]));
        assert_eq!(forming::status(&node)["backup"]["enabled"], false);
    }
}

/// A restore preserves the passwords of roles.
#[tokio::test(flavor = "multi_thread")]
async fn encrypted_archive_can_be_read_only_with_its_key() {
    const KEY: &str = "0123456789abcdef-the-key-0123456789abcdef";
    const ROW: &str = "qZ7xWv9KpL2m";
    let (store, keys) = (Store::directory(), tempfile::tempdir().expect("a directory"));
    let [key, wrong, short] = [KEY, &KEY[1..], "short"].map(|secret| {
        let path = keys.path().join(secret.len().to_string());
        std::fs::write(&path, secret).expect("written");
        path.display().to_string()
    });
    let with_key =
        |key| Options { secure: true, ..store.options() }.with(&["--archive-key-file", key]);
    start_refused(&mut Server::prepare(with_key(&short)), 2, "random bytes");
    let mut source = Server::start(with_key(&key));
    sql(&source, &format!("create table t as select '{ROW}' as a")).await;
    archived(&source).await;
    let mut visible = forming::status(&source).to_string() + &source.log();
    source.kill();
    for file in ["", "layers", "edits", "checkpoints"].iter().flat_map(|folder| store.files(folder))
    {
        visible += &String::from_utf8_lossy(&std::fs::read(file).expect("readable"));
    }
    assert!([KEY, ROW, "SCRAM-SHA"].iter().all(|secret| !visible.contains(secret)));
    *source.options_mut() = with_key(&wrong);
    start_refused(&mut source, 2, "wrong key");
    let target = Server::prepare(options());
    refused(store.run(&target, &["restore"]), 2, "is encrypted");
    refused(store.run(&target, &["clone", "--archive-key-file", &wrong]), 2, "wrong key");

    let restored = store.fork(&["restore", "--archive-key-file", &key], Options::secure());
    assert_ne!(
        std::fs::read(restored.authority_file()).ok(),
        std::fs::read(source.authority_file()).ok()
    );
    assert!(
        quorate(&restored, &["sql", "--password", &source.password(), "-c", "table t"])
            .stdout
            .contains(ROW)
    );
    let reset = store.fork(
        &["clone", "--archive-key-file", &key, "--reset-admin-password"],
        Options::secure().with(&["--archive-key-file", &key]),
    );
    assert_eq!(sql(&reset, "table t").await, [ROW]);
    assert!(connect_as(&reset, config(&reset).password(source.password())).await.is_err());
    // A node that was started with `--archive-key-file` must use that key when backup is turned on
    // later.
    let second = Store::directory();
    succeeded(second.run(&reset, &["cluster", "set"]));
    refused(second.run(&target, &["restore"]), 2, "is encrypted");
}
