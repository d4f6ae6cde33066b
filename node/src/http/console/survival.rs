//! Whether the cluster survives the loss of a whole zone or region.

use membership::NodeRecord;
use membership::health::fault_tolerance::minimum_replicas;
use web_console::Survives;

pub fn survives(running: &[NodeRecord], voters_of_journals: &[&[u64]]) -> Survives {
    let is_available = |nodes: &[NodeRecord]| {
        let has_majority = |voters: &&[u64]| {
            nodes.iter().filter(|one| voters.contains(&one.node.into())).count() > voters.len() / 2
        };
        voters_of_journals.iter().all(has_majority)
            && nodes.iter().any(|one| one.role.serves_sql())
            && minimum_replicas(nodes) > 0
    };
    let survives_each = |fail_together: fn(&NodeRecord, &NodeRecord) -> bool| {
        running.iter().all(|lost| {
            let left = running.iter().filter(|one| !fail_together(one, lost));
            is_available(&left.cloned().collect::<Vec<_>>())
        })
    };
    Survives {
        nothing: is_available(running),
        any_zone: survives_each(|one, other| one.locality == other.locality),
        any_region: survives_each(|one, other| one.locality.region == other.locality.region),
    }
}

#[cfg(test)]
mod tests {
    use membership::Locality;

    use super::*;

    fn survived(localities: &[(&str, &str)]) -> [bool; 3] {
        let record = |(node, (region, zone)): (u32, &(&str, &str))| {
            let locality = Locality { region: (*region).to_owned(), zone: (*zone).to_owned() };
            NodeRecord { node, locality, ..NodeRecord::default() }
        };
        let running: Vec<_> = (1..).zip(localities).map(record).collect();
        let found = survives(&running, &[&[1, 2, 3]]);
        [found.nothing, found.any_zone, found.any_region]
    }

    #[test]
    fn zone_or_region_loss_is_survived_if_a_majority_remains() {
        assert_eq!(survived(&[("a", "x"), ("b", "x"), ("c", "x")]), [true, true, true]);
        assert_eq!(survived(&[("a", "x"), ("a", "y"), ("b", "x")]), [true, true, false]);
        assert_eq!(survived(&[("a", "x"), ("a", "x"), ("b", "x")]), [true, false, false]);
        assert_eq!(survived(&[("a", "x"), ("b", "x")]), [true, false, false]);
        assert_eq!(survived(&[("a", "x")]), [false, false, false]);
    }
}
