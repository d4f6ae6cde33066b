//! The deadlines and snapshots of transactions, as functions and procedures see them. The
//! differential corpus covers what PostgreSQL 16 also has.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

use crate::cases::check_cases;

#[tokio::test]
async fn deadlines_restart_with_each_transaction_of_a_procedure() {
    let server = Server::start(Options::default().with(&["--max-transaction-age", "3s"]));
    let client = connect(&server).await;
    let create = "create procedure work(inout n int) language plpgsql as $$ begin
        while n < 35 loop perform pg_sleep(0.1); n := n + 1; commit; end loop; end $$";
    check_cases(
        &client,
        &[(create, ""), ("set transaction_timeout = '3s'", ""), ("call work(0)", "35")],
    )
    .await;
    let endless = "do $$ begin commit;
        perform set_config('transaction_timeout', '50ms', true); loop end loop; end $$";
    assert_eq!(failure(&client, endless).await, "25P04");
}

#[tokio::test]
async fn function_never_reads_the_present_for_as_of_system_time() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create table price as select 100 as cents").await;
    rows(&client, "select pg_sleep(0.1)").await;
    let then = rows(&client, "select now(), pg_sleep(0.1)").await.concat().replace('|', "");
    rows(&client, "update price set cents = 0").await;
    let as_of = format!("as of system time '{then}'");
    let query = format!("select cents from price {as_of}");
    rows(&client, &format!("begin {as_of}; prepare past as {query}; commit")).await;
    assert_eq!(rows(&client, "execute past").await, ["100"]);
    for body in [
        format!("for r in {query} loop end loop"),
        format!("open c for {query}"),
        format!("execute $q$explain analyze {query}$q$"),
        format!("execute $q$declare d cursor for {query}$q$"),
        format!("create table copied as {query}"),
        "execute 'execute past'".to_owned(),
    ] {
        let block = format!("do $$ declare r record; c refcursor; begin {body}; end $$");
        assert_eq!(failure(&client, &block).await, "0A000", "{body}");
    }
    let repair = format!(
        "do $$ declare old int; begin
           commit; set transaction {as_of}; select cents into old from price;
           commit; update price set cents = old;
         end $$"
    );
    rows(&client, &repair).await;
    assert_eq!(rows(&client, "table price").await, ["100"]);
}

#[tokio::test]
async fn set_clause_makes_a_function_read_only_until_it_returns() {
    let server = Server::start(Options::default());
    let create = "create table t (n int);
        create function report(query text) returns void set transaction_read_only = on
        language plpgsql as 'begin execute query; end'";
    let cases = [
        (create, ""),
        ("select report(q) from unnest(array['table t', 'delete from t']) q", "ERROR 25006"),
        ("do $$ begin perform report('table t'); insert into t values (1); end $$; table t", "1"),
    ];
    check_cases(&connect(&server).await, &cases).await;
}

#[tokio::test]
async fn record_result_keeps_its_names_after_commit_and_does_not_affect_other_rows() {
    let server = Server::start(Options::default());
    let create = "create table log (entry json);
        create function named(n int) returns record language plpgsql
        as 'declare r record; begin select n as a, 2 as b into r; return r; end'";
    let block = "do $$ declare x record; begin
        select named(1) as v into x; commit; insert into log values (to_json(x)); end $$";
    let both = "select to_json(named(1)), to_json(row(1, row(true)))";
    let cases = [
        (create, ""),
        (both, r#"{"a":1,"b":2}|{"f1":1,"f2":{"f1":true}}"#),
        (block, ""),
        ("table log", r#"{"v":{"a":1,"b":2}}"#),
    ];
    check_cases(&connect(&server).await, &cases).await;
}

#[tokio::test]
async fn suspended_portal_follows_a_changed_setting() {
    let server = Server::start(Options::default());
    let mut client = connect(&server).await;
    let setup = "create table ticket as select i % 3 + 1 as owner from generate_series(1, 3000) i;
        analyze ticket";
    rows(&client, setup).await;
    let query = "select (select count(*) from ticket where owner = id
        and owner::text = current_setting('app.tenant')) from generate_series(1, 3) id";
    let transaction = client.transaction().await.expect("begins");
    let portal = transaction.bind(query, &[]).await.expect("binds");
    for tenant in 1..=3 {
        transaction.batch_execute(&format!("set app.tenant = {tenant}")).await.expect("sets");
        let fetched = transaction.query_portal(&portal, 1).await.expect("a row");
        assert_eq!(fetched[0].get::<_, i64>(0), 1_000, "tenant {tenant}");
    }
}

#[tokio::test]
async fn record_result_whose_names_were_evicted_never_gets_default_names() {
    let server = Server::start(Options::default());
    let create = "create function named(n int) returns record language plpgsql
        as 'declare r record; begin select n as a, 2 as b into r; return r; end';
        create function same(r record) returns record language plpgsql as 'begin return r; end';
        create function unnamed() returns record language plpgsql as 'begin return row(1, 2); end';
        create procedure to_text(way int) language plpgsql as $$ declare x record; r record; begin
          for x in select named(n) as v from generate_series(1, 4200) n loop
            commit;
            if way = 4 then r := row(1, 2); else r := x.v; end if;
            perform case way when 1 then to_json(x) when 2 then to_json(same(x.v)) else to_json(r) end;
            perform to_json(unnamed());
            exit;
          end loop;
        end $$";
    let fetch = "do $$ declare c refcursor := 'held'; x record; begin
        fetch c into x; perform to_json(x); end $$";
    let cases = [
        (create, ""),
        ("call to_text(1)", "ERROR 0A000"),
        ("call to_text(2)", "ERROR 0A000"),
        ("call to_text(3)", "ERROR 0A000"),
        ("call to_text(4)", ""),
        ("declare held cursor with hold for select named(n) from generate_series(1, 4200) n", ""),
        (fetch, "ERROR 0A000"),
    ];
    check_cases(&connect(&server).await, &cases).await;
}
