//! An index whose entries depend on Unicode data records its version.

use crate::session::Session;

#[test]
fn index_records_the_unicode_version_if_its_type_contains_citext() {
    let mut session = Session::new();
    for statement in [
        "create extension citext",
        "create domain email as citext",
        "create type contact as (n int, address email)",
        "create type plain as (n int, address text)",
        "create table t (a citext, b email, c contact, d contact[], e plain, f text)",
    ] {
        let answer = session.run(statement);
        assert!(!answer.contains("ERROR"), "{statement}: {answer}");
    }
    for column in ["a", "b", "c", "d", "e", "f"] {
        let answer = session.run(&format!("create index {column} on t ({column})"));
        assert!(!answer.contains("ERROR"), "{column}: {answer}");
    }
    assert_eq!(session.unicode_indexes("t"), ["a", "b", "c", "d"]);
}
