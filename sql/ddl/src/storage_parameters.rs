//! The `WITH (…)` parameters of tables and views.
//!
//! PostgreSQL's storage parameters are validated, stored and displayed, but have no effect, since
//! Quorate has no heap and no VACUUM. `home_region` selects the region whose journal holds the
//! table's commits, and [`placement`] the slots of its rows.

use syntax::ast::OptionItem;
use types::{SqlResult, sqlstate};

use crate::errors::{error, unsupported};
use crate::option_values::{option_text, parse_boolean};
use crate::placement_option;

/// The valid values of a parameter. Ranges are inclusive.
#[derive(Clone, Copy)]
pub(crate) enum ValidValues {
    Boolean,
    Integer(i64, i64),
    Real(f64, f64),
    Word(&'static [&'static str]),
    /// The name of a region, for the parameter `home_region`. It is validated later, when the table
    /// id is allocated.
    Region,
}

const COUNT: ValidValues = ValidValues::Integer(0, i32::MAX as i64);

const SCALE: ValidValues = ValidValues::Real(0.0, 100.0);

/// PostgreSQL's heap parameters (see its `reloptions.c`), and Quorate's own.
const TABLE_PARAMETERS: &[(&str, ValidValues)] = &[
    ("home_region", ValidValues::Region),
    (placement_option::PARAMETER, placement_option::TABLE_VALUES),
    ("fillfactor", ValidValues::Integer(10, 100)),
    ("toast_tuple_target", ValidValues::Integer(128, 8_160)),
    ("parallel_workers", ValidValues::Integer(0, 1_024)),
    ("user_catalog_table", ValidValues::Boolean),
    ("vacuum_truncate", ValidValues::Boolean),
    ("vacuum_index_cleanup", ValidValues::Word(&["on", "off", "auto"])),
    ("autovacuum_enabled", ValidValues::Boolean),
    ("autovacuum_vacuum_threshold", COUNT),
    ("autovacuum_vacuum_insert_threshold", ValidValues::Integer(-1, i32::MAX as i64)),
    ("autovacuum_analyze_threshold", COUNT),
    ("autovacuum_vacuum_scale_factor", SCALE),
    ("autovacuum_vacuum_insert_scale_factor", SCALE),
    ("autovacuum_analyze_scale_factor", SCALE),
    ("autovacuum_vacuum_cost_delay", SCALE),
    ("autovacuum_vacuum_cost_limit", ValidValues::Integer(1, 10_000)),
    ("autovacuum_freeze_min_age", ValidValues::Integer(0, 1_000_000_000)),
    ("autovacuum_freeze_max_age", ValidValues::Integer(100_000, 2_000_000_000)),
    ("autovacuum_freeze_table_age", ValidValues::Integer(0, 2_000_000_000)),
    ("autovacuum_multixact_freeze_min_age", ValidValues::Integer(0, 1_000_000_000)),
    ("autovacuum_multixact_freeze_max_age", ValidValues::Integer(10_000, 2_000_000_000)),
    ("autovacuum_multixact_freeze_table_age", ValidValues::Integer(0, 2_000_000_000)),
    ("log_autovacuum_min_duration", ValidValues::Integer(-1, i32::MAX as i64)),
];

const VIEW_PARAMETERS: &[(&str, ValidValues)] = &[
    ("security_barrier", ValidValues::Boolean),
    ("security_invoker", ValidValues::Boolean),
    ("check_option", ValidValues::Word(&["local", "cascaded"])),
];

/// Whether the parameter has no effect on stored data. ALTER TABLE can change such a parameter
/// without blocking writers.
pub(crate) fn has_no_effect(option: &OptionItem) -> bool {
    let found = TABLE_PARAMETERS.iter().find(|(name, _)| *name == option.name);
    found.is_some_and(|(name, _)| !matches!(*name, "home_region" | placement_option::PARAMETER))
}

/// Validates the parameters of a table or view, and returns them as strings.
pub(crate) fn validate(options: &[OptionItem], is_view: bool) -> SqlResult<Vec<(String, String)>> {
    for option in options.iter().filter(|option| option.name == "oids") {
        if parse_boolean(option)? {
            return Err(unsupported("tables declared WITH OIDS are not supported"));
        }
    }
    let mut texts = option_text(options);
    texts.retain(|(name, _)| name != "oids");
    for (name, value) in &texts {
        check_parameter(if is_view { VIEW_PARAMETERS } else { TABLE_PARAMETERS }, name, value)?;
    }
    Ok(texts)
}

/// Reads a boolean parameter. As in PostgreSQL, a unique prefix of a word is enough.
fn boolean(value: &str) -> Option<bool> {
    let word = value.to_ascii_lowercase();
    let abbreviates = |words: [&str; 4]| words.iter().any(|known| known.starts_with(&word));
    let (is_true, is_false) =
        (abbreviates(["true", "on", "yes", "1"]), abbreviates(["false", "off", "no", "0"]));
    (is_true != is_false).then_some(is_true)
}

/// Applies the validated parameters of a view.
pub(crate) fn apply_to_view(view: &mut catalog::View, options: &[(String, String)]) {
    let value = |wanted: &str| options.iter().find(|option| option.0 == wanted).map(|one| &one.1);
    let is_on = |name| value(name).is_some_and(|value| boolean(value) == Some(true));
    view.security_barrier = is_on("security_barrier");
    view.security_invoker = is_on("security_invoker");
    if let Some(value) = value("check_option") {
        view.check_option = Some(value.to_ascii_lowercase());
    }
}

fn check_parameter(known: &[(&str, ValidValues)], name: &str, value: &str) -> SqlResult<()> {
    let invalid = |message: String| error(sqlstate::INVALID_PARAMETER_VALUE, message);
    let own = match name.split_once('.') {
        Some(("toast", own)) => own,
        Some((namespace, _)) => {
            return Err(invalid(format!("unrecognized parameter namespace \"{namespace}\"")));
        }
        None => name,
    };
    match known.iter().find(|(known, _)| *known == own) {
        Some((_, valid_values)) => valid_values.check(own, value),
        None => Err(invalid(format!("unrecognized parameter \"{own}\""))),
    }
}

impl ValidValues {
    pub fn check(self, name: &str, value: &str) -> SqlResult<()> {
        let invalid = |message: String| error(sqlstate::INVALID_PARAMETER_VALUE, message);
        let not_a =
            |kind: &str| invalid(format!("invalid value for {kind} option \"{name}\": {value}"));
        let outside = |low: String, high: String| {
            invalid(format!("value {value} out of bounds for option \"{name}\""))
                .detail(format!("Valid values are between \"{low}\" and \"{high}\"."))
        };
        match self {
            ValidValues::Region => Ok(()),
            ValidValues::Boolean => boolean(value).map(drop).ok_or_else(|| not_a("boolean")),
            ValidValues::Integer(low, high) => {
                let number = value.parse::<i64>().map_err(|_| not_a("integer"))?;
                match (low..=high).contains(&number) {
                    true => Ok(()),
                    false => Err(outside(low.to_string(), high.to_string())),
                }
            }
            ValidValues::Real(low, high) => {
                let number = value.parse::<f64>().map_err(|_| not_a("floating point"))?;
                match (low..=high).contains(&number) {
                    true => Ok(()),
                    false => Err(outside(format!("{low:.6}"), format!("{high:.6}"))),
                }
            }
            ValidValues::Word(words) => {
                if words.contains(&value.to_ascii_lowercase().as_str()) {
                    return Ok(());
                }
                let quoted: Vec<String> = words.iter().map(|word| format!("\"{word}\"")).collect();
                let several = match quoted.as_slice() {
                    [one, other] => format!("{one} and {other}"),
                    [first @ .., last] => format!("{}, and {last}", first.join(", ")),
                    [] => String::new(),
                };
                Err(not_a("enum").detail(format!("Valid values are {several}.")))
            }
        }
    }
}
