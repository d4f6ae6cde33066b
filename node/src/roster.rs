//! Changes of the address book: who joins, who is drained, who leaves, how the cluster is set.
//!
//! ```text
//!              undrain                        it has ended, or is dead
//!            ┌─────────┐                     and no journal needs its vote
//! joining ▶ member ▶ drained ──▶ leaving ─────────────▶ gone
//!              └──── decommission ──▲
//! ```
//!
//! A command writes what is wanted, in one transaction; the keepers of the journals and the node itself do it. So a command
//! may be repeated, and whoever carried it out may die. Every command also writes the row of the settings: of two at the
//! same time one sees what the other has done.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use journal::Node as Journals;
use protocol::adjudication::Commit;
use protocol::key::ShardMap;
use protocol::storage::ReadStorage;
use protocol::transaction::{CommitRequest, Outcome, Write};
use protocol::{JournalId, ShardId, Timestamp, TransactionId};
use runtime::Clock;
use serde::{Deserialize, Serialize};
use storage::Storage;
use uuid::Uuid;

use crate::book::{self, Book, Page};
use crate::record::{NodeRecord, Standing};
use crate::recovery;
use crate::tolerance::fewest_copies;

/// How long a change is tried, against others and new leaders.
const CHANGE_LIMIT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(20);
/// Numbers of voters that can be set: an even one has its majority one higher for nothing, except six over three zones.
pub const REPLICAS: [u32; 3] = [3, 5, 6];

impl Roster {
    /// The region that a journal is for, if it is not for all.
    pub fn home_of(&self, journal: JournalId) -> Option<&str> {
        let home = self.shards.home_of_shard(ShardId(journal.0))?;
        self.home_regions.get(home as usize).map(String::as_str)
    }
}

/// What an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Command {
    Drain {
        node: u32,
    },
    Undrain {
        node: u32,
    },
    Decommission {
        nodes: Vec<u32>,
        force: bool,
    },
    /// A decommission of nodes without which journals have no majority.
    Recover {
        lost: Vec<u32>,
    },
    /// What is not given stays.
    Set {
        journal_replicas: Option<u32>,
        leader_regions: Option<Vec<String>>,
    },
}

/// Why the book was not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotChanged {
    /// It makes no sense, whoever asks.
    Refused(String),
    /// Ask again.
    NotNow(String),
}

impl fmt::Display for NotChanged {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotChanged::Refused(reason) | NotChanged::NotNow(reason) => formatter.write_str(reason),
        }
    }
}

/// What a member needs to change the book.
pub struct Roster {
    pub shards: ShardMap,
    /// By the number of the home.
    pub home_regions: Vec<String>,
    pub storage: Arc<Storage>,
    pub journals: Arc<Journals>,
    pub book: Arc<Book>,
    pub clock: Arc<dyn Clock>,
    /// Set when this node can commit.
    pub commits: OnceLock<Arc<dyn Commit>>,
}

impl Roster {
    /// Changes the book in one transaction, which is decided anew after a conflict. `decide` sees the book as it is and
    /// answers with what to write.
    pub async fn change<T>(
        &self,
        decide: impl Fn(&Page) -> Result<(Vec<Write>, T), NotChanged>,
    ) -> Result<T, NotChanged> {
        let not_now = |reason: String| NotChanged::NotNow(reason);
        let commits = self.commits.get();
        let commits = commits.ok_or_else(|| not_now("the node is starting".to_owned()))?;
        let begun = Instant::now();
        loop {
            // What another node has acknowledged is in it.
            let now = self.clock.now().latest;
            match tokio::time::timeout(CHANGE_LIMIT, self.storage.wait_for(now)).await {
                Ok(reached) => reached.map_err(|error| not_now(error.to_string()))?,
                Err(_) => return Err(not_now("a journal has no leader now".to_owned())),
            }
            // It may be ahead of now, and a new leader takes nothing in that began before its floor.
            let tau_start = self.storage.watermark();
            let page = book::read(self.storage.as_ref(), tau_start)
                .map_err(|error| not_now(error.to_string()))?;
            let (writes, result) = decide(&page)?;
            if writes.is_empty() {
                return Ok(result);
            }
            let refusal = match commits.commit(request(tau_start, writes)).await {
                Outcome::Committed { tau_commit } => {
                    let visible = self.storage.wait_for(tau_commit).await;
                    return visible.map(|()| result).map_err(|error| not_now(error.to_string()));
                }
                Outcome::Refused(refusal) => refusal,
                Outcome::Unknown { reason } => return Err(not_now(reason)),
            };
            if begun.elapsed() >= CHANGE_LIMIT {
                return Err(not_now(format!("the address book cannot be written: {refusal:?}")));
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Carries out a command; answers with what there is to know.
    pub async fn command(&self, command: &Command) -> Result<String, NotChanged> {
        let is_reachable = &|node| node == self.book.own() || self.book.problem(node).is_none();
        if let Command::Recover { lost } = command {
            // What would be refused afterwards is refused before anything is changed.
            let known = Page { nodes: self.book.all(), settings: self.book.settings() };
            decide(&known, command, is_reachable)?;
            recovery::declare(self, lost).await?;
        }
        self.change(|page| decide(page, command, is_reachable)).await
    }

    /// Notes that a node has gone: from now on it is turned away, whatever it has.
    pub async fn write_off(&self, node: u32) -> Result<(), NotChanged> {
        let is_leaving =
            |record: &&NodeRecord| record.node == node && record.standing == Standing::Leaving;
        let gone = || vec![NodeRecord::gone(node).write()];
        self.change(|page| {
            let leaves = page.nodes.iter().any(|record| is_leaving(&record));
            Ok((if leaves { gone() } else { Vec::new() }, ()))
        })
        .await
    }

    /// Corrects this node's own row, which makes one that joins a member. How it stands otherwise is the operator's.
    pub async fn correct(&self, own: &NodeRecord) -> Result<(), NotChanged> {
        self.change(|page| {
            let known = page.nodes.iter().find(|record| record.node == own.node);
            let standing = match known.map(|record| record.standing) {
                None | Some(Standing::Joining) => Standing::Member,
                Some(standing) => standing,
            };
            let wanted = NodeRecord { standing, ..own.clone() };
            let is_there = standing == Standing::Gone || known == Some(&wanted);
            Ok((if is_there { Vec::new() } else { vec![wanted.write()] }, ()))
        })
        .await
    }
}

fn request(tau_start: Timestamp, writes: Vec<Write>) -> CommitRequest {
    CommitRequest {
        id: TransactionId(Uuid::now_v7()),
        tau_start,
        writes,
        additions: Vec::new(),
        checks: Vec::new(),
        ranges: Vec::new(),
        schema: Vec::new(),
    }
}

fn refused(reason: String) -> NotChanged {
    NotChanged::Refused(reason)
}

fn present(page: &Page, node: u32) -> Result<NodeRecord, NotChanged> {
    let found = page.nodes.iter().find(|record| record.node == node);
    match found {
        Some(record) if record.standing == Standing::Gone => {
            Err(refused(format!("node {node} has left the cluster")))
        }
        Some(record) => Ok(record.clone()),
        None => Err(refused(format!("there is no node {node}; see quorate node ls"))),
    }
}

/// What a command writes, and what is said to whoever gave it.
fn decide(
    page: &Page,
    command: &Command,
    is_reachable: &(dyn Fn(u32) -> bool + Sync),
) -> Result<(Vec<Write>, String), NotChanged> {
    let mut settings = page.settings.clone();
    let (mut writes, said) = match command {
        Command::Drain { node } => drain(page, *node)?,
        Command::Undrain { node } => undrain(page, *node)?,
        Command::Decommission { nodes, force } => decommission(page, nodes, *force, is_reachable)?,
        Command::Recover { lost } => decommission(page, lost, true, is_reachable)?,
        Command::Set { journal_replicas, leader_regions } => {
            if let Some(replicas) = journal_replicas {
                if !REPLICAS.contains(replicas) {
                    return Err(refused(format!("journals have 3, 5 or 6 voters, not {replicas}")));
                }
                settings.journal_replicas = *replicas;
            }
            if let Some(regions) = leader_regions {
                let is_known = |region: &String| {
                    page.present().any(|record| record.locality.region == *region)
                };
                if let Some(unknown) = regions.iter().find(|region| !is_known(region)) {
                    return Err(refused(format!("no node stands in region \"{unknown}\"")));
                }
                settings.leader_regions.clone_from(regions);
            }
            if settings == page.settings {
                return Ok((Vec::new(), "the cluster is set so already".to_owned()));
            }
            (Vec::new(), "the cluster is set".to_owned())
        }
    };
    if !writes.is_empty() || settings != page.settings {
        writes.push(settings.write());
    }
    Ok((writes, said))
}

type Decided = Result<(Vec<Write>, String), NotChanged>;

fn drain(page: &Page, node: u32) -> Decided {
    let record = present(page, node)?;
    match record.standing {
        Standing::Drained => Ok((Vec::new(), format!("node {node} is drained already"))),
        Standing::Member => {
            let serve_on = |other: &NodeRecord| {
                other.role.serves_sql() && other.standing == Standing::Member && other.node != node
            };
            if !page.present().any(serve_on) {
                return Err(refused(format!("no other node would serve if {node} were drained")));
            }
            let drained = NodeRecord { standing: Standing::Drained, ..record };
            Ok((vec![drained.write()], format!("node {node} is being drained")))
        }
        other => Err(refused(format!("node {node} is {}", other.name()))),
    }
}

fn undrain(page: &Page, node: u32) -> Decided {
    let record = present(page, node)?;
    match record.standing {
        Standing::Member => Ok((Vec::new(), format!("node {node} is not drained"))),
        Standing::Drained => {
            let member = NodeRecord { standing: Standing::Member, ..record };
            Ok((vec![member.write()], format!("node {node} serves again")))
        }
        Standing::Leaving => {
            let advice = "it cannot be kept; let it end, and join again with an empty directory";
            Err(refused(format!("node {node} is leaving: {advice}")))
        }
        other => Err(refused(format!("node {node} is {}", other.name()))),
    }
}

fn decommission(
    page: &Page,
    nodes: &[u32],
    force: bool,
    is_reachable: &(dyn Fn(u32) -> bool + Sync),
) -> Decided {
    let mut writes = Vec::new();
    for node in nodes {
        // Repeating it is no mistake.
        let found = page.nodes.iter().find(|record| record.node == *node);
        if found.is_some_and(|record| record.standing == Standing::Gone) {
            continue;
        }
        let record = present(page, *node)?;
        if record.standing != Standing::Leaving {
            writes.push(NodeRecord { standing: Standing::Leaving, ..record }.write());
        }
    }
    let stays = |record: &&NodeRecord| {
        let is_member = record.may_vote() && !nodes.contains(&record.node);
        is_member && is_reachable(record.node)
    };
    let left: Vec<NodeRecord> = page.present().filter(stays).cloned().collect();
    let fewest_copies = fewest_copies(&left);
    if fewest_copies == 0 {
        return Err(refused("some rows would be on no node that can be reached".to_owned()));
    }
    let wanted = page.settings.journal_replicas as usize;
    if left.len() < wanted && !force && !writes.is_empty() {
        return Err(refused(format!(
            "{} reachable nodes would be left, and journals have {wanted} voters: let others join first, or say --force to go \
             on with fewer voters",
            left.len()
        )));
    }
    if fewest_copies == 1 && !force && !writes.is_empty() {
        return Err(refused(
            "some rows would be on one node only: let another join first, or say --force"
                .to_owned(),
        ));
    }
    let said = if writes.is_empty() { "they are leaving already" } else { "they are leaving" };
    Ok((writes, said.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::ClusterSettings;

    fn page(standings: &[Standing]) -> Page {
        let record = |(node, standing): (u32, &Standing)| NodeRecord {
            node,
            standing: *standing,
            ..NodeRecord::default()
        };
        let nodes = (1..).zip(standings).map(record).collect();
        Page { nodes, settings: ClusterSettings::default() }
    }

    /// What the nodes' standings are afterwards, or why not.
    fn after(page: &Page, command: &Command, dead: u32) -> Result<Vec<(u32, Standing)>, String> {
        let decided = decide(page, command, &|node| node != dead);
        let (writes, _) = decided.map_err(|refused| refused.to_string())?;
        let nodes = writes.iter().filter(|write| !ClusterSettings::is_key(&write.key));
        let records = nodes.filter_map(|write| NodeRecord::decode(write.value.as_ref()?));
        Ok(records.map(|record| (record.node, record.standing)).collect())
    }

    #[test]
    fn nodes_leave_unless_too_few_voters_would_be_left() {
        use Standing::{Drained, Gone, Leaving, Member};
        let leave = |nodes: &[u32], force| Command::Decommission { nodes: nodes.to_vec(), force };
        let four = page(&[Member, Member, Drained, Member]);
        assert_eq!(after(&four, &leave(&[4], false), 0), Ok(vec![(4, Leaving)]));
        for (command, dead) in [(leave(&[3, 4], false), 0), (leave(&[4], false), 2)] {
            let reason = after(&four, &command, dead).expect_err("too few");
            assert!(reason.contains("2 reachable nodes") && reason.contains("--force"), "{reason}");
        }
        assert_eq!(after(&four, &leave(&[4], false), 4), Ok(vec![(4, Leaving)]), "a dead one");
        let forced = after(&four, &leave(&[3, 4], true), 0);
        assert_eq!(forced, Ok(vec![(3, Leaving), (4, Leaving)]));
        assert!(after(&four, &leave(&[1, 2, 3, 4], true), 0).is_err(), "not all of them");
        assert!(after(&four, &leave(&[7], true), 0).is_err(), "there is none");
        let left = page(&[Member, Member, Gone, Leaving]);
        assert_eq!(after(&left, &leave(&[3, 4], false), 0), Ok(Vec::new()), "repeated");
        assert!(after(&left, &Command::Undrain { node: 4 }, 0).is_err());
        assert!(after(&left, &Command::Drain { node: 3 }, 0).is_err());
    }

    #[test]
    fn a_node_is_drained_and_serves_again_unless_it_is_the_last() {
        use Standing::{Drained, Member};
        let two = page(&[Member, Member]);
        assert_eq!(after(&two, &Command::Drain { node: 2 }, 0), Ok(vec![(2, Drained)]));
        let one = page(&[Member, Drained]);
        assert_eq!(after(&one, &Command::Drain { node: 2 }, 0), Ok(Vec::new()), "repeated");
        assert!(after(&one, &Command::Drain { node: 1 }, 0).is_err());
        assert_eq!(after(&one, &Command::Undrain { node: 2 }, 0), Ok(vec![(2, Member)]));
    }

    #[test]
    fn settings_are_checked_and_what_is_not_given_stays() {
        let set = |replicas, regions: Option<&str>| Command::Set {
            journal_replicas: replicas,
            leader_regions: regions.map(|region| vec![region.to_owned()]),
        };
        let mut page = page(&[Standing::Member]);
        page.nodes[0].locality.region = "eu".to_owned();
        let reachable = &|_| true;
        let (writes, _) = decide(&page, &set(Some(6), None), reachable).expect("set");
        let row = writes[0].value.as_deref().and_then(ClusterSettings::decode).expect("settings");
        assert_eq!((row.journal_replicas, row.leader_regions.len()), (6, 0));
        assert!(decide(&page, &set(Some(4), None), reachable).is_err());
        assert!(decide(&page, &set(None, Some("mars")), reachable).is_err());
        assert!(decide(&page, &set(None, Some("eu")), reachable).is_ok());
        assert_eq!(decide(&page, &set(Some(3), None), reachable).expect("same").0, []);
    }
}
