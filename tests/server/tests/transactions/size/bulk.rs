//! Tests index builds and table rewrites that sort and write their rows in bulk, and the deletion
//! of large tables.

use tests::command::assert_intact;
use tests::connect::{connect, failure};
use tests::server::metric;
use tests::{Options, Server, forming, global};
use tokio_postgres::Client;

use super::{run, spilling, value, wait_for_metric};

const INGESTED: &str = "quorate_storage_ingested_writes_total";
const READ_AGAIN: &str = "quorate_index_backfill_rows_total";
const LOAD: &str =
    "create table t as select g id, g * 7919 % 20000 n, g % 2 odd from generate_series(1, 20000) g";

#[tokio::test]
async fn unique_index_builds_that_spill_report_the_duplicate_key() {
    let server = Server::start(spilling());
    let client = connect(&server).await;
    run(&client, &format!("{LOAD}; insert into t values (20001, 19998, 1)")).await;
    // DDL that is sent alone runs as a background job. DDL that is sent with a second statement
    // runs inside the transaction.
    for (change, key) in [
        ("create unique index on t (n)", "(n)=(19998)"),
        ("alter table t add primary key (n)", "(n)=(19998)"),
        (
            "alter table t alter id type bigint using least(id, 20000), add unique (id)",
            "(id)=(20000)",
        ),
    ] {
        for sql in [change.to_owned(), format!("select 1; {change}")] {
            let error = client.batch_execute(&sql).await.expect_err("a duplicate");
            let error = error.as_db_error().expect("from the server");
            let detail = format!("Key {key} is duplicated.");
            assert_eq!(
                (error.code().code(), error.detail()),
                ("23505", Some(&detail[..])),
                "{sql}"
            );
        }
    }
    run(&client, "delete from t where id = 20001").await;
    for sql in [
        "create unique index on t (n)",
        "begin; savepoint s; create index on t (odd, n); rollback to s; create index on t (odd, n); commit",
        "alter table t add primary key (id)",
        "begin; update t set n = -1 where id = 1; alter table t alter n type bigint; commit",
    ] {
        let before = metric(&server, INGESTED).unwrap_or_default();
        run(&client, sql).await;
        wait_for_metric(&server, INGESTED, before + 20_000.0).await;
    }
    assert_eq!(value(&client, "select id from t where n = -1").await, "1");
    assert_eq!(failure(&client, "insert into t values (0, 5, 0)").await, "23505");
    assert_intact(&server);
}

/// Rows that are older than an indexed column are encoded by the session's thread, and the others by
/// the workers.
#[tokio::test]
async fn parallel_index_build_has_the_entries_of_a_serial_one() {
    let server = Server::start(spilling());
    let client = connect(&server).await;
    run(&client, &LOAD.replace("1, 20000)", "1, 60000)")).await;
    run(&client, "alter table t add added int default 7").await;
    run(&client, "update t set added = nullif(id % 11, 0) where id % 3 > 0").await;
    let rows = "select md5(string_agg(concat(added, ' ', n, ' ', odd), ',' order by added, n, odd))
        from (select added, n, odd from t where added >= 0) found";
    let expected = value(&client, rows).await;
    run(&client, "set enable_seqscan = off").await;
    for build in
        ["", "set max_parallel_workers_per_gather = 4;", "set max_parallel_workers_per_gather = 0;"]
    {
        run(&client, &format!("{build} create index i on t (added, n) include (odd)")).await;
        assert_eq!(value(&client, rows).await, expected, "{build}");
        assert_intact(&server);
        run(&client, "drop index i").await;
    }
}

/// Runs `writes` while the build of an index on `held(n)` is in the middle of its scan. Returns the
/// statement that waits for the build.
async fn write_during_scan(client: &Client, build: &str, writes: &str) -> String {
    run(client, "select setval('go', 1, false)").await;
    let job = value(client, build).await;
    while value(client, "select is_called from go").await != "t" {}
    run(client, writes).await;
    run(client, "select setval('go', 1000000)").await;
    format!("select sys.wait_for_job({job})")
}

#[tokio::test]
async fn index_build_beside_writers_reads_only_the_changed_rows_again() {
    let server = Server::start(spilling());
    let client = connect(&server).await;
    let setup = "create table t (id int primary key, n int, extra int); create sequence go;
        insert into t select i, i, 0 from generate_series(1, 3000) i;
        create function held(n int) returns int immutable language plpgsql as 'begin
            while n = 1500 and nextval(''go'') < 1000000 loop perform pg_sleep(0.02); end loop;
            return n; end'";
    run(&client, setup).await;
    for (round, unique) in [(1, ""), (2, "unique")] {
        let build = format!("create {unique} index async i on t (held(n)) include (extra)");
        // Each statement changes rows on both sides of the scan's position.
        let writes = format!(
            "update t set n = -n where id % 300 = {round};
             update t set extra = 1 where id % 300 = 10 + {round};
             delete from t where id % 300 = 20 + {round};
             insert into t values (-{round}, 320 + {round}, 0), (-10 - {round}, 5000 + {round}, 0)"
        );
        let before = metric(&server, READ_AGAIN).unwrap_or_default();
        run(&client, &write_during_scan(&client, &build, &writes).await).await;
        assert_eq!(metric(&server, READ_AGAIN), Some(before + 30.0), "{build}");
        assert_intact(&server);
        run(&client, "drop index i").await;
    }
    // A large transaction changes its rows before storage has them.
    let (build, writes) =
        ("create index async i on t (held(n))", "update t set n = n + 10000 where id % 2 = 1");
    run(&client, &write_during_scan(&client, build, writes).await).await;
    assert_intact(&server);
    run(&client, "drop index i").await;
    // The writer finds no entry of the row that has this value, so the build must find the writer's.
    let build = "create unique index async i on t (held(n))";
    let wait = write_during_scan(&client, build, "insert into t values (0, 100, 0)").await;
    assert_eq!(failure(&client, &wait).await, "23505");
}

/// A writer interrupts each index build, at a different point each time, and then writes throughout
/// two builds. The test checks only that the indexes are intact.
#[tokio::test(flavor = "multi_thread")]
async fn index_stays_intact_when_writes_interrupt_its_build() {
    let nodes = forming::nodes(3, &forming::stall_tolerant(Options::default()));
    let (builder, writer) = (connect(&nodes[0]).await, connect(&nodes[1]).await);
    run(&builder, &LOAD.replace("20000)", "6000)")).await;
    let began = std::time::Instant::now();
    run(&builder, "create unique index on t (n)").await;
    let build_time = began.elapsed();
    for quarter in 0..4 {
        let write = async {
            tokio::time::sleep(build_time * quarter / 4).await;
            run(&writer, &format!("update t set odd = odd + 2 where id % 500 = {quarter}")).await;
        };
        tokio::join!(run(&builder, "create unique index on t (odd, id)"), write);
    }
    let mut turn = 0;
    for build in ["create index on t (odd) include (n)", "create unique index on t (id, odd)"] {
        let write = async {
            loop {
                turn += 1;
                let id = turn * 7919 % 6000;
                let sql = format!("update t set odd = odd + 2 where id between {id} and {id} + 9");
                if let Err(error) = writer.batch_execute(&sql).await {
                    assert_eq!(error.code().map(|code| code.code()), Some("40001"), "{error}");
                }
            }
        };
        tokio::select! {
            () = run(&builder, build) => {}
            () = write => {}
        }
    }
    assert_intact(&nodes[2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn truncate_frees_disk_space_on_primary_and_standby() {
    let options = || Options::default().with(&["--version-retention", "3s"]);
    let mut primary = Server::start(options());
    let standby = global::standby(&primary, options());
    let client = connect(&primary).await;
    run(&client, "create table kept as select generate_series(1, 100) n").await;
    // The rows do not compress, and one commit of their size is stored as a file at once.
    run(&client, "create table t (g int, noise text)").await;
    let load = "insert into t select g, noise from generate_series(1, 6000) g
        join (select i % 100 k, string_agg(md5(i::text), '') noise from generate_series(1, 5000) i group by 1) s
        on k = g % 100 order by g";
    run(&client, load).await;
    global::converge(&primary, &standby, "select count(*) from t").await;
    let file_bytes = |server: &Server| -> u64 {
        let files = server.data_directory().join("storage/keyspaces/1/tables").read_dir();
        files.expect("a folder").filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
    };
    let is_stored = || (file_bytes(&primary) > 5_000_000).then_some(());
    assert!(tests::wait::poll(super::LIMIT, is_stored).is_some(), "{}", file_bytes(&primary));
    run(&client, "truncate t; insert into t values (1, 'new')").await;
    primary.kill();
    primary.restart();
    // After the restart, recovery may apply the bulk load again from the journal. Wait until it
    // has, so that those writes are not counted as the cost of TRUNCATE.
    assert_eq!(value(&connect(&primary).await, "select count(*) from t").await, "1");
    let written_by_recovery =
        metric(&primary, "quorate_storage_written_bytes_total").unwrap_or(0.0);
    for server in [&primary, &standby] {
        let is_small = || (1..1_000_000).contains(&file_bytes(server)).then_some(());
        assert!(tests::wait::poll(super::LIMIT, is_small).is_some(), "{}", file_bytes(server));
        assert_eq!(
            value(&connect(server).await, "select count(*), sum(g) from t, kept").await,
            "100|100"
        );
    }
    // TRUNCATE must write little. Deleting the rows one by one would have copied each of them to
    // the version history.
    let total = metric(&primary, "quorate_storage_written_bytes_total").expect("a counter");
    assert!(total - written_by_recovery < 1_000_000.0, "{written_by_recovery}, then {total}");
}
