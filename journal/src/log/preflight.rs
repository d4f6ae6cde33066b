//! Checks that a recovered WAL [agrees](crate::agreement) with storage, before a start writes to it.
//!
//! Upholds: D1

use std::collections::BTreeMap;
use std::io;

use openraft::EntryPayload;
use protocol::journal::JournalEntry;

use super::missing::Missing;
use super::outline::{Outline, Outlines};
use super::recovery::{Recovered, RecoveredGroup};
use super::{LogConfig, Peers};
use crate::agreement::StoredPrefix;
use crate::error::OpenError;
use crate::group::state_machine::MachineState;
use crate::group::types::from_log_entry;
use crate::recovery::Extent;

/// What a starting node knows without its WAL.
#[derive(Default)]
pub(crate) struct Expected {
    pub stored: Vec<StoredPrefix>,
    /// Whether the node creates the journals that its WAL lacks.
    pub is_first_voter: bool,
}

impl Expected {
    pub(super) fn check(
        &self,
        config: &LogConfig,
        recovered: &Recovered,
        outlines: &Outlines,
        missing: &BTreeMap<u32, Missing>,
    ) -> Result<(), OpenError> {
        for stored in &self.stored {
            let is_whole = !missing.contains_key(&stored.journal.0);
            let group = recovered.groups.get(&stored.journal.0);
            if let Some(group) = group {
                let outline = outlines.groups.get(&stored.journal.0);
                check_group(config, recovered, (group, outline), *stored, is_whole)?;
            }
            let is_new = group.is_none_or(|it| it.last().is_none() && it.metadata.vote.is_none());
            if is_new && is_whole && self.is_first_voter {
                stored.check_end(&Extent::default())?;
            }
        }
        Ok(())
    }
}

fn check_group(
    config: &LogConfig,
    recovered: &Recovered,
    (group, outline): (&RecoveredGroup, Option<&Outline>),
    stored: StoredPrefix,
    is_whole: bool,
) -> Result<(), OpenError> {
    let journal = stored.journal.0;
    let failed = |error: io::Error| OpenError::Consensus { journal, reason: error.to_string() };
    let snapshot = group.metadata.snapshot.as_deref().map(MachineState::decode);
    let state = snapshot.transpose().map_err(failed)?.unwrap_or_default();
    let (mut end, mut last_committed) = (state.position, state.last_commit);
    stored.check_commit(end, last_committed)?;
    if let Err(trimmed) = stored.check_start(end) {
        // A member's start does not fail for this: it goes on to copy another node's storage.
        return if config.peers == Peers::None { Err(trimmed) } else { Ok(()) };
    }
    let first = state.applied.map_or(0, |id| id.index + 1);
    let mut votes_alone = state.membership.voter_ids().eq([config.node]);
    // A leader may replace the entries that are not committed, unless this node is the only voter.
    let mut uncommitted = Ok(());
    // The last commit is unknown after a hole.
    let mut is_last_known = true;
    for read in recovered.entries(journal, first) {
        if uncommitted.is_ok() && end >= stored.position && last_committed > stored.watermark {
            return Ok(());
        }
        let (index, entry) = read.map_err(failed)?;
        let entry = entry.map(from_log_entry).transpose().map_err(io::Error::other);
        match entry.map_err(failed)?.map(|entry| entry.payload) {
            None => {
                end = outline.expect("only an outlined entry is a hole").position_at(index);
                is_last_known = false;
            }
            Some(EntryPayload::Blank) => {}
            Some(EntryPayload::Membership(members)) => {
                votes_alone = members.voter_ids().eq([config.node])
            }
            Some(EntryPayload::Normal(proposal)) => {
                end.0 += 1;
                let previous = is_last_known.then_some(last_committed);
                let checked = stored.check_entry(end, &proposal.entry, previous);
                match group.metadata.committed.is_some_and(|id| index <= id.index) {
                    true => checked?,
                    false => uncommitted = uncommitted.and(checked),
                }
                if let JournalEntry::Transactions(all) = &*proposal.entry
                    && let Some(last) = all.last()
                {
                    (last_committed, is_last_known) = (last_committed.max(last.tau_commit), true);
                }
            }
        }
        let is_at_end = |outline: &&Outline| outline.last().is_some_and(|id| id.index == index);
        if let Some(Outline { applied, .. }) = outline.filter(is_at_end) {
            (last_committed, is_last_known) = (applied.last_commit, true);
            votes_alone = applied.membership.voter_ids().eq([config.node]);
        }
    }
    if votes_alone && is_whole {
        stored.check_end(&Extent { end, last_committed, uncommitted: Vec::new() })?;
        uncommitted?;
    }
    Ok(())
}
