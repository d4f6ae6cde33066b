//! Simulates the cluster with one plan's parameters, and passes the recorded history to the
//! checkers.

use std::collections::BTreeMap;

use checkers::Counters;
use protocol::Timestamp;
use protocol::storage::{Direction, ReadStorage, ScanRequest};
use simulation_core::verdict::{Evidence, Fault, check_snapshot};
use simulation_core::work;
use storage::Storage;

use crate::plan::Plan;
use crate::world::{INITIAL_COMMIT, World};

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
    let (seed, mix, strong) = (plan.seed, plan.mix.clone(), !plan.clocks_beyond);
    let mut world = World::new(plan, print);
    if world.plan.has_standbys {
        world.run_standbys();
        return outcome(&world, seed, mix, &Counters::default());
    }
    world.run();
    let mut faults: Vec<Fault> = Vec::new();
    let mut counters = Counters::default();
    let entries = world.delivered.client_entries();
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
    compare_replicas(&world);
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
fn contents(storage: &Storage, tau: Timestamp) -> Result<Vec<(u64, u64)>, String> {
    let request = ScanRequest {
        start: work::encode_key(0),
        end: work::encode_key(1_000),
        tau,
        direction: Direction::Ascending,
        filter: None,
        limit: None,
    };
    let mut cursor = storage
        .scan_slots(request, storage.slots().held_at(tau))
        .map_err(|error| error.to_string())?;
    let mut rows = Vec::new();
    while cursor.next_batch(&mut rows, 256).map_err(|error| error.to_string())? {}
    let rows = rows.iter().map(|row| (work::decode_key(&row.key), &row.value));
    Ok(rows.map(|(key, value)| (key, work::decode(key, value))).collect())
}

fn compare_replicas(world: &World) {
    let storages = world.storages();
    let Some(tau) = storages.iter().map(|(_, storage)| storage.watermark()).min() else { return };
    let mut replicas = Vec::new();
    for (node, storage) in &storages {
        match contents(storage, tau) {
            Ok(rows) => replicas.push((node, storage.slots().held_at(tau), rows)),
            Err(error) => {
                world.trace.fault(format!("Replicas: node {node} cannot be read at {tau}: {error}"))
            }
        }
    }
    // Take the union of all replicas' rows. Each replica must hold exactly the part of it that is
    // in its slots.
    let union: BTreeMap<u64, u64> =
        replicas.iter().flat_map(|(_, _, rows)| rows).copied().collect();
    for (node, slots, rows) in replicas {
        let expected =
            union.clone().into_iter().filter(|(key, _)| slots.has(&work::encode_key(*key)));
        if !expected.eq(rows) {
            world.trace.fault(format!("Replicas: node {node} differs from the others at {tau}"));
        }
    }
}
