//! CREATE and DROP CAST.

use catalog::Descriptor;
use catalog::operators::Cast;
use functions::{FunctionDef, FunctionRef, TypeCatalog, TypeKind, tables};
use syntax::ast::{
    CastContext, CastMethod, CreateCast, DropObjects, FunctionParameter, ObjectName,
    ObjectReference, ObjectType, TypeName,
};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::dependents::Object;
use crate::run::{Run, error, unsupported, without_place};

fn invalid(message: impl Into<String>) -> SqlError {
    error(sqlstate::INVALID_OBJECT_DEFINITION, message)
}

/// Whether a value of one type can be taken for one of the other as it is.
fn is_same_inside(source: Oid, target: Oid) -> bool {
    let is_text =
        |ty: Oid| matches!(ty, oid::TEXT | oid::VARCHAR | oid::BPCHAR | oid::JSON | oid::XML);
    is_text(source) && is_text(target)
}

impl Run<'_> {
    fn both_types(&self, source: &TypeName, target: &TypeName) -> SqlResult<(Oid, Oid)> {
        let ty = |name: &TypeName| self.resolve_type(&mut name.clone()).map_err(without_place);
        Ok((ty(source)?.oid, ty(target)?.oid))
    }

    /// A cast belongs to whoever owns one of its types.
    fn require_cast_owner(&self, source: Oid, target: Oid) -> SqlResult<()> {
        let owns = |ty: Oid| {
            let user = self.catalog.user_type(ty).map(|known| known.owner);
            let owner = user.or_else(|| Some(self.catalog.relation_of_row_type(ty)?.owner));
            owner.is_some_and(|owner| self.owns(owner))
        };
        if self.is_superuser() || owns(source) || owns(target) {
            return Ok(());
        }
        let message = format!(
            "must be owner of type {} or type {}",
            self.type_name(source),
            self.type_name(target)
        );
        Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message))
    }

    /// The function of a cast; it may also take the type modifier, and whether the cast is explicit.
    fn cast_function(
        &self,
        reference: &ObjectReference,
        source: Oid,
        target: Oid,
    ) -> SqlResult<(Oid, usize)> {
        let ObjectReference::Routine { name, arguments, .. } = reference else {
            return Err(unsupported("objects of this kind are not supported"));
        };
        let found: FunctionRef = match self.built_in_function(name, arguments.as_deref())? {
            Some(found) => found.into(),
            None => {
                let routine = self.routine_of(ObjectType::Function, reference)?;
                catalog::routines::definition(&self.catalog, &routine)
            }
        };
        let takes = &*found.arguments;
        let refused = match takes {
            [] | [_, _, _, _, ..] => "cast function must take one to three arguments",
            [first, ..] if !self.is_binary_coercible(source, *first) => {
                "argument of cast function must match or be binary-coercible from source data type"
            }
            [_, second, ..] if *second != oid::INT4 => {
                "second argument of cast function must be type integer"
            }
            [_, _, third] if *third != oid::BOOL => {
                "third argument of cast function must be type boolean"
            }
            _ if !self.is_binary_coercible(found.result, target) => {
                "return data type of cast function must match or be binary-coercible to target \
                 data type"
            }
            _ => match found.kind {
                functions::FunctionKind::Scalar => return Ok((found.oid, takes.len())),
                functions::FunctionKind::SetReturning => "cast function must not return a set",
                _ => "cast function must be a normal function",
            },
        };
        Err(invalid(refused))
    }

    /// A function that every database has.
    fn built_in_function(
        &self,
        name: &ObjectName,
        arguments: Option<&[FunctionParameter]>,
    ) -> SqlResult<Option<&'static FunctionDef>> {
        let schema = name.schema();
        let known = tables::functions_named(name.name());
        let is_meant = match schema {
            None => self.routines_called(None, name.name()).is_empty(),
            Some(schema) => schema == "pg_catalog",
        };
        if !is_meant || known.is_empty() {
            return Ok(None);
        }
        let Some(arguments) = arguments else { return Ok(known.first().copied()) };
        let mut wanted = Vec::new();
        for argument in arguments {
            wanted.push(self.resolve_type(&mut argument.type_name.clone())?.oid);
        }
        Ok(known.iter().find(|function| function.arguments == wanted).copied())
    }

    pub fn create_cast(&mut self, create: &CreateCast) -> SqlResult<()> {
        self.tag("CREATE CAST");
        let (source, target) = self.both_types(&create.source, &create.target)?;
        let kind = |ty: Oid| self.catalog.facts(ty).map(|facts| facts.kind);
        for (ty, word) in [(source, "source"), (target, "target")] {
            if kind(ty) == Some(TypeKind::Pseudo) {
                let message = format!("{word} data type {} is a pseudo-type", self.type_name(ty));
                return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
            }
        }
        self.require_usage(source)?;
        self.require_usage(target)?;
        self.require_cast_owner(source, target)?;
        let domain = [(source, "source"), (target, "target")]
            .into_iter()
            .find(|(ty, _)| kind(*ty) == Some(TypeKind::Domain));
        let (method, function, arguments) = match &create.method {
            CastMethod::Function(reference) => {
                let (function, arguments) = self.cast_function(reference, source, target)?;
                ('f', function, arguments)
            }
            CastMethod::InOut => ('i', 0, 0),
            CastMethod::WithoutFunction => {
                self.require_same_inside(source, target)?;
                ('b', 0, 0)
            }
        };
        if source == target && arguments < 2 {
            return Err(invalid("source data type and target data type are the same"));
        }
        if let Some((_, word)) = domain {
            let message = format!("cast will be ignored because the {word} data type is a domain");
            self.warning(sqlstate::WRONG_OBJECT_TYPE, message);
        }
        let is_known = tables::cast(source, target).is_some()
            || self.catalog.cast_between(source, target).is_some();
        if is_known {
            let message = format!(
                "cast from type {} to type {} already exists",
                self.type_name(source),
                self.type_name(target)
            );
            return Err(error(sqlstate::DUPLICATE_OBJECT, message));
        }
        let context = match create.context {
            CastContext::Explicit => 'e',
            CastContext::Assignment => 'a',
            CastContext::Implicit => 'i',
        };
        let oid = self.allocate()?;
        let cast = Cast { oid, source, target, function, method, context, comment: None };
        self.put(Descriptor::Cast(cast));
        Ok(())
    }

    fn require_same_inside(&self, source: Oid, target: Oid) -> SqlResult<()> {
        if !self.is_superuser() {
            return Err(error(
                sqlstate::INSUFFICIENT_PRIVILEGE,
                "must be superuser to create a cast WITHOUT FUNCTION",
            ));
        }
        for ty in [source, target] {
            let facts = self.catalog.facts(ty);
            let word = match facts.map(|facts| (facts.kind, facts.element)) {
                Some((TypeKind::Composite, _)) => "composite",
                Some((TypeKind::Enum, _)) => "enum",
                Some((TypeKind::Range | TypeKind::Multirange, _)) => "range",
                Some((TypeKind::Domain, _)) => {
                    return Err(invalid("domain data types must not be marked binary-compatible"));
                }
                Some((_, element)) if element != 0 => "array",
                _ => continue,
            };
            return Err(invalid(format!("{word} data types are not binary-compatible")));
        }
        if is_same_inside(source, target) {
            return Ok(());
        }
        Err(invalid("source and target data types are not physically compatible"))
    }

    /// A cast that a user made, by its types.
    pub fn owned_cast(&self, reference: &ObjectReference) -> SqlResult<Cast> {
        let ObjectReference::Cast { source, target } = reference else {
            return Err(unsupported("objects of this kind are not supported"));
        };
        let (source, target) = self.both_types(source, target)?;
        let shown = || {
            format!("cast from type {} to type {}", self.type_name(source), self.type_name(target))
        };
        match self.catalog.cast_between(source, target) {
            Some(found) => {
                self.require_cast_owner(source, target)?;
                Ok((**found).clone())
            }
            None if tables::cast(source, target).is_some() => Err(error(
                sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                format!(
                    "cannot drop cast from {} to {} because it is required by the database system",
                    self.type_name(source),
                    self.type_name(target)
                ),
            )),
            None => Err(error(sqlstate::UNDEFINED_OBJECT, format!("{} does not exist", shown()))),
        }
    }

    /// The cast that DROP names.
    pub fn cast_target(
        &mut self,
        drop: &DropObjects,
        reference: &ObjectReference,
    ) -> SqlResult<Option<Object>> {
        match self.owned_cast(reference) {
            Err(failure) if drop.if_exists && failure.sqlstate() == sqlstate::UNDEFINED_OBJECT => {
                let message = format!("{}, skipping", failure.message());
                self.notice(sqlstate::SUCCESSFUL_COMPLETION, message);
                Ok(None)
            }
            found => Ok(Some(Object::Cast(found?.oid))),
        }
    }

    pub fn comment_cast(
        &mut self,
        reference: &ObjectReference,
        comment: Option<String>,
    ) -> SqlResult<()> {
        let cast = self.owned_cast(reference)?;
        self.put(Descriptor::Cast(Cast { comment, ..cast }));
        Ok(())
    }
}
