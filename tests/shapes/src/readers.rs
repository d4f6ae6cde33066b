//! Transactions that begin a read and then stay idle while the shape writes.
//!
//! A paused scan may pin what the engine held at its start, so a new one begins whenever the nodes
//! have written some more. At the end each must still give the rows of its snapshot.

use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::sync::oneshot;
use tokio_postgres::Client;

use crate::bounds::MIB;
use crate::bystanders::LEDGER_ROWS;
use crate::finding::{Finding, Outcome, expect_answer};
use crate::nodes::Nodes;
use crate::shape::{Idle, Shape, Size};
use crate::table::Questions;

const READERS_MAX: usize = 48;
/// A reader begins each time that a node has written this part of the table's size.
const READERS_PER_TABLE: u64 = 12;
/// The rows that a reader of its own writes inserts. They are more than a scan reads ahead.
const OWN_ROWS: u64 = 3_000;
const PAUSE: Duration = Duration::from_millis(50);

/// A paused read. Awaiting it resumes the read, checks the rows, and rolls the transaction back.
type Paused = LocalBoxFuture<'static, Outcome>;

pub struct Readers {
    shape: Shape,
    paused: Vec<Paused>,
    bytes_per_reader: u64,
    /// The next reader begins when a node has written this much.
    next_at_bytes: u64,
}

impl Readers {
    pub fn new(shape: Shape, size: Size) -> Readers {
        let table_bytes = size.of(shape.rows()) * shape.row_bytes;
        let bytes_per_reader = (table_bytes / READERS_PER_TABLE).max(8 * MIB);
        Readers { shape, paused: Vec::new(), bytes_per_reader, next_at_bytes: 0 }
    }

    /// Begins scans as the nodes write. It ends only with an error.
    pub async fn keep_opening(&mut self, nodes: &Nodes) -> Finding {
        while self.shape.pauses_scans() && self.paused.len() < READERS_MAX {
            let written = nodes.bytes_written();
            if written >= self.next_at_bytes {
                self.next_at_bytes = written + self.bytes_per_reader;
                match self.open_scan(nodes).await {
                    Ok(paused) => self.paused.push(paused),
                    Err(finding) => return finding.at("a new reader"),
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        std::future::pending().await
    }

    async fn open_scan(&self, nodes: &Nodes) -> Outcome<Paused> {
        let client = nodes.connect("admin").await?;
        let (setup, query, rows) = match self.shape.idle {
            Idle::OwnCursors | Idle::OwnPortals => {
                let insert = format!("insert into drafts select generate_series(1, {OWN_ROWS})");
                (insert, "select id from drafts", OWN_ROWS)
            }
            _ => (String::new(), "select id from ledger", LEDGER_ROWS),
        };
        let (paused, has_paused) = oneshot::channel();
        let (resume, is_resumed) = oneshot::channel::<()>();
        let pause = async move {
            // Either side may have been dropped, at the end of a step or of the run.
            let _ = paused.send(());
            let _ = is_resumed.await;
        };
        let is_portal = matches!(self.shape.idle, Idle::Portals | Idle::OwnPortals);
        let mut read = async move {
            let found = scan(client, &setup, query, is_portal, pause).await?;
            expect_answer("rows of a paused scan", &[found as i64], &[rows as i64])
        }
        .boxed_local();
        tokio::select! {
            Err(finding) = &mut read => return Err(finding),
            _ = has_paused => {}
        }
        // The read continues only when it is awaited again.
        drop(resume);
        Ok(read)
    }

    /// Takes a snapshot if the shape has one. The `questions` describe the tables now.
    pub async fn take_snapshot(
        &mut self,
        nodes: &Nodes,
        questions: impl FnOnce() -> Questions,
    ) -> Outcome {
        if self.shape.idle == Idle::Snapshot {
            let questions = questions();
            let client = nodes.connect("admin").await?;
            let begin = "begin isolation level repeatable read; select from ledger where id = 1";
            client.batch_execute(begin).await?;
            let read = async move {
                questions.ask(&client).await?;
                Ok(client.batch_execute("rollback").await?)
            };
            self.paused.push(read.boxed_local());
        }
        Ok(())
    }

    /// Resumes and ends all reads.
    pub async fn finish(self) -> Outcome {
        for read in self.paused {
            read.await?;
        }
        Ok(())
    }
}

/// Reads one row of `query`, awaits `pause`, and reads the rest. Returns the number of rows.
async fn scan(
    mut client: Client,
    setup: &str,
    query: &str,
    is_portal: bool,
    pause: impl Future<Output = ()>,
) -> Outcome<u64> {
    let transaction = client.transaction().await?;
    transaction.batch_execute(setup).await?;
    let rows = if is_portal {
        let portal = transaction.bind(query, &[]).await?;
        let first = transaction.query_portal(&portal, 1).await?.len();
        pause.await;
        (first + transaction.query_portal(&portal, 0).await?.len()) as u64
    } else {
        transaction.batch_execute(&format!("declare paused no scroll cursor for {query}")).await?;
        let first = transaction.execute("fetch 1 from paused", &[]).await?;
        pause.await;
        first + transaction.execute("move forward all in paused", &[]).await?
    };
    transaction.rollback().await?;
    Ok(rows)
}
