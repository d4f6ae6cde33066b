//! Parses the commands of a replication connection. As in PostgreSQL, their keywords are upper
//! case, and any other text is SQL.

use pgoutput::Lsn;
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::logical::feed::plugin::{Options, boolean, check_distinct};

/// A command is parsed on the connection's thread and outside any statement's limits, so its size
/// is limited.
const MAXIMUM_COMMAND_BYTES: usize = 1 << 20;
const MAXIMUM_OPTIONS: usize = 1_000;

/// What `CREATE_REPLICATION_SLOT` does with the slot's first snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotAction {
    Export,
    Use,
    Nothing,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Command {
    IdentifySystem,
    CreateSlot { name: String, is_temporary: bool, plugin: String, snapshot: SnapshotAction },
    DropSlot { name: String, waits: bool },
    Start { name: String, from: Lsn, options: Options },
}

fn syntax_error() -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, "syntax error")
}

fn physical() -> SqlError {
    errors::unsupported("physical replication")
}

fn add_option(options: &mut Options, name: String, value: Option<String>) -> SqlResult<()> {
    if options.len() == MAXIMUM_OPTIONS {
        let message = format!("replication command has more than {MAXIMUM_OPTIONS} options");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    options.push((name, value));
    Ok(())
}

/// The text that is not parsed yet.
struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    /// The next unquoted word, number or LSN, which may be empty.
    fn word(&mut self) -> &'a str {
        let text = self.0.trim_start();
        let is_part = |one: char| one.is_alphanumeric() || matches!(one, '_' | '$' | '/');
        let (word, rest) = text.split_at(text.find(|one| !is_part(one)).unwrap_or(text.len()));
        self.0 = rest;
        word
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        let mut ahead = Parser(self.0);
        (ahead.word() == keyword).then(|| *self = ahead).is_some()
    }

    fn symbol(&mut self, symbol: char) -> bool {
        self.0.trim_start().strip_prefix(symbol).map(|rest| self.0 = rest).is_some()
    }

    /// Text between two `quote` characters, in which a doubled one stands for itself.
    fn quoted(&mut self, quote: char) -> SqlResult<Option<String>> {
        if !self.symbol(quote) {
            return Ok(None);
        }
        let mut text = String::new();
        loop {
            let (part, rest) = self.0.split_once(quote).ok_or_else(syntax_error)?;
            text.push_str(part);
            self.0 = rest.trim_prefix(quote);
            if self.0.len() == rest.len() {
                return Ok(Some(text));
            }
            text.push(quote);
        }
    }

    fn identifier(&mut self) -> SqlResult<String> {
        let name = self.quoted('"')?.unwrap_or_else(|| self.word().to_ascii_lowercase());
        Some(name).filter(|name| !name.is_empty()).ok_or_else(syntax_error)
    }

    /// `(name [value], …)`, if it follows.
    fn options(&mut self) -> SqlResult<Options> {
        let mut options = Options::new();
        if !self.symbol('(') {
            return Ok(options);
        }
        loop {
            let name = self.identifier()?;
            let value = match self.0.trim_start().starts_with([',', ')']) {
                true => None,
                false => Some(self.quoted('\'')?.map_or_else(|| self.identifier(), Ok)?),
            };
            add_option(&mut options, name, value)?;
            if !self.symbol(',') {
                return self.symbol(')').then_some(options).ok_or_else(syntax_error);
            }
        }
    }

    fn create_slot(&mut self) -> SqlResult<Command> {
        let (name, is_temporary) = (self.identifier()?, self.keyword("TEMPORARY"));
        match self.word() {
            "LOGICAL" => {}
            "PHYSICAL" => return Err(physical()),
            _ => return Err(syntax_error()),
        }
        let (plugin, mut options) = (self.identifier()?, self.options()?);
        loop {
            let (name, value) = match self.word() {
                "" => break,
                "EXPORT_SNAPSHOT" => ("snapshot", "export"),
                "NOEXPORT_SNAPSHOT" => ("snapshot", "nothing"),
                "USE_SNAPSHOT" => ("snapshot", "use"),
                "TWO_PHASE" => ("two_phase", "on"),
                _ => return Err(syntax_error()),
            };
            add_option(&mut options, name.to_owned(), Some(value.to_owned()))?;
        }
        Ok(Command::CreateSlot { name, is_temporary, plugin, snapshot: snapshot_action(&options)? })
    }

    fn start(&mut self) -> SqlResult<Command> {
        let name = self.keyword("SLOT").then(|| self.identifier()).transpose()?;
        let name = name.filter(|_| self.keyword("LOGICAL")).ok_or_else(physical)?;
        let from = self.word().parse().map_err(|_| syntax_error())?;
        Ok(Command::Start { name, from, options: self.options()? })
    }

    fn drop_slot(&mut self) -> SqlResult<Command> {
        Ok(Command::DropSlot { name: self.identifier()?, waits: self.keyword("WAIT") })
    }
}

fn snapshot_action(options: &Options) -> SqlResult<SnapshotAction> {
    check_distinct(options)?;
    let mut action = SnapshotAction::Export;
    for (name, value) in options {
        match (name.as_str(), value.as_deref()) {
            ("snapshot", Some("export")) => action = SnapshotAction::Export,
            ("snapshot", Some("use")) => action = SnapshotAction::Use,
            ("snapshot", Some("nothing")) => action = SnapshotAction::Nothing,
            ("two_phase" | "failover", value) if !boolean(name, value)? => {}
            ("two_phase" | "failover", _) => {
                return Err(errors::unsupported(&format!("the slot option \"{name}\"")));
            }
            _ => {
                let message =
                    format!("unrecognized CREATE_REPLICATION_SLOT option or value: {name}");
                return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
            }
        }
    }
    Ok(action)
}

/// `None` if `text` is not a replication command.
pub fn parse(text: &str) -> Option<SqlResult<Command>> {
    let mut parser = Parser(&text[..text.floor_char_boundary(MAXIMUM_COMMAND_BYTES)]);
    let rest: fn(&mut Parser<'_>) -> SqlResult<Command> = match parser.word() {
        "IDENTIFY_SYSTEM" => |_| Ok(Command::IdentifySystem),
        "CREATE_REPLICATION_SLOT" => |parser| parser.create_slot(),
        "DROP_REPLICATION_SLOT" => |parser| parser.drop_slot(),
        "START_REPLICATION" => |parser| parser.start(),
        "BASE_BACKUP" | "READ_REPLICATION_SLOT" | "TIMELINE_HISTORY" => |_| Err(physical()),
        _ => return None,
    };
    if text.len() > MAXIMUM_COMMAND_BYTES {
        let message = format!("replication command is longer than {MAXIMUM_COMMAND_BYTES} bytes");
        return Some(Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)));
    }
    let command = rest(&mut parser);
    parser.symbol(';');
    Some(command.and_then(|one| parser.0.trim().is_empty().then_some(one).ok_or_else(syntax_error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Command, String> {
        parse(text).expect("a command").map_err(|error| error.sqlstate().to_owned())
    }

    #[test]
    fn replication_commands_parse_in_old_and_new_syntax() {
        let create = |is_temporary, snapshot| {
            let (name, plugin) = ("s".to_owned(), "pgoutput".to_owned());
            Ok(Command::CreateSlot { name, is_temporary, plugin, snapshot })
        };
        let old = "CREATE_REPLICATION_SLOT \"s\" TEMPORARY LOGICAL pgoutput USE_SNAPSHOT;";
        assert_eq!(parsed(old), create(true, SnapshotAction::Use));
        let new =
            "CREATE_REPLICATION_SLOT S LOGICAL \"pgoutput\" (SNAPSHOT 'nothing', TWO_PHASE off)";
        assert_eq!(parsed(new), create(false, SnapshotAction::Nothing));
        let options = vec![("a-b".to_owned(), Some("it's".to_owned())), ("c".to_owned(), None)];
        assert_eq!(
            parsed("START_REPLICATION SLOT s LOGICAL 1/A (\"a-b\" 'it''s', c)"),
            Ok(Command::Start { name: "s".to_owned(), from: Lsn(0x1_0000_000A), options })
        );
        assert!(parse("select 'IDENTIFY_SYSTEM'").is_none());
    }

    #[test]
    fn malformed_and_physical_replication_commands_are_refused() {
        for (text, code) in [
            ("IDENTIFY_SYSTEM now", "42601"),
            ("DROP_REPLICATION_SLOT", "42601"),
            ("START_REPLICATION SLOT s LOGICAL 0/0 (a 'b", "42601"),
            ("START_REPLICATION SLOT s LOGICAL 0", "42601"),
            ("CREATE_REPLICATION_SLOT s LOGICAL p USE_SNAPSHOT EXPORT_SNAPSHOT", "42601"),
            ("CREATE_REPLICATION_SLOT s LOGICAL p TWO_PHASE", "0A000"),
            ("CREATE_REPLICATION_SLOT s PHYSICAL", "0A000"),
            ("START_REPLICATION 0/0", "0A000"),
        ] {
            assert_eq!(parsed(text), Err(code.to_owned()), "{text}");
        }
    }
}
