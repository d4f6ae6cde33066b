//! A node is killed at random points of a large commit.
//!
//! `LARGE_ROWS` and `LARGE_KILLS` set the size, and `SEED` the points.

use std::time::Duration;

use tests::connect::connect;
use tests::server::metric;
use tests::wait::poll_async;
use tests::{Server, forming};

use super::{LIMIT, run, spilling, value};

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Kills the first node during its commits; the last one checks.
async fn campaign(mut nodes: Vec<Server>, kills: u64) {
    let (count, seed) = (setting("LARGE_ROWS", 1_000), setting("SEED", 1));
    let replay =
        format!("replay: SEED={seed} cargo test -p tests --test transactions size::crashes");
    let client = connect(&nodes[0]).await;
    run(
        &client,
        "create table t (id int primary key, round int, pad text); create index on t (round)",
    )
    .await;
    let load = format!(
        "insert into t select g, 0, repeat('x', 2000000 / {count}) from generate_series(1, {count}) g"
    );
    run(&client, &format!("begin; {load}")).await;
    let began = std::time::Instant::now();
    run(&client, "commit").await;
    let (commit_time, mut last) = (began.elapsed(), "0".to_owned());
    for round in 1..=kills {
        let client = connect(&nodes[0]).await;
        run(&client, &format!("begin; update t set round = {round}")).await;
        let committing = tokio::spawn(async move { client.batch_execute("commit").await.is_ok() });
        // The kills are spread over the time of a commit, each at a random point of its part.
        let jitter = (seed + round).wrapping_mul(0x9E37_79B9_7F4A_7C15) as f64 / u64::MAX as f64;
        tokio::time::sleep(commit_time.mul_f64(1.2 * (round as f64 - jitter) / kills as f64)).await;
        nodes[0].kill();
        let is_acknowledged = committing.await.expect("no panic");
        if nodes.len() == 1 {
            nodes[0].restart();
        }
        let survivor = nodes.last().expect("a node");
        let client =
            poll_async(LIMIT, || async { tests::connect::try_connect(survivor).await.ok() })
                .await
                .expect("serves");
        let by_index = format!("select count(*) from t where round = {round}");
        let whole =
            format!("select count(*), count(distinct round), ({by_index}) in (0, {count}) from t");
        assert_eq!(value(&client, &whole).await, format!("{count}|1|t"), "{replay}");
        let is_clean = || async {
            tokio::time::sleep(Duration::from_millis(1_100)).await;
            metric(survivor, "quorate_large_commits").filter(|open| *open == 0.0)
        };
        assert!(poll_async(LIMIT, is_clean).await.is_some(), "staged blocks are left; {replay}");
        let now = value(&client, "select distinct round from t").await;
        assert!(
            now == round.to_string() || now == last && !is_acknowledged,
            "{now} in round {round}; {replay}"
        );
        last = now;
        if nodes.len() > 1 {
            nodes[0].restart();
        }
    }
    for node in &nodes {
        assert_eq!(
            value(&connect(node).await, "select distinct round from t").await,
            last,
            "{replay}"
        );
    }
    tests::command::assert_intact(&nodes[0]);
}

/// Checks: D2
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_has_all_or_nothing_of_its_large_commit() {
    campaign(vec![Server::start(spilling())], setting("LARGE_KILLS", 5)).await;
}

/// Checks: D2
#[tokio::test(flavor = "multi_thread")]
async fn other_nodes_finish_the_large_commit_of_a_dead_one() {
    let options = spilling().with(&["--large-commit-lease", "4s"]);
    campaign(forming::nodes(3, &options), setting("LARGE_KILLS", 2)).await;
}
