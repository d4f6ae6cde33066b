//! Decides where the clients connect. A site is a group of clients and their servers: one region,
//! or one of the given URLs.
//!
//! Every connection carries the user's credentials, so an address is either one that the user gave
//! or one that the cluster advertises for SQL. A missing address never gets a default.

use std::net::IpAddr;
use std::time::Duration;

use shell::connection::{ConnectError, ConnectOptions, Session, open, open_at};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Row};

use crate::error::{BenchError, while_doing};
use crate::options::{ALL_REGIONS, Action, BenchOptions, WorkloadName};

pub(crate) const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
const CONNECT_TRIES: usize = 50;
/// How often the nodes are listed while a region has no ready one.
const READY_TRIES: usize = 15;

#[derive(Clone, Debug)]
pub(crate) struct Site {
    /// `None` if the run is not divided by region.
    pub(crate) region: Option<String>,
    /// The index in [`Sites::regions`].
    pub(crate) number: usize,
    options: ConnectOptions,
    /// The advertised addresses, which replace the hosts of `options`.
    hosts: Option<Vec<(String, u16)>>,
}

impl Site {
    /// Opens a session. Successive values of `client` spread the sessions over the site's servers.
    pub(crate) async fn open(&self, client: usize) -> Result<Session, ConnectError> {
        match &self.hosts {
            Some(hosts) => open_at(&self.options, hosts, client, |_| {}).await,
            None => open(&self.options, client, |_| {}).await,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Sites {
    /// The sites that get clients. There is at least one.
    pub(crate) active: Vec<Site>,
    /// All regions that serve SQL, also those without clients, so that concurrent runs in different
    /// regions agree on the numbering.
    pub(crate) regions: Vec<String>,
    /// The regions that the user wanted, but that have no usable address.
    pub(crate) skipped: Vec<String>,
    pub(crate) is_quorate: bool,
}

impl Sites {
    pub(crate) async fn find(options: &BenchOptions) -> Result<Sites, BenchError> {
        let given =
            Site { region: None, number: 0, options: options.connect_options(), hosts: None };
        let session = open_first(options, &given).await?;
        let version = session.client.query_one("select version() like '%(Quorate %'", &[]).await;
        let is_quorate = version.and_then(|row| row.try_get(0));
        let is_quorate = is_quorate.map_err(while_doing("reading the server's version"))?;
        let all = if options.url.len() > 1 {
            of_urls(options).await?
        } else if options.is_regional() {
            of_nodes(&given, &session.address, &settled_nodes(&session.client).await?)
        } else {
            vec![given]
        };
        Sites::select(all, &options.regions, is_quorate)
    }

    fn select(all: Vec<Site>, wanted: &[String], is_quorate: bool) -> Result<Sites, BenchError> {
        let name = |number| all.iter().find(|site| site.number == number)?.region.clone();
        let regions: Vec<String> = (0..all.len()).filter_map(name).collect();
        let named = if wanted == [ALL_REGIONS] { &[] } else { wanted };
        if let Some(unknown) = named.iter().find(|name| !regions.contains(name)) {
            return Err(BenchError::Options(format!(
                "no node serves SQL in region \"{unknown}\"; the regions are: {}",
                regions.join(", ")
            )));
        }
        let (skipped, active): (Vec<Site>, Vec<Site>) = all
            .into_iter()
            .filter(|site| named.is_empty() || site.region.iter().any(|name| named.contains(name)))
            .partition(|site| site.hosts.as_ref().is_some_and(Vec::is_empty));
        let skipped: Vec<String> = skipped.into_iter().filter_map(|site| site.region).collect();
        if active.is_empty() || !(named.is_empty() || skipped.is_empty()) {
            return Err(BenchError::Options(why_skipped(&skipped)));
        }
        Ok(Sites { active, regions, skipped, is_quorate })
    }

    /// Says why fewer regions are measured than the user may expect.
    pub(crate) fn warning(&self, options: &BenchOptions) -> Option<String> {
        match &self.regions[..] {
            _ if !self.skipped.is_empty() => {
                Some(format!("not measured: {}", why_skipped(&self.skipped)))
            }
            [only] if options.regions == [ALL_REGIONS] => Some(format!(
                "only {only} is measured: no node of another region has joined to serve SQL"
            )),
            _ => None,
        }
    }

    /// The number of sites, including those without clients.
    pub(crate) fn count(&self) -> usize {
        self.regions.len().max(1)
    }

    /// Whether the user left regions out, in which other runs may be writing to the same tables.
    pub(crate) fn is_partial(&self) -> bool {
        self.active.len() + self.skipped.len() < self.count()
    }
}

/// `check` and `multi-region` wait for a server that is starting or recovering.
async fn open_first(options: &BenchOptions, site: &Site) -> Result<Session, BenchError> {
    if options.action == Action::Check || options.workload == WorkloadName::MultiRegion {
        return open_any(std::slice::from_ref(site)).await;
    }
    Ok(site.open(0).await?)
}

/// Opens a session on any site, with retries, because the cluster may be recovering from a fault.
pub(crate) async fn open_any(sites: &[Site]) -> Result<Session, BenchError> {
    let mut tries = 0;
    loop {
        match sites[tries % sites.len()].open(0).await {
            Ok(session) => return Ok(session),
            Err(error) if tries >= CONNECT_TRIES => return Err(error.into()),
            Err(_) => tokio::time::sleep(RECONNECT_PAUSE).await,
        }
        tries += 1;
    }
}

pub(crate) fn why_skipped(regions: &[String]) -> String {
    format!(
        "no ready node in {} advertises an SQL address for this machine; give one --url per region",
        regions.join(", ")
    )
}

/// One site for each URL, named after the region of the node that answers, or else its address.
async fn of_urls(options: &BenchOptions) -> Result<Vec<Site>, BenchError> {
    let mut sites: Vec<Site> = Vec::new();
    let (mut databases, mut order) = (Vec::new(), Vec::new());
    for (index, url) in options.url.iter().enumerate() {
        let at = ConnectOptions { url: Some(url.clone()), ..options.connect_options() };
        let site = Site { region: None, number: index, options: at, hosts: None };
        let session = open_first(options, &site).await?;
        let nodes = sql_nodes(&session.client).await?;
        let own = nodes.iter().find(|node| node.is_self);
        databases.push(own.map(|node| node.global_id.clone()));
        if databases[index] != databases[0] {
            return Err(BenchError::Options(
                "the URLs lead to different clusters; measure each in a run of its own".to_owned(),
            ));
        }
        let mut name = own.map_or(&session.address, |node| &node.region).clone();
        order.push((nodes.iter().position(|node| node.region == name), index));
        while sites.iter().any(|site| site.region.as_ref() == Some(&name)) {
            name = format!("{name} {}", session.address);
        }
        sites.push(Site { region: Some(name), ..site });
    }
    // A site's number selects its rows, so it must not depend on the order of the URLs.
    order.sort_unstable();
    for (number, (_, index)) in order.into_iter().enumerate() {
        sites[index].number = number;
    }
    Ok(sites)
}

/// One site for each region of `nodes`, which the server at the address `asked` has listed.
fn of_nodes(given: &Site, asked: &str, nodes: &[SqlNode]) -> Vec<Site> {
    let mut regions: Vec<&str> = Vec::new();
    for node in nodes {
        if !regions.contains(&node.region.as_str()) {
            regions.push(&node.region);
        }
    }
    if regions.len() < 2 {
        let name = regions.first().copied().unwrap_or(asked);
        return vec![Site { region: Some(name.to_owned()), ..given.clone() }];
    }
    let asked = host_and_port(asked);
    // A remote cluster's loopback address would lead to some other server on this machine. The
    // cluster may also be remote if it was reached through a forwarded port.
    let is_local = asked.as_ref().is_some_and(|(host, port)| {
        is_loopback(host)
            && nodes.iter().any(|node| node.is_self && node.address.ends_with(&format!(":{port}")))
    });
    let address_of = |node: &SqlNode| {
        host_and_port(&node.address)
            .filter(|(host, _)| is_local || !is_loopback(host))
            .or_else(|| asked.clone().filter(|_| node.is_self))
    };
    let site = |(number, region): (usize, &str)| {
        let ready = nodes.iter().filter(|node| node.region == region && node.is_ready);
        let hosts = Some(ready.filter_map(address_of).collect());
        Site { region: Some(region.to_owned()), number, options: given.options.clone(), hosts }
    };
    regions.into_iter().enumerate().map(site).collect()
}

/// `None` if the address is incomplete, or is a wildcard such as `0.0.0.0:5432`.
fn host_and_port(address: &str) -> Option<(String, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']);
    let is_wildcard = host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    (!is_wildcard).then_some((host.to_owned(), port.parse().ok()?))
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

struct SqlNode {
    region: String,
    address: String,
    is_ready: bool,
    is_self: bool,
    /// The id that a primary shares with its standbys.
    global_id: String,
}

/// Lists the nodes. It waits briefly for a region without a ready node, because a server learns only from a
/// peer's next report that the peer has started.
async fn settled_nodes(client: &Client) -> Result<Vec<SqlNode>, BenchError> {
    for _ in 1..READY_TRIES {
        let nodes = sql_nodes(client).await?;
        let is_ready = |region| nodes.iter().any(|node| node.region == region && node.is_ready);
        if nodes.iter().all(|node| is_ready(node.region.as_str())) {
            return Ok(nodes);
        }
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
    sql_nodes(client).await
}

/// The nodes that serve SQL in the server's own cluster, without those of its standbys.
async fn sql_nodes(client: &Client) -> Result<Vec<SqlNode>, BenchError> {
    const QUERY: &str = "select coalesce(nullif(region, ''), sql_addr), sql_addr, ready, is_self, \
         global_id from sys.topology where sql_addr <> '' \
         and cluster_id in (select cluster_id from sys.topology where is_self) order by node_id";
    let node = |row: &Row| {
        Ok(SqlNode {
            region: row.try_get(0)?,
            address: row.try_get(1)?,
            is_ready: row.try_get(2)?,
            is_self: row.try_get(3)?,
            global_id: row.try_get(4)?,
        })
    };
    let nodes = read_sys_view(client, QUERY).await.and_then(|rows| rows.iter().map(node).collect());
    nodes.map_err(while_doing("reading sys.topology"))
}

/// Returns no rows if the server lacks the view or a column, as PostgreSQL does.
pub(crate) async fn read_sys_view(
    client: &Client,
    query: &str,
) -> Result<Vec<Row>, tokio_postgres::Error> {
    let missing = [SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_COLUMN];
    match client.query(query, &[]).await {
        Err(error) if error.code().is_some_and(|code| missing.contains(code)) => Ok(Vec::new()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first node is the one that was asked. The nodes of the region `down` are not ready.
    fn sites(asked: &str, nodes: &[(&str, &str)]) -> Vec<Site> {
        let node = |(index, (region, address)): (usize, &(&str, &str))| SqlNode {
            region: (*region).to_owned(),
            address: (*address).to_owned(),
            is_ready: *region != "down",
            is_self: index == 0,
            global_id: String::new(),
        };
        let given = Site { region: None, number: 0, options: Default::default(), hosts: None };
        of_nodes(&given, asked, &nodes.iter().enumerate().map(node).collect::<Vec<_>>())
    }

    fn hosts(site: &Site) -> Vec<String> {
        site.hosts.iter().flatten().map(|(host, port)| format!("{host} {port}")).collect()
    }

    #[test]
    fn bench_uses_no_incomplete_wildcard_or_foreign_loopback_address() {
        for bad in ["", ":7", "b", "b:", "0.0.0.0:7", "[::]:7", "127.0.0.1:7", "LOCALHOST:7"] {
            let found = sites("given:1", &[("east", bad), ("west", bad), ("west", "[fd00::2]:2")]);
            assert_eq!([hosts(&found[0]), hosts(&found[1])], [["given 1"], ["fd00::2 2"]], "{bad}");
        }
        let local = sites("::1:1", &[("east", "127.0.0.1:1"), ("west", "127.0.0.1:2")]);
        assert_eq!(hosts(&local[1]), ["127.0.0.1 2"]);
        let tunnel = sites("::1:9", &[("east", "127.0.0.1:1"), ("west", "127.0.0.1:2")]);
        assert_eq!([hosts(&tunnel[0]), hosts(&tunnel[1])].concat(), ["::1 9"]);
    }

    #[test]
    fn bench_keeps_the_given_hosts_for_a_single_region() {
        let found = sites("given:1", &[("east", "a:1"), ("east", "b:1")]);
        assert!(matches!(found[..], [Site { hosts: None, .. }]), "{found:?}");
        assert_eq!(sites("given:1", &[])[0].region.as_deref(), Some("given:1"));
    }

    #[test]
    fn bench_skips_an_unavailable_region_unless_it_is_named() {
        let select = |wanted: &str| {
            let all = sites("a:1", &[("east", "a:1"), ("down", "b:1"), ("west", "c:1")]);
            Sites::select(all, &wanted.split(',').map(str::to_owned).collect::<Vec<_>>(), true)
        };
        let all = select("all").expect("two regions are up");
        assert!(all.active.len() == 2 && all.skipped == ["down"] && !all.is_partial());
        let west = select("west").expect("it is up");
        assert!(matches!(west.active[..], [Site { number: 2, .. }]) && west.is_partial());
        assert!(select("west,down").is_err() && select("north").is_err());
    }
}
