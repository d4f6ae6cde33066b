//! Tests backups to stores that are damaged, full, unresponsive or not shared by all nodes. Also
//! tests restores that must be refused.

use std::net::TcpListener;
use std::path::Path;

use tests::command::run_with;
use tests::disk::Disk;
use tests::wait::poll;
use tests::{Server, forming};

use crate::store::{SECRET, Store, options, quorate};
use crate::{LIMIT, archived, refused, sql, start_refused, status_when, succeeded};

#[tokio::test(flavor = "multi_thread")]
async fn failed_restore_blocks_node_startup_until_it_is_resumed() {
    let store = Store::directory();
    let mut target = Server::prepare(options());
    refused(store.run(&target, &["restore"]), 2, "there is no archive");
    let mut source = Server::start(store.options());
    sql(&source, "create table t as select g, md5(g::text) from generate_series(1, 3000) g").await;
    archived(&source).await;
    assert!(source.stop().success());
    for (to, message) in [
        ("-1h", "outside the restorable window"),
        ("2999-01-01T00:00:00Z", "outside the restorable window"),
        ("2027-01-01 10:00:00", "UTC offset"),
        ("nightly", "does not exist"),
    ] {
        refused(store.run(&target, &["restore", "--to", to]), 2, message);
    }
    assert!(!target.data_directory().exists());
    refused(store.run(&source, &["restore"]), 6, "not empty");
    start_refused(&mut Server::prepare(store.options()), 6, "belongs to another cluster");

    let file = &store.files("layers")[0];
    let intact = std::fs::read(file).expect("readable");
    let mut flipped = intact.clone();
    flipped[intact.len() / 2] ^= 1;
    for (bytes, message) in [
        (None, "is missing"),
        (Some(&intact[..99]), "is damaged"),
        (Some(&flipped[..]), "is damaged"),
    ] {
        bytes
            .map_or_else(|| std::fs::remove_file(file), |bytes| std::fs::write(file, bytes))
            .expect("changed");
        for command in [&["clone"][..], &["backup", "verify"], &["restore"]] {
            refused(store.run(&target, command), 8, message);
            start_refused(&mut target, 6, "unfinished restore");
        }
    }
    std::fs::write(file, intact).expect("repaired");
    assert_eq!(succeeded(store.run(&target, &["restore", "--json"]))["resumed"], true);
    target.restart();
    assert_eq!(sql(&target, "select count(*) from t").await, ["3000"]);
}

#[test]
fn restore_does_not_fetch_s3_credentials_by_default_or_print_them() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.set_nonblocking(true).expect("set");
    let own = format!("http://{}", listener.local_addr().expect("bound"));
    let target = Server::prepare(options());
    let restore = |url: &str| {
        run_with(
            &target.data_directory(),
            &["restore", "--archive", url],
            &[("AWS_METADATA_ENDPOINT", &own)],
        )
    };
    refused(restore(&format!("s3://b/p?endpoint={own}")), 2, "no S3 credentials");
    let finished = restore(&format!("s3://key:{SECRET}@b/p?endpoint={own}"));
    assert!(finished.code == Some(2) && !finished.stderr.contains(SECRET), "{finished:?}");
    assert!(listener.accept().is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn node_can_start_and_commit_and_stop_while_its_backup_store_hangs() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("s3://b/p?endpoint=http://{}", silent.local_addr().expect("bound"));
    let mut node = Server::start(options().with(&["--archive", &url]));
    sql(&node, "create table t as select 1").await;
    refused(quorate(&node, &["backup", "status"]), 4, "failing");
    assert!(node.stop().success());
}

#[tokio::main]
async fn fill_the_store() {
    let disk = Disk::mount(32).expect("a tmpfs can be mounted");
    let store = Store::directory_in(disk.path());
    let mut node = Server::start(store.options().with(&["--max-journal-retention", "1MiB"]));
    let first_segment = node.data_directory().join("journal/0000000000000001.log");
    sql(&node, "create table t as select 0 as n, '' as v").await;
    let before = archived(&node).await;
    let filler = disk.fill(0);
    let write = "update t set n = n + 1, v = repeat(md5(n::text), 1 << 15)";
    for _ in 0..10 {
        sql(&node, write).await;
    }
    status_when(&node, |status| status["error"].to_string().contains("No space left"));
    let lost = sql(&node, "select now()").await.remove(0);
    assert!(node.stop().success());
    assert!(first_segment.exists(), "unarchived entries were trimmed below the limit");
    // Restart the node, because the first WAL segment that a node creates after it starts is small.
    // The test can then exceed the limit on retained WAL without having to fill a large segment.
    node.restart();
    for _ in 0..10 {
        sql(&node, write).await;
    }
    poll(LIMIT, || (!first_segment.exists()).then_some(())).expect("the journal is trimmed");

    std::fs::remove_file(filler).expect("removed");
    archived(&node).await;
    status_when(&node, |status| status["warnings"].to_string().contains("gap from"));
    refused(
        store.run(&Server::prepare(options()), &["restore", "--to", &lost]),
        2,
        "outside the restorable window",
    );
    for (to, n) in [(&*before, "0"), ("latest", "20")] {
        assert_eq!(
            sql(&store.fork(&["restore", "--to", to], options()), "select n from t").await,
            [n]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_catches_up_after_its_directory_was_unavailable() {
    let (mut store, other) = (Store::directory(), Store::directory());
    let mut nodes =
        forming::nodes_of(vec![store.options(), store.options(), other.options()], None);
    assert!(nodes[2].log().contains("ignoring --archive"));
    // Kill the first node and make the archive directory unavailable together, as if the directory
    // were on that node's machine.
    nodes[0].kill();
    store.kill();
    status_when(&nodes[1], |status| {
        status["state"] == "failing" && status["error"].to_string().contains("mounted")
    });
    sql(&nodes[1], "create table t as select 7").await;
    let during = sql(&nodes[1], "select now()").await.remove(0);
    assert!(!Path::new(&store.url).exists() && !Path::new(&other.url).exists());
    store.restart();
    nodes[0].restart();
    archived(&nodes[0]).await;
    assert_eq!(sql(&store.fork(&["restore", "--to", &during], options()), "table t").await, ["7"]);
}

mod needs_setup {
    use super::*;

    #[test]
    fn out_of_space_backup_store_delays_log_trimming_only_up_to_a_limit() {
        tests::setup::as_root(fill_the_store);
    }
}
