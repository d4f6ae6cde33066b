//! Compares what each session has heard with the commits in the journals.

use std::collections::{BTreeMap, BTreeSet};

use coordination::notifications::stored::{RowId, key_prefix};
use protocol::Timestamp;
use protocol::transaction::DecidedTransaction;

use super::{HEARD_LATE, Heard, Record, Session};
use crate::clock::SECOND;
use crate::trace::Trace;

/// The number of the transaction whose notifications `commit` sends.
fn number_of(commit: &DecidedTransaction) -> Option<u64> {
    commit.writes.system_writes().find_map(|write| {
        let (id, _): (&RowId, _) =
            write.key.strip_prefix(&key_prefix()[..])?.split_first_chunk()?;
        Some(u128::from_be_bytes(*id) as u64)
    })
}

pub(super) fn judge(record: &Record, committed: &[DecidedTransaction], trace: &Trace) {
    let commits = committed.iter().filter_map(|one| Some((number_of(one)?, one.tau_commit)));
    let commits: BTreeMap<u64, Timestamp> = commits.collect();
    for session in &record.sessions {
        check_heard(session, &commits, trace);
        check_complete(session, record, &commits, trace);
    }
}

fn check_heard(session: &Session, commits: &BTreeMap<u64, Timestamp>, trace: &Trace) {
    let (node, mut seen, mut last) = (session.node, BTreeSet::new(), (Timestamp::ZERO, (0, 0)));
    for &Heard { sent, visible, watermark } in &session.heard {
        let fault = |kind| trace.fault(format!("Notification {kind}: node {node} hears {sent:?}"));
        let Some(&tau) = commits.get(&sent.0) else {
            fault("not committed");
            continue;
        };
        if tau > visible.min(watermark) {
            fault("early");
        }
        if !seen.insert(sent) {
            fault("repeated");
        }
        let (last_tau, last_sent) = std::mem::replace(&mut last, (tau, sent));
        if tau < last_tau || sent.0 == last_sent.0 && sent.1 < last_sent.1 {
            fault("out of order");
        }
        if visible.nanos_since(tau) > SECOND {
            trace.mark(HEARD_LATE);
        }
    }
}

/// A session that has heard a commit must have heard the earlier ones that were not visible at LISTEN.
fn check_complete(
    session: &Session,
    record: &Record,
    commits: &BTreeMap<u64, Timestamp>,
    trace: &Trace,
) {
    let all: BTreeSet<_> = session.heard.iter().map(|one| one.sent).collect();
    for subscription in &session.subscriptions {
        let heard = &session.heard[..subscription.ended_after.unwrap_or(session.heard.len())];
        let Some(last) = heard.last().and_then(|one| commits.get(&one.sent.0)) else { continue };
        let due = commits.iter().filter(|(_, tau)| subscription.visible < **tau && *tau <= last);
        for (number, tau) in due {
            for (place, channel) in record.sent[number].iter().enumerate() {
                if *channel == subscription.channel && !all.contains(&(*number, place)) {
                    let (node, visible) = (session.node, subscription.visible);
                    trace.fault(format!(
                        "Notification lost: node {node} listens from {visible} on, and misses {number} of {tau}"
                    ));
                }
            }
        }
    }
}
