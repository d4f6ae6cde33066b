//! Tests `--tiny-thresholds`. With that option, even a few rows must take the code paths for large
//! data. Query processors are run both as threads and as processes.

use std::time::Duration;

use tests::connect::{connect, rows};
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server};

const LIMIT: Duration = Duration::from_secs(60);

/// A small transaction spills to disk and is staged before it commits.
#[tokio::test]
async fn tiny_thresholds_option_treats_small_transactions_as_large() {
    for isolation in ["thread", "process"] {
        let mut options = Options::default().with(&["--qp-isolation", isolation]);
        options.environment.push(("QUORATE_TINY_THRESHOLDS".into(), "1".into()));
        let server = Server::start(options.with(&["--lease=1min"]));
        let client = connect(&server).await;
        rows(&client, "create table t (id int primary key)").await;
        rows(&client, "insert into t select generate_series(1, 300)").await;
        let sorted = rows(&client, "select id from t order by -id").await;
        assert_eq!(sorted, Vec::from_iter((1..=300).rev().map(|id| id.to_string())));
        for name in ["quorate_txn_spills_total", "quorate_txn_staged_total"] {
            let counted = poll(LIMIT, || metric(&server, name).filter(|count| *count > 0.0));
            assert!(counted.is_some(), "{name} with {isolation} isolation");
        }
        // With `temp_file_limit = 0`, a sort that spills fails. So the expected error shows that
        // even this small sort spills, which means that the query processor uses the tiny
        // thresholds too.
        rows(&client, "set temp_file_limit = 0").await;
        let sort = "select id from t order by -id";
        assert_eq!(tests::connect::failure(&client, sort).await, "53400", "{isolation}");
    }
}

#[tokio::test]
async fn growing_transaction_spills_to_disk_in_ever_larger_chunks() {
    let options = ["--tiny-thresholds=1", "--qp-isolation=thread"];
    let server = Server::start(Options::default().with(&options));
    let client = connect(&server).await;
    rows(&client, "create table t (id int primary key, pad text)").await;
    rows(&client, "begin").await;
    rows(&client, "insert into t select i, repeat('x', 1000) from generate_series(1, 3000) i")
        .await;
    let spills = poll(LIMIT, || metric(&server, "quorate_txn_spills_total").filter(|n| *n > 0.0));
    assert!(spills.is_some_and(|spills| spills < 80.0), "{spills:?}");
}
