//! Reads the node's extension directory, and runs an extension's script like the body of a function.
//!
//! The session collects the objects that the script creates, and writes their list to the
//! extension's descriptor at the end. A field in each member would change the stored format of
//! eight kinds of objects. Members are otherwise ordinary objects, so backups and other nodes need
//! no files.

use std::io::{ErrorKind, Read};
use std::path::PathBuf;
use std::sync::Arc;

use catalog::extensions::{ExtensionHost, RunningScript};
use catalog::{quote_identifier, quote_literal};
use ddl::Script;
use procedures::{Host, RowLimit};
use syntax::ast::Statement;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::routines::compiled::{Body, Compiled};
use crate::execution::routines::statements::{Call, refused};
use crate::execution::session_cell::SessionCell;

const MAXIMUM_FILE_BYTES: u64 = 64 << 20;
const MAXIMUM_FILES: usize = 100_000;

/// As in PostgreSQL, the `directory` of a control file is relative to the parent of its own.
fn path_of(environment: &StatementEnvironment, directory: Option<&str>) -> Option<PathBuf> {
    let own = environment.services.config.extension_directory.as_ref()?;
    Some(directory.map_or_else(|| own.clone(), |directory| own.join("..").join(directory)))
}

fn unreadable(what: &str, error: &std::io::Error) -> SqlError {
    SqlError::new(sqlstate::IO_ERROR, format!("could not read {what}: {error}"))
}

impl ExtensionHost for StatementEnvironment {
    fn extension_file_names(&self, directory: Option<&str>) -> SqlResult<Vec<String>> {
        let Some(path) = path_of(self, directory) else { return Ok(Vec::new()) };
        let list = || {
            let mut names = Vec::new();
            for entry in std::fs::read_dir(&path)? {
                if names.len() == MAXIMUM_FILES {
                    return Err(std::io::Error::other("it has too many files"));
                }
                names.extend(entry?.file_name().into_string());
            }
            names.sort();
            Ok(names)
        };
        match list() {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed.map_err(|error| unreadable("the extension directory", &error)),
        }
    }

    fn extension_file(&self, directory: Option<&str>, name: &str) -> SqlResult<Option<Vec<u8>>> {
        let Some(path) = path_of(self, directory).map(|path| path.join(name)) else {
            return Ok(None);
        };
        let read = || {
            let (found, mut bytes) = (std::fs::metadata(&path)?, Vec::new());
            if !found.is_file() || found.len() > MAXIMUM_FILE_BYTES {
                return Err(std::io::Error::other("it is not a regular file of at most 64 MiB"));
            }
            std::fs::File::open(&path)?.take(MAXIMUM_FILE_BYTES).read_to_end(&mut bytes)?;
            Ok(Some(bytes))
        };
        match read() {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map_err(|error| unreadable(&format!("extension file \"{name}\""), &error)),
        }
    }

    fn running_script(&self) -> Option<Arc<RunningScript>> {
        self.session.extension_script.lock().clone()
    }
}

/// Gives the session a script and its settings until it is dropped.
struct ScriptSession<'a> {
    session: &'a SessionCell,
    mark: usize,
    before: Vec<(&'static str, Option<String>)>,
}

impl<'a> ScriptSession<'a> {
    fn new(session: &'a SessionCell, running: Arc<RunningScript>, search_path: &str) -> Self {
        let mut values = vec![
            ("search_path", search_path),
            ("check_function_bodies", "off"),
            ("standard_conforming_strings", "on"),
        ];
        if session.with_settings(|settings| settings.get("client_min_messages") != Some("error")) {
            values.push(("client_min_messages", "warning"));
        }
        *session.extension_script.lock() = Some(running);
        let mark = session.setting_mark();
        let put = |(name, value): (&'static str, &str)| {
            (name, session.put_setting(name, Some(value.to_owned())))
        };
        ScriptSession { session, mark, before: values.into_iter().map(put).collect() }
    }
}

impl Drop for ScriptSession<'_> {
    fn drop(&mut self) {
        *self.session.extension_script.lock() = None;
        for (name, before) in self.before.drain(..) {
            self.session.restore_setting(name, before, self.mark);
        }
    }
}

/// Runs the script in the caller's transaction, and stores its version and members.
pub fn run(environment: &StatementEnvironment, script: &Script) -> SqlResult<()> {
    let Script { extension, name, version, file, sql, search_path } = script;
    let located = |mut failure: SqlError, line_ends: usize| {
        let inner =
            failure.fields_mut().context.take().map(|inner| inner + "\n").unwrap_or_default();
        failure.context(format!(
            "{inner}extension script file \"{file}\", near line {}",
            line_ends + 1
        ))
    };
    let statements = syntax::parse(sql).map_err(|failure| {
        let before = sql.chars().take(failure.position as usize);
        let line_ends = before.filter(|character| *character == '\n').count();
        located(SqlError::new(failure.sqlstate, failure.message), line_ends)
    })?;
    let running = Arc::new(RunningScript::new(*extension));
    let _session = ScriptSession::new(&environment.session, Arc::clone(&running), search_path);
    let inner = environment.for_routine(None);
    let compiled = Arc::new(Compiled::new(&inner, Body::Sql(Vec::new())));
    let call = Call::new(inner, true, compiled);
    let execute = |text: &str| call.query(text, &[], Vec::new(), RowLimit::DISCARD).map(drop);
    for one in statements {
        let start = one.text_range.start;
        let result = match matches!(one.statement, Statement::Transaction(_)) {
            true => Err(refused(
                "transaction control statements are not allowed within an extension script",
            )),
            false => execute(&sql[one.text_range]),
        };
        result.map_err(|failure| located(failure, sql[..start].matches('\n').count()))?;
    }
    running.changes().has_ended = true;
    execute(&format!(
        "ALTER EXTENSION {} UPDATE TO {}",
        quote_identifier(name),
        quote_literal(version)
    ))
}
