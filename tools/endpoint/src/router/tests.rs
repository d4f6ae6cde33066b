//! Tests of the routing rules. In these tests, node 2 of cluster `a` has the addresses `a2:1`
//! (SQL), `a2:2` (reader) and `a2:3` (HTTP).

use topology::ClusterRole::{Fenced, Primary, Seeding, Standby, Switching};

use super::*;

fn node(cluster: &str, id: u32) -> Node {
    let document = serde_json::json!({
        "id": id, "region": cluster, "zone": "z", "ready": true,
        "sql_addr": format!("{cluster}{id}:1"), "reader_addr": null,
        "http_addr": format!("{cluster}{id}:3"), "node_addr": format!("{cluster}{id}:4"),
    });
    serde_json::from_value(document).unwrap()
}

fn topology(cluster: &str, role: ClusterRole, epoch: u64, nodes: &[Node]) -> Topology {
    let document = serde_json::json!({
        "global_id": "g", "epoch": epoch, "cluster_id": cluster, "node_id": nodes[0].id,
        "clusters": [{
            "id": cluster, "role": role, "connected": true, "nodes": nodes,
            "lag_seconds": (role == Standby).then_some(2.0),
        }],
    });
    serde_json::from_value(document).unwrap()
}

struct Fixture {
    router: Router,
    now: Instant,
}

impl Fixture {
    fn new(preferences: Preferences) -> Fixture {
        let seeds = ["a1:3".to_owned(), "seed:3".to_owned()];
        Fixture { router: Router::new("g".to_owned(), &seeds, preferences), now: Instant::now() }
    }

    fn report(&mut self, cluster: &str, id: u32, role: ClusterRole, epoch: u64) {
        self.report_node(cluster, node(cluster, id), role, epoch);
    }

    fn report_node(&mut self, cluster: &str, node: Node, role: ClusterRole, epoch: u64) {
        let address = node.http_addr.clone();
        self.answer(&address, &topology(cluster, role, epoch, &[node])).unwrap();
    }

    fn answer(&mut self, address: &str, topology: &Topology) -> Result<(), Rejected> {
        self.now += Duration::from_millis(1);
        self.router.answered(self.now, address, topology)
    }

    fn fail(&mut self, after: Duration, address: &str) {
        self.now += after;
        self.router.failed(self.now, address);
    }

    fn addresses(&self, service: Service) -> String {
        let routes = self.router.routes();
        let all: Vec<&str> = routes.backends(&service).iter().map(|one| &*one.address).collect();
        all.join(" ")
    }

    fn first(&self, service: Service) -> Backend {
        self.router.routes().backends(&service)[0].clone()
    }
}

fn primary_and_standby() -> Fixture {
    let mut fixture = Fixture::new(Preferences::default());
    fixture.report("a", 1, Primary, 1);
    fixture.report("a", 2, Primary, 1);
    fixture.report("b", 1, Standby, 1);
    fixture
}

#[test]
fn endpoint_routes_no_writes_during_a_switchover_until_the_new_primary_answers() {
    let mut fixture = primary_and_standby();
    assert_eq!(fixture.addresses(Service::Writer), "a1:1 a2:1");
    assert_eq!(fixture.addresses(Service::Reader), "b1:1");
    let open = fixture.first(Service::Writer);
    fixture.report("a", 2, Switching, 1);
    assert_eq!(fixture.addresses(Service::Writer), "");
    assert!(fixture.router.routes().keeps(&Service::Writer, &open, 1));
    fixture.report("b", 1, Primary, 2);
    assert_eq!(fixture.addresses(Service::Writer), "b1:1");
    assert!(!fixture.router.routes().keeps(&Service::Writer, &open, 1));
    assert!(fixture.router.routes().keeps(&Service::Reader, &open, 1));
    fixture.report("a", 1, Standby, 2);
    assert_eq!(fixture.addresses(Service::Reader), "a1:1");
}

#[test]
fn diverged_standby_gets_no_reads() {
    let mut fixture = primary_and_standby();
    let mut diverged = topology("b", Standby, 1, &[node("b", 1)]);
    diverged.clusters[0].lag_seconds = None;
    fixture.answer("b1:3", &diverged).unwrap();
    assert_eq!(fixture.addresses(Service::Reader), "a1:1 a2:1");
}

#[test]
fn cancelled_switchover_returns_to_same_primary() {
    let mut fixture = primary_and_standby();
    fixture.report("a", 1, Switching, 1);
    fixture.report("a", 1, Primary, 1);
    assert_eq!(fixture.addresses(Service::Writer), "a1:1 a2:1");
}

#[test]
fn former_primary_is_not_used_when_new_one_is_down() {
    let mut fixture = primary_and_standby();
    fixture.report("b", 1, Primary, 2);
    fixture.fail(Duration::ZERO, "b1:3");
    fixture.report("a", 1, Primary, 1);
    assert_eq!(fixture.addresses(Service::Writer), "");
    assert_eq!(fixture.addresses(Service::Reader), "");
}

#[test]
fn endpoint_routes_no_writes_while_two_clusters_claim_to_be_primary() {
    let mut fixture = primary_and_standby();
    fixture.report("b", 1, Primary, 2);
    fixture.report("c", 1, Primary, 2);
    assert_eq!(fixture.addresses(Service::Writer), "");
}

#[test]
fn endpoint_skips_unready_seeding_and_fenced_nodes() {
    let mut fixture = primary_and_standby();
    let (writer, reader) = (fixture.first(Service::Writer), fixture.first(Service::Reader));
    fixture.report_node("a", Node { ready: false, ..node("a", 1) }, Primary, 1);
    fixture.report_node("a", Node { sql_addr: None, ..node("a", 3) }, Primary, 1);
    fixture.report("b", 1, Fenced, 1);
    fixture.report("c", 1, Seeding, 1);
    assert_eq!(fixture.addresses(Service::Writer), "a2:1");
    assert_eq!(fixture.addresses(Service::Reader), "a2:1");
    assert!(fixture.router.routes().keeps(&Service::Writer, &writer, 1));
    assert!(!fixture.router.routes().keeps(&Service::Reader, &reader, 1));
}

#[test]
fn router_skips_an_unreachable_node_before_closing_its_connections() {
    let mut fixture = primary_and_standby();
    let open = fixture.first(Service::Writer);
    fixture.fail(Duration::from_hours(1), "a1:3");
    assert_eq!(fixture.addresses(Service::Writer), "a2:1");
    assert_eq!(fixture.router.routes().cancel_addresses, ["a2:1", "b1:1"]);
    assert!(fixture.router.routes().keeps(&Service::Writer, &open, 1));
    fixture.fail(ABANDON_AFTER, "a1:3");
    assert!(!fixture.router.routes().keeps(&Service::Writer, &open, 1));
    fixture.report("a", 1, Primary, 1);
    assert_eq!(fixture.addresses(Service::Writer), "a1:1 a2:1");
}

#[test]
fn writers_go_to_a_reader_only_if_no_other_node_is_usable() {
    let mut fixture = Fixture::new(Preferences::default());
    fixture.report("a", 1, Primary, 1);
    let reader = Topology { is_reader: true, ..topology("a", Primary, 1, &[node("a", 2)]) };
    fixture.answer("seed:3", &reader).unwrap();
    assert_eq!(fixture.addresses(Service::Writer), "a1:1");
    fixture.fail(Duration::ZERO, "a1:3");
    assert_eq!(fixture.addresses(Service::Writer), "a2:1");
}

#[test]
fn readers_are_filtered_by_region_and_lag() {
    let with = |region: &str, max_lag_seconds| {
        let max_lag = Some(Duration::from_secs(max_lag_seconds));
        let mut fixture = Fixture::new(Preferences { region: Some(region.to_owned()), max_lag });
        let reader = Node { reader_addr: Some("a1:2".to_owned()), ..node("a", 1) };
        fixture.report_node("a", reader, Primary, 1);
        fixture.report("b", 1, Standby, 1);
        assert_eq!(fixture.addresses(Service::Writer), "a1:1");
        fixture.addresses(Service::Reader)
    };
    assert_eq!(with("b", 2), "b1:1");
    assert_eq!(with("b", 1), "a1:2");
    assert_eq!(with("elsewhere", 2), "a1:2 b1:1");
}

#[test]
fn routing_by_tag_never_falls_back_to_untagged_nodes() {
    let mut fixture = primary_and_standby();
    let tag = || Service::Tag("batch".to_owned());
    fixture.report_node("a", Node { tags: vec!["batch".to_owned()], ..node("a", 2) }, Primary, 1);
    assert_eq!(fixture.addresses(tag()), "a2:1");
    fixture.fail(Duration::ZERO, "a2:3");
    assert_eq!(fixture.addresses(tag()), "");
}

#[test]
fn router_ignores_a_topology_report_from_an_unrelated_cluster() {
    let mut fixture = primary_and_standby();
    let mut foreign = topology("x", Primary, 9, &[node("x", 1)]);
    foreign.global_id = "other".to_owned();
    assert_eq!(fixture.answer("a1:3", &foreign), Err(Rejected::Foreign("other".to_owned())));
    assert_eq!(fixture.addresses(Service::Writer), "a2:1");
    assert!(!fixture.router.addresses().any(|address| address == "x1:3"));
}

#[test]
fn router_counts_a_node_with_two_addresses_once() {
    let mut fixture = primary_and_standby();
    fixture.answer("seed:3", &topology("a", Primary, 1, &[node("a", 1)])).unwrap();
    assert_eq!(fixture.addresses(Service::Writer), "a1:1 a2:1");
    fixture.fail(Duration::ZERO, "seed:3");
    assert_eq!(fixture.addresses(Service::Writer), "a1:1 a2:1");
}

#[test]
fn router_replaces_a_wildcard_sql_address_with_the_polled_host() {
    let mut fixture = Fixture::new(Preferences::default());
    let (sql_addr, http_addr) = (Some("0.0.0.0:1".to_owned()), "[::]:3".to_owned());
    let own = Node { sql_addr, http_addr, ..node("a", 1) };
    fixture.answer("seed:3", &topology("a", Primary, 1, &[own])).unwrap();
    assert_eq!(fixture.addresses(Service::Writer), "seed:1");
    assert_eq!(fixture.router.addresses().count(), 2);
}

/// It does so only while another node answers.
#[test]
fn router_stops_polling_a_dead_node_that_no_topology_lists() {
    let mut fixture = Fixture::new(Preferences::default());
    let is_polled = |fixture: &Fixture| fixture.router.addresses().any(|one| one == "a2:3");
    fixture.answer("a1:3", &topology("a", Primary, 1, &[node("a", 1), node("a", 2)])).unwrap();
    fixture.fail(Duration::ZERO, "a2:3");
    fixture.fail(FORGET_AFTER, "a2:3");
    assert!(is_polled(&fixture), "it is still listed");
    fixture.fail(Duration::ZERO, "a1:3");
    fixture.fail(Duration::ZERO, "a2:3");
    assert!(is_polled(&fixture), "no node answers");
    fixture.report("a", 1, Primary, 1);
    fixture.fail(Duration::ZERO, "a2:3");
    assert!(!is_polled(&fixture));
}

/// The topology document of node 1 of the primary cluster `a`, which lists the clusters `standbys`
/// as its standbys.
fn primary_listing(standbys: &[&str]) -> Topology {
    let mut document = topology("a", Primary, 1, &[node("a", 1)]);
    let clusters = |id: &&str| topology(id, Standby, 1, &[node(id, 1)]).clusters;
    document.clusters.extend(standbys.iter().flat_map(clusters));
    document
}

#[test]
fn removed_standby_gets_no_connections_even_if_promoted() {
    let mut fixture = Fixture::new(Preferences::default());
    fixture.answer("a1:3", &primary_listing(&["b"])).unwrap();
    fixture.report("b", 1, Standby, 1);
    let open = fixture.first(Service::Reader);
    assert_eq!(open.address, "b1:1");
    fixture.answer("a1:3", &primary_listing(&[])).unwrap();
    assert_eq!(fixture.addresses(Service::Reader), "a1:1");
    assert!(!fixture.router.routes().keeps(&Service::Reader, &open, 1));
    fixture.fail(Duration::ZERO, "a1:3");
    fixture.report("b", 1, Primary, 2);
    assert_eq!(fixture.addresses(Service::Writer), "");
    fixture.answer("a1:3", &primary_listing(&[])).unwrap();
    assert_eq!(fixture.addresses(Service::Writer), "a1:1");
}

/// Cluster `b` becomes the primary, and then an unrelated cluster starts answering at `b`'s
/// address. The router must forget the epoch that `b` reported.
#[test]
fn router_returns_to_the_old_primary_if_the_new_one_is_replaced() {
    let mut fixture = primary_and_standby();
    fixture.report("b", 1, Primary, 2);
    let mut independent = topology("b", Primary, 2, &[node("b", 1)]);
    independent.global_id = "b".to_owned();
    assert!(fixture.answer("b1:3", &independent).is_err());
    assert_eq!(fixture.addresses(Service::Writer), "", "that node is only starting");
    independent.global_id = "other".to_owned();
    assert!(fixture.answer("b1:3", &independent).is_err());
    assert_eq!(fixture.addresses(Service::Writer), "a1:1 a2:1");
}

#[test]
fn router_accepts_a_restored_cluster_only_at_the_primarys_address() {
    let mut fixture = primary_and_standby();
    let standby = fixture.first(Service::Reader);
    let replacement = |source: Option<&str>| Topology {
        global_id: "new".to_owned(),
        restored_from: source.map(str::to_owned),
        ..topology("r", Primary, 1, &[node("a", 1)])
    };
    assert!(fixture.answer("a1:3", &replacement(Some("a"))).is_err(), "node 2 still answers");
    fixture.fail(Duration::ZERO, "a2:3");
    for (address, source) in [("a1:3", None), ("a1:3", Some("x")), ("seed:3", Some("a"))] {
        assert!(fixture.answer(address, &replacement(source)).is_err(), "{address} {source:?}");
    }
    fixture.answer("a1:3", &replacement(Some("a"))).unwrap();
    assert_eq!(fixture.addresses(Service::Writer), "a1:1");
    assert_eq!(fixture.addresses(Service::Reader), "a1:1");
    assert!(!fixture.router.routes().keeps(&Service::Reader, &standby, 1));

    let original = topology("a", Primary, 1, &[node("a", 1)]);
    assert!(fixture.answer("a2:3", &original).is_err(), "the restore still answers");
    fixture.answer("a1:3", &original).unwrap();
    assert_eq!(fixture.router.routes().primary.as_deref(), Some("a"));
}
