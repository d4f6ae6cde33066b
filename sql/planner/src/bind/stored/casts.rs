//! Adds the binder's implicit coercions to a stored definition as cast nodes, and determines
//! whether these casts depend on the session.

use catalog::bound::Reference;
use catalog::bound::tree::Node;
use catalog::user_values::composite_fields;
use functions::input_output::names_an_object;
use functions::type_catalog::{base_type, category, element_type, is_polymorphic};
use functions::{CastContext, CastPath, TypeCatalog, find_cast};
use types::{Oid, SqlResult, SqlType, oid};

use super::constants::parse_constant;
use super::{Builder, Typed};

/// Whether a type's text form depends on settings or on the catalog.
pub(super) fn has_mutable_text(types: &dyn TypeCatalog, ty: Oid) -> bool {
    let ty = base_type(types, ty);
    matches!(ty, oid::DATE | oid::TIMESTAMP | oid::TIMESTAMPTZ | oid::INTERVAL | oid::MONEY)
        || matches!(category(types, ty), 'A' | 'C' | 'E' | 'P' | 'R')
        || names_an_object(ty)
}

fn is_mutable(types: &dyn TypeCatalog, path: &CastPath) -> bool {
    match path {
        CastPath::Relabel { .. } => false,
        CastPath::InputOutput { source, target } => {
            has_mutable_text(types, *source)
                || has_mutable_text(types, *target)
                || matches!(*target, oid::TIME | oid::TIMETZ)
        }
        CastPath::Function { .. } if path.user_defined_function().is_some() => false,
        CastPath::Function { cast } => match (cast.source, cast.target) {
            (oid::TIME, oid::TIMETZ) | (oid::TEXT | oid::VARCHAR, oid::REGCLASS) => true,
            (source, target) => {
                [oid::TIMESTAMPTZ, oid::MONEY].iter().any(|ty| (source == *ty) != (target == *ty))
            }
        },
        CastPath::Array { element: inner, .. } | CastPath::Domain { base: inner, .. } => {
            is_mutable(types, inner)
        }
    }
}

/// Whether a built-in cast depends on the session.
pub fn is_mutable_cast(types: &dyn TypeCatalog, source: Oid, target: Oid) -> bool {
    find_cast(types, source, target, CastContext::Explicit)
        .is_some_and(|path| is_mutable(types, &path))
}

/// Whether the type accepts any value without a cast.
fn is_pseudo(ty: Oid) -> bool {
    matches!(ty, 0 | oid::ANY | oid::UNKNOWN | oid::RECORD | oid::RECORD_ARRAY)
        || is_polymorphic(ty)
}

/// Applies an implicit coercion.
pub(super) fn add_implicit_cast(
    builder: &mut Builder<'_>,
    value: Typed,
    to: Oid,
) -> SqlResult<Node> {
    if is_pseudo(to) {
        return Ok(value.node);
    }
    let converts = value.ty.oid != to;
    let mut node = add_cast(builder, value, SqlType::new(to))?.node;
    if let Node::Cast { implicit, .. } = &mut node {
        *implicit |= converts;
    }
    Ok(node)
}

/// Prepares a value that is assigned to type `to`. Untyped literals get their type. No cast is
/// stored for other values, because the assignment converts them again each time that the
/// definition is used.
pub(super) fn assign_to(builder: &mut Builder<'_>, value: Typed, to: SqlType) -> SqlResult<Node> {
    let base = base_type(builder.context.catalog, to.oid);
    let types = composite_fields(builder.context.catalog, base).unwrap_or_default();
    match (&value.node, value.ty.oid) {
        _ if is_pseudo(base) => Ok(value.node),
        (_, oid::UNKNOWN) if base == oid::INTERVAL => {
            Ok(add_cast(builder, value, SqlType { oid: base, ..to })?.node)
        }
        (_, oid::UNKNOWN) => add_implicit_cast(builder, value, base),
        (Node::Row(fields), _) if fields.len() == types.len() => {
            let fields = builder.each(fields.iter().zip(types), |builder, (field, ty)| {
                assign_to(builder, row_field(field.clone()), SqlType::new(ty.1))
            });
            fields.map(Node::Row)
        }
        (_, source) => {
            depends_on_cast(builder, source, base);
            let converts = source != to.oid || to.modifier >= 0 && to.modifier != value.ty.modifier;
            let is_constant = matches!(value.node, Node::Constant { .. });
            Ok(if converts && source != 0 && !is_constant {
                Node::Assigned(Box::new(value.node))
            } else {
                value.node
            })
        }
    }
}

/// If `node` is a row constructor for a value of the composite type `ty`, ties its members to the
/// type's fields, so that it stays valid when fields are added or dropped.
pub(super) fn name_fields(builder: &mut Builder<'_>, node: Node, ty: Oid) -> Node {
    let ty = base_type(builder.context.catalog, ty);
    match (node, composite_fields(builder.context.catalog, ty)) {
        (Node::Row(members), Some(fields)) if members.len() == fields.len() => {
            builder.depends_on_type(ty);
            let names = fields.iter().map(|field| builder.field(ty, &field.0));
            Node::Composite { ty, fields: names.zip(members).collect() }
        }
        (node, _) => node,
    }
}

pub(super) fn resolve_unknown(builder: &mut Builder<'_>, value: Typed) -> SqlResult<Typed> {
    match value.ty.oid {
        oid::UNKNOWN => add_cast(builder, value, SqlType::new(oid::TEXT)),
        _ => Ok(value),
    }
}

pub(super) fn add_cast(
    builder: &mut Builder<'_>,
    mut value: Typed,
    to: SqlType,
) -> SqlResult<Typed> {
    limits::check();
    let catalog = builder.context.catalog;
    let base = base_type(catalog, to.oid);
    value = match value.node {
        Node::Constant { ty, value } if ty.oid == oid::UNKNOWN && to.oid != oid::UNKNOWN => {
            parse_constant(builder, value, SqlType { oid: base, ..to })?
        }
        Node::Constant { ty, value } if ty.oid == to.oid && ty.modifier < 0 => {
            super::constants::constant(to, value)
        }
        Node::Row(fields) if composite_fields(catalog, base).is_some() => {
            cast_to_composite(builder, fields.into_iter().map(row_field).collect(), base)?
        }
        node => Typed { node, ty: value.ty },
    };
    if value.ty.oid == to.oid && (to.modifier < 0 || to.modifier == value.ty.modifier) {
        return Ok(value);
    }
    builder.depends_on_type(to.oid);
    let path = depends_on_cast(builder, value.ty.oid, base);
    builder.properties.reads_session |= path.as_ref().is_some_and(|path| is_mutable(catalog, path));
    let calls = matches!(&path, Some(CastPath::Function { cast }) if cast.function != 0)
        || to.modifier >= 0 && element_type(catalog, to.oid) == 0;
    let (operand, by_function) = (Box::new(value.node), calls && base == to.oid);
    Ok(Typed { node: Node::Cast { operand, ty: to.into(), by_function, implicit: false }, ty: to })
}

/// Casts a row constructor to a composite type. Each field is cast to its declared type, unless the
/// type of the field's value is not known (OID 0).
pub(super) fn cast_to_composite(
    builder: &mut Builder<'_>,
    values: Vec<Typed>,
    ty: Oid,
) -> SqlResult<Typed> {
    builder.depends_on_type(ty);
    let fields = composite_fields(builder.context.catalog, ty).unwrap_or_default();
    let fields =
        builder.each(fields.iter().zip(values), |builder, ((name, to, modifier), value)| {
            let value = match value.ty.oid {
                0 => value,
                _ => add_cast(builder, value, SqlType::with_modifier(*to, *modifier))?,
            };
            Ok((builder.field(ty, name), value.node))
        })?;
    Ok(Typed { node: Node::Composite { ty, fields }, ty: SqlType::new(ty) })
}

fn depends_on_cast(builder: &mut Builder<'_>, source: Oid, target: Oid) -> Option<CastPath> {
    let catalog = builder.context.catalog;
    let path = find_cast(catalog, source, target, CastContext::Explicit)?;
    let elements = (element_type(catalog, source), element_type(catalog, target));
    for (source, target) in [(base_type(catalog, source), target), elements] {
        let cast = catalog.cast_between(source, target);
        builder.references.extend(cast.map(|cast| Reference::Cast(cast.oid)));
    }
    builder.properties.functions.extend(path.user_defined_function().cloned());
    Some(path)
}

/// Pairs a field of a row constructor with its type, which is derived from the field's node. The
/// type's OID is 0 if the node does not record a type.
fn row_field(node: Node) -> Typed {
    let ty = match &node {
        Node::Constant { ty, .. } => SqlType::with_modifier(ty.oid, ty.modifier),
        Node::Row(_) => SqlType::new(oid::RECORD),
        _ => SqlType::new(0),
    };
    Typed { node, ty }
}
