//! A locking clause skips the rows that its own transaction has changed. The differential corpus has
//! the forms of such queries; these tests add locking mode, clusters, counters and spilled writes.

use tests::connect::connect;
use tests::script::Protocol;
use tests::waits::deviations;
use tests::{Options, Server};

use super::{locking, run, stable_cluster, value};

const WAITS: &str = include_str!("changed_rows.txt");

const SETUP: &str = "
    create table page (id int primary key, hits bigint default 0 with (merge = delta));
    insert into page select generate_series(1, 1220);
    create function visit(query text, change text) returns int language plpgsql as $$
    declare r record; visited int := 0;
    begin
      for r in execute query loop visited := visited + 1; execute change using r.id; end loop;
      raise division_by_zero;
    exception when division_by_zero then return visited;
    end $$";

/// Queries, and how many rows a loop visits if each changes the row 610 further on. A loop fetches
/// 10 rows and then 50 at a time, so one of its fetches ends at row 610.
const QUERIES: [(&str, &str); 6] = [
    ("select id from page order by id for update", "610"),
    ("select id from page order by id for key share nowait", "610"),
    ("select id from page order by id limit 700 for update skip locked", "610"),
    ("select id from page where id not between 301 and 610 order by id limit 500 for share", "500"),
    ("select a.id from page a join page b using (id) order by id for update of b", "610"),
    ("with s as (select id from page order by id for update) select * from s", "610"),
];

const CHANGES: [&str; 2] =
    ["delete from page where id = $1 + 610", "update page set hits = hits + 1 where id = $1 + 610"];

async fn check_loops(server: &Server) {
    let mut client = connect(server).await;
    run(&client, SETUP).await;
    for mode in ["optimistic", "locking"] {
        run(&client, &format!("set quorate.concurrency = {mode}")).await;
        for (query, visited) in QUERIES {
            for change in CHANGES {
                let sql = format!("select visit('{query}', '{change}')");
                assert_eq!(value(&client, &sql).await, visited, "{mode}: {sql}");
            }
        }
        let transaction = client.transaction().await.expect("a transaction begins");
        let portal = transaction.bind(QUERIES[0].0, &[]).await.expect("the query is valid");
        let first = transaction.query_portal(&portal, 300).await.expect("the portal runs");
        transaction.batch_execute("delete from page where id < 1220").await.expect("rows go");
        let rest = transaction.query_portal(&portal, 300).await.expect("the portal resumes");
        assert_eq!((first.len(), rest.len()), (300, 1), "{mode}");
        transaction.rollback().await.expect("the transaction ends");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn locking_clause_skips_its_transactions_spilled_changes() {
    let server =
        Server::start(locking(Options::default()).with(&["--transaction-memory", "48KiB"]));
    check_loops(&server).await;
    let found = deviations(&[server], WAITS, Protocol::Simple).await;
    assert!(found.is_empty(), "{found:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn locking_clause_skips_its_transactions_changes_in_a_cluster() {
    let servers = stable_cluster(locking(Options::default()));
    check_loops(&servers[1]).await;
    let found = deviations(&servers, WAITS, Protocol::Extended).await;
    assert!(found.is_empty(), "{found:#?}");
}
