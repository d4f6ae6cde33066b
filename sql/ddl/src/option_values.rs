//! Reads the `name = value` options of DDL statements.

use syntax::ast::{ObjectName, OptionItem, OptionValue, TypeName};
use types::{SqlError, SqlResult, sqlstate};

use crate::display::dotted_name;
use crate::errors::error;

fn invalid(message: String) -> SqlError {
    error(sqlstate::SYNTAX_ERROR, message)
}

fn required_value(item: &OptionItem) -> SqlResult<&OptionValue> {
    item.value.as_ref().ok_or_else(|| invalid(format!("{} requires a parameter", item.name)))
}

/// The option's value as the name of a function, operator or other object.
pub(crate) fn parse_name(item: &OptionItem) -> SqlResult<ObjectName> {
    let parts = match required_value(item)? {
        OptionValue::Operator(name) => return Ok(name.clone()),
        OptionValue::Word(name) | OptionValue::String(name) => vec![name.clone()],
        OptionValue::Type(name) if name.array_bounds.is_empty() => name.names.clone(),
        _ => return Err(invalid(format!("argument of {} must be a name", item.name))),
    };
    Ok(ObjectName { parts, location: item.location })
}

pub(crate) fn parse_type(item: &OptionItem) -> SqlResult<TypeName> {
    match required_value(item)? {
        OptionValue::Type(name) => Ok(name.clone()),
        OptionValue::Word(name) | OptionValue::String(name) => {
            let mut ty = TypeName::system("", item.location);
            // Map SQL spellings such as `integer` to catalog names such as `int4`.
            let known = types::builtin::type_by_sql_name(name).and_then(types::builtin::type_info);
            ty.names = vec![known.map_or(name.as_str(), |info| info.name).to_owned()];
            Ok(ty)
        }
        _ => Err(invalid(format!("argument of {} must be a type name", item.name))),
    }
}

/// The option's value as a Boolean. An option without a value is true.
pub(crate) fn parse_boolean(item: &OptionItem) -> SqlResult<bool> {
    let word = match &item.value {
        None => return Ok(true),
        Some(OptionValue::Word(word) | OptionValue::String(word) | OptionValue::Number(word)) => {
            word.to_lowercase()
        }
        Some(_) => String::new(),
    };
    match word.as_str() {
        "true" | "on" | "1" => Ok(true),
        "false" | "off" | "0" => Ok(false),
        _ => Err(invalid(format!("{} requires a Boolean value", item.name))),
    }
}

pub(crate) fn parse_text(item: &OptionItem) -> SqlResult<String> {
    match required_value(item)? {
        OptionValue::Word(text) | OptionValue::String(text) | OptionValue::Number(text) => {
            Ok(text.clone())
        }
        OptionValue::Type(name) => Ok(name.names.join(".")),
        OptionValue::Operator(name) => Ok(name.parts.join(".")),
        OptionValue::Star | OptionValue::List(_) => {
            Err(invalid(format!("argument of {} must be a string", item.name)))
        }
    }
}

pub(crate) fn parse_integer(item: &OptionItem) -> SqlResult<i32> {
    let text = parse_text(item)?;
    text.parse().map_err(|_| invalid(format!("{} requires an integer value", item.name)))
}

/// The options as the name and value strings that descriptors store.
pub(crate) fn option_text(options: &[syntax::ast::OptionItem]) -> Vec<(String, String)> {
    use syntax::ast::OptionValue;
    fn shown(value: &OptionValue) -> String {
        match value {
            OptionValue::Word(text) | OptionValue::String(text) | OptionValue::Number(text) => {
                text.clone()
            }
            OptionValue::Star => "*".to_owned(),
            OptionValue::List(values) => values.iter().map(shown).collect::<Vec<_>>().join(","),
            OptionValue::Type(name) => name.to_string(),
            OptionValue::Operator(name) => dotted_name(name),
        }
    }
    options
        .iter()
        .map(|option| {
            let name = match &option.namespace {
                Some(namespace) => format!("{namespace}.{}", option.name),
                None => option.name.clone(),
            };
            (name, option.value.as_ref().map_or_else(|| "true".to_owned(), shown))
        })
        .collect()
}
