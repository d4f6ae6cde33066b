//! Tests backup when a node's data directory is rolled back to an earlier snapshot of its disk.

use tests::Server;
use tests::rollback::{raise_ceilings, roll_back, snapshot};

use crate::store::{Store, options, quorate};
use crate::{archived, sql, status_when, succeeded};

/// A rollback that loses only ceiling entries makes the journal diverge from the archive, unless the
/// node starts so slowly that it appends as many again before its first commit. The backup must then
/// be complete, and the test repeats the rollback with more entries to lose.
#[tokio::test(flavor = "multi_thread")]
async fn backup_never_silently_omits_commits_after_a_disk_rollback() {
    for lost_ceilings in [12, 36, 108] {
        if is_refused_after_rollback(lost_ceilings).await {
            return;
        }
    }
    panic!("the backup never reported a divergence");
}

async fn is_refused_after_rollback(lost_ceilings: usize) -> bool {
    let store = Store::directory();
    let mut source = Server::start(store.options());
    sql(&source, "create table t (id int primary key)").await;
    archived(&source).await;
    let saved = snapshot(&source);
    raise_ceilings(&source, lost_ceilings).await;
    archived(&source).await;
    roll_back(&mut source, &saved);
    source.restart();
    for id in 0..20 {
        sql(&source, &format!("insert into t values ({id})")).await;
    }
    let is_refused = |status: &serde_json::Value| {
        status["state"] == "failing" && status["error"].to_string().contains("have diverged")
    };
    if !is_refused(&status_when(&source, |status| is_refused(status) || status["state"] == "ok")) {
        succeeded(quorate(&source, &["backup", "create", "after"]));
        let restored = store.fork(&["restore", "--to", "after"], options());
        assert_eq!(sql(&restored, "select count(*) from t").await, ["20"]);
        return false;
    }
    let restored = store.fork(&["restore"], options());
    assert_eq!(sql(&restored, "select count(*) from t").await, ["0"]);
    let new = Store::directory();
    succeeded(quorate(&source, &["cluster", "set", "--archive", &new.url]));
    status_when(&source, |status| status["state"] == "ok");
    true
}
