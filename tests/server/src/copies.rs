//! Compares a database with its copies: other nodes, a standby, or a restore of its backup.

use std::path::Path;
use std::time::Duration;

use crate::command;
use crate::forming::status;
use crate::global::try_rows;
use crate::server::{Options, Server};
use crate::wait::poll_async;

const LIMIT: Duration = Duration::from_mins(3);
const PAUSE: Duration = Duration::from_millis(200);
const WINDOWS: &str = "select earliest, latest from sys.backups where kind = 'continuous'";

/// Each table of the schema `public`, with the number of its rows and a hash of them.
async fn try_digest(server: &Server) -> Option<Vec<String>> {
    let tables =
        "select quote_ident(tablename) from pg_tables where schemaname = 'public' order by 1";
    let mut digest = Vec::new();
    for table in try_rows(server, tables).await? {
        let hash = format!(
            "select count(*), md5(string_agg(hash, '' order by hash))
             from (select md5(one::text) as hash from {table} one) hashes"
        );
        digest.push(format!("{table}: {}", try_rows(server, &hash).await?.concat()));
    }
    Some(digest)
}

/// The number of rows and a hash for each table.
pub async fn digest(server: &Server) -> Vec<String> {
    let digest = poll_async(LIMIT, || try_digest(server)).await.filter(|all| !all.is_empty());
    digest.unwrap_or_else(|| panic!("no table can be read; log:\n{}", server.log()))
}

/// Waits until `copy` has the same tables and rows as `source`, to which nobody writes any more.
pub async fn compare(source: &Server, copy: &Server, name: &str) -> Result<(), String> {
    let expected = digest(source).await;
    let is_same = || async {
        tokio::time::sleep(PAUSE).await;
        try_digest(copy).await.filter(|found| *found == expected)
    };
    match poll_async(LIMIT, is_same).await {
        Some(_) => Ok(()),
        None => Err(format!("{name} has {:?} instead of {expected:?}", try_digest(copy).await)),
    }
}

/// Restores `archive` to the point `to`, and starts a node on the result.
pub fn restore(archive: &Path, to: &str) -> Result<Server, String> {
    let mut restored = Server::prepare(Options::default());
    let arguments = ["restore", "--archive", &archive.display().to_string(), "--to", to];
    let finished = command::run(&restored.data_directory(), &arguments);
    if finished.code != Some(0) {
        return Err(format!("the restore failed: {finished:?}"));
    }
    restored.restart();
    Ok(restored)
}

/// Waits until `archive` has everything that `source` has committed so far, and restores it.
pub async fn restore_latest(source: &Server, archive: &Path) -> Result<Server, String> {
    let now = poll_async(LIMIT, || try_rows(source, "select now()")).await;
    let query = format!("{WINDOWS} and latest >= '{}'", now.ok_or("no answer")?.concat());
    let is_archived = || async {
        tokio::time::sleep(PAUSE).await;
        try_rows(source, &query).await?.pop()
    };
    let archived = poll_async(LIMIT, is_archived).await;
    archived.ok_or_else(|| format!("the backup lags: {}", status(source)["backup"]))?;
    restore(archive, "latest")
}

/// Describes the backup's windows, unless it has exactly one.
pub async fn backup_gap(source: &Server) -> Option<String> {
    let windows = poll_async(LIMIT, || try_rows(source, WINDOWS)).await.unwrap_or_default();
    (windows.len() != 1).then(|| format!("the backup has a gap: {windows:?}"))
}
