//! A node whose links carry heartbeats, but not all commits.

use std::time::Duration;

use tests::connect::{connect, rows};
use tests::server::{http_get, metric};
use tests::wire::{Wire, errors, frontend, values};
use tests::{Options, Server, command, forming};
use tokio::sync::watch;
use tokio_postgres::Client;

use super::proxy::{self, Fault};
use super::{retry, until};

/// Starts three nodes, of which the first leads and the second paces no load. Returns them with the links of
/// the third.
async fn cluster(isolation: &str) -> (Vec<Server>, [watch::Sender<Fault>; 2]) {
    let [mut east, mut west, mut north] = ["east", "west", "north"].map(|region| {
        let locality = format!("region={region},zone=a");
        let options = Options::adjudicators(2);
        options.with(&["--locality", &locality, "--qp-isolation", isolation])
    });
    west = west.with(&["--disable-shortcuts=load_pacing"]);
    let links =
        [proxy::link([&mut east, &mut north]).await, proxy::link([&mut west, &mut north]).await];
    let servers = forming::nodes_of(vec![east, west, north], None);
    let arguments = ["cluster", "set", "--leader-region", "east"];
    assert_eq!(command::run(&servers[0].data_directory(), &arguments).code, Some(0));
    until("the east leads", || forming::leaders(&servers[0]) == [1, 1]);
    let table = "create table if not exists upload (id int primary key, body bytea)";
    retry(&connect(&servers[0]).await, table).await;
    (servers, links)
}

fn set(links: &[watch::Sender<Fault>], fault: Fault) {
    for link in links {
        link.send_replace(fault);
    }
}

/// Inserts 400 KB that do not compress.
fn insert(id: u32) -> String {
    format!(
        "insert into upload select {id}, string_agg(sha256(({id} * 100000 + n)::text::bytea), '') \
         from generate_series(1, 12500) n on conflict do nothing"
    )
}

async fn upload(client: &Client, id: u32) {
    retry(client, &insert(id)).await;
}

/// Commits row 0, which has no reason to wait, from a client that leaves without reading the answer. The
/// deferred check lets the session notice that early.
fn commit_and_leave(server: &Server) {
    let (mut leaving, mut other) = (Wire::start(server), Wire::start(server));
    leaving.run("create table part (upload int references upload initially deferred)");
    leaving.run("begin");
    leaving.run("insert into part values (0)");
    leaving.run(&insert(0));
    let xid = values(&leaving.run("select pg_current_xact_id()")).remove(0);
    leaving.send(&[frontend::query("commit"), frontend::message('X', &[])].concat());
    drop(leaving);
    assert_eq!(final_status(&mut other, &xid), ["committed"]);
}

fn final_status(session: &mut Wire, xid: &str) -> Vec<String> {
    let mut status = || values(&session.run(&format!("select pg_xact_status('{xid}')")));
    until("the transaction has ended", || status() != ["in progress"]);
    status()
}

/// Commits the rows 1 and 2, which the stuck node does not confirm, so that later commits of a load wait for
/// ten seconds. Three of those are interrupted.
fn interrupt_waiting_commits(server: &Server) {
    let [(mut timed_out, first), (mut cancelled, second), (mut gone, third)] =
        [3, 4, 5].map(|id| {
            let mut session = Wire::start(server);
            session.run("begin");
            session.run(&insert(id));
            let xid = values(&session.run("select pg_current_xact_id()")).remove(0);
            (session, xid)
        });
    let mut other = Wire::start(server);
    other.run(&insert(1));
    other.run(&insert(2));
    timed_out.run("set statement_timeout = '500ms'");
    // The window narrows once a confirmation is overdue.
    std::thread::sleep(Duration::from_millis(500));
    for session in [&mut cancelled, &mut gone] {
        session.send(&frontend::query("commit"));
    }
    assert_eq!(errors(&timed_out.query("commit")), "57014");
    assert!(!gone.has_answer(Duration::from_millis(1)));
    gone.close();
    cancelled.cancel(server);
    assert_eq!(errors(&cancelled.until_ready()), "57014");
    for xid in [first, second, third] {
        assert_eq!(final_status(&mut other, &xid), ["aborted"]);
    }
}

fn readiness(server: &Server) -> (u16, String) {
    http_get(server.http_address(), "/readyz").unwrap_or_default()
}

/// The node has no client until it is unready, and none when it becomes ready again. The time until it is
/// unready also serves to test the commits that wait for it.
async fn lag_and_recover(isolation: &str) {
    let (servers, links) = cluster(isolation).await;
    tokio::task::block_in_place(|| commit_and_leave(&servers[1]));
    until("the north has row 0", || {
        values(&Wire::start(&servers[2]).query("select id from upload")) == ["0"]
    });
    set(&links, Fault::OnlySmall);
    tokio::task::block_in_place(|| interrupt_waiting_commits(&servers[0]));
    upload(&connect(&servers[1]).await, 6).await;
    let waits = |node: usize| metric(&servers[node], "quorate_txn_flow_control_seconds_count");
    assert!(waits(0) >= Some(2.0) && waits(1) < Some(1.0), "{:?}", [0, 1].map(waits));
    until("the north lags", || readiness(&servers[2]).1.contains(r#""reason":"lagging""#));
    assert_eq!(metric(&servers[2], "quorate_lagging"), Some(1.0));
    assert!(metric(&servers[2], "quorate_lag_seconds") >= Some(7.0));
    let status = forming::status(&servers[2]);
    assert!(status["messages"].to_string().contains("s behind its peers"), "{status:#}");
    until("the others are ready", || servers[..2].iter().all(|one| readiness(one).0 == 200));

    let client = connect(&servers[2]).await;
    let error = client.batch_execute("table upload").await.expect_err("the node lags");
    let error = error.as_db_error().expect("the session lives");
    assert!(error.code().code() == "57P03" && error.message().contains("s behind"), "{error}");
    drop(client);

    set(&links, Fault::None);
    until("the north is ready", || readiness(&servers[2]).0 == 200);
    // This commit would queue behind the interrupted ones.
    upload(&connect(&servers[0]).await, 7).await;
    let ids = rows(&connect(&servers[2]).await, "select id from upload order by id").await;
    assert_eq!(ids, ["0", "1", "2", "6", "7"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_cannot_get_a_commit_is_unready_and_names_its_lag_in_thread_mode() {
    lag_and_recover("thread").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_cannot_get_a_commit_is_unready_and_names_its_lag_in_process_mode() {
    lag_and_recover("process").await;
}

/// The link needs 16 seconds for the load. Unless the load waits, a snapshot after it times out.
#[tokio::test(flavor = "multi_thread")]
async fn load_waits_for_a_slow_region_and_goes_on_without_a_dead_one() {
    let (mut servers, links) = cluster("thread").await;
    let (writer, reader) = (connect(&servers[0]).await, connect(&servers[2]).await);
    set(&links, Fault::Slow(Duration::from_micros(2)));
    for id in 0..20 {
        upload(&writer, id).await;
    }
    assert_eq!(rows(&reader, "select count(*) from upload").await, ["20"]);
    servers[2].kill();
    for id in 20..30 {
        upload(&writer, id).await;
    }
    assert_eq!(rows(&writer, "select count(*) from upload").await, ["30"]);
}
