//! Query processors as child processes: crashes, memory limits and binary upgrades. Checks: S1, A1.

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Signal, kill_process};
use tests::connect::{config, connect, failure, rows, sqlstate};
use tests::forming::status;
use tests::server::{processors, program};
use tests::wait::{poll, poll_async};
use tests::{Options, Server, recycling};
use tokio::task::JoinHandle;
use tokio_postgres::{Client, NoTls};

const LIMIT: Duration = Duration::from_secs(30);
/// How many times the test kills a query processor. The number is small, because from the second
/// crash on, the supervisor doubles its pause before each restart.
const KILLS: u32 = 3;

fn isolated(more: &[&str]) -> Server {
    Server::start(Options::default().with(&["--qp-isolation", "process"]).with(more))
}

/// A session with its connection task, which captures a FATAL error that arrives while the client
/// is idle.
struct Watched {
    client: Client,
    connection: JoinHandle<Result<(), tokio_postgres::Error>>,
}

async fn watched(server: &Server) -> Watched {
    let (client, connection) = config(server).connect(NoTls).await.expect("a connection");
    Watched { client, connection: tokio::spawn(connection) }
}

impl Watched {
    /// The SQLSTATE of `error`, or else of the error that closed the connection.
    async fn code(self, error: tokio_postgres::Error) -> String {
        match error.code() {
            Some(code) => code.code().to_owned(),
            None => match self.connection.await.expect("no panic") {
                Err(error) => sqlstate(&error),
                Ok(()) => "none".to_owned(),
            },
        }
    }
}

/// Kills the query processor that serves the sessions, and waits until the node has replaced it.
fn kill_serving(server: &Server) {
    let serving = processors(server)[0];
    let pid = i32::try_from(serving).ok().and_then(Pid::from_raw).expect("a process");
    // The process may have exited since it was listed.
    let _ = kill_process(pid, Signal::KILL);
    poll(LIMIT, || (processors(server)[0] != serving).then_some(())).expect("another one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn processor_crash_aborts_open_transactions_and_keeps_idle_sessions() {
    let server = isolated(&[]);
    let (idle, open) = (connect(&server).await, watched(&server).await);
    idle.batch_execute("create table t (n int); create sequence s").await.expect("new");
    idle.batch_execute(
        "set application_name to 'idle'; prepare own as select count(*) from t;
         select nextval('s'); select pg_advisory_lock(7); listen c",
    )
    .await
    .expect("a session with everything");
    let prepared = idle.prepare("select $1::int + 1").await.expect("prepared");
    let begin = "begin; insert into t values (1); select pg_advisory_xact_lock(8)";
    open.client.batch_execute(begin).await.expect("open");
    kill_serving(&server);
    let error = open.client.batch_execute("commit").await.expect_err("it is gone");
    assert_eq!(open.code(error).await, "57P02");
    assert_eq!(rows(&idle, "execute own").await, ["0"]);
    assert_eq!(rows(&idle, "show application_name").await, ["idle"]);
    assert_eq!(rows(&idle, "select currval('s'), nextval('s')").await, ["1|2"]);
    let one = idle.query_one(&prepared, &[&1_i32]).await.expect("still prepared");
    assert_eq!(one.get::<_, i32>(0), 2);
    assert_eq!(rows(&idle, "select pg_listening_channels()").await, ["c"]);
    let locks = "select objid from pg_locks where locktype = 'advisory'";
    assert_eq!(rows(&idle, locks).await, ["7"], "those of the open transaction are gone");
    assert_eq!(rows(&idle, "select pg_advisory_unlock(7)").await, ["t"]);
}

#[derive(Default)]
struct Load {
    commits: AtomicU32,
    is_over: AtomicBool,
}

/// Increments row `number` of the table `counter` until `load` is over. Returns the numbers of
/// committed, failed and unknown outcomes. Fails if the row's value contradicts the outcomes that
/// the server reported.
async fn add(server: &Server, number: i32, load: &Load) -> Result<[u32; 3], String> {
    let mut ended = [0; 3];
    let (mut least, mut most) = (0_i64, 0_i64);
    let mut session = watched(server).await;
    let mut made = 0;
    while !load.is_over.load(Ordering::Relaxed) {
        made += 1;
        let one = format!("update counter set n = n + 1 where id = {number}");
        let result = match made % 2 {
            0 => session.client.batch_execute(&one).await,
            _ => in_block(&session.client, &one).await,
        };
        let Err(error) = result else {
            (least, most) = (least + 1, most + 1);
            ended[0] += 1;
            load.commits.fetch_add(1, Ordering::Relaxed);
            continue;
        };
        let code = session.code(error).await;
        match code.as_str() {
            "57P02" => ended[1] += 1,
            "08007" => {
                most += 1;
                ended[2] += 1;
            }
            other => return Err(format!("client {number}: {other}")),
        }
        let read;
        (session, read) = reconnect_and_read(server, number).await;
        if !(least..=most).contains(&read) {
            return Err(format!("client {number} after {code}: {read} is not in {least}..={most}"));
        }
        (least, most) = (read, read);
    }
    Ok(ended)
}

/// Opens a new session and reads the client's row, retrying through query processor crashes.
async fn reconnect_and_read(server: &Server, number: i32) -> (Watched, i64) {
    loop {
        let session = watched(server).await;
        // Use an unnamed statement. The driver closes a named statement by sending a Close message
        // together with the session's next request. An error that belongs to that request would
        // then be taken for the response to the Close.
        let sql = format!("select n from counter where id = {number}");
        if let Ok(read) = session.client.query_typed(&sql, &[]).await {
            return (session, read[0].get(0));
        }
    }
}

async fn in_block(client: &Client, sql: &str) -> Result<(), tokio_postgres::Error> {
    client.batch_execute("begin").await?;
    client.batch_execute(sql).await?;
    client.batch_execute("commit").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn processor_crashes_never_misreport_commit_outcomes() {
    let server = isolated(&[]);
    let first = connect(&server).await;
    first
        .batch_execute(
            "create table counter (id int primary key, n bigint not null);
             insert into counter select i, 0 from generate_series(1, 6) i",
        )
        .await
        .expect("a table");
    let load = Load::default();
    let clients = futures::future::join_all((1..=6).map(|number| add(&server, number, &load)));
    let more_commits = async || {
        let wanted = load.commits.load(Ordering::Relaxed) + 20;
        let arrived = || async { (load.commits.load(Ordering::Relaxed) >= wanted).then_some(()) };
        poll_async(LIMIT, arrived).await
    };
    let killing = async {
        more_commits().await?;
        let mut random = StdRng::seed_from_u64(tests::seed());
        for _ in 0..KILLS {
            // Sleep for a random time, so that the kill interrupts different work each time.
            tokio::time::sleep(Duration::from_millis(random.random_range(0..100))).await;
            tokio::task::block_in_place(|| kill_serving(&server));
            more_commits().await?;
        }
        Some(())
    };
    let killing = async {
        let progressed = killing.await;
        load.is_over.store(true, Ordering::Relaxed);
        progressed
    };
    let (ended, progressed) = tokio::join!(clients, killing);
    let ended: Vec<[u32; 3]> =
        ended.into_iter().map(|one| one.expect("every reported outcome is correct")).collect();
    let sum = |kind: usize| ended.iter().map(|one| one[kind]).sum::<u32>();
    println!("{} committed, {} failed, {} unknown", sum(0), sum(1), sum(2));
    assert!(progressed.is_some() && sum(1) + sum(2) > 0, "{ended:?}");
    assert_eq!(
        rows(&first, "select count(*) from counter").await,
        ["6"],
        "the idle session survives"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runaway_statement_kills_its_processor_but_not_the_node() {
    let mut server = isolated(&["--qp-memory", "384MiB"]);
    let (idle, greedy) = (connect(&server).await, connect(&server).await);
    idle.batch_execute("set application_name to 'idle'").await.expect("a setting");
    let before = processors(&server)[0];
    let sql = "do $$ declare s text := 'x'; begin loop s := s || s; end loop; end $$";
    assert_eq!(failure(&greedy, sql).await, "57P02");
    assert_eq!(rows(&idle, "show application_name").await, ["idle"]);
    assert_ne!(processors(&server)[0], before);
    assert!(server.is_running());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn installed_binary_replaces_all_processors_without_disconnects() {
    let folder = tempfile::tempdir().expect("a directory");
    let installed = folder.path().join("quorate");
    std::os::unix::fs::symlink("/bin/true", &installed).expect("a link");
    let server =
        isolated(&[&format!("--qp-binary={}", installed.display()), "--recycle-on-signal"]);
    assert!(server.log().contains("refusing the installed binary"), "{}", server.log());
    let (idle, open) = (connect(&server).await, connect(&server).await);
    idle.batch_execute("create table t (n int); prepare own as select count(*) from t")
        .await
        .expect("a session");
    open.batch_execute("begin; insert into t values (1)").await.expect("open");
    let new = server.data_directory().with_file_name("quorate-new");
    // The same binary under another name stands in for a new build.
    if std::fs::hard_link(program(), &new).is_err() {
        std::fs::copy(program(), &new).expect("room for a copy");
    }
    std::fs::remove_file(&installed).expect("removed");
    std::os::unix::fs::symlink(&new, &installed).expect("a link");
    let is_accepted = || status(&server)["installed"]["problem"].is_null().then_some(());
    poll(LIMIT, is_accepted).expect("the node examines the new file");
    recycling::replace(&server);
    let serving = processors(&server)[0];
    let program = std::fs::read_link(format!("/proc/{serving}/exe")).expect("it runs");
    assert_eq!(program, new.canonicalize().expect("it is there"));
    assert_eq!(rows(&idle, "execute own").await, ["0"]);
    open.batch_execute("commit").await.expect("it had time to end");
    assert_eq!(rows(&idle, "execute own").await, ["1"]);
    let alone = || (processors(&server) == [serving]).then_some(());
    poll(LIMIT, alone).expect("the old one ends when its last transaction does");
}

/// When one of two query processors is killed, its sessions move to the other. The pool gains one
/// query processor for every 64 sessions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn query_processor_pool_grows_with_the_number_of_sessions() {
    let server = isolated(&["--qp-min", "2", "--qp-max", "3"]);
    assert_eq!(processors(&server).len(), 2);
    let mut clients = Vec::new();
    for _ in 0..8 {
        clients.push(connect(&server).await);
    }
    kill_serving(&server);
    for client in &clients {
        assert_eq!(rows(client, "select 1").await, ["1"]);
    }
    while clients.len() <= 2 * 64 + 8 {
        clients.push(connect(&server).await);
    }
    poll(LIMIT, || (processors(&server).len() >= 3).then_some(())).expect("a third one");
    for client in &clients {
        assert_eq!(rows(client, "select 1").await, ["1"]);
    }
}
