//! BEGIN, COMMIT, ROLLBACK, savepoints, SET TRANSACTION and SET CONSTRAINTS.

use syntax::ast::{self, IsolationLevel, Transaction, TransactionMode};
use types::{SqlError, SqlResult, sqlstate};

use crate::errors::{unsupported, warning};
use crate::execution::transaction_modes::note_requested_isolation;
use crate::session::Session;
use crate::session::block::{Block, BlockKind, ModeValues};
use crate::session::block_state::BlockState;
use crate::session::commit::{commit, roll_back};
use crate::session::execute::run_blocking;
use crate::session::snapshot::statement_environment;
use crate::session::stale_reads::set_as_of;
use crate::settings::MODES;
use crate::statements::set::on_off;
use crate::statements::snapshots::import_snapshot;
use crate::statements::{UtilityResult, tag};

pub async fn run_transaction_control(
    session: &mut Session,
    control: &Transaction,
) -> SqlResult<UtilityResult> {
    match control {
        Transaction::Begin { modes, start } => {
            begin_block(session, modes)?;
            tag(if *start { "START TRANSACTION" } else { "BEGIN" })
        }
        Transaction::Commit { chain } => end_block(session, true, *chain).await,
        Transaction::Rollback { chain } => end_block(session, false, *chain).await,
        Transaction::Savepoint { name, .. } => savepoint(session, name),
        Transaction::Release { name, .. } => release_savepoint(session, name),
        Transaction::RollbackTo { name, .. } => roll_back_to_savepoint(session, name),
        Transaction::Set(modes) => set_transaction(session, modes),
        Transaction::SetSessionCharacteristics(modes) => {
            set_session_characteristics(session, modes)
        }
        Transaction::SetSnapshot(name) => Box::pin(import_snapshot(session, name)).await,
        Transaction::PrepareTransaction(_) => prepare_transaction(session).await,
        Transaction::CommitPrepared(name) => {
            Err(no_prepared_transaction(&session.block, "COMMIT PREPARED", name))
        }
        Transaction::RollbackPrepared(name) => {
            Err(no_prepared_transaction(&session.block, "ROLLBACK PREPARED", name))
        }
    }
}

fn begin_block(session: &mut Session, modes: &[TransactionMode]) -> SqlResult<()> {
    if session.block.is_explicit() {
        let message = "there is already a transaction in progress";
        session.cell.notice(warning(sqlstate::ACTIVE_SQL_TRANSACTION, message));
    }
    session.ensure_block().make_explicit();
    apply_modes(session, modes)
}

fn savepoint(session: &mut Session, name: &str) -> SqlResult<UtilityResult> {
    session.statement_succeeded();
    session.block.require_explicit("SAVEPOINT")?.set_savepoint(name, &session.cell);
    tag("SAVEPOINT")
}

fn release_savepoint(session: &mut Session, name: &str) -> SqlResult<UtilityResult> {
    let block = session.block.require_explicit("RELEASE SAVEPOINT")?;
    let was_read_only = block.is_read_only();
    block.release(name)?;
    if block.is_read_only() != was_read_only {
        let value = on_off(block.is_read_only()).to_owned();
        session.cell.set("transaction_read_only", Some(value), true);
    }
    session.portals.release_savepoint(block.savepoint_depth());
    tag("RELEASE")
}

fn roll_back_to_savepoint(session: &mut Session, name: &str) -> SqlResult<UtilityResult> {
    let block = session.block.require_explicit("ROLLBACK TO SAVEPOINT")?;
    block.roll_back_to(name, &session.cell)?;
    session.portals.roll_back_to_savepoint(block.savepoint_depth(), &session.cell);
    tag("ROLLBACK")
}

/// Undoes the settings of a failed block or savepoint without waiting for its ROLLBACK, so that the
/// client hears of that with the error. The modes that the block has inherited stay, for AND CHAIN.
pub fn undo_failed_settings(session: &Session) {
    let Some(block) = session.block.get().filter(|block| block.is_failed()) else { return };
    session.cell.undo_settings(block.setting_mark());
    if let Some(modes) = block.chained_modes().filter(|_| block.savepoint_depth() == 0) {
        set_modes(session, modes);
    }
}

fn set_modes(session: &Session, modes: &ModeValues) {
    modes.iter().for_each(|(mode, value)| session.cell.set(mode, value.clone(), true));
}

fn current_modes(session: &Session) -> ModeValues {
    let shown = |mode| session.cell.with_settings(|all| all.get(mode).map(str::to_owned));
    MODES.map(|mode| (mode, shown(mode)))
}

fn set_transaction(session: &mut Session, modes: &[TransactionMode]) -> SqlResult<UtilityResult> {
    if !session.in_transaction_block() {
        let message = "SET TRANSACTION can only be used in transaction blocks";
        session.cell.notice(warning(sqlstate::NO_ACTIVE_SQL_TRANSACTION, message));
    }
    // Open an implicit transaction block if needed, so that `modes` apply to the rest of the query
    // string or pipeline.
    session.ensure_block();
    apply_modes(session, modes)?;
    tag("SET")
}

/// PREPARE TRANSACTION rolls back and fails, as in PostgreSQL with two-phase commit disabled.
async fn prepare_transaction(session: &mut Session) -> SqlResult<UtilityResult> {
    let could_commit = session.block.is_explicit() && !session.block.is_failed();
    let is_temporary = session.block.get().is_some_and(Block::defines_temporary);
    let ended = end_block(session, false, false).await;
    if !could_commit {
        return ended;
    }
    if is_temporary {
        let message = "cannot PREPARE a transaction that has operated on temporary objects";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    Err(SqlError::new(
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        "prepared transactions are disabled",
    )
    .hint("Use COMMIT, which is atomic across all shards."))
}

/// The error of COMMIT PREPARED and ROLLBACK PREPARED, since no transaction is ever prepared.
fn no_prepared_transaction(block: &BlockState, command: &str, name: &str) -> SqlError {
    if block.is_explicit() {
        let message = format!("{command} cannot run inside a transaction block");
        return SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message);
    }
    let message = format!("prepared transaction with identifier \"{name}\" does not exist");
    SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
}

fn set_session_characteristics(
    session: &mut Session,
    modes: &[TransactionMode],
) -> SqlResult<UtilityResult> {
    let setting = |mode: &TransactionMode| match mode {
        TransactionMode::Isolation(level) => {
            Ok(("default_transaction_isolation", isolation_name(*level)))
        }
        TransactionMode::ReadOnly(on) => Ok(("default_transaction_read_only", on_off(*on))),
        TransactionMode::Deferrable(on) => Ok(("default_transaction_deferrable", on_off(*on))),
        TransactionMode::AsOf(_) => Err(unsupported("AS OF SYSTEM TIME for a whole session")
            .hint("Set quorate.max_staleness to allow stale reads.")),
    };
    for (name, value) in modes.iter().map(setting).collect::<SqlResult<Vec<_>>>()? {
        note_requested_isolation(&session.cell, name, value);
        session.cell.set(name, Some(value.to_owned()), false);
    }
    // Changes to settings are transactional, so open a transaction block if there is none. First
    // reset the current transaction modes, such as the isolation level, so that the new block uses
    // the defaults that were just set.
    if !session.block.is_open() {
        MODES.iter().for_each(|mode| session.cell.set(mode, None, true));
        session.ensure_block();
    }
    tag("SET")
}

pub fn apply_modes(session: &mut Session, modes: &[TransactionMode]) -> SqlResult<()> {
    for mode in modes {
        let block = session.block.get_mut().expect("a block is open");
        match mode {
            TransactionMode::Isolation(level) => {
                let (name, level) = ("transaction_isolation", isolation_name(*level));
                block.set_isolation(level)?;
                note_requested_isolation(&session.cell, name, level);
                session.cell.set(name, Some(level.to_owned()), true);
            }
            TransactionMode::AsOf(expression) => set_as_of(session, expression)?,
            TransactionMode::ReadOnly(on) => {
                if !*on && session.cell.with_settings(|settings| settings.reads_only()) {
                    return Err(unsupported(
                        "cannot set transaction read-write mode during recovery",
                    )
                    .hint(match session.services.node.is_standby() {
                        true => "A standby cluster is read-only.",
                        false => "Connections to --reader-addr are read-only.",
                    }));
                }
                match on {
                    true => block.make_read_only(),
                    false => block.make_read_write()?,
                }
                session.cell.set("transaction_read_only", Some(on_off(*on).to_owned()), true);
            }
            TransactionMode::Deferrable(on) => {
                session.cell.set("transaction_deferrable", Some(on_off(*on).to_owned()), true);
            }
        }
    }
    Ok(())
}

async fn end_block(session: &mut Session, commits: bool, chain: bool) -> SqlResult<UtilityResult> {
    if !session.block.is_explicit() {
        if chain {
            let what = if commits { "COMMIT AND CHAIN" } else { "ROLLBACK AND CHAIN" };
            return Err(SqlError::new(
                sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                format!("{what} can only be used in transaction blocks"),
            ));
        }
        session.cell.notice(warning(
            sqlstate::NO_ACTIVE_SQL_TRANSACTION,
            "there is no transaction in progress",
        ));
    }
    let committed = commits && !session.block.is_failed();
    end_transaction(session, committed, chain.then_some(BlockKind::Explicit)).await?;
    tag(if committed { "COMMIT" } else { "ROLLBACK" })
}

/// Commits or rolls back. With `chain`, opens a block of that kind with the same modes.
pub(super) async fn end_transaction(
    session: &mut Session,
    commits: bool,
    chain: Option<BlockKind>,
) -> SqlResult<()> {
    undo_failed_settings(session);
    let modes = match session.block.is_failed() {
        true => session.cell.with_settings(|settings| {
            let is_serializable = settings.get("transaction_isolation") == Some("serializable");
            let is_read_only = settings.get("transaction_read_only") == Some("on");
            (is_serializable, is_read_only || settings.reads_only())
        }),
        false => session.block.modes(),
    };
    let chained = chain.map(|kind| (kind, current_modes(session)));
    if commits {
        commit(session).await?;
    } else {
        roll_back(session);
    }
    if let Some((kind, chained)) = chained {
        set_modes(session, &chained);
        let now = session.services.now();
        session.block.begin(Block::new(kind, modes, now, &session.cell).chained(chained));
    }
    Ok(())
}

pub async fn set_constraints(
    session: &mut Session,
    set: &ast::SetConstraints,
) -> SqlResult<UtilityResult> {
    if !session.in_transaction_block() {
        session.cell.notice(warning(
            sqlstate::NO_ACTIVE_SQL_TRANSACTION,
            "SET CONSTRAINTS can only be used in transaction blocks",
        ));
    }
    // The setting also applies to the rest of a pipeline's implicit transaction.
    session.ensure_block();
    // Nothing is deferred before the first query, and the isolation level may still change.
    if let Some(block) = session.block.get().filter(|block| block.transaction().is_none())
        && set.constraints.is_none()
    {
        block.state().set_constraint_timing(&[(0, set.deferred)]);
        return tag("SET CONSTRAINTS");
    }
    let environment = statement_environment(session).await?;
    let mut chosen = Vec::new();
    match &set.constraints {
        None => chosen.push((0, set.deferred)),
        Some(names) => {
            for name in names {
                let catalog = &environment.catalog;
                let missing = |schema| {
                    SqlError::new(
                        sqlstate::INVALID_SCHEMA_NAME,
                        format!("schema \"{schema}\" does not exist"),
                    )
                };
                let schemas = match name.schema() {
                    Some(schema) => {
                        vec![catalog.schema_by_name(schema).ok_or_else(|| missing(schema))?.oid]
                    }
                    None => catalog.complete_path(environment.role.search_path()),
                };
                let found = catalog.constraints_named(&schemas, name.name());
                if found.is_empty() {
                    return Err(SqlError::new(
                        sqlstate::UNDEFINED_OBJECT,
                        format!("constraint \"{}\" does not exist", name.name()),
                    ));
                }
                for (oid, is_deferrable) in found {
                    if !is_deferrable && set.deferred {
                        return Err(SqlError::new(
                            sqlstate::WRONG_OBJECT_TYPE,
                            format!("constraint \"{}\" is not deferrable", name.name()),
                        ));
                    }
                    chosen.push((oid, set.deferred));
                }
            }
        }
    }
    environment.transaction.state.set_constraint_timing(&chosen);
    if !set.deferred {
        let all = chosen.iter().any(|(oid, _)| *oid == 0);
        let is_chosen = |constraint| all || chosen.iter().any(|(oid, _)| *oid == constraint);
        environment.transaction.take_passed_checks(is_chosen)?;
        let due = (environment.transaction)
            .take_immediate(|check| check.group.is_none() && is_chosen(check.constraint));
        run_blocking(session, move || executor::run_all_deferred(&*environment, &due)).await?;
    }
    tag("SET CONSTRAINTS")
}

fn isolation_name(level: IsolationLevel) -> &'static str {
    match level {
        IsolationLevel::ReadUncommitted => "read uncommitted",
        IsolationLevel::ReadCommitted => "read committed",
        IsolationLevel::RepeatableRead => "repeatable read",
        IsolationLevel::Serializable => "serializable",
    }
}

pub fn isolation_level(text: &str) -> SqlResult<IsolationLevel> {
    match text.to_ascii_lowercase().as_str() {
        "read uncommitted" => Ok(IsolationLevel::ReadUncommitted),
        "read committed" => Ok(IsolationLevel::ReadCommitted),
        "repeatable read" => Ok(IsolationLevel::RepeatableRead),
        "serializable" => Ok(IsolationLevel::Serializable),
        other => Err(SqlError::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("invalid value for parameter \"transaction_isolation\": \"{other}\""),
        )),
    }
}
