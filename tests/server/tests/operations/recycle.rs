//! Query processors are replaced every second under load, and no client notices.
//!
//! Each client has state that lasts between transactions: protocol-level and SQL prepared
//! statements, settings, an advisory lock and a temporary table.
//!
//! | variable | meaning | default |
//! | --- | --- | --- |
//! | `RECYCLE_COUNT` | replacements under load | 6 |
//! | `RECYCLE_SECONDS` | minimum duration in seconds; halved if query processors are child processes | 0 |
//! | `RECYCLE_CLIENTS` | clients | 12 |

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tests::connect::{connect, rows, sqlstate};
use tests::server::starts;
use tests::wait::poll;
use tests::{Options, Server};
use tokio_postgres::Client;

/// The number of transactions between two checks of a client's session state. A client stops only
/// right after such a check.
const CHECK_EVERY: u64 = 10;
const REPLACEMENT_LIMIT: Duration = Duration::from_secs(30);

/// Runs one client until `stop` is set. Returns the number of transactions and of conflicts.
async fn work(client: Client, number: i32, stop: Arc<AtomicBool>) -> Result<(u64, u64), String> {
    let name = format!("client {number}");
    let failed = |what: &'static str| move |error| format!("{what}: {}", sqlstate(&error));
    client
        .batch_execute(&format!(
            "set application_name to '{name}';
             set statement_timeout to '{}s';
             select pg_advisory_lock({number});
             prepare own (int) as select n from counter where id = $1;
             create temp table tenths (n serial, made int)",
            30 + number
        ))
        .await
        .map_err(failed("settings"))?;
    let add = "update counter set n = n + 1 where id = $1 returning n";
    let add = client.prepare(add).await.map_err(failed("prepare"))?;
    let read = client.prepare("select n from counter where id = $1").await;
    let read = read.map_err(failed("prepare"))?;
    let (mut made, mut conflicts, mut expected) = (0, 0, 0_i64);
    while !stop.load(Ordering::Relaxed) || made % CHECK_EVERY != 0 || made == 0 {
        let in_block = made % 3 == 0;
        if in_block {
            client.batch_execute("begin").await.map_err(failed("begin"))?;
        }
        match client.query_one(&add, &[&number]).await {
            Ok(row) => {
                expected += 1;
                let n: i64 = row.get(0);
                if n != expected {
                    return Err(format!("{name}: counted {n}, expected {expected}"));
                }
            }
            Err(error) => return Err(failed("update")(error)),
        }
        if in_block {
            // Keep a cursor open across statements while a recycle of the query processor may be
            // pending. The recycle must not disturb the cursor.
            client
                .batch_execute(
                    "declare low cursor for select id from counter where id < 2 order by id",
                )
                .await
                .map_err(failed("declare"))?;
            let ids = [rows(&client, "fetch low").await, rows(&client, "fetch low").await];
            if ids != [["0"], ["1"]] {
                return Err(format!("{name}: the cursor gave {ids:?}"));
            }
            // All clients increment row 0, which causes conflicts. A conflict also rolls back the
            // update of the client's own row.
            let shared = client.query_one(&add, &[&0]).await.map(drop);
            let end = match shared {
                Ok(()) => client.batch_execute("commit").await,
                Err(error) => Err(error),
            };
            match end {
                Ok(()) => {}
                Err(error) if sqlstate(&error) == "40001" => {
                    conflicts += 1;
                    expected -= 1;
                    client.batch_execute("rollback").await.map_err(failed("rollback"))?;
                }
                Err(error) => return Err(failed("commit")(error)),
            }
        }
        let n: i64 = client.query_one(&read, &[&number]).await.map_err(failed("select"))?.get(0);
        if n != expected {
            return Err(format!("{name}: read {n}, expected {expected}"));
        }
        made += 1;
        if made % CHECK_EVERY == 0 {
            let executed = rows(&client, &format!("execute own ({number})")).await;
            let kept = rows(&client, "show application_name").await;
            let timeout = rows(&client, "show statement_timeout").await;
            let add = format!("insert into tenths (made) values ({made})");
            client.batch_execute(&add).await.map_err(failed("insert into a temporary table"))?;
            let tenths = rows(&client, "select max(n) || ' ' || count(*) from tenths").await;
            if tenths != [format!("{0} {0}", made / CHECK_EVERY)] {
                return Err(format!("{name}: the temporary table has {tenths:?} after {made}"));
            }
            if executed != [expected.to_string()] || kept != [name.clone()] {
                return Err(format!("{name}: execute gave {executed:?}, the name is {kept:?}"));
            }
            let wanted = match (30 + number) % 60 {
                0 => "1min".to_owned(),
                _ => format!("{}s", 30 + number),
            };
            if timeout != [wanted] {
                return Err(format!("{name}: statement_timeout is {timeout:?}"));
            }
        }
    }
    let unlocked = rows(&client, &format!("select pg_advisory_unlock({number})")).await;
    match unlocked[..] == ["t"] {
        true => Ok((made, conflicts)),
        false => Err(format!("{name}: the advisory lock is lost")),
    }
}

fn variable(name: &str, default: u16) -> u16 {
    std::env::var(name).map_or(default, |n| n.parse().expect("a number"))
}

fn least_duration() -> Duration {
    Duration::from_secs(variable("RECYCLE_SECONDS", 0).into())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn recycling_query_processor_threads_is_invisible_to_clients() {
    recycle(Options::default().with(&["--qp-max-age", "1s"]), least_duration()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn recycling_query_processor_processes_is_invisible_to_clients() {
    let options = Options::secure().with(&["--qp-max-age", "1s", "--qp-isolation", "process"]);
    recycle(options, least_duration() / 2).await;
}

async fn recycle(options: Options, least_duration: Duration) {
    let count = i32::from(variable("RECYCLE_CLIENTS", 12));
    let mut server = Server::start(options);
    let first = connect(&server).await;
    first
        .batch_execute("create table counter (id int primary key, n bigint not null)")
        .await
        .expect("a table");
    let values: Vec<String> = (0..=count).map(|id| format!("({id}, 0)")).collect();
    let sql = format!("insert into counter values {}", values.join(", "));
    first.batch_execute(&sql).await.expect("rows");
    let stop = Arc::new(AtomicBool::new(false));
    let mut clients = Vec::new();
    for number in 1..=count {
        let client = connect(&server).await;
        clients.push(tokio::spawn(work(client, number, stop.clone())));
    }
    let started = || starts(&server).expect("/metrics counts query processors");
    let (began, before, wanted) = (Instant::now(), started(), variable("RECYCLE_COUNT", 6));
    let is_over = || {
        let is_done = started() - before >= f64::from(wanted) && began.elapsed() >= least_duration;
        (is_done || clients.iter().any(|client| client.is_finished())).then_some(())
    };
    let over = poll(least_duration + REPLACEMENT_LIMIT * u32::from(wanted), is_over);
    stop.store(true, Ordering::Relaxed);
    let mut failures = Vec::new();
    let (mut made, mut conflicts) = (0, 0);
    for client in clients {
        match client.await.expect("a client does not panic") {
            Ok((own, refused)) => {
                made += own;
                conflicts += refused;
            }
            Err(failure) => failures.push(failure),
        }
    }
    assert!(failures.is_empty(), "{} clients failed:\n{}", failures.len(), failures.join("\n"));
    println!("{made} transactions, {conflicts} conflicts");
    assert!(over.is_some(), "only {} replacements", started() - before);
    // The first session was idle the whole time, and must also have been moved to the new query
    // processors.
    assert_eq!(rows(&first, "select count(*) from counter").await, [(count + 1).to_string()]);
    assert!(server.is_running());
}
