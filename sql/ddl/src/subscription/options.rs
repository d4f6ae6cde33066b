//! The options of CREATE SUBSCRIPTION and ALTER SUBSCRIPTION.

use catalog::subscriptions::Subscription;
use pgoutput::Lsn;
use syntax::ast::{AlterSubscription, OptionItem, SubscriptionAction};
use types::{SqlError, SqlResult, sqlstate};

use super::PublisherWork;
use crate::errors::{error, unsupported};
use crate::option_values::{parse_boolean, parse_text};

/// The options that both CREATE and ALTER … SET accept.
const SETTABLE: &[&str] = &[
    "slot_name",
    "synchronous_commit",
    "binary",
    "streaming",
    "disable_on_error",
    "password_required",
    "run_as_owner",
    "origin",
];
const CREATE_ONLY: &[&str] = &["connect", "enabled", "create_slot", "copy_data", "two_phase"];
const MAXIMUM_SLOT_NAME_BYTES: usize = 63;

/// The options that a statement gives; `None` where it gives none.
#[derive(Default)]
pub(super) struct Options {
    pub work: PublisherWork,
    connect: Option<bool>,
    enabled: Option<bool>,
    create_slot: Option<bool>,
    copy_data: Option<bool>,
    refresh: Option<bool>,
    slot_name: Option<Option<String>>,
    synchronous_commit: Option<String>,
    binary: Option<bool>,
    streaming: Option<char>,
    disable_on_error: Option<bool>,
    password_required: Option<bool>,
    run_as_owner: Option<bool>,
    skips_replicated: Option<bool>,
    skip_lsn: Option<u64>,
}

impl Options {
    pub fn of_create(items: &[OptionItem]) -> SqlResult<Options> {
        let mut options = Options::read(items, &[SETTABLE, CREATE_ONLY].concat())?;
        let connects = options.connect.unwrap_or(true);
        let needing_slot = [("enabled", options.enabled), ("create_slot", options.create_slot)];
        for (name, value) in needing_slot.into_iter().chain([("copy_data", options.copy_data)]) {
            if !connects && value == Some(true) {
                return Err(exclusive("connect = false", name));
            }
        }
        for (name, value) in needing_slot.into_iter().filter(|_| options.slot_name == Some(None)) {
            if value == Some(true) {
                return Err(exclusive("slot_name = NONE", name));
            }
            if value.is_none() && connects {
                let message =
                    format!("subscription with slot_name = NONE must also set {name} = false");
                return Err(error(sqlstate::SYNTAX_ERROR, message));
            }
        }
        options.enabled.get_or_insert(connects);
        options.work = PublisherWork {
            reads_tables: connects,
            creates_slot: options.create_slot.unwrap_or(connects),
            copies: options.copy_data.unwrap_or(connects),
        };
        Ok(options)
    }

    pub fn of_alter(alter: &AlterSubscription) -> SqlResult<Options> {
        use SubscriptionAction::*;
        let (allowed, may_refresh): (&[&str], bool) = match alter.action {
            Enable | Disable | Connection(_) => (&[], false),
            Set => (SETTABLE, false),
            Skip => (&["lsn"], false),
            Refresh => (&["copy_data"], true),
            SetPublications(_) | AddPublications(_) | DropPublications(_) => {
                (&["refresh", "copy_data"], true)
            }
        };
        let mut options = Options::read(&alter.options, allowed)?;
        options.work.reads_tables = options.refresh.unwrap_or(may_refresh);
        options.work.copies = options.copy_data.unwrap_or(true);
        Ok(options)
    }

    fn read(items: &[OptionItem], allowed: &[&str]) -> SqlResult<Options> {
        let mut options = Options::default();
        for (position, item) in items.iter().enumerate() {
            if items[..position].iter().any(|earlier| earlier.name == item.name) {
                let message = "conflicting or redundant options";
                return Err(error(sqlstate::SYNTAX_ERROR, message).at(item.location));
            }
            let flag = || parse_boolean(item).map(Some);
            match Some(item.name.as_str()).filter(|name| allowed.contains(name)) {
                Some("connect") => options.connect = flag()?,
                Some("enabled") => options.enabled = flag()?,
                Some("create_slot") => options.create_slot = flag()?,
                Some("copy_data") => options.copy_data = flag()?,
                Some("refresh") => options.refresh = flag()?,
                Some("binary") => options.binary = flag()?,
                Some("disable_on_error") => options.disable_on_error = flag()?,
                Some("password_required") => options.password_required = flag()?,
                Some("run_as_owner") => options.run_as_owner = flag()?,
                Some("two_phase") if parse_boolean(item)? => {
                    return Err(unsupported("two_phase = true is not supported")
                        .hint("Without it, a prepared transaction is applied when it commits."));
                }
                Some("two_phase") => {}
                Some("slot_name") => options.slot_name = Some(slot_name(item)?),
                Some("synchronous_commit") => options.synchronous_commit = Some(durability(item)?),
                Some("streaming") => options.streaming = Some(streaming(item)?),
                Some("origin") => options.skips_replicated = Some(origin_is_none(item)?),
                Some("lsn") => options.skip_lsn = Some(skip_lsn(item)?),
                _ => {
                    let message = format!("unrecognized subscription parameter: \"{}\"", item.name);
                    return Err(error(sqlstate::SYNTAX_ERROR, message));
                }
            }
        }
        Ok(options)
    }

    pub fn apply(&self, to: &mut Subscription) {
        fn set<T: Clone>(field: &mut T, given: &Option<T>) {
            if let Some(value) = given {
                field.clone_from(value);
            }
        }
        set(&mut to.enabled, &self.enabled);
        set(&mut to.slot_name, &self.slot_name);
        set(&mut to.synchronous_commit, &self.synchronous_commit);
        set(&mut to.binary, &self.binary);
        set(&mut to.streaming, &self.streaming);
        set(&mut to.disable_on_error, &self.disable_on_error);
        set(&mut to.password_required, &self.password_required);
        set(&mut to.run_as_owner, &self.run_as_owner);
        set(&mut to.skips_replicated, &self.skips_replicated);
        set(&mut to.skip_lsn, &self.skip_lsn);
    }
}

fn exclusive(first: &str, second: &str) -> SqlError {
    let message = format!("{first} and {second} = true are mutually exclusive options");
    error(sqlstate::SYNTAX_ERROR, message)
}

fn invalid(message: String) -> SqlError {
    error(sqlstate::INVALID_PARAMETER_VALUE, message)
}

fn slot_name(item: &OptionItem) -> SqlResult<Option<String>> {
    let name = parse_text(item)?;
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
    let (state, problem) = match name.len() {
        0 => (sqlstate::INVALID_NAME, "is too short"),
        length if length > MAXIMUM_SLOT_NAME_BYTES => (sqlstate::NAME_TOO_LONG, "is too long"),
        _ if !name.bytes().all(is_allowed) => {
            (sqlstate::INVALID_NAME, "contains invalid character")
        }
        _ => return Ok(Some(name).filter(|name| name != "none")),
    };
    Err(error(state, format!("replication slot name \"{name}\" {problem}")))
}

fn durability(item: &OptionItem) -> SqlResult<String> {
    let value = parse_text(item)?;
    let levels = ["local", "remote_write", "remote_apply", "yes", "no"];
    if levels.contains(&value.to_lowercase().as_str()) || parse_boolean(item).is_ok() {
        return Ok(value);
    }
    Err(invalid(format!("invalid value for parameter \"synchronous_commit\": \"{value}\"")))
}

fn streaming(item: &OptionItem) -> SqlResult<char> {
    match parse_boolean(item) {
        Ok(is_on) => Ok(if is_on { 't' } else { 'f' }),
        Err(_) if parse_text(item)?.eq_ignore_ascii_case("parallel") => Ok('p'),
        Err(_) => {
            Err(error(sqlstate::SYNTAX_ERROR, "streaming requires a Boolean value or \"parallel\""))
        }
    }
}

fn origin_is_none(item: &OptionItem) -> SqlResult<bool> {
    let value = parse_text(item)?;
    match value.to_lowercase().as_str() {
        "none" => Ok(true),
        "any" => Ok(false),
        _ => Err(invalid(format!("unrecognized origin value: \"{value}\""))),
    }
}

fn skip_lsn(item: &OptionItem) -> SqlResult<u64> {
    let value = parse_text(item)?;
    match value.parse() {
        Ok(Lsn::INVALID) => Err(invalid(format!("invalid WAL location (LSN): {value}"))),
        Ok(Lsn(lsn)) => Ok(lsn),
        Err(_) if value == "none" => Ok(0),
        Err(_) => {
            let message = format!("invalid input syntax for type pg_lsn: \"{value}\"");
            Err(error(sqlstate::INVALID_TEXT_REPRESENTATION, message))
        }
    }
}
