//! COPY TO STDOUT: streams a table or a query, one CopyData message per row.

use std::sync::Arc;

use bytes::BytesMut;
use catalog::Relation;
use pgwire::messages::copy::{CopyData, CopyDone, CopyOutResponse};
use planner::plan::{OutputColumn, StatementKind};
use syntax::ast::{self, CopySource};
use types::charset::Charset;
use types::{Datum, SqlResult};

use crate::errors::guarded;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{BATCH_ROWS, is_planned};
use crate::session::Session;
use crate::session::execute::{next_batch, start_plan};
use crate::session::output::complete_utility;
use crate::session::portal::Running;
use crate::session::snapshot::statement_environment;
use crate::statements::arguments::Arguments;
use crate::statements::copy::options::{CopyFormat, CopyOptions, Header, refused};
use crate::statements::copy::{binary, copied, lines};
use crate::statements::{find_relation, parse_one};
use crate::wire::{self, Format};

pub async fn copy_out(session: &mut Session, copy: &ast::Copy, text: &Arc<str>) -> SqlResult<()> {
    let mut options = CopyOptions::read(&copy.options, false)?;
    let charset = *options.charset.get_or_insert(session.client.charset());
    let (mut running, names) = start(session, copy, text, &options).await?;
    let (columns, environment) = (Arc::clone(&running.columns), Arc::clone(&running.environment));
    let is_binary = options.format == CopyFormat::Binary;
    let response = CopyOutResponse::new(
        i8::from(is_binary),
        columns.len() as i16,
        vec![i16::from(is_binary); columns.len()],
    );
    wire::put(session.client.output(), &response);
    if options.header == Header::Yes {
        let header: Vec<Option<String>> = names.iter().cloned().map(Some).collect();
        wire::message(session.client.output(), b'd', |output| {
            write_line(output, &header, &options, &[])
        })?;
    }
    // The binary header is sent in the same CopyData message as the data that follows it.
    let mut header = if is_binary { binary::header() } else { Vec::new() };
    let (formats, mut codec) = (vec![Format::Binary; columns.len()], environment.codec(charset));
    let mut sent = 0;
    loop {
        let step;
        (running, step) = next_batch(session, running, BATCH_ROWS.get(), sent).await?;
        sent += step.rows.len() as u64;
        session.client.send_notices();
        for row in &step.rows {
            wire::message(session.client.output(), b'd', |output| {
                if !is_binary {
                    return limits::catch(|| {
                        write_line(
                            output,
                            &text_fields(row, &columns, &environment)?,
                            &options,
                            &names,
                        )
                    });
                }
                output.extend_from_slice(&std::mem::take(&mut header));
                wire::tuple(output, row, &columns, &formats, &mut codec)
            })?;
            if session.client.is_output_full() {
                session.client.flush_rows(&running).await?;
            }
        }
        if step.tag.is_some() {
            break;
        }
    }
    if is_binary {
        header.extend_from_slice(&binary::trailer());
        wire::put(session.client.output(), &CopyData::new(header.into()));
    }
    wire::put(session.client.output(), &CopyDone::new());
    complete_utility(session, &format!("COPY {sent}"));
    Ok(())
}

/// Starts the query of a COPY TO. Returns the running query and its column names.
async fn start(
    session: &mut Session,
    copy: &ast::Copy,
    text: &Arc<str>,
    options: &CopyOptions,
) -> SqlResult<(Box<Running>, Vec<String>)> {
    let environment = statement_environment(session).await?;
    let (statement, relation) = match &copy.source {
        CopySource::Statement(statement) if !is_planned(statement) => {
            return Err(refused("COPY (SELECT INTO) is not supported"));
        }
        CopySource::Statement(statement) => ((**statement).clone(), None),
        CopySource::Table { name, columns } => {
            let relation = find_relation(&environment, name)?;
            (select_from(name, &relation, columns)?, Some(relation))
        }
    };
    let prepared = Arguments::default().prepare(text, statement, session.services.now());
    let plan = guarded(|| prepared.plan(&environment))?;
    if plan.kind != StatementKind::Select && plan.root.columns.is_empty() {
        return Err(refused("COPY query must have a RETURNING clause"));
    }
    let names: Vec<String> = plan.root.columns.iter().map(|column| column.name.clone()).collect();
    options.check_columns(&names, relation.as_deref())?;
    Ok((start_plan(session, &prepared, environment, plan, Vec::new(), &[]).await?, names))
}

/// The query for `COPY table TO`. It includes partitions, but not tables that inherit.
fn select_from(
    name: &ast::ObjectName,
    relation: &Relation,
    columns: &[String],
) -> SqlResult<ast::Statement> {
    let columns: Vec<String> = copied(relation, columns)?
        .iter()
        .map(|column| catalog::quote_identifier(&column.name))
        .collect();
    let table: Vec<String> =
        name.parts.iter().map(|part| catalog::quote_identifier(part)).collect();
    let only = if relation.is_partitioned() { "" } else { "ONLY " };
    parse_one(&format!("SELECT {} FROM {only}{}", columns.join(", "), table.join(".")))
}

fn write_line(
    output: &mut BytesMut,
    fields: &[Option<String>],
    options: &CopyOptions,
    names: &[String],
) -> SqlResult<()> {
    limits::reserve(fields.iter().flatten().map(String::len).sum());
    let mut line = Vec::new();
    lines::write_row(&mut line, fields, options, names);
    match options.charset.filter(|charset| !charset.is_identity()) {
        Some(charset) => output.extend_from_slice(&charset.encode(&Charset::UTF8.decode(&line)?)?),
        None => output.extend_from_slice(&line),
    }
    Ok(())
}

fn text_fields(
    row: &[Datum],
    columns: &[OutputColumn],
    environment: &StatementEnvironment,
) -> SqlResult<Vec<Option<String>>> {
    row.iter()
        .zip(columns)
        .map(|(datum, column)| {
            if datum.is_null() {
                return Ok(None);
            }
            let mut text = String::new();
            wire::values::write_text(&mut text, column.ty.oid, datum, environment)?;
            limits::check();
            Ok(Some(text))
        })
        .collect()
}
