//! Data directories that earlier releases wrote, and the SQL scripts beside them. See `golden/README.md`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use tokio_postgres::{Error, SimpleQueryMessage};

use crate::connect::{config, connect_as, sqlstate};
use crate::server::{Options, Server};

pub fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(file)
}

/// Starts a node on a copy of the archive.
pub fn open(archive: &str, options: Options) -> Server {
    let mut server = Server::start(options);
    server.kill();
    let data = server.data_directory();
    std::fs::remove_dir_all(&data).and_then(|()| std::fs::create_dir(&data)).expect("emptied");
    let archive = path(&format!("{archive}.tar.gz"));
    let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(&data).status();
    assert!(unpacked.expect("tar runs").success());
    server.restart();
    server
}

/// Runs `NAME.sql`: each statement with its result.
pub async fn run(
    server: &Server,
    name: &str,
) -> Vec<(String, Result<Vec<SimpleQueryMessage>, Error>)> {
    let script = std::fs::read_to_string(path(&format!("{name}.sql"))).expect("the script exists");
    let script = script.replace("\n    ", " ");
    let (mut sessions, mut current) = (HashMap::new(), "postgres");
    let mut results = Vec::new();
    for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
        if let Some(session) = line.strip_prefix("\\connect ") {
            current = session;
            continue;
        }
        if !sessions.contains_key(current) {
            let database = current.split(' ').next().unwrap_or(current);
            let client = connect_as(server, config(server).dbname(database)).await;
            sessions.insert(current, client.expect("the database accepts connections"));
        }
        results.push((line.to_owned(), sessions[current].simple_query(line).await));
    }
    results
}

/// Runs `NAME.sql`, and returns what `NAME.out` should contain.
pub async fn transcript(server: &Server, name: &str) -> String {
    let mut lines = Vec::new();
    for (statement, result) in run(server, name).await {
        lines.push(statement);
        lines.extend(result.as_ref().err().map(|error| format!("  ERROR {}", sqlstate(error))));
        for message in result.unwrap_or_default() {
            if let SimpleQueryMessage::Row(row) = message {
                let fields: Vec<_> =
                    (0..row.len()).map(|at| row.get(at).unwrap_or("NULL")).collect();
                lines.push(format!("  {}", fields.join("|")));
            }
        }
    }
    lines.join("\n") + "\n"
}
