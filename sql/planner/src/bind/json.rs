//! SQL/JSON: constructors, aggregates and `IS JSON`, bound as calls of functions; and the fields that
//! `json_to_recordset` and its relatives are asked for, which are appended to their arguments.

use std::sync::Arc;

use functions::type_catalog::{base_type, category};
use syntax::ast;
use types::json::Json;
use types::numeric::Numeric;
use types::{Datum, Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::expressions::constant;
use super::type_names::resolve_type;
use super::{Binder, error, unsupported};
use crate::expression::Expr;
use crate::walk::type_of;

/// `json_populate_record`, `json_populate_recordset` and their `jsonb` forms.
const POPULATE: [Oid; 4] = [3960, 3961, 3209, 3475];
/// `json_to_record`, `json_to_recordset` and their `jsonb` forms.
const TO_RECORD: [Oid; 4] = [3204, 3205, 3490, 3491];
/// Those of both that make one row.
const SINGLE: [Oid; 4] = [3960, 3209, 3204, 3490];

/// Whether the fields of the result must be appended to the arguments.
pub fn takes_fields(function: Oid) -> bool {
    POPULATE.contains(&function)
}

/// For a function that reads rows from JSON: the one that gives them as columns in FROM.
pub fn row_source(function: Oid) -> Option<&'static functions::FunctionDef> {
    let source = if SINGLE.contains(&function) {
        "json_record_row"
    } else if POPULATE.contains(&function) || TO_RECORD.contains(&function) {
        "json_record_rows"
    } else {
        return None;
    };
    functions::tables::functions_named(source).first().copied()
}

fn utf8() -> Expr {
    constant(Datum::text("UTF8"), oid::NAME)
}

fn check_encoding(encoding: Option<&str>, location: u32) -> SqlResult<()> {
    match encoding {
        None | Some("utf8") => Ok(()),
        Some("utf16" | "utf32") => Err(unsupported("unsupported JSON encoding", location)
            .hint("Only UTF8 JSON encoding is supported.")),
        Some(other) => Err(SqlError::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("unrecognized JSON encoding: {other}"),
        )),
    }
}

impl Binder<'_> {
    /// The fields of a row as the functions that read JSON take them.
    pub fn row_shape(&self, function: &str, row_type: Oid, fields: &[(String, SqlType)]) -> Expr {
        let number = |value: i64| Json::Number(Numeric::from(value));
        let fields = fields.iter().map(|(name, ty)| {
            Json::Array(vec![
                Json::String(name.clone()),
                number(ty.oid.into()),
                number(ty.modifier.into()),
            ])
        });
        let shape = vec![
            Json::String(function.to_owned()),
            Json::Array(fields.collect()),
            number(row_type.into()),
        ];
        constant(Datum::Jsonb(Arc::new(Json::Array(shape))), oid::JSONB)
    }

    /// The fields of what `json_populate_record` returns. Those of an anonymous record are known only when it runs.
    pub fn populated_fields(
        &self,
        ty: Oid,
        name: &str,
        location: u32,
    ) -> SqlResult<Vec<(String, SqlType)>> {
        let fields = self.composite_fields(base_type(self.catalog.types(), ty));
        fields.or((ty == oid::RECORD).then(Vec::new)).ok_or_else(|| {
            error(
                sqlstate::DATATYPE_MISMATCH,
                format!("first argument of {name} must be a row type"),
                location,
            )
        })
    }

    /// `value[key]` of `jsonb` or `hstore`.
    pub fn keyed_subscript(
        &mut self,
        operand: Expr,
        step: &ast::IndirectionStep,
        location: u32,
    ) -> SqlResult<Expr> {
        let is_json = base_type(self.catalog.types(), type_of(&operand).oid) == oid::JSONB;
        let ast::IndirectionStep::Index(key) = step else {
            return Err(match is_json {
                true => error(
                    sqlstate::DATATYPE_MISMATCH,
                    "jsonb subscript does not support slices",
                    location,
                ),
                false => unsupported("hstore allows only one subscript", location),
            });
        };
        let (key, at) = (self.expr(key)?, super::expressions::location_of(key));
        let ty = base_type(self.catalog.types(), type_of(&key).oid);
        if is_json
            && !matches!(ty, oid::INT2 | oid::INT4 | oid::UNKNOWN)
            && category(self.catalog.types(), ty) != 'S'
        {
            let message = format!("subscript type {} is not supported", self.type_name(ty));
            return Err(error(sqlstate::DATATYPE_MISMATCH, message, at)
                .hint("jsonb subscript must be coercible to either integer or text."));
        }
        let key = self.explicit_cast(key, SqlType::new(oid::TEXT), at)?;
        self.call_by_name(
            if is_json { "jsonb_subscript" } else { "fetchval" },
            vec![operand, key],
            location,
        )
    }

    fn json_value(&mut self, argument: &ast::JsonArgument, location: u32) -> SqlResult<Expr> {
        let value = self.expr(&argument.value)?;
        let ty = base_type(self.catalog.types(), type_of(&value).oid);
        let mismatch = |message| Err(error(sqlstate::DATATYPE_MISMATCH, message, location));
        check_encoding(argument.encoding.as_deref(), location)?;
        let text = match ty {
            _ if !argument.format_json => return Ok(value),
            oid::BYTEA => self.call_by_name("convert_from", vec![value, utf8()], location)?,
            _ if argument.encoding.is_some() => {
                return mismatch("JSON ENCODING clause is only allowed for bytea input type");
            }
            oid::JSON | oid::JSONB => return Ok(value),
            _ if ty == oid::UNKNOWN || category(self.catalog.types(), ty) == 'S' => value,
            _ => return mismatch("cannot use non-string types with explicit FORMAT JSON clause"),
        };
        self.explicit_cast(text, SqlType::new(oid::JSON), location)
    }

    /// Converts the result to the type after RETURNING.
    fn json_returning(
        &mut self,
        built: Expr,
        json: &ast::JsonExpr,
        default: Oid,
    ) -> SqlResult<Expr> {
        let location = json.location;
        let ty = match &json.returning {
            Some(returning) => resolve_type(returning, self.catalog)?,
            None if type_of(&built).oid == default => return Ok(built),
            None => SqlType::new(default),
        };
        check_encoding(json.returning_encoding.as_deref(), location)?;
        if ty.oid == oid::BYTEA {
            let text = self.explicit_cast(built, SqlType::new(oid::TEXT), location)?;
            return self.call_by_name("convert_to", vec![text, utf8()], location);
        }
        if json.returning_encoding.is_some() {
            return Err(unsupported(
                "cannot set JSON encoding for non-bytea output types",
                location,
            ));
        }
        self.explicit_cast(built, ty, location)
    }

    pub fn json_constructor(&mut self, json: &ast::JsonExpr) -> SqlResult<Expr> {
        let modifier = |word: &str| json.modifiers.iter().any(|modifier| modifier == word);
        let unique = modifier("with unique");
        let flag = |value: bool| constant(Datum::Bool(value), oid::BOOL);
        let location = json.location;
        // One `jsonb` value makes the result `jsonb`.
        let mut has_jsonb = false;
        let built = match json.function.as_str() {
            "json_object" => {
                let mut arguments = vec![flag(modifier("absent on null")), flag(unique)];
                for argument in &json.arguments {
                    let Some(key) = &argument.key else {
                        return Err(unsupported("JSON_OBJECT needs keys with values", location));
                    };
                    arguments.push(self.expr(key)?);
                    arguments.push(self.json_value(argument, location)?);
                }
                has_jsonb = arguments.iter().any(|value| type_of(value).oid == oid::JSONB);
                self.call_by_name("json_object_constructor", arguments, location)?
            }
            "json_array" => match &json.query {
                Some(query) => {
                    // Binding it as a scalar subquery checks that it has one column.
                    if let Ok(scalar) = syntax::parse_expression(&format!("({query})")) {
                        has_jsonb = type_of(&self.expr(&scalar)?).oid == oid::JSONB;
                    }
                    let aggregate = format!(
                        "(SELECT json_agg_strict(json_array_query.item) FROM ({query}) AS json_array_query(item))"
                    );
                    let parsed = syntax::parse_expression(&aggregate)
                        .map_err(|_| unsupported("this JSON_ARRAY is not supported", location))?;
                    self.expr(&parsed)?
                }
                None => {
                    let mut arguments = vec![flag(!modifier("null on null"))];
                    for argument in &json.arguments {
                        arguments.push(self.json_value(argument, location)?);
                    }
                    has_jsonb = arguments.iter().any(|value| type_of(value).oid == oid::JSONB);
                    self.call_by_name("json_array_constructor", arguments, location)?
                }
            },
            "json_arrayagg" | "json_objectagg" => self.json_aggregate(json, unique)?,
            other => {
                return Err(unsupported(
                    format!("{} is not supported", other.to_uppercase()),
                    location,
                ));
            }
        };
        self.json_returning(built, json, if has_jsonb { oid::JSONB } else { oid::JSON })
    }

    /// `JSON_ARRAYAGG` and `JSON_OBJECTAGG` as the aggregate that does the same.
    fn json_aggregate(&mut self, json: &ast::JsonExpr, unique: bool) -> SqlResult<Expr> {
        let is_list = json.function == "json_arrayagg";
        let written = |word: &str| json.modifiers.iter().any(|modifier| modifier == word);
        let strict = if is_list { !written("null on null") } else { written("absent on null") };
        let binary = match &json.returning {
            Some(returning) => resolve_type(returning, self.catalog)?.oid == oid::JSONB,
            None => false,
        };
        let mut name = if binary { "jsonb".to_owned() } else { "json".to_owned() };
        name.push_str(if is_list { "_agg" } else { "_object_agg" });
        if unique && !is_list {
            name.push_str("_unique");
        }
        if strict {
            name.push_str("_strict");
        }
        let Some(argument) = json.arguments.first() else {
            return Err(unsupported("an aggregate needs a value", json.location));
        };
        check_encoding(argument.encoding.as_deref(), json.location)?;
        let cast = |expr, name| {
            ast::Expr::TypeCast(Box::new(ast::TypeCast {
                expr,
                type_name: ast::TypeName::system(name, 0),
                location: 0,
            }))
        };
        let value = match (argument.value.clone(), argument.format_json, &argument.encoding) {
            (bytes, true, Some(_)) => {
                let name = ast::ObjectName {
                    parts: vec!["pg_catalog".to_owned(), "convert_from".to_owned()],
                    location: 0,
                };
                let utf8 = ast::Literal {
                    value: ast::LiteralValue::String("UTF8".to_owned()),
                    location: 0,
                };
                let text = ast::FunctionCall::new(name, vec![bytes, ast::Expr::Literal(utf8)]);
                cast(ast::Expr::Function(Box::new(text)), "json")
            }
            (text, true, None) => cast(text, "json"),
            // The aggregate is polymorphic, so an untyped literal needs a type.
            (literal @ ast::Expr::Literal(_), ..) => {
                ast::Expr::Coalesce { arguments: vec![literal], location: 0 }
            }
            (value, ..) => value,
        };
        let values = argument.key.iter().cloned().chain([value]).collect();
        let name = ast::ObjectName { parts: vec![name], location: json.location };
        let mut call = ast::FunctionCall::new(name, values);
        call.order_by = json.order_by.clone();
        call.filter = json.filter.clone();
        call.over = json.over.clone();
        call.location = json.location;
        self.function_call(&call)
    }

    pub fn json_test(
        &mut self,
        operand: Expr,
        kind: Option<&str>,
        unique_keys: bool,
        location: u32,
    ) -> SqlResult<Expr> {
        let ty = type_of(&operand).oid;
        let is_text = self.catalog.types().facts(ty).is_some_and(|facts| facts.category == 'S');
        let operand = match ty {
            oid::JSON | oid::JSONB | oid::BYTEA => operand,
            oid::UNKNOWN => self.coerce(operand, oid::TEXT, location)?,
            _ if is_text => self.coerce(operand, oid::TEXT, location)?,
            other => {
                return Err(error(
                    sqlstate::DATATYPE_MISMATCH,
                    format!("cannot use type {} in IS JSON predicate", self.type_name(other)),
                    0,
                ));
            }
        };
        let kind = constant(Datum::text(kind.unwrap_or_default()), oid::TEXT);
        let unique = constant(Datum::Bool(unique_keys), oid::BOOL);
        self.call_by_name("is_json", vec![operand, kind, unique], location)
    }
}
