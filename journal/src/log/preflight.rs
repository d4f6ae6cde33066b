//! Checks that a recovered WAL [agrees](crate::agreement) with storage, before a start writes to it.
//!
//! Upholds: D1

use std::collections::BTreeMap;
use std::io;

use openraft::EntryPayload;
use protocol::journal::JournalEntry;

use super::missing::Missing;
use super::recovery::{Recovered, RecoveredGroup};
use super::state::Slot;
use super::{EntryId, EntryLocation, LogConfig, Peers, load};
use crate::agreement::StoredPrefix;
use crate::error::OpenError;
use crate::group::state_machine::MachineState;
use crate::group::types::{Entry, from_log_entry};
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
        missing: &BTreeMap<u32, Missing>,
    ) -> Result<(), OpenError> {
        for stored in &self.stored {
            let is_whole = !missing.contains_key(&stored.journal.0);
            let group = recovered.groups.get(&stored.journal.0);
            if let Some(group) = group {
                check_group(config, recovered, group, *stored, is_whole)?;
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
    group: &RecoveredGroup,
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
    for (index, slot) in (group.first..).zip(&group.slots).filter(|(index, _)| *index >= first) {
        if uncommitted.is_ok() && end >= stored.position && last_committed > stored.watermark {
            return Ok(());
        }
        match read(recovered, journal, index, slot).map_err(failed)?.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(members) => {
                votes_alone = members.voter_ids().eq([config.node])
            }
            EntryPayload::Normal(proposal) => {
                end.0 += 1;
                let checked = stored.check_entry(end, &proposal.entry, Some(last_committed));
                match group.metadata.committed.is_some_and(|id| index <= id.index) {
                    true => checked?,
                    false => uncommitted = uncommitted.and(checked),
                }
                if let JournalEntry::Transactions(all) = &*proposal.entry
                    && let Some(last) = all.last()
                {
                    last_committed = last_committed.max(last.tau_commit);
                }
            }
        }
    }
    if votes_alone && is_whole {
        stored.check_end(&Extent { end, last_committed, uncommitted: Vec::new() })?;
        uncommitted?;
    }
    Ok(())
}

fn read(recovered: &Recovered, group: u32, index: u64, slot: &Slot) -> io::Result<Entry> {
    let Slot { term, segment, offset, payload_bytes, .. } = *slot;
    let at = recovered.segments.partition_point(|one| one.sequence < segment);
    let (id, file) = (EntryId { term, index }, recovered.segments[at].file.clone());
    let stored = load(group, EntryLocation::Stored { id, file, segment, offset, payload_bytes })?;
    from_log_entry(stored).map_err(io::Error::other)
}
