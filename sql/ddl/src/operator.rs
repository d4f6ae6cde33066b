//! CREATE, ALTER and DROP OPERATOR.
//!
//! An operator may name its commutator and its negator before they exist: they are then made as shells, without a
//! function, and filled in by their own statement. A dump relies on it.

use catalog::Descriptor;
use catalog::operators::Operator;
use functions::{Call, FunctionKind, OperatorDef, tables};
use syntax::ast::{
    AlterOperator, CreateDefinition, DropObjects, ObjectName, ObjectReference, OptionItem,
    OptionValue, TypeName,
};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::attributes::{flag_of, name_of, type_of};
use crate::dependents::Object;
use crate::names::written;
use crate::privileges::must_be_owner;
use crate::routine::{DUPLICATE_FUNCTION, invalid};
use crate::run::{Run, error, unsupported, without_place};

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
            "leftarg" => self.left = Some(operand(item)?),
            "rightarg" => self.right = Some(operand(item)?),
            "function" | "procedure" => self.function = Some(name_of(item)?),
            "commutator" => self.commutator = Some(name_of(item)?),
            "negator" => self.negator = Some(name_of(item)?),
            "restrict" => self.restrict = Some(name_of(item)?),
            "join" => self.join = Some(name_of(item)?),
            "hashes" => self.hashes = flag_of(item)?,
            "merges" => self.merges = flag_of(item)?,
            // From the time when these operators were named one by one.
            "sort1" | "sort2" | "ltcmp" | "gtcmp" => self.merges = true,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// What only comparisons may have.
    fn require_fitting(&self, is_binary: bool, result: Oid) -> SqlResult<()> {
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

fn operand(item: &OptionItem) -> SqlResult<TypeName> {
    let ty = type_of(item)?;
    if ty.set_of {
        return Err(invalid("SETOF type not allowed for operator argument"));
    }
    Ok(ty)
}

impl Run<'_> {
    /// Operators that users made, by name along the search path if no schema is given.
    pub fn operators_called(&self, schema: Option<&str>, name: &str) -> Vec<OperatorDef> {
        let schemas = match schema {
            Some(schema) => {
                self.catalog.schema_by_name(schema).map(|found| found.oid).into_iter().collect()
            }
            None => self.path(),
        };
        catalog::operators::candidates(&self.catalog, &schemas, name)
    }

    /// `=(integer,integer)`, as messages name an operator.
    pub fn operator_text(&self, operator: &Operator) -> String {
        let name = match self.path().contains(&operator.schema) {
            true => operator.name.clone(),
            false => format!("{}.{}", self.schema_name(operator.schema), operator.name),
        };
        let (left, right) = (self.operand_name(operator.left), self.operand_name(operator.right));
        format!("{name}({left},{right})")
    }

    fn operand_name(&self, ty: Oid) -> String {
        if ty == 0 { "NONE".to_owned() } else { self.type_name(ty) }
    }

    /// The operator with exactly these operands, built-in or not; 0 is no left one.
    fn exact_operator(&self, name: &ObjectName, left: Oid, right: Oid) -> SqlResult<Option<Oid>> {
        let schema = name.schema();
        if let Some(schema) = schema {
            self.schema_named(schema)?;
        }
        let fits = |known: &&OperatorDef| (known.left, known.right) == (left, right);
        let built_in = match schema {
            None | Some("pg_catalog") => tables::operators_named(name.name()),
            Some(_) => &[],
        };
        if let Some(found) = built_in.iter().copied().find(fits) {
            return Ok(Some(found.oid));
        }
        let made = self.operators_called(schema, name.name());
        Ok(made.iter().find(fits).map(|found| found.oid))
    }

    fn undefined_operator(&self, name: &ObjectName, left: Oid, right: Oid) -> SqlError {
        let shown = written(name);
        let left = (left != 0).then_some(left);
        let signature = functions::resolve::operator_signature(&self.catalog, &shown, left, right);
        error(sqlstate::UNDEFINED_FUNCTION, format!("operator does not exist: {signature}"))
    }

    /// As [`Run::exact_operator`], of an operator that must exist.
    pub fn operator_of(&self, name: &ObjectName, left: Oid, right: Oid) -> SqlResult<Oid> {
        let found = self.exact_operator(name, left, right)?;
        found.ok_or_else(|| self.undefined_operator(name, left, right))
    }

    /// The function that computes an operator, and what it returns.
    fn operator_function(&self, name: &ObjectName, operands: &[Oid]) -> SqlResult<(Oid, Oid)> {
        let schema = name.schema().filter(|schema| *schema != "pg_catalog");
        if let Some(schema) = schema {
            self.schema_named(schema)?;
        }
        self.check_schema_usage(schema)?;
        let routines = self.routines_called(schema, name.name());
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
            let shown = written(name);
            let call = Call { name: &shown, arguments: operands, ..Call::default() };
            let signature = functions::resolve::signature(&self.catalog, &call);
            let message = format!("function {signature} does not exist");
            return Err(error(sqlstate::UNDEFINED_FUNCTION, message));
        };
        if let Some(routine) = self.catalog.routine(found.oid) {
            catalog::privileges::check_routine(&self.catalog, self.role(), routine)?;
        }
        if found.kind != FunctionKind::Scalar {
            let message = "operators support only scalar functions";
            return Err(unsupported(message));
        }
        Ok((found.oid, found.result))
    }

    fn estimator(&self, name: &Option<ObjectName>, joins: bool) -> SqlResult<Oid> {
        let Some(name) = name else { return Ok(0) };
        catalog::operators::estimator(name.name(), joins).ok_or_else(|| {
            let more = if joins { ", internal" } else { "" };
            let last = if joins { "smallint" } else { "integer" };
            let shown = written(name);
            let message =
                format!("function {shown}(internal, oid, internal, {last}{more}) does not exist");
            error(sqlstate::UNDEFINED_FUNCTION, message)
        })
    }

    pub fn create_operator(&mut self, create: &CreateDefinition) -> SqlResult<()> {
        self.tag("CREATE OPERATOR");
        let schema = self.creation_schema(&create.name).map_err(without_place)?;
        let mut attributes = Attributes::default();
        for item in &create.options {
            if !attributes.set(item)? {
                let message = format!("operator attribute \"{}\" not recognized", item.name);
                self.warning(sqlstate::SYNTAX_ERROR, message);
            }
        }
        let Some(function) = &attributes.function else {
            return Err(invalid("operator function must be specified"));
        };
        let left = self.operand_type(&attributes.left)?;
        let right = self.operand_type(&attributes.right)?;
        self.require_usage(left)?;
        self.require_usage(right)?;
        if right == 0 {
            let failure = match left {
                0 => invalid("operator argument types must be specified"),
                _ => invalid("operator right argument type must be specified")
                    .detail("Postfix operators are not supported."),
            };
            return Err(failure);
        }
        let operands = if left == 0 { vec![right] } else { vec![left, right] };
        let (function, result) = self.operator_function(function, &operands)?;
        let restrict = self.estimator(&attributes.restrict, false)?;
        let join = self.estimator(&attributes.join, true)?;
        attributes.require_fitting(left != 0, result)?;
        let name = create.name.name().to_owned();
        let before = self.catalog.operators().find(|known| {
            known.schema == schema
                && known.name == name
                && (known.left, known.right) == (left, right)
        });
        if before.is_some_and(|before| before.function != 0) {
            let message = format!("operator {name} already exists");
            return Err(error(DUPLICATE_FUNCTION, message));
        }
        let before = before.cloned();
        let mut made = Operator {
            oid: match &before {
                Some(shell) => shell.oid,
                None => self.allocate()?,
            },
            name,
            schema,
            owner: self.role(),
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
            made.commutator = self.other_operator(other, &made, (right, left))?;
        }
        if let Some(other) = &attributes.negator {
            made.negator = self.other_operator(other, &made, (left, right))?;
            if made.negator == made.oid {
                return Err(invalid("operator cannot be its own negator"));
            }
        }
        let (oid, commutator, negator) = (made.oid, made.commutator, made.negator);
        self.put(Descriptor::Operator(made));
        self.link_operator(commutator, |other| &mut other.commutator, oid);
        self.link_operator(negator, |other| &mut other.negator, oid);
        Ok(())
    }

    /// An operator that another names as its commutator or negator; made as a shell if it is not there.
    fn other_operator(
        &mut self,
        name: &ObjectName,
        made: &Operator,
        (left, right): (Oid, Oid),
    ) -> SqlResult<Oid> {
        if let Some(found) = self.exact_operator(name, left, right)? {
            return Ok(found);
        }
        let schema = self.creation_schema(name).map_err(without_place)?;
        let is_itself = schema == made.schema
            && name.name() == made.name
            && (left, right) == (made.left, made.right);
        if is_itself {
            return Ok(made.oid);
        }
        let shell = Operator {
            oid: self.allocate()?,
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
            ..made.clone()
        };
        let oid = shell.oid;
        self.put(Descriptor::Operator(shell));
        Ok(oid)
    }

    /// The other operator points back, unless it already points elsewhere.
    fn link_operator(&mut self, other: Oid, link: fn(&mut Operator) -> &mut Oid, to: Oid) {
        if let Some(other) = self.catalog.operator(other) {
            let mut other = (**other).clone();
            let place = link(&mut other);
            if *place == 0 {
                *place = to;
                self.put(Descriptor::Operator(other));
            }
        }
    }

    /// The type of an operand; 0 if there is none.
    fn operand_type(&self, name: &Option<TypeName>) -> SqlResult<Oid> {
        match name {
            Some(name) => Ok(self.resolve_type(&mut name.clone()).map_err(without_place)?.oid),
            None => Ok(0),
        }
    }

    /// The operand types that a reference names.
    fn operator_named(&self, reference: &ObjectReference) -> SqlResult<(ObjectName, Oid, Oid)> {
        let ObjectReference::Operator { name, left, right } = reference else {
            return Err(unsupported("objects of this kind are not supported"));
        };
        let (left, right) = (self.operand_type(left)?, self.operand_type(right)?);
        if right == 0 {
            return Err(error(sqlstate::SYNTAX_ERROR, "postfix operators are not supported"));
        }
        Ok((name.clone(), left, right))
    }

    /// An operator that must exist and be the session's to change.
    pub fn owned_operator(&self, reference: &ObjectReference) -> SqlResult<Operator> {
        let (name, left, right) = self.operator_named(reference)?;
        let found = self.operator_of(&name, left, right)?;
        match self.catalog.operator(found) {
            Some(found) if self.owns(found.owner) => Ok((**found).clone()),
            None if self.is_superuser() => {
                let operands = format!("{},{}", self.operand_name(left), self.operand_name(right));
                let message = format!(
                    "cannot drop operator {}({operands}) because it is required by the database \
                     system",
                    name.name()
                );
                Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message))
            }
            _ => Err(must_be_owner("operator", &written(&name))),
        }
    }

    /// The operator that DROP names.
    pub fn operator_target(
        &mut self,
        drop: &DropObjects,
        reference: &ObjectReference,
    ) -> SqlResult<Option<Object>> {
        let missing = [
            sqlstate::UNDEFINED_FUNCTION,
            sqlstate::UNDEFINED_OBJECT,
            sqlstate::INVALID_SCHEMA_NAME,
        ];
        match self.owned_operator(reference) {
            Err(failure) if drop.if_exists && missing.contains(&failure.sqlstate()) => {
                let message = match (failure.sqlstate(), reference) {
                    (sqlstate::UNDEFINED_FUNCTION, ObjectReference::Operator { name, .. }) => {
                        format!("operator {} does not exist", written(name))
                    }
                    _ => failure.message().to_owned(),
                };
                self.notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
                Ok(None)
            }
            found => Ok(Some(Object::Operator(found?.oid))),
        }
    }

    /// Others no longer point to an operator that is gone.
    pub fn unlink_operator(&mut self, gone: Oid) {
        let linked = |known: &Operator| known.commutator == gone || known.negator == gone;
        let others: Vec<Operator> = self
            .catalog
            .operators()
            .filter(|known| linked(known))
            .map(|known| (**known).clone())
            .collect();
        for mut other in others {
            for link in [&mut other.commutator, &mut other.negator] {
                if *link == gone {
                    *link = 0;
                }
            }
            self.put(Descriptor::Operator(other));
        }
    }

    /// ALTER OPERATOR … SET (RESTRICT = …, JOIN = …).
    pub fn alter_operator(&mut self, alter: &AlterOperator) -> SqlResult<()> {
        self.tag("ALTER OPERATOR");
        let mut operator = self.owned_operator(&alter.operator)?;
        for item in &alter.options {
            let is_none = matches!(&item.value, Some(OptionValue::Word(word)) if word == "none");
            let name = match is_none || item.value.is_none() {
                true => None,
                false => Some(name_of(item)?),
            };
            match item.name.as_str() {
                "restrict" => operator.restrict = self.estimator(&name, false)?,
                "join" => operator.join = self.estimator(&name, true)?,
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
        self.put(Descriptor::Operator(operator));
        Ok(())
    }

    pub fn set_operator_owner(&mut self, reference: &ObjectReference, owner: Oid) -> SqlResult<()> {
        let operator = self.owned_operator(reference)?;
        self.require_may_give_to(owner)?;
        self.put(Descriptor::Operator(Operator { owner, ..operator }));
        Ok(())
    }

    pub fn set_operator_schema(
        &mut self,
        reference: &ObjectReference,
        schema: &str,
    ) -> SqlResult<()> {
        let operator = self.owned_operator(reference)?;
        let schema = self.schema_named(schema)?;
        self.require_create(&schema)?;
        if schema.oid == operator.schema {
            return Ok(());
        }
        let is_taken = self.catalog.operators().any(|known| {
            known.schema == schema.oid
                && known.name == operator.name
                && (known.left, known.right) == (operator.left, operator.right)
        });
        if is_taken {
            let message = format!(
                "operator {} already exists in schema \"{}\"",
                self.operator_text(&operator),
                schema.name
            );
            return Err(error(DUPLICATE_FUNCTION, message));
        }
        if !self.on_operator(operator.oid)?.is_empty() {
            return Err(unsupported(format!(
                "an operator that other objects use cannot be moved: {}",
                self.operator_text(&operator)
            )));
        }
        self.put(Descriptor::Operator(Operator { schema: schema.oid, ..operator }));
        Ok(())
    }

    pub fn comment_operator(
        &mut self,
        reference: &ObjectReference,
        comment: Option<String>,
    ) -> SqlResult<()> {
        let operator = self.owned_operator(reference)?;
        self.put(Descriptor::Operator(Operator { comment, ..operator }));
        Ok(())
    }
}
