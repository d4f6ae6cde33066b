//! Tests which state a restored cluster inherits from its source, and which state it drops.

use serde_json::json;
use tests::command::assert_intact;
use tests::connect::{connect, failure, rows};
use tests::wait::poll_async;
use tests::{Options, Server, forming, golden};

use crate::store::{Store, options, quorate};
use crate::{LIMIT, archived, sql, succeeded};

#[tokio::test(flavor = "multi_thread")]
async fn restored_cluster_inherits_sequences_but_not_locks_or_membership() {
    let store = Store::directory();
    let source = Server::start(store.options());
    let second = forming::join(&source, vec![options()]).remove(0);
    let client = connect(&second).await;
    rows(&client, "create table t (id serial primary key); create sequence down increment -2")
        .await;
    let xid = rows(&client, "insert into t default values returning pg_current_xact_id()")
        .await
        .remove(0);
    rows(
        &client,
        "create temp table scratch as select 1; select pg_advisory_lock(7); notify channel",
    )
    .await;
    rows(&client, "select pg_create_logical_replication_slot('feed', 'pgoutput')").await;
    rows(&client, "begin; lock table t").await;
    let time = archived(&source).await;
    let late = rows(&client, "select pg_current_xact_id(); commit").await.remove(0);

    let mut restored =
        store.fork(&["restore", "--to", &time, "--skip-sequences", "1000"], options());
    let status = forming::status(&restored);
    assert_ne!(status["cluster_id"], forming::status(&source)["cluster_id"]);
    assert_eq!(
        (status["nodes"].as_array().map(Vec::len), status["backup"]["state"].as_str()),
        (Some(1), Some("off"))
    );
    assert_eq!(
        sql(&restored, "begin; lock table t nowait; select pg_try_advisory_lock(7); commit").await,
        ["t"]
    );
    assert_eq!(sql(&restored, "select count(*) from pg_replication_slots").await, ["0"]);
    restored.kill();
    restored.restart();
    let joined = forming::join(&restored, vec![options()]).remove(0);
    let client = connect(&joined).await;
    assert_eq!(
        rows(&client, "select nextval('down'), nextval('t_id_seq') > 1001").await,
        ["-2001|t"]
    );
    assert_eq!(
        rows(&client, "create table u (); select 'u'::regclass::oid > 'down'::regclass::oid").await,
        ["t"]
    );
    let outcomes = format!("select pg_xact_status('{xid}'), pg_xact_status('{late}')");
    assert_eq!(rows(&client, &outcomes).await, ["committed|aborted"]);
    // If a transaction never asked for its transaction id, only storage records its outcome.
    // Storage's outcome records are not archived. So if such a transaction ran before the restore,
    // its status must be `forgotten`, not `aborted`.
    let millis = format!(
        "lpad(to_hex((extract(epoch from timestamptz '{time}') * 1000)::bigint - 500), 12, '0')"
    );
    let earlier =
        format!("select sys.transaction_status(({millis} || '70008000000000000000')::uuid)");
    assert_eq!(rows(&client, &earlier).await, ["forgotten"]);
    assert_eq!(failure(&client, "select * from t as of system time '-4m'").await, "72000");
    // The source cluster had no passwords. Starting the restored cluster with TLS and
    // authentication must therefore generate a password for `admin`.
    assert_eq!(sql(&store.fork(&["restore"], Options::secure()), "table t").await, ["1"]);
}

/// Checks: Q1
#[tokio::test(flavor = "multi_thread")]
async fn restore_skips_the_ids_that_the_source_used_later_and_a_clone_does_not() {
    let store = Store::directory();
    let source = Server::start(store.options());
    sql(&source, "create sequence big; create sequence small as smallint").await;
    let time = archived(&source).await;
    sql(&source, "select setval('big', 5000000000), setval('small', 16767)").await;
    let object = sql(&source, "select lo_create(0)").await.remove(0);
    archived(&source).await;
    let next = format!("select nextval('big'), nextval('small'), lo_create(0) > {object}");

    let mut past = Server::prepare(options());
    let report = succeeded(store.run(&past, &["restore", "--to", &time, "--json"]));
    let limited = json!([{ "sequence": "postgres.public.small", "values": 17_767 }]);
    assert_eq!(report["skipped_ids"]["most_limited"], limited, "{report}");
    past.restart();
    let values = report["skipped_ids"]["values"].as_u64().expect("a number");
    assert_eq!(sql(&past, &next).await, [format!("{}|17768|t", 5_000_000_001 + 100 * values)]);
    let event = sql(&past, "select description from sys.events where kind = 'skip'").await;
    assert!(event.concat().ends_with("postgres.public.small skips 17767"), "{event:?}");

    let small = "select nextval('small')";
    assert_eq!(sql(&store.fork(&["restore"], options()), small).await, ["17768"]);
    let without = ["restore", "--to", &time, "--skip-sequences", "0"];
    assert_eq!(sql(&store.fork(&without, options()), small).await, ["1"]);
    assert_eq!(sql(&store.fork(&["clone"], options()), small).await, ["16768"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_omits_the_connection_strings_of_subscriptions() {
    let store = Store::directory();
    let mut source = Server::start(options());
    let create = |name: &str| {
        format!(
            "create subscription {name} connection 'password=hunter2' publication p
             with (connect = false)"
        )
    };
    sql(&source, &create("in_snapshot")).await;
    succeeded(store.run(&source, &["cluster", "set"]));
    archived(&source).await;
    sql(&source, &create("in_log")).await;
    archived(&source).await;
    source.kill();

    let restored = store.fork(&["restore"], options());
    let client = connect(&restored).await;
    let query = "select subname, subenabled, subconninfo from pg_subscription order by 1";
    assert_eq!(rows(&client, query).await, ["in_log|f|", "in_snapshot|f|"]);
    assert_eq!(failure(&client, "alter subscription in_log enable").await, "55000");
    // The slot belongs to the original cluster, so DROP does not look for it.
    rows(&client, "drop subscription in_snapshot").await;
    rows(&client, "alter subscription in_log connection 'password=new'").await;
    assert_eq!(rows(&client, query).await, ["in_log|f|password=new"]);
}

/// Index builds and column type changes resume, and an uncommitted CREATE TABLE AS leaves no data.
#[tokio::test(flavor = "multi_thread")]
async fn restore_handles_schema_changes_that_were_in_progress() {
    let store = Store::directory();
    let source = Server::start(store.options());
    sql(&source, "create table t as select g as a from generate_series(1, 3000) g").await;
    sql(&source, "create index t_a on t (a)").await;
    sql(&source, "alter table t alter column a type bigint").await;
    let middles = sql(
        &source,
        "select created_at + (finished_at - created_at) / 2 from sys.jobs order by created_at",
    )
    .await;
    let loader = connect(&source).await;
    rows(&loader, "begin; create table loaded as select g, repeat('x', 100000) from generate_series(1, 100) g").await;
    let loading = archived(&source).await;
    drop(source);
    assert_eq!(middles.len(), 2);
    for (middle, expected) in middles.iter().zip(["integer", "bigint"]) {
        let restored = store.fork(&["restore", "--to", middle], options());
        let done = poll_async(LIMIT, || async {
            (sql(&restored, "select distinct state from sys.jobs").await == ["succeeded"])
                .then_some(())
        });
        done.await.expect("the job is resumed");
        assert_eq!(sql(&restored, "select pg_typeof(a) from t where a = 2999").await, [expected]);
        assert_intact(&restored);
    }
    let restored = store.fork(&["restore", "--to", &loading], options());
    let checked = assert_intact(&restored)["checked"].take();
    assert!(checked["storage_bytes"].as_u64().is_some_and(|bytes| bytes < 2 << 20), "{checked}");
    assert_eq!(sql(&restored, "select count(*) from t").await, ["3000"]);
    assert_eq!(
        sql(&restored, "create table loaded (g int); select count(*) from loaded").await,
        ["0"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_of_old_data_works_before_an_upgrade_is_finalized() {
    let store = Store::directory();
    let source = golden::open("format-4-objects", options());
    succeeded(store.run(&source, &["cluster", "set"]));
    archived(&source).await;
    succeeded(quorate(&source, &["backup", "verify"]));
    assert_eq!(forming::status(&source)["cluster_version"]["active"], 6);
    drop(source);
    let skipped = store.fork(&["restore"], options());
    let next = "create table later (); select nextval('shop.invoices')";
    assert_eq!(sql(&skipped, next).await, ["465"]);
    let restored = store.fork(&["restore", "--skip-sequences", "0"], options());
    for script in ["homes-use", "filler-use", "objects-use"] {
        let expected =
            std::fs::read_to_string(golden::path(&format!("{script}.out"))).expect("recorded");
        assert_eq!(golden::transcript(&restored, script).await, expected);
    }
}
