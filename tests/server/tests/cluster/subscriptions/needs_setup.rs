//! Subscriptions to PostgreSQL 16: what is applied, errors, failures of either side, and passwords.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tests::command::assert_intact;
use tests::connect::{config, connect, connect_as, failure, rows};
use tests::global::{self, try_rows};
use tests::postgres::Postgres;
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::{Options, Server, forming};
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_mins(3);
const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots";
/// A text that PostgreSQL stores out of line.
const LARGE: &str = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 500) n)";

async fn publisher() -> (Postgres, Client) {
    let postgres = Postgres::start(&["wal_level=logical", "timezone=UTC"]);
    let client = connect(&postgres.server).await;
    (postgres, client)
}

fn conninfo(postgres: &Postgres, login: &str) -> String {
    format!("postgresql://{login}@{}/postgres", postgres.server.sql_address())
}

async fn subscribe(node: &Server, postgres: &Postgres, rest: &str) {
    let info = conninfo(postgres, "admin");
    let create = format!("CREATE SUBSCRIPTION s CONNECTION '{info}' PUBLICATION {rest}");
    rows(&connect(node).await, &create).await;
}

/// Waits until the query has a row, and returns that row.
async fn wait_for(node: &Server, query: &str) -> String {
    match poll_async(LIMIT, || async { try_rows(node, query).await?.pop() }).await {
        Some(row) => row,
        None => {
            let state = try_rows(node, "TABLE sys.subscriptions").await;
            panic!("no row of: {query}\n{state:?}\nlog:\n{}", node.log())
        }
    }
}

async fn catch_up(node: &Server, postgres: &Postgres) {
    let lsn = wait_for(&postgres.server, "SELECT pg_current_wal_lsn()").await;
    let query = format!(
        "SELECT 1 FROM sys.subscriptions WHERE applied_lsn >= '{lsn}' AND tables_ready = tables"
    );
    wait_for(node, &query).await;
}

async fn assert_equal(node: &Server, postgres: &Postgres, tables: &[&str]) {
    catch_up(node, postgres).await;
    for table in tables {
        let query = format!(
            "SELECT count(*), md5(string_agg(t::text, ',' ORDER BY t::text)) FROM {table} t"
        );
        let expected = wait_for(&postgres.server, &query).await;
        assert_eq!(wait_for(node, &query).await, expected, "{table}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_applies_toasted_keyless_partitioned_and_large_changes() {
    let tables = [
        "documents",
        "comments",
        "diaries",
        "keyless",
        "by_index",
        "ranks",
        "shifted",
        "events",
        "bulk",
    ];
    let first = format!(
        r#"INSERT INTO documents SELECT n, 0, {LARGE}, 'sad', '{{"a": [1.50]}}', '{{a,NULL}}', now()
          FROM generate_series(1, 5) n;
        INSERT INTO comments SELECT n, n % 5 + 1 FROM generate_series(1, 20) n;
        INSERT INTO keyless SELECT n % 3, '{{ }}', NULL, {LARGE} FROM generate_series(1, 9) n;
        INSERT INTO keyless VALUES (7, NULL, 1.0, ''), (7, NULL, 1.00, ''), (NULL, NULL, NULL, NULL);
        INSERT INTO by_index VALUES ('a', 1), (E'b\t\n\\', 2);
        INSERT INTO ranks SELECT n, n FROM generate_series(1, 5) n;
        INSERT INTO shifted SELECT n, n FROM generate_series(1, 5) n;
        INSERT INTO events SELECT n, n, 'é' FROM generate_series(1, 20) n"#
    );
    let changes = [
        "UPDATE documents SET version = 1; INSERT INTO documents (id) VALUES (9)",
        "DELETE FROM documents WHERE id = 1; DELETE FROM comments WHERE document = 2;
         UPDATE documents SET id = 20, mood = 'glad' WHERE id = 2",
        "UPDATE keyless SET a = 10 WHERE ctid = (SELECT min(ctid) FROM keyless WHERE a = 1);
         DELETE FROM keyless WHERE c::text = '1.00' OR a IS NULL;
         UPDATE keyless SET c = 5 WHERE a = 2; DELETE FROM keyless WHERE a = 0",
        "INSERT INTO diaries VALUES (1, '{sad,NULL}', ARRAY[('glad', '{sad}'), (NULL, NULL)]::diary[])",
        "UPDATE by_index SET code = 'z' WHERE value = 1; DELETE FROM by_index WHERE value = 2",
        "UPDATE ranks SET rank = 6 - rank; UPDATE shifted SET id = id + 1",
        "UPDATE events SET day = 21 - day WHERE id % 2 = 0; DELETE FROM events WHERE id % 3 = 0",
        "BEGIN; INSERT INTO bulk VALUES (0); SAVEPOINT s; DELETE FROM ranks; ROLLBACK TO s; COMMIT",
        "TRUNCATE bulk; INSERT INTO bulk SELECT n, repeat('x', 500) FROM generate_series(1, 6000) n;
         UPDATE bulk SET pad = 'y' WHERE id % 7 = 0",
        "UPDATE bulk SET pad = pad || id; DELETE FROM bulk WHERE id % 5 = 0",
    ];
    // The second round publishes partitions as their root, and sends values in binary.
    for is_second in [false, true] {
        let (postgres, source) = publisher().await;
        let node = Server::start(Options::default().with(&["--transaction-memory=1MiB"]));
        let target = connect(&node).await;
        for client in [&source, &target] {
            rows(client, include_str!("tables.sql")).await;
        }
        rows(&source, &first).await;
        let with = format!("WITH (publish_via_partition_root = {is_second})");
        rows(&source, &format!("CREATE PUBLICATION p FOR ALL TABLES {with}")).await;
        subscribe(&node, &postgres, &format!("p WITH (binary = {is_second})")).await;
        assert_equal(&node, &postgres, &tables).await;
        for change in changes {
            rows(&source, change).await;
        }
        assert_equal(&node, &postgres, &tables).await;
        assert_eq!(metric(&node, "quorate_subscription_missing_rows_total"), None);
        assert!(metric(&node, "quorate_txn_staged_total").is_some_and(|count| count > 0.0));
        rows(&source, "TRUNCATE documents, events CASCADE; INSERT INTO events VALUES (1, 1)").await;
        assert_equal(&node, &postgres, &tables).await;
        assert_intact(&node);
        rows(&target, "DROP SUBSCRIPTION s").await;
        assert_eq!(rows(&source, SLOTS).await, ["0"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_copies_exact_values_with_the_settings_of_its_database() {
    let (postgres, source) = publisher().await;
    let node = Server::start(Options::default());
    let target = connect(&node).await;
    let published = r"CREATE TABLE t (k text PRIMARY KEY); INSERT INTO t VALUES (U&'\FEFFa');
        CREATE PUBLICATION p FOR TABLE t";
    rows(&source, published).await;
    let local =
        "CREATE TABLE t (k text PRIMARY KEY, zone text DEFAULT current_setting('TimeZone'));
        ALTER DATABASE postgres SET timezone = 'Asia/Tokyo'; CREATE ROLE ann;
        ALTER TABLE t OWNER TO ann, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY";
    rows(&target, local).await;
    subscribe(&node, &postgres, "p").await;
    catch_up(&node, &postgres).await;
    rows(&source, "INSERT INTO t VALUES ('b')").await;
    catch_up(&node, &postgres).await;
    let expected = ["b|Asia/Tokyo", "\u{feff}a|Asia/Tokyo"];
    assert_eq!(rows(&target, "TABLE t ORDER BY k").await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_follows_filters_defaults_triggers_and_refreshes() {
    let (postgres, source) = publisher().await;
    let node = Server::start(Options::default());
    let target = connect(&node).await;
    let published = "CREATE TABLE t (id int PRIMARY KEY, a int, secret text);
        CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1);
        INSERT INTO t VALUES (1, 1, 'x'), (-1, 1, 'x');
        CREATE PUBLICATION p FOR TABLE t (id, a) WHERE (id > 0); CREATE PUBLICATION q FOR TABLE later";
    rows(&source, published).await;
    let local = "CREATE ROLE ann; CREATE TABLE fired (name text, role text, id int);
        GRANT ALL ON fired TO ann;
        CREATE TABLE t (own text DEFAULT 'own', a bigint, id int PRIMARY KEY); ALTER TABLE t OWNER TO ann;
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
          BEGIN INSERT INTO public.fired VALUES (TG_NAME, current_user, NEW.id); RETURN NULL; END $$;
        CREATE TRIGGER ordinary AFTER INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note();
        CREATE TRIGGER replica AFTER INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note();
        ALTER TABLE t ENABLE REPLICA TRIGGER replica;
        CREATE FUNCTION as_ann(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
          BEGIN RETURN $1 / (current_user = 'ann')::int; END $$;
        ALTER TABLE t ADD EXCLUDE (as_ann(id) WITH =) DEFERRABLE INITIALLY DEFERRED";
    rows(&target, local).await;
    subscribe(&node, &postgres, "p").await;
    catch_up(&node, &postgres).await;
    rows(&source, "INSERT INTO t VALUES (2, 2), (-2, 2); UPDATE t SET a = 5 WHERE id = 1").await;
    catch_up(&node, &postgres).await;
    assert_eq!(rows(&target, "TABLE t ORDER BY id").await, ["own|5|1", "own|2|2"]);
    let fired = ["replica|ann|1", "replica|ann|1", "replica|ann|2"];
    assert_eq!(rows(&target, "TABLE fired ORDER BY id").await, fired);

    let add = "ALTER SUBSCRIPTION s ADD PUBLICATION q";
    assert_eq!(failure(&target, add).await, "42P01");
    rows(&target, "CREATE TABLE later (id int PRIMARY KEY)").await;
    // The copy into a table that is published here must not look like a TRUNCATE to its consumers.
    rows(&target, "CREATE PUBLICATION onward FOR TABLE later").await;
    rows(&target, "SELECT pg_create_logical_replication_slot('onward', 'test_decoding')").await;
    rows(&target, add).await;
    rows(&source, "INSERT INTO later VALUES (2)").await;
    assert_equal(&node, &postgres, &["later"]).await;
    let sent = "SELECT data FROM pg_logical_slot_get_changes('onward', NULL, NULL)
                WHERE data LIKE 'table%'";
    let inserts = [1, 2].map(|id| format!("table public.later: INSERT: id[integer]:{id}"));
    assert_eq!(rows(&target, sent).await, inserts);
    let states = "SELECT srrelid::regclass::text, srsubstate FROM pg_subscription_rel ORDER BY 1";
    assert_eq!(rows(&target, states).await, ["later|r", "t|r"]);
    wait_for(&node, "SELECT 1 FROM pg_stat_subscription WHERE pid > 0 AND latest_end_lsn > '0/0'")
        .await;

    rows(&target, "ALTER SUBSCRIPTION s DISABLE").await;
    rows(&source, "INSERT INTO later VALUES (3)").await;
    wait_for(&postgres.server, "SELECT 1 FROM pg_replication_slots WHERE NOT active").await;
    assert_eq!(rows(&target, "SELECT count(*) FROM later").await, ["2"]);
    rows(&target, "ALTER SUBSCRIPTION s ENABLE").await;
    assert_equal(&node, &postgres, &["later"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_stops_at_a_failing_row_and_loses_nothing() {
    let (postgres, source) = publisher().await;
    let node = Server::start(Options::default());
    let target = connect(&node).await;
    let ids = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM t";
    let error_with = |text: &str| {
        format!("SELECT last_error FROM sys.subscriptions WHERE last_error LIKE '%{text}%'")
    };
    let table = "CREATE TABLE t (id int PRIMARY KEY, note text); INSERT INTO t VALUES (1)";
    rows(&source, &format!("{table}; CREATE PUBLICATION p FOR TABLE t")).await;
    rows(&target, table).await;
    subscribe(&node, &postgres, "p").await;
    wait_for(&node, &error_with("(id)=(1) already exists")).await;
    rows(&target, "DELETE FROM t; INSERT INTO t VALUES (4), (7)").await;
    rows(&target, "ALTER SUBSCRIPTION s ENABLE").await;
    catch_up(&node, &postgres).await;

    // These transactions arrive together. Those before the failing one are still applied.
    rows(&target, "ALTER SUBSCRIPTION s DISABLE").await;
    for values in ["(2, '')", "(3, ''), (4, 'clash')", "(5, '')", "(6, ''), (7, '')", "(8, '')"] {
        rows(&source, &format!("INSERT INTO t VALUES {values}")).await;
    }
    rows(&target, "ALTER SUBSCRIPTION s ENABLE").await;
    let error = wait_for(&node, &error_with("(id)=(4) already exists")).await;
    assert!(error.contains(r#"INSERT into "public.t" of (id = 4, note = clash)"#), "{error}");
    assert_eq!(rows(&target, ids).await, ["1 2 4 7"]);
    for name in ["quorate_subscription_failed", "quorate_subscription_lag_seconds"] {
        assert!(
            poll(LIMIT, || metric(&node, name).filter(|value| *value > 0.0)).is_some(),
            "{name}"
        );
    }
    rows(&target, "DELETE FROM t WHERE id = 4").await;
    wait_for(&node, &error_with("(id)=(7) already exists")).await;
    rows(&target, "ALTER SUBSCRIPTION s SET (disable_on_error)").await;
    let error = wait_for(&node, &(error_with("(id)=(7)") + " AND state = 'disabled'")).await;
    let lsn = error.split("finished at ").nth(1).and_then(|rest| rest.split(':').next());
    let lsn = lsn.expect("the error names the transaction");
    rows(
        &target,
        &format!("ALTER SUBSCRIPTION s SKIP (lsn = '{lsn}'); ALTER SUBSCRIPTION s ENABLE"),
    )
    .await;
    catch_up(&node, &postgres).await;
    assert_eq!(rows(&target, ids).await, ["1 2 3 4 5 7 8"]);

    // A slot that somebody else has advanced is an error, not a silent gap.
    rows(&target, "ALTER SUBSCRIPTION s DISABLE").await;
    wait_for(&postgres.server, "SELECT 1 FROM pg_replication_slots WHERE NOT active").await;
    rows(&source, "INSERT INTO t VALUES (9)").await;
    wait_for(&postgres.server, "SELECT pg_replication_slot_advance('s', pg_current_wal_lsn())")
        .await;
    rows(&target, "ALTER SUBSCRIPTION s ENABLE").await;
    wait_for(&node, &error_with("after the applied position")).await;
}

/// A repeated transaction would add a second row to `ledger`, which has no key.
#[tokio::test(flavor = "multi_thread")]
async fn subscription_applies_each_transaction_once_through_kills_of_both_sides() {
    let (postgres, source) = publisher().await;
    let postgres = Arc::new(postgres);
    let mut nodes = forming::nodes(3, &Options::adjudicators(2));
    let tables =
        "CREATE TABLE total (id int PRIMARY KEY, value int); CREATE TABLE ledger (value int)";
    rows(&source, tables).await;
    rows(&source, "INSERT INTO total VALUES (1, 0); CREATE PUBLICATION p FOR ALL TABLES").await;
    rows(&connect(&nodes[0]).await, tables).await;
    let is_done = Arc::new(AtomicBool::new(false));
    let (stops, written) = (Arc::clone(&is_done), Arc::clone(&postgres));
    let writer = tokio::spawn(async move {
        let add = "WITH added AS (UPDATE total SET value = value + 1 RETURNING value)
                   INSERT INTO ledger TABLE added";
        while !stops.load(Ordering::Relaxed) {
            try_rows(&written.server, add).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    subscribe(&nodes[0], &postgres, "p").await;
    catch_up(&nodes[0], &postgres).await;

    let worker = wait_for(&nodes[0], "SELECT node FROM sys.subscriptions WHERE node > 0").await;
    let worker: u64 = worker.parse().expect("a node id");
    let is_worker = |node: &Server| forming::status(node)["node_id"] == worker;
    let killed = nodes.iter().position(is_worker).expect("a node runs the subscription");
    nodes[killed].kill();
    catch_up(&nodes[(killed + 1) % 3], &postgres).await;
    nodes[killed].restart();

    // After a crash, PostgreSQL's slot is at an earlier position than the one that was confirmed.
    postgres.kill();
    wait_for(&nodes[0], "SELECT 1 FROM sys.subscriptions WHERE state = 'failed'").await;
    postgres.restart();
    catch_up(&nodes[0], &postgres).await;
    let is_atomic = "SELECT value = (SELECT count(*) FROM ledger) FROM total";
    assert_eq!(wait_for(&nodes[0], is_atomic).await, "t");

    nodes.iter_mut().for_each(Server::kill);
    nodes.iter_mut().for_each(Server::spawn);
    catch_up(&nodes[1], &postgres).await;
    is_done.store(true, Ordering::Relaxed);
    writer.await.expect("no panic");
    assert_equal(&nodes[2], &postgres, &["total", "ledger"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_continues_on_a_standby_after_a_switchover() {
    let (postgres, source) = publisher().await;
    let primary = Server::start(Options::default());
    let standby = global::standby(&primary, Options::default());
    rows(&source, "CREATE TABLE t AS SELECT 1 AS a; CREATE PUBLICATION p FOR TABLE t").await;
    rows(&connect(&primary).await, "CREATE TABLE t (a int)").await;
    subscribe(&primary, &postgres, "p").await;
    catch_up(&standby, &postgres).await;
    rows(&source, "INSERT INTO t VALUES (2)").await;
    global::switchover(&standby);
    rows(&source, "INSERT INTO t VALUES (3)").await;
    assert_equal(&standby, &postgres, &["t"]).await;
    assert_equal(&primary, &postgres, &["t"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_password_reaches_no_log_and_no_unprivileged_role() {
    let postgres = Postgres::start(&["wal_level=logical"]);
    postgres.require_passwords();
    let published = "CREATE TABLE t AS SELECT 1 AS a; CREATE PUBLICATION p FOR TABLE t;
        CREATE ROLE reader LOGIN REPLICATION PASSWORD 'hunter2'; GRANT SELECT ON t TO reader";
    rows(&connect(&postgres.server).await, published).await;
    let node = Server::start(Options::default().with(&["--slow-query=1ms"]));
    let admin = connect(&node).await;
    let roles = "CREATE ROLE ann LOGIN IN ROLE pg_create_subscription;
        CREATE ROLE bo LOGIN IN ROLE pg_monitor, pg_read_all_data; CREATE ROLE cy LOGIN;
        ALTER ROLE ann SET log_statement = 'all'; GRANT CREATE ON DATABASE postgres TO ann;
        CREATE TABLE t (a int); ALTER TABLE t OWNER TO ann; CREATE EXTENSION pg_stat_statements";
    rows(&admin, roles).await;
    let login = async |user: &str| connect_as(&node, config(&node).user(user)).await.expect(user);
    let (ann, bo, cy) = (login("ann").await, login("bo").await, login("cy").await);
    let create = |login: &str| {
        format!("CREATE SUBSCRIPTION s CONNECTION '{}' PUBLICATION p", conninfo(&postgres, login))
    };
    assert_eq!(failure(&ann, &create("admin:hunter2")).await, "2F003");
    assert_eq!(failure(&ann, &create("reader:hunter2x")).await, "08006");
    assert_eq!(failure(&ann, &create("reader:hunter2").replace("CONNECTION", "")).await, "42601");
    assert_eq!(failure(&cy, &create("reader:hunter2")).await, "42501");
    assert!(!rows(&bo, "TABLE pg_stat_activity").await.concat().contains("hunter2"));
    rows(&ann, &create("reader:hunter2")).await;
    assert_equal(&node, &postgres, &["t"]).await;

    for client in [&ann, &bo, &cy] {
        assert_eq!(failure(client, "SELECT subconninfo FROM pg_subscription").await, "42501");
    }
    assert_eq!(rows(&cy, "SELECT subname FROM pg_subscription").await, ["s"]);
    assert!(rows(&admin, "SELECT subconninfo FROM pg_subscription").await[0].contains("hunter2"));
    let views = "TABLE pg_stat_activity; TABLE pg_stat_statements;
                 TABLE sys.events; TABLE sys.subscriptions";
    let shown = rows(&bo, views).await.concat() + &node.log() + &postgres.log();
    assert!(
        shown.contains("CREATE SUBSCRIPTION s CONNECTION") && !shown.contains("hunter2"),
        "{shown}"
    );
}
