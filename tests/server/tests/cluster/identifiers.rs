//! Tests that short-lived objects use up no ids, and that a reused id inherits nothing.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use tests::connect::{connect, rows, sqlstate};
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server, forming};
use tokio_postgres::{Client, SimpleQueryMessage};

const LIMIT: Duration = Duration::from_mins(3);

fn with_home_region() -> Options {
    Options::default().with(&["--home-regions=eu"])
}

/// Makes the counters wrap around after about 100 ids and a few seconds.
fn reusing(isolation: &str) -> Options {
    let times = ["--max-transaction-age=3s", "--version-retention=3s"];
    with_home_region().with(&times).with(&["--tiny-thresholds=1", "--qp-isolation", isolation])
}

/// The first column of the last row. Retries if a loaded machine has made the transaction too old.
async fn value(client: &Client, sql: &str) -> String {
    for _ in 0..20 {
        match client.simple_query(sql).await {
            Ok(messages) => {
                let last = messages.iter().rev().find_map(|message| match message {
                    SimpleQueryMessage::Row(row) => row.get(0),
                    _ => None,
                });
                return last.unwrap_or_default().to_owned();
            }
            Err(error) => {
                let is_too_old = format!("{error:?}").contains("max-transaction-age");
                assert!(is_too_old || sqlstate(&error) == "40001", "{sql}: {error:?}");
            }
        }
    }
    panic!("{sql}: too many retries");
}

#[tokio::test]
async fn temporary_and_large_objects_use_up_neither_oids_nor_table_ids() {
    let server = Server::start(with_home_region());
    let client = connect(&server).await;
    let create = async |name: &str| -> Vec<i64> {
        let sql = format!("create table {name} (id int primary key) with (home_region = 'eu')");
        rows(&client, &sql).await;
        let ids = format!(
            "select unnest(array[oid, relfilenode]) from pg_class where relname = '{name}'"
        );
        rows(&client, &ids).await.iter().map(|id| id.parse().expect("a number")).collect()
    };
    let first = create("first").await;
    rows(&client, "begin; select count(lo_create(0)) from generate_series(1, 3000); rollback")
        .await;
    for _ in 0..20 {
        let sql = "create temp table t (id serial primary key, n int check (n > 0) unique);
                   create view v as select * from t; truncate t; drop table t cascade";
        rows(&client, sql).await;
    }
    let second = create("second").await;
    assert_eq!([second[0] - first[0], second[1] - first[1]], [5, 1]);
}

/// Another node holds a block of values of each dropped sequence.
#[tokio::test]
async fn reused_ids_inherit_no_rows_entries_or_sequence_values() {
    let each = ["process", "thread", "thread"].map(|one| forming::stall_tolerant(reusing(one)));
    let servers = forming::nodes_of(each.to_vec(), None);
    let (owner, writer) = (connect(&servers[0]).await, connect(&servers[1]).await);
    let kinds = ["placement = 'whole_key'", "home_region = 'eu'", "placement = 'every_node'"];
    for (number, kind) in kinds.iter().enumerate() {
        let sql = format!("create table kept{number} (id int primary key, n int) with ({kind})");
        value(&owner, &format!("{sql}; insert into kept{number} values (1, 0)")).await;
        value(&owner, &format!("create index on kept{number} (n)")).await;
    }
    let (begun, mut seen, mut reused) = (Instant::now(), HashSet::new(), HashSet::new());
    let mut round = 0;
    while reused.len() <= kinds.len() {
        assert!(begun.elapsed() < LIMIT, "only {reused:?} were reused");
        let kind = kinds[round % kinds.len()];
        round += 1;
        value(&owner, &format!("create table t (id serial primary key) with ({kind})")).await;
        assert_eq!(value(&writer, "select last_value from t_id_seq").await, "1");
        assert_eq!(value(&writer, "select nextval('t_id_seq')").await, "1");
        for _ in 0..3 {
            let sql = "truncate t; insert into t values (1); select count(*) from t";
            assert_eq!(value(&writer, sql).await, "1");
            let id = value(&writer, "select relfilenode from pg_class where relname = 't'").await;
            reused.extend((!seen.insert(id)).then_some(kind));
        }
        let sequence = value(&writer, "select 't_id_seq'::regclass::oid").await;
        reused.extend((!seen.insert(sequence)).then_some("sequence"));
        value(&owner, "drop table t").await;
        value(&writer, "update kept0 set n = n + 1").await;
        value(&owner, "reindex table kept0").await;
    }
    let sql = "set enable_seqscan = off; select string_agg(n::text, ',') from kept0 where n >= 0";
    assert_eq!(value(&writer, sql).await, round.to_string());
    let sql = "select (select count(*) from kept1) + (select count(*) from kept2)";
    assert_eq!(value(&writer, sql).await, "2");
}

/// An idle session keeps a table without rows, of which only its catalog knows.
#[tokio::test]
async fn temporary_table_ids_are_reused_except_those_of_live_tables() {
    let alone = vec![Server::start(reusing("process"))];
    for servers in [alone, forming::nodes(3, &forming::stall_tolerant(reusing("thread")))] {
        let (idle, busy) = (connect(&servers[0]).await, connect(&servers[0]).await);
        let create = "drop table if exists t; create temp table t (n int);
                      select relfilenode from pg_class where oid = 't'::regclass";
        let kept = value(&idle, create).await;
        let (begun, mut seen, mut reused) = (Instant::now(), HashSet::new(), 0);
        while reused < 100 {
            assert!(begun.elapsed() < LIMIT, "{reused} of {} ids were reused", seen.len());
            let id = value(&busy, create).await;
            assert_ne!(id, kept);
            reused += u32::from(!seen.insert(id));
            assert_eq!(value(&busy, "insert into t values (1); select count(*) from t").await, "1");
        }
        assert_eq!(value(&idle, "select count(*) from t").await, "0");
    }
}

/// The snapshot lies between the drop of the earlier tables and the deletion of their rows, five seconds
/// later. If a loaded machine misses that time, the tables must be empty all the same.
#[tokio::test]
async fn new_table_shows_an_old_snapshot_no_rows_of_its_predecessor() {
    const TABLES: u32 = 40;
    let options = Options::default().with(&["--tiny-thresholds=1", "--version-retention=1s"]);
    let server = Server::start(options);
    let (earlier, later) = (connect(&server).await, connect(&server).await);
    for number in 0..TABLES {
        rows(&earlier, &format!("create temp table t{number} as select 42 as n")).await;
    }
    drop(earlier);
    rows(&later, "select pg_sleep(2.5)").await;
    rows(&later, "begin isolation level repeatable read; select count(*) from pg_class").await;
    let reclaimed = || metric(&server, "quorate_reclaimed_ranges_total");
    let _ = poll(Duration::from_secs(15), || reclaimed().filter(|n| *n >= f64::from(TABLES)));
    for number in 0..TABLES {
        rows(&later, &format!("create temp table t{number} (n int)")).await;
        assert_eq!(rows(&later, &format!("select count(*) from t{number}")).await, ["0"]);
    }
}

#[tokio::test]
async fn adding_a_column_warns_before_dropped_columns_use_up_the_numbers() {
    let server = Server::start(Options::default());
    let config = tests::connect::config(&server);
    let (client, mut connection) = config.connect(tokio_postgres::NoTls).await.expect("a session");
    let notices = tokio::spawn(async move {
        let mut all = Vec::new();
        while let Some(Ok(message)) =
            std::future::poll_fn(|task| connection.poll_message(task)).await
        {
            if let tokio_postgres::AsyncMessage::Notice(notice) = message {
                all.push(notice.message().to_owned());
            }
        }
        all
    });
    let list = |count, form: &str| {
        Vec::from_iter((0..count).map(|number| form.replace('#', &format!("c{number}")))).join(", ")
    };
    rows(&client, &format!("create table t ({})", list(1_400, "# int"))).await;
    rows(&client, "alter table t add a int").await;
    rows(&client, &format!("alter table t {}", list(200, "drop #"))).await;
    rows(&client, "alter table t add b int").await;
    drop(client);
    let notices = notices.await.expect("the connection ends");
    assert!(matches!(&notices[..], [only] if only.contains("only 198 more")), "{notices:?}");
}
