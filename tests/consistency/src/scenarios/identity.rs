//! Scenarios about node identity: an outdated or empty data directory, a node of another cluster,
//! an expired certificate, and extra nodes that must not become voters.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use rustix::process::Signal;
use tests::wait::poll;
use tests::{Server, forming};

use super::outages::{BLOCKED, set_both_ways};
use super::{Exit, REACTION_LIMIT, Scenario, all_serve, probe};
use crate::authority::{Authority, FOUNDER};
use crate::cluster::LocalNode;
use crate::layout::NodeSpec;

const OLD_DATA: Exit = Exit { code: 6, words: &["older than"] };
const OTHER_CLUSTER: Exit = Exit { code: 6, words: &["belongs to another cluster"] };
const EXPIRED: Exit = Exit { code: 2, words: &["expired", "quorate cert rotate"] };

/// The number of extra nodes that join the cluster. The scenario checks that they do not become
/// voters. It uses two nodes, because a cluster needs two more to reach the next odd number of
/// voters.
pub(crate) const SURPLUS: usize = 2;
/// How long the voters must stay unchanged after the extra nodes have joined.
const SURPLUS_STAY: Duration = Duration::from_secs(3);
/// How long the cluster keeps committing after a node's data directory is copied, so that the copy
/// becomes outdated.
const COPY_AGE: Duration = Duration::from_secs(3);
/// How long a node whose disk was wiped may take to rejoin under a new id that replaces its old
/// one.
const REJOIN_LIMIT: Duration = Duration::from_secs(60);
/// A node whose disk was wiped rejoins under its old id plus this number.
const SUCCESSOR_STEP: u64 = 1_000_000;
const CERTIFICATE_LIFE: Duration = Duration::from_secs(2);
/// An extra wait for a certificate to expire, because it remains valid throughout its last second.
const LAST_SECOND: Duration = Duration::from_secs(1);

/// Kills the victim node, and restarts it with an old copy of its data directory. The node must
/// refuse to start from that copy. The scenario then restarts it with the current data directory.
pub(super) fn old_data(scenario: &mut Scenario<'_>) -> Result<(), String> {
    let directory = scenario.victim().server.data_directory();
    let (copy, kept) = (directory.with_extension("old"), directory.with_extension("true"));
    snapshot(&scenario.victim().server, &copy)?;
    scenario.expect_commits(&scenario.all_nodes(), |_| {
        std::thread::sleep(COPY_AGE);
        Ok(())
    })?;
    scenario.expect_others_commit(|scenario| {
        let server = &mut scenario.victim().server;
        server.kill();
        rename(&directory, &kept);
        rename(&copy, &directory);
        let refused = OLD_DATA.ends_start(server);
        remove(&directory);
        rename(&kept, &directory);
        refused
    })?;
    scenario.victim().server.restart();
    Ok(())
}

/// Copies the data directory while the node is suspended by SIGSTOP, so the copy is what a crash
/// would leave.
fn snapshot(server: &Server, copy: &Path) -> Result<(), String> {
    server.signal(Signal::STOP);
    // Retry the copy on failure. A system call that was in progress when the node was suspended may
    // still remove a file during the copy.
    let copied = poll(REACTION_LIMIT, || {
        // Remove any partial copy. This fails on the first attempt, when there is no copy yet.
        let _ = fs::remove_dir_all(copy);
        let status = Command::new("cp").arg("-a").arg(server.data_directory()).arg(copy).status();
        status.ok()?.success().then_some(())
    });
    server.signal(Signal::CONT);
    copied.ok_or_else(|| "a data directory cannot be copied".to_owned())
}

/// Kills the victim node, and starts the first node of another cluster at the victim's address.
/// This foreign node later tries to join the cluster under test. Its certificate is signed by the
/// same CA as the cluster's, and names node id 1. If the victim is node 1 too, the other nodes
/// reject the foreign node because of its cluster id. Otherwise they reject its certificate.
pub(super) fn stranger(scenario: &mut Scenario<'_>) -> Result<(), String> {
    scenario.expect_others_commit(|scenario| {
        scenario.victim().server.kill();
        let LocalNode { spec, place, .. } = *scenario.victim();
        // Until its first write, a new node 1 that the others reach rejoins them as a wiped member.
        set_both_ways(scenario, &scenario.pairs(), BLOCKED);
        let mut stranger = scenario.cluster.start_node(
            NodeSpec { role: "full", share: None, ..spec },
            place,
            None,
        );
        stranger.sql_target().iter().try_for_each(probe::await_commit)?;
        scenario.links.heal();
        expect_unreachable(
            scenario,
            if scenario.number == FOUNDER { "another cluster" } else { "certificate" },
        )?;
        stranger.sql_target().iter().try_for_each(probe::await_commit)?;
        if forming::voters(&stranger.server) != [FOUNDER] {
            return Err("the other cluster has voters of ours".to_owned());
        }
        stranger.server.kill();
        join_through(&mut stranger.server, scenario.cluster.advertised(scenario.survivor()));
        OTHER_CLUSTER.ends_start(&mut stranger.server)
    })?;
    scenario.victim().server.restart();
    Ok(())
}

/// The victim node restarts with its certificate and an empty data directory, and must rejoin under
/// a new id. Afterwards the scenario replaces the victim with a new node. This is needed because
/// other faults look up certificates by node id, and the victim's certificate still names its old
/// id.
pub(super) fn wiped_disk(scenario: &mut Scenario<'_>) -> Result<(), String> {
    scenario.expect_others_commit(|scenario| {
        let member = scenario.cluster.advertised(scenario.survivor());
        let server = &mut scenario.victim().server;
        server.kill();
        remove(&server.data_directory());
        join_through(server, member);
        server.spawn();
        let successor = scenario.number + SUCCESSOR_STEP;
        let has_replaced_old_id = || {
            let status = forming::status(&scenario.survivor().server);
            let nodes = status["nodes"].as_array()?;
            let is_member = |id: u64| nodes.iter().any(|node| node["node_id"] == id);
            (is_member(successor) && !is_member(scenario.number)).then_some(())
        };
        poll(REJOIN_LIMIT, has_replaced_old_id)
            .ok_or_else(|| format!("the wiped node has not rejoined as node {successor}"))?;
        scenario.cluster.replace_node(scenario.victim, successor)?;
        forming::wait_formed(&scenario.survivor().server, scenario.cluster.nodes.len());
        Ok(())
    })
}

/// The victim's certificate expires while the node is running. After a renewal, the certificate
/// expires again while the node is stopped.
pub(super) fn expired(scenario: &mut Scenario<'_>) -> Result<(), String> {
    let shut_out = scenario.expect_others_commit(|scenario| {
        authority(scenario).expire(scenario.number, SystemTime::now() + CERTIFICATE_LIFE);
        scenario.victim().server.signal(Signal::HUP);
        std::thread::sleep(CERTIFICATE_LIFE + LAST_SECOND);
        // Reset the victim's connections, because certificates are verified only when a connection
        // is opened.
        scenario.pairs().into_iter().for_each(|(victim, other)| scenario.links.cut(victim, other));
        expect_unreachable(scenario, "expired")
    });
    authority(scenario).rotate();
    scenario.victim().server.signal(Signal::HUP);
    shut_out?;
    all_serve(scenario.cluster)
        .map_err(|finding| format!("after renewal and SIGHUP: {finding}"))?;
    let refused = scenario.expect_others_commit(|scenario| {
        scenario.victim().server.kill();
        authority(scenario).expire(scenario.number, SystemTime::now() - CERTIFICATE_LIFE);
        EXPIRED.ends_start(&mut scenario.victim().server)
    });
    authority(scenario).rotate();
    scenario.victim().server.restart();
    refused
}

/// Extra nodes join the cluster through the victim node, and then leave again. They are in zones
/// that already have a voter, so the set of voters must not change.
pub(super) fn surplus(scenario: &mut Scenario<'_>) -> Result<(), String> {
    scenario.expect_commits(&scenario.all_nodes(), |scenario| {
        let cluster = &*scenario.cluster;
        let member = &cluster.nodes[scenario.victim];
        let before = all_voters(&member.server).ok_or("the status has no voters")?;
        let join =
            |(node, place): (&LocalNode, usize)| cluster.start_node(node.spec, place, Some(member));
        let mut joined: Vec<LocalNode> =
            cluster.nodes.iter().zip(cluster.free_places()).map(join).collect();
        joined
            .iter()
            .filter_map(LocalNode::sql_target)
            .try_for_each(|node| probe::await_commit(&node))?;
        let other = poll(SURPLUS_STAY, || all_voters(&member.server).filter(|now| *now != before));
        for node in &mut joined {
            member.decommission(node.node_id()?)?;
            node.await_clean_exit()?;
        }
        other.map_or(Ok(()), |now| Err(format!("the voters were {before:?} and are {now:?}")))
    })
}

/// The voters of each journal.
fn all_voters(server: &Server) -> Option<Vec<String>> {
    let status = forming::status(server);
    let journals = status["journals"].as_array()?;
    Some(journals.iter().map(|journal| journal["voters"].to_string()).collect())
}

/// Requires another node's status to report the victim as unreachable for this `reason`.
fn expect_unreachable(scenario: &Scenario<'_>, reason: &str) -> Result<(), String> {
    let problem = |index: usize| {
        let status = forming::status(&scenario.cluster.nodes[index].server);
        let victim =
            status["nodes"].as_array()?.iter().find(|one| one["node_id"] == scenario.number)?;
        victim["problem"].as_str().map(str::to_lowercase)
    };
    let mut problems = Vec::new();
    let message = poll(REACTION_LIMIT, || {
        problems = scenario.others().into_iter().filter_map(problem).collect();
        problems.iter().any(|problem| problem.contains(reason)).then_some(())
    });
    message.ok_or_else(|| {
        format!("no node reports the victim as unreachable with {reason:?}, only {problems:?}")
    })
}

/// Makes `member` the only `--join` address of the node's next start.
fn join_through(server: &mut Server, member: String) {
    let options = server.options_mut();
    options.adjudicators = None;
    match options.more.iter().position(|option| option == "--join") {
        Some(at) => options.more[at + 1] = member,
        None => options.more.extend(["--join".to_owned(), member]),
    }
}

fn authority<'a>(scenario: &'a Scenario<'_>) -> &'a Authority {
    scenario.cluster.authority.as_ref().expect("nodes of failure scenarios have certificates")
}

fn rename(from: &Path, to: &Path) {
    fs::rename(from, to).expect("our own directory can be renamed");
}

fn remove(directory: &Path) {
    fs::remove_dir_all(directory).expect("our own directory can be removed");
}
