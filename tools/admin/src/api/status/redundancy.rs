//! Compares the available voters and row replicas with the numbers that the cluster should have.

use membership::health::fault_tolerance::{minimum_replicas, minimum_wanted_replicas};
use membership::{ClusterSettings, NodeRecord};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redundancy {
    /// The lowest number of available voters that any journal has.
    pub voters_available: usize,
    pub voters_wanted: usize,
    /// The lowest number of available replicas that any storage shard has.
    pub copies_available: usize,
    pub copies_wanted: usize,
}

impl Redundancy {
    /// Computes the cluster's redundancy. `working` is the subset of `nodes` that
    /// [work](membership::health::working).
    pub fn of(
        nodes: &[NodeRecord],
        working: &[NodeRecord],
        voters_of_journals: &[&[u64]],
        settings: &ClusterSettings,
    ) -> Redundancy {
        let voters_wanted = membership::wanted_voters(nodes, settings.journal_replicas as usize);
        let available = voters_of_journals
            .iter()
            .map(|voters| working.iter().filter(|one| voters.contains(&one.node.into())).count());
        Redundancy {
            voters_available: available.min().unwrap_or(voters_wanted),
            voters_wanted,
            copies_available: minimum_replicas(working),
            copies_wanted: minimum_wanted_replicas(nodes).min(settings.copies()),
        }
    }

    pub fn missing_voters(&self) -> usize {
        self.voters_wanted.saturating_sub(self.voters_available)
    }

    pub fn missing_copies(&self) -> usize {
        self.copies_wanted.saturating_sub(self.copies_available)
    }

    pub fn warning(&self) -> Option<String> {
        let Redundancy { voters_available, voters_wanted, copies_available, copies_wanted } = self;
        let voters = (self.missing_voters() > 0)
            .then(|| format!("a journal has {voters_available} of {voters_wanted} voters"));
        let copies = (self.missing_copies() > 0)
            .then(|| format!("rows have {copies_available} of {copies_wanted} copies"));
        let lost: Vec<String> = voters.into_iter().chain(copies).collect();
        (!lost.is_empty()).then(|| format!("Lost redundancy: {}.", lost.join(", and ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redundancy_is_lost_until_a_dead_voter_is_replaced() {
        let five: Vec<_> =
            (1..=5).map(|node| NodeRecord { node, ..NodeRecord::default() }).collect();
        let missing = |nodes: usize, working: usize, voters: &[u64]| {
            let found = Redundancy::of(
                &five[..nodes],
                &five[..working],
                &[voters],
                &ClusterSettings::default(),
            );
            assert_eq!(
                found.warning().is_some(),
                found.missing_voters() + found.missing_copies() > 0
            );
            (found.missing_voters(), found.missing_copies())
        };
        assert_eq!(missing(5, 4, &[1, 2, 5]), (1, 0));
        assert_eq!(missing(5, 4, &[1, 2, 3]), (0, 0));
        assert_eq!(missing(3, 2, &[1, 2, 3]), (1, 1));
        assert_eq!(missing(2, 1, &[1]), (0, 1));
        assert_eq!(missing(1, 1, &[1]), (0, 0));
    }
}
