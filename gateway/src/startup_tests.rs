//! Tests of startup packet decoding, with valid and malformed input.

use std::assert_matches;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

fn packet(code: u32, pairs: &[(&str, &str)]) -> Vec<u8> {
    let mut body = code.to_be_bytes().to_vec();
    for (name, value) in pairs {
        body.extend_from_slice(name.as_bytes());
        body.push(0);
        body.extend_from_slice(value.as_bytes());
        body.push(0);
    }
    body.push(0);
    body
}

fn startup(code: u32, pairs: &[(&str, &str)]) -> Startup {
    match decode(&packet(code, pairs), true, true).expect("a good packet") {
        Packet::Startup(startup) => startup,
        other => panic!("{other:?}"),
    }
}

fn refusal(body: &[u8]) -> SqlError {
    match decode(body, true, true) {
        Err(StartupError::Rejected(error) | StartupError::TooOld(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn protocol_version_is_negotiated_down() {
    let cases = [(0, 0, false), (1, 0, false), (2, 2, false), (3, 2, true), (9999, 2, true)];
    for (asked, minor, newer) in cases {
        let startup = startup(3 << 16 | asked, &[("user", "a")]);
        assert_eq!((startup.minor, startup.newer), (minor, newer), "3.{asked}");
    }
    for (code, version) in [(2 << 16, "2.0"), (4 << 16, "4.0"), (0, "0.0")] {
        let error = refusal(&packet(code, &[]));
        assert_eq!(error.sqlstate(), "0A000");
        let start = format!("unsupported frontend protocol {version}: server supports 3.0 to 3.2");
        assert_eq!(error.message(), start);
    }
}

#[test]
fn startup_decoder_rejects_disallowed_or_malformed_ssl_request() {
    let ssl = SSL_REQUEST.to_be_bytes();
    assert_eq!(decode(&ssl, true, false), Ok(Packet::SslRequest));
    assert_matches!(decode(&ssl, false, true), Err(StartupError::Rejected(_)));
    assert_matches!(
        decode(&packet(SSL_REQUEST, &[]), true, true),
        Err(StartupError::NotPostgres(_))
    );
}

#[test]
fn startup_separates_user_database_options_and_settings() {
    let startup = startup(
        3 << 16,
        &[
            ("user", "ann"),
            ("database", "shop"),
            ("_pq_.trailers", "1"),
            ("application_name", "psql"),
            ("options", "-c a=1 --b-c=2"),
            ("replication", "off"),
        ],
    );
    assert_eq!(startup.user, "ann");
    assert_eq!(startup.database.as_deref(), Some("shop"));
    assert_eq!(startup.unknown_options, ["_pq_.trailers"]);
    let names: Vec<&str> = startup.settings.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["a", "b_c", "application_name"]);
}

#[test]
fn long_startup_names_are_truncated_at_character_boundary() {
    let long = "ä".repeat(40);
    assert_eq!(startup(3 << 16, &[("user", &long)]).user, "ä".repeat(31));
}

#[test]
fn malformed_startup_packets_get_expected_sqlstates() {
    let good = packet(3 << 16, &[("user", "a")]);
    assert_eq!(refusal(&good[..good.len() - 1]).sqlstate(), "08P01");
    let mut trailing = good.clone();
    trailing.extend_from_slice(b"x");
    assert_eq!(refusal(&trailing).sqlstate(), "08P01");
    assert_eq!(refusal(&packet(3 << 16, &[])).sqlstate(), "28000");
    let mut invalid = good.clone();
    invalid[9] = 0xff;
    assert_eq!(refusal(&invalid).sqlstate(), "22021");
    assert!(startup(3 << 16, &[("user", "a"), ("replication", "database")]).is_replication);
    let replication = packet(3 << 16, &[("user", "a"), ("replication", "true")]);
    assert_eq!(refusal(&replication).sqlstate(), "0A000");
    let replication = packet(3 << 16, &[("user", "a"), ("replication", "maybe")]);
    assert_eq!(refusal(&replication).sqlstate(), "22023");
}

#[test]
fn cancel_key_length_is_1_to_256_bytes() {
    let cancel = |length: usize| {
        let mut body = CANCEL_REQUEST.to_be_bytes().to_vec();
        body.extend_from_slice(&7i32.to_be_bytes());
        body.extend(vec![9; length]);
        decode(&body, false, false)
    };
    for length in [4, 32, 256] {
        assert_eq!(cancel(length), Ok(Packet::Cancel { process_id: 7, key: vec![9; length] }));
    }
    for length in [0, 257, 5_000] {
        assert!(matches!(cancel(length), Err(StartupError::NotPostgres(_))), "{length}");
    }
}

#[test]
fn options_parameter_is_split_as_in_postgresql() {
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(parse_options("").expect("none"), []);
    assert_eq!(
        parse_options(r" -c search_path=a\ b -cx=y  --work-mem=1=2 ").expect("good"),
        [pair("search_path", "a b"), pair("x", "y"), pair("work_mem", "1=2")]
    );
    for bad in ["-c", "-c x", "--x", "-F", "x=y", "--", "-"] {
        assert_eq!(parse_options(bad).expect_err(bad).sqlstate(), "42601", "{bad}");
    }
}

#[test]
fn startup_decoder_never_panics_on_mutated_packets() {
    let mut random = StdRng::seed_from_u64(7);
    for round in 0..50_000 {
        let mut body = packet(3 << 16, &[("user", "a"), ("options", "-c a=1")]);
        for _ in 0..=round % 4 {
            let place = random.random_range(0..body.len());
            body[place] = random.random();
        }
        body.truncate(random.random_range(0..=body.len()));
        let _ = decode(&body, round % 2 == 0, round % 3 == 0);
    }
}
