//! Tests the metrics that count memory allocations and keys written to the storage engine.

use tests::connect::connect;
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server};

use crate::LIMIT;

#[tokio::test(flavor = "multi_thread")]
async fn insert_increases_the_written_keys_and_allocations_metrics() {
    let server = Server::start(Options::adjudicators(1));
    let client = connect(&server).await;
    client.batch_execute("create table t (id int primary key)").await.expect("a table");
    let read = |name| metric(&server, name).expect("the node exports the counter");
    let (keys, allocations) = ("quorate_storage_written_keys_total", "quorate_allocations_total");
    let (keys_before, allocations_before) = (read(keys), read(allocations));

    client.batch_execute("insert into t select generate_series(1, 1000)").await.expect("rows");

    let have_risen = || read(keys) > keys_before && read(allocations) > allocations_before;
    assert!(poll(LIMIT, || have_risen().then_some(())).is_some());
    assert!(read(keys) < keys_before + 1_000.0, "the rows share their pages");
}
