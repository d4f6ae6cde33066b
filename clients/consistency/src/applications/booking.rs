//! The booking workload: lock a room, and book its next free seat.
//!
//! No constraint protects a seat, so it is booked twice unless the lock excludes other holders and
//! the read sees their commits. Each room has its own kind of lock, and most kinds write nothing.
//! The client takes the lock and reads, or leaves both to a trigger.

use rand::RngExt;
use rand::rngs::StdRng;

use super::recorder::{Recorder, run};
use crate::session::{Outcome, Session};

/// All clients move to the next room after this many attempts, so that they meet.
const ATTEMPTS_PER_VISIT: u64 = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lock {
    ForUpdate,
    ForNoKeyUpdate,
    Update,
    FalseUpsert,
    SuppressedUpdate,
    CancelledDelete,
    DeletedPrimaryKey,
    DeletedUniqueKey,
    Table,
    TransactionAdvisory,
    SessionAdvisory,
}

/// The lock of each room, and its name. One more room is locked by any of the first [`ROW_LOCKS`].
const LOCKS: [(Lock, &str); 11] = [
    (Lock::ForUpdate, "FOR UPDATE"),
    (Lock::ForNoKeyUpdate, "FOR NO KEY UPDATE"),
    (Lock::Update, "UPDATE"),
    (Lock::FalseUpsert, "upsert WHERE false"),
    (Lock::SuppressedUpdate, "suppressed UPDATE"),
    (Lock::CancelledDelete, "cancelled DELETE"),
    (Lock::DeletedPrimaryKey, "deleted primary key"),
    (Lock::DeletedUniqueKey, "deleted unique key"),
    (Lock::Table, "LOCK TABLE"),
    (Lock::TransactionAdvisory, "transaction advisory lock"),
    (Lock::SessionAdvisory, "session advisory lock"),
];
const ROW_LOCKS: usize = 6;
const ROOMS: u64 = LOCKS.len() as u64 + 1;

impl Lock {
    /// The statements that lock `room`. `select` is SELECT, or PERFORM in a function.
    fn statements(self, recorder: &Recorder, select: &str, room: &str, id: &str) -> Vec<String> {
        let (prefix, keys) = (&recorder.prefix, recorder.advisory_keys("room"));
        let row = format!("from {prefix}room where id = {room}");
        let insert_and_delete = |id: &str, name: &str| {
            vec![
                format!("insert into {prefix}room_key values ({id}, {name})"),
                format!("delete from {prefix}room_key where id = {id}"),
            ]
        };
        vec![match self {
            Lock::ForUpdate => format!("{select} 1 {row} for update"),
            Lock::ForNoKeyUpdate => format!("{select} 1 {row} for no key update"),
            Lock::Update => format!("update {prefix}room set uses = uses + 1 where id = {room}"),
            Lock::FalseUpsert => format!(
                "insert into {prefix}room values ({room}, 0)
                 on conflict (id) do update set uses = 0 where false"
            ),
            Lock::SuppressedUpdate => {
                format!("update {prefix}room set uses = uses where id = {room}")
            }
            Lock::CancelledDelete => format!("delete {row}"),
            Lock::DeletedPrimaryKey => return insert_and_delete(room, "null"),
            Lock::DeletedUniqueKey => return insert_and_delete(&format!("{ROOMS} + {id}"), room),
            Lock::Table => format!("lock table {prefix}room_gate in exclusive mode"),
            Lock::TransactionAdvisory => format!("{select} pg_advisory_xact_lock({keys} + {room})"),
            Lock::SessionAdvisory => format!("{select} pg_advisory_lock({keys} + {room})"),
        }]
    }
}

fn forms_of(lock: &str) -> [String; 2] {
    [lock.to_owned(), format!("{lock} in a trigger")]
}

pub fn forms() -> Vec<String> {
    LOCKS.iter().flat_map(|(_, name)| forms_of(name)).collect()
}

fn next_seat(prefix: &str, room: &str) -> String {
    let last =
        format!("select seat from {prefix}booking where room = {room} order by seat desc limit 1");
    format!("1 + coalesce(({last}), 0)")
}

pub fn schema(recorder: &Recorder) -> String {
    let prefix = &recorder.prefix;
    let branches = LOCKS.map(|(lock, name)| {
        let statements = lock.statements(recorder, "perform", "new.room", "new.attempt");
        format!("when '{name}' then {};", statements.join("; "))
    });
    let (branches, seat) = (branches.join("\n"), next_seat(prefix, "new.room"));
    format!(
        "drop table if exists {prefix}booking, {prefix}room, {prefix}room_key, {prefix}room_gate;
         create table {prefix}room (id int primary key, uses bigint not null);
         create table {prefix}room_key (id bigint primary key, room int unique);
         create table {prefix}room_gate (id int primary key);
         create table {prefix}booking (attempt bigint primary key, room int not null,
                                       seat bigint not null, guard text);
         create index on {prefix}booking (room, seat);
         insert into {prefix}room select id, 0 from generate_series(0, {ROOMS} - 1) id;
         create or replace function {prefix}keep_room() returns trigger language plpgsql
             as 'begin return null; end';
         create trigger keep before delete on {prefix}room
             for each row execute function {prefix}keep_room();
         create trigger suppress before update on {prefix}room
             for each row execute function suppress_redundant_updates_trigger();
         create or replace function {prefix}choose_seat() returns trigger language plpgsql as $$
         begin
             case new.guard {branches} end case;
             new.seat := {seat};
             return new;
         end $$;
         create trigger choose before insert on {prefix}booking
             for each row when (new.seat is null) execute function {prefix}choose_seat()"
    )
}

pub fn final_rows(prefix: &str) -> String {
    format!("select attempt, room, seat from {prefix}booking")
}

pub async fn step(recorder: &Recorder, session: &mut Session, random: &mut StdRng) {
    let (prefix, room) = (&recorder.prefix, recorder.next_id() / ATTEMPTS_PER_VISIT % ROOMS);
    let any_row_lock = LOCKS[random.random_range(0..ROW_LOCKS)];
    let (lock, name) = LOCKS.get(room as usize).copied().unwrap_or(any_row_lock);
    let forms = forms_of(name);
    let form = recorder.choose(&forms, random);
    let (id, room) = (recorder.invoke(&forms[form], 1), room.to_string());
    let insert =
        |seat: &str| format!("insert into {prefix}booking values ({id}, {room}, {seat}, '{name}')");
    let mut statements = lock.statements(recorder, "select", &room, &id.to_string());
    let (book, in_block) = (insert(&next_seat(prefix, &room)), random.random_bool(0.5));
    let outcome = if form == 1 {
        run(session, &[insert("null")], in_block).await.0
    } else if lock != Lock::SessionAdvisory {
        statements.push(book);
        run(session, &statements, true).await.0
    } else if session.command(&statements[0]).await.is_some() {
        run(session, &[book], in_block).await.0
    } else {
        Outcome::Failed(None)
    };
    recorder.complete(id, session, &outcome);
    if lock == Lock::SessionAdvisory {
        session.command("select pg_advisory_unlock_all()").await;
    }
}
