//! The settings whose values are part of the key of every cached plan.
//!
//! They include all that planning reads in parsed form: costs and formats. A plan depends on another
//! setting only if planning has read it by name.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};

use functions::static_tables::StaticTable;
use planner::optimize::cost;

use super::find;

const NAMES: [&str; 19] = [
    "array_nulls",
    "bytea_output",
    "DateStyle",
    "extra_float_digits",
    "hnsw.ef_search",
    "IntervalStyle",
    "ivfflat.probes",
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    "plan_cache_mode",
    "quorate.run_as_owner",
    "quote_all_identifiers",
    "restrict_nonsystem_relation_kind",
    "row_security",
    "standard_conforming_strings",
    "TimeZone",
    "transform_null_equals",
    "xmloption",
];

pub fn is_in_key(name: &str) -> bool {
    static ALL: StaticTable<HashSet<String>> = StaticTable::new(|| {
        let all = RefCell::new(HashSet::from(NAMES.map(str::to_owned)));
        cost::Settings::read(&|name| {
            all.borrow_mut().insert(name.to_owned());
            None
        });
        all.into_inner()
    });
    ALL.contains(name)
}

/// The names and values of those settings that differ from their defaults. A later value of a
/// setting overrides an earlier one.
pub(super) fn key<'s>(values: impl Iterator<Item = (&'s String, &'s String)>) -> String {
    let mut set = BTreeMap::new();
    set.extend(values.filter(|(name, _)| is_in_key(name)));
    set.retain(|name, value| find(name).is_none_or(|setting| setting.default != value.as_str()));
    set.into_iter().flat_map(|(name, value)| [name, "=", value, "\0"]).collect()
}
