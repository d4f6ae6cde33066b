//! When a superuser or a background job maintains a table, the expressions in the table's
//! definition must run as the table's owner.

use tests::connect::{connect, failure};
use tests::{Options, Server};

use super::{run, value};

const OWNER: &str = "create role tenant; grant create on schema public to tenant; set role tenant";

#[tokio::test(flavor = "multi_thread")]
async fn table_maintenance_evaluates_expressions_as_the_table_owner() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    run(&client, OWNER).await;
    run(
        &client,
        "create function checked(a bigint) returns bigint immutable language plpgsql as $$ begin
             if current_user <> 'tenant' then raise 'runs as %', current_user; end if; return a;
         end $$;
         create table small as select 1 as a, 1 as b;
         create table large as select g as a, 1 as b from generate_series(1, 1000) g;
         create table parts (a int, b int) partition by list (a);
         create table part partition of parts default; insert into parts values (1, 1);
         create materialized view m as select checked(a) as a from small; reset role",
    )
    .await;
    // DDL on the large table runs as background jobs.
    for table in ["small", "large", "parts"] {
        for sql in [
            format!("create index on {table} (checked(a))"),
            format!("reindex table {table}"),
            format!("alter table {table} add check (checked(a) > 0)"),
            format!("alter table {table} alter b type text"),
            format!("analyze {table}"),
        ] {
            run(&client, &sql).await;
        }
    }
    run(&client, "create index concurrently on small (a) where checked(a) > 0").await;
    run(&client, "create index on m (checked(a)); refresh materialized view m").await;

    run(&client, "create table foreign_table as select 1 as a; set role tenant; analyze").await;
    let analyzed = "select analyze_count from pg_stat_user_tables where relname = 'foreign_table'";
    assert_eq!(value(&client, analyzed).await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn user_functions_run_by_maintenance_commands_cannot_change_the_calling_session() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    run(&client, OWNER).await;
    run(
        &client,
        "create function runs(command text) returns int language plpgsql as 'begin execute command; return 1; end';
         create function fired() returns trigger language plpgsql as 'begin return null; end';
         create table t (a int);
         create constraint trigger later after insert on t initially deferred for each row execute function fired();
         create materialized view sets as select runs('set application_name = changed') with no data;
         create materialized view creates as select runs('create temp table x (a int)') with no data;
         create materialized view defers as select runs('insert into t values (1)') with no data;
         reset role; set application_name = own",
    )
    .await;
    run(&client, "refresh materialized view sets").await;
    assert_eq!(value(&client, "show application_name").await, "own");
    for view in ["creates", "defers"] {
        assert_eq!(failure(&client, &format!("refresh materialized view {view}")).await, "42501");
    }
}
