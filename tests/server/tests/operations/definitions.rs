//! Tests catalog definitions that are stored as SQL text, and the job that binds them.

use tests::command::assert_intact;
use tests::connect::{config, connect, connect_as, failure, rows};
use tests::wait::poll;
use tests::{Options, Server, golden};

use crate::LIMIT;

const STALE: &str = "SELECT index_name FROM sys.stale_indexes ORDER BY 1";
const UNBOUND: &str = "SELECT DISTINCT adbin::text NOT LIKE '/*bound:%' FROM pg_attrdef";

fn wait_for_migration(server: &Server) {
    let logged = poll(LIMIT, || server.log().contains("needs REINDEX").then_some(()));
    assert!(logged.is_some(), "{}", server.log());
}

/// The job first runs a second after the start. The answers are the same if it comes first.
#[tokio::test(flavor = "multi_thread")]
async fn ddl_changes_definitions_that_are_stored_as_sql_text() {
    let server = golden::open("format-3-definitions", Options::default());
    let client = connect(&server).await;
    let ddl = "ALTER TYPE mood RENAME VALUE 'calm' TO 'quiet';
        ALTER FUNCTION weight RENAME TO mass;
        ALTER TABLE event ADD country char(2) DEFAULT 'NZ';
        CREATE TABLE odd (n int, v varchar(5), CONSTRAINT sane CHECK (n BETWEEN 0 AND 99 AND v IN ('a', 'b')));
        CREATE INDEX ON odd ((n + 1));
        ALTER TABLE reading ATTACH PARTITION odd FOR VALUES IN (1)";
    client.batch_execute(ddl).await.expect("the DDL runs");
    let insert = "INSERT INTO event (name) VALUES ('second') RETURNING name, m, country";
    assert_eq!(rows(&client, insert).await, ["SECOND|quiet|NZ"]);
    assert_eq!(rows(&client, "SELECT sum(weight) FROM calm").await, ["20"]);
    assert_eq!(
        rows(&client, "SELECT count(*) FROM pg_indexes WHERE tablename = 'odd'").await,
        ["1"]
    );
    let check =
        "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'event_m_check'";
    assert_eq!(rows(&client, check).await, ["CHECK ((m <> 'tense'::mood))"]);
    assert_eq!(failure(&client, "DROP FUNCTION mass").await, "2BP01");
    assert_eq!(rows(&client, STALE).await, ["by_overload", "by_zone"]);
}

/// Indexes that need a REINDEX afterwards are reported as stale.
#[tokio::test(flavor = "multi_thread")]
async fn job_binds_definitions_stored_as_sql_text() {
    let mut server = golden::open("format-3-definitions", Options::default());
    wait_for_migration(&server);
    assert!(server.log().contains("cannot bind a definition"), "the broken view is logged");
    server.kill();
    server.restart();
    let client = connect(&server).await;
    assert_eq!(rows(&client, UNBOUND).await, ["f"]);
    assert_eq!(rows(&client, STALE).await, ["by_overload", "by_zone"]);
    let ddl = "SET timezone = 'UTC';
        REINDEX INDEX by_zone;
        REINDEX INDEX by_overload;
        DROP VIEW broken;
        ALTER TYPE mood RENAME VALUE 'calm' TO 'quiet';
        CREATE FUNCTION weight(int) RETURNS int LANGUAGE sql RETURN 0";
    client.batch_execute(ddl).await.expect("the DDL runs");
    assert!(rows(&client, STALE).await.is_empty());
    let predicate = "SELECT pg_get_expr(indpred, indrelid) FROM pg_index WHERE indexrelid = 'by_zone'::regclass";
    let in_berlin = "(at >= '2024-12-31 23:00:00+00'::timestamp with time zone)";
    assert_eq!(rows(&client, predicate).await, [in_berlin]);
    let insert =
        "INSERT INTO event (name) VALUES ('second') RETURNING name, currency, c, m, seen = now()";
    assert_eq!(rows(&client, insert).await, ["SECOND|USD|abc|quiet|t"]);
    assert_eq!(rows(&client, "SELECT sum(weight) FROM calm").await, ["20"]);
    assert_intact(&server);
}

#[tokio::test(flavor = "multi_thread")]
async fn views_and_defaults_in_a_copied_database_refer_to_its_own_objects() {
    let server = Server::start(Options::default());
    let admin = connect(&server).await;
    let schema = "CREATE TABLE t (id serial PRIMARY KEY, n int);
        CREATE VIEW v AS SELECT id, n, 't'::regclass AS own FROM t GROUP BY id";
    admin.batch_execute(schema).await.expect("the DDL runs");
    admin.batch_execute("CREATE DATABASE other TEMPLATE postgres").await.expect("it is copied");
    let copy = connect_as(&server, config(&server).dbname("other")).await.expect("it exists");
    copy.batch_execute("INSERT INTO t (n) VALUES (7); ALTER TABLE t RENAME TO u")
        .await
        .expect("runs");
    assert_eq!(rows(&copy, "SELECT * FROM v").await, ["1|7|u"]);
    assert_eq!(failure(&copy, "DROP SEQUENCE t_id_seq").await, "2BP01");
    assert_eq!(failure(&copy, "ALTER TABLE u DROP CONSTRAINT t_pkey").await, "2BP01");
}
