//! Key commands, and the rotation of an archive's key on a running cluster.

use std::path::Path;

use tests::{Options, Server, forming, global};

use crate::store::{Store, options, quorate};
use crate::{archived, refused, sql, status_when, succeeded};

const OLD: &str = "the-old-key-0123456789abcdef-0123456789";
const NEW: &str = "the-new-key-0123456789abcdef-0123456789";

fn write(folder: &Path, name: &str, key: &str) -> String {
    std::fs::write(folder.join(name), key).expect("written");
    folder.join(name).display().to_string()
}

#[tokio::test]
async fn key_is_rotated_while_nodes_change_their_options_one_at_a_time() {
    let (store, keys) = (Store::directory(), tempfile::tempdir().expect("a directory"));
    let (old, new) = (write(keys.path(), "old", OLD), write(keys.path(), "new", NEW));
    let command = format!("cat '{new}'; cat '{new}' >&2");
    let (with_old, with_new) = (["--archive-key-file", &old], ["--archive-key-command", &command]);
    let small = Options { adjudicators: Some(1), ..store.options() };
    let mut nodes = forming::nodes(3, &small.with(&with_old).with(&["--min-election-timeout=3s"]));
    sql(&nodes[0], "create table t as select 'before' as a").await;
    let before = archived(&nodes[0]).await;
    let mut clone = store.fork(&[&["clone"], &with_old[..]].concat(), options());

    succeeded(quorate(&nodes[0], &["backup", "add-key", "--new-key-command", &command]));
    status_when(&nodes[1], |status| status["warnings"].to_string().contains("retire-key"));
    refused(quorate(&nodes[0], &["backup", "retire-key"]), 2, "old key");
    let set = ["cluster", "set", "--archive-key-command", &command];
    refused(quorate(&nodes[0], &set), 2, "only its own key command");
    for number in 0..nodes.len() {
        let node = &mut nodes[number];
        refused(quorate(node, &["backup", "retire-key", "--check"]), 2, "old key");
        node.kill();
        let more = &mut node.options_mut().more;
        let at = more.iter().position(|one| one == with_old[0]).expect("it has the option");
        more.splice(at..at + 2, with_new.map(str::to_owned));
        node.restart();
        succeeded(quorate(node, &["backup", "retire-key", "--check"]));
        sql(&nodes[0], "insert into t values ('during')").await;
        archived(&nodes[0]).await;
    }
    succeeded(quorate(&nodes[1], &["backup", "retire-key"]));
    let verified = succeeded(quorate(&nodes[0], &["backup", "verify", "--json"]));
    assert_eq!(verified["key_checked"], true);

    // The nodes continue without the key service, but `verify` asks it.
    std::fs::remove_file(&new).expect("removed");
    sql(&nodes[0], "insert into t values ('after')").await;
    succeeded(quorate(&nodes[0], &["backup", "create"]));
    refused(quorate(&nodes[0], &["backup", "verify"]), 4, "the key command ended with");
    write(keys.path(), "new", NEW);

    let target = Server::prepare(options());
    for arguments in [&["restore"][..], &["restore", "--to", &before], &["backup", "list"]] {
        refused(store.run(&target, &[arguments, &with_old].concat()), 2, "wrong key");
    }
    let restored = store.fork(&[&["restore", "--to", &before], &with_new[..]].concat(), options());
    assert_eq!(sql(&restored, "table t").await, ["before"]);
    let seeded = options().with(&["--seed-from", &store.url]).with(&with_new);
    let standby = global::standby(&nodes[0], seeded);
    assert_eq!(sql(&standby, "select count(*) from t").await, ["5"]);

    assert_eq!(sql(&clone, "table t").await, ["before"], "a running clone needs no new key");
    for more in [&with_new[..], &[]] {
        clone.kill();
        *clone.options_mut() = options().with(more);
        clone.restart();
        assert_eq!(sql(&clone, "table t").await, ["before"]);
    }
    let status = status_when(&nodes[0], |status| status["state"] == "ok");
    assert_eq!(status["windows"].as_array().map(Vec::len), Some(1), "no gap: {status:#}");
    let visible = nodes.iter().map(|node| node.log() + &forming::status(node).to_string());
    assert!(visible.into_iter().all(|text| !text.contains(OLD) && !text.contains(NEW)));
}

#[tokio::test]
async fn node_reports_a_key_file_that_no_longer_opens_its_archive() {
    let (store, keys) = (Store::directory(), tempfile::tempdir().expect("a directory"));
    let (own, other) = (write(keys.path(), "own", OLD), write(keys.path(), "other", NEW));
    let node = Server::start(store.options().with(&["--archive-key-file", &own]));
    archived(&node).await;
    refused(
        quorate(&node, &["backup", "retire-key", "--check", "--archive-key-file", &other]),
        2,
        "wrong key",
    );
    for (key, is_reported) in [(NEW, true), (OLD, false)] {
        write(keys.path(), "own", key);
        status_when(&node, |status| status.to_string().contains("no longer opens") == is_reported);
    }
}
