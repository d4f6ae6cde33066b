//! Type coercion: finds and applies casts by the rules of `pg_cast`, text I/O, arrays and domains.

use types::{Array, Datum, Oid, SqlResult, oid};

use crate::context::EvalContext;
use crate::definition::{CastContext, CastDef, CastMethod, FunctionRef};
use crate::input_output;
use crate::invoke::invoke;
use crate::polymorphism::bind;
use crate::resolve::ResolveError;
use crate::tables;
use crate::type_catalog::{
    TypeCatalog, TypeKind, base_type, category, element_type, is_polymorphic, is_preferred, name_of,
};

/// The steps that convert a value from one type to another.
#[derive(Clone)]
pub enum CastPath {
    /// Binary-coercible: the datum is unchanged.
    Relabel {
        target: Oid,
    },
    Function {
        cast: CastDef,
    },
    /// Calls the source type's output function, then the target type's input function.
    InputOutput {
        source: Oid,
        target: Oid,
    },
    /// Casts each element with `element`, giving an array of `target_element`.
    Array {
        element: Box<CastPath>,
        target_element: Oid,
    },
    /// Applies the cast `base`, then checks the domain's constraints. This is used for each element
    /// in a cast to an array of a domain. The caller of a cast checks the constraints of a target
    /// domain, but not those of an array's elements.
    Domain {
        base: Box<CastPath>,
        domain: Oid,
    },
}

impl CastPath {
    /// The function of a cast defined by CREATE CAST, if the path calls one.
    pub fn user_defined_function(&self) -> Option<&FunctionRef> {
        match self {
            CastPath::Function {
                cast: CastDef { method: CastMethod::UserDefined(function), .. },
            } => Some(function),
            CastPath::Array { element, .. } => element.user_defined_function(),
            CastPath::Domain { base, .. } => base.user_defined_function(),
            _ => None,
        }
    }

    /// Whether NULL always casts to NULL. Only a user-defined cast function can return something
    /// else.
    pub fn is_strict(&self) -> bool {
        match self {
            CastPath::Function { .. } => {
                self.user_defined_function().is_none_or(|function| function.strict)
            }
            CastPath::Domain { base, .. } => base.is_strict(),
            CastPath::Relabel { .. } | CastPath::InputOutput { .. } | CastPath::Array { .. } => {
                true
            }
        }
    }
}

/// Finds the cast from `source` to `target`, if `context` allows one. Domains are reduced to their
/// base types; the caller must check the constraints of a target domain.
pub fn find_cast(
    types: &dyn TypeCatalog,
    source: Oid,
    target: Oid,
    context: CastContext,
) -> Option<CastPath> {
    limits::check();
    let source = base_type(types, source);
    let target = base_type(types, target);
    if source == target {
        return Some(CastPath::Relabel { target });
    }
    if source == oid::UNKNOWN {
        return Some(CastPath::InputOutput { source, target });
    }
    if let Some(cast) =
        tables::cast(source, target).cloned().or_else(|| types.user_defined_cast(source, target))
    {
        if cast.context > context {
            return None;
        }
        return Some(match cast.method {
            CastMethod::Binary => CastPath::Relabel { target },
            CastMethod::Function(_) | CastMethod::UserDefined(_) => CastPath::Function { cast },
            CastMethod::InputOutput => CastPath::InputOutput { source, target },
        });
    }
    // `int2vector` and `oidvector` have element types, but cannot be the target of an element-wise
    // cast.
    if target != oid::INT2VECTOR && target != oid::OIDVECTOR {
        let (source_element, target_element) =
            (element_type(types, source), element_type(types, target));
        if source_element != 0 && target_element != 0 {
            match find_cast(types, source_element, target_element, context) {
                Some(CastPath::InputOutput { .. }) => {
                    return Some(CastPath::InputOutput { source, target });
                }
                Some(element) => {
                    let kind = types.facts(target_element).map(|facts| facts.kind);
                    let element = match kind {
                        Some(TypeKind::Domain) if source_element != target_element => {
                            CastPath::Domain { base: Box::new(element), domain: target_element }
                        }
                        _ => element,
                    };
                    return Some(CastPath::Array { element: Box::new(element), target_element });
                }
                None => {}
            }
        }
    }
    let through_text = (context >= CastContext::Assignment && category(types, target) == 'S')
        || (context >= CastContext::Explicit && category(types, source) == 'S');
    through_text.then_some(CastPath::InputOutput { source, target })
}

/// Applies the cast, then the type modifier (−1 for none).
pub fn apply_cast(
    context: &dyn EvalContext,
    path: &CastPath,
    value: &Datum,
    modifier: i32,
    explicit: bool,
) -> SqlResult<Datum> {
    limits::check();
    if let CastPath::Domain { base, domain } = path {
        let converted =
            apply_cast(context, base, value, context.domain_modifier(*domain), explicit)?;
        context.check_domain(*domain, &converted)?;
        return Ok(converted);
    }
    if value.is_null() && path.is_strict() {
        return Ok(Datum::Null);
    }
    let (converted, target) = match path {
        CastPath::Domain { domain, .. } => (value.clone(), *domain),
        CastPath::Relabel { target } => (value.clone(), *target),
        CastPath::Function { cast } => {
            let converted = match &cast.method {
                CastMethod::Function(function) => function(context, value, modifier, explicit)?,
                CastMethod::UserDefined(function) => {
                    let all = [value.clone(), Datum::Int4(modifier), Datum::Bool(explicit)];
                    let taken = &all[..function.arguments.len().min(all.len())];
                    invoke(function, taken, &function.arguments, cast.target, context)?
                }
                CastMethod::Binary | CastMethod::InputOutput => value.clone(),
            };
            (converted, cast.target)
        }
        CastPath::InputOutput { source, target } => {
            let text = input_output::output(context, *source, value)?;
            if *target == oid::TEXT {
                return Ok(Datum::text(text));
            }
            // An explicit cast must truncate or pad a string of the wrong length, but the input
            // function would reject it. So for such a cast, call the input function without the
            // type modifier, and apply the modifier afterwards.
            let element = types::builtin::element_of(*target).unwrap_or(*target);
            if !explicit || !matches!(element, oid::BIT | oid::VARBIT | oid::BPCHAR | oid::VARCHAR)
            {
                return input_output::input(context, *target, &text, modifier);
            }
            (input_output::input(context, *target, &text, -1)?, *target)
        }
        CastPath::Array { element, target_element } => {
            let Datum::Array(array) = value else {
                return Ok(value.clone());
            };
            let mut elements = Vec::with_capacity(array.elements.len());
            for (position, item) in array.elements.iter().enumerate() {
                if position % 1024 == 0 {
                    context.check_interrupts()?;
                }
                elements.push(apply_cast(context, element, item, modifier, explicit)?);
            }
            return Ok(Datum::Array(
                Array { element: *target_element, dimensions: array.dimensions.clone(), elements }
                    .into(),
            ));
        }
    };
    apply_modifier(context, target, converted, modifier, explicit)
}

/// Applies a type modifier: truncates or pads strings, and rounds numbers and times.
pub fn apply_modifier(
    context: &dyn EvalContext,
    type_oid: Oid,
    value: Datum,
    modifier: i32,
    explicit: bool,
) -> SqlResult<Datum> {
    if modifier < 0 || value.is_null() {
        return Ok(value);
    }
    if let Datum::Array(array) = &value {
        let mut elements = Vec::with_capacity(array.elements.len());
        for item in &array.elements {
            limits::check();
            elements.push(apply_modifier(
                context,
                array.element,
                item.clone(),
                modifier,
                explicit,
            )?);
        }
        let fitted =
            Array { element: array.element, dimensions: array.dimensions.clone(), elements };
        return Ok(Datum::Array(fitted.into()));
    }
    match tables::cast(type_oid, type_oid).map(|cast| &cast.method) {
        Some(CastMethod::Function(function)) => function(context, &value, modifier, explicit),
        _ => Ok(value),
    }
}

/// Whether arguments of the `actual` types can be coerced to the `declared` types.
pub fn can_coerce(
    types: &dyn TypeCatalog,
    actual: &[Oid],
    declared: &[Oid],
    context: CastContext,
) -> bool {
    let mut polymorphic = false;
    for (&given, &wanted) in actual.iter().zip(declared) {
        if is_polymorphic(wanted) {
            polymorphic = true;
        } else if !can_coerce_one(types, given, wanted, context) {
            return false;
        }
    }
    !polymorphic || bind(types, actual, declared, true).is_ok()
}

pub(crate) fn can_coerce_one(
    types: &dyn TypeCatalog,
    given: Oid,
    wanted: Oid,
    context: CastContext,
) -> bool {
    if given == wanted || wanted == oid::ANY || given == oid::UNKNOWN {
        return true;
    }
    let composite = |type_oid: Oid| {
        types
            .facts(base_type(types, type_oid))
            .is_some_and(|facts| facts.kind == TypeKind::Composite)
    };
    if given == oid::RECORD && composite(wanted) || wanted == oid::RECORD && composite(given) {
        return true;
    }
    if wanted == oid::RECORD_ARRAY && composite(element_type(types, given)) {
        return true;
    }
    find_cast(types, given, wanted, context).is_some()
}

/// The common type of the inputs of UNION, CASE, VALUES, ARRAY, COALESCE, GREATEST and so on.
/// `construct` names the construct in the error message.
pub fn common_type(
    types: &dyn TypeCatalog,
    members: &[Oid],
    construct: &str,
) -> Result<Oid, ResolveError> {
    choose_common(types, members).map_err(|(first, second)| ResolveError::NoCommonType {
        construct: construct.to_owned(),
        first: name_of(types, first),
        second: name_of(types, second),
    })
}

pub(crate) fn common_type_or_none(types: &dyn TypeCatalog, members: &[Oid]) -> Option<Oid> {
    let common = choose_common(types, members).ok()?;
    members
        .iter()
        .all(|&member| can_coerce_one(types, member, common, CastContext::Implicit))
        .then_some(common)
}

fn choose_common(types: &dyn TypeCatalog, members: &[Oid]) -> Result<Oid, (Oid, Oid)> {
    let Some(&first) = members.first() else {
        return Ok(oid::TEXT);
    };
    if first != oid::UNKNOWN && members.iter().all(|&member| member == first) {
        return Ok(first);
    }
    let mut chosen = base_type(types, first);
    for &member in &members[1..] {
        let member = base_type(types, member);
        if member == oid::UNKNOWN || member == chosen {
            continue;
        }
        if chosen == oid::UNKNOWN {
            chosen = member;
        } else if category(types, member) != category(types, chosen) {
            return Err((chosen, member));
        } else if !is_preferred(types, chosen)
            && can_coerce_one(types, chosen, member, CastContext::Implicit)
            && !can_coerce_one(types, member, chosen, CastContext::Implicit)
        {
            chosen = member;
        }
    }
    Ok(if chosen == oid::UNKNOWN { oid::TEXT } else { chosen })
}
