//! Deletes the notifications that are [stored](super::stored) as rows. A cluster writes those only until
//! its upgrade is finalized, and this task then sleeps.

use std::time::Duration;

use commit::errors;
use limits::shared::Mutex;
use protocol::Timestamp;
use protocol::storage::{Direction, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::Write;
use tokio::sync::Notify;
use types::SqlResult;

use super::Host;
use super::stored::key_at;

/// How long a row is kept. Nodes of release 0.5.0 read it for up to a minute.
pub const ROWS_KEPT: Duration = Duration::from_secs(180);
/// How often expired rows are deleted during the time for which a row is kept.
const SWEEPS_PER_LIFETIME: u32 = 18;
/// The most rows that one transaction deletes.
const DELETED_ROWS: Threshold = Threshold::new(1_000, 1..=8);

#[derive(Default)]
pub(super) struct Expiry {
    /// The first and the last time that the keys of the remaining rows may have.
    rows: Mutex<Option<(Timestamp, Timestamp)>>,
    noted: Notify,
}

impl Expiry {
    pub fn note_rows(&self, first: Timestamp, last: Timestamp) {
        let mut rows = self.rows.lock();
        *rows = Some(rows.map_or((first, last), |known| (known.0.min(first), known.1.max(last))));
        self.noted.notify_one();
    }

    pub async fn run(&self, host: &dyn Host, kept: Duration) {
        let kept_nanos = u64::try_from(kept.as_nanos()).unwrap_or(u64::MAX);
        loop {
            self.noted.notified().await;
            tokio::time::sleep(kept / SWEEPS_PER_LIFETIME).await;
            let Some((mut first, last)) = self.rows.lock().take() else { continue };
            let end = host.clock().now().earliest.minus_nanos(kept_nanos);
            if first < end {
                match delete(host, first, end).await {
                    Ok(()) => first = end,
                    Err(error) => tracing::debug!(%error, "could not delete old notifications"),
                }
            }
            if first <= last {
                self.note_rows(first, last);
            }
        }
    }
}

/// Deletes all rows whose keys have a time in `first..end`.
async fn delete(host: &dyn Host, first: Timestamp, end: Timestamp) -> SqlResult<()> {
    let (mut start, end) = (key_at(first), key_at(end));
    loop {
        let request = ScanRequest {
            start,
            end: end.clone(),
            tau: host.storage().watermark(),
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        };
        let writes = deletions(host, request)?;
        let Some(last) = writes.last() else { return Ok(()) };
        start = [&last.key[..], &[0]].concat().into();
        host.committer().run_internal_transaction(|_| Ok((writes.clone(), ()))).await?;
    }
}

fn deletions(host: &dyn Host, request: ScanRequest) -> SqlResult<Vec<Write>> {
    let mut cursor = host.storage().scan(request).map_err(errors::from_read)?;
    let (mut rows, mut writes, mut more) = (Vec::new(), Vec::new(), true);
    while more && writes.len() < DELETED_ROWS.get() {
        more = cursor.next_batch(&mut rows, 64).map_err(errors::from_read)?;
        writes.extend(rows.drain(..).map(|row| Write { key: row.key, value: None, class: None }));
    }
    Ok(writes)
}
