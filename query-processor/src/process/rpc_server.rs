//! Runs in the node's process, and serves the RPC requests of the query processors that run as
//! child processes.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use ::commit::{CommitFailure, SessionCommit};
use bytes::Bytes;
use encoding::write_datum;
use limits::ThreadKind;
use protocol::Timestamp;
use protocol::key::JOB_TABLE;
use protocol::paging::RemoteReadError;
use protocol::pushdown::{Pushdown, RangeReads};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::transaction::{CommitRequest, Outcome};
use types::SqlResult;

use crate::process::host::{Attempt, Child};
use crate::process::messages::{AsyncRequest, NodeProgress, Request, WireError, WireLockRow};
use crate::process::rpc::{RpcSocket, encode, receive};
use crate::process::stream::{Reader, Writer};
use crate::process::{interrupts, local_reads, metrics_buffer};
use crate::services::advisory::Waiter;
use crate::services::notifications::deliver_after_commit;
use crate::services::peers::SessionSource;
use crate::services::sequences::Sequence;
use crate::services::{Services, diagnosis};
use crate::statistics::trace::Origin;

/// Serves the blocking requests of one socket until it closes.
pub fn serve_blocking(child: &Arc<Child>, requests: UnixStream) {
    let mut socket = match RpcSocket::accept(requests) {
        Ok(socket) => socket,
        Err(error) => return tracing::warn!(%error, "could not serve a query processor's socket"),
    };
    let account = interrupts::account_of(Arc::clone(socket.incoming()));
    let (reads, others) = (calls("read"), calls("other"));
    let read_bytes = metrics::counter!("quorate_query_processor_read_bytes_total");
    loop {
        let request = match socket.receive() {
            Ok(Some(request)) => request,
            Ok(None) => return,
            Err(error) => {
                return tracing::debug!(%error, "lost an RPC connection to a query processor");
            }
        };
        let answered = postcard::from_bytes(&request)
            .map_err(io::Error::other)
            .and_then(|request: Request| {
                let reads_rows = request.reads_rows();
                let answer = account.enter(ThreadKind::Dedicated, || {
                    account.reset();
                    answer(child, &socket, request)
                })?;
                if reads_rows {
                    reads.increment(1);
                    read_bytes.increment(answer.len() as u64);
                } else {
                    others.increment(1);
                }
                Ok(answer)
            })
            .and_then(|answer| io::Write::write_all(&mut socket.outgoing(), &answer));
        if let Err(error) = answered {
            return tracing::debug!(%error, "could not serve a query processor's request");
        }
    }
}

fn calls(kind: &'static str) -> metrics::Counter {
    metrics::counter!("quorate_query_processor_calls_total", "kind" => kind)
}

fn respond(services: &Services, answer: &impl serde::Serialize) -> io::Result<Vec<u8>> {
    encode(&NodeProgress::now(services).to_bytes(), answer)
}

fn to_wire<T>(result: Result<T, ReadError>) -> Result<T, RemoteReadError> {
    result.map_err(RemoteReadError::from)
}

fn sql_to_wire<T>(result: SqlResult<T>) -> Result<T, WireError> {
    result.map_err(WireError::from)
}

fn answer(child: &Arc<Child>, socket: &RpcSocket, request: Request) -> io::Result<Vec<u8>> {
    let services = &child.services;
    let storage = &services.storage;
    match request {
        Request::Get { key, tau } => respond(services, &to_wire(storage.get(&key, tau))),
        Request::MultiGet { keys, tau } => {
            respond(services, &to_wire(storage.multi_get(&keys, tau)))
        }
        Request::Columns { keys, columns, tau } => {
            respond(services, &to_wire(local_reads::values(&**storage, &keys, &columns, tau)))
        }
        Request::ReadAhead { keys, tau, bytes_max } => {
            respond(services, &to_wire(storage.read_ahead(&keys, tau, bytes_max)))
        }
        Request::ChangedKeys { keys, before, after } => {
            respond(services, &to_wire(storage.changed_keys(&keys, before, after)))
        }
        Request::WrittenAfter { keys, since, tau } => {
            respond(services, &to_wire(storage.written_after(&keys, since, tau)))
        }
        Request::Scan(page) => respond(services, &to_wire(local_reads::page(&**storage, page))),
        Request::OpenScan { number, range, tau, direction, pushdown, then_reads, rows } => {
            let ((start, end), pushdown) = (range, Pushdown { then_reads, ..pushdown });
            let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
            let opened = storage.scan(request).map(|scan| child.scans.open(number, scan, pushdown));
            respond(services, &to_wire(opened.and_then(|()| child.scans.next(number, rows))))
        }
        Request::NextPage { number, rows } => {
            respond(services, &to_wire(child.scans.next(number, rows)))
        }
        Request::CloseScan { number } => respond(services, &child.scans.close(number)),
        Request::RemoteNodes => respond(services, &storage.remote_nodes()),
        Request::WatermarkOfHolders => respond(services, &storage.watermark_of_holders()),
        Request::Ranges { reads, then_reads, tau } => {
            let reads = RangeReads { then_reads, ..reads };
            respond(services, &to_wire(local_reads::ranges(&**storage, &reads, tau)))
        }
        Request::Split { start, end, tau, parts } => {
            respond(services, &to_wire(split_points(&**storage, (start, end), tau, parts as usize)))
        }
        Request::Pin { number, tau } => {
            respond(services, &drop(child.pins.insert(number, storage.pin_snapshot(tau))))
        }
        Request::Unpin { number } => respond(services, &drop(child.pins.remove(&number))),
        Request::SystemRows { relation } => {
            let value = |datum| {
                let mut bytes = Vec::new();
                write_datum(&datum, &mut bytes);
                bytes
            };
            let row =
                |row: Vec<types::Datum>| -> Vec<Vec<u8>> { row.into_iter().map(value).collect() };
            let rows = services.shared.monitor.view_rows(services, &relation);
            let rows = rows.or_else(|| services.node.system_rows(&relation));
            let rows: Option<Vec<_>> = rows.map(|rows| rows.into_iter().map(row).collect());
            respond(services, &rows)
        }
        Request::ReloadConfiguration => respond(services, &services.node.reload_configuration()),
        Request::Checkpoint => respond(services, &sql_to_wire(services.node.checkpoint())),
        Request::CommitLimit => respond(services, &sql_to_wire(services.node.commit_limit())),
        Request::SamplePages { range, wanted } => {
            respond(services, &services.node.sample_pages(range, wanted))
        }
        Request::UnreadableRows { range } => {
            respond(services, &sql_to_wire(services.node.unreadable_rows(range)))
        }
        Request::Audit { line } => respond(services, &services.node.write_audit(line).is_ok()),
        Request::ResetUsage { statements } => {
            respond(services, &services.shared.monitor.reset_usage(services, statements))
        }
        Request::RowsDropped { prefixes } => {
            respond(services, &services.node.rows_dropped(prefixes))
        }
        Request::Sessions => {
            // The node's own process serves the replication connections.
            let mut sessions = services.activity.shown();
            sessions.retain(|session| services.registry.contains(session.process_id));
            sessions.extend(SessionSource::sessions(&*child.processes));
            respond(services, &sessions)
        }
        Request::RoleUsage => respond(services, &services.shared.monitor.role_usage(services)),
        Request::CommitPosition => respond(services, &sql_to_wire(services.node.commit_position())),
        Request::Lineage => respond(services, &sql_to_wire(services.node.lineage())),
        Request::ReadCommits { after } => {
            respond(services, &sql_to_wire(services.node.read_commits(&after)))
        }
        Request::ChangedRows { table } => {
            respond(services, &services.shared.monitor.changed_rows(table))
        }
        Request::ChangedDescriptors { tau, start } => {
            let keys = services.shared.descriptors.changed_since(services, tau, &start);
            respond(services, &keys.unwrap_or_default())
        }
        Request::ForgetChanges { table, rows } => {
            respond(services, &services.shared.monitor.forget_changed_rows(table, rows))
        }
        other => answer_shared(services, socket, other),
    }
}

/// Answers the requests about advisory locks, sequences, notifications and statistics.
fn answer_shared(
    services: &Arc<Services>,
    socket: &RpcSocket,
    request: Request,
) -> io::Result<Vec<u8>> {
    let (locks, sequences) = (&services.shared.locks, &services.shared.sequences);
    let notifications = &services.shared.notifications;
    match request {
        Request::Lock { lock, waits_since } => {
            let requester = &interrupts::RemoteRequester::new(socket.incoming());
            let waiter = Waiter { since: waits_since, requester };
            respond(services, &sql_to_wire(locks.obtain(&lock.request(), lock.scope(), waiter)))
        }
        Request::Unlock { lock } => {
            respond(services, &locks.release(&lock.request(), lock.scope()))
        }
        Request::UnlockSession { process_id } => {
            respond(services, &locks.release_session(process_id))
        }
        Request::AbandonCommit { id } => respond(services, &locks.abandon_commit(id)),
        Request::Locks => {
            let rows: Vec<WireLockRow> = locks.shown().into_iter().map(WireLockRow::from).collect();
            respond(services, &rows)
        }
        Request::NextXid => respond(services, &sql_to_wire(services.shared.ids.xid(services))),
        Request::Blockers { process_id, wanted } => {
            respond(services, &locks.blockers(process_id, wanted))
        }
        Request::NextValues { sequence, name, definition, left_over, wanted } => {
            let sequence = Sequence { oid: sequence, name: &name, definition };
            let values = sequences.next_values(services, sequence, left_over, wanted);
            respond(services, &sql_to_wire(values))
        }
        Request::OrderedValues(request) => {
            respond(services, &sql_to_wire(sequences.ordered_values(services, request)))
        }
        Request::ReturnValues { sequence, values } => {
            respond(services, &sql_to_wire(sequences.give_back(services, sequence, values)))
        }
        Request::SetValue { sequence, name, definition, value, is_called } => {
            let sequence = Sequence { oid: sequence, name: &name, definition };
            let set = sequences.set_value(services, sequence, value, is_called);
            respond(services, &sql_to_wire(set))
        }
        Request::SequenceStates { sequences: wanted } => respond(
            services,
            &sql_to_wire(sequences.states(services, wanted, services.storage.watermark())),
        ),
        Request::ForgetSequence { sequence } => respond(services, &sequences.forget(sequence)),
        Request::Listen { process_id, database, actions } => {
            let mailbox = notifications.mailbox(process_id, database);
            respond(services, &sql_to_wire(notifications.listen(services, &mailbox, &actions)))
        }
        Request::Unlisten { process_id, actions, ready_at } => {
            if let Some(all) = notifications.local()
                && let Some(mailbox) = all.known_mailbox(process_id)
            {
                all.unlisten(&mailbox, &actions, ready_at);
            }
            respond(services, &())
        }
        Request::Channels { process_id, database } => {
            respond(services, &notifications.mailbox(process_id, database).channels())
        }
        Request::Usage { counted } => respond(services, &services.usage.add_counted(counted)),
        Request::Conflict(conflict) => respond(services, &diagnosis::record(services, *conflict)),
        Request::NotificationUsage => respond(services, &notifications.usage()),
        Request::TemporaryRows(update) => {
            respond(services, &sql_to_wire(services.shared.temporary_rows.update(update)))
        }
        Request::Number(space) => {
            respond(services, &sql_to_wire(services.shared.ids.number(services, space)))
        }
        Request::TemporaryTable(owner) => {
            respond(services, &sql_to_wire(services.shared.ids.temporary_table(services, owner)))
        }
        _ => Err(io::Error::other("unexpected RPC request")),
    }
}

/// Splits the range into at most `parts` parts, as storage would for a parallel scan. Returns the
/// key at which each part starts, omitting the first part.
fn split_points(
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

/// Serves the async requests of one socket until it closes.
pub async fn serve_async(child: Arc<Child>, (mut reader, mut writer): (Reader, Writer)) {
    let (commits, others) = (calls("commit"), calls("other"));
    loop {
        let served = async {
            let Some(request) = receive(&mut reader).await? else { return Ok(false) };
            let request = postcard::from_bytes(&request).map_err(io::Error::other)?;
            match request {
                AsyncRequest::Commit { .. } => commits.increment(1),
                // A timer sends these, and no statement waits for them.
                AsyncRequest::Metrics { .. }
                | AsyncRequest::Usage { .. }
                | AsyncRequest::RegionRoundTrip => {}
                _ => others.increment(1),
            }
            let ends_with_socket = matches!(request, AsyncRequest::Pace { .. });
            let answer = tokio::select! {
                biased;
                answer = answer_async(&child, request) => answer?,
                _ = receive(&mut reader), if ends_with_socket => return Ok(false),
            };
            tokio::io::AsyncWriteExt::write_all(&mut writer, &answer).await?;
            io::Result::Ok(true)
        };
        match served.await {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => {
                return tracing::debug!(%error, "lost an RPC connection to a query processor");
            }
        }
    }
}

async fn answer_async(child: &Child, request: AsyncRequest) -> io::Result<Vec<u8>> {
    let services = &child.services;
    match request {
        AsyncRequest::Commit { session, number, request, origin } => {
            let id = request.id;
            let was_open = session.is_some_and(|session| {
                let before = child.attempts.insert(session, Attempt { id, number, is_open: true });
                before.is_some_and(|before| before.is_open)
            });
            let outcome = commit(services, session, request, origin).await;
            if let (Some(session), Outcome::Refused(_)) = (session, &outcome)
                && let Some(mut attempt) = child.attempts.get_mut(&session)
            {
                attempt.is_open = was_open;
            }
            respond(services, &outcome)
        }
        AsyncRequest::RegionRoundTrip => respond(services, &services.diagnosis.region_round_trip()),
        AsyncRequest::Lag => respond(services, &services.node.lag().await),
        AsyncRequest::Pace { session, bytes } => {
            services.node.pace(session, bytes).await;
            respond(services, &())
        }
        AsyncRequest::Status { id } => respond(services, &services.committer.status(id).await),
        AsyncRequest::AskCluster { request } => {
            respond(services, &services.ask_cluster(request).await.map_err(io::Error::other)?)
        }
        AsyncRequest::Locks { target, request } => {
            respond(services, &services.node.lock_router().call(target, request).await)
        }
        AsyncRequest::Metrics { entries } => respond(services, &metrics_buffer::add(entries)),
        AsyncRequest::Usage { counted } => respond(services, &services.usage.add_counted(counted)),
        AsyncRequest::LastWrite { ranges, interval } => {
            respond(services, &services.node.last_write(ranges, interval).await)
        }
        AsyncRequest::NextLockChange { index, tau } => {
            // The child may have stopped waiting, so the request must end even without a change.
            let changed = services.node.next_lock_change(index, tau);
            respond(services, &tokio::time::timeout(Duration::from_secs(2), changed).await.ok())
        }
        AsyncRequest::Reach { tau } => {
            services.node.reader_begins();
            let reached = services.storage.wait_for(tau).await;
            respond(services, &to_wire(reached))
        }
    }
}

/// Commits, waits until the commit is visible, and delivers its notifications.
async fn commit(
    services: &Arc<Services>,
    session: Option<i32>,
    mut request: CommitRequest,
    origin: Origin,
) -> Outcome {
    let _admitted = match session {
        Some(session) => match services.admit_from_child(session, &mut request).await {
            Ok(admitted) => admitted,
            Err(refusal) => return Outcome::Refused(refusal),
        },
        None => None,
    };
    let jobs = JOB_TABLE.0.to_be_bytes();
    let has_job = request.writes.system_writes().any(|write| write.key.starts_with(&jobs));
    let commit = SessionCommit { session, request, scope: None, retries: false };
    match services.commit_for(commit, Default::default(), origin).await {
        Ok(tau_commit) => {
            if has_job {
                services.jobs.wake();
            }
            if let Some(session) = session
                && services.shared.notifications.has_pending()
            {
                deliver_after_commit(services, session, tau_commit, tau_commit).await;
            }
            Outcome::Committed { tau_commit }
        }
        Err(CommitFailure::Refused(refusal)) => Outcome::Refused(refusal),
        Err(CommitFailure::Unknown { reason, .. }) => Outcome::Unknown { reason },
    }
}
