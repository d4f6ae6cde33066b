//! Tests the simulator's own parts. As unit tests, they would compile the optimized library twice.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

use checkers::Status;
use checkers::durability::Reported;
use checkers::oracle::{self, ClientEvent};
use futures::FutureExt;
use protocol::Timestamp;
use simulation_cluster::campaign::{by_checker, parse, report};
use simulation_cluster::clock::MILLI;
use simulation_cluster::disk::{self, SimulatedEngine};
use simulation_cluster::history::{Evidence, Intents, Kind, TransactionRecord};
use simulation_cluster::net::{Link, Net, Port, Socket};
use simulation_cluster::plan::{MIXES, Mix, SCALING};
use simulation_cluster::trace::Trace;
use simulation_cluster::{Outcome, Plan, entropy};
use storage::engine::{KvEngine, Space, WriteBatch};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[test]
fn simulation_report_round_trips_and_rejects_truncation() {
    let outcome = Outcome {
        seed: 7,
        mix: "storm".to_owned(),
        faults: vec!["Lists: a\nb".to_owned()],
        marks: BTreeMap::from([("node isolated".to_owned(), 3)]),
        digest: u64::MAX,
        lines: 9,
        simulated_nanos: 5,
        committed: 4,
        skews: 1,
    };
    let text = report(&outcome);
    let read = parse(&text).expect("whole");
    assert_eq!(report(&read), text);
    assert_eq!(read.faults, ["Lists: a b"]);
    assert!(parse(&text[..text.len() - 4]).is_none());
    assert_eq!(by_checker(&[read]), [("Lists".to_owned(), 1)]);
}

#[test]
fn reader_is_acknowledged_at_the_last_commit_in_its_snapshot() {
    let reader = TransactionRecord {
        client: 0,
        kind: &Kind::ReadAll { age: 0 },
        seen: &BTreeMap::new(),
        intents: &Intents::default(),
        reported: Reported::Committed { tau_commit: 15 },
        status: Status::Committed,
        invoked: 0,
        completed: Some(1),
    };
    let evidence = Evidence {
        start: Timestamp(10),
        transactions: vec![reader],
        entries: Vec::new(),
        observations: &[],
        client_events: &[
            ClientEvent::Acknowledged { transaction: 0, tau_commit: 15 },
            ClientEvent::Began { transaction: 1, tau_start: 12 },
        ],
        events: 2,
        strong: true,
    };
    let mut commits = evidence.commits();
    assert!(oracle::check_real_time(&evidence.events_at_commits(&commits)).is_empty());
    commits[0].tau_commit = 14;
    assert!(!oracle::check_real_time(&evidence.events_at_commits(&commits)).is_empty());
}

#[test]
fn simulated_disk_crash_keeps_persisted_batches_and_a_prefix_of_the_rest() {
    let engine = SimulatedEngine::default();
    let put = |value: u8| {
        let mut batch = WriteBatch::new();
        batch.put(Space::Latest, &[value], &[&[value]]);
        engine.write(&batch).expect("written");
    };
    put(1);
    engine.persist().expect("persisted");
    put(2);
    put(3);
    assert_eq!(engine.unsaved(), 2);
    let keys = |engine: &SimulatedEngine| {
        disk::keys(engine, Space::Latest).iter().map(|key| key[0]).collect::<Vec<_>>()
    };
    assert_eq!(keys(&engine.after_crash(1)), [1, 2]);
    let again = engine.after_crash(0);
    assert_eq!(keys(&again.after_crash(9)), [1, 2], "a second crash takes nothing more");
}

/// Hashes a constant on a new thread, because each thread draws its random hash keys only once.
fn hash_of_a_new_thread() -> u64 {
    let hash = || RandomState::new().hash_one(7);
    std::thread::spawn(hash).join().expect("does not panic")
}

#[test]
fn hash_map_randomness_is_determined_by_the_simulation_seed() {
    let with = |seed| {
        entropy::seed(seed);
        hash_of_a_new_thread()
    };
    assert_eq!(with(1), with(1));
    assert_ne!(with(1), with(2));
}

/// Node 1 can send 100 kB per second to node 2.
fn narrow_network() -> Net {
    let net = Net::new(1, MILLI, 0, Trace::new(false));
    net.set_bandwidth(1, 2, 100_000);
    net
}

fn pass(net: &Net, millis: u64) {
    let now = net.now();
    (1..=millis).for_each(|tick| net.advance(now + tick * MILLI));
}

fn connect(net: &Net) -> (Socket, Socket) {
    let sides = futures::future::try_join(net.dial(1, 2, Port::Nodes), net.accept(2, Port::Nodes));
    pass(net, 5);
    sides.now_or_never().expect("connected").expect("accepted")
}

fn send(socket: &mut Socket, bytes: usize) {
    socket.write_all(&vec![1; bytes]).now_or_never().expect("room").expect("open");
}

fn arrived(socket: &mut Socket) -> usize {
    let mut bytes = Vec::new();
    assert!(socket.read_to_end(&mut bytes).now_or_never().is_none(), "it is still open");
    bytes.len()
}

#[test]
fn connections_share_the_bandwidth_of_a_link() {
    let net = narrow_network();
    let (mut bulk, mut small) = (connect(&net), connect(&net));
    send(&mut bulk.0, 100_000);
    send(&mut small.0, 10);
    pass(&net, 40);
    assert_eq!(arrived(&mut small.1), 10);
    pass(&net, 460);
    assert!((47_000..=50_000).contains(&arrived(&mut bulk.1)));
}

#[test]
fn silent_drops_give_no_error() {
    let net = narrow_network();
    let mut old = connect(&net);
    net.forget(1, 2);
    let mut new = connect(&net);
    net.set_link(1, 2, Link { drops_large: true, ..Link::default() });
    send(&mut old.0, 10);
    send(&mut new.0, 10);
    send(&mut new.0, 1_000);
    pass(&net, 100);
    assert_eq!((arrived(&mut old.1), arrived(&mut new.1)), (0, 10));
    net.calm();
    pass(&net, 1);
    assert_eq!((arrived(&mut old.1), arrived(&mut new.1)), (0, 1_000));
}

#[test]
fn every_fault_mix_yields_valid_simulation_parameters() {
    for (name, _) in MIXES.into_iter().chain(SCALING) {
        for seed in 0..50 {
            let plan = Plan::new(seed, Some(name), None).expect("a plan");
            assert!((1..=9).contains(&plan.node_count) && plan.clients > 0, "{plan:?}");
        }
    }
    assert!(Plan::new(1, Some("no such file"), None).is_err());
    assert!(toml::from_str::<Mix>("kill = [1, 2]").is_err(), "an unknown field is rejected");
}
