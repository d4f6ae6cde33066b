//! Logical replication slots: system rows that record how far a consumer has read the commits.
//! [`change_feed`] has their format, and takes them through a change of primary.
//!
//! # Rules
//!
//! 1. Every node keeps the journal entries after the position of each valid slot, and the row versions
//!    of the [tables that it may send](super::held_tables). So any node can serve it.
//! 2. A slot has at most one owner. The owner checks that it still is one after reading each batch
//!    of commits, so it sends no commit that is later than the loss of the slot.
//! 3. Only the owner advances the position, and never past a transaction that has something for the
//!    consumer and is not confirmed. The LSNs that a slot shows follow the confirmations alone.
//! 4. A new slot is stored first, and takes its starting position afterwards. A node that has not
//!    seen the slot yet has therefore not discarded anything that the slot needs.
//!
//! # A crash
//!
//! The node is killed after the consumer has confirmed commit 9, but before that is stored. When
//! the owner's lease has expired, another node frees the slot. The consumer reconnects there, and
//! asks for the commits after 9. If it does not ask, it receives commit 9 again, with the same LSN.

use std::sync::Arc;
use std::time::Duration;

use catalog::Catalog;
use change_feed::lineage::{Lineage, read_only_key};
use change_feed::record::{
    CommitPosition, FeedPosition, Owner, Plugin, Progress, SenderProgress, Slot,
};
use change_feed::sweep::lease_end;
use protocol::Timestamp;
use protocol::transaction::DecidedTransaction;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::services::Services;

/// The value of `max_replication_slots`.
const MAXIMUM_SLOTS: usize = 64;
const MAXIMUM_NAME_BYTES: usize = 63;
/// How often, and at which interval, a background task tries to free a slot after an error.
const RELEASE_TRIES: usize = 30;
const RELEASE_PAUSE: Duration = Duration::from_secs(1);

/// Consecutive commits in timestamp order, and the position after them.
#[derive(Debug, Serialize, Deserialize)]
pub struct CommitBatch {
    pub commits: Vec<DecidedTransaction>,
    pub end: CommitPosition,
}

/// The session that acts on a slot.
#[derive(Clone, Copy)]
pub(crate) struct Consumer {
    pub process_id: i32,
    pub database: Oid,
}

pub(crate) fn may_replicate(catalog: &Catalog, role: Oid) -> bool {
    catalog.role(role).is_some_and(|role| role.superuser || role.replication)
}

fn check_name(name: &str) -> SqlResult<()> {
    let error =
        |code, problem| SqlError::new(code, format!("replication slot name \"{name}\" {problem}"));
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    if name.is_empty() {
        Err(error(sqlstate::INVALID_NAME, "is too short"))
    } else if name.len() > MAXIMUM_NAME_BYTES {
        Err(error(sqlstate::NAME_TOO_LONG, "is too long"))
    } else if !name.bytes().all(is_allowed) {
        Err(error(sqlstate::INVALID_NAME, "contains invalid character").hint(
            "Replication slot names may only contain lower case letters, numbers, and the \
             underscore character.",
        ))
    } else {
        Ok(())
    }
}

fn check_decoding(services: &Services) -> SqlResult<()> {
    match services.node.is_standby() {
        true => Err(errors::unsupported("logical decoding on a standby")),
        false => Ok(()),
    }
}

/// The slot, if it exists and no other session uses it.
fn available(name: &str, slot: Option<Slot>, consumer: Consumer) -> SqlResult<Slot> {
    let Some(slot) = slot else {
        let message = format!("replication slot \"{name}\" does not exist");
        return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
    };
    match slot.owner.as_ref().map(|owner| owner.process_id) {
        Some(other) if other != consumer.process_id => {
            let message = format!("replication slot \"{name}\" is active for PID {other}");
            Err(SqlError::new(sqlstate::OBJECT_IN_USE, message))
        }
        Some(_) | None => Ok(slot),
    }
}

/// Replaces the slot `name` with the result of `change`, which is returned. `None` stands for no
/// slot. Commits nothing if the slot stays the same.
pub(crate) async fn update(
    services: &Services,
    name: &str,
    change: impl Fn(Option<Slot>) -> SqlResult<Option<Slot>>,
) -> SqlResult<Option<Slot>> {
    let tau = services.committer.fresh_snapshot(Timestamp::ZERO).await?;
    let before = Slot::read(&*services.storage, name, tau)?;
    if change(before.clone())? == before {
        return Ok(before);
    }
    let make = |tau| {
        let after = change(Slot::read(&*services.storage, name, tau)?)?;
        Ok((vec![Slot::write(name, after.as_ref())], after))
    };
    services.committer.run_internal_transaction(make).await
}

/// A timestamp at or after every acknowledged commit, and every position that this node has sent.
pub(crate) async fn current_timestamp(services: &Services) -> SqlResult<Timestamp> {
    services.committer.fresh_snapshot(services.storage.watermark()).await
}

/// The terms of the primaries, as of storage's watermark.
pub(crate) fn lineage(services: &Services) -> SqlResult<Lineage> {
    services.node.lineage()
}

/// The feed time of [`current_timestamp`].
pub(crate) async fn current_time(services: &Services) -> SqlResult<Timestamp> {
    let tau = current_timestamp(services).await?;
    Ok(lineage(services)?.present(tau))
}

/// Creates a slot. Its position's watermark is the snapshot whose later commits it delivers.
pub(crate) async fn create(
    services: &Arc<Services>,
    consumer: Consumer,
    name: &str,
    (plugin, is_temporary): (Plugin, bool),
) -> SqlResult<FeedPosition> {
    check_name(name)?;
    check_decoding(services)?;
    let others = Slot::read_all(&*services.storage, current_timestamp(services).await?)?;
    if others.iter().filter(|other| other.name != name).count() >= MAXIMUM_SLOTS {
        let message = "all replication slots are in use";
        return Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message)
            .hint("Drop a slot that is no longer needed."));
    }
    let mut held = HeldSlot::new(services, name, true)?;
    let first = services.node.commit_position()?;
    let time = held.lineage.present(first.watermark);
    let unfinished = Slot {
        name: name.to_owned(),
        plugin,
        database: consumer.database,
        is_temporary: true,
        position: first.clone(),
        owner: Some(held.owner(consumer, None)),
        invalidation: None,
        progress: Progress { caught_up: first.watermark, ..Progress::at(time) },
        time,
        missing_after: None,
    };
    let insert = |existing: Option<Slot>| match existing {
        None => Ok(Some(unfinished.clone())),
        Some(_) => {
            let message = format!("replication slot \"{name}\" already exists");
            Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message))
        }
    };
    update(services, name, insert).await?;
    let mut position = services.node.commit_position()?;
    position.watermark = services.committer.fresh_snapshot(position.watermark).await?;
    let time = held.lineage.present(position.watermark);
    let finish = |slot| {
        let slot = held.check(slot)?;
        let owner = slot.owner.clone().filter(|_| is_temporary);
        let progress = Progress { caught_up: position.watermark, ..Progress::at(time) };
        Ok(Some(Slot { position: position.clone(), time, progress, is_temporary, owner, ..slot }))
    };
    update(services, name, finish).await?;
    held.is_released = true;
    Ok(FeedPosition { local: position, time })
}

pub(crate) async fn remove(services: &Services, consumer: Consumer, name: &str) -> SqlResult<()> {
    update(services, name, |slot| available(name, slot, consumer).map(|_| None)).await.map(drop)
}

/// Drops the temporary slots of a session that is ending.
pub(crate) async fn remove_temporary(services: &Services, process_id: i32) -> SqlResult<()> {
    let is_own = |slot: &Slot| {
        slot.is_temporary && slot.owner.as_ref().is_some_and(|one| one.process_id == process_id)
    };
    let slots = Slot::read_all(&*services.storage, services.storage.watermark())?;
    for slot in slots.into_iter().filter(is_own) {
        update(services, &slot.name, |slot| Ok(slot.filter(|slot| !is_own(slot)))).await?;
    }
    Ok(())
}

/// A session's use of a slot. Dropping it without [`HeldSlot::release`] frees the slot in the
/// background.
pub(crate) struct HeldSlot {
    services: Arc<Services>,
    name: String,
    token: u64,
    /// It stays the same while the session owns the slot.
    pub lineage: Lineage,
    /// The slot is being created, and is dropped if that fails.
    is_new: bool,
    is_released: bool,
}

impl HeldSlot {
    fn new(services: &Arc<Services>, name: &str, is_new: bool) -> SqlResult<HeldSlot> {
        let (lineage, token) = (lineage(services)?, rand::random());
        let (services, name) = (Arc::clone(services), name.to_owned());
        Ok(HeldSlot { services, name, token, lineage, is_new, is_released: false })
    }

    fn owner(&self, consumer: Consumer, sender: Option<SenderProgress>) -> Owner {
        let services = &self.services;
        Owner {
            node: services.node.number(),
            process_id: consumer.process_id,
            token: self.token,
            lease_until: lease_end(
                services.clock.now().latest,
                services.config.advisory_lock_lease,
            ),
            sender,
        }
    }

    /// Makes the session the slot's owner. `sender` is given if the session will stream. The
    /// consumer says that it has read up to the feed time `claimed`.
    pub async fn acquire(
        services: &Arc<Services>,
        consumer: Consumer,
        (name, claimed): (&str, Timestamp),
        sender: Option<SenderProgress>,
    ) -> SqlResult<(HeldSlot, Slot)> {
        check_decoding(services)?;
        let held = HeldSlot::new(services, name, false)?;
        let take = |slot| {
            let mut slot = available(name, slot, consumer)?;
            if slot.database != consumer.database {
                let message =
                    format!("replication slot \"{name}\" was not created in this database");
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            slot.check_valid()?;
            let epoch = &mut slot.position.history.epoch;
            held.lineage.check_not_lost(name, slot.progress.confirmed, *epoch)?;
            held.lineage.check_not_lost(name, claimed, *epoch)?;
            *epoch = held.lineage.epoch();
            slot.time = held.lineage.before_gap(slot.time);
            Ok(Some(Slot { owner: Some(held.owner(consumer, sender)), ..slot }))
        };
        let slot = update(services, name, take).await?.expect("the slot was stored");
        if lineage(services)? != held.lineage {
            return Err(not_primary());
        }
        Ok((held, slot))
    }

    /// The slot, if the session still owns it and it is valid.
    fn check(&self, slot: Option<Slot>) -> SqlResult<Slot> {
        let Some(slot) = slot.filter(|slot| is_held(slot, self.token)) else {
            let message = format!("this session has lost replication slot \"{}\"", self.name);
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).detail(
                "Its node could not renew the slot's lease, or the database was dropped.",
            ));
        };
        slot.check_valid().map(|()| slot)
    }

    /// Fails unless the session owns the slot, and the cluster accepts writes, as of storage's
    /// watermark. The next primary's transactions may come before any later position.
    pub fn check_owned(&self) -> SqlResult<()> {
        let (storage, tau) = (&*self.services.storage, self.services.storage.watermark());
        if storage.get(&read_only_key(), tau).map_err(errors::from_read)?.is_some() {
            return Err(not_primary());
        }
        self.check(Slot::read(storage, &self.name, tau)?).map(drop)
    }

    fn advanced(&self, mut slot: Slot, position: &FeedPosition, progress: Progress) -> Slot {
        let caught_up = self.lineage.timestamp(progress.caught_up).unwrap_or_default();
        slot.progress.advance(Progress { caught_up, ..progress });
        if position.time > slot.time {
            (slot.position, slot.time) = (position.local.clone(), position.time);
        }
        slot
    }

    /// Stores what the consumer has confirmed.
    pub async fn confirm(
        &self,
        (position, progress): (&FeedPosition, Progress),
        sender: SenderProgress,
    ) -> SqlResult<()> {
        let change = |slot| {
            let mut slot = self.advanced(self.check(slot)?, position, progress);
            slot.owner.iter_mut().for_each(|owner| owner.sender = Some(sender));
            Ok(Some(slot))
        };
        update(&self.services, &self.name, change).await.map(drop)
    }

    /// Stores what the consumer has confirmed, and frees the slot.
    pub async fn release(mut self, position: &FeedPosition, progress: Progress) -> SqlResult<()> {
        let change =
            |slot| Ok(Some(released(self.advanced(self.check(slot)?, position, progress))));
        update(&self.services, &self.name, change).await?;
        self.is_released = true;
        Ok(())
    }
}

fn is_held(slot: &Slot, token: u64) -> bool {
    slot.owner.as_ref().is_some_and(|owner| owner.token == token)
}

/// The error for a consumer whose cluster has stopped being the primary.
pub fn not_primary() -> SqlError {
    let message = "the cluster's role has changed while the replication slot was in use";
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Connect to the primary.")
}

/// A temporary slot keeps its owner, with whose session it ends.
fn released(slot: Slot) -> Slot {
    let owner = slot.owner.filter(|_| slot.is_temporary);
    Slot { owner: owner.map(|owner| Owner { sender: None, ..owner }), ..slot }
}

impl Drop for HeldSlot {
    fn drop(&mut self) {
        if self.is_released {
            return;
        }
        let (services, name) = (Arc::clone(&self.services), std::mem::take(&mut self.name));
        let (token, is_new) = (self.token, self.is_new);
        let free = move |slot: Option<Slot>| match slot {
            Some(slot) if is_held(&slot, token) => Ok((!is_new).then(|| released(slot))),
            other => Ok(other),
        };
        // If every try fails, the slot is freed when the session ends.
        self.services.spawn(async move {
            for _ in 0..RELEASE_TRIES {
                if update(&services, &name, free).await.is_ok() {
                    return;
                }
                tokio::time::sleep(RELEASE_PAUSE).await;
            }
        });
    }
}
