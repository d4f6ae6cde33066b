//! `quorate backup`, and the backup options of `quorate start` and `quorate cluster set`.

pub mod key;

use std::path::{Path, PathBuf};
use std::time::Duration;

use archive::service::{Health, SettingsChange, Status, blocking, check_retention, key_setting};
use archive::{Archive, KeySource, Summary, WallTime, verify};
use clap::{Args, Subcommand};
use exit::{Code, Exit, println};
use indicatif::HumanBytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use self::key::{KeyOptions, NewKey};
use crate::api::BACKUP_PATH;
use crate::api::backup::{ClusterDigest, Operation, Request};
use crate::http_client::{self, Client};
use crate::local_node::LocalNode;
use crate::node_options::NodeOptions;
use crate::restore::{ProgressDisplay, open_engine, resolve};
use crate::status;

// The backup options of a node. This is not a doc comment, because clap would use one as the help
// text of every command that includes these options with `#[command(flatten)]`.
#[derive(Clone, Debug, Args)]
pub struct BackupOptions {
    /// Back up continuously to a directory or s3://BUCKET/PREFIX; "off" stops. A setting of the
    /// whole cluster.
    #[arg(long, env = "QUORATE_ARCHIVE", value_name = "URL", help_heading = "Backup")]
    pub archive: Option<String>,
    /// How far back the cluster can be restored: 1d to 35d [default: 7d].
    #[arg(long, env = "QUORATE_ARCHIVE_RETENTION", value_parser = parse_retention, value_name = "TIME", help_heading = "Backup")]
    pub archive_retention: Option<Duration>,
    /// Encrypt the archive with the secret in this file (at least 32 random bytes).
    #[arg(long, env = "QUORATE_ARCHIVE_KEY_FILE", value_name = "FILE", help_heading = "Backup")]
    pub archive_key_file: Option<PathBuf>,
    /// Like --archive-key-file, with the output of this shell command as the secret.
    #[arg(
        long,
        env = "QUORATE_ARCHIVE_KEY_COMMAND",
        hide_env_values = true,
        conflicts_with = "archive_key_file",
        value_name = "COMMAND",
        help_heading = "Backup"
    )]
    pub archive_key_command: Option<String>,
}

pub fn parse_retention(text: &str) -> Result<Duration, String> {
    let retention = units::parse_duration(text).map_err(|error| error.to_string())?;
    check_retention(retention).map_err(|error| error.to_string())
}

impl BackupOptions {
    pub fn key(&self) -> Result<Option<KeySource>, Exit> {
        key::source(self.archive_key_file.as_deref(), self.archive_key_command.as_deref())
    }

    /// Refuses relative paths for a node on another machine, where this working directory has no
    /// meaning.
    pub(crate) fn check_for_remote_node(&self) -> Result<(), Exit> {
        let is_directory = |text: &&str| !units::is_off(text) && !text.contains("://");
        let directory = self.archive.as_deref().filter(is_directory).map(Path::new);
        if directory.into_iter().chain(self.archive_key_file.as_deref()).all(Path::is_absolute) {
            return Ok(());
        }
        let message = "with --server, the archive's directory and key file are on the nodes; give absolute paths";
        Err(Exit::new(Code::Usage, message))
    }

    /// Converts the options to a change of the backup settings. The archive URL is parsed here
    /// instead of by clap, because clap's error message would print a URL that was rejected for
    /// containing a secret.
    pub fn change(&self) -> Result<SettingsChange, Exit> {
        let turn_off = self.archive.as_deref().is_some_and(units::is_off);
        Ok(SettingsChange {
            turn_off,
            location: self.archive.as_deref().filter(|_| !turn_off).map(str::parse).transpose()?,
            key_file: self.key()?.as_ref().map(key_setting),
            key_command: self.archive_key_command.clone(),
            retention: self.archive_retention,
        })
    }
}

/// `quorate backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Show the restorable window. Exits with 4 if backup is lagging or failing.
    Status(Access),
    /// Create a named snapshot, which does not expire.
    Create {
        /// Name of the snapshot [default: from the current time].
        name: Option<String>,
        #[command(flatten)]
        access: Access,
    },
    /// List named snapshots, clones and running restores.
    List(Access),
    /// Delete a named snapshot, or release the data of a clone.
    Delete {
        /// A name from `quorate backup list`.
        name: String,
        /// Required for a clone, which cannot start afterwards.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Read every object, restore into a temporary directory, and compare the rows with the running
    /// cluster's. Opens the archive's files: needs --archive, or a node on this machine.
    Verify {
        /// With --archive: the point to restore [default: latest].
        #[arg(
            long,
            requires = "archive",
            allow_hyphen_values = true,
            value_name = "TIME|latest|NAME"
        )]
        to: Option<String>,
        /// Where to restore; needs room for the database. If the default is not writable, the data
        /// directory is used [default: the system's temporary directory].
        #[arg(long, value_name = "DIR")]
        scratch_dir: Option<PathBuf>,
        #[command(flatten)]
        access: Access,
    },
    /// Begin a key rotation: let a new key open the archive too. Opens the archive's files: needs
    /// --archive, or a node on this machine.
    AddKey {
        #[command(flatten)]
        new: NewKey,
        #[command(flatten)]
        access: Access,
    },
    /// Finish a key rotation, once every node has the new key: the old one no longer opens the
    /// archive. Opens the archive's files: needs --archive, or a node on this machine.
    RetireKey {
        /// Only check that this node, or the given key, has the new key.
        #[arg(long)]
        check: bool,
        #[command(flatten)]
        access: Access,
    },
}

// How a command reaches the archive.
#[derive(Debug, Args)]
pub struct Access {
    #[command(flatten)]
    node: NodeOptions,
    /// Use this archive directly, without a running node.
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    #[command(flatten)]
    key: KeyOptions,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Access {
    async fn open_directly(&self) -> Result<Option<Archive>, Exit> {
        let Some(url) = self.archive.clone() else { return Ok(None) };
        let key = self.key.source()?;
        Ok(Some(blocking(move || Archive::connect(&url.parse()?, key.as_ref())).await?))
    }

    /// The node of a command that opens the archive itself, with that node's key.
    fn local_node(&self) -> Result<&LocalNode, Exit> {
        self.node.local(
            "this command opens the archive's files with their key, which --server cannot do; \
             give --archive URL and the key, or run it on a node's machine with --data-dir",
        )
    }

    async fn run(&self, operation: Operation) -> Result<Summary, Exit> {
        match self.open_directly().await? {
            Some(archive) => Ok(blocking(move || operation.run(&archive, None)).await?),
            None => ask(self.node.client()?, &Request::Run(operation)).await,
        }
    }

    fn print(&self, document: &impl Serialize, text: &str) {
        print_line(&if self.json { json!(document).to_string() } else { text.to_owned() });
    }
}

pub fn print_line(text: &str) {
    println!("{text}");
}

pub async fn ask<T: DeserializeOwned>(
    node: impl Into<Client>,
    request: &Request,
) -> Result<T, Exit> {
    let node: Client = node.into();
    let mut reply = http_client::post(&node, BACKUP_PATH, request).await?;
    match reply.status().as_u16() {
        200 => {}
        404 => return Err(Exit::failure("the node runs a version without backup")),
        503 => return Err(Exit::new(Code::NotReady, reply.text().await?)),
        _ => return Err(Exit::failure(reply.text().await?)),
    }
    let mut body = Vec::new();
    while let Some(chunk) = reply.chunk().await? {
        body.extend_from_slice(&chunk);
    }
    serde_json::from_slice::<Result<T, Exit>>(&body).map_err(|error| node.no_answer(&error))?
}

/// Runs `quorate cluster set --archive`: sends the new backup settings to the node, and prints the
/// backup status.
pub async fn configure(node: impl Into<Client>, change: SettingsChange) -> Result<(), Exit> {
    let status: Status = ask(node, &Request::Configure(change)).await?;
    print_line(&format!("backup is {status}"));
    Ok(())
}

impl BackupCommand {
    pub async fn run(self) -> Result<(), Exit> {
        match self {
            BackupCommand::Status(access) => return show_status(&access).await,
            BackupCommand::Verify { to, scratch_dir, access } => {
                return run_verify(&access, to, scratch_dir).await;
            }
            BackupCommand::AddKey { new, access } => key::add(&access, &new).await?,
            BackupCommand::RetireKey { check: true, access } => key::check(&access).await?,
            BackupCommand::RetireKey { check: false, access } => key::retire(&access).await?,
            BackupCommand::Create { name, access } => {
                let name = name.unwrap_or_else(|| {
                    format!("snapshot-{}", WallTime::now().to_string().replace(['-', ':'], ""))
                });
                let summary = access.run(Operation::Create { name: name.clone() }).await?;
                for backup in summary.backups.iter().filter(|backup| backup.name == name) {
                    access.print(backup, &format!("created snapshot {name} as of {}", backup.time));
                }
            }
            BackupCommand::Delete { name, force, access } => {
                access.run(Operation::Delete { name: name.clone(), force }).await?;
                access.print(&json!({ "deleted": name }), &format!("deleted {name}"));
            }
            BackupCommand::List(access) => {
                let backups = access.run(Operation::List).await?.backups;
                let width = backups.iter().map(|backup| backup.name.len()).fold(4, usize::max);
                let mut lines =
                    vec![format!("{:<width$}  {:<8}  {:<27}  size", "name", "kind", "time")];
                lines.extend(backups.iter().map(|one| {
                    format!(
                        "{:<width$}  {:<8}  {}  {}",
                        one.name,
                        one.kind.name(),
                        one.time,
                        HumanBytes(one.size_bytes)
                    )
                }));
                access.print(&backups, &lines.join("\n"));
            }
        }
        Ok(())
    }
}

fn describe(summary: &Summary, warnings: &[String]) -> Vec<String> {
    let mut lines: Vec<String> =
        summary.windows.iter().map(|window| format!("restorable  {window}")).collect();
    lines.extend(summary.windows.is_empty().then(|| "restorable  not known yet".to_owned()));
    let encryption = if summary.encrypted { "encrypted" } else { "not encrypted" };
    lines.push(format!("size        {}, {encryption}", HumanBytes(summary.size_bytes)));
    lines.extend(
        summary
            .parent
            .map(|parent| format!("forked from cluster {} at {}", parent.cluster_id, parent.time)),
    );
    lines.extend(warnings.iter().map(|warning| format!("warning     {warning}")));
    lines
}

async fn show_status(access: &Access) -> Result<(), Exit> {
    if let Some(archive) = access.open_directly().await? {
        let summary = Summary::of(&archive);
        access.print(&summary, &describe(&summary, &summary.warnings()).join("\n"));
        return Ok(blocking(move || verify::check_complete(&archive)).await?);
    }
    let status = status::fetch(access.node.client()?).await?.backup;
    let mut lines = vec![format!("backup      {status}")];
    lines.extend(status.archiver.map(|node| format!("archiver    node {node}")));
    lines.extend(status.lag_seconds.map(|lag| format!("lag         {lag:.1} s")));
    lines.extend(
        status
            .unchanged_until
            .map(|time| format!("unchanged   from the end of the window to {time}")),
    );
    if status.enabled {
        lines.extend(describe(&status.summary, &status.warnings));
    }
    access.print(&status, &lines.join("\n"));
    match status.state {
        Health::Off | Health::Starting | Health::Ok => Ok(()),
        Health::Lagging | Health::Failing => {
            Err(Exit::new(Code::NotReady, format!("backup is {}", status.state.name())))
        }
    }
}

async fn run_verify(
    access: &Access,
    to: Option<String>,
    parent: Option<PathBuf>,
) -> Result<(), Exit> {
    let (archive, at, expected) = match access.open_directly().await? {
        Some(archive) => {
            let at = resolve(&archive, to.as_deref().unwrap_or("latest")).await?;
            (archive, at, None)
        }
        None => {
            let node = access.local_node()?;
            let ClusterDigest { archive, key, at, digest } =
                ask(&node.running()?, &Request::Digest).await?;
            let key = access.key.for_node(node, key)?;
            (blocking(move || Archive::connect(&archive, key.as_ref())).await?, at, Some(digest))
        }
    };
    let is_encrypted = Summary::of(&archive).encrypted;
    let scratch =
        crate::scratch::create("quorate-verify-", parent.as_deref(), access.node.data_dir())?;
    let (time, engine) = (archive.manifest().wall_time(at), open_engine(scratch.path())?);
    let verifying = blocking(move || {
        let (files, mut display) = (verify::check_objects(&archive)?, ProgressDisplay::default());
        Ok((
            files,
            verify::check_restore(&archive, at, expected, engine, &mut |progress| {
                display.show(progress)
            })?
            .rows,
        ))
    });
    let (files, rows) = tokio::select! {
        verified = verifying => verified?,
        // Handle Ctrl-C by returning, so that the scratch directory is dropped and removed.
        _ = tokio::signal::ctrl_c() => return Err(Exit::failure("interrupted")),
    };
    let reference = if expected.is_some() { "cluster" } else { "archive" };
    let key = if is_encrypted { "the key opens the archive; " } else { "" };
    access.print(
        &json!({ "ok": true, "time": time, "files": files, "rows": rows, "compared_with": reference, "key_checked": is_encrypted }),
        &format!("{key}{files} files are intact; restored {rows} rows and index entries as of {time}, and they match the {reference}"),
    );
    Ok(())
}
