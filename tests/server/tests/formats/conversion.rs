//! Kills a node while it converts the rows of an earlier release to pages.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tests::bank::{self, Load};
use tests::command::{self, assert_intact};
use tests::global::LIMIT;
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server, golden};

use crate::sql;

const KILLS: usize = 4;
const CONVERTED: &str = "quorate_storage_converted_bytes_total";
const FINISHED: &str = "storage has converted its rows to pages";
/// With this seed a step of the conversion has a few KiB, so about 200 KiB are converted per second.
const SMALL_STEPS: &str = "--tiny-thresholds=12";
/// 12 MB of rows, and old versions of some.
const FILL: [&str; 3] = [
    "create table wide (id int primary key, n int, pad text); create index on wide (n);
     insert into wide select i, i, repeat(md5(i::text), 125) from generate_series(1, 3000) i",
    "update wide set n = -n where id % 10 = 0",
    "delete from wide where id % 100 = 1",
];

/// A query for the content of `wide` without the `increments` that were made during the conversion.
fn content(increments: usize) -> String {
    format!(
        "select count(*), sum(n) - {increments},
                sum(id) filter (where pad = repeat(md5(id::text), 125)) from wide"
    )
}

fn converted_bytes(server: &Server) -> f64 {
    metric(server, CONVERTED).unwrap_or(0.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_is_killed_during_the_conversion_to_pages_keeps_all_rows() {
    let environment = vec![("QUORATE_LOG".into(), "warn,storage=info".into())];
    let mut server =
        golden::open("format-5-objects", Options { environment, ..Options::default() });
    bank::create(&server).await.expect("the bank tables are created");
    for statement in FILL {
        sql(&server, statement).await;
    }
    let expected = sql(&server, &content(0)).await;
    assert!(server.stop().success());
    assert!(!server.log().contains("converting"), "the rows were written in the old layout");
    server.options_mut().more.push(SMALL_STEPS.to_owned());
    server.restart();
    let finalized = command::run(&server.data_directory(), &["cluster", "finalize"]);
    assert_eq!(finalized.code, Some(0), "{finalized:?}");

    let (next, mut acknowledged) = (Arc::new(AtomicU64::new(1)), Vec::new());
    for kill in 1..=KILLS {
        let (load, before) = (Load::start(&[&server], &next).await, converted_bytes(&server));
        // These rows are far apart, so that in time the conversion is between them.
        sql(&server, "update wide set n = n + 1 where id in (2, 1500, 3000)").await;
        let has_advanced = poll(LIMIT, || (converted_bytes(&server) > before).then_some(()));
        assert!(has_advanced.is_some(), "nothing was converted before kill {kill}");
        server.kill();
        load.end(&mut acknowledged).await;
        if kill == KILLS {
            server.options_mut().more.clear();
        }
        assert!(!server.log().contains(FINISHED), "kill {kill} came after the conversion");
        server.restart();
    }
    let finished = poll(LIMIT, || server.log().contains(FINISHED).then_some(()));
    assert!(finished.is_some(), "the conversion does not end");
    assert!(converted_bytes(&server) > 0.0, "rows were left to convert at the last kill");
    server.kill();
    server.restart();
    assert_eq!(sql(&server, &content(3 * KILLS)).await, expected);
    assert_eq!(bank::violations(&server, &acknowledged).await, [""; 0]);
    assert_intact(&server);
    golden::assert_answers(&server, &["homes", "filler", "objects", "objects-5"]).await;
}
