//! COPY FROM STDIN and COPY TO STDOUT.
//!
//! COPY FROM reads messages on the connection task and passes chunks to a worker thread, which
//! parses and inserts rows. If the same transaction created or truncated the table, rows are
//! committed ahead in bulk, so the load is not bounded by the transaction's limits. For a plain
//! table, [`loader`] then encodes them on all cores. COPY TO streams its rows.

mod binary;
mod decoder;
mod export;
mod fields;
pub(crate) mod importer;
mod line_start;
mod lines;
mod loader;
pub(crate) mod options;
mod packer;
mod values;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use catalog::{Column, Relation};
use pgwire::messages::copy::CopyInResponse;
use protocol::threshold::Threshold;
use session::connection::Frame;
use syntax::ast::{self, CopyDirection, CopySource, CopyTarget};
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::services::interruptible;
use crate::session::Session;
use crate::session::admission::count_writes;
use crate::session::execute::run_blocking;
use crate::session::locking::lock_relations;
use crate::session::output::{complete_utility, send_error};
use crate::session::snapshot::statement_environment;
use crate::statements::copy::importer::Importer;
use crate::statements::copy::options::{CopyFormat, CopyOptions};
use crate::statements::find_relation;
use crate::{governor, wire};

/// Bytes of input gathered before they are handed to the thread that inserts.
const CHUNK_BYTES: Threshold = Threshold::new(1 << 20, 1..=256);

/// Runs a COPY statement to its end, its CommandComplete included.
pub async fn run(session: &mut Session, copy: &ast::Copy, text: &Arc<str>) -> SqlResult<()> {
    match &copy.target {
        CopyTarget::Client => {}
        CopyTarget::File(_) => {
            return Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "COPY to or from a file of the server is not supported",
            )
            .hint("Use COPY … FROM STDIN / TO STDOUT, or psql's \\copy."));
        }
        CopyTarget::Program(_) => {
            return Err(SqlError::new(
                sqlstate::INSUFFICIENT_PRIVILEGE,
                "COPY to or from an external program is not allowed",
            ));
        }
    }
    let is_from = copy.direction == CopyDirection::From;
    options::inapplicable(&copy.options, is_from).for_each(|warning| session.cell.notice(warning));
    match copy.direction {
        CopyDirection::From => Box::pin(copy_in(session, copy)).await,
        CopyDirection::To => Box::pin(export::copy_out(session, copy, text)).await,
    }
}

async fn copy_in(session: &mut Session, copy: &ast::Copy) -> SqlResult<()> {
    let mut options = CopyOptions::read(&copy.options, true)?;
    options.charset.get_or_insert(session.client.charset());
    let overall = i8::from(options.format == CopyFormat::Binary);
    let CopySource::Table { name, columns } = &copy.source else {
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, "COPY FROM needs a table"));
    };
    let mut environment = statement_environment(session).await?;
    while environment.transaction.is_locking() {
        let target = [(find_relation(&environment, name)?.oid, locks::Mode::RowExclusive)];
        if lock_relations(session, &environment, &target, locks::Wait::Queue).await? {
            break;
        }
        environment = statement_environment(session).await?;
    }
    let (name, wanted, filter) = (name.clone(), columns.clone(), copy.filter.clone());
    let mut importer = run_blocking(session, move || {
        Importer::new(environment, &name, &wanted, options, filter.as_ref())
    })
    .await?;
    let formats = importer.column_formats();
    session.client.send_notices();
    let response = CopyInResponse::new(overall, formats.len() as i16, formats);
    wire::put(session.client.output(), &response);
    session.client.flush().await.map_err(|_| client_lost())?;
    let mut chunk = BytesMut::new();
    loop {
        let frame = next_frame(session).await?;
        match frame.kind {
            b'd' => {
                match chunk.is_empty() && frame.body.len() >= CHUNK_BYTES.get() {
                    true => chunk = frame.body,
                    false => chunk.extend_from_slice(&frame.body),
                }
                if chunk.len() >= CHUNK_BYTES.get() {
                    let taken = std::mem::take(&mut chunk).freeze();
                    importer = insert(session, importer, taken, false).await?;
                }
            }
            b'c' => break,
            b'f' => {
                let end = frame.body.iter().position(|byte| *byte == 0);
                let reason = session
                    .client
                    .charset()
                    .decode(&frame.body[..end.unwrap_or(frame.body.len())])?;
                return Err(SqlError::new(
                    sqlstate::QUERY_CANCELED,
                    format!("COPY from stdin failed: {reason}"),
                ));
            }
            // Flush and Sync are ignored while data is expected.
            b'H' | b'S' => {}
            kind => {
                let violation = |text: &str| SqlError::new(sqlstate::PROTOCOL_VIOLATION, text);
                let text = format!("unexpected message type 0x{kind:02X} during COPY from stdin");
                send_error(session, &violation(&text), "");
                // The client would take the replies to its next message for those to this one.
                let text = "terminating connection because protocol synchronization was lost";
                return Err(violation(text).severity(Severity::Fatal));
            }
        }
    }
    let importer = insert(session, importer, chunk.freeze(), true).await?;
    let rows = run_blocking(session, move || importer.finish()).await?;
    count_writes(session)?;
    complete_utility(session, &format!("COPY {rows}"));
    Ok(())
}

fn client_lost() -> SqlError {
    SqlError::new(
        sqlstate::CONNECTION_FAILURE,
        "unexpected EOF on client connection with an open transaction",
    )
    .severity(Severity::Fatal)
}

/// The next message during COPY. A cancel, a timeout or a lack of memory ends the wait.
async fn next_frame(session: &mut Session) -> SqlResult<Frame> {
    loop {
        match session.client.buffered_frame() {
            Ok(Some(frame)) => return Ok(frame),
            Ok(None) => {}
            Err(_) => {
                return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, "invalid message length")
                    .severity(Severity::Fatal));
            }
        }
        governor::admit_input(session.client.buffered_bytes())?;
        session.governor.check()?;
        session.client.queue_notices().await;
        let read = {
            let reading = std::pin::pin!(session.client.read_more());
            interruptible::wait(reading, || session.governor.check()).await?
        };
        if !matches!(read, Ok(true)) {
            session.client.disconnect();
            return Err(client_lost());
        }
    }
}

async fn insert(
    session: &mut Session,
    mut importer: Importer,
    bytes: Bytes,
    last: bool,
) -> SqlResult<Importer> {
    run_blocking(session, move || {
        importer.take(&bytes, last)?;
        Ok(importer)
    })
    .await
}

/// The columns in COPY's column list, or all non-generated columns if there is no such list.
fn copied<'a>(relation: &'a Relation, wanted: &[String]) -> SqlResult<Vec<&'a Column>> {
    if wanted.is_empty() {
        return Ok(relation.live_columns().filter(|column| !column.is_generated()).collect());
    }
    let mut columns: Vec<&Column> = Vec::with_capacity(wanted.len());
    for name in wanted {
        let column = relation.column(name).ok_or_else(|| {
            SqlError::new(
                sqlstate::UNDEFINED_COLUMN,
                format!("column \"{name}\" of relation \"{}\" does not exist", relation.name),
            )
        })?;
        if column.is_generated() {
            return Err(SqlError::new(
                sqlstate::INVALID_COLUMN_REFERENCE,
                format!("column \"{name}\" is a generated column"),
            )
            .detail("Generated columns cannot be used in COPY."));
        }
        if columns.iter().any(|listed| listed.number == column.number) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_COLUMN,
                format!("column \"{name}\" specified more than once"),
            ));
        }
        columns.push(column);
    }
    Ok(columns)
}
