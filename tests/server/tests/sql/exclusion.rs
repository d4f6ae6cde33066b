//! Tests that exclusion constraints hold under concurrent inserts.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tests::connect::{connect, rows, sqlstate};
use tests::{Options, Server};

const TABLE: &str = "create table b (room int, during int4range, by int, \
                     exclude using gist (room with =, during with &&))";

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_overlapping_inserts_abort_the_second_committer() {
    let server = Server::start(Options::adjudicators(2));
    let (first, second) = (connect(&server).await, connect(&server).await);
    first.batch_execute(TABLE).await.expect("created");
    // Neither transaction sees the other's insert. The last field of each tuple says whether both
    // transactions commit. They do if their ranges are adjacent but do not overlap.
    let pairs =
        [("[1,5)", "[4,9)", false), ("[10,20)", "[12,13)", false), ("[31,32)", "[30,31)", true)];
    for (one, other, both) in pairs {
        for (client, range, by) in [(&first, one, "1"), (&second, other, "2")] {
            let insert = format!("begin; insert into b values (1, '{range}', {by})");
            client.batch_execute(&insert).await.expect("nothing is seen to conflict");
        }
        first.batch_execute("commit").await.expect("the first commits");
        match second.batch_execute("commit").await {
            Ok(()) => assert!(both, "{one} and {other} were both committed"),
            Err(error) => assert!(!both && sqlstate(&error) == "40001", "{one} {other}: {error:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_random_inserts_leave_no_overlapping_rows() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(TABLE).await.expect("created");
    let seed = tests::seed();
    let mut tasks = Vec::new();
    for by in 0..6_u64 {
        let client = connect(&server).await;
        tasks.push(tokio::spawn(async move {
            let mut random = StdRng::seed_from_u64(seed.wrapping_add(by));
            let mut inserted = 0;
            for _ in 0..60 {
                let room = random.random_range(0..4);
                let (start, length) = (random.random_range(0..200), random.random_range(1..10));
                let insert = format!(
                    "insert into b values ({room}, int4range({start}, {}), {by})",
                    start + length
                );
                match client.batch_execute(&insert).await {
                    Ok(()) => inserted += 1,
                    Err(error) => {
                        let state = sqlstate(&error);
                        assert!(["23P01", "40001"].contains(&state.as_str()), "{error:?}");
                    }
                }
            }
            inserted
        }));
    }
    let mut inserted = 0;
    for task in tasks {
        inserted += task.await.expect("no client panics");
    }
    let replay = format!("SEED={seed} cargo test -p tests --test sql exclusion");
    let overlaps = "select count(*) from b x join b y on x.room = y.room and x.during && y.during \
                    and (x.during, x.by) <> (y.during, y.by)";
    assert_eq!(rows(&client, overlaps).await, ["0"], "{replay}");
    assert_eq!(rows(&client, "select count(*) from b").await, [inserted.to_string()], "{replay}");
    assert!(inserted > 50, "only {inserted} rows: {replay}");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_deferrable_duplicates_abort_the_second_committer() {
    let server = Server::start(Options::adjudicators(2));
    let (first, second) = (connect(&server).await, connect(&server).await);
    let table = "create table k (a int unique deferrable initially deferred, by int)";
    first.batch_execute(table).await.expect("created");
    for (one, other, both) in [(1, 1, false), (2, 3, true)] {
        for (client, key, by) in [(&first, one, 1), (&second, other, 2)] {
            let insert = format!("begin; insert into k values ({key}, {by})");
            client.batch_execute(&insert).await.expect("nothing is seen to conflict");
        }
        first.batch_execute("commit").await.expect("the first commits");
        match second.batch_execute("commit").await {
            Ok(()) => assert!(both, "{one} and {other} were both committed"),
            Err(error) => assert!(!both && sqlstate(&error) == "40001", "{one} {other}: {error:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exclusion_constraint_works_on_a_descending_index() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let table = "create table d (during int4range, exclude using gist (during desc with &&));
                 insert into d values ('[1,5)'), ('[10,12)'), ('empty')";
    client.batch_execute(table).await.expect("no ranges overlap");
    for range in ["[2,3)", "[0,9)", "[11,)", "(,2)"] {
        let insert = format!("insert into d values ('{range}')");
        let error = client.batch_execute(&insert).await.expect_err(range);
        assert_eq!(sqlstate(&error), "23P01", "{range}");
    }
}
