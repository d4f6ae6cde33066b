//! A single node with a bad block in an index or a table: it takes writes, names the remedy, and heals.
//!
//! Checks: R1

use std::fs::File;
use std::os::unix::fs::FileExt;

use memchr::memmem;
use sha2::{Digest, Sha256};
use tests::command::{assert_intact, check};
use tests::connect::{failure, rows, try_connect};
use tests::wait::poll;
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::LIMIT;

const ROWS: i32 = 3000;
const SKIPPING: &str = "set quorate.skip_damaged_rows = on; set default_transaction_read_only = on";

/// Flips a bit in the stored hash of `number`, or flips it back.
fn flip_bit(server: &Server, number: i32) {
    let (part, mut flipped) = (&Sha256::digest(number.to_be_bytes())[4..16], 0);
    for file in
        server.data_directory().join("storage/keyspaces/1/tables").read_dir().expect("listed")
    {
        let path = file.expect("listed").path();
        let bytes = std::fs::read(&path).expect("read");
        for at in memmem::find_iter(&bytes, part).map(|at| at + part.len()) {
            let file = File::options().write(true).open(&path).expect("opened");
            file.write_all_at(&[bytes[at] ^ 1], at as u64).expect("written");
            flipped += 1;
        }
    }
    assert!(flipped > 0, "the hash of {number} is in no file");
}

/// A damaged single node serves, but is not ready.
pub(super) async fn restart(server: &mut Server) -> Client {
    server.kill();
    server.spawn();
    let begun = std::time::Instant::now();
    loop {
        match try_connect(server).await {
            Ok(client) => return client,
            Err(error) => {
                assert!(server.is_running() && begun.elapsed() < LIMIT, "{error} {}", server.log())
            }
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

/// Creates the tables, and damages the hash of `number`.
async fn damaged(options: Options, statements: &str, number: i32) -> (Server, Client) {
    let mut server = Server::start(options);
    let client = try_connect(&server).await.expect("connected");
    rows(&client, &statements.replace("ALL", &format!("generate_series(1, {ROWS})"))).await;
    drop(client);
    server.stop();
    flip_bit(&server, number);
    let client = restart(&mut server).await;
    (server, client)
}

fn repair_of(server: &Server, object: &str) -> String {
    let report = check(server, &[]);
    let mut problems = report["problems"].as_array().expect("a list").iter();
    let problem = problems.find(|problem| problem["object"] == object);
    problem.unwrap_or_else(|| panic!("{report:#}"))["repair"].as_str().expect("text").to_owned()
}

#[tokio::test]
async fn damaged_index_takes_writes_across_restarts_and_is_healed_by_the_named_remedy() {
    let hash = |number: &i32| Sha256::digest(number.to_be_bytes());
    // The page of the highest hash also covers the ids of all later indexes and tables.
    let last =
        (1..=ROWS).filter(|it| !hash(it)[4..17].contains(&0)).max_by_key(hash).expect("rows");
    let middle = (1..=ROWS).find(|it| hash(it)[0] == 128 && !hash(it).contains(&0)).expect("one");
    for (number, remedy) in [(last, None), (middle, Some("drop index visit_hash"))] {
        let create = "create table visit (id int primary key, page int);
            create index visit_hash on visit (sha256(int4send(page)));
            insert into visit select i, i from ALL i";
        let (mut server, client) = damaged(Options::default(), create, number).await;
        let lookup = format!(
            "select id from visit where sha256(int4send(page)) = sha256(int4send({number})) order by 1"
        );
        rows(&client, &format!("insert into visit values (0, {number}), (-1, {number})")).await;
        rows(&client, "checkpoint").await;
        assert_eq!(failure(&client, &lookup).await, "XX001");
        let named = repair_of(&server, "index public.visit_hash");
        assert_eq!(named, "REINDEX INDEX public.visit_hash");
        rows(&client, &format!("delete from visit where id in (-1, {number})")).await;
        let client = restart(&mut server).await;
        assert_eq!(failure(&client, &lookup).await, "XX001");
        assert_eq!(rows(&client, "select count(page) from visit").await, [ROWS.to_string()]);
        rows(&client, remedy.unwrap_or(&named)).await;
        assert_intact(&server);
        rows(&client, "create table later (id int primary key); insert into later values (1)")
            .await;
        let client = restart(&mut server).await;
        assert_eq!(rows(&client, &lookup).await, ["0"]);
        assert_eq!(rows(&client, "table later").await, ["1"]);
        assert_intact(&server);
    }
}

#[tokio::test]
async fn intact_rows_of_a_damaged_table_can_be_read_only_on_request() {
    let create = "create table note (id int, hash bytea);
        insert into note select i, sha256(int4send(i)) from ALL i";
    let isolated = Options::default().with(&["--qp-isolation", "process"]);
    for (options, remedy) in [(Options::default(), "truncate note"), (isolated, "drop table note")]
    {
        // New rows go to the page of the last one.
        let (server, client) = damaged(options, create, ROWS).await;
        rows(&client, "insert into note select -i, '' from generate_series(1, 600) i").await;
        assert_eq!(failure(&client, "select count(hash) from note").await, "XX001");
        assert!(repair_of(&server, "table public.note").contains("quorate.skip_damaged_rows"));
        rows(&client, "set quorate.skip_damaged_rows = on").await;
        assert_eq!(failure(&client, "create table saved as table note").await, "XX001");
        assert_eq!(failure(&client, "alter table note add unique (id)").await, "XX001");
        rows(&client, SKIPPING).await;
        assert_eq!(rows(&client, "select count(*) from note where id < 0").await, ["600"]);
        let old =
            "select count(*) = max(id) and max(id) between 2000 and 2999 from note where id > 0";
        assert_eq!(rows(&client, old).await, ["t"]);
        rows(&client, "reset all").await;
        rows(&client, remedy).await;
        assert_intact(&server);
    }
}

#[tokio::test]
async fn block_that_becomes_readable_again_heals_with_the_writes_since() {
    let create = "create table note (id int, hash bytea);
        insert into note select i, sha256(int4send(i)) from ALL i";
    let (mut server, client) = damaged(Options::default(), create, ROWS).await;
    rows(&client, "insert into note values (0, '')").await;
    repair_of(&server, "table public.note");
    rows(&client, "checkpoint").await;
    server.kill();
    flip_bit(&server, ROWS);
    let client = restart(&mut server).await;
    assert_intact(&server);
    assert_eq!(rows(&client, "select count(hash) from note").await, [(ROWS + 1).to_string()]);
}

#[tokio::test]
async fn slot_names_the_way_past_a_commit_into_a_lost_range() {
    let create = "create table other (id int primary key); insert into other select -i from ALL i;
        create table note (id int, hash bytea);
        insert into note select i, sha256(int4send(i)) from ALL i";
    for mode in ["--concurrency=optimistic", "--concurrency=locking"] {
        let (_server, client) = damaged(Options::default().with(&[mode]), create, ROWS).await;
        rows(&client, "select pg_create_logical_replication_slot('feed', 'test_decoding')").await;
        rows(&client, "insert into note values (0, '')").await;
        rows(&client, "insert into other values (-1000000)").await;
        let inserts = "select data from pg_logical_slot_get_changes('feed', null, null)
            where data like '%INSERT%'";
        let error = client.batch_execute(inserts).await.expect_err("the old row is unknown");
        let error = error.as_db_error().expect("an SQL error");
        assert_eq!(error.code().code(), "XX001");
        let hint = error.hint().expect("a hint");
        let lsn = hint.split(' ').find(|word| word.contains('/')).expect("a position");
        rows(&client, &format!("select pg_replication_slot_advance('feed', '{lsn}')")).await;
        assert_eq!(
            rows(&client, inserts).await,
            ["table public.other: INSERT: id[integer]:-1000000"]
        );
    }
}

#[tokio::test]
async fn dropped_temporary_tables_do_not_keep_the_last_page_damaged() {
    let create = "create table note (id int, hash bytea);
        insert into note select i, sha256(int4send(i)) from ALL i";
    let (server, client) = damaged(Options::default(), create, ROWS).await;
    rows(&client, "begin; create temp table rolled_back (n int); rollback").await;
    rows(&client, "create temp table dropped (n int)").await;
    rows(&client, "create temp table live (n int)").await;
    rows(&client, "insert into dropped values (1); drop table dropped, live, note").await;
    let healed = poll(LIMIT, || (check(&server, &[])["ok"] == true).then_some(()));
    assert!(healed.is_some(), "{:#}", check(&server, &[]));
}

/// 96 kB that do not compress.
const LARGE: &str = "(select string_agg(sha256(int4send(i)), '' order by i) from ALL i)";

#[tokio::test]
async fn damaged_large_object_is_named_and_healed_by_unlinking_it() {
    let create = format!("select lo_from_bytea(7000, {LARGE}), lo_from_bytea(7001, 'intact')");
    let (server, client) = damaged(Options::default(), &create, ROWS / 2).await;
    assert_eq!(failure(&client, "select lo_get(7000)").await, "XX001");
    let report = check(&server, &[]);
    assert!(report["problems"].to_string().contains("large object 7000"), "{report:#}");
    rows(&client, "select lo_unlink(7000)").await;
    assert_intact(&server);
    assert_eq!(rows(&client, "select encode(lo_get(7001), 'escape')").await, ["intact"]);
}

#[tokio::test]
async fn damaged_large_value_is_healed_by_dropping_its_column() {
    // The first value shares its block with the rows.
    let create = format!(
        "create table note (id int primary key, body bytea);
         insert into note values (1, {}), (2, {LARGE})",
        LARGE.replace("sha256", "sha512")
    );
    let (server, client) = damaged(Options::default(), &create, ROWS / 2).await;
    assert_eq!(failure(&client, "select md5(body) from note").await, "XX001");
    assert_eq!(check(&server, &[])["ok"], false);
    rows(&client, "alter table note drop column body").await;
    assert_intact(&server);
    assert_eq!(rows(&client, "table note order by 1").await, ["1", "2"]);
}
