//! The `test_decoding` plugin: all changes of a database as lines of text, in the format of
//! PostgreSQL's module of that name.

use std::fmt::Write;

use catalog::{qualified, quote_identifier};
use pgoutput::Lsn;
use types::{Datum, SqlResult, oid};

use super::changes::Change;
use super::messages::LogicalMessage;
use super::pgoutput::sends_old_row;
use super::plugin::{Encoded, Header, Options, Output, boolean, invalid};
use super::tables::{IdentityKind, Selection, Table};
use crate::execution::environment::StatementEnvironment;
use crate::services::micros_of;
use crate::wire::values::write_text;

pub struct TestDecoding {
    includes_xids: bool,
    includes_timestamp: bool,
    is_local_only: bool,
}

impl TestDecoding {
    pub fn new(options: &Options) -> SqlResult<TestDecoding> {
        let mut plugin =
            TestDecoding { includes_xids: true, includes_timestamp: false, is_local_only: false };
        for (name, value) in options {
            let value = value.as_deref();
            match name.as_str() {
                "include-xids" => plugin.includes_xids = boolean(name, value)?,
                "include-timestamp" => plugin.includes_timestamp = boolean(name, value)?,
                "only-local" => plugin.is_local_only = boolean(name, value)?,
                // Empty transactions are always left out, and no transaction is streamed.
                "skip-empty-xacts" | "stream-changes" => drop(boolean(name, value)?),
                _ => {
                    let value = value.unwrap_or("(null)");
                    return Err(invalid(format!("option \"{name}\" = \"{value}\" is unknown")));
                }
            }
        }
        Ok(plugin)
    }

    fn with_xid(&self, word: &str, header: Header) -> String {
        if self.includes_xids { format!("{word} {}", header.xid) } else { word.to_owned() }
    }
}

fn name_of(table: &Table) -> String {
    qualified(table.schema_name(table.sent_as.schema), &table.sent_as.name)
}

/// The columns of a row. An old row has only the values of its replica identity that are not NULL.
fn columns(
    (table, row): (&Table, &[u8]),
    is_old: bool,
    environment: &StatementEnvironment,
) -> SqlResult<String> {
    let (values, mut line) = (table.codec.decode(row)?, String::new());
    for column in &table.columns {
        let (value, type_oid) = (&values[column.position], column.definition.type_oid);
        if is_old && (!column.is_key || value.is_null()) {
            continue;
        }
        let type_name = types::builtin::format_type(type_oid, -1)
            .or_else(|| catalog::objects::type_name(&table.catalog, environment, type_oid));
        let name = quote_identifier(&column.definition.name);
        let _ = write!(line, " {name}[{}]:", type_name.unwrap_or_default());
        let mut text = String::new();
        if !value.is_null() {
            write_text(&mut text, type_oid, value, environment)?;
        }
        let _ = match type_oid {
            _ if value.is_null() => write!(line, "null"),
            oid::BOOL => write!(line, "{}", matches!(value, Datum::Bool(true))),
            oid::INT2 | oid::INT4 | oid::INT8 | oid::OID => write!(line, "{text}"),
            oid::FLOAT4 | oid::FLOAT8 | oid::NUMERIC => write!(line, "{text}"),
            oid::BIT | oid::VARBIT => write!(line, "B'{text}'"),
            _ => write!(line, "'{}'", text.replace('\'', "''")),
        };
    }
    Ok(line)
}

impl Output for TestDecoding {
    fn selection(&self) -> Selection {
        Selection::All
    }

    fn is_local_only(&self) -> bool {
        self.is_local_only
    }

    fn sends_messages(&self) -> bool {
        true
    }

    fn message(&self, message: &LogicalMessage, _: Lsn, _: &StatementEnvironment) -> Vec<u8> {
        let (kind, size) = (u8::from(message.is_transactional), message.content.len());
        let head = format!(
            "message: transactional: {kind} prefix: {}, sz: {size} content:",
            message.prefix
        );
        [head.as_bytes(), &message.content].concat()
    }

    fn begin(&self, header: Header) -> Vec<u8> {
        self.with_xid("BEGIN", header).into_bytes()
    }

    fn change(
        &mut self,
        change: &Change,
        environment: &StatementEnvironment,
    ) -> SqlResult<Encoded> {
        let row = |table: &Table, row: &[u8], is_old| columns((table, row), is_old, environment);
        let line = match change {
            Change::Truncate(tables) => {
                let names: Vec<String> = tables.iter().map(|table| name_of(table)).collect();
                format!("table {}: TRUNCATE: (no-flags)", names.join(", "))
            }
            Change::Delete { table, .. } if table.identity == IdentityKind::Nothing => {
                format!("table {}: DELETE: (no-tuple-data)", name_of(table))
            }
            Change::Delete { table, old } => {
                format!("table {}: DELETE:{}", name_of(table), row(table, old, true)?)
            }
            Change::Update { table, old, new, .. } => {
                let old = match old {
                    Some(old) if sends_old_row(table, old, new)? => {
                        format!(" old-key:{} new-tuple:", row(table, old, true)?)
                    }
                    Some(_) | None => String::new(),
                };
                format!("table {}: UPDATE:{old}{}", name_of(table), row(table, new, false)?)
            }
            Change::Insert { table, new } => {
                format!("table {}: INSERT:{}", name_of(table), row(table, new, false)?)
            }
        };
        Ok(Encoded { definitions: Vec::new(), change: line.into_bytes() })
    }

    fn commit(&self, header: Header, environment: &StatementEnvironment) -> SqlResult<Vec<u8>> {
        let mut line = self.with_xid("COMMIT", header);
        if self.includes_timestamp {
            line.push_str(" (at ");
            let time = Datum::TimestampTz(micros_of(header.committed_at));
            write_text(&mut line, oid::TIMESTAMPTZ, &time, environment)?;
            line.push(')');
        }
        Ok(line.into_bytes())
    }
}
