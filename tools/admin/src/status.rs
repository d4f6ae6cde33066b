//! `quorate status`, `node ls`, `node status` and `url`: print parts of the status document.

use std::io::IsTerminal;
use std::time::Duration;

use exit::{Code, Exit, println};
use membership::table::record::{NodeState, PlacementMode};

use crate::api::STATUS_PATH;
use crate::api::status::{CORRUPT, StatusDocument};
use crate::http_client::{self, Client};
use crate::local_node::LocalNode;
use crate::node_options::NodeOptions;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum timeout of a request, even when `--wait` has almost elapsed.
const MINIMUM_TIMEOUT: Duration = Duration::from_secs(2);

/// Which part of the status is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Node,
    Nodes,
    Journals,
}

/// Prints the status. Fails with [`Code::NotReady`] if the node is not ready, or with
/// [`Code::Corrupt`] if it reports corruption.
pub async fn run(
    node: &NodeOptions,
    json: bool,
    wait: Option<Duration>,
    part: Part,
) -> Result<(), Exit> {
    let begun = tokio::time::Instant::now();
    let remaining = || wait.map(|wait| wait.saturating_sub(begun.elapsed()));
    let is_final = |document: &StatusDocument| ["ready", CORRUPT].contains(&&*document.state);
    let document = loop {
        let timeout = remaining().unwrap_or(Duration::MAX).max(MINIMUM_TIMEOUT);
        let answer = find_and_fetch(node, timeout).await;
        if answer.as_ref().is_ok_and(is_final) || remaining().is_none_or(|left| left.is_zero()) {
            break answer?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    match (part, json) {
        (Part::Node, json) => show(&document, json),
        (Part::Nodes, true) => show_json(&document.nodes),
        (Part::Nodes, false) => show_nodes(&document),
        (Part::Journals, true) => show_json(&document.journals),
        (Part::Journals, false) => show_journals(&document),
    }
    match document.state.as_str() {
        "ready" => Ok(()),
        CORRUPT => Err(Exit::new(Code::Corrupt, "the node's storage is corrupt")),
        state => Err(Exit::new(Code::NotReady, format!("the node is {state}"))),
    }
}

/// Finds the node's HTTP address and fetches its status. The address is looked up on every call,
/// because the node may start, or restart on another port, during `--wait`.
async fn find_and_fetch(node: &NodeOptions, timeout: Duration) -> Result<StatusDocument, Exit> {
    let client = match node {
        NodeOptions::Local(node) => Client::from(&node.http_address()?),
        NodeOptions::Remote(client) => client.clone(),
    };
    let answer = tokio::time::timeout(timeout, fetch(&client)).await;
    answer.unwrap_or_else(|_| Err(client.no_answer(&"timed out")))
}

pub async fn fetch(node: impl Into<Client>) -> Result<StatusDocument, Exit> {
    let node: Client = node.into();
    let body = http_client::get(&node, STATUS_PATH).await?.text().await?;
    serde_json::from_str(&body).map_err(|_| {
        let refusal: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        let message = match refusal["reason"].as_str() {
            Some(reason) => format!("the node is {reason}"),
            None => format!("{node} is not a Quorate node"),
        };
        Exit::new(Code::NotReady, message)
    })
}

fn show_json(entries: &impl serde::Serialize) {
    println!("{}", serde_json::to_string(entries).expect("plain data"));
}

fn show_nodes(document: &StatusDocument) {
    let width = document.nodes.iter().map(|one| one.node_id.to_string().len()).fold(4, usize::max);
    println!(
        "{:>width$}  {:<11}  {:<8}  {:<7}  {:<9}  {:<21}  {:<24}  {:<9}  leads",
        "node", "state", "status", "role", "rows", "sql", "locality", "clock"
    );
    for node in &document.nodes {
        let leads: Vec<String> = node.leads.iter().map(u32::to_string).collect();
        println!(
            "{:>width$}  {:<11}  {:<8}  {:<7}  {:<9}  {:<21}  {:<24}  {:<9}  {}",
            node.node_id,
            node.state,
            node.lifecycle.name(),
            node.role.name(),
            node.share,
            node.sql_addr,
            node.locality,
            node.clock_bound_ms.map(|bound| format!("±{bound:.1} ms")).unwrap_or_default(),
            leads.join(" ")
        );
    }
    for node in document.nodes.iter().filter(|one| one.slots_to_copy + one.slots_to_drop > 0) {
        let (id, copy, drop) = (node.node_id, node.slots_to_copy, node.slots_to_drop);
        println!("node {id} has {copy} slots to copy and {drop} to drop");
    }
    let spare = document.fault_tolerance.max_node_failures_without_losing_availability;
    println!("node failures tolerated: {spare}");
    document.division_reasons.iter().chain(&document.messages).for_each(|line| println!("{line}"));
}

fn show_journals(document: &StatusDocument) {
    let list = |nodes: &[u64]| {
        let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
        nodes.join(" ")
    };
    println!(
        "{:>7}  {:>6}  {:>6}  {:<12}  {:<12}  lag",
        "journal", "leader", "term", "voters", "learners"
    );
    for journal in &document.journals {
        let leader = journal.leader.map_or("none".to_owned(), |node| node.to_string());
        let lag = journal.lag.iter().map(|(node, lag)| format!("node {node}: {lag}"));
        println!(
            "{:>7}  {:>6}  {:>6}  {:<12}  {:<12}  {}",
            journal.journal,
            leader,
            journal.term,
            list(&journal.voters),
            list(&journal.learners),
            lag.collect::<Vec<_>>().join(", ")
        );
    }
}

fn show(document: &StatusDocument, json: bool) {
    if json || !std::io::stdout().is_terminal() {
        println!("{}", serde_json::to_string(document).expect("plain data"));
        return;
    }
    println!("state          {}", document.state);
    println!("version        {}", document.version);
    let version = &document.cluster_version;
    println!("               cluster version {}", version.active);
    let installed = &document.installed;
    if !installed.path.is_empty() {
        let version = installed.version.as_deref().unwrap_or("nothing usable");
        let restart = if installed.restart_needed { ", another build: restart needed" } else { "" };
        println!("installed      {version} at {}{restart}", installed.path);
    }
    if let Some(pending) = &version.pending {
        println!("upgrade        to cluster version {}: {pending}", version.supported);
    }
    println!("sql            {}", document.sql_addr);
    let replication = &document.replication;
    if !replication.standbys.is_empty() {
        println!("replication    {replication}");
    }
    for standby in &replication.standbys {
        let lag = standby.lag_seconds.map(|lag| format!(", lag {lag:.3} s")).unwrap_or_default();
        println!("               {} {}{lag}", standby.role.name(), standby.cluster_id);
    }
    if let Some((count, file)) =
        replication.lost_transactions.zip(replication.lost_transactions_file.as_ref())
    {
        println!(
            "               {count} transactions lost in a failover are in {}",
            file.display()
        );
    }
    println!("http           {}", document.http_addr);
    println!("sessions       {}", document.sessions);
    for one in &document.processors {
        let is_shown = one.runs_installed && installed.restart_needed;
        let build = if is_shown { " (the installed build)" } else { "" };
        println!(
            "processor      pid {}, version {}{build}, {}, {} sessions, up {} s",
            one.pid, one.version, one.state, one.sessions, one.age_seconds
        );
    }
    println!("adjudicators   {}", document.adjudicators);
    println!(
        "storage        {}, {} bytes",
        document.storage.condition, document.storage.size_bytes
    );
    println!("scrub          {}", document.scrub);
    let (disk, redundancy) = (&document.disk, &document.redundancy);
    if disk.size_bytes > 0 {
        let (free, size) = (disk.free_bytes >> 20, disk.size_bytes >> 20);
        println!("disk           {}, {free} of {size} MiB free", disk.health.name());
    }
    if redundancy.voters_wanted > 0 {
        println!(
            "redundancy     {} of {} voters, {} of {} copies",
            redundancy.voters_available,
            redundancy.voters_wanted,
            redundancy.copies_available,
            redundancy.copies_wanted
        );
    }
    let moving = if document.is_rebalancing { ", rebalancing" } else { "" };
    println!("placement      {}{moving}", document.placement.name());
    if document.placement == PlacementMode::Auto {
        println!("divide         {}", document.divide.name());
    }
    document.division_reasons.iter().for_each(|reason| println!("               {reason}"));
    println!("backup         {}", document.backup);
    println!("data           {}", document.data_dir);
    println!("cluster        {}", document.cluster_id);
    println!("pid            {}, up {} s", document.pid, document.uptime_seconds);
    for message in &document.messages {
        println!("note           {message}");
    }
}

/// Prints the connection URL of the local node, or of all nodes with a tag.
pub async fn print_url(node: &LocalNode, tag: Option<&str>) -> Result<(), Exit> {
    let not_ready = |message: String| Exit::new(Code::NotReady, message);
    let target = node.sql_target()?;
    let mut hosts = format!("{}:{}", target.host, target.port);
    if let Some(tag) = tag {
        let nodes = fetch(&node.running()?.http_addr).await?.nodes;
        let serves = |node: &&crate::api::status::NodeEntry| {
            let is_available = node.state != "unreachable" && node.lifecycle == NodeState::Member;
            is_available && !node.sql_addr.is_empty() && node.tags.iter().any(|known| known == tag)
        };
        let found: Vec<&str> =
            nodes.iter().filter(serves).map(|node| node.sql_addr.as_str()).collect();
        if found.is_empty() {
            return Err(not_ready(format!("no node with the tag \"{tag}\" is available")));
        }
        hosts = found.join(",");
    }
    let parameters = match &target.ca_file {
        Some(file) => format!("?sslmode=verify-full&sslrootcert={}", file.display()),
        None => "?sslmode=disable".to_owned(),
    };
    println!("postgresql://admin@{hosts}/postgres{parameters}");
    Ok(())
}
