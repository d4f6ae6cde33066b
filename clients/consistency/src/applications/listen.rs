//! The listen workload: clients commit messages with NOTIFY. Some first run LISTEN and a query, as
//! a cache or a worker does when it starts, and collect notifications during their next steps.

use std::cell::RefCell;
use std::collections::BTreeMap;

use checkers::applications::notifications::Listener;
use rand::RngExt;
use rand::rngs::StdRng;

use super::recorder::{Recorder, run};
use crate::session::{Outcome, Session, number};

pub const FORMS: [&str; 2] = ["NOTIFY in autocommit", "NOTIFY in a transaction block"];
const TOPICS: u64 = 4;
/// Each listener records every commit, so only this many listen at once.
const MAX_LISTENERS: usize = 16;
/// The probability that a listener stops after a commit. Most are brief, because the start is the
/// hard part. Every fourth stays, so that it meets faults.
const BRIEF: f64 = 0.7;
const LASTING: f64 = 0.1;
/// A notification is overdue after this many timeouts, if the server answers a query after each.
const TIMEOUTS: usize = 2;

pub fn schema(prefix: &str) -> String {
    format!(
        "drop table if exists {prefix}message, {prefix}topic;
         create table {prefix}topic (id int primary key, messages bigint not null);
         insert into {prefix}topic select id, 0 from generate_series(0, {TOPICS} - 1) id;
         create table {prefix}message (attempt bigint primary key, topic int not null,
                                       number bigint not null)"
    )
}

pub fn final_rows(prefix: &str) -> String {
    format!("select attempt, topic, number from {prefix}message")
}

fn channel(recorder: &Recorder) -> String {
    format!("\"{}message\"", recorder.prefix)
}

/// For each client that listens: the number of its connection, and its index in the history.
#[derive(Default)]
pub struct Listeners(RefCell<BTreeMap<usize, (usize, usize)>>);

impl Listeners {
    pub async fn step(&self, recorder: &Recorder, session: &mut Session, random: &mut StdRng) {
        let known = self.0.borrow_mut().remove(&session.slot);
        let mut listener = known.filter(|one| one.0 == session.connections).map(|one| one.1);
        if listener.is_none() && self.0.borrow().len() < MAX_LISTENERS && random.random_bool(0.5) {
            listener = listen(recorder, session).await;
            if listener.is_none() {
                return session.disconnect();
            }
        }
        if let Some(index) = listener {
            self.0.borrow_mut().insert(session.slot, (session.connections, index));
        }
        let committed = send(recorder, session, random).await;
        let Some(index) = listener else { return };
        let stops = random.random_bool(if index % 4 == 3 { LASTING } else { BRIEF });
        if let Some(id) = committed.filter(|_| stops) {
            await_notification(recorder, session, index, id).await;
            session.command(&format!("unlisten {}", channel(recorder))).await;
            self.0.borrow_mut().remove(&session.slot);
        }
        while let Some(payload) = session.arrived_notification() {
            record(recorder, index, &payload);
        }
    }
}

/// Runs LISTEN and the query. Returns the index of the new listener.
async fn listen(recorder: &Recorder, session: &mut Session) -> Option<usize> {
    session.command(&format!("listen {}", channel(recorder))).await?;
    let query = format!("select id, messages from {}topic", recorder.prefix);
    let counters = session.autocommit(&query).await.1?;
    let visible = counters.iter().map(|row| (number(row, 0), number(row, 1))).collect();
    let listeners = &mut recorder.history.borrow_mut().listeners;
    listeners.push(Listener { visible, ..Listener::default() });
    Some(listeners.len() - 1)
}

/// Writes a message. Returns its id if it committed.
async fn send(recorder: &Recorder, session: &mut Session, random: &mut StdRng) -> Option<u64> {
    let (prefix, topic) = (&recorder.prefix, random.random_range(0..TOPICS));
    let form = recorder.choose(&FORMS, random);
    let id = recorder.invoke(FORMS[form], 1);
    let statement = format!(
        "update {prefix}topic set messages = messages + 1 where id = {topic};
         insert into {prefix}message select {id}, id, messages from {prefix}topic where id = {topic};
         notify {}, '{id}'",
        channel(recorder)
    );
    let (outcome, _) = run(session, &[statement], form == 1).await;
    recorder.complete(id, session, &outcome);
    (outcome == Outcome::Committed).then_some(id)
}

/// Returns the write that `payload` names. No write has the id that stands for any other payload.
fn record(recorder: &Recorder, listener: usize, payload: &str) -> u64 {
    let id = payload.parse().unwrap_or(u64::MAX);
    recorder.history.borrow_mut().listeners[listener].notified.push(id);
    id
}

/// Waits for the notification of the session's own write, which all earlier ones must precede.
async fn await_notification(recorder: &Recorder, session: &mut Session, listener: usize, id: u64) {
    let probe = format!("select 1 from {}topic", recorder.prefix);
    let mut timeouts = 0;
    loop {
        let payload = match session.arrived_notification() {
            None if timeouts == TIMEOUTS => break,
            None => session.next_notification().await,
            arrived => arrived,
        };
        match payload.map(|payload| record(recorder, listener, &payload)) {
            Some(notified) if notified == id => return,
            Some(_) => {}
            None if session.command(&probe).await.is_none() => return,
            None => timeouts += 1,
        }
    }
    recorder.history.borrow_mut().listeners[listener].overdue = Some(id);
}
