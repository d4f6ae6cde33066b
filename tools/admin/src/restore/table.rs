//! `quorate restore --table`: copies the rows that one table had at an earlier time into a new
//! table of a running cluster.
//!
//! A [temporary clone](temporary_clone) serves the database as of that time. Only the system tables
//! and the requested table are read from the archive. [`definition`] derives the new table's
//! columns, and [`load`] streams the rows into the new table.

mod connection;
mod definition;
mod load;
mod temporary_clone;

use std::path::PathBuf;
use std::time::Instant;

use archive::{Archive, KeySource, Location};
use clap::Args;
use exit::{Code, Exit};
use serde_json::json;
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::connection::Database;
use self::definition::Definition;
use self::temporary_clone::TemporaryClone;
use super::{RestoreOptions, resolve};
use crate::api::backup::Request;
use crate::backup::{ask, print_line};
use crate::local_node::LocalNode;
use crate::status;

// Unlike the options of `quorate sql`, these options do not use clap's `env` attribute. Clap treats
// an option as given whenever its environment variable is set. Some of these options require
// `--table`, so clap would then demand `--table` for every restore.
#[derive(Debug, Args)]
#[command(next_help_heading = "One table")]
pub struct TableOptions {
    /// Copy this table's past rows into a new table of the running cluster. The archive defaults to
    /// the cluster's own.
    #[arg(long, conflicts_with_all = ["reset_admin_password", "skip_sequences"], value_name = "[SCHEMA.]NAME")]
    pub table: Option<String>,
    /// Name of the new table, which must not exist [default: NAME_restored].
    #[arg(long = "as", requires = "table", value_name = "[SCHEMA.]NAME")]
    new_name: Option<String>,
    /// The database that held the table [default: QUORATE_DATABASE, or postgres].
    #[arg(long, requires = "table", value_name = "NAME")]
    database: Option<String>,
    /// The database that gets the new table [default: --database].
    #[arg(long, requires = "table", value_name = "NAME")]
    target_database: Option<String>,
    /// The role that creates and owns the new table [default: QUORATE_USER, or admin].
    #[arg(long, requires = "table", value_name = "ROLE")]
    user: Option<String>,
    /// Password of the --user role; prefer QUORATE_PASSWORD [default: the one in the data
    /// directory].
    #[arg(long, requires = "table")]
    password: Option<String>,
    /// Where to put a temporary copy of the system tables. If the default is not writable, the data
    /// directory is used [default: the system's temporary directory].
    #[arg(long, requires = "table", value_name = "DIR")]
    scratch_dir: Option<PathBuf>,
}

/// Listeners for the signals that interrupt the command. The signals are caught so that the command
/// can clean up before it exits.
struct Interrupts([Signal; 3]);

impl Interrupts {
    fn listen() -> Result<Interrupts, Exit> {
        let listen = |kind| {
            signal(kind).map_err(|error| Exit::failure(format!("could not catch signals: {error}")))
        };
        Ok(Interrupts([
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
            listen(SignalKind::hangup())?,
        ]))
    }

    /// Runs `work`, and fails if a signal arrives before or during it.
    async fn allow<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Exit> {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
            result = work => return Ok(result),
        }
        Err(Exit::failure("interrupted; no table was restored"))
    }
}

/// An open archive, with its location and key. The restored data is served by a temporary
/// node, which needs the location and the key to open the same archive.
struct Source {
    archive: Archive,
    location: Location,
    key: Option<KeySource>,
    /// Whether this is the running cluster's own archive, in which case the archive and the cluster
    /// use the same OIDs.
    is_own: bool,
}

impl Source {
    async fn open(node: &LocalNode, options: &RestoreOptions) -> Result<Source, Exit> {
        let running = node.running()?;
        let status = status::fetch(&running.http_addr).await?;
        let location: Location = match (&options.archive, &status.backup.archive) {
            (Some(url), _) => url.parse()?,
            (None, Some(own)) => own.clone(),
            (None, None) => {
                return Err(usage("backup is off in this cluster; name an archive with --archive"));
            }
        };
        let mut key = options.key.source()?;
        if key.is_none()
            && status.backup.summary.encrypted
            && status.backup.archive.as_ref() == Some(&location)
        {
            let of_node = ask(&running, &Request::KeyFile).await.map_err(|exit| {
                let message = format!("could not find the key; pass --archive-key-file: {exit}");
                Exit::new(exit.code, message)
            })?;
            key = options.key.for_node(node, of_node)?;
        }
        let archive = Archive::connect(&location, key.as_ref())?;
        let is_own = archive.cluster_id().to_string() == status.cluster_id;
        // While a database is idle, its archive is extended only at long intervals. Ask the node to
        // bring the archive up to date now, instead of waiting for the next interval.
        if is_own
            && archive.idle_interval().is_some()
            && ask::<serde_json::Value>(&running, &Request::Flush).await.is_ok()
        {
            archive.refresh()?;
        }
        Ok(Source { archive, location, key, is_own })
    }
}

fn usage(message: impl Into<String>) -> Exit {
    Exit::new(Code::Usage, message)
}

fn or_variable(given: Option<&String>, variable: &str) -> Option<String> {
    given.cloned().or_else(|| std::env::var(variable).ok().filter(|value| !value.is_empty()))
}

/// Restores the table `name`. At times this blocks its thread, which is acceptable because nothing
/// else runs in this process.
pub async fn run(name: &str, options: &RestoreOptions, table: &TableOptions) -> Result<(), Exit> {
    let (started, node) = (Instant::now(), LocalNode::at(&options.data_dir));
    let database = or_variable(table.database.as_ref(), "QUORATE_DATABASE")
        .unwrap_or_else(|| shell::connection::DEFAULT_DATABASE.to_owned());
    let target_database = table.target_database.as_ref().unwrap_or(&database);
    let mut endpoint = node.sql_target()?;
    endpoint.password = or_variable(table.password.as_ref(), "QUORATE_PASSWORD")
        .or(endpoint.password)
        .or_else(|| or_variable(None, "PGPASSWORD"));
    let user = or_variable(table.user.as_ref(), "QUORATE_USER");
    let present = Database::new(endpoint, user, target_database);
    // Test the connection first, so that a wrong password or database is reported before any work
    // is done.
    drop(present.connect().await?);
    let source = Source::open(&node, options).await?;
    let at = resolve(&source.archive, &options.to).await?;
    let time = source.archive.manifest().wall_time(at);

    let mut interrupts = Interrupts::listen()?;
    let parent = table.scratch_dir.as_deref();
    let scratch = crate::scratch::create("quorate-restore-", parent, Some(&options.data_dir))?;
    let mut clone = TemporaryClone::create(&source, at, scratch)?;
    let past = Database::new(interrupts.allow(clone.start()).await??, None, &database);
    let request = definition::Request {
        name,
        new_name: table.new_name.as_deref(),
        follows_renames: source.is_own && *target_database == database,
        time,
    };
    let mut definition = interrupts.allow(Definition::read(&past, &present, &request)).await??;
    let rows = load::run(&past, &present, &mut definition, &mut interrupts).await?;
    drop(clone);

    let (old, new, notes) = (&definition.source, &definition.shown_name, definition.notes());
    print_line(&if options.json {
        json!({
            "table": new,
            "database": target_database,
            "source_table": old,
            "time": time,
            "rows": rows,
            "notes": notes,
            "took_ms": started.elapsed().as_millis() as u64,
        })
        .to_string()
    } else {
        let (seconds, unit) =
            (started.elapsed().as_secs_f64(), if rows == 1 { "row" } else { "rows" });
        let mut lines = vec![format!(
            "restored {rows} {unit} of {old} as of {time} into {new} ({seconds:.1} s)"
        )];
        lines.extend(notes.iter().map(|note| format!("note      {note}")));
        lines.join("\n")
    });
    Ok(())
}
