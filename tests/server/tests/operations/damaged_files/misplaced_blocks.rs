//! A single node with an intact block in the wrong place: once it is found, no rows are returned,
//! and `quorate node salvage` makes a copy readable.
//!
//! Checks: R1

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use memchr::memmem;
use sha2::{Digest, Sha256};
use tests::command::run;
use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

use super::bad_blocks::restart;
use super::faults;

const ROWS: i32 = 6_000;
/// A block's header, and the place in it of the length of the block's data.
const HEADER_BYTES: usize = 33;
const LENGTH_AT: usize = 21;

/// A data block of a table file.
struct Block {
    path: PathBuf,
    place: Range<usize>,
    bytes: Vec<u8>,
}

impl Block {
    /// The block with the hash of `number`.
    fn with(server: &Server, number: i32) -> Block {
        let part = &Sha256::digest(number.to_be_bytes())[4..16];
        let tables = server.data_directory().join("storage/keyspaces/1/tables");
        for file in tables.read_dir().expect("listed") {
            let path = file.expect("listed").path();
            let bytes = std::fs::read(&path).expect("read");
            let Some(found) = memmem::find(&bytes, part) else { continue };
            let mut place = 0..0;
            while place.end <= found {
                let length = bytes[place.end + LENGTH_AT..].first_chunk().expect("a header");
                place = place.end..place.end + HEADER_BYTES + u32::from_le_bytes(*length) as usize;
            }
            return Block { path, bytes: bytes[place.clone()].to_vec(), place };
        }
        panic!("the hash of {number} is in no file");
    }

    fn overwrite(&self, other: &Block) {
        let file = File::options().write(true).open(&self.path).expect("opened");
        file.write_all_at(&other.bytes, self.place.start as u64).expect("written");
    }
}

/// Stores rows that do not compress, with the hashes of the numbers from `first` on.
async fn fill(server: &Server, first: i32) {
    let client = connect(server).await;
    rows(&client, "create table if not exists t (n int primary key, hash bytea)").await;
    let upsert = format!(
        "insert into t select i, sha256(int4send(i + {first})) || sha512(int4send(-i - {first})) \
         || sha512(int8send(i + {first})) || sha512(int8send(-i - {first})) \
         from generate_series(0, {ROWS} - 1) i \
         on conflict (n) do update set hash = excluded.hash"
    );
    rows(&client, &upsert).await;
    rows(&client, "checkpoint").await;
}

fn blocks(server: &Server, first: i32) -> Vec<Block> {
    (500..ROWS - 500).step_by(100).map(|number| Block::with(server, first + number)).collect()
}

/// Has the node find the damage, and returns the output of the salvage and the salvaged copy.
async fn find_and_salvage(mut server: Server) -> (String, Server) {
    let client = connect(&server).await;
    assert_eq!(run(&server.data_directory(), &["check"]).code, Some(8));
    for read in ["select count(*) from t", "select * from t where n = 1", "update t set n = -n"] {
        assert_eq!(failure(&client, read).await, "XX001", "{read}");
    }
    server.kill();
    server.spawn();
    assert_eq!(server.wait_exit().code(), Some(8), "{}", server.log());
    assert!(server.log().contains("quorate node salvage"), "{}", server.log());
    let copy = Server::prepare(Options::default());
    faults::copy(&server.data_directory(), &copy.data_directory());
    let salvaged = run(&copy.data_directory(), &["node", "salvage"]);
    assert_eq!(salvaged.code, Some(0), "{salvaged:?}");
    (salvaged.stdout, copy)
}

#[tokio::test]
async fn misplaced_block_ends_all_reads_and_its_salvage_skips_only_its_rows() {
    let server = Server::start(Options::default());
    fill(&server, 0).await;
    let all = blocks(&server, 0);
    let mut pairs = all.iter().flat_map(|one| all.iter().map(move |other| (one, other)));
    let fits = |(one, other): &(&Block, &Block)| {
        one.bytes.len() == other.bytes.len() && one.bytes != other.bytes
    };
    let (block, other) = pairs.find(fits).expect("two blocks of one size");
    block.overwrite(other);
    let (output, mut copy) = find_and_salvage(server).await;
    assert!(output.contains("is now a bad block"), "{output}");
    let client = restart(&mut copy).await;
    assert_eq!(failure(&client, "select count(*) from t").await, "XX001");
    rows(&client, "set quorate.skip_damaged_rows = on").await;
    rows(&client, "set default_transaction_read_only = on").await;
    let intact = format!(
        "select count(*) between {ROWS} - 500 and {ROWS} - 1, \
         bool_and(substr(hash, 1, 32) = sha256(int4send(n))) from t"
    );
    assert_eq!(rows(&client, &intact).await, ["t|t"]);
}

#[tokio::test]
async fn outdated_block_ends_all_reads_and_its_salvage_warns() {
    let (earlier, server) = (Server::start(Options::default()), Server::start(Options::default()));
    fill(&earlier, ROWS).await;
    fill(&server, 0).await;
    let mut pairs = blocks(&server, 0).into_iter().zip(blocks(&earlier, ROWS));
    let fits = |(one, other): &(Block, Block)| one.bytes.len() == other.bytes.len();
    let (block, other) = pairs.find(fits).expect("two blocks of one size");
    block.overwrite(&other);
    let (output, mut copy) = find_and_salvage(server).await;
    assert!(output.contains("outdated without an error"), "{output}");
    let client = restart(&mut copy).await;
    // The outdated block's own rows are wrong or missing, depending on where its pages begin.
    let others = format!(
        "select count(*) from t where n < 200 union all select count(*) from t where n >= {ROWS} - 200"
    );
    assert_eq!(rows(&client, &others).await, ["200", "200"]);
    assert_eq!(failure(&client, "delete from t").await, "25006");
}
