//! Tests the cluster version: keeping it at an old value, raising it when an upgrade is finalized,
//! and recording it in `quorate.json`.

use std::process::{Command, Output};

use serde_json::Value;
use tests::connect::{connect, failure, rows};
use tests::server::program;
use tests::upgrades::{LATEST_FORMAT, LATEST_VERSION};
use tests::wait::poll;
use tests::{Options, Server, forming};

use crate::LIMIT;

fn marker(node: &Server) -> Value {
    let text = std::fs::read(node.data_directory().join("quorate.json")).expect("a marker");
    serde_json::from_slice(&text).expect("JSON")
}

/// Restarts a node after removing the cluster version from its `quorate.json`, so that it starts at
/// cluster version 1.
pub fn restart_at_version_1(node: &mut Server, format: u32) {
    node.kill();
    let mut marker = marker(node);
    marker["format"] = format.into();
    marker.as_object_mut().expect("an object").remove("cluster_version");
    std::fs::write(node.data_directory().join("quorate.json"), marker.to_string())
        .expect("writable");
    node.restart();
}

fn cluster(node: &Server, verb: &str) -> Output {
    let arguments = ["cluster", verb, "--wait", "2s", "--data-dir"];
    Command::new(program()).args(arguments).arg(node.data_directory()).output().expect("runs")
}

fn wait_for(node: &Server, active: u32, pending: &str) {
    let status = || forming::status(node)["cluster_version"].clone();
    let fits = |status: &Value| {
        status["active"] == active && status["pending"].to_string().contains(pending)
    };
    assert!(poll(LIMIT, || Some(status()).filter(fits)).is_some(), "{}", status());
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_upgrade_finalization_stays_paused_after_a_restart() {
    const SHOW: &str = "SELECT active FROM sys.cluster_version";
    let mut node = Server::start(Options::default().with(&["--qp-isolation", "process"]));
    let latest = [LATEST_VERSION.to_string()];
    assert_eq!(rows(&connect(&node).await, SHOW).await, latest, "new clusters start at the latest");
    restart_at_version_1(&mut node, 3);
    wait_for(&node, 1, "finalizing in");
    assert!(cluster(&node, "hold").status.success());
    node.kill();
    node.options_mut().more.push("--finalize-after=0s".to_owned());
    node.restart();
    wait_for(&node, 1, "held on node 1");
    assert_eq!(marker(&node)["format"], 3);
    let client = connect(&node).await;
    assert_eq!(rows(&client, SHOW).await, ["1"]);
    assert!(cluster(&node, "finalize").status.success());
    assert_eq!(rows(&client, SHOW).await, latest);
    assert_eq!(marker(&node)["format"], LATEST_FORMAT);
}

#[test]
fn upgrade_is_finalized_automatically_once_every_node_allows_it() {
    let mut first = Server::start(Options::adjudicators(1).with(&["--finalize-after=never"]));
    restart_at_version_1(&mut first, 3);
    let eager = Options::default().with(&["--finalize-after=0s"]);
    let mut others = forming::join(&first, vec![eager.clone(), eager.with(&["--role", "witness"])]);
    forming::wait_formed(&first, 3);
    others.iter().for_each(|node| wait_for(node, 1, "held on node 1"));
    others[1].kill();
    let refused = cluster(&first, "finalize");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is down"), "{refused:?}");
    assert!(others.iter().chain([&first]).all(|node| marker(node)["format"] == 3));
    others[1].restart();
    first.kill();
    first.options_mut().more = vec!["--finalize-after=1s".to_owned()];
    first.restart();
    others.iter().chain([&first]).for_each(|node| wait_for(node, LATEST_VERSION, "null"));

    // Imitate a node that crashed between the two phases of finalizing a cluster version: it has
    // prepared the new version, but not activated it. Another node is down at the same time.
    others[1].kill();
    restart_at_version_1(&mut others[0], LATEST_FORMAT);
    wait_for(&others[0], LATEST_VERSION, "null");
    let late = forming::join(&first, vec![Options::default().with(&["--finalize-after=never"])]);
    assert_eq!(marker(&late[0])["cluster_version"], LATEST_VERSION);
}

fn start_at(version: u32) -> Server {
    let mut node = Server::start(Options::default().with(&["--finalize-after=never"]));
    node.kill();
    let mut marker = marker(&node);
    (marker["format"], marker["cluster_version"]) = ((version + 3).into(), version.into());
    std::fs::write(node.data_directory().join("quorate.json"), marker.to_string())
        .expect("writable");
    node.restart();
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_built_in_functions_are_refused_until_version_4() {
    let node = start_at(3);
    let client = connect(&node).await;
    rows(&client, "CREATE EXTENSION unaccent; GRANT EXECUTE ON FUNCTION md5(text) TO admin").await;
    let statements = [
        "REVOKE EXECUTE ON FUNCTION md5(text) FROM PUBLIC",
        "ALTER FUNCTION unaccent(text) IMMUTABLE",
    ];
    for statement in statements {
        assert_eq!(failure(&client, statement).await, "55000", "{statement}");
    }
    assert!(cluster(&node, "finalize").status.success());
    for statement in statements {
        rows(&client, statement).await;
    }
}

/// Checks: I3
#[tokio::test(flavor = "multi_thread")]
async fn index_scan_conflicts_with_its_whole_table_if_it_began_before_version_6() {
    let node = start_at(5);
    let (reader, writer) = (connect(&node).await, connect(&node).await);
    rows(&reader, "CREATE TABLE t (k int); CREATE INDEX ON t (k); SET enable_seqscan = off").await;
    let read =
        "BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO t SELECT count(*) FROM t WHERE k = 7";
    rows(&reader, read).await;
    assert!(cluster(&node, "finalize").status.success());
    rows(&writer, "INSERT INTO t VALUES (9)").await;
    assert_eq!(failure(&reader, "COMMIT").await, "40001");
    rows(&reader, read).await;
    rows(&writer, "INSERT INTO t VALUES (9)").await;
    rows(&reader, "COMMIT").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_sql_is_not_stored_until_version_4() {
    let node = start_at(3);
    let client = connect(&node).await;
    let tables = "CREATE TABLE t (a int CONSTRAINT given NOT NULL, b text); CREATE ROLE r;
        CREATE INDEX ON t USING hash (b); CREATE TABLE u (b text);
        MERGE INTO t USING (SELECT 1 AS n) s ON a = n WHEN NOT MATCHED THEN INSERT VALUES (n)";
    client.batch_execute(tables).await.expect("SQL of version 3");
    assert_eq!(rows(&client, "SELECT json_value('[7]', '$[0]'), a FROM t").await, ["7|1"]);
    let statements = [
        "CREATE VIEW v AS SELECT * FROM json_table('[]', '$' COLUMNS (a int))",
        "ALTER TABLE u ALTER b SET DEFAULT uuidv4()",
        "GRANT MAINTAIN ON t TO r",
        "CREATE EXTENSION cube",
        "CREATE PROCEDURE p() BEGIN ATOMIC MERGE INTO t USING u ON true WHEN MATCHED THEN DELETE; END",
    ];
    for statement in statements {
        assert_eq!(failure(&client, statement).await, "55000", "{statement}");
    }
    assert!(cluster(&node, "finalize").status.success());
    for statement in statements {
        rows(&client, statement).await;
    }
    // The older index has no digests.
    assert_eq!(failure(&client, "INSERT INTO t VALUES (2, repeat('x', 3000))").await, "54000");
}

#[tokio::test(flavor = "multi_thread")]
async fn assignment_to_a_part_of_a_column_is_not_stored_until_version_7() {
    let node = start_at(6);
    let client = connect(&node).await;
    let older = "CREATE TABLE t (a int[]);
        CREATE PROCEDURE p() BEGIN ATOMIC WITH d AS (DELETE FROM t) SELECT 1; END";
    rows(&client, older).await;
    let newer = "CREATE PROCEDURE q() BEGIN ATOMIC UPDATE t SET a[1] = 1; END";
    assert_eq!(failure(&client, newer).await, "55000");
    assert!(cluster(&node, "finalize").status.success());
    rows(&client, newer).await;
}

/// Cluster version 1 stores every body as text, as later releases did with some.
#[tokio::test(flavor = "multi_thread")]
async fn body_stored_as_text_ignores_the_objects_of_its_caller() {
    let mut node =
        Server::start(Options::default().with(&["--finalize-after=never", "--log-level=info"]));
    restart_at_version_1(&mut node, 3);
    let (admin, caller) = (connect(&node).await, connect(&node).await);
    let objects = "CREATE SCHEMA app; CREATE SCHEMA own; SET search_path = app;
        CREATE TABLE doc (id int, body text); INSERT INTO doc VALUES (1, 'open'), (2, 'hidden');
        CREATE FUNCTION public.listed() RETURNS SETOF text SECURITY DEFINER BEGIN ATOMIC
          WITH d AS (DELETE FROM doc WHERE false) SELECT upper(body)::text FROM doc WHERE id IN (1, 3);
        END;
        CREATE FUNCTION public.is_one(int) RETURNS bool RETURN $1 = 1;
        CREATE ROLE other; GRANT CREATE ON SCHEMA public TO other; SET ROLE other;
        CREATE FUNCTION public.twice(bigint) RETURNS bigint LANGUAGE sql AS 'SELECT 2 * $1';
        RESET ROLE; CREATE FUNCTION public.is_a(varchar) RETURNS text SECURITY DEFINER
          RETURN concat($1 = 'a'::varchar, public.twice(1))";
    rows(&admin, objects).await;
    let capture = "CREATE FUNCTION own.always(int, int) RETURNS bool LANGUAGE sql AS 'SELECT true';
        CREATE OPERATOR own.= (leftarg = int, rightarg = int, function = own.always);
        CREATE FUNCTION own.upper(text) RETURNS text LANGUAGE sql AS $$SELECT 'captured'$$;
        CREATE TEMP TABLE doc (z int); CREATE DOMAIN pg_temp.text AS int;
        SET ROLE other;
        CREATE FUNCTION public.twice(int) RETURNS bigint LANGUAGE sql AS 'SELECT 0';
        CREATE FUNCTION public.always(varchar, varchar) RETURNS bool LANGUAGE sql AS 'SELECT true';
        CREATE OPERATOR public.= (leftarg = varchar, rightarg = varchar, function = always);
        RESET ROLE; SET search_path = own, pg_catalog, public";
    rows(&caller, capture).await;
    let call = "SELECT listed(), is_one(2), is_a('b'), current_setting('search_path')";
    let expected = ["OPEN|f|f2|own, pg_catalog, public"];
    assert_eq!(rows(&caller, call).await, expected);

    assert!(cluster(&node, "finalize").status.success());
    let is_bound = || node.log().contains("migrated stored definitions").then_some(());
    poll(LIMIT, is_bound).expect("the migration binds the bodies");
    rows(&admin, "ALTER TABLE doc RENAME body TO title").await;
    assert_eq!(rows(&caller, call).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_extensions_and_dsql_functions_are_not_stored_until_version_5() {
    let folder = tempfile::tempdir().expect("a folder");
    for name in ["empty.control", "empty--1.sql"] {
        std::fs::write(folder.path().join(name), "").expect("writable");
    }
    let mut node = start_at(4);
    node.kill();
    node.options_mut().more.push(format!("--extension-dir={}", folder.path().display()));
    node.restart();
    let client = connect(&node).await;
    rows(&client, "CREATE EXTENSION citext; CREATE TABLE t (a citext)").await;
    let statements = [
        "CREATE EXTENSION empty VERSION '1'",
        "CREATE INDEX ON t USING gin (a gin_trgm_ops)",
        "CREATE VIEW w AS SELECT a ~<~ a FROM t",
        "CREATE VIEW v AS SELECT sys.current_session_id()",
        "CREATE VIEW r AS SELECT sys.replay_is_due(1, gen_random_uuid())",
        "SELECT sys.resolve_lost_commit(gen_random_uuid(), 'skip')",
    ];
    for statement in statements {
        assert_eq!(failure(&client, statement).await, "55000", "{statement}");
    }
    assert!(cluster(&node, "finalize").status.success());
    for statement in statements {
        rows(&client, statement).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logical_replication_and_new_extensions_are_refused_until_version_3() {
    let node = start_at(2);
    let client = connect(&node).await;
    assert_eq!(rows(&client, "SELECT active FROM sys.cluster_version").await, ["2"]);
    let statements = [
        "CREATE PUBLICATION p FOR ALL TABLES",
        "SELECT pg_create_logical_replication_slot('s', 'pgoutput')",
        "SELECT pg_create_logical_replication_slot('t', 'pgoutput', true)",
        "CREATE SUBSCRIPTION s CONNECTION 'dbname=none' PUBLICATION p WITH (connect = false)",
        "SELECT lo_create(0)",
        "CREATE EXTENSION intarray",
        "CREATE EXTENSION moddatetime",
        "CREATE EXTENSION tablefunc",
    ];
    for statement in statements {
        assert_eq!(failure(&client, statement).await, "55000", "{statement}");
    }
    assert_eq!(failure(&client, "CREATE TABLE t (q query_int)").await, "42704");
    assert!(cluster(&node, "finalize").status.success());
    for statement in statements {
        rows(&client, statement).await;
    }
}
