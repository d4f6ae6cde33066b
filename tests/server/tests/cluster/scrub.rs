//! Bad blocks in a cluster: reads go to another replica, the range is fetched again, and replicas are
//! compared.
//!
//! Checks: D1

use std::assert_matches;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use memchr::memmem;
use tests::bank::connect_soon;
use tests::command::{check, run};
use tests::connect::{failure, rows};
use tests::server::{http_get, metric};
use tests::wait::poll;
use tests::{Options, Server, forming, wal};
use tokio_postgres::error::SqlState;
use xxhash_rust::xxh3::xxh3_128;

const LIMIT: Duration = Duration::from_secs(90);
/// Each is a thousand bytes that do not compress, so a part of one can be found in the files.
const VALUE: &str =
    "(select string_agg(sha512(int4send(id * 16 + part)), '') from generate_series(0, 15) part)";
const SUMMARY: &str = "select count(*), md5(string_agg(md5(v), '' order by id)) from t";

/// Three stopped nodes, with two megabytes of rows.
struct Fixture {
    servers: Vec<Server>,
    summary: Vec<String>,
}

fn part_of_row(id: i32) -> Vec<u8> {
    <sha2::Sha512 as sha2::Digest>::digest((id * 16 + 8).to_be_bytes())[..16].to_vec()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = folder.read_dir().expect("listed").map(|file| file.expect("listed").path());
    paths.filter(|path| path.is_file()).collect()
}

/// Flips a bit in every stored copy of the row, or flips it back.
fn flip_bit(server: &Server, id: i32) {
    flip_bit_after(server, &part_of_row(id));
}

fn table_files(server: &Server) -> Vec<PathBuf> {
    files(&server.data_directory().join("storage/keyspaces/1/tables"))
}

fn largest_file(server: &Server) -> PathBuf {
    let size = |path: &PathBuf| path.metadata().expect("exists").len();
    table_files(server).into_iter().max_by_key(size).expect("a file")
}

fn flip_bit_after(server: &Server, part: &[u8]) {
    let mut flipped = 0;
    for path in table_files(server) {
        let bytes = std::fs::read(&path).expect("read");
        for at in memmem::find_iter(&bytes, part).map(|at| at + part.len()) {
            let file = File::options().write(true).open(&path).expect("opened");
            file.write_all_at(&[bytes[at] ^ 1], at as u64).expect("written");
            flipped += 1;
        }
    }
    assert!(flipped > 0, "{part:?} is in no file");
}

fn wait_for(server: &Server, what: &str, holds: impl Fn(&serde_json::Value) -> bool) {
    let reached = poll(LIMIT, || holds(&forming::status(server)).then_some(()));
    assert!(reached.is_some(), "not {what}: {:#}\n{}", forming::status(server), server.log());
}

fn wait_repaired(server: &Server) {
    let has_repaired = || metric(server, "quorate_storage_repaired_files_total") >= Some(1.0);
    wait_for(server, "repaired", |status| {
        status["scrub"]["is_repairing"] == false && status["state"] == "ready" && has_repaired()
    });
    assert!(!server.data_directory().join("damaged").exists(), "the node was replaced");
}

impl Fixture {
    async fn new() -> Fixture {
        let servers = forming::nodes(3, &Options::adjudicators(1));
        let client = connect_soon(&servers[0]).await;
        rows(&client, "create table t (id int primary key, v bytea)").await;
        rows(
            &client,
            &format!("insert into t select id, {VALUE} from generate_series(1, 1900) id"),
        )
        .await;
        rows(&client, "analyze t").await;
        let mut fixture = Fixture { summary: rows(&client, SUMMARY).await, servers };
        drop(client);
        fixture.assert_rows().await;
        fixture.stop();
        fixture
    }

    fn stop(&mut self) {
        std::thread::scope(|scope| {
            self.servers.iter_mut().for_each(|server| drop(scope.spawn(|| server.stop())))
        });
    }

    fn start(&mut self, scrub_interval: &str) {
        for server in &mut self.servers {
            let more = &mut server.options_mut().more;
            more.retain(|option| !option.starts_with("--scrub-interval"));
            more.push(format!("--scrub-interval={scrub_interval}"));
            server.spawn();
        }
        self.servers
            .iter()
            .for_each(|one| wait_for(one, "ready", |status| status["state"] == "ready"));
    }

    async fn assert_rows(&self) {
        for server in &self.servers {
            assert_eq!(rows(&connect_soon(server).await, SUMMARY).await, self.summary);
        }
    }

    fn assert_equal(&self) {
        for server in &self.servers {
            let report = check(server, &["--replicas"]);
            assert_eq!(report["ok"], true, "{report:#}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_with_a_different_bad_block_each_answer_every_query_and_end_repaired() {
    let mut fixture = Fixture::new().await;
    // The blocks are so close that one page of a remote scan spans all three.
    fixture.servers.iter().zip([900, 960, 1020]).for_each(|(server, id)| flip_bit(server, id));
    fixture.start("never");
    let client = connect_soon(&fixture.servers[0]).await;
    let lookup =
        format!("select id from t where id in (900, 960, 1020) and v = {VALUE} order by id");
    assert_eq!(rows(&connect_soon(&fixture.servers[1]).await, SUMMARY).await, fixture.summary);
    assert_eq!(rows(&client, &lookup).await, ["900", "960", "1020"]);
    rows(&client, "update t set v = v where id in (900, 960, 1020)").await;
    fixture.assert_rows().await;
    for server in &fixture.servers {
        wait_repaired(server);
        let received = metric(server, "quorate_storage_repair_received_bytes_total");
        assert!(received > Some(0.0) && received < Some(100_000.0), "{received:?}");
    }
    fixture.assert_equal();
    drop(client);

    // No query reads these blocks. One row is changed behind the back of the journals.
    fixture.stop();
    change_row(&fixture.servers[2], 1500);
    fixture.servers.iter().zip([300, 400, 500]).for_each(|(server, id)| flip_bit(server, id));
    fixture.start("1s");
    fixture.servers.iter().for_each(wait_repaired);
    let second = &fixture.servers[1];
    wait_for(second, "compared", |status| {
        status["scrub"]["differing_keys"] == 1 && status["scrub"]["files_verified_at"].is_u64()
    });
    assert!(forming::status(second)["messages"].to_string().contains("table public.t"));
    assert_eq!(metric(second, "quorate_scrub_differing_keys"), Some(1.0));
    let problem = &check(second, &["--replicas"])["problems"][0];
    assert_eq!([&problem["kind"], &problem["object"]], ["replicas_differ", "table public.t"]);
    assert_eq!(
        problem["examples"][0],
        "row (id)=(1500): one value on nodes 1, 2; another on node 3"
    );
    rows(&connect_soon(second).await, "delete from t where id = 1500").await;
    assert_eq!(check(second, &["--replicas"])["ok"], true);
    wait_for(&fixture.servers[2], "cleared", |status| status["scrub"]["differing_keys"] == 0);
}

/// Changes a byte of the row in the files of a stopped node, and makes all checksums fit.
fn change_row(server: &Server, id: i32) {
    let tree = server.data_directory().join("storage/keyspaces/1");
    change_block(server, id, |path, bytes| replace_file(&tree, path, bytes));
}

/// Changes a byte of the row, makes the checksum of its block fit, and passes each such file to `store`.
fn change_block(server: &Server, id: i32, store: impl Fn(&Path, &[u8])) {
    for path in table_files(server) {
        let mut bytes = std::fs::read(&path).expect("read");
        let Some(at) = memmem::rfind(&bytes, &part_of_row(id)) else { continue };
        bytes[at] ^= 1;
        // A block's header: magic (4), type (1), checksum (16), two lengths (4 each), own checksum (4).
        let start = memmem::rfind(&bytes[..at], b"LSM\x03").expect("a block");
        let (header, data) = bytes[start..].split_at_mut(33);
        let length = u32::from_le_bytes(header[21..25].try_into().expect("four bytes"));
        header[5..21].copy_from_slice(&xxh3_128(&data[..length as usize]).to_le_bytes());
        let own = xxh3_128(&header[..29]).to_le_bytes();
        header[29..].copy_from_slice(&own[..4]);
        store(&path, &bytes);
    }
}

/// Writes a file, and updates its checksum in the manifests in `tree`.
fn replace_file(tree: &Path, path: &Path, bytes: &[u8]) {
    let old = xxh3_128(&std::fs::read(path).expect("read")).to_le_bytes();
    std::fs::write(path, bytes).expect("written");
    for manifest in files(tree) {
        let mut contents = std::fs::read(&manifest).expect("read");
        if let Some(at) = memmem::find(&contents, &old) {
            contents[at..][..old.len()].copy_from_slice(&xxh3_128(bytes).to_le_bytes());
            replace_file(tree, &manifest, &contents);
        }
    }
}

/// Checks: R1
#[tokio::test(flavor = "multi_thread")]
async fn node_that_cannot_repair_a_file_keeps_it_and_its_id_until_it_has_a_whole_copy() {
    let mut fixture = Fixture::new().await;
    fixture.servers[..2].iter().for_each(|server| flip_bit(server, 900));
    fixture.start("never");
    let third = &fixture.servers[2];
    change_block(third, 1500, |path, bytes| {
        let file = File::options().write(true).open(path).expect("opened");
        file.write_all_at(bytes, 0).expect("written");
    });
    run(&third.data_directory(), &["check"]);
    let has_failed =
        || (third.log().matches("could not fetch the snapshot").count() > 1).then_some(());
    assert!(poll(LIMIT, has_failed).is_some(), "{}", third.log());
    let only_here = format!("select id from t where id = 900 and v = {VALUE}");
    // The misplaced block may have made any row wrong, so the node keeps this one without serving it.
    assert_eq!(failure(&connect_soon(third).await, &only_here).await, "XX001");
    assert!(!third.data_directory().join("damaged").exists());

    flip_bit(&fixture.servers[0], 900);
    let has_copied = || third.data_directory().join("damaged/storage").exists().then_some(());
    assert!(poll(2 * LIMIT, has_copied).is_some(), "{}", third.log());
    wait_for(third, "ready", |status| status["state"] == "ready");
    fixture.assert_rows().await;
    assert_eq!(forming::voters(third), [1, 2, 3]);
    assert!(!third.log().contains("behind the journals"), "it has copied twice: {}", third.log());
}

/// Checks: R1
#[tokio::test(flavor = "multi_thread")]
async fn node_keeps_its_storage_until_each_of_its_slots_was_read_from_another_node() {
    let half = |share: &str| Options::default().with(&["--role=storage", "--share", share]);
    let servers = forming::nodes_of(vec![Options::adjudicators(1), half("1/2"), half("2/2")], None);
    let client = connect_soon(&servers[0]).await;
    rows(&client, "create table t (id int primary key, v bytea)").await;
    let insert =
        format!("insert into t select id * 4096, {VALUE} from generate_series(1, 1900) id");
    rows(&client, &insert).await;
    rows(&client, "analyze t").await;
    let mut fixture = Fixture { summary: rows(&client, SUMMARY).await, servers };
    drop(client);
    // The comparison waits until the other nodes have the rows.
    run(&fixture.servers[0].data_directory(), &["check", "--replicas"]);
    fixture.stop();
    let stored = std::fs::read(largest_file(&fixture.servers[2])).expect("read");
    let id = (500..900).find(|id| memmem::find(&stored, &part_of_row(*id)).is_some());
    let id = id.expect("the second half has some of these rows");
    flip_bit(&fixture.servers[2], id);
    fixture.start("never");

    let full = &fixture.servers[0];
    change_block(full, 1500, |path, bytes| {
        let file = File::options().write(true).open(path).expect("opened");
        file.write_all_at(bytes, 0).expect("written");
    });
    run(&full.data_directory(), &["check"]);
    let has_copied = || full.data_directory().join("damaged/storage").exists().then_some(());
    let has_tried_both = || {
        ["must supply more slots", "the sender aborted"].iter().all(|it| full.log().contains(it))
    };
    assert!(poll(LIMIT, || has_tried_both().then_some(())).is_some(), "{}", full.log());
    assert_eq!(has_copied(), None);
    // The block becomes readable again.
    flip_bit(&fixture.servers[2], id);
    assert!(poll(2 * LIMIT, has_copied).is_some(), "{}", full.log());
    wait_for(full, "ready", |status| status["state"] == "ready");
    assert_eq!(rows(&connect_soon(full).await, SUMMARY).await, fixture.summary);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_joins_although_every_donor_has_a_bad_block() {
    let mut fixture = Fixture::new().await;
    fixture.servers.iter().zip([1500, 1600, 1700]).for_each(|(server, id)| flip_bit(server, id));
    fixture.start("never");
    let reader = Options::default().with(&["--role", "reader"]);
    let joined = forming::join(&fixture.servers[0], vec![reader]);
    assert!(fixture.servers.iter().any(|one| one.log().contains("found a bad block")));
    assert!(
        !fixture.servers.iter().any(|one| one.log().contains("could not send a storage snapshot"))
    );
    assert_eq!(rows(&connect_soon(&joined[0]).await, SUMMARY).await, fixture.summary);
    assert_eq!(check(&joined[0], &["--replicas"])["ok"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_without_an_intact_copy_are_refused_and_named_until_one_returns() {
    let mut fixture = Fixture::new().await;
    fixture.servers.iter().for_each(|server| flip_bit(server, 900));
    fixture.start("never");
    let first = &fixture.servers[0];
    let client = connect_soon(first).await;
    assert_eq!(failure(&client, SUMMARY).await, "XX001");
    assert_eq!(failure(&client, "select v from t where id = 900").await, "XX001");
    wait_for(first, "reported", |status| {
        status["messages"].to_string().contains("Rows of table public.t")
    });
    assert_eq!(run(&first.data_directory(), &["status"]).code, Some(8));
    assert_matches!(http_get(first.http_address(), "/readyz"), Ok((200, _)));
    let problems = check(first, &[])["problems"].to_string();
    assert!(problems.contains("missing from row (id)=(8"), "{problems}");
    rows(&client, "update t set v = v where id = 7").await;
    assert_eq!(rows(&client, "select count(v) from t where id > 1000").await, ["900"]);

    flip_bit(&fixture.servers[2], 900);
    fixture.servers.iter().for_each(wait_repaired);
    fixture.assert_rows().await;
    fixture.assert_equal();
}

/// Checks: R1
#[tokio::test(flavor = "multi_thread")]
async fn range_without_a_donor_takes_writes_and_keeps_them_when_a_lagging_donor_returns() {
    let mut fixture = Fixture::new().await;
    fixture.start("never");
    let client = connect_soon(&fixture.servers[0]).await;
    rows(&client, "create table log (id int, v bytea)").await;
    let insert = format!("insert into log select id, {VALUE} from generate_series(2001, 2200) id");
    rows(&client, &insert).await;
    rows(&connect_soon(&fixture.servers[2]).await, "select count(*) from log").await;
    drop(client);
    fixture.stop();
    // New rows go to the page of the last one.
    for server in &mut fixture.servers[..2] {
        flip_bit(server, 2200);
        server.spawn();
    }
    for round in 0..2 {
        // The status changes to "corrupt" once a range has lacked a donor for some time.
        for server in &fixture.servers[..2] {
            let is_ready = || tests::server::is_ready(server.http_address()).then_some(());
            assert!(poll(LIMIT, is_ready).is_some(), "{}", server.log());
        }
        let client = connect_soon(&fixture.servers[round]).await;
        // A snapshot from before a change of leaders is validated against the damaged rows.
        let (insert, began) =
            ("insert into log select -i, '' from generate_series(1, 50) i", Instant::now());
        while let Err(error) = client.batch_execute(insert).await {
            assert_eq!(error.code(), Some(&SqlState::CANNOT_CONNECT_NOW), "{error:?}");
            assert!(began.elapsed() < LIMIT, "{error:?}");
        }
        for server in &mut fixture.servers[..2] {
            poll(LIMIT, || server.log().contains("no intact copy").then_some(()))
                .expect("set aside");
            let client = connect_soon(server).await;
            rows(&client, "checkpoint").await;
            assert_eq!(rows(&client, SUMMARY).await, fixture.summary);
            assert_eq!(failure(&client, "select count(v) from log").await, "XX001");
        }
        fixture.servers[round].kill();
        fixture.servers[round].spawn();
    }
    fixture.servers[2].spawn();
    fixture.servers[..2].iter().for_each(wait_repaired);
    for server in &fixture.servers {
        assert_eq!(rows(&connect_soon(server).await, "select count(v) from log").await, ["300"]);
    }
    fixture.assert_equal();
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_whose_storage_does_not_open_heal_and_keep_their_ids() {
    let mut fixture = Fixture::new().await;
    let servers = &fixture.servers;
    std::fs::remove_file(largest_file(&servers[0])).expect("removed");
    std::fs::write(largest_file(&servers[1]), []).expect("emptied");
    // Only the footers have this text.
    flip_bit_after(&servers[2], b"block_count#");
    fixture.start("never");
    fixture.assert_rows().await;
    for (server, has_copied) in fixture.servers.iter().zip([true, true, false]) {
        assert_eq!(forming::voters(server), [1, 2, 3]);
        assert_eq!(server.data_directory().join("damaged/storage").exists(), has_copied);
    }
    assert_eq!(check(&fixture.servers[0], &["--replicas"])["ok"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_blocks_of_the_membership_table_heal_on_two_nodes() {
    let mut fixture = Fixture::new().await;
    // The first address in a compressed page is stored as it is.
    fixture.servers[..2].iter().for_each(|server| flip_bit_after(server, b"127.0"));
    fixture.start("never");
    fixture.assert_rows().await;
    let first = &fixture.servers[0];
    assert!(first.log().contains("restored from the other nodes"), "{}", first.log());
    assert_eq!(forming::voters(first), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_node_heals_two_others_and_their_wals_supply_the_later_commits() {
    let mut fixture = Fixture::new().await;
    fixture.start("never");
    fixture.servers[2].stop();
    let client = connect_soon(&fixture.servers[0]).await;
    rows(&client, "delete from t where id % 7 = 0").await;
    fixture.summary = rows(&client, SUMMARY).await;
    drop(client);
    for server in &mut fixture.servers[..2] {
        server.stop();
        std::fs::remove_file(largest_file(server)).expect("removed");
    }
    fixture.start("never");
    fixture.assert_rows().await;

    // This time the third node remembers what the others had stored.
    for server in &mut fixture.servers[..2] {
        server.stop();
        std::fs::remove_dir_all(server.data_directory().join("storage")).expect("removed");
    }
    fixture.servers[..2].iter_mut().for_each(Server::spawn);
    fixture.servers.iter().for_each(|one| wait_for(one, "ready", |it| it["state"] == "ready"));
    fixture.assert_rows().await;
    fixture.assert_equal();
    assert_eq!(forming::voters(&fixture.servers[0]), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_lack_a_file_name_it_and_keep_the_others() {
    let mut fixture = Fixture::new().await;
    let mut before = Vec::new();
    for server in &mut fixture.servers {
        let lost = largest_file(server);
        let bytes = std::fs::read(&lost).expect("read");
        std::fs::remove_file(&lost).expect("removed");
        before.push((lost, bytes, (table_files(server), wal::segments(server))));
        server.spawn();
    }
    for (server, (lost, _, kept)) in fixture.servers.iter_mut().zip(&before) {
        poll(LIMIT, || (!server.is_running()).then_some(())).expect("it exits");
        assert_eq!(server.wait_exit().code(), Some(8), "{}", server.log());
        let message = format!("{} is missing; no other node", lost.display());
        assert!(server.log().contains(&message), "{}", server.log());
        assert_eq!(&(table_files(server), wal::segments(server)), kept);
    }
    std::fs::write(&before[1].0, &before[1].1).expect("put back");
    fixture.start("never");
    fixture.assert_rows().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_wals_are_repaired_while_the_nodes_run() {
    let mut fixture = Fixture::new().await;
    fixture.start("1s");
    let client = tests::bank::connect_soon(&fixture.servers[0]).await;
    let slot = "select pg_create_logical_replication_slot('feed', 'test_decoding')";
    tests::connect::rows(&client, slot).await;
    client.batch_execute("create table notes (note text)").await.expect("created");
    let note = |number| format!("note-{number}-of-the-scrub");
    for number in 0..3 {
        let insert = format!("insert into notes values ('{}')", note(number));
        client.batch_execute(&insert).await.expect("inserted");
    }
    for (number, server) in fixture.servers.iter().enumerate() {
        poll(LIMIT, || wal::flip(server, &note(number)).then_some(())).expect("it has the entry");
    }
    for server in &fixture.servers {
        let is_repaired = || server.log().contains("replaced damaged entries").then_some(());
        poll(LIMIT, is_repaired).expect("it is repaired");
        // The repair may be complete before the scrub reports its own finding.
        assert!(server.log().contains("an entry of the WAL is damaged"), "{}", server.log());
        wait_for(server, "intact", |it| !it["messages"].to_string().contains("The WAL is damaged"));
    }
    assert_eq!(tests::connect::rows(&client, "select count(*) from notes").await, ["3"]);
    fixture.assert_rows().await;
    fixture.assert_equal();
}
