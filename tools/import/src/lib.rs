//! `quorate import`: moves a running PostgreSQL database, the *source*, into a database of a Quorate
//! cluster, the *target*. The command is only an SQL client; the rows flow between the servers, through a
//! publication and a subscription.
//!
//! At any time at most one of the two databases, the *writer*, accepts writes. The import's state is a
//! row in the target. Each step can be repeated, so after an interruption the same command continues.
//!
//! | module | contents |
//! | --- | --- |
//! | [`steps`] | what each option of the command does |
//! | [`switch`] | cut-over and retreat |
//! | [`preflight`], [`hazards`], [`long_keys`] | what in the source cannot be imported |
//! | [`schema`] | tries, stores and runs the statements that create the schema |
//! | [`roles`], [`settings`], [`dump`] | read those statements from the source |
//! | [`compare`], [`describe`] | compare the schemas, roles and settings |
//! | [`checksum`], [`rows`] | compare the rows; find those that differ |
//! | [`recopy`], [`sequences`] | copy a table again, or skip it; copy the sequences' values |
//! | [`loans`] | privileges that the source's owners need for the stream back |
//! | [`stream`] | a publication, its slot and its subscription, in either direction |
//! | [`fence`] | triggers that make a database refuse writes |
//! | [`state`], [`inventory`] | the stored state; the tables of a database |
//! | [`database`] | sessions, retries and the detection of silent servers |
//! | [`options`], [`report`], [`error`] | the command line, the output and the exit codes |
//!
//! The schema is read with `pg_dump`, the only complete reader of PostgreSQL's catalogs. Each
//! statement is tried on the target, so no list of supported features is needed. The import does
//! not update a row to learn that the stream has caught up: a publication of all tables would send
//! that row to subscribers that lack its table.

mod checksum;
mod compare;
mod database;
mod describe;
mod dump;
mod error;
mod fence;
mod hazards;
mod inventory;
mod loans;
mod long_keys;
mod options;
mod preflight;
mod recopy;
mod report;
mod roles;
mod rows;
mod schema;
mod sequences;
mod settings;
mod state;
mod steps;
mod stream;
mod switch;
mod text_order;

use std::cell::Cell;

use exit::{Code, Exit};
use shell::connection::ConnectOptions;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

use crate::database::{Database, Side};
use crate::error::Error;
pub use crate::options::ImportOptions;
use crate::report::{Report, Severity};

/// What all steps share.
struct Import<'a> {
    options: &'a ImportOptions,
    report: &'a Report,
    source: Database<'a>,
    target: Database<'a>,
    /// Whether a switch has stopped the writes. An interrupt then notifies `interrupt` instead of
    /// ending the command, so that the writes can be allowed again.
    is_pausing: Cell<bool>,
    interrupt: Notify,
}

impl<'a> Import<'a> {
    fn new(
        options: &'a ImportOptions,
        report: &'a Report,
        mut target: ConnectOptions,
    ) -> Result<Import<'a>, Error> {
        let mut source =
            ConnectOptions { url: Some(options.source.clone()), ..ConnectOptions::default() };
        let usage = |side| move |error| Error::Usage(format!("{side}: {error}"));
        let stated = source.libpq_parameters().map_err(usage(Side::Source))?;
        let Some(name) = stated.get("dbname") else {
            return Err(Error::Usage("the source's URL names no database".to_owned()));
        };
        if !stated.contains_key("password") {
            source.password = std::env::var("PGPASSWORD").ok();
        }
        if !target.libpq_parameters().map_err(usage(Side::Target))?.contains_key("dbname") {
            target.database = Some(name.clone());
        }
        Ok(Import {
            options,
            report,
            source: Database::new(Side::Source, source, options.timeout, report)?,
            target: Database::new(Side::Target, target, options.timeout, report)?,
            is_pausing: Cell::new(false),
            interrupt: Notify::new(),
        })
    }

    fn database(&self, side: Side) -> &Database<'a> {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }

    /// Reports an error, or only a warning if `--accept` names the object.
    fn refuse_unless_accepted(&self, object: &str, message: &str) {
        match self.options.accepts(object) {
            true => self.report.finding(Severity::Warning, object, &format!("accepted: {message}")),
            false => {
                self.report.finding(Severity::Error, object, &format!("{message}, or use --accept"))
            }
        }
    }

    /// Resolves when a signal should end the command. During a pause that takes a second signal.
    async fn interrupted(&self) -> Error {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [Ok(mut interrupt), Ok(mut terminate), Ok(mut hangup)] = kinds.map(signal) else {
            return Error::Failed("could not install the signal handlers".to_owned());
        };
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
            if !self.is_pausing.replace(false) {
                return Error::Failed("interrupted; run the command again to continue".to_owned());
            }
            self.interrupt.notify_one();
        }
    }
}

/// Runs the step that the options select. If `target` names no database, the source's name is used.
pub async fn run(options: ImportOptions, target: ConnectOptions) -> Result<(), Exit> {
    let report = Report::new(options.json);
    let outcome = match Import::new(&options, &report, target) {
        Ok(import) => tokio::select! {
            biased;
            error = import.interrupted() => Err(error),
            outcome = Box::pin(steps::run(&import)) => outcome,
        },
        Err(error) => Err(error),
    };
    report.finish(outcome.as_ref().err());
    outcome.map_err(|error| {
        let code = match error {
            Error::Usage(_) | Error::NoDatabase(_) => Code::Usage,
            Error::Unavailable(_) => Code::NotReady,
            Error::Failed(_) | Error::Sql { .. } | Error::Superseded => Code::Failure,
        };
        Exit::new(code, error.to_string())
    })
}
