//! Overload resolution: selects the function or operator that a call refers to, and the types to
//! which its arguments are coerced.
//!
//! The binder calls [`resolve_function`] and [`resolve_operator`] with the argument types
//! ([`types::oid::UNKNOWN`] for untyped literals), then coerces each argument to the resolved type.
//! Resolution never looks at values.

use std::cmp::Ordering;

use types::{Oid, SqlError, SqlType, oid, sqlstate};

use crate::candidates::{matching, select};
use crate::coercion::find_cast;
use crate::definition::{CastContext, FunctionDef, FunctionKind, FunctionRef, OperatorDef};
use crate::extensions::{is_usable, of_function, of_operator, of_type};
use crate::polymorphism::{Bindings, bind};
use crate::tables;
use crate::type_catalog::{
    TypeCatalog, TypeKind, base_type, builtin_type_by_name, category, is_polymorphic, name_of,
};

/// Why a call could not be resolved. [`SqlError::from`] produces PostgreSQL's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResolveError {
    /// No function matches. `signature` is the call as PostgreSQL prints it, such as `f(integer, b
    /// => text)`.
    UndefinedFunction {
        signature: String,
    },
    AmbiguousFunction {
        signature: String,
    },
    /// No operator matches. `signature` is the call as the error prints it, such as `integer =
    /// text` or `- text`.
    UndefinedOperator {
        signature: String,
        operands: usize,
    },
    AmbiguousOperator {
        signature: String,
    },
    /// The arguments of a polymorphic function have inconsistent types.
    Polymorphic {
        message: String,
        detail: Option<String>,
    },
    NoCommonType {
        construct: String,
        first: String,
        second: String,
    },
}

impl ResolveError {
    /// The error as PostgreSQL reports it for a call at `location`. PostgreSQL gives no position
    /// for a polymorphic type mismatch.
    pub fn located(self, location: u32) -> SqlError {
        match self {
            ResolveError::Polymorphic { .. } => self.into(),
            error => SqlError::from(error).at(location),
        }
    }
}

/// The name in a signature, if it is that of one of PostgreSQL's XML functions.
fn xml_function(signature: &str) -> Option<&str> {
    let (name, _) = signature.split_once('(')?;
    let exports = name.split_once("_to_xml").is_some_and(|(source, _)| {
        matches!(source, "cursor" | "database" | "query" | "schema" | "table")
    });
    let is_listed = signature == "xmlagg(xml)"
        || matches!(name, "xmlcomment" | "xmltext" | "xpath" | "xpath_exists");
    (exports || is_listed || name.starts_with("xml_is_well_formed")).then_some(name)
}

impl From<ResolveError> for SqlError {
    fn from(error: ResolveError) -> SqlError {
        if let ResolveError::UndefinedFunction { signature } = &error
            && let Some(name) = xml_function(signature)
        {
            let message = format!("XML function {name} is not supported");
            return SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message);
        }
        match error {
            ResolveError::UndefinedFunction { signature } => SqlError::new(
                sqlstate::UNDEFINED_FUNCTION,
                format!("function {signature} does not exist"),
            )
            .hint(
                "No function matches the given name and argument types. You might need to add \
                 explicit type casts.",
            ),
            ResolveError::AmbiguousFunction { signature } => SqlError::new(
                sqlstate::AMBIGUOUS_FUNCTION,
                format!("function {signature} is not unique"),
            )
            .hint(
                "Could not choose a best candidate function. You might need to add explicit type \
                 casts.",
            ),
            ResolveError::UndefinedOperator { signature, operands } => SqlError::new(
                sqlstate::UNDEFINED_FUNCTION,
                format!("operator does not exist: {signature}"),
            )
            .hint(if operands == 1 {
                "No operator matches the given name and argument type. You might need to add an \
                 explicit type cast."
            } else {
                "No operator matches the given name and argument types. You might need to add \
                 explicit type casts."
            }),
            ResolveError::AmbiguousOperator { signature } => SqlError::new(
                sqlstate::AMBIGUOUS_FUNCTION,
                format!("operator is not unique: {signature}"),
            )
            .hint(
                "Could not choose a best candidate operator. You might need to add explicit type \
                 casts.",
            ),
            ResolveError::Polymorphic { message, detail } => {
                let error = SqlError::new(sqlstate::DATATYPE_MISMATCH, message);
                match detail {
                    Some(detail) => error.detail(detail),
                    None => error,
                }
            }
            ResolveError::NoCommonType { construct, first, second } => SqlError::new(
                sqlstate::DATATYPE_MISMATCH,
                format!("{construct} types {first} and {second} cannot be matched"),
            ),
        }
    }
}

/// A function call to resolve: its name and argument types, as written in the statement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Call<'a> {
    pub name: &'a str,
    /// Types of all arguments in the order written.
    pub arguments: &'a [Oid],
    /// The names of the arguments that are written as `name => value`. These are always the last
    /// arguments of the call.
    pub names: &'a [&'a str],
    /// The last argument was written `VARIADIC array`.
    pub variadic: bool,
    /// The user-defined functions of this name, in search path order.
    pub routines: &'a [FunctionRef],
    /// If set, built-in functions are not considered, because the name is qualified with a user
    /// schema.
    pub routines_only: bool,
    /// The built-in functions that count only if no other function fits the call.
    pub hidden: &'a [Oid],
}

/// Where one argument of the function comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgumentSource {
    /// The call's argument with this index.
    Given(usize),
    /// The entry of [`FunctionDef::defaults`] with this index.
    Default(usize),
}

/// The result of resolving a function call.
#[derive(Clone)]
pub struct ResolvedFunction {
    pub definition: FunctionRef,
    /// For each declared argument, whether the call or a default supplies it. Variadic arguments
    /// are listed one by one, not yet packed into an array.
    pub sources: Vec<ArgumentSource>,
    /// The type to which each argument in `sources` must be coerced. It is never `oid::ANY`: an
    /// argument declared as "any" keeps its own type, and an untyped literal becomes text.
    pub argument_types: Vec<Oid>,
    /// For a variadic call: the index of the first argument that is packed into the variadic array,
    /// and the array's element type. `None` for VARIADIC "any", which takes its arguments
    /// separately.
    pub pack: Option<(usize, Oid)>,
    pub result: SqlType,
    /// The output columns, if the function returns several. Polymorphic types are replaced with the
    /// actual ones.
    pub columns: Vec<(String, Oid)>,
}

/// A call resolves to a function or to a cast.
#[derive(Clone)]
pub enum Resolution {
    Function(ResolvedFunction),
    /// `text(x)`, `int4('42')`: a cast written as a function.
    Coercion {
        target: Oid,
    },
}

/// The result of resolving an operator.
#[derive(Clone)]
pub struct ResolvedOperator {
    pub definition: OperatorDef,
    /// The type to coerce the left operand to; 0 for a prefix operator.
    pub left: Oid,
    pub right: Oid,
    pub result: SqlType,
}

struct Candidate {
    definition: FunctionRef,
    sources: Vec<ArgumentSource>,
    declared: Vec<Oid>,
    /// The index of the first argument that is packed into the variadic array.
    packed_from: Option<usize>,
}

impl Candidate {
    /// The declared types of the arguments that the call gives, in the order in which it gives
    /// them.
    fn in_call_order(&self) -> Vec<Oid> {
        let given =
            self.sources.iter().zip(&self.declared).filter_map(|(source, declared)| match source {
                ArgumentSource::Given(index) => Some((*index, *declared)),
                ArgumentSource::Default(_) => None,
            });
        let mut given: Vec<(usize, Oid)> = given.collect();
        given.sort_unstable();
        given.into_iter().map(|(_, declared)| declared).collect()
    }
}

/// Resolves a call among the built-in functions and `call.routines`.
pub fn resolve_function(
    types: &dyn TypeCatalog,
    call: &Call<'_>,
) -> Result<Resolution, ResolveError> {
    match resolve_visible_function(types, call) {
        Err(ResolveError::UndefinedFunction { .. }) if !call.hidden.is_empty() => {
            resolve_visible_function(types, &Call { hidden: &[], ..*call })
        }
        resolved => resolved,
    }
}

fn resolve_visible_function(
    types: &dyn TypeCatalog,
    call: &Call<'_>,
) -> Result<Resolution, ResolveError> {
    let mut found: Vec<Candidate> = Vec::new();
    let built_in: &[&'static FunctionDef] =
        if call.routines_only { &[] } else { tables::functions_named(call.name) };
    for definition in built_in
        .iter()
        .filter(|known| {
            is_usable(types, of_function(known.oid)) && !call.hidden.contains(&known.oid)
        })
        .copied()
        .map(FunctionRef::BuiltIn)
        .chain(call.routines.iter().cloned())
    {
        for candidate in candidates_of(&definition, call) {
            insert_candidate(types, &mut found, candidate);
        }
    }
    // Compare only the arguments that the call supplies: arguments that take their defaults do not
    // affect which overload is chosen.
    let declared: Vec<Vec<Oid>> = found.iter().map(Candidate::in_call_order).collect();
    let mut exact = (0..found.len()).filter(|position| declared[*position] == call.arguments);
    if let Some(position) = exact.next() {
        if found[position].definition.oid >= oid::FIRST_USER_OID && exact.next().is_some() {
            return Err(ResolveError::AmbiguousFunction { signature: signature(types, call) });
        }
        return finish(types, call, found.swap_remove(position)).map(Resolution::Function);
    }
    if let Some(target) = coercion_target(types, call) {
        return Ok(Resolution::Coercion { target });
    }
    let declared: Vec<&[Oid]> = declared.iter().map(Vec::as_slice).collect();
    let fitting = matching(types, call.arguments, &declared);
    if fitting.is_empty() {
        return Err(ResolveError::UndefinedFunction { signature: signature(types, call) });
    }
    let chosen = select(types, call.arguments, &declared, fitting)
        .ok_or_else(|| ResolveError::AmbiguousFunction { signature: signature(types, call) })?;
    finish(types, call, found.swap_remove(chosen)).map(Resolution::Function)
}

/// The actual type of each declared argument. If the call omits an argument that has a default, the
/// result is the argument's declared type, or `unknown` if that type is polymorphic.
fn given_types(candidate: &Candidate, call: &Call<'_>) -> Vec<Oid> {
    candidate
        .sources
        .iter()
        .zip(&candidate.declared)
        .map(|(source, &declared)| match source {
            ArgumentSource::Given(index) => call.arguments[*index],
            ArgumentSource::Default(_) if is_polymorphic(declared) => oid::UNKNOWN,
            ArgumentSource::Default(_) => declared,
        })
        .collect()
}

/// The overload candidates that one function provides for `call`: its declared signature, and the
/// signature with its variadic argument expanded.
fn candidates_of(definition: &FunctionRef, call: &Call<'_>) -> Vec<Candidate> {
    let mut found = Vec::new();
    if let Some(candidate) = plain_candidate(definition, call) {
        found.push(candidate);
    }
    let fixed = definition.arguments.len().saturating_sub(1);
    if definition.variadic != 0
        && !call.variadic
        && call.names.is_empty()
        && call.arguments.len() > fixed
    {
        let spread = call.arguments.len() - fixed;
        let mut declared = definition.arguments[..fixed].to_vec();
        declared.extend(std::iter::repeat_n(definition.variadic, spread));
        // Without the VARIADIC keyword in the call, a user-defined function accepts an array as its
        // whole variadic argument only if the array's type is exactly the declared one.
        let is_inexact = definition.oid >= oid::FIRST_USER_OID
            && definition.arguments.last() != call.arguments.last();
        if definition.variadic == oid::ANY || is_inexact {
            found.clear();
        }
        found.push(Candidate {
            definition: definition.clone(),
            sources: (0..call.arguments.len()).map(ArgumentSource::Given).collect(),
            declared,
            packed_from: (definition.variadic != oid::ANY).then_some(fixed),
        });
    }
    found
}

fn plain_candidate(definition: &FunctionRef, call: &Call<'_>) -> Option<Candidate> {
    let wanted = definition.arguments.len();
    let given = call.arguments.len();
    let required = wanted - definition.defaults.len();
    if given > wanted || given < required {
        return None;
    }
    if call.variadic && definition.variadic == 0 {
        return None;
    }
    let mut sources: Vec<Option<ArgumentSource>> = vec![None; wanted];
    let positional = given - call.names.len();
    for (index, source) in sources.iter_mut().enumerate().take(positional) {
        *source = Some(ArgumentSource::Given(index));
    }
    for (offset, name) in call.names.iter().enumerate() {
        let position = definition.argument_names.iter().position(|known| known == name)?;
        let slot = sources.get_mut(position)?;
        if slot.is_some() {
            return None;
        }
        *slot = Some(ArgumentSource::Given(positional + offset));
    }
    for (index, source) in sources.iter_mut().enumerate() {
        if source.is_none() {
            let default = index.checked_sub(required)?;
            *source = Some(ArgumentSource::Default(default));
        }
    }
    Some(Candidate {
        definition: definition.clone(),
        sources: sources.into_iter().flatten().collect(),
        declared: definition.arguments.to_vec(),
        packed_from: None,
    })
}

/// Adds an overload candidate to `found`. If another candidate has the same argument types, only
/// the preferred one of the two is kept. If neither is preferred, both stay, which makes the call
/// ambiguous.
///
/// Between user-defined functions, the one in the earlier schema is preferred, then the
/// non-variadic one. If a built-in function is involved, the non-variadic one is preferred, then
/// the one that uses fewer defaults, then the built-in one.
fn insert_candidate(types: &dyn TypeCatalog, found: &mut Vec<Candidate>, candidate: Candidate) {
    let key = candidate.in_call_order();
    let Some(index) = found.iter().position(|other| other.in_call_order() == key) else {
        return found.push(candidate);
    };
    let pair = [&candidate, &found[index]];
    let spread = pair.map(|one| one.packed_from.is_some());
    let order = match pair.map(|one| types.routine_schema(one.definition.oid)) {
        [Some(new), Some(old)] if new != old => Ordering::Greater,
        [Some(_), Some(_)] => spread[0].cmp(&spread[1]),
        [new, old] => (spread[0], pair[0].declared.len(), new.is_some()).cmp(&(
            spread[1],
            pair[1].declared.len(),
            old.is_some(),
        )),
    };
    match order {
        Ordering::Less => {
            found.retain(|other| other.in_call_order() != key);
            found.insert(index, candidate);
        }
        Ordering::Equal => found.push(candidate),
        Ordering::Greater => {}
    }
}

/// If the call is a cast written as a function, such as `int4('42')`, returns the target type. The
/// call must have a built-in type's name and one argument. That argument must be an untyped
/// literal, be binary-coercible to the type, or be convertible through its text form.
fn coercion_target(types: &dyn TypeCatalog, call: &Call<'_>) -> Option<Oid> {
    let [source] = call.arguments else { return None };
    if !call.names.is_empty() || call.variadic {
        return None;
    }
    let target = builtin_type_by_name(call.name)?;
    let is_hidden = of_type(target).is_some() && !call.routines.is_empty();
    if is_hidden || types.facts(target).is_none_or(|facts| facts.kind == TypeKind::Pseudo) {
        return None;
    }
    if *source == oid::UNKNOWN {
        return Some(target);
    }
    use crate::coercion::CastPath;
    match find_cast(types, *source, target, CastContext::Explicit)? {
        CastPath::Relabel { .. } => Some(target),
        CastPath::InputOutput { .. } => {
            let composite = *source == oid::RECORD
                || types.facts(*source).is_some_and(|facts| facts.kind == TypeKind::Composite);
            (!(composite && category(types, target) == 'S')).then_some(target)
        }
        CastPath::Function { .. } | CastPath::Array { .. } | CastPath::Domain { .. } => None,
    }
}

fn finish(
    types: &dyn TypeCatalog,
    call: &Call<'_>,
    candidate: Candidate,
) -> Result<ResolvedFunction, ResolveError> {
    let given = given_types(&candidate, call);
    let definition = candidate.definition;
    let bindings = bind(types, &given, &candidate.declared, false)?;
    if definition.oid >= oid::FIRST_USER_OID {
        for declared in candidate.declared.iter().chain([&definition.result]) {
            bindings.resolve(types, *declared)?;
        }
    }
    let argument_types: Vec<Oid> = candidate
        .declared
        .iter()
        .zip(&given)
        .map(|(&declared, &given)| match declared {
            // An untyped literal that is passed as `"any"` becomes `text`, except for `pg_typeof`,
            // which must report it as `unknown`.
            oid::ANY if given == oid::UNKNOWN && definition.name == "pg_typeof" => given,
            oid::ANY if given == oid::UNKNOWN => oid::TEXT,
            oid::ANY => given,
            declared => bindings.apply(declared),
        })
        .collect();
    let pack = candidate.packed_from.map(|from| {
        (from, argument_types.get(from).copied().unwrap_or(bindings.apply(definition.variadic)))
    });
    let columns = definition
        .columns
        .iter()
        .map(|(name, column)| (name.clone(), column_type(&bindings, *column)))
        .collect();
    let result = SqlType::new(bindings.apply(definition.result));
    Ok(ResolvedFunction {
        definition,
        sources: candidate.sources,
        argument_types,
        pack,
        result,
        columns,
    })
}

fn column_type(bindings: &Bindings, declared: Oid) -> Oid {
    bindings.apply(declared)
}

/// The call as an error message prints it.
pub fn signature(types: &dyn TypeCatalog, call: &Call<'_>) -> String {
    let positional = call.arguments.len() - call.names.len().min(call.arguments.len());
    let parts: Vec<String> = call
        .arguments
        .iter()
        .enumerate()
        .map(|(index, &argument)| match index.checked_sub(positional) {
            Some(named) => format!("{} => {}", call.names[named], name_of(types, argument)),
            None => name_of(types, argument),
        })
        .collect();
    format!("{}({})", call.name, parts.join(", "))
}

/// Resolves a built-in operator; `left` is `None` for a prefix operator.
pub fn resolve_operator(
    types: &dyn TypeCatalog,
    name: &str,
    left: Option<Oid>,
    right: Oid,
) -> Result<ResolvedOperator, ResolveError> {
    resolve_operator_among(types, name, left, right, &UserDefinedOperators::default())
}

/// The user-defined operators of one name, in search path order.
#[derive(Clone, Debug, Default)]
pub struct UserDefinedOperators {
    pub operators: Vec<OperatorDef>,
    /// If set, built-in operators are not considered, because the name is qualified with a user
    /// schema.
    pub only: bool,
    /// The built-in operators that count only if no other operator fits the operands.
    pub hidden: Vec<Oid>,
}

/// Like [`resolve_operator`], but also considers user-defined operators.
pub fn resolve_operator_among(
    types: &dyn TypeCatalog,
    name: &str,
    left: Option<Oid>,
    right: Oid,
    user_defined: &UserDefinedOperators,
) -> Result<ResolvedOperator, ResolveError> {
    match resolve_visible_operator(types, name, (left, right), user_defined, &user_defined.hidden) {
        Err(ResolveError::UndefinedOperator { .. }) if !user_defined.hidden.is_empty() => {
            resolve_visible_operator(types, name, (left, right), user_defined, &[])
        }
        resolved => resolved,
    }
}

fn resolve_visible_operator(
    types: &dyn TypeCatalog,
    name: &str,
    (left, right): (Option<Oid>, Oid),
    user_defined: &UserDefinedOperators,
    hidden: &[Oid],
) -> Result<ResolvedOperator, ResolveError> {
    let given: Vec<Oid> = left.into_iter().chain(Some(right)).collect();
    let built_in: &[&OperatorDef] =
        if user_defined.only { &[] } else { tables::operators_named(name) };
    let operators: Vec<&OperatorDef> = built_in
        .iter()
        .filter(|known| is_usable(types, of_operator(known.oid)) && !hidden.contains(&known.oid))
        .copied()
        .chain(&user_defined.operators)
        .filter(|operator| (operator.left == 0) == left.is_none())
        .collect();
    let declared: Vec<Vec<Oid>> = operators
        .iter()
        .map(|operator| match left {
            Some(_) => vec![operator.left, operator.right],
            None => vec![operator.right],
        })
        .collect();
    let chosen = match exact_operator(types, &given, &declared) {
        Some(index) => index,
        None => {
            let lists: Vec<&[Oid]> = declared.iter().map(Vec::as_slice).collect();
            let fitting = matching(types, &given, &lists);
            if fitting.is_empty() {
                return Err(ResolveError::UndefinedOperator {
                    signature: operator_signature(types, name, left, right),
                    operands: given.len(),
                });
            }
            select(types, &given, &lists, fitting).ok_or_else(|| {
                ResolveError::AmbiguousOperator {
                    signature: operator_signature(types, name, left, right),
                }
            })?
        }
    };
    let definition = operators[chosen];
    let bindings = bind(types, &given, &declared[chosen], false)?;
    let coerced = |declared: Oid, given: Oid| match declared {
        oid::ANY if given == oid::UNKNOWN => oid::TEXT,
        oid::ANY => given,
        declared => bindings.apply(declared),
    };
    Ok(ResolvedOperator {
        definition: definition.clone(),
        left: left.map_or(0, |left| coerced(definition.left, left)),
        right: coerced(definition.right, right),
        result: SqlType::new(bindings.apply(definition.result)),
    })
}

/// Finds an operator with exactly these operand types. An untyped literal is assumed to have the
/// type of the other operand.
fn exact_operator(types: &dyn TypeCatalog, given: &[Oid], declared: &[Vec<Oid>]) -> Option<usize> {
    let find = |wanted: &[Oid]| declared.iter().position(|declared| declared == wanted);
    if let [left, right] = *given {
        let was_unknown = (left == oid::UNKNOWN) != (right == oid::UNKNOWN);
        let (left, right) = match (left, right) {
            (oid::UNKNOWN, right) => (right, right),
            (left, oid::UNKNOWN) => (left, left),
            both => both,
        };
        if left == oid::UNKNOWN {
            return None;
        }
        if let Some(found) = find(&[left, right]) {
            return Some(found);
        }
        if was_unknown {
            let base = base_type(types, left);
            if base != left {
                return find(&[base, base]);
            }
        }
        return None;
    }
    if given[0] == oid::UNKNOWN { None } else { find(given) }
}

/// Formats an operator call for an error message, such as `integer = text`.
pub fn operator_signature(
    types: &dyn TypeCatalog,
    name: &str,
    left: Option<Oid>,
    right: Oid,
) -> String {
    match left {
        Some(left) => format!("{} {name} {}", name_of(types, left), name_of(types, right)),
        None => format!("{name} {}", name_of(types, right)),
    }
}

/// The distinct kinds of the built-in functions with this name. The binder uses them to choose an
/// error message.
pub fn kinds_of(name: &str) -> Vec<FunctionKind> {
    let mut kinds: Vec<FunctionKind> = Vec::new();
    for definition in tables::functions_named(name) {
        if !kinds.contains(&definition.kind) {
            kinds.push(definition.kind);
        }
    }
    kinds
}
