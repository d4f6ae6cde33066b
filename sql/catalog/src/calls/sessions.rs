//! Functions on sessions: their state, advisory locks, notifications, cancellation and termination.

use types::{Datum, Severity, SqlError, SqlResult, oid, sqlstate};

use super::Arguments;
use crate::extensions::mark_configuration;
use crate::facts::text;
use crate::privileges::has_privileges_of;
use crate::scope::{Scope, array};
use crate::system::{AdvisoryKey, AdvisoryRequest, SystemContext};

/// A notification's payload and a channel name must be shorter than these numbers of bytes.
const PAYLOAD_BYTES: usize = 8_000;
const NAME_BYTES: usize = 64;
/// The version of Aurora DSQL whose SQL Quorate accepts.
const DSQL_MAJOR_VERSION: i32 = 1;

pub(super) fn call(
    scope: &Scope<'_>,
    name: &str,
    arguments: &Arguments<'_>,
) -> Option<SqlResult<Datum>> {
    let context = scope.context;
    Some(match name {
        "pg_advisory_unlock" => unlock(context, key(arguments), false),
        "pg_advisory_unlock_shared" => unlock(context, key(arguments), true),
        "pg_advisory_unlock_all" => {
            context.advisory_unlock_all();
            Ok(text(""))
        }
        "pg_blocking_pids" => {
            let found = context.blocking_sessions(arguments.integer(0) as i32);
            Ok(array(oid::INT4, found.into_iter().map(Datum::Int4).collect()))
        }
        "current_session_id" => Ok(session_id(context)),
        "dsql_major_version" => Ok(Datum::Int4(DSQL_MAJOR_VERSION)),
        "pg_extension_config_dump" => {
            let (host, table) = (context.extension_host(), arguments.oid(0));
            mark_configuration(scope.catalog, host, table, arguments.text(1)).map(|()| text(""))
        }
        "pg_notify" => notify(context, arguments.text(0), arguments.text(1)).map(|()| text("")),
        "pg_notification_queue_usage" => Ok(Datum::Float8(context.notification_queue_usage())),
        "pg_cancel_backend" => {
            let process_id = arguments.integer(0) as i32;
            check_signal(scope, process_id, &CANCEL)
                .and_then(|found| Ok(Datum::Bool(found && context.cancel_session(process_id)?)))
        }
        "pg_terminate_backend" => {
            let process_id = arguments.integer(0) as i32;
            check_signal(scope, process_id, &TERMINATE)
                .and_then(|found| Ok(Datum::Bool(found && context.terminate_session(process_id)?)))
        }
        _ => return lock_request(name, key(arguments)).map(|request| lock(context, request)),
    })
}

/// The session's start and process id. Unlike the process id alone, the pair is never reused.
fn session_id(context: &dyn SystemContext) -> Datum {
    let own = context.sessions().into_iter().find(|one| one.process_id == context.backend_pid());
    own.map_or(Datum::Null, |own| text(&format!("{:018x}{:08x}", own.started_at, own.process_id)))
}

/// The lock key from one `bigint` argument or two `integer` arguments.
fn key(arguments: &Arguments<'_>) -> AdvisoryKey {
    let first = arguments.integer(0);
    match arguments.len() {
        2 => {
            let second = arguments.integer(1);
            AdvisoryKey { class: first as i32 as u32, object: second as i32 as u32, part: 2 }
        }
        _ => AdvisoryKey { class: (first >> 32) as u32, object: first as u32, part: 1 },
    }
}

/// Parses a function name of the form `pg_[try_]advisory_[xact_]lock[_shared]`.
fn lock_request(name: &str, key: AdvisoryKey) -> Option<AdvisoryRequest> {
    let (waits, rest) = match name.strip_prefix("pg_try_advisory_") {
        Some(rest) => (false, rest),
        None => (true, name.strip_prefix("pg_advisory_")?),
    };
    let (for_transaction, rest) = match rest.strip_prefix("xact_") {
        Some(rest) => (true, rest),
        None => (false, rest),
    };
    let is_shared = match rest {
        "lock" => false,
        "lock_shared" => true,
        _ => return None,
    };
    Some(AdvisoryRequest { key, is_shared, for_transaction, waits })
}

fn lock(context: &dyn SystemContext, request: AdvisoryRequest) -> SqlResult<Datum> {
    let taken = context.advisory_lock(request)?;
    Ok(if request.waits { text("") } else { Datum::Bool(taken) })
}

fn unlock(context: &dyn SystemContext, key: AdvisoryKey, is_shared: bool) -> SqlResult<Datum> {
    let had = context.advisory_unlock(key, is_shared)?;
    if !had {
        let mode = if is_shared { "ShareLock" } else { "ExclusiveLock" };
        let message = format!("you don't own a lock of type {mode}");
        context.notice(SqlError::new(sqlstate::WARNING, message).severity(Severity::Warning));
    }
    Ok(Datum::Bool(had))
}

/// `NOTIFY` and `pg_notify`.
pub fn notify(context: &dyn SystemContext, channel: &str, payload: &str) -> SqlResult<()> {
    let refused = |message: &str| Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    if channel.is_empty() {
        return refused("channel name cannot be empty");
    }
    if channel.len() >= NAME_BYTES {
        return refused("channel name too long");
    }
    if payload.len() >= PAYLOAD_BYTES {
        return refused("payload string too long");
    }
    context.notify(channel, payload)
}

/// The error texts for a role that may not signal a session.
struct SignalErrors {
    denied: &'static str,
    superuser: &'static str,
    others: &'static str,
}

const CANCEL: SignalErrors = SignalErrors {
    denied: "permission denied to cancel query",
    superuser: "Only roles with the SUPERUSER attribute may cancel queries of roles with the SUPERUSER attribute.",
    others: "Only roles with privileges of the role whose query is being canceled or with privileges of the \"pg_signal_backend\" role may cancel this query.",
};
const TERMINATE: SignalErrors = SignalErrors {
    denied: "permission denied to terminate process",
    superuser: "Only roles with the SUPERUSER attribute may terminate processes of roles with the SUPERUSER attribute.",
    others: "Only roles with privileges of the role whose process is being terminated or with privileges of the \"pg_signal_backend\" role may terminate this process.",
};

/// Returns whether the session with `process_id` exists. Fails if the current role may not signal
/// it.
fn check_signal(scope: &Scope<'_>, process_id: i32, errors: &SignalErrors) -> SqlResult<bool> {
    let Some(session) = scope.context.cluster_sessions(Some(process_id))?.pop() else {
        let message = format!("PID {process_id} is not a PostgreSQL backend process");
        let warning = SqlError::new(sqlstate::WARNING, message);
        scope.context.notice(warning.severity(Severity::Warning));
        return Ok(false);
    };
    let catalog = scope.catalog;
    let own = scope.context.current_role();
    let is_superuser = |role| catalog.role(role).is_some_and(|role| role.superuser);
    if is_superuser(own) {
        return Ok(true);
    }
    let denied = |detail: &str| {
        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, errors.denied).detail(detail))
    };
    let owner = catalog.role(session.user_oid).map(|role| role.oid);
    // A dropped role may have been a superuser, so only superusers may signal its sessions.
    if owner.is_none_or(is_superuser) {
        return denied(errors.superuser);
    }
    let signals = catalog.role_by_name("pg_signal_backend").map(|role| role.oid);
    match [owner, signals].into_iter().flatten().any(|role| has_privileges_of(catalog, own, role)) {
        true => Ok(true),
        false => denied(errors.others),
    }
}
