//! Clusters periodically exchange summaries of their state. This exchange drives every change
//! between primary and standby.
//!
//! A standby contacts its primary, which forwards the summaries of the other clusters. A cluster
//! from which there is no recent summary is contacted directly; that is how a replaced primary
//! learns of its successor.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use protocol::ClusterVersion;
use topology::ClusterRole;
use transport::{Caller, Service, Stream};
use uuid::Uuid;

use super::link::Link;
use super::{Replication, TICK, access, cancel, inventories, removal};
use crate::batch::Changes;
use crate::directory::{Directory, Revision};
use crate::error::{Error, Result};
use crate::peers::Summary;
use crate::state::{Announcement, ForkCheck, State};
use crate::store::Record;
use crate::timeline::TimelineId;
use crate::wire::{self, Description, Exchanged, Header, Request};

/// The primary normally relays the status summaries of the other clusters. If a cluster's last
/// summary is older than this, that cluster is contacted directly.
const SILENCE: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Two clusters exchange status summaries periodically. Every `RELAY_EVERY`th request also asks the
/// receiver to relay the summaries that it has of the other clusters.
const RELAY_EVERY: u32 = 3;

pub(super) struct PeerService(pub Arc<Replication>);

impl Service for PeerService {
    fn request(
        &self,
        _: Caller,
        body: Bytes,
    ) -> BoxFuture<'static, std::result::Result<Bytes, String>> {
        let service = self.0.clone();
        // Spawn the work, so that a state transition is not cancelled halfway if the request times
        // out.
        let answer = runtime::spawn(async move {
            match service.check_active().and_then(|()| wire::from_json(&body)) {
                Err(error) => wire::to_json(&Err::<(), Error>(error)),
                Ok(Request::Describe) => wire::to_json(&service.description().await),
                Ok(Request::Removal { header }) => {
                    wire::to_json(&removal::answer(&service, &header).await)
                }
                Ok(Request::Access { header, record }) => {
                    wire::to_json(&access::answer_cluster(&service, &header, record).await)
                }
                Ok(Request::Cancel { header, process_id, key }) => {
                    wire::to_json(&cancel::answer(&service, &header, process_id, key).await)
                }
                Ok(Request::Exchange { header, summary, revision, wants_others }) => {
                    wire::to_json(&service.answer(&header, *summary, revision, wants_others).await)
                }
            }
        });
        Box::pin(async { answer.await.map_err(|error| error.to_string()) })
    }

    fn stream(&self, _: Caller, body: Bytes, stream: Stream) -> BoxFuture<'static, ()> {
        Box::pin(self.0.clone().serve_stream(body, stream))
    }
}

/// Computes this cluster's new replication state from the current one (`record`) and another
/// cluster's status summary (`peer`). Returns `None` if nothing changes. `check` is passed on to
/// [`State::receive`].
pub fn receive(
    record: &Record,
    peer: &Summary,
    check: Option<ForkCheck>,
) -> Result<Option<Record>> {
    // Reject a message from a cluster that an operator has removed, unless the sender is this
    // cluster's primary. That case arises if a removed standby was promoted, and this cluster
    // followed it before learning of the removal.
    let cluster = peer.announcement.cluster;
    if record.directory.is_removed(cluster) && cluster != record.state.timeline().primary {
        return Err(Error::Removed);
    }
    // Add the peer to the list of member clusters first, because its summary may request a
    // switchover, which stops this cluster's writes. Skip this if the peer knows of a later
    // primary, because this cluster then follows that primary in any case.
    if record.state.is_writable()
        && peer.announcement.timeline <= record.state.timeline()
        && let Some(directory) = record.directory.observe(peer, record.state.timeline())?
    {
        let admitted = record.with_directory(directory);
        let state = admitted.state.receive(&peer.announcement, check);
        return Ok(Some(state.map_or(admitted.clone(), |state| admitted.with_state(state))));
    }
    Ok(record.state.receive(&peer.announcement, check).map(|state| record.with_state(state)))
}

/// Whether another cluster still acts as the primary although a later primary has replaced it. Such
/// a cluster must be told about the current primary even if an operator has removed it from the
/// list of clusters, or it would go on accepting writes.
pub fn is_replaced_primary(record: &Record, peer: &Announcement) -> bool {
    let earlier = record.state.history().iter().rev().skip(1);
    matches!(peer.role, ClusterRole::Primary | ClusterRole::Switching)
        && earlier.map(|timeline| timeline.id).any(|id| id == peer.timeline)
}

impl Replication {
    pub(super) fn check_active(&self) -> Result<()> {
        let node = self.config.identity.node_id;
        if !self.serves_sql() {
            return Err(Error::Unavailable(format!(
                "node {node} serves no SQL; use the address of one that does"
            )));
        }
        // Refuse if this node runs on a copy of another cluster's data directory. The copy has a
        // temporary cluster id, which `quorate node confirm-move` replaces. Replication state
        // stored under the temporary id would then no longer match the cluster.
        if self.config.is_copy || self.has_inherited_record() {
            return Err(Error::refused(super::COPY_ADVICE));
        }
        if self.is_ready.get().is_none() || self.config.member.quorum().is_lost() {
            return Err(Error::Unavailable(format!("node {node} is starting or has no quorum")));
        }
        // A cluster without stored replication state may be new, and a new cluster has no catalog
        // until its first node serves SQL. So such a cluster refuses requests until this node is
        // ready.
        if !self.is_global() && !self.is_ready.get().is_some_and(|is_ready| is_ready()) {
            return Err(Error::Unavailable(format!("node {node} is not ready")));
        }
        Ok(())
    }

    /// The id that the primary and its standbys share.
    pub fn global_id(&self) -> Uuid {
        let first = self.config.identity.standby_of.unwrap_or(self.cluster_id());
        self.record().map_or(first, |record| record.directory.global_id)
    }

    pub(super) fn header(&self, to: Uuid) -> Header {
        Header {
            global_id: self.global_id(),
            from: self.cluster_id(),
            to: Some(to).filter(|to| !to.is_nil()),
            supported_version: ClusterVersion::LATEST,
        }
    }

    pub(super) fn check_header(&self, header: &Header) -> Result<()> {
        let (own, global_id) = (self.cluster_id(), self.global_id());
        if header.global_id != global_id {
            return Err(Error::Refused(format!(
                "wrong cluster: cluster {own} belongs to global database {global_id}, not {}; if the primary has lost its \
                 data, the standby may have the only copy: keep its data directory, and promote it with quorate cluster \
                 failover --allow-data-loss",
                header.global_id
            )));
        }
        if header.from == own || header.to.is_some_and(|to| to != own) {
            return Err(Error::Unavailable(format!("the address belongs to cluster {own}")));
        }
        if self.is_removed() {
            return Err(Error::Refused(format!("cluster {own} was removed")));
        }
        match self.record().is_some_and(|record| record.directory.is_removed(header.from)) {
            true => Err(Error::Removed),
            false => Ok(()),
        }
    }

    pub(super) fn active_version(&self) -> ClusterVersion {
        self.config.member.membership().version().get()
    }

    async fn description(&self) -> Result<Description> {
        self.store.present().await?;
        self.refresh()?;
        if self.is_removed() {
            return Err(Error::Removed);
        }
        let others =
            self.record().map(|record| Vec::from_iter(record.others())).unwrap_or_default();
        Ok(Description {
            global_id: self.global_id(),
            version: self.active_version(),
            home_regions: self.config.identity.home_regions.clone(),
            clusters: [vec![self.cluster_id()], others].concat(),
        })
    }

    /// Builds the initial replication state for a cluster that has none yet. A primary stores this
    /// state when it gets its first standby.
    pub(super) fn lone_record(&self, start: archive::stream::StreamPosition) -> Record {
        let cluster = self.cluster_id();
        let state = match self.config.identity.standby_of {
            Some(_) => State::new_standby(cluster),
            None => State::first_primary(cluster, start),
        };
        Record { state, directory: Directory::new(self.global_id()) }
    }

    /// Stores this cluster's first replication state, which makes it a primary that can have
    /// standbys. Does nothing if the cluster already has such state.
    pub(super) async fn become_global(&self) -> Result<()> {
        if !self.is_global() {
            let create = |record: Option<&Record>, start: &archive::stream::StreamPosition| {
                Ok(record.is_none().then(|| self.lone_record(start.clone())))
            };
            self.store.update(Changes::NONE, create).await?;
            self.refresh()?;
        }
        Ok(())
    }

    async fn answer(
        &self,
        header: &Header,
        peer: Summary,
        revision: Revision,
        wants_others: bool,
    ) -> Result<Exchanged> {
        if !self.is_global() {
            self.store.present().await?;
            self.refresh()?;
        }
        let checked = self.check_header(header);
        if checked == Err(Error::Removed)
            && let Some(record) = self.record()
            && is_replaced_primary(&record, &peer.announcement)
        {
            let summary = self.summary(&record, peer.announcement.timeline);
            return Ok(Exchanged { summary, others: Vec::new(), directory: None });
        }
        checked?;
        self.become_global().await?;
        // Add this cluster to its own list of member clusters before replying. Otherwise the first
        // standby would store a list that lacks the primary's addresses, and could not find the
        // primary after a restart.
        let is_unlisted =
            |record: &Arc<Record>| !record.directory.members().contains_key(&self.cluster_id());
        if let Some(record) = self.record().filter(is_unlisted) {
            self.maintain(&record).await?;
        }
        let known = peer.announcement.timeline;
        let record = self.receive_summary(peer).await?;
        let is_newer = record.directory.revision() > revision;
        let others = wants_others.then(|| self.memory.lock().peers.relay(&record, self.uptime()));
        Ok(Exchanged {
            summary: self.summary(&record, known),
            others: others.unwrap_or_default(),
            directory: is_newer.then(|| record.directory.clone()),
        })
    }

    /// Processes a status summary that came directly from the cluster that it describes. Returns
    /// this cluster's replication state afterwards.
    async fn receive_summary(&self, peer: Summary) -> Result<Arc<Record>> {
        let current = || self.record().ok_or_else(|| Error::unavailable("the node is starting"));
        let before = current()?;
        let fork = before.state.switchover_fork(&peer.announcement);
        let is_transition = receive(&before, &peer, None)?.is_some() || fork.is_some();
        // Store the sender's summary before changing the replication state, so that a task that
        // sees the new state also finds the sender's addresses.
        {
            let mut memory = self.memory.lock();
            memory.peers.note(peer.clone(), self.uptime());
            memory.has_peer_updates = true;
        }
        if is_transition {
            let check = match fork {
                Some(fork) => Some(self.check_fork(fork).await?),
                None => None,
            };
            self.update(Changes::NONE, |record, _| {
                // `check` says whether this cluster's journals contain `fork`, the position at
                // which the peer took over as primary. `fork` was computed from cached state. If
                // the current state gives a different position, discard `check`. The next exchange
                // of summaries checks the new position.
                let is_checked = record.state.switchover_fork(&peer.announcement) == fork;
                receive(record, &peer, check.filter(|_| is_checked))
            })
            .await?;
        }
        current()
    }

    /// The node-to-node addresses of those nodes of `cluster` that serve SQL. If `cluster` is the
    /// nil UUID, returns the addresses given with `--standby-of`.
    pub(super) fn addresses(&self, cluster: Uuid) -> Vec<String> {
        let Some(record) = self.record().filter(|_| !cluster.is_nil()) else {
            return self.config.upstream.clone();
        };
        let memory = self.memory.lock();
        let nodes =
            memory.peers.nodes(&record, cluster).iter().filter(|node| node.sql_addr.is_some());
        nodes.map(|node| node.node_addr.clone()).collect()
    }

    pub(super) fn link(&self, cluster: Uuid) -> Arc<Link> {
        self.links.lock().entry(cluster).or_default().clone()
    }

    /// Sends this cluster's status summary to another cluster, and returns the summary that it
    /// replies with.
    pub(super) async fn contact(&self, cluster: Uuid, wants_others: bool) -> Result<Summary> {
        let record = self.record().ok_or_else(|| Error::unavailable("the node is starting"))?;
        if record.is_removed() {
            return Err(Error::Removed);
        }
        let known = self.memory.lock().peers.timeline(cluster);
        let request = Request::Exchange {
            header: self.header(cluster),
            summary: Box::new(self.summary(&record, known)),
            revision: record.directory.revision(),
            wants_others,
        };
        let (link, addresses) = (self.link(cluster), self.addresses(cluster));
        let reply: Result<Exchanged> =
            link.call(&self.config.transport, &addresses, &request).await;
        if matches!(reply, Err(Error::Removed)) {
            removal::store(self, cluster).await?;
        }
        let Exchanged { summary, others, directory } = reply?;
        self.memory.lock().peers.note_relayed(others, self.uptime());
        // An `Error::Removed` from this call means that the peer was removed. Convert it, because
        // callers would take it to mean that this cluster was removed.
        let record = self.receive_summary(summary.clone()).await.map_err(Error::unavailable)?;
        let replace = |record: &Record, directory: &Directory| {
            let is_outdated = !record.is_removed()
                && record.directory.global_id == directory.global_id
                && record.directory.is_outdated_by(directory.revision(), record.state.timeline());
            is_outdated.then(|| record.with_directory(directory.clone()))
        };
        if let Some(directory) = directory.filter(|directory| replace(&record, directory).is_some())
        {
            self.update(Changes::NONE, |record, _| Ok(replace(record, &directory))).await?;
        }
        Ok(summary)
    }

    /// Contacts all other clusters at once, each for at most `limit`.
    pub(super) async fn contact_all(&self, limit: Duration) -> Vec<(Uuid, Result<Summary>)> {
        let others =
            self.record().map(|record| Vec::from_iter(record.others())).unwrap_or_default();
        let contact = |cluster| async move {
            let reply = tokio::time::timeout(limit, self.contact(cluster, false)).await;
            (
                cluster,
                reply.unwrap_or_else(|_| Err(Error::unavailable("it did not answer in time"))),
            )
        };
        join_all(others.into_iter().map(contact)).await
    }

    fn due_contacts(&self, record: &Record) -> Vec<Uuid> {
        let (state, now, memory) = (&record.state, self.uptime(), self.memory.lock());
        let primary = state.timeline().primary;
        let is_due = |cluster: &Uuid| {
            *cluster == primary
                || memory.peers.age(*cluster, now) > SILENCE
                || memory.peers.timeline(*cluster) != state.timeline()
                || state.marker().is_some_and(|attempt| attempt.target == *cluster)
        };
        let is_lost = primary != state.cluster() && memory.peers.age(primary, now) > SILENCE;
        let upstream = (is_lost && !self.config.upstream.is_empty()).then(Uuid::nil);
        record.others().filter(is_due).chain(upstream).collect()
    }

    /// Periodically contacts the other clusters and updates this cluster's stored replication
    /// state. The work is done only while this node is the one that coordinates replication for its
    /// cluster.
    pub(super) async fn coordinate(self: Arc<Self>) {
        for round in (0..RELAY_EVERY).cycle() {
            if let Some(record) = self.record().filter(|_| self.is_coordinator()) {
                for cluster in self.due_contacts(&record) {
                    runtime::spawn(self.clone().contact_periodically(cluster, round == 0));
                }
                if let Err(error) = self.maintain(&record).await {
                    tracing::warn!(%error, "could not update the replication state");
                }
            }
            runtime::ticks::next(TICK).await;
        }
    }

    async fn contact_periodically(self: Arc<Self>, cluster: Uuid, wants_others: bool) {
        let link = self.link(cluster);
        let Ok(_turn) = link.periodic.try_lock() else { return };
        if let Err(error) = self.contact(cluster, wants_others).await {
            // Record the error only while this standby has never reached its primary. After that,
            // the task that applies the primary's commits reports replication errors.
            if self.record().is_some_and(|record| record.state.timeline() == TimelineId::default())
            {
                self.set_error(Some(error));
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Cancels a switchover request whose deadline has passed. On a primary, this also updates the
    /// primary's own addresses in the list of member clusters, and its inventory.
    async fn maintain(&self, record: &Record) -> Result<()> {
        if record.state.expire(self.now()).is_some() {
            self.transition(|state, _| state.expire(self.now())).await?;
        }
        let observe = |record: &Record| {
            let timeline = record.state.timeline();
            if !record.state.is_writable() {
                return Ok(None);
            }
            let directory = record.directory.observe(&self.summary(record, timeline), timeline)?;
            let observed = directory.map(|directory| record.with_directory(directory));
            let latest = observed.as_ref().unwrap_or(record);
            let recorded =
                inventories::recorded(self, latest).map(|one| latest.with_directory(one));
            Ok(recorded.or(observed))
        };
        if observe(record)?.is_some() {
            self.update(Changes::NONE, |record, _| observe(record)).await?;
        }
        Ok(())
    }
}
