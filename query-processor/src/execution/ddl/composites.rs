//! Converts stored values after their composite type has gained or lost fields.

use std::sync::Arc;

use catalog::Catalog;
use catalog::user_values::composite_fields;
use ddl::FieldSources;
use functions::type_catalog::{base_type, element_type};
use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

/// Converts the composite values within `value` to their new definitions in `catalog`. Added fields
/// are NULL.
pub fn convert(
    catalog: &Catalog,
    sources: &FieldSources,
    ty: Oid,
    value: &mut Datum,
) -> SqlResult<()> {
    limits::check();
    if ty < oid::FIRST_USER_OID {
        return Ok(());
    }
    let ty = base_type(catalog, ty);
    if let Datum::Array(array) = value {
        let element = element_type(catalog, ty);
        Arc::make_mut(array)
            .elements
            .iter_mut()
            .try_for_each(|item| convert(catalog, sources, element, item))?;
    } else if let Datum::Record(old) = value {
        let mut new = Vec::new();
        for (position, (_, field_type, _)) in
            composite_fields(catalog, ty).into_iter().flatten().enumerate()
        {
            let source = sources.get(&ty).map_or(Some(&position), |kept| kept.get(position));
            let mut field =
                source.and_then(|source| old.get(*source)).map_or(Datum::Null, |old| old.1.clone());
            convert(catalog, sources, field_type, &mut field)?;
            new.push((field_type, field));
        }
        *value = Datum::record(new);
    } else if !value.is_null()
        && catalog::user_values::range_element(catalog, ty)
            .is_some_and(|bound| composite_fields(catalog, bound).is_some())
    {
        // Reject a range whose bounds are composite values, because changing their fields could
        // change how the bounds compare.
        let message = "cannot alter a composite type while ranges of composite values are stored";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(())
}
