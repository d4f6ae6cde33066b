//! What belongs to an extension, for DROP EXTENSION and ALTER EXTENSION SET SCHEMA.

use catalog::{Descriptor, Extension};
use functions::extensions::{of_function, of_operator, of_type};
use functions::tables;
use types::builtin::TYPE_INFO;
use types::{Oid, SqlResult, sqlstate};

use crate::dependents::Object;
use crate::privileges::must_be_owner;
use crate::run::{Run, error};

impl Run<'_> {
    /// Whoever may create an extension counts as its owner.
    pub fn require_extension_owner(&self, name: &str) -> SqlResult<()> {
        if self.is_superuser() || self.administers_database() {
            Ok(())
        } else {
            Err(must_be_owner("extension", name))
        }
    }

    /// These are built in, so they have dependents but no descriptors.
    pub fn extension_members(&self, extension: Oid) -> Vec<Object> {
        let Some(extension) = self.catalog.extensions().find(|known| known.oid == extension) else {
            return Vec::new();
        };
        let name = Some(extension.name.as_str());
        let types = TYPE_INFO.iter().map(|known| known.oid).filter(|oid| of_type(*oid) == name);
        let functions =
            tables::all_functions().map(|known| known.oid).filter(|oid| of_function(*oid) == name);
        let operators =
            tables::all_operators().map(|known| known.oid).filter(|oid| of_operator(*oid) == name);
        let text_search = catalog::pg_catalog::text_search::members(extension)
            .into_iter()
            .map(|member| Object::TextSearch(member.oid));
        types
            .map(Object::Type)
            .chain(functions.map(Object::Routine))
            .chain(operators.map(Object::Operator))
            .chain(text_search)
            .collect()
    }

    pub fn set_extension_schema(&mut self, name: &str, schema: &str) -> SqlResult<()> {
        let found = self.catalog.extensions().find(|known| known.name == name);
        let found = found.ok_or_else(|| {
            error(sqlstate::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"))
        })?;
        self.require_extension_owner(name)?;
        let schema = self.schema_named(schema)?;
        self.require_create(&schema)?;
        crate::rename::require_same_life(found.schema, schema.oid)?;
        self.put(Descriptor::Extension(Extension { schema: schema.oid, ..(**found).clone() }));
        Ok(())
    }
}
