//! The copy of storage that a new node begins with: who gives it, and how it is taken.
//!
//! A stream is opened with what is wanted: nothing for all rows, one byte for the address book alone, or a share.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::key::NODE_TABLE;
use protocol::share::Share;
use protocol::storage::ReadStorage;
use storage::copy::copy_in;
use storage::{DiskEngine, DiskOptions, KvEngine};
use transport::{Caller, Class, Network, Route, Service, Stream, Transport};

use crate::data_directory::{DataDirectory, Identity};
use crate::exit::{Exit, from_io};
use crate::join::{Application, Member};
use crate::record::{NodeRecord, Role, Standing};
use crate::wire;

/// The number of the service that gives copies.
pub const COPY_SERVICE: u16 = 4;
const OPEN_LIMIT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(300);
/// How often a copy is begun.
const COPY_TRIES: usize = 10;
const CHUNK_BYTES: usize = 256 << 10;
/// What a witness asks for instead of everything.
const ONLY_THE_BOOK: &[u8] = &[1];

/// Gives copies of storage.
pub struct Copies(pub Arc<Member>);

impl Service for Copies {
    fn stream(
        &self,
        caller: Caller,
        body: Bytes,
        stream: Stream,
    ) -> futures::future::BoxFuture<'static, ()> {
        let member = self.0.clone();
        Box::pin(async move {
            if let Err(reason) = give_copy(&member, caller, &body, stream).await {
                tracing::warn!(node = caller.node, reason, "a copy of storage was not completed");
            }
        })
    }
}

async fn give_copy(
    member: &Member,
    caller: Caller,
    wanted: &[u8],
    mut stream: Stream,
) -> Result<(), String> {
    let (role, share) = match wanted {
        [] => (Role::Full, Share::ALL),
        ONLY_THE_BOOK => (Role::Witness, Share::NONE),
        share => (Role::Storage, wire::decode(share)?),
    };
    let book = &member.roster.book;
    // Who is not told so would serve a database that lacks rows.
    if !book.get(book.own()).is_some_and(|own| own.can_give(role, share)) {
        return Err("this node does not have the rows".to_owned());
    }
    // Everything that was in a journal before the new node became its member is delivered here by then.
    let now = member.roster.clock.now().latest;
    let storage = member.roster.storage.clone();
    // A member that resyncs checks the copy itself, and there may be no quorum until it is back.
    let taker = u32::try_from(caller.node).ok().and_then(|node| book.get(node));
    if taker.is_none_or(|taker| taker.standing == Standing::Joining) {
        storage.wait_for(now).await.map_err(|error| error.to_string())?;
    }
    let (sender, mut chunks) = tokio::sync::mpsc::channel::<Result<Vec<u8>, String>>(2);
    let reading = tokio::task::spawn_blocking(move || {
        let mut copy = match role {
            Role::Witness => storage.copy_out_of(NODE_TABLE),
            _ => storage.copy_out_share(share),
        };
        loop {
            let chunk = copy.next_chunk(CHUNK_BYTES).map_err(|error| error.to_string());
            let is_last = !matches!(chunk, Ok(Some(_)));
            if let Some(chunk) = chunk.transpose()
                && sender.blocking_send(chunk).is_err()
            {
                return;
            }
            if is_last {
                return;
            }
        }
    });
    while let Some(chunk) = chunks.recv().await {
        stream.sender.send(chunk?.into()).await.map_err(|ended| ended.reason)?;
    }
    reading.await.map_err(|error| error.to_string())?;
    stream.sender.finish();
    // The receiver says when it has everything; until then the stream must not be dropped.
    let _ = stream.receiver.next().await;
    Ok(())
}

/// Removes what an earlier attempt to join may have left.
fn begin_anew(directory: &DataDirectory) -> Result<(), Exit> {
    for name in ["storage", "journal"] {
        let folder = directory.file(name);
        match std::fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(from_io(&folder, "remove", &error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Why there is no whole copy.
pub enum Broken {
    /// Another try may get through.
    OnTheWay(String),
    Here(String),
}

/// Who can give a new node what it needs: whoever let it in, then those of its region, then the others.
pub fn givers(member: u64, nodes: &[NodeRecord], new: &Application) -> Vec<u64> {
    let has_it = |one: &&NodeRecord| one.can_give(new.role, new.share);
    let mut givers: Vec<&NodeRecord> = nodes.iter().filter(has_it).collect();
    givers.sort_by_key(|one| {
        (u64::from(one.node) != member, one.locality.region != new.locality.region)
    });
    givers.into_iter().map(|one| u64::from(one.node)).collect()
}

/// Fills the storage folder with a copy of a member's. One that breaks off on the way is begun anew, from the next member.
pub async fn take_copy(
    network: &Network,
    givers: &[u64],
    directory: &DataDirectory,
    disk: &DiskOptions,
) -> Result<(), Exit> {
    let folder = directory.file("storage");
    let mut tries = 0;
    let mut turns = givers.iter().cycle();
    loop {
        begin_anew(directory)?;
        tries += 1;
        let Some(&member) = turns.next() else {
            return Err(Exit::failure("no member has the rows of this cluster".to_owned()));
        };
        let reason = match copy_once(network, member, &folder, disk, &directory.identity).await {
            Ok(()) => return Ok(()),
            Err(Broken::OnTheWay(reason)) if tries < COPY_TRIES => {
                tracing::warn!(member, reason, "the copy of its storage broke off; trying on");
                tokio::time::sleep(RETRY).await;
                continue;
            }
            Err(Broken::OnTheWay(reason) | Broken::Here(reason)) => reason,
        };
        let message = format!("the copy of node {member}'s storage broke off: {reason}");
        return Err(Exit::failure(message));
    }
}

/// Copies a member's storage into an empty folder, durably.
pub async fn copy_once(
    network: &Network,
    member: u64,
    folder: &std::path::Path,
    disk: &DiskOptions,
    identity: &Identity,
) -> Result<(), Broken> {
    let here = |reason: String| Broken::Here(reason);
    let route = Route { node: member, class: Class::Bulk, service: COPY_SERVICE };
    let wanted = match identity.role {
        Role::Full => Bytes::new(),
        Role::Witness => Bytes::from_static(ONLY_THE_BOOK),
        role @ (Role::Storage | Role::Gateway) => wire::encode(&role.rows(identity.share)),
    };
    let opened = network.open(route, wanted, OPEN_LIMIT).await;
    let mut stream = opened.map_err(|error| Broken::OnTheWay(error.to_string()))?;
    let (folder, disk) = (folder.to_owned(), disk.clone());
    let opening = tokio::task::spawn_blocking(move || DiskEngine::open(&folder, &disk));
    let engine = opening.await.map_err(|error| here(error.to_string()))?;
    let engine = Arc::new(engine.map_err(|error| here(error.to_string()))?);
    loop {
        let next = stream.receiver.next().await;
        let Some(chunk) = next.map_err(|ended| Broken::OnTheWay(ended.reason))? else { break };
        let engine = engine.clone();
        let taking = tokio::task::spawn_blocking(move || copy_in(engine.as_ref(), &chunk));
        let taken = taking.await.map_err(|error| here(error.to_string()))?;
        taken.map_err(|error| here(error.to_string()))?;
    }
    stream.sender.finish();
    let persisting = tokio::task::spawn_blocking(move || engine.persist());
    let persisted = persisting.await.map_err(|error| here(error.to_string()))?;
    persisted.map_err(|error| here(error.to_string()))
}
