//! Tests `--disable-shortcuts`, with query processors as threads and as processes.

use std::time::Duration;

use tests::connect::{connect, rows};
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server};

const SHORTCUT_LIST: &str = include_str!("../../../../query-processor/src/shortcuts.rs");
const MANUAL: &str = include_str!("../../../../docs/internals/shortcuts.md");
const QUERIES: u32 = 200;

#[tokio::test]
async fn repeated_query_is_planned_each_time_without_shared_plans() {
    for (isolation, disabled, is_shared) in [
        ("thread", "hot_keys", true),
        ("thread", "all", false),
        ("process", "shared_plans,templates", false),
    ] {
        let options = ["--qp-isolation", isolation, "--disable-shortcuts", disabled];
        let server = Server::start(Options::default().with(&options));
        let client = connect(&server).await;
        rows(&client, "create table t (id int primary key); insert into t values (7)").await;
        for _ in 0..QUERIES {
            assert_eq!(rows(&client, "select id from t where id = 7").await, ["7"]);
        }
        let is_expected = |plans: &f64| (*plans < f64::from(QUERIES)) == is_shared;
        let plans = || metric(&server, "quorate_plans_total").filter(is_expected);
        assert!(poll(Duration::from_secs(60), plans).is_some(), "{options:?}");
    }
}

#[test]
fn manual_lists_each_shortcut() {
    let lines = SHORTCUT_LIST.lines().filter_map(|line| line.strip_suffix("\";"));
    let names: Vec<&str> = lines.filter_map(|line| line.split('"').nth(1)).collect();
    assert_eq!(names.len(), MANUAL.matches("\n| `").count());
    for name in names {
        assert!(MANUAL.contains(&format!("| `{name}` |")), "the manual lacks {name}");
    }
}
