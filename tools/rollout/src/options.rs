//! Classifies the options of `quorate start` for blue-green upgrades: which ones the new (green)
//! cluster copies from the old (blue) one, and which differences between the clusters block a
//! switch.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How a blue-green upgrade treats an option of `quorate start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// A blue-green upgrade does not copy the option to the new (green) cluster. Green has its own
    /// value, or `quorate blue-green create` derives one from the old (blue) cluster by other
    /// means.
    Own,
    /// A node reports the option, but `quorate blue-green create` derives green's value from the files
    /// and settings that blue has in force.
    Derived,
    /// A blue-green upgrade copies the option from the old (blue) cluster to the new (green) one.
    /// The two clusters may still have different values, because the option only tunes a node or
    /// describes its machine.
    Tuning,
    /// A blue-green upgrade copies the option from the old (blue) cluster to the new (green) one.
    /// Green may become the primary only if both clusters have the same value.
    Mode,
    /// The option is a limit. A blue-green upgrade copies it from the old (blue) cluster to the new
    /// (green) one. Clients may switch to green only if green's limit is at least as high as
    /// blue's. A higher limit on green is not accepted if it is only a default and blue's limit was
    /// set explicitly.
    Limit(Unit),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Count,
    Size,
    Time,
    /// The unit of `--max-statement-memory`: a size, where zero means no limit and the default
    /// depends on `--query-memory`.
    StatementMemory,
}

/// Every option of `quorate start`, with the `Class` that says how a blue-green upgrade treats it.
/// A test in the `node` crate fails if an option is missing.
pub const CLASSES: &[(&str, Class)] = &[
    ("concurrency", Class::Mode),
    ("max-connections", Class::Limit(Unit::Count)),
    ("max-statement-memory", Class::Limit(Unit::StatementMemory)),
    ("max-transaction-age", Class::Limit(Unit::Time)),
    ("max-transaction-size", Class::Limit(Unit::Size)),
    ("version-retention", Class::Limit(Unit::Time)),
    ("adjudicators", Class::Tuning),
    ("audit", Class::Tuning),
    ("audit-on-failure", Class::Tuning),
    ("audit-role", Class::Tuning),
    ("cache", Class::Tuning),
    ("cert-hosts", Class::Tuning),
    ("chrony-addr", Class::Tuning),
    ("disk-reserve", Class::Tuning),
    ("divide", Class::Tuning),
    ("lease", Class::Tuning),
    ("log-level", Class::Tuning),
    ("max-clock-offset", Class::Tuning),
    ("max-connection-rate", Class::Tuning),
    ("max-journal-retention", Class::Tuning),
    ("max-memory", Class::Tuning),
    ("max-slot-age", Class::Tuning),
    ("max-slot-retention", Class::Tuning),
    ("min-election-timeout", Class::Tuning),
    ("qp-isolation", Class::Tuning),
    ("qp-max", Class::Tuning),
    ("qp-max-age", Class::Tuning),
    ("qp-memory", Class::Tuning),
    ("qp-min", Class::Tuning),
    ("query-memory", Class::Tuning),
    ("reach", Class::Tuning),
    ("repair-after", Class::Tuning),
    ("copy-after", Class::Tuning),
    ("scrub-interval", Class::Tuning),
    ("slow-query", Class::Tuning),
    ("statement-threads", Class::Tuning),
    ("transaction-memory", Class::Tuning),
    ("trusted-proxies", Class::Tuning),
    ("archive", Class::Derived),
    ("archive-key-file", Class::Derived),
    ("archive-retention", Class::Derived),
    ("audit-log", Class::Derived),
    ("ca-dir", Class::Derived),
    ("cert-lifetime", Class::Derived),
    ("certs-dir", Class::Derived),
    ("extension-dir", Class::Derived),
    ("hba-file", Class::Derived),
    // The options below give a node's location and how it became a member. A blue-green upgrade
    // does not copy them to the new cluster.
    ("advertise-host", Class::Own),
    ("data-dir", Class::Own),
    ("ephemeral", Class::Own),
    ("http-addr", Class::Own),
    ("init", Class::Own),
    ("join", Class::Own),
    ("node-addr", Class::Own),
    ("reader-addr", Class::Own),
    ("role", Class::Own),
    ("seed-from", Class::Own),
    ("share", Class::Own),
    ("sql-addr", Class::Own),
    ("standby-of", Class::Own),
    // A blue-green upgrade does not copy the node tags to the new (green) cluster. Clients can ask
    // an endpoint for a node with a given tag, and must not be sent to green before it becomes the
    // primary.
    ("tags", Class::Own),
    // A blue-green upgrade does not copy the options below to the new cluster. Either `quorate
    // blue-green create` sets them itself, or they are cluster settings that the new cluster gets
    // by replication.
    ("admin-password-file", Class::Own),
    ("finalize-after", Class::Own),
    ("home-regions", Class::Own),
    ("insecure", Class::Own),
    ("locality", Class::Own),
    // A node does not report its key command, which may contain credentials.
    ("archive-key-command", Class::Own),
    // The options below control how the process is run. A blue-green upgrade does not copy them to
    // the new cluster.
    ("disable-shortcuts", Class::Own),
    ("end-with-parent", Class::Own),
    ("json", Class::Own),
    ("measure-clocks", Class::Own),
    ("qp-binary", Class::Own),
    ("recycle-on-signal", Class::Own),
    ("shorten-timers", Class::Own),
    ("tiny-thresholds", Class::Own),
    ("verify-plans", Class::Own),
    ("wait-for-all-voters", Class::Own),
];

/// One option of a node, as it is written on a command line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Value {
    /// The option's value. `None` if the node computes the default itself.
    pub value: Option<String>,
    /// Whether the option was set explicitly, by a flag, an environment variable or the
    /// configuration file.
    pub is_set: bool,
}

/// The start options of one node, keyed by name. Only options that a blue-green upgrade copies to
/// the new cluster are included. An option is absent if the node's binary does not support it.
pub type Options = BTreeMap<String, Value>;

pub fn carried() -> impl Iterator<Item = &'static str> {
    CLASSES.iter().filter(|(_, class)| *class != Class::Own).map(|(name, _)| *name)
}

/// Whether green gets the option with blue's value.
pub fn is_copied(name: &str) -> bool {
    CLASSES.iter().any(|(own, class)| *own == name && !matches!(class, Class::Own | Class::Derived))
}

/// Expresses a node's options in those of this binary. If the node reports `row-cache`, its whole
/// cache is that plus `cache`. If it has set single leases, `lease` rises until none is shorter.
pub fn in_current_form(reported: &Options) -> Options {
    const LEASE_MAX: Duration = Duration::from_mins(30);
    /// Each single lease, and how many times as long as `lease` it is.
    const LEASES: [(&str, u32); 4] = [
        ("lock-lease", 1),
        ("ddl-lease", 1),
        ("advisory-lock-lease", 2),
        ("large-commit-lease", 6),
    ];
    let is_set = |name: &str| reported.get(name).is_some_and(|option| option.is_set);
    let text = |name: &str| reported.get(name)?.value.as_deref();
    let size = |name: &str| units::parse_size(text(name)?).ok();
    let time = |name: &str| units::parse_duration(text(name)?).ok();
    let set_to = |text: String| Value { value: Some(text), is_set: true };

    let mut options = reported.clone();
    if let (Some(cache), Some(base)) = (size("cache"), size("row-cache"))
        && (is_set("cache") || is_set("row-cache"))
    {
        options.insert("cache".to_owned(), set_to(cache.saturating_add(base).to_string()));
    }
    let singles = LEASES.iter().filter(|(name, _)| is_set(name));
    let needed = singles.filter_map(|(name, factor)| Some(time(name)? / *factor)).max();
    if let Some(needed) = needed
        && time("lease").is_some_and(|lease| lease < needed)
    {
        let milliseconds = needed.min(LEASE_MAX).as_millis();
        options.insert("lease".to_owned(), set_to(format!("{milliseconds}ms")));
    }
    options
}

pub fn compared() -> impl Iterator<Item = &'static str> {
    let is_compared = |class: &Class| matches!(class, Class::Mode | Class::Limit(_));
    CLASSES.iter().filter(move |(_, class)| is_compared(class)).map(|(name, _)| *name)
}

impl Unit {
    fn amount(self, text: Option<&str>, node: &Options) -> Option<u128> {
        let size = |text: &str| units::parse_size(text).ok();
        match self {
            Unit::Count => text?.parse().ok(),
            Unit::Size => size(text?).map(u128::from),
            Unit::Time => units::parse_duration(text?).ok().as_ref().map(Duration::as_nanos),
            Unit::StatementMemory => {
                let bytes = match text {
                    Some(text) => size(text)?,
                    None => {
                        default_statement_memory(size(node.get("query-memory")?.value.as_ref()?)?)
                    }
                };
                Some(if bytes == 0 { u128::MAX } else { bytes.into() })
            }
        }
    }
}

/// The default of `--max-statement-memory`, the memory use at which a statement fails. It is well
/// above `query_memory`, so that a statement can spill to disk long before it reaches the limit.
pub fn default_statement_memory(query_memory: u64) -> u64 {
    const LEAST_BYTES: u64 = 1 << 30;
    const SPILL_FACTOR: u64 = 8;
    query_memory.saturating_mul(SPILL_FACTOR).max(LEAST_BYTES)
}

/// Whether option `name` has compatible values on a node of the old (blue) cluster and on a node of
/// the new (green) cluster. Compatible means that the option does not prevent the green node from
/// taking over the blue node's clients.
fn replaces(name: &str, class: Class, blue: &Options, green: &Options) -> bool {
    let (Some(old), Some(new)) = (blue.get(name), green.get(name)) else { return true };
    let (old_text, new_text) = (old.value.as_deref(), new.value.as_deref());
    match class {
        Class::Own | Class::Derived | Class::Tuning => true,
        Class::Mode => old_text.map(str::to_lowercase) == new_text.map(str::to_lowercase),
        Class::Limit(unit) => match (unit.amount(old_text, blue), unit.amount(new_text, green)) {
            (Some(before), Some(after)) => {
                after == before || (after > before && (new.is_set || !old.is_set))
            }
            (None, _) | (_, None) => old_text == new_text,
        },
    }
}

/// Compares the start options of the old (blue) and the new (green) cluster, and lists the
/// differences that prevent green from becoming the primary. The options in `allowed` are ignored.
/// For every other option, each node's value must be compatible with the value of at least one node
/// in the other cluster.
pub fn violations(blue: &[Options], green: &[Options], allowed: &[String]) -> Vec<String> {
    if blue.is_empty() || green.is_empty() {
        return Vec::new();
    }
    let differs = |name: &str, class: Class| {
        let fits = |old: &Options, new: &Options| replaces(name, class, old, new);
        blue.iter().any(|old| !green.iter().any(|new| fits(old, new)))
            || green.iter().any(|new| !blue.iter().any(|old| fits(old, new)))
    };
    let shown = |name: &str, nodes: &[Options]| {
        let values = nodes.iter().filter_map(|node| node.get(name));
        let texts = values.map(|one| one.value.as_deref().unwrap_or("the default").to_owned());
        Vec::from_iter(texts.collect::<BTreeSet<String>>()).join(" or ")
    };
    let mut found = Vec::new();
    for &(name, class) in CLASSES {
        if !allowed.iter().any(|one| one == name) && differs(name, class) {
            let (old, new) = (shown(name, blue), shown(name, green));
            found.push(format!(
                "--{name} is {old} on blue and {new} on green (to accept that, pass --allow-different {name})"
            ));
        }
    }
    found
}

/// Joins values with commas; `None` if the result is empty.
pub fn joined<T: AsRef<std::ffi::OsStr>>(words: impl IntoIterator<Item = T>) -> Option<String> {
    let text = |word: T| word.as_ref().to_string_lossy().into_owned();
    Some(Vec::from_iter(words.into_iter().map(text)).join(",")).filter(|text| !text.is_empty())
}

/// The values of a flag, joined by commas. The arguments are scanned by hand, because clap would
/// fail on an option that only another release has.
pub fn flag_value(arguments: &[OsString], name: &str) -> Option<String> {
    let (flag, prefix) = (format!("--{name}"), format!("--{name}="));
    let values = arguments.iter().enumerate().filter_map(|(at, word)| match word.to_str()? {
        word if word == flag => arguments.get(at + 1)?.to_str(),
        word => word.strip_prefix(&prefix),
    });
    joined(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a node's options for a test. A value in brackets stands for a default that was not
    /// set explicitly.
    fn node(name: &str, text: &str) -> Options {
        let value = |text: &str| Value {
            value: Some(text.trim_matches(['[', ']']).to_owned()).filter(|text| !text.is_empty()),
            is_set: !text.starts_with('['),
        };
        Options::from([
            ("query-memory".to_owned(), value("[128MiB]")),
            (name.to_owned(), value(text)),
        ])
    }

    #[test]
    fn blue_green_switch_is_refused_if_start_options_are_incompatible() {
        for (name, blue, green, is_refused) in [
            ("concurrency", "locking", "[optimistic]", true),
            ("concurrency", "[optimistic]", "locking", true),
            ("concurrency", "LOCKING", "locking", false),
            ("max-transaction-age", "60min", "1h", false),
            ("max-transaction-age", "1h", "2h", false),
            ("max-transaction-age", "1h", "59min", true),
            ("max-transaction-age", "1h", "[24h]", true),
            ("max-transaction-size", "65536MiB", "[64GiB]", false),
            ("max-connections", "[10000]", "900", true),
            ("max-connections", "[10000]", "[20000]", false),
            ("max-statement-memory", "[]", "1GiB", false),
            ("max-statement-memory", "[]", "512MiB", true),
            ("max-statement-memory", "0", "8GiB", true),
            ("cache", "1GiB", "[256MiB]", false),
        ] {
            let (old, new) = ([node(name, blue)], [node(name, green)]);
            let found = violations(&old, &new, &[]);
            assert_eq!(found.len(), usize::from(is_refused), "{name}: {blue} to {green}");
            assert_eq!(violations(&old, &new, &[name.to_owned()]), [""; 0]);
        }
    }

    #[test]
    fn green_gets_the_whole_cache_and_the_longest_lease_of_blue() {
        for (reported, name, expected) in [
            (&[("cache", "[256MiB]"), ("row-cache", "[256MiB]")][..], "cache", "[256MiB]"),
            (&[("cache", "1k"), ("row-cache", "[2k]")], "cache", "3072"),
            (&[("cache", "[1k]"), ("row-cache", "0")], "cache", "1024"),
            (&[("cache", "1k")], "cache", "1k"),
            (&[("lease", "[5s]"), ("lock-lease", "[]")], "lease", "[5s]"),
            (&[("lease", "[5s]"), ("ddl-lease", "2s")], "lease", "[5s]"),
            (&[("lease", "7s"), ("large-commit-lease", "1min")], "lease", "10000ms"),
            (&[("lease", "[5s]"), ("lock-lease", "1h")], "lease", "1800000ms"),
        ] {
            let blue = reported.iter().flat_map(|(name, text)| node(name, text)).collect();
            assert_eq!(in_current_form(&blue)[name], node(name, expected)[name], "{reported:?}");
        }
    }

    #[test]
    fn one_node_with_different_options_blocks_blue_green_switch() {
        let both = ["locking", "optimistic"].map(|mode| node("concurrency", mode));
        assert_eq!(violations(&both, &both, &[]), [""; 0]);
        assert_eq!(violations(&both, &both[..1], &[]).len(), 1);
        let found = violations(&both[..1], &both, &[]).concat();
        assert!(found.contains("locking on blue and locking or optimistic on green"), "{found}");
    }
}
