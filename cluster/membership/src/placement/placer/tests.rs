//! Tests of the placer against nodes that copy and drop as they are told.
//!
//! Checks: P2, P4, P5

use std::assert_matches;

use protocol::slots::HeldSlots;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::{Locality, PlacementMode, Role};

impl Cluster {
    /// A cluster whose nodes hold every slot. `zones` has one letter for each node.
    fn of(zones: &str, copies: usize) -> Cluster {
        let mut cluster = Cluster {
            nodes: Vec::new(),
            copies,
            whole_regions: BTreeSet::new(),
            division: Division::default(),
            weights: Weights::default(),
            journals: 4,
            voters_per_journal: copies,
            voters: Vec::new(),
            is_growing: false,
            mutation: None,
        };
        zones.chars().for_each(|zone| cluster.join("r", zone, None));
        cluster
    }

    fn join(&mut self, region: &str, zone: char, wanted: Option<SlotSet>) {
        let node = self.nodes.last().map_or(1, |last| last.record.node + 1);
        let locality = Locality { region: region.to_owned(), zone: zone.to_string() };
        let held = wanted.map(|_| HeldSlots::default());
        let record = NodeRecord { node, locality, wanted, held, ..NodeRecord::default() };
        let health = Health::Live;
        self.nodes.push(Node {
            record,
            health,
            is_reachable: true,
            answers: true,
            has_room: true,
            capacity: space::AMPLE.into(),
            has_history: true,
        });
        self.find_whole_regions(&[]);
    }

    fn find_whole_regions(&mut self, homes: &[String]) {
        self.whole_regions = whole_regions(self.nodes.iter().map(|node| &node.record), homes);
    }

    /// Three nodes with all rows, in the regions r, s and t, and a new one for each letter of `more`.
    fn in_regions(more: &str) -> Cluster {
        let mut cluster = Cluster::of("", 3);
        for (index, region) in "rst".chars().chain(more.chars()).enumerate() {
            cluster.join(&region.to_string(), 'a', (index >= 3).then_some(SlotSet::NONE));
        }
        cluster
    }

    fn awaited(&self) -> Vec<String> {
        self.awaited_nodes(&progress::OldestRead::default())
    }

    fn grown(mut self, zones: &str) -> Cluster {
        zones.chars().for_each(|zone| self.join("r", zone, Some(SlotSet::NONE)));
        self
    }

    /// Commits one plan, and checks that each copy that it drops has enough live copies elsewhere.
    fn step(&mut self) -> bool {
        let (plan, mut dropped) = (self.plan(), SlotSet::NONE);
        for record in &plan.records {
            let node = self.nodes.iter_mut().find(|node| node.record.node == record.node);
            let old = std::mem::replace(&mut node.expect("a known node").record, record.clone());
            dropped |= old.kept_slots() - record.wanted_slots();
        }
        for slot in dropped.iter() {
            let left = self.nodes.iter().filter(|node| {
                node.is_live() && node.has_history && node.record.kept_slots().contains(slot)
            });
            assert!(left.count() >= self.copies, "slot {slot} was dropped too early");
        }
        self.voters = plan.voters.clone().unwrap_or(self.voters.clone());
        !plan.is_empty()
    }

    /// Lets a live node finish its moves. Returns the number of slots that it copied.
    fn converge(&mut self, index: usize) -> usize {
        let node = &mut self.nodes[index];
        let slots = node.record.wanted_slots();
        if !node.is_live() || slots == node.record.held_slots() {
            return 0;
        }
        let copied = (slots - node.record.held_slots()).len();
        node.record.held = Some(HeldSlots { slots, since: Timestamp::ZERO });
        copied
    }

    /// Runs to a fixed point. Returns the number of slots copied.
    fn settle(&mut self) -> usize {
        let mut copied = 0;
        for _ in 0..20 {
            copied += (0..self.nodes.len()).map(|index| self.converge(index)).sum::<usize>();
            if !self.step() {
                return copied;
            }
        }
        panic!("no fixed point");
    }

    fn is_rebalancing(&self) -> bool {
        let eventual = self.eventual();
        eventual.has_moves() || !eventual.plan().is_empty() || !self.plan().is_empty()
    }

    fn stop(&mut self, index: usize, health: Health) {
        let node = &mut self.nodes[index];
        (node.health, node.answers, node.is_reachable) = (health, false, false);
    }

    fn loads(&self) -> Vec<usize> {
        self.nodes.iter().map(|node| node.record.wanted_slots().len()).collect()
    }
}

#[test]
fn nothing_changes_with_no_more_nodes_than_copies() {
    for zones in ["a", "ab", "aaa", "abc"] {
        let mut cluster = Cluster::of(zones, 3);
        assert!(cluster.plan().is_empty(), "{zones}");
        cluster.nodes[0].health = Health::Dead;
        assert!(cluster.plan().is_empty(), "{zones}");
    }
}

#[test]
fn growing_to_nine_nodes_copies_only_what_the_new_nodes_keep() {
    for (first, later) in [("abc", "abcabc"), ("aaa", "aaaaaa")] {
        let mut cluster = Cluster { is_growing: true, ..Cluster::of(first, 3).grown(later) };
        assert!(cluster.plan().is_empty(), "nothing moves while nodes join");
        cluster.is_growing = false;
        let copied = cluster.settle();
        let loads = cluster.loads();
        assert!(loads.iter().all(|load| (85..=86).contains(load)), "{loads:?}");
        assert_eq!(copied, loads[3..].iter().sum::<usize>());
        assert_eq!(cluster.voters, [[1, 2, 3], [1, 2, 3], [4, 5, 6], [4, 5, 6]]);
    }
}

#[test]
fn nodes_of_a_zone_get_equal_bytes_however_the_slots_differ() {
    for seed in 0..8 {
        let mut random = StdRng::seed_from_u64(seed);
        let bytes =
            std::array::from_fn(|_| 1_000_000 / random.random_range(4..400_u64).pow(2) + 20);
        let mut cluster = Cluster::of("abc", 3).grown("abcabc");
        cluster.settle();
        cluster.weights = Weights::of_bytes(&bytes);
        cluster.settle();
        let heaviest = SlotSet::ALL.iter().map(|slot| cluster.weights.of_slot(slot)).max();
        let load = |node: &Node| cluster.weights.of(node.record.wanted_slots());
        for node in &cluster.nodes {
            let share = cluster.weights.of(SlotSet::ALL) / 3;
            let most = (share + share / 20).max(heaviest.expect("256 slots"));
            assert!(load(node) <= most, "seed {seed}: {} of at most {most}", load(node));
        }
    }
}

#[test]
fn slot_that_does_not_fit_a_small_disk_stays_where_it_is() {
    let mut cluster = Cluster::of("abc", 3).grown("a");
    cluster.weights =
        Weights::of_bytes(&std::array::from_fn(|slot| if slot == 0 { 255 } else { 1 }));
    cluster.nodes[3].capacity = 150;
    cluster.settle();
    let slots = cluster.nodes[3].record.wanted_slots();
    assert_eq!((slots.contains(0), cluster.weights.as_average(slots)), (false, 105));
}

#[test]
fn full_copies_are_divided_without_copying() {
    let mut cluster = Cluster::of("abcabc", 3);
    assert_eq!((cluster.settle(), cluster.loads()), (0, vec![128; 6]));
}

#[test]
fn copy_is_kept_until_the_new_one_has_its_history() {
    let mut cluster = Cluster::of("abc", 3).grown("a");
    cluster.nodes[3].has_history = false;
    cluster.settle();
    assert_eq!((cluster.loads(), cluster.has_moves()), (vec![256, 256, 256, 128], true));
    cluster.nodes[3].has_history = true;
    cluster.settle();
    assert_eq!((cluster.loads(), cluster.has_moves()), (vec![128, 256, 256, 128], false));
}

#[test]
fn dead_node_is_replaced_but_a_dead_zone_is_not() {
    let mut cluster = Cluster::of("abcabc", 3);
    cluster.settle();
    (cluster.nodes[0].health, cluster.nodes[3].health) = (Health::Dead, Health::Dead);
    assert_eq!((cluster.settle(), cluster.loads()), (0, vec![128; 6]));
    cluster.nodes[3].health = Health::Live;
    assert_eq!((cluster.settle(), cluster.loads()), (128, vec![0, 128, 128, 256, 128, 128]));
}

#[test]
fn node_without_room_gets_no_slots() {
    let mut cluster = Cluster::of("abc", 3).grown("a");
    cluster.step();
    cluster.nodes[3].has_room = false;
    cluster.step();
    assert_eq!((cluster.settle(), cluster.loads()), (0, vec![256, 256, 256, 0]));
}

#[test]
fn small_disk_gets_only_what_fits_and_is_relieved_as_the_rows_grow() {
    let mut cluster = Cluster::of("abc", 3).grown("a");
    let mut with_capacity = |capacity| {
        cluster.nodes[3].capacity = capacity;
        (cluster.settle(), cluster.loads()[3])
    };
    assert_eq!(with_capacity(100), (70, 70));
    assert_eq!(with_capacity(85), (0, 70), "a slightly lower estimate moves nothing");
    assert_eq!(with_capacity(60), (19, 51));
    assert_eq!(with_capacity(70), (0, 51), "nor does a slightly higher one");
    assert_eq!(with_capacity(1_000), (77, 128));
}

#[test]
fn slots_leave_their_zone_only_when_its_disks_are_full() {
    let mut cluster = Cluster::of("abca", 3);
    cluster.settle();
    cluster.nodes[1].capacity = 260;
    assert_eq!((cluster.settle(), cluster.loads()), (0, vec![128, 256, 256, 128]));
    cluster.nodes[1].capacity = 200;
    assert_eq!((cluster.settle(), cluster.loads()[1]), (56, 200));
}

#[test]
fn repair_that_does_not_fit_in_the_zone_goes_to_other_zones_and_stays_there() {
    let mut cluster = Cluster::of("abcabc", 3);
    cluster.settle();
    cluster.nodes[3].capacity = 160;
    cluster.stop(0, Health::Dead);
    cluster.settle();
    assert_eq!(cluster.loads(), [0, 152, 152, 160, 152, 152]);
    assert_eq!((cluster.is_rebalancing(), cluster.lack_of_room()), (false, None));
}

#[test]
fn small_disks_hand_over_their_common_slots_to_make_room_for_a_repair() {
    let mut cluster = Cluster::of("aaa", 3).grown("aa");
    cluster.nodes[3..].iter_mut().for_each(|node| node.capacity = 135);
    cluster.settle();
    cluster.stop(0, Health::Dead);
    cluster.settle();
    assert_eq!((cluster.is_repaired(), cluster.lack_of_room()), (true, None));
}

#[test]
fn cluster_is_rebalancing_while_the_placer_pauses_for_a_late_node() {
    for late in [0, 3] {
        let mut cluster = Cluster::of("abc", 3).grown("a");
        cluster.stop(late, Health::Late);
        cluster.settle();
        assert!(cluster.is_rebalancing(), "node {late} is late");
        let awaited = format!("node {}, which is down", late + 1);
        assert_matches!(&cluster.awaited()[..], [one] if one.contains(&awaited));
        cluster.nodes[late].health = Health::Live;
        cluster.settle();
        assert_eq!((cluster.is_rebalancing(), cluster.loads()), (false, vec![128, 256, 256, 128]));
        cluster.stop(late, Health::Late);
        assert!(!cluster.is_rebalancing(), "nothing is left to move");
    }
}

#[test]
fn cluster_is_rebalancing_until_a_late_node_has_dropped_its_slots_or_is_dead() {
    let mut cluster = Cluster::of("abca", 3);
    cluster.step();
    cluster.stop(0, Health::Late);
    cluster.settle();
    assert!(cluster.is_rebalancing());
    cluster.stop(0, Health::Dead);
    cluster.settle();
    assert!(!cluster.is_rebalancing());
    cluster.stop(0, Health::Late);
    assert!(!cluster.is_rebalancing(), "a restarted observer takes the dead node for a late one");
}

#[test]
fn waits_name_the_nodes_that_hold_up_a_decommission() {
    let mut cluster = Cluster::of("abca", 3);
    cluster.settle();
    cluster.nodes[0].record.state = NodeState::Leaving;
    cluster.nodes[3].capacity = 200;
    cluster.settle();
    let room = cluster.lack_of_room().unwrap_or_default();
    assert!(room.starts_with("56 slots lack a copy, because node 4 has no room"), "{room}");
    cluster.nodes[3].capacity = 1_000;
    cluster.step();
    assert_eq!((cluster.lack_of_room(), cluster.missing_donors()), (None, Vec::new()));
    (0..3).for_each(|index| cluster.stop(index, Health::Late));
    let donors = cluster.missing_donors().concat();
    assert!(donors.starts_with("Node 4 cannot copy 56 slots") && donors.contains("1, 2, 3"));
    assert_eq!(cluster.awaited().len(), 2);
}

#[test]
fn leaving_node_is_removed_only_after_its_slots_were_copied() {
    let mut cluster = Cluster::of("abca", 3);
    cluster.settle();
    cluster.nodes[0].record.state = NodeState::Leaving;
    cluster.step();
    assert!(!cluster.may_remove(&cluster.nodes[0]));
    assert_eq!(cluster.settle(), 128);
    assert!(cluster.may_remove(&cluster.nodes[0]));
    cluster.nodes[3].has_history = false;
    assert!(!cluster.may_remove(&cluster.nodes[0]), "also if only three nodes stay");
}

#[test]
fn leaving_node_waits_for_a_receiver_that_is_down() {
    for is_reachable in [true, false] {
        let mut cluster = Cluster::of("abc", 3).grown("a");
        cluster.nodes[0].record.state = NodeState::Leaving;
        cluster.nodes[0].is_reachable = is_reachable;
        (cluster.nodes[3].health, cluster.nodes[3].is_reachable) = (Health::Late, false);
        cluster.settle();
        assert!(!cluster.may_remove(&cluster.nodes[0]));
    }
}

#[test]
fn node_with_a_share_keeps_it_and_does_not_count_as_a_copy() {
    let mut cluster = Cluster::of("abca", 3);
    cluster.nodes[3].record.role = Role::Storage;
    cluster.nodes[3].record.share = "1/2".parse().expect("a share");
    assert!(cluster.plan().is_empty());
    assert_eq!(cluster.loads(), [256, 256, 256, 128]);
}

#[test]
fn journals_come_together_again_when_one_group_of_voters_is_left() {
    let mut cluster = Cluster::of("abcabc", 3);
    cluster.settle();
    cluster.nodes[0].record.state = NodeState::Leaving;
    cluster.settle();
    assert_eq!(cluster.voters, [[2, 3, 4]; 4]);
    (4..6).for_each(|index| cluster.nodes[index].record.state = NodeState::Leaving);
    cluster.settle();
    assert!(cluster.voters.is_empty());
}

#[test]
fn joining_node_copies_all_rows_only_while_copies_are_missing() {
    let record =
        |node: u32| NodeRecord { node, node_addr: node.to_string(), ..NodeRecord::default() };
    let mut table =
        MembershipSnapshot { nodes: (1..=3).map(record).collect(), ..Default::default() };
    assert_eq!(slots_at_join(&table, &record(4)), None, "placement is manual");
    table.settings.placement = PlacementMode::Auto;
    assert_eq!(slots_at_join(&table, &record(4)), Some(SlotSet::NONE));
    assert_eq!(slots_at_join(&table, &NodeRecord { role: Role::Reader, ..record(4) }), None);
    let successor = NodeRecord { node: 9, ..record(3) };
    assert_eq!(slots_at_join(&table, &successor), None, "two other nodes are too few");
    table.nodes.push(record(4));
    table.nodes[2].wanted = Some(SlotSet::single(7));
    assert_eq!(slots_at_join(&table, &successor), Some(SlotSet::single(7)));
}

#[test]
fn wait_for_old_versions_names_their_reader() {
    let mut cluster = Cluster::of("abca", 3);
    cluster.nodes[3].has_history = false;
    assert!(cluster.awaited().concat().contains("node 4, which is starting"));
    cluster.nodes[3].record.held = Some(HeldSlots { slots: SlotSet::ALL, since: Timestamp(9) });
    let oldest =
        progress::OldestRead { tau: Timestamp(8), reader: "replication slot s".to_owned() };
    let wait = cluster.awaited_nodes(&oldest).concat();
    assert!(wait.ends_with("old row versions that replication slot s may still read."), "{wait}");
}

#[test]
fn every_region_that_serves_sql_or_is_a_home_keeps_a_whole_copy() {
    let mut cluster = Cluster::in_regions("uvv");
    assert_eq!((cluster.settle(), cluster.loads()), (512, vec![256, 256, 256, 256, 128, 128]));
    cluster.nodes[3].record.role = Role::Storage;
    cluster.find_whole_regions(&["u".to_owned()]);
    assert!(cluster.plan().is_empty());
    cluster.find_whole_regions(&[]);
    assert_eq!((cluster.settle(), cluster.loads()), (0, vec![256, 256, 256, 0, 128, 128]));
    cluster.whole_regions.clear();
    cluster.settle();
    assert_eq!(cluster.loads().iter().sum::<usize>(), 3 * 256, "no region keeps a whole copy");
}

#[test]
fn region_keeps_its_copy_while_slots_move_within_it_or_its_only_node_is_dead() {
    let mut cluster = Cluster::in_regions("u");
    cluster.settle();
    assert!(!cluster.can_divide());
    cluster.stop(3, Health::Dead);
    assert!(cluster.plan().records.is_empty());
    cluster.nodes[3].health = Health::Live;
    cluster.join("r", 'a', Some(SlotSet::NONE));
    while cluster.step() {}
    assert_eq!(cluster.loads(), [256, 256, 256, 256, 128], "node 5 has copied nothing yet");
    cluster.nodes[0].record.state = NodeState::Leaving;
    cluster.converge(4);
    assert!(!cluster.may_remove(&cluster.nodes[0]));
    assert_eq!(cluster.settle(), 128);
    assert!(cluster.may_remove(&cluster.nodes[0]));
}

#[test]
fn leaving_node_does_not_wait_for_a_silent_neighbour_if_its_slots_have_enough_copies() {
    let mut cluster = Cluster::in_regions("urr");
    cluster.settle();
    cluster.nodes[0].record.state = NodeState::Leaving;
    cluster.step();
    cluster.stop(5, Health::Late);
    assert!(!cluster.may_remove(&cluster.nodes[0]), "node 5 has yet to copy its part");
    cluster.settle();
    assert!(!cluster.nodes[4].record.held_slots().includes(cluster.nodes[0].record.kept_slots()));
    assert!(cluster.may_remove(&cluster.nodes[0]));
}

#[test]
fn region_without_room_keeps_what_fits_and_says_so() {
    let mut cluster = Cluster::in_regions("u");
    let mut with_capacity = |capacity| {
        cluster.nodes[3].capacity = capacity;
        cluster.settle();
        (cluster.loads()[3], cluster.incomplete_regions().concat())
    };
    let (slots, message) = with_capacity(100);
    assert!(slots == 70 && message.starts_with("Region u has no room for 186 slots"), "{message}");
    assert_eq!(with_capacity(1_000), (256, String::new()));
    assert_eq!(with_capacity(200).0, 200);
    assert_eq!(with_capacity(220).0, 200);
}

#[test]
fn nodes_keep_whole_copies_and_one_set_of_voters_until_there_is_a_reason() {
    let mut cluster = Cluster::of("abc", 3).grown("abc");
    cluster.division.mode = Divide::Auto;
    let mut with = |reasons| {
        cluster.division.reasons = reasons;
        let copied = cluster.settle();
        (copied, cluster.loads(), BTreeSet::from_iter(&cluster.voters).len().max(1))
    };
    assert_eq!(with(Reasons::default()), (768, vec![256; 6], 1));
    assert_eq!(with(Reasons { space: true, ..Reasons::default() }), (0, vec![128; 6], 1));
    assert_eq!(with(Reasons { wal: true, ..Reasons::default() }), (0, vec![128; 6], 2));
    assert_eq!(with(Reasons::default()), (768, vec![256; 6], 1));
    cluster.stop(5, Health::Dead);
    assert!(cluster.plan().records.is_empty(), "five whole copies need no repair");
}

#[test]
fn copies_and_voters_are_counted_separately() {
    let mut cluster = Cluster { copies: 4, ..Cluster::of("abc", 3).grown("abcab") };
    cluster.settle();
    assert_eq!(cluster.loads().iter().sum::<usize>(), 4 * 256);
    assert!(cluster.voters.len() == 4 && cluster.voters.iter().all(|voters| voters.len() == 3));
}

fn join_anywhere(cluster: &mut Cluster, regions: &[&str], random: &mut StdRng) {
    let region = regions[random.random_range(0..regions.len())];
    cluster.join(region, random.random_range('a'..='c'), Some(SlotSet::NONE));
}

fn disturb(cluster: &mut Cluster, regions: &[&str], random: &mut StdRng) {
    let index = random.random_range(0..cluster.nodes.len());
    let can_lose = cluster.staying().count() > cluster.copies;
    let node = &mut cluster.nodes[index];
    match random.random_range(0..14) {
        0 => (node.health, node.is_reachable) = (Health::Late, random.random()),
        1 => (node.health, node.is_reachable) = (Health::Dead, false),
        2 => (node.health, node.is_reachable) = (Health::Live, true),
        3 => node.has_room ^= true,
        4 => node.has_history ^= true,
        5 if can_lose => node.record.state = NodeState::Leaving,
        6 => join_anywhere(cluster, regions, random),
        7 => cluster.is_growing ^= true,
        8 => node.capacity = random.random_range(0..400),
        9 => cluster.division.reasons.space ^= cluster.division.mode == Divide::Auto,
        _ => (0..=index).for_each(|index| _ = cluster.converge(index)),
    }
}

/// Removes a leaving node if the placer allows it, and checks that no slot lacks a copy afterwards.
fn remove_leaving(cluster: &mut Cluster) {
    let may_go = |node: &Node| !node.stays() && cluster.may_remove(node);
    let Some(index) = cluster.nodes.iter().position(may_go) else { return };
    for slot in cluster.nodes.remove(index).record.kept_slots().iter() {
        let left = cluster.staying().filter(|node| node.record.kept_slots().contains(slot));
        assert!(left.count() >= cluster.copies, "slot {slot} was removed too early");
    }
}

/// Runs a random cluster through faults and then without. Returns whether every check held.
fn holds(seed: u64, mutation: Option<Mutation>) -> bool {
    let mut random = StdRng::seed_from_u64(seed);
    let copies = [3, 3, 5, 6][random.random_range(0..4)];
    let mut cluster = Cluster { mutation, ..Cluster::of(&"abcabc"[..copies], copies) };
    cluster.division.mode = if seed % 3 == 2 { Divide::Auto } else { Divide::Always };
    let regions = &["r", "s", "t", "u", "v"][..random.random_range(1..=5)];
    for _ in copies..if seed % 50 == 49 { 64 } else { random.random_range(4..16) } {
        join_anywhere(&mut cluster, regions, &mut random);
    }
    let run = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        for _ in 0..25 {
            cluster.step();
            disturb(&mut cluster, regions, &mut random);
            remove_leaving(&mut cluster);
            cluster.find_whole_regions(&[]);
        }
        cluster.is_growing = false;
        for node in &mut cluster.nodes {
            (node.health, node.is_reachable) = (Health::Live, true);
            (node.has_room, node.has_history) = (true, true);
        }
        cluster.settle();
        cluster.nodes.iter_mut().for_each(|node| node.capacity = space::AMPLE.into());
        cluster.settle();
        let is_leaving = |node: &Node| !node.stays() && !node.record.wanted_slots().is_empty();
        assert_eq!(cluster.is_rebalancing(), cluster.nodes.iter().any(is_leaving));
        check_fixed_point(&cluster);
    }));
    run.is_ok()
}

#[test]
fn placement_is_safe_under_faults_and_then_reaches_a_spread_and_balanced_fixed_point() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    for seed in number("SEED").map_or(0..number("SEEDS").unwrap_or(50), |seed| seed..seed + 1) {
        assert!(holds(seed, None), "replay: SEED={seed} cargo test -p membership --lib placer");
    }
}

#[test]
fn placement_model_detects_copies_that_are_given_up_too_early() {
    for mutation in [Mutation::DropBeforeCopy, Mutation::LeaveBeforeCopy] {
        assert!((0..20).any(|seed| !holds(seed, Some(mutation))), "{mutation:?}");
    }
}

/// Checks that no node outside `chosen` would improve the spread over regions, or else over zones.
fn check_spread(cluster: &Cluster, count: usize, is_chosen: impl Fn(&NodeRecord) -> bool) {
    let records = cluster.staying().map(|node| &node.record);
    let (chosen, spare): (Vec<&NodeRecord>, Vec<_>) = records.partition(|one| is_chosen(one));
    assert_eq!(chosen.len(), count);
    for one in &chosen {
        let crowding = |at: &Locality| {
            let others = || chosen.iter().filter(|other| other.node != one.node);
            (
                others().filter(|other| other.locality.region == at.region).count(),
                others().filter(|other| other.locality == *at).count(),
            )
        };
        let own = crowding(&one.locality);
        assert!(spare.iter().all(|other| crowding(&other.locality).0 >= own.0), "{chosen:?}");
        let mut nearby = spare.iter().filter(|other| other.locality.region == one.locality.region);
        assert!(nearby.all(|other| crowding(&other.locality) >= own), "{chosen:?}");
    }
}

fn check_fixed_point(cluster: &Cluster) {
    let copies = match cluster.division.divides_rows() {
        true => cluster.copies.max(cluster.whole_regions.len()),
        false => cluster.staying().count(),
    };
    for slot in SlotSet::ALL.iter() {
        check_spread(cluster, copies, |record| record.held_slots().contains(slot));
    }
    for voters in &cluster.voters {
        check_spread(cluster, cluster.voters_per_journal, |record| voters.contains(&record.node));
    }
    for one in cluster.staying().map(|node| &node.record) {
        for other in cluster.staying().filter(|other| other.record.locality == one.locality) {
            assert!(one.held_slots().len() <= other.record.held_slots().len() + 1);
        }
    }
    let mut leaving = cluster.nodes.iter().filter(|node| !node.stays());
    assert!(leaving.all(|node| cluster.may_remove(node)));
}
