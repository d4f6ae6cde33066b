//! Makes coercions explicit, and judges whether they depend on the session.

use catalog::bound::Reference;
use catalog::bound::tree::Node;
use catalog::user_values::composite_fields;
use functions::input_output::names_an_object;
use functions::type_catalog::{base_type, category, element_type, is_polymorphic};
use functions::{CastContext, CastPath, TypeCatalog, find_cast};
use types::{Oid, SqlResult, SqlType, oid};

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
        CastPath::Function { .. } if path.made_function().is_some() => false,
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

/// Types that accept a value as it is.
fn is_pseudo(ty: Oid) -> bool {
    matches!(ty, 0 | oid::ANY | oid::UNKNOWN | oid::RECORD | oid::RECORD_ARRAY)
        || is_polymorphic(ty)
}

impl Builder<'_> {
    /// An implicit coercion.
    pub(super) fn coerce(&mut self, value: Typed, to: Oid) -> SqlResult<Node> {
        if is_pseudo(to) {
            return Ok(value.node);
        }
        let converts = value.ty.oid != to;
        let mut node = self.cast(value, SqlType::new(to))?.node;
        if let Node::Cast { implicit, .. } = &mut node {
            *implicit |= converts;
        }
        Ok(node)
    }

    /// A coercion that the context applies by itself: literals get their type, but no cast is stored.
    pub(super) fn assigned(&mut self, value: Typed, to: SqlType) -> SqlResult<Node> {
        let base = base_type(self.context.catalog, to.oid);
        let types = composite_fields(self.context.catalog, base).unwrap_or_default();
        match (&value.node, value.ty.oid) {
            _ if is_pseudo(base) => Ok(value.node),
            (_, oid::UNKNOWN) if base == oid::INTERVAL => {
                Ok(self.cast(value, SqlType { oid: base, ..to })?.node)
            }
            (_, oid::UNKNOWN) => self.coerce(value, base),
            (Node::Row(fields), _) if fields.len() == types.len() => {
                let fields = self.each(fields.iter().zip(types), |builder, (field, ty)| {
                    builder.assigned(row_field(field.clone()), SqlType::new(ty.1))
                });
                fields.map(Node::Row)
            }
            (_, source) => {
                self.depends_on_cast(source, base);
                let converts =
                    source != to.oid || to.modifier >= 0 && to.modifier != value.ty.modifier;
                let is_constant = matches!(value.node, Node::Constant { .. });
                Ok(if converts && source != 0 && !is_constant {
                    Node::Assigned(Box::new(value.node))
                } else {
                    value.node
                })
            }
        }
    }

    pub(super) fn settle(&mut self, value: Typed) -> SqlResult<Typed> {
        match value.ty.oid {
            oid::UNKNOWN => self.cast(value, SqlType::new(oid::TEXT)),
            _ => Ok(value),
        }
    }

    pub(super) fn cast(&mut self, mut value: Typed, to: SqlType) -> SqlResult<Typed> {
        limits::check();
        let catalog = self.context.catalog;
        let base = base_type(catalog, to.oid);
        value = match value.node {
            Node::Constant { ty, value } if ty.oid == oid::UNKNOWN && to.oid != oid::UNKNOWN => {
                self.read(value, SqlType { oid: base, ..to })?
            }
            Node::Constant { ty, value } if ty.oid == to.oid && ty.modifier < 0 => {
                super::constants::constant(to, value)
            }
            Node::Row(fields) if composite_fields(catalog, base).is_some() => {
                self.composite(fields.into_iter().map(row_field).collect(), base)?
            }
            node => Typed { node, ty: value.ty },
        };
        if value.ty.oid == to.oid && (to.modifier < 0 || to.modifier == value.ty.modifier) {
            return Ok(value);
        }
        self.depends_on_type(to.oid);
        let path = self.depends_on_cast(value.ty.oid, base);
        self.properties.reads_session |=
            path.as_ref().is_some_and(|path| is_mutable(catalog, path));
        let calls = matches!(&path, Some(CastPath::Function { cast }) if cast.function != 0)
            || to.modifier >= 0 && element_type(catalog, to.oid) == 0;
        let (operand, by_function) = (Box::new(value.node), calls && base == to.oid);
        Ok(Typed {
            node: Node::Cast { operand, ty: to.into(), by_function, implicit: false },
            ty: to,
        })
    }

    /// A row constructor as a value of a composite type. A field of type 0 is left to the row's own cast.
    pub(super) fn composite(&mut self, values: Vec<Typed>, ty: Oid) -> SqlResult<Typed> {
        self.depends_on_type(ty);
        let fields = composite_fields(self.context.catalog, ty).unwrap_or_default();
        let fields =
            self.each(fields.iter().zip(values), |builder, ((name, to, modifier), value)| {
                let value = match value.ty.oid {
                    0 => value,
                    _ => builder.cast(value, SqlType::with_modifier(*to, *modifier))?,
                };
                Ok((builder.field(ty, name), value.node))
            })?;
        Ok(Typed { node: Node::Composite { ty, fields }, ty: SqlType::new(ty) })
    }

    fn depends_on_cast(&mut self, source: Oid, target: Oid) -> Option<CastPath> {
        let catalog = self.context.catalog;
        let path = find_cast(catalog, source, target, CastContext::Explicit)?;
        let elements = (element_type(catalog, source), element_type(catalog, target));
        for (source, target) in [(base_type(catalog, source), target), elements] {
            let cast = catalog.cast_between(source, target);
            self.references.extend(cast.map(|cast| Reference::Cast(cast.oid)));
        }
        self.properties.functions.extend(path.made_function().cloned());
        Some(path)
    }
}

/// A field of a row constructor, with as much of its type as the node itself says.
fn row_field(node: Node) -> Typed {
    let ty = match &node {
        Node::Constant { ty, .. } => SqlType::with_modifier(ty.oid, ty.modifier),
        Node::Row(_) => SqlType::new(oid::RECORD),
        _ => SqlType::new(0),
    };
    Typed { node, ty }
}
