//! Formats the names, values and definitions of one catalog as text. The text is used to describe
//! the commits that were lost in a failover.

use std::sync::Arc;

use catalog::scope::Scope;
use catalog::{
    Catalog, Column, Generated, IndexKey, Relation, objects, qualified, quote_identifier,
};
use encoding::KeyColumn;
use executor::RowCodec;
use protocol::key::PREFIX_BYTES;
use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::jobs::system_session::SystemSession;
use crate::services::Services;
use crate::wire::values::write_text;

/// Columns with their values in text form.
pub type Fields<'r> = Vec<(&'r Column, Option<String>)>;

pub struct Printer {
    pub catalog: Arc<Catalog>,
    pub database: String,
    environment: Arc<StatementEnvironment>,
    _session: SystemSession,
}

/// A string constant that has the same meaning under either value of `standard_conforming_strings`.
/// Unlike `quote_literal`, it escapes line breaks.
pub fn literal(text: &str) -> String {
    let quoted = text.replace('\'', "''");
    if !text.contains(['\\', '\n', '\r']) {
        return format!("'{quoted}'");
    }
    format!("E'{}'", quoted.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r"))
}

pub fn nullable(text: Option<&str>) -> String {
    text.map_or_else(|| "NULL".to_owned(), literal)
}

pub fn list(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

impl Printer {
    pub fn new(services: &Arc<Services>, catalog: &Arc<Catalog>) -> SqlResult<Printer> {
        let session = SystemSession::in_database(services, catalog)?;
        session.qualify_names();
        let environment = session.begin_over(services.storage.watermark(), catalog.clone());
        let database = catalog.own_database().map(|own| own.name.clone()).unwrap_or_default();
        Ok(Printer { catalog: catalog.clone(), database, environment, _session: session })
    }

    pub fn scope<'a>(&'a self, relation: &'a Relation) -> Scope<'a> {
        Scope::new(&self.catalog, &*self.environment, relation)
    }

    pub fn name(&self, schema: Oid, name: &str) -> String {
        qualified(self.catalog.schema(schema).map_or("", |schema| &schema.name), name)
    }

    pub fn relation(&self, relation: &Relation) -> String {
        self.name(relation.schema, &relation.name)
    }

    pub fn role(&self, role: Oid) -> String {
        match role {
            0 => "PUBLIC".to_owned(),
            _ => quote_identifier(&catalog::scope::role_name(&self.catalog, role)),
        }
    }

    /// The result of a catalog function that returns text.
    pub fn call(&self, function: &str, arguments: &[Datum]) -> SqlResult<String> {
        let result =
            catalog::call_function(&self.catalog, &*self.environment, function, arguments)?;
        Ok(self.value(types::oid::TEXT, &result)?.unwrap_or_default())
    }

    pub fn type_name(&self, type_oid: Oid, modifier: i32) -> SqlResult<String> {
        let (catalog, context) = (&*self.catalog, &*self.environment);
        let name = match types::builtin::format_type(type_oid, modifier) {
            Some(name) => {
                let extension = functions::extensions::of_type(type_oid);
                Some(objects::extension_prefix(catalog, context, extension) + &name)
            }
            None => objects::type_name(catalog, context, type_oid),
        };
        name.ok_or_else(|| {
            SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("type {type_oid} does not exist"))
        })
    }

    pub fn value(&self, type_oid: Oid, value: &Datum) -> SqlResult<Option<String>> {
        if value.is_null() {
            return Ok(None);
        }
        let mut text = String::new();
        write_text(&mut text, type_oid, value, &*self.environment)?;
        Ok(Some(text))
    }

    /// The stored columns of a row, without the large values that were skipped.
    pub fn row<'r>(&self, relation: &'r Arc<Relation>, row: &[u8]) -> SqlResult<Fields<'r>> {
        let (values, view) =
            (RowCodec::cached(relation)?.decode(row)?, encoding::RowView::new(row)?);
        (relation.columns.iter().zip(values.iter()).enumerate())
            .filter_map(|(position, field)| view.raw(position).is_ok().then_some(field))
            .filter(|(column, _)| !column.dropped && column.generated != Generated::Virtual)
            .map(|(column, value)| Ok((column, self.value(column.type_oid, value)?)))
            .collect()
    }

    /// The names and values of a row's primary key columns. The values are taken from `row` if it
    /// is given, rather than decoded from `key`, because key encoding may normalize a value.
    pub fn key<'r>(
        &self,
        relation: &'r Relation,
        key: &[u8],
        row: Option<&Fields<'r>>,
    ) -> Option<Fields<'r>> {
        let (mut columns, mut layout) = (Vec::new(), Vec::new());
        for part in &relation.primary_key()?.columns {
            let IndexKey::Column(number) = part.key else { return None };
            let column = relation.column_by_number(number)?;
            columns.push(column);
            layout.push(KeyColumn {
                type_oid: functions::type_catalog::base_type(&*self.catalog, column.type_oid),
                descending: part.descending,
                nulls_first: part.nulls_first,
            });
        }
        if let Some(row) = row {
            let field = |column: &Column| row.iter().find(|(one, _)| one.number == column.number);
            return columns.into_iter().map(|column| field(column).cloned()).collect();
        }
        let values = encoding::decode_key(&key[PREFIX_BYTES..], &layout).ok()?;
        (columns.into_iter().zip(values.iter()))
            .map(|(column, value)| Some((column, self.value(column.type_oid, value).ok()?)))
            .collect()
    }
}
