//! Tests the values that monitors such as check_postgres read.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

#[tokio::test(flavor = "multi_thread")]
async fn page_reads_wal_segments_and_locks_are_reported() {
    for isolation in ["thread", "process"] {
        let server = Server::start(Options::default().with(&["--qp-isolation", isolation]));
        let client = connect(&server).await;
        rows(&client, "create database idle").await;
        rows(&client, "create table t as select repeat('x', 1000) from generate_series(1, 800)")
            .await;
        // Rows in the write buffer are in no page yet.
        rows(&client, "checkpoint").await;
        rows(&client, "select pg_stat_reset(); select count(*) from t").await;
        let pages = "select datname, blks_hit + blks_read >= 40 from pg_stat_database
            where datname in ('idle', 'postgres') order by 1";
        assert_eq!(rows(&client, pages).await, ["idle|f", "postgres|t"]);

        let locks = "select relation::regclass, mode from pg_locks where pid = pg_backend_pid()";
        assert_eq!(rows(&client, locks).await, ["pg_locks|AccessShareLock"]);

        let newest = "select substr(name, 9) || '.log', size from pg_ls_waldir()
            where name ~ '^[0-9A-F]{24}$' and modification > now() - interval '1 hour'
            order by name desc limit 1";
        rows(&client, "create role plain; create role watcher in role pg_monitor").await;
        rows(&client, "set role plain").await;
        assert_eq!(failure(&client, newest).await, "42501");
        rows(&client, "set role watcher").await;
        let segment = rows(&client, newest).await.remove(0);
        let (name, size) = segment.split_once('|').expect("two columns");
        let file = server.data_directory().join("journal").join(name).metadata().expect(name);
        assert_eq!(file.len().to_string(), size);
    }
}
