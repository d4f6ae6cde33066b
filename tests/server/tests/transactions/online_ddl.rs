//! Online index builds, constraint validation and table rewrites under concurrent writers, also
//! through a crash.
//!
//! Checks: I1, A1

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tests::changes::CHANGES;
use tests::connect::{connect, failure, rows, sqlstate};
use tests::wait::poll_async;
use tests::writers::{Model, Writers, fill};
use tests::{Options, Server};
use tokio::task::JoinHandle;
use tokio_postgres::Client;

const ROWS: i32 = 6_000;

async fn start() -> (Server, Client) {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let table = "create table t (id int primary key, n int not null, note text)";
    client.batch_execute(table).await.expect("a table");
    let fill =
        format!("insert into t select i, i % 100, 'note ' || i from generate_series(1, {ROWS}) i");
    client.batch_execute(&fill).await.expect("rows");
    (server, client)
}

/// Updates, inserts and deletes rows until `stop` is set, and returns how many statements
/// succeeded. Every writer also updates row 1, so that the writers conflict.
async fn write(client: Client, number: i32, stop: Arc<AtomicBool>) -> u64 {
    let mut done = 0;
    for step in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let id = (number * 1_511 + step * 37) % ROWS + 1;
        let new = ROWS + 1 + number + step * 8;
        let statement = match step % 4 {
            0 => format!("update t set n = n + 1000 where id = {id}"),
            1 => format!("insert into t values ({new}, {number}, 'new')"),
            2 => format!("delete from t where id = {id}"),
            _ => "update t set n = n + 1 where id = 1".to_owned(),
        };
        match client.batch_execute(&statement).await {
            Ok(()) => done += 1,
            Err(error) => assert_eq!(sqlstate(&error), "40001", "{statement}: {error:?}"),
        }
    }
    done
}

async fn writers(server: &Server, stop: &Arc<AtomicBool>) -> Vec<JoinHandle<u64>> {
    let mut writers = Vec::new();
    for number in 0..4 {
        writers.push(tokio::spawn(write(connect(server).await, number, stop.clone())));
    }
    writers
}

/// Asserts that the index on `n` returns the same rows as a sequential scan.
async fn assert_index_complete(client: &Client) {
    let query = "select n, id from t where n >= 0";
    client.batch_execute("set enable_seqscan = off").await.expect("set");
    let plan = rows(client, &format!("explain {query}")).await.join("\n");
    assert!(plan.contains("t_by_n"), "{plan}");
    let mut by_index = rows(client, query).await;
    client
        .batch_execute(
            "reset enable_seqscan; set enable_indexscan = off; set enable_indexonlyscan = off; set enable_bitmapscan = off",
        )
        .await
        .expect("set");
    let plan = rows(client, &format!("explain {query}")).await.join("\n");
    assert!(plan.contains("Seq Scan"), "{plan}");
    let mut by_table = rows(client, query).await;
    by_index.sort();
    by_table.sort();
    assert!(by_table.len() > 1_000, "rows are left");
    assert_eq!(by_index, by_table);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn index_built_under_writers_is_complete() {
    let (server, client) = start().await;
    let stop = Arc::new(AtomicBool::new(false));
    let writers = writers(&server, &stop).await;
    client.batch_execute("create index t_by_n on t (n)").await.expect("no conflict stops it");
    client.batch_execute("create unique index concurrently on t (note, id)").await.expect("unique");
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        assert!(writer.await.expect("a writer does not panic") > 0);
    }
    assert_index_complete(&client).await;
    let states = rows(&client, "select state, progress from sys.jobs order by job_id").await;
    assert_eq!(states, ["succeeded|1", "succeeded|1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn index_build_job_resumes_after_a_crash() {
    let (mut server, client) = start().await;
    let stop = Arc::new(AtomicBool::new(false));
    let job = rows(&client, "create index async t_by_n on t (n)").await;
    assert_eq!(job.len(), 1, "the job's number");
    server.kill();
    server.restart();
    let client = connect(&server).await;
    let writers = writers(&server, &stop).await;
    let waited = rows(&client, &format!("select sys.wait_for_job({})", job[0])).await;
    assert_eq!(waited, ["t"]);
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.expect("a writer does not panic");
    }
    assert_index_complete(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn failed_or_cancelled_index_build_leaves_no_index() {
    let (server, client) = start().await;
    assert_eq!(failure(&client, "create unique index concurrently t_by_n on t (n)").await, "23505");
    assert_eq!(
        failure(&client, "create index concurrently t_by_n on t ((1 / (n - 50)))").await,
        "22012"
    );
    client.batch_execute("begin").await.expect("begin");
    assert_eq!(failure(&client, "create index concurrently on t (n)").await, "25001");
    client.batch_execute("rollback").await.expect("rollback");
    let token = client.cancel_token();
    let building = tokio::spawn(async move {
        let result =
            client.batch_execute("create index t_by_n on t (n, pg_catalog.md5(note))").await;
        (client, result)
    });
    let watcher = connect(&server).await;
    let seen = poll_async(Duration::from_secs(30), || async {
        let running =
            rows(&watcher, "select 1 from sys.jobs where state in ('pending', 'running')").await;
        (building.is_finished() || !running.is_empty()).then_some(())
    });
    assert!(seen.await.is_some(), "the job is seen");
    token.cancel_query(tokio_postgres::NoTls).await.expect("cancelled");
    let (_client, result) = building.await.expect("does not panic");
    let count = "select count(*) from pg_index where indrelid = 't'::regclass";
    // The cancel request may have arrived after the index build finished, so both outcomes are
    // valid. It may also cancel a later statement of that session.
    let expected = if result.is_ok() { "2" } else { "1" };
    assert_eq!(rows(&watcher, count).await, [expected]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn constraints_are_added_under_writers_and_hold_for_all_rows() {
    let (server, client) = start().await;
    let stop = Arc::new(AtomicBool::new(false));
    let writers = writers(&server, &stop).await;
    let run = async |sql: &str| {
        client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"))
    };
    run("create table p (id int primary key); insert into p select generate_series(1, 2000)").await;
    run("create table c (p int, n int); insert into c select i % 2000 + 1, i from generate_series(1, 3000) i").await;
    run("alter table t add constraint small check (n < 1000000)").await;
    run("alter table c add constraint of_p foreign key (p) references p").await;
    run("alter table c add constraint once unique (n)").await;
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        assert!(writer.await.expect("a writer does not panic") > 0);
    }
    let valid = "select conname, convalidated from pg_constraint where conname in ('small', 'of_p', 'once') order by 1";
    assert_eq!(rows(&client, valid).await, ["of_p|t", "once|t", "small|t"]);
    assert_eq!(failure(&client, "insert into c values (0, 0)").await, "23503");
    assert_eq!(failure(&client, "insert into c values (1, 1)").await, "23505");
    assert_eq!(failure(&client, "delete from p where id = 7").await, "23503");
    assert_eq!(
        failure(&client, "alter table t add constraint never check (id < 100)").await,
        "23514"
    );
    run("alter table c drop constraint of_p; delete from p where id = 7").await;
    assert_eq!(
        failure(&client, "alter table c add constraint of_p foreign key (p) references p").await,
        "23503"
    );
    run("alter table c add constraint of_p foreign key (p) references p not valid").await;
    assert_eq!(failure(&client, "alter table c validate constraint of_p").await, "23503");
    run("insert into p values (7); alter table c drop constraint once").await;
    run("alter table c validate constraint of_p").await;
    assert_eq!(rows(&client, valid).await, ["of_p|t", "small|t"]);
}

/// Statements that rewrite the whole table in the background.
const REWRITES: [&str; 4] = [
    "alter table t alter column n type bigint",
    "alter table t add primary key (id)",
    "alter table t add column token uuid not null default gen_random_uuid()",
    "alter table t drop column note, alter column n type int",
];

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

/// Stops the writers. Asserts that their only errors were conflicts, and that the table has the
/// contents that their commits imply.
async fn assert_matches_model(client: &Client, writers: Writers) -> Model {
    let (mut model, stats) = writers.stop().await;
    assert_eq!(stats.errors, Vec::<String>::new());
    assert!(stats.commits > 0, "clients wrote meanwhile");
    model.settle(client).await;
    assert_eq!(model.check(client).await, Vec::<String>::new());
    model
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn table_rewrite_under_writers_loses_nothing() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let model = fill(&client, ROWS.into()).await;
    let writers = Writers::start(&server, model, 6).await;
    run(&client, "alter table t add column extra int not null default 7").await;
    for sql in REWRITES {
        run(&client, sql).await;
        let ended = rows(&client, "select kind, state from sys.jobs").await;
        assert_eq!(ended, ["rewrite table|succeeded"], "{sql}");
    }
    assert_matches_model(&client, writers).await;
    let query = "select count(*) = count(distinct token), min(extra), max(extra) from t";
    assert_eq!(rows(&client, query).await, ["t|7|7"]);
    assert_eq!(failure(&client, "insert into t (id, n, u) values (0, 0, 0)").await, "23505");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn back_to_back_table_rewrites_succeed() {
    let (_server, client) = start().await;
    let ty = "select atttypid::regtype from pg_attribute where attrelid = 't'::regclass and attname = 'n'";
    for _ in 0..20 {
        for name in ["bigint", "integer"] {
            run(&client, &format!("alter table t alter column n type {name}")).await;
            assert_eq!(rows(&client, ty).await, [name]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn online_schema_changes_cause_writers_no_errors_except_conflicts() {
    const KILLED: usize = 1;
    let mut server = Server::start(Options::default());
    let mut model = fill(&connect(&server).await, 4_000).await;
    for (number, change) in CHANGES.iter().enumerate() {
        if number == KILLED {
            let wrong;
            (model, _, wrong) = change.make_with_crash(&mut server, model, 4).await;
            assert_eq!(wrong, Vec::<String>::new(), "{}, killed", change.name);
        }
        let outcome;
        (model, outcome) = change.make(&server, model, 4).await;
        assert_eq!(outcome.wrong, Vec::<String>::new(), "{}", change.name);
        assert!(outcome.stats.commits > 0, "{}: clients wrote meanwhile", change.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn table_rewrite_resumes_after_a_crash() {
    let mut server = Server::start(Options::default());
    let client = connect(&server).await;
    let model = fill(&client, i64::from(ROWS) * 5).await;
    let writers = Writers::start(&server, model, 4).await;
    let changing = connect(&server).await;
    let change = tokio::spawn(async move { changing.batch_execute(REWRITES[1]).await.is_ok() });
    let running = poll_async(Duration::from_secs(60), || async {
        let running = rows(&client, "select 1 from sys.jobs where progress > 0").await;
        (!running.is_empty()).then_some(())
    });
    assert!(running.await.is_some() && !change.is_finished(), "it is under way");
    server.kill();
    let (mut model, _) = writers.stop().await;
    server.restart();
    let client = connect(&server).await;
    model.settle(&client).await;
    let writers = Writers::start(&server, model, 4).await;
    let job = rows(&client, "select job_id from sys.jobs").await;
    let waited = rows(&client, &format!("select sys.wait_for_job({})", job[0])).await;
    assert_eq!(waited, ["t"]);
    assert_matches_model(&client, writers).await;
    assert_eq!(failure(&client, "insert into t (id, n, u) values (0, 0, 0)").await, "23505");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn failed_or_cancelled_rewrite_leaves_the_table_unchanged() {
    let (server, client) = start().await;
    run(&client, "alter table t drop constraint t_pkey").await;
    let before = rows(&client, "select sum(hashtext(t::text)) from t").await;
    assert_eq!(failure(&client, "alter table t add primary key (n)").await, "23505");
    let unfit = "alter table t alter column n type int using 1 / (n - 50)";
    assert_eq!(failure(&client, unfit).await, "22012");
    run(&client, "update t set note = null where id = 5000").await;
    assert_eq!(failure(&client, "alter table t add primary key (note)").await, "23502");
    run(&client, "update t set note = 'note 5000' where id = 5000").await;
    // Cancel a running rewrite.
    let token = client.cancel_token();
    let changing = tokio::spawn(async move {
        let result = client.batch_execute("alter table t alter column n type bigint").await;
        (client, result)
    });
    let watcher = connect(&server).await;
    let seen = poll_async(Duration::from_secs(30), || async {
        let running =
            rows(&watcher, "select 1 from sys.jobs where state in ('pending', 'running')").await;
        (changing.is_finished() || !running.is_empty()).then_some(())
    });
    assert!(seen.await.is_some(), "the job is seen");
    token.cancel_query(tokio_postgres::NoTls).await.expect("cancelled");
    let (_client, result) = changing.await.expect("does not panic");
    let ty = "select atttypid::regtype from pg_attribute where attrelid = 't'::regclass and attname = 'n'";
    // The cancel request may have arrived after the rewrite finished, so both outcomes are valid.
    // It may also cancel a later statement of that session.
    let expected = if result.is_ok() { "bigint" } else { "integer" };
    assert_eq!(rows(&watcher, ty).await, [expected]);
    assert_eq!(rows(&watcher, "select sum(hashtext(t::text)) from t").await, before);
    run(&watcher, "insert into t values (0, 0, 'new')").await;
}

/// The timeout moves towards the duration of a rewrite, so it often expires near the job's last commit.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn rewrite_that_times_out_reports_whether_it_took_effect() {
    let (server, client) = start().await;
    run(&client, "delete from t where id > 1000").await;
    let watcher = connect(&server).await;
    let column = "select atttypid::regtype from pg_attribute where attrelid = 't'::regclass and attname = 'n'";
    let (mut current, mut other, mut millis) = ("integer", "bigint", 40.0_f64);
    for _ in 0..60 {
        run(&client, &format!("set statement_timeout = {}", millis.ceil())).await;
        match client.batch_execute(&format!("alter table t alter column n type {other}")).await {
            Ok(()) => (current, other, millis) = (other, current, millis / 1.1),
            Err(error) => {
                assert_eq!(sqlstate(&error), "57014", "{error:?}");
                millis *= 1.1;
            }
        }
        // The timeout could cancel the next SET.
        while client.batch_execute("reset statement_timeout").await.is_err() {}
        assert_eq!(rows(&watcher, column).await, [current]);
        let running = "select count(*) from sys.jobs where state in ('pending', 'running')";
        assert_eq!(rows(&watcher, running).await, ["0"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn foreign_key_conflicts_are_detected_across_a_parent_rewrite() {
    let (server, client) = start().await;
    run(&client, "create table c (p int references t)").await;
    let child = connect(&server).await;
    for (sql, parent) in [
        ("alter table t alter column n type bigint", 1),
        ("begin; alter table t alter column n type int; commit", 2),
    ] {
        run(&child, &format!("begin; insert into c values ({parent})")).await;
        run(&client, sql).await;
        run(&client, &format!("delete from t where id = {parent}")).await;
        assert_eq!(failure(&child, "commit").await, "40001", "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn table_rewrite_skips_triggers_and_not_valid_constraints() {
    let (_server, client) = start().await;
    run(
        &client,
        "create function mark() returns trigger language plpgsql as \
         $$ begin new.note := 'marked'; return new; end $$;
         create trigger mark before insert on t for each row execute function mark();
         alter table t add constraint later check (n < 50) not valid",
    )
    .await;
    for sql in [
        "alter table t alter column n type bigint",
        "begin; alter table t alter column n type int; commit",
    ] {
        run(&client, sql).await;
        let marked = rows(&client, "select count(*) from t where note = 'marked'").await;
        assert_eq!(marked, ["0"], "{sql}");
    }
}

#[tokio::test]
async fn rewrite_beside_updates_keeps_large_values_and_does_not_copy_them_again() {
    let (server, client) = start().await;
    let prepare = "alter table t add rank int unique, add body text;
        update t set n = 0, rank = id, body = repeat(md5(id::text), case when id > 2 then 8000 else 300 end) where id <= 20";
    client.batch_execute(prepare).await.expect("prepared");
    let written =
        || tests::server::metric(&server, "quorate_journal_written_bytes_total").expect("counted");
    let (writer, stop, before) = (connect(&server).await, AtomicBool::new(false), written());
    let write = async {
        // The first two rows also swap a unique value.
        let sql = "update t set n = n + 1 where id <= 20; update t set rank = -rank where id <= 2;
                   update t set rank = 3 + rank where id <= 2";
        let mut done = 0;
        while !stop.load(Ordering::Relaxed) && done < 200 {
            match writer.batch_execute(sql).await {
                Ok(()) => done += 1,
                Err(error) => assert_eq!(sqlstate(&error), "40001"),
            }
        }
        done
    };
    let (done, ()) = tokio::join!(write, async {
        rows(&client, "alter table t alter n type bigint").await;
        stop.store(true, Ordering::Relaxed);
    });
    assert!(written() - before < 9e6, "{} bytes for 4.6 MB of values", written() - before);
    let query = "select sum(n), min(rank) filter (where id = 1), count(*) from t where body like md5(id::text) || '%'";
    assert_eq!(rows(&client, query).await, [format!("{}|{}|20", 20 * done, 1 + done % 2)]);
    tests::command::assert_intact(&server);
}

/// The change is too large for one step, so the old rows are removed before the new ones are inserted.
#[tokio::test]
async fn rewrite_reads_the_old_versions_of_a_bulk_change_once() {
    const NOTE_BYTES: i32 = 1_000;
    let (server, client) = start().await;
    let prepare = format!(
        "update t set n = id, note = repeat('x', {NOTE_BYTES}); alter table t add unique (n);
         create function waits(id int) returns bool immutable language plpgsql as $$ begin
           if id = 1 then perform pg_advisory_xact_lock_shared(1); end if; return true; end $$"
    );
    run(&client, &prepare).await;
    let read = || tests::server::metric(&server, "quorate_storage_read_bytes_total");
    let writer = connect(&server).await;
    run(&writer, "select pg_advisory_lock(1)").await;
    let rewrite = "alter table t alter n type bigint, add check (waits(id))";
    let ((), before) = tokio::join!(run(&client, rewrite), async {
        let waiters = "select 1 from pg_locks where locktype = 'advisory' and not granted";
        let waits = || async { rows(&writer, waiters).await.pop() };
        poll_async(Duration::from_secs(60), waits).await.expect("the copy has begun");
        // The unique values change places, and the notes of all new versions are short.
        let change = "update t set n = -n, note = null; update t set n = 6001 + n;
                      delete from t where id > 5900; insert into t values (0, 0)";
        run(&writer, change).await;
        let before = read().expect("counted");
        run(&writer, "select pg_advisory_unlock(1)").await;
        before
    });
    // The long notes are read by the copy, as old versions, and from the new table to remove them.
    let times = (read().expect("counted") - before) / f64::from(ROWS * NOTE_BYTES);
    assert!(times < 3.5, "the old rows were read {times:.1} times");
    let query = "select count(*), count(note), count(*) filter (where n = 6001 - id) from t";
    assert_eq!(rows(&client, query).await, ["5901|0|5900"]);
    tests::command::assert_intact(&server);
}

#[tokio::test]
async fn job_that_keeps_running_out_of_memory_ends_as_failed() {
    let (_server, client) = start().await;
    let function = "create function fails(int) returns int immutable language plpgsql
                    as $$ begin raise out_of_memory; end $$";
    client.batch_execute(function).await.expect("created");
    assert_eq!(failure(&client, "create index t_by_n on t (fails(n))").await, "53200");
    assert_eq!(rows(&client, "select count(*) from sys.jobs where state = 'failed'").await, ["1"]);
    assert_eq!(rows(&client, "select to_regclass('t_by_n') is null").await, ["t"]);
}

#[tokio::test]
async fn job_whose_node_dies_in_every_attempt_ends_as_failed() {
    let mut server = Server::start(Options::default().with(&["--log-level", "info"]));
    let client = connect(&server).await;
    client.batch_execute("create table t as select 1 as n").await.expect("a table");
    let function = "create function hangs(int) returns int immutable language plpgsql
                    as $$ begin perform pg_sleep(600); return 1; end $$";
    client.batch_execute(function).await.expect("created");
    let job = rows(&client, "create index async on t (hangs(n))").await.remove(0);
    for attempt in 1..=10 {
        let has_begun =
            || server.log().contains(&format!("job attempt {attempt} begins")).then_some(());
        tests::wait::poll(Duration::from_secs(60), has_begun).expect("the job is claimed");
        server.kill();
        server.restart();
    }
    let client = connect(&server).await;
    assert_eq!(failure(&client, &format!("select sys.wait_for_job({job})")).await, "54000");
}
