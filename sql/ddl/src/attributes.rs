//! The attributes of CREATE AGGREGATE, OPERATOR and TYPE: `name = value`, as their statements read them.

use syntax::ast::{ObjectName, OptionItem, OptionValue, TypeName};
use types::{SqlError, SqlResult, sqlstate};

use crate::run::error;

fn invalid(message: String) -> SqlError {
    error(sqlstate::SYNTAX_ERROR, message)
}

fn value(item: &OptionItem) -> SqlResult<&OptionValue> {
    item.value.as_ref().ok_or_else(|| invalid(format!("{} requires a parameter", item.name)))
}

/// A function, an operator or another object.
pub(crate) fn name_of(item: &OptionItem) -> SqlResult<ObjectName> {
    let parts = match value(item)? {
        OptionValue::Operator(name) => return Ok(name.clone()),
        OptionValue::Word(name) | OptionValue::String(name) => vec![name.clone()],
        OptionValue::Type(name) if name.array_bounds.is_empty() => name.names.clone(),
        _ => return Err(invalid(format!("argument of {} must be a name", item.name))),
    };
    Ok(ObjectName { parts, location: item.location })
}

pub(crate) fn type_of(item: &OptionItem) -> SqlResult<TypeName> {
    match value(item)? {
        OptionValue::Type(name) => Ok(name.clone()),
        OptionValue::Word(name) | OptionValue::String(name) => {
            let mut ty = TypeName::system("", item.location);
            // SQL's own words for a type stand for its name.
            let known = types::builtin::type_by_sql_name(name).and_then(types::builtin::type_info);
            ty.names = vec![known.map_or(name.as_str(), |info| info.name).to_owned()];
            Ok(ty)
        }
        _ => Err(invalid(format!("argument of {} must be a type name", item.name))),
    }
}

/// A flag; its name alone says yes.
pub(crate) fn flag_of(item: &OptionItem) -> SqlResult<bool> {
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

pub(crate) fn text_of(item: &OptionItem) -> SqlResult<String> {
    match value(item)? {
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

pub(crate) fn number_of(item: &OptionItem) -> SqlResult<i32> {
    let text = text_of(item)?;
    text.parse().map_err(|_| invalid(format!("{} requires an integer value", item.name)))
}
