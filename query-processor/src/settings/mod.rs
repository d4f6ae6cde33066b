//! Run-time parameters (GUCs) of a session.
//!
//! A value is validated and converted to its canonical text when it is set, with PostgreSQL's error
//! messages, and stored as text in [`session::SessionState`]. A rollback undoes SET, and SET LOCAL
//! lasts until the transaction ends.

pub(crate) mod audit;
pub(crate) mod changes;
mod date_style;
pub(crate) mod logging;
pub(crate) mod planning;
pub(crate) mod role_limits;
pub(crate) mod search_path;
pub(crate) mod table;
#[cfg(test)]
mod table_tests;
mod values;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use catalog::SettingRow;
use functions::context::{ByteaFormat, Formats, IntervalFormat};
use functions::static_tables::StaticTable;
use session::connection::Keepalive;
use types::charset::Charset;
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::errors::unsupported;
use crate::settings::audit::AuditSettings;
use crate::settings::date_style::DateStyle;
use crate::settings::logging::LogSettings;
use crate::settings::role_limits::{RoleLimits, capped};
use crate::settings::table::SETTINGS;
use crate::settings::values::{canonical, parse_bool, with_unit};

/// The type and range of a setting's values.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Bool,
    Integer { minimum: i64, maximum: i64 },
    Real { minimum: f64, maximum: f64 },
    Enum(&'static [&'static str]),
    Text,
}

/// Who may change a setting, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    User,
    Superuser,
    Backend,
    SuperuserBackend,
    Sighup,
    Postmaster,
    Internal,
}

/// How Quorate treats a value that a client sets. `docs/reference/settings.md` lists the parameters
/// with each effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Applied,
    /// The parameter can be set, but only to values that match what Quorate does anyway.
    Restricted,
    /// The parameter can be set and shown, but it controls a feature that Quorate does not have.
    Ignored,
    /// The parameter cannot be changed: SET fails.
    ReadOnly,
}

/// The definition of a setting.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    pub name: &'static str,
    pub kind: Kind,
    pub context: Context,
    pub effect: Effect,
    pub unit: &'static str,
    pub default: &'static str,
    pub category: &'static str,
}

/// The settings that the connection task needs for every message.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionSettings {
    pub charset: Charset,
    pub keepalive: Keepalive,
    pub logging: LogSettings,
    pub exit_on_error: bool,
}

/// The settings for the session's user and role. `RESET ALL` and `pg_settings` omit them.
pub const IDENTITY: [&str; 4] = ["session_authorization", SESSION_USER_OID, "role", "is_superuser"];

/// The name of an internal setting that holds the OID of the `session_authorization` role. The OID
/// is kept because the role's name may later be reused by another role. Clients cannot change this
/// setting, because its name is neither that of a built-in setting nor a valid custom name.
pub const SESSION_USER_OID: &str = "session_user_oid";

/// The name of an internal setting that is present once the session has been told that optimistic
/// mode keeps one snapshot under READ COMMITTED. As a setting, it moves with the session.
pub const ISOLATION_NOTICE: &str = "isolation_notice";

/// Whether `RESET ALL` and `DISCARD ALL` leave the setting alone.
pub fn is_never_reset(name: &str) -> bool {
    IDENTITY.contains(&name) || name == ISOLATION_NOTICE
}

/// `SET seed` acts like `setseed`. The value is not kept, and `pg_settings` omits it.
pub const SEED: Setting = Setting {
    name: "seed",
    kind: Kind::Real { minimum: -1.0, maximum: 1.0 },
    context: Context::User,
    effect: Effect::Applied,
    unit: "",
    default: "unavailable",
    category: "Ungrouped",
};

/// Looks up a setting, ignoring case.
pub fn find(name: &str) -> Option<&'static Setting> {
    let alias = match name {
        "time zone" => "TimeZone",
        "session authorization" => "session_authorization",
        _ => name,
    };
    let index = by_name();
    index.get(alias).or_else(|| index.get(alias.to_ascii_lowercase().as_str())).copied()
}

/// All settings, by canonical name and by lower-case name.
fn by_name() -> &'static HashMap<String, &'static Setting> {
    static INDEX: StaticTable<HashMap<String, &'static Setting>> = StaticTable::new(|| {
        let exact = SETTINGS.iter().map(|setting| (setting.name.to_owned(), setting));
        let lower = SETTINGS.iter().map(|setting| (setting.name.to_ascii_lowercase(), setting));
        exact.chain(lower).chain([(SEED.name.to_owned(), &SEED)]).collect()
    });
    &INDEX
}

const OWN_PREFIX: &str = "quorate.";
/// A suggestion for a misspelt name is based on this many of its characters.
const NAME_CHARACTERS_MAX: usize = 64;

fn unknown(name: &str) -> SqlError {
    SqlError::new(
        sqlstate::UNDEFINED_OBJECT,
        format!("unrecognized configuration parameter \"{name}\""),
    )
}

/// Whether `name` has the prefix of Quorate's own settings, but is none of them.
pub fn is_misspelt(name: &str) -> bool {
    name.get(..OWN_PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(OWN_PREFIX))
        && find(name).is_none()
}

/// The canonical name of a setting that is not built in.
fn custom_name(name: &str) -> SqlResult<String> {
    if is_misspelt(name) {
        let typed = String::from_iter(name.chars().take(NAME_CHARACTERS_MAX)).to_ascii_lowercase();
        let own = SETTINGS.iter().map(|one| one.name).filter(|one| one.starts_with(OWN_PREFIX));
        let nearest = own.min_by_key(|one| strsim::damerau_levenshtein(&typed, one));
        let message = format!("invalid configuration parameter name \"{name}\"");
        return Err(SqlError::new(sqlstate::INVALID_NAME, message)
            .detail("\"quorate\" is a reserved prefix.")
            .hint(format!("Perhaps you meant \"{}\".", nearest.unwrap_or_default())));
    }
    if is_custom(name) { Ok(name.to_ascii_lowercase()) } else { Err(unknown(name)) }
}

/// Whether `name` is valid for a custom setting: identifiers separated by dots, as in PostgreSQL.
pub fn is_custom(name: &str) -> bool {
    let mut parts = name.split('.').enumerate();
    let valid = |(place, part): (usize, &str)| {
        if (place + 1).is_multiple_of(1024) {
            limits::check();
        }
        !part.is_empty()
            && !part.starts_with(|c: char| c.is_ascii_digit())
            && part.chars().all(|c| c.is_alphanumeric() || c == '_' || c == '$')
    };
    name.contains('.') && parts.all(valid)
}

/// The settings whose changes are reported to the client in ParameterStatus messages.
pub const REPORTED: &[&str] = &[
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "in_hot_standby",
    "integer_datetimes",
    "IntervalStyle",
    "is_superuser",
    "scram_iterations",
    "server_encoding",
    "server_version",
    "session_authorization",
    "standard_conforming_strings",
    "TimeZone",
];

/// The idle timeouts outside and inside a transaction, in milliseconds. Zero disables a timeout.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdleLimits {
    pub outside: u64,
    pub in_transaction: u64,
}

/// The default modes of a new transaction.
#[derive(Clone, Copy, Debug, Default)]
pub struct Modes {
    pub serializable: bool,
    pub read_only: bool,
    is_locking: bool,
}

/// The concurrency control of a transaction, as determined by `quorate.concurrency` and the
/// isolation level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concurrency {
    Optimistic,
    /// Locking mode, with one snapshot for the whole transaction.
    Locking,
    /// Locking mode, with a new snapshot for each statement.
    ReadCommitted,
}

/// A session's current settings. Those that every statement reads are cached in parsed form.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The values set in the session, by canonical name.
    values: BTreeMap<String, String>,
    reset: BTreeMap<String, String>,
    formats: Arc<Formats>,
    planning: String,
    statement_timeout_millis: u64,
    transaction_timeout_millis: u64,
    max_staleness_millis: u64,
    idle: IdleLimits,
    modes: Modes,
    connection: ConnectionSettings,
    is_replica: bool,
    skips_damaged_rows: bool,
    runs_as_owner: bool,
    /// Whether this node's cluster is a standby. If so, `in_hot_standby` reads as `on`.
    is_standby: bool,
    work_mem_bytes: usize,
    role_limits: RoleLimits,
    audit: AuditSettings,
    /// The memory of `values`.
    bytes: usize,
    /// Incremented by every change.
    epoch: u64,
}

impl Settings {
    pub fn new(values: BTreeMap<String, String>, reset: BTreeMap<String, String>) -> Settings {
        let bytes = values.iter().map(|(name, value)| value_bytes(name, Some(value))).sum();
        let mut settings = Settings { values, reset, bytes, ..Settings::default() };
        settings.refresh();
        settings
    }

    /// The values set in the session, which [`session::SessionState`] stores.
    pub fn values(&self) -> &BTreeMap<String, String> {
        &self.values
    }

    /// The memory of the values set in the session.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn role_limits(&self) -> RoleLimits {
        self.role_limits
    }

    pub fn audit(&self) -> &AuditSettings {
        &self.audit
    }

    /// Whether any custom setting has a value.
    pub fn has_custom(&self) -> bool {
        let is_custom = |name: &String| find(name).is_none() && !is_never_reset(name);
        self.values.keys().chain(self.reset.keys()).any(is_custom)
    }

    pub fn formats(&self) -> &Arc<Formats> {
        &self.formats
    }

    /// The values of the settings on which every plan depends, as one string.
    pub fn planning(&self) -> &str {
        &self.planning
    }

    pub fn statement_timeout_millis(&self) -> u64 {
        self.statement_timeout_millis
    }

    /// The session's transaction timeout. Zero means that only the node's limit on transaction age
    /// applies.
    pub fn transaction_timeout_millis(&self) -> u64 {
        self.transaction_timeout_millis
    }

    /// The maximum age of a read-only transaction's snapshot. Zero requires a fresh snapshot.
    pub fn max_staleness_millis(&self) -> u64 {
        self.max_staleness_millis
    }

    pub fn idle_limits(&self) -> IdleLimits {
        self.idle
    }

    pub fn modes(&self) -> Modes {
        self.modes
    }

    pub fn connection(&self) -> ConnectionSettings {
        self.connection
    }

    pub fn is_replica(&self) -> bool {
        self.is_replica
    }

    pub fn skips_damaged_rows(&self) -> bool {
        self.skips_damaged_rows
    }

    pub fn runs_as_owner(&self) -> bool {
        self.runs_as_owner
    }

    /// `work_mem` if it was set, else zero.
    pub fn work_mem_bytes(&self) -> usize {
        self.work_mem_bytes
    }

    pub fn set_standby(&mut self, is_standby: bool) {
        if std::mem::replace(&mut self.is_standby, is_standby) != is_standby {
            self.refresh();
        }
    }

    /// Whether the session may only read, because it connected through the node's read-only address
    /// (`--reader-addr`) or because the cluster is a standby.
    pub fn reads_only(&self) -> bool {
        self.is_on("in_hot_standby")
    }

    /// A counter that changes whenever a setting changes.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    pub fn concurrency(&self) -> Concurrency {
        match self.modes.is_locking.then(|| self.get("transaction_isolation")) {
            None => Concurrency::Optimistic,
            Some(Some("read committed" | "read uncommitted")) => Concurrency::ReadCommitted,
            Some(_) => Concurrency::Locking,
        }
    }

    fn is_locking(&self) -> bool {
        self.get("quorate.concurrency") == Some("locking")
    }

    /// The current value as text, or `None` if there is no such setting.
    pub fn get(&self, name: &str) -> Option<&str> {
        match find(name) {
            Some(setting) => {
                let set = self.values.get(setting.name).or_else(|| self.reset.get(setting.name));
                Some(match (set, setting.name) {
                    (Some(value), _) => value,
                    (None, "in_hot_standby") if self.is_standby => "on",
                    // Unless set, the transaction modes follow the session's defaults.
                    (None, "transaction_read_only") if self.modes.read_only => "on",
                    (None, "default_transaction_isolation") if self.is_locking() => {
                        "read committed"
                    }
                    (None, "transaction_isolation") => self.get("default_transaction_isolation")?,
                    (None, "transaction_deferrable") => {
                        self.get("default_transaction_deferrable")?
                    }
                    (None, _) => setting.default,
                })
            }
            None => {
                let lower = name.to_ascii_lowercase();
                self.values.get(&lower).or_else(|| self.reset.get(&lower)).map(String::as_str)
            }
        }
    }

    /// The value that RESET would restore.
    pub fn reset_value(&self, name: &str) -> &str {
        match self.reset.get(name) {
            Some(value) => value,
            None => find(name).map_or("", |setting| setting.default),
        }
    }

    /// The value as SHOW prints it: with its unit.
    pub fn show(&self, name: &str) -> SqlResult<String> {
        let value = self.get(name).ok_or_else(|| unknown(name))?;
        let Some(setting) = find(name) else { return Ok(value.to_owned()) };
        Ok(match setting.kind {
            Kind::Integer { .. } | Kind::Real { .. } => with_unit(value, setting.unit),
            _ => value.to_owned(),
        })
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.get(name) == Some("on")
    }

    /// Whether `client_min_messages` allows sending a notice of this severity.
    pub fn shows(&self, severity: Severity) -> bool {
        let least = self.get("client_min_messages").unwrap_or_default();
        match severity {
            Severity::Debug => least.starts_with("debug"),
            Severity::Log => least.starts_with("debug") || least == "log",
            Severity::Notice => !matches!(least, "warning" | "error"),
            Severity::Warning => least != "error",
            Severity::Info | Severity::Error | Severity::Fatal | Severity::Panic => true,
        }
    }

    /// The value of an integer setting, in its base unit.
    pub fn integer(&self, name: &str) -> i64 {
        self.get(name).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// Fills the omitted parts of a `DateStyle` value from the current one: `SET datestyle = sql`
    /// keeps the order of day and month. Other values are returned unchanged.
    pub fn completed(&self, name: &str, value: &str) -> String {
        let (true, Ok(style)) = (name.eq_ignore_ascii_case("DateStyle"), DateStyle::parse(value))
        else {
            return value.to_owned();
        };
        let current = self.get("DateStyle").unwrap_or("ISO, MDY");
        let (format, order) = current.split_once(", ").unwrap_or((current, "MDY"));
        let mut words: Vec<&str> = Vec::new();
        words.extend(style.format.is_none().then_some(if style.has_default {
            "ISO"
        } else {
            format
        }));
        words.extend(Some(value.trim()).filter(|value| !value.is_empty()));
        words.extend(style.order.is_none().then_some(if style.has_default {
            "MDY"
        } else {
            order
        }));
        words.join(", ")
    }

    /// Validates a value, and returns the setting's canonical name and the value's canonical text.
    pub fn check(name: &str, value: &str, superuser: bool) -> SqlResult<(String, String)> {
        // Handle `is_superuser` separately: SHOW knows it, but it is not in `SETTINGS`.
        if name.eq_ignore_ascii_case("is_superuser") {
            return Err(cannot_change("parameter \"is_superuser\" cannot be changed".to_owned()));
        }
        // Accept `default_with_oids = false`, because dumps of PostgreSQL 11 and earlier set it.
        if name.eq_ignore_ascii_case("default_with_oids") {
            return match parse_bool(value) {
                Some(false) => Ok((name.to_ascii_lowercase(), "off".to_owned())),
                _ => Err(unsupported("WITH OIDS")),
            };
        }
        let Some(setting) = find(name) else {
            return Ok((custom_name(name)?, value.to_owned()));
        };
        match setting.context {
            Context::User => {}
            Context::Superuser if superuser => {}
            Context::Superuser | Context::SuperuserBackend if !superuser => {
                return Err(SqlError::new(
                    sqlstate::INSUFFICIENT_PRIVILEGE,
                    format!("permission denied to set parameter \"{}\"", setting.name),
                ));
            }
            Context::Internal => {
                return Err(cannot_change(format!(
                    "parameter \"{}\" cannot be changed",
                    setting.name
                )));
            }
            Context::Postmaster => {
                return Err(cannot_change(format!(
                    "parameter \"{}\" cannot be changed without restarting the server",
                    setting.name
                )));
            }
            Context::Sighup => {
                return Err(cannot_change(format!(
                    "parameter \"{}\" cannot be changed now",
                    setting.name
                )));
            }
            Context::Backend | Context::SuperuserBackend | Context::Superuser => {
                return Err(cannot_change(format!(
                    "parameter \"{}\" cannot be set after connection start",
                    setting.name
                )));
            }
        }
        Ok((setting.name.to_owned(), canonical(setting, value)?))
    }

    /// Like [`Settings::check`], for a session's initial value. `role` is not validated here,
    /// because that needs a catalog.
    pub fn check_initial(name: &str, value: &str, superuser: bool) -> SqlResult<(String, String)> {
        match name.eq_ignore_ascii_case("role") {
            true => Ok(("role".to_owned(), value.to_owned())),
            false => Settings::check(name, value, superuser),
        }
    }

    /// Sets a validated value, or resets the setting if `value` is `None`. Returns the value
    /// previously set in the session.
    pub fn put(&mut self, name: &str, value: Option<String>) -> Option<String> {
        // A role keeps its limits even while it acts as a superuser, through SET ROLE or in a
        // function.
        if role_limits::NAMES.contains(&name) && self.reset_value("is_superuser") != "on" {
            return self.values.get(name).cloned();
        }
        // As in PostgreSQL, a custom setting that was once set or reset stays defined, with an empty value.
        let stays_defined =
            || name.contains('.') && !self.reset.contains_key(name) && find(name).is_none();
        let value = value.or_else(|| stays_defined().then(String::new));
        self.bytes += value_bytes(name, value.as_ref());
        let before = match value {
            Some(value) => self.values.insert(name.to_owned(), value),
            None => self.values.remove(name),
        };
        self.bytes -= value_bytes(name, before.as_ref());
        // Skip `refresh` for transaction modes, the role and custom settings: no cached value
        // depends on them, and every transaction may change them.
        if MODES.contains(&name) || IDENTITY.contains(&name) || find(name).is_none() {
            self.epoch += 1;
            return before;
        }
        self.refresh();
        before
    }

    /// The canonical name of a known or custom setting, for RESET.
    pub fn canonical_name(name: &str) -> SqlResult<String> {
        match find(name) {
            Some(setting) => Ok(setting.name.to_owned()),
            None => custom_name(name),
        }
    }

    fn refresh(&mut self) {
        let text = |name: &str| self.get(name).unwrap_or_default().to_owned();
        let style = text("DateStyle");
        let (format, order) = DateStyle::parse(&style).unwrap_or_default().with_defaults();
        self.formats = Arc::new(Formats {
            date_format: format,
            date_order: order,
            interval_format: match text("IntervalStyle").as_str() {
                "postgres_verbose" => IntervalFormat::PostgresVerbose,
                "sql_standard" => IntervalFormat::SqlStandard,
                "iso_8601" => IntervalFormat::Iso8601,
                _ => IntervalFormat::Postgres,
            },
            bytea_format: match text("bytea_output").as_str() {
                "escape" => ByteaFormat::Escape,
                _ => ByteaFormat::Hex,
            },
            extra_float_digits: text("extra_float_digits").parse().unwrap_or(1),
            time_zone: text("TimeZone"),
            array_nulls: self.is_on("array_nulls"),
            xml_documents_only: self.get("xmloption") == Some("document"),
            quote_all_identifiers: self.is_on("quote_all_identifiers"),
            unsupported_locales: types::formats::LocaleSetting::ALL
                .into_iter()
                .filter(|setting| !setting.supports(&text(setting.name())))
                .collect(),
            sent_tids: Arc::clone(&self.formats.sent_tids),
        });
        self.planning = planning::key(self.reset.iter().chain(&self.values));
        self.epoch += 1;
        let limit = |name: &str| u64::try_from(self.integer(name)).unwrap_or(0);
        let (statement, transaction) = (limit("statement_timeout"), limit("transaction_timeout"));
        let staleness = limit("quorate.max_staleness");
        self.idle = IdleLimits {
            outside: limit("idle_session_timeout"),
            in_transaction: limit("idle_in_transaction_session_timeout"),
        };
        self.modes = Modes {
            serializable: self.get("default_transaction_isolation") == Some("serializable"),
            read_only: self.is_on("default_transaction_read_only") || self.reads_only(),
            is_locking: self.is_locking(),
        };
        let limits = RoleLimits::read(self);
        self.role_limits = limits;
        self.statement_timeout_millis = capped(statement, limits.statement_timeout_millis);
        self.transaction_timeout_millis = capped(transaction, limits.transaction_timeout_millis);
        self.max_staleness_millis = staleness;
        self.is_replica = self.get("session_replication_role") == Some("replica");
        self.skips_damaged_rows = self.get("quorate.skip_damaged_rows") == Some("on");
        self.runs_as_owner = self.get("quorate.run_as_owner") == Some("on");
        let work_mem = self.values.get("work_mem").or_else(|| self.reset.get("work_mem"));
        self.work_mem_bytes =
            work_mem.and_then(|value| value.parse::<usize>().ok()).unwrap_or(0) << 10;
        self.audit = AuditSettings::read(self);
        self.connection = self.read_connection_settings();
    }

    fn read_connection_settings(&self) -> ConnectionSettings {
        let number = |name| u32::try_from(self.integer(name)).unwrap_or(0);
        ConnectionSettings {
            charset: self.get("client_encoding").and_then(Charset::by_name).unwrap_or_default(),
            keepalive: Keepalive {
                idle_seconds: number("tcp_keepalives_idle"),
                interval_seconds: number("tcp_keepalives_interval"),
                probes: number("tcp_keepalives_count"),
                user_timeout_millis: number("tcp_user_timeout"),
            },
            logging: LogSettings::read(self),
            exit_on_error: self.is_on("exit_on_error"),
        }
    }
}

/// The memory that a session needs to keep a value of the setting `name`.
pub fn value_bytes(name: &str, value: Option<&String>) -> usize {
    const ENTRY_BYTES: usize = 96;
    value.map_or(0, |value| ENTRY_BYTES + name.len() + value.len())
}

fn cannot_change(message: String) -> SqlError {
    SqlError::new(sqlstate::CANT_CHANGE_RUNTIME_PARAM, message)
}

/// The rows of `pg_settings`.
pub fn rows(current: &Settings) -> Vec<SettingRow> {
    let context = |context| match context {
        Context::User => "user",
        Context::Superuser => "superuser",
        Context::Backend => "backend",
        Context::SuperuserBackend => "superuser-backend",
        Context::Sighup => "sighup",
        Context::Postmaster => "postmaster",
        Context::Internal => "internal",
    };
    SETTINGS
        .iter()
        .map(|setting| {
            let value = current.get(setting.name).unwrap_or(setting.default).to_owned();
            let (kind, minimum, maximum, values) = match setting.kind {
                Kind::Bool => ("bool", None, None, None),
                Kind::Integer { minimum, maximum } => {
                    ("integer", Some(minimum.to_string()), Some(maximum.to_string()), None)
                }
                Kind::Real { minimum, maximum } => {
                    ("real", Some(minimum.to_string()), Some(maximum.to_string()), None)
                }
                Kind::Enum(values) => (
                    "enum",
                    None,
                    None,
                    Some(values.iter().map(|value| (*value).to_owned()).collect()),
                ),
                Kind::Text => ("string", None, None, None),
            };
            let is_default = value == setting.default;
            SettingRow {
                name: setting.name.to_owned(),
                value,
                unit: setting.unit.to_owned(),
                category: setting.category.to_owned(),
                context: context(setting.context).to_owned(),
                kind: kind.to_owned(),
                source: match setting.effect {
                    _ if is_default => "default",
                    Effect::ReadOnly => "command line",
                    _ => "session",
                }
                .to_owned(),
                minimum,
                maximum,
                values,
                boot_value: match setting.name {
                    "lc_messages" => Some(String::new()),
                    "timezone_abbreviations" => None,
                    _ => Some(setting.default.to_owned()),
                },
                reset_value: current.reset_value(setting.name).to_owned(),
            }
        })
        .collect()
}

/// The settings that show the modes of the open transaction.
pub const MODES: [&str; 3] =
    ["transaction_isolation", "transaction_read_only", "transaction_deferrable"];

/// Maps a `default_transaction_*` setting to the corresponding `transaction_*` setting. Returns
/// `None` for any other name.
pub fn mode_defaulted_by(setting: &str) -> Option<&str> {
    setting.strip_prefix("default_").filter(|mode| MODES.contains(mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(name: &str, value: &str) -> SqlResult<String> {
        Settings::check(name, value, false).map(|(_, value)| value)
    }

    #[test]
    fn unknown_name_with_the_own_prefix_is_refused_with_the_nearest_one() {
        for (typed, meant) in [
            ("quorate.concurency", "quorate.concurrency"),
            ("QUORATE.Staleness", "quorate.max_staleness"),
        ] {
            let error = set(typed, "1").expect_err("reserved");
            assert_eq!(error.sqlstate(), sqlstate::INVALID_NAME);
            assert_eq!(error.fields().hint, Some(format!("Perhaps you meant \"{meant}\".")));
        }
        assert!(set("Quorate.Concurrency", "locking").is_ok());
        assert!(set("quorate_client.transaction", "open").is_ok());
    }

    #[test]
    fn setting_values_are_canonicalized_and_shown_with_units() {
        assert_eq!(set("work_mem", "64MB").expect("valid"), "65536");
        assert_eq!(set("statement_timeout", "1min").expect("valid"), "60000");
        assert_eq!(set("enable_hashjoin", "F").expect("valid"), "off");
        assert_eq!(set("datestyle", "german").expect("valid"), "German, DMY");
        let mut sql = Settings::default();
        sql.put("DateStyle", Some("SQL, YMD".to_owned()));
        for (given, completed) in [
            ("german", "German, DMY"),
            ("iso", "ISO, YMD"),
            ("european", "SQL, DMY"),
            ("default", "ISO, MDY"),
            ("", "SQL, YMD"),
        ] {
            let completed_value = sql.completed("datestyle", given);
            assert_eq!(set("datestyle", &completed_value).expect("valid"), completed, "{given}");
        }
        assert_eq!(set("client_encoding", "utf-8").expect("valid"), "UTF8");
        let mut settings = Settings::default();
        settings.put("work_mem", Some("65536".to_owned()));
        assert_eq!(settings.show("WORK_MEM").expect("known"), "64MB");
        assert_eq!(settings.show("statement_timeout").expect("known"), "0");
    }

    #[test]
    fn invalid_settings_fail_with_postgresql_sqlstates() {
        let code = |name, value| set(name, value).expect_err("refused").sqlstate().to_owned();
        assert_eq!(code("nonsense", "1"), sqlstate::UNDEFINED_OBJECT);
        assert_eq!(code("work_mem", "1 parsec"), sqlstate::INVALID_PARAMETER_VALUE);
        assert_eq!(code("work_mem", "1"), sqlstate::INVALID_PARAMETER_VALUE);
        assert_eq!(code("server_version", "1"), sqlstate::CANT_CHANGE_RUNTIME_PARAM);
        assert_eq!(code("port", "1"), sqlstate::CANT_CHANGE_RUNTIME_PARAM);
        assert_eq!(code("log_statement", "all"), sqlstate::INSUFFICIENT_PRIVILEGE);
        assert!(set("my.own", "x").is_ok());
    }
}
