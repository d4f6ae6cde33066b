//! `WITH (…)` of tables and views: PostgreSQL's parameters are looked at, kept and shown. None of them changes how rows are
//! kept here, as there is no heap and no VACUUM; `home_region` says which region's journal has the table's commits.

use syntax::ast::OptionItem;
use types::{SqlResult, sqlstate};

use crate::run::error;
use crate::sequence::option_text;

/// What a parameter may be; both ends belong to it.
#[derive(Clone, Copy)]
pub(crate) enum Domain {
    Boolean,
    Integer(i64, i64),
    Real(f64, f64),
    Word(&'static [&'static str]),
    /// Looked at where the table gets its place.
    Region,
}

const COUNT: Domain = Domain::Integer(0, i32::MAX as i64);
const SCALE: Domain = Domain::Real(0.0, 100.0);

/// Of `reloptions.c`, for heaps, and our own.
const OF_TABLES: &[(&str, Domain)] = &[
    ("home_region", Domain::Region),
    ("fillfactor", Domain::Integer(10, 100)),
    ("toast_tuple_target", Domain::Integer(128, 8_160)),
    ("parallel_workers", Domain::Integer(0, 1_024)),
    ("user_catalog_table", Domain::Boolean),
    ("vacuum_truncate", Domain::Boolean),
    ("vacuum_index_cleanup", Domain::Word(&["on", "off", "auto"])),
    ("autovacuum_enabled", Domain::Boolean),
    ("autovacuum_vacuum_threshold", COUNT),
    ("autovacuum_vacuum_insert_threshold", Domain::Integer(-1, i32::MAX as i64)),
    ("autovacuum_analyze_threshold", COUNT),
    ("autovacuum_vacuum_scale_factor", SCALE),
    ("autovacuum_vacuum_insert_scale_factor", SCALE),
    ("autovacuum_analyze_scale_factor", SCALE),
    ("autovacuum_vacuum_cost_delay", SCALE),
    ("autovacuum_vacuum_cost_limit", Domain::Integer(1, 10_000)),
    ("autovacuum_freeze_min_age", Domain::Integer(0, 1_000_000_000)),
    ("autovacuum_freeze_max_age", Domain::Integer(100_000, 2_000_000_000)),
    ("autovacuum_freeze_table_age", Domain::Integer(0, 2_000_000_000)),
    ("autovacuum_multixact_freeze_min_age", Domain::Integer(0, 1_000_000_000)),
    ("autovacuum_multixact_freeze_max_age", Domain::Integer(10_000, 2_000_000_000)),
    ("autovacuum_multixact_freeze_table_age", Domain::Integer(0, 2_000_000_000)),
    ("log_autovacuum_min_duration", Domain::Integer(-1, i32::MAX as i64)),
];

const OF_VIEWS: &[(&str, Domain)] = &[
    ("security_barrier", Domain::Boolean),
    ("security_invoker", Domain::Boolean),
    ("check_option", Domain::Word(&["local", "cascaded"])),
];

/// Whether the parameter changes no stored data, so that writers need not know of a change.
pub(crate) fn has_no_effect(option: &OptionItem) -> bool {
    let found = OF_TABLES.iter().find(|(name, _)| *name == option.name);
    found.is_some_and(|(_, domain)| !matches!(domain, Domain::Region))
}

/// The parameters as text, if a table (or a view) may have them.
pub(crate) fn checked(options: &[OptionItem], is_view: bool) -> SqlResult<Vec<(String, String)>> {
    for option in options.iter().filter(|option| option.name == "oids") {
        if crate::attributes::flag_of(option)? {
            return Err(crate::run::unsupported("tables declared WITH OIDS are not supported"));
        }
    }
    let mut texts = option_text(options);
    texts.retain(|(name, _)| name != "oids");
    for (name, value) in &texts {
        check(if is_view { OF_VIEWS } else { OF_TABLES }, name, value)?;
    }
    Ok(texts)
}

fn check(known: &[(&str, Domain)], name: &str, value: &str) -> SqlResult<()> {
    let invalid = |message: String| error(sqlstate::INVALID_PARAMETER_VALUE, message);
    let own = match name.split_once('.') {
        Some(("toast", own)) => own,
        Some((namespace, _)) => {
            return Err(invalid(format!("unrecognized parameter namespace \"{namespace}\"")));
        }
        None => name,
    };
    match known.iter().find(|(known, _)| *known == own) {
        Some((_, domain)) => domain.check(own, value),
        None => Err(invalid(format!("unrecognized parameter \"{own}\""))),
    }
}

impl Domain {
    pub fn check(self, name: &str, value: &str) -> SqlResult<()> {
        let invalid = |message: String| error(sqlstate::INVALID_PARAMETER_VALUE, message);
        let not_a =
            |kind: &str| invalid(format!("invalid value for {kind} option \"{name}\": {value}"));
        let outside = |low: String, high: String| {
            invalid(format!("value {value} out of bounds for option \"{name}\""))
                .detail(format!("Valid values are between \"{low}\" and \"{high}\"."))
        };
        match self {
            Domain::Region => Ok(()),
            Domain::Boolean => {
                let word = value.to_ascii_lowercase();
                let is_known =
                    ["true", "false", "on", "off", "yes", "no", "1", "0"].contains(&word.as_str());
                if is_known { Ok(()) } else { Err(not_a("boolean")) }
            }
            Domain::Integer(low, high) => {
                let number = value.parse::<i64>().map_err(|_| not_a("integer"))?;
                match (low..=high).contains(&number) {
                    true => Ok(()),
                    false => Err(outside(low.to_string(), high.to_string())),
                }
            }
            Domain::Real(low, high) => {
                let number = value.parse::<f64>().map_err(|_| not_a("floating point"))?;
                match (low..=high).contains(&number) {
                    true => Ok(()),
                    false => Err(outside(format!("{low:.6}"), format!("{high:.6}"))),
                }
            }
            Domain::Word(words) => {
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
