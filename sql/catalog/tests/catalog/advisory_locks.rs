//! The locks that the advisory lock functions request.

use catalog::{AdvisoryKey, AdvisoryRequest, Catalog, bootstrap_descriptors, call_function};
use protocol::Timestamp;
use types::Datum;

use crate::session::Session;

/// Calls a function, and returns the lock that it requested from the session.
fn lock_request(name: &str, arguments: &[Datum]) -> Option<AdvisoryRequest> {
    let catalog = Catalog::new(Timestamp::ZERO, bootstrap_descriptors());
    let session = Session::default();
    call_function(&catalog, &session, name, arguments).ok()?;
    session.lock_request.into_inner()
}

fn key(arguments: &[Datum]) -> AdvisoryKey {
    lock_request("pg_advisory_lock", arguments).expect("a request").key
}

#[test]
fn advisory_lock_options_are_parsed_from_the_function_name() {
    let request = |name| {
        let request = lock_request(name, &[Datum::Int8(0)])?;
        Some((request.waits, request.for_transaction, request.is_shared))
    };
    assert_eq!(request("pg_advisory_lock"), Some((true, false, false)));
    assert_eq!(request("pg_try_advisory_lock_shared"), Some((false, false, true)));
    assert_eq!(request("pg_advisory_xact_lock_shared"), Some((true, true, true)));
    assert_eq!(request("pg_try_advisory_xact_lock"), Some((false, true, false)));
    assert_eq!(request("pg_advisory_lox"), None);
    assert_eq!(request("pg_sleep"), None);
}

#[test]
fn advisory_lock_key_distinguishes_one_bigint_from_two_integers() {
    let one = key(&[Datum::Int8(-2)]);
    assert_eq!(one, AdvisoryKey { class: u32::MAX, object: u32::MAX - 1, part: 1 });
    let two = key(&[Datum::Int4(-1), Datum::Int4(7)]);
    assert_eq!(two, AdvisoryKey { class: u32::MAX, object: 7, part: 2 });
}
