//! Tests of the pool's routing rules. In these tests, an address such as `a2` stands for node 2 of
//! cluster `a`, which is in region `a`.

use super::*;

fn address(host: &str) -> Address {
    Address { host: host.to_owned(), port: 5432 }
}

fn report(host: &str, role: Role, epoch: u64) -> Report {
    Report {
        global_id: "g".to_owned(),
        epoch,
        cluster_id: host[..1].to_owned(),
        node_id: host[1..].parse().unwrap(),
        role,
        lag_seconds: (role == Role::Standby).then_some(2.0),
        region: host[..1].to_owned(),
        is_ready: true,
        is_read_only: role != Role::Primary,
        listed: ["a1", "a2", "b1"].map(address).to_vec(),
        clusters: ["a", "b"].map(str::to_owned).into(),
        round_trip: Duration::from_millis(1),
    }
}

fn record_probe(routing: &mut Routing, host: &str, role: Role, epoch: u64) {
    routing.answered(&address(host), report(host, role, epoch));
}

fn chosen(routing: &Routing, access: Access) -> String {
    routing.choose(access).iter().map(|one| one.host.as_str()).collect::<Vec<_>>().join(" ")
}

/// Standbys serve reads, unless `configure` changes that.
fn unprobed(configure: impl FnOnce(&mut Config)) -> Routing {
    let mut config: Config = "postgresql://a1,alias".parse().unwrap();
    config.max_lag = Some(Duration::MAX);
    configure(&mut config);
    Routing::new(&config, config.validate().unwrap())
}

fn primary_and_standby(configure: impl FnOnce(&mut Config)) -> Routing {
    let mut routing = unprobed(configure);
    record_probe(&mut routing, "a1", Role::Primary, 1);
    record_probe(&mut routing, "a2", Role::Primary, 1);
    record_probe(&mut routing, "b1", Role::Standby, 1);
    routing
}

#[test]
fn without_max_lag_only_an_undisputed_primary_serves_reads() {
    let current = || primary_and_standby(|config| config.max_lag = None);
    let mut routing = current();
    assert_eq!(chosen(&routing, Access::Read), "a1 a2");
    routing
        .answered(&address("a2"), Report { is_read_only: true, ..report("a2", Role::Primary, 1) });
    assert_eq!(chosen(&routing, Access::Read), "a2", "a reader address");
    routing.fell_silent(&address("a1"));
    routing.failed(&address("a2"), "refused".to_owned());
    assert_eq!(chosen(&routing, Access::Read), "");
    for (host, role, epoch) in
        [("a1", Role::Switching, 1), ("b1", Role::Primary, 1), ("a1", Role::Unusable, 2)]
    {
        let mut routing = current();
        record_probe(&mut routing, host, role, epoch);
        assert_eq!(chosen(&routing, Access::Read), "", "{host} is {role:?}");
    }
}

#[test]
fn pool_never_routes_writes_to_a_primary_of_an_earlier_epoch() {
    let mut routing = primary_and_standby(|_| {});
    assert_eq!(chosen(&routing, Access::Write), "a1 a2");
    assert_eq!(chosen(&routing, Access::Read), "b1");
    record_probe(&mut routing, "a1", Role::Switching, 1);
    assert_eq!(chosen(&routing, Access::Write), "");
    record_probe(&mut routing, "b1", Role::Primary, 2);
    assert_eq!(chosen(&routing, Access::Write), "b1");
    routing.fell_silent(&address("b1"));
    assert_eq!(chosen(&routing, Access::Write), "");
    assert_eq!(chosen(&routing, Access::Read), "");
}

#[test]
fn pool_sends_no_writes_while_two_clusters_claim_to_be_primary() {
    let mut routing = primary_and_standby(|_| {});
    record_probe(&mut routing, "b1", Role::Primary, 1);
    assert_eq!(chosen(&routing, Access::Write), "");
}

#[test]
fn pool_reads_from_a_nearby_primary_rather_than_a_distant_standby() {
    let mut routing = primary_and_standby(|_| {});
    let distant =
        Report { round_trip: Duration::from_millis(80), ..report("b1", Role::Standby, 1) };
    routing.answered(&address("b1"), distant.clone());
    assert_eq!(chosen(&routing, Access::Read), "b1", "one slow probe changes nothing");
    for _ in 1..ROUND_TRIP_SAMPLES {
        routing.answered(&address("b1"), distant.clone());
    }
    assert_eq!(chosen(&routing, Access::Read), "a1 a2");
}

#[test]
fn pool_skips_a_standby_outside_the_preferred_region_or_over_the_lag_limit() {
    let routing = primary_and_standby(|config| config.region = Some("a".to_owned()));
    assert_eq!(chosen(&routing, Access::Read), "a1 a2");
    let routing = primary_and_standby(|config| config.max_lag = Some(Duration::from_secs(1)));
    assert_eq!(chosen(&routing, Access::Read), "a1 a2");
}

#[test]
fn a_standby_that_has_diverged_gets_no_reads() {
    let mut routing = primary_and_standby(|_| {});
    let diverged = Report { lag_seconds: None, ..report("b1", Role::Standby, 1) };
    routing.answered(&address("b1"), diverged);
    assert_eq!(chosen(&routing, Access::Read), "a1 a2");
}

#[test]
fn pool_falls_back_from_a_nodes_advertised_address_to_the_configured_one() {
    let mut routing = primary_and_standby(|_| {});
    routing.answered(&address("alias"), report("a2", Role::Primary, 1));
    assert_eq!(chosen(&routing, Access::Write), "a1 a2");
    routing.failed(&address("a2"), "refused".to_owned());
    assert_eq!(chosen(&routing, Access::Write), "a1 alias");
}

#[test]
fn pool_without_discovery_uses_only_the_configured_hosts() {
    let routing = primary_and_standby(|config| config.discovery = false);
    assert_eq!(chosen(&routing, Access::Read), "a1");
}

#[test]
fn pool_forgets_a_removed_node() {
    let mut routing = primary_and_standby(|_| {});
    routing.failed(&address("a2"), "refused".to_owned());
    routing.failed(&address("b1"), "refused".to_owned());
    assert_eq!(routing.addresses().count(), 4);
    let shrunk = Report { listed: vec![address("a1")], ..report("a1", Role::Primary, 1) };
    routing.answered(&address("a1"), shrunk);
    routing.failed(&address("b1"), "refused".to_owned());
    assert_eq!(routing.addresses().count(), 3);
}

/// The pool probes every address, and refuses hosts that belong to different databases.
#[test]
fn pool_startup_state_follows_the_probe_results() {
    let mut routing = unprobed(|_| {});
    routing.failed(&address("a1"), "refused".to_owned());
    routing.fell_silent(&address("alias"));
    assert_eq!(routing.startup(), Startup::Probing);
    routing.failed(&address("alias"), "refused".to_owned());
    assert_eq!(routing.startup(), Startup::Failed);
    record_probe(&mut routing, "a1", Role::Primary, 1);
    assert_eq!(routing.startup(), Startup::Probing);
    record_probe(&mut routing, "a2", Role::Primary, 1);
    routing.fell_silent(&address("b1"));
    assert_eq!(routing.startup(), Startup::Ready);
    let foreign = Report { global_id: "other".to_owned(), ..report("x1", Role::Primary, 9) };
    routing.answered(&address("alias"), foreign);
    assert_eq!(routing.startup(), Startup::MixedSeeds);
    assert_eq!(chosen(&routing, Access::Write), "a1 a2");
}

#[test]
fn removed_standby_gets_neither_reads_nor_writes() {
    let mut routing = primary_and_standby(|_| {});
    let alone = Report { clusters: ["a".to_owned()].into(), ..report("a1", Role::Primary, 1) };
    routing.answered(&address("a1"), alone);
    assert_eq!(chosen(&routing, Access::Read), "a1 a2");
    record_probe(&mut routing, "b1", Role::Primary, 2);
    assert_eq!(chosen(&routing, Access::Write), "a1 a2");
}

/// The pool forgets the higher epoch of the cluster that left the global database.
#[test]
fn pool_writes_to_the_old_primary_if_the_new_one_becomes_independent() {
    let mut routing = primary_and_standby(|_| {});
    record_probe(&mut routing, "b1", Role::Primary, 2);
    let independent = Report { global_id: "other".to_owned(), ..report("b1", Role::Primary, 2) };
    routing.answered(&address("b1"), independent);
    assert_eq!(chosen(&routing, Access::Write), "a1 a2");
}
