//! Which routine a statement means, and what ALTER, DROP and their like do to it.

use std::sync::Arc;

use catalog::{Descriptor, Routine, Schema, quote_identifier};
use syntax::ast::{
    AlterFunction, DropObjects, FunctionParameter, ObjectName, ObjectReference, ObjectType,
    ParameterMode, RenameObject,
};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::dependents::Object;
use crate::names::written;
use crate::privileges::must_be_owner;
use crate::rename::type_word;
use crate::routine::{DUPLICATE_FUNCTION, Options};
use crate::run::{Run, error, unsupported, without_place};

/// An aggregate where a plain function was wanted.
fn is_aggregate(reference: &ObjectReference, routine: &Routine) -> SqlError {
    let shown = match reference {
        ObjectReference::Routine { name, .. } => written(name),
        _ => routine.name.clone(),
    };
    error(sqlstate::WRONG_OBJECT_TYPE, format!("\"{shown}\" is an aggregate function"))
}

impl Run<'_> {
    pub fn require_routine_owner(&self, routine: &Routine) -> SqlResult<()> {
        if self.owns(routine.owner) {
            return Ok(());
        }
        Err(must_be_owner(routine.kind_word(), &routine.name))
    }

    /// `f(integer,text)`, as messages name a routine; with its schema if that is not in the search path.
    pub fn routine_text(&self, routine: &Routine) -> String {
        let signature = self.signature(&routine.name, routine);
        let inputs = routine.input_types();
        let has_it = |schema: &Oid| {
            let there = self.catalog.routines_named(*schema, &routine.name);
            there.iter().any(|known| known.input_types() == inputs)
        };
        let path = self.catalog.complete_path(&self.context.search_path());
        match path.iter().find(|schema| has_it(schema)) {
            Some(schema) if *schema == routine.schema => signature,
            _ => format!("{}.{signature}", quote_identifier(&self.schema_name(routine.schema))),
        }
    }

    /// A name with the types of a routine's arguments.
    fn signature(&self, name: &str, of: &Routine) -> String {
        let types: Vec<String> =
            of.input_types().into_iter().map(|ty| self.type_name(ty)).collect();
        format!("{}({})", quote_identifier(name), types.join(","))
    }

    /// Functions that users made, by name along the search path if no schema is given.
    pub fn routines_called(&self, schema: Option<&str>, name: &str) -> Vec<functions::FunctionRef> {
        let schemas = match schema {
            Some(schema) => {
                self.catalog.schema_by_name(schema).map(|found| found.oid).into_iter().collect()
            }
            None => self.path(),
        };
        catalog::routines::candidates(&self.catalog, &schemas, name)
    }

    /// The routine that DROP names.
    pub fn routine_target(
        &mut self,
        drop: &DropObjects,
        reference: &ObjectReference,
    ) -> SqlResult<Option<Object>> {
        match self.find_routine(drop.object_type, reference)? {
            Ok(found) => {
                if drop.object_type == ObjectType::Function && found.aggregate.is_some() {
                    return Err(is_aggregate(reference, &found)
                        .hint("Use DROP AGGREGATE to drop aggregate functions."));
                }
                self.require_routine_owner(&found)?;
                Ok(Some(Object::Routine(found.oid)))
            }
            Err(message) if drop.if_exists => {
                let message = match reference {
                    ObjectReference::Routine { name, arguments, .. } => {
                        let written_type = |argument: &FunctionParameter| {
                            let ty = &argument.type_name;
                            ty.names.join(".") + &"[]".repeat(ty.array_bounds.len())
                        };
                        let types = arguments.iter().flatten().map(written_type);
                        format!(
                            "{} {}({}) does not exist",
                            type_word(drop.object_type),
                            written(name),
                            types.collect::<Vec<_>>().join(",")
                        )
                    }
                    _ => message,
                };
                self.notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
                Ok(None)
            }
            Err(message) => Err(error(sqlstate::UNDEFINED_FUNCTION, message)),
        }
    }

    /// A routine that must exist.
    pub fn routine_of(
        &self,
        kind: ObjectType,
        reference: &ObjectReference,
    ) -> SqlResult<Arc<Routine>> {
        self.find_routine(kind, reference)?
            .map_err(|message| error(sqlstate::UNDEFINED_FUNCTION, message))
    }

    /// A routine that must exist and be the session's to change.
    pub fn owned_routine(
        &self,
        kind: ObjectType,
        reference: &ObjectReference,
    ) -> SqlResult<Arc<Routine>> {
        let routine = self.routine_of(kind, reference)?;
        self.require_routine_owner(&routine)?;
        Ok(routine)
    }

    /// Whether the name is only that of functions that nobody made.
    pub fn is_built_in(&self, reference: &ObjectReference) -> SqlResult<bool> {
        let ObjectReference::Routine { name, .. } = reference else {
            return Ok(false);
        };
        Ok(!functions::tables::functions_named(name.name()).is_empty()
            && self.routines_called(name.schema(), name.name()).is_empty())
    }

    /// A routine, or why there is none.
    fn find_routine(
        &self,
        kind: ObjectType,
        reference: &ObjectReference,
    ) -> SqlResult<Result<Arc<Routine>, String>> {
        let ObjectReference::Routine { name, arguments, star } = reference else {
            return Err(unsupported("objects of this kind are not supported"));
        };
        let word = type_word(kind);
        let article = if kind == ObjectType::Aggregate { "an" } else { "a" };
        let wanted = match arguments {
            Some(arguments) => Some(self.signature_types(arguments)?),
            None if *star => Some(Vec::new()),
            None => None,
        };
        // Without argument modes, a procedure may also be named by the types of all its parameters.
        let by_all = kind != ObjectType::Function
            && arguments.iter().flatten().all(|one| one.mode == ParameterMode::Default);
        let has_types = |known: &Routine, types: &[Oid]| {
            known.input_types() == types
                || by_all
                    && known.procedure
                    && known.arguments.iter().map(|one| &one.type_oid).eq(types)
        };
        let shown = written(name);
        for schema in self.schemas_of(name)? {
            let found: Vec<_> = self
                .catalog
                .routines_named(schema, name.name())
                .into_iter()
                .filter(|known| wanted.as_ref().is_none_or(|types| has_types(known, types)))
                .cloned()
                .collect();
            if found.len() > 1 {
                return Err(error(
                    sqlstate::AMBIGUOUS_FUNCTION,
                    format!("{word} name \"{shown}\" is not unique"),
                )
                .hint(format!("Specify the argument list to select the {word} unambiguously.")));
            }
            let Some(found) = found.first() else { continue };
            let fits = match kind {
                ObjectType::Function => !found.procedure,
                ObjectType::Procedure => found.procedure,
                ObjectType::Aggregate => found.aggregate.is_some(),
                _ => true,
            };
            if !fits {
                let mut shown = self.signature(&found.name, found);
                if kind == ObjectType::Aggregate {
                    shown = format!("function {}", shown.replace(',', ", "));
                }
                return Err(error(
                    sqlstate::WRONG_OBJECT_TYPE,
                    format!("{shown} is not {article} {word}"),
                ));
            }
            return Ok(Ok(Arc::clone(found)));
        }
        Ok(Err(match wanted {
            None => format!("could not find {article} {word} named \"{shown}\""),
            Some(_) if *star => format!("{word} {shown}(*) does not exist"),
            Some(types) => {
                let types: Vec<String> = types.iter().map(|ty| self.type_name(*ty)).collect();
                format!("{word} {shown}({}) does not exist", types.join(", "))
            }
        }))
    }

    fn schemas_of(&self, name: &ObjectName) -> SqlResult<Vec<Oid>> {
        Ok(match self.split(name)?.0 {
            Some(schema) => vec![self.schema_named(schema)?.oid],
            None => self.path(),
        })
    }

    fn signature_types(&self, arguments: &[FunctionParameter]) -> SqlResult<Vec<Oid>> {
        let inputs = arguments.iter().filter(|argument| argument.mode != ParameterMode::Out);
        let ty = |argument: &FunctionParameter| {
            let found = self.resolve_type(&mut argument.type_name.clone());
            found.map(|found| found.oid).map_err(without_place)
        };
        inputs.map(ty).collect()
    }

    fn put_changed(&mut self, routine: Routine) {
        self.put(Descriptor::Routine(Box::new(routine)));
    }

    /// Fails if the schema has a routine of this name and these arguments.
    fn require_free_signature(&self, schema: &Schema, name: &str, of: &Routine) -> SqlResult<()> {
        let inputs = of.input_types();
        let known = self.catalog.routines_named(schema.oid, name);
        if !known.iter().any(|known| known.input_types() == inputs) {
            return Ok(());
        }
        let shown = self.signature(name, of);
        let message = format!(
            "{} {} already exists in schema \"{}\"",
            if of.procedure { "procedure" } else { "function" },
            shown.replace(',', ", "),
            schema.name
        );
        Err(error(DUPLICATE_FUNCTION, message))
    }

    pub fn rename_routine(&mut self, rename: &RenameObject) -> SqlResult<()> {
        let routine = self.owned_routine(rename.object_type, &rename.object)?;
        let schema = self.routine_schema(&routine)?;
        self.require_create(&schema)?;
        self.require_free_signature(&schema, &rename.new_name, &routine)?;
        self.move_routine(&routine, &schema, &rename.new_name)
    }

    pub fn set_routine_schema(
        &mut self,
        kind: ObjectType,
        reference: &ObjectReference,
        schema: &str,
    ) -> SqlResult<()> {
        let routine = self.owned_routine(kind, reference)?;
        let schema = &self.schema_named(schema)?;
        self.require_create(schema)?;
        crate::rename::require_same_life(routine.schema, schema.oid)?;
        if routine.schema == schema.oid {
            return Ok(());
        }
        self.require_free_signature(schema, &routine.name, &routine)?;
        self.move_routine(&routine, schema, &routine.name)
    }

    fn routine_schema(&self, routine: &Routine) -> SqlResult<Arc<Schema>> {
        self.catalog.schema(routine.schema).cloned().ok_or_else(|| {
            error(sqlstate::INVALID_SCHEMA_NAME, "the function's schema does not exist")
        })
    }

    fn move_routine(&mut self, routine: &Routine, schema: &Schema, name: &str) -> SqlResult<()> {
        self.put_changed(Routine { name: name.to_owned(), schema: schema.oid, ..routine.clone() });
        Ok(())
    }

    pub fn set_routine_owner(
        &mut self,
        kind: ObjectType,
        reference: &ObjectReference,
        owner: Oid,
    ) -> SqlResult<()> {
        let routine = self.owned_routine(kind, reference)?;
        self.require_may_give_to(owner)?;
        let schema = self.routine_schema(&routine)?;
        if !self.is_superuser() && !self.has_schema_privilege(&schema, 'C', owner) {
            return Err(error(
                sqlstate::INSUFFICIENT_PRIVILEGE,
                format!("permission denied for schema {}", schema.name),
            ));
        }
        let mut changed = (*routine).clone();
        crate::owned::pass_on(&mut changed.grants, routine.owner, owner);
        changed.owner = owner;
        self.put_changed(changed);
        Ok(())
    }

    pub fn alter_function(&mut self, alter: &AlterFunction) -> SqlResult<()> {
        self.tag(&format!("ALTER {}", type_word(alter.object_type).to_uppercase()));
        let routine = self.owned_routine(alter.object_type, &alter.function)?;
        if routine.aggregate.is_some() {
            return Err(is_aggregate(&alter.function, &routine));
        }
        let mut options = Options::of(&routine);
        for option in &alter.options {
            if routine.procedure {
                crate::routine::require_procedure_option(option)?;
            }
            options.set(self, option)?;
        }
        crate::routine::require_rows_of_set(&options, routine.returns_set)?;
        let mut changed = (*routine).clone();
        options.apply(&mut changed);
        self.check_settings(&mut changed.settings)?;
        self.put_changed(changed);
        Ok(())
    }

    /// Routines that have one of the types among their arguments or results, or keep one as a state.
    pub fn routines_of_type(&self, types: &[Oid]) -> Vec<(Object, bool)> {
        self.catalog
            .routines()
            .filter(|routine| {
                let arguments = routine.arguments.iter().map(|argument| argument.type_oid);
                let states = routine.aggregate.iter().flat_map(|parts| {
                    [parts.state].into_iter().chain(parts.moving.as_ref().map(|parts| parts.state))
                });
                let mut all = arguments.chain([routine.result]).chain(states);
                all.any(|ty| ty != 0 && types.contains(&ty))
            })
            .map(|routine| (Object::Routine(routine.oid), false))
            .collect()
    }
}
