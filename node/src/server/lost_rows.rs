//! Tells storage which rows of a bad block nobody needs, such as those of a dropped index.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use query_processor::inspection::used_keys;
use storage::engine::{KeyRange, Space};
use storage::repair::Repair;

use crate::http::NodeStatus;

const POLL: Duration = Duration::from_secs(1);

/// How hard [`give_up_unused`] tries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    Catalog,
    /// Also reads the tables whose large values may be lost.
    Rows,
}

/// Runs until the runtime shuts down.
pub async fn run(status: Arc<NodeStatus>) {
    loop {
        runtime::ticks::next(POLL).await;
        if Repair::of(status.member.storage()).is_some_and(|it| !it.unreadable().is_empty()) {
            let status = Arc::clone(&status);
            let _ =
                runtime::spawn_blocking(move || give_up_unused(&status, Evidence::Catalog)).await;
        }
    }
}

/// Blocks. After a failure, the rows count as needed until the next call.
pub fn give_up_unused(status: &NodeStatus, evidence: Evidence) {
    if let Err(reason) = try_give_up_unused(status, evidence) {
        tracing::debug!(reason, "could not tell which rows of a bad block are needed");
    }
}

fn try_give_up_unused(status: &NodeStatus, evidence: Evidence) -> Result<(), String> {
    let (repair, membership) = (Repair::of(status.member.storage()), status.member.membership());
    let Some((repair, processors)) = repair.zip(status.processors.get()) else { return Ok(()) };
    let mut lost = repair.unreadable();
    lost.retain(|(range, _)| range.space == Space::Latest);
    let Some(written_by) = lost.iter().map(|(_, at)| *at).max() else { return Ok(()) };
    // The open transactions of an unreachable node are not known.
    if !membership.peers().into_iter().all(|node| membership.is_reachable(node as u32)) {
        return Ok(());
    }
    let used = used_keys(&processors.services, written_by).map_err(|error| error.to_string())?;
    let Some(mut used) = used else { return Ok(()) };
    if evidence == Evidence::Rows {
        let bounds = lost.iter().map(|(range, _)| (range.start.clone(), range.end.clone()));
        used.without_absent_values(&processors.services, &Vec::from_iter(bounds));
    }
    let unused = Vec::from_iter(lost.iter().flat_map(|(range, _)| outside(range, &used.ranges)));
    if unused.is_empty() {
        return Ok(());
    }
    repair.give_up_rows(&unused, used.tau).map_err(|error| error.to_string())
}

/// The parts of `range` that are in none of `used`, which are ordered by their starts.
fn outside(range: &KeyRange, used: &[(Bytes, Bytes)]) -> Vec<KeyRange> {
    let (mut parts, mut rest) = (Vec::new(), range.clone());
    for (start, end) in used.iter().filter(|(_, end)| *end > range.start) {
        if rest.is_empty() {
            break;
        }
        parts.push(rest.clone().within(&[], Some(start)));
        rest = rest.within(end, None);
    }
    parts.push(rest);
    parts.retain(|part| !part.is_empty());
    parts
}
