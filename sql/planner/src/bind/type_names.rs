//! Resolves type names through the session's search path.

use catalog::type_names::{TypeScope, written_schema};
use syntax::ast;
use types::{Collation, Oid, SqlResult, SqlType};

use super::Binder;
use super::collations::{check_collatable, find_collation, is_collatable};
use super::stored::qualify::{Object, note_name};
use crate::CatalogView;

/// Looks up the relation whose row type or column the name may denote. A cached plan then depends on
/// that lookup.
fn look_up_relation(name: &ast::TypeName, view: &dyn CatalogView) {
    if let Some(relation) = name.names.iter().rev().nth(usize::from(name.percent_type)) {
        drop(view.relation(written_schema(name), relation));
    }
}

/// Resolves a type name that a user has written.
pub fn resolve_type(name: &ast::TypeName, view: &dyn CatalogView) -> SqlResult<SqlType> {
    look_up_relation(name, view);
    let (catalog, path) = (view.catalog_snapshot(), &view.lookup_path());
    TypeScope { catalog, path, is_stored: false }.resolve(name)
}

/// The type of a variable or column that is declared with a COLLATE clause.
pub fn with_collate_clause(
    view: &dyn CatalogView,
    ty: SqlType,
    name: &ast::ObjectName,
) -> SqlResult<SqlType> {
    let collation = find_collation(view, name, name.location)?;
    check_collatable(view, ty.oid, collation, name.location)?;
    Ok(ty.collated(Collation::Implicit(collation)))
}

/// The type of an argument or variable in a call whose arguments have the collation `input`, which
/// is 0 for the default.
pub fn with_input_collation(view: &dyn CatalogView, ty: SqlType, input: Oid) -> SqlType {
    ty.collated(match input != 0 && is_collatable(view, ty.oid) {
        true => Collation::Implicit(input),
        false => Collation::Default,
    })
}

impl Binder<'_> {
    pub(super) fn resolve_type(&mut self, name: &ast::TypeName) -> SqlResult<SqlType> {
        look_up_relation(name, self.catalog);
        let schema = written_schema(name).filter(|schema| *schema != "pg_catalog");
        self.origin.check_schema_usage(self.catalog, schema, name.location)?;
        let (catalog, path) = (self.catalog.catalog_snapshot(), &self.catalog.lookup_path());
        let ty = TypeScope { catalog, path, is_stored: self.origin.is_stored() }.resolve(name)?;
        if let [only] = name.names.as_slice() {
            note_name(self, only, name.location, Object::Type(ty.oid));
        }
        Ok(ty)
    }
}
