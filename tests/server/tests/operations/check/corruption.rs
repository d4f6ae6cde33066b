//! Tests that `/readyz`, the node's status and the exit codes report a flipped bit in a storage
//! file.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use tests::bank::connect_soon;
use tests::command::{self, assert_intact, check};
use tests::connect::{connect, failure, rows};
use tests::server::{http_get, metric};
use tests::{Options, Server, forming, golden};

const EXIT_CORRUPT: Option<i32> = Some(8);

fn files(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn size(path: &Path) -> u64 {
    path.metadata().map_or(0, |metadata| metadata.len())
}

fn flip_bit(path: &Path, offset: u64) {
    let file = File::options().read(true).write(true).open(path).expect("opened");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("read");
    file.write_all_at(&[byte[0] ^ 1], offset).expect("written");
}

fn largest_sstable(server: &Server) -> PathBuf {
    let keyspaces = files(&server.data_directory().join("storage/keyspaces"));
    let tables = keyspaces.flat_map(|keyspace| files(&keyspace.join("tables")));
    tables.max_by_key(|path| size(path)).expect("the archive has an SSTable")
}

fn assert_reported(server: &Server) {
    let status = command::run(&server.data_directory(), &["status", "--wait", "60s"]);
    assert_eq!(status.code, EXIT_CORRUPT, "{status:?}");
    assert_eq!(forming::status(server)["storage"]["condition"], "corrupt");
    let (code, body) = http_get(server.http_address(), "/readyz").expect("answered");
    assert!(code == 503 && body.contains("corrupt"), "{code} {body}");
    assert_eq!(metric(server, "quorate_storage_corrupt"), Some(1.0));
}

#[tokio::test]
async fn corrupt_block_keeps_the_node_unready_until_the_file_is_restored() {
    let mut server = Server::prepare(Options::default().with(&["--cache", "1MiB"]));
    golden::install("format-3-objects", &server);
    // The conversion to pages begins at the start, and would move the block's rows elsewhere.
    let table = largest_sstable(&server);
    flip_bit(&table, size(&table) / 2);
    server.spawn();
    let client = connect_soon(&server).await;
    assert_eq!(failure(&client, "select count(v) from filler").await, "XX001");
    assert_reported(&server);
    assert_eq!(rows(&client, "select count(*) from shop.customers").await, ["3"]);
    let problems = &check(&server, &[])["problems"];
    assert_eq!(problems[0]["object"], "storage files", "{problems:#}");
    assert_eq!(problems[1]["object"], "table public.filler", "{problems:#}");
    server.kill();
    server.spawn();
    assert_reported(&server);

    server.kill();
    flip_bit(&table, size(&table) / 2);
    server.restart();
    assert_intact(&server);
}

#[tokio::test]
async fn startup_rebuilds_a_footer_and_exits_with_8_if_rows_are_lost() {
    let mut server = Server::start(Options::default());
    rows(&connect(&server).await, "create table t as select 1 as v").await;
    server.stop();
    // The end of a file says where its parts are.
    let table = largest_sstable(&server);
    flip_bit(&table, size(&table) - 60);
    server.restart();
    assert_intact(&server);
    server.stop();
    std::fs::write(largest_sstable(&server), []).expect("emptied");
    server.spawn();
    assert_eq!(server.wait_exit().code(), EXIT_CORRUPT);
}
