//! Each database has its own catalog keys and default privileges.

use bytes::Bytes;
use catalog::databases::{cluster_descriptors, first_rows, own_rows, switch_default_privileges};
use catalog::{BOOTSTRAP_DATABASE, DefaultPrivileges, Descriptor};

#[test]
fn catalog_keys_of_different_databases_do_not_overlap() {
    let rows =
        |database| -> Vec<Bytes> { first_rows(database).into_iter().map(|(key, _)| key).collect() };
    let mut all = [rows(BOOTSTRAP_DATABASE), rows(20_000), rows(20_001)].concat();
    for key in rows(20_000) {
        assert!(own_rows(20_000).iter().any(|start| key.starts_with(start)));
        assert!(!own_rows(20_001).iter().any(|start| key.starts_with(start)));
        assert!(!key.starts_with(&cluster_descriptors()));
    }
    let count = all.len();
    all.sort();
    all.dedup();
    assert_eq!(all.len(), count);
}

#[test]
fn default_privileges_are_per_database() {
    let Some(Descriptor::Role(mut role)) =
        catalog::bootstrap_descriptors().into_iter().find(|one| matches!(one, Descriptor::Role(_)))
    else {
        panic!("there is a role");
    };
    let of = |oid| DefaultPrivileges { oid, kind: 'r', schema: 0, grants: Vec::new() };
    role.default_privileges = vec![of(1)];
    let before = role.clone();
    switch_default_privileges(&mut role, BOOTSTRAP_DATABASE, 7);
    assert_eq!(role.default_privileges, []);
    role.default_privileges = vec![of(2)];
    switch_default_privileges(&mut role, 7, BOOTSTRAP_DATABASE);
    assert_eq!(role.default_privileges, before.default_privileges);
    assert_eq!(role.default_privileges_elsewhere, [(7, vec![of(2)])]);
    switch_default_privileges(&mut role, BOOTSTRAP_DATABASE, 7);
    assert_eq!(role.default_privileges, [of(2)]);
}
