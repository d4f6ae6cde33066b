//! BEGIN, COMMIT, ROLLBACK, savepoints, SET TRANSACTION and SET CONSTRAINTS.

use syntax::ast::{self, IsolationLevel, Transaction, TransactionMode};
use types::{SqlError, SqlResult, sqlstate};

use crate::errors::{unsupported, warning};
use crate::execution::transaction_modes::{isolation_set_too_late, read_write_set_too_late};
use crate::services::snapshots::Age;
use crate::session::Session;
use crate::session::block::{Block, BlockKind};
use crate::settings::MODES;
use crate::statements::set::on_off;
use crate::statements::{Answer, tag};

impl Session {
    pub async fn transaction_control(&mut self, control: &Transaction) -> SqlResult<Answer> {
        match control {
            Transaction::Begin { modes, start } => {
                let name = if *start { "START TRANSACTION" } else { "BEGIN" };
                let now = self.services.now();
                match &mut self.block {
                    Some(block) if block.kind == BlockKind::Explicit => {
                        self.cell.notice(warning(
                            sqlstate::ACTIVE_SQL_TRANSACTION,
                            "there is already a transaction in progress",
                        ));
                    }
                    Some(block) => block.kind = BlockKind::Explicit,
                    None => {
                        self.ensure_block();
                        let block = self.block.as_mut().expect("just made");
                        block.kind = BlockKind::Explicit;
                        block.started_at = now;
                    }
                }
                self.apply_modes(modes)?;
                tag(name)
            }
            Transaction::Commit { chain } => self.end_block(true, *chain).await,
            Transaction::Rollback { chain } => self.end_block(false, *chain).await,
            Transaction::Savepoint { name, .. } => {
                self.require_block("SAVEPOINT")?;
                let mark = self.cell.setting_mark();
                self.statement_succeeded();
                let block = self.block.as_mut().expect("required above");
                block.set_savepoint(name, mark);
                tag("SAVEPOINT")
            }
            Transaction::Release { name, .. } => {
                self.require_block("RELEASE SAVEPOINT")?;
                let block = self.block.as_mut().expect("required above");
                let was_read_only = block.read_only;
                block.release(name)?;
                if block.read_only != was_read_only {
                    self.cell.set(
                        "transaction_read_only",
                        Some(on_off(block.read_only).to_owned()),
                        true,
                    );
                }
                self.release_portals_of_savepoint();
                tag("RELEASE")
            }
            Transaction::RollbackTo { name, .. } => {
                self.require_block("ROLLBACK TO SAVEPOINT")?;
                let mark = self.block.as_mut().expect("required above").roll_back_to(name)?;
                self.cell.undo_settings(mark);
                self.close_portals_of_savepoint();
                tag("ROLLBACK")
            }
            Transaction::Set(modes) => {
                if !self.in_explicit_block() && !self.simple_query.is_multi_statement() {
                    self.cell.notice(warning(
                        sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                        "SET TRANSACTION can only be used in transaction blocks",
                    ));
                }
                // A query string or a pipeline is a transaction too.
                self.ensure_block();
                self.apply_modes(modes)?;
                tag("SET")
            }
            Transaction::SetSessionCharacteristics(modes) => {
                self.set_session_characteristics(modes)
            }
            Transaction::SetSnapshot(name) => Box::pin(self.import_snapshot(name)).await,
            Transaction::PrepareTransaction(_) => {
                let is_sound = self.in_explicit_block()
                    && self.block.as_ref().is_some_and(|block| !block.failed);
                let is_temporary = self.block.as_ref().is_some_and(|block| block.defines_temporary);
                let ended = self.end_block(false, false).await;
                if !is_sound {
                    return ended;
                }
                if is_temporary {
                    let message =
                        "cannot PREPARE a transaction that has operated on temporary objects";
                    return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
                }
                Err(SqlError::new(
                    sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    "prepared transactions are disabled",
                )
                .hint("Use COMMIT, which is atomic across all shards."))
            }
            Transaction::CommitPrepared(name) | Transaction::RollbackPrepared(name) => {
                if self.in_explicit_block() {
                    let word = match control {
                        Transaction::CommitPrepared(_) => "COMMIT PREPARED",
                        _ => "ROLLBACK PREPARED",
                    };
                    return Err(SqlError::new(
                        sqlstate::ACTIVE_SQL_TRANSACTION,
                        format!("{word} cannot run inside a transaction block"),
                    ));
                }
                // None ever is.
                Err(SqlError::new(
                    sqlstate::UNDEFINED_OBJECT,
                    format!("prepared transaction with identifier \"{name}\" does not exist"),
                ))
            }
        }
    }

    fn set_session_characteristics(&mut self, modes: &[TransactionMode]) -> SqlResult<Answer> {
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
            self.cell.set(name, Some(value.to_owned()), false);
        }
        // The change needs a transaction to commit with. One that begins here has the new defaults.
        if self.block.is_none() {
            MODES.iter().for_each(|mode| self.cell.set(mode, None, true));
            self.ensure_block();
        }
        tag("SET")
    }

    pub fn apply_modes(&mut self, modes: &[TransactionMode]) -> SqlResult<()> {
        for mode in modes {
            let block = self.block.as_mut().expect("a block is open");
            match mode {
                TransactionMode::Isolation(level) => {
                    let serializable = *level == IsolationLevel::Serializable;
                    if block
                        .transaction
                        .as_ref()
                        .is_some_and(|open| open.differs_from_level(isolation_name(*level)))
                    {
                        return Err(isolation_set_too_late());
                    }
                    if !block.savepoints.is_empty() && serializable != block.serializable {
                        return Err(SqlError::new(
                            sqlstate::ACTIVE_SQL_TRANSACTION,
                            "SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction",
                        ));
                    }
                    block.serializable = serializable;
                    self.cell.set(
                        "transaction_isolation",
                        Some(isolation_name(*level).to_owned()),
                        true,
                    );
                }
                TransactionMode::AsOf(expression) => self.set_as_of(expression)?,
                TransactionMode::ReadOnly(on) => {
                    if !*on && self.cell.with_settings(|settings| settings.reads_only()) {
                        return Err(unsupported(
                            "cannot set transaction read-write mode during recovery",
                        )
                        .hint(match self.services.node.is_standby() {
                            true => "A standby cluster is read-only.",
                            false => "Connections to --reader-addr are read-only.",
                        }));
                    }
                    if !*on && matches!(block.age, Age::At(_)) {
                        return Err(SqlError::new(
                            sqlstate::ACTIVE_SQL_TRANSACTION,
                            "AS OF SYSTEM TIME transactions are read-only",
                        ));
                    }
                    if !*on && block.read_only && !block.savepoints.is_empty() {
                        let message =
                            "cannot set transaction read-write mode inside a read-only transaction";
                        return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message));
                    }
                    if !*on && block.read_only && block.transaction.is_some() {
                        return Err(read_write_set_too_late());
                    }
                    block.read_only = *on;
                    self.cell.set("transaction_read_only", Some(on_off(*on).to_owned()), true);
                }
                TransactionMode::Deferrable(on) => {
                    self.cell.set("transaction_deferrable", Some(on_off(*on).to_owned()), true);
                }
            }
        }
        Ok(())
    }

    pub fn require_block(&self, what: &str) -> SqlResult<()> {
        match &self.block {
            Some(block) if block.kind == BlockKind::Explicit => Ok(()),
            _ => Err(SqlError::new(
                sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                format!("{what} can only be used in transaction blocks"),
            )),
        }
    }

    pub async fn end_block(&mut self, commit: bool, chain: bool) -> SqlResult<Answer> {
        let (explicit, failed, modes) = match &self.block {
            Some(block) => (
                block.kind == BlockKind::Explicit,
                block.failed,
                (block.serializable, block.read_only),
            ),
            None => (false, false, (false, false)),
        };
        if !explicit {
            if chain {
                let what = if commit { "COMMIT AND CHAIN" } else { "ROLLBACK AND CHAIN" };
                return Err(SqlError::new(
                    sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                    format!("{what} can only be used in transaction blocks"),
                ));
            }
            self.cell.notice(warning(
                sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                "there is no transaction in progress",
            ));
        }
        let committed = commit && !failed;
        let shown = |mode| {
            self.cell.with_settings(|settings| (mode, settings.get(mode).map(str::to_owned)))
        };
        let chained = chain.then(|| MODES.map(shown));
        if committed {
            self.commit().await?;
        } else {
            self.roll_back();
        }
        if let Some(chained) = chained {
            chained.into_iter().for_each(|(mode, value)| self.cell.set(mode, value, true));
            let now = self.services.now();
            self.block = Some(Block::new(BlockKind::Explicit, modes.0, modes.1, now));
        }
        tag(if committed { "COMMIT" } else { "ROLLBACK" })
    }

    pub async fn set_constraints(&mut self, set: &ast::SetConstraints) -> SqlResult<Answer> {
        if !self.in_transaction_block() {
            self.cell.notice(warning(
                sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                "SET CONSTRAINTS can only be used in transaction blocks",
            ));
            return tag("SET CONSTRAINTS");
        }
        let environment = self.environment().await?;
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
                        None => catalog.complete_path(&environment.search_path),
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
        let block = self.block.as_mut().expect("a block is open");
        block.constraint_timing.extend(chosen.iter().copied());
        if !set.deferred {
            let all = chosen.iter().any(|(oid, _)| *oid == 0);
            let due = environment.transaction.take_immediate(|check| {
                all || chosen.iter().any(|(oid, _)| *oid == check.constraint)
            });
            self.run_blocking(move || {
                due.iter().try_for_each(|check| executor::run_deferred(&*environment, check))
            })
            .await?;
        }
        tag("SET CONSTRAINTS")
    }
}

pub fn isolation_name(level: IsolationLevel) -> &'static str {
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
