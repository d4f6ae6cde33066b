//! Compares the rows of all replicas.
//!
//! One node goes through the keys in ranges of a few megabytes. For each range, every node returns a
//! [hash of each slot](storage::digest) as of one timestamp. If the holders of a slot disagree, they
//! list the hashes of its rows, which gives the keys. The next range takes a new timestamp, so a slow
//! pass does not hold back garbage collection. The result is sent to all nodes, and no row is changed:
//! the majority need not be right.

#[cfg(test)]
mod golden_tests;
mod report;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use protocol::ServiceId;
use protocol::storage::ReadStorage;
use serde::{Deserialize, Serialize};
use storage::digest::{Digest, DigestRequest, END};
use tokio::time::{Instant, sleep, timeout};
use transport::{Caller, Class, Route, Service};

use self::report::differing_slots;
pub use self::report::{Differences, DifferingKey, Report};
use crate::member::Context;
use crate::member::platform::blocking;
use crate::{NodeState, Role, wire};

/// The size of a range on the node that is asked first. The others may read twice as much.
const RANGE_BYTES: u32 = 4 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const WATERMARK_TIMEOUT: Duration = Duration::from_secs(5);
/// A node is left out after this many failures at one range. They outlast the repair of a bad block.
const FAILURES_MAX: u32 = 12;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
enum Request {
    Digest(DigestRequest),
    Finished(Report),
}

/// A digest, and how long it took to compute.
type Timed = (Digest, Duration);
/// A node that has not answered, and why.
type Failure = (u32, String);

/// One pass over all keys.
pub struct Comparison {
    context: Arc<Context>,
    /// The nodes that take part. The first one has the most slots.
    nodes: Vec<u32>,
    next: Bytes,
    failures: BTreeMap<u32, u32>,
    busy: Duration,
    report: Report,
}

impl Comparison {
    pub(crate) fn new(context: Arc<Context>) -> Comparison {
        let mut records = context.membership.nodes();
        records.retain(|one| one.role != Role::Witness);
        let joining = records.extract_if(.., |one| one.state == NodeState::Joining);
        let absent = joining.map(|one| (one.node, "it is still joining".to_owned())).collect();
        let report = Report { absent, ..Report::default() };
        records.sort_by_key(|one| std::cmp::Reverse(one.held_slots().len()));
        let nodes = records.iter().map(|one| one.node).collect();
        let (next, failures, busy) = Default::default();
        Comparison { context, nodes, next, failures, busy, report }
    }

    /// Whether this node runs the periodic passes: it has the lowest id of those that answer.
    pub fn is_due_here(&self) -> bool {
        let Context { heartbeats, membership, .. } = &*self.context;
        let live = self.nodes.iter().filter(|node| heartbeats.last_response(**node).is_some());
        self.nodes.len() > 1 && live.min() == Some(&membership.node_id())
    }

    /// Compares the next range. Returns how long the busiest node has worked, or `None` at the end.
    pub async fn step(&mut self) -> Option<Duration> {
        if self.next >= END || self.nodes.len() < 2 {
            return None;
        }
        if let Err((node, reason)) = self.compare_range().await {
            let failures = self.failures.entry(node).or_default();
            *failures += 1;
            if *failures < FAILURES_MAX {
                sleep(RETRY_INTERVAL).await;
            } else {
                self.nodes.retain(|other| *other != node);
                self.report.absent.insert(node, reason);
            }
        }
        Some(std::mem::take(&mut self.busy))
    }

    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Sends the result to all nodes, for their status. Call it once the steps have ended.
    pub async fn finish(mut self) -> Report {
        let Context { membership, clock, compared, .. } = &*self.context;
        self.report.completed_at = self.report.absent.is_empty().then(|| clock.now().earliest);
        self.report.log();
        compared.lock().update(self.report.clone());
        let request = Request::Finished(self.report.clone());
        let send = |node| membership.call::<()>(route(node), &request, WATERMARK_TIMEOUT);
        // A node that misses this result gets the next one.
        join_all(membership.peers().into_iter().map(send)).await;
        self.report
    }

    async fn compare_range(&mut self) -> Result<(), Failure> {
        let (start, tau) = (self.next.clone(), self.context.clock.now().earliest);
        let _pin = self.context.storage.pin_snapshot(tau);
        let mut request =
            DigestRequest { start, end: END, tau, bytes: RANGE_BYTES, listed: Vec::new() };
        let mut digests = self.ask(vec![self.nodes[0]], &request).await?;
        request.bytes = 2 * RANGE_BYTES;
        self.ask_all(&mut request, &mut digests).await?;
        request.listed = differing_slots(&digests);
        if !request.listed.is_empty() {
            digests.clear();
            self.ask_all(&mut request, &mut digests).await?;
        }
        self.report.add(&digests);
        self.next = request.end;
        self.failures.clear();
        Ok(())
    }

    /// Completes `digests` so that all nodes have one for the same keys, which `request` then names.
    async fn ask_all(
        &mut self,
        request: &mut DigestRequest,
        digests: &mut BTreeMap<u32, Digest>,
    ) -> Result<(), Failure> {
        loop {
            let ends = digests.values().map(|digest| digest.end.clone());
            request.end = ends.fold(request.end.clone(), Bytes::min);
            digests.retain(|_, digest| digest.end == request.end);
            let mut nodes = self.nodes.clone();
            nodes.retain(|node| !digests.contains_key(node));
            if nodes.is_empty() {
                return Ok(());
            }
            digests.extend(self.ask(nodes, request).await?);
        }
    }

    async fn ask(
        &mut self,
        nodes: Vec<u32>,
        request: &DigestRequest,
    ) -> Result<BTreeMap<u32, Digest>, Failure> {
        let answers =
            join_all(nodes.iter().map(|node| ask(&self.context, *node, request.clone()))).await;
        self.busy += answers.iter().flatten().map(|(_, busy)| *busy).max().unwrap_or_default();
        let checked = |(node, answer): (u32, Result<Timed, String>)| match answer {
            Ok((digest, _)) if request.start < digest.end && digest.end <= request.end => {
                Ok((node, digest))
            }
            Ok(_) => Err((node, "its digest is for other keys".to_owned())),
            Err(reason) => Err((node, reason)),
        };
        nodes.into_iter().zip(answers).map(checked).collect()
    }
}

fn route(node: u64) -> Route {
    Route { node, class: Class::Bulk, service: ServiceId::Comparison }
}

async fn ask(context: &Context, node: u32, request: DigestRequest) -> Result<Timed, String> {
    if node == context.membership.node_id() {
        return answer(context, request).await;
    }
    context.heartbeats.last_response(node).ok_or("it does not answer")?;
    context.membership.call(route(node.into()), &Request::Digest(request), REQUEST_TIMEOUT).await
}

async fn answer(context: &Context, request: DigestRequest) -> Result<Timed, String> {
    let storage = context.storage.clone();
    // If the wait fails, the answer says that this node is behind.
    let _ = timeout(WATERMARK_TIMEOUT, storage.wait_for(request.tau)).await;
    let begun = Instant::now();
    let digest = blocking(&*context.platform, move || request.answer(&storage)).await?;
    Ok((digest.map_err(|error| error.to_string())?, begun.elapsed()))
}

pub(crate) struct ComparisonService(pub Arc<Context>);

impl Service for ComparisonService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let context = self.0.clone();
        Box::pin(async move {
            match wire::decode(&body)? {
                Request::Digest(request) => Ok(wire::encode(&answer(&context, request).await?)),
                Request::Finished(report) => {
                    context.compared.lock().update(report);
                    Ok(wire::encode(&()))
                }
            }
        })
    }
}
