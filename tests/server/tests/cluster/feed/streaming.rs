//! Tests the replication protocol message by message, and the statements of Debezium's connector
//! that concern slots. Its other SQL is in the differential corpus, in `publications/debezium.sql`.

use pgoutput::{Lsn, Message, ReceiverMessage, SenderMessage, StatusUpdate, Value};
use tests::wire::{PROTOCOL_3_0, Wire, errors, frontend, shape, values};
use tests::{Options, Server, forming};

use super::wait_for;

const SCHEMA: &str =
    "create table t (id int primary key, v text); create publication p for table t";
const CREATE: &str = "CREATE_REPLICATION_SLOT \"s\"  LOGICAL pgoutput ";
const ACTIVE: &str = "select active from pg_replication_slots";

/// The connection, and the SQLSTATE with which it was refused, if any.
fn open_as(server: &Server, user: &str, more: &[(&str, &str)]) -> (Wire, String) {
    let mut wire = Wire::open(server);
    let parameters = [("user", user), ("database", "postgres"), ("replication", "database")];
    let refusal = errors(&wire.start_up(PROTOCOL_3_0, &[&parameters[..], more].concat()));
    (wire, refusal)
}

pub fn open(server: &Server) -> Wire {
    open_as(server, "admin", &[]).0
}

fn row(wire: &mut Wire, command: &str) -> Vec<String> {
    let messages = wire.run(command);
    let columns = messages.iter().find(|message| message.kind == 'D').expect("a row").columns();
    let text = |value: Option<Vec<u8>>| String::from_utf8(value.unwrap_or_default()).expect("text");
    columns.into_iter().map(text).collect()
}

pub fn start_command(from: Lsn) -> String {
    let options = "\"proto_version\" '1', \"publication_names\" 'p', \"messages\" 'true'";
    format!("START_REPLICATION SLOT \"s\" LOGICAL {from} ({options})")
}

pub fn start(wire: &mut Wire, from: Lsn) {
    wire.send(&frontend::query(&start_command(from)));
    let answer = wire.receive().expect("an answer");
    assert_eq!(answer.kind, 'W', "{:?}", answer.fields());
}

/// Reads one transaction. Returns the values that it inserts, and its end.
pub fn transaction(wire: &mut Wire) -> (Vec<u8>, Lsn) {
    let mut inserted = Vec::new();
    loop {
        let frame = wire.receive().expect("the stream continues");
        assert_eq!(frame.kind, 'd', "{:?}", frame.fields());
        let Ok(SenderMessage::XLogData { data, .. }) = SenderMessage::decode(&frame.body) else {
            continue;
        };
        match Message::decode(data).expect("a pgoutput message") {
            Message::Insert { new, .. } => {
                let Value::Text(text) = new[1] else { panic!("{new:?}") };
                inserted.extend(text);
            }
            Message::Commit { end_lsn, .. } => return (inserted, end_lsn),
            _ => {}
        }
    }
}

fn confirm(wire: &mut Wire, flushed: Lsn) {
    let mut bytes = Vec::new();
    ReceiverMessage::Status(StatusUpdate { flushed, ..StatusUpdate::default() }).encode(&mut bytes);
    wire.send(&frontend::message('d', &bytes));
}

#[tokio::test(flavor = "multi_thread")]
async fn debeziums_statements_take_a_snapshot_and_stream_the_later_changes() {
    let server = Server::start(Options::default().with(&["--qp-isolation=process"]));
    let (mut sql, mut feed) = (Wire::start(&server), open(&server));
    sql.run("create table t (id int primary key, v text); insert into t values (1, 'before')");
    assert_eq!(values(&sql.run("SHOW wal_level")), ["logical"]);
    assert_eq!(row(&mut feed, "IDENTIFY_SYSTEM")[3], "postgres");
    assert_eq!(row(&mut feed, "SHOW statement_timeout;"), ["0"]);
    feed.run("BEGIN");
    feed.run("SET statement_timeout = 90000;\nCREATE PUBLICATION p FOR ALL TABLES;");
    feed.run("COMMIT");
    let [_, point, snapshot, plugin] = &row(&mut feed, CREATE)[..] else { panic!("four columns") };
    assert_eq!(plugin, "pgoutput");
    sql.run("insert into t values (2, 'after')");

    sql.run("BEGIN");
    sql.run(&format!(
        "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; \nSET TRANSACTION SNAPSHOT '{snapshot}';"
    ));
    assert_eq!(values(&sql.run("select v from t; commit")), ["before"]);
    let find =
        "select * from pg_replication_slots where slot_name = $1 and database = $2 and plugin = $3";
    let parameters = ["s", "postgres", "pgoutput"];
    let found = sql.exchange(&[frontend::extended(find, &parameters), frontend::sync()]);
    assert_eq!(values(&found), ["s"]);
    let state =
        "select active, confirmed_flush_lsn, confirmed_flush_lsn - restart_lsn, catalog_xmin
                 from pg_replication_slots";
    assert_eq!(row(&mut sql, state), ["f", point, "1000000000", ""]);
    let current = "select (case pg_is_in_recovery() when 't' then pg_last_wal_receive_lsn() \
                   else pg_current_wal_lsn() end) AS pg_current_wal_lsn";
    let current: Lsn = row(&mut sql, current)[0].parse().expect("an LSN");
    feed.run(&format!("SELECT pg_replication_slot_advance('s', '{point}')"));

    start(&mut feed, point.parse().expect("an LSN"));
    let (inserted, end) = transaction(&mut feed);
    assert!(inserted == b"after" && end <= current);
    confirm(&mut feed, end);
    let sender = format!(
        "select flush_lsn = '{end}' and confirmed_flush_lsn = flush_lsn from pg_stat_replication
         join pg_replication_slots on pid = active_pid join pg_stat_activity using (pid)"
    );
    wait_for(&server, &sender, "t").await;
    assert_eq!(errors(&sql.query("select pg_drop_replication_slot('s')")), "55006");
    let ending = shape(&feed.exchange(&[frontend::copy_done()]));
    assert_eq!(ending.trim_start_matches('d'), "cCCZ");
    sql.run("select pg_drop_replication_slot('s')");
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_connection_needs_the_attribute_and_survives_bad_commands() {
    let server = Server::start(Options::default());
    let mut sql = Wire::start(&server);
    sql.run("create role plain login; create role reader login replication");
    assert_eq!(open_as(&server, "plain", &[]).1, "42501");
    assert_eq!(errors(&sql.query("IDENTIFY_SYSTEM")), "42601");
    let (mut feed, _) = open_as(&server, "reader", &[("client_encoding", "LATIN1")]);
    feed.run(CREATE);
    for (command, code) in [
        (CREATE, "42710"),
        (start_command(Lsn::INVALID).as_str(), "42704"),
        (start_command(Lsn(u64::MAX)).as_str(), "55000"),
        ("START_REPLICATION SLOT s LOGICAL 0/0", "0A000"),
        ("START_REPLICATION SLOT s LOGICAL 0/0 (proto_version '1')", "22023"),
        ("CREATE_REPLICATION_SLOT t LOGICAL pgoutput USE_SNAPSHOT", "25001"),
        ("BASE_BACKUP", "0A000"),
    ] {
        assert_eq!(errors(&feed.query(command)), code, "{command}");
    }
    sql.run("create table early as select 1");
    sql.run(SCHEMA);
    sql.run("alter table t rename v to é; insert into t values (1, 'é')");
    feed.run("SET wal_sender_timeout = '2s'");
    start(&mut feed, Lsn::INVALID);
    let warning = feed.until('N').pop().expect("a notice").fields();
    assert_eq!(warning[&'M'], "skipped changes from before publication \"p\" was created");
    let mut has = |part: &[u8]| {
        let mut frames = std::iter::from_fn(|| feed.receive());
        frames.any(|frame| frame.body.windows(part.len()).any(|window| window == part))
    };
    // The name of the column, and its value.
    assert!(has(b"\0\xE9\0\0\0\0\x19") && has(b"t\0\0\0\x01\xE9"));
    // The consumer stays silent, and so loses the connection.
    assert!(feed.until_ready().iter().all(|message| message.kind == 'd'));
    wait_for(&server, ACTIVE, "f").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_of_a_connected_consumer_outlasts_a_quiet_period() {
    let server = Server::start(Options::default().with(&["--version-retention=1s"]));
    let (mut sql, mut feed) = (Wire::start(&server), open(&server));
    sql.run(SCHEMA);
    sql.run("create table noise as select 0 n");
    feed.run(CREATE);
    sql.run("insert into t values (1, 'a')");
    start(&mut feed, Lsn::INVALID);
    let (_, end) = transaction(&mut feed);
    confirm(&mut feed, end);
    // The slot lets go of later row versions, and still shows what was confirmed.
    let time = row(&mut sql, "select now()").remove(0);
    super::slots::wait_collected(&server, &time).await;
    let confirmed = "select confirmed_flush_lsn from pg_replication_slots";
    assert_eq!(row(&mut sql, confirmed), [end.to_string()]);

    // An unconfirmed transaction is kept.
    sql.run("insert into t values (2, 'b')");
    let unconfirmed = transaction(&mut feed);
    feed.close();
    wait_for(&server, ACTIVE, "f").await;
    let mut feed = open(&server);
    feed.run(&format!("select pg_replication_slot_advance('s', '{end}')"));
    start(&mut feed, end);
    assert_eq!(transaction(&mut feed), unconfirmed);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_node_repeats_the_unconfirmed_transactions_after_a_kill() {
    let mut nodes = forming::nodes(3, &Options::adjudicators(2).with(&["--lease=3s"]));
    let (mut sql, mut feed) = (Wire::start(&nodes[0]), open(&nodes[2]));
    sql.run(SCHEMA);
    feed.run(CREATE);
    for (id, value) in ["a", "b", "c"].iter().enumerate() {
        sql.run(&format!("insert into t values ({id}, '{value}')"));
    }
    start(&mut feed, Lsn::INVALID);
    let sent = [(); 3].map(|()| transaction(&mut feed));
    assert_eq!(sent.clone().map(|(value, _)| value).concat(), b"abc");
    confirm(&mut feed, sent[0].1);
    let confirmed = "select confirmed_flush_lsn from pg_replication_slots";
    wait_for(&nodes[0], confirmed, &sent[0].1.to_string()).await;

    nodes[2].kill();
    wait_for(&nodes[1], ACTIVE, "f").await;
    let mut feed = open(&nodes[1]);
    start(&mut feed, Lsn::INVALID);
    assert_eq!([(); 2].map(|()| transaction(&mut feed)), sent[1..]);
    feed.close();

    // A restarted node serves the slot too, from the position that the consumer asks for.
    nodes[2].restart();
    wait_for(&nodes[2], ACTIVE, "f").await;
    let mut feed = open(&nodes[2]);
    start(&mut feed, sent[1].1);
    assert_eq!(transaction(&mut feed), sent[2]);
}
