//! Golden data: data directories and archives that earlier releases wrote, and the SQL scripts that
//! write and read them. See `golden/README.md`.

mod clock;
mod deployment;
mod script;

use std::path::{Path, PathBuf};
use std::process::Command;

pub use self::deployment::{ARCHIVE, ARCHIVE_KEY, Deployment, ROTATED_KEYS};
pub use self::script::{ARE_REBUILT, Sessions, assert_answers, transcript};
use crate::connect::{connect, rows};
use crate::server::{Options, Server};

/// A file in `golden/` of the checkout in which Cargo runs this program, or else in which it was built.
pub fn path(file: &str) -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR");
    PathBuf::from(package.unwrap_or(env!("CARGO_MANIFEST_DIR").into())).join("../golden").join(file)
}

/// Extracts a golden archive that holds a single data directory, and starts a node on that copy.
pub fn open(archive: &str, options: Options) -> Server {
    let mut server = Server::prepare(options);
    install(archive, &server);
    server.restart();
    server
}

/// Extracts a golden archive that holds a single data directory, as that of `server`.
pub fn install(archive: &str, server: &Server) {
    // The early archives are mostly preallocated zeros, which are slow to write to disk. The copy has
    // holes in their place.
    let unpacked = tempfile::tempdir().expect("a temporary directory");
    extract(archive, unpacked.path(), &[]);
    let mut copy = Command::new("cp");
    succeed(copy.args(["-a", "--sparse=always"]).arg(unpacked.path()).arg(server.data_directory()));
}

/// The connection string with which a subscription reaches `publisher`.
pub fn connection_string(publisher: &Server) -> String {
    let address = publisher.sql_address();
    format!("host={} port={} user=admin dbname=postgres", address.ip(), address.port())
}

/// The changes that a `test_decoding` slot has yet to send: the LSN, the transaction id, the start of
/// the text, and a hash of all of it.
pub async fn unread_changes(server: &Server, slot: &str) -> Vec<String> {
    let changes = format!(
        "select lsn, xid, left(data, 80), md5(data) from pg_logical_slot_peek_changes('{slot}', null, null)"
    );
    rows(&connect(server).await, &changes).await
}

/// Damages a file, or undoes that.
pub fn flip_bit(file: &Path, offset: usize) {
    let mut bytes = std::fs::read(file).expect("readable");
    bytes[offset] ^= 1;
    std::fs::write(file, bytes).expect("writable");
}

/// Extracts the given members of a golden archive into `folder`, or all members if the list is
/// empty.
fn extract(archive: &str, folder: &Path, members: &[&str]) {
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"]).arg(path(&format!("{archive}.tar.gz")));
    succeed(tar.arg("-C").arg(folder).args(members));
}

fn succeed(command: &mut Command) {
    let output = command.output().expect("the command can be started");
    assert!(output.status.success(), "{command:?}: {output:?}");
}
