//! Files that an earlier program wrote are served by this one.
//!
//! `golden/format-3.tar.gz` is the data directory of `quorate start --insecure` after `golden/format-3.sql` and `kill -9`: marker,
//! log, storage, catalog, keys and rows. It is never made anew; another format gets another archive.
//!
//! Checks: D1

use std::process::Command;

use tests::connect::{connect, rows};
use tests::{Options, Server};

#[tokio::test]
async fn a_data_directory_of_format_3_is_read_and_written() {
    let mut server = Server::start(Options::default());
    server.kill();
    let data = server.data_directory();
    std::fs::remove_dir_all(&data).and_then(|()| std::fs::create_dir(&data)).expect("emptied");
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/format-3.tar.gz");
    let unpacked = Command::new("tar").args(["-xzf", archive, "-C"]).arg(&data).status();
    assert!(unpacked.expect("tar runs").success());
    server.restart();
    let client = connect(&server).await;
    let one = r#"1|ONE|1.50|2020-02-29 12:00:00+00|{"a": [1]}|{x,y}|high|3"#;
    assert_eq!(rows(&client, "select * from high").await, [one]);
    let insert = "insert into kinds (name) values ('one'), ('two') on conflict do nothing returning name, id > 2";
    assert_eq!(rows(&client, insert).await, ["TWO|t"]);
}
