//! The rows of temporary tables stay on their node, and commit together with other rows.

use std::time::Duration;

use tests::regions::{ROUND_TRIP, Regions};
use tests::server::{metric, wait_for_increase};
use tests::wire::{Wire, errors, values};
use tests::{Options, Server};

const REGIONS: [&str; 3] = ["east", "west", "south"];
const ATTEMPTS: u32 = 12;

fn commits(leader: &Server) -> f64 {
    metric(leader, "quorate_adjudicator_commits_total").expect("the leader has committed")
}

fn value(session: &mut Wire, sql: &str) -> String {
    values(&session.run(sql)).join(" ")
}

#[test]
fn temporary_rows_stay_on_their_node() {
    let options = Options::default().with(&["--qp-max-age", "2s", "--transaction-memory", "4MiB"]);
    let schema =
        "create table shared (id int primary key, v int); insert into shared values (1, 0)";
    let mut regions = Regions::apart(&REGIONS, options, schema);
    for mode in ["optimistic", "locking"] {
        let mut session = regions.session(1, mode);
        // Some attempts coincide with a background commit, or reserve a block of OIDs.
        let commits_nothing = (0..ATTEMPTS).any(|_| {
            let before = commits(&regions.nodes[0]);
            session.run("create temp table scratch (id serial primary key, v int unique)");
            session.run("insert into scratch (v) values (1), (2)");
            session
                .run("begin; select from scratch for update; update scratch set v = v + 5; commit");
            assert_eq!(value(&mut session, "select sum(v) from scratch"), "13");
            session.run("drop table scratch");
            commits(&regions.nodes[0]) == before
        });
        assert!(commits_nothing, "{mode}");
    }

    regions.spread(Duration::ZERO);
    let isolated = &mut regions.nodes[2];
    *isolated.options_mut() = isolated.options_mut().clone().with(&["--qp-isolation", "process"]);
    isolated.stop();
    isolated.restart();
    for node in &regions.nodes[1..] {
        temporary_rows_commit_with_other_rows(node, &regions.nodes[0]);
        large_temporary_table_survives_recycling(node);
    }
    unknown_outcome_ends_the_session(&regions);
}

fn temporary_rows_commit_with_other_rows(node: &Server, other: &Server) {
    let (mut session, mut rival) = (Wire::start(node), Wire::start(other));
    let own = "select id || ':' || v from own order by id";
    session.run(
        "create temp table own (id int primary key, v int); insert into own values (1, 1), (2, 2)",
    );
    let change = "update own set v = 7 where id = 1; delete from own where id = 2; insert into own values (3, 3)";

    session.run(&format!("begin; {change}; rollback"));
    assert_eq!(value(&mut session, own), "1:1 2:2");

    session.run(&format!("begin; {change}; table shared"));
    session.run("insert into shared select max(id) + 1 from shared");
    rival.run("insert into shared select max(id) + 1 from shared");
    assert_eq!(errors(&session.query("commit")), "40001");
    assert_eq!(value(&mut session, own), "1:1 2:2");

    session
        .run(&format!("begin; {change}; savepoint s; truncate own; insert into own values (4, 4)"));
    session.run("rollback to s; update shared set v = pg_backend_pid() where id = 1; commit");
    assert_eq!(value(&mut session, own), "1:7 3:3");
    let shared = "select v from shared where id = 1";
    assert_eq!(value(&mut rival, shared), value(&mut session, "select pg_backend_pid()"));
    assert_eq!(errors(&session.query("insert into own values (3, 0)")), "23505");

    session.run(
        "do $$ declare r record; begin for r in table own loop
                 insert into own values (r.id + 10, r.v); commit; end loop; end $$",
    );
    assert_eq!(value(&mut session, own), "1:7 3:3 11:7 13:3");
}

fn large_temporary_table_survives_recycling(node: &Server) {
    let journaled = || metric(node, "quorate_journal_written_bytes_total").unwrap_or_default();
    let (mut session, before) = (Wire::start(node), journaled());
    session.run("create temp table big as
                 select g as id, repeat(md5(g::text), 40 + g % 2 * 400) as body from generate_series(1, 1500) g");
    session.run("create unique index on big (id); delete from big where id > 1000");
    session.run(
        "begin; update big set body = body || 'x'; update shared set v = -1 where id = 1; commit",
    );
    assert!(journaled() - before < 500_000.0, "{} bytes", journaled() - before);

    wait_for_increase(node, "quorate_session_moves_total", 1);
    let intact =
        "select count(*) from big where body = repeat(md5(id::text), 40 + id % 2 * 400) || 'x'";
    assert_eq!(value(&mut session, intact), "1000");
    assert_eq!(
        value(&mut session, "select id from big where id > 998 order by id desc"),
        "1000 999"
    );
    assert_eq!(value(&mut session, "select v from shared where id = 1"), "-1");
}

fn unknown_outcome_ends_the_session(regions: &Regions) {
    let mut session = regions.session(1, "optimistic");
    session.run("create temp table own (id int)");
    session.run("begin; insert into own values (1); insert into shared values (-1)");
    session.run("set local statement_timeout = '1s'");
    regions.spread(10 * ROUND_TRIP);
    assert_eq!(errors(&session.query("commit")), "08007");
    assert_eq!(errors(&session.until_ready()), "57P01");
}
