//! Builds the stored form of `JSON_TABLE` and the other SQL/JSON functions of PostgreSQL 17.
//!
//! As in PostgreSQL, the stored form spells out result types, paths, wrappers and quotes, and leaves
//! out the default behaviours.

use catalog::bound::tree::{JsonInput, JsonQuery, Node, Value};
use functions::bodies::jsonpath::query_functions::Operation;
use functions::type_catalog::{base_type, category};
use syntax::ast::{self, JsonBehavior};
use types::jsonpath::JsonPath;
use types::{Oid, SqlResult, SqlType, oid};

use super::casts::add_implicit_cast;
use super::constants::constant;
use super::expressions::{build_expr, build_resolved};
use super::{Builder, Typed};
use crate::bind::json_query::{operation, reads_session, result_type};
use crate::bind::json_table::path_text;

pub(super) fn build_json_function(
    builder: &mut Builder<'_>,
    json: &ast::JsonExpr,
) -> SqlResult<Typed> {
    let document = builder.each(&json.arguments, build_input)?.pop();
    let passed = builder.each(&json.passing, |builder, (value, _)| build_input(builder, value))?;
    let names = json.passing.iter().map(|(_, name)| name);
    let mut query = match json.function.as_str() {
        "json" | "json_scalar" => {
            let options = json.modifiers.iter().map(|option| option.to_uppercase()).collect();
            JsonQuery { kind: json.function.clone(), options, ..JsonQuery::default() }
        }
        "json_table" => build_level(builder, json, &mut PathNames::of(json))?,
        _ => build_clauses(builder, json)?,
    };
    if json.function == "json_scalar" {
        let is_datetime =
            |(_, ty): &(JsonInput, Oid)| category(builder.context.catalog, *ty) == 'D';
        builder.properties.reads_session |= document.as_ref().is_some_and(is_datetime);
    }
    if let Some(path) = json.path.as_ref().filter(|_| query.path.is_none()) {
        let path = build_typed(builder, path, oid::JSONPATH)?;
        let text = if let Node::Constant { value: Value::Text(text), .. } = &path {
            Some(text.as_str())
        } else {
            None
        };
        let types: Vec<_> =
            names.clone().map(String::as_str).zip(passed.iter().map(|one| one.1)).collect();
        builder.properties.reads_session |= reads_session(text, &types);
        query.path = Some(path);
    }
    query.document = document.map(|(input, _)| input);
    query.passing = passed.into_iter().map(|(input, _)| input).zip(names.cloned()).collect();
    let ty = match json.function.as_str() {
        "json" | "json_scalar" => SqlType::new(oid::JSON),
        _ => result_type(&mut builder.binder, json)?,
    };
    Ok(Typed { node: Node::JsonQuery(Box::new(query)), ty })
}

/// Builds a value with its FORMAT clause, and returns it with its base type.
fn build_input(
    builder: &mut Builder<'_>,
    input: &ast::JsonArgument,
) -> SqlResult<(JsonInput, Oid)> {
    let Typed { node, ty } = build_resolved(builder, &input.value)?;
    let (format_json, has_encoding) = (input.format_json, input.encoding.is_some());
    Ok((
        JsonInput { value: node, format_json, has_encoding },
        base_type(builder.context.catalog, ty.oid),
    ))
}

/// Builds an expression. If it is an untyped literal, it gets the type `ty`.
fn build_typed(builder: &mut Builder<'_>, expr: &ast::Expr, ty: Oid) -> SqlResult<Node> {
    let value = build_expr(builder, expr)?;
    if value.ty.oid == oid::UNKNOWN {
        add_implicit_cast(builder, value, ty)
    } else {
        Ok(value.node)
    }
}

/// Builds the clauses that a query function and a column share.
fn build_clauses(builder: &mut Builder<'_>, json: &ast::JsonExpr) -> SqlResult<JsonQuery> {
    let (ty, catalog) = (result_type(&mut builder.binder, json)?, builder.context.catalog);
    builder.depends_on_type(ty.oid);
    let operation = operation(builder.binder.catalog, json, ty.oid);
    let wrapper = match operation {
        _ if json.function == "json_serialize" => None,
        Operation::Exists | Operation::Value => None,
        Operation::Query => Some("WITHOUT WRAPPER"),
        Operation::WrapSeveral => Some("WITH CONDITIONAL WRAPPER"),
        Operation::WrapAll => Some("WITH UNCONDITIONAL WRAPPER"),
    };
    let omits_quotes = json.modifiers.iter().any(|modifier| modifier == "omit quotes");
    let quotes = if omits_quotes { "OMIT QUOTES" } else { "KEEP QUOTES" };
    let is_formatted = json.name.is_some() && wrapper.is_some() && category(catalog, ty.oid) == 'S';
    let mut behavior = |written: &Option<JsonBehavior>| -> SqlResult<_> {
        Ok(match written {
            None | Some(JsonBehavior::Null | JsonBehavior::False) => None,
            Some(JsonBehavior::Default(value)) => {
                let value = build_typed(builder, value, base_type(catalog, ty.oid))?;
                Some(("DEFAULT".to_owned(), Some(value)))
            }
            Some(plain) => Some((plain.keywords().to_owned(), None)),
        })
    };
    Ok(JsonQuery {
        kind: json.function.clone(),
        name: json.name.clone(),
        returning: (json.function != "json_exists").then_some((ty.into(), is_formatted)),
        options: wrapper.into_iter().flat_map(|one| [one, quotes]).map(str::to_owned).collect(),
        behaviors: [behavior(&json.on_empty)?, behavior(&json.on_error)?],
        ..JsonQuery::default()
    })
}

/// Generates names for the paths that have none.
struct PathNames<'s> {
    taken: Vec<&'s String>,
    next: usize,
}

impl<'s> PathNames<'s> {
    const PREFIX: &'static str = "json_table_path_";

    fn of(table: &'s ast::JsonExpr) -> PathNames<'s> {
        let (mut pending, mut taken) = (vec![table], Vec::new());
        while let Some(entry) = pending.pop() {
            taken.extend(entry.name.iter().filter(|name| name.starts_with(Self::PREFIX)));
            pending.extend(&entry.columns);
        }
        PathNames { taken, next: 0 }
    }

    fn generate(&mut self) -> String {
        loop {
            let name = format!("{}{}", Self::PREFIX, self.next);
            self.next += 1;
            if !self.taken.contains(&&name) {
                return name;
            }
        }
    }
}

fn build_path(entry: &ast::JsonExpr) -> SqlResult<Option<Node>> {
    let text = JsonPath::parse(&path_text(entry))?.to_string();
    Ok(Some(constant(SqlType::new(oid::JSONPATH), Value::Text(text)).node))
}

/// Builds JSON_TABLE or NESTED PATH. Its own columns come before its nested paths.
fn build_level(
    builder: &mut Builder<'_>,
    level: &ast::JsonExpr,
    names: &mut PathNames<'_>,
) -> SqlResult<JsonQuery> {
    limits::check();
    let name = level.name.clone().or_else(|| Some(names.generate()));
    let (nested, own): (Vec<&ast::JsonExpr>, Vec<&ast::JsonExpr>) =
        level.columns.iter().partition(|entry| entry.function == "nested");
    let mut columns = builder.each(own, |builder, entry| match entry.function.as_str() {
        "ordinality" => {
            let (kind, name) = (entry.function.clone(), entry.name.clone());
            Ok(JsonQuery { kind, name, ..JsonQuery::default() })
        }
        _ => Ok(JsonQuery { path: build_path(entry)?, ..build_clauses(builder, entry)? }),
    })?;
    columns.extend(builder.each(nested, |builder, entry| build_level(builder, entry, names))?);
    let fails = level.on_error == Some(JsonBehavior::Error);
    Ok(JsonQuery {
        kind: level.function.clone(),
        name,
        path: build_path(level)?,
        behaviors: [None, fails.then(|| ("ERROR".to_owned(), None))],
        columns,
        ..JsonQuery::default()
    })
}
