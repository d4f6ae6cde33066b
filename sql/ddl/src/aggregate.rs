//! CREATE AGGREGATE: resolves an aggregate's state type and support functions.

use catalog::visibility::hidden_functions;
use catalog::{AggregateParts, Catalog, MovingParts, Routine, RoutineArgument};
use functions::type_catalog::{is_polymorphic, is_polymorphic_compatible as is_compatible_family};
use functions::{
    Call, FunctionKind, FunctionRef, Resolution, TypeCatalog, TypeFacts, TypeKind, resolve_function,
};
use syntax::ast::{CreateDefinition, ObjectName, OptionItem, TypeName};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::display::{self, dotted_name};
use crate::errors::{error, unsupported, without_position};
use crate::option_values::{parse_boolean, parse_integer, parse_name, parse_text, parse_type};
use crate::routine::{self, invalid};
use crate::{DdlEnvironment, lookup, operator, privileges, routine_alter, type_names};

/// The options, as written, for one of an aggregate's two implementations: the plain one (`SFUNC`,
/// …) or the moving-aggregate one (`MSFUNC`, …).
#[derive(Default)]
struct ImplementationOptions {
    transition: Option<ObjectName>,
    inverse: Option<ObjectName>,
    finish: Option<ObjectName>,
    finish_extra: bool,
    finish_modify: Option<char>,
    state: Option<TypeName>,
    state_bytes: i32,
    initial: Option<String>,
}

#[derive(Default)]
struct Attributes {
    plain: ImplementationOptions,
    moving: ImplementationOptions,
    combine: Option<ObjectName>,
    serialize: Option<ObjectName>,
    deserialize: Option<ObjectName>,
    sort: Option<ObjectName>,
    /// `BASETYPE`, which gives the input type in the old syntax.
    input: Option<TypeName>,
    parallel: Option<char>,
    hypothetical: bool,
}

/// The argument types of an aggregate. In an ordered-set aggregate, the first `direct` of them are
/// direct arguments, and the rest are aggregated.
struct Inputs<'a> {
    all: &'a [Oid],
    direct: usize,
}

impl Inputs<'_> {
    fn of_rows(&self) -> &[Oid] {
        &self.all[self.direct..]
    }
}

/// The `pg_aggregate.aggfinalmodify` code for READ_ONLY, SHAREABLE or READ_WRITE.
fn parse_modify(item: &OptionItem) -> SqlResult<Option<char>> {
    Ok(Some(match parse_text(item)?.as_str() {
        "read_only" => 'r',
        "shareable" => 's',
        "read_write" => 'w',
        _ => {
            let message =
                format!("parameter \"{}\" must be READ_ONLY, SHAREABLE, or READ_WRITE", item.name);
            return Err(error(sqlstate::SYNTAX_ERROR, message));
        }
    }))
}

fn parse_parallel(item: &OptionItem) -> SqlResult<Option<char>> {
    match parse_text(item)?.as_str() {
        "safe" => Ok(Some('s')),
        "restricted" => Ok(Some('r')),
        "unsafe" => Ok(Some('u')),
        _ => Err(error(
            sqlstate::SYNTAX_ERROR,
            "parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE",
        )),
    }
}

impl Attributes {
    fn set(&mut self, item: &OptionItem) -> SqlResult<bool> {
        let (implementation, name) = match item.name.as_str() {
            "minvfunc" => {
                self.moving.inverse = Some(parse_name(item)?);
                return Ok(true);
            }
            "msfunc" | "mfinalfunc" | "mfinalfunc_extra" | "mfinalfunc_modify" | "mstype"
            | "msspace" | "minitcond" => (&mut self.moving, &item.name[1..]),
            name => (&mut self.plain, name),
        };
        match name {
            "sfunc" | "sfunc1" => implementation.transition = Some(parse_name(item)?),
            "finalfunc" => implementation.finish = Some(parse_name(item)?),
            "finalfunc_extra" => implementation.finish_extra = parse_boolean(item)?,
            "finalfunc_modify" => implementation.finish_modify = parse_modify(item)?,
            "stype" | "stype1" => implementation.state = Some(parse_type(item)?),
            "sspace" => implementation.state_bytes = parse_integer(item)?,
            "initcond" | "initcond1" => implementation.initial = Some(parse_text(item)?),
            "combinefunc" => self.combine = Some(parse_name(item)?),
            "serialfunc" => self.serialize = Some(parse_name(item)?),
            "deserialfunc" => self.deserialize = Some(parse_name(item)?),
            "sortop" => self.sort = Some(parse_name(item)?),
            "basetype" => self.input = Some(parse_type(item)?),
            "parallel" => self.parallel = parse_parallel(item)?,
            "hypothetical" => self.hypothetical = parse_boolean(item)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Fails if a required attribute is missing, or if one is given without another that it needs.
    fn require_complete(&self) -> SqlResult<()> {
        let moving = &self.moving;
        let message = if self.plain.state.is_none() {
            "aggregate stype must be specified"
        } else if self.plain.transition.is_none() {
            "aggregate sfunc must be specified"
        } else if moving.state.is_some() {
            match (&moving.transition, &moving.inverse) {
                (None, _) => "aggregate msfunc must be specified when mstype is specified",
                (_, None) => "aggregate minvfunc must be specified when mstype is specified",
                _ => return Ok(()),
            }
        } else if moving.transition.is_some() {
            "aggregate msfunc must not be specified without mstype"
        } else if moving.inverse.is_some() {
            "aggregate minvfunc must not be specified without mstype"
        } else if moving.finish.is_some() {
            "aggregate mfinalfunc must not be specified without mstype"
        } else if moving.state_bytes != 0 {
            "aggregate msspace must not be specified without mstype"
        } else if moving.initial.is_some() {
            "aggregate minitcond must not be specified without mstype"
        } else {
            return Ok(());
        };
        Err(invalid(message))
    }
}

/// A concrete type to substitute for a polymorphic one during function resolution. If
/// `has_enum`, the `anyelement` family stands for an enum; see [`WithEnumExample`].
fn concrete_example(ty: Oid, has_enum: bool) -> Oid {
    match ty {
        oid::ANYELEMENT | oid::ANYNONARRAY if has_enum => oid::ANYENUM,
        oid::ANYARRAY if has_enum => oid::ANYARRAY,
        oid::ANYELEMENT | oid::ANYNONARRAY | oid::ANYCOMPATIBLE | oid::ANYCOMPATIBLENONARRAY => {
            oid::INT4
        }
        oid::ANYARRAY | oid::ANYCOMPATIBLEARRAY => oid::INT4_ARRAY,
        oid::ANYRANGE | oid::ANYCOMPATIBLERANGE => oid::INT4RANGE,
        oid::ANYMULTIRANGE | oid::ANYCOMPATIBLEMULTIRANGE => oid::INT4MULTIRANGE,
        other => other,
    }
}

/// The catalog's types, with `anyenum` as an enum type. No built-in type can be its example.
struct WithEnumExample<'a>(&'a Catalog);

impl TypeCatalog for WithEnumExample<'_> {
    fn facts(&self, ty: Oid) -> Option<TypeFacts> {
        let facts = self.0.facts(ty)?;
        let example = TypeFacts { kind: TypeKind::Enum, array: oid::ANYARRAY, ..facts };
        Some(if ty == oid::ANYENUM { example } else { facts })
    }

    fn type_name(&self, ty: Oid) -> Option<String> {
        TypeCatalog::type_name(self.0, ty)
    }

    fn range_row(&self, ty: Oid) -> Option<(Oid, Oid, Oid)> {
        self.0.range_row(ty)
    }

    fn is_installed(&self, extension: &str) -> bool {
        self.0.is_installed(extension)
    }

    fn routine_schema(&self, routine: Oid) -> Option<Oid> {
        self.0.routine_schema(routine)
    }

    fn user_defined_cast(&self, source: Oid, target: Oid) -> Option<functions::CastDef> {
        self.0.user_defined_cast(source, target)
    }
}

/// If the `result` type is polymorphic and no argument determines it, the definition is invalid. In
/// that case, returns the DETAIL text of the error to report.
pub(crate) fn undetermined_result_detail(
    result: Oid,
    name: &str,
    arguments: &[Oid],
) -> Option<String> {
    let has = |wanted: fn(Oid) -> bool| arguments.iter().any(|argument| wanted(*argument));
    let (found, wanted) = match result {
        oid::ANYRANGE | oid::ANYMULTIRANGE => (
            has(|ty| matches!(ty, oid::ANYRANGE | oid::ANYMULTIRANGE)),
            "anyrange or anymultirange",
        ),
        oid::ANYCOMPATIBLERANGE | oid::ANYCOMPATIBLEMULTIRANGE => (
            has(|ty| matches!(ty, oid::ANYCOMPATIBLERANGE | oid::ANYCOMPATIBLEMULTIRANGE)),
            "anycompatiblerange or anycompatiblemultirange",
        ),
        _ if is_compatible_family(result) => (
            has(is_compatible_family),
            "anycompatible, anycompatiblearray, anycompatiblenonarray, anycompatiblerange, or \
             anycompatiblemultirange",
        ),
        _ if is_polymorphic(result) => (
            has(|ty| is_polymorphic(ty) && !is_compatible_family(ty)),
            "anyelement, anyarray, anynonarray, anyenum, anyrange, or anymultirange",
        ),
        _ => return None,
    };
    let detail =
        || format!("A result of type {name} requires at least one input of type {wanted}.");
    (!found).then(detail)
}

/// A resolved support function, with its result type for the aggregate's argument types.
struct SupportFunction {
    definition: FunctionRef,
    result: Oid,
}

fn resolve_support_function(
    scope: &Scope<'_>,
    name: &ObjectName,
    given: &[Oid],
) -> SqlResult<SupportFunction> {
    let shown = dotted_name(name);
    let schema = name.schema().filter(|schema| *schema != "pg_catalog");
    if let Some(schema) = schema {
        lookup::resolve_schema(scope.catalog(), schema)?;
    }
    privileges::check_schema_usage(scope, schema)?;
    let routines = routine_alter::user_defined_candidates(scope, schema, name.name());
    let signature = |types: &[Oid]| {
        let call = Call { name: &shown, arguments: types, ..Call::default() };
        functions::resolve::signature(scope.catalog(), &call)
    };
    let undefined = || {
        let message = format!("function {} does not exist", signature(given));
        error(sqlstate::UNDEFINED_FUNCTION, message)
    };
    let has_enum = given.contains(&oid::ANYENUM);
    let concrete: Vec<Oid> = given.iter().map(|ty| concrete_example(*ty, has_enum)).collect();
    let hidden = match name.schema() {
        Some(_) => Vec::new(),
        None => hidden_functions(scope.catalog(), &scope.search_path(), &routines),
    };
    let call = Call {
        hidden: &hidden,
        name: name.name(),
        arguments: &concrete,
        routines: &routines,
        routines_only: schema.is_some(),
        ..Call::default()
    };
    let Ok(Resolution::Function(found)) =
        resolve_function(&WithEnumExample(scope.catalog()), &call)
    else {
        return Err(undefined());
    };
    let definition = found.definition;
    let keeps_polymorphism =
        given.iter().zip(definition.arguments.iter()).all(|(given, declared)| {
            !is_polymorphic(*given)
                || *declared == oid::ANY
                || is_polymorphic(*declared)
                    && is_compatible_family(*given) == is_compatible_family(*declared)
        });
    // Reject the function if a polymorphic type and a concrete type would be passed to two
    // parameters of the same polymorphic family (`anyelement` or `anycompatible`).
    let pairs =
        || given.iter().zip(definition.arguments.iter()).filter(|pair| is_polymorphic(*pair.1));
    let is_mixed = pairs().any(|(open, family)| {
        is_polymorphic(*open)
            && pairs().any(|(given, declared)| {
                !is_polymorphic(*given)
                    && is_compatible_family(*declared) == is_compatible_family(*family)
            })
    });
    let is_spread = found.pack.is_some() || found.sources.len() != given.len();
    match definition.kind {
        FunctionKind::Scalar if keeps_polymorphism && !is_mixed && !is_spread => {}
        FunctionKind::SetReturning => {
            let message = format!("function {} returns a set", signature(given));
            return Err(error(sqlstate::DATATYPE_MISMATCH, message));
        }
        _ => return Err(undefined()),
    }
    let fits = |(given, wanted): (&Oid, &Oid)| {
        type_names::is_binary_coercible(scope.catalog(), *given, *wanted)
    };
    if !concrete.iter().zip(&found.argument_types).all(fits) {
        let message = format!(
            "function {} requires run-time type coercion",
            signature(&found.argument_types)
        );
        return Err(error(sqlstate::DATATYPE_MISMATCH, message));
    }
    if let Some(routine) = scope.catalog().routine(definition.oid) {
        catalog::privileges::check_routine(scope.catalog(), scope.role(), routine)?;
    }
    catalog::built_in_functions::check_execute(scope.catalog(), scope.role(), &definition)?;
    let is_polymorphic_result =
        is_polymorphic(definition.result) && given.iter().any(|ty| is_polymorphic(*ty));
    let result = if is_polymorphic_result { definition.result } else { found.result.oid };
    Ok(SupportFunction { definition, result })
}

/// Resolves a support function that must return the state type.
fn resolve_state_function(
    scope: &Scope<'_>,
    kind: &str,
    name: &ObjectName,
    given: &[Oid],
    state: Oid,
) -> SqlResult<SupportFunction> {
    let part = resolve_support_function(scope, name, given)?;
    if part.result == state {
        return Ok(part);
    }
    let message = format!(
        "return type of {kind} function {} is not {}",
        dotted_name(name),
        display::type_name(scope, state)
    );
    Err(error(sqlstate::DATATYPE_MISMATCH, message))
}

fn resolve_state_type(
    scope: &Scope<'_>,
    name: &Option<TypeName>,
    arguments: &[Oid],
) -> SqlResult<Oid> {
    let Some(name) = name else { return Ok(0) };
    let ty = type_names::resolve_type(scope, &mut name.clone()).map_err(without_position)?.oid;
    let kind = scope.catalog().facts(ty).map(|facts| facts.kind);
    let shown = display::type_name(scope, ty);
    if kind == Some(TypeKind::Pseudo) && !is_polymorphic(ty) {
        return Err(invalid(format!("aggregate transition data type cannot be {shown}")));
    }
    match undetermined_result_detail(ty, &shown, arguments) {
        Some(detail) => Err(invalid("cannot determine transition data type").detail(detail)),
        None => Ok(ty),
    }
}

/// Resolves an aggregate's transition function. If the function is strict and the aggregate has no
/// initial value, the first input becomes the state, so the input type and the state type must be
/// compatible.
fn resolve_transition(
    scope: &Scope<'_>,
    implementation: &ImplementationOptions,
    name: &ObjectName,
    state: Oid,
    inputs: &Inputs<'_>,
) -> SqlResult<SupportFunction> {
    let given = [&[state], inputs.of_rows()].concat();
    let part = resolve_state_function(scope, "transition", name, &given, state)?;
    let first = inputs.of_rows().first();
    let input_can_be_state =
        first.is_some_and(|first| type_names::is_binary_coercible(scope.catalog(), *first, state));
    if part.definition.strict && implementation.initial.is_none() && !input_can_be_state {
        return Err(invalid(
            "must not omit initial value when transition function is strict and transition \
             type is not compatible with input type",
        ));
    }
    Ok(part)
}

/// The OID of the final function (0 if there is none) and the aggregate's result type.
fn resolve_final_function(
    scope: &Scope<'_>,
    implementation: &ImplementationOptions,
    state: Oid,
    inputs: &Inputs<'_>,
) -> SqlResult<(Oid, Oid)> {
    let Some(name) = &implementation.finish else { return Ok((0, state)) };
    let given = match implementation.finish_extra {
        true => [&[state], inputs.all].concat(),
        false => [&[state], &inputs.all[..inputs.direct]].concat(),
    };
    let part = resolve_support_function(scope, name, &given)?;
    if implementation.finish_extra && part.definition.strict {
        return Err(invalid("final function with extra arguments must not be declared STRICT"));
    }
    Ok((part.definition.oid, part.result))
}

fn check_initial_state(
    environment: &dyn DdlEnvironment,
    state: Oid,
    initial: &Option<String>,
) -> SqlResult<()> {
    let Some(text) = initial.as_ref().filter(|_| !is_polymorphic(state)) else {
        return Ok(());
    };
    let evaluation = environment.evaluation();
    functions::input_output::input(evaluation, state, text, -1).map(drop)
}

fn resolve_moving_parts(
    scope: &Scope<'_>,
    implementation: &ImplementationOptions,
    inputs: &Inputs<'_>,
    plain_result: Oid,
) -> SqlResult<Option<MovingParts>> {
    let (Some(transition), Some(inverse)) = (&implementation.transition, &implementation.inverse)
    else {
        return Ok(None);
    };
    let state = resolve_state_type(scope, &implementation.state, inputs.all)?;
    check_initial_state(scope.environment(), state, &implementation.initial)?;
    let forward = resolve_transition(scope, implementation, transition, state, inputs)?;
    let given = [&[state], inputs.of_rows()].concat();
    let backward = resolve_state_function(scope, "inverse transition", inverse, &given, state)?;
    if forward.definition.strict != backward.definition.strict {
        return Err(invalid(
            "strictness of aggregate's forward and inverse transition functions must match",
        ));
    }
    let (finish, result) = resolve_final_function(scope, implementation, state, inputs)?;
    if result != plain_result {
        return Err(invalid(format!(
            "moving-aggregate implementation returns type {}, but plain implementation \
             returns type {}",
            display::type_name(scope, result),
            display::type_name(scope, plain_result)
        )));
    }
    Ok(Some(MovingParts {
        transition: forward.definition.oid,
        inverse: backward.definition.oid,
        state,
        state_bytes: implementation.state_bytes,
        initial: implementation.initial.clone(),
        finish,
        finish_extra: implementation.finish_extra,
        finish_modify: implementation.finish_modify.unwrap_or('r'),
    }))
}

/// Resolves an aggregate's combine function, and returns its OID, or 0 if there is none. Rejects
/// SERIALFUNC and DESERIALFUNC, because they require the state type `internal`.
fn resolve_combine_function(
    scope: &Scope<'_>,
    attributes: &Attributes,
    state: Oid,
) -> SqlResult<Oid> {
    match (&attributes.serialize, &attributes.deserialize) {
        (None, None) => {}
        (Some(_), Some(_)) => {
            return Err(invalid(
                "serialization functions may be specified only when the aggregate transition \
                 data type is internal",
            ));
        }
        _ => {
            return Err(invalid(
                "must specify both or neither of serialization and deserialization functions",
            ));
        }
    }
    let Some(combine) = &attributes.combine else { return Ok(0) };
    Ok(resolve_state_function(scope, "combine", combine, &[state, state], state)?.definition.oid)
}

fn resolve_arguments(
    scope: &Scope<'_>,
    create: &CreateDefinition,
    attributes: &Attributes,
) -> SqlResult<Vec<RoutineArgument>> {
    if let Some(parameters) = &create.arguments {
        if attributes.input.is_some() {
            return Err(invalid("basetype is redundant with aggregate input type specification"));
        }
        let arguments = routine::resolve_arguments(scope, parameters, false)?;
        if arguments.iter().any(|argument| !matches!(argument.mode, 'i' | 'v')) {
            return Err(invalid("aggregates cannot have output arguments"));
        }
        if arguments.iter().any(|argument| argument.default.is_some()) {
            return Err(invalid("aggregates cannot have default arguments"));
        }
        return Ok(arguments);
    }
    let Some(input) = &attributes.input else {
        return Err(invalid("aggregate input type must be specified"));
    };
    if input.name().eq_ignore_ascii_case("any") {
        return Ok(Vec::new());
    }
    let type_oid =
        type_names::resolve_type(scope, &mut input.clone()).map_err(without_position)?.oid;
    Ok(vec![RoutineArgument { name: String::new(), mode: 'i', type_oid, default: None }])
}

pub(crate) fn create_aggregate(
    ddl: &mut DdlContext<'_>,
    create: &CreateDefinition,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE AGGREGATE");
    let schema = lookup::creation_schema(ddl.scope(), &create.name).map_err(without_position)?;
    let mut attributes = Attributes::default();
    for item in &create.options {
        if !attributes.set(item)? {
            let message = format!("aggregate attribute \"{}\" not recognized", item.name);
            ddl.effects_mut().warning(sqlstate::SYNTAX_ERROR, message);
        }
    }
    attributes.require_complete()?;
    let arguments = resolve_arguments(ddl.scope(), create, &attributes)?;
    let types: Vec<Oid> = arguments.iter().map(|argument| argument.type_oid).collect();
    let direct = create.direct_arguments;
    let inputs = Inputs { all: &types, direct: direct.unwrap_or(0) };
    match direct {
        None if attributes.hypothetical => {
            return Err(invalid("only ordered-set aggregates can be hypothetical"));
        }
        Some(_) if attributes.hypothetical => {
            return Err(unsupported("user-defined hypothetical-set aggregates are not supported"));
        }
        Some(_) if arguments.iter().any(|argument| argument.mode == 'v') => {
            return Err(unsupported("variadic ordered-set aggregates are not supported"));
        }
        _ => {}
    }
    let modify = if direct.is_some() { 'w' } else { 'r' };
    let plain = &attributes.plain;
    let state = resolve_state_type(ddl.scope(), &plain.state, &types)?;
    check_initial_state(ddl.environment(), state, &plain.initial)?;
    let Some(transition) = &plain.transition else {
        return Err(invalid("aggregate sfunc must be specified"));
    };
    let transition = resolve_transition(ddl.scope(), plain, transition, state, &inputs)?;
    let (finish, result) = resolve_final_function(ddl.scope(), plain, state, &inputs)?;
    let combine = resolve_combine_function(ddl.scope(), &attributes, state)?;
    if let Some(detail) =
        undetermined_result_detail(result, &display::type_name(ddl.scope(), result), &types)
    {
        let failure = error(sqlstate::DATATYPE_MISMATCH, "cannot determine result data type");
        return Err(failure.detail(detail));
    }
    let moving = resolve_moving_parts(ddl.scope(), &attributes.moving, &inputs, result)?;
    let sort_operator = match (&attributes.sort, types.as_slice()) {
        (None, _) => 0,
        (Some(name), [only]) => operator::resolve_operator(ddl.scope(), name, *only, *only)?,
        _ => {
            return Err(invalid(
                "sort operator can only be specified for single-argument aggregates",
            ));
        }
    };
    let parts = AggregateParts {
        transition: transition.definition.oid,
        state,
        state_bytes: plain.state_bytes,
        initial: plain.initial.clone(),
        finish,
        finish_extra: plain.finish_extra,
        finish_modify: plain.finish_modify.unwrap_or(modify),
        combine,
        serialize: 0,
        deserialize: 0,
        sort_operator,
        moving,
        direct: direct.and_then(|direct| u16::try_from(direct).ok()),
    };
    let routine = Routine {
        oid: 0,
        name: create.name.name().to_owned(),
        schema,
        owner: ddl.role(),
        procedure: false,
        language: "internal".to_owned(),
        body: "aggregate_dummy".to_owned(),
        standard_body: None,
        arguments,
        result,
        returns_set: false,
        strict: false,
        volatility: 'i',
        security_definer: false,
        leakproof: false,
        parallel: attributes.parallel.unwrap_or('u'),
        cost: 1.0,
        rows: 0.0,
        depends_on: Vec::new(),
        settings: Vec::new(),
        grants: None,
        comment: None,
        aggregate: Some(Box::new(parts)),
    };
    routine::put_routine(ddl, routine, create.or_replace).map(drop)
}
