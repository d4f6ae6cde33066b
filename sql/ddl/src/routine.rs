//! CREATE FUNCTION and CREATE PROCEDURE.

use catalog::{Descriptor, Routine, RoutineArgument};
use syntax::ast::{
    CreateFunction, FunctionOption, FunctionParameter, FunctionReturns, ParameterMode, SqlBody,
};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::errors::{error, unsupported, without_position};
use crate::stored::{bodies, expressions};
use crate::{
    aggregate, display, lookup, privileges, routine_alter, routine_body, settings, type_names,
};

/// PostgreSQL's maximum number of function arguments.
const MAXIMUM_ARGUMENTS: usize = 100;

const INVALID_FUNCTION_DEFINITION: &str = "42P13";

pub(crate) const DUPLICATE_FUNCTION: &str = "42723";

pub(crate) fn invalid(message: impl Into<String>) -> SqlError {
    error(INVALID_FUNCTION_DEFINITION, message)
}

/// The options of CREATE or ALTER FUNCTION.
pub(crate) struct Options {
    body: Option<String>,
    /// The offset of the body in the statement; 0 if unknown.
    body_start: u32,
    strict: bool,
    volatility: char,
    security_definer: bool,
    leakproof: bool,
    parallel: char,
    cost: Option<f32>,
    rows: Option<f32>,
    settings: Vec<(String, String)>,
}

impl Options {
    fn read(scope: &Scope<'_>, create: &CreateFunction) -> SqlResult<Options> {
        let mut options = Options {
            body: None,
            body_start: 0,
            strict: false,
            volatility: 'v',
            security_definer: false,
            leakproof: false,
            parallel: 'u',
            cost: None,
            rows: None,
            settings: Vec::new(),
        };
        for option in &create.options {
            limits::check();
            if create.procedure {
                require_procedure_option(option)?;
            }
            options.set(scope, option)?;
        }
        Ok(options)
    }

    /// The current options of an existing routine.
    pub fn of(routine: &Routine) -> Options {
        Options {
            body: None,
            body_start: 0,
            strict: routine.strict,
            volatility: routine.volatility,
            security_definer: routine.security_definer,
            leakproof: routine.leakproof,
            parallel: routine.parallel,
            cost: Some(routine.cost),
            rows: routine.returns_set.then_some(routine.rows),
            settings: routine.settings.clone(),
        }
    }

    /// Copies all options except the body to `routine`.
    pub fn apply(self, routine: &mut Routine) {
        routine.strict = self.strict;
        routine.volatility = self.volatility;
        routine.security_definer = self.security_definer;
        routine.leakproof = self.leakproof;
        routine.parallel = self.parallel;
        routine.cost = self.cost.unwrap_or(100.0);
        let rows = if routine.returns_set { 1_000.0 } else { 0.0 };
        routine.rows = self.rows.unwrap_or(rows);
        routine.settings = self.settings;
    }

    pub fn set(&mut self, scope: &Scope<'_>, option: &FunctionOption) -> SqlResult<()> {
        let number = |text: &str, word: &str| match text.parse::<f32>() {
            Ok(number) if number > 0.0 => Ok(number),
            _ => Err(error(sqlstate::INVALID_PARAMETER_VALUE, format!("{word} must be positive"))),
        };
        match option {
            FunctionOption::As(texts, start) => match texts.as_slice() {
                [body] => {
                    self.body = Some(body.clone());
                    self.body_start = *start;
                }
                _ => return Err(invalid("only one AS item needed for this language")),
            },
            FunctionOption::Language(_) => {}
            FunctionOption::Volatility(word) => {
                self.volatility = word.chars().next().unwrap_or('v');
            }
            FunctionOption::Strict(strict) => self.strict = *strict,
            // Only a superuser may declare LEAKPROOF, because such a function may see rows before
            // row-level security has filtered them.
            FunctionOption::LeakProof(true) if !privileges::is_superuser(scope) => {
                return Err(error(
                    sqlstate::INSUFFICIENT_PRIVILEGE,
                    "only superuser can define a leakproof function",
                ));
            }
            FunctionOption::LeakProof(on) => self.leakproof = *on,
            FunctionOption::SecurityDefiner(on) => self.security_definer = *on,
            FunctionOption::Parallel(word) => {
                self.parallel = match word.to_lowercase().as_str() {
                    "safe" => 's',
                    "restricted" => 'r',
                    "unsafe" => 'u',
                    _ => {
                        return Err(error(
                            sqlstate::SYNTAX_ERROR,
                            "parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE",
                        ));
                    }
                }
            }
            FunctionOption::Cost(text) => self.cost = Some(number(text, "COST")?),
            FunctionOption::Rows(text) => self.rows = Some(number(text, "ROWS")?),
            FunctionOption::Window => {
                return Err(unsupported("window functions in this language are not supported"));
            }
            FunctionOption::Transform(_) => return Err(unsupported("TRANSFORM is not supported")),
            FunctionOption::Support(_) => return Err(unsupported("SUPPORT is not supported")),
            FunctionOption::Set(setting) => {
                settings::apply_setting(scope.environment(), &mut self.settings, setting)?;
            }
        }
        Ok(())
    }
}

/// Converts a SQL-standard function body (`RETURN` or `BEGIN ATOMIC`) to the text of its
/// statements.
fn standard_body_text(body: &SqlBody) -> SqlResult<String> {
    match body {
        SqlBody::Return(expr) => Ok(format!("SELECT {expr}")),
        SqlBody::Atomic(statements) => {
            let texts: Option<Vec<String>> = statements.iter().map(syntax::deparse).collect();
            let message = "this statement in a SQL-standard function body is not supported";
            Ok(texts.ok_or_else(|| unsupported(message).hint(bodies::USE_A_STRING))?.join(";\n"))
        }
    }
}

/// Resolves and validates the parameter list of a routine.
pub(crate) fn resolve_arguments(
    scope: &Scope<'_>,
    parameters: &[FunctionParameter],
    procedure: bool,
) -> SqlResult<Vec<RoutineArgument>> {
    let mut arguments: Vec<RoutineArgument> = Vec::new();
    let mut defaulted = false;
    for parameter in parameters {
        limits::check();
        let argument = resolve_parameter(scope, parameter, procedure)?;
        let is_input = argument.mode != 'o';
        if (is_input || procedure) && arguments.iter().any(|known| known.mode == 'v') {
            return Err(invalid("VARIADIC parameter must be the last input parameter"));
        }
        if is_input && defaulted && argument.default.is_none() {
            return Err(invalid(
                "input parameters after one with a default value must also have defaults",
            ));
        }
        if !is_input && procedure && defaulted {
            return Err(invalid(
                "procedure OUT parameters cannot appear after one with a default value",
            ));
        }
        if !is_input && argument.default.is_some() {
            return Err(invalid("only input parameters can have default values"));
        }
        defaulted |= argument.default.is_some();
        let clash = arguments.iter().any(|known| {
            !argument.name.is_empty()
                && known.name == argument.name
                && !matches!((known.mode, argument.mode), ('i' | 'v', 'o') | ('o', 'i' | 'v'))
        });
        if clash {
            return Err(invalid(format!(
                "parameter name \"{}\" used more than once",
                argument.name
            )));
        }
        arguments.push(argument);
    }
    Ok(arguments)
}

fn resolve_all_parameters(
    scope: &Scope<'_>,
    create: &CreateFunction,
) -> SqlResult<Vec<RoutineArgument>> {
    let mut arguments = resolve_arguments(scope, &create.parameters, create.procedure)?;
    if let Some(FunctionReturns::Table(columns)) = &create.returns {
        if arguments.iter().any(|argument| matches!(argument.mode, 'o' | 'b')) {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "OUT and INOUT arguments aren't allowed in TABLE functions",
            ));
        }
        for (name, type_name) in columns {
            limits::check();
            if arguments.iter().any(|known| known.mode == 't' && known.name == *name) {
                return Err(invalid(format!("parameter name \"{name}\" used more than once")));
            }
            let type_oid = type_names::resolve_type(scope, &mut type_name.clone())?.oid;
            arguments.push(RoutineArgument {
                name: name.clone(),
                mode: 't',
                type_oid,
                default: None,
            });
        }
    }
    if arguments.len() > MAXIMUM_ARGUMENTS {
        return Err(error(
            "54023",
            format!("functions cannot have more than {MAXIMUM_ARGUMENTS} arguments"),
        ));
    }
    Ok(arguments)
}

fn resolve_parameter(
    scope: &Scope<'_>,
    parameter: &FunctionParameter,
    procedure: bool,
) -> SqlResult<RoutineArgument> {
    let mut type_name = parameter.type_name.clone();
    if type_name.set_of {
        return Err(invalid(if procedure {
            "procedures cannot accept set arguments"
        } else {
            "functions cannot accept set arguments"
        }));
    }
    let ty = type_names::resolve_type(scope, &mut type_name)?;
    type_names::require_usage(scope, ty.oid)?;
    let mode = match parameter.mode {
        ParameterMode::Default | ParameterMode::In => 'i',
        ParameterMode::Out => 'o',
        ParameterMode::InOut => 'b',
        ParameterMode::Variadic => 'v',
    };
    if mode == 'v'
        && !matches!(ty.oid, oid::ANYARRAY | oid::ANYCOMPATIBLEARRAY)
        && functions::type_catalog::element_type(scope.catalog(), ty.oid) == 0
    {
        return Err(invalid("VARIADIC parameter must be an array"));
    }
    let default = match &parameter.default {
        Some(expr) => Some(expressions::bind_argument_default(scope, expr, ty)?),
        None => None,
    };
    Ok(RoutineArgument {
        name: parameter.name.clone().unwrap_or_default(),
        mode,
        type_oid: ty.oid,
        default,
    })
}

/// The routine's result type, and whether it returns a set.
fn resolve_result_type(
    scope: &Scope<'_>,
    create: &CreateFunction,
    arguments: &[RoutineArgument],
) -> SqlResult<(Oid, bool)> {
    let outputs: Vec<&RoutineArgument> =
        arguments.iter().filter(|argument| matches!(argument.mode, 'o' | 'b' | 't')).collect();
    let of_outputs = match outputs.as_slice() {
        [] => None,
        [only] if !create.procedure => Some(only.type_oid),
        _ => Some(oid::RECORD),
    };
    match &create.returns {
        Some(FunctionReturns::Table(_)) => Ok((of_outputs.unwrap_or(oid::RECORD), true)),
        Some(FunctionReturns::Type(name)) => {
            let mut name = name.clone();
            let set = std::mem::take(&mut name.set_of);
            let ty = type_names::resolve_type(scope, &mut name)?.oid;
            match of_outputs {
                Some(wanted) if wanted != ty => Err(invalid(format!(
                    "function result type must be {} because of OUT parameters",
                    display::type_name(scope, wanted)
                ))),
                _ => Ok((ty, set)),
            }
        }
        None if create.procedure => Ok((of_outputs.unwrap_or(oid::VOID), false)),
        None => match of_outputs {
            Some(ty) => Ok((ty, false)),
            None => Err(invalid("function result type must be specified")),
        },
    }
}

pub(crate) fn create_function(ddl: &mut DdlContext<'_>, create: &CreateFunction) -> SqlResult<()> {
    ddl.effects_mut().set_tag(if create.procedure {
        "CREATE PROCEDURE"
    } else {
        "CREATE FUNCTION"
    });
    // The language is checked first, because other languages have options that these lack.
    let stated = create.options.iter().rev().find_map(|option| {
        if let FunctionOption::Language(name) = option { Some(name) } else { None }
    });
    let language = match (stated, &create.sql_body) {
        (Some(language), _) => language.to_lowercase(),
        (None, Some(_)) => "sql".to_owned(),
        (None, None) => return Err(invalid("no language specified")),
    };
    match language.as_str() {
        "sql" | "plpgsql" => {}
        "internal" | "c" => {
            return Err(error(
                sqlstate::INSUFFICIENT_PRIVILEGE,
                format!("permission denied for language {language}"),
            ));
        }
        _ => {
            return Err(error(
                sqlstate::UNDEFINED_OBJECT,
                format!("language \"{language}\" does not exist"),
            ));
        }
    }
    let mut options = Options::read(ddl.scope(), create)?;
    let schema = lookup::creation_schema(ddl.scope(), &create.name).map_err(without_position)?;
    let arguments = resolve_all_parameters(ddl.scope(), create)?;
    let (result, returns_set) = resolve_result_type(ddl.scope(), create, &arguments)?;
    let body = match (&create.sql_body, options.body.take()) {
        (Some(_), Some(_)) => {
            return Err(invalid("duplicate function body specified"));
        }
        (Some(_), None) if language != "sql" => {
            return Err(invalid("inline SQL function body only valid for language SQL"));
        }
        (Some(body), None) => standard_body_text(body)?,
        (None, Some(body)) => body,
        (None, None) => return Err(invalid("no function body specified")),
    };
    require_set_for_rows(&options, returns_set)?;
    let mut routine = Routine {
        oid: 0,
        name: create.name.name().to_owned(),
        schema,
        owner: ddl.role(),
        procedure: create.procedure,
        language,
        body,
        standard_body: create.sql_body.as_ref().map(|body| match body {
            SqlBody::Return(_) => 'r',
            SqlBody::Atomic(_) => 'a',
        }),
        arguments,
        result,
        returns_set,
        strict: false,
        volatility: 'v',
        security_definer: false,
        leakproof: false,
        parallel: 'u',
        cost: 0.0,
        rows: 0.0,
        depends_on: Vec::new(),
        settings: Vec::new(),
        grants: None,
        comment: None,
        aggregate: None,
    };
    let body_start = options.body_start;
    options.apply(&mut routine);
    settings::check_settings(ddl.environment(), &mut routine.settings)?;
    check_signature(ddl.scope(), &routine)?;
    routine_body::check_body(ddl.scope(), &mut routine, body_start)?;
    let oid = put_routine(ddl, routine, create.or_replace)?;
    bodies::bind_new_body(ddl, oid)
}

fn check_signature(scope: &Scope<'_>, routine: &Routine) -> SqlResult<()> {
    let inputs = routine.input_types();
    for result in output_types(routine).into_iter().chain([routine.result]) {
        type_names::require_usage(scope, result)?;
        if let Some(detail) = aggregate::undetermined_result_detail(
            result,
            &display::type_name(scope, result),
            &inputs,
        ) {
            return Err(invalid("cannot determine result data type").detail(detail));
        }
    }
    let is_sql = routine.language == "sql";
    let mut names = std::collections::BTreeSet::new();
    let repeated =
        routine.arguments.iter().find(|one| !one.name.is_empty() && !names.insert(&one.name));
    if let Some(repeated) = repeated.filter(|_| !is_sql) {
        return Err(invalid(format!("parameter name \"{}\" used more than once", repeated.name)));
    }
    let is_polymorphic = inputs.iter().copied().any(functions::type_catalog::is_polymorphic);
    Err(invalid(match routine.result {
        oid::TRIGGER if is_sql => "SQL functions cannot return type trigger",
        oid::TRIGGER if !inputs.is_empty() => "trigger functions cannot have declared arguments",
        _ if is_polymorphic && routine.standard_body.is_some() => {
            "SQL function with unquoted function body cannot have polymorphic arguments"
        }
        _ => return Ok(()),
    }))
}

/// Creates or replaces the routine, and returns its OID.
pub(crate) fn put_routine(
    ddl: &mut DdlContext<'_>,
    mut routine: Routine,
    or_replace: bool,
) -> SqlResult<Oid> {
    let inputs = routine.input_types();
    let before = ddl
        .catalog()
        .routines_named(routine.schema, &routine.name)
        .into_iter()
        .find(|known| known.input_types() == inputs)
        .cloned();
    match before {
        None => routine.oid = ddl.allocate_oid_in(routine.schema)?,
        Some(_) if !or_replace => {
            return Err(error(
                DUPLICATE_FUNCTION,
                format!("function \"{}\" already exists with same argument types", routine.name),
            ));
        }
        Some(before) => {
            routine_alter::require_routine_owner(ddl.scope(), &before)?;
            if before.kind_word() != routine.kind_word() {
                let kind = match before.kind_word() {
                    "aggregate" => "an aggregate function",
                    "procedure" => "a procedure",
                    _ => "a function",
                };
                return Err(error(sqlstate::WRONG_OBJECT_TYPE, "cannot change routine kind")
                    .detail(format!("\"{}\" is {kind}.", routine.name)));
            }
            let hint = format!(
                "Use DROP {} {} first.",
                routine.kind_word().to_uppercase(),
                display::routine_signature(ddl.scope(), &before)
            );
            let same_result = before.result == routine.result
                && before.returns_set == routine.returns_set
                && (routine.result != oid::RECORD
                    || output_types(&before) == output_types(&routine));
            if !same_result {
                return Err(invalid("cannot change return type of existing function").hint(hint));
            }
            let defaults =
                |routine: &Routine| routine.inputs().filter(|one| one.default.is_some()).count();
            if defaults(&routine) < defaults(&before) {
                return Err(
                    invalid("cannot remove parameter defaults from existing function").hint(hint)
                );
            }
            let renamed = before
                .inputs()
                .zip(routine.inputs())
                .find(|(old, new)| !old.name.is_empty() && old.name != new.name);
            if let Some((old, _)) = renamed {
                return Err(invalid(format!(
                    "cannot change name of input parameter \"{}\"",
                    old.name
                ))
                .hint(hint));
            }
            routine.oid = before.oid;
            routine.owner = before.owner;
            routine.grants.clone_from(&before.grants);
            routine.comment.clone_from(&before.comment);
        }
    }
    let oid = routine.oid;
    ddl.put(Descriptor::Routine(Box::new(routine)));
    Ok(oid)
}

/// Rejects ROWS for a function that does not return a set.
pub(crate) fn require_set_for_rows(options: &Options, returns_set: bool) -> SqlResult<()> {
    if options.rows.is_some() && !returns_set {
        return Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            "ROWS is not applicable when function does not return a set",
        ));
    }
    Ok(())
}

fn output_types(routine: &Routine) -> Vec<Oid> {
    routine.outputs().map(|output| output.type_oid).collect()
}

pub(crate) fn require_procedure_option(option: &FunctionOption) -> SqlResult<()> {
    use FunctionOption::{As, Language, SecurityDefiner, Set, Transform};
    match option {
        As(..) | Language(_) | SecurityDefiner(_) | Set(_) | Transform(_) => Ok(()),
        _ => Err(invalid("invalid attribute in procedure definition")),
    }
}
