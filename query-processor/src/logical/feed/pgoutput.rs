//! The `pgoutput` plugin. Protocol versions 2 to 4 add only messages for streamed and prepared
//! transactions, which are never sent.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::BytesMut;
use catalog::ReplicaIdentity;
use change_feed::lsn;
use pgoutput::{Lsn, Message, OldRow, Tuple, Value};
use types::charset::Charset;
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::changes::Change;
use super::messages::LogicalMessage;
use super::plugin::{Encoded, Header, Options, Output, boolean, check_distinct, invalid};
use super::tables::{IdentityKind, Selection, Table};
use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::services::micros_of;
use crate::wire::Format;

const NEWEST_VERSION: u32 = 4;
/// Types with lower OIDs are the same in every PostgreSQL, and need no Type message.
const FIRST_DESCRIBED_TYPE: Oid = 10_000;

pub struct PgOutput {
    publications: Vec<String>,
    format: Format,
    is_local_only: bool,
    sends_messages: bool,
    /// The definition that was last sent for each relation, and the table that it was made from.
    described: HashMap<Oid, (Arc<Table>, pgoutput::Relation)>,
}

fn encoded(message: &Message<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.encode(&mut bytes);
    bytes
}

/// Encodes a message that has names. A character that the consumer's encoding lacks becomes `?`.
fn encoded_in(message: &Message<'_>, charset: Charset) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.encode_with(&mut bytes, &|name| charset.encode_lossy(name));
    bytes
}

/// Splits a list of identifiers at its commas. Unquoted names are folded to lower case. A name
/// that is repeated counts once.
fn split_names(list: &str) -> Option<Vec<String>> {
    let mut is_quoted = false;
    let is_separator = |character: char| {
        limits::check();
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    };
    let name = |part: &str| match part.trim().strip_prefix('"') {
        Some(quoted) => Some(quoted.strip_suffix('"')?.replace("\"\"", "\"")),
        None => Some(part.trim().to_ascii_lowercase()),
    };
    let (mut names, mut seen) = (Vec::new(), HashSet::new());
    for part in list.split(is_separator) {
        let name = name(part).filter(|name| !name.is_empty())?;
        if seen.insert(name.clone()) {
            names.push(name);
        }
    }
    Some(names)
}

impl PgOutput {
    pub fn new(options: &Options) -> SqlResult<PgOutput> {
        check_distinct(options)?;
        let (mut version, mut publications) = (0, Vec::new());
        let (mut is_binary, mut is_local_only, mut sends_messages) = (false, false, false);
        for (name, value) in options {
            let (value, text) = (value.as_deref(), value.as_deref().unwrap_or_default());
            match name.as_str() {
                "proto_version" => {
                    version = text.parse().map_err(|_| invalid("invalid proto_version"))?;
                }
                "publication_names" => {
                    publications = split_names(text).ok_or_else(|| {
                        SqlError::new(sqlstate::INVALID_NAME, "invalid publication_names syntax")
                    })?;
                }
                "binary" => is_binary = boolean(name, value)?,
                "streaming" if text.eq_ignore_ascii_case("parallel") => {}
                // This permits sending a transaction before its commit, but does not require it.
                "streaming" => drop(boolean(name, value)?),
                "messages" => sends_messages = boolean(name, value)?,
                "two_phase" if boolean(name, value)? => {
                    return Err(errors::unsupported("two-phase decoding"));
                }
                "two_phase" => {}
                "origin" if text.eq_ignore_ascii_case("any") => {}
                "origin" if text.eq_ignore_ascii_case("none") => is_local_only = true,
                "origin" => return Err(invalid(format!("unrecognized origin value: \"{text}\""))),
                _ => return Err(invalid(format!("unrecognized pgoutput option: {name}"))),
            }
        }
        if !(1..=NEWEST_VERSION).contains(&version) {
            let supported = if version == 0 { "1 or higher" } else { "4 or lower" };
            let message = format!(
                "client sent proto_version={version} but server only supports protocol {supported}"
            );
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        if publications.is_empty() {
            return Err(invalid("publication_names parameter missing"));
        }
        let format = if is_binary { Format::Binary } else { Format::Text };
        Ok(PgOutput {
            publications,
            format,
            is_local_only,
            sends_messages,
            described: HashMap::new(),
        })
    }

    /// Adds the Type and Relation messages of `table`, unless the consumer has them.
    fn describe(
        &mut self,
        table: &Arc<Table>,
        charset: Charset,
        definitions: &mut Vec<Vec<u8>>,
    ) -> SqlResult<()> {
        let known = self.described.get(&table.sent_as.oid);
        if known.is_some_and(|(known, _)| Arc::ptr_eq(known, table)) {
            return Ok(());
        }
        let relation = relation_message(table);
        if known.is_none_or(|(_, known)| *known != relation) {
            // A consumer finds tables and columns by name, so these must be converted exactly.
            let columns = relation.columns.iter().map(|column| &column.name);
            for name in columns.chain([&relation.schema, &relation.name]) {
                charset.encode(name)?;
            }
            let types = relation.columns.iter().map(|column| column.type_oid);
            definitions.extend(types.filter_map(|type_oid| type_message(table, type_oid, charset)));
            definitions.push(encoded_in(&Message::Relation(relation.clone()), charset));
        }
        self.described.insert(relation.oid, (Arc::clone(table), relation));
        Ok(())
    }
}

fn relation_message(table: &Table) -> pgoutput::Relation {
    let columns = table.columns.iter().map(|column| pgoutput::Column {
        name: column.definition.name.clone(),
        is_key: column.is_key,
        type_oid: column.definition.type_oid,
        type_modifier: column.definition.modifier,
    });
    pgoutput::Relation {
        oid: table.sent_as.oid,
        schema: table.schema_name(table.sent_as.schema).to_owned(),
        name: table.sent_as.name.clone(),
        identity: match table.sent_as.marks.replica_identity {
            _ if table.identity == IdentityKind::Full => pgoutput::ReplicaIdentity::Full,
            ReplicaIdentity::Default => pgoutput::ReplicaIdentity::Default,
            ReplicaIdentity::Nothing => pgoutput::ReplicaIdentity::Nothing,
            ReplicaIdentity::Full => pgoutput::ReplicaIdentity::Full,
            ReplicaIdentity::Index(_) => pgoutput::ReplicaIdentity::Index,
        },
        columns: columns.collect(),
    }
}

/// A domain is described by its base type, as in PostgreSQL.
fn type_message(table: &Table, type_oid: Oid, charset: Charset) -> Option<Vec<u8>> {
    if type_oid < FIRST_DESCRIBED_TYPE {
        return None;
    }
    let catalog = &*table.catalog;
    let base = functions::type_catalog::base_type(catalog, type_oid);
    let element = functions::TypeCatalog::facts(catalog, base).map_or(0, |facts| facts.element);
    let user_defined = |wanted: Oid| {
        let own = catalog.user_type(wanted).map(|one| (one.oid, one.schema, &one.name));
        own.or(catalog
            .relation_of_row_type(wanted)
            .map(|one| (one.type_oid, one.schema, &one.name)))
    };
    let (schema, name) = match user_defined(base).or_else(|| user_defined(element)) {
        Some((own, schema, name)) => (
            table.schema_name(schema),
            if own == base { name.clone() } else { catalog::objects::array_type_name(name) },
        ),
        None => ("", types::builtin::type_info(base).map_or("unknown", |one| one.name).to_owned()),
    };
    Some(encoded_in(&Message::Type { oid: type_oid, schema, name: &name }, charset))
}

fn charset_of(environment: &StatementEnvironment) -> Charset {
    environment.session.with_settings(|settings| settings.connection().charset)
}

/// The values of one row in their wire format.
struct Values {
    bytes: BytesMut,
    /// For each sent column, the place of its value in `bytes`; `None` for NULL.
    places: Vec<Option<Range<usize>>>,
    format: Format,
}

impl Values {
    /// With `only_key`, the columns outside the replica identity are NULL.
    fn new(
        (table, row): (&Table, &[u8]),
        only_key: bool,
        format: Format,
        environment: &StatementEnvironment,
    ) -> SqlResult<Values> {
        let (view, mut bytes) = (encoding::RowView::new(row)?, BytesMut::new());
        let (mut codec, mut places) = (environment.codec(charset_of(environment)), Vec::new());
        for column in &table.columns {
            let value = match only_key && !column.is_key {
                true => types::Datum::Null,
                false => table.codec.column(&view, column.position)?,
            };
            let start = bytes.len() + size_of::<i32>();
            let base =
                functions::type_catalog::base_type(&*table.catalog, column.definition.type_oid);
            codec.write(&mut bytes, base, format, &value)?;
            places.push((!value.is_null()).then_some(start..bytes.len()));
        }
        Ok(Values { bytes, places, format })
    }

    fn tuple(&self) -> Tuple<'_> {
        let value = |place: &Option<Range<usize>>| match (place.clone(), self.format) {
            (None, _) => Value::Null,
            (Some(place), Format::Text) => Value::Text(&self.bytes[place]),
            (Some(place), Format::Binary) => Value::Binary(&self.bytes[place]),
        };
        self.places.iter().map(value).collect()
    }

    fn as_old(&self, table: &Table) -> OldRow<'_> {
        match table.identity {
            IdentityKind::Full => OldRow::Full(self.tuple()),
            IdentityKind::Key | IdentityKind::Nothing => OldRow::Key(self.tuple()),
        }
    }
}

/// Whether an update must name the old row.
pub(super) fn sends_old_row(table: &Table, old: &[u8], new: &[u8]) -> SqlResult<bool> {
    if table.identity != IdentityKind::Key {
        return Ok(table.identity == IdentityKind::Full);
    }
    let (old, new) = (encoding::RowView::new(old)?, encoding::RowView::new(new)?);
    for position in table.columns.iter().filter(|one| one.is_key).map(|one| one.position) {
        if old.raw(position)? != new.raw(position)? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Output for PgOutput {
    fn selection(&self) -> Selection {
        Selection::Publications(self.publications.clone())
    }

    fn is_local_only(&self) -> bool {
        self.is_local_only
    }

    fn sends_messages(&self) -> bool {
        self.sends_messages
    }

    fn message(
        &self,
        message: &LogicalMessage,
        lsn: Lsn,
        environment: &StatementEnvironment,
    ) -> Vec<u8> {
        let (prefix, content) = (message.prefix.as_str(), message.content.as_slice());
        let is_transactional = message.is_transactional;
        let message = Message::Logical { is_transactional, lsn, prefix, content };
        encoded_in(&message, charset_of(environment))
    }

    fn begin(&self, Header { time, committed_at, xid }: Header) -> Vec<u8> {
        let (commit_lsn, committed_at) = (lsn::commit(time), micros_of(committed_at));
        encoded(&Message::Begin { commit_lsn, committed_at, xid })
    }

    fn change(
        &mut self,
        change: &Change,
        environment: &StatementEnvironment,
    ) -> SqlResult<Encoded> {
        let format = self.format;
        let values = |table: &Table, row: &[u8], only_key: bool| {
            Values::new((table, row), only_key, format, environment)
        };
        let identified;
        let (tables, data) = match change {
            Change::Truncate(tables) => {
                let relations = tables.iter().map(|table| table.sent_as.oid).collect();
                let message =
                    Message::Truncate { relations, cascade: false, restart_identity: false };
                (&tables[..], encoded(&message))
            }
            Change::Delete { table, old } => {
                identified = [table.identified()];
                let table = &identified[0];
                let (relation, old) = (table.sent_as.oid, values(table, old, true)?);
                let message = Message::Delete { relation, old: old.as_old(table) };
                (&identified[..], encoded(&message))
            }
            Change::Update { table, old, new, .. } => {
                identified = [table.identified()];
                let table = &identified[0];
                let old = match old {
                    Some(old) if sends_old_row(table, old, new)? => Some(values(table, old, true)?),
                    Some(_) | None => None,
                };
                let (relation, new) = (table.sent_as.oid, values(table, new, false)?);
                let old = old.as_ref().map(|old| old.as_old(table));
                let message = Message::Update { relation, old, new: new.tuple() };
                (&identified[..], encoded(&message))
            }
            Change::Insert { table, new } => {
                let (relation, new) = (table.sent_as.oid, values(table, new, false)?);
                let message = Message::Insert { relation, new: new.tuple() };
                (std::slice::from_ref(table), encoded(&message))
            }
        };
        let mut definitions = Vec::new();
        let charset = charset_of(environment);
        tables.iter().try_for_each(|table| self.describe(table, charset, &mut definitions))?;
        Ok(Encoded { definitions, change: data })
    }

    fn commit(&self, header: Header, _: &StatementEnvironment) -> SqlResult<Vec<u8>> {
        let (commit_lsn, end_lsn) = (lsn::commit(header.time), lsn::end(header.time));
        let committed_at = micros_of(header.committed_at);
        Ok(encoded(&Message::Commit { commit_lsn, end_lsn, committed_at }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publication_names_are_split_like_identifiers() {
        let names = split_names(r#"One, "Two,""2""" ,a-b"#).expect("valid");
        assert_eq!(names, ["one", "Two,\"2\"", "a-b"]);
        assert!(["", "a,", "\"a"].iter().all(|list| split_names(list).is_none()));
    }
}
