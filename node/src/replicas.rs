//! Reads between nodes: whom a gateway asks for rows, and how a node that keeps some answers.
//!
//! Asked first are those that answer at all; of them those of the own zone, then of the own region, then the nearest. Among
//! equals chance decides, so another replica of a share takes its part of the reads as soon as it has joined.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use adjudicator::ahead::Ahead;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::paging::FarReadError;
use protocol::share::Share;
use protocol::storage::{ReadError, ReadStorage};
use storage::Storage;
use storage::scattered::{Found, Replicas, Wanted};
use transport::{Caller, Class, Route, Service};

use crate::book::Book;
use crate::pulse::Pulses;
use crate::record::Standing;
use crate::wire;

/// The number of this service among a node's.
pub const READ_SERVICE: u16 = 12;
/// Then another replica is asked. Longer than an election, for which a replica may have to wait.
const ANSWER_LIMIT: Duration = Duration::from_secs(4);
/// For so long after it has failed a replica is asked last.
const AVOIDED: Duration = Duration::from_secs(10);

/// The replicas of other nodes.
pub struct OtherNodes {
    book: Arc<Book>,
    pulses: Arc<Pulses>,
    runtime: tokio::runtime::Handle,
    failed: Mutex<BTreeMap<u32, Instant>>,
}

impl OtherNodes {
    pub fn new(book: Arc<Book>, pulses: Arc<Pulses>) -> OtherNodes {
        OtherNodes {
            book,
            pulses,
            runtime: tokio::runtime::Handle::current(),
            failed: Mutex::default(),
        }
    }

    async fn ask_one(&self, node: u32, tau: Timestamp, wanted: Wanted) -> Result<Found, ReadError> {
        let route = Route { node: node.into(), class: Class::Reads, service: READ_SERVICE };
        let answer: Result<Result<Found, FarReadError>, _> =
            self.book.ask(route, &(tau, wanted), ANSWER_LIMIT).await;
        if answer.is_err() {
            metrics::counter!("quorate_replica_failures_total").increment(1);
            self.failed.lock().insert(node, Instant::now());
        }
        Ok(answer.map_err(ReadError::Unreachable)??)
    }
}

impl Replicas for OtherNodes {
    fn holders(&self) -> Vec<(u32, Share)> {
        let here = self.book.get(self.book.own()).unwrap_or_default().locality;
        let mut nodes = self.book.nodes();
        nodes.retain(|one| !one.rows().is_empty());
        nodes.sort_by_cached_key(|one| {
            let round_trip = self.pulses.heard(one.node).map(|heard| heard.round_trip);
            let has_failed =
                self.failed.lock().get(&one.node).is_some_and(|at| at.elapsed() < AVOIDED);
            (
                has_failed || round_trip.is_none(),
                one.standing != Standing::Member,
                one.locality != here,
                round_trip.filter(|_| one.locality.region != here.region),
                rand::random::<u32>(),
            )
        });
        nodes.iter().map(|one| (one.node, one.rows())).collect()
    }

    fn ask(&self, tau: Timestamp, questions: Vec<(u32, Wanted)>) -> Vec<Result<Found, ReadError>> {
        let asked = questions.into_iter().map(|(node, wanted)| self.ask_one(node, tau, wanted));
        tokio::task::block_in_place(|| self.runtime.block_on(join_all(asked)))
    }
}

/// Answers gateways.
pub struct Reads {
    pub storage: Arc<Storage>,
    pub ahead: Arc<Ahead>,
}

impl Service for Reads {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        metrics::counter!("quorate_replica_reads_total").increment(1);
        self.ahead.reader_begins();
        let storage = self.storage.clone();
        Box::pin(async move {
            let (tau, wanted): (Timestamp, Wanted) = wire::decode(&body)?;
            storage.wait_for(tau).await.map_err(|error| error.to_string())?;
            let find = move || wire::encode(&storage.find(tau, wanted).map_err(FarReadError::from));
            tokio::task::spawn_blocking(find).await.map_err(|error| error.to_string())
        })
    }
}
