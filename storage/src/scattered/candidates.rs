//! The replicas that one read may still try. The map of their slots is corrected by their answers.

use protocol::key::table_of;
use protocol::slots::SlotSet;
use protocol::storage::ReadError;
use protocol::{TableId, Timestamp};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{LATE, ReplicaResponse, Scattered};

/// Stands for this node in a list of holders.
pub const HERE: u32 = u32::MAX;

/// How often a read asks every node for slots that have no known holder. A slot can move from a node
/// that is not asked yet to one that was, so once is not always enough.
const SEARCHES_MAX: u32 = 2;

pub struct Candidates<'a> {
    rows: &'a Scattered,
    /// The oldest timestamp that the read needs.
    tau: Timestamp,
    seed: u64,
    holders: Vec<(u32, SlotSet)>,
    /// The slow replicas, which were moved to the end of `holders`.
    late: Vec<u32>,
    failed: Vec<u32>,
    searches: u32,
    failure: Option<ReadError>,
    table: Option<TableId>,
    pub has_met_damage: bool,
}

impl Candidates<'_> {
    /// Reads with the same `tau` and `key` prefer the same replicas.
    pub fn new<'a>(rows: &'a Scattered, tau: Timestamp, key: &[u8]) -> Candidates<'a> {
        let seed = xxh3_64_with_seed(key, tau.0);
        let mut holders = rows.replicas.holders(seed);
        holders.insert(0, (HERE, rows.here.slots().held_at(tau)));
        let (late, failed) = Default::default();
        Candidates {
            rows,
            tau,
            seed,
            holders,
            late,
            failed,
            searches: 0,
            failure: None,
            table: table_of(key),
            has_met_damage: false,
        }
    }

    pub fn holder_of(&mut self, slot: u8) -> Result<u32, ReadError> {
        loop {
            match self.holders.iter().find(|(_, held)| held.contains(slot)) {
                Some((node, _)) => return Ok(*node),
                None => self.search()?,
            }
        }
    }

    pub fn divide(&mut self, slots: SlotSet) -> Result<Vec<(u32, SlotSet)>, ReadError> {
        loop {
            match slots.divide(&self.holders) {
                Some(parts) => return Ok(parts),
                None => self.search()?,
            }
        }
    }

    /// Assumes that every node that has not failed holds every slot, until it says otherwise.
    fn search(&mut self) -> Result<(), ReadError> {
        if self.searches == SEARCHES_MAX {
            let reason = "the cluster has no replica of these rows";
            return Err(self.failure.take().unwrap_or(ReadError::Unreachable(reason.to_owned())));
        }
        self.searches += 1;
        let others = self.rows.replicas.holders(self.seed).into_iter().map(|(node, _)| node);
        let nodes = [HERE].into_iter().chain(others).filter(|node| !self.failed.contains(node));
        self.holders = nodes.map(|node| (node, SlotSet::ALL)).collect();
        Ok(())
    }

    /// Records that `node` has not answered a request for the slots `asked`.
    pub fn record_failure(
        &mut self,
        node: u32,
        asked: SlotSet,
        response: Result<ReplicaResponse, ReadError>,
    ) {
        match response {
            Ok(ReplicaResponse::NotHeld { held, since }) if !held.includes(asked) => {
                metrics::counter!("quorate_replica_redirected_reads_total").increment(1);
                let known = self.holders.iter_mut().filter(|(holder, _)| *holder == node);
                known.for_each(|(_, slots)| *slots &= held);
                if since > self.tau {
                    self.failure.get_or_insert(ReadError::TooOld { oldest: since });
                }
            }
            Err(ReadError::Corrupt(reason)) => {
                let known = self.holders.iter_mut().filter(|(holder, _)| *holder == node);
                known.for_each(|(_, slots)| *slots -= asked);
                self.has_met_damage = true;
                let table = self.table.map_or(0, |table| table.0);
                self.failure = Some(ReadError::Corrupt(format!(
                    "no reachable node has an intact copy of some rows (storage id {table}; \
                     quorate check names the table and the keys): {reason}"
                )));
            }
            Err(ReadError::Unreachable(reason)) if reason == LATE && !self.late.contains(&node) => {
                // Keep the slow replica as a last resort, in case the others are down.
                self.late.push(node);
                self.holders.sort_by_key(|(holder, _)| *holder == node);
            }
            response => {
                self.holders.retain(|(holder, _)| *holder != node);
                self.failed.push(node);
                let unexpected =
                    || ReadError::Engine(format!("unexpected response from node {node}"));
                self.failure = Some(response.err().unwrap_or_else(unexpected));
            }
        }
    }
}
