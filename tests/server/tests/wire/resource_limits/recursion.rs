//! Statements and values that nest deeply.

use tests::connect::{connect, failure, rows, sqlstate};
use tests::{Options, Server};

use super::{list, nested};

#[tokio::test]
async fn nesting_beyond_the_limits_fails_with_54001() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table t (a int[], d jsonb);
        create function forever(n int) returns int language plpgsql as 'begin return forever(n); end';
        create function fetches() returns int language plpgsql as $$ declare c refcursor; n int;
            begin open c for select fetches(); fetch c into n; return n; end $$;
        create table again (a int);
        create function again() returns trigger language plpgsql
            as 'begin insert into again values (1); return new; end';
        create trigger again after insert on again for each row execute function again()";
    client.batch_execute(setup).await.expect("setup");
    let deep_json = "(repeat('[', 1000) || 1 || repeat(']', 1000))::jsonb";
    for sql in [
        format!("select {}", nested(100, "abs(", "1", &format!("{})", "+1".repeat(1_000)))),
        format!("update t set {}", list(20_000, ",", |n| format!("a[{n}] = 1"))),
        "select (repeat('a & ', 200000) || 'a')::tsquery".to_owned(),
        "select plainto_tsquery('simple', repeat('a ', 30000))".to_owned(),
        "select (repeat('1 + ', 100000) || 1)::jsonpath".to_owned(),
        "select forever(1)".to_owned(),
        "select fetches()".to_owned(),
        "insert into again values (1)".to_owned(),
        format!("insert into t (d) values (jsonb_build_array({deep_json}))"),
        format!(
            "do $$ declare d jsonb := '1'; begin loop
                 d := jsonb_set({deep_json}, array_fill('0'::text, '{{1000}}'), d);
             end loop; end $$"
        ),
        "with recursive r (v) as (select row(1) union all select row(v) from r)
         select count(*) from r"
            .to_owned(),
    ] {
        assert_eq!(failure(&client, &sql).await, "54001", "{sql:.80}");
    }
    let handled = "do $$ begin perform plainto_tsquery('simple', repeat('a ', 30000));
        exception when statement_too_complex then insert into t (d) values ('7'); end $$";
    client.batch_execute(handled).await.expect("the handler runs");
    assert_eq!(rows(&client, "select d from t").await, ["7"]);
}

/// Both outcomes pass, because the longest CTE chain that fits on the stack depends on the build.
#[tokio::test]
async fn long_cte_chain_succeeds_or_fails_with_54001() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    for how in ["", "materialized"] {
        let steps = list(2_000, ",", |n| format!("c{n} as {how} (select a + 1 a from c{})", n - 1));
        let sql = format!("with c0 as (select 0 a), {steps} select a from c2000");
        match client.query_one(&sql, &[]).await {
            Ok(row) => assert_eq!(row.get::<_, i32>(0), 2_000),
            Err(error) => assert_eq!(sqlstate(&error), "54001"),
        }
    }
}
