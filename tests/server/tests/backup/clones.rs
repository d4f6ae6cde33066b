//! Tests that a clone is isolated from its source, survives restarts and the loss of its source,
//! accepts new nodes, and can itself be backed up and cloned.

use tests::command::assert_intact;
use tests::{Server, forming};

use crate::store::{Store, options};
use crate::{archived, refused, sql, start_refused, succeeded};

const CONTENT: &str = "select count(*), sum(n), max(id) from t";

#[tokio::test(flavor = "multi_thread")]
async fn clone_is_an_independent_cluster() {
    let (mut store, second_store) = (Store::directory(), Store::directory());
    let source = Server::start(store.options());
    let schema = "create table t (id int primary key, v text unique, n bigint not null with (merge = delta));
                  insert into t select g, md5(g::text), 1 from generate_series(1, 2000) g";
    sql(&source, schema).await;
    archived(&source).await;
    let mut clone = store.fork(&["clone"], options().with(&["--qp-isolation", "process"]));
    sql(&source, "update t set n = n + 1").await;
    sql(&clone, "delete from t where id > 1000; update t set n = n + 5 where id = 1").await;
    assert!(
        sql(&clone, "insert into t values (0, md5('7'), 0) on conflict do nothing returning id")
            .await
            .is_empty()
    );
    assert_eq!(sql(&source, CONTENT).await, ["2000|4000|2000"]);
    drop(source);

    clone.kill();
    store.kill();
    start_refused(&mut clone, 6, "this clone needs the archive");
    store.restart();
    *clone.options_mut() = store.options();
    start_refused(&mut clone, 6, "belongs to another cluster");
    *clone.options_mut() = second_store.options();
    clone.restart();
    let joined = forming::join(&clone, vec![options()]);
    for node in [&clone, &joined[0]] {
        assert_eq!(sql(node, CONTENT).await, ["1000|1005|1000"]);
        assert_intact(node);
    }
    archived(&clone).await;
    assert!(forming::status(&clone)["backup"]["parent"]["time"].is_string());
    clone.kill();

    let listed = succeeded(store.run(&clone, &["backup", "list", "--json"]));
    let name = listed[0]["name"].as_str().expect("the clone is listed");
    refused(store.run(&clone, &["backup", "delete", name]), 2, "--force");
    succeeded(store.run(&clone, &["backup", "delete", name, "--force"]));
    start_refused(&mut clone, 6, "was deleted");
    drop((joined, clone, store));
    let grandchild = second_store.fork(&["clone"], options());
    sql(&grandchild, "alter table t alter column id type bigint").await;
    assert_eq!(sql(&grandchild, CONTENT).await, ["1000|1005|1000"]);
}
