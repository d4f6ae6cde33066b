//! Simulates the cluster with one plan's parameters, and passes the recorded history to the
//! checkers.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use checkers::Counters;
use commit::staged::staging::user_keys;
use commit::staged::state::State;
use protocol::delivery::{DeliveredTransaction, Delivery, DeliverySink};
use protocol::journal::JournalEntry;
use protocol::key::NODE_TABLE;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest, StoredRow};
use protocol::{JournalId, Timestamp};
use storage::{MemoryEngine, Storage, StorageOptions};

use crate::client::history::{Evidence, Fault, check_snapshot};
use crate::large;
use crate::node::Node;
use crate::plan::Plan;
use crate::world::{INITIAL_COMMIT, World, initial_rows};

/// The result of simulating one seed.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub seed: u64,
    pub mix: String,
    /// The violations found, each prefixed with its checker's name.
    pub faults: Vec<String>,
    pub marks: BTreeMap<String, u64>,
    pub digest: u64,
    pub lines: u64,
    pub simulated_nanos: u64,
    pub committed: u64,
    pub skews: u64,
}

/// Simulates the cluster with `plan` and checks the result. Call it only once per process, because
/// static state in libraries would make a second simulation nondeterministic.
pub fn run(plan: Plan, print: bool) -> Outcome {
    crate::entropy::seed(plan.seed);
    if let Some(mutant) = plan.mutant {
        mutant.inject();
    }
    if plan.has_large {
        // A few rows then make several blocks and steps.
        protocol::threshold::make_tiny(NonZeroU64::MIN.saturating_add(plan.seed));
    }
    let (seed, mix, strong) = (plan.seed, plan.mix.clone(), !plan.clocks_beyond);
    let mut world = World::new(plan, print);
    if world.plan.has_standbys {
        world.run_standbys();
        return outcome(&world, seed, mix, &Counters::default());
    }
    world.run();
    if !world.plan.has_one_history() {
        return outcome(&world, seed, mix, &Counters::default());
    }
    let mut faults: Vec<Fault> = Vec::new();
    let mut counters = Counters::default();
    // The clients number their transactions, and all others have UUIDs.
    let entries = world.delivered.entries(|one| one.id.0.as_u128() >> 64 == 0);
    {
        let record = world.record.lock();
        let evidence = Evidence {
            start: INITIAL_COMMIT,
            transactions: record.transaction_records(),
            entries: entries.iter().collect(),
            observations: &record.observations,
            client_events: &record.client_events,
            events: record.events,
            strong,
        };
        evidence.judge(&mut faults, &mut counters);
        record.observations.iter().for_each(|one| check_snapshot(one, &mut faults));
    }
    for fault in faults {
        world.trace.fault(fault.to_string());
    }
    large::verdict::judge(&world.large.lock(), &world.delivered.transactions(), &world.trace);
    for (_, workload) in &world.workloads {
        workload.judge(&world.delivered.transactions(), &world.trace);
    }
    let storages = world.storages();
    if let Some(tau) = storages.iter().map(|(_, storage)| storage.watermark()).min() {
        compare_replicas(&world, &storages, tau);
    }
    outcome(&world, seed, mix, &counters)
}

fn outcome(world: &World, seed: u64, mix: String, counters: &Counters) -> Outcome {
    let marks = world.trace.marks().into_iter();
    Outcome {
        seed,
        mix,
        faults: world.trace.faults(),
        marks: marks.map(|(name, count)| (name.to_owned(), count)).collect(),
        digest: world.trace.digest(),
        lines: world.trace.lines(),
        simulated_nanos: world.simulated(),
        committed: counters.committed,
        skews: counters.skews,
    }
}

/// A replica's rows as of `tau`.
fn contents(storage: &Storage, tau: Timestamp) -> Result<Vec<StoredRow>, String> {
    let (start, end) = user_keys();
    let request =
        ScanRequest { start, end, tau, direction: Direction::Ascending, filter: None, limit: None };
    let mut cursor = storage
        .scan_slots(request, storage.slots().held_at(tau))
        .map_err(|error| error.to_string())?;
    let mut rows = Vec::new();
    while cursor.next_batch(&mut rows, 256).map_err(|error| error.to_string())? {}
    Ok(rows)
}

/// A replica of all slots that has applied the transactions of `entries` up to `tau`, without faults.
fn reference(entries: Vec<JournalEntry>, tau: Timestamp) -> Result<Arc<Storage>, String> {
    let mut transactions = initial_rows().transactions;
    for entry in entries.into_iter().map(Arc::new) {
        let delivered = |index| DeliveredTransaction::new(JournalId(0), entry.clone(), index);
        transactions.extend((0..).map_while(delivered).filter(|one| one.tau_commit <= tau));
    }
    transactions.sort_by_key(|one| one.tau_commit);
    let storage = Storage::open(Arc::new(MemoryEngine::default()), StorageOptions::default());
    let storage = storage.map_err(|error| error.to_string())?;
    let delivery = Delivery { transactions, watermark: tau, positions: Vec::new() };
    storage.apply(&delivery).map_err(|error| error.to_string())?;
    Ok(storage)
}

/// Each replica must hold exactly those rows of the journals that are in its slots.
///
/// Checks: P1
fn compare_replicas(world: &World, storages: &[(u64, Arc<Storage>)], tau: Timestamp) {
    let entries = world.delivered.entries(|_| true);
    let all = match reference(entries, tau).and_then(|storage| contents(&storage, tau)) {
        Ok(rows) => rows,
        Err(error) => {
            return world.trace.fault(format!("Replicas: the journals at {tau}: {error}"));
        }
    };
    for (node, storage) in storages {
        let slots = storage.slots().held_at(tau);
        let expected = all.iter().filter(|row| slots.has(&row.key));
        match contents(storage, tau) {
            Ok(rows) if expected.eq(&rows) => {}
            Ok(_) => world
                .trace
                .fault(format!("Replicas: node {node} differs from the journals at {tau}")),
            Err(error) => {
                world.trace.fault(format!("Replicas: node {node} cannot be read at {tau}: {error}"))
            }
        }
    }
}

/// Compares a replica that has just gained slots, before later writes hide a wrong row. It is read at
/// the newest and at the oldest timestamp that it accepts.
pub fn compare_gained(world: &World, node: &Node) {
    let storage = node.member.storage();
    let oldest = match storage.get(&NODE_TABLE.0.to_be_bytes(), INITIAL_COMMIT) {
        Err(ReadError::TooOld { oldest }) => oldest,
        _ => INITIAL_COMMIT,
    };
    if State::read_all(&**storage, storage.watermark()).is_ok_and(|states| !states.is_empty()) {
        world.trace.mark("large: in progress while a slot is gained");
    }
    for tau in [oldest, storage.watermark()] {
        compare_replicas(world, &[(node.number, storage.clone())], tau);
    }
}
