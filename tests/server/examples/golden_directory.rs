//! Writes golden data with the release that `QUORATE_BIN` names, and records its query results. See
//! `golden/README.md`.

use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use rustix::process::Signal;
use serde_json::json;
use sha2::{Digest, Sha256};
use tests::bank::connect_soon;
use tests::connect::{config, connect, connect_as, failure, rows};
use tests::golden::{self, ARCHIVE, ARCHIVE_KEY, Deployment, ROTATED_KEYS, Sessions};
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::{Server, forming, global, wal};

const USAGE: &str = "usage: golden_directory RELEASE \
    node|cluster|divided|roles|standby|feed|backup|encrypted|patches|counters|damaged|members|\
    failover|held|converting|answers";
/// Node options that the SQL scripts in `golden/` depend on.
const LIMITS: [&str; 4] = ["--version-retention", "20s", "--transaction-memory", "4MiB"];
const HOMES: [&str; 2] = ["--home-regions", "east,west"];
const OBJECTS: [&str; 13] = [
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
    "objects-9",
    "access-9",
];
const CRASH: [&str; 2] = ["open-work", "large-commits"];
/// The `pg_hba.conf` for the roles of the script `access-9`.
const ACCESS_RULES: &str = "\
host     all  intern    all  reject
hostssl  all  ann,bob   all  cert
hostssl  all  all       all  scram-sha-256
";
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
        "counters" => counters(deployment, &archive).await,
        "damaged" => damaged(deployment, &archive).await,
        "members" => members(deployment, &archive).await,
        "failover" => failover(deployment, &archive).await,
        "held" => held(deployment, &archive).await,
        "converting" => converting(deployment, &archive).await,
        "answers" => record_answers(release).await,
        _ => panic!("{USAGE}"),
    }
}

async fn node(mut deployment: Deployment, archive: &str) {
    let place = ["--locality", "region=east,zone=a", "--divide", "auto"];
    let arguments = [&LIMITS[..], &HOMES, &place].concat();
    let mut node = deployment.prepare("node", true, &arguments);
    node.restart();
    restrict_access(&node).await;
    // A replication slot stops the garbage collection that `flush` waits for.
    let has_slot = |name: &&&str| ["objects-6", "objects-7"].contains(name);
    let (late, early): (Vec<_>, Vec<_>) = OBJECTS.iter().partition(has_slot);
    write(&node, &[early, vec!["flush"], late, vec!["objects-late"]].concat()).await;
    let sessions = write(&node, &CRASH).await;
    crash([&mut node], sessions).await;
    deployment.pack(archive, &[("node", &node)]);
}

/// Rejects the role `intern`, gives `ann` and `bob` client certificates, and revokes that of `ann`.
async fn restrict_access(server: &Server) {
    let cert = |arguments: &[&str]| {
        let mut command = Command::new(tests::server::program());
        command.arg("cert").args(arguments);
        command.arg("--certs-dir").arg(server.data_directory().join("certs"));
        let output = command.output().expect("the program can be started");
        assert!(output.status.success(), "{output:?}");
    };
    cert(&["create-client", "ann", "--days", "36500"]);
    cert(&["create-client", "bob", "--days", "36500"]);
    cert(&["revoke-client", "ann"]);
    std::fs::write(server.data_directory().join("pg_hba.conf"), ACCESS_RULES).expect("written");
    rows(&connect(server).await, "select pg_reload_conf()").await;
}

/// Writes the golden archive of an upgrade that is not finalized. The five nodes of release 0.3.0
/// write more at their cluster version, and the first one holds it.
async fn held(mut deployment: Deployment, archive: &str) {
    let names = ["one", "two", "three", "four", "five"];
    let mut servers = deployment.resume("0.3.0-divided", names);
    let [one, two, _, four, _] = &servers;
    deployment.run(one, &["cluster", "hold"]);
    write(two, &["objects-6", "access-9"]).await;
    for server in &servers {
        let address = json!(server.node_address());
        let is_announced = || {
            let status = forming::status(one);
            status["nodes"]
                .as_array()?
                .iter()
                .any(|node| node["node_addr"] == address)
                .then_some(())
        };
        poll(global::LIMIT, is_announced).expect("the node announces its new address");
    }
    tokio::time::sleep(SETTLE).await;
    step(four, 1).await;
    assert_eq!(forming::status(one)["cluster_version"]["active"], 3);
    crash(servers.each_mut(), Vec::new()).await;
    deployment.pack(archive, &Vec::from_iter(names.into_iter().zip(&servers)));
}

/// Writes the golden archive of a node of release 0.1.0 whose upgrade is finalized. It is killed
/// when it has converted some of its rows to pages, and has bound some of its definitions.
async fn converting(mut deployment: Deployment, archive: &str) {
    /// The table `filler`, and the first rows of the table `wide`.
    const CONVERTED_BYTES: f64 = 71e6;
    let mut node = deployment.prepare("node", false, &["--log-level", "info"]);
    golden::install("format-3-objects", &node);
    node.restart();
    write(&node, &["converting-9"]).await;
    node.stop();
    // With this seed a step of the conversion has a few KiB, so `wide` takes about a minute.
    node.options_mut().more.push("--tiny-thresholds=12".to_owned());
    node.restart();
    deployment.run(&node, &["cluster", "finalize"]);
    let has_advanced = || {
        let bytes = metric(&node, "quorate_storage_converted_bytes_total")?;
        (bytes > CONVERTED_BYTES).then_some(())
    };
    poll(global::LIMIT, has_advanced).expect("the conversion advances");
    let sessions = write(&node, &["converting-9-late"]).await;
    crash([&mut node], sessions).await;
    assert!(!node.log().contains("has converted its rows"), "the conversion had ended");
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
    write(one, &["divided", "placed", "indexes-7", "objects-8", "objects-9"]).await;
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

/// Writes the golden archive of a primary and its standby, after a failover and a switchover. Their
/// slots have unread transactions from all three epochs, and the standby lacks the last ones. Only the
/// standby has an audit log, which the primary therefore reports as missing.
async fn standby(mut deployment: Deployment, archive: &str) {
    let mut primary = deployment.prepare("primary", false, &[]);
    let mut standby = deployment.prepare("standby", false, &["--audit", "ddl"]);
    primary.restart();
    start_with(&mut standby, "--standby-of", &primary);
    global::wait_role(&standby, "standby", 1);
    write(&primary, &["spread", "objects-9", "access-9", "slots-9", "slots-9-changes"]).await;
    step(&primary, 1).await;
    global::converge(&primary, &standby, "table steps").await;
    tokio::time::sleep(SETTLE).await;
    primary.kill();
    global::failover(&standby);
    primary.spawn();
    global::wait_role(&primary, "standby", 2);
    write(&standby, &["slots-9-changes"]).await;
    tokio::time::sleep(SETTLE).await;
    // Releases up to 0.6.0 neither need this option nor have it.
    let mut report = global::run(&primary, &["switchover"]).1;
    if report["outcome"] == "refused" {
        report = global::run(&primary, &["switchover", "--allow-different=audit"]).1;
    }
    assert_eq!((&report["outcome"], &report["lost_slots"]), (&json!("done"), &json!([])));
    global::wait_role(&standby, "standby", 3);
    deployment.run(&primary, &["cluster", "set", "--rpo-limit", "1h"]);
    write(&primary, &["slots-9-changes"]).await;
    global::converge(&primary, &standby, "table orders order by 1").await;
    tokio::time::sleep(SETTLE).await;
    let replicated = golden::unread_changes(&primary, "unread").await;
    deployment.record_value("replicated changes", replicated.len());
    standby.kill();
    step(&primary, 2).await;
    for slot in ["unread", "partly_read"] {
        deployment.record_value(slot, golden::unread_changes(&primary, slot).await);
    }
    primary.kill();
    deployment.pack(archive, &[("primary", &primary), ("standby", &standby)]);
}

/// Writes the golden archive of a failover that has lost commits. The former primary has exported
/// them and follows the new one. Nobody has replayed them.
async fn failover(mut deployment: Deployment, archive: &str) {
    let [mut former, mut new] = ["former", "new"].map(|name| deployment.prepare(name, false, &[]));
    former.restart();
    start_with(&mut new, "--standby-of", &former);
    global::wait_role(&new, "standby", 1);
    write(&former, &["spread"]).await;
    global::converge(&former, &new, "table spread order by 1").await;
    new.stop();
    write(&former, &["lost-9"]).await;
    global::export(&mut former, &mut new);
    former.spawn();
    global::wait_role(&former, "standby", 2);
    step(&new, 1).await;
    global::converge(&new, &former, "table steps").await;
    crash([&mut former, &mut new], Vec::new()).await;
    deployment.pack(archive, &[("former", &former), ("new", &new)]);
}

/// Writes the golden archive of a node whose id counters have wrapped around, and whose slot is two
/// hours behind. Its clock passes the start of 2040, from when transaction ids rise half as fast.
async fn counters(mut deployment: Deployment, archive: &str) {
    const YEAR_2040: Duration = Duration::from_hours(613_608);
    const HOUR: Duration = Duration::from_hours(1);
    deployment.set_clock(UNIX_EPOCH + YEAR_2040 - HOUR);
    let mut node = deployment.prepare("node", false, &HOMES);
    let options = &mut node.options_mut().more;
    options.push("--version-retention=3s".to_owned());
    let usual = options.len();
    options.extend(["--tiny-thresholds=1", "--max-transaction-age=8s"].map(str::to_owned));
    node.restart();
    write(&node, &["reused-9"]).await;
    node.stop();
    node.options_mut().more.truncate(usual);
    node.restart();
    write(&node, &["stalled-9"]).await;
    let early = rows(&connect(&node).await, "select now()").await.remove(0);
    deployment.record_time("early", &early);
    write(&node, &["stalled-9-changes"]).await;
    node.kill();

    deployment.set_clock(UNIX_EPOCH + YEAR_2040 + HOUR);
    node.restart();
    let client = connect_as(&node, config(&node).dbname("stalled")).await.expect("connects");
    let read = format!("select from unpublished as of system time '{early}'");
    let is_released = || async {
        rows(&client, "update unpublished set n = n").await;
        (failure(&client, &read).await == "54000").then_some(())
    };
    poll_async(global::LIMIT, is_released).await.expect("the table gets its own horizon");
    deployment.record_time("late", &rows(&client, "select now()").await[0]);
    let sessions = write(&node, &["stalled-9-late"]).await;
    crash([&mut node], sessions).await;
    deployment.pack(archive, &[("node", &node)]);
}

/// Writes the golden archive of a single node with a hole in its WAL, and with a lost range whose rows
/// and deltas are kept aside.
async fn damaged(mut deployment: Deployment, archive: &str) {
    let mut node = deployment.prepare("node", false, &[]);
    node.restart();
    write(&node, &["damaged-9"]).await;
    node.stop();
    assert!(wal::flip(&node, "the entry with the hole"));
    node.restart();
    // An UPDATE cannot read a lost row. So these deltas commit first, and recovery applies them again.
    let client = connect(&node).await;
    for amount in [5, 7] {
        rows(&client, &format!("update hashes set hits = hits + {amount} where number = 3000"))
            .await;
    }
    node.kill();
    let (file, offset) = stored_at(&node, &Sha256::digest(3000_i32.to_be_bytes())[4..16]);
    golden::flip_bit(&node.data_directory().join(&file), offset);
    deployment.record_value("bad bit", json!({ "file": file, "offset": offset }));
    node.spawn();
    let client = connect_soon(&node).await;
    // The table has no key, so its new rows belong to the page of the last one.
    rows(&client, "insert into hashes select -i, '' from generate_series(1, 600) i").await;
    assert_eq!(failure(&client, "select count(hash) from hashes").await, "XX001");
    rows(&client, "checkpoint").await;
    node.kill();
    deployment.pack(archive, &[("node", &node)]);
}

/// The SSTable that contains `bytes`, relative to the data directory, and their offset in it.
fn stored_at(server: &Server, bytes: &[u8]) -> (String, usize) {
    const TABLES: &str = "storage/keyspaces/1/tables";
    let files = server.data_directory().join(TABLES).read_dir().expect("listed");
    let found = files.map(|file| file.expect("listed")).filter_map(|file| {
        let offset = memchr::memmem::find(&std::fs::read(file.path()).expect("read"), bytes)?;
        Some((format!("{TABLES}/{}", file.file_name().display()), offset))
    });
    let [only] = Vec::from_iter(found).try_into().expect("one SSTable has the bytes");
    only
}

/// Writes the golden archive of three nodes. The second has little memory, and commits that the others
/// have lost. The third has repaired a WAL entry with a copy, and the first has lost that entry since.
async fn members(mut deployment: Deployment, archive: &str) {
    const ENTRY: &str = "the entry that is copied";
    let nodes: [(&str, &[&str]); 3] =
        [("one", &["--adjudicators", "1"]), ("two", &["--max-memory", "200MiB"]), ("three", &[])];
    let mut servers = nodes.map(|(name, arguments)| deployment.prepare(name, false, arguments));
    let [one, two, three] = &mut servers;
    one.restart();
    start_with(two, "--join", one);
    start_with(three, "--join", one);
    forming::wait_formed(one, 3);
    let client = connect(one).await;
    rows(&client, "create table notes (id int generated always as identity (order), note text)")
        .await;
    rows(&client, "select pg_create_logical_replication_slot('notes', 'test_decoding')").await;
    for (server, text) in [(&*one, "first"), (&*two, ENTRY), (&*three, "third")] {
        note(server, text).await;
    }

    // The first node goes back to a copy without a commit that the third has missed.
    three.stop();
    let (directory, copy) = (one.data_directory(), one.data_directory().with_extension("old"));
    one.signal(Signal::STOP);
    let copied = Command::new("cp").arg("-a").args([&directory, &copy]).status();
    one.signal(Signal::CONT);
    assert!(copied.expect("cp runs").success());
    note(two, "lost").await;
    two.stop();
    one.kill();
    std::fs::remove_dir_all(&directory).expect("removed");
    std::fs::rename(copy, directory).expect("renamed");
    one.spawn();
    three.restart();
    note(three, "after the loss").await;
    two.spawn();
    assert_eq!(two.wait_exit().code(), Some(6), "{}", two.log());
    let is_recorded = || (forming::status(three)["lost_commits_on"] == json!([2])).then_some(());
    poll(global::LIMIT, is_recorded).expect("the loss is recorded");

    three.stop();
    assert!(wal::flip(three, ENTRY));
    three.restart();
    let has_entry = |file| {
        memchr::memmem::find(&std::fs::read(file).expect("read"), ENTRY.as_bytes()).is_some()
    };
    let is_copied = || wal::segments(three).into_iter().any(has_entry).then_some(());
    poll(global::LIMIT, is_copied).expect("the entry is copied");
    note(one, "last").await;
    tokio::time::sleep(SETTLE).await;
    three.kill();
    one.stop();
    assert!(wal::flip(one, ENTRY));
    deployment.pack(archive, &[("one", &*one), ("two", &*two), ("three", &*three)]);
}

async fn note(server: &Server, text: &str) {
    rows(&connect_soon(server).await, &format!("insert into notes (note) values ('{text}')")).await;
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
    record(&format!("{release}-counters"), ["node"], &["stalled-9", "reused-9"]).await;
    record(&format!("{release}-converting"), ["node"], &["converting-9"]).await;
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
    servers.iter().for_each(|server| server.signal(Signal::KILL));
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
