//! Starts test nodes that form one cluster, and reads the cluster's status.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::server::{Options, Server, http_get};
use crate::wait::{poll, poll_with_backoff};

const FORMED_LIMIT: Duration = Duration::from_secs(60);
pub const PLACED_LIMIT: Duration = Duration::from_mins(3);

/// Lengthens the election timeout and the leases, so that a machine stall of up to ten seconds
/// causes no election and no lock expiry. Use it in tests that do not depend on elections or on
/// lock expiry. Such a test must not kill a leader: if the early election fails, the next one takes
/// over a minute.
pub fn stall_tolerant(options: Options) -> Options {
    options.with(&["--min-election-timeout=1min", "--lease=1min"])
}

/// Writes a data directory that has only the identity of a new cluster's first node, with two
/// shards. Returns the cluster's id.
pub fn write_identity(directory: &Path, is_secure: bool) -> String {
    let cluster_id = format!("70d7998c-1476-4ccc-b8a9-7416{:08x}", rand::random::<u32>());
    let identity = serde_json::json!({
        "product": "quorate",
        "format": 9,
        "cluster_id": cluster_id,
        "node_id": 1,
        "adjudicators": 2,
        "secure": is_secure,
        "cluster_version": 6,
    });
    std::fs::create_dir(directory).expect("a new directory");
    std::fs::write(directory.join("quorate.json"), identity.to_string()).expect("writable");
    cluster_id
}

/// Starts a cluster of `count` nodes, in which all later nodes join the first. Waits until every
/// journal has a leader and three voters, or `count` voters if that is fewer.
pub fn nodes(count: usize, options: &Options) -> Vec<Server> {
    nodes_of(vec![options.clone(); count], None)
}

/// Like [`nodes`], with separate options for each node. The other nodes join the first node at
/// `founder_address`, which defaults to the address that it listens on.
pub fn nodes_of(each: Vec<Options>, founder_address: Option<SocketAddr>) -> Vec<Server> {
    let count = each.len();
    let mut servers: Vec<Server> = Vec::new();
    for (index, mut options) in each.into_iter().enumerate() {
        if let Some(founder) = servers.first() {
            // Only the founding node sets the number of shards.
            options.adjudicators = None;
            let address = founder_address.unwrap_or(founder.node_address()).to_string();
            options = options.with(&["--join", &address]);
        }
        if !options.more.iter().any(|option| option == "--locality") {
            let locality = format!("region=here,zone=z{index}");
            options = options.with(&["--locality", &locality]);
        }
        servers.push(Server::start(options));
    }
    wait_formed(&servers[0], count.min(3));
    servers
}

/// Starts one node for each entry of `each`. The nodes join the cluster of `member` concurrently.
pub fn join(member: &Server, each: Vec<Options>) -> Vec<Server> {
    let address = member.node_address().to_string();
    std::thread::scope(|scope| {
        let start = |options: Options| {
            let options = options.with(&["--join", &address]);
            scope.spawn(move || Server::start(options))
        };
        let started: Vec<_> = each.into_iter().map(start).collect();
        started.into_iter().map(|one| one.join().expect("the node starts")).collect()
    })
}

/// The status document; null if the node does not answer.
pub fn status(server: &Server) -> serde_json::Value {
    let (_, body) = http_get(server.http_address(), "/api/v1/status").unwrap_or_default();
    serde_json::from_str(&body).unwrap_or_default()
}

/// The node ids of the first journal's voters.
pub fn voters(server: &Server) -> Vec<u64> {
    let status = status(server);
    let voters = status["journals"][0]["voters"].as_array().cloned().unwrap_or_default();
    voters.iter().filter_map(serde_json::Value::as_u64).collect()
}

/// The node id of each journal's leader, or 0 if it has none.
pub fn leaders(server: &Server) -> Vec<u64> {
    let status = status(server);
    let journals = status["journals"].as_array().cloned().unwrap_or_default();
    journals.iter().map(|journal| journal["leader"].as_u64().unwrap_or(0)).collect()
}

/// Waits until every journal has a leader, this many voters and no membership change in progress.
pub fn wait_formed(server: &Server, voters: usize) {
    let formed = poll(FORMED_LIMIT, || {
        let status = status(server);
        let journals = status["journals"].as_array()?;
        let complete = |journal: &serde_json::Value| {
            journal["voters"].as_array().is_some_and(|all| all.len() == voters)
                && journal["leader"].is_u64()
                && journal["is_changing"] == false
        };
        (!journals.is_empty() && journals.iter().all(complete)).then_some(())
    });
    assert!(formed.is_some(), "{voters} do not vote; log:\n{}", server.log());
}

/// Waits until no slot is moving, and every slot has its copies on working nodes. Returns the number
/// of slots that each node holds, in the order of their ids.
pub fn wait_placed(server: &Server) -> Vec<u64> {
    // A status lists the nodes before it asks the placer, so the last move may end in between.
    let mut was_placed = false;
    let placed = poll_with_backoff(PLACED_LIMIT, || {
        let status = status(server);
        let (nodes, redundancy) = (status["nodes"].as_array()?, &status["redundancy"]);
        let is_placed = status["is_rebalancing"] == false
            && nodes.iter().all(|node| node["standing"] != "joining")
            && redundancy["copies_available"].as_u64() >= redundancy["copies_wanted"].as_u64();
        let is_stable = std::mem::replace(&mut was_placed, is_placed) && is_placed;
        is_stable.then(|| nodes.iter().filter_map(|node| node["slots"].as_u64()).collect())
    });
    placed.unwrap_or_else(|| panic!("{:#}\nlog:\n{}", status(server), server.log()))
}

/// Waits until `server` knows `N` nodes and no slot is moving. The nodes must then hold `expected` slots.
#[track_caller]
pub fn assert_placed<const N: usize>(server: &Server, expected: [u64; N]) {
    let known = || status(server)["nodes"].as_array().map(Vec::len);
    poll(PLACED_LIMIT, || (known() == Some(N)).then_some(()));
    assert_eq!(wait_placed(server), expected, "{:#}", status(server));
}
