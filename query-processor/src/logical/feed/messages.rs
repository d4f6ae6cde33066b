//! `pg_logical_emit_message`: how a message gets into a commit, and out of it.
//!
//! A message is written as [markers](commit::export_markers), so only the journals keep it, and a
//! rollback discards it like any write. Each key holds one part of the encoded message:
//!
//! ```text
//!  index prefix ‖ number of the message (8) ‖ number of the part (4) ‖ bytes
//! ```

use std::sync::atomic::{AtomicU64, Ordering};

use change_feed::lsn;
use commit::CommitFailure;
use protocol::Timestamp;
use protocol::key::SystemIndex;
use protocol::transaction::{DecidedTransaction, Write};
use serde::{Deserialize, Serialize};
use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use super::plugin::invalid;
use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::logical::slots::lineage;
use crate::services::commit::check_size;
use crate::services::{Services, interruptible};
use crate::transaction::Transaction;
use crate::transaction::state::TransactionState;

const PART_BYTES: usize = 2_048;

/// Orders the messages of a transaction, which stays in one process.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// A stored format.
#[derive(Serialize, Deserialize)]
pub struct LogicalMessage {
    database: Oid,
    pub is_transactional: bool,
    pub prefix: String,
    pub content: Vec<u8>,
}

impl LogicalMessage {
    fn write(&self, transaction: &Transaction) -> SqlResult<()> {
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        let start = [&SystemIndex::MessageMarkers.prefix()[..], &number].concat();
        let encoded = postcard::to_vec(self).expect("plain data");
        for (bytes, part) in encoded.chunks(PART_BYTES).zip(0_u32..) {
            limits::check();
            let key = [&start[..], &part.to_be_bytes(), bytes].concat().into();
            transaction.write(Write { key, value: None, class: None })?;
        }
        Ok(())
    }

    /// Commits the message in a transaction of its own, and returns the commit's timestamp.
    fn commit_alone(&self, services: &Services) -> SqlResult<Timestamp> {
        check_size(services, self.prefix.len() + self.content.len())?;
        let snapshot = services.committer.fresh_snapshot(Timestamp::ZERO);
        let (tau, storage) =
            (interruptible::block_on(services, snapshot)?, services.storage.clone());
        let transaction = Transaction::new(
            TransactionState::internal(services.now()),
            tau,
            false,
            storage,
            services.config.limits,
        );
        self.write(&transaction)?;
        transaction.finish_statement();
        let id = transaction.id(services.clock.now().latest);
        interruptible::block_on(services, async {
            let outcome = services.committer.commit_visibly(transaction.commit_request()).await;
            outcome.map_err(|failure| match failure {
                CommitFailure::Refused(refusal) => errors::from_refusal(refusal, |_, _| None),
                CommitFailure::Unknown { reason, .. } => errors::outcome_unknown(id, &reason),
            })
        })
    }
}

/// Returns the message's LSN. That of a transactional message is not known before the commit, so
/// the result is then the position of the transaction's snapshot.
pub fn emit(environment: &StatementEnvironment, arguments: &[Datum]) -> SqlResult<Datum> {
    let services = &environment.services;
    services.require_primary("pg_logical_emit_message")?;
    let (is_transactional, prefix, content): (_, _, &[u8]) = match arguments {
        [Datum::Bool(kind), Datum::Text(prefix), Datum::Text(text)] => {
            (*kind, prefix, text.as_bytes())
        }
        [Datum::Bool(kind), Datum::Text(prefix), Datum::Bytea(bytes)] => (*kind, prefix, bytes),
        _ => return Err(invalid("invalid arguments of pg_logical_emit_message")),
    };
    limits::reserve(3 * (prefix.len() + content.len()));
    let message = LogicalMessage {
        database: environment.session.database_oid(),
        is_transactional,
        prefix: prefix.to_string(),
        content: content.to_vec(),
    };
    let tau = match is_transactional {
        true => {
            message.write(&environment.transaction).map(|()| environment.transaction.tau_start())
        }
        false => message.commit_alone(services),
    };
    Ok(Datum::Unsigned(lsn::end(lineage(services)?.present(tau?)).0))
}

/// The messages that `commits` have for `database`, in the order in which they were emitted.
pub fn read(commits: &[DecidedTransaction], database: Oid) -> SqlResult<Vec<LogicalMessage>> {
    let damaged = || SqlError::new(sqlstate::DATA_CORRUPTED, "could not decode a logical message");
    let (start, mut encoded) = (SystemIndex::MessageMarkers.prefix(), Vec::<Vec<u8>>::new());
    for write in commits.iter().flat_map(|commit| commit.writes.system_writes()) {
        let Some(rest) = write.key.strip_prefix(&start[..]) else { continue };
        let rest = rest.get(size_of::<u64>()..).and_then(<[u8]>::split_first_chunk);
        let (part, bytes) = rest.ok_or_else(damaged)?;
        match u32::from_be_bytes(*part) {
            0 => encoded.push(bytes.to_vec()),
            _ => encoded.last_mut().ok_or_else(damaged)?.extend_from_slice(bytes),
        }
    }
    let decode = |bytes: Vec<u8>| postcard::from_bytes(&bytes).map_err(|_| damaged());
    let mut messages =
        encoded.into_iter().map(decode).collect::<SqlResult<Vec<LogicalMessage>>>()?;
    messages.retain(|message| message.database == database);
    Ok(messages)
}
