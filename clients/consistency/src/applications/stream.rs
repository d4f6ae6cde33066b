//! The stream workload: writers lock a stream and then draw an event's id, and readers ask for
//! `id > last`.
//!
//! A writer in a transaction block also reads, while it holds the lock. So a lower id than an
//! earlier holder's is found even if no other reader comes between the two commits.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use checkers::applications::stream::Poll;
use rand::RngExt;
use rand::rngs::StdRng;

use super::recorder::{Recorder, run};
use crate::session::{Outcome, Session, number};

/// For each kind of lock, an append to one stream, and one to all its streams.
pub const FORMS: [&str; 4] = [
    "advisory lock",
    "advisory locks in one statement",
    "FOR UPDATE",
    "FOR UPDATE of several rows in one statement",
];
/// The number of streams for each kind of lock.
const STREAMS: u64 = 3;
/// All clients change to the other kind of lock after this many attempts, so that they meet.
const ATTEMPTS_PER_KIND: u64 = 16;

/// Makes the sequence of `table` ordered across nodes, which optimistic mode needs. PostgreSQL, and
/// a cluster that lacks the option, keep an ordinary sequence.
fn order_sequence(table: &str) -> String {
    format!(
        "do $$ begin execute 'alter sequence {table}_id_seq order';
         exception when syntax_error or object_not_in_prerequisite_state then null; end $$"
    )
}

pub fn schema(prefix: &str) -> String {
    let ordering = order_sequence(&format!("{prefix}event"));
    format!(
        "drop table if exists {prefix}event, {prefix}stream;
         create table {prefix}stream (id int primary key);
         insert into {prefix}stream select generate_series(0, 2 * {STREAMS} - 1);
         create table {prefix}event (id bigserial, stream int, attempt bigint not null,
                                     primary key (stream, id));
         {ordering};
         create or replace function {prefix}lock_stream(wanted int) returns int language plpgsql
             as 'begin perform 1 from {prefix}stream where id = wanted for update; return 1; end'"
    )
}

pub fn final_rows(prefix: &str) -> String {
    format!("select attempt, stream, id from {prefix}event")
}

/// The highest id that any reader has got, for each stream.
#[derive(Default)]
pub struct Readers(RefCell<BTreeMap<u64, u64>>);

impl Readers {
    pub async fn step(&self, recorder: &Recorder, session: &mut Session, random: &mut StdRng) {
        let (prefix, keys) = (&recorder.prefix, recorder.advisory_keys("stream"));
        let kind = recorder.next_id() / ATTEMPTS_PER_KIND % 2;
        let all = kind * STREAMS..(kind + 1) * STREAMS;
        if session.is_read_only || random.random_bool(0.2) {
            self.read_after(recorder, session, Vec::new(), all, None).await;
            return;
        }
        let forms = &FORMS[2 * kind as usize..][..2];
        let (form, one) = (recorder.choose(forms, random), random.random_range(all.clone()));
        let streams = if form == 0 { one..one + 1 } else { all };
        let id = recorder.invoke(forms[form], streams.clone().count());
        let insert = format!("insert into {prefix}event (stream, attempt)");
        let lock = |stream: &str| match kind {
            0 => format!("pg_advisory_xact_lock({keys} + {stream})"),
            _ => format!("{prefix}lock_stream({stream})"),
        };
        let statements = if form == 0 {
            let lock = match kind {
                0 => format!("select {}", lock(&one.to_string())),
                _ => format!("select 1 from {prefix}stream where id = {one} for update"),
            };
            vec![lock, format!("{insert} values ({one}, {id})")]
        } else {
            let (lock, first, last) = (lock("s"), streams.start, streams.end - 1);
            let locked = format!("select s, {lock} from generate_series({first}, {last}) s");
            vec![format!("{insert} select s, {id} from ({locked}) locked")]
        };
        let outcome = match random.random_bool(0.7) {
            true => self.read_after(recorder, session, statements, streams, Some(id)).await,
            false => run(session, &statements, false).await.0,
        };
        recorder.complete(id, session, &outcome);
    }

    /// Runs the `statements` of a `write`, if there is one. Then reads the new events of other writes
    /// in `streams`, in the same transaction.
    async fn read_after(
        &self,
        recorder: &Recorder,
        session: &mut Session,
        mut statements: Vec<String>,
        streams: Range<u64>,
        write: Option<u64>,
    ) -> Outcome {
        let prefix = &recorder.prefix;
        let last = |stream| (stream, self.0.borrow().get(&stream).copied().unwrap_or(0));
        let positions: Vec<(u64, u64)> = streams.map(last).collect();
        let others = write.map_or_else(String::new, |id| format!("and attempt <> {id}"));
        let queries = positions.iter().map(|(stream, after)| {
            format!(
                "select stream, id from {prefix}event
                 where stream = {stream} and id > {after} {others} order by id"
            )
        });
        statements.push(Vec::from_iter(queries).join("; "));
        let (outcome, found) = run(session, &statements, write.is_some()).await;
        for (stream, after) in positions {
            let events = found.iter().flatten().filter(|row| number(row, 0) == stream);
            let ids: Vec<u64> = events.map(|row| number(row, 1)).collect();
            let Some(&highest) = ids.last() else { continue };
            let mut all = self.0.borrow_mut();
            let last = all.entry(stream).or_default();
            *last = highest.max(*last);
            recorder.history.borrow_mut().polls.push(Poll { stream, after, ids });
        }
        outcome
    }
}
