//! Process-wide state does not let one session change another session's results.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

#[tokio::test]
async fn raise_keeps_its_sqlstate_after_many_other_custom_sqlstates() {
    let server = Server::start(Options::default());
    let many = "do $$ begin
        for n in 1..10100 loop
            begin
                raise using errcode = 'U' || upper(lpad(to_hex(n), 4, '0'));
            exception when others then null;
            end;
        end loop;
    end $$";
    rows(&connect(&server).await, many).await;
    let client = connect(&server).await;
    assert_eq!(
        failure(&client, "do $$ begin raise using errcode = 'PT402'; end $$").await,
        "PT402"
    );
}

#[tokio::test]
async fn index_build_reports_the_sqlstate_that_a_function_raised() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table t (a int); insert into t values (1);
        create function refuse(a int) returns int immutable language plpgsql
            as $$ begin raise using errcode = 'PT402'; end $$";
    rows(&client, setup).await;
    assert_eq!(failure(&client, "create index concurrently on t (refuse(a))").await, "PT402");
}

#[tokio::test]
async fn anonymous_record_type_outlives_the_session_that_first_used_it() {
    let server = Server::start(Options::default());
    let query = "select row_to_json(r) from (select 7 as id, 'Ann' as name) r";
    let expected = [r#"{"id":7,"name":"Ann"}"#];
    let (first, second) = (connect(&server).await, connect(&server).await);
    assert_eq!(rows(&first, query).await, expected);
    rows(&second, &format!("prepare shaped as {query}")).await;
    assert_eq!(rows(&second, "execute shaped").await, expected);
    let is_open = format!(
        "select 1 from pg_stat_activity where pid = {}",
        rows(&first, "select pg_backend_pid()").await[0]
    );
    drop(first);
    while !rows(&second, &is_open).await.is_empty() {
        tokio::task::yield_now().await;
    }
    assert_eq!(rows(&second, "execute shaped").await, expected);
}
