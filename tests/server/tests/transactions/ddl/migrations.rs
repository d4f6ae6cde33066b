//! Tests that schema migrations finish while other sessions keep writing. A migration holds a DDL
//! lease, which blocks other commits on its tables. The migration must stay correct if that lease
//! expires.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::future::join_all;
use tests::connect::{connect, failure, rows, sqlstate};
use tests::{Options, Server, forming};

use super::run;

/// The migrations to test. After each one, table `t` still has the columns `id` and `n`, with
/// unchanged values. A `|` separates the requests that a migration sends to the server.
const MIGRATIONS: &[&str] = &[
    "begin| alter table t add m bigint| update t set m = n| alter table t drop n
     | alter table t rename m to n| commit",
    "begin| select count(*) from versions| insert into versions values (1)
     | alter table versions add note text| alter table t rename to old
     | create table t (id int primary key, n int)| insert into t select id, n from old
     | drop table old| commit",
    "begin| lock table t| create temp table kept on commit drop as select * from t| truncate t
     | insert into t select * from kept| commit",
    "do 'begin alter table t alter n type bigint; update t set n = n + 0; end'",
    // This migration reads the table before it locks it, so its first attempt conflicts with the
    // writers and only a retry can succeed.
    "begin| update t set n = n + 0| alter table t alter n set not null| commit",
    "alter table t alter n type int",
    "create index on t (n)| reindex table t",
];

async fn migrate_under_writers(servers: &[Server]) {
    let admin = connect(servers.last().expect("a node")).await;
    run(&admin, "create table t (id int primary key, n int); create table versions (n int)").await;
    run(&admin, "insert into t select -i, -i from generate_series(1, 1200) i").await;
    let (next, done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let write = async |server| {
        let client = connect(server).await;
        let insert = client.prepare("insert into t (id, n) values ($1, $2)").await.expect("parsed");
        let parameter = insert.params()[1].name().to_owned();
        while !done.load(Ordering::Relaxed) {
            let id = next.fetch_add(1, Ordering::Relaxed) as i32;
            let inserted = match parameter.as_str() {
                "int4" => client.execute(&insert, &[&id, &id]).await,
                _ => client.execute(&insert, &[&id, &i64::from(id)]).await,
            };
            inserted.expect("the server retries an autocommit statement");
        }
    };
    let migrate = async {
        for migration in MIGRATIONS {
            let before = next.load(Ordering::Relaxed);
            while next.load(Ordering::Relaxed) < before + 10 {
                run(&admin, "select 1").await;
            }
            let mut attempts = 0;
            'attempt: loop {
                attempts += 1;
                for sql in migration.split('|') {
                    if let Err(error) = admin.batch_execute(sql).await {
                        assert!(sqlstate(&error) == "40001" && attempts < 4, "{sql}: {error:?}");
                        run(&admin, "rollback").await;
                        continue 'attempt;
                    }
                }
                break;
            }
        }
        done.store(true, Ordering::Relaxed);
    };
    tokio::join!(join_all(servers.iter().cycle().take(3).map(write)), migrate);
    let expected = (1_200 + next.into_inner()).to_string();
    assert_eq!(rows(&admin, "select count(*) from t where n = id").await, [expected]);
}

#[tokio::test]
async fn migrations_lose_no_writes_when_max_clock_offset_differs_by_node() {
    let node =
        |bound| forming::stall_tolerant(Options::default()).with(&["--max-clock-offset", bound]);
    let servers = forming::nodes_of(["25ms", "25ms", "1ms"].map(node).to_vec(), None);
    migrate_under_writers(&servers).await;
}

#[tokio::test]
async fn migrations_lose_no_writes_with_query_processors_in_child_processes() {
    let options = Options::default().with(&["--qp-isolation", "process"]);
    migrate_under_writers(&[Server::start(options)]).await;
}

/// Each migration's DDL lease expires while the migration is idle, and another session then writes.
/// The migration's COMMIT must fail if the migration read rows or locked a table explicitly.
/// Otherwise it must succeed.
#[tokio::test]
async fn migration_with_an_expired_ddl_lease_conflicts_with_writers() {
    let insert = "insert into t values (2, 2)";
    let cases = [
        ("alter table t add m int; update t set m = n; alter table t drop n", insert, "40001"),
        ("create table u as select * from t; drop table t cascade", insert, "40001"),
        (
            "alter table t alter n type bigint; delete from t",
            "insert into child values (1)",
            "40001",
        ),
        ("truncate t cascade; select from log", "insert into log select id from t", "40001"),
        ("lock table log", "insert into log values (1)", "40001"),
        ("create view v as table t; lock table v", insert, "40001"),
        ("alter table t add m int", insert, "committed"),
    ];
    let server = Server::start(Options::default().with(&["--lease", "3s"]));
    let mut prepared = Vec::new();
    for (number, (migration, ..)) in cases.iter().enumerate() {
        let (one, two) = (connect(&server).await, connect(&server).await);
        run(&one, &format!("create schema s{number}; set search_path = s{number}")).await;
        run(&two, &format!("set search_path = s{number}")).await;
        let setup = "create table t (id int primary key, n int); insert into t values (1, 1);
                     create table child (t int references t); create table log (id int); truncate log";
        run(&one, setup).await;
        run(&one, &format!("begin; {migration}")).await;
        prepared.push((one, two));
    }
    for ((migration, write, expected), (one, two)) in cases.iter().zip(prepared) {
        run(&two, write).await;
        let outcome = one.batch_execute("commit").await.map_err(|error| sqlstate(&error));
        assert_eq!(outcome.err().as_deref().unwrap_or("committed"), *expected, "{migration}");
    }
}

#[tokio::test]
async fn ddl_lease_blocks_only_commits_on_its_tables_until_rollback() {
    let server = Server::start(Options::default().with(&["--lease", "15s"]));
    let (one, two) = (connect(&server).await, connect(&server).await);
    run(&one, "create table t (n int); create table other (n int)").await;
    run(&one, "begin; savepoint s; alter table t add m int").await;
    run(&two, "set lock_timeout = 50").await;
    assert_eq!(failure(&two, "insert into t values (1)").await, "55P03");
    run(&two, "select from t").await;
    run(&two, "insert into other values (1)").await;
    run(&one, "rollback to s; insert into other select count(*) from t").await;
    run(&two, "set lock_timeout = 10000; insert into t values (1)").await;
    run(&one, "commit").await;
}

/// Two transactions that create objects with the same dependency do not conflict.
#[tokio::test]
async fn create_conflicts_with_a_concurrent_drop_of_its_dependency() {
    let server = Server::start(Options::default());
    let (one, two) = (connect(&server).await, connect(&server).await);
    run(&one, "create schema s; create table t (n int)").await;
    run(&one, "begin; create view s.a as select n from t").await;
    run(&two, "create view s.b as select n from t; grant usage on schema s to public").await;
    run(&two, "create index on t (n); insert into t values (1)").await;
    run(&one, "commit").await;
    run(&one, "begin; create table s.c ()").await;
    run(&two, "drop schema s cascade").await;
    assert_eq!(failure(&one, "commit").await, "40001");
    run(&one, "begin; drop table t").await;
    run(&two, "create view v as select n from t").await;
    assert_eq!(failure(&one, "commit").await, "40001");
}

#[tokio::test]
async fn concurrent_grants_cannot_form_a_membership_cycle() {
    let server = Server::start(Options::default());
    let (one, two) = (connect(&server).await, connect(&server).await);
    run(&one, "create role a; create role b; create role c; grant b to c").await;
    run(&one, "begin; grant a to b").await;
    run(&two, "grant c to a").await;
    assert_eq!(failure(&one, "commit").await, "40001");
}

#[tokio::test]
async fn background_type_change_uses_the_sessions_time_zone() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    run(&client, "create table t (id int primary key, at timestamp)").await;
    run(&client, "insert into t select generate_series(1, 1100), '2020-01-01 12:00'").await;
    run(&client, "set time zone 'Asia/Tokyo'").await;
    run(&client, "alter table t alter at type timestamptz").await;
    assert_eq!(rows(&client, "select distinct at from t").await, ["2020-01-01 12:00:00+09"]);
}
