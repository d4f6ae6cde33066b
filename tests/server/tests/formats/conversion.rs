//! Kills a node while it converts the rows of an earlier release to pages.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tests::Server;
use tests::bank::{self, Load};
use tests::command::assert_intact;
use tests::connect::{config, connect_as, rows};
use tests::global::LIMIT;
use tests::golden::{Deployment, assert_answers};
use tests::server::metric;
use tests::wait::poll;

const KILLS: i32 = 4;
const CONVERTED: &str = "quorate_storage_converted_bytes_total";
const FINISHED: &str = "storage has converted its rows to pages";
/// With this seed a step of the conversion has a few KiB, so about 200 KiB are converted per second.
const SMALL_STEPS: &str = "--tiny-thresholds=12";

/// Adds to three rows that are far apart, so that the conversion is between them.
async fn add(server: &Server, amount: i32) {
    let client = connect_as(server, config(server).dbname("converting")).await.expect("connects");
    rows(&client, &format!("update wide set n = n + {amount} where id in (2, 1500, 3000)")).await;
}

fn converted_bytes(server: &Server) -> f64 {
    metric(server, CONVERTED).unwrap_or(0.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_is_killed_during_the_conversion_to_pages_keeps_all_rows() {
    let deployment = Deployment::unpack("0.6.0-converting", &[]).with(&[SMALL_STEPS]);
    let [mut server] = deployment.open(["node"]);
    bank::create(&server).await.expect("the bank tables are created");

    let (next, mut acknowledged) = (Arc::new(AtomicU64::new(1)), Vec::new());
    for kill in 1..=KILLS {
        let (load, before) = (Load::start(&[&server], &next).await, converted_bytes(&server));
        add(&server, 1).await;
        let has_advanced = poll(LIMIT, || (converted_bytes(&server) > before).then_some(()));
        assert!(has_advanced.is_some(), "nothing was converted before kill {kill}");
        server.kill();
        load.end(&mut acknowledged).await;
        if kill == KILLS {
            server.options_mut().more.retain(|option| option != SMALL_STEPS);
        }
        assert!(!server.log().contains(FINISHED), "kill {kill} came after the conversion");
        server.restart();
    }
    let finished = poll(LIMIT, || server.log().contains(FINISHED).then_some(()));
    assert!(finished.is_some(), "the conversion does not end");
    assert!(converted_bytes(&server) > 0.0, "rows were left to convert at the last kill");
    server.kill();
    server.restart();
    add(&server, -KILLS).await;
    assert_eq!(bank::violations(&server, &acknowledged).await, [""; 0]);
    assert_intact(&server);
    assert_answers(&server, &["converting-9", "filler", "objects"]).await;
}
