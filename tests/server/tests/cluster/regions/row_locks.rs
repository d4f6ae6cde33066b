//! What row locks cost a session whose leaders are in another region, and what it can rely on.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tests::Options;
use tests::regions::{ROUND_TRIP, Regions};
use tests::server::metric;
use tests::wire::{Wire, errors, frontend, values};

const NEAR: usize = 0;
const FAR: usize = 1;

const SCHEMA: &str = "
    create table item (id int primary key, code text unique, stock int);
    insert into item select g, g, 0 from generate_series(1, 1500) g;
    create table pick (batch int, item int references item, primary key (batch, item))
        partition by hash (item);
    create table pick_0 partition of pick for values with (modulus 2, remainder 0);
    create table pick_1 partition of pick for values with (modulus 2, remainder 1);
    create function take() returns trigger language plpgsql as
        $$ begin update item set stock = stock - 1 where id = new.item; return new; end $$;
    create trigger take after insert on pick for each row execute function take();
    create table parent (id int primary key);
    create table child (parent int references parent);
    insert into parent values (1);
    create table wish (item int references item deferrable initially deferred);
    create table job (id int primary key);
    insert into job select generate_series(1, 2000);
    create table shelf (id int primary key);
    insert into shelf select generate_series(1, 1500);
    create table task (id int primary key) partition by hash (id);
    create table task_0 partition of task for values with (modulus 3, remainder 0);
    create table task_1 partition of task for values with (modulus 3, remainder 1);
    create table task_2 partition of task for values with (modulus 3, remainder 2);
    insert into task select generate_series(1, 1500);
    create extension btree_gist;
    create table booking (room int, days int4range, exclude using gist (room with =, days with &&));
    create table offer (days int4range, exclude using gist (days with &&) initially deferred)";

/// A stall of the machine can add a wait or time, so one good attempt of this many is enough.
const ATTEMPTS: usize = 12;

#[test]
fn far_session_sends_one_lock_request_for_each_statement() {
    let regions = Regions::apart(&["east", "west", "witness"], Options::default(), SCHEMA);
    assert_statements_take_one_request(&regions);
    assert_exclusion_constraint_takes_one_request(&regions);
    assert_optimistic_lock_is_not_awaited(&regions);
    assert_committed_locks_block_nobody(&regions);
    assert_child_that_arrives_before_the_lock_is_seen(&regions);
    assert_far_worker_gets_jobs(&regions);
}

#[test]
fn skip_locked_and_nowait_send_one_request_from_a_far_session() {
    let regions = Regions::apart(&["east", "west", "witness"], Options::default(), SCHEMA);
    assert_locks_without_waiting_take_one_request(&regions);
    assert_join_skips_rows_that_are_locked_in_any_table(&regions);
    assert_nowait_fails_only_at_the_locked_row(&regions);
}

/// Asserts that the far node counts `expected` waits for another region during an attempt of `work`. A
/// commit is one wait. `work` gets the attempt's number, from 1.
#[track_caller]
fn assert_waits(regions: &Regions, name: &str, expected: u64, mut work: impl FnMut(usize)) {
    let waits =
        || metric(&regions.nodes[FAR], "quorate_cross_region_waits_total").unwrap_or(0.0) as u64;
    let counts = (1..=ATTEMPTS).map(|attempt| {
        let before = waits();
        work(attempt);
        waits() - before
    });
    let wrong: Vec<u64> = counts.take_while(|count| *count != expected).collect();
    assert!(wrong.len() < ATTEMPTS, "{name} waited {wrong:?} times instead of {expected}");
}

/// Asserts that the `timed` statement waits for no other region, except in its commit. The metric of
/// waits does not cover background requests, so this measures the time without the commit's.
#[track_caller]
fn assert_no_request_is_awaited(regions: &Regions, far: &mut Wire, [first, timed]: [&str; 2]) {
    let committing =
        || metric(&regions.nodes[FAR], "quorate_txn_commit_seconds_sum").unwrap_or(0.0);
    let round_trips = (0..ATTEMPTS).map(|_| {
        far.run(first);
        let (before, began) = (committing(), Instant::now());
        far.run(timed);
        let seconds = began.elapsed().as_secs_f64();
        (seconds - (committing() - before)) / ROUND_TRIP.as_secs_f64()
    });
    let wrong: Vec<f64> = round_trips.take_while(|taken| *taken >= 0.9).collect();
    assert!(wrong.len() < ATTEMPTS, "{timed} took {wrong:.2?} round trips after {first}");
}

fn assert_statements_take_one_request(regions: &Regions) {
    let mut far = regions.session(FAR, "locking");
    // Each attempt uses other rows, from {first} to {last}.
    for (hundreds, statement) in (2..).step_by(2).zip([
        "insert into pick select 1, generate_series({first}, {last})",
        "insert into item select g + 5000 * (g % 2), g + 5000 * (g % 2), 0
         from generate_series({first}, {last}) g on conflict (id) do update set stock = 0",
        "delete from item where id between {first} and {last}",
        "merge into item using generate_series({first}, {last}) g on id = g
         when matched then update set code = code || 'x'",
        "update item set stock = 0 where id in
         (select id from item where id >= {first} order by id limit 6 for update skip locked)",
    ]) {
        far.run("begin");
        assert_waits(regions, statement, 1, |attempt| {
            let first = 100 * hundreds + 10 * attempt;
            let statement = statement.replace("{first}", &first.to_string());
            far.run(&statement.replace("{last}", &(first + 5).to_string()));
        });
        far.run("commit");
    }
    let update = "update item set stock = 0 where id = 50";
    assert_waits(regions, "one lock and a commit", 2, |_| drop(far.run(update)));
    assert_no_request_is_awaited(regions, &mut far, [&format!("begin; {update}"), "commit"]);
    assert_waits(regions, "ten deferred foreign keys and a commit", 2, |_| {
        far.run("insert into wish select generate_series(71, 80)");
    });
    let is_balanced = "select -sum(stock) = (select count(*) from pick) from item";
    assert_eq!(values(&far.run(is_balanced)), ["t"]);
}

/// SKIP LOCKED takes one request for each table. ROLLBACK waits once more, for the release.
fn assert_locks_without_waiting_take_one_request(regions: &Regions) {
    for mode in ["optimistic", "locking"] {
        let mut far = regions.session(FAR, mode);
        for (from, limit) in [
            ("item join shelf using (id) where id between 101 and 120", ""),
            ("item join shelf using (id) where id > 100 order by id", "limit 20"),
            ("task where id between 101 and 120", ""),
            ("task where id between 101 and 125", "limit 20"),
        ] {
            for option in ["skip locked", "nowait"] {
                let query = format!("select id from {from} {limit} for update {option}");
                let waits = 2 + u64::from(from.contains("join") && option == "skip locked");
                assert_waits(regions, &format!("{query} ({mode})"), waits, |_| {
                    assert_eq!(values(&far.run(&format!("begin; {query}"))).len(), 20);
                    far.run("rollback");
                });
            }
        }
    }
}

fn assert_join_skips_rows_that_are_locked_in_any_table(regions: &Regions) {
    let mut near = regions.session(NEAR, "locking");
    let mut other = regions.session(NEAR, "locking");
    near.run("begin; select from shelf where id in (131, 134) for update");
    near.run("select from item where id = 132 for update");
    for mode in ["optimistic", "locking"] {
        let mut far = regions.session(FAR, mode);
        let take = "begin; select id from item join shelf using (id) where id > 130
                    order by id limit 2 for update skip locked";
        assert_eq!(values(&far.run(take)), ["133", "135"]);
        for (table, free) in
            [("item", ["131", "134", "136"].as_slice()), ("shelf", &["132", "136"])]
        {
            let rest = format!(
                "select id from {table} where id between 131 and 136 order by id
                 for update skip locked"
            );
            let is_released = || (values(&other.run(&rest)) == free).then_some(());
            assert!(tests::wait::poll(100 * ROUND_TRIP, is_released).is_some(), "{table}, {mode}");
        }
        far.run("rollback");
    }
    near.run("rollback");

    let mut workers = [(); 2].map(|()| regions.session(FAR, "locking"));
    let take =
        "begin; select id from item join shelf using (id) where id = 137 for update skip locked";
    for _ in 0..ATTEMPTS {
        workers.iter_mut().for_each(|worker| worker.send(&frontend::query(take)));
        let taken = workers.iter_mut().flat_map(|worker| values(&worker.until_ready()));
        assert_eq!(Vec::from_iter(taken), ["137"], "one of two workers gets a free row");
        workers.iter_mut().for_each(|worker| drop(worker.run("rollback")));
    }
}

fn assert_nowait_fails_only_at_the_locked_row(regions: &Regions) {
    let (mut far, mut near) =
        (regions.session(FAR, "optimistic"), regions.session(NEAR, "locking"));
    near.run("begin; select from item where id = 145 for update");
    let query = "select id from item where id > 140 order by id";
    let first = format!("begin; select * from ({query} for update nowait) rows limit 4");
    assert_eq!(values(&far.run(&first)), ["141", "142", "143", "144"]);
    far.run("with s as (select id from shelf order by id for update nowait) select from s limit 1");
    assert_eq!(values(&near.run("select id from shelf where id = 2 for update nowait")), ["2"]);
    assert_eq!(errors(&far.query(&format!("{query} limit 9 for update nowait"))), "55P03");
    far.run("rollback");
    near.run("rollback");
}

fn assert_exclusion_constraint_takes_one_request(regions: &Regions) {
    let (mut far, mut near) = (regions.session(FAR, "locking"), regions.session(NEAR, "locking"));
    let days = |attempt: usize| {
        format!("int4range(g, g + 1) from generate_series({attempt}00, {attempt}09) g")
    };
    near.run("begin; insert into booking values (1, '[1,5)')");
    for (level, room) in [("read committed", 1), ("repeatable read", 3)] {
        far.run(&format!("begin isolation level {level}"));
        assert_waits(regions, level, 1, |attempt| {
            far.run(&format!("insert into booking select {room} + g % 2, {}", days(attempt)));
        });
        far.run("rollback");
    }
    assert_waits(regions, "row keys, announcements, a group and a commit", 4, |attempt| {
        far.run(&format!("insert into offer select {}", days(attempt)));
    });

    // The statement waits for a conflicting row, and sees one that commits before its request.
    far.send(&frontend::query("begin; insert into booking values (2, '[1,2)'), (1, '[4,6)')"));
    let is_waiting = "select count(*) from pg_locks where not granted";
    let waits = || (values(&near.run(is_waiting)) == ["1"]).then_some(());
    assert!(tests::wait::poll(100 * ROUND_TRIP, waits).is_some(), "the statement did not wait");
    near.run("commit; begin; insert into booking values (1, '[11,15)')");
    assert_eq!(errors(&far.until_ready()), "23P01");
    far.run("rollback; begin");
    far.send(&frontend::query(
        "insert into booking select 1, '[14,16)' where pg_sleep(1)::text = ''",
    ));
    near.run("commit");
    assert_eq!(errors(&far.until_ready()), "23P01");
    far.run("rollback");
}

fn assert_optimistic_lock_is_not_awaited(regions: &Regions) {
    let (mut far, mut near) =
        (regions.session(FAR, "optimistic"), regions.session(NEAR, "locking"));
    let lock = "select from item where id = 60 for update";
    assert_no_request_is_awaited(regions, &mut far, ["rollback; begin; select 1", lock]);
    let update = format!("rollback; begin; {lock}; update item set stock = 1 where id = 60");
    assert_no_request_is_awaited(regions, &mut far, [&update, "commit"]);
    far.run("begin; select from item where id = 61 for update");
    let mut wait_for = |sqlstate: &str| {
        let answers = || {
            let lock = "select from item where id = 61 for update nowait";
            let answer = near.query(&format!("begin; {lock}"));
            near.run("rollback");
            (errors(&answer) == sqlstate).then_some(())
        };
        assert!(tests::wait::poll(100 * ROUND_TRIP, answers).is_some(), "no {sqlstate:?}");
    };
    // A probe could take the lock just when the far request arrives, so let that arrive first.
    far.run("select from item where id = 62 for update nowait");
    wait_for("55P03");
    far.run("rollback");
    wait_for("");
}

/// The reply to COMMIT does not wait for the release, but no client may notice that.
///
/// Checks: K2
fn assert_committed_locks_block_nobody(regions: &Regions) {
    let (mut far, mut near) = (regions.session(FAR, "locking"), regions.session(NEAR, "locking"));
    for (id, option) in [(2001, "nowait"), (2002, "skip locked")] {
        far.run(&format!("insert into item values ({id}, {id}, 0)"));
        let lock = format!("begin; select id from item where id = {id} for update {option}");
        assert_eq!(values(&near.run(&lock)), [id.to_string()]);
        near.run("rollback");
    }
    // Row 71 is free, so the leader could answer SKIP LOCKED without waiting for the commit.
    for (mode, end) in [("locking", "commit"), ("optimistic", "commit"), ("optimistic", "rollback")]
    {
        let mut far = regions.session(FAR, mode);
        for option in ["nowait", "skip locked"] {
            let write = "insert into wish values (null)";
            far.run(&format!("begin; select from item where id = 70 for update; {write}; {end}"));
            let lock = "select id from item where id in (70, 71) order by id limit 1 for update";
            let locked = near.query(&format!("begin; {lock} {option}"));
            assert_eq!(values(&locked), ["70"], "{option} after {mode} {end}");
            near.run("rollback");
        }
    }
}

/// The parent row does not change, so only the child's claim on it shows the conflict.
fn assert_child_that_arrives_before_the_lock_is_seen(regions: &Regions) {
    let (mut far, mut near) = (regions.session(FAR, "locking"), regions.session(NEAR, "locking"));
    near.run("begin; insert into child values (1)");
    far.send(&frontend::query("delete from parent where pg_sleep(1)::text = ''"));
    near.run("commit");
    assert_eq!(errors(&far.until_ready()), "23503");
}

fn assert_far_worker_gets_jobs(regions: &Regions) {
    const TAKE: &str = "delete from job where id =
        (select id from job order by id limit 1 for update skip locked) returning id";
    /// Ends the near workers if the far one fails.
    const NEAR_JOBS: usize = 200;
    let is_done = AtomicBool::new(false);
    let work_near = |mode| {
        let (mut session, mut taken) = (regions.session(NEAR, mode), Vec::new());
        while !is_done.load(Ordering::Relaxed) && taken.len() < NEAR_JOBS {
            taken.push(values(&session.run(TAKE)).pop().expect("a job is left"));
        }
        assert!(taken.len() < NEAR_JOBS, "the far worker had to wait for the near ones to stop");
        taken
    };
    let taken = std::thread::scope(|scope| {
        let near = ["locking", "optimistic"].map(|mode| scope.spawn(move || work_near(mode)));
        let mut taken = Vec::new();
        for mode in ["optimistic", "locking"] {
            let mut far = regions.session(FAR, mode);
            assert_waits(regions, mode, 2, |_| taken.extend(values(&far.run(TAKE))));
        }
        assert!(taken.len() >= 2, "{taken:?}");
        is_done.store(true, Ordering::Relaxed);
        near.into_iter().for_each(|worker| taken.extend(worker.join().expect("no worker fails")));
        taken
    });
    assert_eq!(BTreeSet::from_iter(&taken).len(), taken.len(), "a job was taken twice");
}
