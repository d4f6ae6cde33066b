//! `quorate restore` and `quorate clone`: prepare the data directory of a new cluster from an
//! archive.

mod lost_ids;
mod table;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use archive::restore::{self, Progress};
use archive::{Archive, Image, KeyRange, Location, Parent, Summary, Target, WallTime};
use clap::{Arg, Args};
use data_directory::origin::{FirstStart, Method, Origin};
use data_directory::{DataDirectory, DirectoryLock};
use exit::{Exit, eprintln, from_io};
use indicatif::{HumanBytes, ProgressBar};
use membership::Identity;
use membership::member::identity::ClusterConfig;
use protocol::key::prefix_end;
use protocol::storage::{Direction, StoredRow};
use protocol::{TableId, Timestamp};
use query_processor::jobs::lost_ids::Summary as SkipSummary;
use query_processor::jobs::restored::LiveTables;
use serde_json::json;
use storage::{DiskEngine, DiskOptions};

use crate::backup::key::KeyOptions;
use crate::backup::print_line;

/// The longest time, in seconds, that a running archiver (the task that writes the backup) takes to
/// advance the latest restorable time. While the database is idle, the archive's idle interval is
/// added to this limit.
const ARCHIVER_ALIVE_SECONDS: f64 = 6.0;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The extra time allowed for the next update of an idle database's backup archive, which is
/// updated only at a fixed interval. An update can be late, because the archiver (the task that
/// writes the backup) checks for work less often while idle, and has to reconnect.
const IDLE_MARGIN: Duration = Duration::from_secs(10);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between progress lines when standard error is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// `quorate restore`.
#[derive(Debug, Args)]
#[command(
    mut_arg("archive", |archive| archive.required(false).required_unless_present("table")),
    mut_arg("data_dir", |directory| directory.help(DATA_DIR_HELP))
)]
pub struct RestoreCommand {
    #[command(flatten)]
    options: RestoreOptions,
    #[command(flatten)]
    table: table::TableOptions,
}

const DATA_DIR_HELP: &str = "A new or empty directory; repeat the command to resume after an interruption. \
                             With --table, the directory of a running node";

impl RestoreCommand {
    pub async fn run(self) -> Result<(), Exit> {
        match &self.table.table {
            Some(name) => table::run(name, &self.options, &self.table).await,
            None => run(Method::Restore, self.options).await,
        }
    }
}

/// Options of `quorate restore` and `quorate clone`.
#[derive(Debug, Args)]
pub struct RestoreOptions {
    /// The source cluster's archive: a directory or s3://BUCKET/PREFIX.
    #[arg(long, required = true, value_name = "URL")]
    archive: Option<String>,
    /// A time (RFC 3339, the output of SELECT now(), or a duration such as -10m), "latest", or a
    /// snapshot's name.
    #[arg(
        long,
        default_value = "latest",
        allow_hyphen_values = true,
        value_name = "TIME|latest|NAME"
    )]
    to: String,
    /// A new or empty directory. Repeat the command to resume after an interruption.
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    key: KeyOptions,
    /// Generate a new password for role admin at the first start, instead of keeping the source's.
    #[arg(long)]
    reset_admin_password: bool,
    /// Skip N values of each sequence, instead of an estimate of those that lost commits have used.
    /// With 0, their ids are given out again.
    #[arg(long, value_name = "N")]
    skip_sequences: Option<u32>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// Adapts `--skip-sequences` to `quorate clone`. A clone loses nothing, because its source goes on.
pub fn skip_nothing_by_default(option: Arg) -> Arg {
    option.default_value("0").help("Skip N values of each sequence, beyond the last in the archive")
}

/// Shows progress on standard error.
pub struct ProgressDisplay {
    bar: ProgressBar,
    logged_at: Option<Instant>,
}

impl Default for ProgressDisplay {
    fn default() -> ProgressDisplay {
        ProgressDisplay { bar: ProgressBar::new_spinner(), logged_at: None }
    }
}

impl ProgressDisplay {
    pub fn show(&mut self, Progress { rows, done_bytes, total_bytes }: Progress) {
        let percent = done_bytes * 100 / total_bytes.max(1);
        let line = format!("restoring: {percent}% of {}, {rows} rows", HumanBytes(total_bytes));
        if !self.bar.is_hidden() {
            self.bar.set_message(line);
        } else if self.logged_at.is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
            self.logged_at = Some(Instant::now());
            eprintln!("{line}");
        }
    }
}

pub fn open_engine(folder: &Path) -> Result<DiskEngine, Exit> {
    let options = DiskOptions { cache_bytes: 16 << 20, open_files: 64, ..DiskOptions::default() };
    migration::storage_log::convert(folder).map_err(archive::Error::from)?;
    Ok(DiskEngine::open(folder, &options).map_err(archive::Error::from)?)
}

/// Converts the value of `--to` to a timestamp. If it names a time that has just passed and is not
/// archived yet, waits until the archive reaches it.
pub async fn resolve(archive: &Archive, to: &str) -> Result<Timestamp, Exit> {
    let target = Target::parse(to, WallTime::now())?;
    let mut has_explained = false;
    while let (Target::Time(time), Some(latest)) = (&target, Summary::of(archive).latest_restorable)
        && latest < *time
        && *time <= WallTime::now()
        && let left = ARCHIVER_ALIVE_SECONDS - overdue_seconds(archive, latest)
        && left > 0.0
    {
        let is_idle = archive.idle_interval().is_some();
        if is_idle && !std::mem::replace(&mut has_explained, true) {
            tracing::warn!(
                "the database was idle and its archive ends at {latest}; waiting up to {left:.0} s for the cluster to \
                 extend it. Reading sys.backups there ends the wait, and --to latest needs none"
            );
        }
        tokio::time::sleep(if is_idle { IDLE_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        archive.refresh()?;
    }
    if target == Target::Latest && may_have_lost_edits(archive).await? {
        tracing::warn!(
            "later commits may be missing: the archive has layer files beyond its last edit, because an upload was \
             interrupted or edits were deleted"
        );
    }
    Ok(archive.resolve(&target)?)
}

/// How many seconds the archiver (the task that writes the backup) is behind schedule. The result
/// is the age of `latest`, the latest restorable time, minus the pause that the archiver may take
/// while the database is idle.
fn overdue_seconds(archive: &Archive, latest: WallTime) -> f64 {
    let idle = archive.idle_interval().map_or(Duration::ZERO, |interval| interval + IDLE_MARGIN);
    WallTime::now().seconds_since(latest) - idle.as_secs_f64()
}

/// Whether the last edits of the archive's manifest may have been lost. This is suspected if two
/// signs occur together: the archive has data files that the manifest does not reference, and the
/// latest restorable time is not advancing. The first sign alone is not enough, because a running
/// backup also leaves files unreferenced for a short time.
async fn may_have_lost_edits(archive: &Archive) -> Result<bool, Exit> {
    let Some(latest) = Summary::of(archive).latest_restorable else { return Ok(false) };
    // If the archive's manifest already records that data was lost, other code reports that loss
    // with its own message.
    if archive.manifest().loss().is_some() || !archive.has_files_beyond_end().unwrap_or(false) {
        return Ok(false);
    }
    let begun = Instant::now();
    loop {
        archive.refresh()?;
        if Summary::of(archive).latest_restorable != Some(latest) {
            return Ok(false);
        }
        let silence = overdue_seconds(archive, latest).max(begun.elapsed().as_secs_f64());
        if silence >= ARCHIVER_ALIVE_SECONDS {
            return Ok(true);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Runs a restore or a clone. It blocks its thread, which is acceptable because nothing else runs
/// in this process.
pub async fn run(method: Method, options: RestoreOptions) -> Result<(), Exit> {
    let (started, path) = (Instant::now(), &options.data_dir);
    data_directory::check_restorable(path)?;
    let location: Location = options.archive.as_deref().expect("clap requires it").parse()?;
    let key = options.key.source()?;
    let archive = Archive::connect(&location, key.as_ref())?;
    // If this command repeats an interrupted one, reuse the timestamp that the interrupted command
    // chose, even if `--to` is a relative time that would now give a later timestamp.
    let is_same = |earlier: &Origin| {
        (earlier.method, &earlier.to, earlier.parent.cluster_id)
            == (method, &options.to, archive.cluster_id())
    };
    let (timestamp, pin) = match Origin::read(path)?.filter(is_same) {
        Some(earlier) => (earlier.timestamp, earlier.pin),
        None => (
            resolve(&archive, &options.to).await?,
            format!("{}-{:012x}", method.name(), rand::random::<u64>() >> 16),
        ),
    };
    let lock = DirectoryLock::take_for_restore(path)?;
    let resumed = keep_or_discard_earlier(path, &archive, &pin)?;
    let RestoreOptions { reset_admin_password, skip_sequences, .. } = options;
    let origin = Origin {
        method,
        archive: location,
        key,
        to: options.to.clone(),
        timestamp,
        parent: Parent {
            cluster_id: archive.cluster_id(),
            time: archive.manifest().wall_time(timestamp),
        },
        pin,
        is_temporary: false,
        first_start: Some(FirstStart { reset_admin_password, skip_sequences: 0 }),
    };
    origin.write(path)?;
    load(&archive, &origin, path)?;
    data_directory::access::restore(path, &archive, timestamp)?;
    let skipped_ids = lost_ids::prepare(&archive, &origin, skip_sequences, path)?;
    let directory = write_identity(lock, &archive)?;
    let document = json!({
        "data_dir": path.display().to_string(),
        "cluster_id": directory.identity.cluster_id,
        "source_cluster_id": origin.parent.cluster_id,
        "time": origin.parent.time,
        "name": (method == Method::Clone).then_some(&origin.pin),
        "resumed": resumed,
        "skipped_ids": skipped_ids,
        "took_ms": started.elapsed().as_millis() as u64,
    });
    print_line(&if options.json {
        document.to_string()
    } else {
        describe(&origin, &options, skipped_ids.as_ref(), started.elapsed())
    });
    Ok(())
}

/// Writes the node's identity into the data directory. This is the last step of a restore or clone:
/// afterwards a node can start on the directory.
fn write_identity(lock: DirectoryLock, archive: &Archive) -> Result<DataDirectory, Exit> {
    let shape = archive.manifest().shape().clone();
    // `secure` is a placeholder. The options of the node's first start decide whether it uses TLS.
    let config = ClusterConfig {
        adjudicators: Some(shape.adjudicators),
        home_regions: shape.home_regions,
        secure: true,
    };
    let cluster_id = data_directory::origin::new_cluster_id();
    lock.open(&config, || Identity { cluster_id, ..Identity::new_cluster(&config) })
}

/// Returns `true` if the directory holds an interrupted restore that can be resumed. That restore
/// must have used the same `pin`, the name under which a restore protects archive files from
/// deletion.
///
/// If no restore can be resumed, deletes the rows that an earlier restore has left, and returns
/// `false`.
fn keep_or_discard_earlier(path: &Path, archive: &Archive, pin: &str) -> Result<bool, Exit> {
    let Some(earlier) = Origin::read(path)? else { return Ok(false) };
    let storage = path.join("storage");
    // Resume only if the storage engine opens. It may not open if its creation was interrupted.
    if earlier.pin == pin && open_engine(&storage).is_ok() {
        return Ok(true);
    }
    if storage.exists() {
        std::fs::remove_dir_all(&storage).map_err(|error| from_io(&storage, "remove", &error))?;
    }
    if earlier.pin != pin && archive.pin_kind(&earlier.pin).is_ok() {
        archive.unpin(&earlier.pin)?;
    }
    Ok(false)
}

/// The tables that exist at `at`. Returns `None` after an error. The restore then loads all tables,
/// and reports the error itself if it persists.
fn live_tables(archive: &Archive, at: Timestamp) -> Option<LiveTables> {
    let image = archive.image(at).ok()?;
    LiveTables::read(|start| rows_with_prefix(&image, start).ok())
}

fn rows_with_prefix(image: &Image, start: Vec<u8>) -> archive::Result<Vec<StoredRow>> {
    let range = KeyRange { end: prefix_end(&start), start };
    let mut rows = image.rows(&range, Direction::Ascending)?;
    let mut found = Vec::new();
    while let Some((key, value)) = rows.next_row()? {
        found.push(StoredRow { key: key.to_vec().into(), value: value.to_vec().into() });
    }
    Ok(found)
}

fn load(archive: &Archive, origin: &Origin, path: &Path) -> Result<(), Exit> {
    let (engine, mut display) = (open_engine(&path.join("storage"))?, ProgressDisplay::default());
    let Origin { pin, timestamp, .. } = origin;
    Ok(match origin.method {
        Method::Restore => {
            let live = live_tables(archive, *timestamp);
            let is_wanted = |table: TableId| live.as_ref().is_none_or(|live| live.contains(table));
            restore::restore(archive, pin, *timestamp, &engine, &is_wanted, &mut |progress| {
                display.show(progress)
            })
        }
        Method::Clone => restore::clone(archive, pin, *timestamp, &engine),
    }?)
}

fn describe(
    origin: &Origin,
    options: &RestoreOptions,
    skipped_ids: Option<&SkipSummary>,
    took: Duration,
) -> String {
    let (path, seconds) = (options.data_dir.display(), took.as_secs_f64());
    let mut lines = vec![
        format!(
            "{path} is a {} of the database as of {} ({seconds:.1} s)",
            origin.method.name(),
            origin.parent.time
        ),
        format!("start     quorate start --data-dir {path}"),
        "backup    off until the new cluster gets its own --archive".to_owned(),
    ];
    if !options.reset_admin_password {
        lines.push(
            "password  as in the source cluster; --reset-admin-password generates a new one"
                .to_owned(),
        );
    }
    lines.extend(skipped_ids.map(|summary| format!("ids       {summary}")));
    if origin.method == Method::Clone {
        lines.push(format!(
            "base      {} in {}; delete it when the clone is gone",
            origin.pin, origin.archive
        ));
    }
    lines.join("\n")
}
