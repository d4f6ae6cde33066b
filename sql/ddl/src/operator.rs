//! CREATE, ALTER and DROP OPERATOR.
//!
//! An operator may name its commutator and negator before they exist. They are then created as
//! shells, without a function, and completed by their own CREATE OPERATOR. Dumps rely on this.

use catalog::operators::Operator;
use catalog::{Catalog, Descriptor};
use functions::{Call, FunctionKind, OperatorDef, tables};
use syntax::ast::{
    AlterOperator, CreateDefinition, DropObjects, ObjectName, ObjectReference, OptionItem,
    OptionValue, TypeName,
};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::display::{self, dotted_name};
use crate::errors::{error, must_be_owner, unsupported, without_position};
use crate::option_values::{parse_boolean, parse_name, parse_type};
use crate::privileges::Intent;
use crate::routine::{DUPLICATE_FUNCTION, invalid};
use crate::{lookup, privileges, routine_alter, type_names, uses};

#[derive(Default)]
struct Attributes {
    left: Option<TypeName>,
    right: Option<TypeName>,
    function: Option<ObjectName>,
    commutator: Option<ObjectName>,
    negator: Option<ObjectName>,
    restrict: Option<ObjectName>,
    join: Option<ObjectName>,
    hashes: bool,
    merges: bool,
}

impl Attributes {
    fn set(&mut self, item: &OptionItem) -> SqlResult<bool> {
        match item.name.as_str() {
            "leftarg" => self.left = Some(parse_operand(item)?),
            "rightarg" => self.right = Some(parse_operand(item)?),
            "function" | "procedure" => self.function = Some(parse_name(item)?),
            "commutator" => self.commutator = Some(parse_name(item)?),
            "negator" => self.negator = Some(parse_name(item)?),
            "restrict" => self.restrict = Some(parse_name(item)?),
            "join" => self.join = Some(parse_name(item)?),
            "hashes" => self.hashes = parse_boolean(item)?,
            "merges" => self.merges = parse_boolean(item)?,
            // Obsolete options that imply MERGES.
            "sort1" | "sort2" | "ltcmp" | "gtcmp" => self.merges = true,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Rejects an attribute that requires a binary operator or a Boolean result, if this operator
    /// does not meet that requirement.
    fn require_applicable(&self, is_binary: bool, result: Oid) -> SqlResult<()> {
        let has = [
            (self.commutator.is_some(), "have commutators", "binary"),
            (self.join.is_some(), "have join selectivity", "binary"),
            (self.merges, "merge join", "binary"),
            (self.hashes, "hash", "binary"),
            (self.negator.is_some(), "have negators", "boolean"),
            (self.restrict.is_some(), "have restriction selectivity", "boolean"),
            (self.join.is_some(), "have join selectivity", "boolean"),
            (self.merges, "merge join", "boolean"),
            (self.hashes, "hash", "boolean"),
        ];
        for (is_given, what, kind) in has {
            let fits = if kind == "binary" { is_binary } else { result == oid::BOOL };
            if is_given && !fits {
                return Err(invalid(format!("only {kind} operators can {what}")));
            }
        }
        Ok(())
    }
}

fn parse_operand(item: &OptionItem) -> SqlResult<TypeName> {
    let ty = parse_type(item)?;
    if ty.set_of {
        return Err(invalid("SETOF type not allowed for operator argument"));
    }
    Ok(ty)
}

/// The user-defined operators of this name, in `schema` or else on the search path.
fn user_defined_candidates(
    scope: &Scope<'_>,
    schema: Option<&str>,
    name: &str,
) -> Vec<OperatorDef> {
    let schemas = match schema {
        Some(schema) => {
            scope.catalog().schema_by_name(schema).map(|found| found.oid).into_iter().collect()
        }
        None => scope.search_path(),
    };
    catalog::operators::candidates(scope.catalog(), &schemas, name)
}

/// The built-in or user-defined operator with exactly these operand types. `left` is 0 for a prefix
/// operator.
fn find_exact_operator(
    scope: &Scope<'_>,
    name: &ObjectName,
    left: Oid,
    right: Oid,
) -> SqlResult<Option<Oid>> {
    let schema = name.schema();
    if let Some(schema) = schema {
        lookup::resolve_schema(scope.catalog(), schema)?;
    }
    privileges::check_schema_usage(scope, schema)?;
    let fits = |known: &&OperatorDef| (known.left, known.right) == (left, right);
    let built_in = match schema {
        None | Some("pg_catalog") => tables::operators_named(name.name()),
        Some(_) => &[],
    };
    if let Some(found) = built_in.iter().copied().find(fits) {
        return Ok(Some(found.oid));
    }
    let operator = user_defined_candidates(scope, schema, name.name());
    Ok(operator.iter().find(fits).map(|found| found.oid))
}

fn undefined_operator(catalog: &Catalog, name: &ObjectName, left: Oid, right: Oid) -> SqlError {
    let shown = dotted_name(name);
    let left = (left != 0).then_some(left);
    let signature = functions::resolve::operator_signature(catalog, &shown, left, right);
    error(sqlstate::UNDEFINED_FUNCTION, format!("operator does not exist: {signature}"))
}

/// As [`find_exact_operator`], but fails if the operator does not exist.
pub(crate) fn resolve_operator(
    scope: &Scope<'_>,
    name: &ObjectName,
    left: Oid,
    right: Oid,
) -> SqlResult<Oid> {
    let found = find_exact_operator(scope, name, left, right)?;
    found.ok_or_else(|| undefined_operator(scope.catalog(), name, left, right))
}

/// The OID and result type of the function that implements an operator.
fn resolve_function(
    scope: &Scope<'_>,
    name: &ObjectName,
    operands: &[Oid],
) -> SqlResult<(Oid, Oid)> {
    let schema = name.schema().filter(|schema| *schema != "pg_catalog");
    if let Some(schema) = schema {
        lookup::resolve_schema(scope.catalog(), schema)?;
    }
    privileges::check_schema_usage(scope, schema)?;
    let routines = routine_alter::user_defined_candidates(scope, schema, name.name());
    let built_in = match schema {
        None => tables::functions_named(name.name()),
        Some(_) => &[],
    };
    let found = built_in
        .iter()
        .copied()
        .chain(routines.iter().map(|routine| &**routine))
        .find(|known| known.arguments == operands);
    let Some(found) = found else {
        let shown = dotted_name(name);
        let call = Call { name: &shown, arguments: operands, ..Call::default() };
        let signature = functions::resolve::signature(scope.catalog(), &call);
        let message = format!("function {signature} does not exist");
        return Err(error(sqlstate::UNDEFINED_FUNCTION, message));
    };
    if let Some(routine) = scope.catalog().routine(found.oid) {
        catalog::privileges::check_routine(scope.catalog(), scope.role(), routine)?;
    }
    if found.kind != FunctionKind::Scalar {
        let message = "operators support only scalar functions";
        return Err(unsupported(message));
    }
    Ok((found.oid, found.result))
}

fn resolve_estimator(name: &Option<ObjectName>, joins: bool) -> SqlResult<Oid> {
    let Some(name) = name else { return Ok(0) };
    catalog::operators::estimator(name.name(), joins).ok_or_else(|| {
        let more = if joins { ", internal" } else { "" };
        let last = if joins { "smallint" } else { "integer" };
        let shown = dotted_name(name);
        let message =
            format!("function {shown}(internal, oid, internal, {last}{more}) does not exist");
        error(sqlstate::UNDEFINED_FUNCTION, message)
    })
}

pub(crate) fn create_operator(
    ddl: &mut DdlContext<'_>,
    create: &CreateDefinition,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE OPERATOR");
    let schema = lookup::creation_schema(ddl.scope(), &create.name).map_err(without_position)?;
    let mut attributes = Attributes::default();
    for item in &create.options {
        if !attributes.set(item)? {
            let message = format!("operator attribute \"{}\" not recognized", item.name);
            ddl.effects_mut().warning(sqlstate::SYNTAX_ERROR, message);
        }
    }
    let Some(function) = &attributes.function else {
        return Err(invalid("operator function must be specified"));
    };
    let left = resolve_operand_type(ddl.scope(), &attributes.left)?;
    let right = resolve_operand_type(ddl.scope(), &attributes.right)?;
    type_names::require_usage(ddl.scope(), left)?;
    type_names::require_usage(ddl.scope(), right)?;
    if right == 0 {
        let failure = match left {
            0 => invalid("operator argument types must be specified"),
            _ => invalid("operator right argument type must be specified")
                .detail("Postfix operators are not supported."),
        };
        return Err(failure);
    }
    let operands = if left == 0 { vec![right] } else { vec![left, right] };
    let (function, result) = resolve_function(ddl.scope(), function, &operands)?;
    let restrict = resolve_estimator(&attributes.restrict, false)?;
    let join = resolve_estimator(&attributes.join, true)?;
    attributes.require_applicable(left != 0, result)?;
    let name = create.name.name().to_owned();
    let before = ddl.catalog().operators().find(|known| {
        known.schema == schema && known.name == name && (known.left, known.right) == (left, right)
    });
    if before.is_some_and(|before| before.function != 0) {
        let message = format!("operator {name} already exists");
        return Err(error(DUPLICATE_FUNCTION, message));
    }
    if before.is_some_and(|shell| !privileges::has_rights_of(ddl.scope(), shell.owner)) {
        return Err(must_be_owner("operator", &name));
    }
    let before = before.cloned();
    let mut operator = Operator {
        oid: match &before {
            Some(shell) => shell.oid,
            None => ddl.allocate_oid_in(schema)?,
        },
        name,
        schema,
        owner: ddl.role(),
        left,
        right,
        result,
        function,
        commutator: 0,
        negator: 0,
        restrict,
        join,
        hashes: attributes.hashes,
        merges: attributes.merges,
        comment: None,
    };
    if let Some(other) = &attributes.commutator {
        operator.commutator = find_or_create_shell(ddl, other, &operator, (right, left))?;
    }
    if let Some(other) = &attributes.negator {
        operator.negator = find_or_create_shell(ddl, other, &operator, (left, right))?;
        if operator.negator == operator.oid {
            return Err(invalid("operator cannot be its own negator"));
        }
    }
    let (oid, commutator, negator) = (operator.oid, operator.commutator, operator.negator);
    ddl.put(Descriptor::Operator(operator));
    link_operator(ddl, commutator, |other| &mut other.commutator, oid);
    link_operator(ddl, negator, |other| &mut other.negator, oid);
    Ok(())
}

/// Resolves a commutator or negator, and creates it as a shell if it does not exist.
fn find_or_create_shell(
    ddl: &mut DdlContext<'_>,
    name: &ObjectName,
    operator: &Operator,
    (left, right): (Oid, Oid),
) -> SqlResult<Oid> {
    if let Some(found) = find_exact_operator(ddl.scope(), name, left, right)? {
        // The other operator gets a link to this one.
        let other = ddl.catalog().operator(found);
        if other.is_some_and(|other| !privileges::has_rights_of(ddl.scope(), other.owner)) {
            return Err(must_be_owner("operator", &dotted_name(name)));
        }
        return Ok(found);
    }
    let schema = lookup::creation_schema(ddl.scope(), name).map_err(without_position)?;
    let is_itself = schema == operator.schema
        && name.name() == operator.name
        && (left, right) == (operator.left, operator.right);
    if is_itself {
        return Ok(operator.oid);
    }
    let shell = Operator {
        oid: ddl.allocate_oid_in(schema)?,
        name: name.name().to_owned(),
        schema,
        left,
        right,
        result: 0,
        function: 0,
        commutator: 0,
        negator: 0,
        restrict: 0,
        join: 0,
        hashes: false,
        merges: false,
        ..operator.clone()
    };
    let oid = shell.oid;
    ddl.put(Descriptor::Operator(shell));
    Ok(oid)
}

/// Sets the commutator or negator of the operator `other`, as selected by `link`, to the operator
/// `to`. Does nothing if that field is already set.
fn link_operator(
    ddl: &mut DdlContext<'_>,
    other: Oid,
    link: fn(&mut Operator) -> &mut Oid,
    to: Oid,
) {
    if let Some(other) = ddl.catalog().operator(other) {
        let mut other = (**other).clone();
        let slot = link(&mut other);
        if *slot == 0 {
            *slot = to;
            ddl.put(Descriptor::Operator(other));
        }
    }
}

/// The type of an operand; 0 if there is none.
fn resolve_operand_type(scope: &Scope<'_>, name: &Option<TypeName>) -> SqlResult<Oid> {
    match name {
        Some(name) => {
            Ok(type_names::resolve_type(scope, &mut name.clone()).map_err(without_position)?.oid)
        }
        None => Ok(0),
    }
}

/// The name and operand types in an operator reference.
fn resolve_reference(
    scope: &Scope<'_>,
    reference: &ObjectReference,
) -> SqlResult<(ObjectName, Oid, Oid)> {
    let ObjectReference::Operator { name, left, right } = reference else {
        return Err(unsupported("objects of this kind are not supported"));
    };
    let (left, right) = (resolve_operand_type(scope, left)?, resolve_operand_type(scope, right)?);
    if right == 0 {
        return Err(error(sqlstate::SYNTAX_ERROR, "postfix operators are not supported"));
    }
    Ok((name.clone(), left, right))
}

/// Finds an operator that the current role may change.
fn find_owned_operator(
    scope: &Scope<'_>,
    reference: &ObjectReference,
    intent: Intent,
) -> SqlResult<Operator> {
    let (name, left, right) = resolve_reference(scope, reference)?;
    let found = resolve_operator(scope, &name, left, right)?;
    match scope.catalog().operator(found) {
        Some(found) if privileges::may_change(scope, intent, found.owner, found.schema) => {
            Ok((**found).clone())
        }
        None if privileges::is_superuser(scope) => {
            let operands = format!(
                "{},{}",
                display::operand_name(scope, left),
                display::operand_name(scope, right)
            );
            let message = format!(
                "cannot drop operator {}({operands}) because it is required by the database \
                 system",
                name.name()
            );
            Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message))
        }
        _ => Err(must_be_owner("operator", &dotted_name(&name))),
    }
}

/// Resolves the target of DROP OPERATOR; `None` if IF EXISTS skips it.
pub(crate) fn resolve_drop_target(
    ddl: &mut DdlContext<'_>,
    drop: &DropObjects,
    reference: &ObjectReference,
) -> SqlResult<Option<Object>> {
    let missing =
        [sqlstate::UNDEFINED_FUNCTION, sqlstate::UNDEFINED_OBJECT, sqlstate::INVALID_SCHEMA_NAME];
    match find_owned_operator(ddl.scope(), reference, Intent::Drop) {
        Err(failure) if drop.if_exists && missing.contains(&failure.sqlstate()) => {
            let message = match (failure.sqlstate(), reference) {
                (sqlstate::UNDEFINED_FUNCTION, ObjectReference::Operator { name, .. }) => {
                    format!("operator {} does not exist", dotted_name(name))
                }
                _ => failure.message().to_owned(),
            };
            ddl.effects_mut()
                .notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
            Ok(None)
        }
        found => Ok(Some(Object::Operator(found?.oid))),
    }
}

/// Clears the commutator and negator links to a dropped operator.
pub(crate) fn unlink_operator(ddl: &mut DdlContext<'_>, dropped: Oid) {
    let linked = |known: &Operator| known.commutator == dropped || known.negator == dropped;
    let others: Vec<Operator> = ddl
        .catalog()
        .operators()
        .filter(|known| linked(known))
        .map(|known| (**known).clone())
        .collect();
    for mut other in others {
        for link in [&mut other.commutator, &mut other.negator] {
            if *link == dropped {
                *link = 0;
            }
        }
        ddl.put(Descriptor::Operator(other));
    }
}

/// ALTER OPERATOR … SET (RESTRICT = …, JOIN = …).
pub(crate) fn alter_operator(ddl: &mut DdlContext<'_>, alter: &AlterOperator) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER OPERATOR");
    let mut operator = find_owned_operator(ddl.scope(), &alter.operator, Intent::Alter)?;
    for item in &alter.options {
        let is_none = matches!(&item.value, Some(OptionValue::Word(word)) if word == "none");
        let name = match is_none || item.value.is_none() {
            true => None,
            false => Some(parse_name(item)?),
        };
        match item.name.as_str() {
            "restrict" => operator.restrict = resolve_estimator(&name, false)?,
            "join" => operator.join = resolve_estimator(&name, true)?,
            "leftarg" | "rightarg" | "function" | "procedure" | "commutator" | "negator"
            | "hashes" | "merges" => {
                let message = format!("operator attribute \"{}\" cannot be changed", item.name);
                return Err(error(sqlstate::SYNTAX_ERROR, message));
            }
            _ => {
                let message = format!("operator attribute \"{}\" not recognized", item.name);
                return Err(error(sqlstate::SYNTAX_ERROR, message));
            }
        }
    }
    let is_comparison = operator.result == oid::BOOL;
    if operator.restrict != 0 && !is_comparison {
        return Err(invalid("only boolean operators can have restriction selectivity"));
    }
    if operator.join != 0 && !(is_comparison && operator.left != 0) {
        let kind = if operator.left == 0 { "binary" } else { "boolean" };
        return Err(invalid(format!("only {kind} operators can have join selectivity")));
    }
    ddl.put(Descriptor::Operator(operator));
    Ok(())
}

pub(crate) fn set_operator_owner(
    ddl: &mut DdlContext<'_>,
    reference: &ObjectReference,
    owner: Oid,
) -> SqlResult<()> {
    let operator = find_owned_operator(ddl.scope(), reference, Intent::Alter)?;
    if operator.owner != owner {
        privileges::require_may_transfer(ddl.scope(), operator.schema, owner)?;
    }
    ddl.put(Descriptor::Operator(Operator { owner, ..operator }));
    Ok(())
}

pub(crate) fn set_operator_schema(
    ddl: &mut DdlContext<'_>,
    reference: &ObjectReference,
    schema: &str,
) -> SqlResult<()> {
    let operator = find_owned_operator(ddl.scope(), reference, Intent::Alter)?;
    let schema = lookup::resolve_schema(ddl.catalog(), schema)?;
    privileges::require_create(ddl.scope(), &schema)?;
    if schema.oid == operator.schema {
        return Ok(());
    }
    let is_taken = ddl.catalog().operators().any(|known| {
        known.schema == schema.oid
            && known.name == operator.name
            && (known.left, known.right) == (operator.left, operator.right)
    });
    if is_taken {
        let message = format!(
            "operator {} already exists in schema \"{}\"",
            display::operator_signature(ddl.scope(), &operator),
            schema.name
        );
        return Err(error(DUPLICATE_FUNCTION, message));
    }
    if !uses::operator_dependents(ddl.catalog(), operator.oid)?.is_empty() {
        return Err(unsupported(format!(
            "an operator that other objects use cannot be moved: {}",
            display::operator_signature(ddl.scope(), &operator)
        )));
    }
    ddl.put(Descriptor::Operator(Operator { schema: schema.oid, ..operator }));
    Ok(())
}

pub(crate) fn comment_operator(
    ddl: &mut DdlContext<'_>,
    reference: &ObjectReference,
    comment: Option<String>,
) -> SqlResult<()> {
    let operator = find_owned_operator(ddl.scope(), reference, Intent::Alter)?;
    ddl.put(Descriptor::Operator(Operator { comment, ..operator }));
    Ok(())
}
