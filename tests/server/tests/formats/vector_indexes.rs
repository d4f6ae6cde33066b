//! Vector indexes without quantized vectors are rebuilt in the background.

use std::time::Instant;

use tests::command::assert_intact;
use tests::connect::{config, connect, connect_as, rows};
use tests::global::LIMIT;
use tests::golden::{ARE_REBUILT, Deployment};
use tests::wait::poll_async;
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::crash;

async fn connect_to_options(server: &Server) -> Client {
    connect_as(server, config(server).dbname("options")).await.expect("the database exists")
}

/// The table has an `hnsw` index whose entries a job of release 0.2.0 has moved to trained lists.
#[tokio::test]
async fn searches_and_writes_are_right_while_old_vector_indexes_are_rebuilt() {
    let deployment = Deployment::unpack("0.2.0-node", &[]);
    let mut nodes = deployment.open(["node"]);
    let client = connect_to_options(&nodes[0]).await;
    let identity = "select 'embedded_v_idx'::regclass::oid";
    let before = rows(&client, identity).await;
    rows(&client, "set enable_seqscan = off").await;
    let nearest = |point: &str| format!("select id from embedded order by v <-> '{point}' limit 1");
    let began = Instant::now();
    for id in (1..=1_000).cycle() {
        let is_rebuilt = rows(&client, ARE_REBUILT).await == ["t"];
        // The row moves to a point that is nearer to the query than any other.
        let point = format!("[{}.25,{}]", id % 50, id / 50);
        rows(&client, &format!("update embedded set v = '{point}' where id = {id}")).await;
        assert_eq!(rows(&client, &nearest(&point)).await, [id.to_string()]);
        assert_eq!(rows(&client, &nearest("[7,30]")).await, ["1507"]);
        if is_rebuilt {
            break;
        }
        assert!(began.elapsed() < 2 * LIMIT, "{}", nodes[0].log());
    }
    assert_eq!(rows(&client, identity).await, before);
    let plan = rows(&client, &format!("explain {}", nearest("[1,1]"))).await.join("\n");
    assert!(plan.contains("embedded_v_idx"), "{plan}");
    let indexes = "select count(*) from pg_indexes where tablename = 'embedded'";
    assert_eq!(rows(&client, indexes).await, ["2"]);
    let job = "select status from sys.jobs where description like 'REINDEX%embedded_v_idx'";
    assert_eq!(rows(&client, job).await, ["completed"]);
    crash(&mut nodes);
    assert_eq!(rows(&connect_to_options(&nodes[0]).await, ARE_REBUILT).await, ["t"]);
    assert_intact(&nodes[0]);
}

/// A dump that is taken just before the swap has such an index.
#[tokio::test]
async fn replacement_without_an_old_index_is_removed() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let schema = "create table t (v vector(2)); insert into t values ('[1,2]');
        create index quorate_rebuild_7 on t (v);
        create index quorate_rebuild_8 on t using hnsw (v vector_l2_ops);
        create index quorate_rebuild_own on t using hnsw (v vector_l2_ops)";
    rows(&client, schema).await;
    let names = "select indexname from pg_indexes where tablename = 't' order by 1";
    let is_removed = poll_async(LIMIT, || async {
        (rows(&client, names).await == ["quorate_rebuild_7", "quorate_rebuild_own"]).then_some(())
    });
    assert!(is_removed.await.is_some(), "{:?}", rows(&client, names).await);
    assert_intact(&server);
}
