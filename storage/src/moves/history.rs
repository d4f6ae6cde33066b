//! Copies the old versions of a row that has too many for one page, newest first.
//!
//! They are stored in `Undo` before the row itself. A record there is found only through the version
//! that superseded it, so the records of an unfinished copy are never read, and need no stored state.

use bytes::Bytes;
use protocol::Timestamp;

use super::{PageError, PageRequest, SlotPage};
use crate::engine::{KvEngine, WriteBatch};
use crate::undo::Superseded;

/// The progress of copying the versions of `key` that were superseded up to `until`.
#[derive(Clone, Debug)]
pub struct RowHistory {
    key: Bytes,
    until: Timestamp,
    /// The versions that reads from here on need are stored.
    since: Timestamp,
    /// The oldest timestamp at which the donor can read.
    goal: Timestamp,
}

impl RowHistory {
    /// The versions that `page` lacks; `None` if it lacks none.
    pub fn missing_from(page: &SlotPage) -> Option<RowHistory> {
        let (key, goal) = (page.rows.last()?.0.clone(), page.uncut_since?);
        Some(RowHistory { key, until: page.since, since: page.since, goal })
    }

    /// The request for the next older versions, given that of the page. `None` once they are all
    /// stored. `earlier` is a finished copy, whose versions are not copied again.
    pub fn next_request(
        &mut self,
        page: &PageRequest,
        earlier: Option<&RowHistory>,
    ) -> Option<PageRequest> {
        if let Some(earlier) = earlier.filter(|one| one.key == self.key && one.until >= self.since)
        {
            self.since = self.since.min(earlier.since);
            return None;
        }
        (self.since > self.goal).then(|| PageRequest {
            from: self.key.clone(),
            tau: self.since.previous(),
            ..page.clone()
        })
    }

    /// Lets `page` be read as far back as the stored versions allow.
    pub fn complete(&self, page: &mut SlotPage) {
        page.since = self.since.max(self.goal);
    }

    /// Converts the answer to [`RowHistory::next_request`] into writes, and returns the progress
    /// after them.
    pub(crate) fn batch(
        &self,
        answer: &SlotPage,
        engine: &dyn KvEngine,
    ) -> Result<(WriteBatch, RowHistory), PageError> {
        let row = answer.rows.first().filter(|(key, _)| *key == self.key);
        let versions = row.map_or(&[][..], |(_, versions)| versions);
        let goal = answer.uncut_since.unwrap_or(answer.since);
        let is_cut = row.is_some() && answer.rows.len() == 1;
        let since = if is_cut { answer.since } else { goal };
        let times = || versions.iter().map(|(tau, _)| *tau).chain([self.since]);
        if since >= self.since || !times().is_sorted_by(|older, newer| older < newer) {
            return Err(PageError::Invalid("it does not continue the row's history"));
        }
        let (mut batch, mut jumps) = (WriteBatch::new(), None);
        for ((tau, value), at) in versions.iter().zip(times().skip(1)) {
            let old = Superseded { key: &self.key, tau: *tau, value: value.as_deref(), jumps };
            jumps = Some(old.store(at, engine, &mut batch)?);
        }
        Ok((batch, RowHistory { since, goal: goal.max(self.goal), ..self.clone() }))
    }
}
