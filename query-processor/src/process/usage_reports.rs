//! Sends a query processor process's cumulative statistics to the node.
//!
//! A timer and the sessions both send reports, on different sockets. They take turns, so that a report
//! which was taken before a reset of the statistics cannot arrive after it.

use tokio::sync::Mutex;

use crate::process::messages::{AsyncRequest, Request};
use crate::process::rpc::{NodeUnreachable, RpcClient};
use crate::statistics::usage::Usage;

#[derive(Default)]
pub struct UsageReports {
    /// Held from taking the counts until the node has added them.
    turn: Mutex<()>,
}

impl UsageReports {
    /// Sends the new counts, if there are any. It must not run on a thread of the sessions.
    pub async fn send(&self, rpc: &RpcClient, usage: &Usage) -> Result<(), NodeUnreachable> {
        let _turn = self.turn.lock().await;
        let counted = usage.take();
        if counted.is_empty() {
            return Ok(());
        }
        rpc.call_async(&AsyncRequest::Usage { counted }).await
    }

    /// Blocks until the node has everything that this process has counted so far.
    pub fn flush(&self, rpc: &RpcClient, usage: &Usage) -> Result<(), NodeUnreachable> {
        let wait = |_| tokio::task::block_in_place(|| self.turn.blocking_lock());
        let _turn = self.turn.try_lock().unwrap_or_else(wait);
        rpc.call(&Request::Usage { counted: usage.take() })
    }
}
