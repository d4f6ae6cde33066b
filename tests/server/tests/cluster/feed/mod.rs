//! The change feed: logical replication slots, their output, and their consumers.

mod decoding;
mod filters;
mod needs_setup;
mod positions;
mod primaries;
mod shares;
mod slots;
mod streaming;

use std::collections::HashMap;
use std::time::Duration;

use pgoutput::Lsn;
use tests::Server;
use tests::connect::rows;
use tests::global::try_rows;
use tests::wait::poll_async;
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_mins(3);

async fn create_slot(client: &Client, name: &str) {
    let sql = format!("select pg_create_logical_replication_slot('{name}', 'test_decoding')");
    rows(client, &sql).await;
}

fn get_changes(slot: &str) -> String {
    format!(
        "select data from pg_logical_slot_get_changes('{slot}', null, null, 'include-xids', '0')"
    )
}

/// Checks the promises about the LSNs of all that the `test_decoding` slot can still send. Returns
/// the number of row changes. A row is named by its table and its first column.
async fn check_lsns(client: &Client, slot: &str) -> usize {
    let restart =
        format!("select restart_lsn from pg_replication_slots where slot_name = '{slot}'");
    let restart: Lsn = rows(client, &restart).await[0].parse().expect("an LSN");
    let sql = format!(
        "select lsn::text || ' ' || data from pg_logical_slot_peek_changes('{slot}', null, null)"
    );
    let (mut latest, mut count) = (HashMap::new(), 0);
    let (mut previous, mut last_end) = (restart, Lsn::INVALID);
    for line in rows(client, &sql).await {
        let words = Vec::from_iter(line.splitn(6, ' '));
        let lsn: Lsn = words[0].parse().expect("an LSN");
        assert!(lsn >= previous && lsn != last_end, "{line} after {previous}");
        previous = lsn;
        match words[1..] {
            ["COMMIT", ..] => {
                assert!(lsn > last_end, "{line}");
                (previous, last_end) = (restart, lsn);
            }
            ["table", table, _, key, ..] if key.starts_with("id[") => {
                let earlier = latest.insert(format!("{table} {key}"), lsn);
                assert!(earlier < Some(lsn), "{line} after {earlier:?}");
                count += 1;
            }
            _ => {}
        }
    }
    count
}

/// Waits until the query returns one row with this text.
async fn wait_for(server: &Server, sql: &str, expected: &str) {
    let is_met = || async { try_rows(server, sql).await.filter(|rows| *rows == [expected]) };
    if poll_async(LIMIT, is_met).await.is_none() {
        panic!("{sql}: {:?} instead of {expected}\n{}", try_rows(server, sql).await, server.log());
    }
}
