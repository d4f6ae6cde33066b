//! Writes golden data with the release that `QUORATE_BIN` names, and records its query results. See
//! `golden/README.md`.

use std::time::Duration;

use tests::connect::{connect, rows};
use tests::golden::{self, ARCHIVE, ARCHIVE_KEY, Deployment, ROTATED_KEYS, Sessions};
use tests::wait::poll_async;
use tests::{Server, forming, global};

const USAGE: &str = "usage: golden_directory RELEASE \
    node|cluster|divided|roles|standby|feed|backup|encrypted|patches|answers";
/// Node options that the SQL scripts in `golden/` depend on.
const LIMITS: [&str; 4] = ["--version-retention", "20s", "--transaction-memory", "4MiB"];
const HOMES: [&str; 2] = ["--home-regions", "east,west"];
const OBJECTS: [&str; 11] = [
    "homes",
    "objects",
    "objects-5",
    "objects-6",
    "objects-7",
    "options",
    "expressions",
    "bulk",
    "spread",
    "indexes-7",
    "objects-8",
];
const CRASH: [&str; 2] = ["open-work", "large-commits"];
/// A pause that is long enough for a node to make storage durable and to archive its commits.
const SETTLE: Duration = Duration::from_secs(3);

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [release, kind] = &arguments[..] else { panic!("{USAGE}") };
    let (archive, deployment) = (format!("{release}-{kind}"), Deployment::empty());
    match kind.as_str() {
        "node" => node(deployment, &archive).await,
        "cluster" => cluster(deployment, &archive).await,
        "divided" => divided(deployment, &archive).await,
        "feed" => feed(deployment, &archive).await,
        "roles" => roles(deployment, &archive).await,
        "standby" => standby(deployment, &archive).await,
        "backup" => backup(deployment, &archive).await,
        "encrypted" => encrypted(deployment, &archive).await,
        "patches" => patches(deployment, &archive).await,
        "answers" => record_answers(release).await,
        _ => panic!("{USAGE}"),
    }
}

async fn node(mut deployment: Deployment, archive: &str) {
    let place = ["--locality", "region=east,zone=a", "--divide", "auto"];
    let arguments = [&LIMITS[..], &HOMES, &place].concat();
    let mut node = deployment.prepare("node", true, &arguments);
    node.restart();
    // A replication slot stops the garbage collection that `flush` waits for.
    let has_slot = |name: &&&str| ["objects-6", "objects-7"].contains(name);
    let (late, early): (Vec<_>, Vec<_>) = OBJECTS.iter().partition(has_slot);
    write(&node, &[early, vec!["flush"], late, vec!["objects-late"]].concat()).await;
    let sessions = write(&node, &CRASH).await;
    crash([&mut node], sessions).await;
    deployment.pack(archive, &[("node", &node)]);
}

async fn patches(mut deployment: Deployment, archive: &str) {
    let mut node = deployment.prepare("node", false, &LIMITS);
    node.restart();
    let sessions = write(&node, &["patches"]).await;
    crash([&mut node], sessions).await;
    deployment.pack(archive, &[("node", &node)]);
}

async fn cluster(mut deployment: Deployment, archive: &str) {
    let nodes = [("one", "east,zone=a"), ("two", "east,zone=b"), ("three", "west,zone=a")];
    let [mut one, mut two, mut three] = nodes.map(|(name, place)| {
        let locality = ["--locality", &format!("region={place}"), "--tags", name];
        deployment.prepare(name, false, &[&LIMITS[..], &HOMES, &locality].concat())
    });
    // Write the data before the other nodes join. Those nodes then start from a storage snapshot,
    // and write that snapshot to disk as SSTables.
    one.restart();
    write(&one, &OBJECTS).await;
    start_with(&mut two, "--join", &one);
    start_with(&mut three, "--join", &one);
    forming::wait_formed(&one, 3);
    deployment.run(&one, &["cluster", "set", "--leader-region", "east,west"]);
    write(&three, &["objects-late"]).await;
    let sessions = write(&two, &CRASH).await;
    crash([&mut two, &mut one, &mut three], sessions).await;
    deployment.pack(archive, &[("one", &one), ("two", &two), ("three", &three)]);
}

/// Writes the golden archive of five nodes that divide their rows. The last two join after the first
/// rows are written, so they get those by slot moves, and the later ones from the journals.
async fn divided(mut deployment: Deployment, archive: &str) {
    let nodes = [("one", "a"), ("two", "b"), ("three", "c"), ("four", "a"), ("five", "b")];
    let mut servers = nodes.map(|(name, zone)| {
        let locality = ["--locality", &format!("region=east,zone={zone}"), "--divide", "always"];
        deployment.prepare(name, false, &[&LIMITS[..], &locality].concat())
    });
    let [one, two, three, four, five] = &mut servers;
    one.restart();
    start_with(two, "--join", one);
    start_with(three, "--join", one);
    forming::wait_formed(one, 3);
    deployment.run(one, &["cluster", "set", "--copies", "3"]);
    write(one, &["divided", "placed", "indexes-7", "objects-8"]).await;
    start_with(four, "--join", one);
    start_with(five, "--join", one);
    forming::assert_placed(one, [128, 128, 256, 128, 128]);
    write(five, &["spread"]).await;
    tokio::time::sleep(SETTLE).await;
    let sessions = write(four, &["locks-8", "divided-late", "divided-commit"]).await;
    crash(servers.each_mut(), sessions).await;
    let named: Vec<_> = nodes.iter().map(|(name, _)| *name).zip(&servers).collect();
    deployment.pack(archive, &named);
}

/// Writes the golden archive of a publisher with its slots, and of its subscriber. The subscription
/// is disabled before the last changes. It is therefore behind, and does not connect to the stored
/// address when the archive is opened.
async fn feed(mut deployment: Deployment, archive: &str) {
    let [mut publisher, mut subscriber] =
        ["publisher", "subscriber"].map(|name| deployment.prepare(name, false, &LIMITS));
    publisher.restart();
    subscriber.restart();
    write(&publisher, &["feed-tables", "feed"]).await;
    write(&subscriber, &["feed-tables"]).await;
    let (source, target) = (connect(&publisher).await, connect(&subscriber).await);
    let connection = golden::connection_string(&publisher);
    let create = format!("create subscription shop connection '{connection}' publication shop");
    rows(&target, &create).await;
    global::converge(&publisher, &subscriber, "table orders order by 1").await;
    rows(&source, "insert into notes values ('streamed')").await;
    global::converge(&publisher, &subscriber, "table notes order by 1").await;
    rows(&target, "alter subscription shop disable").await;
    let idle = "select from pg_replication_slots having not bool_or(active)";
    let is_idle = poll_async(global::LIMIT, || async { rows(&source, idle).await.pop() });
    is_idle.await.expect("the subscriber disconnects");
    let sessions = write(&publisher, &["objects-8", "feed-8", "feed-7", "feed-late"]).await;
    crash([&mut publisher, &mut subscriber], sessions).await;
    deployment.pack(archive, &[("publisher", &publisher), ("subscriber", &subscriber)]);
}

async fn roles(mut deployment: Deployment, archive: &str) {
    let nodes: [(&str, &[&str]); 7] = [
        ("full", &["--adjudicators", "2"]),
        ("lower", &["--role", "storage", "--share", "1/2"]),
        ("upper", &["--role", "storage", "--share", "2/2"]),
        ("witness", &["--role", "witness"]),
        ("gateway", &["--role", "gateway"]),
        ("reader", &["--role", "reader", "--tags", "reports"]),
        ("removed", &["--role", "reader"]),
    ];
    let mut servers = nodes.map(|(name, arguments)| deployment.prepare(name, false, arguments));
    let [full, others @ ..] = &mut servers;
    full.restart();
    others.iter_mut().for_each(|other| start_with(other, "--join", full));
    let [full, _, _, _, gateway, _, _] = &servers;
    forming::wait_formed(full, 3);
    deployment.run(full, &["node", "decommission", "7"]);
    deployment.run(full, &["node", "drain", "4"]);
    deployment.run(full, &["cluster", "hold"]);
    tokio::time::sleep(SETTLE).await;
    write(gateway, &["spread"]).await;
    servers.iter_mut().for_each(Server::kill);
    let named: Vec<_> = nodes.iter().map(|(name, _)| *name).zip(&servers).collect();
    deployment.pack(archive, &named[..6]);
}

/// Writes the golden archive of a primary and its standby. The two clusters go through one
/// switchover, so that the replication history of both includes a change of primary.
async fn standby(mut deployment: Deployment, archive: &str) {
    let [mut standby, mut primary] =
        ["standby", "primary"].map(|name| deployment.prepare(name, false, &[]));
    standby.restart();
    start_with(&mut primary, "--standby-of", &standby);
    global::wait_role(&primary, "standby", 1);
    global::switchover(&primary);
    global::wait_role(&standby, "standby", 2);
    deployment.run(&primary, &["cluster", "set", "--rpo-limit", "1h"]);
    write(&primary, &["spread", "objects-8"]).await;
    step(&primary, 1).await;
    global::converge(&primary, &standby, "table steps").await;
    tokio::time::sleep(SETTLE).await;
    standby.kill();
    step(&primary, 2).await;
    primary.kill();
    deployment.pack(archive, &[("primary", &primary), ("standby", &standby)]);
}

async fn backup(mut deployment: Deployment, archive: &str) {
    let arguments = [&LIMITS[..], &HOMES, &["--archive", ARCHIVE, "--archive-retention", "35d"]];
    let mut source = deployment.prepare("source", false, &arguments.concat());
    source.restart();
    write(&source, &OBJECTS).await;
    write(&source, &["objects-late"]).await;
    first_steps(&mut deployment, &source).await;
    write(&source, &["churn"]).await;
    tokio::time::sleep(SETTLE * 5).await;
    step(&source, 3).await;
    let observer = connect(&source).await;
    let _sessions = write(&source, &CRASH).await;
    deployment.record_time("large-commits", &rows(&observer, "select now()").await[0]);
    let is_committed = || async { rows(&observer, "select from unpublished limit 1").await.pop() };
    poll_async(global::LIMIT, is_committed).await.expect("the second large transaction commits");
    last_step(&mut source, 4).await;
    // Pack only the backup archive. The source's data directory would duplicate the golden archive
    // `node`, and would also hold a WAL with all the writes made here.
    deployment.pack(archive, &[]);
}

/// Writes the golden archive of an encrypted backup. Besides the backup, it holds the data
/// directories of the source, of a clone and of a restored cluster. One rotation of its key is
/// finished, and a second one has begun.
async fn encrypted(mut deployment: Deployment, archive: &str) {
    for name in ROTATED_KEYS {
        std::fs::write(deployment.path(name), format!("{name}-0123456789abcdef").repeat(2))
            .expect("written");
    }
    let [first, second, third] = ROTATED_KEYS;
    std::fs::copy(deployment.path(first), deployment.path("archive.key")).expect("copied");
    let access = ["--archive", ARCHIVE, "--archive-key-file", ARCHIVE_KEY];
    let arguments = [&access[..], &["--archive-retention", "35d"]].concat();
    let mut source = deployment.prepare("source", false, &arguments);
    source.restart();
    write(&source, &["spread", "placed", "indexes-7"]).await;
    first_steps(&mut deployment, &source).await;
    let mut forks = Vec::new();
    let by_command = ["--archive", ARCHIVE, "--archive-key-command", "cat archive.key"];
    for (method, access) in [("clone", by_command), ("restore", access)] {
        let mut fork = deployment.prepare(method, false, &[]);
        deployment.run(&fork, &[&[method, "--to", "named"], &access[..]].concat());
        fork.restart();
        step(&fork, 10).await;
        fork.kill();
        forks.push(fork);
    }
    deployment.run(&source, &["backup", "add-key", "--new-key-file", second]);
    std::fs::copy(deployment.path(second), deployment.path("archive.key")).expect("copied");
    deployment.run(&source, &["backup", "retire-key"]);
    deployment.run(&source, &["backup", "add-key", "--new-key-file", third]);
    last_step(&mut source, 3).await;
    deployment.pack(archive, &[("source", &source), ("clone", &forks[0]), ("restore", &forks[1])]);
}

/// Records the expected `.out` file of each golden script that has none yet. Existing files are
/// neither changed nor checked. To check them, run the tests on the release's binary.
async fn record_answers(release: &str) {
    record(&format!("{release}-node"), ["node"], &[&CRASH[..], &OBJECTS].concat()).await;
    let five = ["one", "two", "three", "four", "five"];
    let scripts = ["divided-commit", "divided", "placed", "locks-8"];
    record(&format!("{release}-divided"), five, &scripts).await;
    record(&format!("{release}-feed"), ["publisher"], &["feed-8", "feed-7", "feed"]).await;
}

/// Opens the nodes of an archive, and records the first one's answers.
async fn record<const N: usize>(archive: &str, names: [&str; N], scripts: &[&str]) {
    let file = |script: &str| golden::path(&format!("{script}-use.out"));
    let missing: Vec<_> = scripts.iter().filter(|script| !file(script).exists()).collect();
    if missing.is_empty() {
        return;
    }
    let deployment = Deployment::unpack(archive, &[]);
    let nodes = deployment.open(names);
    for script in missing {
        let transcript = golden::transcript(&nodes[0], &format!("{script}-use")).await;
        std::fs::write(file(script), transcript).expect("written");
    }
}

async fn write(server: &Server, scripts: &[&str]) -> Vec<Sessions> {
    let mut sessions = Vec::new();
    for script in scripts {
        sessions.push(Sessions::write(server, script).await);
    }
    sessions
}

async fn crash<const N: usize>(servers: [&mut Server; N], sessions: Vec<Sessions>) {
    servers.iter().for_each(|server| server.signal(rustix::process::Signal::KILL));
    servers.into_iter().for_each(Server::kill);
    for script in sessions {
        script.assert_interrupted().await;
    }
}

/// Starts the node with `option` set to the peer's address. The option applies only to this start:
/// it is not recorded in the golden archive.
fn start_with(server: &mut Server, option: &str, peer: &Server) {
    server.options_mut().more.extend([option.to_owned(), peer.node_address().to_string()]);
    server.restart();
}

/// Inserts `number` into the table `steps`, as a marker that identifies a restore point. Returns a
/// time after the insert.
async fn step(server: &Server, number: u32) -> String {
    let client = connect(server).await;
    rows(&client, "create table if not exists steps (step int primary key)").await;
    rows(&client, &format!("insert into steps values ({number})")).await;
    rows(&client, "select now()").await.remove(0)
}

/// Inserts the marker rows 1 and 2 into `steps`, and creates a restore point after each. The first
/// restore point is a named snapshot, and the second is a recorded time.
async fn first_steps(deployment: &mut Deployment, source: &Server) {
    step(source, 1).await;
    deployment.run(source, &["backup", "create", "named"]);
    deployment.run(source, &["backup", "create", "deleted"]);
    deployment.run(source, &["backup", "delete", "deleted"]);
    deployment.record_time("step 2", &step(source, 2).await);
}

async fn last_step(source: &mut Server, number: u32) {
    let time = step(source, number).await;
    let query = format!("select from sys.backups where kind = 'continuous' and latest >= '{time}'");
    let client = connect(source).await;
    let is_archived = poll_async(global::LIMIT, || async { rows(&client, &query).await.pop() });
    is_archived.await.expect("the step is archived");
    source.kill();
}
