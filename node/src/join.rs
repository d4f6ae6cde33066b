//! Joining a cluster: what a new node asks, what a member does for it.
//!
//! ```text
//!  new node ── knock: addresses, locality, version ──▶ any member ── commits its row of the address book
//!                                                          │ waits until every journal has the new node as a member:
//!                                                          ▼ from here on nobody trims what it needs
//!  new node ◀── cluster, its number, shards, address book ─┘
//!  new node ── opens a stream to the member, or to another one that has its rows
//!                                                          ──▶ a copy of its storage, as of later than all that
//!  new node ── opens its journals behind what the copy has; their leaders send the rest
//! ```
//!
//! Its number is the one of its certificate; without TLS the member gives it the next free one. A node that stops half-way
//! asks again under the number it was given and begins the copy anew.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::share::Share;
use protocol::transaction::Write;
use protocol::{ClusterVersion, JournalId};
use serde::{Deserialize, Serialize};
use transport::{Caller, Security, Service, TransportConfig, knock};
use uuid::Uuid;

use crate::book::{NODES_MAX, Page};
use crate::cluster_version::Versions;
use crate::data_directory::FORMAT;
use crate::exit::{Code, Exit};
use crate::record::{Locality, NodeRecord, Role, Standing};
use crate::roster::{NotChanged, Roster};
use crate::wire::{decode_part, encode, take_added};

/// A member needs a moment for its part.
const KNOCK_TIMEOUT: Duration = Duration::from_secs(30);
const MEMBERSHIP_LIMIT: Duration = Duration::from_secs(25);
const POLL: Duration = Duration::from_millis(20);
/// Between two rounds through the addresses.
const RETRY: Duration = Duration::from_millis(300);
/// Between two looks for those that a member is told to join.
const FELLOW_RETRY: Duration = Duration::from_secs(2);

/// What a new node says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Application {
    pub format: u32,
    pub version: String,
    pub secure: bool,
    /// The number that it was given before, or that its certificate has.
    pub node: Option<u32>,
    pub node_addr: String,
    pub sql_addr: String,
    pub http_addr: String,
    pub locality: Locality,
    /// Behind the rest; programs before it leave it out.
    #[serde(skip)]
    pub role: Role,
    /// Behind the role.
    #[serde(skip)]
    pub tags: Vec<String>,
    /// Behind the tags.
    #[serde(skip)]
    pub share: Share,
    /// The newest cluster version of its binary. Behind the share.
    #[serde(skip)]
    pub supported: ClusterVersion,
}

impl Application {
    fn encode(&self) -> Bytes {
        encode(&(self, self.role, &self.tags, self.share, self.supported))
    }

    fn decode(bytes: &[u8]) -> Result<Application, String> {
        let (application, mut more) = decode_part::<Application>(bytes)?;
        let (role, tags) = (take_added(&mut more)?, take_added(&mut more)?);
        let (share, supported) = (take_added(&mut more)?, take_added(&mut more)?);
        Ok(Application { role, tags, share, supported, ..application })
    }

    /// The row of the node that says this.
    pub fn record(&self, node: u32) -> NodeRecord {
        NodeRecord {
            node,
            node_addr: self.node_addr.clone(),
            sql_addr: self.sql_addr.clone(),
            http_addr: self.http_addr.clone(),
            locality: self.locality.clone(),
            version: self.version.clone(),
            role: self.role,
            standing: Standing::Joining,
            tags: self.tags.clone(),
            share: self.share,
        }
    }
}

/// What it is told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    pub cluster_id: Uuid,
    pub node: u32,
    pub adjudicators: u32,
    pub nodes: Vec<NodeRecord>,
    /// Told by [`Reply::WelcomeToHomes`].
    #[serde(skip)]
    pub home_regions: Vec<String>,
    /// The active and the prepared cluster version. Behind the rows of the nodes.
    #[serde(skip)]
    pub versions: (ClusterVersion, ClusterVersion),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Reply {
    Welcome(Welcome),
    /// Ask again.
    NotYet(String),
    /// Asking again will not help.
    Never(String),
    /// To a cluster whose tables may have homes. Programs that know nothing of them cannot read it, and do not join.
    WelcomeToHomes(Welcome, Vec<String>),
}

impl Reply {
    /// Behind a welcome are the whole rows of its nodes, which say who has what.
    fn encode(&self) -> Bytes {
        let (rows, versions): (Vec<Vec<u8>>, _) = match self {
            Reply::Welcome(welcome) | Reply::WelcomeToHomes(welcome, _) => {
                (welcome.nodes.iter().map(NodeRecord::encode).collect(), welcome.versions)
            }
            Reply::NotYet(_) | Reply::Never(_) => Default::default(),
        };
        encode(&(self, rows, versions))
    }

    fn decode(bytes: &[u8]) -> Result<Reply, String> {
        let (mut reply, mut more) = decode_part::<Reply>(bytes)?;
        let rows: Vec<Vec<u8>> = take_added(&mut more)?;
        if let Reply::Welcome(welcome) | Reply::WelcomeToHomes(welcome, _) = &mut reply
            && !rows.is_empty()
        {
            welcome.nodes = rows.iter().filter_map(|row| NodeRecord::decode(row)).collect();
            welcome.versions = take_added(&mut more)?;
        }
        Ok(reply)
    }
}

/// What a member needs to take others in.
pub struct Member {
    pub cluster_id: Uuid,
    pub secure: bool,
    pub roster: Arc<Roster>,
    pub versions: Arc<Versions>,
}

impl Member {
    async fn admit(&self, caller: Caller, application: Application) -> Reply {
        if application.format != FORMAT {
            return Reply::Never(format!(
                "this cluster's data has format {FORMAT}, version {} of the program writes {}",
                application.version, application.format
            ));
        }
        if application.secure != self.secure {
            let wanted = if self.secure { "without" } else { "with" };
            return Reply::Never(format!("this cluster's nodes are started {wanted} --insecure"));
        }
        let wanted = match self.secure {
            true => u32::try_from(caller.node).ok(),
            false => application.node,
        };
        let own = self.roster.book.own();
        // The newcomer copies this node's storage next, and finds it by what the book says.
        if self.roster.book.get(own).is_none() {
            return Reply::NotYet("the founder is not in the address book yet".to_owned());
        }
        let entered = self.roster.change(|page| {
            check_version(&application, self.versions.prepared())?;
            enter(page, own, wanted, &application)
        });
        let node = match entered.await {
            Ok(node) => node,
            Err(NotChanged::Refused(reason)) => return Reply::Never(reason),
            Err(NotChanged::NotNow(reason)) => return Reply::NotYet(reason),
        };
        if tokio::time::timeout(MEMBERSHIP_LIMIT, self.has_journals(node)).await.is_err() {
            return Reply::NotYet("a journal has no leader now".to_owned());
        }
        let homes = self.roster.home_regions.clone();
        let welcome = Welcome {
            cluster_id: self.cluster_id,
            node,
            adjudicators: self.roster.shards.shard_count() - homes.len() as u32,
            nodes: self.roster.book.nodes(),
            home_regions: Vec::new(),
            versions: (self.roster.book.version().get(), self.versions.prepared()),
        };
        match homes.is_empty() {
            true => Reply::Welcome(welcome),
            false => Reply::WelcomeToHomes(welcome, homes),
        }
    }

    async fn has_journals(&self, node: u32) {
        let node = u64::from(node);
        for shard in self.roster.shards.shards() {
            let is_member = || {
                let status = self.roster.journals.status(JournalId(shard.0));
                status.is_ok_and(|status| status.members.iter().any(|member| member.node == node))
            };
            while !is_member() {
                tokio::time::sleep(POLL).await;
            }
        }
    }
}

fn check_version(application: &Application, needed: ClusterVersion) -> Result<(), NotChanged> {
    if application.supported >= needed {
        return Ok(());
    }
    Err(NotChanged::Refused(format!(
        "the cluster is at cluster version {needed}, and this binary supports only {}; use a newer binary",
        application.supported
    )))
}

/// The row of a node that joins, and its number. A number is given once: who had it may have voted, and a vote that is
/// forgotten can undo what was acknowledged.
fn enter(
    page: &Page,
    own: u32,
    wanted: Option<u32>,
    application: &Application,
) -> Result<(Vec<Write>, u32), NotChanged> {
    let refused = |reason: String| Err(NotChanged::Refused(reason));
    let next = page.nodes.iter().map(|known| known.node).max().unwrap_or(0) + 1;
    let node = wanted.unwrap_or(next);
    let renew =
        format!("make it a certificate of its own (quorate cert create-node --node-id {next})");
    let known = page.nodes.iter().find(|known| known.node == node);
    match known.map(|known| known.standing) {
        _ if node == own => return refused(format!("node {node} is here; {renew}")),
        Some(Standing::Gone) => {
            return refused(format!("node {node} has left the cluster for good; {renew}"));
        }
        None | Some(Standing::Joining) => {}
        Some(_) => {
            return refused(format!(
                "node {node} is a member, and this directory is not its own. If its data is lost, let a new node join in its \
                 place, then run quorate node decommission {node}; {renew}"
            ));
        }
    }
    if known.is_none() && page.present().count() >= NODES_MAX {
        return refused(format!("a cluster has at most {NODES_MAX} nodes"));
    }
    if !page.nodes.iter().any(|known| known.can_give(application.role, application.share)) {
        return refused(format!(
            "no single node has the rows that it is to keep ({}); join with --role storage and a --share that one has, or a part of it",
            application.share
        ));
    }
    // Writing the settings makes this conflict with the finalization of a cluster version.
    Ok((vec![application.record(node).write(), page.settings.write()], node))
}

/// Hears strangers.
pub struct Door(pub Arc<Member>);

impl Service for Door {
    fn request(
        &self,
        caller: Caller,
        body: Bytes,
    ) -> futures::future::BoxFuture<'static, Result<Bytes, String>> {
        let member = self.0.clone();
        Box::pin(async move {
            let application = Application::decode(&body)
                .map_err(|problem| format!("the application to join is unreadable: {problem}"))?;
            Ok(member.admit(caller, application).await.encode())
        })
    }
}

/// Asks the addresses in turn until one lets this node in. `founded` is asked between rounds: an operator may make this
/// node found the cluster instead.
pub async fn ask(
    addresses: &[String],
    application: &Application,
    security: &Security,
    mut founded: impl FnMut() -> bool,
) -> Result<Option<(u64, Welcome)>, Exit> {
    let number = u64::from(application.node.unwrap_or(0));
    let config = TransportConfig::new([0; 16], number, security.clone());
    let body = application.encode();
    let mut told = String::new();
    loop {
        for address in addresses {
            let reason = match knock(&config, address, body.clone(), KNOCK_TIMEOUT).await {
                Ok((member, answer)) => match Reply::decode(&answer) {
                    Ok(Reply::Welcome(welcome)) => return Ok(Some((member, welcome))),
                    Ok(Reply::WelcomeToHomes(welcome, home_regions)) => {
                        return Ok(Some((member, Welcome { home_regions, ..welcome })));
                    }
                    Ok(Reply::NotYet(reason)) => reason,
                    Ok(Reply::Never(reason)) => {
                        let message = format!("{address} does not let this node join: {reason}");
                        return Err(Exit::new(Code::DataDirectory, message));
                    }
                    Err(problem) => format!("the answer is unreadable: {problem}"),
                },
                Err(unheard) if unheard.is_final => {
                    let message = format!("{address} does not hear this node: {}", unheard.reason);
                    return Err(Exit::new(Code::DataDirectory, message));
                }
                Err(unheard) => unheard.reason,
            };
            if told != reason {
                tracing::warn!(address, reason, "not joined yet; trying on");
                told = reason;
            }
        }
        if founded() {
            return Ok(None);
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Resolves if one of the addresses is that of another cluster: then somebody has mixed up directories or addresses. A node
/// that belongs to a cluster already does not join through them, but they are meant to be its fellows.
pub async fn find_foreign(config: &TransportConfig, addresses: &[String], own: &str) -> Exit {
    let mut unknown: Vec<&String> = addresses.iter().filter(|address| *address != own).collect();
    while !unknown.is_empty() {
        let mut silent = Vec::new();
        for address in unknown {
            match transport::is_foreign(config, address).await {
                None => silent.push(address),
                Some(false) => {}
                Some(true) => {
                    let message = format!(
                        "this data directory belongs to another cluster than {address}: leave --join out to serve it, or \
                         remove it to join there with a new node"
                    );
                    return Exit::new(Code::DataDirectory, message);
                }
            }
        }
        unknown = silent;
        tokio::time::sleep(FELLOW_RETRY).await;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copies::givers;

    fn application() -> Application {
        Application {
            format: FORMAT,
            version: "1".to_owned(),
            secure: false,
            node: None,
            node_addr: "a:1".to_owned(),
            sql_addr: String::new(),
            http_addr: "a:3".to_owned(),
            locality: Locality::default(),
            role: Role::Witness,
            tags: vec!["batch".to_owned()],
            share: Share::ALL,
            supported: ClusterVersion::V2,
        }
    }

    #[test]
    fn an_application_is_read_with_and_without_what_came_later() {
        let whole = application();
        let bytes = whole.encode();
        assert_eq!(Application::decode(&bytes), Ok(whole.clone()));
        let plain = encode(&whole).len();
        assert!(check_version(&whole, ClusterVersion::V2).is_ok());
        let untagged = Application { tags: Vec::new(), supported: ClusterVersion::V1, ..whole };
        assert!(check_version(&untagged, ClusterVersion::V2).is_err());
        assert_eq!(Application::decode(&bytes[..plain + 1]), Ok(untagged.clone()));
        let earlier = Application { role: Role::Full, ..untagged };
        assert_eq!(Application::decode(&bytes[..plain]), Ok(earlier));
    }

    #[test]
    fn rows_come_from_nodes_that_have_them() {
        use Standing::{Drained, Gone, Joining, Leaving, Member};
        let record = |(node, standing): (u32, Standing)| {
            let region = if node > 4 { "w" } else { "e" };
            let locality = Locality { region: region.to_owned(), zone: String::new() };
            NodeRecord { node, standing, locality, ..NodeRecord::default() }
        };
        let standings = [Member, Member, Gone, Joining, Drained, Leaving];
        let mut nodes: Vec<NodeRecord> = (1..).zip(standings).map(record).collect();
        nodes[0].role = Role::Witness;
        let mut new = Application { role: Role::Full, ..application() };
        new.locality.region = "w".to_owned();
        assert_eq!(givers(1, &nodes, &new), [5, 6, 2], "not the witness that let it in");
        assert_eq!(givers(2, &nodes, &new), [2, 5, 6]);
        new.role = Role::Witness;
        assert_eq!(givers(1, &nodes, &new), [1, 5, 6, 2], "the address book is everywhere");
    }

    #[test]
    fn a_number_is_given_once() {
        let record = |(node, standing)| NodeRecord { node, standing, ..NodeRecord::default() };
        let standings = [Standing::Member, Standing::Member, Standing::Joining, Standing::Gone];
        let nodes = (1..).zip(standings).map(record).collect();
        let page = Page { nodes, ..Page::default() };
        let number = |wanted| enter(&page, 1, wanted, &application()).map(|(_, node)| node);
        assert_eq!(number(None), Ok(5), "not that of one who has left");
        assert_eq!((number(Some(3)), number(Some(9))), (Ok(3), Ok(9)));
        for (taken, why) in [(1, "is here"), (2, "decommission 2"), (4, "for good")] {
            let Err(NotChanged::Refused(reason)) = number(Some(taken)) else {
                panic!("node {taken} was let in again");
            };
            assert!(reason.contains(why) && reason.contains("--node-id 5"), "{reason}");
        }
    }

    #[test]
    fn messages_of_another_version_are_refused() {
        let reply = Reply::NotYet("later".to_owned());
        let bytes = encode(&reply);
        assert_eq!(Reply::decode(&bytes), Ok(reply));
        assert!(Reply::decode(&bytes[..1]).is_err());
        assert!(Reply::decode(&[9, 1]).is_err());
        assert!(Reply::decode(&[]).is_err());
    }
}
