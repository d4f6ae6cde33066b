//! Tests which changes each kind of transaction produces, through the SQL functions.

use tests::connect::{connect, failure, rows};
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server};
use tokio_postgres::Client;

use super::{LIMIT, create_slot, get_changes};

/// Runs `sql`, and returns the changes of its one transaction in a short form.
async fn changes(client: &Client, sql: &str) -> Vec<String> {
    rows(client, sql).await;
    let mut lines = rows(client, &get_changes("s")).await;
    if !lines.is_empty() {
        assert_eq!(
            (lines.remove(0), lines.pop()),
            ("BEGIN".into(), Some("COMMIT".into())),
            "{sql}"
        );
    }
    let short = |line: &String| {
        let line = line.strip_prefix("table public.").unwrap_or_else(|| panic!("{sql}: {lines:?}"));
        let untyped =
            line.split('[').map(|part| part.split_once(']').map_or(part, |(_, rest)| rest));
        untyped.collect::<String>()
    };
    lines.iter().map(short).collect()
}

const CASES: &[(&str, &[&str])] = &[
    (
        "create table t (id int primary key, u text unique, n bigint not null with (merge = delta))",
        &[],
    ),
    (
        "insert into t values (2, 'b', 0), (1, 'a', 0)",
        &["t: INSERT: id:1 u:'a' n:0", "t: INSERT: id:2 u:'b' n:0"],
    ),
    ("update t set n = n + 5 where id = 1", &["t: UPDATE: id:1 u:'a' n:5"]),
    ("begin; delete from t; rollback", &[]),
    ("insert into t values (9, 'z', 0); delete from t where id = 9", &[]),
    ("update t set id = 3 where id = 2", &["t: DELETE: id:2", "t: INSERT: id:3 u:'b' n:0"]),
    // A row whose unique value goes to another existing row is deleted first.
    (
        "update t set u = 'c' where id = 3; update t set u = 'b' where id = 1",
        &["t: DELETE: id:3", "t: UPDATE: id:1 u:'b' n:5", "t: INSERT: id:3 u:'c' n:0"],
    ),
    (
        "update t set u = 'd' where id = 3; insert into t values (2, 'c', 0)",
        &["t: UPDATE: id:3 u:'d' n:0", "t: INSERT: id:2 u:'c' n:0"],
    ),
    ("alter table t add c int default 7; delete from t where id = 2", &["t: DELETE: id:2"]),
    ("create index on t (c)", &[]),
    ("alter table t alter c type bigint", &[]),
    ("begin; alter table t alter c type numeric; alter table t alter c type int; commit", &[]),
    (
        "delete from t where id = 3; alter table t alter c type text; insert into t values (4, 'e', 0)",
        &["t: DELETE: id:3", "t: UPDATE: id:1 u:'b' n:5 c:'7'", "t: INSERT: id:4 u:'e' n:0 c:'7'"],
    ),
    (
        "alter table t alter c type varchar(9) using c || '';
         update t set u = 'x' where id = 4; update t set u = 'e' where id = 1",
        &["t: DELETE: id:4", "t: UPDATE: id:1 u:'e' n:5 c:'7'", "t: INSERT: id:4 u:'x' n:0 c:'7'"],
    ),
    (
        "alter table t drop c, replica identity full; update t set u = null where id = 4",
        &["t: UPDATE: old-key: id:4 u:'x' n:0 new-tuple: id:4 u:null n:0"],
    ),
    (
        "insert into t values (5, 'f', 0); truncate t; insert into t values (6, 'g', 0)",
        &["t: TRUNCATE: (no-flags)", "t: INSERT: id:6 u:'g' n:0"],
    ),
    ("create table copied as select id from t", &["copied: INSERT: id:6"]),
    ("create temp table a as select 1; create unlogged table b as select 1; drop table t", &[]),
    (
        "create table p (id int primary key) partition by range (id);
         create table p1 partition of p for values from (0) to (10);
         create table p2 partition of p default; insert into p values (1)",
        &["p1: INSERT: id:1"],
    ),
    ("update p set id = 11", &["p1: DELETE: id:1", "p2: INSERT: id:11"]),
    // The short form of a range lacks its opening bracket.
    (
        "create table x (id int primary key, r int4range, v int, exclude using gist (r with &&));
         insert into x values (1, '[1,2)'), (2, '[2,3)')",
        &["x: INSERT: id:1 r:'1,2)' v:null", "x: INSERT: id:2 r:'2,3)' v:null"],
    ),
    ("update x set v = 0", &["x: UPDATE: id:1 r:'1,2)' v:0", "x: UPDATE: id:2 r:'2,3)' v:0"]),
    // The first row takes the place of the second under an exclusion constraint.
    (
        "update x set r = '[3,4)' where id = 2; update x set r = '[1,3)' where id = 1",
        &["x: DELETE: id:2", "x: UPDATE: id:1 r:'1,3)' v:0", "x: INSERT: id:2 r:'3,4)' v:0"],
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_transaction_is_decoded_to_its_net_changes() {
    for isolation in ["thread", "process"] {
        let server = Server::start(Options::adjudicators(2).with(&["--qp-isolation", isolation]));
        let client = connect(&server).await;
        create_slot(&client, "s").await;
        for (sql, expected) in CASES {
            assert_eq!(changes(&client, sql).await, *expected, "{sql}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_have_the_large_values_of_their_time() {
    let server = Server::start(Options::default().with(&["--transaction-memory", "48KiB"]));
    let client = connect(&server).await;
    create_slot(&client, "s").await;
    for sql in [
        "create table t (id int primary key, n int, v text); insert into t values (1, 0, repeat('a', 9000))",
        "update t set n = 1",
        "update t set v = repeat('b', 90000)",
        "alter table t replica identity full",
        "update t set n = 2",
        "delete from t",
    ] {
        rows(&client, sql).await;
    }
    let short =
        |line: String| line.replace(&"a".repeat(9_000), "A").replace(&"b".repeat(90_000), "B");
    let lines = rows(&client, &get_changes("s")).await.into_iter().map(short);
    let row = |n: u32, v: &str| format!("id[integer]:1 n[integer]:{n} v[text]:'{v}'");
    assert_eq!(
        Vec::from_iter(
            lines.filter_map(|line| Some(line.strip_prefix("table public.t: ")?.to_owned()))
        ),
        [
            format!("INSERT: {}", row(0, "A")),
            format!("UPDATE: {}", row(1, "A")),
            format!("UPDATE: {}", row(1, "B")),
            format!("UPDATE: old-key: {} new-tuple: {}", row(1, "B"), row(2, "B")),
            format!("DELETE: {}", row(2, "B")),
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn old_row_without_a_replica_identity_has_its_large_values() {
    let server = Server::start(Options::default());
    let (client, writer) = (connect(&server).await, connect(&server).await);
    rows(&client, "create table t (v text); insert into t values (repeat('a', 9000))").await;
    rows(&client, "select pg_create_logical_replication_slot('b', 'pgoutput')").await;
    rows(&writer, "begin; delete from t").await;
    rows(&client, "create publication p for table t").await;
    rows(&writer, "commit").await;
    let sql = "select length(data) > 9000 from pg_logical_slot_get_binary_changes('b', null, null,
               'proto_version', '1', 'publication_names', 'p') where get_byte(data, 0) = ascii('D')";
    assert_eq!(rows(&client, sql).await, ["t"]);
}

/// Each case has a preparation, a transaction, and the types of its pgoutput messages. An update or
/// a delete is followed by `o` if it has the whole old row, and by `k` if it has the old key.
const PUBLISHED_CASES: &[(&str, &str, &str)] = &[
    (
        "create table k (a int, b int); insert into k values (1, 1), (2, 2), (3, 3)",
        "alter table k replica identity full; delete from k where a = 1; update k set b = 0 where a = 2;
         alter table k replica identity default",
        "BRDoUoC",
    ),
    ("", "alter table k replica identity full; update k set b = 9; alter table k alter b type bigint", "BRDoDoRIIC"),
    (
        "create table m (id int primary key); insert into m values (1)",
        "alter table m add u int; update m set u = 7; alter table m alter u set not null;
         create unique index mu on m (u); alter table m replica identity using index mu",
        "BRUoC",
    ),
    ("", "update m set u = 8", "BRUkC"),
    (
        "create table r (id int, v int) partition by list (id); create table r1 partition of r for values in (1);
         create table r2 partition of r default; insert into r values (1, 1);
         alter publication p set (publish_via_partition_root)",
        "insert into r values (1, 2); alter table r1 add primary key (v)",
        "BRDoRIIC",
    ),
    (
        "alter publication p set (publish = 'insert')",
        "alter table k alter b type numeric; insert into k values (4, 4)",
        "BRIC",
    ),
    (
        "create table wide (id int primary key, v text); alter publication p set (publish = 'delete');
         insert into wide select g, repeat('x', 600000) from generate_series(1, 5) g",
        "delete from wide",
        "BRDkDkDkDkDkC",
    ),
];

pub async fn message_types(client: &Client, publication: &str) -> String {
    let sql = format!(
        "select chr(get_byte(data, 0)) || case when get_byte(data, 0) in (68, 85) and get_byte(data, 5) <> 78
             then lower(chr(get_byte(data, 5))) else '' end
         from pg_logical_slot_get_binary_changes(
             's', null, null, 'proto_version', '1', 'publication_names', '{publication}')"
    );
    rows(client, &sql).await.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_beside_ddl_stay_applicable_for_a_subscriber() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create publication p for all tables").await;
    rows(&client, "select pg_create_logical_replication_slot('s', 'pgoutput')").await;
    for (preparation, sql, expected) in PUBLISHED_CASES {
        rows(&client, preparation).await;
        message_types(&client, "p").await;
        rows(&client, sql).await;
        assert_eq!(message_types(&client, "p").await, *expected, "{sql}");
    }
    rows(&client, "alter publication p set (publish = 'insert'); insert into k values (5, 5)")
        .await;
    rows(&client, "alter publication p rename to q").await;
    assert_eq!(message_types(&client, "q").await, "BRIC");

    // Without deletes, rows that get new keys could only be sent twice.
    rows(&client, "insert into k values (6, 6); alter table k add primary key (a)").await;
    let read = "select pg_logical_slot_get_binary_changes(
        's', null, null, 'proto_version', '1', 'publication_names', 'q')";
    assert_eq!(failure(&client, read).await, "0A000");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_transactions_are_sent_once_and_rolled_back_loads_never() {
    let options = ["--tiny-thresholds=1", "--lease=1min"];
    let server = Server::start(Options::default().with(&options));
    let client = connect(&server).await;
    create_slot(&client, "s").await;
    let load = "create table t (id int primary key, u int unique);
                insert into t select g, g from generate_series(1, 300) g";
    assert_eq!(changes(&client, &format!("begin; {load}; rollback")).await, [""; 0]);
    let lines = |kind: &str, ids: std::ops::RangeInclusive<i32>, offset: i32| -> Vec<String> {
        ids.map(|id| format!("t: {kind}: id:{id} u:{}", id + offset)).collect()
    };
    assert_eq!(changes(&client, load).await, lines("INSERT", 1..=300, 0));
    let mixed = "insert into t select g, g + 1000 from generate_series(301, 400) g;
                 update t set u = u + 1000 where id <= 300; delete from t where id <= 100";
    let deletes: Vec<String> = (1..=100).map(|id| format!("t: DELETE: id:{id}")).collect();
    let expected = [deletes, lines("UPDATE", 101..=300, 1000), lines("INSERT", 301..=400, 1000)];
    let mut sent = changes(&client, mixed).await;
    // Inserts come last. Their order depends on which of them were staged together with updates.
    sent[300..].sort();
    assert_eq!(sent, expected.concat());
    let reversed = changes(&client, "update t set u = -u; update t set u = 2501 + u").await;
    let count = |kind| reversed.iter().filter(|line| line.contains(kind)).count();
    assert_eq!([count("DELETE"), count("UPDATE"), count("INSERT")], [300, 0, 300]);
    // These rows are inserted in place. Those of the refused commit are removed again.
    let more = "insert into t select g, g + 5000 from generate_series(401, 700) g";
    let other = connect(&server).await;
    rows(&client, "create table side (n int)").await;
    rows(&other, &format!("begin isolation level serializable; table side; {more}")).await;
    assert_eq!(changes(&client, "insert into side values (1)").await.len(), 1);
    assert_eq!(failure(&other, "commit").await, "40001");
    assert_eq!(changes(&client, more).await, lines("INSERT", 401..=700, 5000));
    let name = "quorate_txn_inserted_in_place_total";
    assert!(poll(LIMIT, || metric(&server, name).filter(|keys| *keys >= 1_200.0)).is_some());
    let staged = poll(LIMIT, || metric(&server, "quorate_txn_staged_total").filter(|n| *n >= 2.0));
    assert!(staged.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_functions_peek_limit_and_advance_by_whole_transactions() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create table t (id int primary key)").await;
    create_slot(&client, "s").await;
    let mut ends = Vec::new();
    for id in 1..=4 {
        rows(&client, &format!("insert into t values ({id}), (-{id})")).await;
        ends.push(rows(&client, "select pg_current_wal_lsn()").await.remove(0));
    }
    let count = async |call: String| {
        rows(&client, &format!("select count(*) from pg_logical_slot_{call}")).await.remove(0)
    };
    assert_eq!(count("peek_changes('s', null, null)".to_owned()).await, "16");
    assert_eq!(count(format!("peek_changes('s', '{}', null)", ends[1])).await, "8");
    assert_eq!(count("get_changes('s', null, 2)".to_owned()).await, "4");
    let advance = format!("select end_lsn from pg_replication_slot_advance('s', '{}')", ends[2]);
    assert_eq!(rows(&client, &advance).await, [ends[2].clone()]);
    assert_eq!(count("get_binary_changes('s', null, null)".to_owned()).await, "4");
    assert_eq!(count("get_changes('s', null, null)".to_owned()).await, "0");

    rows(&client, "create role plain; create role reader replication").await;
    for (sql, code) in [
        ("select pg_replication_slot_advance('s', '0/1')", "55000"),
        ("select pg_create_logical_replication_slot('s', 'pgoutput')", "42710"),
        ("select pg_create_logical_replication_slot('S!', 'pgoutput')", "42602"),
        ("select pg_create_logical_replication_slot('w', 'wal2json')", "58P01"),
        ("select pg_create_logical_replication_slot('w', 'pgoutput', false, true)", "0A000"),
        ("select pg_drop_replication_slot('missing')", "42704"),
        ("select * from pg_logical_slot_peek_changes('s', null, null, 'a', 'b')", "22023"),
        ("set role plain; select * from pg_logical_slot_peek_changes('s', null, null)", "42501"),
        ("set role plain; select pg_drop_replication_slot('s')", "42501"),
    ] {
        assert_eq!(failure(&client, sql).await, code, "{sql}");
    }
    rows(&client, "set role reader; select pg_drop_replication_slot('s')").await;
    assert_eq!(rows(&client, "select count(*) from pg_replication_slots").await, ["0"]);
}
