//! The type properties that overload resolution needs, such as category, preference and element
//! type.

use std::collections::HashMap;
use std::sync::OnceLock;

use types::builtin::{self, TYPE_INFO};
use types::{Oid, oid};

use crate::definition::CastDef;
use crate::static_tables::BuildOnce;

/// A type's kind, as in `pg_type.typtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TypeKind {
    Base,
    Composite,
    Domain,
    Enum,
    Pseudo,
    Range,
    Multirange,
}

/// The facts of `pg_type` that resolution needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TypeFacts {
    /// `pg_type.typcategory`: `'N'` numbers, `'S'` strings, `'A'` arrays …
    pub category: char,
    pub preferred: bool,
    /// The element type if this is an array, else 0.
    pub element: Oid,
    /// The array type whose elements have this type, or 0 if there is none.
    pub array: Oid,
    pub kind: TypeKind,
    /// The base type if this is a domain, else 0.
    pub base: Oid,
}

/// Looks up type properties. The catalog implements it for user-defined types and delegates the
/// others to [`BuiltinTypes`].
pub trait TypeCatalog {
    fn facts(&self, type_oid: Oid) -> Option<TypeFacts>;

    /// The name as `format_type` prints it without a modifier.
    fn type_name(&self, type_oid: Oid) -> Option<String>;

    /// The (range, subtype, multirange) OIDs of a range or multirange type.
    fn range_row(&self, type_oid: Oid) -> Option<(Oid, Oid, Oid)>;

    /// Whether the extension is installed in this database.
    fn is_installed(&self, extension: &str) -> bool;

    /// The schema of a user-defined function.
    fn routine_schema(&self, routine: Oid) -> Option<Oid>;

    /// The user-defined cast between two types.
    fn user_defined_cast(&self, source: Oid, target: Oid) -> Option<CastDef>;
}

/// A [`TypeCatalog`] of the built-in types only.
#[derive(Clone, Copy, Debug, Default)]
pub struct BuiltinTypes;

impl TypeCatalog for BuiltinTypes {
    fn facts(&self, type_oid: Oid) -> Option<TypeFacts> {
        let info = builtin::type_info(type_oid)?;
        let kind = match info.typtype {
            'p' => TypeKind::Pseudo,
            'r' => TypeKind::Range,
            'm' => TypeKind::Multirange,
            _ => TypeKind::Base,
        };
        // `int2vector` and `oidvector` have element types, although they are not true arrays.
        let element = match type_oid {
            oid::INT2VECTOR | oid::OIDVECTOR => info.element,
            _ => builtin::element_of(type_oid).unwrap_or(0),
        };
        let (category, preferred, array) = (info.category, info.preferred, info.array);
        Some(TypeFacts { category, preferred, element, array, kind, base: 0 })
    }

    fn type_name(&self, type_oid: Oid) -> Option<String> {
        match type_oid {
            // Error messages print `character`, although in a cast that name would mean
            // `character(1)`.
            oid::BPCHAR => Some("character".to_owned()),
            _ => builtin::format_type(type_oid, -1),
        }
    }

    fn range_row(&self, type_oid: Oid) -> Option<(Oid, Oid, Oid)> {
        builtin::RANGES.iter().find(|row| row.0 == type_oid || row.2 == type_oid).copied()
    }

    fn is_installed(&self, _extension: &str) -> bool {
        false
    }

    fn routine_schema(&self, _routine: Oid) -> Option<Oid> {
        None
    }

    fn user_defined_cast(&self, _source: Oid, _target: Oid) -> Option<CastDef> {
        None
    }
}

/// The name of a type for an error message, or its OID if the type does not exist.
pub fn name_of(types: &dyn TypeCatalog, type_oid: Oid) -> String {
    types.type_name(type_oid).unwrap_or_else(|| match type_oid {
        0 => "-".to_owned(),
        _ => format!("{type_oid}"),
    })
}

/// The base type of a domain, following nested domains. Any other type is returned unchanged.
pub fn base_type(types: &dyn TypeCatalog, type_oid: Oid) -> Oid {
    let mut current = type_oid;
    // Nested domains cannot form a cycle. The loop is limited only so that a corrupt catalog cannot
    // hang a session.
    for _ in 0..1_000_000 {
        match types.facts(current) {
            Some(facts) if facts.kind == TypeKind::Domain && facts.base != 0 => {
                current = facts.base;
            }
            _ => break,
        }
    }
    current
}

pub fn category(types: &dyn TypeCatalog, type_oid: Oid) -> char {
    types.facts(type_oid).map_or('U', |facts| facts.category)
}

pub fn is_preferred(types: &dyn TypeCatalog, type_oid: Oid) -> bool {
    types.facts(type_oid).is_some_and(|facts| facts.preferred)
}

/// The element type of an array type or of a domain over one. Returns 0 for other types.
pub fn element_type(types: &dyn TypeCatalog, type_oid: Oid) -> Oid {
    types.facts(base_type(types, type_oid)).map_or(0, |facts| facts.element)
}

/// The array type whose elements have the given type, or 0 if there is none.
pub fn array_type(types: &dyn TypeCatalog, type_oid: Oid) -> Oid {
    types.facts(type_oid).map_or(0, |facts| facts.array)
}

/// A built-in type by its name in `pg_type` (`int4`, not `integer`).
pub fn builtin_type_by_name(name: &str) -> Option<Oid> {
    static NAMES: OnceLock<HashMap<&'static str, Oid>> = OnceLock::new();
    NAMES
        .get_or_build(|| TYPE_INFO.iter().map(|info| (info.name, info.oid)).collect())
        .get(name)
        .copied()
}

pub fn is_polymorphic(type_oid: Oid) -> bool {
    is_polymorphic_simple(type_oid) || is_polymorphic_compatible(type_oid)
}

pub(crate) fn is_polymorphic_simple(type_oid: Oid) -> bool {
    matches!(
        type_oid,
        oid::ANYELEMENT
            | oid::ANYARRAY
            | oid::ANYNONARRAY
            | oid::ANYENUM
            | oid::ANYRANGE
            | oid::ANYMULTIRANGE
    )
}

pub fn is_polymorphic_compatible(type_oid: Oid) -> bool {
    matches!(
        type_oid,
        oid::ANYCOMPATIBLE
            | oid::ANYCOMPATIBLEARRAY
            | oid::ANYCOMPATIBLENONARRAY
            | oid::ANYCOMPATIBLERANGE
            | oid::ANYCOMPATIBLEMULTIRANGE
    )
}
