//! Routes the requests that cover a whole statement. They never wait for a lock, so their parts go to
//! the leaders in parallel. They are not retried during a change of leader: the session then requests
//! its locks one at a time.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::join_all;
use protocol::Timestamp;

use super::{NodeRouter, Target, bit};
use crate::message::{Choice, Chosen, Grant, Owner, Request, Response, RowLock, Status, Verdict};

/// The locks of a request that have one leader.
#[derive(Default)]
struct Part {
    shards: u64,
    /// The position of each lock in the whole request.
    positions: Vec<usize>,
    locks: Vec<RowLock>,
}

impl NodeRouter {
    pub(super) fn leader_of(&self, key: &[u8]) -> Option<u32> {
        self.network.leader(self.network.shards().shard_of(key))
    }

    /// Divides `locks` by leader. Returns `None` if a shard has none.
    fn divide(&self, locks: Vec<RowLock>) -> Option<BTreeMap<u32, Part>> {
        let (map, mut leaders) = (self.network.shards(), BTreeMap::new());
        let mut parts = BTreeMap::<u32, Part>::new();
        for (position, lock) in locks.into_iter().enumerate() {
            let shard = map.shard_of(&lock.key);
            let leader = *leaders.entry(shard).or_insert_with(|| self.network.leader(shard));
            let part = parts.entry(leader?).or_default();
            part.shards |= bit(shard);
            part.positions.push(position);
            part.locks.push(lock);
        }
        Some(parts)
    }

    /// If the result is not a grant, some leaders may still have granted their parts. The session
    /// must release those.
    pub(super) async fn acquire_all(
        &self,
        owner: Owner,
        locks: Vec<RowLock>,
        targets: &mut Vec<Target>,
    ) -> Response {
        let mut all =
            Grant { granted: locks.len(), horizon: Timestamp::ZERO, status: Status::Granted };
        let Some(parts) = self.divide(locks) else { return Response::Done };
        let (mut calls, mut places, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for (node, Part { shards, positions, locks }) in parts {
            targets.push(Target::Leader { node, shards });
            calls.push(self.send(node, Request::AcquireAll { owner, locks }));
            places.push(positions);
        }
        for (response, positions) in join_all(calls).await.into_iter().zip(places) {
            let Some(Response::Announced(grant, near)) = response else { return Response::Done };
            others.extend(near);
            if grant.status == Status::Granted {
                all.horizon = all.horizon.max(grant.horizon);
            } else if let Some(&position) = positions.get(grant.granted) {
                (all.granted, all.status) = (all.granted.min(position), grant.status);
            } else {
                return Response::Done;
            }
        }
        Response::Announced(all, others)
    }

    /// Each leader that is asked grants up to `count` candidates, and the session releases the surplus.
    /// Other sessions skip the surplus meanwhile. So if there can be one, a session that is near the
    /// first candidate's leader asks only that leader, up to the first candidate with another leader.
    pub(super) async fn choose(&self, mut choice: Choice, targets: &mut Vec<Target>) -> Response {
        let mut candidates = std::mem::take(&mut choice.candidates);
        let total = candidates.len();
        let first = candidates.first().and_then(|first| self.leader_of(&first.key));
        if choice.count < total
            && first.is_some_and(|node| !self.network.is_distant(node))
            && let Some(other) = candidates.iter().position(|one| self.leader_of(&one.key) != first)
        {
            candidates.truncate(other);
        }
        let Some(parts) = self.divide(candidates) else { return Response::Done };
        let (mut calls, mut places) = (Vec::new(), Vec::new());
        for (node, Part { shards, positions, locks }) in parts {
            let part = Choice { candidates: locks, ..choice };
            calls.push(self.send(node, Request::Choose(part)));
            places.push((Target::Leader { node, shards }, positions));
        }
        let verdicts = vec![Verdict::NotExamined; total];
        let (mut all, mut is_complete) = (Chosen { verdicts, horizon: Timestamp::ZERO }, true);
        for (response, (target, positions)) in join_all(calls).await.into_iter().zip(places) {
            let Some(Response::Chosen(Chosen { verdicts, horizon })) = response else {
                targets.push(target);
                is_complete = false;
                continue;
            };
            // A leader that has granted nothing needs no release.
            targets.extend(verdicts.contains(&Verdict::Granted).then_some(target));
            all.horizon = all.horizon.max(horizon);
            for (position, verdict) in positions.into_iter().zip(verdicts) {
                all.verdicts[position] = verdict;
            }
        }
        if is_complete { Response::Chosen(all) } else { Response::Done }
    }

    /// Answers [`Request::FindLeaders`].
    pub(super) fn find_leaders(&self, keys: &[Bytes], targets: &mut Vec<Target>) {
        let shards = keys.iter().map(|key| self.network.shards().shard_of(key));
        for shard in BTreeSet::from_iter(shards) {
            // While a shard has no leader, its target includes all nodes.
            let node = self.network.leader(shard).unwrap_or_else(|| self.network.own_node());
            Target::Leader { node, shards: bit(shard) }.add_to(targets);
        }
    }

    /// Answers [`Request::Locate`].
    pub(super) fn locate(&self, target: Target, key: Option<&Bytes>) -> Response {
        let node = match target {
            Target::Node(node) | Target::Leader { node, .. } => Some(node),
            Target::Cluster => key.and_then(|key| self.leader_of(key)),
        };
        match node.is_some_and(|node| self.network.is_distant(node)) {
            true => Response::Distant,
            false => Response::Done,
        }
    }
}
