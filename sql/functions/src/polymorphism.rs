//! Resolves polymorphic types. A call binds the `anyelement` family to one concrete type, and the
//! `anycompatible` family to the common type of its arguments.

use types::{Oid, oid};

use crate::coercion::common_type_or_none;
use crate::resolve::ResolveError;
use crate::type_catalog::{
    TypeCatalog, TypeKind, array_type, base_type, element_type, is_polymorphic,
    is_polymorphic_compatible, is_polymorphic_simple, name_of,
};

/// The concrete types to which one call's polymorphic types resolve. A field is 0 if its type is
/// undetermined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bindings {
    pub element: Oid,
    pub array: Oid,
    pub range: Oid,
    pub multirange: Oid,
    pub compatible: Oid,
    pub compatible_array: Oid,
    pub compatible_range: Oid,
    pub compatible_multirange: Oid,
}

impl Bindings {
    /// Replaces a polymorphic type with its concrete type.
    pub fn apply(&self, declared: Oid) -> Oid {
        match declared {
            oid::ANYELEMENT | oid::ANYNONARRAY | oid::ANYENUM => self.element,
            oid::ANYARRAY => self.array,
            oid::ANYRANGE => self.range,
            oid::ANYMULTIRANGE => self.multirange,
            oid::ANYCOMPATIBLE | oid::ANYCOMPATIBLENONARRAY => self.compatible,
            oid::ANYCOMPATIBLEARRAY => self.compatible_array,
            oid::ANYCOMPATIBLERANGE => self.compatible_range,
            oid::ANYCOMPATIBLEMULTIRANGE => self.compatible_multirange,
            other => other,
        }
    }

    /// As [`Bindings::apply`], but fails if the arguments did not determine the type.
    pub fn resolve(&self, types: &dyn TypeCatalog, declared: Oid) -> Result<Oid, ResolveError> {
        match self.apply(declared) {
            0 => Err(mismatch(
                format!("could not determine polymorphic type {}", name_of(types, declared)),
                None,
            )),
            resolved => Ok(resolved),
        }
    }
}

fn mismatch(message: String, detail: Option<String>) -> ResolveError {
    ResolveError::Polymorphic { message, detail }
}

fn range_mismatch() -> ResolveError {
    mismatch("range arguments of anycompatible family do not match".to_owned(), None)
}

fn pseudo_name(declared: Oid) -> &'static str {
    match declared {
        oid::ANYELEMENT => "anyelement",
        oid::ANYARRAY => "anyarray",
        oid::ANYNONARRAY => "anynonarray",
        oid::ANYENUM => "anyenum",
        oid::ANYCOMPATIBLE => "anycompatible",
        oid::ANYCOMPATIBLEARRAY => "anycompatiblearray",
        _ => "anycompatiblenonarray",
    }
}

/// Determines the concrete types that the polymorphic types in `declared` stand for, given the
/// `actual` argument types. With `lenient`, a call is accepted even if all its polymorphic
/// arguments are untyped literals. Overload resolution needs this, because it tests candidates
/// before literals get a type.
pub fn bind(
    types: &dyn TypeCatalog,
    actual: &[Oid],
    declared: &[Oid],
    lenient: bool,
) -> Result<Bindings, ResolveError> {
    let mut bindings = Bindings::default();
    if !declared.iter().any(|&declared| is_polymorphic(declared)) {
        return Ok(bindings);
    }
    bind_simple(types, actual, declared, lenient, &mut bindings)?;
    bind_compatible(types, actual, declared, lenient, &mut bindings)?;
    Ok(bindings)
}

fn bind_simple(
    types: &dyn TypeCatalog,
    actual: &[Oid],
    declared: &[Oid],
    lenient: bool,
    bindings: &mut Bindings,
) -> Result<(), ResolveError> {
    let mut wanted = false;
    for (&given, &declared) in actual.iter().zip(declared) {
        if !is_polymorphic_simple(declared) {
            continue;
        }
        wanted = true;
        if given == oid::UNKNOWN {
            continue;
        }
        let (bound, given, family) = match declared {
            oid::ANYARRAY => (&mut bindings.array, base_type(types, given), "anyarray"),
            oid::ANYRANGE => (&mut bindings.range, base_type(types, given), "anyrange"),
            oid::ANYMULTIRANGE => {
                (&mut bindings.multirange, base_type(types, given), "anymultirange")
            }
            _ => (&mut bindings.element, given, "anyelement"),
        };
        if *bound != 0 && *bound != given {
            return Err(mismatch(
                format!("arguments declared \"{family}\" are not all alike"),
                Some(format!("{} versus {}", name_of(types, *bound), name_of(types, given))),
            ));
        }
        *bound = given;
    }
    if !wanted {
        return Ok(());
    }
    if bindings.array != 0 && bindings.array != oid::ANYARRAY {
        let element = element_type(types, bindings.array);
        if element == 0 {
            return Err(mismatch(
                format!(
                    "argument declared anyarray is not an array but type {}",
                    name_of(types, bindings.array)
                ),
                None,
            ));
        }
        if bindings.element == 0 {
            bindings.element = element;
        } else if bindings.element != element {
            return Err(mismatch(
                "argument declared anyarray is not consistent with argument declared anyelement"
                    .to_owned(),
                Some(format!(
                    "{} versus {}",
                    name_of(types, bindings.array),
                    name_of(types, bindings.element)
                )),
            ));
        }
    }
    bind_ranges(types, bindings)?;
    if bindings.element == 0 {
        if lenient || bindings.array == oid::ANYARRAY {
            return Ok(());
        }
        return Err(mismatch(
            "could not determine polymorphic type because input has type unknown".to_owned(),
            None,
        ));
    }
    if declared.contains(&oid::ANYNONARRAY) && element_type(types, bindings.element) != 0 {
        return Err(mismatch(
            format!(
                "type matched to anynonarray is an array type: {}",
                name_of(types, bindings.element)
            ),
            None,
        ));
    }
    if declared.contains(&oid::ANYENUM)
        && types.facts(bindings.element).is_none_or(|facts| facts.kind != TypeKind::Enum)
    {
        return Err(mismatch(
            format!(
                "type matched to anyenum is not an enum type: {}",
                name_of(types, bindings.element)
            ),
            None,
        ));
    }
    if bindings.array == 0 {
        bindings.array = array_type(types, bindings.element);
    }
    Ok(())
}

/// Derives the range type from the multirange type, if that is known. Then derives the element and
/// multirange types from the range type. Fails if a derived type differs from one that an argument
/// has determined.
fn bind_ranges(types: &dyn TypeCatalog, bindings: &mut Bindings) -> Result<(), ResolveError> {
    if bindings.multirange != 0 {
        let row = types.range_row(bindings.multirange).filter(|row| row.2 == bindings.multirange);
        let row = row.ok_or_else(|| {
            let name = name_of(types, bindings.multirange);
            let text =
                format!("argument declared anymultirange is not a multirange type but type {name}");
            mismatch(text, None)
        })?;
        if bindings.range != 0 && bindings.range != row.0 {
            return Err(mismatch(
                "argument declared anymultirange is not consistent with argument declared anyrange"
                    .to_owned(),
                Some(format!(
                    "{} versus {}",
                    name_of(types, bindings.multirange),
                    name_of(types, bindings.range)
                )),
            ));
        }
        bindings.range = row.0;
    }
    if bindings.range == 0 {
        return Ok(());
    }
    let row = types.range_row(bindings.range).filter(|row| row.0 == bindings.range);
    let row = row.ok_or_else(|| {
        let name = name_of(types, bindings.range);
        mismatch(format!("argument declared anyrange is not a range type but type {name}"), None)
    })?;
    if bindings.element != 0 && bindings.element != row.1 {
        return Err(mismatch(
            "argument declared anyrange is not consistent with argument declared anyelement"
                .to_owned(),
            Some(format!(
                "{} versus {}",
                name_of(types, bindings.range),
                name_of(types, bindings.element)
            )),
        ));
    }
    bindings.element = row.1;
    bindings.multirange = row.2;
    Ok(())
}

fn bind_compatible(
    types: &dyn TypeCatalog,
    actual: &[Oid],
    declared: &[Oid],
    lenient: bool,
    bindings: &mut Bindings,
) -> Result<(), ResolveError> {
    let mut members = Vec::new();
    let mut range = None;
    let mut wanted = false;
    for (&given, &declared) in actual.iter().zip(declared) {
        if !is_polymorphic_compatible(declared) {
            continue;
        }
        wanted = true;
        if given == oid::UNKNOWN {
            continue;
        }
        if declared == oid::ANYCOMPATIBLEARRAY {
            let element = element_type(types, given);
            if element == 0 {
                return Err(mismatch(
                    format!(
                        "argument declared {} is not an array but type {}",
                        pseudo_name(declared),
                        name_of(types, given)
                    ),
                    None,
                ));
            }
            members.push(element);
        } else if matches!(declared, oid::ANYCOMPATIBLERANGE | oid::ANYCOMPATIBLEMULTIRANGE) {
            let given = base_type(types, given);
            let is_multirange = declared == oid::ANYCOMPATIBLEMULTIRANGE;
            let row = types.range_row(given).filter(|row| {
                (row.2 == given) == is_multirange && *range.get_or_insert(*row) == *row
            });
            members.push(row.ok_or_else(range_mismatch)?.1);
        } else {
            members.push(given);
        }
    }
    if !wanted {
        return Ok(());
    }
    if members.is_empty() {
        if lenient {
            return Ok(());
        }
        // If all arguments are unknown literals, they resolve to text.
        bindings.compatible = oid::TEXT;
        bindings.compatible_array = oid::TEXT_ARRAY;
        return Ok(());
    }
    let Some(common) = common_type_or_none(types, &members) else {
        return Err(mismatch(
            "arguments of anycompatible family cannot be cast to a common type".to_owned(),
            None,
        ));
    };
    if declared.contains(&oid::ANYCOMPATIBLENONARRAY) && element_type(types, common) != 0 {
        return Err(mismatch(
            format!(
                "type matched to anycompatiblenonarray is an array type: {}",
                name_of(types, common)
            ),
            None,
        ));
    }
    if let Some((range, subtype, multirange)) = range {
        // A range cannot be cast to another range type, so its subtype must already be the common
        // type of the `anycompatible` arguments.
        if subtype != common {
            return Err(range_mismatch());
        }
        (bindings.compatible_range, bindings.compatible_multirange) = (range, multirange);
    }
    bindings.compatible = common;
    bindings.compatible_array = array_type(types, common);
    if bindings.compatible_array == 0 && declared.contains(&oid::ANYCOMPATIBLEARRAY) {
        return Err(mismatch(
            format!("could not find array type for data type {}", name_of(types, common)),
            None,
        ));
    }
    Ok(())
}
