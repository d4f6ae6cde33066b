//! Checks a client-side history at an isolation level, in linear time.
//!
//! This module builds the dependency graph that the crate documentation describes. Failed
//! transactions add no edges. A transaction with an unknown outcome may have committed, so its
//! writes get incoming edges, and also outgoing edges once another transaction has read them. The
//! reads of such a transaction are ignored, and no transaction is ordered after it by real time.

use crate::graph::{Builder, Graph, Reason};
use crate::history::{History, Status};
use crate::report::Report;
use crate::versions::{KeyVersions, Versions, infer};
use crate::witness;

/// The isolation level to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// Reads see only committed writes, and no cycle consists of writes and the reads of them.
    ReadCommitted,
    /// Plain snapshot isolation, which holds even if clocks exceed their error bound.
    Snapshot,
    /// Snapshot isolation in which each client also sees its own earlier commits.
    SessionSnapshot,
    /// A transaction also sees every commit that was acknowledged before it began.
    StrongSnapshot,
    Serializable,
    StrictSerializable,
}

impl Level {
    pub(crate) fn is_serializable(self) -> bool {
        matches!(self, Level::Serializable | Level::StrictSerializable)
    }

    pub(crate) fn is_snapshot(self) -> bool {
        matches!(self, Level::Snapshot | Level::SessionSnapshot | Level::StrongSnapshot)
    }

    pub(crate) fn real_time(self) -> bool {
        matches!(self, Level::StrongSnapshot | Level::StrictSerializable)
    }

    /// This isolation level without the requirements of session order and real-time order.
    fn plain(self) -> Level {
        match self {
            Level::ReadCommitted => Level::ReadCommitted,
            Level::Snapshot | Level::SessionSnapshot | Level::StrongSnapshot => Level::Snapshot,
            Level::Serializable | Level::StrictSerializable => Level::Serializable,
        }
    }
}

/// Assigns numbers to the nodes of the dependency graph. The transactions come first, then the
/// events that represent real-time order, and then two auxiliary nodes (hubs) for each key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    is_serializable: bool,
    transactions: u32,
    hubs: u32,
    end: u32,
}

impl Layout {
    fn new(history: &History, keys: usize, level: Level) -> Layout {
        let transactions = history.transactions.len() as u32;
        let points = if level.is_serializable() { transactions } else { transactions * 2 };
        let hubs = points + if level.real_time() { history.events } else { 0 };
        Layout {
            is_serializable: level.is_serializable(),
            transactions,
            hubs,
            end: hubs + keys as u32 * 2,
        }
    }

    fn start(&self, transaction: u32) -> u32 {
        if self.is_serializable { transaction } else { transaction * 2 }
    }

    fn commit(&self, transaction: u32) -> u32 {
        if self.is_serializable { transaction } else { transaction * 2 + 1 }
    }

    fn event(&self, event: u32) -> u32 {
        self.start(self.transactions) + event
    }

    /// The transaction that a node of the dependency graph belongs to. `None` for the auxiliary
    /// nodes, which represent real-time events or the unread appends of a key.
    pub fn transaction(&self, node: u32) -> Option<u32> {
        let transaction = if self.is_serializable { node } else { node / 2 };
        (transaction < self.transactions).then_some(transaction)
    }
}

/// Checks a history at an isolation level.
pub fn check(history: &History, level: Level) -> Report {
    let mut report = Report::default();
    let versions = infer(history, level, &mut report);
    count(history, &versions, &mut report);
    let (layout, graph) = build_graph(history, &versions, level.plain(), &mut report);
    let components = graph.components();
    if level.is_serializable() {
        report.counters.skews = components.len() as u64;
    } else {
        let mut ignored = Report::default();
        let (_, serial) = build_graph(history, &versions, Level::Serializable, &mut ignored);
        report.counters.skews = serial.components().len() as u64;
    }
    witness::explain(&graph, &layout, &components, &versions, level, &mut report);
    drop(graph);
    if level != level.plain() {
        let mut ignored = Report::default();
        let (layout, graph) = build_graph(history, &versions, level, &mut ignored);
        let all = graph.components();
        // Report cycles that depend on session order or real-time order only if the data
        // dependencies alone form no cycle. A cycle of data dependencies has already been reported
        // above.
        let more: Vec<Vec<u32>> = if components.is_empty() { all } else { Vec::new() };
        witness::explain(&graph, &layout, &more, &versions, level, &mut report);
    }
    report
}

fn count(history: &History, versions: &Versions, report: &mut Report) {
    let counters = &mut report.counters;
    for (one, applied) in history.transactions.iter().zip(&versions.applied) {
        match one.status {
            Status::Committed => counters.committed += 1,
            Status::Failed => counters.failed += 1,
            Status::Unknown => {
                counters.unknown += 1;
                counters.unknown_applied += u64::from(*applied);
            }
        }
    }
}

fn build_graph(
    history: &History,
    versions: &Versions,
    level: Level,
    report: &mut Report,
) -> (Layout, Graph) {
    let layout = Layout::new(history, versions.keys.len(), level);
    let mut builder = Builder::default();
    for index in 0..layout.transactions {
        builder.add(layout.start(index), layout.commit(index), Reason::Structural, 0);
    }
    for (number, key) in versions.keys.iter().enumerate() {
        add_write_edges(history, key, number as u32, &layout, &mut builder, report);
    }
    add_read_edges(history, versions, level, &layout, &mut builder, report);
    if level.real_time() {
        add_real_time_edges(history, &layout, &mut builder);
    }
    if level == Level::SessionSnapshot {
        add_session_edges(history, &layout, &mut builder);
    }
    (layout, builder.freeze(layout.end as usize))
}

fn may_have_committed(history: &History, writer: u32) -> bool {
    history.transactions[writer as usize].status != Status::Failed
}

/// The auxiliary graph node (hub) for the unobserved appends to `key`, which are those that no read
/// saw. The hub orders them after the last observed append. One edge leads from the writer of that
/// append to the hub, and one edge leads from the hub to the writer of each unobserved append. This
/// keeps the number of edges linear.
fn hub_of_writes(layout: &Layout, key: u32) -> u32 {
    layout.hubs + key * 2
}

fn hub_of_reads(layout: &Layout, key: u32) -> u32 {
    layout.hubs + key * 2 + 1
}

fn add_write_edges(
    history: &History,
    key: &KeyVersions,
    number: u32,
    layout: &Layout,
    builder: &mut Builder,
    report: &mut Report,
) {
    let mut before: Option<u32> = None;
    for version in key.order.iter().filter(|version| may_have_committed(history, version.writer)) {
        if let Some(writer) = before.filter(|writer| *writer != version.writer) {
            let (from, to) = (layout.commit(writer), layout.start(version.writer));
            builder.add(from, to, Reason::WriteWrite, number);
            report.counters.write_write += 1;
        }
        before = Some(version.writer);
    }
    if let Some(writer) = before.filter(|_| !key.unobserved.is_empty()) {
        let hub = hub_of_writes(layout, number);
        builder.add(layout.commit(writer), hub, Reason::WriteWrite, number);
    }
    for version in &key.unobserved {
        let (start, commit) = (layout.start(version.writer), layout.commit(version.writer));
        builder.add(hub_of_writes(layout, number), start, Reason::Structural, number);
        builder.add(hub_of_reads(layout, number), commit, Reason::Structural, number);
    }
}

fn add_read_edges(
    history: &History,
    versions: &Versions,
    level: Level,
    layout: &Layout,
    builder: &mut Builder,
    report: &mut Report,
) {
    for read in &versions.reads {
        let key = &versions.keys[read.key as usize];
        let (seen, missed) = key.order.split_at(read.seen as usize);
        let start = layout.start(read.reader);
        let last = seen.iter().rev().find(|version| may_have_committed(history, version.writer));
        if let Some(version) = last.filter(|version| version.writer != read.reader) {
            builder.add(layout.commit(version.writer), start, Reason::WriteRead, read.key);
            report.counters.write_read += 1;
        }
        if level == Level::ReadCommitted {
            continue;
        }
        match missed.iter().find(|version| may_have_committed(history, version.writer)) {
            Some(next) if next.writer != read.reader => {
                builder.add(start, layout.commit(next.writer), Reason::ReadWrite, read.key);
                report.counters.read_write += 1;
            }
            Some(_) => {}
            None if key.unobserved.iter().any(|version| version.writer == read.reader) => {
                // Normally, a read is ordered before all appends to its key that no read observed,
                // by one edge to an auxiliary node (the hub). Here the reader made one of those
                // appends, so that edge would order the reader before itself. Add direct edges to
                // the other writers instead.
                for version in &key.unobserved {
                    if version.writer != read.reader {
                        let commit = layout.commit(version.writer);
                        builder.add(start, commit, Reason::ReadWrite, read.key);
                    }
                }
            }
            None if !key.unobserved.is_empty() => {
                let hub = hub_of_reads(layout, read.key);
                builder.add(start, hub, Reason::ReadWrite, read.key);
                report.counters.read_write += 1;
            }
            None => {}
        }
    }
}

fn add_real_time_edges(history: &History, layout: &Layout, builder: &mut Builder) {
    for event in 1..history.events {
        builder.add(layout.event(event - 1), layout.event(event), Reason::RealTime, 0);
    }
    for (index, one) in history.transactions.iter().enumerate() {
        let index = index as u32;
        if let Some(completed) = one.completed.filter(|_| one.status == Status::Committed) {
            builder.add(layout.commit(index), layout.event(completed), Reason::RealTime, 0);
        }
        if one.status != Status::Failed {
            builder.add(layout.event(one.invoked), layout.start(index), Reason::RealTime, 0);
        }
    }
}

fn add_session_edges(history: &History, layout: &Layout, builder: &mut Builder) {
    let mut last: std::collections::HashMap<u32, u32> = std::collections::HashMap::new();
    for (index, one) in history.transactions.iter().enumerate() {
        if one.status == Status::Failed {
            continue;
        }
        let index = index as u32;
        if let Some(before) = last.get(&one.process) {
            builder.add(layout.commit(*before), layout.start(index), Reason::Process, 0);
        }
        if one.status == Status::Committed {
            last.insert(one.process, index);
        }
    }
}
