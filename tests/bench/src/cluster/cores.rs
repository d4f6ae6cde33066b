//! A queueing model of throughput on more cores than this machine has, using the costs measured
//! here.
//!
//! ```text
//!  clients ──▶ SQL ──▶ adjudicator and journal ──▶ log ──▶ crossbar and storage ──▶ clients
//!              └── a core each, for each shard ──┘  └── a core each, for all shards ──┘
//! ```
//!
//! Assumptions: a commit's cost in each stage is exponentially distributed around the CPU time
//! measured with the same number of shards; cores do not slow each other; there are enough clients
//! to hide disk latency. Batches do not grow with the load as real ones would, so the model
//! underestimates the two shared stages.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::Result;

/// The stages of the commit path, each with the prefix of the names of the threads that run it.
pub const STAGES: [(&str, &str); 4] = [
    ("SQL", "connections"),
    ("adjudicator and journal", "tokio"),
    ("log", "journal"),
    ("crossbar and storage", "crossbar"),
];
const FIRST_SHARED: usize = 2;
const CLIENTS_PER_SHARD: usize = 32;
const COMMITS: u32 = 100_000;

/// The CPU time that a node's threads have used so far, for each stage of the commit path in
/// `STAGES`.
pub fn used_nanos(process: u32) -> Result<[f64; 4]> {
    let mut used = [0.0; 4];
    for thread in std::fs::read_dir(format!("/proc/{process}/task"))? {
        let path = thread?.path();
        // The thread may have exited since it was listed.
        let [Ok(name), Ok(times)] =
            ["comm", "schedstat"].map(|file| std::fs::read_to_string(path.join(file)))
        else {
            continue;
        };
        if let Some(stage) = STAGES.iter().position(|(_, start)| name.starts_with(start)) {
            used[stage] += times.split(' ').next().unwrap_or_default().parse::<f64>()?;
        }
    }
    Ok(used)
}

/// Runs the queueing model for `shards` shards, and returns the simulated commits per second.
pub fn simulate(shards: usize, cost_nanos: [f64; 4]) -> f64 {
    let mut random = StdRng::seed_from_u64(0);
    let mut free_at = vec![[0_u64; 4]; shards];
    let clients = 0..shards * CLIENTS_PER_SHARD;
    let mut arrivals: BinaryHeap<_> =
        clients.map(|client| Reverse((0, client % shards, 0))).collect();
    let mut commits = 0;
    loop {
        let Reverse((now, shard, stage)) = arrivals.pop().expect("clients never leave");
        let core = &mut free_at[if stage < FIRST_SHARED { shard } else { 0 }][stage];
        let work = -cost_nanos[stage] * (1.0 - random.random::<f64>()).ln();
        *core = (*core).max(now) + work as u64;
        arrivals.push(Reverse((*core, shard, (stage + 1) % STAGES.len())));
        commits += u32::from(stage + 1 == STAGES.len());
        if commits == COMMITS {
            return f64::from(COMMITS) * 1e9 / *core as f64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throughput_model_scales_with_shards_until_a_shared_stage_saturates() {
        let costs = [100e3, 10e3, 10e3, 40e3];
        let thousands = [1, 2, 4].map(|shards| (simulate(shards, costs) / 1e3).round());
        assert_eq!(thousands, [10.0, 20.0, 25.0]);
    }
}
