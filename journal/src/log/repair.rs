//! Decides at a start whether the WAL is intact, can be repaired from the peers, or must be refused.
//!
//! | finding | with [`Peers::CanRepair`] and an intact end file | otherwise |
//! | --- | --- | --- |
//! | nothing durable is gone | start | start |
//! | the last segment ends too early | start with [missing](super::missing) entries | refuse |
//! | any other damage | [salvage](super::salvage), and start with missing entries | refuse |
//!
//! A refusal changes no file. The missing entries and the votes are durable in the end file before
//! a new segment hides the damage.

use runtime::files::Files;

use super::LogConfig;
use super::end::{EndFile, EndRecord, end_file};
use super::inventory::Inventory;
use super::preflight::Expected;
use super::recovery::{Recovered, recover};
use super::salvage::{Salvaged, replace_wal};
use super::segment::segment_path;
use crate::Mutation;
use crate::error::OpenError;

/// The most that a repair copies into its new segment, which recovery reads into memory.
const SALVAGE_BYTES_MAX: u64 = 256 << 20;

/// What other nodes can do for a WAL that lacks entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Peers {
    #[default]
    None,
    /// They may have the entries of a torn write, but cannot resend acknowledged ones.
    CannotRepair,
    CanRepair,
}

/// Recovers the WAL, and returns it with the contents for its new end file.
pub(super) fn recover_or_repair(
    files: &dyn Files,
    config: &LogConfig,
    expected: &Expected,
) -> Result<(Recovered, EndRecord), OpenError> {
    let mut inventory = Inventory::read(files, config)?;
    let may_repair = config.peers == Peers::CanRepair && inventory.ends.file.is_some();
    let mut recovered = match recover(&inventory) {
        Err(damage @ OpenError::Corrupt { .. }) if may_repair => {
            salvage(files, config, &inventory, damage)?;
            inventory = Inventory::read(files, config)?;
            recover(&inventory)?
        }
        recovered => recovered?,
    };
    let is_damage = match check_end(&inventory, &recovered) {
        Ok(()) => false,
        Err(damage) if may_repair => {
            report(&damage);
            true
        }
        Err(damage) => return Err(damage),
    };
    let ends = &inventory.ends;
    let is_torn = ends.newest_in_header().is_some_and(|end| end.written > recovered.end());
    if (is_torn || recovered.torn) && !is_damage {
        tracing::warn!("the last write to the WAL is incomplete, as after a power loss");
    }
    let last = |group| recovered.groups.get(&group)?.last();
    let missing = ends.missing(last, is_damage, is_torn && config.peers != Peers::None);
    expected.check(config, &recovered, &missing)?;
    let recorded = ends.file.iter().filter(|_| !Mutation::ForgetLostVote.is_active());
    for (group, vote) in recorded.flat_map(|record| &record.votes) {
        let own = &mut recovered.groups.entry(*group).or_default().metadata.vote;
        if own.is_none_or(|own| (own.term, own.committed) < (vote.term, vote.committed)) {
            *own = Some(*vote);
        }
    }
    // openraft ends a restarted leader's term only if the log still lists the node as a member.
    let short = recovered.groups.iter_mut().filter(|(group, _)| missing.contains_key(group));
    for vote in short.filter_map(|(_, found)| found.metadata.vote.as_mut()) {
        vote.committed &= vote.node != config.node;
    }
    let groups = recovered.groups.iter();
    let votes = groups.filter_map(|(group, found)| Some((*group, found.metadata.vote?))).collect();
    files
        .create_directory(&config.directory)
        .and_then(|()| inventory.remove_unused(files))
        .map_err(OpenError::files(&config.directory, "prepare the directory"))?;
    let end = ends.file.as_ref().map(|record| record.end.clone()).unwrap_or_default();
    Ok((recovered, EndRecord { end, votes, missing }))
}

/// Fails if the intact records end before durable ones did.
pub(crate) fn check_end(inventory: &Inventory, recovered: &Recovered) -> Result<(), OpenError> {
    let (ends, end) = (&inventory.ends, recovered.end());
    if end < ends.durable() {
        return Err(OpenError::Corrupt {
            file: segment_path(&inventory.directory, end.segment),
            offset: end.offset,
            problem: format!("the records up to byte {} were durable", ends.durable().offset),
        });
    }
    if ends.file.is_none() && ends.newest_in_header().is_some_and(|end| end.has_losses) {
        let problem = "the file is lost, and a repair of the log needs it".to_owned();
        return Err(OpenError::Corrupt {
            file: end_file(&inventory.directory),
            offset: 0,
            problem,
        });
    }
    Ok(())
}

fn report(damage: &OpenError) {
    tracing::error!(%damage, "the WAL is damaged, and is repaired from the other nodes; check the disk");
}

fn salvage(
    files: &dyn Files,
    config: &LogConfig,
    inventory: &Inventory,
    damage: OpenError,
) -> Result<(), OpenError> {
    let salvaged = Salvaged::read(inventory)?;
    if salvaged.bytes() > SALVAGE_BYTES_MAX {
        return Err(damage);
    }
    report(&damage);
    let missing = inventory.ends.missing(|group| salvaged.last(group), true, false);
    let has_losses = !missing.is_empty();
    let record = EndRecord { missing, ..inventory.ends.file.clone().unwrap_or_default() };
    let groups = salvaged.groups.iter();
    let metadata = groups.map(|(group, found)| (*group, found.metadata.clone())).collect();
    let entries = salvaged.groups.keys().flat_map(|group| {
        salvaged.entries(*group).map(move |read| read.map(|entry| (*group, entry)))
    });
    EndFile::create(files, config, &record)
        .and_then(|_| replace_wal(files, config, inventory, &metadata, entries, has_losses))
        .map_err(OpenError::files(&config.directory, "repair"))
}
