//! The change feed with PostgreSQL's own consumers: a subscription, and `pg_recvlogical`.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::SinkExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tests::connect::{config, connect, rows, try_connect};
use tests::global::try_rows;
use tests::postgres::Postgres;
use tests::wait::poll_async;
use tests::{Options, Server, forming, setup};
use tokio_postgres::{Client, Config, NoTls};

use super::{LIMIT, check_lsns, create_slot, wait_for};

/// `DELTA` marks the column that is a counter in Quorate.
const SCHEMA: &str = "
    create type mood as enum ('sad', 'glad');
    create table accounts (id int primary key, balance bigint not null);
    create table history (account int, amount int);
    alter table history replica identity full;
    create table counter (id int primary key, n bigint not null DELTA, label int default 1);
    create table items (id int primary key, rank int unique, size int, mood mood, tags text[], doc jsonb);
    create table loaded (id int primary key, pad text);
    create table parts (id int primary key, v text) partition by range (id);
    create table low partition of parts for values from (0) to (100);
    create table high (v text, id int not null);
    alter table parts attach partition high default";

const ROWS: &str = "
    insert into accounts select g, 1000 from generate_series(1, 50) g;
    insert into counter values (1, 0);
    insert into items select g, g, g, 'glad', array['a', null, g::text], jsonb_build_object('g', g)
        from generate_series(1, 120) g;
    insert into parts select g, 'first' from generate_series(90, 110) g;
    create publication p for all tables with (publish_via_partition_root)";

/// True in every snapshot, if whole transactions are applied in order.
const INVARIANT: &str = "
    select (select sum(balance) from accounts) = 50000
       and (select n from counter) = (select coalesce(sum(amount), 0) from history)";

/// Transfers money through one node, and reconnects after any error.
async fn transfer(node: Config, seed: u64, done: Arc<AtomicU64>, stop: Arc<AtomicBool>) {
    let mut random = StdRng::seed_from_u64(seed);
    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let Ok((client, connection)) = node.connect(NoTls).await else { continue };
        tokio::spawn(connection);
        while !stop.load(Ordering::Relaxed) {
            let [from, to, amount] = [(); 3].map(|()| random.random_range(1..=50));
            let sql = format!(
                "update accounts set balance = balance - {amount} where id = {from};
                 update accounts set balance = balance + {amount} where id = {to};
                 update counter set n = n + {amount} where id = 1;
                 insert into history values ({from}, {amount})"
            );
            if client.batch_execute(&sql).await.is_err() {
                break;
            }
            done.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }
}

/// Repeats `work`, which must be idempotent, until it succeeds.
async fn retry(node: &Server, work: impl AsyncFn(&Client) -> Result<(), tokio_postgres::Error>) {
    let attempt = || async { work(&try_connect(node).await?).await };
    if poll_async(LIMIT, || async { attempt().await.ok() }).await.is_none() {
        attempt().await.expect("the statement succeeds");
    }
}

struct Run {
    nodes: Vec<Server>,
    postgres: Postgres,
    transfers: Arc<AtomicU64>,
}

impl Run {
    /// Runs `sql` on the node that is never killed, and waits for some more transfers.
    async fn step(&self, sql: &str) {
        retry(&self.nodes[2], async |client| client.batch_execute(sql).await).await;
        let wanted = self.transfers.load(Ordering::Relaxed) + 3;
        let is_reached =
            || async { (self.transfers.load(Ordering::Relaxed) >= wanted).then_some(()) };
        assert!(poll_async(LIMIT, is_reached).await.is_some(), "no transfers after {sql}");
        assert_eq!(self.on_subscriber(INVARIANT).await, ["t"], "after {sql}");
    }

    async fn on_subscriber(&self, sql: &str) -> Vec<String> {
        rows(&connect(&self.postgres.server).await, sql).await
    }

    /// Waits until the subscriber has the same rows in these tables, which no transfer may write.
    async fn assert_equal(&self, tables: &[&str]) {
        for table in tables {
            let sql = format!("select t::text from {table} t order by t::text collate \"C\"");
            let is_equal = || async {
                let expected = try_rows(&self.nodes[2], &sql).await?;
                (self.on_subscriber(&sql).await == expected).then_some(())
            };
            let equal = poll_async(LIMIT, is_equal).await;
            assert!(equal.is_some(), "{table} differs; PostgreSQL's log:\n{}", self.postgres.log());
        }
    }

    async fn write_large_transactions(&self) {
        self.step("update items set rank = -abs(rank); update items set rank = 121 + rank").await;
        self.step("delete from items where id % 7 = 0; update items set mood = 'sad'").await;
        let copy = async |client: &Client| {
            client.batch_execute("begin; truncate loaded").await?;
            let mut sink = std::pin::pin!(client.copy_in("copy loaded from stdin").await?);
            let lines: String = (0..400).map(|id| format!("{id}\t{id:040}\n")).collect();
            sink.send(std::io::Cursor::new(lines.into_bytes())).await?;
            sink.finish().await?;
            client.batch_execute("update loaded set pad = 'changed' where id = 7; commit").await
        };
        retry(&self.nodes[2], copy).await;
        let load = "insert into loaded select generate_series(1000, 1200)";
        self.step(&format!("begin; truncate loaded; {load}; rollback")).await;
    }

    async fn change_definitions(&self) {
        for added in
            ["accounts add if not exists note text default 'n'", "items add if not exists x int"]
        {
            self.on_subscriber(&format!("alter table {added}")).await;
            self.step(&format!("alter table {added}")).await;
        }
        // The first rewrite runs online, and the others inside their transactions.
        self.step("alter table counter alter label type text").await;
        self.step("begin; alter table accounts alter balance type numeric; commit").await;
        self.step(
            "delete from items where id = 1; alter table items alter size type bigint;
             update items set x = 5 where id = 2",
        )
        .await;
        self.step("update parts set id = id - 50, v = 'moved' where id between 100 and 104").await;
        self.assert_equal(&["parts"]).await;
        self.step("truncate parts; insert into parts values (1, 'low'), (200, 'high')").await;
        self.step("truncate history; update counter set n = 0").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_subscriber_ends_with_equal_rows_after_ddl_large_transactions_and_kills() {
    let seed = tests::seed();
    eprintln!("replay: SEED={seed} cargo test -p tests --test cluster postgres_subscriber_ends");
    let tiny = format!("--tiny-thresholds={seed}");
    let options = [tiny.as_str(), "--version-retention=3s", "--lease=3s"];
    let nodes = forming::nodes(3, &Options::adjudicators(2).with(&options));
    let postgres = Postgres::start(&["wal_retrieve_retry_interval=200ms"]);
    let schema = SCHEMA.replace("DELTA", "with (merge = delta)");
    retry(&nodes[2], async |client| client.batch_execute(&format!("{schema}; {ROWS}")).await).await;
    create_slot(&connect(&nodes[2]).await, "audit").await;
    let (transfers, stop) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
    let writer =
        |(node, seed)| tokio::spawn(transfer(config(node), seed, transfers.clone(), stop.clone()));
    let writers: Vec<_> = nodes.iter().zip(seed * 3..).map(writer).collect();
    let mut run = Run { nodes, postgres, transfers };

    let [first, second] = [0, 1].map(|node| run.nodes[node].sql_address());
    let (hosts, ports) = (format!("{},{}", first.ip(), second.ip()), [first.port(), second.port()]);
    let source = format!("host={hosts} port={},{} user=admin dbname=postgres", ports[0], ports[1]);
    run.on_subscriber(&SCHEMA.replace("DELTA", "")).await;
    run.on_subscriber(&format!("create subscription s connection '{source}' publication p")).await;
    let ready = "select count(*) from pg_subscription_rel where srsubstate = 'r'";
    wait_for(&run.postgres.server, ready, "6").await;

    run.write_large_transactions().await;
    run.nodes[0].kill();
    run.change_definitions().await;
    run.assert_equal(&["items", "loaded", "parts"]).await;
    run.nodes[0].restart();
    run.on_subscriber("alter table counter alter label type text").await;
    run.on_subscriber("alter table accounts alter balance type numeric").await;
    run.on_subscriber("alter table items alter size type bigint").await;
    // The binary format needs equal types, so the subscriber must be past the rewrites.
    run.on_subscriber("alter subscription s set (binary)").await;
    run.nodes[1].kill();
    run.step("update items set x = id; delete from loaded where id % 2 = 0").await;
    run.postgres.kill();
    run.postgres.restart();
    run.step("delete from items where id > 100").await;

    stop.store(true, Ordering::Relaxed);
    futures::future::try_join_all(writers).await.expect("no writer panics");
    run.assert_equal(&["accounts", "history", "counter", "items", "loaded", "parts"]).await;
    assert!(!run.postgres.log().contains("duplicate key"), "{}", run.postgres.log());
    let client = connect(&run.nodes[2]).await;
    assert!(check_lsns(&client, "audit").await > 1_000);
    rows(&client, "select pg_drop_replication_slot('audit')").await;
    run.on_subscriber("drop subscription s").await;
    wait_for(&run.nodes[2], "select count(*) from pg_replication_slots", "0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pg_recvlogical_creates_reads_and_drops_a_slot() {
    let (server, programs) = (Server::start(Options::default()), setup::folder_of("postgres-16"));
    let url = format!("postgresql://admin@{}/postgres?sslmode=disable", server.sql_address());
    let receive = |arguments: &[&str]| {
        let mut command = Command::new(programs.join("pg_recvlogical"));
        let output = command.args(["-d", &url, "-S", "s", "--no-loop"]).args(arguments).output();
        let output = output.expect("pg_recvlogical starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let client = connect(&server).await;
    receive(&["--create-slot"]);
    rows(&client, "create table t (id int primary key)").await;
    for id in [1, 2] {
        rows(&client, &format!("insert into t values ({id})")).await;
        let end = rows(&client, "select pg_current_wal_lsn()").await.remove(0);
        let printed = receive(&["--start", "--endpos", &end, "-f", "-", "-o", "include-xids=0"]);
        assert_eq!(printed, format!("BEGIN\ntable public.t: INSERT: id[integer]:{id}\nCOMMIT\n"));
        wait_for(&server, "select active from pg_replication_slots", "f").await;
    }
    receive(&["--drop-slot"]);
    assert_eq!(rows(&client, "select count(*) from pg_replication_slots").await, ["0"]);
}
