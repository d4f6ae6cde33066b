//! The load generator. sysbench speaks both wire protocols, so one script drives every system.

use std::path::{Path, PathBuf};
use std::process::Command;

use launch::process::output;

use super::installed;
use super::systems::System;
use crate::servers::processor_time;

/// The sysbench script. Each client inserts ascending keys, and gets its own key range in every
/// round.
const SCRIPT: &str = r#"
sysbench.cmdline.options = { round = { "Number of the round", 0 } }

function thread_init(client)
   connection = sysbench.sql.driver():connect()
   insert = connection:prepare("insert into inserted values (?, 'one row')")
   key = insert:bind_create(sysbench.sql.type.BIGINT)
   insert:bind_param(key)
   last = (sysbench.opt.round * sysbench.opt.threads + client) * 1e9
end

function event()
   last = last + 1
   key:set(last)
   insert:execute()
end
"#;
/// sysbench is stopped if it runs this many seconds longer than requested.
const GRACE_SECONDS: u32 = 30;

#[derive(serde::Serialize)]
pub struct Run {
    pub commits: u64,
    pub per_second: f64,
    /// The CPU time per commit, summed over the three servers.
    pub processor_micros: f64,
}

pub struct Sysbench {
    program: PathBuf,
    script: PathBuf,
    clients: u32,
    seconds: u32,
}

impl Sysbench {
    pub fn new(folder: &Path, clients: u32, seconds: u32) -> Result<Sysbench, String> {
        let script = folder.join("insert.lua");
        std::fs::write(&script, SCRIPT)
            .map_err(|error| format!("{}: {error}", script.display()))?;
        Ok(Sysbench { program: installed("sysbench", "sysbench")?, script, clients, seconds })
    }

    pub fn run(&self, system: &dyn System, round: u32) -> Result<Run, String> {
        let mut command = Command::new(&self.program);
        command.arg(&self.script).args(system.sysbench_options().split(' ')).args([
            format!("--threads={}", self.clients),
            format!("--time={}", self.seconds),
            format!("--forced-shutdown={GRACE_SECONDS}"),
            format!("--round={round}"),
        ]);
        command.arg("run").env("PGSSLMODE", "disable").env_remove("PGOPTIONS");
        let before = processor_time(&system.processes())?;
        let text = output(&mut command, &format!("sysbench on {}", system.name()))?;
        let spent = processor_time(&system.processes())?.saturating_sub(before);
        let (commits, per_second) =
            transactions(&text).ok_or_else(|| format!("sysbench counted no commits:\n{text}"))?;
        let processor_micros = spent.as_micros() as f64 / commits as f64;
        Ok(Run { commits, per_second, processor_micros })
    }
}

/// Parses the number of transactions and their rate per second.
fn transactions(text: &str) -> Option<(u64, f64)> {
    let mut words = text.split_once("transactions:")?.1.split_whitespace();
    let count = words.next()?.parse().ok().filter(|count| *count > 0)?;
    Some((count, words.next()?.strip_prefix('(')?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sysbench_summary_without_commits_is_rejected() {
        assert_eq!(transactions("  transactions:   900  (449.50 per sec.)"), Some((900, 449.5)));
        assert_eq!(transactions("  transactions:   0  (0.00 per sec.)"), None);
    }
}
