//! `quorate blue-green` on real clusters. `TESTS_ROLLOUT_NODES=3` gives blue and green three nodes
//! each.

use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::connect::{connect, failure, rows};
use tests::endpoint::Endpoint;
use tests::server::http_get;
use tests::upgrades::{Detached, ReconnectingLoad, broken_binary, new_binary, old_binary, runs};
use tests::wait::poll;
use tests::{Options, Server, bank, command, forming};

const LIMIT: std::time::Duration = std::time::Duration::from_mins(2);

struct Deployment {
    green: Vec<Detached>,
    blue: Vec<Server>,
    folder: TempDir,
}

impl Deployment {
    fn start(count: usize, options: Options) -> Deployment {
        let folder = TempDir::new().expect("a directory");
        let name =
            |number| if number == 1 { "green".to_owned() } else { format!("green-{number}") };
        let green = (1..=count).map(|number| Detached(folder.path().join(name(number)))).collect();
        let options = Options { program: Some(old_binary()), adjudicators: Some(1), ..options };
        Deployment { green, blue: forming::nodes(count, &options), folder }
    }

    /// Runs `quorate blue-green` with `arguments`, and returns its exit code and JSON report.
    fn run(&self, arguments: &[&str]) -> (Option<i32>, Value) {
        let green = ["--json", "--green-dir", text(&self.green[0].0)];
        let finished = command::run(
            &self.blue[0].data_directory(),
            &[&["blue-green"], arguments, &green].concat(),
        );
        let report =
            serde_json::from_str(&finished.stdout).unwrap_or_else(|_| panic!("{finished:?}"));
        (finished.code, report)
    }

    fn expect(&self, arguments: &[&str], code: i32, message: &str) -> Value {
        let (found, report) = self.run(arguments);
        assert!(
            found == Some(code) && report["message"].to_string().contains(message),
            "{report:#}"
        );
        report
    }

    /// Runs the command, and retries while one of its guardrail checks refuses to proceed. The
    /// checks for lag and health can refuse temporarily on a busy machine.
    fn past_guardrails(&self, arguments: &[&str]) -> (Option<i32>, Value) {
        let passed = poll(LIMIT, || {
            Some(self.run(arguments)).filter(|(_, report)| report["outcome"] != "refused")
        });
        passed.unwrap_or_else(|| self.run(arguments))
    }

    fn switch(&self, verb: &str) -> Value {
        let (_, report) = self.past_guardrails(&[verb]);
        assert_eq!(report["outcome"], "done", "{report:#}");
        report
    }

    fn on_green(&self, sql: &str) -> command::Finished {
        command::run(&self.green[0].0, &["sql", "--quiet", "--format", "csv", "-c", sql])
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// Runs `sql` through the endpoint's writer address, without retrying. It panics if the endpoint
/// still routes to the former primary.
async fn write_through(endpoint: &Endpoint, sql: &str) {
    let url = format!("postgresql://admin@{}/postgres", endpoint.writer());
    let (client, connection) =
        tokio_postgres::connect(&url, tokio_postgres::NoTls).await.expect("a writer");
    tokio::spawn(connection);
    client.batch_execute(sql).await.expect(sql);
}

#[tokio::test(flavor = "multi_thread")]
async fn blue_green_rollback_under_load_keeps_writes_made_on_green() {
    let count =
        std::env::var("TESTS_ROLLOUT_NODES").map_or(1, |text| text.parse().expect("a number"));
    let deployment =
        Deployment::start(count, Options::default().with(&["--qp-isolation", "process"]));
    let blue = &deployment.blue[0];
    bank::create(blue).await.expect("tables");
    let endpoint = Endpoint::start(blue);
    let load = ReconnectingLoad::start(vec![endpoint.writer()]);
    load.progress().await;

    let new = new_binary(deployment.folder.path());
    let create = ["create", "--binary", text(&new)];
    deployment.expect(&[&create[..], &["--dry-run"]].concat(), 0, "nothing was started");
    assert!(!deployment.path("green").exists() && !deployment.path("green.json").exists());
    let broken = broken_binary(deployment.path("broken"), "echo out of luck; exit 1");
    deployment.expect(&["create", "--binary", text(&broken)], 1, "exited: out of luck");
    assert_eq!(deployment.expect(&create, 0, "has caught up")["active"], "blue");
    assert_eq!(deployment.expect(&create, 0, "has caught up")["outcome"], "unchanged");
    assert!(deployment.green.iter().all(|node| runs(&node.0, &new)));
    assert!(deployment.on_green("create table early ()").stderr.contains("read-only"));

    let open = connect(blue).await;
    open.batch_execute("begin; select pg_sleep(0.3)").await.expect("a transaction");
    deployment.expect(&["switch", "--max-transaction-age", "200ms"], 1, "a transaction on blue");
    drop(open);
    deployment.expect(&["switch", "--max-lag", "0s"], 1, "--max-lag");
    deployment.expect(&["rollback"], 0, "blue is already the primary");

    assert_eq!(deployment.switch("switch")["active"], "green");
    write_through(&endpoint, "create table after_switch ()").await;
    deployment.expect(&["switch"], 0, "green is already the primary");
    assert_eq!(failure(&connect(blue).await, "create table late ()").await, "25006");
    let written = deployment.on_green("create table on_green as select 42 as answer");
    assert_eq!(written.code, Some(0), "{written:?}");
    load.progress().await;

    assert_eq!(deployment.switch("rollback")["active"], "blue");
    write_through(&endpoint, "drop table after_switch").await;
    let (_, listed) = http_get(blue.http_address(), "/api/v1/endpoints").expect("blue answers");
    // The old binary may be an earlier build without `/api/v1/endpoints`.
    assert!(old_binary() != tests::server::program() || listed.contains("epoch"), "{listed}");
    let tally = load.end().await;
    assert_eq!(tally.unexpected_errors.iter().find(|error| !error.starts_with("25006")), None);
    assert_eq!(rows(&connect(blue).await, "table on_green").await, ["42"]);
    assert_eq!(bank::violations(blue, &tally.acknowledged).await, [""; 0]);
}

/// The deployment uses TLS.
#[tokio::test(flavor = "multi_thread")]
async fn failed_blue_green_switch_leaves_blue_as_the_primary() {
    let deployment = Deployment::start(1, Options::secure());
    let (blue, program) = (&deployment.blue[0], tests::server::program());
    let client = connect(blue).await;
    client.batch_execute("create table t as select 1 as n").await.expect("a table");
    let create = ["create", "--binary", text(program)];
    deployment.expect(&create, 0, "has caught up");
    assert!(deployment.on_green("select n + 1 from t").stdout.contains('2'));

    let (code, report) = deployment.past_guardrails(&["switch", "--timeout", "0s"]);
    assert_eq!(code, Some(4), "{report:#}");
    blue.signal(Signal::STOP);
    deployment.expect(&["switch"], 1, "blue is unhealthy");
    blue.signal(Signal::CONT);
    deployment.green[0].kill();
    deployment.expect(&["status"], 0, "green is unhealthy");
    client.batch_execute("insert into t values (2)").await.expect("blue is still the primary");

    let unrelated = Server::start(Options::adjudicators(1));
    let arguments = ["blue-green", "switch", "--green-dir", text(&deployment.green[0].0)];
    deployment.expect(&create, 0, "has caught up");
    let refused = command::run(&unrelated.data_directory(), &arguments);
    assert!(
        refused.code == Some(1) && refused.stderr.contains("does not replicate"),
        "{refused:?}"
    );
    let refused = command::run(
        &unrelated.data_directory(),
        &[&["blue-green"], &create[..], &arguments[2..]].concat(),
    );
    assert!(refused.code == Some(1) && refused.stderr.contains("is not empty"), "{refused:?}");

    deployment.switch("switch");
    assert!(
        deployment
            .on_green("insert into t select sum(n) * 11 from t returning n")
            .stdout
            .contains("33")
    );
}

#[test]
fn blue_green_switch_is_refused_if_node_options_differ() {
    let folder = TempDir::new().expect("a directory");
    let (of_blue, of_green) = (folder.path().join("blue.toml"), folder.path().join("green.toml"));
    std::fs::write(&of_blue, "concurrency = \"locking\"\ncache = \"32MiB\"").expect("writable");
    std::fs::write(&of_green, "cache = \"48MiB\"").expect("writable");
    let flags = ["--config", text(&of_blue), "--slow-query", "7s", "--max-connections", "200"];
    let environment = vec![("QUORATE_MAX_TRANSACTION_AGE".into(), "2h".into())];
    let deployment =
        Deployment::start(1, Options { environment, ..Options::default() }.with(&flags));
    let mut create = vec!["blue-green", "create", "--binary", text(tests::server::program())];
    create.extend(["--green-dir", text(&deployment.green[0].0)]);
    let created = std::process::Command::new(tests::server::program())
        .args(create)
        .args(["--", "--max-connections=100", "--config", text(&of_green)])
        .env_clear()
        .env("QUORATE_DATA_DIR", deployment.blue[0].data_directory())
        .output()
        .expect("the program can be started");
    let printed = String::from_utf8_lossy(&created.stderr);
    assert!(created.status.success(), "{printed}");
    assert!(
        printed.contains("--max-transaction-age 2h") && !printed.contains("--cache"),
        "{printed}"
    );

    let difference = "--max-connections is 200 on blue and 100 on green";
    let refused = poll(LIMIT, || {
        let (code, report) = deployment.run(&["switch"]);
        assert_eq!(code, Some(1), "{report:#}");
        report["guardrails"].to_string().contains(difference).then_some(())
    });
    assert!(refused.is_some());
    let (_, report) = deployment.past_guardrails(&["switch", "--allow-different=max-connections"]);
    assert_eq!(report["active"], "green", "{report:#}");
    let shown = deployment.on_green(
        "select concat_ws('/', current_setting('transaction_isolation'), \
         current_setting('log_min_duration_statement'), current_setting('max_connections'))",
    );
    assert!(shown.stdout.contains("read committed/7s/100"), "{shown:?}");
    assert_eq!(deployment.switch("rollback")["active"], "blue");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_changes_the_number_of_adjudicators_and_keeps_rows_and_settings() {
    let deployment = Deployment::start(1, Options::default());
    let blue = &deployment.blue[0];
    connect(blue).await.batch_execute("create table t as select 7 as n").await.expect("a table");
    let set = command::run(&blue.data_directory(), &["cluster", "set", "--copies", "4"]);
    assert_eq!(set.code, Some(0), "{set:?}");
    deployment.expect(&["adjudicators", "1"], 0, "already has 1 adjudicators");
    deployment.expect(&["adjudicators", "2", "--dry-run"], 0, "nothing was started");

    let (_, report) = deployment.past_guardrails(&["adjudicators", "2"]);
    assert!(report["outcome"] == "done" && report["active"] == "green", "{report:#}");
    let status = command::run(&deployment.green[0].0, &["status", "--json"]).stdout;
    let status: Value = serde_json::from_str(&status).expect("a status");
    assert!(status["adjudicators"] == 2 && status["copies"] == 4, "{status:#}");
    assert!(deployment.on_green("update t set n = n * 11 returning n").stdout.contains("77"));
    deployment.expect(&["adjudicators", "2"], 0, "green is already the primary");
    deployment.expect(&["adjudicators", "3"], 1, "has 2 adjudicators");
}
