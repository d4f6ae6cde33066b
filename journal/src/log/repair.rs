//! Decides at a start whether the WAL is intact, can be repaired from the peers, or must be refused.
//!
//! | finding | with [`Peers::CanRepair`] and an intact end file | otherwise |
//! | --- | --- | --- |
//! | nothing durable is gone | start | start |
//! | only trimmed entries, repeated records, or [holes](super::holes) that storage has stored | start | start |
//! | other holes | start, and fetch them | refuse |
//! | a log ends too early | start with [missing](super::missing) entries | refuse |
//!
//! A refusal changes no file, and a start changes no damaged segment. The missing entries and the votes
//! are durable in the end file before a new segment records shorter logs.
//!
//! Upholds: D1, R1

use std::collections::BTreeMap;

use runtime::files::Files;

use super::LogConfig;
use super::end::{EndRecord, end_file};
use super::inventory::Inventory;
use super::missing::Missing;
use super::outline::Outlines;
use super::preflight::Expected;
use super::recovery::{REPAIRED, Recovered, recover};
use super::salvage::Salvaged;
use super::segment::segment_path;
use super::state::StoredVote;
use crate::Mutation;
use crate::agreement::StoredPrefix;
use crate::error::OpenError;

/// What other nodes can do for a WAL that lacks entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Peers {
    #[default]
    None,
    /// They may have the entries of a torn write, but cannot resend acknowledged ones.
    CannotRepair,
    CanRepair,
}

/// A recovered WAL, and the contents for its new end file.
pub(super) struct Repaired {
    pub recovered: Recovered,
    pub record: EndRecord,
    pub outlines: Outlines,
    /// The sequence number of the next segment.
    pub sequence: u64,
    pub is_salvaged: bool,
}

pub(super) fn recover_or_repair(
    files: &dyn Files,
    config: &LogConfig,
    expected: &Expected,
) -> Result<Repaired, OpenError> {
    let inventory = Inventory::read(files, config)?;
    let (mut newest, mut is_damage) = (Default::default(), false);
    let (mut recovered, damage) = match recover_whole(&inventory) {
        Ok(recovered) => (recovered, None),
        Err(damage @ OpenError::Corrupt { .. }) => {
            let salvaged = Salvaged::read(&inventory)?;
            let may_repair = config.peers == Peers::CanRepair && inventory.ends.file.is_some();
            if !may_repair && !is_harmless(&inventory, &salvaged, &expected.stored) {
                return Err(damage);
            }
            is_damage = !salvaged.is_whole(&inventory);
            newest = salvaged.newest;
            (salvaged.recovered, Some(damage))
        }
        Err(error) => return Err(error),
    };
    let ends = &inventory.ends;
    let is_torn = ends.newest_in_header().is_some_and(|end| end.written > recovered.end());
    if (is_torn || recovered.torn) && !recovered.is_end_damaged {
        tracing::warn!("the last write to the WAL is incomplete, as after a power loss");
    }
    let last = |group| recovered.groups.get(&group)?.last();
    let missing = ends.missing(last, &newest, is_damage, is_torn && config.peers != Peers::None);
    expected.check(config, &recovered, &inventory.outlines, &missing)?;
    let is_complete = missing.is_empty() && recovered.groups.values().all(|it| it.holes.is_empty());
    let is_intact = !recovered.segments.iter().any(|segment| segment.is_damaged);
    match &damage {
        None => {}
        Some(OpenError::Corrupt { problem, .. })
            if is_complete && is_intact && problem == REPAIRED =>
        {
            tracing::info!("the WAL has entries that were fetched from other nodes");
        }
        Some(damage) if is_complete || config.peers == Peers::None => {
            tracing::warn!(%damage, "the WAL is damaged, but no commit is lost; check the disk");
        }
        Some(damage) => {
            tracing::error!(%damage, "the WAL is damaged, and is repaired from the other nodes; check the disk");
        }
    }
    retain_damaged(&mut recovered, &missing);
    let recorded = ends.file.iter().filter(|_| !Mutation::ForgetLostVote.is_active());
    for (group, vote) in recorded.flat_map(|record| &record.votes) {
        let own = &mut recovered.groups.entry(*group).or_default().metadata.vote;
        if own.is_none_or(|own| (own.term, own.committed) < (vote.term, vote.committed)) {
            *own = Some(*vote);
        }
    }
    // Fetched entries can be of a term that an old copy has never seen.
    for found in recovered.groups.values_mut().filter(|_| damage.is_some()) {
        let term = found.last().map_or(0, |last| last.term);
        if found.metadata.vote.map_or(0, |vote| vote.term) < term {
            found.metadata.vote = Some(StoredVote { term, node: config.node, committed: false });
        }
    }
    // openraft ends a restarted leader's term only if the log still lists the node as a member.
    let short = recovered.groups.iter_mut().filter(|(group, _)| missing.contains_key(group));
    for vote in short.filter_map(|(_, found)| found.metadata.vote.as_mut()) {
        vote.committed &= vote.node != config.node;
    }
    let groups = recovered.groups.iter();
    let votes = groups.filter_map(|(group, found)| Some((*group, found.metadata.vote?))).collect();
    // Trimming never sees a segment that does not open.
    let mut unopened = inventory.segments.iter().take_while(|it| is_complete && it.file.is_none());
    files
        .create_directory(&config.directory)
        .and_then(|()| inventory.remove_unused(files))
        .and_then(|()| unopened.try_for_each(|segment| files.remove(&segment.path)))
        .map_err(OpenError::files(&config.directory, "prepare the directory"))?;
    let end = ends.file.as_ref().map(|record| record.end.clone()).unwrap_or_default();
    Ok(Repaired {
        recovered,
        record: EndRecord { end, votes, missing },
        sequence: inventory.next_sequence(),
        outlines: Outlines { is_final: false, ..inventory.outlines },
        is_salvaged: damage.is_some(),
    })
}

/// Keeps the damaged segments from being removed until the entries that they may have held are purged.
fn retain_damaged(recovered: &mut Recovered, missing: &BTreeMap<u32, Missing>) {
    let Recovered { segments, groups, is_end_damaged, .. } = recovered;
    if let Some(last) = segments.last_mut() {
        last.is_damaged |= *is_end_damaged;
    }
    // Segments are removed in order.
    let Some(first) = segments.iter_mut().find(|segment| segment.is_damaged) else { return };
    for (group, found) in groups.iter() {
        let lost = missing.get(group).and_then(|missing| missing.lost).map(|id| id.index);
        if let Some(index) = lost.max(found.holes.last().copied()) {
            let highest = first.highest.entry(*group).or_insert(0);
            *highest = index.max(*highest);
        }
    }
}

/// Recovers a WAL in which nothing durable is gone.
pub(crate) fn recover_whole(inventory: &Inventory) -> Result<Recovered, OpenError> {
    let recovered = recover(inventory)?;
    let (ends, end) = (&inventory.ends, recovered.end());
    if end < ends.durable() {
        return Err(OpenError::Corrupt {
            file: segment_path(&inventory.directory, end.segment),
            offset: end.offset,
            problem: format!("the records up to byte {} were durable", ends.durable().offset),
        });
    }
    if has_lost_its_losses(inventory) {
        let problem = "the file is lost, and a repair of the log needs it".to_owned();
        let file = end_file(&inventory.directory);
        return Err(OpenError::Corrupt { file, offset: 0, problem });
    }
    Ok(recovered)
}

fn has_lost_its_losses(inventory: &Inventory) -> bool {
    let ends = &inventory.ends;
    ends.file.is_none() && ends.newest_in_header().is_some_and(|end| end.has_losses)
}

/// Whether a node with this storage needs nothing of what the damaged records had.
pub(crate) fn is_harmless(
    inventory: &Inventory,
    salvaged: &Salvaged,
    stored: &[StoredPrefix],
) -> bool {
    let recovered = &salvaged.recovered;
    let is_stored = |group: &u32, hole: u64| {
        let outline = inventory.outlines.groups.get(group);
        let stored = stored.iter().find(|one| one.journal.0 == *group);
        outline.zip(stored).is_some_and(|(outline, it)| outline.position_at(hole) <= it.position)
            || Mutation::PassUnstoredHole.is_active()
    };
    // Without the end file, only the last segment has the latest votes.
    let has_votes = inventory.ends.file.is_some()
        || recovered.segments.last().is_some_and(|last| last.has_checkpoint && !last.is_damaged);
    let mut groups = recovered.groups.iter();
    salvaged.is_whole(inventory)
        && has_votes
        && !has_lost_its_losses(inventory)
        && groups.all(|(group, found)| found.holes.last().is_none_or(|at| is_stored(group, *at)))
}
