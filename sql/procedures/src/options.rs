//! Handles the `#` directives at the start of a PL/pgSQL function body, and the `plpgsql.*`
//! settings.

use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::interpreter::Interpreter;
use crate::parser::{Parse, Parser};
use crate::tree::Block;

/// How to resolve a name that matches both a variable and a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VariableConflict {
    Error,
    UseVariable,
    UseColumn,
}

impl VariableConflict {
    pub fn named(name: &str) -> Option<VariableConflict> {
        match name.to_ascii_lowercase().as_str() {
            "error" => Some(VariableConflict::Error),
            "use_variable" => Some(VariableConflict::UseVariable),
            "use_column" => Some(VariableConflict::UseColumn),
            _ => None,
        }
    }
}

impl Parser<'_> {
    /// Parses the `#` directives at the start of a body, and returns the mode that
    /// `#variable_conflict` sets. The other directives only request debugging output and are
    /// ignored.
    pub(crate) fn directives(&mut self) -> Parse<Option<VariableConflict>> {
        let mut conflict = None;
        while self.accept("#") {
            match (self.name()?.as_str(), self.peek(0)) {
                ("variable_conflict", mode) => {
                    conflict =
                        Some(VariableConflict::named(mode).ok_or_else(|| self.unexpected())?);
                }
                ("print_strict_params", "on" | "off") | ("option", "dump") => {}
                _ => return Err(self.unexpected()),
            }
            self.at += 1;
        }
        Ok(conflict)
    }
}

type Settings<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Handles a failed optional check according to `plpgsql.extra_errors` and
/// `plpgsql.extra_warnings`. Depending on these settings, `problem` is raised as an error, returned
/// as a warning, or ignored.
fn extra_check(
    settings: Settings<'_>,
    check: &str,
    problem: SqlError,
) -> SqlResult<Option<SqlError>> {
    let [errors, warnings] = SETTINGS;
    if lists(settings, errors, check) {
        return Err(problem);
    }
    Ok(lists(settings, warnings, check).then(|| problem.severity(Severity::Warning)))
}

const SETTINGS: [&str; 2] = ["plpgsql.extra_errors", "plpgsql.extra_warnings"];

fn lists(settings: Settings<'_>, setting: &str, check: &str) -> bool {
    let list = settings(setting).unwrap_or_default();
    let is_check =
        |item: &str| [check, "all"].iter().any(|one| item.trim().eq_ignore_ascii_case(one));
    limits::Checked::checked(list.split(',')).any(is_check)
}

impl Block {
    /// Runs the optional checks of CREATE FUNCTION, and returns their warnings.
    pub fn extra_checks(&self, settings: Settings<'_>) -> SqlResult<Vec<SqlError>> {
        let warnings = self.shadowing.iter().filter_map(|name| {
            let message = format!("variable \"{name}\" shadows a previously defined variable");
            let problem = SqlError::new(sqlstate::DUPLICATE_ALIAS, message);
            extra_check(settings, "shadowed_variables", problem).transpose()
        });
        warnings.collect()
    }
}

impl Interpreter {
    pub(crate) fn extra_check(&self, check: &str, problem: SqlError) -> SqlResult<()> {
        if let Some(warning) = extra_check(&|name| self.host.setting(name), check, problem)? {
            self.host.notice(warning);
        }
        Ok(())
    }

    pub(crate) fn has_extra_check(&self, check: &str) -> bool {
        let settings = |name: &str| self.host.setting(name);
        SETTINGS.iter().any(|setting| lists(&settings, setting, check))
    }

    pub(crate) fn checks_asserts(&self) -> bool {
        let value = self.host.setting("plpgsql.check_asserts").unwrap_or_default();
        !matches!(value.to_ascii_lowercase().as_str(), "off" | "false" | "f" | "no" | "n" | "0")
    }
}
