//! Takes a client's logins and transactions through [overload control](crate::admission::overload).
//!
//! A transaction is admitted before its first statement that can do real work, and before that takes a
//! snapshot. The admission lasts until the session is ready for a query outside a transaction block, so
//! neither a retry nor the rest of a procedure or query string is refused.
//!
//! BEGIN is never refused. A client that has pipelined its statements, or ignores errors, would
//! otherwise commit them one by one. The first statement fails instead, and with it the block.

use std::pin::pin;
use std::time::{Duration, Instant};

use catalog::system::AWAITS_THREAD;
use session::{ClientConnection, SessionHandle, SessionState};
use syntax::ast::{Expr, FromItem, Query, QueryBody, Statement};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::admission::overload::{Abandoned, Entry, OVERDUE, Queued, Slot};
use crate::services::Services;
use crate::session::Session;
use crate::session::admission::{holds_locks, wait_interruptibly};
use crate::shortcuts::Shortcut;

/// The views and functions with which drivers and operators examine a node, or relieve it.
const STATUS_VIEWS: [&str; 2] = ["pg_stat_activity", "pg_locks"];
const STATUS_FUNCTIONS: [&str; 4] =
    ["pg_is_in_recovery", "pg_xact_status", "pg_cancel_backend", "pg_terminate_backend"];

/// How long a new session may be idle before it loses the admission of its login.
const RESERVATION_MILLIS: u64 = 100;

/// A transaction that has been admitted. A login that had to be admitted passes this on to its first one.
pub struct Admitted {
    slot: Option<Slot>,
    began: Instant,
    /// Its waits for admission, and those of its worker threads for a CPU.
    delayed: Duration,
    /// Its first wait for the connection's thread, which recurs in every round trip.
    turn: Duration,
    /// Zero until the transaction begins.
    round_trips: u32,
}

impl Admitted {
    fn new(slot: Option<Slot>, began: Instant, delayed: Duration) -> Admitted {
        Admitted { slot, began, delayed, turn: Duration::ZERO, round_trips: 1 }
    }

    fn of_login(slot: Option<Slot>, began: Instant) -> Option<Admitted> {
        Some(Admitted { round_trips: 0, ..Admitted::new(slot, began, began.elapsed()) })
    }

    /// The time that the transaction has lost to other work.
    fn delay(&self) -> Duration {
        self.delayed + self.turn * self.round_trips
    }
}

/// The default exempts the session, which suits those that the node runs itself.
#[derive(Default)]
pub struct OverloadState {
    applies: bool,
    role: Oid,
    admitted: Option<Admitted>,
}

impl OverloadState {
    pub fn of_client(state: &SessionState, admitted: Option<Admitted>) -> OverloadState {
        let applies = !state.is_replication && Shortcut::LoadShedding.is_on();
        OverloadState { applies, role: state.session_user_oid, admitted }
    }

    pub fn add_delay(&mut self, delay: Duration) {
        if let Some(admitted) = &mut self.admitted {
            admitted.delayed += delay;
        }
    }

    /// If the session holds its login's admission, how long it may be idle with it. Otherwise the unused
    /// connections of a pool would fill the limit.
    pub fn reservation_millis(&self) -> Option<u64> {
        matches!(self.admitted, Some(Admitted { round_trips: 0, .. })).then_some(RESERVATION_MILLIS)
    }

    pub fn end_reservation(&mut self) {
        self.admitted = None;
    }

    /// Called at each ReadyForQuery, and at Terminate.
    pub fn end_round_trip(&mut self, is_in_block: bool) {
        match &mut self.admitted {
            Some(Admitted { round_trips: 0, .. }) => {}
            Some(admitted) if is_in_block => {
                admitted.round_trips = admitted.round_trips.saturating_add(1);
            }
            admitted => {
                if let Some(mut admitted) = admitted.take()
                    && let Some(slot) = admitted.slot.take()
                {
                    slot.finish(
                        self.role,
                        admitted.began.elapsed().saturating_sub(admitted.delay()),
                    );
                }
            }
        }
    }
}

fn refusal(code: &'static str, request: &'static str) -> SqlError {
    metrics::counter!("quorate_overload_refusals_total", "request" => request).increment(1);
    SqlError::new(code, "the node is overloaded")
        .detail(format!("The {request} was refused before it did any work."))
        .hint("Retry after a pause, and lengthen the pause each time.")
}

fn note_abandoned_in_queue(services: &Services, role: Oid, began: Instant) {
    services.admission.overload.note_abandoned(Abandoned { role, began, delayed: began.elapsed() });
}

/// Admits a new session. While its role's transactions are refused, the login queues with them, and
/// may fail with 53300. The caller exempts superusers.
pub async fn admit_login(
    services: &Services,
    state: &SessionState,
    handle: &SessionHandle,
    connection: &mut ClientConnection,
) -> SqlResult<Option<Admitted>> {
    let (overload, role) = (&services.admission.overload, state.session_user_oid);
    if state.is_replication || !overload.refuses(role) {
        return Ok(None);
    }
    let began = Instant::now();
    let mut queued = match overload.enter(role, false, false) {
        Entry::Admitted(slot) => return Ok(Admitted::of_login(slot, began)),
        Entry::Queued(queued) => queued,
    };
    let slot = loop {
        let (signalled, may_read) = (handle.signalled(), connection.unread() == 0);
        if handle.stop_reason() != session::StopReason::None {
            return Err(crate::errors::stopped(handle.stop_reason()));
        }
        tokio::select! {
            biased;
            read = connection.read_more(), if may_read => {
                if !matches!(read, Ok(true)) {
                    note_abandoned_in_queue(services, role, began);
                    let message = "connection to client lost";
                    return Err(SqlError::new(sqlstate::CONNECTION_FAILURE, message));
                }
            }
            slot = queued.decided() => break slot,
            () = signalled => {}
        }
    };
    let slot = slot.ok_or_else(|| refusal(sqlstate::TOO_MANY_CONNECTIONS, "login"))?;
    Ok(Admitted::of_login(Some(slot), began))
}

/// Admits the session's transaction, if `statement` is the first that needs it. May fail with 53000.
pub async fn admit(session: &mut Session, statement: &Statement) -> SqlResult<()> {
    let OverloadState { applies, admitted, .. } = &mut session.overload;
    let has_begun = admitted.as_ref().is_some_and(|admitted| admitted.round_trips > 0);
    if has_begun || !*applies || is_exempt(statement) || session.functions.is_active() {
        return Ok(());
    }
    let began = Instant::now();
    if let Some(of_login) = admitted {
        // The time between the login and the statement was the client's own.
        (of_login.began, of_login.round_trips) = (began - of_login.delayed, 1);
        return Ok(());
    }
    session.overload.admitted = Some(match session.services.admission.overload.may_skip(began) {
        true => Admitted::new(None, began, Duration::ZERO),
        false => Box::pin(enter(session, began)).await?,
    });
    Ok(())
}

async fn enter(session: &mut Session, began: Instant) -> SqlResult<Admitted> {
    let role = session.overload.role;
    let is_superuser = session.cell.resources.threads.is_superuser();
    let entry = session.services.admission.overload.enter(role, is_superuser, holds_locks(session));
    let slot = match entry {
        Entry::Admitted(slot) => slot,
        Entry::Queued(queued) => {
            session.live.set_awaited_lock(Some(AWAITS_THREAD));
            let decision = wait_in_queue(session, queued, began).await;
            session.live.set_awaited_lock(None);
            metrics::histogram!("quorate_overload_queue_seconds").record(began.elapsed());
            let slot = decision
                .inspect_err(|_| note_abandoned_in_queue(&session.services, role, began))?;
            Some(slot.ok_or_else(|| refusal(sqlstate::INSUFFICIENT_RESOURCES, "transaction"))?)
        }
    };
    let admitted = Admitted::new(slot, began, began.elapsed());
    Ok(Admitted { turn: session.services.admission.overload.take_turn().await, ..admitted })
}

async fn wait_in_queue(
    session: &mut Session,
    mut queued: Queued,
    began: Instant,
) -> SqlResult<Option<Slot>> {
    // The wait leaves most of `statement_timeout` to the statement.
    let timeout = session.governor.deadlines().statement.map(|deadline| deadline - began);
    let mut overdue_at = began + timeout.map_or(OVERDUE, |timeout| OVERDUE.min(timeout / 4));
    loop {
        let decision =
            wait_interruptibly(session, pin!(queued.decided()), Some(overdue_at)).await?;
        if let Some(decision) = decision {
            return Ok(decision);
        }
        queued.declare_overdue();
        overdue_at = Instant::now() + OVERDUE;
    }
}

/// Whether the statement costs too little to be worth refusing. A wrong `true` only lets work pass.
fn is_exempt(statement: &Statement) -> bool {
    matches!(
        statement,
        Statement::Transaction(_)
            | Statement::Set(_)
            | Statement::SetConstraints(_)
            | Statement::Show(_)
            | Statement::Discard(_)
            | Statement::Deallocate(_)
            | Statement::Close(_)
            | Statement::Unlisten(_)
    ) || matches!(statement, Statement::Query(query) if is_status_query(query))
}

/// Whether the query is a health check such as `SELECT 1`, or reads only the node's status.
fn is_status_query(query: &Query) -> bool {
    let (None, QueryBody::Select(select)) = (&query.with, &query.body) else { return false };
    let is_status_view = |item: &FromItem| {
        let FromItem::Table(table) = item else { return false };
        let name = &table.relation.name;
        name.schema() == Some("sys") || STATUS_VIEWS.contains(&name.name())
    };
    let is_status_value = |value: &Expr| {
        matches!(value, Expr::Literal(_) | Expr::Parameter { .. })
            || matches!(value, Expr::Function(call) if STATUS_FUNCTIONS.contains(&call.name.name()))
    };
    match select.from.is_empty() {
        true => select.items.iter().all(|item| is_status_value(&item.expr)),
        false => select.from.iter().all(is_status_view),
    }
}

/// Records that the client has stopped waiting for its transaction, if one is admitted.
pub fn note_abandoned(session: &mut Session) {
    let Some(admitted) = &mut session.overload.admitted else { return };
    let (role, began, delayed) = (session.overload.role, admitted.began, admitted.delay());
    session.services.admission.overload.note_abandoned(Abandoned { role, began, delayed });
    // The transaction stays admitted, because it may go on from a savepoint.
    *admitted = Admitted::new(None, Instant::now(), Duration::ZERO);
}
