//! Watches the installed binary: the file of `--qp-binary`, or else the one from which the node was
//! started.
//!
//! The file is examined when it has changed, and not by a status request or a recycle, so neither
//! waits for a binary that hangs. With `--qp-binary`, one that passes is selected for the query
//! processors that start from then on.
//!
//! Two builds are compatible if a checksum of their source is equal (`node/build.rs`). It covers
//! every serializable type of the crates that a query processor uses, all code of the process
//! protocol, and the cluster's features. It can ask for a restart needlessly. It does not see a
//! changed meaning of the same type, or a type that a macro's arguments define, so such a change
//! must raise the protocol's number. A number alone can be forgotten, and encoded sample values
//! would miss variants.
//!
//! The linker's build id cannot identify a build: not every binary has one, and a damaged file
//! keeps it. A private copy of the binary would need 100 MB of memory, or a data directory that
//! allows execution.

use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin::api::status::{InstalledBinary, ProcessorEntry};
use parking_lot::Mutex;

use super::{Binary, Build, Stamp};
use crate::sql::processors::Launcher;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A file that could not be run is tried again after this long. The cause may be elsewhere, as in a
/// directory's permissions or a lack of memory.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A file's stamp, and the time of its last change of any kind; `None` if there is no file.
type Seen = Option<(Stamp, (i64, i64))>;

#[derive(Clone, Default)]
struct Found {
    seen: Seen,
    /// The version and build, if the file can be run.
    runs: Option<(String, Build)>,
    problem: Option<String>,
    retry_at: Option<Instant>,
}

pub struct Installed {
    path: PathBuf,
    /// Whether `path` is that of `--qp-binary`.
    is_for_processors: bool,
    /// `None` until the first examination.
    found: Mutex<Option<Found>>,
}

/// The path from which the node was started. The first argument is preferred, because it may lead
/// through a symbolic link that an upgrade changes.
fn own_path() -> PathBuf {
    let first = std::env::args_os().next().filter(|first| first.as_bytes().contains(&b'/'));
    first.map(PathBuf::from).unwrap_or_else(|| {
        let resolved = std::env::current_exe().unwrap_or_default();
        let name = resolved.to_str().and_then(|name| name.strip_suffix(" (deleted)"));
        name.map_or(resolved.as_path(), Path::new).to_owned()
    })
}

impl Installed {
    pub fn new(qp_binary: Option<&Path>) -> Arc<Installed> {
        let path = qp_binary.map_or_else(own_path, Path::to_owned);
        let path = std::path::absolute(&path).unwrap_or(path);
        Arc::new(Installed {
            path,
            is_for_processors: qp_binary.is_some(),
            found: Mutex::new(None),
        })
    }

    async fn look(&self) -> Seen {
        let found = tokio::fs::metadata(&self.path).await.ok()?;
        Some((Stamp::of(&found), (found.ctime(), found.ctime_nsec())))
    }

    /// Examines the file now.
    pub async fn examine(&self, launcher: Option<&Launcher>) {
        let launcher = launcher.filter(|_| self.is_for_processors);
        let mut found = Found { seen: self.look().await, ..Found::default() };
        let mut is_final = false;
        let examined = async {
            let binary = Binary::open(self.path.clone()).await?;
            found.runs = Some((binary.version.clone(), binary.build));
            is_final = binary.check_compatible().is_err();
            match launcher {
                Some(launcher) => launcher.select(binary).await,
                None => Ok(()),
            }
        };
        found.problem = examined.await.err();
        found.retry_at =
            (found.problem.is_some() && !is_final).then(|| Instant::now() + RETRY_INTERVAL);
        let (before, path) = (self.found.lock().replace(found.clone()), self.path.display());
        let is_repeated = before
            .is_some_and(|before| before.seen == found.seen && before.problem == found.problem);
        match (&found.problem, &found.runs) {
            _ if is_repeated => {}
            (Some(reason), _) => tracing::warn!(%path, reason, "refusing the installed binary"),
            (None, Some((version, Build::Other { .. }))) => {
                tracing::info!(%path, version, "another build is installed");
            }
            (None, _) => {}
        }
    }

    /// Examines the file whenever it has changed, and then stayed the same for one interval.
    pub async fn watch(self: Arc<Self>, launcher: Option<Arc<Launcher>>) {
        let mut previous = self.look().await;
        loop {
            let seen = self.look().await;
            let is_due = self.found.lock().as_ref().is_none_or(|found| {
                found.seen != seen || found.retry_at.is_some_and(|at| at <= Instant::now())
            });
            if is_due && seen == previous {
                self.examine(launcher.as_deref()).await;
            }
            previous = seen;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The installed build, if the file can be run.
    pub fn build(&self) -> Option<Build> {
        Some(self.found.lock().as_ref()?.runs.as_ref()?.1)
    }

    /// A message for the operator, if the file is refused.
    pub fn warning(&self) -> Option<String> {
        let Found { seen, runs, problem, .. } = self.found.lock().clone()?;
        // Where patches have a volume of their own, there is usually no file.
        let (problem, path) = (seen.and(problem)?, self.path.display());
        Some(match runs.filter(|(_, build)| *build != Build::Own) {
            Some((version, _)) => format!(
                "Another build, of version {version}, is installed, but query processors cannot run it ({problem}): restart the node with it."
            ),
            None => format!("The installed binary {path} is refused: {problem}. Install it again."),
        })
    }

    /// The part of the status document, and a message if a valid file does not run yet.
    pub fn status(&self, processors: &[ProcessorEntry]) -> (InstalledBinary, Option<String>) {
        let Found { runs, problem, .. } = self.found.lock().clone().unwrap_or_default();
        let path = self.path.display().to_string();
        let restart_needed = runs.as_ref().is_some_and(|(_, build)| *build != Build::Own);
        let version = runs.map(|(version, _)| version);
        let build = format!(
            "Another build, of version {}, is installed",
            version.as_deref().unwrap_or("?")
        );
        let others = || processors.iter().filter(|one| !one.runs_installed);
        let message = match &problem {
            Some(_) => None,
            None if !restart_needed => None,
            None if !self.is_for_processors || processors.is_empty() => {
                Some(format!("{build}: restart the node to run it."))
            }
            None => {
                let progress = match others().map(|one| one.sessions).sum::<usize>() {
                    _ if others().any(|one| one.state == "serving") => {
                        "take it at their next recycle".to_owned()
                    }
                    0 => "run it".to_owned(),
                    left => format!("run it, and {left} sessions move when their transactions end"),
                };
                Some(format!(
                    "{build}: query processors {progress}. The rest of the node needs a restart."
                ))
            }
        };
        (InstalledBinary { path, version, restart_needed, problem }, message)
    }
}
