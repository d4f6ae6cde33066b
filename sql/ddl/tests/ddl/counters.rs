//! The counters that are not reused warn before they run out.

use protocol::key_placement::FIRST_PLACED_INDEX;

use crate::session::Session;

#[test]
fn enum_warns_five_labels_before_its_sort_positions_run_out() {
    let mut session = Session::new();
    session.run("create type e as enum ('first', 'last')");
    let add = |number| session.run(&format!("alter type e add value 'v{number}' after 'first'"));
    let answers = Vec::from_iter((0..24).map(add));
    let warned = answers.iter().position(|answer| answer.contains("only 4 more labels"));
    let failed = answers.iter().position(|answer| answer.contains("no sort position is left"));
    assert_eq!((warned, failed), (Some(18), Some(23)), "{answers:?}");
    assert!(answers[..18].iter().all(|answer| !answer.contains("more labels")), "{answers:?}");
}

#[test]
fn temporary_table_warns_before_its_index_ids_run_out() {
    let mut session = Session::new();
    let created = session.run("create temporary table scratch (n int)");
    let mut create_index = |used| {
        session.use_index_ids("scratch", used);
        session.run("create index on pg_temp.scratch (n)")
    };
    let early = create_index(50_000);
    assert!(!early.contains("index builds") && !early.contains("ERROR"), "{created} {early}");
    let late = create_index(FIRST_PLACED_INDEX - 3);
    assert!(late.contains("can get only 2 more index builds"), "{late}");
    assert!(create_index(FIRST_PLACED_INDEX).contains("run out of index ids"));
}
