//! Tells whether the binder is binding the user's statement or a stored definition, such as a view
//! that the statement uses.

use types::SqlResult;

use crate::CatalogView;

/// Where the syntax being bound comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TextOrigin {
    Statement,
    /// A definition from the catalog, such as a view's query. Privileges on the schemas that it
    /// names were checked when it was stored.
    Catalog,
    /// A default, constraint, index key or generation expression from the catalog. It cannot refer
    /// to variables, and the columns that it reads need no SELECT privilege.
    TableExpression,
}

impl TextOrigin {
    pub fn is_stored(self) -> bool {
        self != TextOrigin::Statement
    }

    /// Checks the USAGE privilege on a schema. Names in stored definitions, such as views, are not
    /// checked.
    pub fn check_schema_usage(
        self,
        catalog: &dyn CatalogView,
        schema: Option<&str>,
        location: u32,
    ) -> SqlResult<()> {
        if self.is_stored() {
            return Ok(());
        }
        catalog.check_schema_usage(schema).map_err(|failure| failure.at(location))
    }
}
