//! What `release-check` has run on one binary: the outcome of each step.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::steps::Step;
use crate::runner::failed;

/// A run of a step that has ended.
#[derive(Serialize, Deserialize)]
pub struct Run {
    pub command: String,
    pub has_passed: bool,
    pub seconds: u64,
}

pub struct State {
    pub folder: PathBuf,
}

impl State {
    /// Where the binary came from, as an earlier call named it. The checkout may have moved since.
    pub fn origin(&self) -> Option<String> {
        fs::read_to_string(self.folder.join("origin")).ok()
    }

    pub fn set_origin(&self, origin: &str) -> Result<(), String> {
        fs::write(self.folder.join("origin"), origin).map_err(failed(&self.folder))
    }

    fn file(&self, step: &Step) -> PathBuf {
        self.folder.join(format!("{}.json", step.name))
    }

    /// The step's last run, unless its command has changed since.
    pub fn last_run(&self, step: &Step) -> Option<Run> {
        let run: Run = serde_json::from_slice(&fs::read(self.file(step)).ok()?).ok()?;
        (run.command == step.command).then_some(run)
    }

    pub fn record(&self, step: &Step, run: &Run) -> Result<(), String> {
        let path = self.file(step);
        let json = serde_json::to_vec(run).map_err(|error| error.to_string())?;
        fs::write(&path, json).map_err(failed(&path))
    }

    pub fn forget(&self, step: &Step) -> Result<(), String> {
        let path = self.file(step);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(&path)(error)),
            _ => Ok(()),
        }
    }
}
