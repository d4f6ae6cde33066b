//! Tests `quorate bench`: the workloads keep their invariants, the checks detect deliberately
//! damaged data, and the figures cover every region and every scheduled transaction.

use std::process::{Command, Output};
use std::time::Duration;

use serde_json::Value;
use tests::connect::{connect, rows};
use tests::server::program;
use tests::wait::poll;
use tests::{Options, Server, command, forming};

fn url(server: &Server) -> String {
    format!("postgresql://admin@{}/postgres?sslmode=disable", server.sql_address())
}

fn bench(server: &Server, arguments: &[&str]) -> Output {
    let mut command = Command::new(program());
    command.args(["bench"]).args(arguments).args(["--quiet", "--json"]);
    command.args(["--url", &url(server)]);
    command.output().expect("the program can be run")
}

fn report(output: &Output) -> Value {
    let text = String::from_utf8_lossy(&output.stdout);
    let error = String::from_utf8_lossy(&output.stderr);
    match serde_json::from_str(&text) {
        Ok(report) => report,
        Err(_) => panic!("no report: {text}\n{error}"),
    }
}

#[tokio::test]
async fn bench_measures_each_rate_and_retries_the_attempts_that_time_out() {
    let server = Server::start(Options::default());
    assert!(bench(&server, &["kv", "init", "--keys=1"]).status.success());
    let locker = connect(&server).await;
    rows(&locker, "set quorate.concurrency = locking").await;
    rows(&locker, "begin; update bench_kv set v = v").await;
    let page = server.data_directory().with_file_name("rates.html");
    let run = "kv --keys 1 --read-percent 0 --concurrency locking --rates 2,4 --duration 2s --warmup 0s \
               --timeout 200ms --max-tries 2 --report";
    let arguments: Vec<&str> = run.split(' ').chain(page.to_str()).collect();
    let found = report(&bench(&server, &arguments));
    for (run, rate) in [(&found["rates"][0], 2), (&found["rates"][1], 4)] {
        let count = |name: &str| run[name].as_u64().expect("a count");
        assert_eq!((run["rate"].as_f64(), count("committed")), (Some(rate as f64), 0), "{run}");
        assert_eq!(count("timeouts") - count("retries") + count("not_begun"), 2 * rate, "{run}");
        assert!(count("retries") > 0, "{run}");
    }
    assert!(std::fs::read_to_string(page).expect("a report").contains("<h3>Goodput</h3>"));
}

/// Statements that corrupt the data, each with the TPC-C consistency conditions that it violates.
const DAMAGES: &[(&str, &[&str])] = &[
    ("update tpcc_warehouse set w_ytd = w_ytd + 1", &["3.3.2.1", "3.3.2.8"]),
    ("update tpcc_district set d_next_o_id = d_next_o_id + 1 where d_id = 3", &["3.3.2.2"]),
    (
        "delete from tpcc_new_order where no_d_id = 2 and no_o_id = (select min(no_o_id) + 1 \
         from tpcc_new_order where no_d_id = 2)",
        &["3.3.2.3", "3.3.2.5", "3.3.2.11"],
    ),
    (
        "update tpcc_orders set o_ol_cnt = o_ol_cnt + 1 where o_d_id = 1 and o_id = 1",
        &["3.3.2.4", "3.3.2.6"],
    ),
    (
        "delete from tpcc_orders where o_d_id = 1 and o_id = (select max(no_o_id) from tpcc_new_order \
         where no_d_id = 1)",
        &["3.3.2.2", "3.3.2.4", "3.3.2.5", "3.3.2.11"],
    ),
    (
        "update tpcc_order_line set ol_delivery_d = null where ol_d_id = 1 and ol_o_id = 1",
        &["3.3.2.7"],
    ),
    (
        "update tpcc_history set h_amount = h_amount + 1 where h_c_d_id = 4 and h_c_id = 5",
        &["3.3.2.8", "3.3.2.9", "3.3.2.10"],
    ),
    (
        "update tpcc_customer set c_balance = c_balance + 1 where c_d_id = 4 and c_id = 5",
        &["3.3.2.10", "3.3.2.12"],
    ),
    (
        "update tpcc_customer set c_delivery_cnt = c_delivery_cnt + 1 where c_d_id = 4 and c_id = 5",
        &["3.3.2.11"],
    ),
];

#[tokio::test]
async fn tpcc_consistency_checks_pass_after_a_run_and_fail_on_damaged_data() {
    let server = Server::start(Options::default());
    let run = "tpcc --init --warehouses 1 --items 500 --customers 30 --clients 6 --duration 4 --max-tries 100 \
               --verify";
    let output = bench(&server, &run.split(' ').collect::<Vec<_>>());
    let found = report(&output);
    assert!(output.status.success(), "{found}");
    assert_eq!(found["invariant_checks"], 24, "twelve before and twelve after");
    assert_eq!((&found["gave_up"], &found["unknown_outcomes"]), (&0.into(), &0.into()), "{found}");
    for (code, count) in found["errors_by_sqlstate"].as_object().expect("by code") {
        assert_eq!(code, "40001", "{count} times");
    }
    assert!(found["new_orders_per_minute"].as_f64().expect("a number") > 0.0, "{found}");
    for operation in ["new_order", "payment"] {
        assert!(found["latencies"][operation]["count"].as_u64() > Some(0), "{operation}: {found}");
    }
    let client = connect(&server).await;
    let worked = "select count(*) > 300, sum(o_ol_cnt) = (select count(*) from tpcc_order_line) \
                  from tpcc_orders";
    assert_eq!(rows(&client, worked).await, ["t|t"]);

    // Reload the tables before each corrupting statement, so that the check reports only the
    // violations that this statement causes.
    for (damage, wanted) in DAMAGES {
        let load = "tpcc init --warehouses 1 --items 100 --customers 20";
        assert!(bench(&server, &load.split(' ').collect::<Vec<_>>()).status.success());
        client.batch_execute(damage).await.expect("it can be damaged");
        let output = bench(&server, &["tpcc", "check"]);
        assert_eq!(output.status.code(), Some(1), "{damage}");
        let found = report(&output);
        let violations = found["violations"].as_array().expect("a list");
        let mut clauses: Vec<&str> = violations
            .iter()
            .filter_map(|one| one.as_str()?.split_once(": ").map(|(clause, _)| clause))
            .collect();
        clauses.dedup();
        assert_eq!(clauses, *wanted, "{damage}: {violations:?}");
    }
}

/// The benchmark's own checks of the sums must also pass.
#[tokio::test]
async fn counter_benchmark_reports_no_conflicts_for_deltas() {
    let server = Server::start(Options::default());
    let run = "counter --init --clients 16 --duration 1 --warmup 0s --rounds 2";
    let output = bench(&server, &run.split(' ').collect::<Vec<_>>());
    let found = report(&output);
    assert!(output.status.success(), "{found}");
    assert_eq!(found["checks"], 4, "{found}");
    for kind in ["plain", "delta"] {
        for round in found[kind].as_array().expect("rounds") {
            assert!(round["committed"].as_u64() > Some(0), "{kind}: {round}");
        }
    }
    let conflicts = |kind: &str| found[kind][0]["conflicts"].clone();
    assert_eq!(conflicts("delta"), 0, "additions do not conflict");
}

/// Schedules 12 transactions.
const SHORT: &str = "--clients 2 --rate 24 --duration 500ms --warmup 0s --seed 1";

/// Every workload but tpcb, which takes long to load.
const SMALL_WORKLOADS: [&str; 7] = [
    "kv --keys 20",
    "bank --accounts 20 --verify",
    "tpcc --items 100 --customers 10 --verify",
    "counter --rounds 1",
    "multi-region --keys 20 --read-percent 50",
    "app --keys 20 --read-percent 50",
    "queue --keys 20",
];

fn words(text: &str) -> Vec<&str> {
    text.split(' ').collect()
}

fn short_run(server: &Server, arguments: &str) -> Value {
    let output = bench(server, &words(&format!("{arguments} {SHORT}")));
    let found = report(&output);
    assert!(output.status.success(), "{arguments}: {found}");
    found
}

/// The reports of the regions; for the counter workload, those of its first round.
fn regions(found: &Value) -> &[Value] {
    let run = found.pointer("/plain/0").unwrap_or(found);
    run["regions"].as_array().unwrap_or_else(|| panic!("no regions: {found}"))
}

fn names(found: &Value) -> Vec<&str> {
    regions(found).iter().filter_map(|one| one["region"].as_str()).collect()
}

/// Asserts that the site accounts for `scheduled` transactions, and had no error but conflicts.
fn assert_complete(site: &Value, scheduled: u64) {
    assert_eq!(site["overall_latency"]["count"], scheduled, "{site}");
    let mut codes = site["errors_by_sqlstate"].as_object().expect("by code").keys();
    assert!(codes.all(|code| code == "40001" || code == "40P01"), "{site}");
}

#[test]
fn bench_runs_in_each_region_and_mode_and_leaves_out_the_witness() {
    let node = |flags| forming::stall_tolerant(Options::adjudicators(1)).with(&words(flags));
    let flags = [
        "--locality region=east",
        "--locality region=north --role witness",
        "--locality region=west",
    ];
    let servers = forming::nodes_of(flags.map(node).into(), None);
    let (east, west) = (&servers[0], &servers[2]);
    // A region is left out while its heartbeats are late, so a stalled machine may need another try.
    let port = east.sql_address().port();
    let pairs = format!("host=127.0.0.1 port={port}");
    for address in [
        vec!["--url", &url(east)],
        vec!["--url", &pairs],
        vec!["--host", "127.0.0.1", "--port", &port.to_string()],
    ] {
        let run =
            [words("bench multi-region --init --keys 20 --json"), words(SHORT), address].concat();
        let measured = poll(Duration::from_secs(60), || {
            let finished = command::run(&east.data_directory(), &run);
            assert_eq!(finished.code, Some(0), "{finished:?}");
            let found: Value = serde_json::from_str(&finished.stdout).expect("a report");
            let has_distances = regions(&found).iter().all(|one| one["round_trip_ms"].is_f64());
            (has_distances && found["skipped_regions"][0].is_null()).then_some(found)
        });
        assert_eq!(names(&measured.expect("all regions are measured")), ["east", "west"]);
    }
    let witness = bench(east, &words("kv --regions north"));
    assert!(String::from_utf8_lossy(&witness.stderr).contains("the regions are: east, west"));

    let mut committed = 0;
    for workload in SMALL_WORKLOADS.into_iter().filter(|one| !one.starts_with("tpcc")) {
        let found =
            short_run(east, &format!("{workload} --init --concurrency both --url {}", url(west)));
        for (index, mode) in ["optimistic", "locking"].into_iter().enumerate() {
            let run = &found["modes"][index];
            assert_eq!(names(run), ["west", "east"], "{workload}");
            for region in regions(run) {
                assert_eq!(region["concurrency"], mode, "{workload}");
                assert_complete(region, 6);
                committed += region["committed"].as_u64().expect("a count");
            }
        }
    }
    assert!(committed > 0);
}

#[tokio::test]
async fn bench_latency_includes_transactions_that_a_stall_kept_from_starting() {
    let server = Server::start(forming::stall_tolerant(Options::default()));
    assert!(bench(&server, &words("kv init --keys 1")).status.success());
    let client = connect(&server).await;
    for statement in [
        "alter role admin set lock_timeout = '600ms'",
        "set quorate.concurrency = locking",
        "begin; update bench_kv set v = ''",
    ] {
        client.batch_execute(statement).await.expect(statement);
    }
    let found = short_run(&server, "kv --keys 1 --read-percent 0 --concurrency locking");
    assert_eq!(found["committed"], 0, "{found}");
    assert!(found["not_begun"].as_u64() >= Some(10), "{found}");
    assert_eq!(found["overall_latency"]["count"], 12, "{found}");
    assert!(found["overall_latency"]["p50_ms"].as_f64() > Some(200.0), "{found}");
}

#[tokio::test]
async fn bench_reports_damaged_orders_jobs_and_amounts_also_in_html() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("report.html").display().to_string();
    for (workload, damage, violation) in [
        ("app", "update bench_products set sold = 1", "the sales of products add up to"),
        ("queue", "insert into bench_job_results (job) values (1)", "job 1 was finished twice"),
        ("multi-region", "update bench_regions set amount = 1", "region 0 add up to 20, not to 0"),
    ] {
        assert!(bench(&server, &[workload, "init", "--keys", "20"]).status.success());
        client.batch_execute(damage).await.expect("it can be damaged");
        let output = bench(
            &server,
            &[vec![workload, "--keys", "20", "--report", &file], words(SHORT)].concat(),
        );
        let found = report(&output);
        assert_eq!(output.status.code(), Some(1), "{found}");
        assert!(found["violations"][0].to_string().contains(violation), "{found}");
        assert!(std::fs::read_to_string(&file).expect("a report").contains(violation));
    }
}

/// Asserts that each operation of the shop and of the queue commits. The rate is so high that only
/// transactions that were due in the warm-up ever start, and those must be counted.
fn assert_operations_commit(server: &Server, mode: &str) {
    for (workload, operations) in
        [("app", ["checkout", "list_orders"]), ("queue", ["enqueue", "dequeue"])]
    {
        let run = format!(
            "{workload} --init --keys 20 --read-percent 50 --concurrency {mode} --clients 1 \
             --rate 1000000 --warmup 100ms --duration"
        );
        // Only a slow machine needs the longer runs.
        let has_committed = ["400ms", "3s", "30s"].into_iter().any(|duration| {
            let output = bench(server, &words(&format!("{run} {duration}")));
            let found = report(&output);
            assert!(output.status.success(), "{found}");
            operations.iter().all(|name| found["latencies"][name].is_object())
        });
        assert!(has_committed, "{run}");
    }
}

#[test]
fn bench_shop_and_queue_commit_in_both_modes() {
    let server = Server::start(Options::default());
    assert_operations_commit(&server, "optimistic");
    assert_operations_commit(&server, "locking");
}

mod needs_setup {
    use super::*;

    #[test]
    fn bench_workloads_run_on_postgres() {
        let postgres = tests::postgres::Postgres::start(&[]);
        for workload in SMALL_WORKLOADS {
            let found = short_run(&postgres.server, &format!("{workload} --init --regions all"));
            assert_eq!(names(&found), [postgres.server.sql_address().to_string()]);
            assert_complete(&regions(&found)[0], 12);
        }
        assert_operations_commit(&postgres.server, "locking");
        let quorate = Server::start(Options::default());
        let mixed = bench(&quorate, &["kv", "--url", &url(&postgres.server)]);
        assert!(String::from_utf8_lossy(&mixed.stderr).contains("different clusters"));
        let refused = bench(&postgres.server, &words("kv --concurrency both"));
        assert!(String::from_utf8_lossy(&refused.stderr).contains("has no optimistic mode"));
    }
}
