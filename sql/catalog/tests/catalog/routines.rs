//! The definitions of user-defined functions.

use std::sync::Arc;

use catalog::routines::definition;
use catalog::{Catalog, Routine};
use functions::FunctionRef;
use protocol::Timestamp;
use types::{Oid, oid};

fn routine(oid: Oid) -> Routine {
    Routine {
        oid,
        name: "f".to_owned(),
        schema: catalog::snapshot::PG_CATALOG,
        owner: catalog::snapshot::BOOTSTRAP_ROLE,
        procedure: false,
        language: "sql".to_owned(),
        body: "select 1".to_owned(),
        standard_body: None,
        arguments: Vec::new(),
        result: oid::INT4,
        returns_set: false,
        strict: false,
        volatility: 'i',
        security_definer: false,
        leakproof: false,
        parallel: 'u',
        cost: 100.0,
        rows: 0.0,
        depends_on: Vec::new(),
        settings: Vec::new(),
        grants: None,
        comment: None,
        aggregate: None,
    }
}

/// Each lookup builds a new definition, which no cache keeps alive.
#[test]
fn user_function_definitions_compare_by_oid() {
    let catalog = Catalog::new(Timestamp::ZERO, []);
    let resolve = |oid| definition(&catalog, &routine(oid));
    assert_eq!(resolve(20_000), resolve(20_000));
    assert_ne!(resolve(20_000), resolve(20_001));
    let FunctionRef::UserDefined(function) = resolve(20_000) else { panic!("it is built in") };
    assert_eq!(Arc::strong_count(&function), 1);
}
