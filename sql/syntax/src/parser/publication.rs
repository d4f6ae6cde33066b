//! Parses CREATE and ALTER PUBLICATION.

use super::{Parse, Parser};
use crate::ast::*;

impl Parser<'_> {
    pub fn create_publication(&mut self) -> Parse<Statement> {
        self.expect("publication")?;
        let name = self.column_name()?;
        let all_tables = self.accept_words(&["for", "all", "tables"]);
        let has_objects = !all_tables && self.accept("for");
        let objects = if has_objects { self.publication_objects()? } else { Vec::new() };
        let options = if self.accept("with") { self.definition_list()? } else { Vec::new() };
        Ok(Statement::CreatePublication(CreatePublication { name, all_tables, objects, options }))
    }

    /// Parses the ADD, SET and DROP forms of ALTER PUBLICATION, after the name.
    pub fn alter_publication(&mut self, name: String) -> Parse<Statement> {
        let change = match self.expect_any(&["add", "set", "drop"])? {
            "set" if self.at_symbol("(") => PublicationChange::Options(self.definition_list()?),
            "set" => PublicationChange::Set(self.publication_objects()?),
            "add" => PublicationChange::Add(self.publication_objects()?),
            _ => PublicationChange::Drop(self.publication_objects()?),
        };
        Ok(Statement::AlterPublication(AlterPublication { name, change }))
    }

    fn publication_objects(&mut self) -> Parse<Vec<PublicationObject>> {
        let mut objects = Vec::new();
        loop {
            let object = if self.accept("table") {
                PublicationObject::Table(self.publication_table()?)
            } else if self.accept_words(&["tables", "in", "schema"]) {
                let is_current = self.accept("current_schema");
                PublicationObject::Schema(if is_current { None } else { Some(self.column_name()?) })
            } else {
                self.continued_object(objects.last())?
            };
            objects.push(object);
            if !self.accept_symbol(",") {
                return Ok(objects);
            }
        }
    }

    fn publication_table(&mut self) -> Parse<PublicationTable> {
        let (relation, columns) = (self.relation()?, self.optional_column_names()?);
        let filter = match self.accept("where") {
            true => Some(Box::new(self.parenthesized(Self::expression)?)),
            false => None,
        };
        Ok(PublicationTable { relation, columns, filter })
    }

    /// Parses an object without TABLE or TABLES IN SCHEMA. It has the kind of the one before it.
    fn continued_object(&mut self, before: Option<&PublicationObject>) -> Parse<PublicationObject> {
        let location = self.location();
        let table =
            if self.accept("current_schema") { None } else { Some(self.publication_table()?) };
        let invalid = |message| self.error_at("42601", message, location);
        match (before, table) {
            (None, _) => {
                let mut error = invalid("invalid publication object list");
                let detail = "One of TABLE or TABLES IN SCHEMA must be specified before a \
                              standalone table or schema name.";
                error.detail = Some(detail.to_owned());
                Err(error)
            }
            (Some(PublicationObject::Table(_)), Some(table)) => Ok(PublicationObject::Table(table)),
            (Some(PublicationObject::Table(_)), None) => Err(invalid("invalid table name")),
            (Some(PublicationObject::Schema(_)), None) => Ok(PublicationObject::Schema(None)),
            (Some(PublicationObject::Schema(_)), Some(table)) => {
                if table.filter.is_some() {
                    return Err(invalid("WHERE clause not allowed for schema"));
                }
                if !table.columns.is_empty() {
                    return Err(invalid("column specification not allowed for schema"));
                }
                match table.relation.name.parts.as_slice() {
                    [name] if !table.relation.only => {
                        Ok(PublicationObject::Schema(Some(name.clone())))
                    }
                    _ => Err(invalid("invalid schema name")),
                }
            }
        }
    }
}
