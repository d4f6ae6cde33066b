//! How a standby learns that an operator has removed it, and what it then stores.
//!
//! The primary notifies the standby, and every cluster that knows of the removal refuses the
//! standby's requests. The standby then marks itself as removed in its own list of member clusters.
//! From then on it contacts no other cluster. If it fails over, it starts a separate global
//! database with a new global id (the id that a primary and its standbys share). If it was promoted
//! before it learned of the removal, it takes the new global id once every other cluster has
//! refused it.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::Replication;
use crate::batch::Changes;
use crate::directory::Directory;
use crate::error::{Error, Result};
use crate::simulated::{Mutation, is_mutated};
use crate::state::Step;
use crate::store::Record;
use crate::wire::{Header, Request};

/// Returns the replication state to store when the cluster `informant` reports that an operator has
/// removed this cluster as a standby. Returns `None` if nothing changes. A nil `informant` stands
/// for the cluster at the `--standby-of` address. `informants` are all clusters that have reported
/// the removal.
pub fn after_removal(
    record: &Record,
    informant: Uuid,
    informants: &BTreeSet<Uuid>,
    new_global_id: Uuid,
) -> Option<Record> {
    let Record { state, directory } = record;
    let timeline = state.timeline();
    if state.next_step() == Step::Lead {
        let fork = state.history().last()?.fork.as_ref()?;
        // This cluster was promoted before it learned that an operator had removed it as a standby.
        // It becomes independent, under a new global id, only if every other cluster has reported
        // the removal. A cluster that has not reported the removal may already be following this
        // cluster, and would then make the old primary stop writing. The old primary must also have
        // reported the removal, unless this cluster is itself the old primary. That happens if this
        // cluster failed over during its own switchover.
        let old_primary = fork.timeline.primary;
        let was_removed_first = timeline.is_forced
            && (informants.contains(&old_primary) || old_primary == state.cluster())
            && record.others().all(|cluster| informants.contains(&cluster));
        let own = Directory::new(new_global_id).for_new_primary(timeline);
        return was_removed_first.then(|| record.with_directory(own));
    }
    // Ignore the report of this cluster's removal if it comes from a former primary, which may not
    // know that it was replaced.
    let may_be_replaced = informant != timeline.primary
        && state.history().iter().any(|one| one.id.primary == informant || informant.is_nil());
    (!may_be_replaced && !record.is_removed() && !is_mutated(Mutation::ForgetRemoval))
        .then(|| record.with_directory(directory.without(state.cluster(), timeline)))
}

/// Handles a report from the cluster `informant` that this cluster was removed as a standby.
pub(super) async fn store(service: &Replication, informant: Uuid) -> Result<()> {
    let global_id = Uuid::new_v4();
    let informants = {
        let mut memory = service.memory.lock();
        memory.removal_informants.insert(informant);
        memory.removal_informants.clone()
    };
    let decide = |record: &Record| after_removal(record, informant, &informants, global_id);
    if service.record().is_some_and(|record| decide(&record).is_some()) {
        let record = service.update(Changes::NONE, |record, _| Ok(decide(record))).await?;
        if record.directory.global_id == global_id {
            tracing::error!(
                %global_id,
                "this cluster was removed before its failover; it is now an independent database"
            );
        }
    }
    Ok(())
}

/// Handles the primary's notice ([`announce`]) that it has removed this standby.
pub(super) async fn answer(service: &Replication, header: &Header) -> Result<()> {
    service.check_header(header)?;
    if header.to.is_none() {
        return Err(Error::refused("a removal must name its cluster"));
    }
    match service.record().is_some_and(|record| record.state.next_step() != Step::Lead) {
        true => store(service, header.from).await,
        false => Err(Error::refused("this cluster is not a standby")),
    }
}

/// Tells a standby that this primary has removed it.
pub(super) async fn announce(
    service: &Replication,
    cluster: Uuid,
    addresses: &[String],
) -> Result<()> {
    let request = Request::Removal { header: service.header(cluster) };
    service.link(cluster).call(&service.config.transport, addresses, &request).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::State;
    use crate::timeline::{Checkpoint, TimelineId};

    const GLOBAL: Uuid = Uuid::from_u128(10);
    const NEW: Uuid = Uuid::from_u128(11);
    const PRIMARY: Uuid = Uuid::from_u128(1);
    const OTHER: Uuid = Uuid::from_u128(3);

    fn standby(cluster: Uuid) -> Record {
        let primary = State::first_primary(PRIMARY, Default::default());
        let snapshot = Checkpoint::of_snapshot(primary.timeline(), Default::default());
        let state = State::new_standby(cluster)
            .receive(&primary.announce(TimelineId::default()), None)
            .and_then(|state| state.finish_seeding(0, &snapshot, Default::default()))
            .expect("it has seeded");
        Record { state, directory: Directory::new(GLOBAL) }
    }

    fn promoted(record: &Record) -> Record {
        record.with_state(record.state.fail_over(&Default::default()).expect("a standby"))
    }

    fn removed_by(record: &Record, informant: Uuid) -> Option<Record> {
        after_removal(record, informant, &BTreeSet::from([informant]), NEW)
    }

    #[test]
    fn standby_accepts_a_removal_notice_unless_a_former_primary_sent_it() {
        let record = standby(Uuid::from_u128(2));
        for informant in [PRIMARY, OTHER] {
            let removed = removed_by(&record, informant).expect("it is stored");
            assert!(removed.is_removed() && removed.directory.global_id == GLOBAL);
            assert_eq!(removed_by(&removed, informant), None);
        }
        let news = promoted(&standby(OTHER)).state.announce(TimelineId::default());
        let record =
            record.with_state(record.state.receive(&news, None).expect("a later timeline"));
        assert_eq!(removed_by(&record, PRIMARY), None);
        assert_eq!(removed_by(&record, Uuid::nil()), None);
        assert!(removed_by(&record, OTHER).is_some_and(|next| next.is_removed()));
    }

    #[test]
    fn standby_promoted_after_its_removal_becomes_an_independent_database() {
        let record = promoted(&standby(Uuid::from_u128(2)));
        assert_eq!(removed_by(&record, OTHER), None);
        let next = removed_by(&record, PRIMARY).expect("it leaves");
        assert_eq!((next.directory.global_id, next.others().count()), (NEW, 0));
        assert!(next.state.is_writable() && !next.is_removed());
    }
}
