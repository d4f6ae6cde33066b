//! The commands of a connection that was opened with `replication=database`.

mod grammar;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut;
use change_feed::lsn;
use change_feed::record::Plugin;
use commit::snapshots::snapshot_name;
use planner::plan::OutputColumn;
use protocol::Timestamp;
use types::{Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use self::grammar::{Command, SnapshotAction};
use crate::logical::slots::{self, Consumer};
use crate::services::interruptible;
use crate::session::Session;
use crate::session::execute::run_blocking;
use crate::session::output::send_error;
use crate::statements::snapshots::import_snapshot;
use crate::wire;

/// How often `DROP_REPLICATION_SLOT … WAIT` tries again.
const DROP_PAUSE: Duration = Duration::from_millis(100);
/// How long an ending session tries to update its slots. The background job does the rest.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `text` if it is a replication command, and returns whether it is one.
pub async fn run_command(session: &mut Session, text: &Arc<str>) -> bool {
    let Some(command) = grammar::parse(text) else { return false };
    session.exported_snapshot = None;
    let now = session.services.now();
    session.live.statement_started(text, now, now);
    session.cell.audit.begin_statement(text, None, 0);
    // `statement_timeout` does not apply to these commands.
    session.governor.restart(0);
    let result = match session.block.check_not_failed().and(command) {
        Ok(command) => run(session, command).await,
        Err(error) => Err(error),
    };
    match result {
        Ok(tag) => wire::command_complete(session.client.output(), tag),
        Err(error) => {
            session.statement_failed();
            send_error(session, &error, text);
        }
    }
    true
}

/// Drops the session's temporary slots before its connection closes.
pub async fn end_session(session: &mut Session) {
    let removal = slots::remove_temporary(&session.services, session.process_id());
    if !matches!(tokio::time::timeout(CLEANUP_TIMEOUT, removal).await, Ok(Ok(()))) {
        tracing::debug!("temporary replication slots are dropped in the background");
    }
}

fn consumer(session: &Session) -> Consumer {
    Consumer { process_id: session.process_id(), database: session.cell.database_oid() }
}

/// Returns the command tag.
async fn run(session: &mut Session, command: Command) -> SqlResult<&'static str> {
    match command {
        Command::IdentifySystem => identify_system(session).await.map(|()| "IDENTIFY_SYSTEM"),
        Command::CreateSlot { name, is_temporary, plugin, snapshot } => {
            let kind = (Plugin::by_name(&plugin)?, is_temporary);
            session.audited(|auditor| auditor.slot(&name, true))?;
            create_slot(session, name, kind, snapshot).await.map(|()| "CREATE_REPLICATION_SLOT")
        }
        Command::DropSlot { name, waits } => {
            session.audited(|auditor| auditor.slot(&name, false))?;
            drop_slot(session, name, waits).await.map(|()| "DROP_REPLICATION_SLOT")
        }
        Command::Start { name, from, options } => {
            session.require_no_block("START_REPLICATION")?;
            stream::run(session, name, from, options).await.map(|()| "START_REPLICATION")
        }
    }
}

/// Sends a result of one row, given as the name, type and text of each column.
fn send_row(session: &mut Session, fields: &[(&str, Oid, Option<String>)]) -> SqlResult<()> {
    let column = |(name, type_oid, _): &(&str, Oid, _)| OutputColumn {
        name: (*name).to_owned(),
        ty: SqlType::with_modifier(*type_oid, -1),
        table: 0,
        attribute: 0,
    };
    session.client.send_row_description(&fields.iter().map(column).collect::<Vec<_>>(), &[])?;
    let charset = session.client.charset();
    wire::message(session.client.output(), b'D', |output| {
        output.put_i16(fields.len() as i16);
        for (_, _, text) in fields {
            let bytes = text.as_deref().map(|text| charset.encode(text)).transpose()?;
            output.put_i32(bytes.as_ref().map_or(-1, |bytes| bytes.len() as i32));
            output.put_slice(&bytes.unwrap_or_default());
        }
        Ok(())
    })
}

async fn identify_system(session: &mut Session) -> SqlResult<()> {
    let services = Arc::clone(&session.services);
    let work = move || {
        let time = interruptible::block_on(&services, slots::current_time(&services))?;
        Ok((services.node.commit_position()?.history, time))
    };
    let (history, time) = run_blocking(session, work).await?;
    let fields = [
        ("systemid", oid::TEXT, Some((history.cluster.as_u64_pair().0 >> 1).to_string())),
        ("timeline", oid::INT8, Some(history.epoch.to_string())),
        ("xlogpos", oid::TEXT, Some(lsn::end(time).to_string())),
        ("dbname", oid::TEXT, Some(session.cell.database())),
    ];
    send_row(session, &fields)
}

fn check_snapshot_action(session: &Session, action: SnapshotAction) -> SqlResult<()> {
    let is_repeatable = session
        .cell
        .with_settings(|settings| settings.get("transaction_isolation") == Some("repeatable read"));
    let (block, code) = (&session.block, sqlstate::ACTIVE_SQL_TRANSACTION);
    let (name, problem) = match action {
        SnapshotAction::Export if block.is_open() => {
            ("export", "must not be called inside a transaction")
        }
        SnapshotAction::Use if !block.is_explicit() => {
            ("use", "must be called inside a transaction")
        }
        SnapshotAction::Use if !is_repeatable => {
            ("use", "must be called in REPEATABLE READ isolation mode transaction")
        }
        SnapshotAction::Use if block.transaction().is_some() || block.savepoint_depth() > 0 => {
            ("use", "must be called before any query")
        }
        SnapshotAction::Export | SnapshotAction::Use | SnapshotAction::Nothing => return Ok(()),
    };
    Err(SqlError::new(code, format!("CREATE_REPLICATION_SLOT ... (SNAPSHOT '{name}') {problem}")))
}

/// Keeps all tables readable at `tau` until the session's next replication command, but no longer than a
/// transaction may last. The slot itself holds only the tables that it may send.
fn export_snapshot(session: &mut Session, tau: Timestamp) {
    let services = &session.services;
    let (pin, limit) = (services.storage.pin_past_snapshot(tau), services.config.transaction_age);
    let (holder, released) = tokio::sync::oneshot::channel();
    services.spawn(async move {
        let _ = tokio::time::timeout(limit, released).await;
        drop(pin);
    });
    session.exported_snapshot = Some(holder);
}

async fn create_slot(
    session: &mut Session,
    name: String,
    kind: (Plugin, bool),
    action: SnapshotAction,
) -> SqlResult<()> {
    check_snapshot_action(session, action)?;
    let (services, consumer, slot) =
        (Arc::clone(&session.services), consumer(session), name.clone());
    let work =
        move || interruptible::block_on(&services, slots::create(&services, consumer, &slot, kind));
    let position = run_blocking(session, work).await?;
    let tau = position.local.watermark;
    match action {
        SnapshotAction::Use => drop(import_snapshot(session, &snapshot_name(tau)).await?),
        SnapshotAction::Export => export_snapshot(session, tau),
        SnapshotAction::Nothing => {}
    }
    let fields = [
        ("slot_name", oid::TEXT, Some(name)),
        ("consistent_point", oid::TEXT, Some(lsn::end(position.time).to_string())),
        (
            "snapshot_name",
            oid::TEXT,
            (action == SnapshotAction::Export).then(|| snapshot_name(tau)),
        ),
        ("output_plugin", oid::TEXT, Some(kind.0.name().to_owned())),
    ];
    send_row(session, &fields)
}

async fn drop_slot(session: &mut Session, name: String, waits: bool) -> SqlResult<()> {
    let (services, consumer) = (Arc::clone(&session.services), consumer(session));
    let work = move || {
        interruptible::block_on(&services, async {
            loop {
                match slots::remove(&services, consumer, &name).await {
                    Err(error) if waits && error.sqlstate() == sqlstate::OBJECT_IN_USE => {}
                    result => return result,
                }
                tokio::time::sleep(DROP_PAUSE).await;
                interruptible::check_thread()?;
            }
        })
    };
    run_blocking(session, work).await
}
