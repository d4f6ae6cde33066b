//! Tests `pg_current_snapshot()` against running, committed and aborted transactions.

use tests::connect::{connect, rows};
use tests::{Options, Server};

const APPEND: &str = "insert into outbox values (pg_current_xact_id()::text::bigint) returning id";
/// The rows that no running transaction can precede any more.
const READY: &str =
    "select id from outbox where id < txid_snapshot_xmin(txid_current_snapshot()) order by id";

fn is_visible(id: &str) -> String {
    format!("select pg_visible_in_snapshot('{id}', pg_current_snapshot())")
}

#[tokio::test]
async fn running_transaction_holds_back_xmin_until_it_ends() {
    let server = Server::start(Options::default());
    let (slow, reader) = (connect(&server).await, connect(&server).await);
    reader.batch_execute("create table outbox (id bigint primary key)").await.expect("created");
    for (end, committed) in [("commit", 2), ("rollback", 1)] {
        let first = rows(&slow, &format!("begin; {APPEND}")).await.remove(0);
        let second = rows(&reader, APPEND).await.remove(0);
        assert_eq!(rows(&reader, READY).await, Vec::<String>::new());
        assert_eq!(rows(&reader, &is_visible(&second)).await, ["t"]);
        assert_eq!(rows(&reader, "select pg_snapshot_xip(pg_current_snapshot())").await, [first]);
        slow.batch_execute(end).await.expect("ended");
        assert_eq!(rows(&reader, READY).await.len(), committed);
        reader.batch_execute("delete from outbox").await.expect("emptied");
    }
}

#[tokio::test]
async fn transaction_that_commits_after_the_snapshot_counts_as_running() {
    let server = Server::start(Options::default());
    let (slow, reader) = (connect(&server).await, connect(&server).await);
    reader.batch_execute("create table outbox (id bigint primary key)").await.expect("created");
    let first = rows(&slow, &format!("begin; {APPEND}")).await.remove(0);
    let second = rows(&reader, APPEND).await.remove(0);
    let begin = "begin isolation level repeatable read; table outbox";
    assert_eq!(rows(&reader, begin).await, [second.as_str()]);
    slow.batch_execute("commit").await.expect("committed");
    assert_eq!(rows(&reader, &is_visible(&first)).await, ["f"]);
    assert_eq!(rows(&reader, READY).await, Vec::<String>::new());
    reader.batch_execute("commit").await.expect("committed");
    assert_eq!(rows(&reader, READY).await, [first, second]);
}
