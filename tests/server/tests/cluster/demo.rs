//! `quorate demo`: its cluster, its fault commands, its shell and its cleanup.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use tests::server::program;

/// The timeout for one line of output. It is long enough for a failover.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);

pub struct Demo {
    process: Child,
    input: ChildStdin,
    lines: Receiver<String>,
}

impl Demo {
    pub fn start(arguments: &[&str]) -> Demo {
        let mut command = Command::new(program());
        command.arg("demo").args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("the program starts");
        let input = process.stdin.take().expect("piped");
        let output: ChildStdout = process.stdout.take().expect("piped");
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Demo { process, input, lines }
    }

    /// Reads output up to and including the first line that contains `wanted`.
    pub fn until(&self, wanted: &str) -> Vec<String> {
        let mut read = Vec::new();
        loop {
            match self.lines.recv_timeout(ANSWER_LIMIT) {
                Ok(line) => {
                    let is_last = line.contains(wanted);
                    read.push(line);
                    if is_last {
                        return read;
                    }
                }
                Err(error) => panic!("no \"{wanted}\" ({error}) in {read:#?}"),
            }
        }
    }

    pub fn quit(mut self) {
        self.send_line("\\q");
        assert!(self.process.wait().expect("it ends").success());
    }

    fn send_line(&mut self, line: &str) {
        writeln!(self.input, "{line}").expect("the demo reads");
    }

    /// Sends a line of input, and reads output until a line contains `wanted`.
    fn ask(&mut self, line: &str, wanted: &str) -> Vec<String> {
        self.send_line(line);
        self.until(wanted)
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // The kill and the wait fail only if the demo has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The line of node 1 in the table of nodes.
fn first_node_line(lines: &[String]) -> &str {
    lines.iter().map(String::as_str).find(|line| line.contains("   1  eu-west")).unwrap_or("")
}

fn sql(url: &str, statement: &str) -> Output {
    let mut command = Command::new(program());
    command.args(["sql", url, "--format", "csv", "--quiet", "-c", statement]);
    command.output().expect("the program starts")
}

/// The quoted connection URL from each region's line of the demo's output.
pub fn urls(lines: &[String]) -> Vec<String> {
    let url = |line: &String| line.split('\'').nth(1).map(str::to_owned);
    lines.iter().filter(|line| line.contains("psql 'postgresql://")).filter_map(url).collect()
}

/// The process ids in the output of `\demo ls`.
fn processes(lines: &[String]) -> Vec<String> {
    let nodes = lines.iter().filter(|line| line.contains(" ms") || line.contains("cut"));
    nodes.filter_map(|line| line.split_whitespace().nth(2).map(str::to_owned)).collect()
}

#[test]
fn demo_survives_a_kill_and_a_partition_and_cleans_up() {
    let mut demo = Demo::start(&["--latency", "4ms"]);
    let begun = demo.until("logs and data in");
    assert!(begun[0].starts_with("3 nodes ready in "), "{begun:#?}");
    let folder = begun.last().and_then(|line| line.split_whitespace().nth(4));
    let folder = folder.map(|path| path.trim_end_matches(';').to_owned()).expect("a folder");
    assert!(std::path::Path::new(&folder).is_dir(), "{folder}");
    let urls = urls(&begun);
    assert_eq!(urls.len(), 3);
    demo.ask("select 'rows: ' || count(*) as n from accounts;", "rows: 999");
    // Each region takes reads and writes, over TLS.
    for (number, url) in urls.iter().enumerate() {
        let write =
            format!("insert into transfers (source, target, amount) values ({}, 9, 1)", number + 1);
        let answer = sql(url, &write);
        assert!(answer.status.success(), "{}", String::from_utf8_lossy(&answer.stderr));
    }
    let counted = |url: &str| {
        let answer = sql(url, "select count(*) from transfers");
        String::from_utf8_lossy(&answer.stdout).lines().last().unwrap_or_default().to_owned()
    };
    assert_eq!(counted(&urls[2]), "3");
    let list = demo.ask("\\demo ls", "ap-south");
    let before = processes(&list);
    assert_eq!(before.len(), 3, "{list:#?}");
    assert!(first_node_line(&list).contains("2: 4 ms"), "{list:#?}");
    // The cluster commits without node 3, which catches up after its restart.
    demo.ask("\\demo kill 3", "node 3 killed");
    assert!(!sql(&urls[2], "select 1").status.success());
    demo.ask(
        "insert into transfers (source, target, amount) values (4, 9, 1) returning 'written' as w;",
        "written",
    );
    demo.ask("\\demo restart 3", "node 3 is starting");
    let is_back = tests::wait::poll(ANSWER_LIMIT, || (counted(&urls[2]) == "4").then_some(()));
    assert!(is_back.is_some(), "node 3 does not serve");
    // Cut off node 3's region. The other two regions still commit, and node 3 catches up once the
    // links are restored.
    demo.ask("\\demo partition ap-south eu-west", "partitioned");
    demo.ask("\\demo partition 3 2", "partitioned");
    let cut = demo.ask("\\demo ls", "ap-south");
    assert!(first_node_line(&cut).contains("2: 4 ms, 3: cut"), "{cut:#?}");
    demo.ask(
        "insert into transfers (source, target, amount) values (5, 9, 1) returning 'alone' as w;",
        "alone",
    );
    demo.ask("\\demo heal", "links restored");
    let is_back = tests::wait::poll(ANSWER_LIMIT, || (counted(&urls[2]) == "5").then_some(()));
    assert!(is_back.is_some(), "node 3 does not catch up");
    demo.ask("\\demo latency eu-west us-east 10ms", "10 ms between");
    let after = demo.ask("\\demo ls", "ap-south");
    assert!(first_node_line(&after).contains("2: 10 ms, 3: 4 ms"), "{after:#?}");
    demo.ask("\\demo bandwidth 1 2 5Mbit", "5 Mbit/s between");
    demo.ask("\\demo jitter 1 2 3ms", "3ms of jitter");
    demo.ask("\\demo drop 1 2", "dropped the connections");
    let after = demo.ask("\\demo ls", "ap-south");
    assert!(
        first_node_line(&after).contains("2: 10 ms with 3 ms jitter at 5 Mbit/s"),
        "{after:#?}"
    );
    let now = processes(&after);
    demo.send_line("\\q");
    let code = demo.process.wait().expect("it ends");
    assert!(code.success(), "{code}");
    for process in now {
        let gone = !std::path::Path::new(&format!("/proc/{process}")).exists();
        assert!(gone, "process {process} is left");
    }
    assert!(!std::path::Path::new(&folder).exists(), "{folder} is left");
}

#[test]
fn demo_nodes_exit_when_the_demo_is_killed() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("demo");
    let arguments = ["--regions", "1", "--empty", "--data-dir", data.to_str().expect("a name")];
    let mut demo = Demo::start(&arguments);
    demo.until("logs and data in");
    let list = demo.ask("\\demo ls", "eu-west");
    let row = first_node_line(&list);
    let process = row.split_whitespace().nth(2).expect("a process").to_owned();
    demo.process.kill().expect("it runs");
    let ended = tests::wait::poll(ANSWER_LIMIT, || {
        (!std::path::Path::new(&format!("/proc/{process}")).exists()).then_some(())
    });
    assert!(ended.is_some(), "node {process} runs on without its demo");
    assert!(data.join("node-1").is_dir(), "an explicit --data-dir is kept");
}

#[test]
fn demo_runs_commands_and_reports_usage_errors() {
    let demo = |arguments: &[&str]| {
        let mut command = Command::new(program());
        command.arg("demo").args(arguments).stdin(Stdio::null());
        command.output().expect("the program starts")
    };
    let one =
        demo(&["--regions", "1", "--empty", "-e", "select 6 * 7 as answer", "-e", "\\demo kill 5"]);
    let (printed, failed) =
        (String::from_utf8_lossy(&one.stdout), String::from_utf8_lossy(&one.stderr));
    assert!(
        printed.contains("1 nodes ready in") || printed.contains("1 node ready in"),
        "{printed}"
    );
    assert!(printed.contains("42"), "{printed}");
    assert!(failed.contains("there is no node 5"), "{failed}");
    assert_eq!(one.status.code(), Some(1));
    let two = demo(&["--regions", "2"]);
    assert_eq!(two.status.code(), Some(2));
    let printed = String::from_utf8_lossy(&two.stderr).into_owned();
    assert!(printed.contains("cannot run 2 nodes"), "{printed}");
    let there = demo(&["--data-dir", "/tmp"]);
    assert_eq!(there.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&there.stderr).contains("already exists"));
}

/// The first node chooses its heartbeat interval while it is still alone and cannot measure any
/// latency. In this test, that interval is shorter than the latency to the nodes that join later.
#[test]
fn idle_demo_cluster_can_commit_despite_high_network_latency() {
    let mut command = Command::new(program());
    command.args(["demo", "--empty", "--latency", "140ms", "-e", "select pg_sleep(1)"]);
    command.args(["-e", "create table t (id int primary key)"]).stdin(Stdio::null());
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Runs `quorate demo` with each of `lines` as a command, and returns its exit code and all its
/// output.
fn script(regions: &str, lines: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(program());
    command.args(["demo", "--empty", "--latency", "2ms", "--regions", regions]);
    command.args(lines.iter().flat_map(|line| ["-e", line])).stdin(Stdio::null());
    let output = command.output().expect("the program starts");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}

#[test]
fn demo_shell_reconnects_after_its_node_is_killed() {
    let place = "select 'place ' || node_id from sys.nodes where state = 'ready'";
    let (code, printed) = script("3", &["\\demo kill 1", place]);
    assert!(printed.contains("place 2") || printed.contains("place 3"), "{printed}");
    assert_eq!(code, Some(0), "{printed}");
}

#[test]
fn demo_shell_does_not_continue_a_transaction_after_reconnecting() {
    let (code, printed) = script("1", &["begin", "\\demo restart 1", "select 'out' || 'side'"]);
    assert!(
        printed.contains("The open transaction ended") && !printed.contains("outside"),
        "{printed}"
    );
    assert_eq!(code, Some(1), "{printed}");
}

#[test]
fn demo_shell_follows_switchover_and_failover() {
    let mut demo =
        Demo::start(&["--regions", "1", "--standbys", "1", "--latency", "4ms", "--empty"]);
    let urls = urls(&demo.until("logs and data in"));
    demo.ask("create table t as select 'first' as n;", "SELECT 1");
    demo.ask("\\demo switchover", "node 2 (standby-1) now accepts writes");
    demo.ask("insert into t select n || ', second' from t returning n;", "first, second");
    let refused = sql(&urls[0], "delete from t");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("read-only"), "{refused:?}");
    let has_both = || {
        String::from_utf8_lossy(&sql(&urls[0], "table t").stdout).contains("second").then_some(())
    };
    assert!(tests::wait::poll(ANSWER_LIMIT, has_both).is_some(), "the stream is not reversed");
    demo.ask("\\demo kill 2", "node 2 killed");
    demo.ask("\\demo failover", "node 1 (eu-west) now accepts writes");
    demo.ask("insert into t select count(*) || ' rows' from t returning n;", "2 rows");
    demo.quit();
}
