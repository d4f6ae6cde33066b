//! Lists, cancels and terminates sessions on any node. The node that sends the request checks the
//! privileges.

use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::SessionActivity;
use serde::{Deserialize, Serialize};
use session::CancelRegistry;

use crate::services::Services;
use crate::services::peers::{Replies, Response};

/// How long a listing of sessions waits for a missing session to reappear. While a session moves
/// between two query processors, neither of them lists it.
const MOVE_TIMEOUT: Duration = Duration::from_millis(500);
const MOVE_PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SessionFilter {
    All,
    Process(i32),
    Database(String),
    /// The session whose open transaction has this id.
    Transaction(i64),
}

impl SessionFilter {
    fn matches(&self, session: &SessionActivity) -> bool {
        match self {
            SessionFilter::All => true,
            SessionFilter::Process(process_id) => session.process_id == *process_id,
            SessionFilter::Database(name) => session.database == *name,
            SessionFilter::Transaction(xid) => session.transaction_number == Some(*xid),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Signal {
    Cancel,
    Terminate,
    /// A CancelRequest of the wire protocol. It is authorized by the session's secret cancel key,
    /// and not by a role's privileges.
    CancelWithKey(Vec<u8>),
}

impl Signal {
    pub(crate) fn deliver(&self, registry: &CancelRegistry, process_id: i32) -> bool {
        match self {
            Signal::Cancel => registry.cancel_by_process(process_id),
            Signal::Terminate => registry.terminate_by_process(process_id),
            Signal::CancelWithKey(key) => {
                registry.cancel(process_id, key);
                registry.contains(process_id)
            }
        }
    }
}

/// Lists the sessions of this node that match `filter`.
pub(crate) async fn list(
    services: &Services,
    filter: &SessionFilter,
) -> Option<Vec<SessionActivity>> {
    let mut missing = match filter {
        SessionFilter::Process(process_id) => [*process_id].into(),
        SessionFilter::All | SessionFilter::Database(_) | SessionFilter::Transaction(_) => {
            services.registry.clients()
        }
    };
    let mut found = Vec::new();
    let begun = Instant::now();
    loop {
        let shown = |process_id: &i32| Some(services.activity.get(*process_id)?.shown());
        let mut listed: Vec<SessionActivity> = missing.iter().filter_map(shown).collect();
        if let Some(processes) = services.peers.processes.get().map(Arc::clone) {
            listed.extend(runtime::spawn_blocking(move || processes.sessions()).await.ok()?);
        }
        found.extend(listed.into_iter().filter(|session| missing.remove(&session.process_id)));
        missing.retain(|process_id| services.registry.contains(*process_id));
        if missing.is_empty() || begun.elapsed() >= MOVE_TIMEOUT {
            break;
        }
        tokio::time::sleep(MOVE_PAUSE).await;
    }
    found.retain(|session| filter.matches(session));
    Some(found)
}

impl Replies {
    /// Merges the nodes' answers to `Request::Sessions` into one list, sorted by process id.
    pub fn into_sessions(self) -> Vec<SessionActivity> {
        let mut sessions = Vec::new();
        for response in self.responses {
            if let Response::Sessions(of_node) = response {
                sessions.extend(of_node);
            }
        }
        sessions.sort_by_key(|session| session.process_id);
        sessions
    }
}
