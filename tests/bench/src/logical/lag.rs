//! The lag of a subscription, while pgbench inserts rows on the publisher at a fixed rate.
//!
//! One client numbers a probe row on the publisher, and another polls that row on the subscriber. A
//! sample is the time from the acknowledgement of a number until the first read that sees it or a
//! later one. Probes do not wait for each other, so a stall counts once for each probe that it delays.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::thread;
use std::time::{Duration, Instant};

use launch::process::output;
use tokio::runtime::Runtime;
use tokio::time::sleep;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::{Bench, LIMIT, conninfo};
use crate::cluster::report::millis_since;
use crate::servers::Target;
use crate::versus_postgres::pgbench;

const CREATE: &str = "CREATE TABLE probe (id int PRIMARY KEY, number bigint);
    CREATE TABLE events (id uuid PRIMARY KEY, note text)";
const INSERT: &str = "INSERT INTO events VALUES (gen_random_uuid(), repeat('x', 80));\n";
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const READ_INTERVAL: Duration = Duration::from_millis(2);

pub struct Run {
    pub per_second: f64,
    pub millis: Vec<f64>,
}

pub fn runtime() -> Result<Runtime, String> {
    let built = tokio::runtime::Builder::new_current_thread().enable_all().build();
    built.map_err(|error| format!("the runtime: {error}"))
}

pub async fn connect(target: &Target) -> Result<Client, String> {
    let connected = tokio_postgres::connect(&conninfo(target, "postgres"), NoTls).await;
    let (client, connection) = connected.map_err(|error| format!("{}: {error:?}", target.name))?;
    tokio::spawn(connection);
    Ok(client)
}

/// The first value that `sql` returns; empty if there is none.
pub async fn value(client: &Client, sql: &str) -> Result<String, String> {
    let messages = client.simple_query(sql).await.map_err(|error| format!("{sql}: {error:?}"))?;
    let first = messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    Ok(first.unwrap_or_default().to_owned())
}

/// How long the only WAL sender of `target` takes to send what is committed by now.
pub fn until_sent(target: &Target) -> Result<Duration, String> {
    runtime()?.block_on(async {
        let (client, begun) = (connect(target).await?, Instant::now());
        let end = value(&client, "SELECT pg_current_wal_lsn()").await?;
        let is_sent = format!("SELECT sent_lsn >= '{end}' FROM pg_stat_replication");
        while value(&client, &is_sent).await? != "t" {
            if begun.elapsed() > LIMIT {
                return Err(format!("the feed of {} does not reach {end}", target.name));
            }
            sleep(PROBE_INTERVAL).await;
        }
        Ok(begun.elapsed())
    })
}

/// Takes samples until `is_done`, and then waits for the last probe.
async fn probe(from: &Target, to: &Target, is_done: impl Fn() -> bool) -> Result<Vec<f64>, String> {
    let (writer, reader) = (connect(from).await?, connect(to).await?);
    let (pending, is_writing) = (RefCell::new(VecDeque::<(u64, Instant)>::new()), Cell::new(true));
    let write = async {
        for number in (1_u64..).take_while(|_| !is_done()) {
            value(&writer, &format!("UPDATE probe SET number = {number}")).await?;
            pending.borrow_mut().push_back((number, Instant::now()));
            sleep(PROBE_INTERVAL).await;
        }
        is_writing.set(false);
        Ok::<(), String>(())
    };
    let read = async {
        let mut millis = Vec::new();
        loop {
            let oldest = pending.borrow().front().copied();
            match oldest {
                None if !is_writing.get() => return Ok(millis),
                None => {}
                Some((_, sent)) if sent.elapsed() > LIMIT => {
                    return Err(format!("{} has not applied a commit in {LIMIT:?}", to.name));
                }
                Some(_) => {
                    let seen =
                        value(&reader, "SELECT number FROM probe").await?.parse().unwrap_or(0_u64);
                    let mut pending = pending.borrow_mut();
                    let arrived = pending.partition_point(|(number, _)| *number <= seen);
                    millis.extend(pending.drain(..arrived).map(|(_, sent)| millis_since(sent)));
                }
            }
            sleep(READ_INTERVAL).await;
        }
    };
    Ok(tokio::try_join!(write, read)?.1)
}

/// Runs the load for as long as all rounds together.
pub(super) fn measure(bench: &Bench<'_>, from: &Target, to: &Target) -> Result<Run, String> {
    bench.query(to, CREATE)?;
    bench.query(from, &format!("{CREATE}; INSERT INTO probe VALUES (1, 0)"))?;
    bench.query(from, "CREATE PUBLICATION lag FOR TABLE probe, events")?;
    bench.subscribe(from, to, "lag")?;
    let is_ready = "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel";
    crate::replicas::await_answer(|sql| bench.query(to, sql), is_ready, "t")?;

    let mut command = bench.pgbench(from, INSERT, bench.options.seconds * bench.options.rounds)?;
    command.args(["-R", &bench.options.rate.to_string()]);
    let load = thread::spawn(move || output(&mut command, "pgbench"));
    let millis = runtime()?.block_on(probe(from, to, || load.is_finished()));
    let text = load.join().map_err(|_| "the thread of pgbench has panicked")??;
    let (millis, (measurement, commits)) = (millis?, pgbench::parse(&text)?);

    let count = "SELECT count(*) FROM events";
    crate::replicas::await_answer(|sql| bench.query(to, sql), count, &commits.to_string())?;
    bench.query(to, "DROP SUBSCRIPTION bench")?;
    bench.query(from, "DROP PUBLICATION lag")?;
    for target in [from, to] {
        bench.query(target, "DROP TABLE probe, events")?;
    }
    Ok(Run { per_second: measurement.per_second, millis })
}
