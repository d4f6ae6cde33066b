//! Logs: text on a terminal, JSON lines otherwise.

use std::io::IsTerminal;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::support::recent_log::RecentLog;

/// Starts logging to standard error. `QUORATE_LOG` chooses levels, as in `info,journal=debug`.
pub fn start(level: &str) {
    // Suppress openraft's warnings, because it logs one for every heartbeat and vote request to a
    // dead node. The node has its own message for an unreachable peer, which it logs only once.
    let level = match level {
        "warn" => "warn,openraft=error",
        // This module logs each heartbeat that the journal triggers.
        "info" => "info,openraft::core::raft_core=warn",
        other => other,
    };
    // Always enable the `statements` log target. Settings such as `log_statement` decide which
    // statements are logged. Likewise, always say why the node stops.
    // The LSM library logs every read of a bad block, which storage reports once.
    // It also warns of a small cache where a folder is opened only to read its log.
    let library = "lsm_tree::table::block=off,lsm_tree::tree=error";
    let level = format!("statements=info,shutdown=info,{library},{level}");
    let filter = EnvFilter::try_from_env("QUORATE_LOG").unwrap_or_else(|_| EnvFilter::new(level));
    // Do not report failures to write the log. They would be reported with `eprintln!`, which
    // panics when standard error is a file on a full disk.
    let builder = tracing_subscriber::fmt().log_internal_errors(false);
    let builder = builder.with_env_filter(filter).with_writer(std::io::stderr);
    let started = match std::io::stderr().is_terminal() {
        true => builder
            .with_ansi(std::env::var_os("NO_COLOR").is_none())
            .finish()
            .with(RecentLog)
            .try_init(),
        false => builder.json().finish().with(RecentLog).try_init(),
    };
    // Fails only if logging is already started, as in tests.
    drop(started);
}
