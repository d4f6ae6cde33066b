//! Remote reads while their holders are frozen, or have lost their quorum.

use rustix::process::Signal;
use tests::connect::{connect, failure, rows};
use tests::{Options, forming};

use super::run;

#[tokio::test]
async fn reads_of_frozen_holders_can_be_cancelled_and_stale_reads_need_no_quorum() {
    let options = forming::stall_tolerant(Options::default());
    let mut holders = forming::nodes_of(vec![options.clone(); 3], None);
    let gateway =
        |isolation| options.clone().with(&["--role=gateway", "--qp-isolation", isolation]);
    let gateways = forming::join(&holders[0], vec![gateway("thread"), gateway("process")]);
    let writer = connect(&holders[0]).await;
    run(&writer, "create table t (id int primary key) with (autovacuum_enabled = false)").await;
    run(&writer, "insert into t select generate_series(1, 100) * 1024").await;
    let mut readers = Vec::new();
    for node in &gateways {
        let reader = connect(node).await;
        run(&reader, "begin isolation level repeatable read").await;
        assert_eq!(rows(&reader, "select count(*) from t").await, ["100"]);
        readers.push(reader);
    }

    holders.iter().for_each(|node| node.signal(Signal::STOP));
    for reader in &readers {
        for query in ["select count(*) from t", "select * from t where id = 1024"] {
            run(reader, "savepoint s; set local statement_timeout = 200").await;
            assert_eq!(failure(reader, query).await, "57014", "{query}");
            run(reader, "rollback to s").await;
        }
        run(reader, "rollback; set quorate.max_staleness = '1h'").await;
    }

    holders[1..].iter_mut().for_each(|node| node.kill());
    holders[0].signal(Signal::CONT);
    for reader in &readers {
        assert_eq!(rows(reader, "select count(*) from t").await, ["100"]);
    }
}
