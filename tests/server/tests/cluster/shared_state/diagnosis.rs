//! `sys.conflicts`, `sys.statements` and the plans of slow statements.

use futures::future::join_all;
use rustix::process::Signal;
use tests::connect::{connect, failure, rows, sqlstate};
use tests::{Options, Server};
use tokio_postgres::Client;

use super::{cluster, isolated, log_in, run, value, wait_for};

const STOCK: &str = "create table stock (id int primary key, n int); create table notes (id int);
    insert into stock select generate_series(1, 9), 0";

fn servers() -> impl Iterator<Item = Server> {
    [Options::default(), isolated()].into_iter().map(Server::start)
}

async fn session(server: &Server, application: &str) -> Client {
    let client = connect(server).await;
    run(&client, &format!("set application_name = {application}")).await;
    client
}

/// Makes `loser` fail in `last`, after `winner` has changed the row `id`.
async fn lose(loser: &Client, winner: &Client, id: u32, first: &str, last: &str) {
    run(loser, first).await;
    let change = format!("update stock set n = n + 1 where id = {id}");
    run(winner, &format!("begin; insert into notes values (1); {change}; commit")).await;
    assert_eq!(failure(loser, last).await, "40001", "{first}");
    run(loser, "rollback").await;
}

async fn assert_both_sides_are_named(loser: &Client, winner: &Client, reader: &Client) {
    let delete = "row conflict|delete from stock where id = $1";
    let cases = [
        ("begin; delete from stock where id = 1; insert into notes values (2)", "commit", delete),
        (
            "begin isolation level serializable; select n from stock where id = 2",
            "insert into notes values (2); commit",
            "read conflict|select n from stock where id = $1",
        ),
        (
            "begin isolation level repeatable read; table notes",
            "delete from stock where id = 3",
            delete,
        ),
    ];
    for (id, (first, last, expected)) in (1..).zip(cases) {
        // In locking mode the statement finds the conflict, and no adjudicator names the winner.
        if id == 3 {
            run(loser, "set quorate.concurrency = locking").await;
            run(winner, "set quorate.concurrency = locking").await;
        }
        lose(loser, winner, id, first, last).await;
        let shown = format!(
            "select cause, query, application_name, other_application_name, other_role_name, other_query
             from sys.conflicts where key = '(id)=({id})' and not retried"
        );
        let other = "winner|admin|update stock set n = n + $1 where id = $2";
        wait_for(reader, &shown, &format!("{expected}|loser|{other}")).await;
    }
    run(loser, "reset quorate.concurrency").await;
    run(winner, "reset quorate.concurrency").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicts_name_their_cause_and_both_statements() {
    for server in servers() {
        let (loser, winner) = (session(&server, "loser").await, session(&server, "winner").await);
        run(&winner, STOCK).await;
        assert_both_sides_are_named(&loser, &winner, &winner).await;

        run(&winner, "select pg_advisory_lock(1)").await;
        let update = "update stock set n = 1 where id = 4 returning pg_advisory_xact_lock(1)";
        let (updated, ()) = tokio::join!(loser.execute(update, &[]), async {
            wait_for(&winner, "select count(*) from pg_locks where not granted", "1").await;
            run(&winner, "update stock set n = 2 where id = 4").await;
            run(&winner, "select pg_advisory_unlock(1)").await;
        });
        assert_eq!(updated.expect("the server retries"), 1);
        assert_eq!(value(&winner, "select key from sys.conflicts where retried").await, "(id)=(4)");
        let costs =
            "select calls, errors, conflicts, retries, lock_wait_time > 0, commit_wait_time > 0
            from sys.statements where query like 'update%returning%'";
        wait_for(&winner, costs, "1|0|1|1|t|t").await;

        run(&loser, "begin; delete from stock where id = 5").await;
        run(&winner, "alter table stock add note text").await;
        assert_eq!(failure(&loser, "commit").await, "40001");
        let schema = "select relation_name, other_query from sys.conflicts where cause = 'schema change' and not retried";
        wait_for(&winner, schema, "public.stock|alter table stock add note text").await;

        for session in [&loser, &winner] {
            run(session, "set quorate.concurrency = locking").await;
        }
        run(&loser, "begin isolation level repeatable read; table notes").await;
        run(&winner, "update stock set n = 1 where id = 6").await;
        let handled = "do $$ begin delete from stock where id = 6;
            exception when serialization_failure then null; end $$; commit";
        run(&loser, handled).await;
        let caught = "select application_name from sys.conflicts where key = '(id)=(6)'";
        wait_for(&winner, caught, "loser").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_serialization_failure_is_listed_or_counted_as_dropped() {
    for server in servers() {
        let admin = connect(&server).await;
        run(&admin, STOCK).await;
        let clients = join_all((0..4).map(|_| connect(&server))).await;
        let mut lost = 2;
        // Once the key is hot, its conflicts are found before COMMIT.
        for client in &clients[..lost] {
            lose(client, &admin, 1, "begin; table stock", "delete from stock where id = 1; commit")
                .await;
        }
        for _ in 0..5 {
            let attempts = clients.iter().map(async |client| {
                run(client, "begin; select n from stock where id = 1").await;
                let result =
                    client.batch_execute("update stock set n = n + 1 where id = 1; commit").await;
                run(client, "rollback").await;
                result.err().inspect(|error| assert_eq!(sqlstate(error), "40001"))
            });
            lost += join_all(attempts).await.into_iter().flatten().count();
        }
        let listed = "select count(*) from sys.conflicts where relation_name = 'public.stock'";
        assert_eq!(value(&admin, listed).await, lost.to_string());

        for _ in 0..1_001 {
            assert_eq!(
                failure(&admin, "do 'begin raise serialization_failure; end'").await,
                "40001"
            );
        }
        let kept = "select cause, count(*) from sys.conflicts group by 1";
        assert_eq!(value(&admin, kept).await, "other|1000");
        let totals = "select conflicts, conflicts_dropped from sys.statistics_info";
        assert_eq!(value(&admin, totals).await, format!("{}|{}", lost + 1_001, lost + 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicts_show_a_role_only_the_keys_and_texts_that_it_may_read() {
    let server = Server::start(Options::default());
    let (admin, winner) = (connect(&server).await, connect(&server).await);
    run(&admin, "create database other").await;
    run(&admin, "create role visitor login; create role watcher login in role pg_monitor").await;
    run(&admin, STOCK).await;
    run(&admin, "set auto_explain.log_min_duration = 0").await;
    lose(&admin, &winner, 1, "begin; delete from stock where id = 1", "commit").await;
    failure(&admin, "do 'begin raise serialization_failure using detail = 7; end'").await;
    let visitor = log_in(&server, "visitor", "postgres").await.expect("may log in");
    let watcher = log_in(&server, "watcher", "other").await.expect("may log in");

    let texts =
        "select queryid, other_queryid, query, other_query from sys.conflicts where kind = 'data'";
    assert_eq!(value(&visitor, texts).await, "||<insufficient privilege>|<insufficient privilege>");
    assert!(value(&watcher, texts).await.contains("|delete from stock"));
    let texts = "select distinct queryid, query from sys.statements where role_name = 'admin'";
    assert_eq!(value(&visitor, texts).await, "|<insufficient privilege>");
    let values =
        "select max(detail), (select count(slow_plan) > 0 from sys.statements) from sys.conflicts";
    for (client, expected) in [(&admin, "7|t"), (&visitor, "|f"), (&watcher, "|f")] {
        assert_eq!(value(client, values).await, expected);
    }
    let key = "select relation_name, key from sys.conflicts where kind = 'data'";
    for (change, here, elsewhere) in [
        ("grant select (n) on stock to public", "", ""),
        ("grant select (id) on stock to public", "(id)=(1)", "(id)=(1)"),
        ("alter table stock enable row level security", "", ""),
        ("alter table stock disable row level security", "(id)=(1)", "(id)=(1)"),
        ("revoke connect on database postgres from public", "(id)=(1)", ""),
        ("revoke usage on schema public from public", "", ""),
    ] {
        run(&admin, change).await;
        assert_eq!(value(&visitor, key).await, format!("public.stock|{here}"), "{change}");
        assert_eq!(value(&watcher, key).await, format!("public.stock|{elsewhere}"), "{change}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_of_slow_and_cancelled_statements_are_logged_without_secrets() {
    for server in servers() {
        let (client, other) = (session(&server, "slow").await, connect(&server).await);
        run(&client, STOCK).await;
        run(&client, "load 'auto_explain'; set auto_explain.log_min_duration = '1h'").await;
        run(&client, "set auto_explain.log_analyze = on").await;
        run(&client, "select * from stock too_fast").await;
        run(&other, "select pg_advisory_lock(1)").await;
        let waits = "select pg_advisory_lock(1) from stock secrets where n::text <> 'hunter2'";
        let cancel = "select pg_cancel_backend(pid) from pg_locks where not granted";
        let (cancelled, ()) =
            tokio::join!(client.execute(waits, &[]), wait_for(&other, cancel, "t"));
        assert_eq!(sqlstate(&cancelled.expect_err("cancelled")), "57014");
        run(&client, "set auto_explain.log_min_duration = 0; set auto_explain.log_format = json")
            .await;
        run(&client, "select * from stock where n = 0").await;
        run(&client, "set auto_explain.sample_rate = 0").await;
        run(&client, "select * from stock not_sampled").await;

        let log = server.log();
        assert!(log.contains("Scan on stock secrets") && log.contains("Actual Rows"), "{log}");
        assert!(
            !["hunter2", "too_fast", "not_sampled"].iter().any(|one| log.contains(one)),
            "{log}"
        );
        let kept = "select calls, errors, failed_exec_time > 0, left(slow_plan, 1) = '[' from sys.statements
            where slow_plan is not null order by slow_at";
        assert_eq!(rows(&client, kept).await, ["0|1|t|f", "1|0|f|t"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicts_and_statements_cover_all_nodes_and_skip_a_stopped_one() {
    let servers = cluster();
    let reader = connect(&servers[0]).await;
    let (winner, loser) =
        (session(&servers[1], "winner").await, session(&servers[2], "loser").await);
    run(&reader, STOCK).await;
    assert_both_sides_are_named(&loser, &winner, &reader).await;
    let places = "select distinct node_id, region, other_node_id, other_region from sys.conflicts
        where application_name = 'loser'";
    wait_for(&reader, places, "3|here|2|here").await;
    for client in [&reader, &winner, &loser] {
        run(client, "select sum(n) from stock").await;
    }
    let read = "select count(*), sum(rows_read), sum(cross_region_waits) from sys.statements
        where query = 'select sum(n) from stock' and snapshot_wait_time > 0";
    wait_for(&reader, read, "3|27|0").await;

    // The transaction has its snapshot, so it does not depend on an election.
    run(&reader, "begin isolation level repeatable read; table notes").await;
    servers[2].signal(Signal::STOP);
    wait_for(&reader, "select node_id from sys.statistics_info where not reachable", "3").await;
    wait_for(&reader, read, "2|18|0").await;
    servers[2].signal(Signal::CONT);
}
