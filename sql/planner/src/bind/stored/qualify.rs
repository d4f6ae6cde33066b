//! Qualifies the names in a statement that its session binds again from SQL text, such as a query
//! of CREATE TABLE AS that a bound tree cannot represent. Objects that are created in between then
//! cannot change what these names refer to.
//!
//! The binder records the location and the schema of each unqualified name, and the schemas are
//! inserted into the text. The text must come from the deparser, which parenthesizes operands, so
//! that the precedence of `OPERATOR(schema.name)` does not matter.

use std::collections::BTreeMap;

use catalog::{Catalog, PG_CATALOG, TEMPORARY_SCHEMA, objects, qualified, quote_identifier};
use functions::FunctionDef;
use syntax::{ast, quote_always, quote_literal};
use types::{Oid, SqlError, SqlResult, builtin};

use super::{Context, without_location};
use crate::CatalogView;
use crate::bind::state::{Parameters, Variables};
use crate::bind::statements::bind_statement;
use crate::bind::{Binder, Variable};

/// The object that an unqualified name resolved to.
#[derive(Clone, Copy)]
pub(in crate::bind) enum Object {
    Relation(Oid),
    /// A relation that a `regclass` literal names.
    RelationLiteral(Oid),
    Type(Oid),
    Function {
        schema: Oid,
    },
    Operator(Oid),
}

pub(super) struct UnqualifiedName {
    name: String,
    location: usize,
    object: Object,
}

pub(in crate::bind) fn note_name(
    binder: &mut Binder<'_>,
    name: &str,
    location: u32,
    object: Object,
) {
    if let Some(notes) = binder.notes.as_mut().filter(|_| !binder.origin.is_stored()) {
        let (name, location) = (name.to_owned(), location as usize);
        notes.unqualified.push(UnqualifiedName { name, location, object });
    }
}

pub(in crate::bind) fn note_function_name(
    binder: &mut Binder<'_>,
    call: &ast::FunctionCall,
    function: &FunctionDef,
) {
    // The constructors of user-defined range types have no OID.
    if binder.notes.is_none() || call.name.schema().is_some() || function.oid == 0 {
        return;
    }
    let schema = match binder.catalog.catalog_snapshot().routine(function.oid) {
        Some(routine) => routine.schema,
        None => catalog::pg_catalog::routines::function_schema(function),
    };
    note_name(binder, call.name.name(), call.location, Object::Function { schema });
}

impl Context<'_> {
    /// Qualifies the relations, types, functions and operators in the statements `text`.
    pub fn qualified(self, text: &str) -> SqlResult<String> {
        let variables = self.variables();
        let names = unqualified_names(self.binder(&variables), text)?;
        let all = rewrite(self.catalog, text, &names);
        // If a qualified call or operator does not resolve, the relations must still be qualified.
        Ok(match unqualified_names(self.binder(&variables), &all) {
            Ok(_) => all,
            Err(_) => rewrite(self.catalog, text, names.iter().filter(|name| name.is_relation())),
        })
    }
}

/// Qualifies the relations in the statements `text`, which may refer to a function's `variables`.
pub fn qualify_relations(
    view: &dyn CatalogView,
    text: &str,
    variables: &[Variable],
) -> SqlResult<String> {
    let mut types = vec![0; variables.len()];
    for variable in variables {
        types[variable.parameter] = variable.ty.oid;
    }
    // A relation resolves in the same way whether variables hide columns or columns hide variables.
    let bind = |hide_columns| {
        let binder = Binder {
            parameters: Parameters::new(&types, variables.is_empty()),
            variables: Variables::new(variables, hide_columns),
            notes: Some(Box::default()),
            ..Binder::new(view)
        };
        unqualified_names(binder, text)
    };
    let names = bind(true).or_else(|_| bind(false))?;
    Ok(rewrite(view.catalog_snapshot(), text, names.iter().filter(|name| name.is_relation())))
}

fn unqualified_names(mut binder: Binder<'_>, text: &str) -> SqlResult<Vec<UnqualifiedName>> {
    let statements =
        syntax::parse(text).map_err(|failure| SqlError::new(failure.sqlstate, failure.message))?;
    for parsed in statements {
        bind_statement(&mut binder, &parsed.statement).map_err(without_location)?;
        binder.scopes.truncate(0);
    }
    Ok(binder.notes.unwrap_or_default().unqualified)
}

fn rewrite<'n>(
    catalog: &Catalog,
    text: &str,
    names: impl IntoIterator<Item = &'n UnqualifiedName>,
) -> String {
    // A row comparison resolves its operator once for each field. It can be qualified only if all
    // of these operators are in one schema.
    let mut edits = BTreeMap::new();
    for (start, edit) in names.into_iter().filter_map(|name| name.edit(catalog, text)) {
        let known = edits.entry(start).or_insert_with(|| Some(edit.clone()));
        known.take_if(|known| *known != edit);
    }
    let (mut rewritten, mut copied) = (String::new(), 0);
    for (start, edit) in edits {
        if let (Some((length, replacement)), Some(before)) = (edit, text.get(copied..start)) {
            rewritten.extend([before, &replacement]);
            copied = start + length;
        }
    }
    rewritten + &text[copied..]
}

impl UnqualifiedName {
    fn is_relation(&self) -> bool {
        matches!(self.object, Object::Relation(_) | Object::RelationLiteral(_))
    }

    /// The offset and length of the name in `text`, and its replacement. Returns `None` if the name
    /// is not written at its location, like the `=` that IN implies.
    fn edit(&self, catalog: &Catalog, text: &str) -> Option<(usize, (usize, String))> {
        let schema_name = |schema| match schema {
            TEMPORARY_SCHEMA => Some("pg_temp"),
            _ => Some(catalog.schema(schema)?.name.as_str()),
        };
        let (name, (before, rest)) = (&self.name, text.split_at_checked(self.location)?);
        let prefix = |schema, suffix: &str| {
            let is_written = [name.clone(), quote_always(name)].iter().any(|written| {
                rest.strip_prefix(written.as_str()).is_some_and(|rest| rest.starts_with(suffix))
            });
            let prefix = format!("{}.", quote_identifier(schema_name(schema)?));
            is_written.then_some((self.location, (0, prefix)))
        };
        match self.object {
            Object::Relation(relation) => prefix(catalog.relation(relation)?.schema, ""),
            Object::Type(ty) => prefix(type_schema(catalog, ty)?, ""),
            Object::Function { schema } => prefix(schema, "("),
            Object::Operator(operator) => {
                let schema = catalog.operator(operator).map_or(PG_CATALOG, |found| found.schema);
                let operator =
                    format!("OPERATOR({}.{name})", quote_identifier(schema_name(schema)?));
                rest.strip_prefix(name.as_str())?
                    .starts_with(' ')
                    .then_some((self.location, (name.len(), operator)))
            }
            Object::RelationLiteral(relation) => {
                // The location is that of the literal, or of the `::` after it.
                let literal = quote_literal(name);
                let start = match rest.starts_with(&literal) {
                    true => self.location,
                    false => before.strip_suffix(&literal)?.len(),
                };
                let (schema, relation) = objects::relation_parts(catalog, relation)?;
                let replacement = quote_literal(&qualified(schema_name(schema)?, relation));
                Some((start, (literal.len(), replacement)))
            }
        }
    }
}

fn type_schema(catalog: &Catalog, ty: Oid) -> Option<Oid> {
    let schema = |ty| Some(objects::user_defined_type_parts(catalog, ty)?.0);
    match builtin::type_info(ty) {
        Some(_) => Some(PG_CATALOG),
        None => schema(ty).or_else(|| schema(functions::type_catalog::element_type(catalog, ty))),
    }
}
