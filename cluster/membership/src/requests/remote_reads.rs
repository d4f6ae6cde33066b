//! Remote reads: how a node that does not store the rows chooses a storage replica, and how the
//! replica answers.
//!
//! The reading node prefers live replicas that do not lag. Among those, it prefers its own zone,
//! then its own region, then the nearest region. Ties are broken by a hash, so a new replica takes
//! its part of the load as soon as it has joined. The `hedging` module also sends a read to a
//! second replica when the first is late.

mod hedging;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use adjudicator::push::ClosedTimestampPusher;
use bytes::Bytes;
use futures::future::{BoxFuture, join, join_all};
use parking_lot::Mutex;
use protocol::paging::RemoteReadError;
use protocol::slots::SlotSet;
use protocol::storage::{ReadError, ReadStorage};
use protocol::{ServiceId, Timestamp};
use storage::Storage;
use storage::scattered::{ReplicaRequest, ReplicaResponse, Replicas};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use transport::{Caller, Class, Route, Service};

use self::hedging::{Alternative, Budget};
use crate::health::heartbeat::Heartbeats;
use crate::member::platform::blocking;
use crate::{Membership, NodeRecord, NodeState, Platform, wire};

/// The timeout of a remote read. It is longer than a Raft election, which the replica may have to
/// wait for.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout of a read that no other replica could take over, while its replica is healthy. A very
/// large value or a first pass over many deleted rows may need it.
const EXTENDED_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a waiting statement checks whether it is cancelled.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(100);
/// For this long after a read from a replica has failed, that replica is tried only after all
/// others.
const FAILURE_PENALTY: Duration = Duration::from_secs(10);
/// After a replica has answered too slowly, it is the last choice for reads for this long. If the
/// replica still lags after this time, its heartbeats report the lag.
const LATENESS_PENALTY: Duration = Duration::from_secs(2);
/// How long the cached preference order of the replicas is used before it is computed again.
const RANKING_LIFETIME: Duration = Duration::from_millis(100);
/// A read of at most this many keys counts as short. If a replica is slow to answer a short read,
/// the read may be sent to a second replica without first checking that the slow one is alive. That
/// check would cost about as much as the read itself.
const SHORT_READ_KEYS: usize = 16;

/// The preference for a replica as the target of a read. Lower is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The replica is unresponsive, lagging or stalled, or has recently failed or been too slow.
    is_avoided: bool,
    is_out_of_service: bool,
    is_in_other_zone: bool,
    /// The round-trip time to the replica. Set only if the replica is in another region.
    round_trip: Option<Duration>,
}

struct Holder {
    rank: Rank,
    node: u32,
    slots: SlotSet,
}

struct Ranking {
    created_at: Instant,
    membership_version: u64,
    holders: Arc<[Holder]>,
}

/// Reads rows from the storage replicas on other nodes.
pub struct RemoteReplicas {
    membership: Arc<Membership>,
    membership_version: watch::Receiver<u64>,
    heartbeats: Arc<Heartbeats>,
    runtime: tokio::runtime::Handle,
    avoided_until: Mutex<BTreeMap<u32, Instant>>,
    ranking: Mutex<Option<Ranking>>,
    budget: Budget,
}

impl RemoteReplicas {
    pub fn new(membership: Arc<Membership>, heartbeats: Arc<Heartbeats>) -> RemoteReplicas {
        RemoteReplicas {
            membership_version: membership.subscribe(),
            membership,
            heartbeats,
            runtime: tokio::runtime::Handle::current(),
            avoided_until: Mutex::default(),
            ranking: Mutex::default(),
            budget: Budget::default(),
        }
    }

    /// Sends one read to a replica, and to others if that one is late.
    pub async fn read(
        &self,
        node: u32,
        tau: Timestamp,
        wanted: ReplicaRequest,
    ) -> Result<ReplicaResponse, ReadError> {
        let read = RemoteRead { replicas: self, first: node, tau, wanted };
        hedging::run(&read, &self.budget, node).await
    }

    async fn send(
        &self,
        node: u32,
        tau: Timestamp,
        wanted: &ReplicaRequest,
    ) -> Result<ReplicaResponse, ReadError> {
        let route =
            Route { node: node.into(), class: Class::Reads, service: ServiceId::RemoteRead };
        let request = (tau, wanted);
        let answer: Result<(Result<ReplicaResponse, RemoteReadError>, usize), _> = tokio::select! {
            biased;
            answer = self.membership.call_measured(route, &request, EXTENDED_TIMEOUT) => answer,
            () = self.timed_out(node, tau, wanted) => {
                Err(format!("node {node}: the request timed out"))
            }
        };
        if answer.is_err() {
            metrics::counter!("quorate_replica_failures_total").increment(1);
            self.avoid(node, FAILURE_PENALTY);
        }
        let (response, bytes) = answer.map_err(ReadError::Unreachable)?;
        metrics::counter!("quorate_replica_received_bytes_total").increment(bytes as u64);
        Ok(response?)
    }

    /// Resolves once a request to `node` is not worth waiting for.
    async fn timed_out(&self, node: u32, tau: Timestamp, wanted: &ReplicaRequest) {
        let has_substitute = || {
            let ranked = self.ranked();
            let others = ranked.iter().filter(|one| one.node != node && !one.rank.is_avoided);
            let slots = others.fold(SlotSet::NONE, |all, one| all | one.slots);
            slots.includes(wanted.slots())
        };
        let is_working = || {
            self.heartbeats.last_response(node).is_some_and(|response| !response.is_lagging)
                && self.watermark_of(node) >= Some(wanted.needed_watermark(tau))
        };
        sleep(REQUEST_TIMEOUT).await;
        while self.membership.is_moving(node, Class::Reads) || is_working() && !has_substitute() {
            sleep(RANKING_LIFETIME).await;
        }
    }

    /// Chooses a node from which to copy a part of one of `groups`, and returns it with that part. Each
    /// part costs its donor a scan of its storage, so among near, healthy nodes the largest one wins.
    pub(crate) fn donor(&self, groups: &[SlotSet]) -> Option<(u32, SlotSet)> {
        let (ranked, seed) = (self.ranked(), self.membership.node_id().into());
        let offers = groups
            .iter()
            .enumerate()
            .flat_map(|(age, group)| ranked.iter().map(move |one| (age, one, one.slots & *group)));
        let offers = offers.filter(|(_, _, part)| !part.is_empty());
        let best = offers.min_by_key(|(age, Holder { rank, node, .. }, part)| {
            let is_distant = rank.round_trip.is_some();
            (rank.is_avoided, *age, is_distant, Reverse(part.len()), *rank, shuffled(*node, seed))
        });
        best.map(|(_, one, part)| (one.node, part))
    }

    pub(crate) fn avoid(&self, node: u32, penalty: Duration) {
        let until = Instant::now() + penalty;
        let longer = |known: &mut Instant| *known = until.max(*known);
        self.avoided_until.lock().entry(node).and_modify(longer).or_insert(until);
        *self.ranking.lock() = None;
    }

    /// The other nodes that can hold rows, best first.
    fn ranked(&self) -> Arc<[Holder]> {
        let (now, membership_version) = (Instant::now(), *self.membership_version.borrow());
        let mut ranking = self.ranking.lock();
        ranking.take_if(|known| {
            known.membership_version != membership_version
                || now >= known.created_at + RANKING_LIFETIME
        });
        let rank =
            || Ranking { created_at: now, membership_version, holders: self.rank(now).into() };
        ranking.get_or_insert_with(rank).holders.clone()
    }

    fn rank(&self, now: Instant) -> Vec<Holder> {
        let here = self.membership.get(self.membership.node_id()).unwrap_or_default().locality;
        let holder = |one: NodeRecord| {
            let response = self.heartbeats.last_response(one.node);
            let until = self.avoided_until.lock().get(&one.node).copied();
            let rank = Rank {
                is_avoided: until.is_some_and(|until| now < until)
                    || response.is_none_or(|response| response.is_lagging),
                is_out_of_service: one.state != NodeState::Member,
                is_in_other_zone: one.locality != here,
                round_trip: response
                    .filter(|_| one.locality.region != here.region)
                    .map(|response| response.round_trip),
            };
            Holder { rank, node: one.node, slots: one.held_slots() }
        };
        let is_other = |one: &NodeRecord| one.node != self.membership.node_id();
        let nodes = self.membership.nodes().into_iter();
        let nodes = nodes.filter(|one| is_other(one) && one.role.keeps_rows());
        let mut holders: Vec<Holder> = nodes.map(holder).collect();
        holders.sort_by_key(|one| one.rank);
        holders
    }
}

/// The place of `node` in a random order that `seed` determines.
fn shuffled(node: u32, seed: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (node, seed).hash(&mut hasher);
    hasher.finish()
}

/// Chooses other replicas for a read that is late or has failed. `holders` lists all replicas, best
/// first. `needed` has the slots that the read needs. `asked` lists the nodes that were
/// already tried.
fn alternative(holders: &[Holder], needed: SlotSet, asked: &[u32]) -> Alternative {
    let others = || holders.iter().filter(|one| !asked.contains(&one.node));
    let single = others().find(|one| one.slots.includes(needed));
    let good = others().filter(|one| !one.rank.is_avoided).map(|one| (one.node, one.slots));
    let good: Vec<(u32, SlotSet)> = good.collect();
    let is_divisible = || needed.divide(&good).is_some();
    match single {
        Some(one) if !one.rank.is_avoided => Alternative::Replica(one.node),
        _ if is_divisible() => Alternative::Several,
        Some(one) => Alternative::Replica(one.node),
        None => Alternative::Unavailable,
    }
}

struct RemoteRead<'a> {
    replicas: &'a RemoteReplicas,
    /// The replica that the caller chose.
    first: u32,
    tau: Timestamp,
    wanted: ReplicaRequest,
}

impl hedging::Read for RemoteRead<'_> {
    type Answer = ReplicaResponse;

    fn is_short(&self) -> bool {
        self.wanted.keys().is_some_and(|keys| keys.len() <= SHORT_READ_KEYS)
    }

    fn send(&self, node: u32) -> BoxFuture<'_, Result<ReplicaResponse, ReadError>> {
        Box::pin(async move {
            match self.replicas.send(node, self.tau, &self.wanted).await? {
                // The caller would take these slots for those of the replica that it chose.
                ReplicaResponse::NotHeld { .. } if node != self.first => Err(ReadError::NotHeld),
                response => Ok(response),
            }
        })
    }

    fn probe(&self, node: u32) -> BoxFuture<'_, bool> {
        let empty = self.wanted.probe();
        Box::pin(async move { self.replicas.send(node, self.tau, &empty).await.is_ok() })
    }

    fn is_moving(&self, node: u32) -> bool {
        self.replicas.membership.is_moving(node, Class::Reads)
    }

    fn round_trip(&self, node: u32) -> Duration {
        let response = self.replicas.heartbeats.last_response(node);
        response.map(|response| response.round_trip).unwrap_or_default()
    }

    fn alternative(&self, asked: &[u32]) -> Alternative {
        alternative(&self.replicas.ranked(), self.wanted.slots(), asked)
    }

    fn abandon(&self, node: u32) {
        self.replicas.avoid(node, LATENESS_PENALTY);
    }
}

impl Replicas for RemoteReplicas {
    fn holders(&self, seed: u64) -> Vec<(u32, SlotSet)> {
        let ranked = self.ranked();
        let mut holders: Vec<&Holder> = ranked.iter().collect();
        holders.sort_by_cached_key(|one| (one.rank, shuffled(one.node, seed)));
        holders.iter().map(|one| (one.node, one.slots)).collect()
    }

    fn watermark_of(&self, node: u32) -> Option<Timestamp> {
        Some(self.heartbeats.last_response(node)?.watermark())
    }

    fn ask(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        self.ask_during(tau, requests, &mut || {}, &|| {})
    }

    fn ask_during(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
        work: &mut dyn FnMut(),
        check: &dyn Fn(),
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        metrics::counter!("quorate_replica_round_trips_total").increment(1);
        let asked = requests.into_iter().map(|(node, wanted)| self.read(node, tau, wanted));
        // The first poll of the requests sends them.
        let mut both = pin!(join(join_all(asked), async { work() }));
        loop {
            let waited = async { timeout(INTERRUPT_INTERVAL, both.as_mut()).await };
            match tokio::task::block_in_place(|| self.runtime.block_on(waited)) {
                Ok((responses, ())) => return responses,
                Err(_) => check(),
            }
        }
    }
}

/// Serves the remote reads of other nodes.
pub(crate) struct ReadService {
    pub platform: Arc<dyn Platform>,
    pub storage: Arc<Storage>,
    pub pusher: Arc<ClosedTimestampPusher>,
}

impl Service for ReadService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        self.pusher.reader_begins();
        let (storage, platform) = (self.storage.clone(), self.platform.clone());
        Box::pin(async move {
            let (tau, wanted): (Timestamp, ReplicaRequest) = wire::decode(&body)?;
            let is_probe = wanted.keys().is_some_and(<[Bytes]>::is_empty);
            metrics::counter!("quorate_replica_reads_total").increment(u64::from(!is_probe));
            storage
                .wait_for(wanted.needed_watermark(tau))
                .await
                .map_err(|error| error.to_string())?;
            let find =
                move || wire::encode(&storage.find(tau, wanted).map_err(RemoteReadError::from));
            let response = blocking(&*platform, find).await?;
            metrics::counter!("quorate_replica_sent_bytes_total").increment(response.len() as u64);
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests {
    use protocol::storage_shard::StorageShard;

    use super::*;

    #[test]
    fn hedged_read_prefers_a_healthy_replica_that_has_the_requested_rows() {
        let share = |text: &str| SlotSet::from(text.parse::<StorageShard>().expect("a share"));
        let of = |wanted: &[&str], asked: &[u32], avoided: u32| {
            let holder = |(node, text): (u32, &str)| {
                let rank = Rank {
                    is_avoided: node == avoided,
                    is_out_of_service: false,
                    is_in_other_zone: false,
                    round_trip: None,
                };
                Holder { rank, node, slots: share(text) }
            };
            let mut holders = [(1, "1/1"), (2, "1/2"), (3, "2/2"), (4, "1/1")].map(holder);
            holders.sort_by_key(|one| one.rank);
            let wanted = wanted.iter().fold(SlotSet::NONE, |all, text| all | share(text));
            alternative(&holders, wanted, asked)
        };
        assert_eq!(of(&["3/4"], &[1], 0), Alternative::Replica(3));
        assert_eq!(of(&["3/4"], &[1], 3), Alternative::Replica(4));
        assert_eq!(of(&["1/4", "3/4"], &[1], 0), Alternative::Replica(4));
        assert_eq!(of(&["1/4", "3/4"], &[1], 4), Alternative::Several);
        assert_eq!(of(&["1/1"], &[1, 2], 4), Alternative::Replica(4));
        assert_eq!(of(&["1/1"], &[1, 4], 2), Alternative::Unavailable);
    }
}
