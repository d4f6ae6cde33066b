//! A single node with a bad block in its system tables: `quorate node salvage` makes a copy readable.
//!
//! Checks: R1

use sha2::{Digest, Sha512};
use tests::command::run;
use tests::connect::{connect, failure, rows, sqlstate};
use tests::golden::flip_bit;
use tests::{Options, Server};

use super::bad_blocks::restart;
use super::faults::{self, Flip};

const TABLES: usize = 60;
const LOST_TABLE: usize = 31;
const ZONE: &str = "q7Zx9Kw2Vb5Nm8Jr";

/// Text that does not compress.
fn text(number: usize) -> String {
    let bytes = (0..8).flat_map(|part| Sha512::digest((number * 8 + part).to_be_bytes()));
    bytes.map(|byte| char::from(b'A' + byte % 26 + 32 * (byte >> 7))).collect()
}

/// A name that only this table's definition has.
fn column(table: usize) -> String {
    text(TABLES + table)[..16].to_owned()
}

#[tokio::test]
async fn salvaged_copy_returns_the_tables_whose_definitions_are_intact_and_takes_no_writes() {
    let mut original =
        Server::start(Options::default().with(&["--locality", &format!("zone={ZONE}")]));
    let client = connect(&original).await;
    let create = |number| {
        format!(
            "create table t{number} (id serial primary key, note text default '{}', \"{}\" int);
             insert into t{number} default values;",
            text(number),
            column(number)
        )
    };
    rows(&client, &String::from_iter((0..TABLES).map(create))).await;
    drop(client);
    original.stop();
    let refused = run(&original.data_directory(), &["node", "salvage"]);
    assert!(refused.stderr.contains("is not a copy"), "{refused:?}");
    let definition = column(LOST_TABLE);
    for marker in [ZONE, &definition] {
        let mut copy = Server::prepare(Options::default());
        let directory = copy.data_directory();
        faults::copy(&original.data_directory(), &directory);
        let flips = Flip::all(&directory.join("storage"), marker.as_bytes());
        let newest = &flips.last().expect("storage has the marker").path;
        if marker == ZONE {
            // An outdated copy in an older file can share its block with the first page of the
            // catalog, without which nothing can be salvaged.
            flips.iter().filter(|flip| flip.path != *newest).for_each(Flip::undo);
        }
        copy.spawn();
        assert_eq!(copy.wait_exit().code(), Some(8), "{}", copy.log());
        let salvaged = run(&directory, &["node", "salvage"]);
        assert_eq!(salvaged.code, Some(0), "{salvaged:?}");
        assert_eq!(run(&directory, &["cluster", "detach"]).code, Some(6));
        let (client, mut lost) = (restart(&mut copy).await, Vec::new());
        for number in 0..TABLES {
            match client.query_one(&format!("select note from t{number}"), &[]).await {
                Ok(row) => assert_eq!(row.get::<_, String>(0), text(number)),
                Err(error) if ["XX001", "42P01"].contains(&&*sqlstate(&error)) => lost.push(number),
                Err(error) => panic!("t{number}: {error:?}"),
            }
        }
        assert!(lost.len() < TABLES / 2, "{lost:?}");
        assert!(lost.is_empty() || salvaged.stdout.contains("lost their definitions"));
        if marker == definition {
            assert_eq!(failure(&client, &format!("table t{LOST_TABLE}")).await, "XX001");
        }
        assert_eq!(failure(&client, "create table later ()").await, "25006");
    }
}

#[tokio::test]
async fn salvaged_copy_returns_the_intact_rows_below_a_lost_root_page() {
    let mut original = Server::start(Options::default());
    let fill = "create table t (n int primary key, hash bytea);
        insert into t select i, sha256(int4send(i)) from generate_series(1, 3000) i";
    rows(&connect(&original).await, fill).await;
    original.stop();
    let mut copy = Server::prepare(Options::default());
    let directory = copy.data_directory();
    faults::copy(&original.data_directory(), &directory);
    let files = directory.join("storage/keyspaces/1/tables").read_dir().expect("listed");
    let files = files.map(|file| file.expect("listed").path());
    let file = files.max_by_key(|file| file.metadata().expect("exists").len()).expect("a file");
    // The root is in the last data block, which the first index block follows.
    let bytes = std::fs::read(&file).expect("readable");
    flip_bit(&file, memchr::memmem::find(&bytes, b"LSM\x03\x01").expect("an index") - 20);
    copy.spawn();
    assert_eq!(copy.wait_exit().code(), Some(8), "{}", copy.log());
    assert!(copy.log().contains("quorate node salvage"), "{}", copy.log());
    let salvaged = run(&directory, &["node", "salvage"]);
    assert!(salvaged.stdout.contains("absent without an error"), "{salvaged:?}");
    assert!(run(&directory, &["node", "salvage"]).stderr.contains("was salvaged before"));
    let client = restart(&mut copy).await;
    let intact = "select count(*) > 2500, bool_and(hash = sha256(int4send(n))) from t";
    assert_eq!(rows(&client, intact).await, ["t|t"]);
    assert_eq!(failure(&client, "delete from t").await, "25006");
}
