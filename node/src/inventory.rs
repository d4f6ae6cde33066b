//! This node's inventory, and `GET /api/v1/inventory`, which blue/green guardrails compare.
//!
//! The items of files are as of the last examination of the protections. Those of the backup and the
//! replication slots are in memory, and so are always current.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use node_inventory::describe::{self, Describer, Loaded};
use node_inventory::{Sources, data_directory_of};
use parking_lot::Mutex;
use query_processor::logical::subscriber;
use replication::inventory::{Inventory, Item, Part};
use rollout::options::Options;

use crate::cli::StartOptions;
use crate::http::NodeStatus;

pub struct NodeInventory {
    /// The archive's key is a setting of the cluster, which only [`sources`] adds.
    sources: Sources,
    options: Options,
    /// This lock is held during file I/O.
    describer: Mutex<Describer>,
    /// `None` until the node serves SQL.
    of_files: Mutex<Option<Vec<Item>>>,
    /// Keeps requests from occupying more than one thread.
    requests: Arc<tokio::sync::Mutex<()>>,
}

impl NodeInventory {
    pub fn new(options: &StartOptions) -> NodeInventory {
        NodeInventory {
            sources: options.sources(),
            options: options.carried.clone(),
            describer: Mutex::default(),
            of_files: Mutex::default(),
            requests: Arc::default(),
        }
    }

    /// The control files and scripts at the last [`refresh`]. It blocks.
    pub fn extension_files(&self) -> Vec<PathBuf> {
        self.describer.lock().extensions.clone()
    }
}

pub fn sources(node: &NodeStatus) -> Sources {
    let archive_key_file = match node.backup.access() {
        Ok((_, Some(archive::KeySource::File(key)))) => Some(key),
        Ok((_, Some(archive::KeySource::Command { .. }) | None)) | Err(_) => None,
    };
    Sources { archive_key_file, ..node.inventory.sources.clone() }
}

/// Reads the node's files again. It blocks.
pub fn refresh(node: &NodeStatus) {
    let (own, membership) = (&node.inventory, node.member.membership());
    let Some(subscriptions) = subscriptions(node) else { return };
    let record = membership.get(node.node_id);
    let addresses = record.map(|record| [record.sql_addr, record.http_addr, record.node_addr]);
    let mut describer = own.describer.lock();
    let items = describer.describe(&Loaded {
        sources: &own.sources,
        options: &own.options,
        certificates: node.access.certificates(),
        rules: &node.access.client_access().rules,
        sharing: node.access.sharing(),
        addresses: &addresses.unwrap_or_default(),
    });
    *own.of_files.lock() = Some([items, subscriptions].concat());
}

/// An item for each subscription whose CA file this node has. A file in another node's data directory
/// does not count, because it goes away with that node.
fn subscriptions(node: &NodeStatus) -> Option<Vec<Item>> {
    let Ok(files) = subscriber::ca_files(&node.processors.get()?.services) else {
        let known = node.inventory.of_files.lock().clone().into_iter().flatten();
        return Some(known.filter(|item| item.part() == Some(Part::Subscriptions)).collect());
    };
    let own = node.inventory.sources.data_dir.canonicalize().ok();
    let items = files.into_iter().filter_map(|(name, file)| {
        let file = file.canonicalize().ok()?;
        let is_kept = data_directory_of(&file).is_none_or(|found| Some(found) == own.as_deref());
        is_kept.then(|| Item::new(Part::Subscriptions, name))
    });
    Some(items.collect())
}

/// Does no I/O.
pub fn current(node: &NodeStatus) -> Option<Inventory> {
    let mut items = node.inventory.of_files.lock().clone()?;
    items.extend(describe::backup(&node.backup.status()));
    items.extend(node.slots.lasting().into_iter().map(|name| Item::new(Part::Slots, name)));
    Some(items.into())
}

pub async fn show(
    State(node): State<Arc<NodeStatus>>,
) -> Result<Json<Inventory>, (StatusCode, &'static str)> {
    // The thread holds the lock, because a client that disconnects would release it early.
    let turn = Arc::clone(&node.inventory.requests).lock_owned().await;
    let examined = runtime::spawn_blocking(move || {
        let _turn = turn;
        refresh(&node);
        current(&node)
    });
    let unknown = (StatusCode::SERVICE_UNAVAILABLE, "the node does not serve SQL");
    examined.await.ok().flatten().map(Json).ok_or(unknown)
}
