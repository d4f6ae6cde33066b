//! What the node answers its query processors.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use encoding::write_datum;
use limits::ThreadKind;
use protocol::Timestamp;
use protocol::key::{JOB_TABLE, NOTIFICATION_TABLE};
use protocol::paging::{FarReadError, Page};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::transaction::{CommitRequest, Outcome};
use types::SqlResult;

use crate::advisory::{Mode, Waiter, Wanted};
use crate::process::far_locks::word;
use crate::process::host::{Attempt, Child};
use crate::process::lines::{Line, encode, receive};
use crate::process::messages::{FarLock, FarSqlError, Question, ShownLock, Stamps, Wish};
use crate::process::{interrupts, tally};
use crate::sequences::SequenceAllocator;
use crate::services::{CommitFailure, Services};

/// Answers one line until it ends.
pub fn serve_questions(child: &Arc<Child>, mut line: Line) {
    let account = match interrupts::account_of(line.stream()) {
        Ok(account) => account,
        Err(error) => return tracing::warn!(%error, "could not serve a query processor's socket"),
    };
    loop {
        let question = match line.receive() {
            Ok(Some(question)) => question,
            Ok(None) => return,
            Err(error) => return tracing::debug!(%error, "a line of a query processor broke"),
        };
        let answered = postcard::from_bytes(&question)
            .map_err(io::Error::other)
            .and_then(|question| {
                account.enter(ThreadKind::Dedicated, || {
                    account.reset();
                    answer(child, &line, question)
                })
            })
            .and_then(|answer| io::Write::write_all(&mut line.stream(), &answer));
        if let Err(error) = answered {
            return tracing::debug!(%error, "a question of a query processor");
        }
    }
}

fn tell(services: &Services, answer: &impl serde::Serialize) -> io::Result<Vec<u8>> {
    encode(&Stamps::now(services).to_bytes(), answer)
}

fn far<T>(result: Result<T, ReadError>) -> Result<T, FarReadError> {
    result.map_err(FarReadError::from)
}

fn far_sql<T>(result: SqlResult<T>) -> Result<T, FarSqlError> {
    result.map_err(FarSqlError::from)
}

fn answer(child: &Arc<Child>, line: &Line, question: Question) -> io::Result<Vec<u8>> {
    let services = &child.services;
    let storage = &services.storage;
    match question {
        Question::Get { key, tau } => tell(services, &far(storage.get(&key, tau))),
        Question::MultiGet { keys, tau } => tell(services, &far(storage.multi_get(&keys, tau))),
        Question::Scan { start, end, tau, is_descending, rows } => {
            let direction =
                if is_descending { Direction::Descending } else { Direction::Ascending };
            let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
            tell(services, &far(Page::read(&**storage, request, rows as usize)))
        }
        Question::Cut { start, end, tau, parts } => {
            tell(services, &far(cut(&**storage, (start, end), tau, parts as usize)))
        }
        Question::StoredBytes { table, index } => {
            tell(services, &services.node.stored_bytes(table, index))
        }
        Question::SystemRows { relation } => {
            let value = |datum| {
                let mut bytes = Vec::new();
                write_datum(&datum, &mut bytes);
                bytes
            };
            let row =
                |row: Vec<types::Datum>| -> Vec<Vec<u8>> { row.into_iter().map(value).collect() };
            let rows = services.remembered_rows(&relation);
            let rows = rows.or_else(|| services.node.system_rows(&relation));
            let rows: Option<Vec<_>> = rows.map(|rows| rows.into_iter().map(row).collect());
            tell(services, &rows)
        }
        Question::ReloadConfiguration => tell(services, &services.node.reload_configuration()),
        Question::ForgetUse { statements } => tell(services, &services.forget_use(statements)),
        Question::RowsDropped { prefixes } => tell(services, &services.node.rows_dropped(prefixes)),
        Question::Sessions => tell(services, &child.family.sessions()),
        Question::ChangedRows { table } => tell(services, &services.kept_statistics.changes(table)),
        Question::ForgetChanges { table, rows } => {
            tell(services, &services.kept_statistics.forget_changes(table, rows))
        }
        other => answer_shared(services, line, other),
    }
}

/// Questions about locks, sequences and notifications.
fn answer_shared(services: &Arc<Services>, line: &Line, question: Question) -> io::Result<Vec<u8>> {
    let (locks, sequences) = (&services.advisory, services.sequences.blocks());
    let notifications = &services.notifications;
    match question {
        Question::Lock { lock, waits, timeout_millis, now } => {
            let interrupted = || interrupts::check_requester(line.stream());
            let waiter = waits.then_some(Waiter {
                timeout: timeout_millis.map(Duration::from_millis),
                interrupted: &interrupted,
                registry: &services.registry,
                now,
            });
            tell(services, &far_sql(locks.obtain(&near(&lock), lock.for_transaction, waiter)))
        }
        Question::Unlock { lock } => {
            let had = match lock.for_transaction {
                true => {
                    locks.release_held(&near(&lock));
                    true
                }
                false => locks.release_one(&near(&lock)),
            };
            tell(services, &had)
        }
        Question::UnlockSession { process_id } => {
            tell(services, &locks.release_session(process_id))
        }
        Question::Locks => {
            let shown: Vec<ShownLock> = locks
                .shown()
                .into_iter()
                .map(|lock| {
                    let mode = lock.mode.to_owned();
                    (lock.process_id, lock.database, lock.key, mode, lock.waiting_since)
                })
                .collect();
            tell(services, &shown)
        }
        Question::NextXid => tell(services, &crate::outcome::allocate_here(services)),
        Question::Blockers { process_id } => tell(services, &locks.blockers_of(process_id)),
        Question::NextValues { sequence, name, definition, left_over, wanted } => {
            if let Some(values) = left_over {
                sequences.give_back(sequence, values);
            }
            let (name, wanted) = (&name, wanted.max(1));
            let values = sequences.next_values(services, sequence, name, &definition, wanted);
            tell(services, &far_sql(values))
        }
        Question::ReturnValues { sequence, values } => {
            tell(services, &sequences.give_back(sequence, values))
        }
        Question::SetValue { sequence, name, definition, value, is_called } => {
            let set = sequences.set_value(services, sequence, &name, &definition, value, is_called);
            tell(services, &far_sql(set))
        }
        Question::SequenceStates { sequences: wanted } => {
            tell(services, &far_sql(sequences.states(services, wanted)))
        }
        Question::ForgetSequence { sequence } => tell(services, &sequences.forget(sequence)),
        Question::Listen { process_id, database, changes } => {
            let mailbox = notifications.mailbox(process_id, database);
            tell(services, &notifications.change(services, &mailbox, &changes))
        }
        Question::RestoreChannels { process_id, database, channels } => {
            let mailbox = notifications.mailbox(process_id, database);
            tell(services, &notifications.restore(&mailbox, channels))
        }
        Question::Channels { process_id, database } => {
            tell(services, &notifications.mailbox(process_id, database).channels())
        }
        Question::NotificationUsage => tell(services, &notifications.usage()),
        Question::TemporaryTable => {
            tell(services, &far_sql(services.temporary_tables.allocate(services)))
        }
        _ => Err(io::Error::other("answered elsewhere")),
    }
}

fn near(lock: &FarLock) -> Wanted {
    Wanted {
        process_id: lock.process_id,
        database: lock.database,
        key: lock.key,
        mode: if lock.is_shared { Mode::Shared } else { Mode::Exclusive },
        word: word(&lock.word),
    }
}

/// Where the parts begin that storage would cut the range into, the first part left out.
fn cut(
    storage: &dyn ReadStorage,
    (start, end): (Bytes, Bytes),
    tau: Timestamp,
    parts: usize,
) -> Result<Vec<Bytes>, ReadError> {
    let direction = Direction::Ascending;
    let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
    let mut bounds = Vec::new();
    for mut part in storage.scan(request)?.split(parts)?.into_iter().skip(1) {
        let mut first = Vec::new();
        part.next_batch(&mut first, 1)?;
        bounds.extend(first.pop().map(|row| row.key));
    }
    Ok(bounds)
}

/// Grants the wishes of one line until it ends.
pub async fn serve_wishes(child: Arc<Child>, mut stream: tokio::net::UnixStream) {
    loop {
        let granted = async {
            let Some(wish) = receive(&mut stream).await? else { return Ok(false) };
            let wish = postcard::from_bytes(&wish).map_err(io::Error::other)?;
            let answer = grant(&child, wish).await?;
            tokio::io::AsyncWriteExt::write_all(&mut stream, &answer).await?;
            io::Result::Ok(true)
        };
        match granted.await {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => return tracing::debug!(%error, "a line of a query processor broke"),
        }
    }
}

async fn grant(child: &Child, wish: Wish) -> io::Result<Vec<u8>> {
    let services = &child.services;
    match wish {
        Wish::Commit { session, number, request } => {
            let id = request.id;
            let was_open = session.is_some_and(|session| {
                let before = child.attempts.insert(session, Attempt { id, number, is_open: true });
                before.is_some_and(|before| before.is_open)
            });
            let outcome = commit(services, session, request).await;
            if let (Some(session), Outcome::Refused(_)) = (session, &outcome)
                && let Some(mut attempt) = child.attempts.get_mut(&session)
            {
                attempt.is_open = was_open;
            }
            tell(services, &outcome)
        }
        Wish::Status { id } => tell(services, &services.commit.status(id).await),
        Wish::AskCluster { request } => {
            tell(services, &services.ask_cluster(request).await.map_err(io::Error::other)?)
        }
        Wish::Count { entries } => tell(services, &tally::add(entries)),
        Wish::Used { counted } => tell(services, &services.usage.add_counted(counted)),
        Wish::Reach { tau } => {
            services.node.reader_begins();
            let reached = services.storage.wait_for(tau).await;
            tell(services, &far(reached))
        }
    }
}

/// Commits, waits until reads see it, and delivers its notifications.
async fn commit(services: &Arc<Services>, session: Option<i32>, request: CommitRequest) -> Outcome {
    let table = NOTIFICATION_TABLE.0.to_be_bytes();
    let is_notification = |write: &&protocol::transaction::Write| {
        write.value.is_some() && write.key.starts_with(&table)
    };
    let notified: Vec<Bytes> =
        request.writes.iter().filter(is_notification).map(|write| write.key.clone()).collect();
    let jobs = JOB_TABLE.0.to_be_bytes();
    let has_job = request.writes.iter().any(|write| write.key.starts_with(&jobs));
    let notifications = &services.notifications;
    notified.iter().for_each(|key| notifications.committing(key.clone()));
    match services.commit_once(session, request).await {
        Ok(tau_commit) => {
            if has_job {
                services.jobs.wake();
            }
            if !notified.is_empty()
                && let Err(error) = notifications.pump(services).await
            {
                // The commit stands; the next pump delivers.
                tracing::warn!(%error, "notifications could not be read");
            }
            Outcome::Committed { tau_commit }
        }
        Err(CommitFailure::Refused(refusal)) => {
            notified.iter().for_each(|key| notifications.refused(key));
            Outcome::Refused(refusal)
        }
        Err(CommitFailure::Unknown { reason, .. }) => Outcome::Unknown { reason },
    }
}
