//! The types that DDL statements name, and the checks on them.

use catalog::type_names::{TypeScope, written_schema};
use catalog::{Catalog, UserTypeKind};
use functions::{CastContext, CastPath, TypeCatalog, TypeKind};
use syntax::ast::TypeName;
use types::{Oid, SqlResult, SqlType, oid, sqlstate};

use crate::context::Scope;
use crate::errors::error;
use crate::{display, privileges};

/// Resolves a type and its modifier. Qualifies the name of a user-defined type in place, so that it
/// can be stored as text.
pub(crate) fn resolve_type(scope: &Scope<'_>, name: &mut TypeName) -> SqlResult<SqlType> {
    let (catalog, path) = (scope.catalog(), &scope.search_path());
    privileges::check_schema_usage(scope, written_schema(name))?;
    let ty = TypeScope { catalog, path, is_stored: scope.is_in_stored_text() }.resolve(name)?;
    if name.percent_type {
        return Ok(ty);
    }
    let last = name.name().to_owned();
    let parts = |ty| catalog::objects::user_defined_type_parts(catalog, ty);
    let element = functions::type_catalog::element_type(catalog, ty.oid);
    let is_array = !name.array_bounds.is_empty();
    if let Some((schema, _)) = parts(ty.oid).filter(|_| !is_array).or_else(|| parts(element)) {
        name.names = vec![display::schema_name(catalog, schema), last];
    } else if functions::extensions::of_type(ty.oid).is_some() {
        // An extension's schema may be renamed.
        name.names = vec![last];
    }
    Ok(ty)
}

/// Resolves a column's type. Rejects pseudo-types, and checks the USAGE privilege.
pub(crate) fn resolve_column_type(
    scope: &Scope<'_>,
    name: &mut TypeName,
    column: &str,
) -> SqlResult<SqlType> {
    let ty = resolve_type(scope, name)?;
    if name.set_of {
        return Err(error(
            sqlstate::INVALID_TABLE_DEFINITION,
            format!("column \"{column}\" cannot be declared SETOF"),
        ));
    }
    require_storable(scope, ty.oid, column)?;
    require_usage(scope, ty.oid)?;
    Ok(ty)
}

/// Fails unless the current role has the USAGE privilege on the type, or on an array's element
/// type.
pub(crate) fn require_usage(scope: &Scope<'_>, ty: Oid) -> SqlResult<()> {
    let element = functions::type_catalog::element_type(scope.catalog(), ty);
    let of = if element == 0 { ty } else { element };
    let denied = scope.catalog().user_type(of).filter(|user_type| {
        !catalog::privileges::has_type_privilege(scope.catalog(), scope.role(), user_type, false)
    });
    match denied {
        None => Ok(()),
        Some(_) => Err(error(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!("permission denied for type {}", display::type_name(scope, of)),
        )),
    }
}

pub(crate) fn require_storable(scope: &Scope<'_>, ty: Oid, column: &str) -> SqlResult<()> {
    let facts = scope.catalog().facts(ty);
    if facts.is_some_and(|facts| facts.kind == TypeKind::Pseudo) {
        return Err(error(
            sqlstate::INVALID_TABLE_DEFINITION,
            format!("column \"{column}\" has pseudo-type {}", display::type_name(scope, ty)),
        ));
    }
    Ok(())
}

/// Whether changing a column from `old` to `new` needs no table rewrite.
pub(crate) fn is_same_on_disk(old: SqlType, new: SqlType) -> bool {
    if old.oid == new.oid {
        return old.modifier == new.modifier
            || new.modifier == -1
            || (old.oid == oid::VARCHAR && old.modifier != -1 && old.modifier <= new.modifier);
    }
    old.oid == oid::VARCHAR && new.oid == oid::TEXT
        || old.oid == oid::TEXT && new.oid == oid::VARCHAR && new.modifier == -1
}

/// The fields of a composite type.
pub(crate) fn composite_fields(catalog: &Catalog, ty: Oid) -> Option<Vec<(String, SqlType)>> {
    if let Some(relation) = catalog.relation_of_row_type(ty) {
        let field = |column: &catalog::Column| {
            (column.name.clone(), SqlType::with_modifier(column.type_oid, column.modifier))
        };
        return Some(relation.live_columns().map(field).collect());
    }
    match &catalog.user_type(ty)?.kind {
        UserTypeKind::Composite(fields) => Some(
            fields
                .iter()
                .map(|(name, ty, modifier)| (name.clone(), SqlType::with_modifier(*ty, *modifier)))
                .collect(),
        ),
        _ => None,
    }
}

/// Whether `source` can be converted to `target` without changing its representation.
pub(crate) fn is_binary_coercible(catalog: &Catalog, source: Oid, target: Oid) -> bool {
    source == target
        || target == oid::ANY
        || matches!(
            functions::find_cast(catalog, source, target, CastContext::Implicit),
            Some(CastPath::Relabel { .. })
        )
}
