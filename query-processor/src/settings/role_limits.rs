//! The limits that a superuser sets for a role or a database.

use crate::settings::Settings;

/// The names of the limits, in the order of the fields of [`RoleLimits`].
pub const NAMES: [&str; 5] = [
    "quorate.max_active_statements",
    "quorate.max_role_memory",
    "quorate.max_advisory_locks",
    "quorate.max_statement_timeout",
    "quorate.max_transaction_timeout",
];

/// The limits of a session's role. `None` means that the limit is not set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoleLimits {
    pub active_statements: Option<usize>,
    pub memory_bytes: Option<usize>,
    pub advisory_locks: Option<usize>,
    pub statement_timeout_millis: Option<usize>,
    pub transaction_timeout_millis: Option<usize>,
}

impl RoleLimits {
    fn from_values(value: impl Fn(&str) -> Option<usize>) -> RoleLimits {
        let [active_statements, kibibytes, advisory_locks, statement, transaction] =
            NAMES.map(|name| value(name).filter(|value| *value > 0));
        RoleLimits {
            active_statements,
            memory_bytes: kibibytes.map(|kibibytes| kibibytes << 10),
            advisory_locks,
            statement_timeout_millis: statement,
            transaction_timeout_millis: transaction,
        }
    }

    pub(super) fn read(settings: &Settings) -> RoleLimits {
        RoleLimits::from_values(|name| settings.get(name)?.parse().ok())
    }

    /// The limits of a session that starts with `defaults`, which are in rising priority.
    pub fn of_defaults(defaults: &[&(String, String)]) -> RoleLimits {
        RoleLimits::from_values(|wanted| {
            let mut named = defaults.iter().rev().filter(|(name, _)| name == wanted);
            named.find_map(|(name, value)| Settings::check(name, value, true).ok()?.1.parse().ok())
        })
    }
}

/// The timeout that applies under `ceiling`. A timeout of zero is none.
pub(super) fn capped(millis: u64, ceiling: Option<usize>) -> u64 {
    match ceiling.map(|ceiling| ceiling as u64) {
        Some(ceiling) if millis == 0 || millis > ceiling => ceiling,
        _ => millis,
    }
}

/// The defaults of `ALTER DATABASE … SET` and `ALTER ROLE … SET` for a session, in rising priority.
pub fn stored_defaults<'a>(
    database: Option<&'a catalog::Database>,
    role: Option<&'a catalog::Role>,
) -> Vec<&'a (String, String)> {
    let of_database = database.into_iter().flat_map(|database| &database.settings);
    let of_role = role.into_iter().flat_map(|role| &role.settings);
    let of_both = database.into_iter().flat_map(|database| &database.role_settings);
    let of_both = of_both.filter(|(oid, _)| role.is_some_and(|role| role.oid == *oid));
    of_database.chain(of_role).chain(of_both.flat_map(|(_, settings)| settings)).collect()
}
