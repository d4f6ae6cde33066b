//! Checks the record of the `barriers` workload against the commits and the leases in the journals.
//!
//! | fault | requires |
//! | --- | --- |
//! | missed | a writer whose snapshot lacks a lease does not commit after its barrier |
//! | beside | no writer and no schema change commit concurrently |
//! | moved | a snapshot moves to a barrier only if the transaction's read is unchanged |
//! | ignored | a writer whose snapshot has a lease does not commit while that is valid |
//! | renewed | the lease of an idle transaction is not renewed |
//! | waited | without faults, nobody waits for long while no lease is valid |

use std::collections::{BTreeMap, BTreeSet};

use commit::timestamp_of;
use protocol::key::SystemIndex;
use protocol::transaction::DecidedTransaction;
use protocol::{TableId, Timestamp};
use uuid::Uuid;

use super::session::{DATABASE, LEASE, setting};
use super::{Barrier, Record, Transaction};
use crate::clock::MILLI;
use crate::trace::Trace;

/// More than clocks differ, and than a commit takes to reach all nodes without faults.
const SLACK: u64 = 400 * MILLI;

/// The expiry of each holder's lease, from each commit that changed one.
struct Leases(Vec<(Timestamp, BTreeMap<Uuid, Timestamp>)>);

impl Leases {
    fn of(journals: &[&DecidedTransaction]) -> Leases {
        let key = [&SystemIndex::TableLockLeases.prefix()[..], &DATABASE.to_be_bytes()].concat();
        let version = |commit: &&DecidedTransaction| {
            let write = commit.writes.system_writes().find(|write| write.key == &key[..])?;
            let decode = |value| postcard::from_bytes(value).expect("a list of leases");
            let all: Vec<(Uuid, i64, BTreeSet<TableId>)> = write.value.map_or(Vec::new(), decode);
            let all = all.into_iter().map(|(holder, until, _)| (holder, timestamp_of(until)));
            Some((commit.tau_commit, all.collect()))
        };
        Leases(journals.iter().filter_map(version).collect())
    }

    fn at(&self, tau: Timestamp) -> impl Iterator<Item = (&Uuid, &Timestamp)> {
        self.0.iter().rfind(|(at, _)| *at <= tau).into_iter().flat_map(|(_, leases)| leases)
    }

    /// The versions of a holder's lease: when each was committed, and when it expires.
    fn of_holder(&self, holder: Uuid) -> impl Iterator<Item = (Timestamp, Timestamp)> {
        self.0.iter().filter_map(move |(at, leases)| Some((*at, *leases.get(&holder)?)))
    }
}

pub fn judge(record: &Record, journals: &[DecidedTransaction], trace: &Trace) {
    let fault = |what: String| trace.fault(format!("Barriers K6: {what}"));
    let mut journals = Vec::from_iter(journals);
    journals.sort_by_key(|commit| commit.tau_commit);
    let leases = Leases::of(&journals);
    let times = BTreeMap::from_iter(journals.iter().map(|commit| (commit.id.0, commit.tau_commit)));
    let committed = |is_ddl: bool| {
        let interval = |one: &Transaction| {
            Some((one.snapshot, one.id.attempts().find_map(|id| times.get(&id.0).copied())?))
        };
        let kind = record.transactions.iter().filter(|one| one.is_ddl == is_ddl);
        Vec::from_iter(kind.filter_map(interval))
    };
    let (writers, changes, setting) = (committed(false), committed(true), setting());
    for &Barrier { holder, read_at, tau } in &record.barriers {
        let leased = leases.of_holder(holder).next().map_or(tau, |(at, _)| at);
        if writers.iter().any(|(snapshot, at)| *snapshot < leased && tau < *at) {
            fault(format!("missed: a writer commits after the barrier at {tau}"));
        }
        let is_between = |at| read_at.is_some_and(|read_at| read_at < at && at <= tau);
        let between = journals.iter().filter(|commit| is_between(commit.tau_commit));
        if between.flat_map(|commit| commit.writes.iter()).any(|write| write.key == &setting[..]) {
            fault(format!("moved: a read has changed before the barrier at {tau}"));
        }
    }
    for (snapshot, at) in &writers {
        if changes.iter().any(|(ddl_snapshot, ddl_at)| snapshot < ddl_at && ddl_snapshot < at) {
            fault(format!("beside: a schema change is concurrent with the writer at {at}"));
        }
    }
    let Some(plan) = record.plan.as_ref().filter(|plan| !plan.clocks_beyond) else { return };
    let slack = SLACK + 2 * plan.clock_bound;
    for (snapshot, at) in &writers {
        for (holder, until) in leases.at(*snapshot) {
            if at.plus_nanos(slack) < *until && leases.at(*at).any(|(other, _)| other == holder) {
                fault(format!("ignored: the writer at {at} commits during a lease"));
            }
        }
    }
    for (holder, since) in &record.idle {
        // A renewal that has begun may be retried, which only faults make slow.
        let latest = since.plus_nanos(2 * LEASE.as_nanos() as u64 + slack);
        if plan.mix == "calm" && leases.of_holder(*holder).any(|(_, until)| until > latest) {
            fault(format!("renewed: a lease that is idle since {since}"));
        }
    }
    for (began, ended) in record.waits.iter().filter(|_| plan.mix == "calm") {
        let from = ended.minus_nanos(slack);
        let is_leased = leases.at(from).any(|(_, until)| *until >= from)
            || leases.0.iter().any(|(at, leases)| from < *at && at <= ended && !leases.is_empty());
        if *began < from && !is_leased {
            fault(format!("waited: until {ended} without a valid lease"));
        }
    }
}
