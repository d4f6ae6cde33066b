//! Replaces a damaged WAL by one that continues from storage, with this node as the only voter.
//!
//! The intact entries after storage's positions are kept, as far as they are consistent. If only the
//! end of a single node's WAL is lost, all are: that is the state after an earlier crash. Otherwise a
//! commit may depend on a lost one of another journal. So the commits are kept only up to the time
//! until which every journal is known to be complete.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::{EntryPayload, Membership};
use protocol::journal::{JournalEntry, Position};
use protocol::transaction::DecidedTransaction;
use protocol::{JournalId, Timestamp};
use runtime::files::Files;

use crate::agreement::StoredPrefix;
use crate::group::state_machine::MachineState;
use crate::group::types::{StoredMembership, from_log_entry, log_id};
use crate::log::end::{EndFile, EndRecord};
use crate::log::inventory::Inventory;
use crate::log::outline::{Outline, Outlines};
use crate::log::replace::replace_wal;
use crate::log::salvage::Salvaged;
use crate::log::state::GroupMetadata;
use crate::log::{EntryId, LogConfig, LogEntry, Peers, StoredVote, recovery, repair};
use crate::recovery::{Extent, cut_entry, visit_commits};
use crate::{JournalConfig, OpenError};

/// The intact entries of one journal that storage has not applied.
struct Continuation {
    stored: StoredPrefix,
    trimmed: Position,
    /// The journal's last commit up to storage's position.
    last_stored: Timestamp,
    ceiling: Timestamp,
    entries: Vec<LogEntry>,
    commits: Vec<Timestamp>,
    /// Whether the log overlaps storage and has the same commits.
    agrees: bool,
    is_short: bool,
    /// Whether the entries end at a hole that storage lacks.
    has_lost_entry: bool,
}

impl Continuation {
    fn read(
        salvaged: &Salvaged,
        outline: Option<&Outline>,
        stored: StoredPrefix,
    ) -> io::Result<Continuation> {
        let group = salvaged.recovered.groups.get(&stored.journal.0);
        let snapshot = group.and_then(|group| group.metadata.snapshot.as_deref());
        let state = snapshot.map(MachineState::decode).transpose()?.unwrap_or_default();
        let MachineState { mut position, mut ceiling, mut last_commit, .. } = state;
        let trimmed = position;
        let mut agrees =
            position <= stored.position && stored.check_commit(position, last_commit).is_ok();
        let (mut entries, mut commits, mut last_stored) = (Vec::new(), Vec::new(), last_commit);
        // The last commit is unknown after a hole.
        let (mut is_last_known, mut has_lost_entry) = (true, false);
        for read in salvaged.recovered.entries(stored.journal.0, 0) {
            let (index, entry) = read?;
            let Some(entry) = entry else {
                let outline = outline.expect("only an outlined entry is a hole");
                if outline.position_at(index) > stored.position {
                    has_lost_entry = true;
                    break;
                }
                (position, is_last_known) = (outline.position_at(index), false);
                ceiling = ceiling.max(outline.applied.ceiling);
                continue;
            };
            let decoded = from_log_entry(entry.clone()).map_err(io::Error::other)?;
            let EntryPayload::Normal(proposal) = decoded.payload else { continue };
            position.0 += 1;
            let previous = is_last_known.then_some(last_commit);
            agrees &= stored.check_entry(position, &proposal.entry, previous).is_ok();
            match &*proposal.entry {
                JournalEntry::Ceiling(new) => ceiling = ceiling.max(*new),
                JournalEntry::Transactions(all) => {
                    last_commit = all.last().map_or(last_commit, |last| last.tau_commit);
                    is_last_known |= !all.is_empty();
                    let times = all.iter().map(|one| one.tau_commit);
                    commits.extend(times.filter(|tau| agrees && *tau > stored.watermark));
                }
            }
            if position <= stored.position {
                last_stored = last_commit;
            } else if agrees {
                entries.push(entry);
            }
        }
        if !is_last_known {
            last_commit = last_commit.max(stored.head.unwrap_or_default());
        }
        let extent = Extent { end: position, last_committed: last_commit, uncommitted: Vec::new() };
        let is_short = stored.check_end(&extent).is_err();
        let last_stored = stored.head.unwrap_or(last_stored.min(stored.watermark));
        let ceiling = ceiling.max(stored.watermark);
        Ok(Continuation {
            stored,
            trimmed,
            last_stored,
            ceiling,
            entries,
            commits,
            agrees,
            is_short,
            has_lost_entry,
        })
    }
}

/// A planned replacement of the WAL.
pub struct Reset {
    config: LogConfig,
    inventory: Inventory,
    journals: Vec<Continuation>,
    /// A term that the old WAL has not used.
    term: u64,
    cut: Timestamp,
    /// False if the node could start alone on the old WAL.
    pub is_needed: bool,
    /// No commit after this time is kept.
    pub kept_until: Timestamp,
    /// The number of intact commits that are dropped, because they may depend on lost ones.
    pub dropped_commits: usize,
}

impl Reset {
    /// Reads the old WAL and changes nothing. The arguments are those of [`crate::Node::open`].
    pub fn plan(
        files: &dyn Files,
        config: &JournalConfig,
        journals: &[(JournalId, Position)],
    ) -> Result<Reset, OpenError> {
        let (stored, config) = (&config.stored, config.log_config(journals.len()));
        let inventory = Inventory::read(files, &config)?;
        let (recovered, salvaged) =
            (recovery::recover(&inventory).ok(), Salvaged::read(&inventory)?);
        let prefixes: Vec<_> = journals.iter().map(|(id, at)| stored.of(*id, *at)).collect();
        let outline = |one: &StoredPrefix| inventory.outlines.groups.get(&one.journal.0);
        let read = prefixes.iter().map(|one| Continuation::read(&salvaged, outline(one), *one));
        let journals: Vec<Continuation> =
            read.collect::<io::Result<_>>().map_err(OpenError::files(&config.directory, "read"))?;
        if stored.watermark == Timestamp::ZERO {
            // Storage's files are missing if the log is trimmed. The result would be an empty database.
            journals.iter().try_for_each(|one| one.stored.check_start(one.trimmed))?;
        }
        let record = inventory.ends.file.clone().unwrap_or_default();
        let end = inventory.ends.confirmed().filter(|end| end.written >= salvaged.recovered.end());
        let is_incomplete = |one: &&Continuation| {
            let group = one.stored.journal.0;
            let has_all =
                end.is_some_and(|end| salvaged.last(group) >= end.last.get(&group).copied());
            !one.agrees
                || one.has_lost_entry && recovered.is_none()
                || config.peers != Peers::None
                || recovered.is_none() && !has_all
        };
        let complete_until = |one: &Continuation| *one.commits.last().unwrap_or(&stored.watermark);
        let cut = journals.iter().filter(is_incomplete).map(complete_until).min();
        let is_needed = cut.is_some()
            || journals.iter().any(|one| one.is_short)
            || repair::recover_whole(&inventory).is_err()
                && !repair::is_harmless(&inventory, &salvaged, &prefixes);
        let cut = cut.unwrap_or(Timestamp::MAX);
        let commits = journals.iter().flat_map(|one| one.commits.iter().copied());
        let dropped_commits = commits.clone().filter(|tau| *tau > cut).count();
        let kept_until = commits.filter(|tau| *tau <= cut).fold(stored.watermark, Ord::max);
        let votes = salvaged.recovered.groups.values().filter_map(|group| group.metadata.vote);
        let term =
            votes.chain(record.votes.into_values()).fold(0, |most, vote| vote.term.max(most));
        let term = term + 1;
        Ok(Reset { config, inventory, journals, term, cut, is_needed, kept_until, dropped_commits })
    }

    /// Calls `visit` with each intact commit that the reset drops, also beyond the damage.
    pub fn visit_dropped(&self, mut visit: impl FnMut(&DecidedTransaction)) -> io::Result<()> {
        let old = Salvaged::read(&self.inventory).map_err(io::Error::other)?.recovered;
        for group in self.journals.iter().map(|one| one.stored.journal.0) {
            let logged = old.entries(group, 0).map(|read| read.map(|(_, entry)| entry));
            for entry in logged.filter_map(Result::transpose).chain(old.kept_entries(group)) {
                visit_commits(entry?, self.kept_until, &mut visit)?;
            }
        }
        Ok(())
    }

    /// Replaces the WAL. The next start deletes the old segments.
    pub fn apply(self, files: &dyn Files) -> io::Result<()> {
        let Reset { config, inventory, journals, term, cut, .. } = self;
        let (mut metadata, mut entries) = (BTreeMap::new(), Vec::new());
        for one in journals {
            let (group, position) = (one.stored.journal.0, one.stored.position);
            let base = EntryId { term, index: position.0 };
            let voters = Membership::new_with_defaults(vec![BTreeSet::from([config.node])], []);
            let state = MachineState {
                applied: Some(log_id(base)),
                membership: StoredMembership::new(Some(log_id(base)), voters),
                position,
                ceiling: one.ceiling,
                last_commit: one.last_stored,
            };
            let vote = Some(StoredVote { term, node: config.node, committed: false });
            let (purged, snapshot) = (Some(base), Some(state.encode()?.into()));
            metadata.insert(group, GroupMetadata { vote, purged, committed: None, snapshot });
            for (index, entry) in (base.index + 1..).zip(one.entries) {
                let entry = LogEntry { id: EntryId { term, index }, ..entry };
                entries.push((group, cut_entry(entry, cut)?));
            }
        }
        replace_wal(files, &config, &inventory, &metadata, entries)?;
        EndFile::create(files, &config, &EndRecord::default(), &Outlines::default()).map(drop)
    }
}
