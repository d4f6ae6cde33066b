//! Commits and the node's answers, as a query processor in a process of its own asks for them.

use std::sync::Arc;

use encoding::read_datum;
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::transaction::{CommitRequest, Outcome, Refusal, TransactionStatus};
use protocol::{ClusterVersion, TableId, Timestamp, TransactionId};
use types::Datum;

use crate::process::lines::Lines;
use crate::process::messages::{Question, Wish};
use crate::services::NodeView;

pub struct FarCommit {
    pub lines: Arc<Lines>,
}

impl FarCommit {
    fn send(&self, session: Option<i32>, request: CommitRequest) -> BoxFuture<Outcome> {
        let lines = Arc::clone(&self.lines);
        Box::pin(async move {
            let number = lines.next_commit();
            let answered = lines.wish(&Wish::Commit { session, number, request }).await;
            if let Ok(Outcome::Refused(Refusal::TooOld { floor })) = &answered {
                lines.known.note_floor(*floor);
            }
            answered.unwrap_or_else(|gone| Outcome::Unknown { reason: gone.to_string() })
        })
    }
}

impl Commit for FarCommit {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
        self.send(None, request)
    }

    fn commit_for(&self, session: i32, request: CommitRequest) -> BoxFuture<Outcome> {
        self.send(Some(session), request)
    }

    fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus> {
        let lines = Arc::clone(&self.lines);
        Box::pin(async move {
            lines.wish(&Wish::Status { id }).await.unwrap_or(TransactionStatus::Forgotten)
        })
    }
}

pub struct FarView {
    pub lines: Arc<Lines>,
    /// The node's number in its cluster.
    pub number: u32,
}

impl NodeView for FarView {
    fn stored_bytes(&self, table: TableId, index: Option<u16>) -> u64 {
        self.lines.ask(&Question::StoredBytes { table, index }).unwrap_or_default()
    }

    fn system_rows(&self, relation: &str) -> Option<Vec<Vec<Datum>>> {
        let question = Question::SystemRows { relation: relation.to_owned() };
        let rows: Option<Vec<Vec<Vec<u8>>>> = self.lines.ask(&question).ok()?;
        let value = |bytes: Vec<u8>| read_datum(&mut &bytes[..]).ok();
        rows?.into_iter().map(|row| row.into_iter().map(value).collect()).collect()
    }

    fn reload_configuration(&self) -> bool {
        self.lines.ask(&Question::ReloadConfiguration).unwrap_or(false)
    }

    fn number(&self) -> u32 {
        self.number
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.lines.known.cluster_version()
    }

    fn others_commit(&self) -> bool {
        self.lines.known.others_commit()
    }

    /// The node learns of readers by what they wait for.
    fn reader_begins(&self) -> Timestamp {
        self.lines.known.floor()
    }

    fn rows_dropped(&self, prefixes: Vec<Vec<u8>>) {
        if let Err(gone) = self.lines.ask::<()>(&Question::RowsDropped { prefixes }) {
            // The node looks for leftovers when it starts.
            tracing::warn!(%gone, "dropped rows are left behind");
        }
    }
}
