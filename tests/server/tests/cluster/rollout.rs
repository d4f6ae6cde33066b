//! `quorate rollout` on real clusters. By default only the first cluster has three nodes; with
//! `TESTS_ROLLOUT_NODES=3`, all do.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::server::program;
use tests::upgrades::{
    Detached, LATEST_FORMAT, LATEST_VERSION, ReconnectingLoad, broken_binary, new_binary,
    old_binary, process_of, runs, script,
};
use tests::{Options, Server, bank, forming};

const GATES: &str = "[gates]\nsettle = '200ms'\ndrain = '5s'\ninterval = '100ms'\n";

struct Cluster {
    /// Declared before `nodes`, so that the processes are killed before their data directories are
    /// removed.
    detached: Vec<Detached>,
    nodes: Vec<Server>,
}

impl Cluster {
    fn start(count: usize, options: &[&str]) -> Cluster {
        let base = Options { program: Some(old_binary()), ..Options::adjudicators(1) };
        Cluster::of(forming::nodes(count, &base.with(options)))
    }

    fn of(nodes: Vec<Server>) -> Cluster {
        Cluster {
            detached: nodes.iter().map(|node| Detached(node.data_directory())).collect(),
            nodes,
        }
    }

    /// The nodes' data directories, as a value that prints as a TOML array.
    fn directories(&self) -> Value {
        json!(self.nodes.iter().map(Server::data_directory).collect::<Vec<_>>())
    }

    fn processes(&self) -> Vec<Option<i32>> {
        self.detached.iter().map(|node| process_of(&node.0)).collect()
    }

    fn assert_serves(&self, binary: &Path) {
        for node in &self.nodes {
            assert!(runs(&node.data_directory(), binary), "{}\n{}", binary.display(), node.log());
            assert_eq!(forming::status(node)["state"], "ready");
        }
    }
}

struct Policy(PathBuf);

impl Policy {
    fn write(folder: &TempDir, text: &str) -> Policy {
        let path = folder.path().join("policy.toml");
        std::fs::write(&path, text).expect("writable");
        Policy(path)
    }

    fn command(&self, binary: &Path) -> Command {
        let mut command = Command::new(program());
        command.arg("rollout").arg(&self.0).arg("--json").arg("--binary").arg(binary);
        command
    }

    /// Runs the rollout, asserts that it exits with `code`, and returns its JSON report.
    fn run(&self, binary: &Path, options: &[&str], code: i32) -> Value {
        let output = self.command(binary).args(options).output().expect("runs");
        assert_eq!(output.status.code(), Some(code), "{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).expect("one JSON object")
    }

    fn assert_fails(&self, binary: &Path, code: i32, cause: &str) -> Value {
        let report = self.run(binary, &[], code);
        assert!(report["message"].as_str().is_some_and(|text| text.contains(cause)), "{report}");
        report
    }

    /// Runs the rollout, and kills it once a line of its stderr contains `progress`.
    fn kill_at(&self, binary: &Path, progress: &str) {
        let mut child = self.command(binary).stderr(Stdio::piped()).spawn().expect("starts");
        let lines =
            BufReader::new(child.stderr.take().expect("piped")).lines().map_while(Result::ok);
        let mut seen = Vec::new();
        let found =
            lines.inspect(|line| seen.push(line.clone())).any(|line| line.contains(progress));
        child.kill().and_then(|()| child.wait()).expect("our child");
        assert!(found, "{seen:#?}");
    }
}

fn states(report: &Value) -> Vec<&str> {
    let clusters = report["clusters"].as_array().expect("a list").iter();
    clusters.filter_map(|cluster| cluster["state"].as_str()).collect()
}

/// Rollout policy entries that imitate nodes on other hosts. A script stands in for the service
/// manager, and starts each node through a symbolic link to its binary.
fn managed_nodes(cluster: &Cluster, folder: &Path) -> String {
    let entry = |(at, node): (usize, &Server)| {
        let link = folder.join(format!("link-{at}"));
        std::os::unix::fs::symlink(old_binary(), &link).expect("writable");
        let (sql, http, peer) = (node.sql_address(), node.http_address(), node.node_address());
        let start = format!(
            "'{}' start --insecure --data-dir \"$1\" --sql-addr {sql} --http-addr {http} --node-addr {peer}",
            link.display()
        );
        // The script restarts the node. It retries as long as the node exits with code 5, which
        // means that the old process still holds the ports.
        let text = format!(
            "kill $(cat \"$1/lock\"); flock \"$1/lock\" true\n\
             (while {start}; [ $? = 5 ]; do sleep 0.1; done) >> \"$1/../log\" 2>&1 &"
        );
        let restart = json!([script(folder.join(format!("restart-{at}")), &text), "{data_dir}"]);
        let (data_dir, agent) = (json!(node.data_directory()), json!(["env", program()]));
        format!(
            "{{ data_dir = {data_dir}, agent = {agent}, restart = {restart}, link = {} }}",
            json!(link)
        )
    };
    format!("[{}]", cluster.nodes.iter().enumerate().map(entry).collect::<Vec<_>>().join(", "))
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_upgrades_three_cluster_groups_under_load_and_rolls_back_a_broken_binary() {
    let folder = TempDir::new().expect("a directory");
    let count =
        std::env::var("TESTS_ROLLOUT_NODES").map_or(1, |text| text.parse().expect("a number"));
    let dev = Cluster::start(3, &[]);
    let qa = Cluster::start(count, &[]);
    let production = Cluster::start(count, &["--tags", "production", "--qp-isolation", "process"]);
    let clusters = [&dev, &qa, &production];
    let mut loads = Vec::new();
    for cluster in clusters {
        bank::create(&cluster.nodes[0]).await.expect("tables");
        loads
            .push(ReconnectingLoad::start(cluster.nodes.iter().map(Server::sql_address).collect()));
    }
    let rings = format!(
        "[[ring]]\ntag = 'dev'\nbake = '500ms'\n[[ring]]\ntag = 'qa'\n[[ring]]\ntag = 'production'\n\
         [[cluster]]\nname = 'shop'\nnodes = {}\n\
         [[cluster]]\nname = 'staging'\ntag = 'qa'\nnodes = {}\n\
         [[cluster]]\nname = 'test'\ntag = 'dev'\nnodes = {}\n",
        production.directories(),
        managed_nodes(&qa, folder.path()),
        dev.directories()
    );
    let (new, later) = (new_binary(folder.path()), [qa.processes(), production.processes()]);
    let policy = Policy::write(&folder, &format!("{GATES}{rings}"));
    assert!(policy.run(&new, &["--dry-run"], 0)["plan"][0].to_string().contains("test: "));

    // With this binary, the second node exits during startup. The first node has been upgraded by
    // then, so it must be rolled back as well.
    let second = dev.nodes[1].data_directory();
    let die = format!("[ \"$3\" != '{}' ] || {{ echo out of luck; exit 1; }}", second.display());
    let dies = broken_binary(folder.path().join("dies"), &die);
    let report = policy.assert_fails(&dies, 1, "node 2 exited: out of luck");
    assert_eq!(states(&report), ["rolled_back", "pending", "pending"]);
    dev.assert_serves(&old_binary());

    let full = broken_binary(folder.path().join("full"), "set -- \"$@\" --disk-reserve 9000TiB");
    let impatient = Policy::write(&folder, &format!("{GATES}timeout = '10s'\n{rings}"));
    assert_eq!(states(&impatient.assert_fails(&full, 1, "node 1"))[0], "rolled_back");
    dev.assert_serves(&old_binary());
    assert_eq!([qa.processes(), production.processes()], later);

    let policy = Policy::write(&folder, &format!("{GATES}{rings}"));
    policy.kill_at(&new, "test: restarting node 2");
    policy.assert_fails(&dies, 1, "cluster test is partly upgraded");
    assert_eq!(states(&policy.run(&new, &[], 0)), ["done"; 3]);
    let processes = clusters.map(Cluster::processes);
    assert_eq!(policy.run(&new, &[], 0)["outcome"], "done");
    assert_eq!(clusters.map(Cluster::processes), processes, "a repeated rollout restarts nothing");
    for (cluster, load) in clusters.into_iter().zip(loads) {
        cluster.assert_serves(&new);
        let tally = load.end().await;
        // Clients may have seen 53100 (disk full) or 08007 (commit outcome unknown). The binary
        // `full` above made a node treat its disk as full, and that node may have led a journal
        // before it was drained.
        let is_excused =
            |error: &&String| ["53100", "08007"].iter().any(|code| error.starts_with(code));
        assert_eq!(tally.unexpected_errors.iter().find(|error| !is_excused(error)), None);
        assert_eq!(bank::violations(&cluster.nodes[0], &tally.acknowledged).await, [""; 0]);
        assert!(!cluster.nodes[0].data_directory().join("rollout/launch.json").exists());
    }
}

#[test]
fn rollout_raises_the_cluster_version_only_if_its_policy_sets_finalize() {
    let folder = TempDir::new().expect("a directory");
    let mut node = Server::start(Options { adjudicators: Some(1), ..Options::secure() });
    node.kill();
    let path = node.data_directory().join("quorate.json");
    let read =
        || serde_json::from_slice::<Value>(&std::fs::read(&path).expect("there")).expect("JSON");
    let mut marker = read();
    (marker["format"], marker["cluster_version"]) =
        ((LATEST_FORMAT - 1).into(), (LATEST_VERSION - 1).into());
    std::fs::write(&path, marker.to_string()).expect("writable");
    node.restart();
    let cluster = Cluster::of(vec![node]);
    let (verdict, new) = (folder.path().join("fail"), new_binary(folder.path()));
    let query = "\"$0\" sql --data-dir \"$1\" -c 'SELECT 1' && test ! -e \"$2\"";
    let check = json!(["sh", "-c", query, program(), "{data_dir}", verdict]);
    let text = |bake: &str, grace: &str| {
        format!(
            "{GATES}grace = '{grace}'\ncheck = {check}\n[[ring]]\ntag = 'dev'\nbake = '{bake}'\n\
             [[cluster]]\nname = 'one'\ntag = 'dev'\nnodes = {}\n",
            cluster.directories()
        )
    };
    Policy::write(&folder, &text("1d", "1min")).kill_at(&new, "baking until");
    cluster.assert_serves(&new);
    std::fs::write(&verdict, "").expect("writable");
    Policy::write(&folder, &text("1d", "0s")).assert_fails(&new, 1, "the check failed");
    cluster.assert_serves(program());

    std::fs::remove_file(&verdict).expect("there");
    let report = Policy::write(&folder, &text("0s", "1min")).run(&new, &[], 0);
    assert_eq!(
        (&report["clusters"][0]["held"], &read()["hold_version"]),
        (&json!(true), &json!(true))
    );
    assert_eq!(read()["format"], LATEST_FORMAT - 1);
    Policy::write(&folder, &format!("finalize = true\n{}", text("0s", "1min"))).run(&new, &[], 0);
    assert_eq!(read()["cluster_version"], LATEST_VERSION);
}

#[test]
fn rollout_refuses_a_bad_policy_cluster_or_binary_before_any_change() {
    let folder = TempDir::new().expect("a directory");
    let start = |options| Server::start(Options::adjudicators(1).with(options));
    let cluster = Cluster::of(vec![start(&["--tags", "qa"]), start(&[])]);
    let [own, foreign] = [0, 1].map(|at| json!(cluster.nodes[at].data_directory()));
    let processes = cluster.processes();
    let policy = |rest: &str| {
        let rings = "\u{feff}[[ring]]\r\ntag = 'dev'\r\n[[ring]]\r\ntag = 'qa'\r\n";
        Policy::write(&folder, &format!("{rings}[[cluster]]\r\nname = 'one'\r\n{rest}"))
    };
    let other = broken_binary(folder.path().join("other"), "exit 1");
    for (rest, code, cause) in [
        (format!("nodes = [{own}]\r\nbake = 3"), 2, "line 8: unknown field `bake`"),
        (format!("nodes = [{own}, {foreign}]"), 1, "belongs to cluster"),
        (format!("nodes = [{own}, {own}]"), 1, "node 1 is listed twice"),
        (format!("nodes = [{own}]\nid = 'another'"), 1, "not another"),
        (format!("nodes = [{own}]\ntag = 'dev'"), 1, "its nodes are tagged qa"),
        (format!("nodes = [{own}]\nrestart = ['/none', '{{binary}}']"), 1, "/none does not exist"),
        ("nodes = ['nowhere']".to_owned(), 1, "is not a Quorate data directory"),
    ] {
        policy(&rest).assert_fails(&other, code, cause);
    }
    let policy = policy(&format!("nodes = [{own}]"));
    let release = json!({"Ok": {"release": {
        "version": "0.6.0", "oldest_cluster_version": 1, "latest_cluster_version": 6, "newest_format": 9
    }}});
    let older = format!("[ \"$1\" = --version ] && echo quorate 0.6.0 || echo '{release}'");
    for (binary, cause) in [
        (folder.path().join("missing"), "could not read"),
        (policy.0.clone(), "is not a usable quorate binary"),
        (script(folder.path().join("stranger"), "echo psql 16"), "--version printed \"psql 16\""),
        (script(folder.path().join("older"), &older), "versions 1 to 6, but the cluster is at"),
        (script(folder.path().join("mute"), "echo quorate 0.7.0"), "does not describe itself"),
    ] {
        assert_eq!(policy.assert_fails(&binary, 1, cause)["outcome"], "refused");
    }
    assert_eq!(policy.run(&other, &["--dry-run"], 0)["outcome"], "dry_run");
    assert_eq!(cluster.processes(), processes);
    assert!(!policy.0.with_added_extension("state").exists());
}
