//! Checks listen-then-query: after LISTEN, each commit is visible to the next query, or is notified
//! once and in commit order.
//!
//! Each write increments the counter of a topic and notifies its own id. The key of its row is the
//! topic, and the value is the counter. So the commits of one topic have a known order. Those of
//! different topics are ordered if one was acknowledged before the other was sent.
//!
//! A session may end at any time, so a notification counts as lost once a later one has arrived.
//!
//! Checks: N1

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

use super::{History, Row, Violation, numbers};
use crate::history::Status;

/// What one session saw between LISTEN and UNLISTEN, or its end.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Listener {
    /// Each topic and its counter, as the query after LISTEN returned them.
    pub visible: Vec<(u64, u64)>,
    /// The writes that were notified, in order of arrival.
    pub notified: Vec<u64>,
    /// A write of this session whose notification never came, although queries were answered.
    pub overdue: Option<u64>,
}

#[derive(Default)]
struct Topic {
    /// The write that set the counter to each value.
    writes: BTreeMap<u64, u64>,
    /// For each acknowledgement in order: its position, and the highest value acknowledged so far.
    acknowledged: Vec<(u64, u64)>,
}

impl Topic {
    fn acknowledged_before(&self, position: u64) -> u64 {
        let count = self.acknowledged.partition_point(|(at, _)| *at < position);
        self.acknowledged[..count].last().map_or(0, |(_, value)| *value)
    }
}

pub fn check(history: &History) -> Vec<Violation> {
    let Some(rows) = &history.rows else { return Vec::new() };
    let mut topics = BTreeMap::<u64, Topic>::new();
    for row in rows {
        let topic = topics.entry(row.key).or_default();
        topic.writes.insert(row.value, row.write);
        let write = history.write(row.write).filter(|write| write.status == Status::Committed);
        topic.acknowledged.extend(write.map(|write| (write.completed, row.value)));
    }
    for Topic { acknowledged, .. } in topics.values_mut() {
        acknowledged.sort_unstable();
        let mut highest = 0;
        for (_, value) in acknowledged {
            highest = highest.max(*value);
            *value = highest;
        }
    }
    let rows: BTreeMap<u64, &Row> = rows.iter().map(|row| (row.write, row)).collect();
    let mut violations = numbers::check(history, "lost-update");
    violations.extend(history.listeners.iter().enumerate().filter_map(|(index, listener)| {
        let (name, problem) = first_problem(history, &rows, &topics, listener)?;
        Some(Violation { name, description: format!("listener {index} {problem}") })
    }));
    violations
}

fn first_problem(
    history: &History,
    rows: &BTreeMap<u64, &Row>,
    topics: &BTreeMap<u64, Topic>,
    listener: &Listener,
) -> Option<(&'static str, String)> {
    let who = |id| history.describe(id);
    let misordered = |(first, second)| {
        let text = format!("got {} before {}, which committed first", who(first), who(second));
        ("misordered-notification", text)
    };
    let (mut notified, mut latest) = (BTreeSet::new(), BTreeMap::<u64, &Row>::new());
    for &id in &listener.notified {
        let Some(&row) = rows.get(&id) else {
            return Some(("false-notification", format!("got {}, which has no row", who(id))));
        };
        if !notified.insert(id) {
            return Some(("repeated-notification", format!("got {} twice", who(id))));
        }
        if let Some(before) = latest.insert(row.key, row).filter(|one| one.value > row.value) {
            return Some(misordered((before.write, id)));
        }
    }
    if let Some(pair) = history.against_real_time(listener.notified.iter().copied()) {
        return Some(misordered(pair));
    }
    let sent_last = notified.iter().filter_map(|id| Some(history.write(*id)?.invoked)).max();
    for (key, visible) in &listener.visible {
        let Some(topic) = topics.get(key) else { continue };
        let due = topic.acknowledged_before(sent_last.unwrap_or(0));
        let due = due.max(latest.get(key).map_or(0, |row| row.value));
        let later = topic.writes.range((Excluded(*visible), Unbounded));
        let mut required = later.take_while(|(value, _)| **value <= due);
        if let Some((value, id)) = required.find(|(_, id)| !notified.contains(*id)) {
            let text = format!(
                "read counter {key} as {visible} after LISTEN, and got later notifications, but \
                 not that of {}, which set it to {value}",
                who(*id)
            );
            return Some(("lost-notification", text));
        }
    }
    listener.overdue.map(|id| ("lost-notification", format!("never got its own {}", who(id))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status::{Committed, Failed, Unknown};
    use crate::applications::tests::{concurrent, names, sequential};

    /// T0, T2 and T3 increment topic 1, and T1 increments topic 2.
    fn overlapping() -> History {
        let rows = [[0, 1, 1], [1, 2, 1], [2, 1, 2], [3, 1, 3]];
        concurrent(&[Committed, Committed, Unknown, Committed, Failed], &rows)
    }

    fn found(mut history: History, visible: [u64; 2], notified: &[u64]) -> Vec<&'static str> {
        let (visible, notified) = ((1..).zip(visible).collect(), notified.to_vec());
        history.listeners.push(Listener { visible, notified, overdue: None });
        names(check(&history))
    }

    #[test]
    fn commit_may_be_visible_or_notified_or_both_and_a_session_may_end_early() {
        for (visible, notified) in
            [([0, 0], &[0, 1, 2, 3][..]), ([2, 1], &[3]), ([2, 1], &[0, 3]), ([0, 0], &[0])]
        {
            assert!(found(sequential(overlapping()), visible, notified).is_empty(), "{notified:?}");
        }
        assert!(found(overlapping(), [0, 0], &[]).is_empty());
    }

    #[test]
    fn wrong_notifications_of_one_topic_are_found() {
        for (visible, notified, name) in [
            (0, &[2, 3][..], "lost-notification"),
            (1, &[3], "lost-notification"),
            (0, &[0, 3], "lost-notification"),
            (0, &[0, 0], "repeated-notification"),
            (0, &[0, 3, 2], "misordered-notification"),
            (0, &[0, 4], "false-notification"),
        ] {
            assert_eq!(found(overlapping(), [visible, 1], notified), [name], "{notified:?}");
        }
    }

    #[test]
    fn topics_are_ordered_only_by_real_time() {
        for (notified, name) in
            [(&[0, 2][..], "lost-notification"), (&[1, 0], "misordered-notification")]
        {
            assert!(found(overlapping(), [0, 0], notified).is_empty(), "{notified:?}");
            assert_eq!(found(sequential(overlapping()), [0, 0], notified), [name]);
        }
    }

    #[test]
    fn listener_that_stays_connected_without_its_own_notification_is_found() {
        let mut history = overlapping();
        history.listeners.push(Listener { overdue: Some(3), ..Listener::default() });
        assert_eq!(names(check(&history)), ["lost-notification"]);
    }
}
