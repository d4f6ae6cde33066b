//! The index-skew workload: under SERIALIZABLE, read a team's shifts through a secondary index, and
//! add one with the next number.
//!
//! Writers share no row and take no lock. So a number is taken twice unless the server notices that
//! a row has entered a range that another transaction read. Rows enter by INSERT and by UPDATE.

use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::Client;

use super::recorder::Recorder;
use crate::levels::Isolation;
use crate::session::{Outcome, Session, number, rows};

/// The clients work on two neighbouring teams, and move on after this many attempts.
const ATTEMPTS_PER_PAIR: u64 = 12;
/// Each team has this many starting times.
const HOURS: u64 = 24;
const READS: [&str; 3] = ["an equality", "a range", "the last entry"];
const WRITES: [&str; 2] = ["INSERT", "UPDATE"];

pub fn forms() -> Vec<String> {
    let with_reads = |write| READS.map(|read| format!("{write} after reading {read}"));
    WRITES.into_iter().flat_map(with_reads).collect()
}

pub fn schema(prefix: &str) -> String {
    format!(
        "drop table if exists {prefix}shift;
         create table {prefix}shift (attempt bigint primary key, team bigint not null,
                                     number bigint not null, starts bigint not null);
         create index on {prefix}shift (team, number);
         create index on {prefix}shift (starts)"
    )
}

pub fn final_rows(prefix: &str) -> String {
    format!("select attempt, team, number from {prefix}shift where team >= 0")
}

pub async fn step(recorder: &Recorder, session: &mut Session, random: &mut StdRng) {
    let (table, forms) = (format!("{}shift", recorder.prefix), forms());
    let form = recorder.choose(&forms, random);
    let (id, updates) = (recorder.invoke(&forms[form], 1), form >= READS.len());
    let team = id / ATTEMPTS_PER_PAIR * 2 + random.random_range(0..2);
    let (first, last) = (team * HOURS, (team + 1) * HOURS - 1);
    let starts = random.random_range(first..=last);
    let read = match form % READS.len() {
        0 => format!("select count(*) from {table} where team = {team}"),
        1 => format!("select count(number) from {table} where starts between {first} and {last}"),
        _ => format!("select number from {table} where team = {team} order by number desc limit 1"),
    };
    let spare = format!("insert into {table} values ({id}, -1, 0, -1)");
    if updates && session.command(&spare).await.is_none() {
        return recorder.complete(id, session, &Outcome::Failed(None));
    }
    let body = async |client: &Client| {
        let next = 1 + rows(client, &read).await?.first().map_or(0, |row| number(row, 0));
        let values = format!("{team}, {next}, {starts}");
        let write = match updates {
            true => format!(
                "update {table} set (team, number, starts) = ({values}) where attempt = {id}"
            ),
            false => format!("insert into {table} values ({id}, {values})"),
        };
        rows(client, &write).await
    };
    // A small table would be scanned.
    let begin = format!("{}; set local enable_seqscan = off", Isolation::Serializable.begin());
    let (outcome, _) = session.transact(&begin, body).await;
    recorder.complete(id, session, &outcome);
}
