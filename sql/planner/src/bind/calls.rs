//! Binds function calls: overload resolution, argument coercion, and dispatch by the kind of
//! function.

use catalog::bound::Owner;
use functions::extensions::is_addition;
use functions::polymorphism::bind;
use functions::{
    ArgumentSource, Call as GivenCall, FunctionBody, FunctionKind, Resolution, ResolvedFunction,
};
use syntax::ast;
use types::{Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::aggregate::bind_aggregate_call;
use super::coerce::{
    coerce, coerce_for_assignment, composite_fields, display_type, element_of, explicit_cast,
};
use super::collations::{collate_call, with_derived_collation};
use super::expressions::{bind_expr, location_of, select_field, typed_array};
use super::json::{populated_fields, row_shape, takes_fields};
use super::overloads::resolve_overload;
use super::qualified_name::QualifiedName;
use super::stored::notes::note_call;
use super::stored::qualify::note_function_name;
use super::text_casts::add_text_cast;
use super::window::bind_window_call;
use super::{Binder, error, unsupported};
use crate::CatalogView;
use crate::expression::{Call, Expr};
use crate::intrinsics::IDENTITY;
use crate::plan::SetCall;
use crate::walk::type_of;

/// A resolved call whose arguments are coerced to the function's parameter types.
pub struct CoercedCall {
    pub resolved: ResolvedFunction,
    pub arguments: Vec<Expr>,
    pub argument_types: Vec<Oid>,
}

/// Whether `schema` has a built-in function with this name. Always false for `pg_catalog`, which
/// this function does not cover.
fn is_builtin_in(schema: &str, name: &str) -> bool {
    match schema {
        "information_schema" => name.starts_with("_pg_"),
        "sys" => functions::extensions::is_in_sys(name),
        _ => false,
    }
}

/// The text locations of a call's arguments.
pub fn argument_places(call: &ast::FunctionCall) -> Vec<u32> {
    call.arguments.iter().map(|argument| location_of(&argument.value)).collect()
}

pub(super) fn bind_function_call(
    binder: &mut Binder<'_>,
    call: &ast::FunctionCall,
) -> SqlResult<Expr> {
    let name = call.name.name();
    let location = call.location;
    if let Some(schema) = call.name.schema()
        && schema != "pg_catalog"
        && !is_builtin_in(schema, name)
        && !functions::extensions::of_function_name(name)
            .is_some_and(|extension| binder.catalog.has_extension(schema, extension))
        && binder.catalog.routines(Some(schema), name).is_empty()
    {
        return Err(if binder.catalog.schema_by_name(schema).is_none() {
            error(
                sqlstate::INVALID_SCHEMA_NAME,
                format!("schema \"{schema}\" does not exist"),
                location,
            )
        } else {
            let types = argument_types_of(binder, call)?;
            undefined(binder.catalog, &format!("{schema}.{name}"), &types, location)
        });
    }
    let kinds = function_kinds(binder.catalog, call);
    if call.over.is_some() {
        return bind_window_call(binder, call);
    }
    if kinds.contains(&FunctionKind::Window) && !call.within_group {
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("window function {name} requires an OVER clause"),
            location,
        ));
    }
    if kinds.contains(&FunctionKind::Aggregate) && resolves_to_aggregate(binder, call, &kinds) {
        return bind_aggregate_call(binder, call);
    }
    let reject = |what: &str| {
        error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("{what} specified, but {name} is not an aggregate function"),
            location,
        )
    };
    if call.star {
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("{name}(*) specified, but {name} is not an aggregate function"),
            location,
        ));
    }
    if call.distinct {
        return Err(reject("DISTINCT"));
    }
    if call.within_group {
        return Err(reject("WITHIN GROUP"));
    }
    if !call.order_by.is_empty() {
        return Err(reject("ORDER BY"));
    }
    if call.filter.is_some() {
        return Err(reject("FILTER"));
    }
    let (arguments, names) = bind_call_arguments(binder, call)?;
    if let Some(field) = as_field_selection(binder.catalog, name, &arguments, location)? {
        return Ok(field);
    }
    if let Some(bound) = super::syntax_calls::bind_call_as_syntax(binder, call, &arguments)? {
        return Ok(bound);
    }
    match resolve_written_call(binder, call, arguments, &names)? {
        CallOrCast::Cast(expr) => Ok(expr),
        CallOrCast::Call(coerced) => finish_call(binder, coerced, location),
    }
}

/// The kinds (scalar, aggregate, window and so on) of the functions that have the call's name.
pub(super) fn function_kinds(
    catalog: &dyn CatalogView,
    call: &ast::FunctionCall,
) -> Vec<FunctionKind> {
    let schema = call.name.schema().filter(|schema| *schema != "pg_catalog");
    let user_defined = QualifiedName::of_call(call).user_routines(catalog);
    let mut kinds = match schema {
        Some(_) if !user_defined.is_empty() => Vec::new(),
        _ => functions::resolve::kinds_of(call.name.name()),
    };
    for kind in user_defined.iter().map(|routine| routine.kind) {
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    kinds
}

/// Whether the call resolves to an aggregate. Plain functions may share the aggregate's name.
fn resolves_to_aggregate(
    binder: &mut Binder<'_>,
    call: &ast::FunctionCall,
    kinds: &[FunctionKind],
) -> bool {
    let is_plain =
        |kind: &FunctionKind| !matches!(kind, FunctionKind::Aggregate | FunctionKind::Window);
    let aggregates_only =
        call.star || call.distinct || call.within_group || !call.order_by.is_empty();
    if aggregates_only || call.filter.is_some() || !kinds.iter().any(is_plain) {
        return true;
    }
    let Ok((arguments, names)) = binder.on_trial(|binder| bind_call_arguments(binder, call)) else {
        return false;
    };
    let types: Vec<Oid> = arguments.iter().map(|argument| type_of(argument).oid).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    matches!(
        resolve_overload(binder, QualifiedName::of_call(call), &types, &names, call.variadic),
        Ok(Resolution::Function(found)) if found.definition.kind == FunctionKind::Aggregate
    )
}

/// Binds `f(row)` as a selection of the field `f`, unless a function of that name applies.
fn as_field_selection(
    catalog: &dyn CatalogView,
    name: &str,
    arguments: &[Expr],
    location: u32,
) -> SqlResult<Option<Expr>> {
    let [only] = arguments else {
        return Ok(None);
    };
    let takes_row = |routine: &functions::FunctionRef| *routine.arguments == [type_of(only).oid];
    if functions::tables::functions_named(name).iter().any(|known| !is_addition(known.oid))
        || catalog.routines(None, name).iter().any(takes_row)
    {
        return Ok(None);
    }
    match composite_fields(catalog, type_of(only).oid) {
        Some(fields) if fields.iter().any(|field| field.0 == name) => {
            select_field(catalog, only.clone(), name, location).map(Some)
        }
        _ => Ok(None),
    }
}

fn argument_types_of(binder: &mut Binder<'_>, call: &ast::FunctionCall) -> SqlResult<Vec<Oid>> {
    let (arguments, _) = bind_call_arguments(binder, call)?;
    Ok(arguments.iter().map(|argument| type_of(argument).oid).collect())
}

pub(super) fn bind_call_arguments(
    binder: &mut Binder<'_>,
    call: &ast::FunctionCall,
) -> SqlResult<(Vec<Expr>, Vec<String>)> {
    let mut arguments = Vec::with_capacity(call.arguments.len());
    let mut names = Vec::new();
    for argument in &call.arguments {
        match &argument.name {
            Some(name) if names.contains(name) => {
                let message = format!("argument name \"{name}\" used more than once");
                return Err(error(sqlstate::SYNTAX_ERROR, message, location_of(&argument.value)));
            }
            Some(name) => names.push(name.clone()),
            None if !names.is_empty() => {
                return Err(error(
                    sqlstate::SYNTAX_ERROR,
                    "positional argument cannot follow named argument",
                    location_of(&argument.value),
                ));
            }
            None => {}
        }
        let value = bind_expr(binder, &argument.value)?;
        // As in PostgreSQL, skip `void` parameters: JDBC sends them as placeholders for OUT
        // arguments.
        if !matches!(&value, Expr::Parameter { ty, .. } if ty.oid == oid::VOID) {
            arguments.push(value);
        }
    }
    Ok((arguments, names))
}

/// Resolves a function call that appears in the statement's text. Coerces `arguments`, which are
/// already bound, to the function's parameter types.
pub(super) fn resolve_written_call(
    binder: &mut Binder<'_>,
    call: &ast::FunctionCall,
    arguments: Vec<Expr>,
    names: &[String],
) -> SqlResult<CallOrCast> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let (function, places) = (QualifiedName::of_call(call), argument_places(call));
    let resolved =
        resolve_call(binder, function, arguments, &names, &places, call.variadic, call.location)?;
    if let CallOrCast::Call(coerced) = &resolved {
        binder.check_execute(&coerced.resolved.definition)?;
        note_function_name(binder, call, &coerced.resolved.definition);
    }
    Ok(resolved)
}

/// Binds `value.name` as the call `name(value)`.
pub(super) fn bind_attribute_call(
    binder: &mut Binder<'_>,
    name: &str,
    value: Expr,
    location: u32,
) -> SqlResult<Expr> {
    let bound = call_qualified(binder, QualifiedName::unqualified(name), vec![value], location)?;
    if let Expr::Call(call) = &bound {
        binder.check_execute(&call.function)?;
    }
    Ok(bound)
}

/// Resolves a call and coerces its arguments. `places` holds the arguments' text locations, and
/// may be shorter than `arguments`.
fn resolve_call(
    binder: &mut Binder<'_>,
    function: QualifiedName<'_>,
    arguments: Vec<Expr>,
    names: &[&str],
    places: &[u32],
    variadic: bool,
    location: u32,
) -> SqlResult<CallOrCast> {
    let name = function.name;
    let types: Vec<Oid> = arguments.iter().map(|argument| type_of(argument).oid).collect();
    let schema = function.schema.filter(|schema| *schema != "pg_catalog");
    binder.origin.check_schema_usage(binder.catalog, schema, location)?;
    let resolution = resolve_overload(binder, function, &types, names, variadic)
        .map_err(|failure| failure.located(location))?;
    let resolved = match resolution {
        Resolution::Coercion { target } => {
            let Some(argument) = arguments.into_iter().next() else {
                return Err(undefined(binder.catalog, name, &types, location));
            };
            let place = places.first().copied().unwrap_or(location);
            return explicit_cast(binder, argument, SqlType::new(target), place)
                .map(CallOrCast::Cast);
        }
        Resolution::Function(resolved) => resolved,
    };
    note_call(binder, location, &resolved);
    let called = resolved.definition.clone();
    binder.privileges.require_execute(&called);
    let mut slots: Vec<Option<Expr>> = arguments.into_iter().map(Some).collect();
    let mut coerced_arguments = Vec::with_capacity(resolved.sources.len());
    for (source, &wanted) in resolved.sources.iter().zip(&resolved.argument_types) {
        let mut place = location;
        let value = match source {
            ArgumentSource::Given(index) => {
                place = places.get(*index).copied().unwrap_or(location);
                slots
                    .get_mut(*index)
                    .and_then(Option::take)
                    .ok_or_else(|| undefined(binder.catalog, name, &types, location))?
            }
            ArgumentSource::Default(index) => {
                let (snapshot, text) =
                    (binder.catalog.catalog_snapshot(), &called.defaults[*index]);
                let parsed = catalog::bound::expression(snapshot, Owner::None, text)?;
                let default = binder.stored_text(|binder| bind_expr(binder, &parsed))?;
                coerce_for_assignment(binder, default, SqlType::new(wanted), name, location)?
            }
        };
        coerced_arguments.push(coerce(binder, value, wanted, place)?);
    }
    let mut coerced = with_argument_types(binder.catalog, resolved, coerced_arguments, location)?;
    if variadic && coerced.resolved.definition.variadic == oid::ANY {
        if coerced.argument_types.last().is_some_and(|ty| element_of(binder.catalog, *ty) == 0) {
            let place = places.last().copied().unwrap_or(location);
            let message = "VARIADIC argument must be an array";
            return Err(error(sqlstate::DATATYPE_MISMATCH, message, place));
        }
        // For `f(VARIADIC array)`, append `anyarray` to the argument types. This marker tells the
        // function to treat the elements of its last argument as separate arguments.
        coerced.argument_types.push(oid::ANYARRAY);
    }
    Ok(CallOrCast::Call(coerced))
}

/// Packs variadic arguments into an array, and derives the argument types that the function
/// receives at run time.
fn with_argument_types(
    catalog: &dyn CatalogView,
    mut resolved: ResolvedFunction,
    mut arguments: Vec<Expr>,
    location: u32,
) -> SqlResult<CoercedCall> {
    let mut argument_types = resolved.argument_types.clone();
    if let Some((from, element)) = resolved.pack {
        let elements = arguments.split_off(from);
        let array = functions::type_catalog::array_type(catalog.types(), element);
        let built = Expr::Array { elements, element, nested: false };
        arguments.push(typed_array(built, array, location));
        argument_types.truncate(from);
        argument_types.push(array);
    }
    for (ty, argument) in argument_types.iter_mut().zip(&arguments) {
        if *ty == oid::ANY || *ty == oid::UNKNOWN {
            *ty = type_of(argument).oid;
        }
    }
    if let Some(aggregate) = &resolved.definition.aggregate {
        let declared = &resolved.definition.arguments;
        let bindings = bind(catalog.types(), &argument_types, declared, false)
            .map_err(|failure| failure.located(location))?;
        argument_types.extend([bindings.apply(aggregate.state), resolved.result.oid]);
    }
    super::record_names::refine(&mut resolved, &mut argument_types, &arguments);
    Ok(CoercedCall { resolved, arguments, argument_types })
}

fn finish_call(
    binder: &mut Binder<'_>,
    mut coerced: CoercedCall,
    location: u32,
) -> SqlResult<Expr> {
    let definition = coerced.resolved.definition.clone();
    if takes_fields(definition.oid) {
        let result = coerced.resolved.result.oid;
        let fields = populated_fields(binder.catalog, result, &definition.name, location)?;
        coerced.arguments.push(row_shape(&definition.name, result, &fields));
        coerced.argument_types.push(oid::JSONB);
    }
    match definition.kind {
        FunctionKind::SetReturning => bind_set_returning_call(binder, coerced, location),
        FunctionKind::Window => Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("window function {} requires an OVER clause", definition.name),
            location,
        )),
        FunctionKind::Procedure => {
            Err(procedure_in_expression(binder.catalog, &definition, location))
        }
        FunctionKind::Aggregate | FunctionKind::Scalar => {
            let call = Call {
                function: definition,
                arguments: coerced.arguments,
                argument_types: coerced.argument_types,
                ty: coerced.resolved.result,
                location,
            };
            collate_call(binder.catalog, add_text_cast(binder, call)?)
        }
    }
}

/// Binds a set-returning call in the select list, as a column of the ProjectSet node of the current
/// query.
fn bind_set_returning_call(
    binder: &mut Binder<'_>,
    mut coerced: CoercedCall,
    location: u32,
) -> SqlResult<Expr> {
    let clause = binder.scopes.current().clause;
    if !clause.allows_sets() {
        return Err(unsupported(
            format!("set-returning functions are not allowed in {}", clause.name()),
            location,
        ));
    }
    if binder.scopes.current().in_aggregate {
        return Err(unsupported(
            "aggregate function calls cannot contain set-returning function calls",
            location,
        )
        .hint("You might be able to move the set-returning function into a LATERAL FROM item."));
    }
    if binder.scopes.current().in_window {
        return Err(unsupported(
            "window function calls cannot contain set-returning function calls",
            location,
        )
        .hint("You might be able to move the set-returning function into a LATERAL FROM item."));
    }

    coerced.resolved.result =
        with_derived_collation(binder.catalog, coerced.resolved.result, &coerced.arguments)?;
    let id = binder.columns.add(&coerced.resolved.definition.name, coerced.resolved.result);
    let call = to_set_call(binder.catalog, coerced)?;
    binder.scopes.current().sets.push((id, call));
    binder.scopes.current().last_set = location;
    Ok(binder.columns.column(id))
}

/// The fields of an anonymous record, if they are known.
pub(super) fn anonymous_record_fields(operand: &Expr) -> Option<Vec<(String, SqlType)>> {
    functions::record_shapes::fields(super::record_names::shaped_type(operand))
}

/// Converts a resolved call into a `SetCall`, which produces rows, and determines the types of
/// their columns.
pub(super) fn to_set_call(catalog: &dyn CatalogView, coerced: CoercedCall) -> SqlResult<SetCall> {
    let columns = if coerced.resolved.columns.is_empty() {
        vec![coerced.resolved.result]
    } else {
        coerced.resolved.columns.iter().map(|column| SqlType::new(column.1)).collect()
    };
    let CoercedCall { resolved, arguments, argument_types } = coerced;
    let (function, ty) = (resolved.definition, resolved.result);
    let call = Call { function, arguments, argument_types, ty, location: 0 };
    let (function, arguments, argument_types) = match collate_call(catalog, call)? {
        Expr::Call(call) => (call.function, call.arguments, call.argument_types),
        // `pg_collation_for` becomes a constant.
        value => ((&IDENTITY).into(), vec![value], vec![ty.oid]),
    };
    Ok(SetCall { function, arguments, argument_types, columns })
}

/// Formats a function as `f(integer, text)`, for error messages.
pub(super) fn signature_of(
    catalog: &dyn CatalogView,
    definition: &functions::FunctionDef,
) -> String {
    let types: Vec<String> =
        definition.arguments.iter().map(|ty| display_type(catalog, *ty)).collect();
    format!("{}({})", definition.name, types.join(", "))
}

/// The error for a procedure that is called as a function.
pub(super) fn procedure_in_expression(
    catalog: &dyn CatalogView,
    definition: &functions::FunctionDef,
    location: u32,
) -> SqlError {
    let message = format!("{} is a procedure", signature_of(catalog, definition));
    error(sqlstate::WRONG_OBJECT_TYPE, message, location).hint("To call a procedure, use CALL.")
}

/// Binds a function call that the binder itself adds to an expression. It is always a built-in
/// function.
pub(super) fn call_by_name(
    binder: &mut Binder<'_>,
    name: &str,
    arguments: Vec<Expr>,
    location: u32,
) -> SqlResult<Expr> {
    let function = QualifiedName { name, schema: Some("pg_catalog"), pin: None };
    call_qualified(binder, function, arguments, location)
}

/// Like [`call_by_name`], for a name that may have a schema.
pub(super) fn call_qualified(
    binder: &mut Binder<'_>,
    function: QualifiedName<'_>,
    arguments: Vec<Expr>,
    location: u32,
) -> SqlResult<Expr> {
    match resolve_call(binder, function, arguments, &[], &[], false, location)? {
        CallOrCast::Cast(expr) => Ok(expr),
        CallOrCast::Call(coerced) => finish_call(binder, coerced, location),
    }
}

/// The result of resolving `name(arguments)`. This syntax denotes either a function call or a cast,
/// as in `text(1)`.
pub enum CallOrCast {
    Cast(Expr),
    Call(CoercedCall),
}

/// Whether a function returns a set of rows.
pub fn is_table_function(body: &FunctionBody) -> bool {
    matches!(
        body,
        FunctionBody::Set(_) | FunctionBody::CatalogSet | FunctionBody::Routine { set: true, .. }
    )
}

fn undefined(catalog: &dyn CatalogView, name: &str, types: &[Oid], location: u32) -> SqlError {
    let given = GivenCall { name, arguments: types, names: &[], ..GivenCall::default() };
    error(
        sqlstate::UNDEFINED_FUNCTION,
        format!(
            "function {} does not exist",
            functions::resolve::signature(catalog.types(), &given)
        ),
        location,
    )
    .hint(
        "No function matches the given name and argument types. You might need to add explicit \
         type casts.",
    )
}
