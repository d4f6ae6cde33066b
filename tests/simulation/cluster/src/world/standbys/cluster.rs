//! The tasks that a node runs in a simulation of standbys: replication, and a workload whose rows
//! reveal which commits a cluster has.
//!
//! Each write adds a row that names the previous write, and updates a special head row to point to
//! the new row. On a primary, every row of the workload must therefore belong to one chain that
//! starts at the head row.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use archive::stream::{Holder, Retention};
use bytes::Bytes;
use membership::Identity;
use protocol::TableId;
use protocol::TransactionId;
use protocol::adjudication::Commit;
use protocol::key::{FIRST_USER_TABLE, PRIMARY_INDEX, prefix};
use protocol::storage::{Direction, ReadStorage, ScanRequest};
use protocol::transaction::{CommitRequest, ConflictClass, Outcome, Write};
use replication::service::Config;
use replication::{Replication, WriteFence};
use storage::Storage;
use transport::{Security, TransportConfig};
use uuid::Uuid;

use crate::net::{Net, NodeSockets};
use crate::node::Node;

const HEAD: u64 = 0;
const READY_POLL: Duration = Duration::from_millis(20);

#[derive(Debug, PartialEq, Eq)]
pub enum Chain {
    Seeding,
    /// The rows form one unbroken chain, in which each write names the previous one. The value is
    /// the id of the last write.
    Whole(u64),
    Broken(String),
}

fn key(write: u64) -> Bytes {
    [&prefix(TableId(FIRST_USER_TABLE), PRIMARY_INDEX)[..], &write.to_be_bytes()].concat().into()
}

fn number(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(*bytes.last_chunk().expect("eight bytes"))
}

/// Starts the replication service as the server does, and stores it in `started` once it is active.
pub async fn replicate(
    node: Arc<Node>,
    identity: Identity,
    net: Net,
    started: Arc<OnceLock<Arc<Replication>>>,
) {
    let retention = Retention::new(node.member.journals().clone());
    retention.set(Holder::Backup, None);
    let transport = TransportConfig {
        remote_sockets: Some(Arc::new(NodeSockets { net, node: node.number })),
        ..TransportConfig::new(*identity.cluster_id.as_bytes(), 1, Security::Insecure)
    };
    let others = node.plan.nodes().filter(|other| *other != node.number);
    let upstream = others.filter(|_| identity.standby_of.is_some()).map(|one| one.to_string());
    let config = Config {
        upstream: upstream.collect(),
        identity,
        member: node.member.clone(),
        transport,
        retention,
        journal_budget: Box::new(|| (1 << 30).into()),
        is_copy: false,
        restored_from: None,
        seed_archive: None,
        reader_addr: None,
        export_folder: Default::default(),
    };
    let service = Replication::start(config, &node.services).expect("the record is readable");
    while !node.is_ready() || service.initialize().await.is_err() {
        tokio::time::sleep(READY_POLL).await;
    }
    service.activate(|| true).await;
    started.get_or_init(|| service);
}

pub async fn write(node: Arc<Node>, id: u64) {
    let (member, storage) = (&node.member, node.member.storage());
    let tau_start = member.clock().now().latest;
    if storage.wait_for(tau_start).await.is_err() {
        return;
    }
    let Ok(head) = storage.get(&key(HEAD), tau_start) else { return };
    let put = |row: u64, value: u64| Write {
        key: key(row),
        value: Some(value.to_be_bytes().to_vec().into()),
        class: Some(ConflictClass::Exclusive),
    };
    let request = CommitRequest {
        id: TransactionId(Uuid::from_u128(id.into())),
        tau_start,
        writes: vec![put(HEAD, id), put(id, head.as_deref().map_or(HEAD, number))].into(),
        row_deltas: Vec::new(),
        checks: Vec::new(),
        ranges: Vec::new(),
        schema: Vec::new(),
    };
    let gate = WriteFence::new(member.commits().clone(), storage.clone());
    if matches!(gate.commit(request).await, Outcome::Committed { .. }) {
        node.trace.line(format_args!("node {} commits write {id}", node.number));
        node.trace.mark("committed");
    }
}

pub fn read_chain(storage: &Storage) -> Chain {
    let tau = storage.watermark();
    if storage.get(&archive::seeding_key(), tau).expect("the watermark is readable").is_some() {
        return Chain::Seeding;
    }
    let request = ScanRequest {
        start: key(HEAD),
        end: key(u64::MAX),
        tau,
        direction: Direction::Ascending,
        filter: None,
        limit: None,
    };
    let (mut cursor, mut rows) =
        (storage.scan(request).expect("the watermark is readable"), Vec::new());
    while cursor.next_batch(&mut rows, 256).expect("memory is readable") {}
    let rows: BTreeMap<u64, u64> =
        rows.iter().map(|row| (number(&row.key), number(&row.value))).collect();
    let mut left = rows.clone();
    let head = left.remove(&HEAD).unwrap_or(HEAD);
    let mut write = head;
    while let Some(previous) = left.remove(&write) {
        write = previous;
    }
    match write == HEAD && left.is_empty() {
        true => Chain::Whole(head),
        false => Chain::Broken(format!("{rows:?}")),
    }
}
