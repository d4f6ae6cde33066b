//! CREATE AGGREGATE: a routine made of a state and functions over it.

use catalog::{AggregateParts, MovingParts, Routine, RoutineArgument};
use functions::type_catalog::{is_polymorphic, is_polymorphic_compatible as is_compatible_family};
use functions::{
    Call, CastContext, CastPath, FunctionKind, FunctionRef, Resolution, resolve_function,
};
use syntax::ast::{CreateDefinition, ObjectName, OptionItem, TypeName};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::attributes::{flag_of, name_of, number_of, text_of, type_of};
use crate::names::written;
use crate::routine::invalid;
use crate::run::{Run, error, unsupported, without_place};

/// What one implementation is made of, as written: the plain one, or the one for moving frames.
#[derive(Default)]
struct Written {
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
    plain: Written,
    moving: Written,
    combine: Option<ObjectName>,
    serialize: Option<ObjectName>,
    deserialize: Option<ObjectName>,
    sort: Option<ObjectName>,
    /// Of the old syntax.
    input: Option<TypeName>,
    parallel: Option<char>,
    hypothetical: bool,
}

/// The arguments of an aggregate: those of an ordered set are `direct` or come with each row.
struct Inputs<'a> {
    all: &'a [Oid],
    direct: usize,
}

impl Inputs<'_> {
    fn of_rows(&self) -> &[Oid] {
        &self.all[self.direct..]
    }
}

/// The letter of READ_ONLY and its like.
fn modify(item: &OptionItem) -> SqlResult<Option<char>> {
    Ok(Some(match text_of(item)?.as_str() {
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

fn parallel(item: &OptionItem) -> SqlResult<Option<char>> {
    match text_of(item)?.as_str() {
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
        let (written, name) = match item.name.as_str() {
            "minvfunc" => {
                self.moving.inverse = Some(name_of(item)?);
                return Ok(true);
            }
            "msfunc" | "mfinalfunc" | "mfinalfunc_extra" | "mfinalfunc_modify" | "mstype"
            | "msspace" | "minitcond" => (&mut self.moving, &item.name[1..]),
            name => (&mut self.plain, name),
        };
        match name {
            "sfunc" | "sfunc1" => written.transition = Some(name_of(item)?),
            "finalfunc" => written.finish = Some(name_of(item)?),
            "finalfunc_extra" => written.finish_extra = flag_of(item)?,
            "finalfunc_modify" => written.finish_modify = modify(item)?,
            "stype" | "stype1" => written.state = Some(type_of(item)?),
            "sspace" => written.state_bytes = number_of(item)?,
            "initcond" | "initcond1" => written.initial = Some(text_of(item)?),
            "combinefunc" => self.combine = Some(name_of(item)?),
            "serialfunc" => self.serialize = Some(name_of(item)?),
            "deserialfunc" => self.deserialize = Some(name_of(item)?),
            "sortop" => self.sort = Some(name_of(item)?),
            "basetype" => self.input = Some(type_of(item)?),
            "parallel" => self.parallel = parallel(item)?,
            "hypothetical" => self.hypothetical = flag_of(item)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Which attributes need each other.
    fn require_complete(&self) -> SqlResult<()> {
        let moving = &self.moving;
        let refused = if self.plain.state.is_none() {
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
        Err(invalid(refused))
    }
}

/// A real type in place of a polymorphic one, so that a call can be tried.
fn example(ty: Oid) -> Oid {
    match ty {
        oid::ANYELEMENT | oid::ANYNONARRAY | oid::ANYCOMPATIBLE | oid::ANYCOMPATIBLENONARRAY => {
            oid::INT4
        }
        oid::ANYARRAY | oid::ANYCOMPATIBLEARRAY => oid::INT4_ARRAY,
        oid::ANYRANGE | oid::ANYCOMPATIBLERANGE => oid::INT4RANGE,
        oid::ANYMULTIRANGE | oid::ANYCOMPATIBLEMULTIRANGE => oid::INT4MULTIRANGE,
        other => other,
    }
}

/// Why no call could say what a polymorphic result is.
pub(crate) fn missing_polymorphic(result: Oid, name: &str, arguments: &[Oid]) -> Option<String> {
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

/// A function of an aggregate, with what it returns for the types it will get.
struct Part {
    definition: FunctionRef,
    result: Oid,
}

impl Run<'_> {
    /// Whether values of one type are values of the other as they are.
    pub fn is_binary_coercible(&self, source: Oid, target: Oid) -> bool {
        source == target
            || target == oid::ANY
            || matches!(
                functions::find_cast(&self.catalog, source, target, CastContext::Implicit),
                Some(CastPath::Relabel { .. })
            )
    }

    fn aggregate_part(&self, name: &ObjectName, given: &[Oid]) -> SqlResult<Part> {
        let shown = written(name);
        let schema = name.schema().filter(|schema| *schema != "pg_catalog");
        if let Some(schema) = schema {
            self.schema_named(schema)?;
        }
        self.check_schema_usage(schema)?;
        let routines = self.routines_called(schema, name.name());
        let signature = |types: &[Oid]| {
            let call = Call { name: &shown, arguments: types, ..Call::default() };
            functions::resolve::signature(&self.catalog, &call)
        };
        let undefined = || {
            let message = format!("function {} does not exist", signature(given));
            error(sqlstate::UNDEFINED_FUNCTION, message)
        };
        let tried: Vec<Oid> = given.iter().map(|ty| example(*ty)).collect();
        let call = Call {
            name: name.name(),
            arguments: &tried,
            routines: &routines,
            routines_only: schema.is_some(),
            ..Call::default()
        };
        let Ok(Resolution::Function(found)) = resolve_function(&self.catalog, &call) else {
            return Err(undefined());
        };
        let definition = found.definition;
        let stays_open = given.iter().zip(definition.arguments.iter()).all(|(given, declared)| {
            !is_polymorphic(*given)
                || *declared == oid::ANY
                || is_polymorphic(*declared)
                    && is_compatible_family(*given) == is_compatible_family(*declared)
        });
        // One polymorphic type cannot stand for both a concrete type and any type.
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
            FunctionKind::Scalar if stays_open && !is_mixed && !is_spread => {}
            FunctionKind::SetReturning => {
                let message = format!("function {} returns a set", signature(given));
                return Err(error(sqlstate::DATATYPE_MISMATCH, message));
            }
            _ => return Err(undefined()),
        }
        let fits = |(given, wanted): (&Oid, &Oid)| self.is_binary_coercible(*given, *wanted);
        if !tried.iter().zip(&found.argument_types).all(fits) {
            let message = format!(
                "function {} requires run-time type coercion",
                signature(&found.argument_types)
            );
            return Err(error(sqlstate::DATATYPE_MISMATCH, message));
        }
        if let Some(routine) = self.catalog.routine(definition.oid) {
            catalog::privileges::check_routine(&self.catalog, self.role(), routine)?;
        }
        let is_open =
            is_polymorphic(definition.result) && given.iter().any(|ty| is_polymorphic(*ty));
        let result = if is_open { definition.result } else { found.result.oid };
        Ok(Part { definition, result })
    }

    /// A function that must make one state of another.
    fn state_part(
        &self,
        kind: &str,
        name: &ObjectName,
        given: &[Oid],
        state: Oid,
    ) -> SqlResult<Part> {
        let part = self.aggregate_part(name, given)?;
        if part.result == state {
            return Ok(part);
        }
        let message = format!(
            "return type of {kind} function {} is not {}",
            written(name),
            self.type_name(state)
        );
        Err(error(sqlstate::DATATYPE_MISMATCH, message))
    }

    fn state_type(&self, name: &Option<TypeName>, arguments: &[Oid]) -> SqlResult<Oid> {
        let Some(name) = name else { return Ok(0) };
        let ty = self.resolve_type(&mut name.clone()).map_err(without_place)?.oid;
        let kind = functions::TypeCatalog::facts(&self.catalog, ty).map(|facts| facts.kind);
        let shown = self.type_name(ty);
        if kind == Some(functions::TypeKind::Pseudo) && !is_polymorphic(ty) {
            return Err(invalid(format!("aggregate transition data type cannot be {shown}")));
        }
        match missing_polymorphic(ty, &shown, arguments) {
            Some(detail) => Err(invalid("cannot determine transition data type").detail(detail)),
            None => Ok(ty),
        }
    }

    /// The transition function, whose first row may have to stand for a state that begins as NULL.
    fn transition(
        &self,
        written: &Written,
        name: &ObjectName,
        state: Oid,
        inputs: &Inputs<'_>,
    ) -> SqlResult<Part> {
        let given = [&[state], inputs.of_rows()].concat();
        let part = self.state_part("transition", name, &given, state)?;
        let first = inputs.of_rows().first();
        let can_begin = first.is_some_and(|first| self.is_binary_coercible(*first, state));
        if part.definition.strict && written.initial.is_none() && !can_begin {
            return Err(invalid(
                "must not omit initial value when transition function is strict and transition \
                 type is not compatible with input type",
            ));
        }
        Ok(part)
    }

    /// The final function, if there is one, and the type of the result.
    fn finish(&self, written: &Written, state: Oid, inputs: &Inputs<'_>) -> SqlResult<(Oid, Oid)> {
        let Some(name) = &written.finish else { return Ok((0, state)) };
        let given = match written.finish_extra {
            true => [&[state], inputs.all].concat(),
            false => [&[state], &inputs.all[..inputs.direct]].concat(),
        };
        let part = self.aggregate_part(name, &given)?;
        if written.finish_extra && part.definition.strict {
            return Err(invalid("final function with extra arguments must not be declared STRICT"));
        }
        Ok((part.definition.oid, part.result))
    }

    fn check_initial(&self, state: Oid, initial: &Option<String>) -> SqlResult<()> {
        let Some(text) = initial.as_ref().filter(|_| !is_polymorphic(state)) else {
            return Ok(());
        };
        let evaluation = self.context.evaluation();
        functions::input_output::input(evaluation, state, text, -1).map(drop)
    }

    fn moving_parts(
        &self,
        written: &Written,
        inputs: &Inputs<'_>,
        plain_result: Oid,
    ) -> SqlResult<Option<MovingParts>> {
        let (Some(transition), Some(inverse)) = (&written.transition, &written.inverse) else {
            return Ok(None);
        };
        let state = self.state_type(&written.state, inputs.all)?;
        self.check_initial(state, &written.initial)?;
        let forward = self.transition(written, transition, state, inputs)?;
        let given = [&[state], inputs.of_rows()].concat();
        let back = self.state_part("inverse transition", inverse, &given, state)?;
        if forward.definition.strict != back.definition.strict {
            return Err(invalid(
                "strictness of aggregate's forward and inverse transition functions must match",
            ));
        }
        let (finish, result) = self.finish(written, state, inputs)?;
        if result != plain_result {
            return Err(invalid(format!(
                "moving-aggregate implementation returns type {}, but plain implementation \
                 returns type {}",
                self.type_name(result),
                self.type_name(plain_result)
            )));
        }
        Ok(Some(MovingParts {
            transition: forward.definition.oid,
            inverse: back.definition.oid,
            state,
            state_bytes: written.state_bytes,
            initial: written.initial.clone(),
            finish,
            finish_extra: written.finish_extra,
            finish_modify: written.finish_modify.unwrap_or('r'),
        }))
    }

    /// Functions that would carry a state from one process to another.
    fn transport(&self, attributes: &Attributes, state: Oid) -> SqlResult<Oid> {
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
        Ok(self.state_part("combine", combine, &[state, state], state)?.definition.oid)
    }

    fn aggregate_arguments(
        &self,
        create: &CreateDefinition,
        attributes: &Attributes,
    ) -> SqlResult<Vec<RoutineArgument>> {
        if let Some(parameters) = &create.arguments {
            if attributes.input.is_some() {
                return Err(invalid(
                    "basetype is redundant with aggregate input type specification",
                ));
            }
            let arguments = self.routine_arguments(parameters, false)?;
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
        let type_oid = self.resolve_type(&mut input.clone()).map_err(without_place)?.oid;
        Ok(vec![RoutineArgument { name: String::new(), mode: 'i', type_oid, default: None }])
    }

    pub fn create_aggregate(&mut self, create: &CreateDefinition) -> SqlResult<()> {
        self.tag("CREATE AGGREGATE");
        let schema = self.creation_schema(&create.name).map_err(without_place)?;
        let mut attributes = Attributes::default();
        for item in &create.options {
            if !attributes.set(item)? {
                let message = format!("aggregate attribute \"{}\" not recognized", item.name);
                self.warning(sqlstate::SYNTAX_ERROR, message);
            }
        }
        attributes.require_complete()?;
        let arguments = self.aggregate_arguments(create, &attributes)?;
        let types: Vec<Oid> = arguments.iter().map(|argument| argument.type_oid).collect();
        let direct = create.direct_arguments;
        let inputs = Inputs { all: &types, direct: direct.unwrap_or(0) };
        match direct {
            None if attributes.hypothetical => {
                return Err(invalid("only ordered-set aggregates can be hypothetical"));
            }
            Some(_) if attributes.hypothetical => {
                return Err(unsupported(
                    "user-defined hypothetical-set aggregates are not supported",
                ));
            }
            Some(_) if arguments.iter().any(|argument| argument.mode == 'v') => {
                return Err(unsupported("variadic ordered-set aggregates are not supported"));
            }
            _ => {}
        }
        let modify = if direct.is_some() { 'w' } else { 'r' };
        let plain = &attributes.plain;
        let state = self.state_type(&plain.state, &types)?;
        self.check_initial(state, &plain.initial)?;
        let Some(transition) = &plain.transition else {
            return Err(invalid("aggregate sfunc must be specified"));
        };
        let transition = self.transition(plain, transition, state, &inputs)?;
        let (finish, result) = self.finish(plain, state, &inputs)?;
        let combine = self.transport(&attributes, state)?;
        if let Some(detail) = missing_polymorphic(result, &self.type_name(result), &types) {
            let failure = error(sqlstate::DATATYPE_MISMATCH, "cannot determine result data type");
            return Err(failure.detail(detail));
        }
        let moving = self.moving_parts(&attributes.moving, &inputs, result)?;
        let sort_operator = match (&attributes.sort, types.as_slice()) {
            (None, _) => 0,
            (Some(name), [only]) => self.operator_of(name, *only, *only)?,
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
            owner: self.role(),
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
        self.put_routine(routine, create.or_replace)
    }
}
