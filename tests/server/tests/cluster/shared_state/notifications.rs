//! After LISTEN, every commit is either visible to the next query or notified.
//!
//! Checks: N1

use tests::network::LinkState;
use tests::regions::Regions;
use tests::server::metric;
use tests::wire::{Message, Wire, errors, frontend, values};
use tests::{Options, Server};

use super::{cluster, isolated};

fn payloads(messages: &[Message]) -> Vec<String> {
    let payload = |message: &Message| {
        let text = String::from_utf8_lossy(&message.body[4..]).into_owned();
        text.split('\0').nth(1).expect("a channel and a payload").to_owned()
    };
    messages.iter().filter(|message| message.kind == 'A').map(payload).collect()
}

/// Adds the notifications of an idle session to `heard`, up to the one with the payload `end`.
fn until_end(listener: &mut Wire, mut heard: Vec<String>) -> Vec<String> {
    while heard.pop_if(|last| last == "end").is_none() {
        heard.extend(payloads(&listener.until('A')));
    }
    heard
}

#[test]
fn far_listener_sees_or_hears_each_commit_and_misses_none_during_a_partition() {
    let schema = "create table job (id int primary key)";
    let regions = Regions::apart(&["east", "west", "north"], Options::default(), schema);
    let (mut writer, mut listener) =
        (Wire::start(&regions.nodes[0]), Wire::start(&regions.nodes[2]));
    for job in 0..4 {
        writer.send(&frontend::query(&format!(
            "insert into job values ({job}); notify job, '{job}'"
        )));
        // Each LISTEN meets the commit at another point of its way.
        listener.run(&format!("select pg_sleep({job} * 0.08)"));
        let mut heard = payloads(&listener.run("listen job"));
        let seen = listener.run(&format!("select id from job where id = {job}"));
        heard.extend(payloads(&seen));
        writer.until_ready();
        writer.run("notify job, 'end'");
        let heard = until_end(&mut listener, heard);
        assert!([values(&seen), heard].contains(&vec![job.to_string()]), "job {job} was missed");
        listener.run("unlisten job");
    }

    listener.run("listen cache");
    let blocked = LinkState { blocked: true, ..LinkState::default() };
    for (from, to) in [(0, 2), (2, 0), (1, 2), (2, 1)] {
        regions.network.links.set(from, to, blocked);
    }
    writer.run("notify cache, 'first'");
    writer.run("notify cache, 'second'");
    regions.network.links.heal();
    writer.run("notify cache, 'end'");
    assert_eq!(until_end(&mut listener, Vec::new()), ["first", "second"]);
}

#[test]
fn notifying_commit_reads_no_more_after_many_others() {
    const SENDERS: usize = 40;
    const OTHERS: usize = 2_000;
    let servers = cluster();
    let (mut listener, mut session) = (Wire::start(&servers[0]), Wire::start(&servers[0]));
    let mut senders: Vec<Wire> = (0..SENDERS).map(|_| Wire::start(&servers[2])).collect();
    listener.run("listen wanted");
    // Background jobs read too, so the least of several commits counts.
    let mut bytes_read = || {
        let total = || metric(&servers[0], "quorate_storage_read_bytes_total").expect("a metric");
        let measure = |_| {
            let before = total();
            session.run("notify wanted, 'end'");
            until_end(&mut listener, Vec::new());
            (total() - before) as u64
        };
        (0..10).map(measure).min()
    };
    let first = bytes_read();
    for _ in 0..OTHERS / SENDERS {
        senders.iter_mut().for_each(|sender| sender.send(&frontend::query("notify other, 'job'")));
        senders.iter_mut().for_each(|sender| assert_eq!(errors(&sender.until_ready()), ""));
    }
    assert_eq!(bytes_read(), first);
}

#[test]
fn large_transaction_is_visible_on_every_node_when_its_notifications_arrive() {
    let servers = cluster();
    let mut writer = Wire::start(&servers[1]);
    writer.run("create table t (id int primary key, body text)");
    let mut listeners: Vec<Wire> = servers.iter().map(Wire::start).collect();
    for listener in &mut listeners {
        listener.run("listen loaded");
    }
    let long = "ä".repeat(3_999);
    writer.send(&frontend::query(&format!(
        "notify loaded, '{long}';
         insert into t select n, repeat(md5(n::text), 40) from generate_series(1, 3000) n;
         notify loaded, 'end'"
    )));
    for listener in &mut listeners {
        assert_eq!(until_end(listener, Vec::new()), [long.as_str()]);
        assert_eq!(values(&listener.run("select count(*) from t")), ["3000"]);
    }
    assert_eq!(errors(&writer.until_ready()), "");
}

#[test]
fn unlisten_whose_commit_fails_loses_no_notification() {
    for options in [Options::default(), isolated()] {
        let server = Server::start(options);
        let (mut listener, mut other) = (Wire::start(&server), Wire::start(&server));
        other.run(
            "create table t (n int);
             create function refuse() returns trigger language plpgsql as
               $$ begin perform pg_advisory_xact_lock(1); raise division_by_zero; end $$;
             create constraint trigger refuse after insert on t initially deferred
               for each row execute function refuse();
             select pg_advisory_lock(1)",
        );
        listener.run("listen a");
        listener.run("begin; unlisten *; insert into t values (1)");
        other.run("notify a, 'before COMMIT'");
        listener.send(&frontend::query("commit"));
        while values(&other.run("select count(*) from pg_locks where not granted")) != ["1"] {}
        other.run("notify a, 'during COMMIT'");
        other.run("select pg_advisory_unlock(1)");
        let answer = listener.until_ready();
        assert_eq!(errors(&answer), "22012");
        assert_eq!(payloads(&answer), ["before COMMIT", "during COMMIT"]);
    }
}

#[test]
fn session_whose_cursors_are_too_large_to_move_gets_notifications() {
    let server = Server::start(isolated().with(&["--query-memory", "1GiB"]));
    let (mut listener, mut other) = (Wire::start(&server), Wire::start(&server));
    listener.run("listen a");
    listener.run(
        "declare c cursor with hold for select repeat('x', 1000000 + n) from generate_series(1, 210) n",
    );
    assert_eq!(payloads(&listener.run("notify a, 'own'")), ["own"]);
    other.run("notify a, 'end'");
    assert!(until_end(&mut listener, Vec::new()).is_empty());
}
