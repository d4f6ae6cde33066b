//! `quorate consistency`: it passes what is right, fails what is wrong, and leaves nothing behind.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tests::connect::{connect, rows};
use tests::server::program;
use tests::wait::poll_async;
use tests::{Options, Server};

use crate::demo::{Demo, urls};

const VALID: i32 = 0;
const INVALID: i32 = 10;
const INCONCLUSIVE: i32 = 11;
const LIMIT: Duration = Duration::from_mins(2);
const APPLICATIONS: &str = "--workloads booking,queue,stream,listen,index-skew";
const SCHEMAS: &str = "select nspname from pg_namespace where nspname like 'quorate_consistency%'";

/// Runs the program in an empty directory outside the checkout, without our environment.
struct User(TempDir);

impl User {
    fn new() -> User {
        User(TempDir::new().expect("a temporary directory"))
    }

    fn spawn(&self, words: &str) -> Running {
        let mut command = Command::new(std::path::absolute(program()).expect("a path"));
        command.args(words.split_whitespace()).arg("--json").current_dir(self.0.path());
        command.env_clear().env("TMPDIR", self.0.path()).stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        Running(Some(command.spawn().expect("the program starts")))
    }

    #[track_caller]
    fn check(&self, words: &str, code: i32) -> Value {
        finish(self.spawn(&format!("consistency {words}")), code)
    }

    /// Runs a fixed number of transactions, whatever the speed of the machine.
    #[track_caller]
    fn counted(&self, transactions: u32, words: &str, code: i32) -> Value {
        let length = format!("--transactions {transactions} --duration 4m --min-commits 10");
        self.check(&format!("{length} --seed {} {words}", tests::seed()), code)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).expect("the file was written")
    }
}

/// Kills the program if a test fails, because another test could get the port that it dials.
struct Running(Option<Child>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            // These fail only if the program has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Asserts the exit code. Returns the JSON result, or standard error if there is none.
#[track_caller]
fn finish(mut running: Running, code: i32) -> Value {
    let child = running.0.take().expect("a process");
    let output = child.wait_with_output().expect("the program ends");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|one| String::from_utf8_lossy(one));
    assert_eq!(output.status.code(), Some(code), "{stdout}{stderr}");
    serde_json::from_str(&stdout).unwrap_or_else(|_| stderr.into())
}

fn url(server: &Server) -> String {
    format!("--url postgresql://{}", server.sql_address())
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// The first word of each element's name.
fn names(value: &Value) -> Vec<&str> {
    list(value).iter().filter_map(|one| one["name"].as_str()?.split(' ').next()).collect()
}

#[track_caller]
fn assert_anomaly(result: &Value, name: &str) {
    let has_it = |workload: &Value| names(&workload["anomalies"]).contains(&name);
    assert!(list(&result["workloads"]).iter().any(has_it), "no {name} in {result:#}");
}

#[tokio::test]
async fn check_of_a_secure_node_is_valid_saves_its_history_and_cleans_up() {
    let (server, user) = (Server::start(Options::secure()), User::new());
    let client = connect(&server).await;
    rows(&client, "create table ledger as select 7 as n; create user guest password 'pw'").await;
    let node = format!("--data-dir {}", server.data_directory().display());
    let result = user.counted(400, &format!("{node} --clients 2 --save saved"), VALID);
    assert_eq!(names(&result["workloads"]), ["list-append", "register", "bank", "set"]);
    let again = user.check("--recheck saved --min-commits 10 --elle elle --report page", VALID);
    assert_eq!(again, result);
    assert!(user.read("page").contains("satisfy the strong-snapshot model"));
    for workload in ["list-append", "register", "set"] {
        assert!(user.read(&format!("elle/{workload}.edn")).contains("[:append "));
    }
    user.check("--recheck saved --min-commits 1000", INCONCLUSIVE);
    user.counted(4, &format!("{node} --clients 2 --workloads set"), INCONCLUSIVE);
    for (words, code, message) in [
        (format!("{node} --password wrong"), 2, "password authentication failed"),
        (format!("{node} --user guest --password pw"), 1, "permission denied"),
        (format!("{node} --report missing/page"), 1, "could not write"),
        ("--recheck page".to_owned(), 2, "not a saved history"),
    ] {
        let error = user.check(&words, code).to_string();
        assert!(error.contains(message), "{error}");
    }
    rows(&client, "create publication everything for all tables").await;
    assert!(user.check(&node, 2).to_string().contains("FOR ALL TABLES"));
    assert!(rows(&client, SCHEMAS).await.is_empty());
    assert_eq!(rows(&client, "table ledger").await, ["7"]);
}

#[tokio::test]
async fn application_workloads_are_valid_on_one_node_and_are_saved_and_reported() {
    let (server, user) = (Server::start(Options::default()), User::new());
    let words = format!("{} {APPLICATIONS} --concurrency locking --save saved", url(&server));
    let result = user.counted(1_100, &words, VALID);
    assert_eq!(names(&result["workloads"]), ["booking", "queue", "stream", "listen", "index-skew"]);
    assert_eq!(user.check("--recheck saved --min-commits 10 --report page", VALID), result);
    assert!(user.read("page").contains("satisfy the rules of booking, queue"));
    assert!(rows(&connect(&server).await, SCHEMAS).await.is_empty());
}

#[tokio::test]
async fn server_that_refuses_every_write_makes_the_check_inconclusive() {
    let (server, user) = (Server::start(Options::default()), User::new());
    rows(&connect(&server).await, "create user reader in role pg_read_all_data").await;
    let urls = format!("{} --url postgresql://reader@{}", url(&server), server.sql_address());
    for workload in ["list-append", "register", "bank", "stream"] {
        let result = user.counted(100, &format!("{urls} --workloads {workload}"), INCONCLUSIVE);
        assert!(result["missing_evidence"].to_string().contains("writes committed"), "{result:#}");
    }
}

/// Waits until the set workload has a row that satisfies `condition`, and returns its table.
async fn wait_for_element(server: &Server, condition: &str) -> String {
    let client = connect(server).await;
    let found = poll_async(LIMIT, || async {
        let table = format!("{}.elements", rows(&client, SCHEMAS).await.pop()?);
        let sql = format!("select k from {table} where {condition} limit 1");
        rows(&client, &sql).await.pop().map(|_| table)
    });
    found.await.expect("the workload inserts rows")
}

#[track_caller]
fn interrupt(running: Running, code: i32) -> Value {
    let child = running.0.as_ref().expect("a process");
    kill_process(Pid::from_child(child), Signal::INT).expect("the check is running");
    finish(running, code)
}

#[tokio::test]
async fn interrupted_check_reports_deleted_rows_as_lost_and_cleans_up() {
    let (server, user) = (Server::start(Options::default()), User::new());
    let words = "--workloads set --clients 2 --rate 50 --duration 4m --model read-committed";
    let check = user.spawn(&format!("consistency {} {words}", url(&server)));
    let table = wait_for_element(&server, "k > 3").await;
    let client = connect(&server).await;
    rows(&client, &format!("delete from {table}")).await;
    assert_anomaly(&interrupt(check, INVALID), "lost-write");
    assert!(rows(&client, SCHEMAS).await.is_empty());
}

#[tokio::test]
async fn check_continues_after_a_crash_of_its_server() {
    let (mut server, user) = (Server::start(Options::default()), User::new());
    let words = "--clients 2 --rate 100 --duration 4m --min-commits 10";
    let check = user.spawn(&format!("consistency {} {words}", url(&server)));
    wait_for_element(&server, "k > 10").await;
    server.kill();
    server.restart();
    wait_for_element(&server, "k > 80").await;
    interrupt(check, VALID);
}

#[test]
fn default_isolation_shows_write_skew_when_checked_as_serializable() {
    let (server, user) = (Server::start(Options::default()), User::new());
    let words = format!("{} --workloads list-append,register", url(&server));
    let result = user.counted(2_000, &format!("{words} --model serializable --save h"), INVALID);
    assert_anomaly(&result, "G2-item");
    user.check("--recheck h --model strong-snapshot", VALID);
    user.counted(1_000, &format!("{words} --isolation serializable"), VALID);
}

#[test]
fn locking_mode_at_read_committed_satisfies_only_that_model() {
    let (server, user) = (Server::start(Options::default()), User::new());
    let words = "--concurrency locking --isolation read-committed --save h";
    user.counted(1_200, &format!("{} {words}", url(&server)), VALID);
    user.check("--recheck h --model snapshot", INVALID);
}

/// Starts `quorate demo`. Returns a `--url` for each node, with a password and verified TLS.
fn start_demo(arguments: &[&str]) -> (Demo, String) {
    let demo = Demo::start(&[&["--empty"], arguments].concat());
    let urls = urls(&demo.until("logs and data in"));
    assert!(urls.iter().all(|url| url.contains("//admin:") && url.contains("sslmode=verify-full")));
    (demo, format!("--url {}", urls.join(" --url ")))
}

#[test]
fn delayed_standby_shows_stale_reads_when_checked_as_strong() {
    let (demo, urls) = start_demo(&["--regions", "1", "--standbys", "1", "--latency", "200ms"]);
    let user = User::new();
    let result = user.counted(1_200, &format!("{urls} --rate 200 --save h"), VALID);
    assert_eq!(result["model"], "snapshot");
    let result = user.check("--recheck h --model strong-snapshot", INVALID);
    assert_anomaly(&result, "lost-append-realtime");
    demo.quit();
}

#[test]
fn check_and_bench_run_on_three_regions_with_tls_and_passwords() {
    let (demo, urls) = start_demo(&["--latency", "4ms"]);
    let user = User::new();
    let result = user.counted(600, &format!("{urls} -c 3 --save h --report check"), VALID);
    let regions = ["eu-west", "us-east", "ap-south"];
    assert_eq!(names(&result["servers"]), regions);
    let bench = format!("bench bank {urls} --init --verify -c 2 -R 30 -T 2s --report bench");
    finish(user.spawn(&bench), 0);
    let waits =
        "select sum(cross_region_waits) > 0 as waited, count(distinct region) from sys.statements";
    let mut shell = Command::new(program());
    let shown =
        shell.args(["sql", "--format=csv", "-c", waits]).args(urls.split(' ').nth(1)).output();
    assert_eq!(
        String::from_utf8_lossy(&shown.expect("the shell runs").stdout),
        "waited,count\nt,3\n"
    );
    let password = urls.split([':', '@']).nth(2).expect("a password");
    for name in ["h", "check", "bench"] {
        let text = user.read(name);
        assert!(regions.iter().all(|region| text.contains(region)), "{name}");
        assert!(!text.contains(password), "{name}");
    }
    demo.quit();
}

#[test]
fn demo_check_is_valid_under_a_kill_a_pause_and_a_cut() {
    let user = User::new();
    let result =
        user.check(&format!("--demo --seed {} -R 200 --min-commits 10", tests::seed()), VALID);
    assert_eq!(names(&result["faults"])[..3], ["kill", "pause", "cut"]);
    assert!(result["errors"]["08001"].is_object(), "no client noticed a fault: {result:#}");
    assert_eq!(fs::read_dir(user.0.path()).expect("our directory").count(), 0);
}

mod needs_setup {
    use tests::postgres::Postgres;

    use super::*;

    #[test]
    fn postgres_at_read_committed_violates_snapshot_isolation() {
        let (postgres, user) = (Postgres::start(&[]), User::new());
        let words = format!("{} --isolation read-committed --save h", url(&postgres.server));
        let result = user.counted(2_000, &format!("{words} --model snapshot"), INVALID);
        assert_anomaly(&result, "G-single");
        user.check("--recheck h --model read-committed", VALID);
    }

    #[test]
    fn postgres_keeps_the_rules_of_the_application_workloads() {
        let (postgres, user) = (Postgres::start(&[]), User::new());
        user.counted(2_500, &format!("{} {APPLICATIONS}", url(&postgres.server)), VALID);
    }

    #[test]
    fn postgres_at_serializable_is_valid() {
        let (postgres, user) = (Postgres::start(&[]), User::new());
        let words = format!("{} --isolation serializable", url(&postgres.server));
        assert_eq!(user.counted(2_000, &words, VALID)["model"], "strict-serializable");
    }
}
