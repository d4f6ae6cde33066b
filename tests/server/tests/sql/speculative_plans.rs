//! Tests the plans that assume that no arithmetic overflows, and the change to the ordinary plan.

use tests::connect::{connect, rows};
use tests::wire::Wire;
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::cases::check_cases;

/// Only a speculative plan sorts `e` before it joins `m`.
const FIRST_ROWS: &str = "select e.v * 2 from e join m on m.k = e.k order by 1 limit 2";

async fn start() -> (Server, Client) {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    for statement in [
        "create table e as select g v, g % 3 k from generate_series(1, 400) g",
        "create table m as select g id, g % 3 k from generate_series(1, 400) g",
        "analyze e, m",
    ] {
        client.batch_execute(statement).await.expect("the setup");
    }
    (server, client)
}

async fn sorts_before_join(client: &Client, query: &str) -> bool {
    let plan = rows(client, &format!("explain analyze {query}")).await.join("\n");
    plan.rfind("Sort").expect("a sort") > plan.find("Join").expect("a join")
}

#[tokio::test(flavor = "multi_thread")]
async fn overflow_fails_only_for_rows_that_the_query_needs() {
    let (_server, client) = start().await;
    assert!(sorts_before_join(&client, FIRST_ROWS).await);
    check_cases(&client, &[(FIRST_ROWS, "2 ; 2")]).await;

    client.batch_execute("begin; insert into e values (2147483647, 9)").await.expect("no match");
    assert!(!sorts_before_join(&client, FIRST_ROWS).await);
    check_cases(&client, &[(FIRST_ROWS, "2 ; 2")]).await;

    let nan =
        FIRST_ROWS.replace("e.v * 2", "case e.k when 9 then 'NaN' else e.v::numeric end::int");
    check_cases(&client, &[(nan.leak(), "1 ; 1")]).await;

    client.batch_execute("insert into m values (0, 9); commit").await.expect("a match");
    check_cases(&client, &[(FIRST_ROWS, "ERROR 22003")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_result_comes_whole_from_the_ordinary_plan() {
    let (_server, client) = start().await;
    let query = |bytes| format!("select repeat('x', n * {bytes}) from ({FIRST_ROWS}00) first (n)");
    assert!(sorts_before_join(&client, &query(50)).await);
    assert!(!sorts_before_join(&client, &query(50_000)).await);
    let lengths: Vec<usize> = rows(&client, &query(50_000)).await.iter().map(String::len).collect();
    assert_eq!(lengths, [&[100_000; 134][..], &[200_000; 66]].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn portal_with_a_row_limit_does_not_wait_for_the_last_row() {
    let (_server, mut client) = start().await;
    let endless = format!(
        "with recursive r (n) as (select x::bigint from ({FIRST_ROWS}) first (x) union all select n + 1 from r)
        select n from r where n < 2000"
    );
    let transaction = client.transaction().await.expect("BEGIN");
    transaction.batch_execute("set local statement_timeout = '60s'").await.expect("a setting");
    let portal = transaction.bind(&endless, &[]).await.expect("a portal");
    assert_eq!(transaction.query_portal(&portal, 1_024).await.expect("rows").len(), 1_024);
}

#[tokio::test(flavor = "multi_thread")]
async fn query_with_effects_has_no_speculative_plan() {
    let (_server, client) = start().await;
    client.batch_execute("create sequence s; create table log (n int)").await.expect("the setup");
    for query in [
        format!("select nextval('s'), * from ({FIRST_ROWS}) first"),
        format!("with added as (insert into log values (1)) {FIRST_ROWS}"),
        format!("insert into log {FIRST_ROWS}"),
    ] {
        assert!(!sorts_before_join(&client, &query).await, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn notices_of_the_second_plan_are_not_sent_again() {
    let (server, client) = start().await;
    client.batch_execute("insert into e values (2147483647, 9)").await.expect("no match");
    let mut wire = Wire::start(&server);
    for text in ["'the'", "'the' || repeat(' ', id)"] {
        let answer = wire.run(&format!(
            "select numnode(to_tsquery('english', {text})) from m where id = 1 union all ({FIRST_ROWS})"
        ));
        assert_eq!(answer.iter().filter(|message| message.kind == 'N').count(), 1, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn computed_column_of_a_view_does_not_prevent_an_index_join() {
    let (_server, client) = start().await;
    let setup = "create table t (id int primary key, n int);
        insert into t select g, g from generate_series(1, 10000) g; analyze t";
    client.batch_execute(setup).await.expect("the setup");
    let query =
        "explain select * from t a left join (select id, n + 1 from t) b on b.id = a.n limit 1";
    let plan = rows(&client, query).await.join("\n");
    assert!(plan.contains("Index Cond: (id = a.n)"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn slightly_cheaper_plan_is_tried_if_its_many_rows_fit() {
    let (_server, client) = start().await;
    let query = format!(
        "select x, g from ({FIRST_ROWS}) first (x), generate_series(1, 10000) g, (select count(*) from generate_series(1, 500000)) c"
    );
    assert!(sorts_before_join(&client, &query).await);
}
