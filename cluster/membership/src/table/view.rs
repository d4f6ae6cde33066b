//! This node's view of the membership table.
//!
//! The table is replicated like any other, so all nodes see the same changes in the same order.
//! [`Membership`] subscribes to the crossbar, and tells the transport about node addresses and
//! removed nodes.
//!
//! It also keeps a copy of the node list in the data directory, called the address cache. Storage
//! is flushed lazily, so a crash may lose recent rows of the membership table. The node needs the
//! addresses in those rows to fetch missing journal entries from its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use protocol::delivery::{ApplyError, Delivery, DeliverySink};
use protocol::key::{NODE_TABLE, PREFIX_BYTES, prefix_end};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::{ActiveVersion, ClusterVersion, ServiceId, Timestamp};
use serde::{Deserialize, Serialize};
use storage::Storage;
use tokio::sync::watch;
use transport::{Caller, Class, Network, Route, Service, Transport};

use crate::table::record::{ClusterSettings, NodeRecord, NodeState, Role};
use crate::transfer::replacement::Claim;
use crate::{NodeError, Platform, wire};

/// The maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 64;

/// One node's entry in the copy of the membership table that is cached in the data directory.
#[derive(Serialize, Deserialize)]
struct CachedNode {
    #[serde(flatten)]
    record: NodeRecord,
    role: Role,
    #[serde(rename = "standing")]
    state: NodeState,
}

/// Loads the locally cached copy of the membership table. A missing or damaged cache counts as
/// empty, because the table itself is authoritative.
pub fn load_cache(platform: &dyn Platform) -> Vec<NodeRecord> {
    platform.load_address_cache().map(|text| parse_cache(&text)).unwrap_or_default()
}

pub fn parse_cache(text: &[u8]) -> Vec<NodeRecord> {
    match serde_json::from_slice::<Vec<CachedNode>>(text) {
        Ok(all) => all
            .into_iter()
            .map(|CachedNode { record, role, state }| NodeRecord { role, state, ..record })
            .collect(),
        Err(error) => {
            tracing::warn!( %error, "ignoring the damaged address cache (nodes.json)");
            Vec::new()
        }
    }
}

/// Replaces the locally cached copy of the membership table.
pub(crate) fn store_cache(
    platform: &dyn Platform,
    nodes: Vec<NodeRecord>,
) -> Result<(), NodeError> {
    let cached = |record: NodeRecord| {
        let (role, state) = (record.role, record.state);
        CachedNode { record, role, state }
    };
    let all: Vec<CachedNode> = nodes.into_iter().map(cached).collect();
    platform.store_address_cache(&serde_json::to_vec_pretty(&all).expect("plain data"))
}

/// The membership table at one timestamp.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipSnapshot {
    /// All nodes, including removed ones, ordered by id.
    pub nodes: Vec<NodeRecord>,
    pub settings: ClusterSettings,
}

impl MembershipSnapshot {
    /// Decodes a row of the membership table into this snapshot. Returns `false` if the row cannot
    /// be decoded.
    fn insert_row(&mut self, key: &[u8], value: &[u8]) -> bool {
        if ClusterSettings::is_key(key) {
            return ClusterSettings::decode(value).map(|new| self.settings = new).is_some();
        }
        NodeRecord::decode(value).map(|record| self.nodes.push(record)).is_some()
    }

    /// Whether the placer has chosen the slots of any node. A node that has kept all of its slots
    /// does not show that in its own row.
    pub fn has_moved_slots(&self) -> bool {
        self.present().any(|record| record.wanted.is_some())
    }

    /// The nodes that have not been removed.
    pub fn present(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.iter().filter(|record| record.state != NodeState::Gone)
    }
}

/// Reads the table at a timestamp that storage has reached.
pub fn read(storage: &dyn ReadStorage, tau: Timestamp) -> Result<MembershipSnapshot, ReadError> {
    let start = NODE_TABLE.0.to_be_bytes();
    let end = prefix_end(&start).expect("not the last table");
    let request = ScanRequest {
        start: Bytes::copy_from_slice(&start),
        end: end.into(),
        tau,
        direction: Direction::Ascending,
        filter: None,
        limit: None,
    };
    let mut cursor = storage.scan(request)?;
    let mut rows = Vec::new();
    while cursor.next_batch(&mut rows, NODES_MAX)? {}
    let mut snapshot = MembershipSnapshot::default();
    for row in &rows {
        if !snapshot.insert_row(&row.key, &row.value) {
            let what = "a row of the membership table has an unsupported version";
            return Err(ReadError::Corrupt(what.to_owned()));
        }
    }
    Ok(snapshot)
}

/// Reads the table from a storage that has just been opened.
pub(crate) fn read_stored(storage: &Storage) -> Result<MembershipSnapshot, NodeError> {
    read(storage, storage.applied().watermark).map_err(|error| {
        NodeError::Corrupt(format!(
            "could not read the membership table: {error}. For a single node, restore a backup, or run \
             quorate node salvage on a copy of the data directory"
        ))
    })
}

/// The latest membership that this node has applied.
pub struct Membership {
    node_id: u32,
    platform: Arc<dyn Platform>,
    network: Network,
    nodes: RwLock<BTreeMap<u32, NodeRecord>>,
    /// The nodes that a quorum recovery has declared permanently lost. They count as
    /// decommissioned, whatever the membership table says.
    lost: BTreeSet<u32>,
    settings: RwLock<ClusterSettings>,
    /// This node's state according to its peers' heartbeats. A full, stalled or slow disk may keep
    /// this node from applying a change of its own state. So this field is set when the disk is in
    /// that condition and a peer has a higher watermark. It is cleared once this node has caught
    /// up.
    reported_state: RwLock<Option<NodeState>>,
    is_multi_node: AtomicBool,
    is_suspended: AtomicBool,
    /// Held while the address cache is written.
    storing: Mutex<()>,
    version: ActiveVersion,
    changed: watch::Sender<u64>,
    pub(crate) claims: watch::Sender<Option<Claim>>,
}

impl Membership {
    /// Creates this node's view of the membership. It combines the table in storage (`known`) with
    /// the nodes that so far appear only in the on-disk address cache. Changes no file.
    pub(crate) fn open(
        node_id: u32,
        network: Network,
        platform: Arc<dyn Platform>,
        known: MembershipSnapshot,
        version: ClusterVersion,
        lost: BTreeSet<u32>,
    ) -> Arc<Membership> {
        let mut nodes = load_cache(&*platform);
        nodes.retain(|one| known.nodes.iter().all(|node| node.node != one.node));
        nodes.extend(known.nodes);
        nodes.extend(lost.iter().copied().map(NodeRecord::gone));
        let membership = Membership {
            node_id,
            platform,
            network,
            nodes: RwLock::default(),
            lost,
            settings: RwLock::default(),
            reported_state: RwLock::default(),
            is_multi_node: AtomicBool::new(false),
            is_suspended: AtomicBool::new(false),
            storing: Mutex::default(),
            version: ActiveVersion::new(version),
            changed: watch::Sender::new(0),
            claims: watch::Sender::new(None),
        };
        membership.update(known.settings, nodes);
        Arc::new(membership)
    }

    /// Writes the node list to the address cache on disk. This runs before subscribers are notified
    /// of a change, so a node's address is durable before that node becomes a voter.
    pub(crate) fn store_cache(&self) {
        let _storing = self.storing.lock();
        if let Err(error) = store_cache(&*self.platform, self.all()) {
            tracing::warn!(%error, "could not write the address cache (nodes.json)");
        }
    }

    /// Returns whether a node's record has changed.
    fn update(&self, settings: ClusterSettings, mut records: Vec<NodeRecord>) -> bool {
        records.retain(|one| one.state == NodeState::Gone || !self.lost.contains(&one.node));
        *self.settings.write() = settings;
        let is_changed =
            records.iter().any(|record| self.get(record.node).as_ref() != Some(record));
        for record in records {
            let node = u64::from(record.node);
            if record.node != self.node_id {
                match record.state {
                    NodeState::Gone => self.network.mark_decommissioned(node),
                    _ => self.network.set_address(node, record.node_addr.clone()),
                }
                self.is_multi_node.store(true, Ordering::SeqCst);
            }
            self.nodes.write().insert(record.node, record);
        }
        is_changed
    }

    /// Whether the cluster has, or has ever had, a node other than this one.
    pub fn is_multi_node(&self) -> bool {
        self.is_multi_node.load(Ordering::SeqCst)
    }

    /// The active cluster version.
    pub fn version(&self) -> &ActiveVersion {
        &self.version
    }

    pub fn node_id(&self) -> u32 {
        self.node_id
    }

    pub fn settings(&self) -> ClusterSettings {
        self.settings.read().clone()
    }

    /// The cluster's nodes, without the decommissioned ones.
    pub fn nodes(&self) -> Vec<NodeRecord> {
        let nodes = self.nodes.read();
        nodes.values().filter(|record| record.state != NodeState::Gone).cloned().collect()
    }

    /// The current and the removed nodes.
    pub fn all(&self) -> Vec<NodeRecord> {
        self.nodes.read().values().cloned().collect()
    }

    pub fn snapshot(&self) -> MembershipSnapshot {
        MembershipSnapshot { nodes: self.all(), settings: self.settings() }
    }

    pub fn get(&self, node: u32) -> Option<NodeRecord> {
        self.nodes.read().get(&node).cloned()
    }

    /// This node's lifecycle state. A node that has no row in the membership table counts as a
    /// member. If the peers report a drain or undrain that this node has not applied yet, the
    /// reported state is returned.
    pub fn own_state(&self) -> NodeState {
        match self.get(self.node_id).map_or(NodeState::Member, |record| record.state) {
            stored @ (NodeState::Member | NodeState::Drained) => {
                self.reported_state.read().unwrap_or(stored)
            }
            stored => stored,
        }
    }

    /// Whether this node must serve no SQL, whatever its state, because its rows are being replaced.
    pub fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::SeqCst)
    }

    pub fn set_suspended(&self, is_suspended: bool) {
        if self.is_suspended.swap(is_suspended, Ordering::SeqCst) != is_suspended {
            self.changed.send_modify(|version| *version += 1);
        }
    }

    pub(crate) fn has_reported_state(&self) -> bool {
        self.reported_state.read().is_some()
    }

    /// Records this node's membership state as its peers report it. That is needed when a `quorate
    /// node drain` or `undrain` of this node has committed, but this node has not been able to
    /// apply the change yet.
    pub(crate) fn set_reported_state(&self, state: Option<NodeState>) {
        let stored = self.get(self.node_id).map(|record| record.state);
        let state = state.filter(|state| {
            matches!(state, NodeState::Member | NodeState::Drained) && Some(*state) != stored
        });
        let before = std::mem::replace(&mut *self.reported_state.write(), state);
        if before != state {
            self.changed.send_modify(|version| *version += 1);
        }
    }

    /// The error of the last attempt to connect to `node`. `None` if the node is connected, or no
    /// connection was attempted.
    pub fn connection_error(&self, node: u32) -> Option<String> {
        let node = u64::from(node);
        let classes = [Class::Control, Class::Journal];
        classes.into_iter().find_map(|class| self.network.connection_error(node, class))
    }

    /// Whether `node` counts as reachable, which it does unless the last attempt to connect to it
    /// failed.
    pub fn is_reachable(&self, node: u32) -> bool {
        node == self.node_id || self.connection_error(node).is_none()
    }

    /// The node that relays this one's messages to `node`, if the direct link is cut.
    pub fn relay_to(&self, node: u32) -> Option<u64> {
        self.network.relay_to(node.into(), Class::Control)
    }

    /// For status output: `ready` for this node, otherwise `reachable` or `unreachable`.
    pub fn reachability(&self, node: u32) -> &'static str {
        match self.connection_error(node) {
            _ if node == self.node_id => "ready",
            None => "reachable",
            Some(_) => "unreachable",
        }
    }

    /// Starts connecting to the node that `route` names, in the background.
    pub fn connect(&self, route: Route) {
        self.network.connect(route.node, route.class);
    }

    /// See [`Transport::is_moving`].
    pub(crate) fn is_moving(&self, node: u32, class: Class) -> bool {
        self.network.is_moving(node.into(), class)
    }

    /// Sends an RPC to another node.
    pub async fn call<T: serde::de::DeserializeOwned>(
        &self,
        route: Route,
        request: &impl Serialize,
        timeout: Duration,
    ) -> Result<T, String> {
        Ok(self.call_measured(route, request, timeout).await?.0)
    }

    /// Like [`Membership::call`], and also returns the size of the response.
    pub(crate) async fn call_measured<T: serde::de::DeserializeOwned>(
        &self,
        route: Route,
        request: &impl Serialize,
        timeout: Duration,
    ) -> Result<(T, usize), String> {
        self.call_with(route, request, timeout, |body| Ok((wire::decode(body)?, body.len()))).await
    }

    /// Like [`Membership::call`], for a response with trailing fields.
    pub(crate) async fn call_with<T>(
        &self,
        route: Route,
        request: &impl Serialize,
        timeout: Duration,
        decode: impl FnOnce(&[u8]) -> Result<T, String>,
    ) -> Result<T, String> {
        let response = self.network.request(route, wire::encode(request), timeout).await;
        let response = response.map_err(|error| error.to_string()).and_then(|body| decode(&body));
        response.map_err(|reason| format!("node {}: {reason}", route.node))
    }

    /// The ids of the other current nodes.
    pub fn peers(&self) -> Vec<u64> {
        let nodes = self.nodes();
        let peers = nodes.iter().filter(|record| record.node != self.node_id);
        peers.map(|record| u64::from(record.node)).collect()
    }

    /// Subscribes to the latest `Claim` that this node has received. A `Claim` is a warning from
    /// another cluster that this node's address belongs to a member of that cluster.
    pub fn claims(&self) -> watch::Receiver<Option<Claim>> {
        self.claims.subscribe()
    }

    /// Subscribes to changes of the membership. The channel's value is a counter that increases
    /// with every change.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}

const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(300);

/// Sends this node's address to its peers until `is_registered` returns true. A node whose address
/// has changed must do this at startup. It cannot update its row in the membership table until its
/// peers know the new address and replicate the journals to it.
pub(crate) async fn announce_address(
    membership: Arc<Membership>,
    address: String,
    is_registered: impl Fn() -> bool,
) {
    let body = Bytes::from(address);
    while !is_registered() {
        for node in membership.peers() {
            let route = Route { node, class: Class::Control, service: ServiceId::Address };
            // Unreachable peers are retried in the next round.
            let _ = membership.network.notify(route, body.clone());
        }
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
    }
}

/// Receives address announcements.
pub(crate) struct AddressService(pub Arc<Membership>);

impl Service for AddressService {
    fn notice(&self, caller: Caller, body: Bytes) {
        let Ok(address) = std::str::from_utf8(&body) else { return };
        if self.0.nodes.read().contains_key(&u32::try_from(caller.node).unwrap_or(0)) {
            self.0.network.set_address(caller.node, address);
        }
    }
}

impl DeliverySink for Membership {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        let table = NODE_TABLE.0.to_be_bytes();
        let writes = delivery.transactions.iter().flat_map(|one| one.writes.system_writes());
        let mut snapshot = None;
        for write in writes.filter(|write| write.key.starts_with(&table)) {
            let snapshot = snapshot.get_or_insert_with(|| MembershipSnapshot {
                nodes: Vec::new(),
                settings: self.settings(),
            });
            if !write.value.is_some_and(|value| snapshot.insert_row(write.key, value)) {
                let key = &write.key[PREFIX_BYTES..];
                tracing::error!(?key, "could not decode a row of the membership table");
            }
        }
        if let Some(MembershipSnapshot { settings, nodes }) = snapshot {
            if self.update(settings, nodes) {
                self.store_cache();
            }
            self.changed.send_modify(|version| *version += 1);
        }
        Ok(())
    }
}
