//! Data written by earlier releases opens intact and stays usable. `golden/README.md` describes the
//! data.
//!
//! Checks: D1

mod backups;
mod clusters;
mod conversion;
mod directories;
mod format_7;
mod format_8;
mod format_9;
mod older_peers;
mod release_0_3_0;
mod release_0_4_0;
mod release_0_5_0;
mod release_0_6_0;
mod vector_indexes;

use tests::Server;
use tests::command::assert_intact;
use tests::connect::{connect, rows};
use tests::golden::Deployment;

/// The scripts that create every kind of object.
const OBJECTS: [&str; 7] =
    ["homes", "objects", "objects-5", "options", "expressions", "bulk", "spread"];
/// The SQL scripts whose transactions were interrupted when the old release's nodes were killed to
/// record the test data.
const CRASH: [&str; 2] = ["open-work", "large-commits"];

async fn sql(server: &Server, statements: &str) -> Vec<String> {
    rows(&connect(server).await, statements).await
}

async fn steps(server: &Server) -> Vec<String> {
    sql(server, "select step from steps order by 1").await
}

/// Kills all nodes and starts them again.
fn crash(servers: &mut [Server]) {
    servers.iter_mut().for_each(Server::kill);
    servers.iter_mut().for_each(Server::spawn);
    Deployment::wait_ready(servers);
}

/// Panics unless the node has the rows that the script `spread-use.sql` wrote, and passes `quorate
/// check`. Returns the size of the node's SSTables in bytes.
async fn assert_keeps_new_rows(server: &Server) -> u64 {
    let found = sql(server, "select name, hits from spread where id in (5000, 15000) order by id");
    assert_eq!(found.await, ["name 37 of 200|3", "again|0"]);
    assert_intact(server)["checked"]["storage_bytes"].as_u64().expect("a number")
}
