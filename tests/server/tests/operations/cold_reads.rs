//! With cold caches and a slow disk, a statement's key checks and index look-ups overlap their reads.

use std::fmt::Display;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;
use tests::connect::{connect, rows};
use tests::{Options, Server};

/// A disk that counts its reads, and those that begin while no other one runs.
struct SlowDisk(TempDir);

impl SlowDisk {
    fn new() -> SlowDisk {
        let disk = SlowDisk(TempDir::new().expect("a temporary directory"));
        let [reads, source, library] = ["reads", "reads.c", "reads.so"].map(|name| disk.file(name));
        std::fs::write(&source, include_str!("cold_reads.c")).expect("writable");
        let compiled = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()))
            .args(["-shared", "-fPIC", "-Wall", &format!("-DREADS_FILE={reads:?}"), "-o"])
            .args([&library, &source])
            .status();
        assert!(compiled.expect("a C compiler").success());
        disk
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Starts a node that has the tables of `setup` on disk, and none of them in its caches.
    async fn cold_node(&self, setup: &[String]) -> Server {
        let environment = vec![("LD_PRELOAD".into(), self.file("reads.so").into())];
        let mut node = Server::start(Options { environment, ..Options::default() });
        let client = connect(&node).await;
        for statement in setup {
            rows(&client, statement).await;
        }
        rows(&client, "CHECKPOINT").await;
        assert!(node.stop().success());
        node.restart();
        node
    }

    /// Makes the disk slow from now on. Returns the number of reads during `work`, and how many of them
    /// began alone.
    async fn count(&self, work: impl Future) -> (usize, usize) {
        std::fs::write(self.file("reads"), "").expect("writable");
        work.await;
        let reads = std::fs::read_to_string(self.file("reads")).expect("readable");
        (reads.len(), reads.matches('1').count())
    }
}

const NO_ANALYZE: &str = "WITH (autovacuum_enabled = false)";

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    (1..=count).map(item).collect::<Vec<_>>().join(", ")
}

/// A key of 512 bytes, so that an index of few rows has many pages.
fn key(number: impl Display) -> String {
    let parts = (1..=16).map(|part| format!("md5({number}::text || '.{part}')"));
    parts.collect::<Vec<_>>().join(" || ")
}

/// A table with the rows `1..=400`. In each, `id` and `k` have the row's key.
fn table(name: &str, constraint: &str, index: Option<&str>) -> Vec<String> {
    let mut setup = vec![
        format!(
            "CREATE TABLE {name} (id text PRIMARY KEY, k text {constraint}, n int) {NO_ANALYZE}"
        ),
        format!("INSERT INTO {name} SELECT k, k, n FROM numbers"),
    ];
    setup.splice(1..1, index.map(|columns| format!("CREATE INDEX ON {name} ({columns})")));
    setup
}

/// A table with eight unique columns.
fn unique_table(name: &str) -> Vec<String> {
    let columns = list(8, |at| format!("k{at} text UNIQUE"));
    vec![
        format!("CREATE TABLE {name} (id int PRIMARY KEY, {columns}) {NO_ANALYZE}"),
        format!("INSERT INTO {name} SELECT n, {} FROM numbers WHERE n <= 100", ["k"; 8].join(", ")),
    ]
}

fn setup(tables: impl IntoIterator<Item = Vec<String>>) -> Vec<String> {
    let numbers = format!(
        "CREATE TABLE numbers {NO_ANALYZE} AS SELECT n, {} k FROM generate_series(1, 400) n",
        key("n")
    );
    [numbers].into_iter().chain(tables.into_iter().flatten()).collect()
}

/// Statements that each read their own tables.
fn statements() -> Vec<String> {
    let keys = |count| list(count, key);
    let new_rows = list(7, |at| format!("('new {at}', {})", key(at)));
    vec![
        format!("INSERT INTO inserted VALUES (0, {})", list(8, |_| key(0))),
        format!("UPDATE updated SET {} WHERE id = 1", list(8, |at| format!("k{at} = {}", key(0)))),
        format!("INSERT INTO child VALUES ({})", keys(8)),
        format!("INSERT INTO deferred VALUES ({}); SET CONSTRAINTS ALL IMMEDIATE", keys(8)),
        format!("DELETE FROM owner WHERE id IN ({})", keys(8)),
        format!("INSERT INTO upserted VALUES {new_rows} ON CONFLICT (k) DO UPDATE SET n = 0"),
        format!("SELECT n FROM by_key WHERE id IN ({})", keys(3)),
        format!("SELECT n FROM by_index WHERE k = ANY (ARRAY[{}])", keys(8)),
        format!("SELECT j.n FROM generate_series(1, 8) g JOIN joined j ON j.k = {}", key("g")),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn key_checks_and_look_ups_of_one_statement_overlap_their_reads() {
    let child = |name: &str, parent: &str| {
        let columns = list(8, |at| format!("k{at} text REFERENCES {parent}"));
        vec![format!("CREATE TABLE {name} ({columns}) {NO_ANALYZE}")]
    };
    let disk = SlowDisk::new();
    let tables = [
        unique_table("inserted"),
        unique_table("updated"),
        table("parent", "", None),
        child("child", "parent"),
        table("late_parent", "", None),
        child("deferred", "late_parent DEFERRABLE INITIALLY DEFERRED"),
        table("owner", "", None),
        table("owned", "REFERENCES owner", Some("k")),
        vec!["DELETE FROM owned WHERE n <= 8".to_owned()],
        table("upserted", "UNIQUE", None),
        table("by_key", "", None),
        table("by_index", "", Some("k")),
        table("joined", "", Some("k")),
        vec![
            format!("CREATE TABLE spare (n int PRIMARY KEY, k text) {NO_ANALYZE}"),
            "INSERT INTO spare SELECT n, k FROM numbers".to_owned(),
        ],
    ];
    let node = disk.cold_node(&setup(tables)).await;
    let client = connect(&node).await;
    rows(&client, "SET enable_seqscan = off; SET enable_bitmapscan = off").await;
    rows(&client, "SET enable_hashjoin = off; SET enable_mergejoin = off").await;
    // These reads show the node that its disk is slow.
    disk.count(rows(&client, "SET LOCAL enable_seqscan = on; SELECT max(k) FROM numbers")).await;
    let mut serial = Vec::new();
    for (number, statement) in (1..).zip(statements()) {
        let first = statement.split(';').next().expect("not empty");
        rows(&client, &format!("BEGIN; EXPLAIN {first}")).await;
        // A statement computes its keys ahead only soon after a slow read.
        rows(&client, &format!("SELECT k FROM spare WHERE n = 40 * {number}")).await;
        let (reads, lone_reads) = disk.count(rows(&client, &statement)).await;
        rows(&client, "ROLLBACK").await;
        if 3 * lone_reads >= 2 * reads {
            serial.push(format!("{lone_reads} of {reads} reads began alone: {statement}"));
        }
    }
    assert!(serial.is_empty(), "{serial:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writers_of_cold_indexes_overlap_their_reads() {
    let disk = SlowDisk::new();
    let indexes = "CREATE INDEX ON event (reverse(k)); CREATE INDEX ON event (substr(k, 9))";
    let tables = [table("event", "", Some("k")), vec![indexes.to_owned()]];
    let node = disk.cold_node(&setup(tables)).await;
    let mut clients = Vec::new();
    for _ in 0..16 {
        clients.push(connect(&node).await);
    }
    let insert = |writer: usize| {
        let numbers = format!("generate_series({0}00, {0}00 + 9) n", 10 + writer);
        format!("INSERT INTO event SELECT {0}, {0}, n FROM {numbers}", key("n"))
    };
    rows(&clients[0], &format!("EXPLAIN {}", insert(0))).await;
    let work = async {
        let mut writers = tokio::task::JoinSet::new();
        for (writer, client) in clients.into_iter().enumerate() {
            let insert = insert(writer);
            writers.spawn(async move { rows(&client, &insert).await });
        }
        writers.join_all().await;
        // The checkpoint merges the commits into the pages of the indexes.
        rows(&connect(&node).await, "CHECKPOINT").await;
    };
    let (reads, lone_reads) = disk.count(work).await;
    assert!(reads >= 30 && lone_reads < reads / 2, "{lone_reads} of {reads} reads began alone");
    assert_eq!(rows(&connect(&node).await, "SELECT count(*) FROM event").await, ["560"]);
}
