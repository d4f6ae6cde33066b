//! Indexes, partition keys and generated columns store the results of immutable functions. These
//! tests hold the results that would otherwise change with the Rust compiler's version.

use tests::connect::connect;
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

/// U+A7DD is the capital of `ɷ` since Unicode 18, and unassigned in Unicode 17.
const UNICODE_17: &[Case] = &[
    ("create extension citext; create extension pg_trgm; create extension ltree", ""),
    ("select unicode_version()", "17.0"),
    (r#"select upper('éɷɼꭋꭌ' collate "C.utf8")"#, "Éɷɼꭋꭌ"),
    (r#"select lower(U&'É\A7DD' collate "C.utf8")"#, "é\u{a7dd}"),
    (r#"select initcap(U&'ɷa a\A7DDa' collate "C.utf8")"#, "ɷa A\u{a7dd}A"),
    (r#"select 'é' collate "C.utf8" ilike 'É', 'ɷ' collate "C.utf8" ilike U&'\A7DD'"#, "t|f"),
    (r#"select 'é' collate "C.utf8" ~* 'É', 'ɷ' collate "C.utf8" ~* U&'\A7DD'"#, "t|f"),
    (r#"select regexp_count(U&'É\A7DD' collate "C.utf8", '[[:alpha:][:upper:]]')"#, "1"),
    (r#"select regexp_count(U&'é\+01D6A6' collate "C.utf8", '[[:lower:]]')"#, "1"),
    (r"select 'é'::citext = 'É', 'ɷ'::citext = U&'\A7DD'::citext", "t|f"),
    (r"select translate(U&'éÉɷ\A7DD'::citext, 'éɷ'::citext, 'xy')", "xxy\u{a7dd}"),
    (r"select show_trgm(U&'a\A7DDb') = show_trgm('a b')", "t"),
    (r"select to_tsvector('simple', U&'a\A7DDb')", "'a':1 'b':2"),
    (r"select U&'a\A7DD'::ltree", "ERROR 42601"),
];

#[tokio::test]
async fn case_mappings_and_character_classes_are_those_of_unicode_17() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, UNICODE_17).await;
}

#[tokio::test]
async fn inverse_hyperbolic_functions_keep_their_last_digit() {
    let server = Server::start(Options::default());
    let cases = [
        ("select asinh(0.31), asinh(-0.73)", "0.3052380199252282|-0.6770703319308359"),
        ("select acosh(1.1), acosh(1.2)", "0.4435682543851153|0.6223625037147785"),
        ("select atanh(0.3), atanh(-1)", "0.30951960420311175|-Infinity"),
    ];
    check_cases(&connect(&server).await, &cases).await;
}
