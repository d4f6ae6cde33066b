//! What `release-check` has run on one binary: for each step, its outcome and its two logs.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::failed;
use super::steps::{Length, Step};

/// A run of a step that has ended.
#[derive(Serialize, Deserialize)]
pub struct Run {
    pub command: String,
    pub has_passed: bool,
    pub seconds: u64,
    pub cores: usize,
    /// The version and commit of the checkout at that time.
    pub source: String,
}

pub struct State {
    folder: PathBuf,
}

impl State {
    pub fn open(folder: &Path) -> Result<State, String> {
        fs::create_dir_all(folder).map_err(failed(folder))?;
        Ok(State { folder: folder.to_owned() })
    }

    /// Where the binary came from, as an earlier call named it. The checkout may have moved since.
    pub fn origin(&self) -> Option<String> {
        fs::read_to_string(self.folder.join("origin")).ok()
    }

    pub fn set_origin(&self, origin: &str) -> Result<(), String> {
        fs::write(self.folder.join("origin"), origin).map_err(failed(&self.folder))
    }

    fn file(&self, step: &Step, extension: &str) -> PathBuf {
        self.folder.join(format!("{}.{extension}", step.name))
    }

    /// The files for the step's stdout and stderr.
    pub fn logs(&self, step: &Step) -> [PathBuf; 2] {
        ["out", "err"].map(|extension| self.file(step, extension))
    }

    /// The step's last run, if it passed and had at least this length.
    pub fn passed(&self, step: &Step, length: Length) -> Option<Run> {
        let run: Run = serde_json::from_slice(&fs::read(self.file(step, "json")).ok()?).ok()?;
        let is_long_enough = [step.full, step.command(length)].contains(&run.command.as_str());
        (run.has_passed && is_long_enough).then_some(run)
    }

    pub fn record(&self, step: &Step, run: &Run) -> Result<(), String> {
        let path = self.file(step, "json");
        let json = serde_json::to_vec(run).map_err(|error| error.to_string())?;
        fs::write(&path, json).map_err(failed(&path))
    }

    pub fn forget(&self, step: &Step) -> Result<(), String> {
        let path = self.file(step, "json");
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(&path)(error)),
            _ => Ok(()),
        }
    }
}
