//! Converts between object names and OIDs for the `reg*` types, with the search path and
//! PostgreSQL's quoting.

use std::sync::Arc;

use functions::definition::FunctionDef;
use functions::tables;
use limits::Checked;
use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use crate::descriptor::{Routine, UserType, UserTypeKind};
use crate::facts;
use crate::names::{MAXIMUM_NAME_BYTES, qualified, quote_identifier};
use crate::pg_catalog::routines::function_schema;
use crate::pg_catalog::text_search;
use crate::scope::{format_type, part_oid};
use crate::snapshot::{Catalog, PG_CATALOG, TEMPORARY_SCHEMA};
use crate::system::SystemContext;
use crate::visibility;

/// The most parts of a dotted name that are parsed. No object's name has nearly as many.
const MAXIMUM_NAME_PARTS: usize = 32;
/// The most argument types in a function's signature.
const MAXIMUM_ARGUMENTS: usize = 100;

/// The schemas of the search path, `pg_catalog` included.
pub fn search_path(catalog: &Catalog, context: &dyn SystemContext) -> Vec<Oid> {
    let mut path: Vec<Oid> = context
        .search_path(true)
        .iter()
        .filter_map(|name| catalog.schema_by_name(name).map(|schema| schema.oid))
        .collect();
    if !path.contains(&PG_CATALOG) {
        path.insert(0, PG_CATALOG);
    }
    path
}

/// Splits a name such as `a."B".c` into its parts, and folds the unquoted ones to lower case.
/// `None` if the syntax is invalid, or if there are too many parts.
pub fn parse_name(text: &str) -> Option<Vec<String>> {
    first_parts(text).filter(|parts| parts.len() <= MAXIMUM_NAME_PARTS)
}

/// Like [`parse_name`], with PostgreSQL's errors.
fn name_parts(text: &str) -> SqlResult<Vec<String>> {
    match first_parts(text) {
        Some(parts) if parts.len() <= MAXIMUM_NAME_PARTS => Ok(parts),
        Some(_) => Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            "improper qualified name (too many dotted names)",
        )),
        None => Err(SqlError::new(sqlstate::INVALID_NAME, "invalid name syntax")),
    }
}

fn truncated(part: &str) -> &str {
    &part[..part.floor_char_boundary(MAXIMUM_NAME_BYTES)]
}

pub fn array_type_name(element: &str) -> String {
    truncated(&format!("_{element}")).to_owned()
}

/// The names that the element type of the array type `array` may have. There are several if
/// [`array_type_name`] may have truncated it.
pub(crate) fn element_names<'a>(
    catalog: &'a Catalog,
    array: &'a str,
) -> impl Iterator<Item = &'a str> {
    let element = array.strip_prefix('_');
    let cut = element.filter(|_| array.len() + size_of::<char>() > MAXIMUM_NAME_BYTES);
    let longer = cut.into_iter().flat_map(|start| catalog.named_with_prefix(start));
    let longer = longer.map(|(name, _)| name).filter(move |name| array_type_name(name) == array);
    element.into_iter().chain(longer)
}

/// The parts of a name, up to one more than the maximum. Long ones are truncated, as identifiers are.
fn first_parts(text: &str) -> Option<Vec<String>> {
    let mut parts = Vec::new();
    let mut rest = text.trim();
    loop {
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut part = String::new();
            let mut characters = quoted.char_indices();
            let end = loop {
                limits::check();
                let (position, character) = characters.next()?;
                if character != '"' {
                    part.push(character);
                } else if quoted[position + 1..].starts_with('"') {
                    part.push('"');
                    characters.next();
                } else {
                    break position + 1;
                }
            };
            parts.push(truncated(&part).to_owned());
            rest = quoted[end..].trim_start();
        } else {
            let end = rest.find(['.', ' ']).unwrap_or(rest.len());
            let part = &rest[..end];
            if part.is_empty() || part.contains('"') {
                return None;
            }
            parts.push(truncated(part).to_ascii_lowercase());
            rest = rest[end..].trim_start();
        }
        if rest.is_empty() || parts.len() > MAXIMUM_NAME_PARTS {
            return Some(parts);
        }
        rest = rest.strip_prefix('.')?.trim_start();
    }
}

fn in_path<T>(
    catalog: &Catalog,
    context: &dyn SystemContext,
    parts: &[String],
    find: impl Fn(Oid, &str) -> Option<T>,
) -> Option<T> {
    match parts {
        [name] => {
            let path = visibility::path_for_relation(search_path(catalog, context), name);
            path.into_iter().find_map(|schema| find(schema, name))
        }
        [schema, name] | [_, schema, name] => find(catalog.schema_by_name(schema)?.oid, name),
        _ => None,
    }
}

fn relation_in(catalog: &Catalog, schema: Oid, name: &str) -> Option<Oid> {
    catalog
        .relation_by_name(schema, name)
        .map(|relation| relation.oid)
        .or_else(|| catalog.index_by_name(schema, name).map(|(_, index)| index))
        .or_else(|| {
            let found = catalog.user_type_by_name(schema, name)?;
            matches!(found.kind, UserTypeKind::Composite(_)).then(|| part_oid(found.oid, 0))
        })
}

/// The composite type whose `pg_class` entry has this OID.
fn composite_of_class(catalog: &Catalog, class: Oid) -> Option<&Arc<UserType>> {
    let is_composite = |known: &&Arc<UserType>| matches!(known.kind, UserTypeKind::Composite(_));
    let mut composites = catalog.types_holding(class).filter(is_composite);
    composites.find(|known| part_oid(known.oid, 0) == class)
}

/// Resolves the name of a relation or index.
pub fn relation_oid(catalog: &Catalog, context: &dyn SystemContext, name: &str) -> Option<Oid> {
    in_path(catalog, context, &parse_name(name)?, |schema, name| relation_in(catalog, schema, name))
}

/// The schema and the name of a relation or index.
pub fn relation_parts(catalog: &Catalog, relation: Oid) -> Option<(Oid, &str)> {
    if let Some(relation) = catalog.relation(relation) {
        return Some((relation.schema, &relation.name));
    }
    let Some(table) = catalog.table_of_index(relation) else {
        return composite_of_class(catalog, relation).map(|found| (found.schema, &*found.name));
    };
    Some((table.schema, &table.index_by_oid(relation)?.name))
}

pub fn relation_is_visible(
    catalog: &Catalog,
    context: &dyn SystemContext,
    relation: Oid,
) -> Option<bool> {
    let (_, name) = relation_parts(catalog, relation)?;
    let found = search_path(catalog, context)
        .into_iter()
        .find_map(|schema| relation_in(catalog, schema, name));
    Some(found == Some(relation))
}

/// A relation's name, qualified unless the search path finds it.
pub fn relation_name(
    catalog: &Catalog,
    context: &dyn SystemContext,
    relation: Oid,
) -> Option<String> {
    let (schema, name) = relation_parts(catalog, relation)?;
    if relation_is_visible(catalog, context, relation)? {
        return Some(quote_identifier(name));
    }
    Some(qualified(&catalog.schema(schema)?.name, name))
}

pub fn type_in(catalog: &Catalog, schema: Oid, name: &str) -> Option<Oid> {
    if let Some(info) = types::builtin::type_by_name(name) {
        let extension = functions::extensions::of_type(info.oid);
        let is_here = |name| catalog.extensions().any(|e| e.name == name && e.schema == schema);
        if (schema == PG_CATALOG && functions::extensions::is_usable(catalog, extension))
            || extension.is_some_and(is_here)
        {
            return Some(info.oid);
        }
    }
    if schema == crate::INFORMATION_SCHEMA
        && let Some(base) = crate::information_schema::domains::base_type(name)
    {
        return Some(base.oid);
    }
    if let Some(user_type) = catalog.user_type_by_name(schema, name) {
        return Some(user_type.oid);
    }
    let row_type = catalog.relation_by_name(schema, name).map(|relation| relation.type_oid);
    let array = |element: &str| {
        let of_type = catalog.user_type_by_name(schema, element).map(|found| found.array_oid);
        of_type.or_else(|| Some(catalog.relation_by_name(schema, element)?.array_type_oid))
    };
    row_type.or_else(|| element_names(catalog, name).find_map(array)).filter(|ty| *ty != 0)
}

/// Resolves a type name: SQL's spellings, arrays, and user-defined types along the search path.
pub fn type_oid(catalog: &Catalog, context: &dyn SystemContext, name: &str) -> Option<Oid> {
    let name = name.trim();
    if let Some(element) = types::builtin::element_name(name) {
        let element = type_oid(catalog, context, element)?;
        return Some(functions::type_catalog::array_type(catalog, element)).filter(|a| *a != 0);
    }
    // A type modifier, as in numeric(10,2), is ignored.
    let plain = match (name.find('('), name.rfind(')')) {
        (Some(open), Some(close)) if open < close && !name.contains('"') => {
            format!("{}{}", name[..open].trim_end(), &name[close + 1..])
        }
        _ => name.to_owned(),
    };
    if let Some(found) = types::builtin::type_by_sql_name(&plain)
        && functions::extensions::of_type(found).is_none()
    {
        return Some(found);
    }
    // In `interval day to second`, the fields are a type modifier, so they are ignored too.
    let mut words = plain.split_whitespace().checked();
    let fields = ["year", "month", "day", "hour", "minute", "second", "to"];
    if words.next().is_some_and(|word| word.eq_ignore_ascii_case("interval"))
        && words.all(|word| fields.contains(&word.to_ascii_lowercase().as_str()))
    {
        return Some(types::oid::INTERVAL);
    }
    match parse_name(&plain)?.as_slice() {
        [name] => visibility::find_type(catalog, &search_path(catalog, context), name),
        parts => in_path(catalog, context, parts, |schema, name| type_in(catalog, schema, name)),
    }
}

pub fn type_is_visible(
    catalog: &Catalog,
    context: &dyn SystemContext,
    type_oid: Oid,
) -> Option<bool> {
    is_visible_along(catalog, &search_path(catalog, context), type_oid)
}

fn is_visible_along(catalog: &Catalog, path: &[Oid], type_oid: Oid) -> Option<bool> {
    if types::builtin::type_info(type_oid).is_some() {
        return Some(true);
    }
    let Some((_, name)) = user_defined_type_parts(catalog, type_oid) else {
        let element = functions::type_catalog::element_type(catalog, type_oid);
        return if element == 0 { None } else { is_visible_along(catalog, path, element) };
    };
    Some(visibility::find_type(catalog, path, name) == Some(type_oid))
}

/// The qualifier for an object of an extension: its schema and a dot, or nothing if the schema is
/// on the search path.
pub fn extension_prefix(
    catalog: &Catalog,
    context: &dyn SystemContext,
    extension: Option<&str>,
) -> String {
    let Some(extension) = extension else { return String::new() };
    let found = catalog.extensions().find(|known| known.name == extension);
    match found.and_then(|found| catalog.schema(found.schema)) {
        Some(schema) if !search_path(catalog, context).contains(&schema.oid) => {
            format!("{}.", quote_identifier(&schema.name))
        }
        _ => String::new(),
    }
}

/// A type's name as `format_type` shows it, qualified unless the search path finds it.
pub fn type_name(catalog: &Catalog, context: &dyn SystemContext, type_oid: Oid) -> Option<String> {
    if types::builtin::type_info(type_oid).is_some() {
        let extension = functions::extensions::of_type(type_oid);
        let name = types::builtin::format_type(type_oid, -1)?;
        return Some(extension_prefix(catalog, context, extension) + &name);
    }
    user_defined_type_name(catalog, &search_path(catalog, context), type_oid)
}

/// The schema and the name of a user-defined type or a relation's row type; `None` for an array
/// type.
pub fn user_defined_type_parts(catalog: &Catalog, type_oid: Oid) -> Option<(Oid, &str)> {
    match catalog.user_type(type_oid) {
        Some(user_type) => Some((user_type.schema, &user_type.name)),
        None => catalog.relation_of_row_type(type_oid).map(|one| (one.schema, one.name.as_str())),
    }
}

/// The name of a user-defined type, qualified unless `path` finds it.
pub fn user_defined_type_name(catalog: &Catalog, path: &[Oid], type_oid: Oid) -> Option<String> {
    let Some((schema, name)) = user_defined_type_parts(catalog, type_oid) else {
        let element = functions::type_catalog::element_type(catalog, type_oid);
        return (element != 0)
            .then(|| Some(user_defined_type_name(catalog, path, element)? + "[]"))?;
    };
    if is_visible_along(catalog, path, type_oid)? {
        return Some(quote_identifier(name));
    }
    Some(qualified(&catalog.schema(schema)?.name, name))
}

/// The name of a function as `regproc` shows it: qualified if the name alone is ambiguous.
fn regproc_name(catalog: &Catalog, context: &dyn SystemContext, function: Oid) -> Option<String> {
    let user_defined = |name: &str| -> usize {
        let path = search_path(catalog, context);
        path.iter().map(|schema| catalog.routines_named(*schema, name).len()).sum()
    };
    if let Some(known) = tables::function(function) {
        let shown = function_name(catalog, known);
        let is_plain = tables::functions_named(&known.name).len() + user_defined(&known.name) < 2;
        return Some(if is_plain || shown.contains('.') {
            shown
        } else {
            "pg_catalog.".to_owned() + &shown
        });
    }
    if let Some(name) = facts::function_name(function) {
        return Some(quote_identifier(name));
    }
    if let Some(known) = facts::type_functions().iter().find(|known| known.oid == function) {
        return Some(quote_identifier(known.name));
    }
    let routine = catalog.routine(function)?;
    if tables::functions_named(&routine.name).len() + user_defined(&routine.name) > 1 {
        return Some(qualified(&catalog.schema(routine.schema)?.name, &routine.name));
    }
    routine_name(catalog, context, function, false)
}

fn function_name(catalog: &Catalog, function: &FunctionDef) -> String {
    let schema = function_schema(function);
    if schema == PG_CATALOG {
        return quote_identifier(&function.name);
    }
    let schema = catalog.schema(schema).map_or("sys", |schema| schema.name.as_str());
    qualified(schema, &function.name)
}

/// The function's name and argument types, as in `name(type,type)`.
pub fn function_signature(catalog: &Catalog, function: &FunctionDef) -> String {
    let arguments: Vec<String> =
        function.arguments.iter().map(|argument| format_type(catalog, *argument, -1)).collect();
    format!("{}({})", function_name(catalog, function), arguments.join(","))
}

fn undefined(code: &'static str, message: String) -> SqlError {
    SqlError::new(code, message)
}

/// Parses `name(type, …)` into the name and the type OIDs. If `may_be_none` is true, accepts `NONE`
/// for an operator's missing operand and returns 0 for it.
fn signature<'t>(
    catalog: &Catalog,
    context: &dyn SystemContext,
    text: &'t str,
    may_be_none: bool,
) -> SqlResult<(&'t str, Vec<Oid>)> {
    let invalid = |what: &str| undefined(sqlstate::INVALID_TEXT_REPRESENTATION, what.to_owned());
    let mut is_quoted = false;
    let open = text.find(|character| {
        is_quoted ^= character == '"';
        character == '(' && !is_quoted
    });
    let open = open.ok_or_else(|| invalid("expected a left parenthesis"))?;
    let (name, list) = (&text[..open], text[open + 1..].trim_end());
    let list = list.strip_suffix(')').ok_or_else(|| invalid("expected a right parenthesis"))?;
    let (mut depth, mut is_quoted) = (0_i32, false);
    let arguments = list.split(|character| {
        match character {
            '"' => is_quoted = !is_quoted,
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        character == ',' && depth == 0 && !is_quoted
    });
    let mut types = Vec::new();
    for argument in arguments.filter(|_| !list.trim().is_empty()) {
        if types.len() == MAXIMUM_ARGUMENTS {
            return Err(undefined(sqlstate::TOO_MANY_ARGUMENTS, "too many arguments".to_owned()));
        }
        let argument = argument.trim();
        if argument.is_empty() {
            return Err(invalid("expected a type name"));
        }
        if may_be_none && argument.eq_ignore_ascii_case("none") {
            types.push(0);
            continue;
        }
        types.push(type_oid(catalog, context, argument).ok_or_else(|| {
            let shown = parse_name(argument).map_or(argument.to_owned(), |parts| parts.join("."));
            undefined(sqlstate::UNDEFINED_OBJECT, format!("type \"{shown}\" does not exist"))
        })?);
    }
    Ok((name.trim_end(), types))
}

/// The built-in functions of this name that the session's own functions hide.
pub(crate) fn hidden_functions(
    catalog: &Catalog,
    context: &dyn SystemContext,
    name: &str,
) -> Vec<Oid> {
    let path = search_path(catalog, context);
    visibility::hidden_functions(catalog, &path, &crate::routines::candidates(catalog, &path, name))
}

/// Whether an unqualified call finds the routine.
pub fn routine_is_visible(
    catalog: &Catalog,
    context: &dyn SystemContext,
    routine: Oid,
) -> Option<bool> {
    let routine = catalog.routine(routine)?;
    if routine.schema == TEMPORARY_SCHEMA {
        return Some(false);
    }
    let inputs = routine.input_types();
    for schema in search_path(catalog, context) {
        if schema == routine.schema {
            return Some(true);
        }
        let hides = |known: &Arc<Routine>| known.input_types() == inputs;
        if catalog.routines_named(schema, &routine.name).into_iter().any(hides) {
            return Some(false);
        }
    }
    Some(false)
}

/// A routine's name, qualified unless the search path finds it, and optionally with its argument
/// types.
pub fn routine_name(
    catalog: &Catalog,
    context: &dyn SystemContext,
    routine: Oid,
    with_arguments: bool,
) -> Option<String> {
    let visible = routine_is_visible(catalog, context, routine)?;
    let routine = catalog.routine(routine)?;
    let mut shown = match catalog.schema(routine.schema) {
        Some(schema) if !visible => crate::names::qualified(&schema.name, &routine.name),
        _ => quote_identifier(&routine.name),
    };
    if with_arguments {
        let shown_type = |ty: &Oid| type_name(catalog, context, *ty).unwrap_or_default();
        let types: Vec<String> = routine.input_types().iter().map(shown_type).collect();
        shown.push_str(&format!("({})", types.join(",")));
    }
    Some(shown)
}

fn function_oid(
    catalog: &Catalog,
    context: &dyn SystemContext,
    text: &str,
    with_arguments: bool,
) -> SqlResult<Oid> {
    let missing =
        || undefined(sqlstate::UNDEFINED_FUNCTION, format!("function \"{text}\" does not exist"));
    let (name, wanted) = match with_arguments {
        true => {
            let (name, types) = signature(catalog, context, text, false)?;
            (name, Some(types))
        }
        false => (text, None),
    };
    let parts = parse_name(name).ok_or_else(missing)?;
    let name = parts.last().ok_or_else(missing)?;
    let schemas = match parts.as_slice() {
        [schema, _] => catalog.schema_by_name(schema).map(|found| found.oid).into_iter().collect(),
        _ => search_path(catalog, context),
    };
    let user_defined: Vec<&Arc<Routine>> =
        schemas.iter().flat_map(|schema| catalog.routines_named(*schema, name)).collect();
    if !user_defined.is_empty() {
        let mut fitting = user_defined
            .iter()
            .filter(|routine| wanted.as_ref().is_none_or(|types| routine.input_types() == *types));
        match (fitting.next(), fitting.next()) {
            (Some(only), None) => return Ok(only.oid),
            (Some(first), Some(_)) if wanted.is_some() => return Ok(first.oid),
            (Some(_), Some(_)) => {
                return Err(undefined(
                    sqlstate::AMBIGUOUS_FUNCTION,
                    format!("more than one function named \"{text}\""),
                ));
            }
            (None, _) => {}
        }
    }
    let candidates = tables::functions_named(name);
    if let Some(types) = wanted {
        return candidates
            .iter()
            .find(|candidate| candidate.arguments == types)
            .map(|candidate| candidate.oid)
            .or_else(|| {
                let of_types = facts::type_functions()
                    .iter()
                    .find(|function| function.name == name && types == function.arguments);
                of_types.map(|function| function.oid)
            })
            .ok_or_else(missing);
    }
    match candidates {
        [only] => Ok(only.oid),
        [] => facts::function_by_name(name).ok_or_else(missing),
        _ => Err(undefined(
            sqlstate::AMBIGUOUS_FUNCTION,
            format!("more than one function named \"{text}\""),
        )),
    }
}

/// Whether the search path finds a user-defined operator.
pub fn operator_is_visible(
    catalog: &Catalog,
    context: &dyn SystemContext,
    operator: Oid,
) -> Option<bool> {
    let operator = catalog.operator(operator)?;
    let operands = (operator.left, operator.right);
    let path = search_path(catalog, context);
    let found = crate::operators::candidates(catalog, &path, &operator.name);
    let later = visibility::hidden_operators(catalog, &path, &found);
    let hidden = tables::operators_named(&operator.name)
        .iter()
        .any(|known| (known.left, known.right) == operands && !later.contains(&known.oid));
    let found = found.iter().find(|known| (known.left, known.right) == operands);
    Some(!hidden && found.is_some_and(|found| found.oid == operator.oid))
}

/// The name of a user-defined operator, qualified unless the search path finds it, and optionally
/// with its operand types.
fn operator_name(
    catalog: &Catalog,
    context: &dyn SystemContext,
    operator: Oid,
    with_operands: bool,
) -> Option<String> {
    let visible = operator_is_visible(catalog, context, operator)?;
    let operator = catalog.operator(operator)?;
    let mut shown = match catalog.schema(operator.schema) {
        Some(schema) if !visible => format!("{}.{}", quote_identifier(&schema.name), operator.name),
        _ => operator.name.clone(),
    };
    if with_operands {
        shown.push_str(&operands(catalog, context, operator.left, operator.right));
    }
    Some(shown)
}

fn operands(catalog: &Catalog, context: &dyn SystemContext, left: Oid, right: Oid) -> String {
    let side = |side: Oid| match side {
        0 => "NONE".to_owned(),
        side => type_name(catalog, context, side).unwrap_or_else(|| format_type(catalog, side, -1)),
    };
    format!("({},{})", side(left), side(right))
}

/// The user-defined operators that a name such as `s.+` may refer to.
fn user_defined_operators(
    catalog: &Catalog,
    context: &dyn SystemContext,
    name: &str,
) -> Vec<functions::OperatorDef> {
    let (schemas, name) = match name.rsplit_once('.') {
        Some((schema, name)) => {
            let parts = parse_name(schema).unwrap_or_default();
            let found = parts.last().and_then(|schema| catalog.schema_by_name(schema));
            (found.map(|schema| schema.oid).into_iter().collect(), name)
        }
        None => (search_path(catalog, context), name),
    };
    crate::operators::candidates(catalog, &schemas, name)
}

fn operator_oid(
    catalog: &Catalog,
    context: &dyn SystemContext,
    text: &str,
    with_arguments: bool,
) -> SqlResult<Oid> {
    let missing =
        || undefined(sqlstate::UNDEFINED_FUNCTION, format!("operator does not exist: {text}"));
    let plain = text.trim_prefix("pg_catalog.");
    if with_arguments {
        let (name, types) = signature(catalog, context, plain, true)?;
        if types.len() == 1 {
            let message = "missing argument".to_owned();
            return Err(undefined(sqlstate::UNDEFINED_PARAMETER, message)
                .hint("Use NONE to denote the missing argument of a unary operator."));
        }
        if types.len() > 2 {
            let message = "too many arguments".to_owned();
            return Err(undefined(sqlstate::TOO_MANY_ARGUMENTS, message)
                .hint("Provide two argument types for operator."));
        }
        let user_defined = user_defined_operators(catalog, context, name.trim());
        return tables::operators_named(name.trim())
            .iter()
            .copied()
            .chain(&user_defined)
            .find(|operator| types == [operator.left, operator.right])
            .map(|operator| operator.oid)
            .ok_or_else(missing);
    }
    let user_defined = user_defined_operators(catalog, context, plain);
    let all: Vec<_> = tables::operators_named(plain).iter().copied().chain(&user_defined).collect();
    match all.as_slice() {
        [only] => Ok(only.oid),
        [] => Err(missing()),
        _ => Err(undefined(
            sqlstate::AMBIGUOUS_FUNCTION,
            format!("more than one operator named {text}"),
        )),
    }
}

/// Resolves `'name'::regclass` and the other `reg*` types. `-` is 0, and a number is the OID
/// itself.
pub fn object_by_name(
    catalog: &Catalog,
    context: &dyn SystemContext,
    reg_type: Oid,
    text: &str,
) -> SqlResult<Oid> {
    if text == "-" {
        return Ok(0);
    }
    if !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_digit())
        && let Ok(number) = text.parse()
    {
        return Ok(number);
    }
    let parts = || name_parts(text);
    let shown = || parts().map(|parts| parts.join("."));
    match reg_type {
        oid::REGCLASS => {
            let names = parts()?;
            if let [schema, _] = names.as_slice()
                && catalog.schema_by_name(schema).is_none()
            {
                return Err(undefined(
                    sqlstate::UNDEFINED_TABLE,
                    format!("relation \"{}\" does not exist", names.join(".")),
                ));
            }
            relation_oid(catalog, context, text).ok_or_else(|| {
                undefined(
                    sqlstate::UNDEFINED_TABLE,
                    format!("relation \"{}\" does not exist", names.join(".")),
                )
            })
        }
        oid::REGTYPE => type_oid(catalog, context, text).ok_or_else(|| {
            undefined(
                sqlstate::UNDEFINED_OBJECT,
                format!("type \"{}\" does not exist", shown().unwrap_or_else(|_| text.to_owned())),
            )
        }),
        oid::REGPROC => function_oid(catalog, context, text, false),
        oid::REGPROCEDURE => function_oid(catalog, context, text, true),
        oid::REGOPER => operator_oid(catalog, context, text, false),
        oid::REGOPERATOR => operator_oid(catalog, context, text, true),
        oid::REGNAMESPACE => {
            let name = shown()?;
            catalog.schema_by_name(&name).map(|schema| schema.oid).ok_or_else(|| {
                undefined(
                    sqlstate::INVALID_SCHEMA_NAME,
                    format!("schema \"{name}\" does not exist"),
                )
            })
        }
        oid::REGROLE => {
            let name = shown()?;
            catalog.role_by_name(&name).map(|role| role.oid).ok_or_else(|| {
                undefined(sqlstate::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
            })
        }
        oid::REGCOLLATION => {
            let names = parts()?;
            let name = names.last().map_or("", String::as_str);
            let schema = names.iter().rev().nth(1).map(String::as_str);
            let found = catalog.find_collation(&search_path(catalog, context), schema, name);
            found.ok_or_else(|| crate::collations::undefined(&names.join(".")))
        }
        _ => text_search::find(
            catalog,
            &search_path(catalog, context),
            text_search::class_of_type(reg_type),
            &parts()?,
        )
        .map(|found| found.oid),
    }
}

/// The OID and the name of each built-in collation.
fn collations() -> impl Iterator<Item = (Oid, &'static str)> {
    facts::rows("pg_collation").iter().filter_map(|row| match row.as_slice() {
        [Datum::Oid(number), Datum::Text(name), ..] => Some((*number, &**name)),
        _ => None,
    })
}

pub fn operator_class_name(class: Oid) -> Option<&'static str> {
    facts::rows("pg_opclass").iter().find_map(|row| match row.as_slice() {
        [Datum::Oid(number), _, Datum::Text(name), ..] if *number == class => Some(&**name),
        _ => None,
    })
}

/// The text form of a `reg*` value; `None` if there is no such object.
pub fn object_name(
    catalog: &Catalog,
    context: &dyn SystemContext,
    reg_type: Oid,
    object: Oid,
) -> Option<String> {
    if object == 0 {
        return Some("-".to_owned());
    }
    match reg_type {
        oid::REGCLASS => relation_name(catalog, context, object),
        oid::REGTYPE => type_name(catalog, context, object),
        oid::REGCONFIG | oid::REGDICTIONARY => {
            text_search::name(catalog, &search_path(catalog, context), object)
        }
        oid::REGPROC => regproc_name(catalog, context, object),
        oid::REGPROCEDURE => {
            let of_types = || {
                let function = facts::type_functions().iter().find(|f| f.oid == object)?;
                let arguments: Vec<String> = function
                    .arguments
                    .iter()
                    .map(|argument| format_type(catalog, *argument, -1))
                    .collect();
                Some(format!("{}({})", quote_identifier(function.name), arguments.join(",")))
            };
            tables::function(object)
                .map(|function| function_signature(catalog, function))
                .or_else(of_types)
                .or_else(|| routine_name(catalog, context, object, true))
        }
        oid::REGOPER => tables::operator(object)
            .map(|operator| operator.name.to_string())
            .or_else(|| operator_name(catalog, context, object, false)),
        oid::REGOPERATOR => tables::operator(object)
            .map(|known| {
                known.name.to_string() + &operands(catalog, context, known.left, known.right)
            })
            .or_else(|| operator_name(catalog, context, object, true)),
        oid::REGNAMESPACE => catalog.schema(object).map(|schema| quote_identifier(&schema.name)),
        oid::REGROLE => catalog.role(object).map(|role| quote_identifier(&role.name)),
        oid::REGCOLLATION if catalog.collation(object).is_some() => {
            Some(crate::collations::shown(catalog, context, object))
        }
        oid::REGCOLLATION => collations()
            .find(|(number, _)| *number == object)
            .map(|(_, name)| quote_identifier(name)),
        _ => None,
    }
}
