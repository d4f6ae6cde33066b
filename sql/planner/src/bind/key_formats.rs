//! Decides which values are compared by sort keys, and in which format.

use functions::collations::{self, KeyFormat};
use functions::record_shapes;
use functions::type_catalog::{TypeKind, base_type, element_type};
use types::{Collation, Oid, SqlResult, SqlType, oid};

use super::Binder;
use super::coerce::{composite_fields, domain_base};
use super::collations::{is_collatable, undetermined};
use super::record_names::{is_anonymous, shaped_type};
use crate::CatalogView;
use crate::expression::Expr;
use crate::walk::type_of;

/// Whether the database's default collation has an order other than that of bytes.
pub(super) fn has_language_order(catalog: &dyn CatalogView) -> bool {
    catalog.database().is_some_and(|database| database.locale.is_some())
}

/// The format for `text` under a collation; `None` if the collation orders by bytes.
pub(super) fn text_format(catalog: &dyn CatalogView, collation: Oid) -> Option<KeyFormat> {
    if matches!(collation, 0 | collations::DEFAULT) {
        return Some(KeyFormat::new(catalog.database()?.locale.as_deref()?, true));
    }
    Some(match catalog.collation(collation) {
        Some(own) => KeyFormat::new(own.locale.as_deref()?, !own.is_nondeterministic),
        None => KeyFormat::new(collations::of_icu(collation)?.locale, true),
    })
}

/// The collation that a domain or a field of a composite type declares, by its stored name.
///
/// It is ignored if both it and the database order by bytes. Stored indexes depend on that,
/// because the collation `C` also changes the results of `lower` and `upper`.
pub(super) fn declared_collation(catalog: &dyn CatalogView, stored: &str) -> Collation {
    let matters = |own: &Oid| has_language_order(catalog) || text_format(catalog, *own).is_some();
    collations::by_name(stored).filter(matters).map_or(Collation::Default, Collation::Implicit)
}

/// As [`declared_collation`], for a field of type `ty`. The field's collation always overrides a
/// nondeterministic one of its domain.
pub(super) fn field_collation(catalog: &dyn CatalogView, stored: &str, ty: Oid) -> Collation {
    let inherited = collation_of(catalog, SqlType::new(ty)).applied();
    if inherited.and_then(|own| catalog.collation(own)).is_some_and(|own| own.is_nondeterministic) {
        return collations::by_name(stored).map_or(Collation::Default, Collation::Implicit);
    }
    declared_collation(catalog, stored)
}

/// The format that removes the trailing blanks of a domain over `bpchar` without a length, or of an
/// array of it. Plan nodes ignore those blanks only in values of type `bpchar` itself.
pub(super) fn unpadded_format(catalog: &dyn CatalogView, ty: Oid) -> Option<KeyFormat> {
    if ty < oid::FIRST_USER_OID {
        return None;
    }
    let element = element_type(catalog.types(), ty);
    let base = domain_base(catalog, SqlType::new(if element == 0 { ty } else { element }));
    let is_unsized = element != oid::BPCHAR && base.oid == oid::BPCHAR && base.modifier < 0;
    is_unsized.then(|| KeyFormat {
        is_padded: true,
        is_compound: element != 0,
        ..KeyFormat::new("", false)
    })
}

/// The collation of a value. If it has none of its own, that is the collation of its type: `C` for
/// `name`, and for a domain the one that it declares.
pub(super) fn collation_of(catalog: &dyn CatalogView, ty: SqlType) -> Collation {
    if ty.collation != Collation::Default {
        return ty.collation;
    }
    let mut part = ty.oid;
    while part >= oid::FIRST_USER_OID {
        limits::check();
        let Some(facts) = catalog.types().facts(part) else { break };
        let domain = (facts.kind == TypeKind::Domain).then(|| catalog.user_type_by_oid(part));
        if let Some(stored) = domain.flatten().as_ref().and_then(|own| own.collation_of("")) {
            return declared_collation(catalog, stored);
        }
        part = if facts.base == 0 { facts.element } else { facts.base };
    }
    match part {
        oid::NAME | oid::NAME_ARRAY => declared_collation(catalog, "C"),
        _ => Collation::Default,
    }
}

/// The type below all domains and arrays. The elements of an array are arrays again if their type is a
/// domain over one.
pub(super) fn scalar_type(catalog: &dyn CatalogView, ty: Oid) -> Oid {
    let types = catalog.types();
    let inner = |outer: &Oid| Some(element_type(types, *outer)).filter(|inner| *inner != 0);
    base_type(types, std::iter::successors(Some(ty), inner).last().unwrap_or(ty))
}

/// The types of the fields of a record, or of the records in an array. Empty for any other type.
pub(super) fn field_types(catalog: &dyn CatalogView, ty: SqlType) -> Vec<SqlType> {
    limits::check();
    let fields = if is_anonymous(ty.oid) {
        record_shapes::fields(SqlType::with_modifier(oid::RECORD, ty.modifier))
    } else if ty.oid >= oid::FIRST_USER_OID {
        let types = catalog.types();
        let element = element_type(types, ty.oid);
        composite_fields(catalog, base_type(types, if element == 0 { ty.oid } else { element }))
    } else {
        None
    };
    fields.into_iter().flatten().map(|field| field.1).collect()
}

/// Whether the type is a record, or an array of them, in which some string does not compare as under
/// the database's collation.
pub(super) fn has_field_collations(catalog: &dyn CatalogView, ty: SqlType) -> bool {
    field_types(catalog, ty).into_iter().any(|field| {
        let is_name = matches!(field.oid, oid::NAME | oid::NAME_ARRAY);
        let usual = if is_name { collations::C } else { collations::DEFAULT };
        match collation_of(catalog, field).applied() {
            Some(_) if unpadded_format(catalog, field.oid).is_some() => true,
            Some(own) if own != 0 && is_collatable(catalog, field.oid) => {
                text_format(catalog, own) != text_format(catalog, usual)
            }
            Some(_) => has_field_collations(catalog, field),
            None => true,
        }
    })
}

/// The type of an expression. For a row constructor whose fields have collations of their own, the
/// type identifies the fields.
pub(super) fn compared_type(catalog: &dyn CatalogView, value: &Expr) -> SqlType {
    let (ty, shaped) = (type_of(value), shaped_type(value));
    if shaped != ty && shaped.oid == ty.oid && has_field_collations(catalog, shaped) {
        shaped
    } else {
        ty
    }
}

/// The format of the sort keys by which values of this type and collation are ordered; `None` if the
/// values themselves are.
pub(super) fn key_format(catalog: &dyn CatalogView, ty: SqlType) -> SqlResult<Option<KeyFormat>> {
    if !has_field_collations(catalog, ty) {
        return Ok(stored_key_format(catalog, ty)?.or_else(|| unpadded_format(catalog, ty.oid)));
    }
    let fields = field_types(catalog, ty);
    let formats = fields.iter().map(|field| key_format(catalog, *field));
    let mut format = KeyFormat::of_fields(&formats.collect::<SqlResult<Vec<_>>>()?);
    format.is_deterministic &= fields.iter().all(|own| unpadded_format(catalog, own.oid).is_none());
    Ok(Some(format))
}

/// The format of the sort keys in an index or a partition key. There, the strings in records have the
/// database's collation, as those in `jsonb` always do.
pub fn stored_key_format(catalog: &dyn CatalogView, ty: SqlType) -> SqlResult<Option<KeyFormat>> {
    let collation = collation_of(catalog, ty);
    if collation == Collation::Default && !has_language_order(catalog) {
        return Ok(None);
    }
    let types = catalog.types();
    let element = element_type(types, ty.oid);
    let scalar = scalar_type(catalog, ty.oid);
    let is_string =
        matches!(scalar, oid::TEXT | oid::VARCHAR | oid::BPCHAR | oid::NAME | oid::CITEXT);
    let applied = if is_string {
        collation.applied().ok_or_else(|| undetermined("string comparison"))?
    } else if matches!(scalar, oid::JSONB | oid::RECORD)
        || types.facts(scalar).is_some_and(|facts| facts.kind == TypeKind::Composite)
    {
        collations::DEFAULT
    } else {
        return Ok(None);
    };
    let (is_padded, is_compound) = (scalar == oid::BPCHAR, element != 0 || !is_string);
    Ok(text_format(catalog, applied).map(|format| KeyFormat { is_padded, is_compound, ..format }))
}

/// The format of the sort keys by which values of this type and collation are tested for equality.
/// There is one only under a nondeterministic collation, and for an [`unpadded_format`].
pub(super) fn equality_format(catalog: &dyn CatalogView, ty: SqlType) -> Option<KeyFormat> {
    let collation = catalog.collation(collation_of(catalog, ty).applied()?);
    let may_have =
        collation.is_some_and(|own| own.is_nondeterministic) || has_field_collations(catalog, ty);
    let format = may_have.then(|| key_format(catalog, ty).ok()?).flatten();
    format.filter(|format| !format.is_deterministic).or_else(|| unpadded_format(catalog, ty.oid))
}

/// [`equality_format`] for a plan node that computes the sort keys itself. Records have none in a
/// statement that [ignores the collations](super::old_collations) of their fields.
pub(super) fn distinct_format(binder: &Binder<'_>, ty: SqlType) -> Option<KeyFormat> {
    equality_format(binder.catalog, ty)
        .filter(|_| !(binder.ignores_collations && has_field_collations(binder.catalog, ty)))
}

/// Whether two expressions that have the same value also have the same collations.
pub(super) fn compares_alike(catalog: &dyn CatalogView, left: &Expr, right: &Expr) -> bool {
    let [left, right] = [left, right].map(|value| compared_type(catalog, value));
    left.collation == right.collation && (!is_anonymous(left.oid) || left == right)
}
