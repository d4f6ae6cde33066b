//! The address book: which nodes the cluster has, where they are, where they stand, and how the cluster is set.
//!
//! It is rows of a system table, one a node and one for the settings, changed by transactions like any other and so delivered
//! to every node in the same order. A node follows it as a subscriber of the crossbar and tells its transport the addresses.
//!
//! It also keeps a copy in a file. Rows are in storage only some time after they were committed, and after a crash the node has to
//! ask the others what that was: without the copy it would need the rows to find those who can give it the rows.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use protocol::delivery::{ApplyError, Delivery, DeliverySink};
use protocol::key::{NODE_TABLE, PREFIX_BYTES, prefix_end};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::{ActiveVersion, ClusterVersion, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use transport::{Caller, Class, Network, Route, Service, Transport};

use crate::data_directory::write_private;
use crate::record::{ClusterSettings, NodeRecord, Role, Standing};
use crate::wire;

/// Nodes of one cluster.
pub const NODES_MAX: usize = 64;
/// The copy in the data directory.
const COPY: &str = "nodes.json";

/// A node in the copy.
#[derive(Serialize, Deserialize)]
struct Copied {
    #[serde(flatten)]
    record: NodeRecord,
    role: Role,
    standing: Standing,
}

/// The nodes of the copy; none if there is no copy, or it is damaged: the rows are what counts.
fn copied(path: &Path) -> Vec<NodeRecord> {
    let Ok(text) = std::fs::read(path) else { return Vec::new() };
    match serde_json::from_slice::<Vec<Copied>>(&text) {
        Ok(all) => all
            .into_iter()
            .map(|Copied { record, role, standing }| NodeRecord { role, standing, ..record })
            .collect(),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "the copy of the address book is damaged");
            Vec::new()
        }
    }
}

/// What the book says, as of a timestamp.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// By number; those that have gone too.
    pub nodes: Vec<NodeRecord>,
    pub settings: ClusterSettings,
}

impl Page {
    /// Takes a row in; `false` if it is unreadable.
    fn take(&mut self, key: &[u8], value: &[u8]) -> bool {
        if ClusterSettings::is_key(key) {
            return ClusterSettings::decode(value).map(|new| self.settings = new).is_some();
        }
        NodeRecord::decode(value).map(|record| self.nodes.push(record)).is_some()
    }

    /// The nodes that have not gone.
    pub fn present(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.iter().filter(|record| record.standing != Standing::Gone)
    }
}

/// The book as of a timestamp that storage has reached.
pub fn read(storage: &dyn ReadStorage, tau: Timestamp) -> Result<Page, ReadError> {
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
    let mut page = Page::default();
    for row in &rows {
        if !page.take(&row.key, &row.value) {
            let what = "a row of the address book is of another version";
            return Err(ReadError::Corrupt(what.to_owned()));
        }
    }
    Ok(page)
}

/// The nodes as this one knows them now.
pub struct Book {
    own: u32,
    copy: PathBuf,
    network: Network,
    nodes: RwLock<BTreeMap<u32, NodeRecord>>,
    settings: RwLock<ClusterSettings>,
    several: AtomicBool,
    version: ActiveVersion,
    changed: watch::Sender<u64>,
}

impl Book {
    /// The book as storage knows it, and those nodes of the copy in the data directory that storage does not know yet.
    pub fn open(
        own: u32,
        network: Network,
        directory: &Path,
        known: Page,
        version: ClusterVersion,
    ) -> Arc<Book> {
        let copy = directory.join(COPY);
        let mut nodes = copied(&copy);
        nodes.retain(|one| known.nodes.iter().all(|node| node.node != one.node));
        nodes.extend(known.nodes);
        let book = Book {
            own,
            copy,
            network,
            nodes: RwLock::default(),
            settings: RwLock::default(),
            several: AtomicBool::new(false),
            version: ActiveVersion::new(version),
            changed: watch::Sender::new(0),
        };
        book.put(known.settings, nodes);
        Arc::new(book)
    }

    /// Before anybody acts on what the book says now: who is a voter is in the copies of the others.
    fn keep(&self) {
        let copied = |record: NodeRecord| {
            let (role, standing) = (record.role, record.standing);
            Copied { record, role, standing }
        };
        let all: Vec<Copied> = self.all().into_iter().map(copied).collect();
        let text = serde_json::to_vec_pretty(&all).expect("plain data");
        if let Err(error) = write_private(&self.copy, &text) {
            tracing::warn!(%error, "the copy of the address book could not be written");
        }
    }

    fn put(&self, settings: ClusterSettings, records: Vec<NodeRecord>) {
        *self.settings.write() = settings;
        let is_changed =
            records.iter().any(|record| self.get(record.node).as_ref() != Some(record));
        for record in records {
            let node = u64::from(record.node);
            if record.node != self.own {
                match record.standing {
                    Standing::Gone => self.network.dismiss(node),
                    _ => self.network.set_address(node, record.node_addr.clone()),
                }
                self.several.store(true, Ordering::SeqCst);
            }
            self.nodes.write().insert(record.node, record);
        }
        if is_changed {
            self.keep();
        }
        self.changed.send_modify(|version| *version += 1);
    }

    /// Whether there is, or ever was, another node than this one.
    pub fn several(&self) -> bool {
        self.several.load(Ordering::SeqCst)
    }

    /// The active cluster version.
    pub fn version(&self) -> &ActiveVersion {
        &self.version
    }

    pub fn own(&self) -> u32 {
        self.own
    }

    pub fn settings(&self) -> ClusterSettings {
        self.settings.read().clone()
    }

    /// All that the cluster has.
    pub fn nodes(&self) -> Vec<NodeRecord> {
        let nodes = self.nodes.read();
        nodes.values().filter(|record| record.standing != Standing::Gone).cloned().collect()
    }

    /// Also those that have gone.
    pub fn all(&self) -> Vec<NodeRecord> {
        self.nodes.read().values().cloned().collect()
    }

    pub fn get(&self, node: u32) -> Option<NodeRecord> {
        self.nodes.read().get(&node).cloned()
    }

    /// How this node stands; as a member until the book says something else.
    pub fn standing(&self) -> Standing {
        self.get(self.own).map_or(Standing::Member, |record| record.standing)
    }

    /// Why a node cannot be reached; `None` if it can, or nobody has tried.
    pub fn problem(&self, node: u32) -> Option<String> {
        let node = u64::from(node);
        let classes = [Class::Control, Class::Journal];
        classes.into_iter().find_map(|class| self.network.problem(node, class))
    }

    /// The node that relays this one's messages to `node`, if the direct link is cut.
    pub fn relay_to(&self, node: u32) -> Option<u64> {
        self.network.relay_to(node.into(), Class::Control)
    }

    /// `ready`: it is this one; `reachable` or `unreachable`: as far as this one has tried.
    pub fn state(&self, node: u32) -> &'static str {
        match self.problem(node) {
            _ if node == self.own => "ready",
            None => "reachable",
            Some(_) => "unreachable",
        }
    }

    /// Has the connection of a route made, and kept.
    pub fn connect(&self, route: Route) {
        // It is refused until there is one.
        let _ = self.network.notify(route, Bytes::new());
    }

    /// Asks one of the node's own services on another node.
    pub async fn ask<T: serde::de::DeserializeOwned>(
        &self,
        route: Route,
        question: &impl Serialize,
        limit: Duration,
    ) -> Result<T, String> {
        let answer = self.network.request(route, wire::encode(question), limit).await;
        let answer = answer.map_err(|error| error.to_string()).and_then(|body| wire::decode(&body));
        answer.map_err(|reason| format!("node {}: {reason}", route.node))
    }

    /// The numbers of all nodes but this one.
    pub fn others(&self) -> Vec<u64> {
        let nodes = self.nodes();
        let others = nodes.iter().filter(|record| record.node != self.own);
        others.map(|record| u64::from(record.node)).collect()
    }

    /// Grows with every change.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}

/// The number of the service that hears where nodes are.
pub const ADDRESS_SERVICE: u16 = 5;
/// Between two times that a starting node tells where it is.
const TELL_AGAIN: Duration = Duration::from_millis(300);

/// A node that starts at another address than before tells the others directly: until they reach it, it does not get the
/// journals, and without them it cannot change its row.
pub async fn tell_address(book: Arc<Book>, address: String, is_told: impl Fn() -> bool) {
    let body = Bytes::from(address);
    while !is_told() {
        for node in book.others() {
            let route = Route { node, class: Class::Control, service: ADDRESS_SERVICE };
            // Whoever cannot be reached now is told in the next round.
            let _ = book.network.notify(route, body.clone());
        }
        tokio::time::sleep(TELL_AGAIN).await;
    }
}

/// Hears where nodes are.
pub struct Addresses(pub Arc<Book>);

impl Service for Addresses {
    fn notice(&self, caller: Caller, body: Bytes) {
        let Ok(address) = std::str::from_utf8(&body) else { return };
        if self.0.nodes.read().contains_key(&u32::try_from(caller.node).unwrap_or(0)) {
            self.0.network.set_address(caller.node, address);
        }
    }
}

impl DeliverySink for Book {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        let table = NODE_TABLE.0.to_be_bytes();
        let writes = delivery.transactions.iter().flat_map(|one| one.writes.iter());
        let mut page = None;
        for write in writes.filter(|write| write.key.starts_with(&table)) {
            let page =
                page.get_or_insert_with(|| Page { nodes: Vec::new(), settings: self.settings() });
            if !write.value.as_deref().is_some_and(|value| page.take(&write.key, value)) {
                let key = &write.key[PREFIX_BYTES..];
                tracing::error!(?key, "a row of the address book is unreadable");
            }
        }
        if let Some(Page { settings, nodes }) = page {
            self.put(settings, nodes);
        }
        Ok(())
    }
}
