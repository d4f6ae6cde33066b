//! Tests of the verdict, and a model check of concurrent askers in every interleaving.

use std::assert_matches;
use std::collections::HashSet;

use protocol::storage_shard::StorageShard;

use super::*;

const WORKING: Option<Answer> = answer(Phase::InService, false, false);
const STOPPING: Option<Answer> = answer(Phase::Stopping, false, false);
const STARTING: Option<Answer> = answer(Phase::Starting, false, false);
const CLEARED: Option<Answer> = answer(Phase::InService, true, false);
const WAITING: Option<Answer> = answer(Phase::InService, false, true);

const fn answer(phase: Phase, is_cleared: bool, awaits_shutdown: bool) -> Option<Answer> {
    let intent = Intent { phase, is_asking: false, is_cleared, awaits_shutdown };
    Some(Answer { intent, disk: DiskHealth::Healthy })
}

/// The view of node `own`, where nodes 1 to `voters` vote and `answers` begins with node 1.
fn view(own: u32, voters: u64, answers: &[Option<Answer>]) -> View {
    let nodes = (1..).zip(answers).map(|(node, _)| NodeRecord { node, ..NodeRecord::default() });
    let others = (1..).zip(answers).filter(|(node, _)| *node != own);
    View {
        own,
        journals: vec![Journal { id: 0, voters: (1..=voters).collect(), is_changing: false }],
        answers: others.filter_map(|(node, answer)| Some((node, (*answer)?))).collect(),
        membership: MembershipSnapshot { nodes: nodes.collect(), ..MembershipSnapshot::default() },
        is_quorum_lost: false,
    }
}

fn is_safe(view: &View) -> bool {
    view.verdict(false) == Verdict::Safe
}

#[test]
fn voter_may_stop_only_if_working_peers_keep_the_quorum() {
    let disk = |disk| Some(Answer { intent: Intent::default(), disk });
    let unusable = [disk(DiskHealth::Full), disk(DiskHealth::Stalled)];
    for peer in [None, STOPPING, STARTING, CLEARED].into_iter().chain(unusable) {
        assert!(!is_safe(&view(1, 3, &[WORKING, WORKING, peer, WORKING])), "{peer:?}");
        assert!(is_safe(&view(4, 3, &[WORKING, WORKING, peer, WORKING])), "a learner");
        let mut five = view(1, 5, &[WORKING, WORKING, peer, WORKING, WORKING]);
        assert!(is_safe(&five), "{peer:?}");
        five.journals[0].is_changing = true;
        assert!(!is_safe(&five), "{peer:?}");
    }
    assert!(is_safe(&view(1, 3, &[WORKING, disk(DiskHealth::Slow), disk(DiskHealth::LowSpace)])));
    assert!(!is_safe(&view(1, 6, &[WORKING, WORKING, WORKING, WORKING, None, None])));
    assert!(is_safe(&view(1, 1, &[WORKING])), "a lone voter");
}

#[test]
fn voter_may_stop_once_the_quorum_is_known_to_be_lost() {
    let lost = |answers| View { is_quorum_lost: true, ..view(1, 3, answers) };
    assert!(!is_safe(&view(1, 3, &[WORKING, None, None])), "one round of heartbeats was lost");
    assert!(is_safe(&lost(&[WORKING, None, None])));
    assert!(!is_safe(&lost(&[WORKING, None, STOPPING])));
}

#[test]
fn voters_stop_together_only_if_all_that_are_left_allow_it() {
    let allows = |voters, answers| view(1, voters, answers).verdict(true) == Verdict::Safe;
    assert!(allows(3, &[WORKING, WAITING, None]) && allows(3, &[WORKING, WAITING, CLEARED]));
    assert!(!allows(3, &[WORKING, WORKING, None]) && !allows(3, &[WORKING, STOPPING, None]));
    assert!(!allows(5, &[WORKING, WAITING, WORKING, None, None]));
    assert!(!is_safe(&view(1, 3, &[WORKING, WAITING, None])));
}

#[test]
fn last_working_holder_of_divided_rows_may_not_stop() {
    let holder = |peer| {
        let mut view = view(4, 3, &[WORKING, WORKING, WORKING, WORKING, peer]);
        for record in &mut view.membership.nodes {
            let half = if record.node <= 3 { "1/2" } else { "2/2" };
            record.wanted = Some(half.parse::<StorageShard>().expect("a share").into());
        }
        view.verdict(false)
    };
    assert_eq!(holder(WORKING), Verdict::Safe);
    assert_matches!(holder(CLEARED), Verdict::Unsafe(reason) if reason.contains("128 slots"));
}

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutation {
    /// A node does not announce that it is asking.
    NoAnnouncement,
    /// A node does not announce that it was cleared.
    NoClearance,
    /// A node takes a tie as won, without polling again.
    TieWins,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Node {
    Idle,
    /// The answers so far, in the order of the ids.
    Polling(Vec<Option<Answer>>),
    Refused,
    Cleared,
    Stopped,
}

impl Node {
    fn answer(&self, mutation: Option<Mutation>) -> Option<Answer> {
        let is_asking = mutation != Some(Mutation::NoAnnouncement);
        match self {
            Node::Idle | Node::Refused => WORKING,
            Node::Polling(_) => Some(Answer {
                intent: Intent { is_asking, ..Intent::default() },
                disk: DiskHealth::Healthy,
            }),
            Node::Cleared if mutation == Some(Mutation::NoClearance) => WORKING,
            Node::Cleared => CLEARED,
            Node::Stopped => None,
        }
    }
}

/// The fewest and the most nodes that are cleared in the end, if the first `askers` of `voters` ask once.
fn explore(
    voters: usize,
    askers: usize,
    loses_polls: bool,
    mutation: Option<Mutation>,
) -> [usize; 2] {
    let (mut open, mut seen) = (vec![vec![Node::Idle; voters]], HashSet::new());
    let mut cleared = [usize::MAX, 0];
    while let Some(nodes) = open.pop() {
        if !seen.insert(nodes.clone()) {
            continue;
        }
        let before = open.len();
        for (index, node) in nodes.iter().enumerate().take(askers) {
            let steps = match node {
                Node::Idle => vec![Node::Polling(Vec::new())],
                Node::Polling(answers) if answers.len() < voters => {
                    let heard = nodes[answers.len()].answer(mutation);
                    let outcomes = [heard].into_iter().chain(loses_polls.then_some(None));
                    outcomes.map(|one| Node::Polling([&answers[..], &[one]].concat())).collect()
                }
                Node::Polling(answers) => {
                    vec![match view(index as u32 + 1, voters as u64, answers).verdict(false) {
                        Verdict::Safe => Node::Cleared,
                        Verdict::Tied(_) if mutation == Some(Mutation::TieWins) => Node::Cleared,
                        Verdict::Tied(_) => Node::Polling(Vec::new()),
                        Verdict::Unsafe(_) => Node::Refused,
                    }]
                }
                Node::Cleared => vec![Node::Stopped],
                Node::Refused | Node::Stopped => Vec::new(),
            };
            open.extend(steps.into_iter().map(|next| {
                let mut nodes = nodes.clone();
                nodes[index] = next;
                nodes
            }));
        }
        if open.len() == before {
            let stopped = nodes.iter().filter(|one| **one == Node::Stopped).count();
            cleared = [cleared[0].min(stopped), cleared[1].max(stopped)];
        }
    }
    cleared
}

#[test]
fn concurrent_askers_are_cleared_only_as_far_as_the_quorum_allows() {
    assert_eq!(explore(3, 3, false, None), [1, 1]);
    assert_eq!(explore(3, 3, true, None), [0, 1]);
    assert_eq!(explore(5, 3, false, None), [2, 2]);
}

#[test]
fn model_of_concurrent_askers_detects_each_mutation() {
    for mutation in [Mutation::NoAnnouncement, Mutation::NoClearance, Mutation::TieWins] {
        assert!(explore(3, 2, false, Some(mutation))[1] > 1, "{mutation:?}");
    }
}
