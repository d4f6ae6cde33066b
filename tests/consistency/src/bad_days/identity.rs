//! Nodes that are not the members that the cluster knows: with old data or none, of another cluster, with a certificate that has
//! expired, or more of them than journals have votes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use rustix::process::Signal;
use tests::wait::poll;
use tests::{Server, forming};

use super::{Day, Exit, REACTION_LIMIT, all_serve, probe};
use crate::authority::{Authority, FOUNDER};
use crate::cluster::Own;
use crate::layout::Seat;

const OLD_DATA: Exit = Exit { code: 6, words: &["older than"] };
const OTHER_CLUSTER: Exit = Exit { code: 6, words: &["belongs to another cluster"] };
const EXPIRED: Exit = Exit { code: 2, words: &["expired", "quorate cert rotate"] };

/// So many nodes join beyond those that are wanted: enough for the next odd number of voters.
pub(crate) const SURPLUS: usize = 2;
/// So long they are watched for a vote.
const SURPLUS_STAY: Duration = Duration::from_secs(3);
/// The writes of so long a time are missing in old data.
const COPY_AGE: Duration = Duration::from_secs(3);
/// A wiped node has to replace its old id within this time.
const REJOIN_LIMIT: Duration = Duration::from_secs(60);
/// The difference between the id of a wiped node and the one under which it rejoins.
const SUCCESSOR_STEP: u64 = 1_000_000;
const CERTIFICATE_LIFE: Duration = Duration::from_secs(2);
/// A certificate is good all through its last second.
const LAST_SECOND: Duration = Duration::from_secs(1);

/// The victim is killed and comes back at once with a snapshot of its disk; then with the true one.
pub(super) fn old_data(day: &mut Day<'_>) -> Result<(), String> {
    let directory = day.victim().server.data_directory();
    let (copy, kept) = (directory.with_extension("old"), directory.with_extension("true"));
    snapshot(&day.victim().server, &copy)?;
    day.go_on(&day.everybody(), |_| {
        std::thread::sleep(COPY_AGE);
        Ok(())
    })?;
    day.others_go_on(|day| {
        let server = &mut day.victim().server;
        server.kill();
        rename(&directory, &kept);
        rename(&copy, &directory);
        let refused = OLD_DATA.ends_start(server);
        remove(&directory);
        rename(&kept, &directory);
        refused
    })?;
    day.victim().server.restart();
    Ok(())
}

/// Copies the directory as a crash would leave it, while the node stands still.
fn snapshot(server: &Server, copy: &Path) -> Result<(), String> {
    server.signal(Signal::STOP);
    // A system call that was under way may still take a file away.
    let copied = poll(REACTION_LIMIT, || {
        // There is none at the first try.
        let _ = fs::remove_dir_all(copy);
        let status = Command::new("cp").arg("-a").arg(server.data_directory()).arg(copy).status();
        status.ok()?.success().then_some(())
    });
    server.signal(Signal::CONT);
    copied.ok_or_else(|| "a data directory cannot be copied".to_owned())
}

/// The founder of another cluster stands at the dead victim's address, and is then told to join ours. Its certificate is of our
/// authority, so TLS tells it from every member but our own founder.
pub(super) fn stranger(day: &mut Day<'_>) -> Result<(), String> {
    day.others_go_on(|day| {
        day.victim().server.kill();
        let Own { seat, place, .. } = *day.victim();
        let mut stranger =
            day.cluster.start_node(Seat { role: "full", share: None, ..seat }, place, None);
        is_shut_out(day, if day.number == FOUNDER { "another cluster" } else { "certificate" })?;
        stranger.entrance().iter().try_for_each(probe::serves)?;
        if forming::voters(&stranger.server) != [FOUNDER] {
            return Err("the other cluster has voters of ours".to_owned());
        }
        stranger.server.kill();
        join_through(&mut stranger.server, day.cluster.told(day.survivor()));
        OTHER_CLUSTER.ends_start(&mut stranger.server)
    })?;
    day.victim().server.restart();
    Ok(())
}

/// The victim restarts with its certificate and an empty directory, and has to rejoin under a successor id. A new node then
/// replaces it, because other faults find the certificate of a node by its id.
pub(super) fn wiped_disk(day: &mut Day<'_>) -> Result<(), String> {
    day.others_go_on(|day| {
        let member = day.cluster.told(day.survivor());
        let server = &mut day.victim().server;
        server.kill();
        remove(&server.data_directory());
        join_through(server, member);
        server.spawn();
        let successor = day.number + SUCCESSOR_STEP;
        let has_replaced_old_id = || {
            let status = forming::status(&day.survivor().server);
            let nodes = status["nodes"].as_array()?;
            let is_member = |id: u64| nodes.iter().any(|node| node["node_id"] == id);
            (is_member(successor) && !is_member(day.number)).then_some(())
        };
        poll(REJOIN_LIMIT, has_replaced_old_id)
            .ok_or_else(|| format!("the wiped node has not rejoined as node {successor}"))?;
        day.cluster.succeed(day.victim, successor)?;
        forming::wait_formed(&day.survivor().server, day.cluster.own.len());
        Ok(())
    })
}

/// The victim's certificate expires while it runs, and another one while it does not.
pub(super) fn expired(day: &mut Day<'_>) -> Result<(), String> {
    let shut_out = day.others_go_on(|day| {
        authority(day).expire(day.number, SystemTime::now() + CERTIFICATE_LIFE);
        day.victim().server.signal(Signal::HUP);
        std::thread::sleep(CERTIFICATE_LIFE + LAST_SECOND);
        // Certificates are looked at when a connection begins.
        day.pairs().into_iter().for_each(|(victim, other)| day.ways.cut(victim, other));
        is_shut_out(day, "expired")
    });
    authority(day).rotate();
    day.victim().server.signal(Signal::HUP);
    shut_out?;
    all_serve(day.cluster).map_err(|finding| format!("after renewal and SIGHUP: {finding}"))?;
    let refused = day.others_go_on(|day| {
        day.victim().server.kill();
        authority(day).expire(day.number, SystemTime::now() - CERTIFICATE_LIFE);
        EXPIRED.ends_start(&mut day.victim().server)
    });
    authority(day).rotate();
    day.victim().server.restart();
    refused
}

/// More nodes join through the victim, in zones that have a voter, and leave again.
pub(super) fn surplus(day: &mut Day<'_>) -> Result<(), String> {
    day.go_on(&day.everybody(), |day| {
        let cluster = &*day.cluster;
        let member = &cluster.own[day.victim];
        let before = all_voters(&member.server).ok_or("a node tells no voters")?;
        let join = |(own, place): (&Own, usize)| cluster.start_node(own.seat, place, Some(member));
        let mut joined: Vec<Own> =
            cluster.own.iter().zip(cluster.free_places()).map(join).collect();
        joined.iter().filter_map(Own::entrance).try_for_each(|node| probe::serves(&node))?;
        let other = poll(SURPLUS_STAY, || all_voters(&member.server).filter(|now| *now != before));
        for own in &mut joined {
            member.decommission(own.number()?)?;
            own.wait_gone()?;
        }
        other.map_or(Ok(()), |now| Err(format!("the voters were {before:?} and are {now:?}")))
    })
}

/// Of each journal.
fn all_voters(server: &Server) -> Option<Vec<String>> {
    let status = forming::status(server);
    let journals = status["journals"].as_array()?;
    Some(journals.iter().map(|journal| journal["voters"].to_string()).collect())
}

/// The status of some other node has to say that the victim cannot be reached, for this reason.
fn is_shut_out(day: &Day<'_>, reason: &str) -> Result<(), String> {
    let problem = |index: usize| {
        let status = forming::status(&day.cluster.own[index].server);
        let victim = status["nodes"].as_array()?.iter().find(|one| one["node_id"] == day.number)?;
        victim["problem"].as_str().map(str::to_lowercase)
    };
    let mut problems = Vec::new();
    let said = poll(REACTION_LIMIT, || {
        problems = day.others().into_iter().filter_map(problem).collect();
        problems.iter().any(|problem| problem.contains(reason)).then_some(())
    });
    said.ok_or_else(|| format!("nobody calls it unreachable with {reason:?}, only {problems:?}"))
}

/// The next start of the node names this member, and no other.
fn join_through(server: &mut Server, member: String) {
    let options = server.options_mut();
    options.adjudicators = None;
    match options.more.iter().position(|option| option == "--join") {
        Some(at) => options.more[at + 1] = member,
        None => options.more.extend(["--join".to_owned(), member]),
    }
}

fn authority<'a>(day: &'a Day<'_>) -> &'a Authority {
    day.cluster.authority.as_ref().expect("nodes of bad days have certificates")
}

fn rename(from: &Path, to: &Path) {
    fs::rename(from, to).expect("our own directory can be renamed");
}

fn remove(directory: &Path) {
    fs::remove_dir_all(directory).expect("our own directory can be removed");
}
