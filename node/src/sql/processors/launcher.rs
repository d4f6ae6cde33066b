//! Chooses the binary of each new query processor process.

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use query_processor::process::Host;
use session::ManagedProcessor;

use crate::binary::{Binary, Build, OWN_PROGRAM};

type Started = Result<Arc<dyn ManagedProcessor>, String>;

#[derive(Default)]
struct State {
    selected: Option<Arc<Binary>>,
    /// The binary of the last process that started, if it was a selected one.
    proven: Option<Arc<Binary>>,
    /// The processes that were started from selected binaries, with their ids.
    started: Vec<(Weak<dyn ManagedProcessor>, u32, Build)>,
}

pub struct Launcher {
    host: Host,
    state: Mutex<State>,
}

impl Launcher {
    pub fn new(host: Host) -> Launcher {
        Launcher { host, state: Mutex::default() }
    }

    /// Starts one process from `binary` as a trial. If that succeeds, later processes use it.
    pub async fn select(&self, binary: Binary) -> Result<(), String> {
        binary.check_compatible()?;
        if binary.build != Build::Own {
            self.start_from(&binary).await?;
        }
        self.state.lock().selected = Some(Arc::new(binary));
        Ok(())
    }

    async fn start_from(&self, binary: &Binary) -> Started {
        binary.check_unchanged()?;
        let processor = self.host.start(binary.program()).await?;
        // The file cannot be written while the process runs it, so this check is the last.
        binary.check_unchanged().map(|()| processor)
    }

    /// Starts a process from the selected binary. If that fails, tries the one that started last,
    /// and then the node's own.
    pub async fn start(&self) -> Started {
        let mut binaries: Vec<Arc<Binary>> = {
            let state = self.state.lock();
            state.selected.iter().chain(&state.proven).cloned().collect()
        };
        binaries.dedup_by(|left, right| Arc::ptr_eq(left, right));
        for binary in binaries {
            match self.start_from(&binary).await {
                Ok(processor) => {
                    let mut state = self.state.lock();
                    state.started.retain(|(one, ..)| one.strong_count() > 0);
                    let pid = processor.view().pid;
                    state.started.push((Arc::downgrade(&processor), pid, binary.build));
                    state.proven = Some(binary);
                    return Ok(processor);
                }
                Err(reason) => {
                    let path = binary.path.display();
                    tracing::warn!(%path, reason, "could not start a query processor; trying an earlier binary");
                }
            }
        }
        self.host.start(PathBuf::from(OWN_PROGRAM)).await
    }

    /// The build that the process `pid` runs.
    pub fn build_of(&self, pid: u32) -> Build {
        let state = self.state.lock();
        let mut running = state.started.iter().filter(|(one, ..)| one.strong_count() > 0);
        running.find(|(_, other, _)| *other == pid).map_or(Build::Own, |(.., build)| *build)
    }
}
