//! Tests the memory budgets of a statement and of the node.

use std::time::Duration;

use tests::connect::{connect, failure, rows};
use tests::wait::poll_async;
use tests::{Options, Server};

use super::{list, nested};

#[tokio::test]
async fn statement_over_its_memory_budget_fails_with_53200() {
    let server = Server::start(Options::default().with(&["--max-statement-memory", "32MiB"]));
    let client = connect(&server).await;
    let wide = format!("select {} from repeat('x', 4000000) s", list(500, ",", |_| "s".into()));
    for sql in [
        "select array_agg(g) over (order by g) from generate_series(1, 30000) g",
        "select repeat('x', 1000000000)",
        "select array_fill(1, '{40000000}')",
        "select string_to_array(repeat('x', 10000000), null)",
        "select array(select repeat(g::text, 2000000) from generate_series(1, 1000) g)",
        "select jsonb_agg(repeat('x', 100000)) from generate_series(1, 100000)",
        "select array_fill(repeat('x', 1000000)::bytea, '{5000}')",
        "do $$ declare a int[] := '{1}'; begin a[100000000] := 1; end $$",
        "do $$ declare d jsonb := '1'; begin loop d := jsonb_build_array(d, d); end loop; end $$",
        &wide,
        &format!("copy ({wide}) to stdout"),
        &format!("select {}::text", nested(40, "row(", "'\"'", ")")),
        &format!("select 1 in ({}1)", "1,".repeat(3_000_000)),
    ] {
        let refused = match sql.starts_with("copy") {
            true => copy_failure(&client, sql).await,
            false => failure(&client, sql).await,
        };
        assert_eq!(refused, "53200", "{sql:.80}");
    }
    // Rows are sent as they are computed, so a result may be larger than the budget.
    let streamed = "select repeat(g::text, 2000000) from generate_series(1, 30) g";
    assert_eq!(rows(&client, streamed).await.concat().len(), 102_000_000);
    let (now, peak) = server.memory_bytes();
    assert!(now.max(peak) < 768 << 20, "{now} and {peak} bytes");
}

async fn copy_failure(client: &tokio_postgres::Client, sql: &str) -> String {
    let stream = client.copy_out(sql).await.expect("the copy starts");
    let first = futures::StreamExt::next(&mut Box::pin(stream)).await;
    tests::connect::sqlstate(&first.expect("an answer").expect_err("a failure"))
}

#[tokio::test]
async fn committed_and_cached_rows_do_not_count_against_statement_memory() {
    let server = Server::start(Options::default().with(&["--max-statement-memory", "48MiB"]));
    let client = connect(&server).await;
    client.batch_execute("create table t (k int primary key, v text)").await.expect("a table");
    let load = "do $$ begin for batch in 0..39 loop
        insert into t select batch * 250 + g, repeat('x', 8000) from generate_series(1, 250) g;
        commit; end loop; end $$";
    client.batch_execute(load).await.expect("80 MB in one statement");
    for _ in 0..3 {
        assert_eq!(rows(&client, "select sum(octet_length(v)) from t").await, ["80000000"]);
    }
}

#[tokio::test]
async fn sessions_share_the_memory_budget_of_the_node() {
    let processes = ["--qp-isolation", "process", "--qp-min", "2", "--qp-max", "2"];
    for isolation in [&[][..], &processes] {
        let options = Options::default().with(&["--max-memory", "400MiB"]).with(isolation);
        let server = Server::start(options);
        let (holder, other) = (connect(&server).await, connect(&server).await);
        // Each prepared plan keeps its constant-folded 40 MB string, which uses up the node's
        // memory budget.
        for number in 0..6 {
            let sql = format!("prepare p{number} as select repeat('x', 40000000)");
            holder.batch_execute(&sql).await.expect("within the budget");
        }
        let large = "select octet_length(repeat('x', 100000000))";
        let patience = Duration::from_secs(60);
        let refused = poll_async(patience, || async { other.batch_execute(large).await.err() });
        assert_eq!(tests::connect::sqlstate(&refused.await.expect("refused")), "53200");
        assert_eq!(rows(&other, "select 1").await, ["1"]);
        holder.batch_execute("deallocate all").await.expect("freed");
        let admitted = poll_async(patience, || async { other.batch_execute(large).await.ok() });
        admitted.await.expect("there is room again");
    }
}

#[tokio::test]
async fn partly_received_messages_count_against_the_nodes_memory_budget() {
    let server = Server::start(Options::default().with(&["--max-memory", "400MiB"]));
    let message = tests::wire::frontend::message('Q', &vec![b' '; 60 << 20]);
    let mut senders: Vec<_> = (0..12).map(|_| tests::wire::Wire::start(&server)).collect();
    let sent = senders.iter_mut().map(|wire| wire.try_send(&message[..message.len() - 1]));
    assert!(sent.flatten().count() >= 4, "messages within the budget are received");
    let last = senders.last().expect("a sender");
    assert!(last.has_answer(Duration::from_secs(20)), "the last sender is refused");
    assert_eq!(rows(&connect(&server).await, "select 1").await, ["1"]);
}
